//! The writer thread: appends queued blocks, flushes once per group, and keeps the index and the accounts
//! consistent.
//!
//! The index is committed lazily: after [`INDEX_BLOCKS`] blocks, [`INDEX_BYTES`] bytes or [`INDEX_AGE`], or
//! after [`IDLE_COMMIT_DELAY`] without requests. The same transaction writes the [pins](super::pin_rows) and
//! the *mark*, the position up to which the index is complete. The segment is always flushed first, so the
//! index never refers to bytes that a power cut could lose.

mod maintenance;
mod returned;

use super::accounts::SegmentUsage;
use super::compact::CopyPolicy;
use super::digest::{DigestedTable, SummedTxn};
use super::free_space::WritePurpose;
use super::index::IndexUpdate;
use super::lost::{self, LossRecord};
use super::notes::{MetaWrite, AFTER_DAMAGE, ALL_LISTED};
use super::pin_rows::Barrier;
use super::segment::{name_of, record_len, BlockLocation, Record, Segment, FILE_HEADER};
use super::{Durability, Entry, Hash, LeaseId, Shared};
use bytes::Bytes;
use pinfold_base::error::{Context, Error, Kind, Result};
use pinfold_base::runtime::Backoff;
use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Blocks that the index may lag behind: they are held in memory until then.
const INDEX_BLOCKS: usize = 8_192;
/// Bytes that the index may lag behind: they are read again after a crash, within a second on the slowest
/// board.
const INDEX_BYTES: u64 = 64 << 20;
/// Bytes that an entry may take in the index; counted against the limit before it is written.
const INDEX_ENTRY: u64 = 128;
/// The index is committed after this long without requests. After that, an idle store writes nothing.
const IDLE_COMMIT_DELAY: Duration = Duration::from_secs(4);
/// How long the index may lag behind. Pins from this window have to be redone after a crash.
const INDEX_AGE: Duration = Duration::from_secs(60);
/// Pins in one commit while the disk is nearly full: each may copy a page, and all must fit into the spare
/// room.
const PINS_WHEN_SHORT: usize = 64;
/// The longest backoff between failed attempts to write the index.
const MAX_PAUSE: Duration = Duration::from_secs(64);
/// A group of puts is flushed once it reaches this size.
const GROUP_BYTES: usize = 32 << 20;
/// Writeback starts every this many bytes, so that the disk writes while more data is received and hashed.
const WRITE_AHEAD: u64 = 4 << 20;
/// Appended bytes leave the page cache once this many more have followed. A long transfer then reuses the
/// same pages, instead of pushing the index and the databases out of memory.
const CACHED_TAIL: u64 = 32 << 20;
/// Room that is allocated ahead of small appends.
const PREALLOCATE: u64 = 128 << 10;
/// Limit on the entries or pins that pile up while the index cannot be written, as on a full disk. Beyond it,
/// requests fail unless a commit succeeds.
const MAX_PENDING: usize = 4 * INDEX_BLOCKS;

pub(super) type Reply<T> = futures::channel::oneshot::Sender<Result<T>>;

pub(super) enum WriterOp {
    /// Store blocks. An empty list with `Flushed` only flushes.
    Put { blocks: Vec<(Hash, Bytes)>, durability: Durability, lease: LeaseId, reply: Reply<()> },
    /// Set or remove a row of the pin table.
    Pin { key: Vec<u8>, row: Option<Vec<u8>>, reply: Reply<()> },
    /// Write the index.
    Commit { reply: Reply<()> },
    /// Remove these entries, unless a lease protects them.
    Remove { entries: Vec<Entry>, reply: Reply<Vec<Hash>> },
    /// Move a damaged block from the index to the list of lost ones.
    Forget { record: Record, loss: LossRecord },
    /// List blocks as lost, unless they are stored.
    Missing { hashes: Vec<Hash>, reply: Reply<()> },
    /// Take back lost blocks that have been read after all.
    Restore { blocks: Vec<(Record, Bytes)>, are_weak: bool, reply: Reply<()> },
    /// Index records that recovery could not read, unless their blocks are stored.
    Found { records: Vec<Record>, examined: Option<MetaWrite>, reply: Reply<()> },
    /// Note that the pins have been searched for missing blocks.
    Searched { reply: Reply<()> },
    /// Clear the list of lost blocks, unless it has grown since `generation`.
    Dismiss { generation: u64, reply: Reply<()> },
    /// Note that all wanted content is whole, unless blocks are lost.
    Recovered { reply: Reply<()> },
    /// Start a new segment if the current one is worth compacting. Replies with the active segment's number.
    Roll { policy: CopyPolicy, reply: Reply<u32> },
    /// Copy blocks to the end of the log, unless they have been moved or removed since they were read.
    Move { blocks: Vec<(Entry, Bytes)>, reply: Reply<()> },
    /// Punch holes over `gaps`. `dead` is the segment's total of gap bytes so far, including these. Replies
    /// with the bytes freed.
    Hollow { segment: u32, gaps: Vec<Range<u64>>, dead: u64, reply: Reply<u64> },
    /// Delete a segment that has no live blocks.
    Drop { segment: u32, reply: Reply<()> },
    /// Delete the files of the index that describe no block any more.
    PruneIndex { reply: Reply<()> },
    /// Move the next rows of the legacy index, in the disk's order, to the new one.
    Adopt { records: Vec<Record>, reply: Reply<()> },
    /// Stop using the legacy index, whose rows have this checksum.
    EndMigration { legacy_sum: u64, reply: Reply<()> },
}

