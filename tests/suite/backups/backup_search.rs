//! Random runs by hand and by the schedule, of two clusters into one folder, while content rots, files
//! vanish from the folder, and a peer stops. A backup that is reported as good restores completely, and each cluster's newest
//! complete backup stays. `archives/tests/keeping.rs` searches the same rules in process.

use super::backup_rotation::list;
use super::backup_status::complete_on_page;
use super::scheduled_backups::{cluster_with, NOW, SET_UP};
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::damage::{archives_of, overwrite};
use crate::support::dice::Dice;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// More than a run without `--keep` keeps.
const NIGHTS: usize = 16;

struct SavedBackup {
    cluster: usize,
    files: Vec<String>,
    was_good: bool,
}

struct BackupSearch {
    /// The first has the schedule.
    clusters: [Cluster; 2],
    folder: String,
    dice: Dice,
    changes: u64,
    backups: BTreeMap<u64, SavedBackup>,
    vanished: Vec<(PathBuf, Vec<u8>)>,
}

fn content(name: &str) -> String {
    format!("<the content of {name}>")
}

impl BackupSearch {
    fn peer(&self, cluster: usize) -> &Peer {
        &self.clusters[cluster].peers[0]
    }

    fn add(&mut self, cluster: usize, kind: &str) -> String {
        self.changes += 1;
        let name = format!("{kind}{}", self.changes);
        self.peer(cluster).put(&name, content(&name));
        name
    }

    fn step(&mut self) {
        let cluster = usize::from(self.dice.one_in(4));
        match self.dice.below(15) {
            0 => drop(self.peer(cluster).json("POST", &format!("/pins/{}", cid_of(self.changes % 3)))),
            1 => {
                let name = self.add(cluster, "rotten");
                overwrite(&self.peer(cluster).folder.join("ipfs"), content(&name).as_bytes());
            }
            2 => {
                let peer = self.peer(cluster);
                peer.names("").iter().for_each(|name| drop(peer.does(&["rm", name])));
                peer.does(&["removed", "--empty"]);
            }
            3 => {
                let mut files = archives_of(&self.folder);
                files.extend(self.backups.keys().map(|number| Path::new(&self.folder).join(list(*number))));
                let file = self.dice.pick(&files);
                if let Ok(bytes) = fs::read(file) {
                    fs::remove_file(file).expect("removed");
                    self.vanished.push((file.clone(), bytes));
                }
            }
            4..=6 => self.back_up(0, None),
            7 => self.restart_second(),
            _ => {
                let options: [&[&str]; 6] = [
                    &["--content"],
                    &["--content", "--scrub=50"],
                    &[],
                    &["--content", "--keep=1"],
                    &["--content", "--keep=3"],
                    &["--keep=2"],
                ];
                // Lower numbers come later, so that the defaults meet a folder with many backups.
                let options = *self.dice.pick(&options[..if self.changes < 22 { 3 } else { 6 }]);
                self.back_up(cluster, Some(options));
            }
        }
    }

    /// A stop rotates the pin lists in the peer's own `backups`, which is the same folder here.
    fn restart_second(&mut self) {
        let lists = |search: &Self| {
            Vec::from_iter(
                search
                    .backups
                    .keys()
                    .map(|number| fs::read(Path::new(&search.folder).join(list(*number))).ok()),
            )
        };
        let before = lists(self);
        self.add(1, "file");
        let peer = &mut self.clusters[1].peers[0];
        peer.stop();
        peer.start(&["daemon"]);
        peer.wait_candidates(1);
        assert!(lists(self) == before, "a stop has changed a backup");
    }

    /// Without options, the schedule makes the backup.
    fn back_up(&mut self, cluster: usize, options: Option<&[&str]>) {
        self.add(cluster, "file");
        let by_hand = options.map(|options| [&["backup", &self.folder], options].concat());
        let output = self.peer(cluster).ctl(by_hand.as_deref().unwrap_or(NOW));
        let has = |option: &str| {
            options.is_none_or(|options| options.iter().any(|given| given.starts_with(option)))
        };
        let files = self.peer(cluster).names("");
        let has_rotten = files.iter().any(|name| name.starts_with("rotten"));
        assert_eq!(output.status.success(), !(has("--content") && has_rotten), "{output:?}");

        let is_there =
            |number: &u64| Path::new(&format!("{}/manifest-{number:06}.json", self.folder)).exists();
        let numbers = BTreeSet::from_iter((1..=self.changes).filter(is_there));
        assert!(has("--keep") || numbers.len() >= self.backups.len(), "a default has lowered the number");
        let saved = SavedBackup { cluster, files, was_good: has("--content") && !has_rotten };
        self.backups.insert(*numbers.last().expect("a backup"), saved);
        let last_good = self.backups.iter().rfind(|(_, backup)| backup.cluster == cluster && backup.was_good);
        assert!(
            last_good.is_none_or(|(number, _)| numbers.contains(number)),
            "the last good backup has gone"
        );
        self.backups.retain(|number, backup| {
            if !numbers.contains(number) {
                assert_eq!(backup.cluster, cluster, "another cluster's backup has gone");
                self.vanished.retain(|(file, _)| !file.ends_with(list(*number)));
            }
            numbers.contains(number)
        });
        if has("--content") && !self.vanished.is_empty() {
            let mut offered = complete_on_page(self.peer(0));
            self.dice.shuffle(&mut offered);
            offered.iter().take(2).for_each(|number| self.restore(*number));
        }
    }

    fn restore(&self, number: u64) {
        let (target, files) = (Cluster::of(1), &self.backups[&number].files);
        let peer = &target.peers[0];
        peer.does(&["restore", &format!("{}/{}", self.folder, list(number))]);
        assert_eq!(peer.names(""), *files);
        assert!(files.iter().all(|name| peer.read(name) == content(name)));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_good_backup_restores_and_the_last_one_stays() {
    let mut dice = Dice::new("backup_search");
    for _ in 0..3 {
        let disk = tempfile::tempdir().unwrap();
        let mut search = BackupSearch {
            clusters: [cluster_with(1, disk.path()), Cluster::of(1)],
            folder: format!("{}/pinfold-backup", disk.path().display()),
            dice: dice.fork(),
            changes: 0,
            backups: BTreeMap::new(),
            vanished: Vec::new(),
        };
        let files = vec![search.add(0, "file")];
        search.peer(0).does(&[SET_UP, &["--keep=18"]].concat());
        let own = search.peer(1).folder.join("backups");
        let _ = fs::remove_dir_all(&own);
        std::os::unix::fs::symlink(&search.folder, own).unwrap();
        search.backups.insert(1, SavedBackup { cluster: 0, files, was_good: true });
        (0..NIGHTS).for_each(|_| search.back_up(0, None));
        (0..50).for_each(|_| search.step());
        search.vanished.drain(..).for_each(|(file, bytes)| fs::write(file, bytes).unwrap());
        search
            .backups
            .iter()
            .filter(|(_, backup)| backup.was_good)
            .for_each(|(number, _)| search.restore(*number));
    }
}
