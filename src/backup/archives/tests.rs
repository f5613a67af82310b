//! Backups into a real folder from a cluster that is only a map of blocks. Archives are small in these tests.

mod keeping;

use super::fetch::Blocks;
use super::store::{links, ArchiveId, ArchiveStore, INDEX, INDEX_FILE, MAX_ARCHIVE};
use super::*;
use crate::folder::FolderBackup;
use crate::list::pins;
use crate::manifest::{sha256, BackupPart};
use crate::retention::Keep;
use crate::snapshot::FetchedSnapshot;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_cluster::PinPast;
use pinfold_ipfs::car::{self, SalvageReader};
use pinfold_ipfs::ipld::{self, Value};
use pinfold_ipfs::unixfs::hash::{cid_of, DAG_CBOR, RAW};
use pinfold_ipfs::Block;
use pinfold_state::transfer::BackupRotation;
use pinfold_state::PinMode;
use serde_json::json;
use std::cell::Cell;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use testkit::dice::Dice;

struct Fixture {
    folder: tempfile::TempDir,
    blocks: HashMap<Cid, Block>,
    /// Blocks that the cluster cannot give.
    lost: BTreeSet<Cid>,
    /// Pins that the cluster has never had in full.
    dead: HashSet<Cid>,
    /// How many blocks the cluster has sent in the last backup, and after how many it breaks off.
    sent: Cell<usize>,
    limit: usize,
    is_older_board: bool,
}

impl BlockSource for Fixture {
    fn blocks(&self, cids: &[Cid]) -> Outcome<Option<Blocks<'_>>> {
        Ok((!self.is_older_board).then(|| self.send(cids.to_vec())))
    }

    fn pasts(&self, pins: &[Cid]) -> Outcome<Vec<PinPast>> {
        Ok(pins
            .iter()
            .map(|pin| if self.dead.contains(pin) { PinPast::NeverFetched } else { PinPast::Unknown })
            .collect())
    }

    fn pin(&self, cid: Cid, _: PinMode) -> Blocks<'_> {
        self.send(Vec::from_iter(self.below(vec![cid])))
    }
}

impl Fixture {
    fn new() -> Fixture {
        let (blocks, lost, dead, sent) = Default::default();
        let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        Fixture { folder, blocks, lost, dead, sent, limit: usize::MAX, is_older_board: false }
    }

    fn send(&self, cids: Vec<Cid>) -> Blocks<'_> {
        Box::new(cids.into_iter().filter(|cid| !self.lost.contains(cid)).map(|cid| {
            match self.sent.replace(self.sent.get() + 1) < self.limit {
                true => Ok(self.blocks[&cid].clone()),
                false => Err(Failure::Transport("cut off".to_owned())),
            }
        }))
    }

    fn put(&mut self, codec: u64, data: Vec<u8>) -> Cid {
        let cid = cid_of(1, codec, &data);
        self.blocks.insert(cid, Block::hashed(cid, data.into()));
        cid
    }

    fn node(&mut self, links: &[Cid]) -> Cid {
        self.put(
            DAG_CBOR,
            ipld::encode(DAG_CBOR, &Value::List(links.iter().copied().map(Value::Link).collect())).unwrap(),
        )
    }

    /// A new file with leaves of 2 kB each.
    fn file(&mut self, leaves: usize) -> Cid {
        let leaves =
            Vec::from_iter((0..leaves).map(|_| self.put(RAW, format!("{:2000}", self.blocks.len()).into())));
        self.node(&leaves)
    }

    fn below(&self, mut open: Vec<Cid>) -> BTreeSet<Cid> {
        let mut found = BTreeSet::new();
        while let Some(cid) = open.pop() {
            if found.insert(cid) {
                open.extend(links(&self.blocks[&cid]));
            }
        }
        found
    }

    fn back_up(&self, pins: &[Cid], keep: usize, scrub: u8) -> Outcome<CopySummary> {
        let fetched = &snapshot_of("", pins);
        self.sent.set(0);
        Ok(FolderBackup::new(self.folder.path(), fetched, Keep::Exactly(keep))
            .save_with_content(self, scrub)?
            .1)
    }

    fn content(&self) -> PathBuf {
        self.folder.path().join(FOLDER)
    }

    fn index(&self) -> PathBuf {
        self.folder.path().join(INDEX).join(INDEX_FILE)
    }

    fn archives(&self) -> Vec<PathBuf> {
        let names = names_in(&self.content()).unwrap().into_iter();
        names.filter(|name| ArchiveId::of(name).is_some()).map(|name| self.content().join(name)).collect()
    }

    /// The blocks in the archives in their order, read without the index.
    fn stored(&self) -> Vec<Cid> {
        let mut stored = Vec::new();
        for path in self.archives() {
            assert!(path.metadata().unwrap().len() <= MAX_ARCHIVE);
            let (mut file, mut reader) = (File::open(path).unwrap(), SalvageReader::with_roots(&[]));
            stored.extend(std::iter::from_fn(|| reader.next(&mut file).unwrap()).map(|block| block.cid));
        }
        stored
    }

    /// The blocks of all backups in the folder.
    fn needed(&self) -> BTreeSet<Cid> {
        let roots = |list| Vec::from_iter(pins(&File::open(list).unwrap()).map(|pin| pin.unwrap().cid));
        self.below(BackupRotation::of(self.folder.path()).unwrap().all().flat_map(roots).collect())
    }

    fn assert_whole(&self) {
        let store = ArchiveStore::for_reading(self.folder.path()).unwrap();
        for cid in self.needed() {
            let block =
                store.index.find(&cid.to_bytes()).unwrap().and_then(|block| store.read(block).unwrap());
            assert!(block.is_some_and(|block| block.data == self.blocks[&cid].data), "{cid} is lost");
        }
    }

    fn assert_each_block_once(&self) {
        self.assert_whole();
        assert_eq!(self.stored().len(), self.needed().len());
    }
}

