//! Finds the backups on a disk, wherever they were put. The search runs in a process of its own, which alone
//! has the disk mounted, and which a damaged disk may crash or keep busy.

use crate::devices::{self, Device, CONTENT_MOUNT};
use crate::paths::CardPaths;
use crate::programs;
use pinfold_backup::inventory::open_regular;
use pinfold_backup::manifest::{
    read_json, sha256, unfinished_cluster, BackupPart, ContentCoverage, Manifest,
};
use pinfold_backup::marks::BackupMark;
use pinfold_base::clock::Timestamp;
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::Role;
use pinfold_cluster::backup::SavedSecrets;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The file systems that `with-disk` can mount.
const READABLE: [&str; 8] = ["ext2", "ext3", "ext4", "vfat", "exfat", "ntfs", "xfs", "btrfs"];
const MAX_PARTITIONS: usize = 16;
/// Maximum number of folders queued for searching.
const MAX_WAITING: usize = 10_000;
/// Maximum number of backups to describe per file system and per folder. The rest are only counted.
const MAX_DESCRIBED: usize = 200;
const MAX_PER_FOLDER: usize = 50;
/// How long one file system is searched, and after how many seconds the process is ended.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);
const KILL_AFTER: &str = "180";
const CONTENT: &str = "content";

#[derive(Debug, Default)]
pub struct DiskFindings {
    /// Each backup with its partition, newest first.
    pub backups: Vec<(Device, FoundBackup)>,
    /// Includes backups that are not described, such as tar files.
    pub count: usize,
    pub is_complete: bool,
    /// Whether some site uses the disk to carry mirrors.
    pub has_mirrors: bool,
}

#[derive(Default, Serialize, Deserialize)]
pub struct FolderFindings {
    backups: Vec<FoundBackup>,
    count: usize,
    is_complete: bool,
    #[serde(default)]
    has_mirrors: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FoundBackup {
    /// The path of the backup's list, from the top of the file system.
    pub list: String,
    pub has_content: bool,
    pub facts: BackupFacts,
}

/// What anyone may know of a backup: nothing that a user has named.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupFacts {
    /// Unknown without a manifest.
    pub taken: Option<Timestamp>,
    pins: Option<u64>,
    users: usize,
    pub has_admin: bool,
    /// The backup's manifest says that all content was saved.
    whole: bool,
    /// Bytes of the content of all backups in its folder.
    pub size: u64,
}

/// Smaller partitions without a file system are those that boot loaders and Windows reserve.
const MIN_PARTITION: u64 = 129 << 20;

pub fn search_disk(places: &CardPaths, disk: &Device) -> DiskFindings {
    // A search would get in the way of systemd, which is about to check and mount it.
    let is_any_mounted =
        || devices::list().is_ok_and(|all| all.iter().any(|one| one.is_mounted_at(CONTENT_MOUNT)));
    if disk.is_for_content() && !is_any_mounted() {
        return DiskFindings::default();
    }
    let mut parts = disk.parts();
    // A partition without a known file system may have a damaged one.
    let is_partition = |part: &Device| part.path != disk.path && part.size >= MIN_PARTITION;
    parts.retain(|part| part.fstype.as_ref().map_or_else(|| is_partition(part), |kind| kind != "swap"));
    let mut all = DiskFindings { is_complete: parts.len() <= MAX_PARTITIONS, ..DiskFindings::default() };
    for part in parts.into_iter().take(MAX_PARTITIONS) {
        let found = search_partition(places, part).unwrap_or_default();
        all.count += found.count;
        all.has_mirrors |= found.has_mirrors;
        all.is_complete &= found.is_complete;
        all.backups.extend(found.backups.into_iter().map(|backup| (part.clone(), backup)));
    }
    all.backups.shared_sort_by_key(|(_, backup)| Reverse(backup.facts.taken));
    all
}

fn search_partition(places: &CardPaths, part: &Device) -> Option<FolderFindings> {
    let kind = part.fstype.as_deref().filter(|kind| READABLE.contains(kind))?;
    let mut search = Command::new("timeout");
    search.arg(KILL_AFTER).arg(places.script("with-disk"));
    search.args(["look", &part.path, kind, super::NAME, "find-backups"]);
    serde_json::from_str(&programs::run(&mut search).ok()?).ok()
}

/// Searches breadth-first, since most backups are near the top. Does not follow links.
pub fn search_folder(top: &Path) -> FolderFindings {
    let mut search = Search {
        found: FolderFindings {
            is_complete: true,
            has_mirrors: pinfold_base::lookup::exists(&top.join(pinfold_backup::mirror_disk::TOP_FOLDER))
                != Ok(false),
            ..FolderFindings::default()
        },
        waiting: VecDeque::from([top.to_owned()]),
        until: Instant::now() + SEARCH_TIMEOUT,
    };
    while let Some(folder) = search.waiting.pop_front() {
        search.found.is_complete &= search.visit(&folder).is_ok();
    }
    search.found
}

struct Search {
    found: FolderFindings,
    waiting: VecDeque<PathBuf>,
    until: Instant,
}

impl Search {
    fn check_time(&self) -> io::Result<()> {
        (Instant::now() < self.until).then_some(()).ok_or(io::ErrorKind::TimedOut.into())
    }