/// Key of the mark in the `meta` table. The value is the segment (u32) and offset (u64), both little-endian,
/// followed by the index's [checksum](super::digest).
pub(super) const MARK: &[u8] = b"mark";

/// What one transaction changes in the index, besides the new entries, the accounts and the mark.
#[derive(Default)]
struct IndexChange<'a> {
    update: IndexUpdate,
    /// The checksum of rows that no longer count.
    retired_sum: u64,
    pins: &'a [(Vec<u8>, Option<Vec<u8>>)],
    /// Blocks that are not on the list of lost ones yet.
    lost: &'a [(Hash, LossRecord)],
    /// A segment that is deleted.
    dropped: Option<u32>,
    notes: &'a [MetaWrite],
    /// Empty the list of lost blocks.
    dismisses: bool,
}

pub(super) struct BlockWriter {
    pub(super) shared: Arc<Shared>,
    segment: Arc<Segment>,
    /// End of what was appended to the segment.
    end: u64,
    /// End of what is known to be on the disk.
    flushed: u64,
    /// Where the next eviction from the page cache starts.
    evicted: u64,
    /// The segment and offset up to which room is allocated.
    allocated: (u32, u64),
    /// Bytes appended since the index was written.
    unindexed: u64,
    /// Segment accounts that have changed since the last commit.
    accounts: BTreeMap<u32, SegmentUsage>,
    /// Idle time before the next commit; grows after failures.
    pause: Backoff,
    /// The fatal error that stopped all writes.
    failed: Option<Error>,
    /// The checksum of the index.
    sum: u64,
    /// The mark to commit while recovery is still scanning older segments.
    held_mark: Option<(u32, u64)>,
    /// Segments in which blocks have returned since the last compaction began, so that its gaps may be
    /// outdated.
    refilled: HashSet<u32>,
}

impl BlockWriter {
    /// Creates a writer that appends to `segment` at `end`. None of the segment is assumed to be flushed.
    pub(super) fn new(shared: Arc<Shared>, segment: Arc<Segment>, end: u64, sum: u64) -> BlockWriter {
        let (accounts, pause) = (BTreeMap::new(), Backoff::new(IDLE_COMMIT_DELAY, MAX_PAUSE));
        BlockWriter {
            shared,
            segment,
            end,
            flushed: 0,
            evicted: end - end % WRITE_AHEAD,
            allocated: (0, 0),
            unindexed: 0,
            accounts,
            pause,
            failed: None,
            sum,
            held_mark: None,
            refilled: HashSet::new(),
        }
    }

    pub(super) fn hold_mark(&mut self, mark: Option<(u32, u64)>) {
        self.held_mark = mark;
    }

