//! Makes the local IPFS node agree with the replicated state: a pure plan, a pure queue, a runner.
//!
//! [`plan`] decides what to do from the pin, its allocation and the local record. [`queue`] orders and
//! retries the work, and [`Tracker`] runs it. `schedule` decides when everything is compared with IPFS,
//! `presence` tracks whether the node answers, and `damage` queues repairs. `probing` and `dormancy`
//! keep dead pins out of the way of other pins, and `pause` out of that of a daemon's collection. `shared_node`
//! spares the copies of a peer that uses the same daemon, and `unpinning_below` the blocks that pass from one pin to
//! another in a lower cluster.
//!
//! # Invariants
//! The local record of each CID lives in the state environment and
//! survives restarts, errors included. The tracker must never touch what it did not pin: pins made in IPFS by
//! hand are left alone; and it must never block the log: it follows the state, the state never waits for it.
//!
//! # Tasks
//! Separate tasks follow the state's events, dispatch the queue, flush the embedded node and listen for
//! damage; each running pin or unpin is a task too. [Workers](pinfold_base::worker) compare the records
//! with the state and with IPFS, flush them, probe waiting pins and retry dormant ones.

mod damage;
mod dormancy;
pub mod fingerprints;
mod flushing;
mod history;
mod intents;
mod lost_copies;
mod outcome;
mod pause;
pub mod plan;
mod presence;
mod probing;
mod progress;
pub mod queue;
mod rows;
mod runner;
mod scan;
mod schedule;
#[cfg(test)]
mod scripts;
pub mod shared_node;
#[cfg(test)]
mod tests;
mod unpinning_below;

pub use damage::{DamageCounts, DamageWatch};
pub use history::{FetchHistory, FetchObstacle};
pub use intents::restore_intents;
pub use pause::JobPause;
pub use pinfold_base::types::{StatusFilter, TrackerStatus};
pub use rows::{RowReader, StatusRow, TableReader};
pub use runner::{LogFeed, Tracker};
