//! All durable state of the cluster, in two LMDB environments.
//!
//! *log*: Raft entries, hard state, snapshot mark, this directory's Raft id; every [`LogStore::append`] is
//! one durable commit (two flushes). *state*: pins, members, local tracker records, applied index in the same
//! transaction; committed lazily, with what is not yet committed kept in an in-memory overlay that every read
//! sees. The state may lag the log, never lead it; the log is truncated only below the state's *durable*
//! applied index, so a crash costs a replay, never a pin.
//!
//! The traits here have two implementations: `lmdb` for production, and `memory` for the simulator.

pub mod changes;
mod crc;
pub(crate) mod files;
pub mod frozen;
pub mod lmdb;
pub mod memory;
mod overlay;
pub mod pages;
pub mod record;
pub mod recover;
pub mod rotate;
pub mod scratch;
pub(crate) mod swap;
#[cfg(test)]
mod tests;

pub use crate::compat::upgrade;
pub use crc::crc32c;
pub use lmdb::{open_log, open_state, LmdbLog, LmdbState, StoreOptions};

use pinfold_base::error::Result;
use raft::eraftpb::{Entry, HardState};
use serde::{Deserialize, Serialize};

/// A Raft id: a random, non-zero u64 made once per data directory. A re-flashed card comes back
/// with a new one, because raft-rs aborts the process when an empty log returns under an old id.
pub type RaftId = u64;

/// How far a peer has applied the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Applied {
    /// Index of the last applied entry.
    pub index: u64,
    pub term: u64,
}

/// The tables of the state environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Table {
    /// CID bytes → versioned pin record. Replicated.
    Pins,
    /// Raft id (u64 BE) → versioned member record. Replicated.
    Members,
    /// Small named records of the replicated state (ConfState, digest, removed raft ids …). Replicated.
    Meta,
    /// Local tracker records; never replicated, kept across a snapshot install.
    Local,
}

impl Table {
    pub const ALL: [Table; 4] = [Table::Pins, Table::Members, Table::Meta, Table::Local];
    /// Those that a snapshot carries.
    pub const REPLICATED: [Table; 3] = [Table::Pins, Table::Members, Table::Meta];
}

/// Longest key in bytes (LMDB's own limit is 511).
pub const MAX_KEY: usize = 400;
/// Largest value in bytes.
pub const MAX_VALUE: usize = 1 << 20;

/// A set of writes that becomes visible at once and durable at once.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch {
    /// `None` deletes.
    pub writes: Vec<(Table, Vec<u8>, Option<Vec<u8>>)>,
    /// The applied mark after these writes; `None` for local records.
    pub applied: Option<Applied>,
    /// For a prefix of `writes`, whether each row existed before this batch. Saves the store a lookup.
    pub existed: Vec<bool>,
}

impl WriteBatch {
    pub fn new(writes: Vec<(Table, Vec<u8>, Option<Vec<u8>>)>, applied: Option<Applied>) -> WriteBatch {
        WriteBatch { writes, applied, existed: Vec::new() }
    }
}

/// The durability of a row's latest write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowState {
    /// Not part of any commit yet. The commit that includes it will also include every write made so far.
    Buffered,
    Committing,
    Durable,
}

/// The state environment, as the machine, the tracker and queries see it. Thread-safe; all calls block.
pub trait StateStore: Send + Sync + 'static {
    /// One value, overlay first.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>>;
    /// At most `limit` rows with keys strictly after `after` (`None`: from the start), in key order,
    /// overlay merged in. Short read transactions: callers page.
    fn scan(&self, table: Table, after: Option<&[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Vec<u8>)>>;
    /// The same for the keys with a prefix, which `after` must have too. A store that stops at the end of the prefix
    /// saves skipping the deleted rows behind it.
    fn scan_prefix(
        &self,
        table: Table,
        prefix: &[u8],
        after: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        const GROWTH: usize = 4;
        let mut found: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
        while found.len() < limit {
            let (had, last) = (found.len(), found.last().map_or(after, |(key, _)| key));
            let wanted = (GROWTH * had.max(1)).min(limit - had);
            let rows = self.scan(table, Some(last), wanted)?;
            found.extend(rows.into_iter().take_while(|(key, _)| key.starts_with(prefix)));
            if found.len() < had + wanted {
                break;
            }
        }
        Ok(found)
    }
    /// Number of rows, from a counter (no disk access).
    fn count(&self, table: Table) -> u64;
    /// Adds writes to the overlay. Refuses with [`pinfold_base::Kind::Full`] before the disk is full.
    fn write(&self, batch: WriteBatch) -> Result<()>;
    /// Commits the overlay durably; returns the durable applied mark.
    fn flush(&self) -> Result<Applied>;
    /// Whether the overlay is nearly at the size where a write must wait for a flush.
    fn is_flush_due(&self) -> bool {
        false
    }
    fn row_state(&self, table: Table, key: &[u8]) -> RowState;
    /// The pins and tracker records that were written since `mark`; `None` if the store keeps no track of that.
    fn pin_changes(&self, _mark: Option<changes::ChangeMark>) -> Option<changes::PinChanges> {
        None
    }
    /// Makes [`StateStore::pin_changes`] list a pin although none of its rows is written.
    fn touch_pin(&self, _key: &[u8]) {}
    /// The applied mark that reads see.
    fn applied(&self) -> Applied;
    /// The applied mark that would survive a power cut now.
    fn durable(&self) -> Applied;
    /// The error message, if new work must be refused because the disk is nearly full.
    fn full(&self) -> Option<String>;
    /// Flushes, then returns a consistent view of the replicated tables at one applied mark.
    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>>;
    /// Starts building a replacement of the replicated tables beside the present ones.
    fn begin_install(&self) -> Result<Box<dyn SnapshotSink>>;
    /// Atomically replaces the replicated tables by what the sink received (local records stay).
    /// Durable when it returns, and quick when the sink was finished.
    fn install(&self, sink: Box<dyn SnapshotSink>, applied: Applied) -> Result<()>;
}

