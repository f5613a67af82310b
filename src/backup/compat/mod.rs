//! Code that exists only for the boards and backups of older releases.

pub(crate) mod backup;
pub(crate) mod restore;
