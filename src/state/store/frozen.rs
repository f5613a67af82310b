//! A snapshot as a read-only [`StateStore`], so that whatever reads the state can read it at one position of
//! the log.

use super::{Applied, RowState, SnapshotSink, SnapshotSource, StateStore, Table, WriteBatch};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};

/// The replicated tables as they were at one moment. It holds a read transaction, so keep it no longer than
/// necessary.
pub struct FrozenState {
    source: Mutex<Box<dyn SnapshotSource>>,
    counts: [u64; Table::ALL.len()],
}

impl FrozenState {
    /// Blocks while `store` is flushed.
    pub fn of(store: &dyn StateStore) -> Result<FrozenState> {
        let source = Mutex::new(store.snapshot()?);
        Ok(FrozenState { source, counts: Table::ALL.map(|table| store.count(table)) })
    }
}

fn read_only() -> Error {
    Error::internal("a snapshot can only be read")
}

impl StateStore for FrozenState {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let found = self.source.lock().rows_from(table, key, 1)?.pop();
        Ok(found.filter(|(first, _)| first == key).map(|(_, value)| value))
    }

    fn scan(&self, table: Table, after: Option<&[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        // The lowest key above `after`; no key is empty.
        let start = [after.unwrap_or_default(), &[0]].concat();
        self.source.lock().rows_from(table, &start, limit)
    }

    /// Approximate: the rows are counted just after the snapshot is taken.
    fn count(&self, table: Table) -> u64 {
        self.counts[super::overlay::slot(table)]
    }

    fn write(&self, _: WriteBatch) -> Result<()> {
        Err(read_only())
    }

    fn flush(&self) -> Result<Applied> {
        Ok(self.applied())
    }

    fn applied(&self) -> Applied {
        self.source.lock().applied()
    }

    fn row_state(&self, _: Table, _: &[u8]) -> RowState {
        RowState::Durable
    }

    fn durable(&self) -> Applied {
        self.applied()
    }

    fn full(&self) -> Option<String> {
        None
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>> {
        Err(read_only())
    }

    fn begin_install(&self) -> Result<Box<dyn SnapshotSink>> {
        Err(read_only())
    }

    fn install(&self, _: Box<dyn SnapshotSink>, _: Applied) -> Result<()> {
        Err(read_only())
    }
}
