//! The folders that the board's owner allows for backups, and those below them.

use super::folder::{missing, OpenFolder};
use crate::listing::{newest_in, unfinished_in};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_cluster::backup_jobs::{BackupFolder, BackupPlace, FolderFacts, MarkedFolder, DEFAULT_FOLDER};
use std::collections::VecDeque;
use std::ffi::OsStr;
use std::path::{Component, Path, PathBuf};

/// How far below a place backups are searched for, in how many folders, and among how many names in each.
const SEARCH_DEPTH: usize = 2;
const MAX_SEARCHED: usize = 200;
const MAX_NAMES: usize = 2_000;
/// Maximum number of backup folders listed per place.
const MAX_FOUND: usize = 16;

#[derive(Clone)]
pub(super) struct AllowedPlaces {
    pub paths: Vec<PathBuf>,
    pub peer_folder: PathBuf,
}

impl AllowedPlaces {
    pub fn default_folder(&self) -> Result<String> {
        let none = "the board allows no place for backups: add one to cluster.backup_places there, and restart its peer";
        Ok(self
            .paths
            .first()
            .ok_or_else(|| Error::forbidden(none))?
            .join(DEFAULT_FOLDER)
            .display()
            .to_string())
    }

    /// The deepest folder of a path that exists, and the names below it that do not.
    fn descend<'f>(&self, folder: &'f str) -> Result<(OpenFolder, Vec<&'f OsStr>)> {
        let inside =
            self.paths.iter().filter_map(|place| Some((place, Path::new(folder).strip_prefix(place).ok()?)));
        let found = inside
            .filter(|(_, below)| below.components().all(|part| matches!(part, Component::Normal(_))))
            .min_by_key(|(_, below)| below.as_os_str().len());
        let Some((place, below)) = found else {
            return Err(Error::forbidden(format!(
                "{folder:?} is not in the board's cluster.backup_places: choose a folder like {:?}",
                self.default_folder()?
            )));
        };
        let mut open = OpenFolder::open(place)?;
        for (depth, name) in below.iter().enumerate() {
            match open.child(name)? {
                Some(child) => open = child,
                None => return Ok((open, below.iter().skip(depth).collect())),
            }
        }
        Ok((open, Vec::new()))
    }

    pub fn open(&self, folder: &str) -> Result<OpenFolder> {
        let (open, absent) = self.descend(folder)?;
        absent.is_empty().then_some(open).ok_or_else(|| missing(folder.as_ref()))
    }

    pub fn open_marked(&self, folder: &str, marker: u64) -> Result<OpenFolder> {
        match self.open(folder) {
            Ok(open) if open.has_marker(marker) => Ok(open),
            Err(error) if error.kind() != Kind::NotFound => Err(error),
            _ => Err(Error::not_found(format!(
                "the backup disk is missing at {folder:?}: plug it in, or set the schedule again to use another disk"
            ))),
        }
    }

    /// Whether `folder` is on the root file system or the peer's disk, as a mount point is when nothing is
    /// mounted on it.
    fn is_on_own_disk(&self, folder: &OpenFolder) -> bool {
        folder.is_on_disk_of("/".as_ref()) || folder.is_on_disk_of(&self.peer_folder)
    }

    pub fn mark(
        &self,
        folder: &str,
        marker: u64,
        approve: &dyn Fn(&FolderFacts) -> Result<()>,
    ) -> Result<MarkedFolder> {
        let (open, absent) = self.descend(folder)?;
        open.check_writable()?;
        // The marker's lowest bit records `same_disk`, so that a folder underneath a mount point is never
        // mistaken for the missing disk.
        let same_disk = self.is_on_own_disk(&open);
        let marker = marker & !1 | u64::from(same_disk);
        if absent.is_empty() && open.has_marker(marker) {
            return Ok(MarkedFolder { marker, was_marked: true, backups: 0 });
        }
        let mut backups = Vec::new();
        if absent.is_empty() {
            backups.extend(newest_in(&open.handle())?.into_iter().chain(unfinished_in(&open.handle())?));
        }
        let marked = MarkedFolder { marker, was_marked: false, backups: backups.len() };
        approve(&FolderFacts { same_disk, backups })?;
        absent.into_iter().try_fold(open, |open, name| open.create_child(name))?.write_marker(marker)?;
        Ok(marked)
    }

    pub fn survey(&self, also: Option<&str>) -> Vec<BackupPlace> {
        let survey = |place: &PathBuf| {
            let path = place.display().to_string();
            match OpenFolder::open(place) {
                Ok(open) => BackupPlace {
                    path,
                    error: open.check_writable().err().map(|error| error.to_string()),
                    free_bytes: open.free_bytes(),
                    same_disk: self.is_on_own_disk(&open),
                    folders: self
                        .search(place, also.map(PathBuf::from).filter(|also| also.starts_with(place))),
                },
                Err(error) => BackupPlace { path, error: Some(error.to_string()), ..BackupPlace::default() },
            }
        };
        self.paths.iter().map(survey).collect()
    }

    /// The places, and the disks that are mounted in them, as a desktop mounts them below /media.
    pub fn mirror_disks(&self, with_unused: bool) -> Vec<String> {
        let (mut queue, mut found) =
            (VecDeque::from_iter(self.paths.iter().map(|place| (place.clone(), SEARCH_DEPTH))), Vec::new());
        for _ in 0..MAX_SEARCHED {
            let Some((path, depth)) = queue.pop_front() else { break };
            let Some(open) = path.to_str().and_then(|path| self.open(path).ok()) else { continue };
            let is_disk = !self.is_on_own_disk(&open);
            if open.child(crate::mirror_disk::TOP_FOLDER.as_ref()).is_ok_and(|top| top.is_some())
                || with_unused && is_disk
            {
                found.push(path.display().to_string());
            } else if depth > 0 && !is_disk {
                queue.extend(
                    std::fs::read_dir(open.handle())
                        .into_iter()
                        .flatten()
                        .take(MAX_SEARCHED)
                        .flatten()
                        .map(|child| (path.join(child.file_name()), depth - 1)),
                );
            }
        }
        found
    }

    fn search(&self, place: &Path, first: Option<PathBuf>) -> Vec<BackupFolder> {
        let likely = first.into_iter().chain([place.join(DEFAULT_FOLDER)]).map(|path| (path, 0));
        let mut queue = VecDeque::from_iter(likely.chain([(place.to_owned(), SEARCH_DEPTH)]));
        let (mut found, mut left) = (Vec::<BackupFolder>::new(), MAX_SEARCHED);
        while let Some((path, depth)) = queue.pop_front().filter(|_| found.len() < MAX_FOUND) {
            let Some(open) = path.to_str().and_then(|path| self.open(path).ok()) else { continue };
            if found.iter().all(|known| Path::new(&known.path) != path) {
                let backups = newest_in(&open.handle()).ok().filter(|backups| !backups.is_empty());
                found.extend(
                    backups.map(|backups| BackupFolder { path: path.display().to_string(), backups }),
                );
            }
            let Some(depth) = depth.checked_sub(1) else { continue };
            let names = std::fs::read_dir(open.handle()).into_iter().flatten().take(MAX_NAMES).flatten();
            for child in names.filter(|child| child.file_type().is_ok_and(|kind| kind.is_dir())).take(left) {
                queue.push_back((path.join(child.file_name()), depth));
                left -= 1;
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn site() -> (tempfile::TempDir, AllowedPlaces, String) {
        let root = tempfile::tempdir().unwrap();
        let disk = root.path().join("disk");
        fs::create_dir(&disk).unwrap();
        let places = AllowedPlaces { paths: vec![disk.clone()], peer_folder: root.path().into() };
        (root, places, disk.display().to_string())
    }

    #[test]
    fn no_path_leads_out_of_a_place() {
        let (root, places, disk) = site();
        std::os::unix::fs::symlink(root.path(), format!("{disk}/link")).unwrap();
        for end in ["/..", "/../x", "/new/../../x", "2", "/link", "/link/x", "/a\0b"] {
            assert!(places.mark(&format!("{disk}{end}"), 1, &|_| Ok(())).is_err(), "{end}");
        }
        assert!(places.open("disk").is_err() && places.open("").is_err());
        assert_eq!((fs::read_dir(root.path()).unwrap().count(), fs::read_dir(disk).unwrap().count()), (1, 1));
    }

    #[test]
    fn another_folder_at_the_same_path_is_never_used() {
        let (root, places, disk) = site();
        let folder = format!("{disk}/a/b");
        assert!(places.mark(&folder, 1, &|_| Err(Error::conflict("no"))).is_err());
        assert_eq!(fs::read_dir(&disk).unwrap().count(), 0);
        assert_eq!(
            [1, 1].map(|marker| places.mark(&folder, marker, &|_| Ok(())).unwrap().was_marked),
            [false, true]
        );
        assert!(places.open_marked(&folder, 2).is_err());

        let open = places.open_marked(&folder, 1).unwrap();
        fs::rename(&disk, root.path().join("unplugged")).unwrap();
        fs::create_dir_all(&folder).unwrap();
        fs::write(open.handle().join("archive"), "").unwrap();
        assert!(places.open_marked(&folder, 1).is_err());
        assert_eq!(fs::read_dir(folder).unwrap().count(), 0);
    }

    #[test]
    fn backups_are_found_near_the_top_and_where_they_are_said_to_be() {
        let (_root, places, disk) = site();
        for folder in [DEFAULT_FOLDER, "a/b", "a/b/c", "a/b/d"] {
            fs::create_dir_all(format!("{disk}/{folder}")).unwrap();
            fs::write(format!("{disk}/{folder}/pinset-000003.ndjson"), "").unwrap();
        }
        let found = places.survey(Some(&format!("{disk}/a/b/c"))).remove(0).folders;
        assert_eq!(
            Vec::from_iter(found.iter().map(|folder| &folder.path[disk.len() + 1..])),
            ["a/b/c", DEFAULT_FOLDER, "a/b"]
        );
    }
}
