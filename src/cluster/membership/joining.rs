//! The request and reply with which a board joins the cluster.

use super::{version, MembershipService};
use libp2p::{Multiaddr, PeerId};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_net::rpc::{Method, Rpc};
use pinfold_peer::rpc::Handlers;
use pinfold_state::codec::cut;
use pinfold_state::{came_as_witness, invitations, Member, RaftId, RaftRole};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A join may wait for a leader and for earlier membership changes.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);
const JOIN: Method<JoinRequest, JoinReply> = Method::open("cluster.join", LIMIT);

pub(crate) fn answers(calls: &Handlers<'_, MembershipService>) {
    calls.one(&JOIN, |service, caller, request| Box::pin(admit(service, caller, request, false)));
}

/// Asks to become a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinRequest {
    pub raft_id: RaftId,
    pub name: String,
    /// Where it listens, without `/p2p/…`.
    pub addresses: Vec<String>,
    pub version: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinReply {
    pub cluster_id: u64,
    /// The members (encoded [`Member`]s), so that the joiner can listen to any of them.
    pub members: Vec<Vec<u8>>,
}

impl JoinReply {
    /// The members, decoded.
    pub fn members(&self) -> Result<Vec<Member>> {
        self.members.iter().map(|m| Member::decode(m)).collect()
    }
}

/// Asks a peer to let us in; it asks the leader.
#[boxed]
pub async fn join(rpc: &Rpc, peer: PeerId, request: &JoinRequest) -> Result<JoinReply> {
    rpc.ask(peer, &JOIN, request).await
}

/// Makes a caller a member.
#[boxed]
pub(crate) async fn admit(
    service: &MembershipService,
    caller: PeerId,
    request: JoinRequest,
    witness: bool,
) -> Result<JoinReply> {
    if service.local.is_witness() {
        return Err(super::witness::admits_nobody());
    }
    let addresses: Vec<Multiaddr> =
        request.addresses.iter().take(Member::MAX_ADDRESSES).filter_map(|a| a.parse().ok()).collect();
    if !witness && came_as_witness(&invitations(&*service.local.state)?, &caller) {
        return Err(Error::forbidden(
            "this board was invited as a witness: join with --witness, or get a different invitation",
        ));
    }
    let name = cut(&request.name, Member::MAX_NAME).to_owned();
    let version = version::of_joiner(service, &caller, &request.version)?;
    let member = Member {
        raft_id: request.raft_id,
        peer_id: caller,
        name,
        addresses,
        role: RaftRole::Learner,
        version,
        witness,
    };
    if member.raft_id == 0 {
        return Err(Error::invalid("a joining peer must have a Raft id other than 0"));
    }
    // The leader will want to dial it at once.
    service.local.rpc.host().set_addresses(member.peer_id, member.addresses.clone());
    let what = if witness { " as a witness" } else { "" };
    log::info!(target: "cluster", "{} ({}) asks to join{what}", member.name, member.peer_id);
    let cluster_id = service.local.consensus.add_member(member).await?;
    // The joiner learns what it is called from its own record, which may still be on its way here.
    service.local.catch_up().await?;
    let members = service.local.consensus.members().iter().map(Member::encode).collect();
    Ok(JoinReply { cluster_id, members })
}
