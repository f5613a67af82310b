//! Turns a job's output into a report for an admin or an alert. A job names only what its reader may see,
//! except in the lists of pins and damaged files, which are reduced to counts and ids here.

use super::child::JobOutput;
use super::folder::OpenFolder;
use crate::archives::CopySummary;
use crate::reports::{without_names, BackupReport, PreviewReport, RestoreReport};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::text::counted;
use pinfold_base::types::ErrorBody;
use pinfold_cluster::backup_jobs::{BackupTotals, ListedChange, RestoreSummary};
use pinfold_state::codec::cut;
use pinfold_state::tree::EntryId;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::Deserialize;
use std::io::{BufReader, Seek as _};

/// Maximum number of messages of one kind, and maximum length of a message or path in bytes.
const MAX_SENTENCES: usize = 100;
const MAX_TEXT: usize = 1_024;

/// A list of which only the length is kept.
type Counted = Vec<IgnoredAny>;

#[derive(Deserialize)]
struct DamagedFile {
    id: Option<EntryId>,
}

impl JobOutput {
    fn json<T: DeserializeOwned>(&self) -> Option<T> {
        (&self.stdout).rewind().ok()?;
        serde_json::from_reader(BufReader::new(&self.stdout)).ok()
    }

    pub(super) fn report<T: DeserializeOwned>(&self) -> Result<T> {
        self.json().ok_or_else(|| self.failure())
    }

    fn failure(&self) -> Error {
        let said = self.json::<ErrorBody>().map(|body| body.message).or(self.error.clone());
        Error::io(match said.filter(|_| self.status.code().is_some()) {
            Some(sentence) => cut(&without_names(&sentence), MAX_TEXT).to_owned(),
            None => format!(
                "its process ended early ({}): check the board's free memory, and start it again",
                self.status
            ),
        })
    }
}

pub(super) fn backup(output: &JobOutput, folder: &OpenFolder) -> Result<BackupTotals> {
    if output.status.code() == Some(Kind::Full.exit_code().into()) {
        return Err(Error::full(format!(
            "the disk of {:?} is full: free some space, keep fewer backups, or use a larger one; another cluster's backups and \
             the last good one stay until `pinfold backup --drop` removes them, and a damaged one stops all freeing",
            folder.path
        )));
    }
    let report: BackupReport<CopySummary<Counted>> =
        output.report().map_err(|error| error.context(format!("in {:?}", folder.path)))?;
    let CopySummary { pins, bytes, scrubbed, damaged, unavailable, affected_files, .. } = report.content;
    if report.pins == 0 && pins + unavailable > 0 {
        return Err(Error::conflict(
            "the cluster is empty, and an empty backup does not replace ones with content: restore one, or choose another folder",
        ));
    }
    if unavailable > 0 {
        let disk = if damaged > 0 { "; also check the backup disk, which had damaged archives" } else { "" };
        let files = match affected_files.len() {
            0 => String::new(),
            count => format!(" with {}", counted(count, "file")),
        };
        return Err(Error::unavailable(format!(
            "it has all but {}{files}, which no board could provide: start any board that is off, finish any upgrade, or delete for good what is listed as lost{disk}",
            counted(unavailable, "pin"),
        )));
    }
    if output.status.code() == Some(1) {
        return Err(Error::corrupt("the newest backup is damaged: check the backup disk, or use another"));
    }
    if !output.status.success() {
        return Err(output.failure());
    }
    Ok(BackupTotals { new_bytes: bytes, verified_bytes: scrubbed, damaged, free_bytes: folder.free_bytes() })
}

/// What a restore and its dry run both report.
fn merged(
    entries: u64,
    mut changes: Vec<ListedChange>,
    missing: &[String],
    notes: &[String],
) -> RestoreSummary {
    for text in changes.iter_mut().flat_map(|change| [&mut change.path, &mut change.detail]) {
        text.truncate(cut(text, MAX_TEXT).len());
    }
    RestoreSummary {
        entries,
        changes,
        missing: sentences(missing),
        notes: sentences(notes),
        ..RestoreSummary::default()
    }
}

pub fn restore(output: &JobOutput, is_preview: bool) -> Result<RestoreSummary> {
    if is_preview {
        let PreviewReport { pin_count, entries, changes, accounts, missing, notes, .. } = output.report()?;
        return Ok(RestoreSummary {
            pins: pin_count,
            accounts: sentences(&accounts),
            ..merged(entries, changes, &missing, &notes)
        });
    }
    let report: RestoreReport<Vec<DamagedFile>, _> = output.report()?;
    let mut summary = merged(report.entries, report.changes, &report.missing, &report.notes);
    // These explain the entries that are missing, so they come first.
    let entries = std::mem::take(&mut summary.missing);
    for (count, noun, what) in [
        (
            report.affected_files.len() as u64,
            "file",
            "that this backup has only in part or not at all: try another backup",
        ),
        (report.without_content, "pin", "with missing or damaged content"),
        (report.pins.refused, "pin", "that the cluster refused: check that it has enough boards and space"),
        (report.short_of_copies, "pin", "with too few copies: check the boards' free space"),
    ] {
        summary.missing.extend((count > 0).then(|| format!("{} {what}", counted(count, noun))));
    }
    summary.missing.extend(sentences(&Vec::from_iter(report.pins.errors.into_iter().map(|line| line.error))));
    summary.missing.extend(entries);
    summary.damaged = report.affected_files.iter().filter_map(|file| file.id).collect();
    if report.without_content == 0 && report.left_out.iter().any(|left_out| left_out.what == "content") {
        summary.notes.push(
            "this backup lacks content, so some files can be read only if a board still has them".to_owned(),
        );
    }
    if !output.status.success() && summary.missing.is_empty() {
        return Err(output.failure());
    }
    Ok(RestoreSummary { pins: report.pins.added, ..summary })
}

/// Merges duplicates.
fn sentences(all: &[String]) -> Vec<String> {
    let (mut distinct, mut more) = (Vec::<(String, u64)>::new(), 0);
    for sentence in all.iter().map(|sentence| cut(sentence, MAX_TEXT).to_owned()) {
        match distinct.iter().position(|(known, _)| *known == sentence) {
            Some(at) => distinct[at].1 += 1,
            None if distinct.len() < MAX_SENTENCES => distinct.push((sentence, 1)),
            None => more += 1,
        }
    }
    let listed = distinct
        .into_iter()
        .map(|(text, times)| if times == 1 { text } else { format!("{text} ({times} times)") });
    listed.chain((more > 0).then(|| format!("and {more} more"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_merged_and_limited() {
        assert_eq!(sentences(&["a", "b", "a"].map(String::from)), ["a (2 times)", "b"]);
        assert_eq!(
            sentences(&Vec::from_iter((0..103).map(|n| n.to_string())))[MAX_SENTENCES..],
            ["and 3 more"]
        );
    }
}
