//! Code that exists only for older pinfold releases: their boards and their data.
//!
//! | module | serves |
//! |---|---|
//! | [`commands`] | boards of any older release, which may lack a route or ignore an option |
//! | [`formation`] | peers of the releases that predate the `cluster.report` call |
//! | [`upgrade`] | data folders in an older format, such as format 1 of release 0.1 |

pub(crate) mod commands;
pub(crate) mod formation;
pub(crate) mod upgrade;
