//! Informers: what this peer measures about itself and tells the others.

use super::MetricsService;
use crate::monitor::MetricReading;
use async_trait::async_trait;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_config::DiskMetric;
use pinfold_state::store::Table;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long the IPFS node may take to answer an informer.
const IPFS_TIMEOUT: Duration = Duration::from_secs(10);
/// No TTL, however short, makes an informer measure more often than this.
pub const SHORTEST_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, PartialEq)]
pub enum MetricSource {
    /// The repository of the IPFS node.
    Disk(DiskMetric),
    /// The configured `tag:<key>` metrics; nothing is measured.
    Tags(BTreeMap<String, String>),
    /// The number of queued pins, weighted in buckets of this size.
    PinQueue(u64),
    /// Pins that this peer keeps.
    NumPin,
}

/// One kind of metric that this peer reports.
#[derive(Clone, Debug, PartialEq)]
pub struct Informer {
    /// How long a value is good.
    pub ttl: Duration,
    pub measure: MetricSource,
}

impl MetricsService {
    async fn measure(&self, informer: &Informer) -> Result<Vec<MetricReading>> {
        let ttl_ms = informer.ttl.as_millis() as u64;
        let reading = |name: &str, value: String, weight: i64, partitionable: bool| MetricReading {
            name: name.into(),
            value,
            weight,
            partitionable,
            ttl_ms,
        };
        let as_weight = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        Ok(match &informer.measure {
            MetricSource::Tags(tags) => {
                tags.iter().map(|(k, v)| reading(&format!("tag:{k}"), v.clone(), 0, true)).collect()
            }
            MetricSource::PinQueue(bucket) => {
                let waiting = self.local.tracker().waiting_pins() as u64;
                vec![reading("pinqueue", waiting.to_string(), -as_weight(waiting / (*bucket).max(1)), false)]
            }
            MetricSource::NumPin => {
                // Counted from the local state, because IPFS would have to list all its pins every time.
                let pins = self.local.state.count(Table::Local);
                vec![reading("numpin", pins.to_string(), -as_weight(pins), false)]
            }
            MetricSource::Disk(metric) => {
                let limit = IPFS_TIMEOUT.min(informer.ttl);
                let stat = runtime::timeout(limit, "the IPFS daemon", self.local.ipfs.repo_stat()).await?;
                let free = stat.storage_max.saturating_sub(stat.repo_size);
                match metric {
                    DiskMetric::RepoSize => {
                        vec![reading(
                            "reposize",
                            stat.repo_size.to_string(),
                            -as_weight(stat.repo_size),
                            false,
                        )]
                    }
                    // As in ipfs-cluster, a peer without free space stops sending the metric, and is
                    // allocated nothing.
                    DiskMetric::FreeSpace if free == 0 => {
                        return Err(Error::full(format!(
                            "the IPFS repository has reached its limit of {} bytes: raise StorageMax (or \
                             embedded.storage_max), or unpin something and run `ipfs gc`",
                            stat.storage_max
                        )))
                    }
                    DiskMetric::FreeSpace => {
                        vec![reading("freespace", free.to_string(), as_weight(free), false)]
                    }
                }
            }
        })
    }

    /// Stores our own readings in the monitor, like any member's.
    pub fn keep(&self, readings: Vec<MetricReading>) {
        let shared = &self.readings;
        shared.lock().take(self.local.me, readings, shared.now_ms(), Timestamp::now());
    }

    /// Sets one of our metrics to 0 on all members without extending its life, so that it expires and raises
    /// an alert.
    async fn withdraw(self: &Arc<Self>, name: &str) {
        let reading = MetricReading {
            name: name.into(),
            value: "0".into(),
            weight: 0,
            partitionable: false,
            ttl_ms: 1,
        };
        self.keep(vec![reading.clone()]);
        self.send_to_all(&[reading]).await;
    }
}

/// Measures and broadcasts one informer's metrics every half TTL, or a quarter after an error. The disk is
/// also measured after every `informer_trigger` pins, and when a pin is refused for lack of space.
pub(super) struct MetricReporter {
    service: Arc<MetricsService>,
    informer: Informer,
    /// The tracker's count of pins when the last round began.
    pinned: u64,
    is_failing: bool,
}

impl MetricReporter {
    pub(super) fn new(service: &Arc<MetricsService>, informer: Informer) -> Self {
        MetricReporter { service: service.clone(), informer, pinned: 0, is_failing: false }
    }
}

#[async_trait]
impl Worker for MetricReporter {
    fn name(&self) -> String {
        match self.informer.measure {
            MetricSource::Disk(_) => "informer-disk",
            MetricSource::Tags(_) => "informer-tags",
            MetricSource::PinQueue(_) => "informer-pinqueue",
            MetricSource::NumPin => "informer-numpin",
        }
        .into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        let is_disk = matches!(self.informer.measure, MetricSource::Disk(_));
        if is_disk {
            let _ = self.service.local.ipfs.opened().await;
        }
        let Some(last) = last else { return };
        let tracker = self.service.local.tracker();
        let refused = async {
            if !is_disk || last.failed {
                std::future::pending::<()>().await;
            }
            tracker.wait_refused().await;
        };
        let period = self.informer.ttl / if last.failed { 4 } else { 2 };
        let pause = runtime::sleep_approximately(period.saturating_sub(last.took).max(SHORTEST_PAUSE));
        let pause = smol::future::or(pause, refused);
        let trigger = u64::from(self.service.local.settings.informer_trigger);
        if is_disk && trigger > 0 {
            smol::future::or(pause, tracker.wait_pinned(self.pinned + trigger - 1)).await;
        } else {
            pause.await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        self.pinned = self.service.local.tracker().pinned();
        let measured = self.service.measure(&self.informer).await;
        let was_failing = std::mem::replace(&mut self.is_failing, measured.is_err());
        match &measured {
            Ok(readings) => {
                self.service.keep(readings.clone());
                self.service.send_to_all(readings).await;
            }
            // The metric that expires raises an alert of its own.
            Err(_) if was_failing => {}
            Err(error) => {
                log::warn!(target: "diskinfo", "cannot measure: {error}");
                if error.kind() == Kind::Full {
                    self.service.withdraw("freespace").await;
                }
            }
        }
        measured.map(drop)
    }
}
