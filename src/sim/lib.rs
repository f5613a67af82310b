//! Deterministic simulation of whole clusters in one thread, with controlled time, network and disks.
//!
//! A [`Sim`] runs the production [`Driver`](pinfold_raft::driver::Driver) with virtual clocks, in-memory
//! disks that lose unflushed writes, and a network that drops, delays, duplicates, reorders and partitions
//! frames. All randomness derives from one seed, so every failure is reproducible.
//!
//! ```text
//!  knobs ──> schedule ──> chaos ──> Sim: cluster (peers, turns, time) ── network, disk, transfer, client
//!    (what one seed does, as data)     │
//!                                      └── check + model (what must hold), linear (what callers saw)
//!  a failure ──> shrink: the same seed with less and less of its schedule
//! ```
//!
//! [`run`] runs one seed. The checks ([`check`]) look at every step, against a [`model`] of the committed log
//! that shares no code with the state machine. Golden scripts drive a [`Sim`] by hand
//! (`tests/suite/library/consensus_scripts.rs`); `tests/sim.rs` runs seeds on all cores.
//!
//! [`content`] simulates what lies above the log: copies, damage, and the commands that give copies up.
//!
//! # Invariants
//! It has no tasks. It must never use a clock, a thread, a socket or a source of randomness of its own, nor
//! let the order of a hash table decide anything.

pub mod chaos;
mod check;
mod client;
mod cluster;
pub mod content;
mod disk;
mod files;
mod final_checks;
#[cfg(test)]
mod formation;
pub mod founding;
pub mod knobs;
pub mod linear;
mod model;
mod network;
mod peers;
mod report;
pub mod schedule;
pub mod shrink;
mod transfer;
mod turns;
mod zones;

pub use chaos::{run, run_events};
pub use check::Violation;
pub use client::{Answer, PinSpec, ReadResult, Request, RequestTicket};
pub use cluster::{RunState, Sim};
pub use knobs::Knobs;
pub use model::Value;
pub use network::{NetworkFaults, Peer};
pub use report::{Failure, Report};

use pinfold_raft::settings::mix;

/// Random numbers that follow from a seed.
#[derive(Clone, Debug)]
pub struct Rng {
    seed: u64,
    drawn: u64,
}

impl Rng {
    pub fn new(seed: u64) -> Self {
        Rng { seed, drawn: 0 }
    }

    pub fn draw(&mut self) -> u64 {
        self.drawn += 1;
        mix(self.seed, self.drawn)
    }

    /// A number below `n`; 0 for 0.
    pub fn below(&mut self, n: u64) -> u64 {
        self.draw() % n.max(1)
    }

    /// A number in the inclusive range.
    pub fn between(&mut self, (least, most): (u64, u64)) -> u64 {
        if most <= least {
            return least;
        }
        least + self.below(most - least + 1)
    }

    /// True `percent` times out of a hundred.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> Option<T> {
        if from.is_empty() {
            return None;
        }
        from.get(self.below(from.len() as u64) as usize).copied()
    }
}

/// A fast hash that is the same on every platform.
fn hash(start: u64, bytes: &[u8]) -> u64 {
    bytes.chunks(8).fold(start ^ bytes.len() as u64, |hash, chunk| {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        mix(hash, u64::from_le_bytes(word))
    })
}
