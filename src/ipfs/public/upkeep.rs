//! Entering the network, and staying within the limits on open connections and daily traffic.

use super::PublicNode;
use libp2p::multiaddr::{Multiaddr, Protocol};
use pinfold_base::clock::Timestamp;
use pinfold_base::runtime::{self, Backoff};
use pinfold_net::strangers::{Order, Query};
use pinfold_net::HostEvent;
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

pub(super) async fn stay_connected(public_node: Arc<PublicNode>) {
    let mut backoff = RETRY;
    loop {
        if public_node.host.connected().len() >= LONELY {
            backoff.reset();
            runtime::sleep(LOOK).await;
            continue;
        }
        futures::future::join_all(
            public_node.settings.bootstrap.iter().map(|address| public_node.enter_by(address)),
        )
        .await;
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

    async fn enter_by(&self, address: &Multiaddr) {
        let (mut open, mut queries) = (vec![address.clone()], 0..MAX_DNS_QUERIES);
        while let Some(address) = open.pop() {
            let done = match address.iter().next() {
                Some(Protocol::Dnsaddr(name)) if queries.next().is_some() => self
                    .txt(&format!("_dnsaddr.{name}"), "dnsaddr=")
                    .await
                    .map(|(found, _)| open.extend(found.iter().flat_map(|text| text.parse()))),
                _ => self.host.connect_addr(address.clone()).await.map(drop),
            };
            if let Err(error) = done {
                log::debug!(target: "public", "bootstrap: {error}");
            }
        }
    }
}
