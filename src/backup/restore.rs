//! `restore`: merges a backup into a running cluster.
//!
//! | file | contents |
//! |---|---|
//! | `scope` | which pins and entries are wanted |
//! | `start` | beginning, or continuing an earlier run |
//! | `hidden` | the content that is hidden meanwhile, or left out |
//! | `unlisted` | deleted files in the archives, which are hidden too |
//! | `sending` | pins, with the intact blocks of their archives |
//! | `stored` | putting those archives together from a folder's blocks |
//! | `continuing` | the blocks that an earlier run has left |
//! | `tree` | files and folders |
//! | `accounts` | users, tokens, keys, links and public marks |
//! | `copies` | waiting for the further copies |
//! | `preview` | `--dry-run` |
//! | `list_claims` | the same beginning for `pin import` |
//!
//! Each archive is pinned as it arrives, with the replication that its line of the list specifies. The file
//! tree follows, then the accounts. Existing data is left unchanged, so an interrupted restore can simply be
//! repeated. Pins whose content the backup lacks are created too, because a board may have it. The command
//! must never exit with 0 if anything in the backup was not restored.

mod accounts;
mod continuing;
mod copies;
mod hidden;
mod list_claims;
mod preview;
mod scope;
pub(crate) mod sending;
mod start;
mod stored;
mod tree;
mod unlisted;

pub use list_claims::ListClaims;

use super::archives::store::ArchiveStore;
use crate::checked::VerifiedSource;
use crate::damage::DamageReport;
use crate::list::{key, ListedContent, PinList};
use crate::manifest::{BackupPart, Manifest};
use crate::reading::{self, BackupVisitor, SavedBackup};
use crate::reports::{quotable, RestoreReport};
use crate::retention::{most_complete, BackupOwner};
use crate::source::BackupBlocks;
use crate::{compat, inventory, tell_left_out, STANDARD_STREAM};
use accounts::AccountPolicy;
use cid::Cid;
use hyper::Method;
use pinfold_base::advice::{here, quoted};
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::log::plain;
use pinfold_base::text::counted;
use pinfold_base::types::JobProgress;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::form::body_from;
use pinfold_client::output::{Encoding, Output};
use pinfold_client::progress::{Progress, Unit};
use pinfold_client::{job, older_boards, Client, MAX_ANSWER};
use pinfold_cluster::RefusedLine;
use pinfold_files::{SavedContent, TreeReport, TreeRules};
use pinfold_state::tree::Entry;
use pinfold_state::PinMode;
use scope::{Relevance, RestoreScope};
use sending::{PinSender, RestoreRules, SentPins};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::fs::File;
use std::io::{self, BufWriter, Seek as _, Write as _};
use std::path::Path;

/// The flags of `restore`.
pub struct RestoreOptions {
    pub from: String,
    pub only: Option<String>,
    pub accounts: bool,
    pub no_accounts: bool,
    pub dry_run: bool,
}

impl RestoreReport {
    fn is_complete(&self) -> bool {
        self.pins.refused + self.without_content + self.short_of_copies == 0 && self.missing.is_empty()
    }

    fn note_short(&mut self, pins: u64) {
        self.notes.extend((pins > 0).then(|| format!("warning: too few boards have room for all copies of {}; the others are made when a board joins", counted(pins, "pin"))));
    }

    fn tell_notes(&self) -> io::Result<()> {
        self.notes.iter().try_for_each(|note| writeln!(io::stderr(), "{}", plain(note)))?;
        self.missing.iter().try_for_each(|missing| writeln!(io::stderr(), "not restored: {}", plain(missing)))
    }
}

struct Restorer<'a> {
    sender: PinSender<'a>,
    permission: AccountPolicy,
    rules: RestoreRules,
    scope: RestoreScope,
    findings: DamageReport,
    client: &'a Client,
    options: &'a RestoreOptions,
    /// Whether the board knows restores with claims, and can plan one.
    has_plans: bool,
    has_started: bool,
    /// Whether an earlier run has stopped.
    is_continued: bool,
    /// Set if the board cannot hide the backup's deleted files. It is printed before any content is sent.
    older_board_note: Option<String>,
}

