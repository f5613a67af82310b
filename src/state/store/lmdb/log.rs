//! The log environment: every append is one durable commit.
//!
//! Entries are keyed by index (big-endian u64). A second table holds the hard state, truncation mark, format
//! and incarnation. Their in-memory copies are updated only after a commit, except for truncation, which is
//! lazy: it moves the mark in memory, and later appends persist it and delete a bounded number of old entries
//! each. So truncation needs no flush of its own and never makes an append slow. A power cut may undo a
//! truncation, but the entries are still valid.
//!
//! After a disk error the log refuses further use, because its contents are unknown until it is reopened.

#[cfg(feature = "testing")]
#[path = "../../../../tests/fuzz/targets/log_entries.rs"]
pub mod fuzz;

use super::env::Environment;
use super::terms::TermIndex;
use super::{check_format, check_keys, StoreOptions};
use crate::store::record::{self, Blob};
use crate::store::{Applied, RaftId};
use crate::store::{Incarnation, LogBatch, LogStore};
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::meter;
use pinfold_base::planted::{self, Bug};
use raft::eraftpb::{Entry, EntryType, HardState};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// Entries kept in memory: Raft reads what it has just written.
const CACHED_ENTRIES: usize = 1_024;
/// Bytes of entries kept in memory.
const CACHED_BYTES: usize = 4 << 20;
/// Old entries that one append deletes at most.
const DELETE_SLICE: usize = 2_000;
/// Bytes counted per entry, in addition to its data and context.
const ENTRY_OVERHEAD: u64 = 24;
/// Format of entries and marks up to pinfold 0.2.
const RECORD: u8 = 1;
/// The same format with a trailing checksum, so that a corrupted entry is never replicated or applied.
const SUMMED: u8 = 2;

pub(super) const TABLES: [&str; 2] = ["entries", "meta"];
pub(super) const ENTRIES: usize = 0;
pub(super) const META: usize = 1;
pub(super) const HARD_STATE_KEY: &[u8] = b"hard_state";
pub(super) const MARK_KEY: &[u8] = b"mark";
pub(super) const INCARNATION_KEY: &[u8] = b"incarnation";

#[derive(Serialize, Deserialize)]
struct EntryV1<'a> {
    kind: u8,
    term: u64,
    index: u64,
    #[serde(borrow)]
    data: Blob<'a>,
    context: Blob<'a>,
}

#[derive(Serialize, Deserialize)]
struct HardStateV1 {
    term: u64,
    vote: u64,
    commit: u64,
}

#[derive(Serialize, Deserialize)]
struct IncarnationV1 {
    raft_id: RaftId,
    cluster_id: u64,
}

const KINDS: [EntryType; 3] =
    [EntryType::EntryNormal, EntryType::EntryConfChange, EntryType::EntryConfChangeV2];

fn encode_entry(entry: &Entry) -> Vec<u8> {
    let kind = KINDS.iter().position(|k| *k == entry.entry_type).unwrap_or(0) as u8;
    let v1 = EntryV1 {
        kind,
        term: entry.term,
        index: entry.index,
        data: Blob::borrowed(&entry.data),
        context: Blob::borrowed(&entry.context),
    };
    record::encode_summed(SUMMED, b"", &v1)
}

pub(super) fn decode_entry(index: u64, bytes: &[u8]) -> Result<Entry> {
    let what = || format!("log entry {index}");
    let v1: EntryV1<'_> = record::decode_summed(RECORD, SUMMED, b"", bytes)
        .map_err(|f| f.into_error(&what(), Kind::Corrupt))?;
    let kind = KINDS.get(usize::from(v1.kind)).copied();
    let Some(entry_type) = kind.filter(|_| v1.index == index) else {
        return Err(Error::corrupt(format!("{} is damaged: it says index {}", what(), v1.index)));
    };
    let mut entry = Entry { entry_type, term: v1.term, index, ..Entry::default() };
    entry.data = v1.data.0.into_owned().into();
    entry.context = v1.context.0.into_owned().into();
    Ok(entry)
}

fn weight(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len()) as u64 + ENTRY_OVERHEAD
}

pub(super) fn decode_hard_state(bytes: &[u8]) -> Result<HardState> {
    let v1: HardStateV1 = record::decode_summed(RECORD, SUMMED, b"", bytes)
        .map_err(|f| f.into_error("Raft's hard state", Kind::Corrupt))?;
    Ok(HardState { term: v1.term, vote: v1.vote, commit: v1.commit, ..HardState::default() })
}

pub(super) fn decode_incarnation(bytes: &[u8]) -> Result<Incarnation> {
    let v1: IncarnationV1 = record::decode_summed(RECORD, SUMMED, b"", bytes)
        .map_err(|f| f.into_error("this peer's Raft id", Kind::Corrupt))?;
    Ok(Incarnation { raft_id: v1.raft_id, cluster_id: v1.cluster_id })
}