    fn visit(&mut self, folder: &Path) -> io::Result<()> {
        self.check_time()?;
        let (mut numbers, mut is_unfinished) = (Vec::new(), false);
        for entry in fs::read_dir(folder)? {
            self.check_time()?;
            let entry = entry?;
            let (kind, name) = (entry.file_type()?, entry.file_name().to_string_lossy().into_owned());
            match BackupPart::of(&name) {
                _ if kind.is_dir() && self.waiting.len() >= MAX_WAITING => self.found.is_complete = false,
                // The schedule's folder comes first, so that no amount of other files can hide it.
                _ if kind.is_dir() && name.contains("pinfold") => self.waiting.push_front(entry.path()),
                _ if kind.is_dir() => self.waiting.push_back(entry.path()),
                Some((BackupPart::List, number)) if kind.is_file() => {
                    self.found.count += 1;
                    numbers.insert(numbers.partition_point(|newer| *newer > number), number);
                    numbers.truncate(MAX_PER_FOLDER);
                }
                _ if unfinished_cluster(&name).is_some() => is_unfinished = true,
                _ => self.found.count += usize::from(name.ends_with(".tar") && is_stream(&entry.path())),
            }
        }
        self.found.count += usize::from(is_unfinished && numbers.is_empty());
        numbers.truncate(MAX_DESCRIBED - self.found.backups.len());
        if !numbers.is_empty() {
            let size = self.size_of(&folder.join(CONTENT));
            self.found
                .backups
                .extend(numbers.into_iter().filter_map(|number| describe(folder, number, size)));
        }
        Ok(())
    }

    /// The total size of the files in a folder, counted until the deadline; `None` if the folder is missing.
    fn size_of(&self, folder: &Path) -> Option<u64> {
        let files = fs::read_dir(folder).ok()?.flatten().take_while(|_| self.check_time().is_ok());
        Some(files.filter_map(|file| Some(file.metadata().ok()?.len())).fold(0, u64::saturating_add))
    }
}

/// Whether a file is the output of `backup -`. A tar file begins with the name of its first member.
fn is_stream(path: &Path) -> bool {
    let first = BackupPart::Manifest.name(1);
    let mut start = vec![0; first.len()];
    open_regular(path)
        .is_some_and(|mut file| file.read_exact(&mut start).is_ok() && start == first.as_bytes())
}

fn describe(folder: &Path, number: u64, size: Option<u64>) -> Option<FoundBackup> {
    let path = |part: BackupPart| folder.join(part.name(number));
    let manifest = open_regular(&path(BackupPart::Manifest)).and_then(|file| Manifest::read(&file).ok());
    let manifest = manifest.as_ref();
    let secrets = manifest.and_then(|manifest| intact_secrets(&path(BackupPart::Secrets), manifest));
    let roster = secrets.unwrap_or_default().roster;
    Some(FoundBackup {
        list: path(BackupPart::List).to_str()?.to_owned(),
        has_content: manifest.map_or(size.is_some(), |manifest| manifest.content != ContentCoverage::None),
        facts: BackupFacts {
            taken: manifest.map(|manifest| manifest.snapshot.taken),
            pins: manifest.map(|manifest| manifest.pins),
            users: roster.users.len(),
            has_admin: roster.users.keys().any(|user| roster.role(user) == Some(Role::Admin)),
            whole: manifest.is_some_and(Manifest::is_complete) && !BackupMark::Damaged.is_on(folder, number),
            size: size.unwrap_or_default(),
        },
    })
}

/// `restore` leaves out secrets that are damaged.
fn intact_secrets(path: &Path, manifest: &Manifest) -> Option<SavedSecrets> {
    let file = open_regular(path)?;
    let secrets = read_json(&file).ok()?;
    (sha256(&file).ok()? == *manifest.sha256.get(&BackupPart::Secrets)?).then_some(secrets)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(top: &Path, path: &str, text: &str) {
        let path = top.join(path);
        fs::create_dir_all(path.parent().expect("a folder"))
            .and_then(|()| fs::write(path, text))
            .expect("written");
    }

    #[test]
    fn backups_are_found_at_any_depth_even_if_damaged_or_streamed() {
        let top = tempfile::tempdir().expect("a folder");
        for (path, text) in [
            ("pinset-000001.ndjson", ""),
            ("a/b/c/d/pinset-000007.ndjson", ""),
            ("a/b/c/d/manifest-000007.json", "{"),
            ("a/b/c/d/content/one.car", "12345"),
            ("a/unfinished-0123.ndjson", ""),
            ("a/pins.tar", "manifest-000001.json\0"),
            ("a/other.tar", "holiday/beach-with-palms.jpg\0"),
        ] {
            write(top.path(), path, text);
        }
        std::os::unix::fs::symlink(top.path(), top.path().join("a/again")).expect("a link");
        let found = search_folder(top.path());
        let described: Vec<_> =
            found.backups.iter().map(|backup| (backup.has_content, backup.facts.size)).collect();
        assert_eq!((found.count, found.is_complete, described), (4, true, vec![(false, 0), (true, 5)]));
        assert!(!search_folder(&top.path().join("unreadable")).is_complete);
    }

    #[test]
    fn of_very_many_backups_all_are_counted_and_the_newest_described() {
        let top = tempfile::tempdir().expect("a folder");
        for number in 0..300 {
            write(top.path(), &format!("{}/{}", number % 5, BackupPart::List.name(number / 5 + 1)), "");
        }
        let found = search_folder(top.path());
        assert_eq!((found.count, found.backups.len()), (300, MAX_DESCRIBED));
        assert!(found.backups[0].list.ends_with("pinset-000060.ndjson"));
    }
}
