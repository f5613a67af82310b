//! What the last check found of each backup, as empty files in `index`. They let a board list the backups
//! without reading the index. Nothing is deleted on their evidence.

use super::manifest::BackupPart;
use crate::archives::ownership::make_subfolder;
use crate::archives::store::{remove, INDEX};
use pinfold_base::durable::write_private;
use pinfold_base::error::Result;
use pinfold_base::lookup;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy)]
pub enum BackupMark {
    /// The backup has lost something since it was saved.
    Damaged,
    /// The blocks that the backup needs are not all known, so no space is freed.
    BlocksPruning,
}

impl BackupMark {
    fn path(self, folder: &Path, number: u64) -> PathBuf {
        let suffix = match self {
            BackupMark::Damaged => "damaged",
            BackupMark::BlocksPruning => "blocks-pruning",
        };
        folder.join(INDEX).join(format!("{}.{suffix}", BackupPart::List.name(number)))
    }

    /// A mark that cannot be looked up counts as set, so that no report is better than the truth.
    pub fn is_on(self, folder: &Path, number: u64) -> bool {
        lookup::is_taken(&self.path(folder, number)) != Ok(false)
    }

    /// Writes only if that changes something, since the folder may be read-only.
    pub fn set(self, folder: &Path, number: u64, is_wanted: bool) -> Result<()> {
        let path = self.path(folder, number);
        if is_wanted && !lookup::is_taken(&path)? {
            make_subfolder(&folder.join(INDEX))?;
            write_private(&path, &[])?;
        } else if !is_wanted && self.is_on(folder, number) {
            remove(&path)?;
        }
        Ok(())
    }
}