pub(super) fn decode_mark(bytes: &[u8]) -> Result<Applied> {
    record::decode_summed(RECORD, SUMMED, b"", bytes)
        .map_err(|f| f.into_error("the log's truncation mark", Kind::Corrupt))
}

pub struct LmdbLog {
    dir: PathBuf,
    env: Environment<2>,
    incarnation: Incarnation,
    hard_state: HardState,
    /// Index and term of the last truncated entry.
    mark: Applied,
    /// Whether the mark on disk is stale, or truncated entries remain to be deleted.
    mark_moved: bool,
    last: u64,
    terms: TermIndex,
    /// The newest entries, without a gap.
    recent: VecDeque<Entry>,
    recent_bytes: usize,
    failed: Option<Error>,
}

impl LmdbLog {
    pub(super) fn open(dir: &Path, options: &StoreOptions) -> Result<Self> {
        let env = Environment::open(dir, TABLES, options)?;
        check_format(&env, META, "log", dir)?;
        check_keys(&env, (META, &[HARD_STATE_KEY, MARK_KEY, INCARNATION_KEY]), "log", dir)?;
        let read = |key: &[u8]| env.read(|tables, txn| Ok(tables[META].get(txn, key)?.map(<[u8]>::to_vec)));
        let incarnation = match read(INCARNATION_KEY)? {
            Some(bytes) => decode_incarnation(&bytes)?,
            None => {
                let new = Incarnation { raft_id: random_id()?, cluster_id: 0 };
                put_incarnation(&env, new)?;
                new
            }
        };
        let hard_state = match read(HARD_STATE_KEY)? {
            Some(bytes) => decode_hard_state(&bytes)?,
            None => HardState::default(),
        };
        let mark = match read(MARK_KEY)? {
            Some(bytes) => decode_mark(&bytes)?,
            None => Applied::default(),
        };
        let (first, last, count) = env.read(|tables, txn| {
            let index = |row: Option<(&[u8], &[u8])>| row.map(|(key, _)| key.to_vec());
            let entries = tables[ENTRIES];
            Ok((index(entries.first(txn)?), index(entries.last(txn)?), entries.len(txn)?))
        })?;
        let (first, last) =
            (first.map(|k| index_of(&k)).transpose()?, last.map(|k| index_of(&k)).transpose()?);
        if let (Some(first), Some(last)) = (first, last) {
            if last - first + 1 != count || first > mark.index + 1 {
                return Err(Error::corrupt(format!(
                    "the log in {} has a gap: {count} entries from {first} to {last}, truncated up to {}; \
                     empty this peer's data folder and let it join again",
                    dir.display(),
                    mark.index
                )));
            }
        }
        let last = last.unwrap_or(0).max(mark.index);
        let terms = TermIndex::learn(mark, last, hard_state.term, &mut |index| {
            let key = index.to_be_bytes();
            let entry = env.read(|tables, txn| {
                Ok(tables[ENTRIES].get(txn, &key)?.map(|value| decode_entry(index, value)))
            })?;
            match entry {
                Some(Err(error)) if error.kind() != Kind::Corrupt => Err(error),
                entry => Ok(entry.and_then(Result::ok).map(|entry| entry.term)),
            }
        })?;
        Ok(LmdbLog {
            dir: dir.to_path_buf(),
            env,
            incarnation,
            hard_state,
            mark,
            mark_moved: first.is_some_and(|first| first <= mark.index),
            last,
            terms,
            recent: VecDeque::new(),
            recent_bytes: 0,
            failed: None,
        })
    }

    fn usable(&self) -> Result<()> {
        match &self.failed {
            Some(error) => Err(error.clone().context("the log stopped after an error")),
            None => Ok(()),
        }
    }

    /// Refuses a batch whose entries would leave a gap or overlap the truncated part of the log.
    fn check(&self, batch: &LogBatch) -> Result<()> {
        let (mark, last) = match batch.reset_to {
            Some(mark) => (mark.index, mark.index),
            None => (self.mark.index, self.last),
        };
        let Some(first) = batch.entries.first() else { return Ok(()) };
        let fits = first.index > mark && first.index <= last + 1;
        let in_order = batch.entries.windows(2).all(|pair| pair[1].index == pair[0].index + 1);
        if fits && in_order {
            return Ok(());
        }
        Err(Error::internal(format!(
            "entries from {} cannot follow a log that is truncated up to {mark} and ends at {last}",
            first.index
        )))
    }

