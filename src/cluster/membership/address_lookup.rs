//! Finds members whose address has changed, by asking the boards that are still reachable.
//!
//! Addresses are part of the replicated membership, so a new one becomes known through the leader. When two
//! boards get new addresses at the same moment (a new router) and one of them leads, neither can find the
//! other, and the one that follows never hears of the change. Any third board that both of them found again
//! knows where they are.

use super::MembershipService;
use async_trait::async_trait;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_net::rpc::Method;
use pinfold_peer::rpc::Handlers;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// How often to check for missing members. The network takes half a minute to drop a connection to a vanished
/// address, so with this interval everybody reconnects within a minute.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Boards that are asked in one round; the next round asks others.
const PEERS_PER_ROUND: usize = 3;

/// Returns the addresses of those of the given members that the callee is connected to.
const WHERE: Method<Vec<String>, Vec<KnownAddresses>> =
    Method::of_members("cluster.where", Duration::from_secs(5));

#[derive(Debug, Serialize, Deserialize)]
struct KnownAddresses {
    peer: String,
    addresses: Vec<String>,
}

pub(crate) fn answers(calls: &Handlers<'_, MembershipService>) {
    calls.one(&WHERE, |service, _, missing| Box::pin(async move { Ok(service.seen(&missing)) }));
}

impl MembershipService {
    /// The reported addresses of those `wanted` members that are connected.
    fn seen(&self, wanted: &[String]) -> Vec<KnownAddresses> {
        let host = self.local.rpc.host();
        let members = self.local.member_ids().into_iter().filter(|peer| host.answers(peer));
        let seen = members.map(|peer| (peer.to_string(), host.addresses_of(&peer)));
        seen.filter(|(peer, _)| wanted.contains(peer))
            .map(|(peer, addresses)| KnownAddresses {
                peer,
                addresses: addresses.iter().map(ToString::to_string).collect(),
            })
            .collect()
    }

    /// Asks reachable members for the addresses of missing ones, and passes them to the host for dialling.
    async fn ask_where(&self, reachable: &[PeerId], missing: &[PeerId]) {
        let names: Vec<String> = missing.iter().map(ToString::to_string).collect();
        let answers = reachable.iter().map(|peer| self.local.rpc.ask(*peer, &WHERE, &names));
        // Errors are ignored: older releases lack this call.
        for seen in futures::future::join_all(answers).await.into_iter().flatten().flatten() {
            let Some(peer) = missing.iter().find(|peer| peer.to_string() == seen.peer) else { continue };
            let addresses = seen.addresses.iter().filter_map(|address| address.parse::<Multiaddr>().ok());
            self.local.rpc.host().learn_addresses(*peer, addresses.collect());
        }
    }
}

/// Looks for members that are out of reach.
pub(super) struct AddressLookup {
    service: Arc<MembershipService>,
    /// How many boards have been asked so far.
    asked: usize,
}

impl AddressLookup {
    pub(super) fn new(service: &Arc<MembershipService>) -> Self {
        AddressLookup { service: service.clone(), asked: 0 }
    }
}

#[async_trait]
impl Worker for AddressLookup {
    fn name(&self) -> String {
        "address-lookup".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        runtime::sleep_approximately(POLL_INTERVAL).await;
    }

    async fn work(&mut self) -> Result<()> {
        let local = &self.service.local;
        let others = local.member_ids().into_iter().filter(|peer| *peer != local.me);
        let (mut reachable, missing): (Vec<_>, Vec<_>) =
            others.partition(|peer| local.rpc.host().answers(peer));
        if reachable.is_empty() || missing.is_empty() {
            return Ok(());
        }
        let first = self.asked % reachable.len();
        reachable.rotate_left(first);
        reachable.truncate(PEERS_PER_ROUND);
        self.asked += PEERS_PER_ROUND;
        self.service.ask_where(&reachable, &missing).await;
        Ok(())
    }
}
