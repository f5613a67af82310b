//! Which backups and blocks stay while the cluster and the folder lose things, and what is reported of them.

use super::*;
use crate::audit::{BackupCondition, BackupState};
use crate::files::{drop_backup, BackupFiles};
use std::collections::BTreeMap;

impl Fixture {
    fn part(&self, part: BackupPart, number: u64) -> PathBuf {
        self.folder.path().join(part.name(number))
    }

    fn states(&self) -> Vec<BackupState> {
        let conditions = FolderContent::for_reading(self.folder.path()).unwrap().conditions().unwrap();
        conditions.iter().map(|condition| condition.state).collect()
    }

    fn numbers(&self) -> BTreeSet<u64> {
        BackupFiles::of(self.folder.path()).unwrap().numbers()
    }

    fn dead_pin(&mut self) -> Cid {
        let pin = self.file(1);
        self.lost.insert(pin);
        self.dead.insert(pin);
        pin
    }
}

#[test]
fn nothing_is_freed_while_a_list_is_shortened_or_gone() {
    let faults: [fn(&Path) -> std::io::Result<()>; 2] =
        [|list| fs::write(list, ""), |list| fs::remove_file(list)];
    for fault in faults {
        let mut fixture = Fixture::new();
        let (old, new, list) = (fixture.file(1), fixture.file(1), fixture.part(BackupPart::List, 1));
        fixture.back_up(&[old], 2, 0).unwrap();
        let intact = fs::read(&list).unwrap();
        fault(&list).unwrap();
        fixture.back_up(&[new], 2, 0).unwrap();
        assert_eq!(fixture.states(), [BackupState::Damaged, BackupState::Complete]);
        fs::write(list, intact).unwrap();
        fixture.assert_whole();
    }
}

#[test]
fn further_loss_in_a_pin_that_was_saved_in_part_is_damage() {
    let mut fixture = Fixture::new();
    let (library, other) = (fixture.file(100), fixture.file(1));
    fixture.lost.insert(links(&fixture.blocks[&library])[0]);
    fixture.back_up(&[library], 2, 0).unwrap();
    assert_eq!(fixture.states(), [BackupState::Incomplete]);
    fs::remove_file(fixture.archives().pop().unwrap()).unwrap();
    let orphans = fixture.stored();
    fixture.back_up(&[other], 2, 0).unwrap();
    assert_eq!(fixture.states(), [BackupState::Damaged, BackupState::Complete]);
    assert!(fixture.stored().starts_with(&orphans));
}

#[test]
fn a_dead_pin_neither_fails_a_resumed_backup_nor_stops_pruning() {
    let mut fixture = Fixture::new();
    let (old, new, dead) = (fixture.file(1), fixture.file(9), fixture.dead_pin());
    fixture.back_up(&[old], 1, 0).unwrap();
    fixture.limit = 6;
    assert!(fixture.back_up(&[new, dead], 1, 0).is_err());
    let copied = fixture.back_up(&[new, dead], 1, 0).unwrap();
    assert_eq!((copied.unavailable, copied.never_fetched.count()), (0, 1));
    assert_eq!((fixture.states(), fixture.stored().len()), (vec![BackupState::Complete], 10));
}

#[test]
fn a_vanished_archive_is_reported_once_even_if_the_cluster_has_its_blocks() {
    let mut fixture = Fixture::new();
    let file = fixture.file(1);
    fixture.back_up(&[file], 1, 0).unwrap();
    fs::remove_file(&fixture.archives()[0]).unwrap();
    assert_eq!([(); 2].map(|()| fixture.back_up(&[file], 1, 0).unwrap().damaged), [1, 0]);
}

#[test]
fn a_second_copy_goes_only_if_the_first_is_intact() {
    let mut fixture = Fixture::new();
    let (old, new) = (fixture.file(1), fixture.file(1));
    fixture.back_up(&[old], 2, 0).unwrap();
    let copy = fixture.content().join("blocks-000009-00000000.car");
    fs::copy(&fixture.archives()[0], &copy).unwrap();
    ArchiveStore::for_writing(fixture.folder.path()).unwrap().close().unwrap();
    flip(&copy, 1_000);
    fixture.back_up(&[new], 2, 0).unwrap();
    fixture.assert_whole();
}

/// What the search knows of a backup without asking the code under test.
struct ModelBackup {
    cluster: usize,
    /// The backup's blocks that the folder had when the backup was saved with content.
    blocks: BTreeSet<Cid>,
    is_complete: bool,
}

struct KeepingSearch {
    fixture: Fixture,
    dice: Dice,
    /// The pins of two clusters.
    pins: [Vec<Cid>; 2],
    backups: BTreeMap<u64, ModelBackup>,
    /// Files that have vanished or been shortened, with their bytes.
    harmed: BTreeMap<PathBuf, Vec<u8>>,
}

impl KeepingSearch {
    fn step(&mut self) {
        let (cluster, fixture) = (usize::from(self.dice.one_in(5)), &mut self.fixture);
        let (pins, place) = (&mut self.pins[cluster], self.dice.below(3));
        match self.dice.below(20) {
            0 => pins[place] = fixture.dead_pin(),
            1..=2 => {
                pins[place] = fixture.file(3);
                fixture.lost.insert(*self.dice.pick(&Vec::from_iter(fixture.below(vec![pins[place]]))));
            }
            3 => fixture.lost.extend(fixture.below(vec![pins[place]])),
            4..=5 => self.harm(),
            6..=8 => self.put_back(),
            9 if !self.backups.is_empty() => {
                let number = *self.dice.pick(&Vec::from_iter(self.backups.keys().copied()));
                drop_backup(fixture.folder.path(), number).unwrap();
                self.forget(number);
            }
            action => {
                if action > 11 {
                    pins[place] = fixture.file(*self.dice.pick(&[1, 2, 2, 35]));
                }
                self.back_up(cluster);
            }
        }
    }

