//! Room set aside for a database, so that it can still be written on a disk that others have filled.
//!
//! The room lies behind the end of the database's own file. Deleting some other file would not do: ext4 keeps its last
//! twentieth for root, and gives what is freed there to nobody else. Where even overwriting takes new room (btrfs), the
//! room goes back to the file system, once a commit has run into the end of the disk ([`ReservedSpace::give_up`]).

use rustix::fs::FallocateFlags;
use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// Blocks in the answers of stat(2).
const STAT_BLOCK: u64 = 512;

/// The room behind the end of one file.
pub struct ReservedSpace {
    /// `None` where the file cannot be opened: then nothing is set aside.
    file: Option<File>,
    /// Up to where it was set aside last.
    until: AtomicU64,
}

impl ReservedSpace {
    /// For the file at this path, which exists.
    pub fn of(path: &Path) -> ReservedSpace {
        ReservedSpace::behind(File::options().read(true).write(true).open(path).ok())
    }

    pub fn behind(file: Option<File>) -> ReservedSpace {
        ReservedSpace { file, until: AtomicU64::new(0) }
    }

    /// Sets so many bytes aside, or what has been used of them. To be called while there is plenty of room; a file system
    /// that cannot do it without writing them has none.
    pub fn load(&self, bytes: u64) {
        let Some((file, length)) = self.file() else { return };
        if length + bytes / 2 <= self.until.load(Ordering::Relaxed) {
            return;
        }
        match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, length, bytes) {
            Ok(()) => self.until.store(length + bytes, Ordering::Relaxed),
            Err(error) => log::debug!("no room can be set aside for a database: {error}"),
        }
    }

    /// How much of it is left.
    pub fn left(&self) -> u64 {
        let meta = self.file.as_ref().and_then(|file| file.metadata().ok());
        meta.map_or(0, |meta| (meta.blocks() * STAT_BLOCK).saturating_sub(meta.len()))
    }

    /// Gives it back to the file system; whether there was any. Nobody may make the file longer meanwhile.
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
