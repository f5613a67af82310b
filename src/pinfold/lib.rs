//! The executable. A few small boards agree through Raft on which IPFS content to keep, and each pins its
//! share. `docs/design/architecture.md` is the map of all crates.
//!
//! | module | contents |
//! |---|---|
//! | [`cli`] | commands, flags, help, output |
//! | [`daemon`] | wiring, startup and shutdown, signals, systemd, offline commands |
//! | [`doctor`], [`check`] | what a peer needs; whether its data is what was written |
//! | [`compat`] | support for the boards and data of older releases |
//!
//! # Invariants
//! - Commands reach a running peer only through its HTTP API.
//! - One daemon or offline command uses a folder's data at a time.
//! - This library is not a stable API: it is public only for the project's own tests.
//!
//! # Tasks
//! The daemon keeps the peerstore and the keys current, checks the state once a day, watches its
//! disk and certificates, and feeds systemd's watchdog.
//!
#![doc = include_str!("call-paths.md")]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod check;
pub mod cli;
mod compat;
pub mod daemon;
pub mod doctor;
#[cfg(any(test, feature = "testing"))]
#[path = "../../tests/fuzz/targets/mod.rs"]
pub mod fuzz;
