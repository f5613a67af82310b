//! Surveys peers whose release predates the `cluster.report` call.

use libp2p::PeerId;
use pinfold_cluster::founding::FOUND;
use pinfold_net::rpc::Rpc;
use pinfold_raft::formation::{ClusterView, PeerReport, PeerStage};
use pinfold_raft::founding::{AskKind, FoundingReply, FoundingRequest};
use pinfold_state::formation::Admission;
use pinfold_state::version;

/// Builds a report from the peer's reply to a founding request; `None` unless it replies as a member.
pub(crate) async fn report_of(rpc: &Rpc, peer: PeerId) -> Option<PeerReport> {
    let hello = FoundingRequest { list: Vec::new(), raft_id: 0, kind: AskKind::Hello };
    let FoundingReply::Member(theirs) = rpc.ask(peer, &FOUND, &hello).await.ok()? else {
        return None;
    };
    let stage = PeerStage::Member(ClusterView {
        id: theirs.cluster_id,
        version: version::FIRST,
        ancestors: Vec::new(),
        applied: theirs.applied,
        is_empty: false,
        pins: None,
        can_admit: true,
        admission: Admission::without_profiles(theirs.members),
    });
    Some(PeerReport { name: peer.to_string(), stage, ..PeerReport::default() })
}
