//! Limits on how far blocks may fill the disk.
//!
//! New blocks must leave [`StoreConfig::reserve`](super::StoreConfig::reserve) bytes free. The cluster's log
//! and state are usually on the same card, and without space for them not even a pin could be removed.
//! Compaction frees more than it writes, so its copies need only leave a quarter of the reserve, which is
//! still enough for new pins. If other programs have used that space too, compaction punches holes instead
//! ([`super::compact`]).

use super::{Shared, StoreConfig};
use pinfold_base::error::{Error, Result};
use pinfold_base::space::VolumeSpace;
use std::path::Path;
use std::sync::atomic::Ordering;

/// The reserve is at most the file system's size divided by this.
const RESERVE_DIVISOR: u64 = 4;
/// Compaction leaves the reserve divided by this free.
pub(super) const COPIES_LEAVE: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WritePurpose {
    Blocks,
    /// Writes that lead to space being freed: compaction's copies of live blocks, repairs, and the migrated
    /// index.
    Copies,
}

impl StoreConfig {
    /// The reserve of a store in this folder, which exists: [`StoreConfig::RESERVE`], or less on a small
    /// disk.
    pub(crate) fn reserve_in(folder: &Path) -> u64 {
        VolumeSpace::at(folder).map_or(Self::RESERVE, |disk| Self::RESERVE.min(disk.total / RESERVE_DIVISOR))
    }
}

impl Shared {
    /// Bytes on disk.
    pub(super) fn used(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed) + self.tables.size() + self.index.size()
    }

    pub(super) fn check_storage_max(&self, needed: u64) -> Result<()> {
        let used = self.used();
        match self.config.storage_max.filter(|max| used.saturating_add(needed) > *max) {
            Some(max) => Err(Error::full(format!(
                "the IPFS store is full: {used} of {max} bytes (storage_max) are used, and {needed} more are needed; \
                 delete files for good or unpin something, and collect garbage, or raise storage_max"
            ))),
            None => Ok(()),
        }
    }

    /// Refuses new blocks and pins early enough that the database still has space to remove pins.
    pub(super) fn check_database_room(&self) -> Result<()> {
        if self.tables.is_nearly_full() {
            return Err(Error::full(format!(
                "the IPFS store is full: its database has no room for more pins on this {}-bit system; unpin something, \
                 or pin folders instead of single files",
                usize::BITS
            )));
        }
        Ok(())
    }

    /// Refuses to write into the reserve.
    pub(super) fn check_room(&self, needed: u64, purpose: WritePurpose) -> Result<()> {
        let (Some(free), reserve) = (self.folder.free(), self.config.reserve) else { return Ok(()) };
        let kept = if purpose == WritePurpose::Copies { reserve / COPIES_LEAVE } else { reserve };
        if free >= kept.saturating_add(needed) {
            return Ok(());
        }
        Err(Error::full(format!(
            "the disk of {} has only {} MiB free, and {} MiB are reserved for the databases and the system: unpin \
             something and collect garbage (ipfs gc), or free some space",
            self.folder.path().display(),
            free >> 20,
            kept >> 20
        )))
    }

    /// Whether compacting may run out of room.
    pub(super) fn is_short(&self) -> bool {
        self.folder.free().is_some_and(|free| free < self.config.reserve)
    }
}
