//! Two members whose IPFS nodes have one identity: a copied repository, or one daemon behind two peers.
//!
//! This is always a mistake: what counts as two copies may be one, other nodes reach either of the two at
//! random, and the two cannot connect to each other. pinfold cannot fix it, so it reports it: in the log when
//! it begins and ends, and in `ipfs.error` of `id` while it lasts. Peers with one daemon do not unpin
//! what the other holds.

use super::MetricsService;
use crate::monitor::PING;
use async_trait::async_trait;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

fn sentence(name: &str, peer: &str, ipfs: &str) -> String {
    format!(
        "the IPFS node of peer {name} ({peer}) has the same identity, {ipfs}: two copies of one repository, or one \
         daemon for two peers. Give each peer its own IPFS node (`ipfs key rotate`, or `ipfs init` in an empty \
         repository)"
    )
}

/// Tells one daemon from two copies of a repository by their addresses. Every machine has the same loopback addresses,
/// so those count only if there are no others.
fn may_be_one_daemon(one: &[String], other: &[String]) -> bool {
    let is_loopback =
        |address: &&String| address.starts_with("/ip4/127.") || address.starts_with("/ip6/::1/");
    let are_local = [one, other].iter().any(|all| all.iter().all(|address| is_loopback(&address)));
    let mut common = one.iter().filter(|address| other.contains(address));
    one.is_empty() || other.is_empty() || common.any(|address| are_local || !is_loopback(&address))
}

impl MetricsService {
    /// A message for each other live member whose IPFS node has the id `ipfs`.
    pub fn duplicate_ids(&self, ipfs: &str) -> Vec<String> {
        if ipfs.is_empty() {
            return Vec::new();
        }
        let members = self.local.consensus.members();
        let readings = &self.readings;
        let monitor = readings.lock();
        let now = readings.now_ms();
        members
            .iter()
            .filter(|m| m.peer_id != self.local.me && monitor.reading(PING, &m.peer_id, now).is_some())
            .filter(|m| monitor.last_ping(&m.peer_id).is_some_and(|ping| ping.ipfs_id == ipfs))
            .map(|m| sentence(&m.name, &m.peer_id.to_string(), ipfs))
            .collect()
    }

    /// `None` unless the last pings of both peers name their nodes.
    pub(crate) fn shares_daemon_with(&self, peer: &PeerId) -> Option<bool> {
        let node = |peer| self.readings.lock().last_ping(peer).filter(|ping| !ping.ipfs_id.is_empty());
        let (own, other) = (node(&self.local.me)?, node(peer)?);
        Some(own.ipfs_id == other.ipfs_id && may_be_one_daemon(&own.ipfs_addresses, &other.ipfs_addresses))
    }

    /// The id of our IPFS node, from our last ping.
    pub fn own_node(&self) -> String {
        self.readings.lock().last_ping(&self.local.me).map(|ping| ping.ipfs_id).unwrap_or_default()
    }
}

/// Logs each duplicate once, when it appears, and tells the tracker.
pub(super) struct DuplicateCheck {
    service: Arc<MetricsService>,
    known: BTreeSet<String>,
    /// What the tracker has been told about each member.
    noted: BTreeMap<PeerId, bool>,
}

impl DuplicateCheck {
    pub(super) fn new(service: &Arc<MetricsService>) -> Self {
        DuplicateCheck { service: service.clone(), known: BTreeSet::new(), noted: BTreeMap::new() }
    }

    /// A member that is off, or whose node does not answer, stays as it was last seen.
    async fn note_shared_nodes(&mut self) -> Result<()> {
        let local = &self.service.local;
        for peer in local.holder_ids().into_iter().filter(|peer| *peer != local.me) {
            let is_shared = self.service.shares_daemon_with(&peer);
            if let Some(is_shared) = is_shared.filter(|now| self.noted.get(&peer) != Some(now)) {
                local.tracker().note_shared_node(peer, is_shared).await?;
                self.noted.insert(peer, is_shared);
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Worker for DuplicateCheck {
    fn name(&self) -> String {
        "duplicate-ids".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if last.is_some() {
            runtime::sleep_approximately(self.service.local.settings.ping_interval).await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        let now: BTreeSet<String> =
            self.service.duplicate_ids(&self.service.own_node()).into_iter().collect();
        for duplicate in now.difference(&self.known) {
            log::warn!(target: "cluster", "{duplicate}");
        }
        if now.is_empty() && !self.known.is_empty() {
            log::info!(target: "cluster", "our IPFS node no longer shares its identity with another");
        }
        self.known = now;
        self.note_shared_nodes().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_of_a_repository_have_addresses_of_their_own() {
        let [local, other_port, first, second] =
            ["127.0.0.1/tcp/4001", "127.0.0.1/tcp/4002", "192.0.2.1/tcp/4001", "192.0.2.2/tcp/4001"];
        let cases: [(&[&str], &[&str], bool); 5] = [
            (&[local, first], &[local, first], true),
            (&[local, first], &[local, second], false),
            (&[local], &[local, first], true),
            (&[local], &[other_port], false),
            (&[], &[local, first], true),
        ];
        for (one, other, expected) in cases {
            let [one, other] =
                [one, other].map(|all| Vec::from_iter(all.iter().map(|rest| format!("/ip4/{rest}"))));
            assert_eq!(
                [may_be_one_daemon(&one, &other), may_be_one_daemon(&other, &one)],
                [expected; 2],
                "{one:?}"
            );
        }
    }
}
