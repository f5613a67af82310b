//! What the members report about themselves: this peer measures and broadcasts its metrics, and keeps those
//! of the others.
//!
//! | file | contents |
//! |---|---|
//! | `informers`, `broadcast` | measuring, and sending to every member |
//! | `candidates`, `machines` | who may hold a pin; which peers share a machine |
//! | `readiness` | whether this board can take an upload |
//! | `swarm`, `duplicate_ids`, `content_admission` | the members' IPFS nodes, as their pings name them |

mod broadcast;
mod candidates;
mod content_admission;
mod duplicate_ids;
mod informers;
mod machines;
mod readiness;
mod swarm;
mod zone_map;

pub use broadcast::DefaultRetention;
pub use informers::SHORTEST_PAUSE;
pub use informers::{Informer, MetricSource};
pub use readiness::NotReady;

use crate::local::LocalPeer;
use crate::monitor::{Monitor, SentAlerts};
use crate::RPC_PROTOCOL;
use libp2p::PeerId;
use parking_lot::{Mutex, MutexGuard};
use pinfold_base::clock::Timestamp;
use pinfold_base::runtime::Notify;
use pinfold_base::types::{Alert, Bandwidth, Metric};
use smol::Task;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

pub struct Readings {
    monitor: Mutex<Monitor>,
    started: Instant,
}

impl Default for Readings {
    fn default() -> Self {
        Readings { monitor: Mutex::default(), started: Instant::now() }
    }
}

impl Readings {
    pub fn lock(&self) -> MutexGuard<'_, Monitor> {
        self.monitor.lock()
    }

    /// Monotonic milliseconds, the monitor's clock.
    pub fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}

/// The last metrics of every member.
pub struct MetricsService {
    local: Arc<LocalPeer>,
    pub readings: Arc<Readings>,
    /// Members that have missed some of our metrics, and have a resend pending.
    missed: Mutex<BTreeMap<PeerId, broadcast::MissedReadings>>,
    /// Idle RPC calls, kept open for the next round of metrics.
    metrics_calls: Mutex<BTreeMap<PeerId, pinfold_net::rpc::Call>>,
    /// Signalled when a member reports a new IPFS node, so that we connect to it without waiting for the next
    /// round.
    new_node: Notify,
    /// The alerts that have been sent, by [`AlertGroup`](crate::monitor::AlertGroup).
    pub told: Mutex<[Option<SentAlerts>; 2]>,
    /// When a certificate of our HTTP APIs expires, if that is soon; Unix time.
    pub certificate_ends: Mutex<Option<i64>>,
    pub undelivered: Mutex<String>,
    /// For each [`AlertGroup`](crate::monitor::AlertGroup), whether a test alert has reached it since the
    /// notifier last asked.
    passed_tests: Mutex<[bool; 2]>,
}

impl MetricsService {
    pub fn new(local: &Arc<LocalPeer>) -> Arc<Self> {
        Arc::new(MetricsService {
            local: local.clone(),
            readings: Default::default(),
            missed: Default::default(),
            metrics_calls: Default::default(),
            new_node: Default::default(),
            told: Default::default(),
            certificate_ends: Default::default(),
            undelivered: Default::default(),
            passed_tests: Default::default(),
        })
    }

    /// Registers the RPC handlers and starts the service's workers.
    pub fn start(self: &Arc<Self>) -> Vec<Task<()>> {
        let calls = self.local.rpc.answers(self.clone());
        broadcast::answers(&calls);
        let workers = &self.local.workers;
        let settings = &self.local.settings;
        let mut tasks = vec![
            workers.start(broadcast::InitialSender::new(self)),
            workers.start(duplicate_ids::DuplicateCheck::new(self)),
            workers.start(readiness::FullLeaderCheck(self.clone())),
            workers.start(zone_map::ZoneMapUpdater::new(self)),
        ];
        for informer in &settings.informers {
            tasks.push(workers.start(informers::MetricReporter::new(self, informer.clone())));
        }
        if let Some(delay) = settings.connect_swarms {
            tasks.push(workers.start(swarm::SwarmConnector::new(self, delay)));
        }
        tasks
    }

    pub fn metric_names(&self) -> Vec<String> {
        self.readings.lock().names()
    }

    /// Last valid metric of each current member, sorted by peer.
    pub fn latest(&self, name: &str) -> Vec<Metric> {
        let readings = &self.readings;
        readings.lock().metrics(name, &self.local.member_ids(), readings.now_ms(), Timestamp::now())
    }

    /// Newest first.
    pub fn alerts(&self) -> Vec<Alert> {
        self.readings.lock().alerts()
    }

    /// Bytes by protocol since the start.
    pub fn bandwidth(&self) -> BTreeMap<String, Bandwidth> {
        let (total_in, total_out) = self.local.rpc.host().bandwidth();
        let seconds = self.readings.started.elapsed().as_secs_f64().max(1.0);
        let entry = Bandwidth {
            total_in,
            total_out,
            rate_in: total_in as f64 / seconds,
            rate_out: total_out as f64 / seconds,
        };
        BTreeMap::from([(RPC_PROTOCOL.to_string(), entry)])
    }

    /// Members that hold content and whose ping has not expired, and this one if it holds any.
    pub fn alive(&self) -> Vec<PeerId> {
        let readings = &self.readings;
        let monitor = readings.lock();
        let now = readings.now_ms();
        let alive =
            |p: &PeerId| *p == self.local.me || monitor.reading(crate::monitor::PING, p, now).is_some();
        self.local.holder_ids().into_iter().filter(alive).collect()
    }

    /// Bytes that this peer has left for content, as it last told the others.
    pub fn free_space(&self) -> Option<u64> {
        let readings = &self.readings;
        let monitor = readings.lock();
        let now = readings.now_ms();
        monitor.reading("freespace", &self.local.me, now)?.value.parse().ok()
    }
}
