//! Many pins in one request: a list of lines, each a CID or a whole pin, taken a batch at a time.
//!
//! Lines are independent. Each becomes a pin as with `POST /pins/CID` (defaults, checks, allocation), or is
//! rejected with its line number and the reason. A batch is a single log entry, [`PinChange::Claim`], so a
//! thousand pins cost the same as one: two flushes on a majority. Batches are committed in line order, up to
//! [`IN_FLIGHT`] at a time. A batch that repeats a CID in flight waits for the earlier ones, so that the
//! later line wins. A pin that already matches its line is skipped, so an interrupted import can be repeated
//! from the start. Lines with [paths] that are slow to resolve come last.
//!
//! With `keep=true`, which `pinfold` sends, existing pins take the request's explicit options and ignore the
//! list's values, with two exceptions: an unnamed pin may get a name, and an expiry is cleared if neither the
//! list nor the options give one, because it would delete content that the list is meant to keep.
//!
//! A fatal error (no majority, a full disk, a mostly invalid list) reports the line up to which everything is
//! done. However long the list is, an import must hold only the batches in flight in memory, and must not
//! read faster than the majority commits.

mod direct_pins;
mod file_pins;
mod overrides;
mod paths;
mod preview;
mod rights;

pub use preview::PlannedPin;

use crate::{FileService, Files};
use cid::Cid;
use futures::{Stream, StreamExt};
use libp2p::PeerId;
use paths::ResolvedBatches;
use pinfold_allocator::{self as allocator, AllocationRequest, CandidateSet};
use pinfold_base::advice::here;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content::must_be_content;
use pinfold_base::input::pins::{ListEntry, ListedPin};
use pinfold_base::log::plain;
use pinfold_base::runtime;
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::PinJson;
use pinfold_peer::pins::amend::PROVISIONAL_KEY;
use pinfold_peer::pins::check_expiry;
use pinfold_peer::pins::options::{KeptOptions, PinOptions};
use pinfold_peer::principal::Principal;
use pinfold_peer::timers::Timers;
use pinfold_state::tree::transfer::interim_time;
use pinfold_state::tree::{live_mark, RestoreClaim, RestoreId, RestoreLookup as _};
use pinfold_state::upper_pins::{check_depth, UpperClaim, UpperScope};
use pinfold_state::{transfer, Command, Pin, PinChange, PinMode, PinRequest, PinType};
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Maximum bytes of lines per batch, unless a single line is longer. The resulting pins and their allocations
/// fit within [`Command::MAX_BYTES`].
const BATCH_BYTES: usize = 256 << 10;
/// Batches whose commit is under way while the next one is read and checked.
const IN_FLIGHT: usize = 4;
/// How long a partial batch waits for the next line.
const LINGER: Duration = Duration::from_millis(200);
/// Rejected lines that are reported individually. Any others are only counted.
pub const MAX_REPORTED: usize = 100;
/// The import is aborted once this many lines, and more than half of all lines, have been rejected.
pub const MAX_REFUSED: u64 = 1_000;
/// Approximate size of one holder in an encoded pin.
const HOLDER_BYTES: usize = 48;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedLine {
    /// Line number, starting at 1.
    pub line: u64,
    pub error: String,
}

/// The outcome of an import, as returned by `POST /pins`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportSummary {
    /// Lines that are not blank.
    pub lines: u64,
    /// New pins.
    pub added: u64,
    /// Existing pins that were modified.
    pub changed: u64,
    /// Existing pins that already matched.
    pub unchanged: u64,
    pub refused: u64,
    /// Rejected lines that are not pins at all.
    #[serde(skip)]
    pub malformed: u64,
    /// The first [`MAX_REPORTED`] rejected lines.
    pub errors: Vec<RefusedLine>,
    /// The first [`MAX_REPORTED`] lines that were skipped without an error but may have been meant as pins, or whose
    /// pins have got a private mark.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<LineNote>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineNote {
    /// Line number, starting at 1.
    pub line: u64,
    pub text: String,
}

impl ImportSummary {
    pub fn text(&self) -> String {
        let mut words = String::new();
        for note in &self.notes {
            words.push_str(&format!("line {}: {}\n", note.line, plain(&note.text)));
        }
        for refused in &self.errors {
            words.push_str(&format!("line {}: {}\n", refused.line, plain(&refused.error)));
        }
        let more = self.refused.saturating_sub(self.errors.len() as u64);
        if more > 0 {
            words.push_str(&format!("and {more} more\n"));
        }
        words.push_str(&format!(
            "{} added, {} changed, {} already there, {} rejected\n",
            self.added, self.changed, self.unchanged, self.refused
        ));
        words
    }

