//! How many reads a lookup takes, and that only a full hash finds a block.

use super::*;
use std::sync::atomic::AtomicBool;

/// The read calls that this thread makes; `None` if the kernel does not count them.
fn reads_of(work: impl FnOnce()) -> Option<u64> {
    let count = || {
        let mut text = [0; 512];
        File::open("/proc/thread-self/io").ok()?.read_at(&mut text, 0).ok()?;
        String::from_utf8_lossy(&text)
            .lines()
            .find_map(|line| line.strip_prefix("syscr: ")?.parse::<u64>().ok())
    };
    let before = count()?;
    work();
    Some(count()? - before - 1)
}

#[test]
fn a_cold_block_takes_three_reads_its_neighbours_one_and_new_ones_only_the_filter() {
    let folder = memory_folder();
    let blocks: Vec<_> = (0..5_000).map(|n| block(n, 8)).collect();
    put(&BlockStore::open(config(folder.path())).unwrap(), &blocks).unwrap();
    let store = BlockStore::open(config(folder.path())).unwrap();
    let read = |blocks: &[(Cid, Bytes)]| {
        reads_of(|| blocks.iter().for_each(|(cid, _)| _ = store.get(cid).unwrap().unwrap()))
    };
    // The last key in a group of hints costs an extra read. Keys depend on a random salt, so pick a low one.
    let low = (600..700).min_by_key(|n| store.shared.index.key_of(blocks[*n].0.hash())).unwrap();
    let Some(cold) = read(&blocks[low..=low]) else {
        return testkit::skip("the kernel does not count reads");
    };
    assert_eq!((cold, read(&blocks[700..1_000])), (3, Some(300)));

    let is_absent = |n: &u64| store.size(&block(*n, 9).0) == Ok(None);
    assert!((0..10).all(|n| is_absent(&n)));
    // With the hints destroyed, only the filter can answer.
    let map = File::options().write(true).open(&files_with(folder.path(), "map")[0]).unwrap();
    map.write_all_at(&vec![0; 39_000], 8_100).unwrap();
    assert!((0..2_000).filter(is_absent).count() > 1_960);
}

#[test]
fn hashes_with_the_same_key_are_told_apart() {
    // The key covers only the digest. These hints fill several groups of a map.
    let cid = |code: u64| Cid::new_v1(RAW, Hash::wrap(code, &[7; 64]).unwrap());
    let folder = memory_folder();
    let store = BlockStore::open(config(folder.path())).unwrap();
    let location = |len| segment::BlockLocation { len, ..Default::default() };
    for n in 1..1_100 {
        store.shared.index.insert(&Record::of(*cid(n.into()).hash(), location(n), &[]), None);
    }
    for _in_memory_and_in_files in 0..2 {
        for n in [1_099, 1, 600, 1_100] {
            assert_eq!(store.size(&cid(n)), Ok((n < 1_100).then_some(n)));
        }
        block_on(store.commit()).unwrap();
    }
}

#[test]
fn maps_stay_few_and_index_files_go_with_their_blocks() {
    let folder = memory_folder();
    let store = BlockStore::open(config(folder.path())).unwrap();
    let blocks: Vec<_> = (0..1_600).map(|n| block(n, 8)).collect();
    fill(&store, &blocks);
    let files = || ["table", "map"].map(|extension| files_with(folder.path(), extension).len());
    assert!(matches!(files(), [100, 1..=3]), "{:?}", files());
    remove(&store, &blocks).unwrap();
    block_on(store.compact()).unwrap();
    assert_eq!((files(), store.shared.index.size()), ([0, 0], 0));
    assert!(store.shared.tables.removed.is_empty(&store.shared.tables.read().unwrap()).unwrap());
}

#[test]
fn a_block_is_found_while_it_is_migrated_and_moved() {
    let folder = memory_folder();
    let blocks: Vec<_> = (0..600).map(|n| block(n, 1_000)).collect();
    put(&BlockStore::open(config(folder.path())).unwrap(), &blocks).unwrap();
    migration::make_legacy(folder.path());
    let (store, is_done) = (BlockStore::open(config(folder.path())).unwrap(), AtomicBool::new(false));
    let (kept, dead): (Vec<_>, Vec<_>) = blocks.into_iter().partition(|(_, data)| data[0] % 3 == 0);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for (cid, data) in kept.iter().cycle().take_while(|_| !is_done.load(Ordering::SeqCst)) {
                assert_eq!(store.get(cid).unwrap().as_ref(), Some(data));
            }
        });
        let result = block_on(store.migrate()).and(remove(&store, &dead)).and(block_on(store.compact()));
        is_done.store(true, Ordering::SeqCst);
        result.unwrap();
    });
    assert_holds_exactly(&store, &kept);
}

#[test]
fn a_block_that_is_adopted_in_the_middle_of_its_lookup_is_found() {
    let (folder, (cid, data)) = (memory_folder(), block(1, 10));
    put(&BlockStore::open(config(folder.path())).unwrap(), &[(cid, data)]).unwrap();
    migration::make_legacy(folder.path());
    let store = BlockStore::open(config(folder.path())).unwrap();
    let late = || block_on(store.migrate()).and_then(|()| legacy::find(&store.shared.tables, cid.hash()));
    assert!(store.shared.index.find(cid.hash(), late).unwrap().is_some());
}
