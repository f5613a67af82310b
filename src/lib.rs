//! pinfold: a few small boards agree, by Raft, on which IPFS content must stay alive, and each makes it so.
//!
//! This page is the map of the house; `docs/architecture.md` has the same with pictures. A pin's way:
//!
//! ```text
//! api (HTTP) ─┐                                                            ┌─> ipfs::kubo      (HTTP to a daemon)
//! cli (ctl) ──┴─> cluster ─> allocator ─> consensus ─> state ─> tracker ───┤
//!                   │         (pure)       (raft-rs)   (LMDB)   (local)    └─> ipfs::embedded  (our node)
//!                   └───────────────── net (libp2p RPC to the other peers) ────────────────────
//! ```
//!
//! One direction, no way back: a request becomes a command; the log orders it; every peer applies it;
//! each peer's tracker makes its IPFS side agree.
//!
//! This crate is no interface: it is public for the project's own tests, and changes without notice.

pub mod accounts;
pub mod advice;
pub mod allocator;
pub mod api;
pub mod check;
pub mod cli;
pub mod clock;
pub mod cluster;
pub mod config;
pub mod consensus;
pub mod daemon;
#[cfg(test)]
#[path = "../tests/support/deadline.rs"]
#[allow(dead_code)]
mod deadline;
pub mod doctor;
pub mod durable;
pub mod error;
#[cfg(any(test, fuzzing))]
#[path = "../tests/fuzz/targets/mod.rs"]
pub mod fuzz;
pub mod http;
pub mod input;
pub mod ipfs;
pub mod log;
pub mod meter;
pub mod monitor;
pub mod net;
pub mod notices;
pub mod password;
pub mod planted;
pub mod public;
pub mod random;
pub mod runtime;
pub mod sim;
#[cfg(test)]
#[path = "../tests/support/skipped.rs"]
#[allow(dead_code)]
mod skipped;
pub mod state;
pub mod store;
pub(crate) mod tls;
pub mod tracker;
pub mod types;
pub(crate) mod web;

pub use error::{Error, Kind, Result};

/// The version of this build, as `pinfold version` prints it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Version and date of this release, for manual pages and for boards without a clock. A test asks for a new date when the
/// version changes; no clock is asked, so that builds are reproducible.
pub(crate) const RELEASE: (&str, &str) = ("0.12.0", "2026-12-26");