/// Runs `restore`.
///
/// # Errors
/// The backup is missing or truncated, or the API is unreachable. [`Failure::Found`] if anything was not
/// restored.
pub fn run(client: &Client, out: &mut Output, options: &RestoreOptions) -> Outcome {
    let only = options.only.as_deref().map(TreePath::parse).transpose();
    let scope = RestoreScope::new(only.map_err(|error| Failure::argument("parsing --only", error))?);
    let permission = AccountPolicy::find(client, options, scope.is_everything())?;
    let unfinished =
        if options.from == STANDARD_STREAM { None } else { point_out_others(Path::new(&options.from))? };
    let is_older_board = older_boards::older(client, older_boards::MERGE).is_some();
    let mut restoring = Restorer {
        sender: PinSender::new(client, Progress::start(JobProgress::RESTORING, Unit::Bytes, 0)),
        permission,
        rules: RestoreRules {
            provisional: true,
            partial: !is_older_board,
            only: !scope.is_everything(),
            ..RestoreRules::default()
        },
        scope,
        findings: DamageReport::default(),
        client,
        options,
        has_plans: older_boards::older(client, older_boards::RESTORE_CLAIMS).is_none(),
        has_started: false,
        is_continued: false,
        older_board_note: None,
    };
    let saved = reading::read(&options.from, &mut restoring)?;
    let permission = restoring.permission;
    let rules = TreeRules {
        dry_run: options.dry_run,
        unmark: !permission.restores_marks(),
        // Without its manifest, a backup has no usable accounts and may be of this very cluster.
        no_accounts: options.no_accounts || saved.manifest.is_none() && restoring.scope.has_claims,
        shared: Some(start::shared_in(&saved)),
        homes: std::mem::take(&mut restoring.scope.homes),
        ..start::origin_of(Some(&saved))
    };
    if options.dry_run {
        drop(restoring.sender);
        let pin_rules = restoring.has_plans.then_some(restoring.rules);
        return preview::run(client, out, &saved, &restoring.scope, permission, (&rules, pin_rules));
    }
    restoring.send_the_rest(&saved)?;
    let Restorer { sender, scope, findings, rules: pin_rules, older_board_note, .. } = restoring;
    let sent = sender.finish();
    let mut report: RestoreReport =
        RestoreReport { missing: saved.problems.clone(), ..RestoreReport::default() };
    report.missing.extend(unfinished.filter(|_| scope.is_everything()));
    report.add_pins(&saved, &scope, &findings, &sent)?;
    let mut merged = match is_older_board {
        true => saved.tree().map(|file| compat::restore::merge_tree(client, file, &rules)).transpose()?,
        false => tree::merge(client, &saved, &scope, &|entry| findings.content(entry), &rules)?,
    };
    // A pin that existed only for the cluster's own files ends with them, possibly just before the restored
    // entries claim it. So if entries were skipped, pin again and repeat the merge.
    let mut has_repinned = false;
    if let Some(first) = merged.as_mut().filter(|first| first.skipped > 0 && !is_older_board) {
        has_repinned = pin_again(client, &saved, &scope, pin_rules, &sent)?;
        if has_repinned {
            first.add_repetition(
                tree::merge(client, &saved, &scope, &|entry| findings.content(entry), &rules)?
                    .unwrap_or_default(),
            );
        }
    }
    let mut folders = Vec::new();
    let is_shared = merged.as_ref().is_some_and(|merged| merged.has_shared_origin);
    if let Some(mut merged) = merged {
        let TreeReport { restored, skipped, .. } = merged;
        writeln!(io::stderr(), "files and folders: {restored} restored, {skipped} without their pin")?;
        folders = std::mem::take(&mut merged.folders);
        report.add_tree(merged);
    }
    if !has_requests(&saved) && report.content > 0 {
        let whole =
            scope.pins(&saved.list).filter(|pin| pin.as_ref().map_or(true, |pin| findings.covers(pin)));
        let lines = whole.map(|pin| scope.line(&saved.list, &pin?.cid));
        compat::restore::convert_names(client, lines, &mut report.entries, &mut report.notes)?;
    }
    if let Some(id) = pin_rules.restore.filter(|_| !scope.is_everything()) {
        let was_sent = |entry: &Entry| was_sent_unwanted(findings.content(entry), options);
        let left_out = scope.unwanted_entries(&saved).filter(|entry| entry.as_ref().map_or(true, was_sent));
        hidden::name_left_out(client, id, left_out)?;
    }
    permission.restore(client, &saved, sent.total.unmarked, &folders, &mut report)?;
    if !is_older_board && has_requests(&saved) || pin_rules.restore.is_some() {
        let finished = tree::finish(client, &saved, &scope, pin_rules.restore)?;
        report.entries += finished.converted;
        // Released pins count as unchanged: the cluster already had their files under other pins.
        let needless = finished.released.iter().filter(|pin| findings.is_whole(&pin.0)).count() as u64;
        let needless = needless.min(report.pins.added);
        report.pins.added -= needless;
        report.pins.unchanged += needless;
    }
    tree::take_out_of_removed(client, &scope, is_shared, &mut report)?;
    if saved.list.count() == 0 {
        writeln!(io::stderr(), "there is no pin in the backup")?;
    } else if out.encoding == Encoding::Text {
        out.text(&report.pins.text())?;
        out.flush()?;
    }
    // Pins without content would hold up the boards' queues.
    if saved.has_content() && report.without_content == 0 {
        let mut awaited = sent.stored;
        if report.content < report.pins.lines {
            for pin in scope.pins(&saved.list) {
                if let Some(pin) = Some(pin?).filter(|pin| saved.was_never_fetched(&pin.cid)) {
                    awaited.remove(&key(&pin.cid));
                }
            }
        }
        let is_settled = copies::wait(client, &awaited, sent.total.short > 0, &mut report)?;
        let doubt = "any content that the cluster deleted during the restore: run the restore again";
        report.missing.extend((has_repinned && !is_settled).then(|| doubt.to_owned()));
    }
    report.left_out = saved.manifest.as_ref().map(Manifest::left_out).unwrap_or_default();
    tell_left_out(&report.left_out)?;
    for change in &report.changes {
        writeln!(io::stderr(), "{}", plain(&tree::describe(change)))?;
    }
    report.tell_notes()?;
    report.notes.extend(older_board_note);
    if out.encoding == Encoding::Json {
        out.json(&json!(report))?;
    }
    report.is_complete().then_some(()).ok_or(Failure::Found)
}

