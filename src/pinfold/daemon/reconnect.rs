//! Finds the other members after their addresses have changed, and keeps the peerstore current.
//!
//! Members' addresses are replicated, so those known to a peer that was off for a long time may be stale.
//! While it has no leader, it therefore also dials the addresses from its configuration and its last run. One
//! connection to a member is enough: the log brings the other addresses. Multicast discovery helps in the
//! same way. Both only open connections and never change the membership; a peer of another cluster is logged
//! and ignored.

use async_channel::Receiver;
use async_trait::async_trait;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use pinfold_base::advice::elsewhere;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{next_event, Round, Worker};
use pinfold_cluster::founding::BootstrapResponder;
use pinfold_config::{Config, PeerFolder};
use pinfold_net::{split_p2p, Host, HostEvent};
use pinfold_raft::founding::FoundingReply;
use pinfold_raft::Consensus;
use pinfold_state::Event;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The interval between rounds of dialling while there is no leader.
const DIAL_INTERVAL: Duration = Duration::from_secs(5);
/// The first round can wait, because members are dialled anyway.
const FIRST_DIAL_DELAY: Duration = Duration::from_secs(2);
/// Membership changes come in bursts, so the peerstore is written after a delay.
const WRITE_DELAY: Duration = Duration::from_secs(1);

