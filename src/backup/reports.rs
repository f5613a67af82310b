//! What `backup` and `restore` print with `--enc json`. A peer reads the reports of its jobs as the same
//! types, with type parameters that skip the lists of names.

use crate::audit::BackupCondition;
use crate::damage::AffectedFile;
use pinfold_cluster::backup::LeftOut;
use pinfold_cluster::ImportSummary;
use pinfold_files::MergeChange;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub struct BackupReport<Content> {
    pub list: String,
    pub saved: bool,
    /// Why the snapshot was not saved.
    pub reason: Option<String>,
    pub pins: u64,
    pub secrets: Option<String>,
    pub content: Content,
    pub left_out: Vec<LeftOut>,
}

/// What a run into a folder adds to its report.
#[derive(Serialize)]
pub struct FolderReport<'a, Content> {
    #[serde(flatten)]
    pub backup: BackupReport<Content>,
    pub dropped: Vec<String>,
    pub spared: Vec<String>,
    pub others: Vec<String>,
    pub backups: &'a [BackupCondition],
}

#[derive(Serialize, Deserialize)]
pub struct PreviewReport<Change> {
    /// Empty for a job.
    pub pins: Vec<String>,
    pub pin_count: u64,
    pub entries: u64,
    pub changes: Vec<Change>,
    pub accounts: Vec<String>,
    pub missing: Vec<String>,
    pub notes: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct RestoreReport<Files = Vec<AffectedFile>, Changes = Vec<MergeChange>> {
    #[serde(flatten)]
    pub pins: ImportSummary,
    /// Pins whose content was restored.
    pub content: u64,
    /// Pins whose content was not restored, although the backup should have it. Standard error names each.
    pub without_content: u64,
    /// Pins of which a board could not make its copy. Standard error names each.
    pub short_of_copies: u64,
    /// Files and folders that were added.
    pub entries: u64,
    /// Files whose content the backup lacks.
    pub affected_files: Files,
    /// Entries that needed special handling, or differ from the backup.
    pub changes: Changes,
    /// Whether accounts were restored.
    pub accounts: bool,
    /// Anything else that was not restored.
    pub missing: Vec<String>,
    pub notes: Vec<String>,
    /// What the backup never had.
    pub left_out: Vec<LeftOut>,
}