    /// Works until the queue is closed.
    pub(super) fn run(mut self, queue: &async_channel::Receiver<WriterOp>) {
        let mut group: Vec<(Durability, Reply<()>)> = Vec::new();
        let mut dirty_since = Instant::now();
        loop {
            let next = if self.idle() {
                queue.recv_blocking().ok().inspect(|_| dirty_since = Instant::now())
            } else {
                match wait(queue, self.pause.pause()) {
                    WakeReason::Op(op) => Some(op),
                    WakeReason::Timeout => {
                        self.commit_quietly();
                        continue;
                    }
                    WakeReason::Closed => None,
                }
            };
            let Some(mut op) = next else { break };
            let mut bytes = 0;
            // All puts that wait share one flush.
            loop {
                match op {
                    WriterOp::Put { blocks, durability, lease, reply } => {
                        bytes += blocks.iter().map(|(_, data)| data.len()).sum::<usize>();
                        match self.append(&blocks, lease, self.purpose_of(&blocks)) {
                            Ok(()) if durability == Durability::Written => drop(reply.send(Ok(()))),
                            Ok(()) => group.push((durability, reply)),
                            Err(error) => drop(reply.send(Err(error))),
                        }
                    }
                    pin @ WriterOp::Pin { .. } => self.other(pin),
                    other => {
                        self.finish(&mut group);
                        self.other(other);
                        break;
                    }
                }
                match queue.try_recv() {
                    Ok(next) if bytes < GROUP_BYTES => op = next,
                    Ok(next) => {
                        self.finish(&mut group);
                        bytes = 0;
                        op = next;
                    }
                    Err(_) => break,
                }
            }
            self.finish(&mut group);
            if self.unindexed >= INDEX_BYTES
                || self.pending_entries() >= INDEX_BLOCKS
                || dirty_since.elapsed() >= INDEX_AGE
            {
                dirty_since = Instant::now();
                self.commit_quietly();
            }
        }
        self.commit_quietly();
        super::rebuild::note_closed(&self.shared.folder, self.shared.fatal_error().is_some());
    }

    /// Flushes, and replies to every put in the group.
    fn finish(&mut self, group: &mut Vec<(Durability, Reply<()>)>) {
        if group.is_empty() {
            return;
        }
        let result = self.flush();
        for (_, reply) in group.drain(..) {
            let _ = reply.send(result.clone());
        }
    }

    fn other(&mut self, op: WriterOp) {
        match op {
            WriterOp::Put { reply, .. } => {
                drop(reply.send(Err(Error::internal("a put outside of its group"))))
            }
            WriterOp::Pin { key, row, reply } => drop(reply.send(self.set_pin(key, row))),
            WriterOp::Commit { reply } => drop(reply.send(self.commit())),
            WriterOp::Remove { entries, reply } => drop(reply.send(self.remove(entries))),
            WriterOp::Missing { hashes, reply } => drop(reply.send(self.record_missing(hashes))),
            WriterOp::Dismiss { generation, reply } => drop(reply.send(self.dismiss(generation))),
            WriterOp::Forget { record, loss } => {
                if let Err(error) = self.forget(&[(record, loss)]) {
                    log::error!("removing a damaged block from the index: {error}");
                    self.shared.losses.note_unlisted(record.hash);
                }
            }
            WriterOp::Restore { blocks, are_weak, reply } => drop(reply.send(self.restore(blocks, are_weak))),
            WriterOp::Found { records, examined, reply } => {
                drop(reply.send(self.index_unread(&records, examined)))
            }
            WriterOp::Searched { reply } => drop(reply.send(self.note_searched())),
            WriterOp::Recovered { reply } => drop(reply.send(self.note_recovered())),
            WriterOp::Roll { policy, reply } => drop(reply.send(self.roll_if_worth(policy))),
            WriterOp::Move { blocks, reply } => drop(reply.send(self.relocate(blocks))),
            WriterOp::Hollow { segment, gaps, dead, reply } => {
                drop(reply.send(self.punch_holes(segment, &gaps, dead)))
            }
            WriterOp::PruneIndex { reply } => drop(reply.send(self.prune_index())),
            WriterOp::Adopt { records, reply } => drop(reply.send(self.adopt(records))),
            WriterOp::EndMigration { legacy_sum, reply } => drop(reply.send(self.end_migration(legacy_sum))),
            WriterOp::Drop { segment, reply } => drop(reply.send(self.drop_segment(segment))),
        }
    }

    fn idle(&self) -> bool {
        self.failed.is_some()
            || (self.accounts.is_empty()
                && self.pending_entries() + self.pending_pins() == 0
                && self.flushed == self.end)
    }

    fn pending_entries(&self) -> usize {
        self.shared.index.uncommitted_count()
    }

    fn pending_pins(&self) -> usize {
        self.shared.pins.rows.lock().len()
    }

