//! Disk space reserved for a database, so that it can still be written when the disk is full.
//!
//! The space is preallocated past the end of the database's own file. Deleting a separate ballast file would
//! not work: ext4 reserves its last 5% for root, and gives space freed there to nobody else. Where even
//! overwriting needs new space (btrfs), the reserve is returned to the file system once a commit finds the
//! disk full ([`ReservedSpace::give_up`]).

use rustix::fs::FallocateFlags;
use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// The unit of `st_blocks` in stat(2).
const STAT_BLOCK: u64 = 512;

/// Space preallocated past the end of one file.
pub struct ReservedSpace {
    /// `None` if the file cannot be opened, in which case nothing is reserved.
    file: Option<File>,
    /// The end offset of the last preallocation.
    until: AtomicU64,
}

impl ReservedSpace {
    /// The file must exist.
    pub fn of(path: &Path) -> ReservedSpace {
        ReservedSpace::behind(File::options().read(true).write(true).open(path).ok())
    }

    pub fn behind(file: Option<File>) -> ReservedSpace {
        ReservedSpace { file, until: AtomicU64::new(0) }
    }

    /// Reserves `bytes`, or tops the reserve up once half is used. Call this while there is plenty of space.
    /// A file system without `fallocate` gets no reserve.
    pub fn load(&self, bytes: u64) {
        let Some((file, length)) = self.file() else { return };
        if length + bytes / 2 <= self.until.load(Ordering::Relaxed) {
            return;
        }
        match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, length, bytes) {
            Ok(()) => self.until.store(length + bytes, Ordering::Relaxed),
            Err(error) => log::debug!("cannot reserve disk space for a database: {error}"),
        }
    }

    /// Reserved bytes that are still unused.
    pub fn left(&self) -> u64 {
        let meta = self.file.as_ref().and_then(|file| file.metadata().ok());
        meta.map_or(0, |meta| (meta.blocks() * STAT_BLOCK).saturating_sub(meta.len()))
    }

    /// Returns the reserve to the file system, and reports whether there was any. The file must not grow
    /// during the call.
    pub fn give_up(&self) -> bool {
        let before = self.left();
        self.until.store(0, Ordering::Relaxed);
        let cut = self.file().is_some_and(|(file, length)| file.set_len(length).is_ok());
        cut && self.left() < before
    }

    fn file(&self) -> Option<(&File, u64)> {
        let file = self.file.as_ref()?;
        Some((file, file.metadata().ok()?.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_lies_behind_the_end_and_can_be_given_up() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("data");
        std::fs::write(&path, [1; 10_000]).expect("written");
        let spare = ReservedSpace::of(&path);
        assert!(spare.left() < 1 << 16);
        spare.load(1 << 20);
        assert!(spare.left() >= 1 << 20, "{}", spare.left());
        assert!(spare.give_up() && !spare.give_up());
        assert_eq!(std::fs::read(&path).expect("read"), [1; 10_000]);
    }
}
