//! The one thread that writes: groups what waits, appends, flushes once, keeps index and accounts in step.
//!
//! The index is written lazily (every [`INDEX_BLOCKS`] blocks, [`INDEX_BYTES`] bytes or [`INDEX_AGE`], or when nothing
//! happens for [`IDLE`]) in one transaction with the [pins](super::pin_rows) and the *mark*: the end of what it covers. The
//! order is always segment flush, then index, so that the index never names bytes that a power cut could take.

use super::compact::is_worth;
use super::digest::{DigestedTable, SummedTxn};
use super::env::lmdb;
use super::free_space::WritePurpose;
use super::lost::{self, LossRecord};
use super::notes::{self, MetaWrite, AFTER_DAMAGE, DAMAGED, DELETED};
use super::pin_rows::Barrier;
use super::segment::{name_of, record_len, BlockLocation, Segment, FILE_HEADER};
use super::{Durability, Hash, LeaseId, Shared};
use bytes::Bytes;
use pinfold_base::error::{Context, Error, Kind, Result};
use pinfold_base::runtime::Backoff;
use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Blocks that the index may lag behind: they are held in memory until then.
const INDEX_BLOCKS: usize = 8_192;
/// Bytes that the index may lag behind: they are read again after a crash, within a second on the slowest board.
const INDEX_BYTES: u64 = 64 << 20;
/// Bytes that an entry may take in the index; counted against the limit before it is written.
const INDEX_ENTRY: u64 = 128;
/// After this much silence the index is written, once; an idle store writes nothing.
const IDLE: Duration = Duration::from_secs(4);
/// How long the index may lag behind: the pins of that time are made again after a crash.
const INDEX_AGE: Duration = Duration::from_secs(60);
/// Pins in one commit while the disk is nearly full: each may copy a page, and all must fit into the spare room.
const PINS_WHEN_SHORT: usize = 64;
/// The longest pause between attempts to write the index while the disk refuses.
const MAX_PAUSE: Duration = Duration::from_secs(64);
/// Most bytes that one flush is made to wait for.
const GROUP_BYTES: usize = 32 << 20;
/// The disk is set to work after each stretch of this many bytes, so that it writes while more is received and hashed.
const WRITE_AHEAD: u64 = 4 << 20;
/// Room that is allocated ahead of small appends.
const PREALLOCATE: u64 = 128 << 10;
/// When the index cannot be written (a full disk), this many unwritten entries are the end of patience.
const MAX_OVERLAY: usize = 4 * INDEX_BLOCKS;

/// Where an answer goes.
pub(super) type Reply<T> = futures::channel::oneshot::Sender<Result<T>>;

pub(super) enum WriterOp {
    /// Store blocks; none and `Flushed` is a flush.
    Put { blocks: Vec<(Hash, Bytes)>, durability: Durability, lease: LeaseId, reply: Reply<()> },
    /// Set or remove a row of the pin table.
    Pin { key: Vec<u8>, row: Option<Vec<u8>>, reply: Reply<()> },
    /// Write the index.
    Commit { reply: Reply<()> },
    /// Forget what nothing protects.
    Remove { hashes: Vec<Hash>, reply: Reply<Vec<Hash>> },
    /// Move a damaged block from the index to the list of lost ones.
    Forget { hash: Hash, at: BlockLocation, loss: LossRecord },
    /// List blocks as lost, unless they are stored.
    Missing { hashes: Vec<Hash>, reply: Reply<()> },
    /// Empty that list, unless it has grown since.
    Dismiss { generation: u64, reply: Reply<()> },
    /// Note that all wanted content is whole, unless blocks are lost.
    Recovered { reply: Reply<()> },
    /// Begin a new segment, so that the present one can be compacted; sooner when room is `tight`. Answers which one is
    /// written to then.
    Roll { tight: bool, reply: Reply<u32> },
    /// Copy blocks that are still where they were.
    Move { blocks: Vec<(Hash, BlockLocation, Bytes)>, reply: Reply<()> },
    /// Give the room of these dead blocks of a segment back. Answers how much it was.
    Hollow { segment: u32, blocks: Vec<(Hash, BlockLocation)>, reply: Reply<u64> },
    /// Delete a segment in which nothing lives.
    Drop { segment: u32, reply: Reply<()> },
}

