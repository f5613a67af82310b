//! A handle to the block folder. Files are opened relative to the handle, not by path.
//!
//! Once an external disk is unmounted, its path leads to the empty mount point on the SD card. A block
//! written there would be acknowledged, and then hidden or lost when the disk comes back. So the folder is
//! opened once, and segments are opened, created and removed through that handle, which stays tied to the
//! disk. [`DirHandle::is_still_there`] checks whether the path still leads to it.

use pinfold_base::error::{Context, Error, Result};
use pinfold_base::space::VolumeSpace;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Only the owner may read content, even if others can enter the folder.
const MODE: Mode = Mode::from_raw_mode(0o600);

pub struct DirHandle {
    path: PathBuf,
    dir: File,
    /// Device and inode.
    identity: (u64, u64),
}

impl DirHandle {
    /// Opens a folder that exists.
    pub(super) fn open(path: &Path) -> Result<DirHandle> {
        let doing = || format!("opening the folder {}", path.display());
        let dir = File::open(path).context(doing())?;
        let meta = dir.metadata().context(doing())?;
        Ok(DirHandle { path: path.to_owned(), dir, identity: (meta.dev(), meta.ino()) })
    }

    /// Where it was opened.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether its path still leads to it.
    ///
    /// # Errors
    /// If `stat` fails for any reason other than a missing path.
    pub(super) fn is_still_there(&self) -> std::io::Result<bool> {
        match self.path.metadata() {
            Ok(meta) => Ok((meta.dev(), meta.ino()) == self.identity),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(super) fn device(&self) -> u64 {
        self.identity.0
    }

    /// The full path of a file in the folder, mainly for messages.
    pub(super) fn shown(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(super) fn file(&self, name: &str, flags: OFlags) -> std::io::Result<File> {
        Ok(rustix::fs::openat(&self.dir, name, flags | OFlags::CLOEXEC, MODE)?.into())
    }

    /// Restricts a file to its owner, if the file system supports permissions.
    pub(super) fn make_private(&self, name: &str) {
        if rustix::fs::statat(&self.dir, name, AtFlags::empty()).is_ok_and(|stat| stat.st_mode & 0o077 != 0) {
            if let Err(error) = rustix::fs::chmodat(&self.dir, name, MODE, AtFlags::empty()) {
                log::debug!("cannot make {} private: {error}", self.shown(name).display());
            }
        }
    }

    /// The length of a file, or `None` if it is missing.
    pub(super) fn size_of(&self, name: &str) -> Result<Option<u64>> {
        Ok(self.stat(name)?.map(|stat| stat.st_size.unsigned_abs()))
    }

    /// `None` if the file is missing.
    pub(super) fn stat(&self, name: &str) -> Result<Option<rustix::fs::Stat>> {
        match rustix::fs::statat(&self.dir, name, AtFlags::empty()) {
            Ok(stat) => Ok(Some(stat)),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => {
                Err(Error::from_io(format!("looking at {}", self.shown(name).display()), &error.into()))
            }
        }
    }

    pub(super) fn remove(&self, name: &str) -> std::io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.dir, name, AtFlags::empty())?)
    }

    pub(super) fn make_subfolder(&self, name: &str) -> std::io::Result<()> {
        Ok(rustix::fs::mkdirat(&self.dir, name, Mode::RWXU)?)
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> std::io::Result<()> {
        Ok(rustix::fs::renameat(&self.dir, from, &self.dir, to)?)
    }

    pub(super) fn is_on_btrfs(&self) -> bool {
        const BTRFS: u32 = 0x9123_683e;
        // The field's type differs between platforms.
        rustix::fs::fstatfs(&self.dir).is_ok_and(|stat| i128::from(stat.f_type) as u32 == BTRFS)
    }

    /// Ignores errors: flushing the affected files reports them.
    pub(super) fn sync_file_system(&self) {
        let _ = rustix::fs::syncfs(&self.dir);
    }

    /// Makes the directory entries durable.
    pub(super) fn sync(&self) -> std::io::Result<()> {
        self.dir.sync_all()
    }

    pub(super) fn size(&self) -> Option<u64> {
        Some(VolumeSpace::of(&self.dir)?.total)
    }

    /// Free bytes on the folder's file system, if known.
    pub(super) fn free(&self) -> Option<u64> {
        Some(VolumeSpace::of(&self.dir)?.free)
    }

    pub(super) fn names(&self) -> std::io::Result<Vec<String>> {
        let entries = rustix::fs::Dir::read_from(&self.dir)?;
        let name = |e: rustix::fs::DirEntry| e.file_name().to_str().map(str::to_owned).ok();
        entries.filter_map(|e| e.map(name).map_err(Into::into).transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_made_in_the_folder_and_not_at_its_path() {
        let tmp = tempfile::tempdir().expect("tempdir");
        let (place, aside) = (tmp.path().join("blocks"), tmp.path().join("aside"));
        std::fs::create_dir(&place).expect("folder");
        let held = DirHandle::open(&place).expect("held");
        assert!(held.is_still_there().expect("asked"));
        // As if it was unmounted: the path leads to another folder, which is empty.
        std::fs::rename(&place, &aside).expect("moved");
        assert!(!held.is_still_there().expect("asked"));
        std::fs::create_dir(&place).expect("folder");
        assert!(!held.is_still_there().expect("asked"));
        held.file("one", OFlags::CREATE | OFlags::WRONLY).expect("made");
        assert!(aside.join("one").exists() && !place.join("one").exists());
        assert_eq!(held.names().expect("names").iter().filter(|n| !n.starts_with('.')).count(), 1);
        assert_eq!((held.size_of("one"), held.size_of("two")), (Ok(Some(0)), Ok(None)));
        held.remove("one").expect("removed");
        assert!(!aside.join("one").exists());
    }
}
