//! Restores files and folders, once their pins are there.

use super::scope::{Relevance, RestoreScope};
use super::{post, RestoreReport};
use crate::damage::DamageReport;
use crate::reading::SavedBackup;
use crate::records::records;
use crate::reports::quotable;
use pinfold_base::error::{Error, Result};
use pinfold_base::text::counted;
use pinfold_client::failure::Outcome;
use pinfold_client::job;
use pinfold_client::Client;
use pinfold_cluster::backup::FinishReport;
use pinfold_files::{ChangeKind, MergeChange, SavedContent, SavedEntry, TreeReport, TreeRules};
use serde::Serialize;

fn line(value: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| Error::internal(error.to_string()))
}

pub fn merge(
    client: &Client,
    saved: &SavedBackup,
    scope: &RestoreScope,
    findings: &DamageReport,
    rules: &TreeRules,
) -> Outcome<Option<TreeReport>> {
    let Some(file) = saved.tree() else { return Ok(None) };
    let entries = records(file).filter_map(|located| {
        let located = match located {
            Ok(located) => located,
            Err(error) => return Some(Err(error)),
        };
        let role = Some(scope.role(&located)).filter(|role| *role != Relevance::Unwanted)?;
        let content = match rules.dry_run && saved.has_content() {
            true => SavedContent::Whole,
            false => findings.content(&located.record.entry),
        };
        Some(line(&SavedEntry { record: located.record, content, is_ancestor: role == Relevance::Ancestor }))
    });
    let mut request = serde_json::json!(rules);
    request["reader"] = serde_json::json!(job::reader());
    post(client, "/restore/tree", [line(&request)].into_iter().chain(entries)).map(Some)
}

/// Releases the interim pins that no entry has taken over.
pub fn finish(client: &Client, saved: &SavedBackup, scope: &RestoreScope) -> Outcome<FinishReport> {
    let interim = scope.pins(&saved.list).filter_map(|pin| pin.map(|pin| scope.interim(&pin)).transpose());
    post(client, &format!("/restore/finish?versions={}", scope.has_versions), interim.map(|pin| line(&pin?)))
}

impl RestoreReport {
    pub(super) fn add_tree(&mut self, done: TreeReport) {
        self.entries += done.restored;
        let (failed, changes): (Vec<_>, _) =
            done.changes.into_iter().partition(|change| change.kind == ChangeKind::Failed);
        let unnamed = done.failed.max(done.skipped).saturating_sub(failed.len() as u64);
        self.missing.extend(failed.iter().map(describe));
        self.missing.extend((unnamed > 0).then(|| format!("{unnamed} more files and folders")));
        self.notes.extend(
            (done.unlisted > 0).then(|| format!("not listed: {}", counted(done.unlisted, "more change"))),
        );
        self.notes.extend((done.hidden > 0).then(|| {
            format!(
                "not listed: {} in Removed or in other users' private folders",
                counted(done.hidden, "change")
            )
        }));
        self.changes = changes;
    }
}

pub fn describe(MergeChange { kind, path, detail }: &MergeChange) -> String {
    match kind {
        ChangeKind::Restored => format!("{path}: comes back"),
        ChangeKind::RestoredToRemoved => format!("{path}: returns to Removed"),
        ChangeKind::Renamed => format!("{path}: comes back as {detail}, because something else has its name"),
        ChangeKind::Ownerless => {
            format!("{path}: is left to the admins, because its owner is not a user here; `access --owner` hands it over")
        }
        ChangeKind::Repaired => format!("{path}: gets its lost content back"),
        ChangeKind::Moved => format!("{path}: has moved, and stays at {detail}"),
        ChangeKind::Setting => format!("{path}: gets its {detail} back"),
        ChangeKind::KeptSetting => format!("{path}: keeps its present {detail}, unlike in the backup"),
        ChangeKind::Expired => format!("{path}: has expired, and is left out"),
        ChangeKind::Failed => format!("{path}: {}", quotable(detail)),
    }
}
