//! The staging folder beside a download's destination, and the final move into place.

use pinfold_base::log::plain;
use rustix::fs::{flock, FlockOperation, Mode, OFlags};
use rustix::io::Errno;
use sha2::{Digest as _, Sha256};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

const SUFFIX: &str = ".pinfold-part";
/// Longest file name, in bytes.
const MAX_NAME: usize = 255;

pub(super) struct StagingFolder {
    pub(super) path: PathBuf,
    _lock: File,
}

impl StagingFolder {
    /// The path depends only on the target, so that the next download finds what an interrupted one left.
    pub(super) fn path_for(target: &Path) -> io::Result<PathBuf> {
        let mut name = target.file_name().ok_or_else(|| io::Error::other("it has no name"))?.to_owned();
        if name.len() + SUFFIX.len() > MAX_NAME {
            name = data_encoding::HEXLOWER.encode(&Sha256::digest(name.as_bytes())[..8]).into();
        }
        name.push(SUFFIX);
        Ok(target.with_file_name(name))
    }

    pub(super) fn open(target: &Path) -> io::Result<StagingFolder> {
        let path = StagingFolder::path_for(target)?;
        let is_new = match DirBuilder::new().mode(0o700).create(&path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
            made => made.map(|()| true)?,
        };
        let taken = |why: &str| {
            io::Error::other(format!("{} {why}, or use -o for another name", plain(&path.to_string_lossy())))
        };
        let lock =
            rustix::fs::open(&path, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())
                .map(File::from);
        let is_ours = |folder: &File| {
            is_new
                || folder
                    .metadata()
                    .is_ok_and(|metadata| metadata.uid() == rustix::process::geteuid().as_raw())
        };
        let lock = lock.ok().filter(is_ours).ok_or_else(|| taken("is in the way; remove it"))?;
        if flock(&lock, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
            return Err(taken("is in use by another download; wait for that"));
        }
        Ok(StagingFolder { path, _lock: lock })
    }

    /// What has arrived so far.
    pub(super) fn partial(&self) -> PathBuf {
        self.path.join("partial")
    }

    /// Where `--resume` puts the result together.
    pub(super) fn resumed(&self) -> PathBuf {
        self.path.join("resumed")
    }

    pub(super) fn remove(self) {
        // Errors are ignored: the suffix marks any leftover as incomplete.
        let _ = remove(&self.partial()).and(remove(&self.resumed())).and(fs::remove_dir(&self.path));
    }
}

/// Descends through the folders that both trees have, and calls `place` with everything else in `new` and its
/// destination. A local link counts as a file, so nothing is written through it.
pub(super) fn merge(
    new: &Path,
    local: &Path,
    mut place: impl FnMut(&Path, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let mut shared = Vec::new();
    let mut visit = |new: PathBuf, local: PathBuf, shared: &mut Vec<(PathBuf, PathBuf)>| {
        if !is_folder(&local)? {
            return place(&new, &local);
        }
        if !is_folder(&new)? {
            return Err(io::Error::other(format!(
                "{} is a folder here but a file in the cluster; move the folder away, or use -o for another name",
                plain(&local.display().to_string())
            )));
        }
        shared.push((new, local));
        Ok(())
    };
    visit(new.to_owned(), local.to_owned(), &mut shared)?;
    while let Some((new, local)) = shared.pop() {
        for entry in fs::read_dir(new)? {
            let entry = entry?;
            visit(entry.path(), local.join(entry.file_name()), &mut shared)?;
        }
    }
    Ok(())
}

pub(super) fn is_folder(path: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
        found => Ok(found?.is_dir()),
    }
}

/// Moves `new` to `local`, which must not be a folder. If an earlier download made the parent read-only, it
/// is made writable temporarily.
pub(super) fn overwrite(new: &Path, local: &Path) -> io::Result<()> {
    match (replace(new, local), local.parent()) {
        (Err(denied), Some(folder)) if denied.kind() == io::ErrorKind::PermissionDenied => {
            let before = fs::metadata(folder)?.permissions();
            fs::set_permissions(folder, fs::Permissions::from_mode(before.mode() | 0o300)).or(Err(denied))?;
            let replaced = replace(new, local);
            replaced.and(fs::set_permissions(folder, before))
        }
        (replaced, _) => replaced,
    }
}

fn replace(new: &Path, local: &Path) -> io::Result<()> {
    // A rename replaces a file only with another file.
    if is_folder(new)? && fs::symlink_metadata(local).is_ok() {
        fs::remove_file(local)?;
    }
    fs::rename(new, local)
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
        Ok(meta) if meta.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
    }
}
