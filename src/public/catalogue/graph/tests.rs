use super::*;
use pinfold_ipfs::unixfs::hash::{cid_of, RAW};
use pinfold_ipfs::unixfs::node::PbLink;
use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;
use testkit::dice::Dice;

/// The hashes differ only in their last bytes.
fn cid(codec: u64, number: u32) -> Cid {
    let digest = [&[0; 28][..], &number.to_be_bytes()].concat();
    Cid::new_v1(codec, cid::Hash::wrap(0x12, &digest).unwrap())
}

fn link(cid: Cid) -> Link {
    Link { cid, since: 0, announces_files: false }
}

fn encode(links: impl IntoIterator<Item = Cid>, name: &str) -> Bytes {
    let links = links.into_iter().map(|cid| PbLink { cid, name: name.into(), size: 0 }).collect();
    PbNode { links, data: None }.encode().into()
}

#[derive(Default)]
struct MemoryBoard {
    links: HashMap<Cid, Vec<Cid>>,
    reads: RefCell<Vec<Cid>>,
    announced: RefCell<Vec<Vec<u8>>>,
}

impl MemoryBoard {
    fn put(&mut self, links: impl IntoIterator<Item = Cid>) -> Cid {
        let links = Vec::from_iter(links);
        let cid = cid_of(1, DAG_PB, &encode(links.clone(), ""));
        self.links.insert(cid, links);
        cid
    }

    fn file(&mut self, leaves: std::ops::Range<u32>) -> Cid {
        self.put(leaves.map(|number| cid(RAW, number)))
    }

    fn reached_by(&self, roots: &[(Cid, PinMode)]) -> HashSet<Vec<u8>> {
        let mut open =
            Vec::from_iter(roots.iter().filter(|root| root.1 == PinMode::Recursive).map(|root| root.0));
        let mut seen = HashSet::new();
        while let Some(cid) = open.pop() {
            if seen.insert(cid) {
                open.extend(self.links.get(&cid).into_iter().flatten());
            }
        }
        seen.iter().chain(roots.iter().map(|root| &root.0)).map(|cid| cid.hash().to_bytes()).collect()
    }
}

impl Board for MemoryBoard {
    fn is_leaf(&self, cid: &Cid) -> bool {
        self.links.get(cid).is_some_and(Vec::is_empty)
    }

    fn block(&self, cid: &Cid) -> Option<Bytes> {
        self.reads.borrow_mut().push(*cid);
        Some(encode(self.links.get(cid)?.clone(), ""))
    }

    fn offer_announcement(&self, announcement: Announcement<'_>) {
        self.announced.borrow_mut().push(announcement.multihash.to_vec());
    }
}

/// A graph that spills its rows to files almost at once.
fn graph_in(folder: &Path) -> Graph {
    let mut graph = Graph::new(RunFolder::open(folder).unwrap(), Provide::All);
    (graph.busy.memory, graph.idle.memory) = (500, 0);
    graph.load_checkpoint();
    graph
}

fn small_graph() -> (tempfile::TempDir, Graph) {
    let folder = tempfile::tempdir().unwrap();
    let graph = graph_in(folder.path());
    (folder, graph)
}

fn finish(graph: &mut Graph, board: &dyn Board) -> Result<()> {
    while graph.step(board)? {}
    Ok(())
}

fn publish(graph: &mut Graph, board: &dyn Board, root: Cid) -> u32 {
    let node = graph.add_root(board, &link(root), PinMode::Recursive).unwrap();
    finish(graph, board).unwrap();
    node
}

fn serves(graph: &Graph, leaf: u32) -> bool {
    graph.blocks().contains(&cid(RAW, leaf)).unwrap()
}

fn open_files(folder: &Path) -> Vec<PathBuf> {
    let all = std::fs::read_dir("/proc/self/fd").unwrap().flatten().map(|entry| entry.path());
    all.filter(|fd| fd.read_link().is_ok_and(|file| file.parent() == Some(folder))).collect()
}

fn bytes_in(folder: &Path) -> u64 {
    open_files(folder).iter().map(|file| file.metadata().unwrap().len()).sum()
}

