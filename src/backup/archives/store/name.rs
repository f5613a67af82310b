//! The names of the archives that a folder's backups share.

use pinfold_base::error::{Error, Result};
use std::fmt;

/// Shown as the file's name. Releases before 0.21 ignore such files, and so never delete one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ArchiveId {
    pub(super) number: u32,
    /// Random, so that an index is never applied to another archive with the same number.
    pub(super) tag: u32,
}

impl ArchiveId {
    pub(super) fn after(last: Option<ArchiveId>) -> Result<ArchiveId> {
        let tag = getrandom::u32().map_err(|e| Error::io(format!("cannot get random numbers: {e}")))?;
        Ok(ArchiveId { number: last.map_or(1, |last| last.number.saturating_add(1)), tag })
    }

    pub fn of(name: &str) -> Option<ArchiveId> {
        let (number, tag) = name.strip_prefix("blocks-")?.strip_suffix(".car")?.split_once('-')?;
        let id = ArchiveId { number: number.parse().ok()?, tag: u32::from_str_radix(tag, 16).ok()? };
        (id.to_string() == name).then_some(id)
    }
}

impl fmt::Display for ArchiveId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // 26 characters take three entries of a FAT32 directory, which then has room for 2 TB of archives.
        write!(f, "blocks-{:06}-{:08x}.car", self.number, self.tag)
    }
}
