//! A multimap of recent rows in memory and older ones in sorted files. One thread writes, and never makes readers wait for
//! the disk.
//!
//! Rows are not deleted one by one. Readers check their owners, and merges leave out those whose owner has gone.

use super::counts::RefCounts;
use super::run::{Row, Run, RunFolder, RunWriter};
use parking_lot::RwLock;
use pinfold_base::error::{Error, Result};
use std::collections::HashMap;
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(super) struct SpillPolicy {
    /// Bytes of rows that may stay in memory.
    pub memory: usize,
    /// A file is merged with all newer rows once they have this percentage of its size.
    pub merge_percent: u64,
}

#[derive(Default)]
pub(super) struct Table(RwLock<Parts>);

#[derive(Default)]
struct Parts {
    recent: RecentRows,
    /// Oldest first.
    runs: Vec<Arc<Run>>,
}

/// Two large allocations, which the allocator can give back to the system.
#[derive(Default)]
struct RecentRows {
    /// Each row follows the offset of the previous one with its key, or `u32::MAX`.
    bytes: Vec<u8>,
    latest: HashMap<u32, u32>,
}

impl RecentRows {
    fn get(&self, key: u32) -> impl Iterator<Item = Row<'_>> {
        let mut offset = self.latest.get(&key).copied();
        std::iter::from_fn(move || {
            let (previous, row) = self.bytes.get(offset? as usize..)?.split_first_chunk()?;
            offset = Some(u32::from_le_bytes(*previous));
            Row::decode(row)
        })
    }

    /// Visits these rows and those of the files, by key.
    fn merge(&self, runs: &[Arc<Run>], mut visit: impl FnMut(Row<'_>) -> Result<()>) -> Result<()> {
        let mut keys = Vec::from_iter(self.latest.keys().copied());
        keys.sort_unstable();
        let mut recent = keys.into_iter().flat_map(|key| self.get(key)).peekable();
        let mut cursors = runs.iter().map(|run| run.rows()).collect::<Result<Vec<_>>>()?;
        loop {
            let heads = cursors.iter().enumerate().filter_map(|(index, cursor)| Some((index, cursor.row()?)));
            let Some((index, least)) = heads.min_by_key(|(_, row)| row.key) else {
                return recent.try_for_each(visit);
            };
            while let Some(row) = recent.next_if(|row| row.key <= least.key) {
                visit(row)?;
            }
            visit(least)?;
            cursors[index].advance()?;
        }
    }
}

impl Table {
    pub fn insert(&self, row: Row<'_>) {
        let RecentRows { bytes, latest } = &mut self.0.write().recent;
        let previous = latest.insert(row.key, bytes.len() as u32).unwrap_or(u32::MAX);
        bytes.extend_from_slice(&previous.to_le_bytes());
        row.encode(bytes);
    }

    /// Whether `test` accepts a row with this key.
    pub fn any(&self, key: u32, mut test: impl FnMut(Row<'_>) -> bool) -> Result<bool> {
        let parts = self.0.read();
        let (is_recent, runs) = (parts.recent.get(key).any(&mut test), parts.runs.clone());
        drop(parts);
        runs.iter().try_fold(is_recent, |found, run| Ok(found || run.any(key, &mut test)?))
    }

    pub fn each(&self, key: u32, mut visit: impl FnMut(Row<'_>)) -> Result<()> {
        let never = |row: Row<'_>| {
            visit(row);
            false
        };
        self.any(key, never).map(drop)
    }

    pub fn scan(&self, visit: impl FnMut(Row<'_>) -> Result<()>) -> Result<()> {
        let parts = self.0.read();
        parts.recent.merge(&parts.runs, visit)
    }

    pub fn is_over(&self, policy: SpillPolicy) -> bool {
        self.0.read().recent.bytes.len() > policy.memory
    }

    /// Moves the recent rows to a file. A failure changes nothing.
    pub fn spill(&self, folder: &RunFolder, policy: SpillPolicy, owners: &RefCounts) -> Result<()> {
        let parts = self.0.read();
        let (mut untouched, mut bytes) = (parts.runs.len(), parts.recent.bytes.len() as u64);
        if !folder.has_room(bytes) {
            return Err(Error::full(
                "the disk of this peer's data folder is too full for the list of public blocks: make room on it",
            ));
        }
        for (index, run) in parts.runs.iter().enumerate().rev() {
            if bytes * 100 >= run.size() * policy.merge_percent && folder.has_room(bytes + run.size()) {
                untouched = index;
            }
            bytes += run.size();
        }
        let mut writer = RunWriter::new(folder)?;
        let write = |row: Row<'_>| if owners.contains(row.owner) { writer.push(row) } else { Ok(()) };
        parts.recent.merge(&parts.runs[untouched..], write)?;
        let runs = [&parts.runs[..untouched], &[Arc::new(writer.finish()?)]].concat();
        drop(parts);
        // Closing the old files deletes them, which is too slow to do under the lock.
        let _old = std::mem::replace(&mut *self.0.write(), Parts { recent: RecentRows::default(), runs });
        Ok(())
    }
}
