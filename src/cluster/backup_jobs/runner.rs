//! The part of backup jobs that the daemon implements, because it knows this board's disks, the layout of a
//! backup and the commands.
//!
//! These types also travel between peers, so a new field needs a new call.

use super::RestoreOrder;
use async_trait::async_trait;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::types::JobProgress;
use pinfold_files::ChangeKind;
use pinfold_state::backup_schedule::{BackupFindings, ScheduleRecord};
use pinfold_state::tree::transfer::EntryRecord;
use pinfold_state::tree::{EntryId, Viewer};
use serde::{Deserialize, Serialize};
use std::ops::ControlFlow;
use std::sync::Arc;

pub type SharedProgress = Arc<Mutex<JobProgress>>;
pub type TreeVisitor<'v> = dyn FnMut(EntryRecord) -> Result<ControlFlow<()>> + 'v;

/// Every method refuses a folder outside the allowed places. The synchronous methods block. Dropping the
/// future of an async one cancels its job.
#[async_trait]
pub trait BackupRunner: Send + Sync {
    /// The folder for a schedule that names none.
    fn default_folder(&self) -> Result<String>;

    /// The allowed places, with the folders in them that have backups. `also` is an extra folder to inspect,
    /// at any depth.
    fn places(&self, also: Option<&str>) -> Vec<BackupPlace>;

    /// Creates a folder and puts the marker into it, if `approve` agrees.
    fn mark(
        &self,
        folder: &str,
        marker: u64,
        approve: &dyn Fn(&FolderFacts) -> Result<()>,
    ) -> Result<MarkedFolder>;

    /// Lets the cluster with the id `by` rotate all backups that a folder has now.
    fn take_over(&self, folder: &str, by: &str) -> Result<()>;

    fn check_marker(&self, folder: &str, marker: u64) -> Result<()>;

    /// What the last check found in the marked folder, for a cluster that has had these ids.
    fn findings(&self, folder: &str, marker: u64, own_ids: &[String]) -> Result<BackupFindings>;

    fn drop_backup(&self, folder: &str, marker: u64, number: u64) -> Result<()>;

    fn describe(&self, folder: &str, number: u64) -> Result<ListedBackup>;

    /// Visits the saved tree and then Removed, each folder directly before its contents.
    fn read_tree(&self, folder: &str, number: u64, visit: &mut TreeVisitor<'_>) -> Result<()>;

    async fn back_up(&self, record: &ScheduleRecord, progress: SharedProgress) -> Result<BackupTotals>;

    async fn restore(
        &self,
        order: &RestoreOrder,
        reader: &Viewer,
        progress: SharedProgress,
    ) -> Result<RestoreSummary>;

    /// The disks in `cluster.mirror_places` that have carried mirrors, or also those that could.
    fn mirror_disks(&self, with_unused: bool) -> Vec<String>;

    /// Returns the report of `mirror sync`.
    async fn sync_mirrors(
        &self,
        folder: &str,
        assign: Option<&str>,
        reader: &Viewer,
        progress: SharedProgress,
    ) -> Result<serde_json::Value>;
}

#[derive(Default, Serialize, Deserialize)]
pub struct BackupPlace {
    pub path: String,
    /// Why no backup can be written there.
    pub error: Option<String>,
    pub free_bytes: u64,
    /// Whether it is on the same disk as the system or the peer's folder.
    pub same_disk: bool,
    pub folders: Vec<BackupFolder>,
}

#[derive(Serialize, Deserialize)]
pub struct BackupFolder {
    pub path: String,
    /// Newest first.
    pub backups: Vec<ListedBackup>,
}

/// Without a readable manifest, only its number is known.
#[derive(Default, Serialize, Deserialize)]
pub struct ListedBackup {
    pub number: u64,
    pub taken: Option<Timestamp>,
    /// It was saved with all content that the cluster ever had, and the last check found it intact.
    pub complete: bool,
    pub accounts: bool,
    /// The ids that its cluster has had.
    pub clusters: Vec<String>,
    /// Whether it is a backup of this cluster. Set by the service, not the runner.
    pub own: bool,
}

/// What decides whether a schedule may use a folder.
pub struct FolderFacts {
    pub same_disk: bool,
    pub backups: Vec<ListedBackup>,
}

#[derive(Serialize, Deserialize)]
pub struct MarkedFolder {
    /// May differ from the requested marker: a board's own disk never shares a marker with another disk.
    pub marker: u64,
    /// Whether the folder had it already.
    pub was_marked: bool,
    /// How many backups a newly marked folder has.
    pub backups: usize,
}

pub struct BackupTotals {
    pub new_bytes: u64,
    pub verified_bytes: u64,
    pub damaged: u64,
    pub free_bytes: u64,
}

/// What a restore has done, or would do.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RestoreSummary {
    /// The number of restored files and folders, including those not listed in `changes`.
    pub entries: u64,
    pub pins: u64,
    pub changes: Vec<ListedChange>,
    /// In a preview, the users, keys and links that would be restored.
    pub accounts: Vec<String>,
    /// What cannot be restored.
    pub missing: Vec<String>,
    pub notes: Vec<String>,
    /// The files whose content the backup lacks. The service adds those that the reader may see to `missing`.
    #[serde(skip)]
    pub damaged: Vec<EntryId>,
}

/// A [`MergeChange`](pinfold_files::MergeChange) with all its fields, as the encoding between peers needs it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ListedChange {
    pub kind: ChangeKind,
    pub path: String,
    #[serde(default)]
    pub detail: String,
}
