//! Blocks that nobody has hold up no others, and blocks that the disk returns after all come back.

use super::*;
use crate::ipld::{self, Value};
use smol::future::or;
use std::time::Instant;

fn leaf(n: usize) -> (Cid, Bytes) {
    let data = Bytes::from(format!("<leaf {n}>"));
    (cid_of(1, RAW, &data), data)
}

impl Bench {
    fn offer(&self, blocks: impl IntoIterator<Item = (Cid, Bytes)>) {
        self.neighbour.0.blocks.lock().extend(blocks);
    }

    /// A root at the neighbour, without its leaves.
    fn root_of(&self, leaves: usize) -> Cid {
        let links = Value::List((0..leaves).map(|n| Value::Link(leaf(n).0)).collect());
        let data = Bytes::from(ipld::encode(DAG_CBOR, &links).unwrap());
        let root = cid_of(1, DAG_CBOR, &data);
        self.offer([(root, data)]);
        root
    }

    fn repair_until_lost(&self, count: u64) {
        block_on(or(self.node.repair_lost(), until(|| self.node.store.losses().count() == count)));
    }

    /// Flips a bit of a stored block, or flips it back.
    fn garble(&self, data: &[u8]) {
        let path = self.folder.path().join("00000001.blocks");
        let mut bytes = std::fs::read(&path).unwrap();
        let at = bytes.windows(data.len() - 1).position(|window| window == &data[1..]).unwrap();
        bytes[at - 1] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
}

async fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !condition() {
        testkit::assert_in_time!(Instant::now() < deadline, "the condition");
        runtime::sleep(Duration::from_millis(2)).await;
    }
}

/// Sends a block whenever the neighbour gets it.
#[derive(Clone)]
struct PatientNeighbour(Neighbour);

impl Exchange for PatientNeighbour {
    fn session(&self) -> Box<dyn FetchSession> {
        Box::new(self.clone())
    }
    fn notify(&self, _: &[Cid]) {}
    fn is_unavailable(&self, cid: &Cid) -> bool {
        self.0.is_unavailable(cid)
    }
}

#[async_trait]
impl FetchSession for PatientNeighbour {
    async fn fetch(&self, cid: Cid) -> Result<Bytes> {
        until(|| !self.is_unavailable(&cid)).await;
        self.0.fetch(cid).await
    }
}

#[test]
fn a_pin_fetches_what_lies_behind_many_missing_blocks_and_those_when_they_appear() {
    let bench = Bench::new();
    let node = Node::new(
        bench.node.store.clone(),
        Arc::new(PatientNeighbour(bench.neighbour.clone())),
        Duration::from_secs(600),
    );
    let root = bench.root_of(400);
    let has_all = |mut leaves: std::ops::Range<usize>| leaves.all(|n| bench.has(&leaf(n).0));
    let providers = async {
        // The first leaves stay missing while others appear.
        for leaves in [300..400, 5..300] {
            bench.offer(leaves.clone().map(leaf));
            until(|| has_all(leaves.clone())).await;
            assert_eq!(node.pin_state(root).await, Ok(IpfsPin::Unpinned));
        }
        bench.offer((0..5).map(leaf));
    };
    block_on(async { futures::join!(node.pin(PinTask::new(root, PinMode::Recursive), quiet()), providers) })
        .0
        .unwrap();
    assert!(has_all(0..400));
}

#[test]
fn a_pin_with_many_missing_blocks_still_times_out() {
    let bench = Bench::new();
    assert_eq!(bench.pin(bench.root_of(200)).unwrap_err().kind(), Kind::Timeout);
}

#[test]
fn a_pin_fetches_the_files_below_a_lost_folder_block() {
    let bench = Bench::new();
    let files = Vec::from_iter((0..3).map(|n| leaf(n).0));
    bench.offer((0..3).map(leaf));
    let node = Node::new(
        bench.node.store.clone(),
        Arc::new(PatientNeighbour(bench.neighbour.clone())),
        Duration::from_secs(2),
    );
    node.set_wanted_content(Arc::new(List { files: files.clone(), ..List::default() }));
    let attempts = async {
        loop {
            node.pin(PinTask::new(cid_of(1, DAG_CBOR, b"lost"), PinMode::Recursive), quiet())
                .await
                .unwrap_err();
        }
    };
    block_on(Box::pin(or(attempts, until(|| files.iter().all(|file| bench.has(file))))));
}

