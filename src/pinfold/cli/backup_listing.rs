//! What the peer shows of the backups in a folder, without reading their content.

use super::backup::manifest::{unfinished_cluster, BackupPart, ContentCoverage, Manifest};
use super::backup::records::records;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_cluster::backup_jobs::{ListedBackup, TreeVisitor};
use pinfold_state::transfer::BackupRotation;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;

const LISTING: &str = "listing the backups";
/// More than a schedule keeps.
const MAX_LISTED: usize = 400;
/// Maximum number of ancestor clusters to list for a backup. Each recovery adds one.
const MAX_ANCESTORS: usize = 16;

/// Newest first.
pub fn backups_in(folder: &Path) -> Result<Vec<ListedBackup>> {
    let mut numbers = BTreeSet::new();
    for entry in fs::read_dir(folder).context(LISTING)? {
        numbers.extend(entry.context(LISTING)?.file_name().to_str().and_then(BackupRotation::number_of));
        if numbers.len() > MAX_LISTED {
            numbers.pop_first();
        }
    }
    Ok(numbers.into_iter().rev().filter_map(|number| describe(folder, number).ok()).collect())
}

/// First backups that were interrupted. They have no number yet, but may be all that is left of their
/// cluster.
pub fn unfinished_in(folder: &Path) -> Result<Vec<ListedBackup>> {
    let unfinished = fs::read_dir(folder).context(LISTING)?.flatten().filter_map(|entry| {
        let name = entry.file_name();
        let cluster = unfinished_cluster(name.to_str()?)?;
        Some(ListedBackup { clusters: vec![cluster.to_owned()], ..ListedBackup::default() })
    });
    Ok(unfinished.take(MAX_LISTED).collect())
}

/// Opens only regular files: a link may lead out of the allowed places, and a pipe never ends.
fn open(folder: &Path, part: BackupPart, number: u64) -> Result<File> {
    let path = folder.join(part.name(number));
    if !path.symlink_metadata().is_ok_and(|found| found.is_file()) {
        return Err(Error::not_found(format!("the folder has no backup {number}: choose one from its list")));
    }
    File::open(path).context(format!("reading {}", part.name(number)))
}

pub fn describe(folder: &Path, number: u64) -> Result<ListedBackup> {
    open(folder, BackupPart::List, number)?;
    let Ok(manifest) = open(folder, BackupPart::Manifest, number).and_then(|file| Manifest::read(&file))
    else {
        return Ok(ListedBackup { number, ..ListedBackup::default() });
    };
    let snapshot = manifest.snapshot;
    let ids = snapshot.ancestors.into_iter().take(MAX_ANCESTORS).chain([snapshot.cluster]);
    Ok(ListedBackup {
        number,
        taken: Some(snapshot.taken),
        complete: manifest.content == ContentCoverage::Saved && manifest.unavailable == 0,
        accounts: manifest.sha256.contains_key(&BackupPart::Secrets),
        clusters: ids.filter(|id| id.len() <= 2 * size_of::<u64>()).collect(),
        own: false,
    })
}

pub fn read_tree(folder: &Path, number: u64, visit: &mut TreeVisitor<'_>) -> Result<()> {
    let mut file = open(folder, BackupPart::List, number)?;
    // A tree without any pin is not in the list.
    if file.metadata().is_ok_and(|list| list.len() == 0) {
        file = open(folder, BackupPart::Entries, number).unwrap_or(file);
    }
    for located in records(&file) {
        // The parser's own message might quote a name.
        let located = located.map_err(|_| {
            Error::corrupt(format!("the list of backup {number} cannot be read: choose another"))
        })?;
        if !located.is_removed && visit(located.record)?.is_break() {
            break;
        }
    }
    Ok(())
}