    fn set_pin(&mut self, key: Vec<u8>, row: Option<Vec<u8>>) -> Result<()> {
        if row.is_none() && self.shared.pin_row(&key)?.is_none() {
            return Ok(());
        }
        self.usable()?;
        if row.is_some() {
            self.shared.check_database_room()?;
        }
        let pending = self.pending_pins();
        if pending >= MAX_PENDING || pending >= PINS_WHEN_SHORT && self.shared.is_short() {
            self.commit()?;
        }
        let pins = &self.shared.pins;
        let barrier = match row {
            Some(_) => {
                Barrier::Flush(pins.flushes.load(Ordering::SeqCst) + u64::from(self.flushed != self.end))
            }
            None => Barrier::Commit(pins.commits.load(Ordering::SeqCst) + 1),
        };
        pins.rows.lock().insert(key, (row, barrier));
        Ok(())
    }

    fn usable(&self) -> Result<()> {
        match &self.failed {
            Some(error) => {
                Err(error.clone().context("the block store stopped writing; fix the disk, then restart"))
            }
            None => Ok(()),
        }
    }

    /// A repair may use the reserve, since a lost block can keep garbage from being collected.
    fn purpose_of(&self, blocks: &[(Hash, Bytes)]) -> WritePurpose {
        let was_here = |(hash, _): &(Hash, Bytes)| {
            matches!(self.shared.loss_of(hash), Ok(Some(_))) || matches!(self.shared.find(hash), Ok(Some(_)))
        };
        let is_repair = self.shared.losses.count() > 0 && blocks.iter().all(was_here);
        if is_repair {
            WritePurpose::Copies
        } else {
            WritePurpose::Blocks
        }
    }

    /// Appends the blocks that are not stored yet, either all or none.
    fn append(&mut self, blocks: &[(Hash, Bytes)], lease: LeaseId, purpose: WritePurpose) -> Result<()> {
        self.usable()?;
        if !blocks.is_empty() && self.flushed == self.end {
            self.replace_deleted_segment()?;
        }
        let mut fresh: Vec<(Hash, Bytes)> = Vec::with_capacity(blocks.len());
        let mut seen = HashSet::new();
        {
            // Touch before the lookup, so that a collection either spares the block or has already removed
            // it.
            let mut leases = self.shared.leases.lock();
            blocks.iter().for_each(|(hash, _)| leases.touch(hash, lease));
        }
        for (hash, data) in blocks {
            if self.shared.find(hash)?.is_none() && seen.insert(*hash) {
                fresh.push((*hash, data.clone()));
            }
        }
        if fresh.is_empty() {
            return Ok(());
        }
        let needed: u64 = fresh.iter().map(|(hash, data)| record_len(hash, data.len())).sum();
        let index = (self.pending_entries() + fresh.len()) as u64 * INDEX_ENTRY;
        if purpose == WritePurpose::Blocks {
            self.shared.check_storage_max(needed + index)?;
        }
        self.shared.check_room(needed, purpose)?;
        self.shared.check_database_room()?;
        if self.shared.index.recent_count() >= MAX_PENDING {
            // Writing the index has been failing for a while. Refuse the put unless it succeeds now.
            self.commit_with(self.shared.index.prepare_table()?)?;
        }
        let before = (self.segment.number, self.end);
        match self.append_all(&fresh) {
            Ok(locations) => {
                for ((hash, data), at) in fresh.into_iter().zip(locations) {
                    self.enter(&Record::of(hash, at, &data), None)?;
                }
                Ok(())
            }
            Err(error) => {
                // Roll back by truncating what this put has written. Any of its records in an earlier segment
                // stay there as garbage until compaction.
                self.shared.record_write_error(&error);
                let to = if self.segment.number == before.0 { before.1 } else { u64::from(FILE_HEADER) };
                self.shared.bytes.fetch_sub(self.end.saturating_sub(to), Ordering::Relaxed);
                self.end = to;
                if let Err(cut) = self.segment.truncate(to) {
                    return Err(self.fail(Error::from_io("cutting a half-written block", &cut)));
                }
                Err(error)
            }
        }
    }

