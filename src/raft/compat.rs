//! Code that exists only for releases before 0.3, which forward commands without a `since` index.
//!
//! Every peer forwards that way until the cluster reaches version
//! [`PROPOSALS_SAY_SINCE`](pinfold_state::version::PROPOSALS_SAY_SINCE).

use super::wire::{ProposeAnswer, ProposeRequest};
use super::wire_rpc::{propose_all, LINK_IDLE};
use super::WeakConsensus;
use pinfold_base::error::Result;
use pinfold_net::rpc::{HandlerRegistry, Method};

/// Forwards commands to the leader. The caller sets the time limit.
pub(super) const PROPOSE: Method<Vec<ProposeRequest>, Vec<Result<ProposeAnswer>>> =
    Method::of_members("raft.propose", LINK_IDLE);

/// Registers the handler of [`PROPOSE`].
pub(super) fn serve(calls: &HandlerRegistry<'_, WeakConsensus>) {
    calls.one(&PROPOSE, |consensus, caller, requests| {
        Box::pin(propose_all(consensus, caller, requests.into_iter().map(|request| (None, request))))
    });
}
