//! How the cluster is doing, for the other members and for people.
//!
//! | file | contents |
//! |---|---|
//! | `ping`, `alerts` | this peer's heartbeat; members that have fallen silent |
//! | `passed_test` | clearing the report that alerts cannot be delivered |
//! | `peers` | who the members are, and who is connected to whom |
//! | `content`, `recent`, `at_risk` | whether content has its copies; which files lack some |
//! | `zones` | whether the copies are spread, and how long that will take |
//! | `vitals` | each board's sensors, space, traffic and long jobs |
//! | `overview`, `explanations` | all of that, in sentences |

mod alerts;
pub(crate) mod at_risk;
mod baseline;
pub(crate) mod content;
pub(crate) mod explanations;
pub(crate) mod overview;
mod passed_test;
pub(crate) mod peers;
mod ping;
mod recent;
pub(crate) mod vitals;
mod zones;

use crate::backup_jobs::BackupJobService;
use crate::naming::NameService;
use crate::recovery::RecoveryService;
use pinfold_base::types::ClusterSplit;
use pinfold_files::FileService;
use pinfold_peer::local::LocalPeer;
use pinfold_peer::metrics::MetricsService;
use pinfold_peer::network::PublicNetwork;
use pinfold_peer::pins::PinService;
use pinfold_peer::placement::PlacementService;
use smol::Task;
use std::sync::Arc;

/// Reports on members and content.
pub struct HealthService {
    local: Arc<LocalPeer>,
    metrics: Arc<MetricsService>,
    network: Arc<PublicNetwork>,
    placement: Arc<PlacementService>,
    pins: Arc<PinService>,
    files: Arc<FileService>,
    naming: Arc<NameService>,
    recovery: Arc<RecoveryService>,
    backup_jobs: Arc<BackupJobService>,
    last_survey: smol::lock::Mutex<Option<recent::CachedSurvey>>,
    baseline: parking_lot::Mutex<Option<Arc<baseline::SurveyBaseline>>>,
    baseline_wanted: pinfold_base::runtime::Notify,
    store_sample: parking_lot::Mutex<Option<zones::StoreSample>>,
    splits: parking_lot::Mutex<Vec<ClusterSplit>>,
    isolation: parking_lot::Mutex<Vec<String>>,
    vitals: vitals::VitalsRecorder,
}

impl HealthService {
    #[allow(clippy::too_many_arguments, reason = "a service is given each service that it uses")]
    pub(crate) fn new(
        local: &Arc<LocalPeer>,
        metrics: &Arc<MetricsService>,
        network: &Arc<PublicNetwork>,
        placement: &Arc<PlacementService>,
        pins: &Arc<PinService>,
        files: &Arc<FileService>,
        naming: &Arc<NameService>,
        recovery: &Arc<RecoveryService>,
        backup_jobs: &Arc<BackupJobService>,
    ) -> Arc<Self> {
        Arc::new(HealthService {
            local: local.clone(),
            metrics: metrics.clone(),
            network: network.clone(),
            placement: placement.clone(),
            pins: pins.clone(),
            files: files.clone(),
            naming: naming.clone(),
            recovery: recovery.clone(),
            backup_jobs: backup_jobs.clone(),
            last_survey: Default::default(),
            baseline: Default::default(),
            baseline_wanted: Default::default(),
            store_sample: Default::default(),
            splits: Default::default(),
            isolation: Default::default(),
            vitals: vitals::VitalsRecorder::new(local.settings.folder.path()),
        })
    }

    /// Replaces the list of other clusters that have this one's secret.
    pub fn report_splits(&self, splits: Vec<ClusterSplit>) {
        *self.splits.lock() = splits;
    }

    /// Sets the warnings about peers that this one was told of, and has not met.
    pub fn report_isolation(&self, warnings: Vec<String>) {
        *self.isolation.lock() = warnings;
    }

    /// Starts answering the other peers, and starts its workers.
    pub(crate) fn start(self: &Arc<Self>) -> Vec<Task<()>> {
        let calls = self.local.rpc.answers(self.clone());
        at_risk::answers(&calls);
        passed_test::answers(&calls);
        peers::answers(&calls);
        vitals::answers(&calls);
        let workers = &self.local.workers;
        let mut tasks = vec![
            workers.start(ping::Pinger::new(self.clone())),
            workers.start(alerts::AlertCheck(self.clone())),
            workers.start(baseline::BaselineSurveyor::new(self.clone())),
        ];
        tasks.extend(self.start_vitals());
        tasks
    }
}