#[test]
fn exactly_what_the_roots_reach_is_served_and_announced() {
    let (mut dice, mut board) = (Dice::new("catalogue"), MemoryBoard::default());
    let mut cids = Vec::from_iter((0..20).map(|number| cid(RAW, number)));
    for _ in 0..50 {
        let node = board.put((0..dice.below(6)).map(|_| *dice.pick(&cids)));
        cids.push(node);
        // The same bytes have no links under this codec.
        cids.extend(dice.one_in(5).then(|| Cid::new_v1(RAW, *node.hash())));
    }
    let ((folder, mut graph), mut roots) = (small_graph(), Vec::new());
    for _ in 0..300 {
        if dice.one_in(10) {
            graph.checkpoint();
        }
        if dice.one_in(10) {
            drop(graph);
            graph = graph_in(folder.path());
            assert!(!cids.iter().any(|cid| graph.blocks().contains(cid).unwrap()));
        }
        roots.retain(|_| !dice.one_in(4));
        roots.push((*dice.pick(&cids), if dice.one_in(4) { PinMode::Direct } else { PinMode::Recursive }));
        let nodes =
            roots.iter().map(|(cid, mode)| graph.add_root(&board, &link(*cid), *mode).unwrap()).collect();
        (0..dice.below(5)).for_each(|_| _ = graph.step(&board).unwrap());
        graph.retain_roots(&nodes).unwrap();
        if dice.one_in(3) {
            graph.forget_withdrawn().unwrap();
        }
        let is_finished = dice.one_in(3);
        if is_finished {
            finish(&mut graph, &board).unwrap();
        }
        let served = cids.iter().filter(|cid| graph.blocks().contains(cid).unwrap());
        let served = HashSet::from_iter(served.map(|cid| cid.hash().to_bytes()));
        let reached = board.reached_by(&roots);
        assert!(served == reached || !is_finished && served.is_subset(&reached));
        let (blocks, mut rows) = (graph.blocks(), 0);
        blocks
            .by_position
            .each_in(0..=u32::MAX, |row| rows += usize::from(blocks.is_served(row.owner)))
            .unwrap();
        assert_eq!(rows, graph.to_announce());
        let halves = [0..=u64::MAX >> 1, 1 << 63..=u64::MAX];
        let keys =
            Vec::from_iter(halves.into_iter().flat_map(|half| blocks.keys_in(half, usize::MAX).unwrap()));
        assert!(keys.is_sorted() && keys.len() == served.len());
        assert!(keys.iter().all(|key| served.contains(&key.multihash)));
        for key in blocks.keys_in(0..=u64::MAX, 1).unwrap() {
            assert!(graph.nodes.roots.contains(key.owner), "roots are preferred");
        }
    }
}

#[test]
fn a_row_with_the_same_key_does_not_make_a_block_public() {
    let (_folder, mut graph) = small_graph();
    let owner = publish(&mut graph, &MemoryBoard::default(), cid(RAW, 1));
    let (table, key) = graph.blocks().locate(&cid(RAW, 2).hash().to_bytes());
    table.insert(Row { key, owner, value: &cid(RAW, 1).hash().to_bytes() });
    assert!(serves(&graph, 1) && !serves(&graph, 2));
}

#[test]
fn only_new_blocks_with_links_are_read_and_in_their_order() {
    let ((_folder, mut graph), mut board) = (small_graph(), MemoryBoard::default());
    let (leaf, [removed, kept, added]) =
        (board.put([]), [0..5, 5..10, 10..15].map(|leaves| board.file(leaves)));
    let (old, new) = (board.put([removed, leaf, kept]), board.put([leaf, kept, added]));
    publish(&mut graph, &board, old);
    assert_eq!(board.reads.take(), [old, removed, kept]);
    graph.retain_roots(&[].into()).unwrap();
    board.announced.take();
    publish(&mut graph, &board, new);
    assert_eq!(board.reads.take(), [new, added]);
    assert_eq!([0, 5, 10].map(|leaf| serves(&graph, leaf)), [false, true, true]);
    assert_eq!(board.announced.take().len(), 14);
    publish(&mut graph, &board, leaf);
    assert_eq!(board.reads.take(), []);
}

#[test]
fn what_is_below_a_missing_block_is_served_once_that_is_back() {
    let ((_folder, mut graph), mut board) = (small_graph(), MemoryBoard::default());
    let files = [board.file(0..1), board.file(1..2)];
    let root = board.put(files);
    board.links.remove(&files[0]);
    publish(&mut graph, &board, root);
    assert!(!serves(&graph, 0) && serves(&graph, 1));
    board.file(0..1);
    graph.retry_missing();
    finish(&mut graph, &board).unwrap();
    assert!(serves(&graph, 0));
}

