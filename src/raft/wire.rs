//! The transport trait of consensus. `wire_rpc` is the production implementation; tests have their own.
//!
//! Raft frames are fire-and-forget: queues are bounded, order is not guaranteed, and frames for a slow or
//! offline peer are dropped (Raft retransmits). Calls to the leader wait for a reply.

use super::proposals::Committed;
use super::snapshot::{ChunkStream, SnapshotRequest};
use async_trait::async_trait;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_state::{Member, Outcome, RaftId};
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// A forwarded command, in the format used before cluster version
/// [`PROPOSALS_SAY_SINCE`](pinfold_state::version::PROPOSALS_SAY_SINCE).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProposeRequest {
    pub cluster_id: u64,
    /// The proposal's id, the same for each retry.
    pub id: u64,
    pub command: Vec<u8>,
}

/// A forwarded command with a lower bound on its log index.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProposeSince {
    /// It is in no log at or below this index (see [`super::proposals`]).
    pub since: u64,
    pub request: ProposeRequest,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProposeAnswer {
    /// Where the command is in the log.
    pub index: u64,
    pub outcome: Vec<u8>,
}

impl ProposeAnswer {
    pub fn new(committed: &Committed) -> Self {
        ProposeAnswer { index: committed.index, outcome: committed.outcome.encode() }
    }

    pub fn decode(&self) -> Result<Committed> {
        Ok(Committed { index: self.index, outcome: Outcome::decode(&self.outcome)? })
    }
}

/// A membership change on its way to the leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberRequest {
    pub cluster_id: u64,
    pub change: MemberRequestKind,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MemberRequestKind {
    /// Add this encoded member record.
    Add(Vec<u8>),
    /// Remove the peer with this id (its bytes).
    Remove(Vec<u8>),
}

/// The network, as consensus sees it.
#[async_trait]
pub trait RaftTransport: Send + Sync + 'static {
    /// Sends a Raft frame without waiting. It may be lost; if delivery fails, `raft_id` is reported as
    /// unreachable.
    fn send(&self, to: &Member, raft_id: RaftId, frame: Vec<u8>);
    /// Asks the leader to commit a command that is in no log at or below `since` (`None` if the cluster
    /// version predates that field).
    async fn propose(
        &self,
        leader: &Member,
        since: Option<u64>,
        request: ProposeRequest,
        limit: Duration,
    ) -> Result<ProposeAnswer>;
    /// Asks the leader for a membership change; the answer is the cluster id.
    async fn change_members(&self, leader: &Member, request: MemberRequest, limit: Duration) -> Result<u64>;
    async fn fetch_snapshot(&self, from: &Member, request: SnapshotRequest) -> Result<Box<dyn ChunkStream>>;
    /// Whether a connection to the peer is up, and it answers.
    fn is_connected(&self, peer: &PeerId) -> bool;
    /// When the peer last gave a sign of life; `None`: not since the start.
    fn last_heard(&self, peer: &PeerId) -> Option<Instant>;
}
