//! Backups and restores that a board runs by itself: on the cluster's schedule, or for an admin on any board.
//! See decision 55.
//!
//! | file | contents |
//! |---|---|
//! | `schedule` | setting the schedule |
//! | `timing` | when a backup is due, and when it is overdue (pure) |
//! | `status`, `findings` | how the backups are doing; which of them are damaged |
//! | `jobs`, `worker` | starting, watching and stopping a board's one job; running it |
//! | `browsing` | the backups on a board's disks, and the files in one |
//! | `runner` | the interface that the daemon implements |
//!
//! It must never touch a backup disk for a status, or name anything that the admin may not read.

mod browsing;
mod findings;
mod jobs;
mod runner;
mod schedule;
mod status;
mod timing;
mod worker;

pub use browsing::{BackupPath, SavedListing};
pub use jobs::{BackupJob, JobKind, RestoreOrder};
pub use runner::{
    BackupFolder, BackupPlace, BackupRunner, BackupTotals, FolderFacts, ListedBackup, ListedChange,
    MarkedFolder, RestoreSummary, SharedProgress, TreeVisitor,
};
pub use schedule::{ScheduleRequest, DEFAULT_FOLDER, MARKER_FILE};
pub use status::BackupStatus;

use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Notify};
use pinfold_files::FileService;
use pinfold_net::rpc::Method;
use pinfold_peer::local::LocalPeer;
use pinfold_state::backup_schedule::ScheduleRecord;
use pinfold_state::version;
use serde::{de::DeserializeOwned, Serialize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Long enough for a disk to spin up and for the list of a large backup to be read from it.
const DISK_TIMEOUT: Duration = Duration::from_secs(300);

pub struct BackupJobService {
    local: Arc<LocalPeer>,
    files: Arc<FileService>,
    runner: OnceLock<Arc<dyn BackupRunner>>,
    /// The running job, or else the last one.
    job: Mutex<Option<jobs::JobSlot>>,
    /// Kept separately, so that a backup that starts right after a restore does not overwrite its result.
    last_restore: Mutex<Option<jobs::JobSlot>>,
    job_waiting: Notify,
    /// Serialises disk access, so that a hung disk ties up only one thread.
    disk_turn: Arc<smol::lock::Mutex<()>>,
}

impl BackupJobService {
    pub(crate) fn new(local: &Arc<LocalPeer>, files: &Arc<FileService>) -> Arc<Self> {
        Arc::new(BackupJobService {
            local: local.clone(),
            files: files.clone(),
            runner: OnceLock::new(),
            job: Mutex::default(),
            last_restore: Mutex::default(),
            job_waiting: Notify::default(),
            disk_turn: Arc::default(),
        })
    }

    /// Starts answering the other peers.
    pub(crate) fn start(self: &Arc<Self>) {
        let calls = self.local.rpc.answers(self.clone());
        browsing::answers(&calls);
        findings::answers(&calls);
        jobs::answers(&calls);
        schedule::answers(&calls);
    }

    /// Runs jobs until the task is dropped. They use the API, so that must be open.
    pub fn run_with(self: &Arc<Self>, runner: Arc<dyn BackupRunner>) -> smol::Task<()> {
        self.runner.get_or_init(|| runner);
        self.local.workers.start(worker::JobWorker::new(self.clone()))
    }

    pub fn record(&self) -> Result<Option<ScheduleRecord>> {
        ScheduleRecord::read(&*self.local.state)
    }

    async fn current_record(&self) -> Result<ScheduleRecord> {
        self.local.catch_up().await?;
        self.record()?
            .ok_or_else(|| Error::conflict("no backups are scheduled: choose a folder for them first"))
    }

    pub(crate) fn runner(&self) -> Result<&Arc<dyn BackupRunner>> {
        self.runner
            .get()
            .ok_or_else(|| Error::unavailable(format!("{} is still starting: try again", self.local.name)))
    }

    pub(crate) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn BackupRunner) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let runner = self.runner()?.clone();
        runtime::timeout(DISK_TIMEOUT, "the backup disk", async {
            let turn = self.disk_turn.lock_arc().await;
            runtime::unblock(move || {
                let _turn = turn;
                work(&*runner)
            })
            .await
        })
        .await
    }

    async fn ask<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        board: PeerId,
        method: &Method<Q, A>,
        request: &Q,
    ) -> Result<A> {
        let name = self.local.describe(&board);
        if !self.local.holder_ids().contains(&board) {
            return Err(Error::not_found(format!(
                "{name} is not a board of this cluster that keeps files: choose another"
            )));
        }
        self.local.rpc.ask(board, method, request).await.map_err(|error| match method.is_unknown(&error) {
            true => Error::conflict(format!(
                "{name} cannot run backups yet: install pinfold {} on it",
                version::first_release(version::BACKUP_SCHEDULE)
            )),
            false => error,
        })
    }
}
