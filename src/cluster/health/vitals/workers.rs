//! Takes the measurements that cannot wait until somebody asks.

use super::{space, NetworkTraffic};
use crate::HealthService;
use async_trait::async_trait;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_base::worker::{Round, Worker};
use pinfold_base::{durable, runtime};
use pinfold_peer::PEER_TIMEOUT;
use smol::Task;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) const SAMPLE_EVERY: Duration = Duration::from_secs(300);
/// The kernel keeps the alarm up for two seconds.
const POLL_ALARM_EVERY: Duration = Duration::from_millis(1_500);
/// Drivers may load after the peer has started, so discovery is repeated, but only once: a sandbox logs every
/// denied access.
const REDISCOVER_AFTER: Duration = Duration::from_secs(60);

impl HealthService {
    pub(in crate::health) fn start_vitals(self: &Arc<Self>) -> [Task<()>; 2] {
        self.discover_sensors();
        let workers = &self.local.workers;
        [
            workers.start(SensorWatch { service: self.clone(), has_rediscovered: false }),
            workers.start(HistorySampler { service: self.clone(), scrub_window: 0 }),
        ]
    }

    fn discover_sensors(&self) {
        let sysfs = std::env::var_os("PINFOLD_SYSFS").unwrap_or_else(|| "/sys".into());
        self.vitals.sensors.lock().discover(Path::new(&sysfs));
    }

    /// Call this when the disk is awake anyway. A peer that has run only briefly has nothing worth writing.
    #[boxed]
    pub(crate) async fn save_space_history(&self) {
        if self.vitals.started.elapsed() < SAMPLE_EVERY {
            return;
        }
        let Some(bytes) = self.vitals.space.lock().take_unsaved() else { return };
        let file = self.local.settings.folder.path().join(space::FILE);
        if let Err(error) = runtime::unblock(move || durable::write_private(&file, &bytes)).await {
            log::warn!("cannot save the history of used space: {error}");
            self.vitals.space.lock().is_unsaved = true;
        }
    }
}

struct SensorWatch {
    service: Arc<HealthService>,
    has_rediscovered: bool,
}

#[async_trait]
impl Worker for SensorWatch {
    fn name(&self) -> String {
        "sensors".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        let has_alarm = self.service.vitals.sensors.lock().has_alarm();
        if !has_alarm && self.has_rediscovered {
            std::future::pending::<()>().await;
        }
        runtime::sleep(if has_alarm { POLL_ALARM_EVERY } else { REDISCOVER_AFTER }).await;
    }

    async fn work(&mut self) -> Result<()> {
        if !self.has_rediscovered && self.service.vitals.started.elapsed() >= REDISCOVER_AFTER {
            self.has_rediscovered = true;
            self.service.discover_sensors();
        }
        self.service.vitals.sensors.lock().poll_alarm(Instant::now());
        Ok(())
    }
}

struct HistorySampler {
    service: Arc<HealthService>,
    scrub_window: u64,
}

#[async_trait]
impl Worker for HistorySampler {
    fn name(&self) -> String {
        "history".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if last.is_none() {
            self.sample_traffic();
        }
        runtime::sleep(SAMPLE_EVERY.saturating_sub(last.map_or(Duration::ZERO, |last| last.took))).await;
    }

    async fn work(&mut self) -> Result<()> {
        self.sample_traffic();
        let service = &self.service;
        if service.local.is_witness() {
            return Ok(());
        }
        service.count_copying_backlog().await?;
        // Starts the clocks of new jobs, so that the first person to ask gets an estimate.
        service.jobs_here();
        let store = runtime::timeout(PEER_TIMEOUT, "the IPFS node", service.local.ipfs.repo_stat()).await?;
        service.vitals.space.lock().record(space::today(), store.repo_size, store.storage_max);
        let window = service.placement.scrub_window();
        if std::mem::replace(&mut self.scrub_window, window) != window {
            service.save_space_history().await;
        }
        Ok(())
    }
}

impl HistorySampler {
    fn sample_traffic(&self) {
        if let Some(total) = NetworkTraffic::read() {
            self.service.vitals.traffic.lock().record(total);
        }
    }
}
