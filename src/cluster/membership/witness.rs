//! Witnesses: members that vote and hold no content. The tie-breaker of a home with two boards.
//!
//! A flag in the replicated member record ([`witness`](pinfold_state::Member::witness)) marks a witness. Code
//! that decides who holds content checks it ([`is_to_hold`](pinfold_state::Member::is_to_hold),
//! [`holder_ids`](crate::LocalPeer::holder_ids)). This module has the [`JOIN_AS`] call, needed because the
//! original join request has no field for the flag.
//!
//! Invariants:
//! - The flag appears in the log only from cluster version [`version::WITNESS`] on.
//! - Only a member's own configuration decides whether it is a witness.
//! - A witness is never asked about content, because it has no IPFS node.
//! - The others accept no change from it ([`Method::of_holders`], `raft/handle/incoming.rs`).

use super::joining::{self, JoinReply, JoinRequest};
use super::{version as versions, MembershipService};
use crate::compat;
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_net::rpc::{Method, Rpc};
use pinfold_peer::rpc::Handlers;
use pinfold_state::version;
use serde::{Deserialize, Serialize};

/// Joins, optionally as a witness. Unknown to releases before 0.3.
const JOIN_AS: Method<JoinAs, JoinReply> = Method::open("cluster.join_as", joining::LIMIT);

/// A [`JoinRequest`] with the witness flag.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct JoinAs {
    request: JoinRequest,
    witness: bool,
}

/// Asks a peer to let us in as a witness; it asks the leader.
///
/// # Errors
/// As [`joining::join`]; [`Kind::Version`](pinfold_base::Kind::Version) when a peer of the cluster runs a
/// pinfold that knows no witnesses.
#[boxed]
pub async fn join(rpc: &Rpc, peer: PeerId, request: &JoinRequest) -> Result<JoinReply> {
    let ask = JoinAs { request: request.clone(), witness: true };
    rpc.ask(peer, &JOIN_AS, &ask).await.map_err(|error| {
        if !JOIN_AS.is_unknown(&error) {
            return error;
        }
        Error::version(format!(
            "peer {peer} runs a pinfold that does not support witnesses: install pinfold {} on every peer of the \
             cluster, then join again",
            version::first_release(version::WITNESS)
        ))
    })
}

pub(crate) fn answers(calls: &Handlers<'_, MembershipService>) {
    calls.one(&JOIN_AS, |service, caller, asked| Box::pin(admit(service, caller, asked)));
}

async fn admit(service: &MembershipService, caller: PeerId, asked: JoinAs) -> Result<JoinReply> {
    let JoinAs { request, witness } = asked;
    if witness && !service.local.is_witness() {
        versions::of_joiner(service, &caller, &request.version)?;
        compat::witness::check_supported(&service.local, &service.metrics)?;
        service.need_content_key().await?;
    }
    joining::admit(service, caller, request, witness).await
}

/// A witness's answer to a board that wants to join. It is not final, since another board may let it in.
pub(crate) fn admits_nobody() -> Error {
    Error::unavailable(
        "that peer is a witness and cannot admit boards: join through a board that holds content",
    )
}
