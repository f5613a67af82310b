//! Pins that skip blocks are as complete as any other.

use super::*;
use crate::unixfs::{links_of, prune, NeededCids, PrunedFolder};
use std::future::Future as _;
use std::task::Poll;

impl Bench {
    /// Puts a DAG of the neighbour's as an importer would, children first.
    fn upload(&self, root: Cid, except: Option<Cid>) {
        let mut blocks = Vec::new();
        let mut waiting = vec![root];
        while let Some(cid) = waiting.pop() {
            let data = self.neighbour.0.blocks.lock()[&cid].clone();
            waiting.extend(links_of(&cid, &data).unwrap());
            blocks.extend((Some(cid) != except).then(|| Block::new(cid, data)));
        }
        blocks.reverse();
        block_on(self.node.put_blocks(0, blocks, Durability::Flushed)).unwrap();
    }

    fn links(&self, cid: &Cid) -> Vec<Cid> {
        links_of(cid, &self.neighbour.0.blocks.lock()[cid]).unwrap()
    }

    /// Gives the neighbour a folder without its first file.
    fn pruned(&self, folder: Cid) -> Cid {
        let mut needed = NeededCids::default();
        self.links(&folder)[1..].iter().for_each(|file| needed.add(file, false));
        let Ok(PrunedFolder::Part(blocks)) = block_on(prune(&NodeGetter::new(&self.node), folder, needed))
        else {
            panic!("nothing was pruned")
        };
        self.neighbour.0.blocks.lock().insert(blocks[0].cid, blocks[0].data.clone());
        blocks[0].cid
    }

    /// How many blocks the pin has visited.
    fn pin_from(&self, root: Cid, base: Option<Cid>) -> u64 {
        let visited = Arc::new(AtomicU64::new(0));
        let counter = visited.clone();
        let task = PinTask { update_from: base, ..PinTask::new(root, PinMode::Recursive) };
        block_on(self.node.pin(task, Arc::new(move |blocks| counter.store(blocks, Ordering::SeqCst))))
            .unwrap();
        visited.load(Ordering::SeqCst)
    }

    fn is_complete(&self, root: Cid) -> bool {
        block_on(self.node.is_complete(root)).unwrap()
    }

    /// Collects, and runs `meanwhile` after `steps` polls. Returns whether the collection had finished by
    /// then.
    fn collect_with(&self, mut steps: usize, meanwhile: impl FnOnce()) -> bool {
        let mut collection =
            Box::pin(gc::collect(&self.node, None, gc::PartialContent::Keep, async_channel::bounded(1).0));
        let result = block_on(std::future::poll_fn(|context| {
            let Some(left) = steps.checked_sub(1) else { return Poll::Ready(None) };
            steps = left;
            collection.as_mut().poll(context).map(Some)
        }));
        meanwhile();
        let was_over = result.is_some();
        result.unwrap_or_else(|| block_on(collection)).unwrap();
        was_over
    }
}

#[test]
fn a_complete_upload_is_pinned_without_a_walk_and_leaves_no_garbage() {
    let bench = Bench::new();
    bench.gc().unwrap();
    let (root, _) = bench.tree(1, 20);
    bench.upload(root, None);
    assert!(bench.node.may_have_garbage());
    assert_eq!(bench.pin_from(root, None), 1);
    assert!(!bench.node.may_have_garbage());
    block_on(bench.node.unpin(root)).unwrap();
    assert!(bench.node.may_have_garbage());
}

#[test]
fn a_block_that_an_upload_has_left_out_is_fetched() {
    let bench = Bench::new();
    let (root, _) = bench.tree(1, 6);
    bench.upload(root, bench.links(&bench.links(&root)[5]).pop());
    bench.pin(root).unwrap();
    assert!(bench.is_complete(root));
    assert_eq!(bench.neighbour.0.fetched.load(Ordering::SeqCst), 1);
}

#[test]
fn a_folder_block_that_was_put_as_raw_does_not_make_its_folder_complete() {
    let bench = Bench::new();
    let (root, _) = bench.tree(1, 3);
    let data = bench.neighbour.0.blocks.lock()[&root].clone();
    block_on(bench.node.put_blocks(
        0,
        vec![Block::new(Cid::new_v1(RAW, *root.hash()), data)],
        Durability::Flushed,
    ))
    .unwrap();
    bench.pin(root).unwrap();
    assert!(bench.is_complete(root));
}

#[test]
fn an_upload_is_walked_after_one_of_its_blocks_was_removed() {
    let bench = Bench::new();
    let (root, _) = bench.tree(1, 3);
    bench.upload(root, None);
    block_on(gc::remove(&bench.node, vec![bench.links(&root)[0]])).unwrap();
    bench.pin(root).unwrap();
    assert!(bench.is_complete(root));
}

#[test]
fn an_upload_that_is_pinned_at_any_step_of_a_collection_is_complete() {
    for steps in 0.. {
        let bench = Bench::new();
        let (root, _) = bench.tree(1, 5);
        bench.upload(root, None);
        let was_over = bench.collect_with(steps, || bench.pin(root).unwrap());
        assert!(bench.is_complete(root), "after {steps} steps");
        if was_over {
            break;
        }
    }
}

#[test]
fn only_a_part_of_a_pinned_folder_is_pinned_without_a_walk() {
    let bench = Bench::new();
    let [folder, unpinned, other] = [1, 2, 3].map(|seed| bench.tree(seed, 5).0);
    bench.pin(folder).unwrap();
    assert_eq!(bench.pin_from(bench.pruned(folder), Some(folder)), 1);
    let root_block = Block::new(unpinned, bench.neighbour.0.blocks.lock()[&unpinned].clone());
    block_on(bench.node.put_blocks(0, vec![root_block], Durability::Flushed)).unwrap();
    for (root, base) in [(bench.pruned(unpinned), unpinned), (other, folder)] {
        bench.pin_from(root, Some(base));
        assert!(bench.is_complete(root));
    }
}

#[test]
fn a_pruned_folder_survives_a_collection_that_lists_neither_of_its_pins() {
    let bench = Bench::new();
    let mut pairs = (1..).map(|seed| bench.tree(seed, 5).0).map(|folder| (folder, bench.pruned(folder)));
    let (folder, rest) =
        pairs.find(|(folder, rest)| rest.hash().digest()[0] + 1 < folder.hash().digest()[0]).unwrap();
    // A whole page of pins lies between the two.
    for n in 0..1_000u16 {
        let digest = [&[rest.hash().digest()[0] + 1; 30][..], &n.to_be_bytes()].concat();
        let cid = Cid::new_v0(cid::Hash::wrap(0x12, &digest).unwrap()).unwrap();
        block_on(bench.node.pins.set(&cid, Some(PinMode::Direct))).unwrap();
    }
    for steps in 0.. {
        bench.pin(folder).unwrap();
        block_on(bench.node.unpin(rest)).unwrap();
        let was_over = bench.collect_with(steps, || {
            bench.pin_from(rest, Some(folder));
            block_on(bench.node.unpin(folder)).unwrap();
        });
        assert!(bench.is_complete(rest), "after {steps} steps");
        if was_over {
            break;
        }
    }
}
