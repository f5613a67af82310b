//! Restores files and folders, once their pins are there.

use super::scope::{Relevance, RestoreScope};
use super::{post, RestoreReport};
use crate::reading::SavedBackup;
use crate::records::records;
use crate::reports::quotable;
use hyper::Method;
use pinfold_base::error::{Error, Result};
use pinfold_base::text::counted;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::{job, older_boards, Client};
use pinfold_cluster::backup::FinishReport;
use pinfold_files::{ChangeKind, MergeChange, SavedContent, SavedEntry, TreeReport, TreeRules};
use pinfold_state::tree::{narrowed, Entry, RestoreId};
use serde::Serialize;

pub fn line(value: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| Error::internal(error.to_string()))
}

pub fn merge(
    client: &Client,
    saved: &SavedBackup,
    scope: &RestoreScope,
    content_of: &dyn Fn(&Entry) -> SavedContent,
    rules: &TreeRules,
) -> Outcome<Option<TreeReport>> {
    let Some(file) = saved.tree() else { return Ok(None) };
    // Without claims, the restore makes plain pins itself, which the entries have to take over.
    let spares_pins =
        scope.leaves_out_any_files() && older_boards::older(client, older_boards::RESTORE_CLAIMS).is_none();
    let entries = records(file).filter_map(|located| {
        let mut located = match located {
            Ok(located) => located,
            Err(error) => return Some(Err(error)),
        };
        let role = Some(scope.role(&located)).filter(|role| *role != Relevance::Unwanted)?;
        // Its folder, which would narrow its permissions, is not restored.
        if let Some((origin, removed)) = located.record.entry.origin.as_mut().zip(scope.removed.as_ref()) {
            let later = removed.later_access.as_ref();
            origin.access = origin.access.take().map_or(later.cloned(), |then| narrowed(Some(then), later));
        }
        // The plain pin of an earlier import may keep the only copy of the other files.
        if let Some(pin) =
            located.record.entry.keeper.filter(|pin| spares_pins && scope.leaves_out_files_of(&pin.0))
        {
            located.record.disown(pin);
        }
        let content = content_of(&located.record.entry);
        Some(line(&SavedEntry { record: located.record, content, is_ancestor: role == Relevance::Ancestor }))
    });
    let mut request = serde_json::json!(rules);
    request["reader"] = serde_json::json!(job::reader());
    post(client, "/restore/tree", [line(&request)].into_iter().chain(entries)).map(Some)
}

/// Ends the restore's claims or, if it has none, the interim pins that no entry has taken over.
pub fn finish(
    client: &Client,
    saved: &SavedBackup,
    scope: &RestoreScope,
    restore: Option<RestoreId>,
) -> Outcome<FinishReport> {
    let path = format!("/restore/finish?versions={}", scope.has_versions && super::has_requests(saved));
    if let Some(id) = restore {
        // An older board would end these pins at once.
        let can_wait =
            !scope.replaced.is_empty() && older_boards::older(client, older_boards::HIDDEN_FILES).is_none();
        return post(
            client,
            &format!("{path}&restore={id}"),
            scope.replaced.iter().filter(|_| can_wait).map(line),
        );
    }
    let interim = scope.pins(&saved.list).filter_map(|pin| pin.map(|pin| scope.interim(&pin)).transpose());
    post(client, &path, interim.map(|pin| line(&pin?)))
}

/// Puts back what was asked for by its path, and was in Removed when the backup was made. A restricted entry
/// stays there for its readers, because more people may read its folder by now. So does one whose folder `is_shared`.
pub fn take_out_of_removed(
    client: &Client,
    scope: &RestoreScope,
    is_shared: bool,
    report: &mut RestoreReport,
) -> Outcome {
    let Some(removed) = &scope.removed else { return Ok(()) };
    report.notes.extend((!removed.earlier.is_empty()).then(|| {
        format!("{} had been removed from it before; see Removed", counted(removed.earlier.len(), "item"))
    }));
    let answer = removed
        .reason_to_stay(is_shared)
        .is_none()
        .then(|| client.call(&Method::POST, &format!("/removed/{:016x}", removed.id)));
    report.notes.push(match answer {
        None => removed.forecast(is_shared).to_owned(),
        Some(Err(Failure::Api(refusal))) if refusal.code == 404 => return Ok(()),
        Some(Err(Failure::Api(refusal))) => {
            report.missing.push(format!("it stays in Removed: {}", refusal.message));
            return Ok(());
        }
        Some(answer) => format!(
            "the backup has it only in Removed; it is back as {}",
            answer?.unwrap_or_default()["path"]
        ),
    });
    Ok(())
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
        ChangeKind::Renamed => format!(
            "{path}: comes back as {detail}, because its name is taken by other content, or by a \
             folder with more readers"
        ),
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