    fn harm(&mut self) {
        if !self.fixture.content().exists() {
            return;
        }
        let mut files = self.fixture.archives();
        let part = *self.dice.pick(&[BackupPart::List, BackupPart::List, BackupPart::Manifest]);
        files.extend(
            self.backups
                .keys()
                .filter(|number| self.has_files(**number))
                .map(|number| self.fixture.part(part, *number)),
        );
        files.retain(|file| !self.harmed.contains_key(file));
        self.dice.shuffle(&mut files);
        let Some(file) = files.pop() else { return };
        let bytes = fs::read(&file).unwrap();
        // A third of a list is one whole line.
        if self.dice.one_in(2) {
            fs::remove_file(&file)
        } else {
            fs::write(&file, &bytes[..bytes.len() / 3])
        }
        .unwrap();
        self.harmed.insert(file, bytes);
    }

    /// No run may have deleted anything that a kept backup needs once its files are back.
    fn put_back(&mut self) {
        std::mem::take(&mut self.harmed)
            .into_iter()
            .for_each(|(file, bytes)| fs::write(file, bytes).unwrap());
        assert_eq!(self.intact(), self.backups.keys().copied().collect());
    }

    fn forget(&mut self, number: u64) {
        self.backups.remove(&number);
        BackupPart::ALL.iter().for_each(|part| drop(self.harmed.remove(&self.fixture.part(*part, number))));
    }

    fn has_files(&self, number: u64) -> bool {
        BackupPart::ALL.iter().all(|part| !self.harmed.contains_key(&self.fixture.part(*part, number)))
    }

    fn stored(&self) -> BTreeSet<Cid> {
        self.fixture.content().exists().then(|| self.fixture.stored()).into_iter().flatten().collect()
    }

    fn intact(&self) -> BTreeSet<u64> {
        let stored = self.stored();
        let backups = self.backups.iter().filter(|(_, backup)| backup.blocks.is_subset(&stored));
        backups.map(|(number, _)| *number).filter(|number| self.has_files(*number)).collect()
    }

    fn back_up(&mut self, cluster: usize) {
        let keep = *self.dice.pick(&[Keep::Exactly(1), Keep::Exactly(2), Keep::Exactly(5), Keep::AtLeast(2)]);
        let (fetched, has_content) =
            (snapshot_of(["a", "b"][cluster], &self.pins[cluster]), !self.dice.one_in(5));
        let (before, mut intact) = (self.fixture.numbers(), self.intact());
        let run = FolderBackup::new(self.fixture.folder.path(), &fetched, keep);
        let (latest, is_good) = match has_content {
            true => run
                .save_with_content(&self.fixture, 0)
                .map(|(latest, copied)| (latest, copied.unavailable == 0))
                .unwrap(),
            false => (run.save_list().unwrap(), false),
        };
        let conditions = run.finish().conditions;
        let (stored, mut open) = (self.stored(), self.pins[cluster].clone());
        let backup = self.backups.entry(latest.number).or_insert(ModelBackup {
            cluster,
            blocks: BTreeSet::new(),
            is_complete: false,
        });
        if has_content {
            open.retain(|pin| !self.fixture.dead.contains(pin));
            assert_eq!(is_good, self.fixture.below(open.clone()).is_subset(&stored));
            backup.is_complete |= is_good;
            while let Some(cid) = open.pop() {
                if stored.contains(&cid) {
                    backup.blocks.insert(cid);
                    open.extend(links(&self.fixture.blocks[&cid]));
                }
            }
        }
        intact.extend(self.intact());
        let after = self.fixture.numbers();
        assert!(
            matches!(keep, Keep::Exactly(_)) || after.len() >= before.len(),
            "a default has lowered the number"
        );
        let complete =
            || self.backups.iter().filter(|(_, backup)| backup.cluster == cluster && backup.is_complete);
        let last_good = [complete().next_back(), complete().rfind(|(number, _)| intact.contains(number))];
        assert!(
            last_good.iter().flatten().all(|(number, _)| after.contains(number)),
            "the last good backup has gone"
        );
        for dropped in before.difference(&after) {
            assert_eq!(self.backups[dropped].cluster, cluster, "another cluster's backup has gone");
            self.forget(*dropped);
        }
        self.check_report(&conditions);
    }

    fn check_report(&self, conditions: &[BackupCondition]) {
        let intact = self.intact();
        for condition @ BackupCondition { number, state, .. } in conditions {
            let is_intact = intact.contains(number);
            assert_eq!(
                !matches!(state, BackupState::Damaged | BackupState::Unknown),
                is_intact,
                "{condition:?}"
            );
            assert_eq!(
                *state == BackupState::Complete,
                is_intact && self.backups[number].is_complete,
                "{condition:?}"
            );
        }
    }
}

fn search(folders: usize) {
    let mut dice = Dice::new("keeping");
    for _ in 0..folders {
        let mut fixture = Fixture::new();
        let pins = [(); 2].map(|()| Vec::from_iter((0..3).map(|_| fixture.file(2))));
        let mut search = KeepingSearch {
            fixture,
            dice: dice.fork(),
            pins,
            backups: BTreeMap::new(),
            harmed: BTreeMap::new(),
        };
        (0..40).for_each(|_| search.step());
        search.put_back();
    }
}

#[test]
fn reports_are_true_and_the_last_good_backups_stay() {
    search(4);
}

#[test]
#[ignore = "slow: CPU time"]
fn reports_are_true_and_the_last_good_backups_stay_in_many_folders() {
    search(200);
}