    fn append_all(&mut self, blocks: &[(Hash, Bytes)]) -> Result<Vec<BlockLocation>> {
        let mut locations = Vec::with_capacity(blocks.len());
        let mut rest = blocks;
        while !rest.is_empty() {
            let mut end = self.end;
            let fits = rest.iter().take_while(|(hash, data)| {
                end += record_len(hash, data.len());
                end <= self.shared.config.segment_size
            });
            let mut n = fits.count();
            if n == 0 {
                if self.end > u64::from(FILE_HEADER) {
                    self.roll()?;
                    continue;
                }
                n = 1;
            }
            let (now, later) = rest.split_at(n);
            let written = self.segment.append(self.end, now);
            locations.extend(written.context(format!("writing to {}", self.shared.config.folder.display()))?);
            let length: u64 = now.iter().map(|(hash, data)| record_len(hash, data.len())).sum();
            let stretch = |at: u64| at - at % WRITE_AHEAD;
            if stretch(self.end) < stretch(self.end + length) {
                self.segment.write_ahead(stretch(self.end)..stretch(self.end + length));
                let tail = stretch(self.end).saturating_sub(CACHED_TAIL);
                self.segment.evict_range(self.evicted..tail);
                // Linux keeps dirty pages, so the next eviction covers the unflushed part again.
                self.evicted = self.evicted.max(tail.min(stretch(self.flushed)));
            }
            self.end += length;
            if length < PREALLOCATE / 2
                && self.allocated < (self.segment.number, self.end)
                && !self.shared.is_short()
            {
                self.allocated =
                    (self.segment.number, self.shared.config.segment_size.min(self.end + PREALLOCATE));
                self.segment.preallocate(self.end..self.allocated.1);
            }
            self.unindexed += length;
            self.shared.bytes.fetch_add(length, Ordering::Relaxed);
            rest = later;
        }
        Ok(locations)
    }

    /// Begins a new segment; the old one is flushed first.
    fn roll(&mut self) -> Result<()> {
        self.flush()?;
        let next = Segment::create(&self.shared.folder, self.segment.number + 1)?;
        self.segment = Arc::new(next);
        self.shared.open.lock().add(self.segment.clone());
        self.end = u64::from(FILE_HEADER);
        self.flushed = self.end;
        self.evicted = 0;
        self.shared.bytes.fetch_add(self.end, Ordering::Relaxed);
        self.account(self.segment.number)?;
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        self.usable()?;
        if self.flushed != self.end {
            if let Err(error) = self.segment.sync() {
                // Linux may have dropped the pages: only reading everything again can tell what is there.
                return Err(self.fail(Error::from_io("flushing blocks to disk", &error)));
            }
            if self.segment.is_gone(&self.shared.folder)? {
                let name = name_of(self.segment.number);
                return Err(self.fail(Error::io(format!(
                    "the block file {name} was deleted or replaced while it was being written"
                ))));
            }
            self.flushed = self.end;
            self.shared.pins.flushes.fetch_add(1, Ordering::SeqCst);
        }
        Ok(())
    }

    fn fail(&mut self, error: Error) -> Error {
        log::error!("{error}: the block store refuses all further writes");
        // Even after a full disk, only reopening the store ends this.
        self.shared.record_write_error(&Error::io(error.message()));
        self.failed = Some(error.clone());
        error
    }

    /// The account of a segment, to be changed and committed.
    pub(super) fn account(&mut self, number: u32) -> Result<&mut SegmentUsage> {
        if !self.accounts.contains_key(&number) {
            self.accounts.insert(number, self.shared.account_in(&self.shared.tables.read()?, number)?);
        }
        Ok(self.accounts.entry(number).or_default())
    }

    fn debit(&mut self, record: &Record) -> Result<()> {
        let account = self.account(record.at.segment)?;
        account.bytes = account.bytes.saturating_sub(record.size());
        account.blocks = account.blocks.saturating_sub(1);
        Ok(())
    }

    /// Indexes a record. `replaces` must be its block's current entry, if it has one.
    pub(super) fn enter(&mut self, record: &Record, replaces: Option<Entry>) -> Result<()> {
        // Loaded first, so that a failure changes nothing.
        self.account(record.at.segment)?;
        match &replaces {
            Some(old) => self.debit(&old.record)?,
            None => _ = self.shared.blocks.fetch_add(1, Ordering::Relaxed),
        }
        let id = self.shared.index.insert(record, replaces.map(|old| old.id));
        self.account(record.at.segment)?.credit(&Entry { id, record: *record });
        Ok(())
    }

    fn commit_quietly(&mut self) {
        if self.failed.is_some() {
            return;
        }
        match self.commit() {
            Ok(()) => self.pause.reset(),
            Err(error) => {
                // The blocks are safe in the segments meanwhile. Back off, so as not to flood the log.
                self.pause.failed();
                self.unindexed = 0;
                self.shared.record_write_error(&error);
                log::error!("writing the block index: {error}; trying again in {:?}", self.pause.pause());
            }
        }
    }

    pub(super) fn commit_if_due(&mut self) -> Result<()> {
        if self.pending_entries() < INDEX_BLOCKS {
            return Ok(());
        }
        self.commit()
    }