/// Runs `restore --discard`.
pub fn discard(client: &Client, out: &mut Output) -> Outcome {
    older_boards::require(client, older_boards::RESTORE_CLAIMS)?;
    let answer = client.call(&Method::DELETE, "/restore")?.unwrap_or_default();
    match out.encoding {
        Encoding::Json => out.json(&answer),
        Encoding::Text => {
            let count = counted(answer["discarded"].as_u64().unwrap_or(0), "unfinished restore");
            out.text(&format!("discarded {count}\n"))?;
            for cid in answer["withheld"].as_array().into_iter().flatten().filter_map(|cid| cid.as_str()) {
                let advice = here(format!("`pinfold public {cid}` shares it"));
                out.text(&format!(
                    "{cid} has got a private mark, because its file may have been private: {advice}\n"
                ))?;
            }
            if answer["had_private_files"] == true {
                let advice = here("run `pinfold ipfs gc`");
                writeln!(io::stderr(), "users who know their CIDs may still read the private files that have not come back: {advice}")?;
            }
            Ok(())
        }
    }
}

/// A folder's newest backup may be of the cluster that has replaced the lost one, or of a run that failed.
/// Returns what the restore will lack if that backup was made in the middle of another restore.
fn point_out_others(from: &Path) -> Outcome<Option<String>> {
    for entry in std::fs::read_dir(from).into_iter().flatten().flatten() {
        if entry.file_name().to_str().and_then(crate::manifest::unfinished_cluster).is_some() {
            writeln!(
                io::stderr(),
                "{} is an unfinished backup; to restore that one, name it instead of the folder",
                plain(&entry.path().to_string_lossy())
            )?;
        }
    }
    // Reading the backup reports what is wrong with `from`.
    let newest = reading::locate(from).ok().filter(|(folder, _)| *folder == from).map(|(_, list)| list);
    let Some(manifest) = newest.as_deref().and_then(Manifest::of_list) else { return Ok(None) };
    let backups = inventory::backups_in(from, &manifest.snapshot)?;
    let own = backups.iter().filter(|backup| backup.owner == BackupOwner::Own);
    let best = most_complete(own).map(|number| from.join(BackupPart::List.name(number)));
    let better = best.filter(|best| Some(best) != newest.as_ref());
    let unfinished = better.as_ref().filter(|_| manifest.snapshot.is_during_restore()).map(|list| format!(
            "what an unfinished restore had not brought back before this backup: name {} instead of the folder", list.display()));
    let hints = [
        better.map(|list| format!("{} is older, but lacks less content", list.display())),
        inventory::describe_others(&inventory::lists_of_others(from, &backups)),
    ];
    if let Some(last) = backups
        .last()
        .filter(|last| Some(last.number) > newest.as_deref().and_then(BackupPart::number_of_list))
    {
        writeln!(
            io::stderr(),
            "{} is missing, so an older backup is restored",
            BackupPart::List.name(last.number)
        )?;
    }
    for hint in hints.iter().flatten() {
        writeln!(io::stderr(), "{hint}; to restore that one, name it instead of the folder")?;
    }
    Ok(unfinished)
}

