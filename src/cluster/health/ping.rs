//! The ping: this peer's heartbeat, with what the others should know about it.

use super::HealthService;
use async_trait::async_trait;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::worker::{Round, Worker};
use pinfold_ipfs::slow_disk::OpenedSignal;
use pinfold_peer::metrics::SHORTEST_PAUSE;
use pinfold_peer::monitor::{MetricReading, Ping, MAX_VALUE, PING};
use pinfold_state::version;
use std::sync::Arc;
use std::time::Duration;

/// How long the IPFS node may take to report its identity.
const IPFS_ID_TIMEOUT: Duration = Duration::from_secs(10);

impl HealthService {
    /// Sends the ping to all members, along with the drained and content-away readings.
    #[boxed]
    pub(crate) async fn ping_all(&self) {
        let mut reading = vec![self.ping().await];
        reading.extend(self.placement.drained());
        reading.extend(self.placement.content_away());
        self.metrics.keep(reading.clone());
        self.metrics.send_to_all(&reading).await;
    }

    /// Builds the ping. If the IPFS node does not report its identity in time, the previous one is reused.
    async fn ping(&self) -> MetricReading {
        let settings = &self.local.settings;
        let mut ping = Ping {
            peer_name: self.local.name.clone(),
            version: pinfold_base::VERSION.into(),
            speaks: version::SPOKEN,
            machine: self.metrics.own_machine(),
            verifying: self.placement.verifying(&self.local.me),
            certificate_ends: *self.metrics.certificate_ends.lock(),
            failed_logins: self.local.accounts().failures.alarm(),
            undelivered: self.metrics.undelivered.lock().clone(),
            public: self.network.public_board(&self.local.me),
            page: self.naming.own_page(),
            taken_name: self.naming.own_conflict(),
            retention: Some((settings.versions_kept_for.as_secs(), settings.versions_kept)),
            ..Ping::default()
        };
        let limit = IPFS_ID_TIMEOUT.min(settings.ping_interval / 2);
        match runtime::timeout(limit, "the IPFS daemon", self.local.ipfs.id()).await {
            Ok(id) => {
                ping.ipfs_id = id.id.to_string();
                ping.ipfs_addresses = id.addresses.iter().map(ToString::to_string).collect();
            }
            Err(_) => {
                if let Some(last) = self.metrics.readings.lock().last_ping(&self.local.me) {
                    (ping.ipfs_id, ping.ipfs_addresses) = (last.ipfs_id, last.ipfs_addresses);
                }
            }
        }
        // Read after the await; otherwise stale data could overwrite a ping that was sent in the meantime.
        [ping.told, ping.told_for_cluster] = self.metrics.told.lock().clone();
        let mut value = serde_json::to_string(&ping).unwrap_or_default();
        if value.len() > MAX_VALUE {
            // An alert that is sent twice is better than a ping that is refused.
            ping.told_for_cluster.iter_mut().for_each(|told| told.clear());
            value = serde_json::to_string(&ping).unwrap_or_default();
        }
        let ttl_ms = (settings.ping_interval * 2).as_millis() as u64;
        MetricReading { name: PING.into(), value, weight: 0, partitionable: false, ttl_ms }
    }
}

/// Pings everybody. Nothing else may delay it: a ping that comes late makes this peer look dead.
pub(super) struct Pinger {
    service: Arc<HealthService>,
    opened: OpenedSignal,
}

impl Pinger {
    pub(super) fn new(service: Arc<HealthService>) -> Self {
        Pinger { opened: OpenedSignal::new(&service.local.ipfs), service }
    }
}

#[async_trait]
impl Worker for Pinger {
    fn name(&self) -> String {
        "ping".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        let Some(last) = last else { return };
        // Rounds begin at this interval, however long one takes.
        let rest = self.service.local.settings.ping_interval.saturating_sub(last.took);
        let news = smol::future::or(self.service.naming.changed.wait(), self.opened.wait());
        smol::future::or(runtime::sleep_approximately(rest.max(SHORTEST_PAUSE)), news).await;
    }

    async fn work(&mut self) -> Result<()> {
        self.service.ping_all().await;
        Ok(())
    }
}
