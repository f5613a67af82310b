//! What a merge has done, or would do.

use pinfold_base::error::Error;
use pinfold_base::sorting::SharedSort as _;
use pinfold_state::tree::EntryId;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TreeReport {
    /// Files and folders restored.
    pub restored: u64,
    /// Entries not restored because their pin is missing.
    pub skipped: u64,
    /// Entries not restored for any reason, including `skipped`.
    pub failed: u64,
    /// Entries that were restored unchanged are listed only in a dry run.
    pub changes: Vec<MergeChange>,
    pub unlisted: u64,
    /// Changes that the reader may not see, other than failures.
    pub hidden: u64,
    /// The saved and current id of each folder whose id has changed.
    pub folders: Vec<(EntryId, EntryId)>,
    /// Whether an item in Removed came from a folder that is public, linked or offered now.
    #[serde(default)]
    pub has_shared_origin: bool,
    /// The imported pins of folders that were ended, because no entry needs them.
    pub released: u64,
    /// Whether an import still has claims, for the entries that have not come back.
    #[serde(skip)]
    pub is_unfinished: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MergeChange {
    pub kind: ChangeKind,
    pub path: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    Restored,
    RestoredToRemoved,
    /// Restored to the path in `detail`, because its own was taken.
    Renamed,
    /// Restored, but owned by no user.
    Ownerless,
    /// The entry existed, and its lost content was restored.
    Repaired,
    /// The entry has moved to the path in `detail`, and stays there.
    Moved,
    /// The setting in `detail` was restored.
    Setting,
    /// The setting in `detail` differs from the saved one, and was kept.
    KeptSetting,
    Expired,
    /// `detail` says why.
    Failed,
}

impl MergeChange {
    pub(super) fn new(kind: ChangeKind, path: &str) -> MergeChange {
        MergeChange { kind, path: path.to_owned(), detail: String::new() }
    }

    pub(super) fn failed(path: String, error: &Error) -> MergeChange {
        MergeChange { kind: ChangeKind::Failed, path, detail: error.message().to_owned() }
    }

    pub(super) fn with(self, detail: String) -> MergeChange {
        MergeChange { detail, ..self }
    }
}

impl TreeReport {
    /// Adds the report of a second merge of the same entries. Its failures replace those of the first.
    pub fn add_repetition(&mut self, mut second: TreeReport) {
        self.changes.retain(|change| change.kind != ChangeKind::Failed);
        let known: HashSet<&MergeChange> = self.changes.iter().collect();
        second.changes.retain(|change| !known.contains(change));
        self.changes.extend(second.changes);
        self.folders.extend(second.folders);
        self.folders.shared_sort_by_key(|(saved, _)| *saved);
        self.folders.dedup_by_key(|(saved, _)| *saved);
        self.restored += second.restored;
        self.unlisted = self.unlisted.max(second.unlisted);
        self.hidden = self.hidden.max(second.hidden);
        (self.skipped, self.failed) = (second.skipped, second.failed);
    }

    /// A change without a path is hidden.
    pub(super) fn add(&mut self, change: MergeChange, lists_all: bool, max_listed: usize) {
        let is_plain = matches!(change.kind, ChangeKind::Restored | ChangeKind::RestoredToRemoved);
        self.restored +=
            u64::from(is_plain || matches!(change.kind, ChangeKind::Renamed | ChangeKind::Ownerless));
        self.failed += u64::from(change.kind == ChangeKind::Failed);
        match self.changes.len() {
            _ if is_plain && !lists_all => {}
            _ if change.path.is_empty() => self.hidden += u64::from(change.kind != ChangeKind::Failed),
            listed if listed >= max_listed => self.unlisted += 1,
            _ => self.changes.push(change),
        }
    }
}