#[test]
fn a_full_disk_delays_additions_but_no_withdrawal() {
    let ((_folder, mut graph), mut board) = (small_graph(), MemoryBoard::default());
    // Long enough for the rows of one key to fill more than a write buffer.
    let [gone, stays, first, second] =
        [1000..7000, 0..100, 100..200, 200..300].map(|leaves| board.file(leaves));
    let late = board.put([first, second]);
    let [_, stays] = [gone, stays].map(|root| publish(&mut graph, &board, root));
    graph.folder.kept_free = u64::MAX;
    let late = graph.add_root(&board, &link(late), PinMode::Recursive).unwrap();
    assert_eq!(finish(&mut graph, &board).unwrap_err().kind(), Kind::Full);
    graph.retain_roots(&[stays, late].into()).unwrap();
    assert_eq!([1000, 0, 200].map(|leaf| serves(&graph, leaf)), [false, true, false]);
    graph.folder.kept_free = 0;
    finish(&mut graph, &board).unwrap();
    assert!((0..300).all(|leaf| serves(&graph, leaf)));
    assert_eq!(graph.to_announce(), 304);
}

#[test]
fn damage_is_an_error_and_never_an_answer() {
    let faults: [fn(&std::fs::File); 3] = [
        |file| file.set_len(100).unwrap(),
        |file| file.write_all_at(&[0; 4096], 0).unwrap(),
        // The owner of the first row.
        |file| file.write_all_at(&[0xff], 9).unwrap(),
    ];
    for fault in faults {
        let ((folder, mut graph), mut board) = (small_graph(), MemoryBoard::default());
        let root = board.file(0..50);
        publish(&mut graph, &board, root);
        for file in open_files(folder.path()) {
            fault(&std::fs::File::options().write(true).open(file).unwrap());
        }
        assert!((0..50).all(|leaf| graph.blocks().contains(&cid(RAW, leaf)).is_err()));
        assert_eq!(graph.retain_roots(&[].into()).unwrap_err().kind(), Kind::Corrupt);
    }
}

#[test]
fn files_stay_on_their_disk_and_none_is_left_behind() {
    let ((folder, mut graph), mut board) = (small_graph(), MemoryBoard::default());
    std::fs::write(folder.path().join("catalogue.tmp"), "left by a kill").unwrap();
    // As if it was unmounted: the path leads to another folder.
    let aside = tempfile::tempdir().unwrap();
    std::fs::rename(&folder, &aside).unwrap();
    std::fs::create_dir(&folder).unwrap();
    let root = board.file(0..50);
    publish(&mut graph, &board, root);
    assert!(bytes_in(folder.path()) == 0 && bytes_in(aside.path()) > 0);
    graph.checkpoint();
    graph.clear(true);
    assert_eq!(std::fs::read_dir(&aside).unwrap().count(), 0);
}

#[test]
fn a_restart_reads_only_what_is_new_unless_the_checkpoint_is_unusable() {
    let ((folder, mut graph), mut board) = (small_graph(), MemoryBoard::default());
    let [old, withdrawn, new] = [0..50, 50..100, 100..900].map(|leaves| board.file(leaves));
    for root in [old, withdrawn] {
        publish(&mut graph, &board, root);
    }
    graph.checkpoint();
    // This merges runs that the checkpoint needs.
    publish(&mut graph, &board, new);
    drop(graph);
    let reads_after_restart = || {
        let mut graph = graph_in(folder.path());
        board.reads.take();
        for root in [old, new] {
            publish(&mut graph, &board, root);
        }
        assert_eq!([0, 50, 100].map(|leaf| serves(&graph, leaf)), [true, false, true]);
        graph.checkpoint();
        board.reads.take()
    };
    assert_eq!(reads_after_restart(), [new]);
    assert_eq!(reads_after_restart(), []);
    let (checkpoint, aside) = (folder.path().join("catalogue.checkpoint"), folder.path().join("aside"));
    std::fs::rename(&checkpoint, &aside).and_then(|()| std::fs::create_dir(&checkpoint)).unwrap();
    assert!(!Graph::new(RunFolder::open(folder.path()).unwrap(), Provide::Roots).load_checkpoint());
    std::fs::remove_dir(&checkpoint).and_then(|()| std::fs::rename(&aside, &checkpoint)).unwrap();
    assert_eq!(reads_after_restart(), [], "a failed read deletes nothing");
    std::fs::File::options()
        .write(true)
        .open(folder.path().join("catalogue.checkpoint"))
        .unwrap()
        .write_all_at(b"damage", 100)
        .unwrap();
    assert_eq!(reads_after_restart(), [old, new]);
    assert!(!Graph::new(RunFolder::open(folder.path()).unwrap(), Provide::Roots).load_checkpoint());
}

#[test]
fn old_versions_do_not_pile_up() {
    let ((folder, mut graph), mut board) = (small_graph(), MemoryBoard::default());
    graph.busy = BUSY;
    for version in 0..40 {
        let root = board.file(version..version + 400);
        let node = publish(&mut graph, &board, root);
        graph.retain_roots(&[node].into()).unwrap();
        graph.forget_withdrawn().unwrap();
    }
    assert!(bytes_in(folder.path()) < 400_000, "{}", bytes_in(folder.path()));
}

