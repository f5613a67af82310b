//! Tells the embedded node which other nodes are in its zone, and how fast it may talk to the rest.

use super::MetricsService;
use async_channel::Receiver;
use async_trait::async_trait;
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::types::ZoneLimit;
use pinfold_base::worker::{next_event, Round, Worker};
use pinfold_ipfs::embedded::bitswap::ZoneMap;
use pinfold_state::Event;
use std::sync::Arc;
use std::time::Duration;

/// The update interval while there are zones: the limit depends on the time of day, and a node's disk may
/// come back.
const UPDATE_EVERY: Duration = Duration::from_secs(5);

impl MetricsService {
    /// Returns whether any board is in another zone.
    pub(super) fn update_zone_map(&self) -> bool {
        let (topology, me) = (self.local.topology(), self.local.me);
        let (near, far): (Vec<_>, Vec<_>) = self
            .local
            .holder_ids()
            .into_iter()
            .partition(|peer| topology.of(peer).zone == topology.of(&me).zone);
        let nodes = |peers: &[PeerId]| {
            let monitor = self.readings.lock();
            peers
                .iter()
                .filter(|peer| **peer != me)
                .filter_map(|peer| monitor.last_ping(peer)?.ipfs_id.parse().ok())
                .collect()
        };
        // Senders and receivers both enforce the limit, so the side with fewer boards sets the total.
        let share = |rate: u64| (rate / near.len().min(far.len()).max(1) as u64).max(ZoneLimit::MIN_RATE);
        let bytes_per_second = topology.limit.rate_at(Timestamp::now()).map(share);
        let map =
            (!far.is_empty()).then(|| ZoneMap { near: nodes(&near), far: nodes(&far), bytes_per_second });
        if let Some(node) = self.local.ipfs.embedded() {
            node.bitswap().set_zones(map.unwrap_or_default());
        }
        !far.is_empty()
    }
}

pub(super) struct ZoneMapUpdater {
    service: Arc<MetricsService>,
    events: Receiver<Event>,
    has_zones: bool,
}

impl ZoneMapUpdater {
    pub(super) fn new(service: &Arc<MetricsService>) -> Self {
        ZoneMapUpdater {
            service: service.clone(),
            events: service.local.consensus.member_events(),
            has_zones: false,
        }
    }
}

#[async_trait]
impl Worker for ZoneMapUpdater {
    fn name(&self) -> String {
        "zone-map".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        let changed = async { drop(next_event(&self.events).await) };
        if self.has_zones {
            smol::future::or(changed, runtime::sleep_approximately(UPDATE_EVERY)).await;
        } else if last.is_some() {
            changed.await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        self.has_zones = self.service.update_zone_map();
        Ok(())
    }
}
