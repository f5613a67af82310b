//! What every other crate builds on. It knows nothing of clusters, Raft or IPFS nodes.

pub mod advice;
pub mod clock;
pub mod durable;
pub mod error;
pub mod input;
pub mod log;
pub mod meter;
pub mod password;
pub mod planted;
pub mod random;
pub mod runtime;
pub mod tls;
pub mod types;
pub mod web;
pub mod worker;

pub use error::{Error, Kind, Result};

/// The version of this build, as `pinfold version` prints it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Version and date of this release, for manual pages and for boards without a clock. A test asks for a new date when the
/// version changes; no clock is asked, so that builds are reproducible.
pub const RELEASE: (&str, &str) = ("0.12.0", "2026-12-26");
