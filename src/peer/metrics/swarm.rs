//! Keeps our IPFS node connected to those of the other members.

use super::MetricsService;
use crate::monitor::PING;
use async_trait::async_trait;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, Backoff};
use pinfold_base::worker::{Round, Worker};
use std::sync::Arc;
use std::time::Duration;

/// How long the IPFS node may take to list its connections.
const IPFS_TIMEOUT: Duration = Duration::from_secs(10);
/// The initial interval between connection checks while some nodes are missing; it doubles up to
/// `MAX_SWARM_INTERVAL`.
const SWARM_INTERVAL: Duration = Duration::from_secs(2);
/// Also the interval while all nodes are connected: a daemon on the public network returns a long peer list.
const MAX_SWARM_INTERVAL: Duration = Duration::from_secs(10);
/// The time limit for dialling one IPFS node, over all its addresses.
const DIAL_TIMEOUT: Duration = Duration::from_secs(15);
/// Most IPFS nodes dialled in one round.
const MAX_SWARM_DIALS: usize = 16;

impl MetricsService {
    /// Connects our IPFS node to those of the live members. Returns whether it was already connected to all
    /// members. `neighbours` are the nodes of the last round.
    async fn connect_swarm(&self, neighbours: &mut Vec<PeerId>) -> Result<bool> {
        let connected =
            runtime::timeout(IPFS_TIMEOUT, "the IPFS daemon", self.local.ipfs.swarm_peers()).await?;
        let (present, missing, unknown) = {
            let readings = &self.readings;
            let monitor = readings.lock();
            let now = readings.now_ms();
            let mut present = Vec::new();
            let mut missing = Vec::new();
            let mut unknown = false;
            let own = monitor.last_ping(&self.local.me).and_then(|ping| ping.ipfs_id.parse::<PeerId>().ok());
            for peer in self.local.member_ids().into_iter().filter(|p| *p != self.local.me) {
                if monitor.reading(PING, &peer, now).is_none() {
                    // Dead, or just not heard from yet.
                    unknown = true;
                    continue;
                }
                let Some(ping) = monitor.last_ping(&peer) else { continue };
                // A node with our own identity cannot be dialled; see `duplicate_ids`.
                let Some(node) = ping.ipfs_id.parse::<PeerId>().ok().filter(|id| Some(*id) != own) else {
                    continue;
                };
                if connected.contains(&node) {
                    present.push(node);
                } else {
                    let addresses = ping.ipfs_addresses.iter().filter_map(|a| a.parse::<Multiaddr>().ok());
                    missing.push(addresses.collect::<Vec<_>>());
                }
            }
            (present, missing, unknown)
        };
        // A daemon's other connections are strangers, who come and go.
        let now = if self.local.ipfs.embedded().is_some() { &connected } else { &present };
        if now.iter().any(|node| !neighbours.contains(node)) {
            self.local.tracker().ask_neighbours();
        }
        neighbours.clone_from(now);
        let dropped = self.local.ipfs.swarm_drop_stalled(&present).await;
        let all = missing.is_empty() && !unknown && !dropped;
        let dials = missing.into_iter().take(MAX_SWARM_DIALS).map(|addresses| {
            runtime::timeout(DIAL_TIMEOUT, "the IPFS node of a member", async move {
                let mut last = Ok(());
                for address in addresses {
                    last = self.local.ipfs.swarm_connect(&address).await;
                    if last.is_ok() {
                        break;
                    }
                }
                last
            })
        });
        futures::future::join_all(dials).await.into_iter().collect::<Result<()>>()?;
        Ok(all)
    }
}

pub(super) struct SwarmConnector {
    service: Arc<MetricsService>,
    /// The delay before the next round.
    pause: Duration,
    backoff: Backoff,
    neighbours: Vec<PeerId>,
}

impl SwarmConnector {
    pub(super) fn new(service: &Arc<MetricsService>, delay: Duration) -> Self {
        SwarmConnector {
            service: service.clone(),
            pause: delay,
            neighbours: Vec::new(),
            backoff: Backoff::new(SWARM_INTERVAL, MAX_SWARM_INTERVAL),
        }
    }
}

#[async_trait]
impl Worker for SwarmConnector {
    fn name(&self) -> String {
        "ipfs-swarm".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if last.is_none() {
            runtime::sleep(self.pause).await;
            return drop(self.service.local.ipfs.opened().await);
        }
        smol::future::or(runtime::sleep(self.pause), self.service.new_node.wait()).await;
    }

    async fn work(&mut self) -> Result<()> {
        // Bitswap must know a new node's zone before it asks that node for anything.
        self.service.update_zone_map();
        let connected = self.service.connect_swarm(&mut self.neighbours).await;
        let all = connected == Ok(true);
        self.pause = if all { MAX_SWARM_INTERVAL } else { self.backoff.pause() };
        self.backoff.note(all);
        connected.map(drop).inspect_err(|error| {
            log::debug!(target: "ipfshttp", "not all IPFS nodes are connected: {error}");
        })
    }
}
