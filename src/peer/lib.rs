//! The services that keep pins: what a peer knows of itself and the others, and where copies go.
//!
//! | service | owns |
//! |---|---|
//! | `LocalPeer` | this peer's parts and settings; local reads |
//! | `MetricsService` | the members' last metrics |
//! | `PublicNetwork` | this board's public node, and cached names |
//! | `PlacementService` | failover, drain, rebalance, the guard, the scrub and leftovers |
//! | `PinService` | changes of pins under way |
//!
//! # Invariants
//! - A service uses only services above it in this table, and gets them in its constructor.
//! - Pins, entries and blocks are read here without a check of rights, so only `files` and `cluster` may
//!   depend on this crate.
//!
#![doc = include_str!("call-paths.md")]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod accounts;
pub mod audit;
pub mod compat;
pub mod local;
pub mod metrics;
pub mod monitor;
pub mod network;
pub mod pins;
pub mod placement;
pub mod principal;
pub mod rpc;
pub mod settings;
pub mod timers;

use accounts::Accounts;
use libp2p::PeerId;
use pinfold_base::worker::Workers;
use pinfold_ipfs::Ipfs;
use pinfold_net::rpc::Rpc;
use pinfold_raft::Consensus;
use pinfold_state::store::StateStore;
use pinfold_tracker::Tracker;
use settings::ClusterSettings;
use std::sync::Arc;
use std::time::Duration;

/// How long a peer may take to answer a call before it counts as unreachable.
pub const PEER_TIMEOUT: Duration = Duration::from_secs(15);

/// The RPC protocol between peers, as `GET /id` reports it.
pub const RPC_PROTOCOL: &str = pinfold_net::rpc::PROTOCOL;

/// Everything that the services work with.
pub struct ClusterParts {
    pub me: PeerId,
    pub name: String,
    /// Calls to the other peers.
    pub rpc: Rpc,
    pub consensus: Consensus,
    /// The replicated state, for reading.
    pub state: Arc<dyn StateStore>,
    pub accounts: Arc<Accounts>,
    pub tracker: Tracker,
    /// This peer's IPFS node.
    pub ipfs: Arc<dyn Ipfs>,
    pub settings: ClusterSettings,
    /// The background jobs that run already; the services add theirs.
    pub workers: Workers,
}