/// Makes up its blocks: two versions of a tree, with 1,000 files of 31 dag-pb leaves in each folder.
struct LargeBoard {
    folders: u32,
    reads: Cell<u32>,
}

const FILES: u32 = 1 << 28;
const FOLDERS: u32 = 2 << 28;
const ROOTS: u32 = 3 << 28;

fn number_of(cid: &Cid) -> u32 {
    u32::from_be_bytes(*cid.hash().digest().last_chunk().unwrap())
}

impl Board for LargeBoard {
    fn is_leaf(&self, cid: &Cid) -> bool {
        number_of(cid) < FILES
    }

    fn block(&self, block: &Cid) -> Option<Bytes> {
        self.reads.set(self.reads.get() + 1);
        let index = number_of(block) % FILES;
        let (first, count, name) = match number_of(block) {
            ROOTS.. => (FOLDERS + index, self.folders - index, "folder"),
            FOLDERS.. => (FILES + index * 1000, 1000, "file"),
            _ => (index * 31, 31, ""),
        };
        Some(encode((first..first + count).map(|number| cid(DAG_PB, number)), name))
    }

    fn offer_announcement(&self, _: Announcement<'_>) {}
}

fn own_counter(file: &str, name: &str) -> u64 {
    let text = std::fs::read_to_string(Path::new("/proc/self").join(file)).unwrap();
    text.split_whitespace().skip_while(|word| *word != name).nth(1).unwrap().parse().unwrap()
}

#[test]
#[ignore = "slow: CPU time"]
fn a_large_catalogue_takes_little_memory() {
    const VARIABLE: &str = "PINFOLD_PUBLIC_BLOCKS";
    let Ok(blocks) = std::env::var(VARIABLE) else {
        // Other tests in this process would be measured too.
        let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
        alone.args(["--ignored", "a_large_catalogue_takes_little_memory"]).env(VARIABLE, "1000000");
        let output = alone.output().unwrap();
        return assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    };
    let board = LargeBoard { folders: blocks.parse::<u32>().unwrap() / 32_000, reads: Cell::new(0) };
    let folder = tempfile::tempdir().unwrap();
    let mut graph = Graph::new(RunFolder::open(folder.path()).unwrap(), Provide::Files);
    let memory = |name| own_counter("status", name);
    let (resident, anonymous) = (memory("VmRSS:"), memory("RssAnon:"));
    let mut measure = |what: &str, work: &dyn Fn(&mut Graph)| {
        let (began, reads, written) =
            (Instant::now(), own_counter("io", "syscr:"), own_counter("io", "wchar:"));
        work(&mut graph);
        let (peak, idle) = (memory("VmHWM:") - resident, memory("RssAnon:").saturating_sub(anonymous));
        println!(
            "{what}: {:.1?}, {} blocks read, {} other reads, {} MB written, {} MB in {} files, peak {peak} KiB, then {idle} KiB",
            began.elapsed(),
            board.reads.take(),
            own_counter("io", "syscr:") - reads,
            (own_counter("io", "wchar:") - written) / 1_000_000,
            bytes_in(folder.path()) / 1_000_000,
            open_files(folder.path()).len(),
        );
        assert!(peak < 40 << 10 && idle < 6 << 10);
    };
    let leaves = board.folders * 31_000;
    let sample = || (0..10_000).map(|index| index * (leaves / 10_000));
    measure("build", &|graph| _ = publish(graph, &board, cid(DAG_PB, ROOTS)));
    measure("restart", &|graph| {
        graph.checkpoint();
        *graph = Graph::new(RunFolder::open(folder.path()).unwrap(), Provide::Files);
        assert!(graph.load_checkpoint());
        publish(graph, &board, cid(DAG_PB, ROOTS));
    });
    measure("10,000 hits", &|graph| assert!(sample().all(|leaf| serves(graph, leaf))));
    measure("10,000 misses", &|graph| assert!(!sample().any(|leaf| serves(graph, leaves + leaf))));
    measure("remove a folder", &|graph| {
        let node = publish(graph, &board, cid(DAG_PB, ROOTS + 1));
        graph.retain_roots(&[node].into()).unwrap();
        assert!(!serves(graph, 30_999) && serves(graph, 31_000) && board.reads.get() == 1);
    });
    measure("withdraw everything", &|graph| graph.retain_roots(&[].into()).unwrap());
    assert!(!sample().any(|leaf| serves(&graph, leaf)));
}
