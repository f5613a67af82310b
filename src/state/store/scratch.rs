//! A [`StateStore`] whose writes stay in memory on top of another one, to learn what log entries would do.

use super::overlay::{Overlay, Row};
use super::{Applied, RowState, SnapshotSink, SnapshotSource, StateStore, Table, WriteBatch};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use std::sync::Arc;

pub struct ScratchState<F> {
    base: Arc<dyn StateStore>,
    overlay: Mutex<Overlay>,
    on_write: F,
}

impl<F: Fn(&WriteBatch) -> Result<()>> ScratchState<F> {
    /// The replicated tables of `base` must not change meanwhile.
    pub fn new(base: Arc<dyn StateStore>, on_write: F) -> Self {
        let overlay = Overlay::new(Table::ALL.map(|table| base.count(table)), base.applied());
        ScratchState { base, overlay: Mutex::new(overlay), on_write }
    }

    /// A scan of the overlay on top of the first rows of the base, as many as `read_base` is asked for.
    fn merged(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
        read_base: impl Fn(usize) -> Result<Vec<Row>>,
    ) -> Result<Vec<Row>> {
        let (overlay, mut wanted) = (self.overlay.lock(), limit);
        loop {
            // The overlay may hide any number of base rows, so read more until enough remain.
            let base = read_base(wanted)?;
            let alive = base.iter().filter(|(key, _)| overlay.get(table, key) != Some(None)).count();
            if base.len() < wanted || alive >= limit {
                let base = base.iter().map(|(key, value)| Ok((&key[..], &value[..])));
                return overlay.scan_prefix(table, prefix, after, limit, base);
            }
            wanted = wanted.saturating_mul(2);
        }
    }
}

fn volatile<T>() -> Result<T> {
    Err(Error::internal("a scratch state cannot be stored"))
}

impl<F: Fn(&WriteBatch) -> Result<()> + Send + Sync + 'static> StateStore for ScratchState<F> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        match self.overlay.lock().get(table, key) {
            Some(value) => Ok(value.map(<[u8]>::to_vec)),
            None => self.base.get(table, key),
        }
    }

    fn scan(&self, table: Table, after: Option<&[u8]>, limit: usize) -> Result<Vec<Row>> {
        self.merged(table, b"", after, limit, |wanted| self.base.scan(table, after, wanted))
    }

    fn scan_prefix(&self, table: Table, prefix: &[u8], after: &[u8], limit: usize) -> Result<Vec<Row>> {
        self.merged(table, prefix, Some(after), limit, |wanted| {
            self.base.scan_prefix(table, prefix, after, wanted)
        })
    }

    fn count(&self, table: Table) -> u64 {
        self.overlay.lock().count(table)
    }

    fn write(&self, batch: WriteBatch) -> Result<()> {
        (self.on_write)(&batch)?;
        self.overlay.lock().write(batch, |table, key| Ok(self.base.get(table, key)?.is_some()))
    }

    fn flush(&self) -> Result<Applied> {
        volatile()
    }

    fn row_state(&self, table: Table, key: &[u8]) -> RowState {
        self.overlay.lock().row_state(table, key)
    }

    fn applied(&self) -> Applied {
        self.overlay.lock().applied()
    }

    fn durable(&self) -> Applied {
        self.base.durable()
    }

    fn full(&self) -> Option<String> {
        None
    }

    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>> {
        volatile()
    }

    fn begin_install(&self) -> Result<Box<dyn SnapshotSink>> {
        volatile()
    }

    fn install(&self, _: Box<dyn SnapshotSink>, _: Applied) -> Result<()> {
        volatile()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::MemoryState;

    #[test]
    fn a_scan_passes_deleted_rows_and_the_base_keeps_them() {
        let rows = |keys: std::ops::Range<u8>, exist: bool| {
            WriteBatch::new(keys.map(|key| (Table::Meta, vec![key], exist.then(Vec::new))).collect(), None)
        };
        let base = Arc::new(MemoryState::new());
        base.write(rows(0..20, true)).unwrap();
        let scratch = ScratchState::new(base.clone(), |_: &WriteBatch| Ok(()));
        scratch.write(rows(0..18, false)).unwrap();
        scratch.write(rows(30..40, true)).unwrap();
        let keys = scratch.scan(Table::Meta, None, 3).unwrap().into_iter().flat_map(|(key, _)| key);
        assert_eq!((Vec::from_iter(keys), base.count(Table::Meta)), (vec![18, 19, 30], 20));
    }

    #[test]
    fn a_scan_of_a_prefix_merges_only_the_rows_with_that_prefix() {
        let rows = |keys: &[[u8; 2]], exist: bool| {
            WriteBatch::new(
                keys.iter().map(|key| (Table::Meta, key.to_vec(), exist.then(Vec::new))).collect(),
                None,
            )
        };
        let base = Arc::new(MemoryState::new());
        base.write(rows(&[[0, 1], [1, 1], [1, 2], [1, 4], [2, 1]], true)).unwrap();
        let scratch = ScratchState::new(base, |_: &WriteBatch| Ok(()));
        scratch.write(rows(&[[1, 1], [1, 2]], false)).unwrap();
        scratch.write(rows(&[[1, 5], [2, 0]], true)).unwrap();
        let keys = |limit| {
            Vec::from_iter(
                scratch.scan_prefix(Table::Meta, &[1], &[1], limit).unwrap().into_iter().map(|(key, _)| key),
            )
        };
        assert_eq!((keys(1), keys(9)), (vec![vec![1, 4]], vec![vec![1, 4], vec![1, 5]]));
    }
}