fn snapshot_of(cluster: &str, pins: &[Cid]) -> FetchedSnapshot {
    let mut list = tempfile::tempfile().unwrap();
    pins.iter().for_each(|cid| writeln!(list, "{{\"cid\":\"{cid}\"}}").unwrap());
    let manifest = json!({
        "format": 1, "release": "", "cluster": cluster, "applied": 1, "taken": "2026-01-01T00:00:00Z", "left_out": [],
        "sharing": { "links": [], "public": [], "followed": [] },
        "pins": pins.len(), "sha256": { "list": sha256(&list).unwrap() }, "content": "none", "unavailable": 0, "streamed": false,
    });
    let manifest = serde_json::from_str(&manifest.to_string()).unwrap();
    FetchedSnapshot { manifest, secrets: None, files: [(BackupPart::List, list)].into() }
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    let at = at % bytes.len().max(1);
    bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1);
    fs::write(path, bytes).unwrap();
}

#[test]
fn names_say_what_a_file_is() {
    let cid: Cid = "bafkqaaa".parse().expect("a CID");
    for archive in [
        ArchiveName::Whole(cid),
        ArchiveName::Partial(cid),
        ArchiveName::Piece(cid, 1),
        ArchiveName::Piece(cid, 1_234_567),
    ] {
        assert_eq!(ArchiveName::of(&archive.to_string()), Some(archive));
    }
    for other in
        ["bafkqaaa", "x.car", "bafkqaaa.car.part", "bafkqaaa.carx", "pinset-000001.ndjson", "blocks-1-2.car"]
    {
        assert_eq!((ArchiveName::of(other), ArchiveId::of(other)), (None, None), "{other}");
    }
}

#[test]
fn a_changed_folder_costs_only_its_new_blocks_which_are_stored_children_first() {
    let mut fixture = Fixture::new();
    let mut files = Vec::from_iter((0..30).map(|_| fixture.file(20)));
    let folder = fixture.node(&files);
    fixture.back_up(&[folder], 2, 0).unwrap();
    let order = files.iter().flat_map(|file| links(&fixture.blocks[file]).into_iter().chain([*file]));
    assert!(fixture.stored().into_iter().eq(order.chain([folder])));

    files[7] = fixture.file(2);
    let (changed, before) = (fixture.node(&files), fixture.archives());
    let copied = fixture.back_up(&[changed, files[0]], 2, 0).unwrap();
    assert_eq!((fixture.sent.get(), copied.pins, copied.new), (4, 2, 1));
    assert_eq!(fixture.archives().split_last().unwrap().1, before);
    fixture.assert_each_block_once();
}

