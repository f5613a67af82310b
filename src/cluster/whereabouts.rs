//! Where members are that have moved: a board that misses one asks the boards that it still reaches.
//!
//! Addresses are part of the replicated membership, so a new one becomes known through the leader. When two boards get new
//! addresses at the same moment (a new router) and one of them leads, neither can find the other, and the one that follows
//! never hears of the change. Any third board that both of them found again knows where they are.

use super::rpc::Calls;
use super::Cluster;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::runtime;
use pinfold_net::rpc::Method;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Between two looks at whether a member is missing. It takes the network half a minute to give up a connection whose
/// address is gone; with this, all are together again within a minute.
const LOOK: Duration = Duration::from_secs(5);
/// Boards that are asked in one round; the next round asks others.
const ASKED: usize = 3;

/// Where do you see these members? Those that you are connected to, with their addresses.
const WHERE: Method<Vec<String>, Vec<Seen>> = Method::of_members("cluster.where", Duration::from_secs(5));

#[derive(Debug, Serialize, Deserialize)]
struct Seen {
    peer: String,
    addresses: Vec<String>,
}

pub(super) fn answers(calls: &Calls<'_>) {
    calls.one(&WHERE, |cluster, _, missing| Box::pin(async move { Ok(cluster.seen(&missing)) }));
}

/// Looks for members that are out of reach, for as long as the peer runs.
pub(super) async fn search(cluster: Cluster) {
    let mut round = 0;
    loop {
        runtime::doze(LOOK).await;
        let host = cluster.inner.rpc.host();
        let others = cluster.member_ids().into_iter().filter(|peer| *peer != cluster.inner.me);
        let (mut there, missing): (Vec<_>, Vec<_>) = others.partition(|peer| host.answers(peer));
        if there.is_empty() || missing.is_empty() {
            continue;
        }
        let first = round % there.len();
        there.rotate_left(first);
        there.truncate(ASKED);
        round += ASKED;
        cluster.ask_where(&there, &missing).await;
    }
}

impl Cluster {
    /// The connected ones of these members, and where they say they are.
    fn seen(&self, wanted: &[String]) -> Vec<Seen> {
        let host = self.inner.rpc.host();
        let members = self.member_ids().into_iter().filter(|peer| host.answers(peer));
        let seen = members.map(|peer| (peer.to_string(), host.addresses_of(&peer)));
        seen.filter(|(peer, _)| wanted.contains(peer))
            .map(|(peer, addresses)| Seen {
                peer,
                addresses: addresses.iter().map(ToString::to_string).collect(),
            })
            .collect()
    }

    /// Asks some members where others are, and lets these be dialled there.
    async fn ask_where(&self, there: &[PeerId], missing: &[PeerId]) {
        let names: Vec<String> = missing.iter().map(ToString::to_string).collect();
        let answers = there.iter().map(|peer| self.inner.rpc.ask(*peer, &WHERE, &names));
        // A release without this call does not know.
        for seen in futures::future::join_all(answers).await.into_iter().flatten().flatten() {
            let Some(peer) = missing.iter().find(|peer| peer.to_string() == seen.peer) else { continue };
            let addresses = seen.addresses.iter().filter_map(|address| address.parse::<Multiaddr>().ok());
            self.inner.rpc.host().learn_addresses(*peer, addresses.collect());
        }
    }
}
