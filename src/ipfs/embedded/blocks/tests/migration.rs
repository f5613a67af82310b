//! Opening and migrating a store of format 1.

use super::*;
use digest::{DigestedTable, SummedTxn};

/// Replaces the index of a closed store with one of format 1.
pub(crate) fn make_legacy(folder: &Path) {
    let store = BlockStore::open(config(folder)).unwrap();
    let (entries, accounts) = (entries(&store), store.shared.accounts().unwrap());
    let mark = recover::mark_in(&store.shared, &store.shared.tables.read().unwrap()).unwrap();
    let pins = store.pin_rows(None, usize::MAX).unwrap();
    drop(store);
    for path in ["mdb", "table", "map"].map(|extension| files_with(folder, extension)).concat() {
        std::fs::remove_file(path).unwrap();
    }
    let write = |tables: &Tables, txn: &mut heed::RwTxn<'_>| {
        tables.meta.put(txn, recover::VERSION, &[1])?;
        pins.iter().try_for_each(|(key, row)| tables.pins.put(txn, key, row))?;
        let mut txn = SummedTxn { tables, txn, sum: 0 };
        for Entry { record, .. } in &entries {
            txn.set(DigestedTable::Legacy, &record.hash.to_bytes(), Some(&record.at.to_bytes()))?;
        }
        for (number, account) in &accounts {
            txn.set(DigestedTable::Segments, &number.to_be_bytes(), Some(&account.to_bytes()[..24]))?;
        }
        txn.finish(mark).map(drop)
    };
    let tables = Tables::open(&Arc::new(DirHandle::open(folder).unwrap()), env::MAP_SIZE).unwrap();
    tables.change("writing", write).unwrap();
}

fn legacy_store(folder: &Path, count: u64, len: usize) -> Vec<(Cid, Bytes)> {
    let blocks: Vec<_> = (0..count).map(|n| block(n, len + n as usize % 100)).collect();
    put(&BlockStore::open(config(folder)).unwrap(), &blocks).unwrap();
    make_legacy(folder);
    blocks
}

#[test]
fn a_migration_keeps_the_block_files_sorts_the_entries_and_frees_the_old_index() {
    let folder = memory_folder();
    let blocks = legacy_store(folder.path(), 6_000, 8);
    let contents =
        || Vec::from_iter(files_with(folder.path(), "blocks").iter().map(|f| std::fs::read(f).unwrap()));
    // Parts that are large enough to use the temporary file, and a map that the old index has filled.
    let map_size = folder.path().join(env::FILE).metadata().unwrap().len();
    let open = || {
        BlockStore::open(StoreConfig { segment_size: 32 << 20, map_size, ..config(folder.path()) }).unwrap()
    };
    let (before, store) = (contents(), open());
    block_on(store.migrate()).unwrap();
    assert!(entries(&store)
        .iter()
        .map(|entry| &entry.record.hash)
        .eq(blocks.iter().map(|(cid, _)| cid.hash())));
    drop(store);
    let store = open();
    assert_holds_exactly(&store, &blocks);
    assert!(store.shared.tables.size() < map_size / 4 && contents() == before);
    assert_eq!(store.incident(), Ok(None));
}

#[test]
fn a_migration_that_is_killed_after_any_commit_continues() {
    let folder = memory_folder();
    let blocks = legacy_store(folder.path(), 400, 300);
    let store = BlockStore::open(config(folder.path())).unwrap();
    let mut migration = Some(block_on(store.sort_legacy_rows()).unwrap());
    remove(&store, &blocks[390..]).unwrap();
    while let Some(remaining) = migration {
        migration = block_on(store.migrate_batch(remaining)).unwrap();
        let copy = cut_power(folder.path());
        assert_eq!(surveyed_faults(copy.path()), [""; 0]);
        let after = BlockStore::open(config(copy.path())).unwrap();
        assert_holds_exactly(&after, &blocks[..390]);
        block_on(after.migrate()).unwrap();
        assert_holds_exactly(&after, &blocks[..390]);
    }
}

#[test]
fn a_full_disk_is_emptied_with_the_old_index_and_then_migrated() {
    let Some(tiny) = Tiny::mount("40m") else {
        return testkit::skip("no permission to mount a small file system");
    };
    let folder = tiny.folder.path().join("blocks");
    let blocks = legacy_store(&folder, 300, 10_000);
    assert!(std::fs::write(tiny.folder.path().join("others"), vec![1; 40 << 20]).is_err());
    let store = BlockStore::open(config(&folder)).unwrap();
    assert_eq!(block_on(store.migrate()).unwrap_err().kind(), Kind::Full);
    let (kept, dead): (Vec<_>, Vec<_>) = blocks.into_iter().partition(|(_, data)| data[0] % 3 == 0);
    remove(&store, &dead).unwrap();
    let both = async { futures::join!(store.keep_migrating(), store.compact()).1 };
    block_on(runtime::timeout(std::time::Duration::from_secs(60), "migrating", both)).unwrap();
    assert!(!store.shared.index.is_migrating());
    assert_holds_exactly(&store, &kept);
}

#[test]
fn records_that_do_not_overlap_have_different_ids() {
    let (mut dice, mut ids) = (testkit::dice::Dice::new("legacy ids"), RoaringTreemap::new());
    for segment in [0, 1, 2, u32::MAX] {
        for mut offset in [16, (1 << 28) - 4_096, 15 << 28] {
            for _ in 0..200 {
                let len = MAX_BLOCK as u32 >> dice.below(23);
                let record =
                    Record::of(hash::sha256(b""), segment::BlockLocation { segment, offset, len }, &[]);
                let id = legacy::entry_of(record).id;
                assert!(id >= legacy::FIRST_ID && ids.insert(id), "{record:?}");
                offset = record.span().end as u32;
            }
        }
    }
}
