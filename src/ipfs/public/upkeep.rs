//! Entering the network, and staying within the limits on open connections and daily traffic.

use super::routers::logged;
use super::PublicNode;
use futures::future::join_all;
use libp2p::multiaddr::{Multiaddr, Protocol};
use libp2p::{kad, PeerId};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Backoff};
use pinfold_net::strangers::{Order, Query};
use pinfold_net::{split_p2p, HostEvent};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// With fewer connections than this, the board looks for more.
const LONELY: usize = 4;
const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));
const LOOK: Duration = Duration::from_secs(10);
const SAVE: Duration = Duration::from_secs(600);
/// Queries for one `/dnsaddr`, whose answers may be further ones.
const MAX_DNS_QUERIES: usize = 8;
const KNOWN_PEERS_AT_ONCE: usize = 8;

pub(super) async fn stay_connected(public_node: Arc<PublicNode>) {
    let mut backoff = RETRY;
    loop {
        if public_node.note_peers() {
            public_node.save_peers().await;
        }
        if !public_node.is_lonely() {
            backoff.reset();
            runtime::sleep(LOOK.min(public_node.settings.public_check_interval)).await;
            continue;
        }
        public_node.enter_by_all(&public_node.settings.bootstrap).await;
        for peers in public_node.known_peers.all().chunks(KNOWN_PEERS_AT_ONCE) {
            if public_node.is_lonely() && public_node.limiter.is_calm() {
                public_node.enter_by_all(peers).await;
            }
        }
        // The routing table may know better than the bootstrap nodes.
        let _ = public_node.host.query(Query::Peer(public_node.host.peer_id())).await.recv().await;
        runtime::sleep(backoff.pause().min(public_node.settings.public_check_interval)).await;
        backoff.failed();
    }
}

/// Closes the connections that have been of no use for longest.
pub(super) async fn trim(public_node: Arc<PublicNode>) {
    let (host, events) = (&public_node.host, public_node.host.events());
    while let Ok(event) = events.recv().await {
        if let HostEvent::Connected(_) = event {
            let peers = host.connected();
            let mut heard: Vec<_> =
                peers.into_iter().map(|peer| std::cmp::Reverse((host.last_heard(&peer), peer))).collect();
            heard.sort_unstable();
            heard
                .iter()
                .skip(public_node.settings.public_max_connections as usize)
                .for_each(|idle| host.disconnect(idle.0 .1));
        }
    }
}

pub(super) async fn account(public_node: Arc<PublicNode>) {
    let (mut saved, mut had_some) = (Instant::now(), true);
    loop {
        let left = public_node.settings.daily_upload.0.saturating_sub(public_node.sent_today());
        public_node.exposure.allowance.store(left, Relaxed);
        if std::mem::replace(&mut had_some, left > 0) != had_some {
            if left == 0 {
                log::warn!(target: "public", "daily_upload is used up: strangers are served nothing until midnight UTC");
            }
            public_node.present().await;
        }
        if saved.elapsed() >= SAVE {
            saved = Instant::now();
            public_node.save().await;
        }
        runtime::sleep(LOOK).await;
    }
}

impl PublicNode {
    pub(super) fn sent_today(&self) -> u64 {
        self.memory.sent_today(self.host.bandwidth().1, Timestamp::now())
    }

    pub(super) async fn save(self: &Arc<Self>) {
        self.sent_today();
        let public_node = self.clone();
        if let Err(error) = runtime::unblock(move || public_node.memory.save()).await {
            log::warn!(target: "public", "{error}; everything will be announced again after a restart");
        }
    }

    /// Tells the host where it is reachable, and whether it can afford to serve the DHT.
    pub(super) async fn present(&self) {
        let (addresses, serves) =
            (self.reach.verdict().addresses().to_vec(), self.sent_today() < self.settings.daily_upload.0);
        self.host.order(Order::Present { addresses, serves }).await;
    }

    fn is_lonely(&self) -> bool {
        self.host.connected().len() < LONELY
    }

    /// Returns whether the known peers are worth saving. Those that dialled us do not count: anybody can do that in numbers.
    pub(super) fn note_peers(&self) -> bool {
        let address_of = |peer: PeerId| {
            let info = self.host.peer_info(&peer)?;
            let is_server = info.protocols.iter().any(|name| name == kad::PROTOCOL_NAME.as_ref());
            Some(info.address.filter(|_| info.outgoing && is_server)?.with(Protocol::P2p(peer)))
        };
        self.known_peers
            .note(self.host.connected().into_iter().filter_map(address_of).collect(), Instant::now())
    }

    pub(super) async fn save_peers(self: &Arc<Self>) {
        let public_node = self.clone();
        if let Err(error) = runtime::unblock(move || public_node.known_peers.save()).await {
            log::warn!(target: "public", "{error}; after a restart this board may depend on its bootstrap nodes");
        }
    }

    async fn enter_by_all(&self, addresses: &[Multiaddr]) {
        join_all(addresses.iter().map(|address| async { logged(self.enter_by(address).await) })).await;
    }

    /// Connects to the nodes at an address, which may be a `/dnsaddr`. Succeeds if one of them answers.
    pub(super) async fn enter_by(&self, address: &Multiaddr) -> Result<()> {
        let mut addresses = self.resolve(address.clone()).await?;
        // Plain TCP first, so that a node's other addresses are only dialled if that fails.
        addresses.sort_by_key(|address| address.iter().count());
        addresses.retain(|address| !self.host.dialable(vec![address.clone()]).is_empty());
        let mut outcome = Err(Error::invalid(format!("{address} leads to no TCP or WebSocket address")));
        for address in addresses {
            let attempt = self.host.connect_addr(address).await.map(drop);
            outcome = outcome.or(attempt);
        }
        outcome
    }

    /// The addresses behind a `/dnsaddr`, only those of its peer if it names one. Any other address stands for itself.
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
