//! Which backups the files of a folder make up, and removing them.
//!
//! A backup's list is named last and goes first. While the other files are written or removed, the list has a
//! temporary name. A manifest with neither kind of list therefore belongs to a backup that has lost its list.

use super::manifest::BackupPart;
use super::marks::BackupMark;
use crate::archives::store::remove;
use crate::archives::{each_name, FOLDER};
use pinfold_base::durable::{folder_of, sync_folder};
use pinfold_base::error::{Error, Result};
use pinfold_base::lookup;
use pinfold_state::transfer::BackupRotation;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// What `write_private` puts between a file's name and its own suffix.
const TEMPORARY: &str = ".tmp.";

#[derive(Default)]
pub struct BackupFiles {
    parts: BTreeSet<(u64, BackupPart)>,
    temporary_lists: Vec<(u64, String)>,
    has_content: bool,
}

impl BackupFiles {
    pub fn of(folder: &Path) -> Result<BackupFiles> {
        let mut files = BackupFiles::default();
        each_name(folder, |name| {
            files.has_content |= name == FOLDER;
            files.parts.extend(BackupPart::of(&name).map(|(part, number)| (number, part)));
            let temporary = name.split_once(TEMPORARY).and_then(|(list, _)| BackupRotation::number_of(list));
            files.temporary_lists.extend(temporary.map(|number| (number, name)));
            Ok(())
        })?;
        Ok(files)
    }

    pub fn has(&self, number: u64, part: BackupPart) -> bool {
        self.parts.contains(&(number, part))
    }

    /// Without content, nothing is left to protect once a list is gone.
    fn is_backup(&self, number: u64) -> bool {
        let is_in_transit = || self.temporary_lists.iter().any(|(of, _)| *of == number);
        self.has(number, BackupPart::List)
            || self.has_content && self.has(number, BackupPart::Manifest) && !is_in_transit()
    }

    /// All backups, including those that have lost their list.
    pub fn numbers(&self) -> BTreeSet<u64> {
        self.parts.iter().map(|(number, _)| *number).filter(|number| self.is_backup(*number)).collect()
    }
}

/// Removes what interrupted runs have left of the backups that they were adding or dropping.
pub fn remove_strays(folder: &Path) -> Result<()> {
    let files = BackupFiles::of(folder)?;
    let strays = BTreeSet::from_iter(files.parts.iter().map(|(number, _)| *number));
    strays.difference(&files.numbers()).try_for_each(|number| remove_all_but_list(folder, *number))?;
    files.temporary_lists.iter().try_for_each(|(_, name)| remove(&folder.join(name)))
}

fn remove_all_but_list(folder: &Path, number: u64) -> Result<()> {
    // A list must not come back after a power cut once anything of its backup has been deleted.
    sync_folder(folder)?;
    for part in [BackupPart::Manifest, BackupPart::Entries, BackupPart::Secrets] {
        remove(&folder.join(part.name(number)))?;
    }
    for mark in [BackupMark::Damaged, BackupMark::BlocksPruning] {
        mark.set(folder, number, false)?;
    }
    sync_folder(folder)
}

/// Removes one backup, and returns the path that its list had. Pruning frees its blocks.
pub fn drop_backup(folder: &Path, number: u64) -> Result<PathBuf> {
    let name = BackupPart::List.name(number);
    let (list, temporary) = (folder.join(&name), folder.join(format!("{name}{TEMPORARY}dropped")));
    // A full disk can refuse the longer name.
    std::fs::rename(&list, &temporary).or_else(|_| remove(&list))?;
    remove_all_but_list(folder, number)?;
    remove(&temporary).map(|()| list)
}

/// Drops the backup whose list has this name or path.
pub fn drop_by_name(folder: &Path, name: &str) -> Result<PathBuf> {
    let given = Path::new(name);
    let is_in_folder = !name.contains('/')
        || matches!((folder_of(given).canonicalize(), folder.canonicalize()), (Ok(named), Ok(own)) if named == own);
    match BackupPart::number_of_list(given).filter(|_| is_in_folder) {
        Some(number) if lookup::exists(folder)? && BackupFiles::of(folder)?.is_backup(number) => {
            drop_backup(folder, number)
        }
        _ => Err(Error::not_found(format!(
            "{} has no backup {name:?}: name one of its lists, such as {}",
            folder.display(),
            BackupPart::List.name(1)
        ))),
    }
}
