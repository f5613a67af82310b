//! How far blocks may fill the disk that they lie on, and how a full one is emptied.
//!
//! Blocks stop while [`StoreConfig::reserve`](super::StoreConfig::reserve) bytes are free: the log and the state of the
//! cluster lie on the same card as a rule, and without room for them not even a pin could be removed. Copies that a
//! compaction makes may go on to a quarter of it, since they give back more than they take, and leave enough for new
//! pins. Where others have taken that too, the bytes of dead blocks are given back in place ([`super::compact`]).

use super::{Shared, StoreConfig};
use pinfold_base::error::{Error, Result};
use std::path::Path;
use std::sync::atomic::Ordering;

/// Of a small file system blocks leave at least this part free.
const SMALLEST_PART: u64 = 4;
/// Copies may use all but this part of the reserve.
pub(super) const COPIES_LEAVE: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WritePurpose {
    Blocks,
    /// Copies of living ones, so that the dead among them can go.
    Copies,
}

impl StoreConfig {
    /// The reserve of a store in this folder, which exists: [`StoreConfig::RESERVE`], or less on a small disk.
    pub(crate) fn reserve_in(folder: &Path) -> u64 {
        rustix::fs::statvfs(folder).map_or(Self::RESERVE, |stat| {
            Self::RESERVE.min(stat.f_blocks.saturating_mul(stat.f_frsize) / SMALLEST_PART)
        })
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
                 unpin something and collect garbage, or raise storage_max"
            ))),
            None => Ok(()),
        }
    }

    /// Refuses new blocks and pins while removing pins is still sure to work.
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
    pub(super) fn check_room(&self, needed: u64, what: WritePurpose) -> Result<()> {
        let (Some(free), reserve) = (self.folder.free(), self.config.reserve) else { return Ok(()) };
        let kept = if what == WritePurpose::Copies { reserve / COPIES_LEAVE } else { reserve };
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