#[test]
fn an_interrupted_backup_pushes_no_other_out_and_continues() {
    let mut fixture = Fixture::new();
    let (old, new) = (fixture.file(1), fixture.file(100));
    fixture.back_up(&[old], 1, 0).unwrap();
    fixture.limit = 51;
    assert!(fixture.back_up(&[new], 1, 0).is_err());
    assert_eq!(fixture.needed(), fixture.below(vec![old]));
    fixture.assert_whole();
    fixture.back_up(&[new], 1, 0).unwrap();
    fixture.assert_each_block_once();
}

#[test]
fn deep_dags_with_repeated_links_fetch_each_block_once() {
    let mut fixture = Fixture::new();
    let mut level = [fixture.file(1), fixture.file(1)];
    for _ in 0..400 {
        level = [fixture.node(&level), fixture.node(&[level[1], level[0], level[1]])];
    }
    fixture.back_up(&level, 1, 0).unwrap();
    assert_eq!(fixture.sent.get(), fixture.blocks.len());
    fixture.assert_each_block_once();
}

#[test]
fn scrubs_take_turns_through_the_archives_and_mend_them() {
    let mut fixture = Fixture::new();
    let file = fixture.file(250);
    fixture.back_up(&[file], 1, 0).unwrap();
    let archives = fixture.archives();
    flip(&archives[archives.len() - 2], 9_000);
    let runs =
        [(); 4].map(|()| fixture.back_up(&[file], 1, 25).map(|copied| (copied, fixture.sent.get())).unwrap());
    assert!(runs
        .iter()
        .all(|(copied, sent)| copied.scrubbed <= 3 * MAX_ARCHIVE && copied.damaged == *sent as u64));
    assert_eq!((runs[0].1, runs.iter().map(|(_, sent)| sent).sum::<usize>()), (0, 1));
    fixture.assert_each_block_once();
}

#[test]
fn damage_that_comes_to_light_while_space_is_freed_is_mended_in_the_same_run() {
    let mut fixture = Fixture::new();
    let (kept, dropped) = (fixture.file(20), fixture.file(1));
    fixture.back_up(&[kept, dropped], 1, 0).unwrap();
    flip(&fixture.archives()[0], 20_000);
    assert_eq!(fixture.back_up(&[kept], 1, 0).unwrap().damaged, 1);
    fixture.assert_each_block_once();
}

#[test]
fn nothing_is_freed_while_a_kept_backup_misses_an_archive() {
    let mut fixture = Fixture::new();
    let (old, new, nowhere) = (fixture.file(100), fixture.file(1), fixture.file(1));
    fixture.back_up(&[old], 2, 0).unwrap();
    let (with_root, aside) = (fixture.archives().pop().unwrap(), fixture.folder.path().join("aside"));
    fs::rename(&with_root, &aside).unwrap();
    fixture.lost.extend([old, nowhere]);
    for pin in [old, old, new] {
        assert_eq!(fixture.back_up(&[pin], 2, 0).unwrap().unavailable, u64::from(pin == old));
    }
    fs::rename(&aside, &with_root).unwrap();
    fixture.assert_whole();
    // A pin that has never had content does not prevent pruning.
    fixture.back_up(&[new, nowhere], 1, 0).unwrap();
    assert_eq!(fixture.stored().len(), 2);
}

#[test]
fn blocks_below_a_lost_root_outlast_the_backup_that_had_it() {
    let mut fixture = Fixture::new();
    let (file, other) = (fixture.file(100), fixture.file(1));
    fixture.back_up(&[file], 1, 0).unwrap();
    let with_root = fixture.archives().pop().unwrap();
    let mirror = fs::read(&with_root).unwrap();
    flip(&with_root, mirror.len() - 1);
    fixture.lost.insert(file);
    assert_eq!(fixture.back_up(&[file, other], 1, 100).unwrap().unavailable, 1);
    fs::write(with_root, mirror).unwrap();
    fixture.assert_whole();
}

