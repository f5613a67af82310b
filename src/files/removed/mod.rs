//! Removed: the trash, with earlier versions.
//!
//! | module | contents |
//! |---|---|
//! | `items` | who sees what, and deleting it for good |
//! | `restoring` | restoring an item |
//! | `sidecars` | the attributes that a Mac keeps beside a file |
//! | `rewind` | taking a folder back in time |
//! | `retention` | when items are deleted automatically |
//! | `ages` | how their age is measured |
//! | `full_board` | making room on a board that is nearly full |

pub(super) mod ages;
pub(super) mod full_board;
pub(super) mod items;
mod restoring;
mod retention;
mod rewind;
pub(super) mod sidecars;
