//! Substitutes for calls that an older peer does not know.

use crate::local::LocalPeer;
use crate::pins::repos::GC;
use futures::StreamExt as _;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_base::text::counted;
use pinfold_net::rpc::{Method, Rpc};
use std::time::Duration;

/// The name election of releases before 0.15: asks whether the caller should leave the cluster's name to this
/// member.
pub const OFFERS_NAME: Method<(), bool> = Method::of_members("cluster.offers_name", Duration::from_secs(1));

/// The verification results for `count` pins of a peer before 0.12. It cannot read its copies on request, so
/// its records are taken as proof.
pub(crate) fn assume_verified(local: &LocalPeer, peer: &PeerId, count: usize) -> Vec<Option<bool>> {
    log::warn!(
        target: "cluster",
        "{} runs a pinfold before 0.12 and cannot verify its copies: relying on its records for {}",
        local.describe(peer),
        counted(count, "pin")
    );
    vec![Some(true); count]
}

/// Runs a garbage collection on a board before 0.19, which cannot decide for itself whether one is due.
#[boxed]
pub(crate) async fn collect_garbage(rpc: &Rpc, board: PeerId) -> Result<()> {
    rpc.each(board, &GC, &()).await?.stream().count().await;
    Ok(())
}