    fn remember(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            self.recent_bytes += weight(&entry) as usize;
            self.recent.push_back(entry);
        }
        while self.recent.len() > CACHED_ENTRIES || self.recent_bytes > CACHED_BYTES {
            let Some(entry) = self.recent.pop_front() else { break };
            self.recent_bytes -= weight(&entry) as usize;
        }
    }

    /// Forgets cached entries from `index` on.
    fn forget_from(&mut self, index: u64) {
        while self.recent.back().is_some_and(|entry| entry.index >= index) {
            if let Some(entry) = self.recent.pop_back() {
                self.recent_bytes -= weight(&entry) as usize;
            }
        }
    }

    fn damaged(&self, what: &str) -> Error {
        let dir = self.dir.display();
        Error::corrupt(here(format!(
            "the log in {dir} is damaged: {what}; `pinfold state check` says what to do"
        )))
    }

    fn cached(&self, index: u64) -> Option<&Entry> {
        let first = self.recent.front()?.index;
        self.recent.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    fn commit(&mut self, batch: &LogBatch, mark: Applied) -> Result<bool> {
        let (move_mark, last) = (self.mark_moved || batch.reset_to.is_some(), self.last);
        let records: Vec<_> =
            batch.entries.iter().map(|e| (e.index.to_be_bytes(), encode_entry(e))).collect();
        self.env.write(|tables, txn| {
            let (entries, meta) = (tables[ENTRIES], tables[META]);
            let mut left_over = false;
            if batch.reset_to.is_some() && !planted::is(Bug::LogKeptBehindSnapshot) {
                entries.clear(txn)?;
            } else if move_mark {
                left_over = delete_slice(&entries, txn, mark.index)?;
            }
            if move_mark {
                meta.put(txn, MARK_KEY, &record::encode_summed(SUMMED, b"", &mark))?;
            }
            if let Some((first, _)) = records.first() {
                let conflicts = u64::from_be_bytes(*first) <= last && !planted::is(Bug::ConflictingTailStays);
                if batch.reset_to.is_none() && conflicts {
                    let suffix = (Bound::Included(&first[..]), Bound::<&[u8]>::Unbounded);
                    entries.delete_range(txn, &suffix)?;
                }
            }
            for (key, value) in &records {
                entries.put(txn, key, value)?;
            }
            if let Some(hard) = &batch.hard_state {
                let v1 = HardStateV1 { term: hard.term, vote: hard.vote, commit: hard.commit };
                meta.put(txn, HARD_STATE_KEY, &record::encode_summed(SUMMED, b"", &v1))?;
            }
            Ok(left_over)
        })
    }

    #[cfg(test)]
    pub(super) fn fake_free_space(&self, free: u64) {
        self.env.space().fake_free_space(free);
    }
}

/// Deletes at most [`DELETE_SLICE`] entries up to `mark`. Returns whether more remain.
fn delete_slice(entries: &super::Db, txn: &mut heed::RwTxn<'_>, mark: u64) -> heed::Result<bool> {
    let Some((first, _)) = entries.first(txn)? else { return Ok(false) };
    let first = first.try_into().map_or(0, u64::from_be_bytes);
    if first > mark {
        return Ok(false);
    }
    let until = mark.min(first.saturating_add(DELETE_SLICE as u64 - 1));
    let range = (Bound::<&[u8]>::Unbounded, Bound::Included(&until.to_be_bytes()[..]));
    entries.delete_range(txn, &range)?;
    Ok(until < mark)
}

pub(super) fn index_of(key: &[u8]) -> Result<u64> {
    let key = key.try_into().map_err(|_| Error::corrupt("the log has a key that is not an index"))?;
    Ok(u64::from_be_bytes(key))
}

/// A random Raft id; Raft uses 0 for nobody.
fn random_id() -> Result<RaftId> {
    loop {
        let id =
            getrandom::u64().map_err(|e| Error::io(format!("cannot get random bytes for a Raft id: {e}")))?;
        if id != 0 {
            return Ok(id);
        }
    }
}

fn put_incarnation(env: &Environment<2>, incarnation: Incarnation) -> Result<()> {
    let v1 = IncarnationV1 { raft_id: incarnation.raft_id, cluster_id: incarnation.cluster_id };
    env.write(|tables, txn| tables[META].put(txn, INCARNATION_KEY, &record::encode_summed(SUMMED, b"", &v1)))
}

impl LogStore for LmdbLog {
    fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    fn set_cluster_id(&mut self, cluster_id: u64) -> Result<()> {
        self.usable()?;
        let new = Incarnation { cluster_id, ..self.incarnation };
        put_incarnation(&self.env, new)?;
        self.incarnation = new;
        Ok(())
    }

    fn hard_state(&self) -> Result<HardState> {
        Ok(self.hard_state.clone())
    }

