//! Peers: their identities, metrics, health and connections.

use super::FailedLogins;
use crate::clock::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `GET /version`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct VersionInfo {
    pub version: String,
}

/// The IPFS half of [`IdResponse`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct IpfsIdJson {
    /// Peer id; absent when the daemon could not be asked.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// Addresses with `/p2p/…`.
    #[serde(default)]
    pub addresses: Option<Vec<String>>,
    /// Why it could not be asked.
    #[serde(default)]
    pub error: String,
}

/// `GET /id`, and each line of `GET /peers`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct IdResponse {
    pub id: String,
    /// Listen addresses with `/p2p/…`.
    pub addresses: Option<Vec<String>>,
    /// All members, this one included, sorted.
    pub cluster_peers: Option<Vec<String>>,
    /// Addresses of the others, with `/p2p/…`.
    pub cluster_peers_addresses: Option<Vec<String>>,
    pub version: String,
    pub commit: String,
    pub rpc_protocol_version: String,
    /// Why the peer could not be asked.
    pub error: String,
    pub ipfs: Option<IpfsIdJson>,
    pub peername: String,
    /// `learner` or `witness`; empty (and not shown) for an ordinary peer that votes. Pinfold's own.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub role: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Metric {
    /// Name: `ping`, `freespace`, …
    pub name: String,
    pub peer: String,
    /// Always text.
    pub value: String,
    /// Unix nanoseconds.
    pub expire: i64,
    /// Whether the value counts.
    pub valid: bool,
    /// For allocation.
    pub weight: i64,
    /// Whether allocation spreads over its values.
    pub partitionable: bool,
    /// Unix nanoseconds.
    pub received_at: i64,
}

/// An alert: the metric that expired, and when that was noticed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Alert {
    #[serde(flatten)]
    pub metric: Metric,
    pub triggered_at: Timestamp,
}

/// `GET /health/graph`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ConnectGraph {
    /// The responding peer.
    pub cluster_id: String,
    pub id_to_peername: BTreeMap<String, String>,
    /// IPFS node → IPFS nodes it is connected to.
    pub ipfs_links: BTreeMap<String, Vec<String>>,
    /// Peer → peers it is connected to.
    pub cluster_links: BTreeMap<String, Vec<String>>,
    /// Peer → trusted (always, in Raft).
    pub cluster_trust_links: BTreeMap<String, bool>,
    /// Peer → its IPFS node.
    pub cluster_to_ipfs: BTreeMap<String, String>,
    /// Peers that are witnesses: they vote and have no IPFS node. Not shown when there is none. Pinfold's
    /// own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub witnesses: Vec<String>,
}

/// One protocol of `GET /health/bandwidth`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Bandwidth {
    /// Bytes.
    pub total_in: u64,
    /// Bytes.
    pub total_out: u64,
    /// Bytes per second.
    pub rate_in: f64,
    /// Bytes per second.
    pub rate_out: f64,
}

/// A member as `GET /health/consensus` shows it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberHealth {
    pub peer: String,
    pub peername: String,
    /// Raft id, hexadecimal.
    pub raft_id: String,
    /// `voter`, `learner` or `witness`.
    pub role: String,
    /// Whether it votes yet. Every member, including a witness, starts without a vote.
    #[serde(default)]
    pub votes: bool,
    /// Whether it was told not to vote.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_vote: bool,
    /// Empty while all boards are in the zone `home`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// Whether it answers this peer.
    pub connected: bool,
    /// When it last answered. Absent while it is connected, or if it has not answered since this peer
    /// started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_since: Option<Timestamp>,
    /// The version of its pinfold; empty while the cluster version is 1.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// When a certificate of its HTTP APIs expires. Present only if that is soon or in the past.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_ends: Option<Timestamp>,
    /// Why a delivery of its last alert failed; empty if none did.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub undelivered: String,
    /// Absent for a private board.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public: Option<super::PublicBoard>,
    /// Its failed logins, if there are enough to raise an alert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_logins: Option<FailedLogins>,
    /// Whether it is drained: it takes no new pins except those that are kept on every peer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drained: bool,
    /// How many copies it is verifying so that others can be dropped; absent for none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verifying: Option<u64>,
}

impl MemberHealth {
    /// Its display name: the peer name, or else the id.
    pub fn label(&self) -> &str {
        if self.peername.is_empty() {
            &self.peer
        } else {
            &self.peername
        }
    }
}

/// `GET /health/consensus` (pinfold's own): the Raft state on this peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ConsensusHealth {
    /// Random id of the cluster, hexadecimal.
    pub cluster_id: String,
    /// Peer id of the leader; `null` when there is none.
    pub leader: Option<String>,
    pub term: u64,
    /// Index of the last committed entry.
    pub committed: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Determines which commands the log may contain. It is raised once every member supports a newer one.
    #[serde(default)]
    pub cluster_version: u16,
    /// All members, sorted by peer id.
    pub members: Vec<MemberHealth>,
    /// Whether a witness knows the key to the content, as it joined while the cluster ran a release before
    /// 0.6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness_has_key: bool,
    /// Other reachable clusters with the same secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub splits: Vec<ClusterSplit>,
}

/// Another cluster with the same secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSplit {
    /// Its id, hexadecimal.
    pub cluster_id: String,
    /// One of its members.
    pub peer: String,
    /// Describes it, and says why the two stay separate.
    pub what: String,
    /// How to merge the two without losing pins.
    pub remedy: String,
}

/// `POST /invitations`, and each of `GET /invitations` (pinfold's own).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InvitationInfo {
    /// Its id, hexadecimal.
    pub id: String,
    /// The cluster that it is for, hexadecimal.
    pub cluster: String,
    pub made: Timestamp,
    pub until: Timestamp,
    /// How many boards may join with it.
    pub boards: u32,
    /// Whether more boards may still join.
    pub open: bool,
    /// Whether they may join only as witnesses.
    pub witness: bool,
    pub guests: Vec<InvitedPeer>,
    /// Lets a holder of the cluster's secret verify that the invitation was derived from that secret.
    pub check: String,
    /// Who created it, if they had logged in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The zone of the boards that join; empty for `home`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_vote: bool,
    /// Set on creation: how these boards will affect the majority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InvitedPeer {
    pub peer: String,
    pub peername: String,
    pub at: Timestamp,
}
