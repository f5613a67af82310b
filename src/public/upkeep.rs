//! Joining the network, and staying within the limits on open connections and daily traffic.

use super::entry::is_dht_server;
use super::routers::logged;
use super::saved_state::Traffic;
use super::PublicNode;
use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _};
use libp2p::multiaddr::{Multiaddr, Protocol};
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Backoff};
use pinfold_base::sorting::SharedSort as _;
use pinfold_net::public::{DhtCommand, DhtQuery, DhtResult};
use pinfold_net::{split_p2p, HostEvent};
use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// With fewer connections than this, the board looks for more.
const MIN_CONNECTIONS: usize = 4;
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const SAVE_INTERVAL: Duration = Duration::from_secs(600);
/// Bounds the traffic that a power cut makes the board forget.
const SAVE_AFTER_BYTES: u64 = 256 << 20;
/// Limit on queries for one `/dnsaddr`, which may resolve to further `/dnsaddr`s.
const MAX_DNS_QUERIES: usize = 8;
const KNOWN_PEERS_AT_ONCE: usize = 8;
const NODES_FROM_ROUTERS: usize = 16;
/// A connection that this board has made gets this long to answer before it may be closed as surplus.
const GRACE: Duration = Duration::from_secs(5);

/// When each connection that is still within its grace period was made.
pub(super) type RecentDials = Mutex<HashMap<PeerId, Instant>>;

pub(super) async fn stay_connected(public_node: Arc<PublicNode>) {
    let mut backoff = RETRY_BACKOFF;
    loop {
        if public_node.note_peers() {
            public_node.save_peers().await;
        }
        if !public_node.needs_connections() {
            backoff.reset();
            runtime::sleep(POLL_INTERVAL.min(public_node.settings.public_check_interval)).await;
            continue;
        }
        public_node.enter_by_all(&public_node.settings.bootstrap_nodes()).await;
        for peers in public_node.known_peers.all().chunks(KNOWN_PEERS_AT_ONCE) {
            if public_node.needs_connections() && public_node.limiter.is_calm() {
                public_node.enter_by_all(peers).await;
            }
        }
        if public_node.dialled_servers().is_empty() {
            public_node.enter_by_lan().await;
        }
        // The routing table may know better than the bootstrap nodes.
        let _ = public_node
            .host
            .query(DhtQuery::Closest(public_node.host.peer_id().to_bytes()))
            .await
            .recv()
            .await;
        runtime::sleep(backoff.pause().min(public_node.settings.public_check_interval)).await;
        if public_node.dialled_servers().is_empty() && public_node.limiter.is_calm() {
            let _ = runtime::timeout(POLL_INTERVAL, "", public_node.enter_by_routers().map(Ok)).await;
        }
        public_node.has_tried_to_enter.store(true, Relaxed);
        backoff.failed();
    }
}

pub(super) async fn trim(public_node: Arc<PublicNode>) {
    let (host, events) = (&public_node.host, public_node.host.events());
    loop {
        let wait = if public_node.recent_dials.lock().is_empty() { SAVE_INTERVAL } else { GRACE };
        match runtime::timeout(wait, "", events.recv().map(Ok)).await {
            Ok(Ok(HostEvent::Connected(peer))) if host.peer_info(&peer).is_some_and(|info| info.outgoing) => {
                public_node.recent_dials.lock().insert(peer, Instant::now());
            }
            Ok(Err(_)) => return,
            _ => {}
        }
        public_node.close_surplus_connections();
    }
}

pub(super) async fn account(public_node: Arc<PublicNode>) {
    let (mut saved, mut saved_left, mut had_allowance) =
        (Instant::now(), public_node.settings.daily_upload.0, true);
    loop {
        let left = public_node.settings.daily_upload.0.saturating_sub(public_node.traffic_today().sent);
        public_node.exposure.allowance.store(left, Relaxed);
        if std::mem::replace(&mut had_allowance, left > 0) != had_allowance {
            if left == 0 {
                log::warn!(target: "public", "daily_upload is used up: nothing is served or announced to the public network until midnight UTC");
            }
            public_node.present().await;
        }
        if saved.elapsed() >= SAVE_INTERVAL || left.abs_diff(saved_left) >= SAVE_AFTER_BYTES {
            (saved, saved_left) = (Instant::now(), left);
            public_node.save().await;
        }
        runtime::sleep(POLL_INTERVAL).await;
    }
}

impl PublicNode {
    pub(super) fn traffic_today(&self) -> Traffic {
        let (received, sent) = self.host.bandwidth();
        self.memory.traffic_today(
            Traffic { sent: sent + self.own_gateway.sent(), received: received + self.web.received() },
            Timestamp::now(),
        )
    }

    pub fn may_upload(&self) -> bool {
        self.traffic_today().sent < self.settings.daily_upload.0
    }

    pub(super) async fn save(self: &Arc<Self>) {
        self.traffic_today();
        self.save_journal().await;
        self.save_with(|node| node.memory.save(), "a restart will forget some of today's traffic").await;
    }

    pub(super) async fn save_journal(self: &Arc<Self>) {
        let consequence = "some content will be announced again after a restart";
        self.save_with(|node| node.announcer.journal.save(), consequence).await;
    }

