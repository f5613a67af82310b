//! What a collection reads, in which order, and what it concludes without reading.

use super::*;
use crate::embedded::blocks::tests::migration::make_legacy;
use crate::embedded::pin_order::pins_in_disk_order;
use crate::unixfs::hash::DAG_JSON;
use crate::unixfs::is_bare_data;
use futures::TryStreamExt as _;

impl Bench {
    fn with_legacy_index(self) -> Bench {
        let Bench { folder, neighbour, node } = self;
        drop(node);
        make_legacy(folder.path());
        let store = BlockStore::open(store_config(folder.path())).unwrap();
        Bench {
            node: Node::new(store, Arc::new(neighbour.clone()), Duration::from_millis(300)),
            folder,
            neighbour,
        }
    }

    fn put_block(&self, codec: u64, data: impl Into<Bytes>) -> Cid {
        let data = data.into();
        let cid = cid_of(1, codec, &data);
        block_on(self.node.store.put(vec![(cid, data)], Durability::Written)).unwrap();
        cid
    }
}

#[test]
fn a_collection_or_a_public_copy_reads_no_leaf_of_a_new_store_or_of_a_migrated_and_scrubbed_one() {
    for is_migrated in [false, true] {
        let mut bench = Bench::new();
        let (root, blocks) = bench.tree(1, 12);
        bench.pin(root).unwrap();
        if is_migrated {
            bench = bench.with_legacy_index();
            let garbage = bench.put_block(RAW, "garbage");
            assert_eq!(bench.gc().unwrap(), HashSet::from([garbage]));
            block_on(bench.node.store.migrate()).unwrap();
            block_on(bench.node.store.scrub_file(0, Pace::Full)).unwrap();
        }
        let bench = bench.restart();
        // Reading any leaf would now list it as lost.
        let path = bench.folder.path().join("00000001.blocks");
        let mut bytes = std::fs::read(&path).unwrap();
        let leaves = Vec::from_iter(blocks.iter().filter(|(_, data)| is_bare_data(data, data.len())));
        for (_, data) in &leaves {
            let at = bstr::ByteSlice::find(&bytes[..], data).unwrap();
            bytes[at] ^= 1;
        }
        std::fs::write(path, bytes).unwrap();
        let task = crate::PinTask::new(root, PinMode::Recursive);
        block_on(bench.node.bring(task, std::sync::Arc::new(|_| {}))).unwrap();
        assert_eq!((bench.gc(), bench.node.store.losses().count()), (Ok(HashSet::new()), 0));
        assert!(bench.node.store.get(&leaves[0].0).is_err());
    }
}

#[test]
fn a_block_that_is_pinned_directly_as_raw_and_recursively_is_followed() {
    for is_legacy in [false, true] {
        let mut bench = Bench::new();
        let (root, blocks) = bench.tree(1, 8);
        // In this order in the table of pins.
        let (raw, recursive) = (Cid::new_v1(RAW, *root.hash()), Cid::new_v1(DAG_PB, *root.hash()));
        block_on(bench.node.pin(PinTask::new(root, PinMode::Direct), quiet())).unwrap();
        bench.pin(raw).and(bench.pin(recursive)).unwrap();
        if is_legacy {
            bench = bench.with_legacy_index();
        }
        assert_eq!(bench.gc(), Ok(HashSet::new()));
        block_on(bench.node.unpin(recursive)).unwrap();
        assert_eq!((bench.gc().unwrap().len(), bench.has(&root)), (blocks.len() - 1, true));
    }
}

#[test]
fn a_dag_pb_leaf_that_has_a_link_as_dag_json_is_followed_as_that() {
    let bench = Bench::new();
    let child = bench.put_block(RAW, "child");
    // As dag-pb, the newline is the tag of the data field, and the brace its length of 123.
    let both = format!("\n{{{:<122}}}", format!(r#""/":"{child}""#));
    assert!(is_bare_data(both.as_bytes(), both.len()));
    for codec in [DAG_PB, DAG_JSON] {
        bench.pin(bench.put_block(codec, both.clone())).unwrap();
    }
    assert_eq!(bench.gc(), Ok(HashSet::new()));

    std::fs::write(bench.folder.path().join("00000001.blocks"), [0; 1_000]).unwrap();
    let (store, cids) =
        (&bench.node.store, [DAG_PB, DAG_JSON].map(|codec| cid_of(1, codec, both.as_bytes())));
    store.get(&cids[0]).unwrap_err();
    block_on(store.commit()).unwrap();
    assert_eq!(cids.map(|cid| store.may_hide_blocks(&cid)), [Ok(false), Ok(true)], "once it is lost");
}

#[test]
fn pins_are_walked_page_by_page_in_the_order_of_writing() {
    let bench = Bench::new();
    let write = |n: u8| {
        let roots = HashSet::from_iter((0..16).map(|i| bench.put_block(RAW, vec![n, i])));
        roots.iter().for_each(|root| bench.pin(*root).unwrap());
        block_on(bench.node.store.commit()).unwrap();
        roots
    };
    let written: Vec<HashSet<Cid>> = (0..5).map(write).collect();
    let batches =
        pins_in_disk_order(&bench.node.store).map_ok(|pins| pins.into_iter().map(|pin| pin.0).collect());
    assert_eq!(block_on(batches.try_collect::<Vec<HashSet<Cid>>>()).unwrap(), written);
}
