//! New content on its way into the tree.
//!
//! | module | contents |
//! |---|---|
//! | `add` | uploads of files, folders and CAR files, and the transfer of their blocks |
//! | `write` | a single file from the drive or `ipfs files` |
//! | `manifest` | what a merge need not send again |
//! | `renewal` | what adding again, or merging, does to a claim |
//! | `saving` | programs that save by renaming |

pub mod add;
pub(super) mod manifest;
mod renewal;
mod saving;
pub(super) mod write;