impl BackupVisitor for Restorer<'_> {
    fn begin(&mut self, saved: &SavedBackup) -> Outcome {
        if let Some(list) = saved.lone_list.as_ref().filter(|_| saved.manifest.is_none()) {
            return Err(Failure::Local(Error::not_found(here(format!(
                "the backup has lists of pins and no files; to pin what the list names and fetch it from other boards: `pinfold \
                 pin import {}`",
                quoted(list)
            )))));
        }
        self.scope.read(saved, self.permission.restores_links())?;
        self.start(Some(saved))?;
        self.hide_private(saved)?;
        self.sender.options.switch("plain", self.scope.has_claims || saved.manifest.is_some());
        let (marks, requests) = (self.permission.restores_marks(), has_requests(saved));
        self.rules = RestoreRules { provisional: false, marks, requests, ..self.rules };
        Ok(())
    }

    fn reads_content(&self) -> bool {
        !self.options.dry_run
            || (self.scope.has_plain_pins || self.is_continued) && self.options.from != STANDARD_STREAM
    }

    fn shared_archives(&mut self, list: &PinList, store: &mut ArchiveStore) -> Outcome {
        if self.options.dry_run {
            self.measure_stored(list, store)
        } else {
            self.send_stored(list, store)
        }
    }

    fn wants(&self, cid: &Cid) -> bool {
        !self.options.dry_run && self.scope.wants(cid) && !self.findings.is_whole(cid)
    }

    fn archive(
        &mut self,
        list: Option<&PinList>,
        _: &str,
        cid: Cid,
        archive: &mut dyn BackupBlocks,
    ) -> Outcome {
        let line = match list {
            Some(list) => self.scope.line(list, &cid)?,
            None if self.scope.is_everything() => json!({ "cid": cid.to_string() }).to_string().into_bytes(),
            None => {
                let why = "this stream has its list at the end: unpack it with tar, and name the folder";
                return Err(Failure::argument("parsing --only", why));
            }
        };
        self.start(None)?;
        let mut archive = match self.scope.parts(&cid) {
            Some(files) => VerifiedSource::only(files, cid, archive),
            None => VerifiedSource::of(cid, archive),
        };
        self.sender.push(self.rules, cid, line, Some(&mut archive))?;
        if list.and_then(|list| list.mode(&cid)) == Some(PinMode::Recursive) {
            self.sender.tell_missing(&cid, archive.dag.missing())?;
        }
        self.findings.add(&cid, archive.dag);
        Ok(())
    }
}

impl Restorer<'_> {
    /// Sends the pins that were not already sent with an archive.
    fn send_the_rest(&mut self, saved: &SavedBackup) -> Outcome {
        self.sender.flush()?;
        if self.sender.sent.stored.len() as u64 == saved.list.count() {
            return Ok(());
        }
        for pin in self.scope.pins(&saved.list) {
            let (cid, sent) = (pin?.cid, &self.sender.sent);
            if !sent.stored.contains(&key(&cid)) && !sent.rejected.contains(&key(&cid)) {
                self.sender.push(self.rules, cid, self.scope.line(&saved.list, &cid)?, None)?;
            }
        }
        self.sender.flush()
    }
}