    fn add(&mut self, other: ImportSummary) {
        self.lines += other.lines;
        self.added += other.added;
        self.changed += other.changed;
        self.unchanged += other.unchanged;
        self.refused += other.refused;
        self.malformed += other.malformed;
        let remaining = MAX_REPORTED.saturating_sub(self.errors.len());
        self.errors.extend(other.errors.into_iter().take(remaining));
        let remaining = MAX_REPORTED.saturating_sub(self.notes.len());
        self.notes.extend(other.notes.into_iter().take(remaining));
    }

    fn refuse(&mut self, line: u64, error: &Error) {
        self.refused += 1;
        if self.errors.len() < MAX_REPORTED {
            self.errors.push(RefusedLine { line, error: error.message().to_owned() });
        }
    }

    /// Describes the progress for an error that ended the import after line `upto`.
    fn so_far(&self, upto: u64) -> String {
        if upto == 0 {
            return "nothing in the list was pinned".into();
        }
        format!(
            "everything up to line {upto} is done ({} added, {} changed, {} unchanged, {} refused); send the list \
             again: existing pins stay as they are",
            self.added, self.changed, self.unchanged, self.refused
        )
    }
}

/// The caller and options of an import.
struct Importer {
    files: Files,
    options: PinOptions,
    /// The restore that claims the [pins of files](file_pins).
    restore: Option<RestoreId>,
}

/// A pin that is ready to commit, with its line number.
struct ReadyPin {
    line: u64,
    pin: Pin,
    new: bool,
    /// Set if it is to be no plain pin.
    claim: Option<RestoreClaim>,
    /// Whether it has got a private mark that its line lacks.
    is_withheld: bool,
}

/// A pin that may lose holders, which must be consulted first.
struct ShrinkingPin {
    ready: ReadyPin,
    existing: Pin,
}

#[derive(Default)]
struct CheckedBatch {
    ready: Vec<ReadyPin>,
    shrinking: Vec<ShrinkingPin>,
    /// Lines that change added entries, by their numbers.
    repins: Vec<(u64, Cid, PinOptions)>,
    /// The [ids](crate::mark_id) of the public marks that the list's entries must not bring.
    overruled_marks: Vec<u64>,
    /// The scopes that lines have saved for upper claims that exist here too.
    upper_scopes: Vec<(Cid, UpperScope)>,
    /// The CIDs that could not be searched for private files, and those whose lines say so.
    unchecked: Vec<Cid>,
    saved_unchecked: Vec<Cid>,
    /// Whether any pin in the batch has an expiry.
    expires: bool,
    summary: ImportSummary,
}

/// A batch whose commit is under way.
struct PendingBatch {
    last: u64,
    cids: HashSet<Cid>,
    task: smol::Task<Result<ImportSummary>>,
}

/// The batches in flight, in line order, and the totals of the finished ones.
#[derive(Default)]
struct PendingBatches {
    in_flight: VecDeque<PendingBatch>,
    total: ImportSummary,
    /// Everything up to this line is done.
    upto: u64,
    failed: Option<Error>,
}

impl PendingBatches {
    /// Waits until at most `left` batches are under way.
    async fn drain_to(&mut self, left: usize) -> Result<()> {
        while self.in_flight.len() > left {
            let Some(pending_batch) = self.in_flight.pop_front() else { break };
            match pending_batch.task.await {
                Ok(done) => {
                    self.total.add(done);
                    if self.failed.is_none() {
                        self.upto = pending_batch.last;
                    }
                }
                Err(error) => drop(self.failed.get_or_insert(error)),
            }
        }
        self.failed.clone().map_or(Ok(()), Err)
    }

    fn have(&self, checked: &CheckedBatch) -> bool {
        checked.cids().any(|cid| self.in_flight.iter().any(|pending_batch| pending_batch.cids.contains(cid)))
    }
}

impl FileService {
    /// Pins everything in the list; see the module documentation. `options` apply to bare CIDs and to the
    /// fields that a JSON pin leaves unset.
    ///
    /// # Errors
    /// The cause of an early end, with the last completed line.
    pub async fn import<S>(
        self: &Arc<Self>,
        by: Principal,
        lines: S,
        options: PinOptions,
    ) -> Result<ImportSummary>
    where
        S: Stream<Item = Result<ListEntry>> + Unpin,
    {
        self.import_as(self.view(by), lines, options).await
    }

