//! A folder accessed through an open descriptor. If its disk is removed, operations fail; access by path
//! would reach the directory underneath the mount point.

use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::space::VolumeSpace;
use pinfold_cluster::backup_jobs::MARKER_FILE;
use rustix::fs::{self, Access, Mode, OFlags};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const MAX_MARKER: u64 = 64;

pub(crate) struct OpenFolder {
    file: File,
    /// For messages.
    pub path: PathBuf,
}

pub(super) fn missing(path: &Path) -> Error {
    Error::not_found(format!(
        "{path:?} does not exist: plug in its disk and mount it, or choose another folder"
    ))
}

impl OpenFolder {
    pub fn open(path: &Path) -> Result<OpenFolder> {
        match fs::open(path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()) {
            Ok(opened) => Ok(OpenFolder { file: opened.into(), path: path.to_owned() }),
            Err(Errno::NOENT) => Err(missing(path)),
            Err(error) => Err(unusable(path, error)),
        }
    }

    pub fn open_inside(&self, name: &OsStr, flags: OFlags) -> rustix::io::Result<File> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        fs::openat(&self.file, name, flags, Mode::RUSR | Mode::WUSR).map(File::from)
    }

    /// Follows no symbolic link.
    pub fn child(&self, name: &OsStr) -> Result<Option<OpenFolder>> {
        let path = self.path.join(name);
        match self.open_inside(name, OFlags::DIRECTORY) {
            Ok(file) => Ok(Some(OpenFolder { file, path })),
            Err(Errno::NOENT) => Ok(None),
            Err(Errno::LOOP | Errno::NOTDIR) => {
                Err(Error::invalid(format!("{path:?} is a file or a symbolic link: choose a folder")))
            }
            Err(Errno::INVAL | Errno::NAMETOOLONG) => Err(Error::invalid(format!(
                "{name:?} cannot be the name of a folder on that disk: choose another"
            ))),
            Err(error) => Err(unusable(&path, error)),
        }
    }

    pub fn create_child(&self, name: &OsStr) -> Result<OpenFolder> {
        let path = self.path.join(name);
        let made = fs::mkdirat(&self.file, name, Mode::RWXU).map_err(io::Error::from);
        made.and_then(|()| self.file.sync_all()).context(format!("creating {path:?}"))?;
        self.child(name)?.ok_or_else(|| missing(&path))
    }

    /// A path that leads to this very folder while it is open.
    pub fn handle(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }

    pub fn is_on_disk_of(&self, other: &Path) -> bool {
        matches!((self.file.metadata(), other.metadata()), (Ok(own), Ok(other)) if own.dev() == other.dev())
    }

    /// Only shown, never acted on. The stored record has no value for "unknown", so that is 0, and a full
    /// disk has 1.
    pub fn free_bytes(&self) -> u64 {
        VolumeSpace::of(&self.file).map_or(0, |disk| disk.free.max(1))
    }

    pub fn check_writable(&self) -> Result<()> {
        fs::access(self.handle(), Access::WRITE_OK).map_err(|error| unusable(&self.path, error))
    }

    pub fn has_marker(&self, marker: u64) -> bool {
        let file = self.open_inside(MARKER_FILE.as_ref(), OFlags::RDONLY);
        let text = file.ok().and_then(|file| io::read_to_string(file.take(MAX_MARKER)).ok());
        text.is_some_and(|text| u64::from_str_radix(text.trim(), 16) == Ok(marker))
    }

    pub fn write_marker(&self, marker: u64) -> Result<()> {
        let write = || {
            let mut file =
                self.open_inside(MARKER_FILE.as_ref(), OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC)?;
            writeln!(file, "{marker:016x}")?;
            file.sync_all()?;
            self.file.sync_all()
        };
        write().context(format!("writing to {:?}", self.path))
    }
}

fn unusable(path: &Path, error: Errno) -> Error {
    Error::conflict(format!(
        "{path:?} has no disk that pinfold can use ({}): plug in the backup disk, and let pinfold write to it",
        io::Error::from(error).kind()
    ))
}