impl RestoreReport {
    /// Counts the pins, and names those that lack their content, with their files.
    fn add_pins(
        &mut self,
        saved: &SavedBackup,
        scope: &RestoreScope,
        findings: &DamageReport,
        sent: &SentPins,
    ) -> Outcome {
        for pin in scope.pins(&saved.list) {
            let pin = pin?;
            let key = key(&pin.cid);
            let has_parts = |files: &[Cid]| files.iter().all(|file| findings.has_part(file));
            self.pins.lines += 1;
            if sent.rejected.contains(&key) {
                self.pins.refused += 1;
                let error = sent.reasons.get(&key).map(|why| refusal(&pin, why));
                self.pins.errors.extend(error.map(|error| RefusedLine { line: pin.number, error }));
            } else if findings.covers(&pin) || scope.parts(&pin.cid).is_some_and(has_parts) {
                self.content += 1;
            } else if saved.has_content() && !saved.was_never_fetched(&pin.cid) {
                self.without_content += 1;
                writeln!(io::stderr(), "{}", findings.verdict(&pin))?;
            }
        }
        if self.without_content > 0 {
            self.affected_files =
                findings.name_affected(&saved.list.file, |file| scope.role(file) == Relevance::Wanted)?;
        }
        self.pins.added = sent.total.added;
        self.pins.changed = sent.total.changed;
        self.pins.unchanged = sent.total.unchanged;
        self.note_short(sent.total.short);
        self.notes.extend_from_slice(&sent.total.notes);
        self.notes.extend(
            (scope.expired > 0).then(|| format!("skipped {}", counted(scope.expired, "expired pin"))),
        );
        Ok(writeln!(io::stderr(), "the content of {} is back", counted(self.content, "pin"))?)
    }
}

/// Why the cluster refuses a pin. A job's reader may not see every pin.
fn refusal(pin: &ListedContent, why: &str) -> String {
    let label = if job::reader().is_some() { "a pin".to_owned() } else { pin.label() };
    format!("{label}: {}", quotable(why))
}

/// Whether the cluster has got content of an entry that is not wanted, because it shares a pin with one that is.
fn was_sent_unwanted(content: SavedContent, options: &RestoreOptions) -> bool {
    match content {
        SavedContent::Whole | SavedContent::Intact => true,
        // From a folder, only the wanted files are read, so all others look damaged.
        SavedContent::Damaged => options.from == STANDARD_STREAM,
        SavedContent::Absent | SavedContent::Refused => false,
    }
}

/// Sends the entries' pins again, and returns whether any had disappeared. No content is sent, since blocks
/// stay until the next garbage collection.
fn pin_again(
    client: &Client,
    saved: &SavedBackup,
    scope: &RestoreScope,
    rules: RestoreRules,
    sent: &SentPins,
) -> Outcome<bool> {
    let mut sender = PinSender::new(client, Progress::none());
    for pin in scope.pins(&saved.list) {
        let pin = pin?;
        if sent.stored.contains(&key(&pin.cid)) && scope.interim(&pin).is_some() {
            sender.push(rules, pin.cid, scope.line(&saved.list, &pin.cid)?, None)?;
        }
    }
    sender.flush()?;
    Ok(sender.finish().total.added > 0)
}

/// Whether a backup is from a cluster with a file tree, in which requests are those of the pinning service.
fn has_requests(saved: &SavedBackup) -> bool {
    saved.list.has_tree || saved.manifest.as_ref().is_some_and(|manifest| manifest.snapshot.applied > 0)
}

/// Posts lines of JSON.
pub(crate) fn post<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    lines: impl Iterator<Item = Result<Vec<u8>>>,
) -> Outcome<T> {
    const WRITING: &str = "writing a temporary file";
    let mut file = BufWriter::new(tempfile::tempfile().context(WRITING)?);
    for line in lines {
        file.write_all(&line?).and_then(|()| file.write_all(b"\n")).context(WRITING)?;
    }
    file.flush().context(WRITING)?;
    post_file(client, path, file.get_ref())
}

pub(crate) fn post_file<T: DeserializeOwned>(client: &Client, path: &str, file: &File) -> Outcome<T> {
    let mut file = file.try_clone().context("reading the backup")?;
    file.rewind().context("reading the backup")?;
    let upload = body_from(Box::new(file), "the backup", Progress::none().counter())?;
    serde_json::from_slice(&client.upload(path, upload)?.read_whole(MAX_ANSWER)?)
        .map_err(|e| Failure::Transport(format!("unexpected answer to POST {path}: {e}")))
}