/// What is alive in a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentUsage {
    /// Bytes of living records.
    pub(super) bytes: u64,
    pub(super) blocks: u64,
    /// Bytes of dead records that were given back to the file system.
    pub(super) hollow: u64,
}

impl SegmentUsage {
    fn to_bytes(self) -> [u8; 24] {
        let mut out = [0; 24];
        out[..8].copy_from_slice(&self.bytes.to_le_bytes());
        out[8..16].copy_from_slice(&self.blocks.to_le_bytes());
        out[16..].copy_from_slice(&self.hollow.to_le_bytes());
        out
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self> {
        let word = |at: usize| {
            let bytes = bytes.get(at..at + 8).and_then(|b| b.try_into().ok());
            bytes.map(u64::from_le_bytes).ok_or_else(|| Error::corrupt("a damaged segment account"))
        };
        // Programs up to pinfold 0.7 write no third number.
        let hollow = if bytes.len() > 16 { word(16)? } else { 0 };
        Ok(SegmentUsage { bytes: word(0)?, blocks: word(8)?, hollow })
    }
}

pub(super) fn segment_of(key: &[u8]) -> Result<u32> {
    let bytes = key.try_into().map_err(|_| Error::corrupt("a damaged segment key"))?;
    Ok(u32::from_be_bytes(bytes))
}

/// Name of the mark in the table of small records: segment (u32) and offset (u64), both little-endian, and then the
/// index's [checksum](super::digest).
pub(super) const MARK: &[u8] = b"mark";

/// What one transaction changes in the index, besides the accounts and the mark.
#[derive(Clone, Copy, Default)]
struct IndexChange<'a> {
    put: &'a [(Hash, BlockLocation)],
    remove: &'a [Hash],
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
    /// The segment and offset up to which room is allocated.
    allocated: (u32, u64),
    /// Bytes appended since the index was written.
    unindexed: u64,
    /// Accounts of segments that changed since.
    accounts: BTreeMap<u32, SegmentUsage>,
    /// How long silence must last before the index is written; longer after failures.
    pause: Backoff,
    /// Why nothing may be written any more.
    failed: Option<Error>,
    /// The checksum of the index.
    sum: u64,
    /// What the index covers while older segments are still being read.
    held_mark: Option<(u32, u64)>,
}

impl BlockWriter {
    /// A writer that goes on at `end` of a segment; nothing in it is taken to be flushed yet.
    pub(super) fn new(shared: Arc<Shared>, segment: Arc<Segment>, end: u64, sum: u64) -> BlockWriter {
        let (accounts, pause) = (BTreeMap::new(), Backoff::new(IDLE, MAX_PAUSE));
        BlockWriter {
            shared,
            segment,
            end,
            flushed: 0,
            allocated: (0, 0),
            unindexed: 0,
            accounts,
            pause,
            failed: None,
            sum,
            held_mark: None,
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
                    WakeReason::Silence => {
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
                        match self.append(&blocks, lease) {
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
                || self.overlay_len() >= INDEX_BLOCKS
                || dirty_since.elapsed() >= INDEX_AGE
            {
                dirty_since = Instant::now();
                self.commit_quietly();
            }
        }
        self.commit_quietly();
        super::rebuild::note_closed(&self.shared.folder, self.shared.trouble.lock().is_some());
    }

    /// Flushes and answers all who wait for it.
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
            WriterOp::Remove { hashes, reply } => drop(reply.send(self.remove(hashes))),
            WriterOp::Missing { hashes, reply } => drop(reply.send(self.record_missing(hashes))),
            WriterOp::Dismiss { generation, reply } => drop(reply.send(self.dismiss(generation))),
            WriterOp::Forget { hash, at, loss } => {
                if let Err(error) = self.forget(&[(hash, at, loss)]) {
                    log::error!("removing a damaged block from the index: {error}");
                }
            }
            WriterOp::Recovered { reply } => drop(reply.send(self.note_recovered())),
            WriterOp::Roll { tight, reply } => drop(reply.send(self.roll_if_worth(tight))),
            WriterOp::Move { blocks, reply } => drop(reply.send(self.relocate(blocks))),
            WriterOp::Hollow { segment, blocks, reply } => drop(reply.send(self.hollow(segment, &blocks))),
            WriterOp::Drop { segment, reply } => drop(reply.send(self.drop_segment(segment))),
        }
    }

