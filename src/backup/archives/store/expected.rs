//! The archives that the last run left in a folder. A run copies the blocks of a vanished archive again, and
//! without this record nobody would learn that the disk loses files. The record only causes warnings.
//!
//! The first line has the size of the index, so that a run of a release before 0.23 outdates the record.

use super::{remove, ArchiveId, INDEX, INDEX_FILE};
use pinfold_base::durable::{sync_folder, write_private};
use pinfold_base::error::{Context as _, Kind, Result};
use std::fs;
use std::path::{Path, PathBuf};

fn path(folder: &Path) -> PathBuf {
    folder.join(INDEX).join("archives.txt")
}

fn first_line(folder: &Path) -> Result<String> {
    let index = folder.join(INDEX).join(INDEX_FILE);
    Ok(format!("{}\n", index.metadata().context(format!("reading {}", index.display()))?.len()))
}

/// Empty if there is no current record.
pub(super) fn load(folder: &Path) -> Vec<ArchiveId> {
    let text = fs::read_to_string(path(folder)).unwrap_or_default();
    let names = first_line(folder).ok().and_then(|line| text.strip_prefix(&line));
    names.unwrap_or_default().lines().filter_map(ArchiveId::of).collect()
}

pub(super) fn save(folder: &Path, archives: &[ArchiveId]) -> Result<()> {
    if load(folder) == archives {
        return Ok(());
    }
    let mut text = first_line(folder)?;
    text.extend(archives.iter().map(|archive| format!("{archive}\n")));
    match write_private(&path(folder), text.as_bytes()) {
        Err(error) if error.kind() == Kind::Full => forget(folder),
        written => written,
    }
}

/// Must precede the deletion of an archive.
pub(super) fn forget(folder: &Path) -> Result<()> {
    remove(&path(folder))?;
    sync_folder(&folder.join(INDEX))
}
