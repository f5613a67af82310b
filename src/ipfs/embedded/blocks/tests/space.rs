//! Space that comes back by the file system's own count, and a full database.

use super::*;
use std::process::Command;

/// Returns whether the space has come back, and whether any block file was copied for that.
fn delete_scattered_blocks(disk: &Path, storage_max: Option<u64>) -> (bool, bool) {
    let store =
        BlockStore::open(StoreConfig { segment_size: 16 << 20, storage_max, ..config(&disk.join("blocks")) })
            .unwrap();
    let blocks: Vec<_> = (0..128).map(|n| block(n, 256 << 10)).collect();
    put(&store, &blocks).unwrap();
    let (dead, kept): (Vec<_>, Vec<_>) = blocks.into_iter().partition(|(_, data)| data[0] % 64 / 2 == 5);
    remove(&store, &dead).unwrap();
    let free = || {
        store.shared.folder.sync_file_system();
        store.shared.folder.free().unwrap()
    };
    let (before, place) = (free(), store.find(&kept[0].0).unwrap().unwrap().record.at);
    assert_eq!(block_on(store.compact()), Ok(0));
    assert_holds_exactly(&store, &kept);
    (free() >= before + (1 << 20) * 9 / 10, store.find(&kept[0].0).unwrap().unwrap().record.at != place)
}

#[test]
fn deleting_one_file_in_32_frees_its_space() {
    match Tiny::mount("100m") {
        Some(disk) => assert_eq!(delete_scattered_blocks(disk.folder.path(), None), (true, false)),
        None => testkit::skip("no permission to mount a small file system"),
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn deleting_one_file_in_32_frees_its_space_on_ext4_and_xfs_and_on_btrfs_if_that_is_needed() {
    for (kind, storage_max, expected) in [
        ("ext4", None, (true, false)),
        ("xfs", None, (true, false)),
        ("btrfs", Some(36 << 20), (true, true)),
        ("btrfs", None, (false, false)),
    ] {
        let (image, disk) = (tempfile::NamedTempFile::new().unwrap(), Tiny::unmounted());
        image.as_file().set_len(1 << 30).unwrap();
        let runs = |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
        if runs(Command::new(format!("mkfs.{kind}")).arg(image.path()))
            && runs(Command::new("mount").args(["-o", "loop"]).args([image.path(), disk.folder.path()]))
        {
            assert_eq!(delete_scattered_blocks(disk.folder.path(), storage_max), expected, "{kind}");
        } else {
            testkit::skip(&format!("cannot mount {kind}"));
        }
    }
}

#[test]
fn a_full_database_refuses_uploads_and_still_starts_reads_and_deletes() {
    let folder = memory_folder();
    let open = || BlockStore::open(StoreConfig { map_size: 512 << 10, ..config(folder.path()) }).unwrap();
    let (store, blocks) = (open(), [block(1, 10), block(2, 10), block(3, 10)]);
    put(&store, &blocks[..2]).unwrap();
    let set = |store: &BlockStore, n: u64, row: Option<Vec<u8>>| {
        block_on(store.set_pin_row(n.to_be_bytes().repeat(50), row)).and_then(|()| block_on(store.commit()))
    };
    let pins = (0..).find(|n| set(&store, *n, Some(vec![1, 0])).is_err()).unwrap();
    drop(store);
    let store = open();
    let refusal = put(&store, &blocks[2..]).unwrap_err();
    assert!(refusal.kind() == Kind::Full && refusal.message().contains("more pins"), "{refusal}");
    assert_eq!(store.storage_max().unwrap(), store.usage().bytes, "the cluster sees a full board");
    assert_eq!(remove(&store, &blocks[..1]), Ok(1));
    (0..pins / 4).for_each(|n| set(&store, n, None).unwrap());
    put(&store, &blocks[2..]).unwrap();
    assert_holds_exactly(&store, &blocks[1..]);
}
