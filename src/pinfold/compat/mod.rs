//! Code that exists only for older pinfold releases: their boards, their data and their backups.
//!
//! | module | serves |
//! |---|---|
//! | [`commands`] | boards of any older release, which may lack a route or ignore an option |
//! | [`backup`] | boards before 0.12, which have no snapshots; backup folders written before 0.21 |
//! | [`restore`] | boards before 0.14, which do not merge by path; backups of 0.7, which have no file tree |
//! | [`formation`] | peers of the releases that predate the `cluster.report` call |
//! | [`upgrade`] | data folders in an older format, such as format 1 of release 0.1 |

pub(crate) mod backup;
pub(crate) mod commands;
pub(crate) mod formation;
pub(crate) mod restore;
pub(crate) mod upgrade;