    /// The same for an export whose tree will follow, and end the restore `id`.
    pub async fn import_with_claims<S>(
        self: &Arc<Self>,
        (by, id): (Principal, RestoreId),
        lines: S,
        options: PinOptions,
    ) -> Result<ImportSummary>
    where
        S: Stream<Item = Result<ListEntry>> + Unpin,
    {
        by.check_admin("pin")?;
        let files = self.view(by).importing(id)?;
        self.run_import(Importer { files, options, restore: Some(id) }, lines).await
    }

    pub async fn import_as<S>(
        self: &Arc<Self>,
        files: Files,
        lines: S,
        options: PinOptions,
    ) -> Result<ImportSummary>
    where
        S: Stream<Item = Result<ListEntry>> + Unpin,
    {
        self.run_import(Importer { files, options, restore: None }, lines).await
    }

    async fn run_import<S>(self: &Arc<Self>, importer: Importer, lines: S) -> Result<ImportSummary>
    where
        S: Stream<Item = Result<ListEntry>> + Unpin,
    {
        let Importer { files, options, .. } = &importer;
        files.principal.check_admin("pin")?;
        self.local.check_writable()?;
        let (fewest, _) = self.check_list_options(options)?;
        self.local.check_clock(options.expire_at).await?;
        self.metrics.until_settled(fewest).await;
        // Lines whose pins exist are skipped, so the state must include every acknowledged unpin.
        self.local.catch_up().await?;
        let mut pending = PendingBatches::default();
        let importer = Arc::new(importer);
        let ended = self.take_all(lines, importer.clone(), &mut pending).await;
        let drained = pending.drain_to(0).await;
        let PendingBatches { total, upto, .. } = pending;
        if importer.options.is_public() && total.added + total.changed > 0 {
            let action =
                format!("pinned a list as public ({} added, {} changed)", total.added, total.changed);
            Box::pin(importer.files.audit(&action)).await;
        }
        let first = total.errors.first().map(|r| format!("line {}: {}", r.line, r.error)).unwrap_or_default();
        match ended.and(drained) {
            Ok(()) if total.refused > 0 && total.refused == total.lines => {
                let fault = if total.malformed < total.lines { "could be pinned" } else { "is a pin" };
                Err(Error::invalid(format!("none of {} lines {fault}; {first}", total.lines)))
            }
            Ok(()) => Ok(total),
            Err(error) => {
                let detail = if first.is_empty() { first } else { format!("; first refused: {first}") };
                Err(Error::new(error.kind(), format!("{}; {}{detail}", error.message(), total.so_far(upto))))
            }
        }
    }

    /// Rejects options that do not apply to a list. Returns the minimum and maximum number of copies.
    fn check_list_options(&self, options: &PinOptions) -> Result<(i32, i32)> {
        if options.pin_update.is_some() {
            return Err(Error::invalid("pin-update works for a single pin, not for a list"));
        }
        self.pins.factors(options)
    }

    async fn take_all<S>(
        self: &Arc<Self>,
        entries: S,
        importer: Arc<Importer>,
        pending: &mut PendingBatches,
    ) -> Result<()>
    where
        S: Stream<Item = Result<ListEntry>> + Unpin,
    {
        let mut reader = ResolvedBatches::new(entries, &importer.files, importer.options.is_public());
        let mut refused = 0;
        let mut lines = 0;
        let mut clocks = false;
        while let Some(batch) = reader.next().await? {
            let (last, batch) = (reader.returned_up_to(), Arc::new(batch));
            let mut checked = self.check_lines(batch.clone(), importer.clone()).await?;
            if pending.have(&checked) {
                // A batch in flight changes one of these CIDs: wait for it, then check again.
                pending.drain_to(0).await?;
                checked = self.check_lines(batch, importer.clone()).await?;
            }
            if checked.expires && !clocks {
                self.local.check_clock(Some(Timestamp::now())).await?;
                clocks = true;
            }
            if importer.options.deadline.is_some() {
                let cids = Vec::from_iter(checked.cids().copied());
                Timers(&self.local).start_for_pins(&cids, &importer.options).await?;
            }
            importer.ask_for_checks(&mut checked).await?;
            refused += checked.summary.refused;
            lines += checked.summary.lines;
            let cids = checked.cids().copied().collect();
            let service = self.clone();
            let files = importer.files.clone();
            let task = runtime::spawn(async move { service.commit_batch(checked, files).await });
            pending.in_flight.push_back(PendingBatch { last, cids, task });
            let invalid = refused - reader.unavailable;
            if invalid >= MAX_REFUSED && invalid > lines / 2 {
                return Err(Error::invalid(format!(
                    "{refused} of {lines} lines were rejected: this is not a list of pins with one CID or one JSON \
                     pin per line"
                )));
            }
            pending.drain_to(IN_FLIGHT - 1).await?;
        }
        Ok(())
    }