/// Addresses by peer, from the caller, the configuration and the peerstore.
pub(super) fn known_addresses(
    folder: &PeerFolder,
    config: &Config,
    hints: &[Multiaddr],
) -> BTreeMap<PeerId, Vec<Multiaddr>> {
    let cluster = &config.cluster;
    let mut known = hints.to_vec();
    known
        .extend([&cluster.peer_addresses, &cluster.peers, &cluster.bootstrap].into_iter().flatten().cloned());
    match folder.read_peerstore() {
        Ok((addresses, warnings)) => {
            known.extend(addresses);
            warnings.iter().for_each(|w| log::warn!(target: "pstoremgr", "{w}"));
        }
        Err(error) => log::warn!(target: "pstoremgr", "{error}"),
    }
    let mut by_peer: BTreeMap<PeerId, Vec<Multiaddr>> = BTreeMap::new();
    for (peer, address) in known.iter().filter_map(|a| split_p2p(a).ok()) {
        let addresses = by_peer.entry(peer).or_default();
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    by_peer
}

/// Dials all known addresses while there is no leader.
pub(super) struct MemberSearch {
    host: Host,
    responder: BootstrapResponder,
    consensus: Consensus,
    known: BTreeMap<PeerId, Vec<Multiaddr>>,
    /// Peers that have been reported as members of another cluster.
    foreign: BTreeSet<PeerId>,
}

impl MemberSearch {
    pub(super) fn new(
        host: &Host,
        responder: BootstrapResponder,
        consensus: &Consensus,
        mut known: BTreeMap<PeerId, Vec<Multiaddr>>,
    ) -> Self {
        known.remove(&host.peer_id());
        MemberSearch {
            host: host.clone(),
            responder,
            consensus: consensus.clone(),
            known,
            foreign: BTreeSet::new(),
        }
    }
}

#[async_trait]
impl Worker for MemberSearch {
    fn name(&self) -> String {
        "member-search".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        runtime::sleep(if last.is_none() { FIRST_DIAL_DELAY } else { DIAL_INTERVAL }).await;
        while self.consensus.status().leader.is_some() {
            runtime::sleep(DIAL_INTERVAL).await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        let status = self.consensus.status();
        for (peer, addresses) in &self.known {
            if !self.host.is_connected(peer) {
                if let Err(error) = self.host.connect(*peer, addresses.clone()).await {
                    log::debug!(target: "cluster", "looking for the members: {error}");
                    continue;
                }
            }
            let Ok(FoundingReply::Member(theirs)) = self.responder.ask(*peer, &[], status.raft_id).await
            else {
                continue;
            };
            if theirs.cluster_id != status.cluster_id && self.foreign.insert(*peer) {
                let message = format!(
                    "peer {peer} now belongs to another cluster ({:016x}, ours is {:016x}): one of the two was \
                     founded again; run `pinfold state cleanup` on the peers of the one to give up",
                    theirs.cluster_id, status.cluster_id
                );
                log::error!(target: "cluster", "{}", elsewhere(message));
            }
        }
        Ok(())
    }
}

/// Dials the members that multicast discovery finds. Who is a member is decided by the log.
pub(super) struct DiscoveryDialer {
    host: Host,
    consensus: Consensus,
    events: Receiver<HostEvent>,
    found: Option<(PeerId, Vec<Multiaddr>)>,
}

impl DiscoveryDialer {
    pub(super) fn new(host: &Host, consensus: &Consensus) -> Self {
        DiscoveryDialer {
            host: host.clone(),
            consensus: consensus.clone(),
            events: host.events(),
            found: None,
        }
    }
}

#[async_trait]
impl Worker for DiscoveryDialer {
    fn name(&self) -> String {
        "member-discovery".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        while self.found.is_none() {
            if let HostEvent::Discovered(peer, addresses) = next_event(&self.events).await {
                self.found = Some((peer, addresses));
            }
        }
    }

    async fn work(&mut self) -> Result<()> {
        let Some((peer, addresses)) = self.found.take() else { return Ok(()) };
        let member = self.consensus.is_member(&peer);
        log::debug!(target: "cluster", "found {peer} nearby, {}", if member { "a member" } else { "no member" });
        if member && !self.host.is_connected(&peer) {
            if let Err(error) = self.host.connect(peer, addresses).await {
                log::debug!(target: "cluster", "found {peer} nearby, but: {error}");
            }
        }
        Ok(())
    }
}

/// What the peerstore should list: the other members, and the peers that it named and that have yet to join.
#[derive(Clone)]
pub(super) struct PeerstoreContent {
    me: PeerId,
    consensus: Consensus,
    awaited: Arc<Mutex<Vec<Multiaddr>>>,
}

impl PeerstoreContent {
    /// Only a peer that `forms_clusters` by itself awaits others.
    pub(super) fn new(folder: &PeerFolder, me: PeerId, consensus: &Consensus, forms_clusters: bool) -> Self {
        let listed = folder.read_peerstore().ok().filter(|_| forms_clusters).map(|(all, _)| all);
        PeerstoreContent {
            me,
            consensus: consensus.clone(),
            awaited: Arc::new(Mutex::new(listed.unwrap_or_default())),
        }
    }

    pub(super) fn addresses(&self) -> Vec<Multiaddr> {
        let (members, mut awaited) = (self.consensus.members(), self.awaited.lock());
        awaited.retain(|address| {
            split_p2p(address).is_ok_and(|(peer, _)| members.iter().all(|m| m.peer_id != peer))
        });
        let others = members.into_iter().filter(|m| m.peer_id != self.me);
        let of_members =
            others.flat_map(|m| m.addresses.into_iter().map(move |a| a.with(Protocol::P2p(m.peer_id))));
        of_members.chain(awaited.iter().cloned()).collect()
    }
}

/// Saves the members' addresses whenever they change, so that a peer that loses its data can find its cluster
/// again.
pub(super) struct PeerstoreWriter {
    folder: PeerFolder,
    content: PeerstoreContent,
    events: Receiver<Event>,
    written: Vec<Multiaddr>,
}

impl PeerstoreWriter {
    pub(super) fn new(folder: &PeerFolder, content: PeerstoreContent) -> Self {
        let written = folder.read_peerstore().map(|(all, _)| all).unwrap_or_default();
        PeerstoreWriter {
            folder: folder.clone(),
            events: content.consensus.member_events(),
            content,
            written,
        }
    }
}

#[async_trait]
impl Worker for PeerstoreWriter {
    fn name(&self) -> String {
        "peerstore".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if last.is_some() {
            while !matches!(next_event(&self.events).await, Event::MembersChanged | Event::Replaced) {}
            runtime::sleep(WRITE_DELAY).await;
            while self.events.try_recv().is_ok() {}
        }
    }

    async fn work(&mut self) -> Result<()> {
        let addresses = self.content.addresses();
        if addresses.is_empty() || self.content.consensus.status().removed || addresses == self.written {
            return Ok(());
        }
        let folder = self.folder.clone();
        let write = move || folder.write_peerstore(&addresses).map(|()| addresses);
        self.written =
            runtime::unblock(write).await.inspect_err(|error| log::warn!(target: "pstoremgr", "{error}"))?;
        Ok(())
    }
}
