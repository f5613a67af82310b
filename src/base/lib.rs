//! What every other crate builds on. It knows nothing of clusters, Raft or IPFS nodes.
//!
//! | module | contents |
//! |---|---|
//! | [`error`], [`advice`] | errors with a kind and a message; the commands that messages suggest |
//! | [`runtime`], [`worker`] | the event loop, its sockets and timers; background jobs |
//! | [`budget`], [`spill`] | the memory that requests share; collections that move to disk beyond it |
//! | [`clock`], [`log`], [`meter`] | times; logging; counters for Prometheus |
//! | [`types`] | what server, command line and peers exchange as JSON |
//! | [`input`] | one parser for each kind of user input, shared by all interfaces |
//! | [`durable`], [`json_file`] | files and folders that survive a power failure; small records in such files |
//! | [`space`] | the free space of a file system |
//! | [`lookup`] | whether a file is there, missing or out of reach |
//! | [`tls`], [`web`], [`password`], [`random`] | certificates; third-party web servers; password hashes; random bytes |
//! | [`endpoint`], [`token`] | connecting to an API; signed bearer tokens |
//! | [`text`], [`humanize`] | counts, sizes and times in words |
//! | [`sorting`] | sorts that keep the executable small |
//! | [`snap`] | what differs inside the snap |
//! | [`planted`] | deliberate bugs, which the tests must find |
//!
//! # Invariants
//! - There is one runtime in the process, and its timers are monotonic.
//! - The JSON of [`types`] is an interface: fields are added, never renamed or removed.
//!
//! # Tasks
//! The threads of the event loop and of the blocking pool, which start on first use.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod advice;
pub mod boot;
pub mod budget;
pub mod clock;
pub mod durable;
pub mod endpoint;
pub mod error;
pub mod generations;
pub mod humanize;
pub mod input;
pub mod interruption;
pub mod json_file;
pub mod log;
pub mod lookup;
pub mod memory;
pub mod meter;
pub mod password;
pub mod planted;
pub mod random;
pub mod runtime;
pub mod snap;
pub mod sorting;
pub mod space;
pub mod spill;
pub mod text;
pub mod tls;
pub mod token;
pub mod types;
pub mod web;
pub mod worker;

pub use error::{Error, Kind, Result};

/// The version of this build, as `pinfold version` prints it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Version and date of this release, for manual pages and for boards without a clock. The date is hard-coded
/// to keep builds reproducible, and is never later than the release.
pub const RELEASE: (&str, &str) = ("0.49.1", "2027-01-04");

/// The major and minor number of a version such as `0.10.2-rc1`.
pub fn major_minor(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.split(['.', '-', '+']).map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}
