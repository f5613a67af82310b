//! Share links.
//!
//! | module | contents |
//! |---|---|
//! | `to_files` | links to files and folders |
//! | `to_pins` | links to CIDs |
//! | `addresses` | their addresses |
//! | `visitors` | what a visitor may see or upload |
//! | `tokens` | links that outlast a logout |

pub mod addresses;
pub(super) mod to_files;
pub(super) mod to_pins;
mod tokens;
pub(super) mod visitors;