    async fn save_with(self: &Arc<Self>, write: fn(&PublicNode) -> Result<()>, consequence: &str) {
        let public_node = self.clone();
        if let Err(error) = runtime::unblock(move || write(&public_node)).await {
            log::warn!(target: "public", "{error}; {consequence}");
        }
    }

    /// Closes the connections that have been idle longest, except those that a lookup may be waiting on. Visitors
    /// and this board's own connections each keep half of the slots if they need them.
    pub(super) fn close_surplus_connections(&self) {
        let (host, mut recent) = (&self.host, self.recent_dials.lock());
        recent.retain(|_, at| at.elapsed() < GRACE);
        let is_spared = |peer: &PeerId| recent.contains_key(peer) || self.announcer.is_using(peer);
        let state_of =
            |peer| Some((std::cmp::Reverse(host.last_heard(&peer)?), host.peer_info(&peer)?.outgoing, peer));
        let mut peers =
            Vec::from_iter(host.connected().into_iter().filter(|peer| !is_spared(peer)).filter_map(state_of));
        peers.sort_unstable();
        let mut ranks = [0.., 0..];
        let mut ranked = Vec::from_iter(
            peers.into_iter().map(|(_, is_own, peer)| (ranks[usize::from(is_own)].next(), peer)),
        );
        ranked.shared_sort_by_key(|(rank, _)| *rank);
        ranked
            .into_iter()
            .skip(self.settings.public_max_connections as usize)
            .for_each(|(_, idle)| host.disconnect(idle));
    }

    /// Tells the host where it is reachable, and whether to serve the DHT.
    pub(super) async fn present(&self) {
        let addresses = self.reach.verdict().addresses().to_vec();
        let serves = self.settings.dht_server && self.may_upload();
        self.host.order(DhtCommand::Present { addresses, serves }).await;
    }

    fn needs_connections(&self) -> bool {
        self.host.connected().len() < MIN_CONNECTIONS
    }

    /// Updates the known peers, and returns whether they are worth saving. Inbound peers are ignored, because
    /// anyone can open many connections to us.
    pub(super) fn note_peers(&self) -> bool {
        self.known_peers.note(self.dialled_servers(), Instant::now())
    }

    fn dialled_servers(&self) -> Vec<Multiaddr> {
        let address_of = |peer: PeerId| {
            let info = self.host.peer_info(&peer)?;

            Some(
                info.address
                    .filter(|_| info.outgoing && is_dht_server(&info.protocols))?
                    .with(Protocol::P2p(peer)),
            )
        };
        self.host.connected().into_iter().filter_map(address_of).collect()
    }

    pub(super) async fn save_peers(self: &Arc<Self>) {
        let consequence = "after a restart this board may depend on its bootstrap nodes";
        self.save_with(|node| node.known_peers.save(), consequence).await;
    }

    /// Joins through nodes that the routers know, for a new board whose bootstrap nodes are gone.
    async fn enter_by_routers(&self) {
        let nodes = self.nodes_at_routers().filter_map(|found| async {
            let DhtResult::Peer(peer, addresses) = found else { return None };
            Some((peer, self.host.dialable(addresses))).filter(|(_, addresses)| !addresses.is_empty())
        });
        let connect = |(peer, addresses)| async move { _ = logged(self.host.connect(peer, addresses).await) };
        nodes.take(NODES_FROM_ROUTERS).for_each_concurrent(None, connect).await;
    }

    async fn enter_by_all(&self, addresses: &[Multiaddr]) {
        join_all(addresses.iter().map(|address| async { logged(self.enter_by(address).await) })).await;
    }

    /// Connects to the nodes at an address, which may be a `/dnsaddr`. Returns the first that answers.
    pub(super) async fn enter_by(&self, address: &Multiaddr) -> Result<PeerId> {
        let mut addresses = self.resolve(address.clone()).await?;
        // Plain TCP first, so that a node's other addresses are only dialled if that fails.
        addresses.shared_sort_by_key(|address| address.iter().count());
        addresses.retain(|address| !self.host.dialable(vec![address.clone()]).is_empty());
        let mut outcome = Err(Error::invalid(format!("{address} leads to no TCP or WebSocket address")));
        for address in addresses {
            let attempt = self.host.connect_addr(address).await;
            outcome = outcome.or(attempt);
        }
        outcome
    }

    /// The addresses behind a `/dnsaddr`, only those of its peer if it names one. Any other address stands
    /// for itself.
    pub(super) async fn resolve(&self, address: Multiaddr) -> Result<Vec<Multiaddr>> {
        let peer_of = |address: &Multiaddr| split_p2p(address).ok().map(|(peer, _)| peer);
        let (peer, mut queries) = (peer_of(&address), 0..MAX_DNS_QUERIES);
        let (mut open, mut found, mut failure) = (vec![address], Vec::new(), None);
        while let Some(address) = open.pop() {
            match address.iter().next() {
                _ if peer.zip(peer_of(&address)).is_some_and(|(wanted, named)| wanted != named) => {}
                Some(Protocol::Dnsaddr(name)) if queries.next().is_some() => {
                    match self.txt(&format!("_dnsaddr.{name}"), "dnsaddr=").await {
                        Ok((texts, _)) => open.extend(texts.iter().flat_map(|text| text.parse())),
                        Err(error) => failure = Some(error),
                    }
                }
                _ => found.push(address.clone()),
            }
        }
        failure.filter(|_| found.is_empty()).map_or(Ok(found), Err)
    }
}