/// A snapshot being read: constant memory, one read transaction.
pub trait SnapshotSource: Send {
    /// The mark the snapshot was taken at.
    fn applied(&self) -> Applied;
    /// The next rows, at most about `max_bytes`; empty at the end.
    fn next(&mut self, max_bytes: usize) -> Result<Vec<(Table, Vec<u8>, Vec<u8>)>>;
    /// At most `limit` rows of one table, from the key `start` on. Not to be mixed with
    /// [`SnapshotSource::next`].
    fn rows_from(&self, table: Table, start: &[u8], limit: usize) -> Result<Vec<(Vec<u8>, Vec<u8>)>>;
}

pub trait SnapshotSink: Send {
    /// Adds rows, in the order the source gave them.
    fn put(&mut self, rows: Vec<(Table, Vec<u8>, Vec<u8>)>) -> Result<()>;
    /// Call after the last row. Does the slow work in advance, so that [`StateStore::install`] is quick.
    fn finish(&mut self) -> Result<()> {
        Ok(())
    }
    /// For the implementation of [`StateStore::install`].
    fn into_any(self: Box<Self>) -> Box<dyn std::any::Any>;
}

/// The Raft identity of a data directory, and the cluster that it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incarnation {
    pub raft_id: RaftId,
    /// Random id of the cluster, made at its founding; 0 while not yet a member of any.
    pub cluster_id: u64,
}

/// What one durable commit of the log environment holds.
#[derive(Clone, Debug, Default)]
pub struct LogBatch {
    /// Replaces everything from the first entry's index on.
    pub entries: Vec<Entry>,
    /// The hard state, when it changed.
    pub hard_state: Option<HardState>,
    /// A snapshot was installed: the log restarts empty after this mark.
    pub reset_to: Option<Applied>,
}

/// The log environment. Owned by the consensus driver alone; all calls block. After any error the
/// driver stops: a log that could not write is not written again.
pub trait LogStore: Send + 'static {
    /// The Raft id is generated when the log is created.
    fn incarnation(&self) -> Incarnation;
    /// Sets the cluster id (founding or joining), durable.
    fn set_cluster_id(&mut self, cluster_id: u64) -> Result<()>;
    /// The last hard state; default when none.
    fn hard_state(&self) -> Result<HardState>;
    /// Index of the first entry present, or last + 1.
    fn first_index(&self) -> u64;
    /// Index of the last entry, or of the truncation mark.
    fn last_index(&self) -> u64;
    /// Term of an entry or of the truncation mark (`first_index - 1`); `None` outside. Never asks the disk.
    fn term(&self, index: u64) -> Result<Option<u64>>;
    /// Entries `lo..hi`, at least one, stopping at `max_bytes` or before a damaged entry. Fails with
    /// [`pinfold_base::Kind::Corrupt`] if the first one is damaged.
    fn entries(&self, lo: u64, hi: u64, max_bytes: u64) -> Result<Vec<Entry>>;
    /// One durable commit.
    fn append(&mut self, batch: LogBatch) -> Result<()>;
    /// Forgets entries up to and including `index` (lazily durable; the mark keeps its term).
    fn truncate(&mut self, index: u64) -> Result<()>;
}

/// Opens (or makes) both environments of a data directory: `<dir>/log` and `<dir>/state`.
pub fn open(dir: &std::path::Path) -> Result<(lmdb::LmdbLog, lmdb::LmdbState)> {
    upgrade::refuse_cut_off(dir)?;
    recover::settle(dir)?;
    let options = lmdb::StoreOptions::default();
    Ok((lmdb::open_log(&dir.join("log"), &options)?, lmdb::open_state(&dir.join("state"), &options)?))
}