    fn first_index(&self) -> u64 {
        self.mark.index + 1
    }

    fn last_index(&self) -> u64 {
        self.last
    }

    fn term(&self, index: u64) -> Result<Option<u64>> {
        if index == self.mark.index {
            return Ok(Some(self.mark.term));
        }
        if index < self.mark.index || index > self.last {
            return Ok(None);
        }
        match self.terms.at(index) {
            Some(term) => Ok(Some(term)),
            None => Err(self.damaged(&format!("the term of entry {index} is unknown"))),
        }
    }

    fn entries(&self, lo: u64, hi: u64, max_bytes: u64) -> Result<Vec<Entry>> {
        self.usable()?;
        if lo <= self.mark.index || hi > self.last + 1 || lo >= hi {
            return Err(Error::internal(format!(
                "log entries {lo}..{hi} were requested, but there are {}..{}",
                self.mark.index + 1,
                self.last + 1
            )));
        }
        let mut found: Vec<Entry> = Vec::new();
        let mut bytes = 0;
        // Adds the entry if it fits within `max_bytes`, and returns whether it did. The first always fits.
        let mut take = |entry: Entry| {
            bytes += weight(&entry);
            let fits = found.is_empty() || bytes <= max_bytes;
            if fits {
                found.push(entry);
            }
            fits
        };
        if self.cached(lo).is_some() {
            let _ = (lo..hi).map_while(|index| self.cached(index)).all(|entry| take(entry.clone()));
            return Ok(found);
        }
        let mut next = lo;
        let read = self.env.read(|tables, txn| {
            let (from, to) = (lo.to_be_bytes(), hi.to_be_bytes());
            let range = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
            for row in tables[ENTRIES].range(txn, &range)? {
                let (key, value) = row?;
                let entry = match index_of(key) {
                    Ok(index) if index == next => decode_entry(index, value),
                    _ => Err(Error::corrupt(format!("log entry {next} is missing"))),
                };
                match entry.map(&mut take) {
                    Ok(true) => next += 1,
                    Ok(false) => break,
                    // Return the intact entries so far. A read that starts at the damaged one gets the error.
                    Err(_) if next > lo => break,
                    Err(error) => return Ok(Err(error)),
                }
            }
            Ok(Ok(()))
        })?;
        match read {
            Err(error) if error.kind() == Kind::Corrupt => Err(self.damaged(error.message())),
            Err(error) => Err(error.context(format!("the log in {}", self.dir.display()))),
            Ok(()) if found.is_empty() => Err(self.damaged(&format!("log entry {lo} is missing"))),
            Ok(()) => Ok(found),
        }
    }

    fn append(&mut self, batch: LogBatch) -> Result<()> {
        self.usable()?;
        if batch.entries.is_empty() && batch.hard_state.is_none() && batch.reset_to.is_none() {
            return Ok(());
        }
        self.check(&batch)?;
        self.env.space().check()?;
        let mark = batch.reset_to.unwrap_or(self.mark);
        let began = Instant::now();
        let left_over = match self.commit(&batch, mark) {
            Ok(left_over) => {
                meter::LOG_FLUSHES.add(began.elapsed());
                left_over
            }
            Err(error) => {
                let error = error.context("appending to the log");
                self.failed = Some(error.clone());
                return Err(error);
            }
        };
        self.mark_moved = left_over;
        if batch.reset_to.is_some() {
            self.mark = mark;
            self.last = mark.index;
            self.terms.reset(mark);
            self.forget_from(0);
        }
        if let Some(hard_state) = batch.hard_state {
            self.hard_state = hard_state;
        }
        if let (Some(first), Some(last)) = (batch.entries.first(), batch.entries.last()) {
            self.last = last.index;
            self.terms.put(&batch.entries);
            self.forget_from(first.index);
            self.remember(batch.entries);
        }
        Ok(())
    }

    fn truncate(&mut self, index: u64) -> Result<()> {
        self.usable()?;
        if index <= self.mark.index {
            return Ok(());
        }
        if index > self.last {
            return Err(Error::internal(format!(
                "the log ends at {} and cannot be truncated up to {index}",
                self.last
            )));
        }
        // The mark needs a term. If this entry's term is lost to damage, truncate at an earlier entry.
        let known = (self.mark.index + 1..=index).rev().find_map(|at| Some((at, self.terms.at(at)?)));
        let Some((index, term)) = known else { return Ok(()) };
        self.mark = Applied { index, term };
        self.mark_moved = true;
        self.terms.forget_below(index);
        while self.recent.front().is_some_and(|entry| entry.index <= index) {
            if let Some(entry) = self.recent.pop_front() {
                self.recent_bytes -= weight(&entry) as usize;
            }
        }
        Ok(())
    }
}
