//! Damage to whole files costs only the blocks that fail their hash.

use super::*;

/// Blocks in three files.
fn blocks() -> Vec<(Cid, Bytes)> {
    (0..70).map(|n| block(n, 2_000)).collect()
}

/// A closed store with these blocks, and the file that each is in.
fn closed_store() -> (tempfile::TempDir, Vec<u32>) {
    let folder = memory_folder();
    let store = BlockStore::open(config(folder.path())).unwrap();
    put(&store, &blocks()).unwrap();
    let files = blocks()
        .iter()
        .map(|(cid, _)| store.shared.find(cid.hash()).unwrap().unwrap().record.at.segment)
        .collect();
    (folder, files)
}

/// The numbers of the blocks that cannot be read.
fn unreadable(store: &BlockStore) -> Vec<usize> {
    let is_lost = |(cid, data): &(Cid, Bytes)| store.get(cid).ok().flatten().as_ref() != Some(data);
    blocks().iter().enumerate().filter(|(_, block)| is_lost(block)).map(|(n, _)| n).collect()
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = std::fs::read(path).unwrap();
    change(&mut bytes);
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn a_rebuilt_index_lists_a_rotten_block_and_takes_it_back() {
    for rotten in [30, 69] {
        let (folder, files) = closed_store();
        let path = folder.path().join(segment::name_of(files[rotten]));
        let good = std::fs::read(&path).unwrap();
        let at = good.windows(2_000).rposition(|data| data == blocks()[rotten].1).unwrap();
        edit(&path, |bytes| bytes[at + 100] ^= 1);
        std::fs::remove_file(folder.path().join("data.mdb")).unwrap();
        let store = BlockStore::open(config(folder.path())).unwrap();
        assert_eq!((unreadable(&store), store.losses().count()), (vec![rotten], 1));
        assert_eq!(store.may_have_unlisted_losses(), Ok(true));
        std::fs::write(&path, good).unwrap();
        block_on(store.compact()).and(block_on(store.reread(&drop))).unwrap();
        assert_eq!((unreadable(&store), store.losses().count()), (Vec::new(), 0));
    }
}

#[test]
fn a_damaged_block_file_costs_only_the_blocks_that_are_gone_and_is_read_when_it_is_back() {
    type Damage = (&'static str, fn(&Path), fn(&[usize]) -> &[usize]);
    let kinds: [Damage; 8] = [
        ("short", |path| edit(path, |bytes| bytes.truncate(bytes.len() - 100)), |all| &all[all.len() - 1..]),
        ("magic", |path| edit(path, |bytes| bytes[0] ^= 1), |_| &[]),
        ("mark", |path| edit(path, |bytes| bytes[9] ^= 1), |_| &[]),
        ("first sector", |path| edit(path, |bytes| bytes[..512].fill(0)), |all| &all[..1]),
        ("missing", |path| std::fs::remove_file(path).unwrap(), |all| all),
        ("empty", |path| edit(path, Vec::clear), |all| all),
        ("foreign", |path| std::fs::write(path, "something else entirely").unwrap(), |all| all),
        ("garbage", |path| edit(path, |bytes| bytes.fill(7)), |all| all),
    ];
    for (kind, damage, cost) in kinds {
        for (number, index) in [(2, "current"), (3, "current"), (2, "legacy"), (2, "none")] {
            let has_index = index != "none";
            let case = format!("{kind}, file {number}, index: {index}");
            let (folder, files) = closed_store();
            if index == "legacy" {
                migration::make_legacy(folder.path());
            }
            let path = folder.path().join(segment::name_of(number));
            let good = std::fs::read(&path).unwrap();
            damage(&path);
            if !has_index {
                std::fs::remove_file(folder.path().join("data.mdb")).unwrap();
            }
            let within: Vec<usize> = (0..files.len()).filter(|n| files[*n] == number).collect();
            let store = BlockStore::open(config(folder.path())).unwrap();
            if has_index {
                assert_eq!(store.losses().count(), cost(&within).len() as u64, "{case}");
            }
            assert!(store.incident().unwrap().is_some(), "{case}");
            put(&store, &[block(100, 50)]).unwrap();
            block_on(store.compact()).unwrap();
            assert_eq!(unreadable(&store), cost(&within), "{case}");
            drop(store);
            assert_eq!(
                unreadable(&BlockStore::open(config(folder.path())).unwrap()),
                cost(&within),
                "{case}"
            );

            std::fs::write(&path, good).unwrap();
            let store = BlockStore::open(config(folder.path())).unwrap();
            // Restore the lost blocks as the node would.
            assert_eq!(block_on(store.reread(&drop)), Ok(true), "{case}");
            store.verify_index().unwrap();
            assert_eq!((unreadable(&store), store.losses().count()), (Vec::new(), 0), "{case}");
            assert_eq!((store.usage().blocks, store.size(&block(100, 50).0)), (71, Ok(Some(50))), "{case}");
        }
    }
}

#[test]
fn a_block_file_that_is_deleted_under_an_open_store_costs_only_its_blocks() {
    let (folder, files) = closed_store();
    let store = BlockStore::open(config(folder.path())).unwrap();
    std::fs::remove_file(folder.path().join(segment::name_of(1))).unwrap();
    let gone = files.iter().filter(|number| **number == 1).count();
    assert_eq!(unreadable(&store), Vec::from_iter(0..gone));
    block_on(store.compact()).unwrap();
    assert_eq!(store.losses().count(), gone as u64);
}

#[test]
fn a_changed_row_of_the_legacy_index_is_noticed_and_costs_no_block() {
    let key = blocks()[5].0.hash().to_bytes();
    // Corrupt the key's last byte, which keeps its sort position, or the location that follows it.
    for offset in [key.len() - 1, key.len() + 5] {
        let (folder, _) = closed_store();
        migration::make_legacy(folder.path());
        let path = folder.path().join("data.mdb");
        let store = BlockStore::open(config(folder.path())).unwrap();
        let bytes = std::fs::read(&path).unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        for at in (0..bytes.len()).filter(|at| bytes[*at..].starts_with(&key)).map(|at| at + offset) {
            file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
        }
        assert_eq!(block_on(store.migrate()).unwrap_err().kind(), Kind::Corrupt);
        assert_eq!(store.verify_index().unwrap_err().kind(), Kind::Corrupt);
        assert!(store.fatal_error().is_some(), "its owner opens it again");
        drop(store);
        let store = BlockStore::open(config(folder.path())).unwrap();
        assert_eq!(unreadable(&store), [0; 0]);
        assert!(store.incident().unwrap().is_some_and(|what| what.contains("index was damaged")));
    }
}

#[test]
fn an_index_that_an_earlier_release_wrote_last_is_not_taken_for_damaged() {
    let (folder, _) = closed_store();
    migration::make_legacy(folder.path());
    let store = BlockStore::open(config(folder.path())).unwrap();
    let write = |tables: &Tables, txn: &mut heed::RwTxn<'_>| {
        let mark = tables.meta.get(txn, writer::MARK)?.unwrap()[..12].to_vec();
        tables.meta.put(txn, writer::MARK, &mark)
    };
    store.shared.tables.change("writing", write).unwrap();
    drop(store);
    let store = BlockStore::open(config(folder.path())).unwrap();
    assert_eq!((store.incident(), store.verify_index()), (Ok(None), Ok(())));
    block_on(store.migrate()).unwrap();
    assert_holds_exactly(&store, &blocks());
}

#[test]
fn a_damaged_record_head_does_not_get_its_block_emptied_or_keep_its_file() {
    let folder = memory_folder();
    let store = BlockStore::open(config(folder.path())).unwrap();
    let blocks: Vec<_> = (0..8).map(|n| block(n, 15_000)).collect();
    put(&store, &blocks).unwrap();
    block_on(store.remove(blocks[1..4].iter().map(|(cid, _)| *cid.hash()).collect())).unwrap();
    let path = folder.path().join(segment::name_of(1));
    // The hash in the first record's head.
    let byte = std::fs::read(&path).unwrap()[40];
    File::options().write(true).open(&path).unwrap().write_all_at(&[byte ^ 1], 40).unwrap();
    block_on(store.punch_holes(1)).unwrap();
    block_on(store.compact()).unwrap();
    assert!(store.get(&blocks[0].0).unwrap() == Some(blocks[0].1.clone()) && !path.exists());
}

#[test]
fn a_newer_format_is_refused_and_left_alone() {
    let (folder, _) = closed_store();
    let path = last_segment(folder.path());
    edit(&path, |bytes| bytes[7] = b'2');
    assert_eq!(BlockStore::open(config(folder.path())).err().unwrap().kind(), Kind::Version);
    edit(&path, |bytes| bytes[7] = b'1');
    let store = BlockStore::open(config(folder.path())).unwrap();
    assert_eq!((unreadable(&store), store.incident()), (Vec::new(), Ok(None)));
    store
        .shared
        .tables
        .change("writing", |tables, txn| tables.meta.put(txn, recover::VERSION, &[3]))
        .unwrap();
    drop(store);
    assert_eq!(BlockStore::open(config(folder.path())).err().unwrap().kind(), Kind::Version);
}

#[test]
fn old_block_files_are_not_opened_at_the_start_unless_they_are_too_short() {
    let folder = memory_folder();
    let open = || BlockStore::open(StoreConfig { segment_size: 3_000, ..config(folder.path()) }).unwrap();
    put(&open(), &blocks()).unwrap();
    edit(&folder.path().join(segment::name_of(1)), |bytes| bytes[0] ^= 1);
    let store = open();
    assert_eq!((store.incident(), unreadable(&store)), (Ok(None), Vec::new()));
    drop(store);
    edit(&folder.path().join(segment::name_of(2)), |bytes| bytes.truncate(100));
    let store = open();
    assert_eq!((store.losses().count(), unreadable(&store)), (1, vec![1]));
}

#[test]
fn the_scrub_lists_exactly_the_blocks_that_cannot_be_read() {
    type Damage = (&'static str, fn(&Path), bool);
    let kinds: [Damage; 7] = [
        ("none", |_| {}, false),
        ("hash in a head", |path| edit(path, |bytes| bytes[40] ^= 1), false),
        ("data", |path| edit(path, |bytes| bytes[30_000] ^= 1), true),
        ("heads and data", |path| edit(path, |bytes| bytes[20_000..25_000].fill(0)), true),
        ("last record", |path| edit(path, |bytes| bytes.truncate(bytes.len() - 2_056)), true),
        ("missing", |path| std::fs::remove_file(path).unwrap(), true),
        (
            "another file",
            |path| _ = std::fs::copy(path.with_file_name(segment::name_of(2)), path).unwrap(),
            true,
        ),
    ];
    for (kind, damage, costs_blocks) in kinds {
        for (dead, is_legacy) in [(0, false), (1, false), (1, true)] {
            let (folder, _) = closed_store();
            if is_legacy {
                migration::make_legacy(folder.path());
            }
            let store = BlockStore::open(config(folder.path())).unwrap();
            block_on(store.remove(blocks()[3..3 + dead].iter().map(|(cid, _)| *cid.hash()).collect()))
                .unwrap();
            damage(&folder.path().join(segment::name_of(1)));
            let next = |previous| block_on(store.scrub_file(previous, crate::embedded::Pace::Full)).unwrap();
            let scrubbed: u64 =
                std::iter::successors(next(0), |(number, _)| next(*number)).map(|(_, blocks)| blocks).sum();
            let listed = store.losses().count() as usize;
            // The scrub meets such a block again where it has written it anew.
            let rewritten = usize::from(kind == "hash in a head");
            assert_eq!(
                (scrubbed as usize + dead, listed > 0, listed + dead),
                (70 + rewritten, costs_blocks, unreadable(&store).len()),
                "{kind}, {dead} dead"
            );
        }
    }
}

#[test]
fn the_scrub_mends_a_record_header_before_a_rebuild_needs_it() {
    // The data's length, the hash's length, and the hash.
    for byte in [8, 12, 30] {
        let (folder, _) = closed_store();
        edit(&folder.path().join(segment::name_of(1)), |bytes| {
            bytes[segment::FILE_HEADER as usize + byte] ^= 1
        });
        let store = BlockStore::open(config(folder.path())).unwrap();
        block_on(store.scrub_file(0, crate::embedded::Pace::Full)).unwrap();
        drop(store);
        std::fs::remove_file(folder.path().join("data.mdb")).unwrap();
        assert_eq!(unreadable(&BlockStore::open(config(folder.path())).unwrap()), [0; 0], "byte {byte}");
    }
}

/// Several tables, a map, and some recent entries.
fn store_with_tables() -> tempfile::TempDir {
    let folder = memory_folder();
    fill(&BlockStore::open(config(folder.path())).unwrap(), &blocks());
    folder
}

#[test]
fn any_damage_to_an_index_file_is_repaired_at_the_next_opening() {
    let (folder, other) = (store_with_tables(), store_with_tables());
    for path in [&files_with(folder.path(), "table")[1], &files_with(folder.path(), "map")[0]] {
        let (name, good) = (path.file_name().unwrap(), std::fs::read(path).unwrap());
        let flipped = (0..good.len()).rev().step_by(37).map(|at| {
            let mut bytes = good.clone();
            bytes[at] ^= 4;
            Some(bytes)
        });
        let foreign = std::fs::read(other.path().join(name)).unwrap();
        for bytes in flipped.chain([None, Some(Vec::new()), Some(good[..100].to_vec()), Some(foreign)]) {
            let trial = cut_power(folder.path());
            let path = trial.path().join(name);
            bytes.map_or_else(|| std::fs::remove_file(&path), |bytes| std::fs::write(&path, bytes)).unwrap();
            assert_ne!(surveyed_faults(trial.path()), [""; 0]);
            let store = BlockStore::open(config(trial.path())).unwrap();
            assert_holds_exactly(&store, &blocks());
            assert!(store.incident().unwrap().is_some_and(|what| what.contains("a part of the block index")));
            drop(store);
            assert_eq!(surveyed_faults(trial.path()), [""; 0]);
        }
    }
}

#[test]
fn a_lookup_in_a_damaged_file_fails_and_stops_all_removals() {
    for extension in ["table", "map"] {
        let folder = store_with_tables();
        let store = BlockStore::open(config(folder.path())).unwrap();
        edit(&files_with(folder.path(), extension)[0], |bytes| bytes.fill(0));
        assert_eq!(store.size(&blocks()[0].0).unwrap_err().kind(), Kind::Corrupt);
        assert!(store.fatal_error().is_some(), "its owner opens it again");
        assert_eq!(remove(&store, &blocks()[69..]).unwrap_err().kind(), Kind::Corrupt);
        drop(store);
        assert_holds_exactly(&BlockStore::open(config(folder.path())).unwrap(), &blocks());
    }
}

#[test]
fn a_changed_row_about_recent_or_removed_entries_is_noticed_and_costs_no_block() {
    for table in [digest::DigestedTable::Recent, digest::DigestedTable::Removed, digest::DigestedTable::Files]
    {
        let folder = store_with_tables();
        let store = BlockStore::open(config(folder.path())).unwrap();
        remove(&store, &blocks()[..1]).unwrap();
        let flip = |tables: &Tables, txn: &mut heed::RwTxn<'_>| {
            let (key, mut value) =
                table.of(tables).first(txn)?.map(|(k, v)| (k.to_vec(), v.to_vec())).unwrap();
            value[0] ^= 2;
            table.of(tables).put(txn, &key, &value)
        };
        store.shared.tables.change("writing", flip).unwrap();
        assert_eq!(store.verify_index().unwrap_err().kind(), Kind::Corrupt);
        drop(store);
        assert_holds_exactly(&BlockStore::open(config(folder.path())).unwrap(), &blocks());
    }
}

#[test]
fn a_table_that_is_lost_in_the_middle_of_a_migration_costs_no_block() {
    let (folder, blocks) = (closed_store().0, blocks());
    migration::make_legacy(folder.path());
    let store = BlockStore::open(config(folder.path())).unwrap();
    block_on(async { store.migrate_batch(store.sort_legacy_rows().await?).await }).unwrap();
    assert!((1..70).contains(&store.shared.index.count()));
    drop(store);
    std::fs::remove_file(&files_with(folder.path(), "table")[0]).unwrap();
    let store = BlockStore::open(config(folder.path())).unwrap();
    block_on(store.migrate()).unwrap();
    assert_holds_exactly(&store, &blocks);
    drop(store);
    assert_eq!(surveyed_faults(folder.path()), [""; 0]);
}

#[test]
fn a_block_file_that_could_not_be_read_through_is_neither_emptied_nor_deleted() {
    let (folder, _) = closed_store();
    let store = BlockStore::open(config(folder.path())).unwrap();
    let (key, value) = notes::length(notes::DAMAGED, 1, Some(notes::UNREAD));
    store
        .shared
        .tables
        .change("writing", |tables, txn| tables.meta.put(txn, &key, value.as_ref().unwrap()))
        .unwrap();
    let content = || std::fs::read(folder.path().join(segment::name_of(1))).unwrap();
    let before = content();
    remove(&store, &blocks()).unwrap();
    block_on(store.punch_holes(1)).and(block_on(store.compact())).unwrap();
    assert!(content() == before);

    store.shared.unread.lock().push_back((1, 16..u64::MAX));
    block_on(store.reread(&drop)).unwrap();
    assert!(!unreadable(&store).contains(&0) && store.shared.spared_in(1).unwrap().is_empty());
}

#[test]
fn a_deleted_block_file_that_is_still_open_neither_counts_as_a_copy_nor_takes_new_blocks() {
    type Discovery = fn(&BlockStore, &Cid);
    let discoveries: [Discovery; 4] = [
        |store, _| _ = block_on(store.scrub_file(0, crate::embedded::Pace::Full)).unwrap(),
        |store, cid| _ = store.verify(cid).unwrap_err(),
        |store, cid| store.discard_if_damaged(cid).unwrap(),
        |store, _| put(store, &[block(2, 50)]).unwrap(),
    ];
    for discover in discoveries {
        let folder = memory_folder();
        let store = BlockStore::open(config(folder.path())).unwrap();
        put(&store, &[block(1, 50)]).unwrap();
        std::fs::remove_file(last_segment(folder.path())).unwrap();
        discover(&store, &block(1, 50).0);
        block_on(store.commit()).unwrap();
        assert_eq!(store.losses().count(), 1);
        put(&store, &[block(2, 50)]).unwrap();
        drop(store);
        assert_eq!(
            BlockStore::open(config(folder.path())).unwrap().get(&block(2, 50).0),
            Ok(Some(block(2, 50).1))
        );
    }
}

#[test]
fn blocks_whose_file_is_deleted_before_their_flush_are_not_acknowledged() {
    let folder = memory_folder();
    let store = BlockStore::open(config(folder.path())).unwrap();
    block_on(store.put(vec![block(1, 50)], Durability::Written)).unwrap();
    std::fs::remove_file(last_segment(folder.path())).unwrap();
    assert!(block_on(store.sync()).is_err() && store.fatal_error().is_some());
}

#[test]
fn blocks_are_not_acknowledged_into_a_file_that_a_copy_has_replaced() {
    let folder = memory_folder();
    let store = BlockStore::open(config(folder.path())).unwrap();
    let (path, aside) = (last_segment(folder.path()), folder.path().join("aside"));
    std::fs::rename(&path, &aside).and_then(|()| std::fs::copy(&aside, &path)).unwrap();
    assert!(put(&store, &[block(1, 50)]).is_err());
}

#[test]
fn a_block_file_that_cannot_be_opened_costs_only_its_own_blocks_and_they_return_to_a_full_disk() {
    let (folder, files) = closed_store();
    let in_first = Vec::from_iter((0..files.len()).filter(|n| files[*n] == 1));
    let store = testkit::unreadable::while_unreadable(&folder.path().join(segment::name_of(1)), || {
        let store = BlockStore::open(StoreConfig { reserve: u64::MAX / 2, ..config(folder.path()) }).unwrap();
        assert_eq!(store.losses().count(), in_first.len() as u64, "before anything reads them");
        block_on(store.scrub_file(0, crate::embedded::Pace::Full)).and(block_on(store.compact())).unwrap();
        assert_eq!((store.losses().count(), unreadable(&store)), (in_first.len() as u64, in_first));
        store
    });
    assert_eq!((block_on(store.reread(&drop)), store.losses().count()), (Ok(true), 0));
    // A compaction has taken their places for gaps in the meantime.
    let gaps = Vec::from_iter(Some(4_096..60_000));
    block_on(store.ask(|reply| WriterOp::Hollow { segment: 1, gaps, dead: 0, reply })).unwrap();
    block_on(store.compact()).unwrap();
    drop(store);
    assert_eq!(surveyed_faults(folder.path()), [""; 0]);
    assert_holds_exactly(&BlockStore::open(config(folder.path())).unwrap(), &blocks());
}

#[test]
fn a_released_store_is_opened_again_although_a_request_still_has_it() {
    let (folder, _) = closed_store();
    let old = BlockStore::open(config(folder.path())).unwrap();
    block_on(old.release());
    assert_holds_exactly(&BlockStore::open(config(folder.path())).unwrap(), &blocks());
    assert!(old.pin_row(b"any").is_err() && put(&old, &[block(100, 50)]).is_err());
}

#[test]
fn the_scrub_waits_for_a_disk_that_answers_no_reads() {
    let folder = memory_folder();
    let store = BlockStore::open(config(folder.path())).unwrap();
    put(&store, &blocks()[..25]).unwrap();
    block_on(store.commit()).unwrap();
    store.shared.open.lock().remove(1);
    let mut scrub = Box::pin(store.scrub_file(0, crate::embedded::Pace::Full));
    testkit::unreadable::while_unreadable(&folder.path().join(segment::name_of(1)), || {
        let outage = std::time::Duration::from_millis(300);
        block_on(pinfold_base::runtime::timeout(outage, "the scrub", &mut scrub)).unwrap_err();
    });
    assert_eq!((block_on(scrub), store.losses().take_tally()), (Ok(Some((1, 25))), (0, 0)));
}

#[test]
fn a_store_that_is_full_takes_back_a_lost_block_but_no_other() {
    let (folder, _) = closed_store();
    let store = BlockStore::open(StoreConfig { storage_max: Some(1), ..config(folder.path()) }).unwrap();
    let lost = block(100, 2_000);
    block_on(store.record_missing(&[lost.0])).unwrap();
    assert_eq!(put(&store, &[lost.clone(), block(101, 2_000)]).unwrap_err().kind(), pinfold_base::Kind::Full);
    put(&store, &[lost]).unwrap();
}

#[test]
fn an_older_block_file_that_is_put_back_makes_up_for_a_lost_newer_one() {
    let (folder, blocks) = (memory_folder(), &blocks()[..20]);
    let [old, new] = [1, 2].map(|number| folder.path().join(segment::name_of(number)));
    let open = || BlockStore::open(config(folder.path())).unwrap();
    let store = open();
    put(&store, blocks).unwrap();
    let copy = std::fs::read(&old).unwrap();
    block_on(store.remove(blocks[1..].iter().map(|(cid, _)| *cid.hash()).collect())).unwrap();
    block_on(store.compact()).unwrap();
    drop(store);
    // This start forgets that the old file was deleted.
    drop(open());
    std::fs::remove_file(new).unwrap();
    std::fs::write(old, copy).unwrap();
    for _ in 0..2 {
        assert!(open().get(&blocks[0].0).unwrap() == Some(blocks[0].1.clone()));
    }
}
