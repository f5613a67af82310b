//! Sources and mirrors. See decision 66, and `docs/reference/mirrors.md` for the formats.
//!
//! A version is an *index* of a folder's entries. A mirror describes what it has in a *receipt*, and the source answers
//! with a *delta*: the blocks that the mirror lacks, each after the one that links to it.
//!
//! | file | contents |
//! |---|---|
//! | `index`, `entry`, `folders`, `signing` | a version: its index, its UnixFS blocks, and its record |
//! | `offers`, `versions`, `relay`, `delta` | a source: managing it, making a version, sending it |
//! | `settings`, `update` | a mirror: managing it, and the steps of an update |
//! | `holdings`, `losses`, `survey`, `intake`, `planning` | those steps: what it has, what it lacks, storing blocks, staging changes |
//! | `https`, `public`, `foreign`, `disk_jobs` | the carriers; an index for any UnixFS folder |
//! | `storage` | commits, blocks and the pins of working data |
//! | `workers`, `publisher` | polling and cleaning up; publishing the records of public sources |
//! | `status`, `saved` | reports; backups |
//!
//! A mirror must never count a block as present because something else in the cluster has it.

mod delta;
mod disk_jobs;
mod entry;
mod folders;
mod foreign;
mod holdings;
mod https;
mod index;
mod intake;
mod losses;
mod offers;
mod planning;
mod public;
mod publisher;
mod relay;
mod saved;
mod settings;
mod signing;
mod status;
mod storage;
mod survey;
mod update;
mod versions;
mod workers;

use crate::accounts::secrets::SecretService;
use crate::{AuditLog, BackupJobService, FileService, MetricsService, PlacementService, PublicNetwork};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::boxed;
use pinfold_peer::local::LocalPeer;
use pinfold_peer::pins::PinService;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::{EntryId, NodePath};
use smol::Task;
use std::collections::HashMap;
use std::sync::Arc;

pub use delta::{DeltaRequest, Receipt, MAX_RECEIPTS};
pub use disk_jobs::DiskOrder;
pub use offers::SourceChange;
pub use saved::SavedMirroring;
pub use settings::MirrorChange;
pub use signing::LOSS_NOTE;
pub(crate) use status::{problems, stale_mirrors};
pub use status::{MirrorList, MirrorStatus, SourceStatus};
pub use update::{UpdateOutcome, UpdateReport};

pub struct MirrorService {
    local: Arc<LocalPeer>,
    metrics: Arc<MetricsService>,
    secrets: Arc<SecretService>,
    network: Arc<PublicNetwork>,
    placement: Arc<PlacementService>,
    pins: Arc<PinService>,
    files: Arc<FileService>,
    backup_jobs: Arc<BackupJobService>,
    /// The updates of one mirror take turns on this board, and so do the versions of one source.
    turns: Mutex<HashMap<EntryId, Arc<smol::lock::Mutex<()>>>>,
    /// Counts the calls for a disk, by mirror. A poll gives way when that number changes.
    disk_calls: Mutex<HashMap<EntryId, u64>>,
    disk_job: Mutex<Option<disk_jobs::DiskJobSlot>>,
    unfinished_pins: Mutex<losses::UnfinishedPins>,
}

impl MirrorService {
    #[allow(clippy::too_many_arguments, reason = "a service is given those that it uses")]
    pub(crate) fn new(
        local: &Arc<LocalPeer>,
        metrics: &Arc<MetricsService>,
        secrets: &Arc<SecretService>,
        network: &Arc<PublicNetwork>,
        placement: &Arc<PlacementService>,
        pins: &Arc<PinService>,
        files: &Arc<FileService>,
        backup_jobs: &Arc<BackupJobService>,
    ) -> Arc<Self> {
        Arc::new(MirrorService {
            local: local.clone(),
            metrics: metrics.clone(),
            secrets: secrets.clone(),
            network: network.clone(),
            placement: placement.clone(),
            pins: pins.clone(),
            files: files.clone(),
            backup_jobs: backup_jobs.clone(),
            turns: Mutex::default(),
            disk_calls: Mutex::default(),
            disk_job: Mutex::default(),
            unfinished_pins: Mutex::default(),
        })
    }

    /// Starts answering the other peers, and starts the workers.
    pub(crate) fn start(self: &Arc<Self>) -> Vec<Task<()>> {
        let (calls, workers) = (self.local.rpc.answers(self.clone()), &self.local.workers);
        disk_jobs::answers(&calls);
        public::answers(&calls);
        vec![workers.start(workers::MirrorWorker::new(self)), workers.start(publisher::Publisher::new(self))]
    }

    async fn turn(&self, id: EntryId) -> smol::lock::MutexGuardArc<()> {
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            turns.entry(id).or_default().clone()
        };
        turn.lock_arc().await
    }

    /// A folder that the caller could also mark public.
    #[boxed]
    async fn managed_folder(&self, by: &Principal, path: &TreePath) -> Result<NodePath> {
        by.check_admin("manage sources and mirrors")?;
        self.prepare().await?;
        let files = self.files.view(by.clone());
        let folder = files.get(path)?;
        files.check_owner(&folder)?;
        if !folder.node.is_folder() {
            return Err(Error::invalid(format!("{:?} is a file: name a folder", folder.path())));
        }
        Ok(folder)
    }

    #[boxed]
    async fn audit(&self, by: &Principal, action: &str, folder: &NodePath) {
        let what = folder
            .access()
            .map_or_else(|| format!("{:?}", folder.path()), |_| "a restricted folder".to_owned());
        AuditLog::of(&self.local).record(by, &format!("{action} {what}")).await;
    }
}