    fn idle(&self) -> bool {
        self.failed.is_some()
            || (self.accounts.is_empty()
                && self.overlay_len() + self.pending_pins() == 0
                && self.flushed == self.end)
    }

    fn overlay_len(&self) -> usize {
        self.shared.overlay.read().len()
    }

    fn pending_pins(&self) -> usize {
        self.shared.pins.rows.lock().len()
    }

    fn set_pin(&mut self, key: Vec<u8>, row: Option<Vec<u8>>) -> Result<()> {
        if row.is_none() && self.shared.pin_row(&key)?.is_none() {
            return Ok(());
        }
        self.usable()?;
        let pending = self.pending_pins();
        if pending >= MAX_OVERLAY || pending >= PINS_WHEN_SHORT && self.shared.is_short() {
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

    /// Appends what is not there yet: all blocks or none.
    fn append(&mut self, blocks: &[(Hash, Bytes)], lease: LeaseId) -> Result<()> {
        self.usable()?;
        let mut fresh: Vec<(Hash, Bytes)> = Vec::with_capacity(blocks.len());
        let mut seen = HashSet::new();
        {
            // Touched before it is looked for: a collection either keeps it or has removed it already.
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
        let index = (self.overlay_len() + fresh.len()) as u64 * INDEX_ENTRY;
        let used = self.shared.bytes.load(Ordering::Relaxed) + self.shared.tables.size();
        let limit = self.shared.config.storage_max;
        if let Some(max) = limit.filter(|max| used.saturating_add(needed + index) > *max) {
            return Err(Error::full(format!(
                "the IPFS store is full: {used} of {max} bytes (storage_max) are used, and {needed} more are needed; \
                 unpin something and collect garbage, or raise storage_max"
            )));
        }
        self.shared.check_room(needed, WritePurpose::Blocks)?;
        if self.overlay_len() >= MAX_OVERLAY {
            // Only when the index could not be written for a while: it must work now.
            self.commit()?;
        }
        let before = (self.segment.number, self.end);
        match self.append_all(&fresh, true) {
            Ok(locations) => {
                for ((hash, _), at) in fresh.into_iter().zip(locations) {
                    self.enter(hash, at)?;
                }
                Ok(())
            }
            Err(error) => {
                // Nothing half-done: what was written of this put is cut off. Whole records that stayed in an earlier
                // segment are dead weight until the segment is compacted.
                self.shared.is_in_trouble(&error);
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

    fn append_all(&mut self, blocks: &[(Hash, Bytes)], checked: bool) -> Result<Vec<BlockLocation>> {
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
            let written = self.segment.append(self.end, now, checked);
            locations.extend(written.context(format!("writing to {}", self.shared.config.folder.display()))?);
            let length: u64 = now.iter().map(|(hash, data)| record_len(hash, data.len())).sum();
            let stretch = |at: u64| at - at % WRITE_AHEAD;
            if stretch(self.end) < stretch(self.end + length) {
                self.segment.write_ahead(stretch(self.end)..stretch(self.end + length));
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
        self.shared.bytes.fetch_add(self.end, Ordering::Relaxed);
        self.account(self.segment.number)?;
        Ok(())
    }

    /// Begins a new segment when the present one holds a good part of dead blocks, and there is room for one; the number of
    /// the one that is written to.
    fn roll_if_worth(&mut self, tight: bool) -> Result<u32> {
        self.usable()?;
        self.commit()?;
        let alive = *self.account(self.segment.number)?;
        self.accounts.clear();
        let size = (self.end - u64::from(FILE_HEADER)).saturating_sub(alive.hollow);
        if size > 0 && is_worth(size.saturating_sub(alive.bytes), size, tight) {
            match self.roll() {
                Err(error) if error.kind() == Kind::Full => log::debug!("no new block file: {error}"),
                rolled => {
                    rolled?;
                    self.commit()?;
                }
            }
        }
        Ok(self.segment.number)
    }

    fn flush(&mut self) -> Result<()> {
        self.usable()?;
        if self.flushed != self.end {
            if let Err(error) = self.segment.sync() {
                // Linux may have dropped the pages: only reading everything again can tell what is there.
                return Err(self.fail(Error::from_io("flushing blocks to disk", &error)));
            }
            self.flushed = self.end;
            self.shared.pins.flushes.fetch_add(1, Ordering::SeqCst);
        }
        Ok(())
    }

    fn fail(&mut self, error: Error) -> Error {
        log::error!("{error}: the block store refuses all further writes");
        self.shared.is_in_trouble(&error);
        self.failed = Some(error.clone());
        error
    }

    /// The account of a segment, to be changed and committed.
    pub(super) fn account(&mut self, number: u32) -> Result<&mut SegmentUsage> {
        if !self.accounts.contains_key(&number) {
            let txn = self.shared.tables.read()?;
            let row = self.shared.tables.segments.get(&txn, &number.to_be_bytes());
            let account =
                row.map_err(lmdb("reading the segments"))?.map(SegmentUsage::from_bytes).transpose()?;
            self.accounts.insert(number, account.unwrap_or_default());
        }
        Ok(self.accounts.entry(number).or_default())
    }

    fn credit(&mut self, hash: &Hash, at: BlockLocation) -> Result<()> {
        let account = self.account(at.segment)?;
        account.bytes += record_len(hash, at.len as usize);
        account.blocks += 1;
        Ok(())
    }

    fn debit(&mut self, hash: &Hash, at: BlockLocation) -> Result<()> {
        let account = self.account(at.segment)?;
        account.bytes = account.bytes.saturating_sub(record_len(hash, at.len as usize));
        account.blocks = account.blocks.saturating_sub(1);
        Ok(())
    }

    /// A block can now be read at a place; what was known of it before is superseded.
    pub(super) fn enter(&mut self, hash: Hash, at: BlockLocation) -> Result<()> {
        let before = self.shared.find(&hash)?;
        if before == Some(at) {
            return Ok(());
        }
        self.credit(&hash, at)?;
        match before {
            Some(old) => self.debit(&hash, old)?,
            None => {
                self.shared.blocks.fetch_add(1, Ordering::Relaxed);
            }
        }
        self.shared.overlay.write().insert(hash, at);
        Ok(())
    }

    fn commit_quietly(&mut self) {
        if self.failed.is_some() {
            return;
        }
        match self.commit() {
            Ok(()) => self.pause.reset(),
            Err(error) => {
                // The segments are what survives a crash meanwhile; the log is not to be filled with this.
                self.pause.failed();
                self.unindexed = 0;
                self.shared.is_in_trouble(&error);
                log::error!("writing the block index: {error}; trying again in {:?}", self.pause.pause());
            }
        }
    }

    pub(super) fn commit_if_due(&mut self) -> Result<()> {
        if self.overlay_len() < INDEX_BLOCKS {
            return Ok(());
        }
        self.commit()
    }

    pub(super) fn write_notes(&mut self, notes: &[MetaWrite]) -> Result<()> {
        if notes.is_empty() {
            return Ok(());
        }
        self.commit()?;
        self.write_index(&IndexChange { notes, ..IndexChange::default() })
    }

    /// Writes the overlay, the pins, the accounts and the mark, durably.
    pub(super) fn commit(&mut self) -> Result<()> {
        self.flush()?;
        let overlay: Vec<(Hash, BlockLocation)> = {
            let overlay = self.shared.overlay.read();
            overlay.iter().map(|(hash, at)| (*hash, *at)).collect()
        };
        let pins = Vec::from_iter(
            self.shared.pins.rows.lock().iter().map(|(key, (row, _))| (key.clone(), row.clone())),
        );
        if overlay.is_empty() && pins.is_empty() && self.accounts.is_empty() {
            return Ok(());
        }
        self.write_index(&IndexChange { put: &overlay, pins: &pins, ..IndexChange::default() })?;
        self.shared.pins.rows.lock().clear();
        self.shared.pins.commits.fetch_add(1, Ordering::SeqCst);
        let mut live = self.shared.overlay.write();
        live.clear();
        live.shrink_to(INDEX_BLOCKS);
        Ok(())
    }

    /// One durable transaction of the index.
    fn write_index(&mut self, change: &IndexChange<'_>) -> Result<()> {
        let IndexChange { put, remove, pins, lost, dropped, notes, dismisses } = *change;
        let mut rows: Vec<(Vec<u8>, BlockLocation)> =
            put.iter().map(|(hash, at)| (hash.to_bytes(), *at)).collect();
        // In key order LMDB touches each page once.
        rows.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let mark = self.held_mark.unwrap_or((self.segment.number, self.end));
        let any_lost = self.shared.losses.count() > 0;
        let (mut repaired, mut sum) = (0, 0);
        self.shared.tables.change("writing the block index", |tables, txn| {
            for (key, row) in pins {
                match row {
                    Some(row) => tables.pins.put(txn, key, row)?,
                    None => drop(tables.pins.delete(txn, key)?),
                }
            }
            let mut index = SummedTxn { tables, txn, sum: self.sum };
            repaired = 0;
            for (key, at) in &rows {
                index.set(DigestedTable::Blocks, key, Some(&at.to_bytes()))?;
                if any_lost && index.set(DigestedTable::Meta, &lost::key_of(key), None)? {
                    repaired += 1;
                }
            }
            for (hash, loss) in lost {
                index.set(DigestedTable::Meta, &lost::key_of(&hash.to_bytes()), Some(&loss.encode()))?;
            }
            if !lost.is_empty() {
                index.set(DigestedTable::Meta, AFTER_DAMAGE, Some(b""))?;
            }
            while let Some(row) =
                if dismisses { tables.meta.range(index.txn, &lost::KEYS)?.next() } else { None }
            {
                let key = row?.0.to_vec();
                index.set(DigestedTable::Meta, &key, None)?;
            }
            for hash in remove {
                index.set(DigestedTable::Blocks, &hash.to_bytes(), None)?;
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
        self.shared.losses.note(lost.len() as u64, repaired);
        self.accounts.clear();
        self.unindexed = 0;
        Ok(())
    }

    fn remove(&mut self, hashes: Vec<Hash>) -> Result<Vec<Hash>> {
        self.usable()?;
        // The mark moves past every record first: what is removed must not come back when the tail is read again.
        self.commit()?;
        let shared = self.shared.clone();
        // Held until the index is written: a pin that touches a block must then either find it gone or keep it.
        let leases = shared.leases.lock();
        let mut gone = Vec::with_capacity(hashes.len());
        for hash in hashes {
            if leases.protects(&hash) {
                continue;
            }
            if let Some(at) = self.shared.find(&hash)? {
                self.debit(&hash, at)?;
                gone.push(hash);
            }
        }
        if let Err(error) = self.write_index(&IndexChange { remove: &gone, ..IndexChange::default() }) {
            self.accounts.clear();
            return Err(error);
        }
        self.shared.blocks.fetch_sub(gone.len() as u64, Ordering::Relaxed);
        Ok(gone)
    }

    /// Moves blocks from the index to the list of lost ones, those that are still where they were found damaged.
    pub(super) fn forget(&mut self, blocks: &[(Hash, BlockLocation, LossRecord)]) -> Result<()> {
        self.usable()?;
        self.commit()?;
        let (mut remove, mut lost) = (Vec::new(), Vec::new());
        for (hash, at, loss) in blocks {
            if self.shared.find(hash)? == Some(*at) {
                self.debit(hash, *at)?;
                remove.push(*hash);
                lost.push((*hash, *loss));
            }
        }
        if lost.is_empty() {
            return Ok(());
        }
        let change = IndexChange { remove: &remove, lost: &lost, ..IndexChange::default() };
        self.write_index(&change).inspect_err(|_| self.accounts.clear())?;
        self.shared.blocks.fetch_sub(lost.len() as u64, Ordering::Relaxed);
        self.shared.losses.note_damage(lost.len() as u64);
        Ok(())
    }

    fn note_recovered(&mut self) -> Result<()> {
        if self.shared.losses.count() > 0 {
            return Ok(());
        }
        self.write_notes(&[(AFTER_DAMAGE.to_vec(), None)])
    }

    fn record_missing(&mut self, hashes: Vec<Hash>) -> Result<()> {
        self.usable()?;
        self.commit()?;
        let mut lost = Vec::new();
        for hash in hashes.into_iter().collect::<HashSet<_>>() {
            if self.shared.find(&hash)?.is_none() && self.shared.loss_of(&hash)?.is_none() {
                lost.push((hash, LossRecord::default()));
            }
        }
        if lost.is_empty() {
            return Ok(());
        }
        self.write_index(&IndexChange { lost: &lost, ..IndexChange::default() })
    }

    fn dismiss(&mut self, generation: u64) -> Result<()> {
        self.usable()?;
        // Blocks that have come back count as repaired.
        self.commit()?;
        if self.shared.losses.generation() == generation && self.shared.losses.count() > 0 {
            self.write_index(&IndexChange { dismisses: true, ..IndexChange::default() })?;
            self.shared.losses.note_cleared();
        }
        Ok(())
    }

    /// Copies blocks to the end of the log, those that are still where they were.
    fn relocate(&mut self, blocks: Vec<(Hash, BlockLocation, Bytes)>) -> Result<()> {
        self.usable()?;
        let mut still = Vec::with_capacity(blocks.len());
        for (hash, at, data) in blocks {
            if self.shared.find(&hash)? == Some(at) {
                still.push((hash, data));
            }
        }
        let needed = still.iter().map(|(hash, data)| record_len(hash, data.len())).sum();
        self.shared.check_room(needed, WritePurpose::Copies)?;
        // What the disk gave back was not looked at.
        let locations = self.append_all(&still, false)?;
        for ((hash, _), at) in still.into_iter().zip(locations) {
            self.enter(hash, at)?;
        }
        Ok(())
    }

    /// Gives back the room of dead blocks in a segment, as far as the file system can; how much. Only here is it certain
    /// that a block which the index does not name is not on its way into it.
    fn hollow(&mut self, number: u32, blocks: &[(Hash, BlockLocation)]) -> Result<u64> {
        self.usable()?;
        // Where a block was copied to must be durable before its old place goes.
        self.commit()?;
        let doing = || format!("emptying block file {number}");
        let segment = self.shared.segment(number)?;
        let before = segment.room().context(doing())?;
        for (hash, at) in blocks {
            if self.shared.find(hash)? == Some(*at) {
                continue;
            }
            if let Err(error) = segment.hollow(hash, *at) {
                log::info!("dead blocks use space until they are compacted: {error}");
                break;
            }
        }
        let freed = before.saturating_sub(segment.room().context(doing())?);
        if freed > 0 {
            self.account(number)?.hollow += freed;
            self.shared.bytes.fetch_sub(freed, Ordering::Relaxed);
        }
        Ok(freed)
    }

    /// Deletes a segment: first from the index, durably, then its file.
    pub(super) fn drop_segment(&mut self, number: u32) -> Result<()> {
        self.usable()?;
        self.commit()?;
        let account = *self.account(number)?;
        self.accounts.clear();
        if number == self.segment.number || account.blocks > 0 {
            return Ok(());
        }
        let name = name_of(number);
        let length = self.shared.folder.size_of(&name);
        let notes = [notes::length(DELETED, number, length), notes::length(DAMAGED, number, None)];
        self.write_index(&IndexChange { dropped: Some(number), notes: &notes, ..IndexChange::default() })?;
        self.shared.open.lock().remove(number);
        if let Some(length) = length {
            let folder = &self.shared.folder;
            folder.remove(&name).context(format!("removing {}", folder.shown(&name).display()))?;
            self.shared.bytes.fetch_sub(length.saturating_sub(account.hollow), Ordering::Relaxed);
        }
        Ok(())
    }
}

enum WakeReason {
    Op(WriterOp),
    Silence,
    Closed,
}

/// The next request, or a pause without one.
fn wait(queue: &async_channel::Receiver<WriterOp>, pause: Duration) -> WakeReason {
    smol::block_on(smol::future::or(
        async { queue.recv().await.map_or(WakeReason::Closed, WakeReason::Op) },
        async {
            pinfold_base::runtime::sleep(pause).await;
            WakeReason::Silence
        },
    ))
}
