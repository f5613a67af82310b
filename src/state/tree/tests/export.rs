//! What an export says of its pins, and how much it reads for that.

use super::*;
use crate::store::{RowState, SnapshotSink, SnapshotSource, StateStore, Table, WriteBatch};
use crate::tree::transfer::was_withheld;
use pinfold_base::error::Result;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

struct CountedStore {
    store: Arc<dyn StateStore>,
    reads: AtomicUsize,
}

impl StateStore for CountedStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.reads.fetch_add(1, Relaxed);
        self.store.get(table, key)
    }
    fn scan(&self, table: Table, after: Option<&[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        self.reads.fetch_add(1, Relaxed);
        self.store.scan(table, after, limit)
    }
    fn count(&self, table: Table) -> u64 {
        self.store.count(table)
    }
    fn write(&self, batch: WriteBatch) -> Result<()> {
        self.store.write(batch)
    }
    fn flush(&self) -> Result<Applied> {
        self.store.flush()
    }
    fn row_state(&self, table: Table, key: &[u8]) -> RowState {
        self.store.row_state(table, key)
    }
    fn applied(&self) -> Applied {
        self.store.applied()
    }
    fn durable(&self) -> Applied {
        self.store.durable()
    }
    fn full(&self) -> Option<String> {
        self.store.full()
    }
    fn snapshot(&self) -> Result<Box<dyn SnapshotSource>> {
        self.store.snapshot()
    }
    fn begin_install(&self) -> Result<Box<dyn SnapshotSink>> {
        self.store.begin_install()
    }
    fn install(&self, sink: Box<dyn SnapshotSink>, applied: Applied) -> Result<()> {
        self.store.install(sink, applied)
    }
}

/// A folder whose files share one pin.
fn with_files(count: EntryId) -> World {
    let mut world = World::new();
    world.apply(
        [keep("a"), folder(20, ROOT)].into_iter().chain((100..100 + count).map(|id| file(id, 20, "a", "a"))),
    );
    world
}

#[test]
fn a_line_is_withheld_if_its_files_are_private_or_removed() {
    let removal = Op::Remove { what: first(20), replaced: false };
    for (change, expected) in [(None, false), (Some(Op::Set(20, private())), true), (Some(removal), true)] {
        let mut world = with_files(1);
        change.into_iter().for_each(|op| world.apply([op]));
        let line = world.tree.export(Viewer::Board).next().expect("a line").expect("readable");
        assert_eq!(was_withheld(&line), expected);
    }
}

#[test]
fn an_export_reads_in_proportion_to_its_entries() {
    let [few, many] = [200, 1_000].map(|count| {
        let counted = Arc::new(CountedStore { store: with_files(count).tree.0, reads: AtomicUsize::new(0) });
        let lines: Result<Vec<_>> = Tree(counted.clone()).export(Viewer::Board).collect();
        (lines.expect("readable").len(), counted.reads.load(Relaxed))
    });
    assert!(many.0 > 2 * few.0, "the pin's line is repeated: {few:?}, {many:?}");
    assert!(many.1 <= 5 * few.1, "{few:?}, {many:?}");
}
