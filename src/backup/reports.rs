//! What `backup` and `restore` print with `--enc json`. A peer reads the reports of its jobs as the same
//! types, with type parameters that skip the lists of names.

use crate::audit::BackupCondition;
use crate::damage::AffectedFile;
use cid::Cid;
use pinfold_client::job;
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

/// An error from another layer, as a report may quote it.
pub(crate) fn quotable(error: &str) -> String {
    if job::reader().is_some() {
        without_names(error)
    } else {
        error.to_owned()
    }
}

/// The guard for errors, which are written without knowing their reader. They put names in quotes or after a
/// CID.
pub(crate) fn without_names(error: &str) -> String {
    let text = match error.split_once('"') {
        None => error.to_owned(),
        // From the first quote to the last, because a name may contain quotes itself.
        Some((before, rest)) => format!("{before}…{}", rest.rsplit_once('"').map_or("", |(_, after)| after)),
    };
    let cid = text.split(|c: char| !c.is_ascii_alphanumeric()).find(|word| word.parse::<Cid>().is_ok());
    match cid.and_then(|cid| text.split_once(cid)) {
        Some((before, rest)) => {
            without_names(&format!("{before}…{}", rest.rfind(": ").map_or("", |cause| &rest[cause..])))
        }
        None => text,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn errors_lose_their_names() {
        let errors = [
            r#"cannot write "my "best" plan": it exists"#,
            "reading QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o bob/a: b: the disk failed",
            r#"cut off "bob/di"#,
        ];
        assert_eq!(
            errors.map(super::without_names),
            ["cannot write …: it exists", "reading …: the disk failed", "cut off …"]
        );
    }
}
