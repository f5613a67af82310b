//! LMDB reuses free pages but never shortens its file, so a mostly free file is replaced by a compact copy.
//!
//! The copy is flushed and renamed over the file, and nothing is committed until that rename is durable. A
//! power cut leaves one of two files with the same rows.

use super::{open_with_fallback, Environment};
use pinfold_base::durable;
use pinfold_base::error::{Context as _, Result};
use pinfold_base::lookup::hint;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

const COPY: &str = "compact.mdb";
/// A file is compacted when it is this many times as large as its pages in use. One commit can double it.
const SPARSE: u64 = 4;

pub(super) fn remove_copy(dir: &Path) {
    if hint::exists(&dir.join(COPY)) {
        let _ = std::fs::remove_file(dir.join(COPY));
    }
}

impl<const N: usize> Environment<N> {
    /// Nobody may write or begin a snapshot meanwhile; readers wait only for the rename.
    pub(in crate::store::lmdb) fn compact_if_sparse(&self, min_size: u64) -> Result<()> {
        let size = self.dir.join("data.mdb").metadata().map_or(0, |file| file.len());
        let has_snapshot = self.held.lock().iter().any(|txn| txn.strong_count() > 0);
        if size < min_size || has_snapshot || self.cannot_compact.load(Relaxed) {
            return Ok(());
        }
        let used = self.used_bytes()?;
        if used * SPARSE > size || !self.space.has_room_for(used) {
            return Ok(());
        }
        if let Err(error) = self.write_copy(&self.dir.join(COPY)) {
            log::warn!("store: cannot compact the database, which keeps its size until a restart: {error}");
            self.cannot_compact.store(true, Relaxed);
            remove_copy(&self.dir);
            return Ok(());
        }
        self.switch_to_copy().context(format!("compacting the database in {}", self.dir.display()))?;
        log::info!("store: compacted {} from {} to {} MiB", self.dir.display(), size >> 20, used >> 20);
        Ok(())
    }

    fn used_bytes(&self) -> Result<u64> {
        self.read(|tables, txn| {
            tables.iter().try_fold(0, |sum, table| {
                let stat = table.stat(txn)?;
                Ok(sum
                    + (stat.branch_pages + stat.leaf_pages + stat.overflow_pages) as u64
                        * u64::from(stat.page_size))
            })
        })
    }

    /// After an error the environment stays closed, since either file may be the one that survives.
    fn switch_to_copy(&self) -> Result<()> {
        let mut live = self.live.write();
        let map_size = live.take().ok_or_else(|| self.closed())?.size;
        std::fs::rename(self.dir.join(COPY), self.dir.join("data.mdb"))?;
        // The lock file has the old transaction number, which LMDB would keep if `state check` has it open.
        std::fs::remove_file(self.dir.join("lock.mdb"))?;
        durable::sync_folder(&self.dir)?;
        self.space.follow_file();
        *live = Some(open_with_fallback(&self.dir, &self.tables, map_size, map_size / SPARSE as usize)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::store::{open_state, Applied, StateStore as _, StoreOptions, Table, WriteBatch};

    #[test]
    fn the_file_shrinks_once_its_rows_are_deleted_and_no_snapshot_reads_it() {
        let (folder, options) =
            (tempfile::tempdir().unwrap(), StoreOptions { compact_from: 1 << 20, ..StoreOptions::default() });
        let size = || folder.path().join("generation-1/data.mdb").metadata().unwrap().len();
        let state = open_state(folder.path(), &options).unwrap();
        let commit = |index, keys: std::ops::Range<u16>, exist: bool| {
            let rows = keys.map(|key| (Table::Pins, key.to_be_bytes().into(), exist.then(|| vec![7; 900])));
            state.write(WriteBatch::new(rows.collect(), Some(Applied { index, term: 1 }))).unwrap();
            state.flush().unwrap();
        };
        commit(1, 0..2_000, true);
        let mut snapshot = state.snapshot().unwrap();
        commit(2, 10..2_000, false);
        assert!(size() > 1 << 20 && snapshot.next(usize::MAX).unwrap().len() == 2_000);
        drop(snapshot);
        commit(3, 9..10, false);
        assert!(size() < 1 << 19, "{}", size());
        commit(4, 20..22, true);
        drop(state);
        let state = open_state(folder.path(), &options).unwrap();
        assert_eq!((state.applied().index, state.scan(Table::Pins, None, 99).unwrap().len()), (4, 11));
    }
}
