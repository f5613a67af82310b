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
const ASK_IPFS: Duration = Duration::from_secs(10);
/// Between two looks at which IPFS nodes are connected while some are not; doubles up to …
const SWARM_INTERVAL: Duration = Duration::from_secs(2);
/// … this, which is also the pause while all are: a daemon in the public network answers with a long list.
const SWARM_CALM: Duration = Duration::from_secs(10);
/// How long one IPFS node may take to be connected to, all its addresses together.
const SWARM_DIAL: Duration = Duration::from_secs(15);
/// Most IPFS nodes dialled in one round.
const MAX_SWARM_DIALS: usize = 16;

impl MetricsService {
    /// Connects our IPFS node with those of the members that are alive; whether it was with all of them before.
    async fn connect_swarm(&self) -> Result<bool> {
        let connected = runtime::timeout(ASK_IPFS, "the IPFS daemon", self.local.ipfs.swarm_peers()).await?;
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
                    // Dead, or only not heard of yet.
                    unknown = true;
                    continue;
                }
                let Some(ping) = monitor.last_ping(&peer) else { continue };
                // One with our own identity cannot be connected with, see `duplicate_ids`.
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
        let dropped = self.local.ipfs.swarm_drop_stalled(&present).await;
        let all = missing.is_empty() && !unknown && !dropped;
        let dials = missing.into_iter().take(MAX_SWARM_DIALS).map(|addresses| {
            runtime::timeout(SWARM_DIAL, "the IPFS node of a member", async move {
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
    /// Before the next round.
    pause: Duration,
    backoff: Backoff,
}

impl SwarmConnector {
    pub(super) fn new(service: &Arc<MetricsService>, delay: Duration) -> Self {
        SwarmConnector {
            service: service.clone(),
            pause: delay,
            backoff: Backoff::new(SWARM_INTERVAL, SWARM_CALM),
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
        // Before a new node is asked for anything.
        self.service.update_zone_map();
        let connected = self.service.connect_swarm().await;
        let all = connected == Ok(true);
        self.pause = if all { SWARM_CALM } else { self.backoff.pause() };
        self.backoff.note(all);
        connected.map(drop).inspect_err(|error| {
            log::debug!(target: "ipfshttp", "not all IPFS nodes are connected: {error}");
        })
    }
}