    /// Reads, completes and allocates a batch, off the executor.
    async fn check_lines(
        self: &Arc<Self>,
        batch: Arc<Vec<ListEntry>>,
        importer: Arc<Importer>,
    ) -> Result<CheckedBatch> {
        let service = self.clone();
        let (judge, lines) = (importer.clone(), batch.clone());
        let mut checked = runtime::unblock(move || service.check_now(&lines, &importer)).await?;
        judge.check_links(&mut checked).await?;
        checked.note_saved_checks(&batch);
        Ok(checked)
    }

    fn check_now(&self, batch: &[ListEntry], importer: &Importer) -> Result<CheckedBatch> {
        let Importer { files, options, .. } = importer;
        let members = self.local.holder_ids();
        let candidates = self.metrics.candidate_set();
        let keeps = options.keep != KeptOptions::default();
        // For content that is kept here, too few boards are no reason to refuse a line, unless the options ask for that minimum.
        let accepts_fewer = options.accepts_fewer || options.keep.replication_min;
        let for_kept_content = PinOptions { accepts_fewer, ..options.clone() };
        let now = Timestamp::now();
        let mut checked = CheckedBatch { ready: Vec::with_capacity(batch.len()), ..CheckedBatch::default() };
        // The pins from earlier lines of this batch, as indexes into `ready`.
        let mut drafted: HashMap<Cid, usize> = HashMap::with_capacity(batch.len());
        for entry in batch {
            let line = entry.line();
            let (mut is_for_files, mut has_requests, mut upper) = (false, false, None);
            let mut wanted = match entry {
                ListEntry::Object { key, bytes, .. } => {
                    let json = transfer::read_object(key.clone(), bytes);
                    // Objects that are not pins in their own right are skipped like comments.
                    let Some(json) = json.map_err(|e| e.context("not a pin")).transpose() else {
                        continue;
                    };
                    has_requests = json.as_ref().is_ok_and(|json| !json.requests.is_empty());
                    is_for_files = !has_requests && json.as_ref().is_ok_and(|json| json.only_requested);
                    upper =
                        json.as_ref().ok().and_then(|json| UpperClaim::in_metadata(json.metadata.as_ref()?));
                    json.and_then(|json| self.whole(&json, options, &members))
                }
                ListEntry::Pin { pin, .. } => self.listed(pin, options),
                ListEntry::Note { text, .. } => {
                    checked.summary.notes.push(LineNote { line, text: text.clone() });
                    continue;
                }
                ListEntry::Bad { why, .. } => Err(Error::invalid(why.clone())),
            };
            checked.summary.lines += 1;
            checked.summary.malformed += u64::from(wanted.is_err());
            if let Some((pin, saved)) = wanted.as_ref().ok().zip(upper) {
                if let Some(widest) = files.widest_scope(&pin.cid)? {
                    let narrows = widest < saved.scope;
                    if narrows {
                        let text = format!(
                            "the upper pin of {} is now hidden or unshared, as it was saved",
                            pin.cid
                        );
                        checked.summary.notes.push(LineNote { line, text });
                        checked.upper_scopes.push((pin.cid, saved.scope));
                    }
                    if pin.upper_pin().is_some() {
                        checked.summary.changed += u64::from(narrows);
                        checked.summary.unchanged += u64::from(!narrows);
                        continue;
                    }
                }
            }
            let claimant = importer.claimant(entry);
            if let Some(pin) = wanted.as_mut().ok().filter(|_| claimant.is_some()) {
                is_for_files |= importer.drop_expired_options(pin) && !has_requests;
                checked.overruled_marks.extend(importer.overruled_mark(entry, &pin.cid)?);
            }
            if let Some(restore) = claimant.filter(|_| is_for_files) {
                match wanted.and_then(|pin| importer.claiming(restore, (entry, pin), &candidates)) {
                    Ok(Some(ready)) => checked.ready.push(ready),
                    Ok(None) => checked.summary.unchanged += 1,
                    Err(error) => checked.summary.refuse(line, &error),
                }
                continue;
            }
            let mut pin = match wanted.and_then(|pin| importer.check_rights(entry, pin)) {
                Ok(pin) => pin,
                Err(error) => {
                    checked.summary.refuse(line, &error);
                    continue;
                }
            };
            let earlier = drafted.get(&pin.cid).map(|at| checked.ready[*at].pin.clone());
            // An upper pin is no plain pin for a later line to keep, but it does serve that line's entries.
            let wants_own_pin = pin.upper_pin().is_none() && !is_for_files;
            let existing = match earlier.filter(|earlier| earlier.upper_pin().is_none() || !wants_own_pin) {
                Some(earlier) => Some(earlier),
                // A read error is not this line's fault, so it ends the import.
                None => match self.local.find_plain(&pin.cid)? {
                    // Its claim can end before any entry has come.
                    Some(old) if is_for_files && files.tree.is_only_restored(&old)? => {
                        pin.allocations = old.allocations;
                        None
                    }
                    found => found,
                },
            };
            let cid = pin.cid;
            let new = existing.is_none();
            // The line only provides the pin for the file entries that follow it. Those make a direct pin recursive,
            // but lack the line's private mark.
            let serves_entries = |old: &Pin| old.mode == PinMode::Recursive || pin.private_mark().is_none();
            if is_for_files && existing.as_ref().is_some_and(serves_entries) {
                checked.summary.unchanged += 1;
                continue;
            }
            if is_for_files {
                pin.timestamp = interim_time(pin.timestamp.secs);
            }
            let is_withheld = new
                && !pin.is_unshared_upper_pin()
                && importer.needs_private_mark(entry, &cid, is_for_files)?;
            if is_withheld {
                pin.set_mark(Some(false));
            }
            // The line of an upper pin changes no other claim.
            if let Some(old) = existing.as_ref().filter(|_| pin.upper_pin().is_some()) {
                let refusal = check_depth(Some(old), &pin).err();
                if let Some(refusal) = refusal.filter(|_| pin.upper_pin() == Some(UpperScope::Hidden)) {
                    checked.summary.refuse(line, &refusal);
                    continue;
                }
                pin.allocations.clone_from(&old.allocations);
                checked.ready.push(ReadyPin { line, pin, new, claim: None, is_withheld });
                continue;
            }
            let listed = match &existing {
                Some(old) if importer.is_for_added_entries((entry, &pin), old)? => Some(old),
                _ => None,
            };
            if let Some(old) = existing.as_ref().filter(|_| options.is_public() || keeps && listed.is_none())
            {
                if let Some(refusal) = direct_pins::refusal(&files.tree, old, &pin, options.is_public())? {
                    checked.summary.refuse(line, &refusal);
                    continue;
                }
            }
            if let Some(old) = listed {
                if options.is_from_service && live_mark(&files.tree, old)?.or(pin.mark()) == Some(false) {
                    checked.summary.unchanged += 1;
                } else if !keeps {
                    checked.repins.push((line, cid, PinOptions::of(pin)));
                } else if overrides::apply(old, &pin, options) != *old || !files.keeps_for_good(old) {
                    checked.repins.push((line, cid, options.clone()));
                } else {
                    checked.summary.unchanged += 1;
                }
                continue;
            }
            let mut allocating = options;
            if let Some(old) = existing.as_ref().filter(|old| keeps && !old.is_over(now)) {
                allocating = &for_kept_content;
                let mut kept = keep_existing(old, &pin);
                if old.only_requested && matches!(entry, ListEntry::Object { .. }) {
                    overrides::describe_new_pin(&mut kept, &pin);
                }
                // These lists are of what was kept elsewhere, which must not end sooner here.
                if options.spares_entries && !kept.expire_at.is_zero() {
                    kept.expire_at = kept.expire_at.max(pin.expire_at);
                }
                // Upgrade a direct pin if the line asks for a recursive one. A bare CID does not specify a
                // mode.
                let has_mode = !matches!(entry, ListEntry::Pin { pin, .. } if pin.direct.is_none());
                if (old.mode, pin.mode) == (PinMode::Direct, PinMode::Recursive)
                    && (has_mode || !options.keep.mode || old.is_only_filed())
                {
                    kept.mode = PinMode::Recursive;
                    kept.set_mark(direct_pins::mark_when_deepened(old, &pin));
                    if !pin.origins.is_empty() {
                        kept.origins.clone_from(&pin.origins);
                    }
                }
                pin = overrides::apply(&kept, &pin, options);
                if pin == *old {
                    checked.summary.unchanged += 1;
                    continue;
                }
                let has_new_expiry = !pin.expire_at.is_zero() && pin.expire_at != old.expire_at;
                if pin == kept && pin.factors() == old.factors() && !has_new_expiry {
                    drafted.insert(cid, checked.ready.len());
                    checked.ready.push(ReadyPin { line, pin, new, claim: None, is_withheld });
                    continue;
                }
            }
            let factors = allocator::check_factors(pin.replication_min, pin.replication_max);
            if let Err(error) = factors.and_then(|()| pin.check()).and_then(|()| check_expiry(&pin)) {
                checked.summary.refuse(line, &error);
                continue;
            }
            checked.expires |= !pin.expire_at.is_zero();
            let ready = ReadyPin { line, pin, new, claim: None, is_withheld };
            // An earlier line of this batch will change this pin, and its holders are not known yet.
            let open = checked.shrinking.iter().any(|shrinking| shrinking.ready.pin.cid == cid);
            match settle(ready, existing, open, allocating, &candidates) {
                Ok(PinDecision::Unchanged) => checked.summary.unchanged += 1,
                Ok(PinDecision::Ready(ready)) => {
                    drafted.insert(cid, checked.ready.len());
                    checked.ready.push(*ready);
                }
                Ok(PinDecision::Asks(shrinking)) => checked.shrinking.push(*shrinking),
                Err(error) => checked.summary.refuse(line, &error),
            }
        }
        Ok(checked)
    }

