//! Raft around raft-rs: the log orders commands, a majority makes them durable, every peer applies them.
//!
//! The [`driver`] owns raft-rs's `RawNode` and both stores, and its Ready loop fits on one screen. Clock,
//! randomness, disk and network are injected, so that the simulator runs the production code.
//!
//! ```text
//!  Consensus (handle.rs) ──Input──> inbox ──> Driver (driver.rs) ──> LogStore, StateStore
//!      ^   ^                         ^  (raft_loop.rs)         │
//!   propose, read …         frames from peers                  └──DriverOutput──> RaftTransport (wire.rs)
//! ```
//!
//! The path of a write:
//!
//! 1. [`Consensus::propose`] checks and encodes the command, and puts [`driver::Input::Propose`] into the
//!    leader's inbox, its own or, by [`RaftTransport::propose`] and `handle_propose`, another peer's.
//! 2. The Raft loop drains the inbox into [`driver::Driver::input`], which adds the proposal to a batch.
//! 3. [`driver::Driver::turn`] proposes the batch to raft-rs, sends the entries to the followers, and appends
//!    them to the log, which flushes. A follower does the same in its own `turn` and acknowledges.
//! 4. Once a majority has acknowledged them, the entries are committed: `Driver::apply` passes each to
//!    [`pinfold_state::StateMachine::apply_entry`], and `Proposals::applied` answers the caller of `propose`.
//! 5. The changes are published as [`Event`](pinfold_state::Event)s, to the tracker among others.
//!
//! Read in this order: `driver`, `proposals`, `reads`, `membership`, `snapshot`, `bootstrap`, `raft_loop`,
//! `quiescence`, `presence`, `handle`.
//!
//! # Invariants
//! A command is answered only when it is durable on a majority and this peer has applied it. Every queue is
//! bounded and refuses when full. Every wait has a time limit. A disk error stops consensus on this peer with
//! an error message, and is never retried. An idle cluster writes nothing.
//!
//! # Tasks
//! The Raft loop, which alone uses the driver; a task that sends heartbeats while the loop waits for the
//! disk; an outbox for each member; and snapshot transfers.

pub mod bootstrap;
mod compat;
pub mod driver;
pub mod formation;
mod forward;
pub mod founding;
mod handle;
mod inbox;
pub mod journal;
pub mod membership;
pub mod message;
pub mod presence;
pub mod proposals;
mod quiescence;
mod raft_loop;
pub mod reads;
pub mod recover;
pub mod settings;
mod shared;
pub mod snapshot;
pub mod storage;
mod waiter;
pub mod wire;
pub mod wire_rpc;

#[cfg(test)]
mod tests;

use handle::Inner;
pub use handle::{Consensus, WeakConsensus};
use shared::Shared;
pub use wire::RaftTransport;

/// Part of the error with which a sole voter stops when a learner is ahead of it.
pub const SOLE_VOTER_ROLLED_BACK: &str = "the data directory of the only voter was replaced by an older copy";

use libp2p::PeerId;
use pinfold_state::{Member, RaftId};
use std::time::Duration;

/// The facility name of this crate in the log.
pub const LOG: &str = "raft";

/// Settings, from `consensus.raft` of service.json.
#[derive(Clone, Debug)]
pub struct ConsensusConfig {
    pub peer_id: PeerId,
    pub name: String,
    pub heartbeat: Duration,
    /// Lowest election timeout; the real one is random up to twice that.
    pub election: Duration,
    /// How long a proposal may wait for a leader.
    pub wait_for_leader: Duration,
    /// How long one proposal, read or membership change may take in all.
    pub network_timeout: Duration,
    /// How many further leaders are tried if leadership changes before a proposal is committed.
    pub commit_retries: u32,
    /// Delay before a proposal is retried at the same leader. A new leader is tried at once.
    pub commit_retry_delay: Duration,
    /// Delay before the commit index is resent to a follower that has not confirmed it.
    pub commit_timeout: Duration,
    /// How long a leader may go without replies from a majority. raft-rs caps this at two election timeouts.
    pub lease: Duration,
    pub max_append_entries: usize,
    /// Entries kept after a truncation, so that a short absence needs no snapshot.
    pub trailing_logs: u64,
    /// Applied entries between two truncations.
    pub snapshot_threshold: u64,
    /// How often to check whether the log can be truncated.
    pub snapshot_interval: Duration,
    /// Maximum number of voters; further members stay learners.
    pub max_voters: usize,
}

/// How this peer enters the cluster.
#[derive(Clone, Debug)]
pub enum StartMode {
    /// Found a cluster of one (fresh directory).
    Found,
    /// Found a cluster with others, which all start with the same members and id. The directory must be
    /// fresh, or left by an interrupted attempt at this. See [`founding`].
    FoundTogether {
        cluster_id: u64,
        /// The members that were agreed on; this peer is one of them.
        members: Vec<Member>,
        /// The cluster version that all of them speak.
        version: u16,
    },
    /// Fresh directory: wait until a leader adds us as learner (cluster id as told by the join call).
    Join { cluster_id: u64 },
    /// Resume from existing data.
    Restart,
}

/// This peer's view of Raft at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    pub raft_id: RaftId,
    pub cluster_id: u64,
    pub term: u64,
    pub leader: Option<RaftId>,
    pub committed: u64,
    pub applied: u64,
    /// Limits the commands allowed in the log (see [`pinfold_state::version`]).
    pub cluster_version: u16,
    /// Whether a voter has confirmed our removal from the cluster.
    pub removed: bool,
    /// Set once we learn that our cluster was recovered without us.
    pub superseded: Option<driver::RecoveryNotice>,
    /// Why consensus stopped, if it did (a disk error): the daemon must end.
    pub failed: Option<pinfold_base::error::Error>,
}