    pub(super) fn write_notes(&mut self, notes: &[MetaWrite]) -> Result<()> {
        if notes.is_empty() {
            return Ok(());
        }
        self.commit()?;
        self.write_index(IndexChange { notes, ..IndexChange::default() })
    }

    /// Writes the new entries, the pins, the accounts and the mark, durably.
    pub(super) fn commit(&mut self) -> Result<()> {
        self.flush()?;
        if self.idle() && self.shared.leaves_to_commit().is_empty() {
            return Ok(());
        }
        let index = &self.shared.index;
        if index.recent_count() >= self.shared.config.table_entries() && index.damage().is_none() {
            match index.prepare_table() {
                Ok(update) => return self.commit_with(update),
                Err(error) if error.kind() == Kind::Io => return Err(error),
                // Deleting must work on a full disk, and `data.mdb` has room set aside.
                Err(error) => log::debug!("the recent entries stay in the database: {error}"),
            }
        }
        self.commit_with(IndexUpdate::default())
    }

    fn commit_with(&mut self, update: IndexUpdate) -> Result<()> {
        self.flush()?;
        let pins = Vec::from_iter(
            self.shared.pins.rows.lock().iter().map(|(key, (row, _))| (key.clone(), row.clone())),
        );
        self.write_index(IndexChange { update, pins: &pins, ..IndexChange::default() })?;
        self.shared.pins.rows.lock().clear();
        self.shared.pins.commits.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    /// One durable transaction of the index. The segment must have been flushed.
    fn write_index(&mut self, change: IndexChange<'_>) -> Result<()> {
        let IndexChange { update, retired_sum, pins, lost, dropped, notes, dismisses } = change;
        let leaves = self.shared.leaves_to_commit();
        let mark = self.held_mark.unwrap_or((self.segment.number, self.end));
        let arrived =
            if self.shared.losses.count() > 0 { self.shared.index.uncommitted_hashes() } else { Vec::new() };
        let is_all_listed = !lost.is_empty()
            && lost.iter().all(|(_, loss)| loss.has_location())
            && !self.shared.may_have_unlisted_losses()?;
        let (mut repaired, mut sum) = (0, 0);
        self.shared.tables.change("writing the block index", |tables, txn| {
            for (key, row) in pins {
                match row {
                    Some(row) => tables.pins.put(txn, key, row)?,
                    None => drop(tables.pins.delete(txn, key)?),
                }
            }
            let mut index = SummedTxn { tables, txn, sum: self.sum.wrapping_sub(retired_sum) };
            index.set_bits(DigestedTable::Leaves, &leaves)?;
            self.shared.index.write_rows(&update, &mut index)?;
            repaired = 0;
            for hash in &arrived {
                repaired +=
                    u64::from(index.set(DigestedTable::Meta, &lost::key_of(&hash.to_bytes()), None)?);
            }
            for (hash, loss) in lost {
                index.set(DigestedTable::Meta, &lost::key_of(&hash.to_bytes()), Some(&loss.encode()))?;
            }
            if !lost.is_empty() {
                index.set(
                    DigestedTable::Meta,
                    AFTER_DAMAGE,
                    Some(if is_all_listed { ALL_LISTED } else { b"" }),
                )?;
            }
            if dismisses {
                index.delete_range(DigestedTable::Meta, lost::KEYS)?;
            }
            for (number, account) in &self.accounts {
                index.set(DigestedTable::Segments, &number.to_be_bytes(), Some(&account.to_bytes()))?;
            }
            if let Some(number) = dropped {
                index.set(DigestedTable::Segments, &number.to_be_bytes(), None)?;
            }
            for (key, value) in notes {
                index.set(DigestedTable::Meta, key, value.as_deref())?;
            }
            sum = index.finish(mark)?;
            Ok(())
        })?;
        self.sum = sum;
        self.shared.index.apply(update);
        *self.shared.new_leaves.lock() -= leaves;
        self.shared.losses.note(lost.len() as u64, repaired);
        self.accounts.clear();
        self.unindexed = 0;
        Ok(())
    }
}

enum WakeReason {
    Op(WriterOp),
    Timeout,
    Closed,
}

/// Waits up to `pause` for the next request.
fn wait(queue: &async_channel::Receiver<WriterOp>, pause: Duration) -> WakeReason {
    smol::block_on(smol::future::or(
        async { queue.recv().await.map_or(WakeReason::Closed, WakeReason::Op) },
        async {
            pinfold_base::runtime::sleep(pause).await;
            WakeReason::Timeout
        },
    ))
}