    /// Builds the unallocated pin for a line. The line's values override the options.
    fn listed(&self, listed: &ListedPin, options: &PinOptions) -> Result<Pin> {
        let cid = listed.what.root_cid().ok_or_else(|| Error::internal("a path was not looked up"))?;
        let mut pin = self.pins.described(cid, options)?;
        if let Some(name) = &listed.name {
            pin.name.clone_from(name);
        }
        if let Some(direct) = listed.direct {
            pin.mode = if direct { PinMode::Direct } else { PinMode::Recursive };
        }
        pin.expire_at = listed.expire_at.unwrap_or(pin.expire_at);
        let given = PinOptions {
            replication_min: or(listed.replication_min.unwrap_or(0), options.replication_min),
            replication_max: or(listed.replication_max.unwrap_or(0), options.replication_max),
            ..PinOptions::default()
        };
        (pin.replication_min, pin.replication_max) = self.pins.factors(&given)?;
        pin.check()?;
        Ok(pin)
    }

    /// Builds a pin from its JSON form, keeping the holders that it names. Unset fields come from the
    /// options.
    fn whole(&self, json: &PinJson, options: &PinOptions, members: &[PeerId]) -> Result<Pin> {
        let mut pin = Pin::from_json(json)?;
        must_be_content(&pin.cid)?;
        if let Some(older) = pin.requests.last().filter(|_| pin.is_older_version()) {
            // The plain name now belongs to a newer version.
            pin.name = format!("{} (until {})", older.name, older.replaced.plain());
        }
        let has_expiry = !pin.only_requested && !pin.expire_at.is_zero();
        if has_expiry && !pin.requests.is_empty() && self.must_keep_requests(&pin)? {
            overrides::stand_for_requests(&mut pin, options);
        }
        // The pin also stands for the line's other claims, so it has to outlast an upper one.
        if json.only_requested {
            pin.set_upper_claim(None);
        } else if !pin.requests.is_empty() {
            let beside =
                |claim: UpperClaim| UpperClaim { copies: claim.copies.or(Some(pin.factors())), ..claim };
            pin.set_upper_claim(pin.upper_claim().map(beside));
        }
        // An imported pin is a plain pin. Pinning-service requests are not imported.
        (pin.requests, pin.only_requested) = (Vec::new(), false);
        if pin.kind != PinType::Data {
            return Err(Error::invalid(here(
                "it is part of sharded content; use `pinfold state import`, which takes all parts together",
            )));
        }
        if pin.timestamp.is_zero() {
            pin.timestamp = Timestamp::now();
        }
        let given = PinOptions {
            replication_min: or(pin.replication_min, options.replication_min),
            replication_max: or(pin.replication_max, options.replication_max),
            ..PinOptions::default()
        };
        (pin.replication_min, pin.replication_max) = self.pins.factors(&given)?;
        if pin.name.is_empty() {
            pin.name.clone_from(&options.name);
        }
        if pin.expire_at.is_zero() {
            pin.expire_at = options.expire_at.unwrap_or(Timestamp::ZERO);
        }
        for (key, value) in &options.metadata {
            pin.metadata.entry(key.clone()).or_insert_with(|| value.clone());
        }
        // Drop non-members and witnesses, but keep the other holders so that an export round-trips.
        pin.allocations.retain(|peer| members.contains(peer));
        if pin.is_everywhere() {
            pin.allocations.clear();
        }
        pin.check()?;
        Ok(pin)
    }