#[test]
fn an_empty_cluster_does_not_erase_an_unfinished_first_backup() {
    for has_older_list in [false, true] {
        let mut fixture = Fixture::new();
        if has_older_list {
            std::fs::write(fixture.folder.path().join(BackupPart::List.name(1)), "").unwrap();
        }
        let file = fixture.file(100);
        fixture.limit = 51;
        assert!(fixture.back_up(&[file], 1, 0).is_err());
        fixture.lost.extend(fixture.below(vec![file]));
        fixture.back_up(&[], 1, 0).unwrap();
        assert_eq!(fixture.stored().len(), 51);
    }
}

#[test]
fn scrubs_return_to_old_archives_however_many_new_ones_come() {
    let mut fixture = Fixture::new();
    let (mut pins, mut damaged) = (Vec::new(), 0);
    for run in 0..4 {
        pins.push(fixture.file(1));
        damaged += fixture.back_up(&pins, 1, 1).unwrap().damaged;
        if run == 1 {
            flip(&fixture.archives()[0], 1_000);
        }
    }
    assert_eq!(damaged, 1);
}

#[test]
fn nothing_is_freed_while_a_list_cannot_be_read() {
    let mut fixture = Fixture::new();
    let (old, new) = (fixture.file(1), fixture.file(1));
    fixture.back_up(&[old], 2, 0).unwrap();
    let list = fixture.folder.path().join(BackupPart::List.name(1));
    flip(&list, 0);
    fixture.back_up(&[new], 2, 0).unwrap();
    flip(&list, 0);
    fixture.assert_whole();
}

#[test]
fn archives_of_single_pins_are_reused_and_merged() {
    let mut fixture = Fixture::new();
    fs::create_dir(fixture.content()).unwrap();
    let common = fixture.file(1);
    let mut roots = Vec::new();
    for _ in 0..70 {
        let own = fixture.put(RAW, vec![roots.len() as u8]);
        let root = fixture.node(&[common, own]);
        let mut archive = car::header(&[root]);
        for Block { cid, data, .. } in fixture.below(vec![root]).iter().map(|cid| &fixture.blocks[cid]) {
            archive.extend([&car::section_head(cid, data.len())[..], data].concat());
        }
        fs::write(fixture.content().join(ArchiveName::Whole(root).to_string()), archive).unwrap();
        roots.push(root);
    }
    let copied = fixture.back_up(&roots, 1, 0).unwrap();
    assert_eq!((fixture.sent.get(), copied.damaged, fixture.archives().len()), (0, 0, 1));
    fixture.assert_each_block_once();
}

/// Changes, interruptions and damage to the index, in random order.
fn search(steps: usize) {
    let (mut fixture, mut dice) = (Fixture::new(), Dice::new("archives"));
    let mut files = Vec::from_iter((0..8).map(|_| fixture.file(6)));
    for _ in 0..steps {
        let changed = dice.below(files.len());
        files[changed] = fixture.file(1 + dice.below(20));
        let pins = [fixture.node(&files[..6]), fixture.node(&files[4..7]), files[7]];
        fixture.limit = if dice.one_in(3) { dice.below(12) } else { usize::MAX };
        fixture.is_older_board = dice.one_in(5);
        let lacking = fixture.below(pins.to_vec()).difference(&fixture.needed()).count();
        if fixture.back_up(&pins, 1 + dice.below(3), 0).is_ok() {
            assert!(fixture.is_older_board || fixture.sent.get() <= lacking);
            assert!(fixture.index().metadata().unwrap().len() <= 150 * fixture.needed().len() as u64);
            fixture.assert_each_block_once();
        }
        let torn = [fixture.index(), fixture.content().join("unfinished.part")];
        match (dice.pick(&torn), dice.below(4)) {
            (path, _) if !path.exists() => {}
            (path, 0) => fs::remove_file(path).unwrap(),
            (path, 1) => flip(path, dice.below(1 << 20)),
            (path, 2) => {
                File::options().write(true).open(path).unwrap().set_len(dice.below(9_000) as u64).unwrap()
            }
            _ => {}
        }
        fixture.assert_whole();
    }
}

#[test]
fn every_kept_backup_stays_whole_and_nothing_else_stays() {
    search(25);
}

#[test]
#[ignore = "slow: CPU time"]
fn every_kept_backup_stays_whole_over_many_runs() {
    search(1_000);
}