/// Stores a block just before the fetch begins to wait, and delivers it only when it is announced.
#[derive(Clone)]
struct LateWaiter(BlockStore, Arc<Mutex<Vec<Cid>>>);

impl Exchange for LateWaiter {
    fn session(&self) -> Box<dyn FetchSession> {
        Box::new(self.clone())
    }
    fn notify(&self, cids: &[Cid]) {
        self.1.lock().extend(cids);
    }
}

#[async_trait]
impl FetchSession for LateWaiter {
    async fn fetch(&self, cid: Cid) -> Result<Bytes> {
        let store = self.0.clone();
        std::thread::spawn(move || block_on(store.put(vec![leaf(1)], Durability::Written)))
            .join()
            .unwrap()?;
        until(|| self.1.lock().contains(&cid)).await;
        Ok(leaf(1).1)
    }
}

#[test]
fn a_repair_notices_a_block_that_returned_just_after_it_was_missed() {
    let (bench, cid) = (Bench::new(), leaf(1).0);
    let store = &bench.node.store;
    block_on(store.record_missing(&[cid])).unwrap();
    let node = Node::new(
        store.clone(),
        Arc::new(LateWaiter(store.clone(), Arc::default())),
        Duration::from_secs(600),
    );
    assert_eq!(block_on(node.repair(PinTask::new(cid, PinMode::Recursive), quiet())), Ok(()));
}

#[test]
fn lost_blocks_that_nobody_has_do_not_hold_up_the_repair_of_others() {
    let bench = Bench::new();
    let mut leaves = Vec::from_iter((0..200).map(leaf));
    leaves.sort_by_key(|(cid, _)| cid.hash().to_bytes());
    block_on(bench.node.store.record_missing(&Vec::from_iter(leaves.iter().map(|(cid, _)| *cid)))).unwrap();
    bench.offer(leaves.split_off(150));
    block_on(or(bench.node.keep_fetching(), until(|| bench.node.store.losses().count() == 150)));
}

#[test]
fn a_misread_only_copy_outlasts_a_collection_and_comes_back_whether_or_not_it_is_pinned_yet() {
    for is_pinned in [true, false] {
        let (bench, (cid, data)) = (Bench::new(), leaf(1));
        let garbage =
            [1, 2].map(|byte| Bytes::from(vec![byte; 200_000])).map(|data| (cid_of(1, RAW, &data), data));
        block_on(
            bench
                .node
                .store
                .put(vec![garbage[0].clone(), (cid, data.clone()), garbage[1].clone()], Durability::Flushed),
        )
        .unwrap();
        let roots = vec![WantedRoot { cid, mode: PinMode::Recursive, place: WantedWhere::Here }];
        bench.node.set_wanted_content(Arc::new(List { roots, ..List::default() }));
        if is_pinned {
            bench.pin(cid).unwrap();
        }
        bench.garble(&data);
        assert_eq!(bench.node.store.get(&cid).unwrap_err().kind(), Kind::Corrupt);
        block_on(bench.node.find_incomplete(Pace::Full)).unwrap();
        let before = bench.node.store.usage().bytes;
        bench.gc().unwrap();
        assert!(bench.node.store.usage().bytes < before - 300_000, "the garbage around it is freed");
        bench.garble(&data);
        bench.repair_until_lost(0);
        assert!(bench.has(&cid));
    }
}

#[test]
fn the_search_after_a_rebuilt_index_survives_a_restart() {
    let bench = Bench::new();
    bench.offer((0..20).map(leaf));
    bench.pin(bench.root_of(20)).unwrap();
    let bench = bench.restart();
    bench.garble(&leaf(7).1);
    std::fs::remove_file(super::blocks::tests::files_with(bench.folder.path(), "table").remove(0)).unwrap();
    let bench = bench.restart().restart();
    bench.neighbour.0.blocks.lock().clear();
    let (listener, reports) = async_channel::unbounded();
    bench.node.reporter.connect(listener);
    bench.node.store.losses().suspect.notify();
    block_on(or(
        bench.node.repair_lost(),
        until(|| !reports.is_empty() && !bench.node.store.losses().is_search_due()),
    ));
    let bench = bench.restart();
    assert_eq!((bench.node.store.losses().count(), bench.node.store.losses().is_search_due()), (1, false));
}
