//! What a merge has done, or would do.

use pinfold_base::error::Error;
use pinfold_state::tree::EntryId;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TreeReport {
    /// Files and folders that are back.
    pub restored: u64,
    /// Those that are not, because their pin is missing.
    pub skipped: u64,
    /// Those that are not, for whatever reason.
    pub failed: u64,
    /// What simply came back is listed only in a dry run.
    pub changes: Vec<MergeChange>,
    pub unlisted: u64,
    /// Changes that the reader may not see, other than failures.
    pub hidden: u64,
    /// The saved and the present id of each folder that has another one now.
    pub folders: Vec<(EntryId, EntryId)>,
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
    /// It is back at the path in `detail`, because something else has its own.
    Renamed,
    /// It is back, but belongs to no user.
    Ownerless,
    /// It was there, but its content was lost.
    Repaired,
    /// It stays at the path in `detail`.
    Moved,
    /// The setting in `detail` is back.
    Setting,
    /// The setting in `detail` differs, and stays.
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
    /// Takes in a second merge of the same entries, which alone says what is still missing.
    pub fn add_repetition(&mut self, mut second: TreeReport) {
        self.changes.retain(|change| change.kind != ChangeKind::Failed);
        let known: HashSet<&MergeChange> = self.changes.iter().collect();
        second.changes.retain(|change| !known.contains(change));
        self.changes.extend(second.changes);
        self.folders.extend(second.folders);
        self.folders.sort_by_key(|(saved, _)| *saved);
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