    /// Whether a line's plain pin has to outlast its expiry, for requests that the cluster lacks. A public pin here must not.
    fn must_keep_requests(&self, saved: &Pin) -> Result<bool> {
        let Some(known) = self.local.find(&saved.cid)? else { return Ok(true) };
        let is_known = |request: &PinRequest| known.requests.iter().any(|known| known.id == request.id);
        Ok((known.only_requested || known.mark() != Some(true)) && !saved.requests.iter().all(is_known))
    }

    /// Commits a checked batch. If it conflicts with a concurrent change, its pins are retried one by one.
    async fn commit_batch(&self, checked: CheckedBatch, files: Files) -> Result<ImportSummary> {
        let CheckedBatch { mut ready, shrinking, repins, overruled_marks, upper_scopes, mut summary, .. } =
            checked;
        for (cid, scope) in upper_scopes {
            files.narrow_upper_claim(cid, scope).await?;
        }
        Box::pin(files.settle_sharing(overruled_marks)).await?;
        file_pins::commit_claims(&files, &mut ready, &mut summary).await?;
        for (line, cid, options) in repins {
            match Box::pin(files.pin(cid, options)).await {
                Ok(_) => summary.changed += 1,
                Err(error) if error.kind().is_deterministic() => summary.refuse(line, &error),
                Err(error) => return Err(error),
            }
        }
        let candidates = self.metrics.candidate_set();
        for ShrinkingPin { ready: mut one, existing } in shrinking {
            let current = self.placement.holders_to_keep(&existing, one.pin.replication_max).await;
            match allocated(&mut one.pin, &current, &PinOptions::default(), &candidates) {
                Ok(()) => ready.push(one),
                Err(error) => summary.refuse(one.line, &error),
            }
        }
        // If two lines have the same CID, the later one wins.
        ready.shared_sort_by_key(|ready| ready.line);
        let is_fault_of_line = |error: &Error| matches!(error.kind(), Kind::Conflict | Kind::Invalid);
        let mut rest = ready.as_slice();
        while !rest.is_empty() {
            let (now, later) = rest.split_at(fitting(rest));
            rest = later;
            let pins: Vec<Pin> = now.iter().map(|ready| ready.pin.clone()).collect();
            let change =
                if self.local.has_claims() { PinChange::Claim(pins) } else { PinChange::PutMany(pins) };
            match self.local.consensus.propose(Command::Pin(change)).await {
                Ok(_) => now.iter().for_each(|ready| summary.count(ready)),
                Err(error) if is_fault_of_line(&error) => {
                    for ready in now {
                        match self.pins.commit(ready.pin.clone()).await {
                            Ok(_) => summary.count(ready),
                            Err(error) if is_fault_of_line(&error) => summary.refuse(ready.line, &error),
                            Err(error) => return Err(error),
                        }
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(summary)
    }
}

impl ImportSummary {
    fn count(&mut self, ready: &ReadyPin) {
        if ready.is_withheld {
            let cid = ready.pin.cid;
            let text =
                format!("{cid} gets a private mark, because it has files that were private or removed");
            self.notes.push(LineNote { line: ready.line, text });
        }
        if ready.new {
            self.added += 1
        } else {
            self.changed += 1
        }
    }
}

impl CheckedBatch {
    fn cids(&self) -> impl Iterator<Item = &Cid> {
        self.pins().map(|ready| &ready.pin.cid).chain(self.repins.iter().map(|(_, cid, _)| cid))
    }
}

/// Keeps an existing pin, but clears its expiry if the list gives none, and names it if it has no name.
fn keep_existing(old: &Pin, wanted: &Pin) -> Pin {
    let expire_at = if wanted.expire_at.is_zero() { Timestamp::ZERO } else { old.expire_at };
    let name = if old.name.is_empty() { &wanted.name } else { &old.name };
    // With the time of the files' pin, a new plain pin would pass for one that an import has made for them.
    let timestamp = if old.only_requested { Timestamp::now() } else { old.timestamp };
    let mut kept = Pin { name: name.clone(), expire_at, timestamp, only_requested: false, ..old.clone() };
    kept.metadata.remove(PROVISIONAL_KEY);
    kept
}

enum PinDecision {
    Unchanged,
    Ready(Box<ReadyPin>),
    Asks(Box<ShrinkingPin>),
}

/// Compares a pin with the existing one, and allocates it.
fn settle(
    mut ready: ReadyPin,
    existing: Option<Pin>,
    open: bool,
    options: &PinOptions,
    candidates: &CandidateSet,
) -> Result<PinDecision> {
    let pin = &mut ready.pin;
    let Some(existing) = existing else {
        let named = std::mem::take(&mut pin.allocations);
        allocated(pin, &named, options, candidates)?;
        return Ok(PinDecision::Ready(Box::new(ready)));
    };
    if existing.is_recursive_for_good() && pin.mode == PinMode::Direct {
        return Err(Error::conflict(
            "cannot repin a CID which is already pinned in recursive mode (new pin is pinned as direct). Unpin it first.",
        ));
    }
    let most = usize::try_from(pin.replication_max).unwrap_or(usize::MAX);
    let shrinks = existing.is_everywhere() != pin.is_everywhere() || existing.allocations.len() > most;
    if (shrinks || open) && !pin.is_everywhere() {
        return Ok(PinDecision::Asks(Box::new(ShrinkingPin { ready, existing })));
    }
    let named = std::mem::take(&mut pin.allocations);
    let current = if named.is_empty() { existing.allocations.clone() } else { named };
    allocated(pin, &current, options, candidates)?;
    let requests = existing.requests.clone();
    let mut stored = Pin { timestamp: existing.timestamp, requests, ..pin.clone() }.as_stored();
    stored.keep_mark(existing.mark());
    let same = !open && stored == existing;
    Ok(if same { PinDecision::Unchanged } else { PinDecision::Ready(Box::new(ready)) })
}

/// Gives a pin its holders.
fn allocated(
    pin: &mut Pin,
    current: &[PeerId],
    options: &PinOptions,
    candidates: &CandidateSet,
) -> Result<()> {
    let preferred = &options.user_allocations;
    let named = i32::try_from(current.len()).ok().filter(|named| options.accepts_fewer && *named > 0);
    let min = pin.replication_min.min(named.unwrap_or(i32::MAX));
    let max = pin.replication_max;
    pin.allocations = allocator::allocate(&AllocationRequest { min, max, current, preferred, candidates })?;
    Ok(())
}

/// How many of the `ready` pins fit in one command.
fn fitting(ready: &[ReadyPin]) -> usize {
    let mut bytes = 0;
    let mut count = 0;
    for one in ready.iter().take(Command::MAX_BATCH) {
        bytes += one.pin.encode().len() + HOLDER_BYTES;
        if count > 0 && bytes > Command::MAX_BYTES / 2 {
            break;
        }
        count += 1;
    }
    count
}

fn or(own: i32, default: i32) -> i32 {
    if own == 0 {
        default
    } else {
        own
    }
}

struct Batches<S> {
    entries: S,
    /// An entry that did not fit the last batch.
    carried: Option<ListEntry>,
    /// The read error to return after the last batch.
    failed: Option<Error>,
    done: bool,
}

impl<S: Stream<Item = Result<ListEntry>> + Unpin> Batches<S> {
    fn of(entries: S) -> Batches<S> {
        Batches { entries, carried: None, failed: None, done: false }
    }

    /// The next batch; `None` at the end.
    async fn next(&mut self) -> Result<Option<Vec<ListEntry>>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        if let Some(entry) = self.carried.take() {
            bytes += weight(&entry);
            batch.push(entry);
        }
        while !self.done && batch.len() < Command::MAX_BATCH {
            let next = if batch.is_empty() {
                self.entries.next().await
            } else {
                let linger = async {
                    runtime::sleep(LINGER).await;
                    None
                };
                let entry = async { Some(self.entries.next().await) };
                match smol::future::or(entry, linger).await {
                    Some(next) => next,
                    None => break,
                }
            };
            match next {
                None => self.done = true,
                Some(Err(error)) => {
                    self.done = true;
                    self.failed = Some(error);
                }
                Some(Ok(entry)) if !batch.is_empty() && bytes + weight(&entry) > BATCH_BYTES => {
                    self.carried = Some(entry);
                    break;
                }
                Some(Ok(entry)) => {
                    bytes += weight(&entry);
                    batch.push(entry);
                }
            }
        }
        if !batch.is_empty() {
            return Ok(Some(batch));
        }
        self.failed.take().map_or(Ok(None), Err)
    }
}

/// Bytes that an entry takes in a batch.
fn weight(entry: &ListEntry) -> usize {
    match entry {
        ListEntry::Object { bytes, .. } => bytes.len(),
        ListEntry::Pin { pin, .. } => HOLDER_BYTES + pin.name.as_ref().map_or(0, String::len),
        ListEntry::Note { .. } | ListEntry::Bad { .. } => 0,
    }
}

#[cfg(test)]
mod tests;
