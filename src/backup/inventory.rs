//! Whose backups a folder has, and the record of those that a cluster has taken over.

use super::files::BackupFiles;
use super::manifest::{read_json, to_json, unfinished_cluster, BackupPart, ContentCoverage, Manifest};
use super::marks::BackupMark;
use super::retention::{BackupOwner, KeptBackup};
use crate::archives::names_in;
use pinfold_base::durable::write_private;
use pinfold_base::error::Result;
use pinfold_base::text::counted;
use pinfold_cluster::backup::SnapshotInfo;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

const TAKEN_OVER: &str = "taken-over.json";

/// The owner's permission for one cluster to rotate backups that it has not made.
#[derive(Serialize, Deserialize)]
pub struct TakeOver {
    by: String,
    /// Each backup's cluster, by its number, since a number is used again after the newest backup is dropped.
    backups: BTreeMap<u64, Option<String>>,
}

impl TakeOver {
    /// Records that the cluster `by` may rotate the folder's backups, and its unfinished ones, which get the
    /// next numbers.
    pub fn record(folder: &Path, by: &str, open: FileOpener) -> Result<()> {
        let all = backups_for(folder, &[], open)?.into_iter();
        let mut backups = BTreeMap::from_iter(all.map(|backup| (backup.number, backup.cluster)));
        for _ in names_in(folder)?.iter().filter_map(|name| unfinished_cluster(name)) {
            backups.insert(backups.last_key_value().map_or(1, |(newest, _)| newest.saturating_add(1)), None);
        }
        write_private(&folder.join(TAKEN_OVER), &to_json(&TakeOver { by: by.to_owned(), backups })?)
    }
}

/// A peer opens only regular files, whereas a command follows links.
pub type FileOpener = fn(&Path) -> Option<File>;

pub fn open_any(path: &Path) -> Option<File> {
    File::open(path).ok()
}

/// A link may lead out of the allowed places, and a pipe never ends.
pub fn open_regular(path: &Path) -> Option<File> {
    path.symlink_metadata().ok()?.is_file().then(|| open_any(path))?
}

/// The backups of a folder as the cluster of `snapshot` sees them.
pub fn backups_in(folder: &Path, snapshot: &SnapshotInfo) -> Result<Vec<KeptBackup>> {
    let ids = snapshot.ancestors.iter().chain([&snapshot.cluster]);
    backups_for(folder, &Vec::from_iter(ids.cloned()), open_any)
}

/// The backups of a folder, oldest first, for a cluster that has had these ids, with the damage that the last
/// check found. A backup without a readable manifest may be anybody's, and an unreadable take-over permits
/// nothing.
pub fn backups_for(folder: &Path, own_ids: &[String], open: FileOpener) -> Result<Vec<KeptBackup>> {
    let taken = open(&folder.join(TAKEN_OVER)).and_then(|file| read_json::<TakeOver>(&file).ok());
    let taken = taken.filter(|record| own_ids.contains(&record.by));
    let files = BackupFiles::of(folder)?;
    let describe = |number: u64| {
        let manifest =
            open(&folder.join(BackupPart::Manifest.name(number))).and_then(|file| Manifest::read(&file).ok());
        let manifest = manifest.as_ref();
        let cluster = manifest.map(|manifest| manifest.snapshot.cluster.clone());
        let owner = if cluster.as_ref().is_some_and(|id| own_ids.contains(id)) {
            BackupOwner::Own
        } else if taken.as_ref().is_some_and(|record| record.backups.get(&number) == Some(&cluster)) {
            BackupOwner::TakenOver
        } else {
            BackupOwner::Other
        };
        KeptBackup {
            number,
            cluster,
            taken: manifest.map(|manifest| manifest.snapshot.taken),
            owner,
            lacking: manifest.filter(|manifest| manifest.content == ContentCoverage::Saved).map(|manifest| {
                manifest.unavailable.saturating_add(manifest.snapshot.is_during_restore().into())
            }),
            has_everybody: manifest
                .is_some_and(|manifest| manifest.snapshot.left_out.iter().all(|part| part.what != "private")),
            has_secrets: manifest.is_some_and(|manifest| manifest.sha256.contains_key(&BackupPart::Secrets)),
            is_damaged: !files.has(number, BackupPart::List) || BackupMark::Damaged.is_on(folder, number),
        }
    };
    Ok(files.numbers().into_iter().map(describe).collect())
}

/// The lists of the backups that are never rotated, oldest first.
pub fn lists_of_others(folder: &Path, backups: &[KeptBackup]) -> Vec<PathBuf> {
    let others = backups.iter().filter(|backup| backup.owner == BackupOwner::Other);
    others.map(|backup| folder.join(BackupPart::List.name(backup.number))).collect()
}

/// The start of a sentence that points those lists out; `None` if there are none.
pub fn describe_others(lists: &[PathBuf]) -> Option<String> {
    let (count, newest) = (counted(lists.len(), "backup"), lists.last()?.display());
    Some(format!("the folder also has {count} of another or an unknown cluster, the newest being {newest}"))
}
