//! Replaces a whole data folder: the new one is built next to it, and the two names are exchanged atomically.
//!
//! Shared by `state upgrade` and `state recover`. After a power cut at any point, the data path holds either
//! the complete old data or the complete new data. The old data is never written to, so it serves as the
//! backup. File systems without an atomic exchange (NFS, some FUSE ones) use two renames instead. Between
//! them the data path does not exist, and only the copy's name shows that it is complete.

use pinfold_base::durable;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::lookup;
use pinfold_base::space::VolumeSpace;
use rustix::fs::RenameFlags;
use rustix::io::Errno;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Bytes that must remain free after the copy, for LMDB's bookkeeping and the daemon's first writes.
const SPARE: u64 = 32 << 20;
/// Most backups of one kind next to the data; never reached in practice.
const MAX_BACKUPS: usize = 1_000;

/// Appends `suffix` to the data folder's name.
pub(crate) fn beside(data: &Path, suffix: &str) -> PathBuf {
    let mut name = data.as_os_str().to_os_string();
    name.push(suffix);
    PathBuf::from(name)
}

/// Renames, with both names in the error.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<()> {
    std::fs::rename(from, to).context(format!("moving {} to {}", from.display(), to.display()))
}

/// The first name for a backup of this kind (`raft.KIND.0`, `raft.KIND.1`, …) that is free.
pub(crate) fn backup_name(data: &Path, kind: &str) -> Result<PathBuf> {
    for name in (0..MAX_BACKUPS).map(|n| beside(data, &format!(".{kind}.{n}"))) {
        if !lookup::exists(&name)? {
            return Ok(name);
        }
    }
    Err(Error::full(format!(
        "there are already {MAX_BACKUPS} backups like {}: remove some of them",
        beside(data, &format!(".{kind}.0")).display()
    )))
}

/// Moves `staging` to `data`, and the old data to `backup`. `finished` is the copy's temporary name on file
/// systems without an atomic exchange. `staging` and its directory entry must already be durable.
pub(crate) fn take_place(data: &Path, staging: &Path, finished: &Path, backup: &Path) -> Result<()> {
    let cwd = rustix::fs::CWD;
    match rustix::fs::renameat_with(cwd, data, cwd, staging, RenameFlags::EXCHANGE) {
        Ok(()) => {
            durable::sync_folder(durable::folder_of(data))?;
            rename(staging, backup)?;
        }
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => by_renames(data, staging, finished, backup)?,
        Err(error) => {
            return Err(Error::from_io(
                format!("exchanging {} and {}", data.display(), staging.display()),
                &error.into(),
            ))
        }
    }
    durable::sync_folder(durable::folder_of(data))
}

/// For file systems that cannot exchange two names.
pub(crate) fn by_renames(data: &Path, staging: &Path, finished: &Path, backup: &Path) -> Result<()> {
    // Rename the copy first: between the next two renames, only this name shows that it is complete.
    rename(staging, finished)?;
    durable::sync_folder(durable::folder_of(data))?;
    rename(data, backup)?;
    durable::sync_folder(durable::folder_of(data))?;
    rename(finished, data)
}

/// Checks that a copy of `bytes` fits next to the data. `what` names the operation in the error.
pub(crate) fn check_space(data: &Path, bytes: u64, what: &str) -> Result<()> {
    let at = durable::folder_of(data);
    // If the free space is unknown, let the copy itself fail.
    let Some(VolumeSpace { free, .. }) = VolumeSpace::at(at) else { return Ok(()) };
    let needed = bytes.saturating_add(SPARE);
    if free >= needed {
        return Ok(());
    }
    Err(Error::full(format!(
        "{what} keeps the old data and makes a copy, which needs {} MiB, but {} has only {} MiB free: free some \
         space there",
        needed.div_ceil(1 << 20),
        at.display(),
        free >> 20
    )))
}

/// Durably copies the plain files in the data folder, such as the founding record and the drain marker.
pub(crate) fn copy_files(data: &Path, staging: &Path) -> Result<()> {
    let doing = || format!("reading the folder {}", data.display());
    for entry in std::fs::read_dir(data).context(doing())? {
        let entry = entry.context(doing())?;
        if entry.file_type().context(doing())?.is_file() {
            let (from, to) = (entry.path(), staging.join(entry.file_name()));
            let doing = || format!("copying {} to {}", from.display(), to.display());
            std::fs::copy(&from, &to).context(doing())?;
            std::fs::File::open(&to).and_then(|file| file.sync_all()).context(doing())?;
        }
    }
    durable::sync_folder(staging)
}

/// Gives the copy the same owner as the data, so that running this as root does not lock the daemon out.
pub(crate) fn same_owner(data: &Path, copy: &Path) -> Result<()> {
    let doing = |path: &Path| format!("giving {} to the owner of {}", path.display(), data.display());
    let owner = std::fs::metadata(data).context(doing(copy))?;
    let mut waiting = vec![copy.to_path_buf()];
    while let Some(path) = waiting.pop() {
        let meta = std::fs::symlink_metadata(&path).context(doing(&path))?;
        if (meta.uid(), meta.gid()) != (owner.uid(), owner.gid()) {
            std::os::unix::fs::lchown(&path, Some(owner.uid()), Some(owner.gid())).context(doing(&path))?;
        }
        if meta.is_dir() {
            for entry in std::fs::read_dir(&path).context(doing(&path))? {
                waiting.push(entry.context(doing(&path))?.path());
            }
        }
    }
    Ok(())
}

/// What the tests of `state upgrade` and of `state recover` share.
#[cfg(test)]
pub(crate) mod fixture {
    use super::durable;
    use crate::store::Applied;
    use crate::store::{self, LogStore as _, StateStore as _, StoreOptions, Table, WriteBatch};
    use std::path::{Path, PathBuf};

    pub(crate) const TINY: StoreOptions =
        StoreOptions { map_size: 1 << 20, map_limit: 1 << 30, reserve: 0, compact_from: u64::MAX };

    /// Data of a member of this cluster, with a hundred rows.
    pub(crate) fn data(dir: &tempfile::TempDir, cluster: u64) -> PathBuf {
        let data = dir.path().join("raft");
        let (mut log, state) = store::open(&data).expect("stores");
        log.set_cluster_id(cluster).expect("cluster id");
        let row = |n: u32| (Table::Pins, format!("{n:04}").into_bytes(), Some(vec![1; 300]));
        let applied = Some(Applied { index: 3, term: 1 });
        state.write(WriteBatch::new((0..100).map(row).collect(), applied)).expect("rows");
        state.flush().expect("flush");
        data
    }

    /// Asserts that the data opens intact, and returns its cluster id.
    pub(crate) fn opens(data: &Path) -> u64 {
        let (log, state) = store::open(data).expect("opens");
        assert_eq!((state.count(Table::Pins), state.applied().index), (100, 3));
        log.incarnation().cluster_id
    }

    /// The names in the data folder's parent.
    pub(crate) fn names(data: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(durable::folder_of(data)).expect("folder");
        let mut names: Vec<String> =
            entries.map(|e| e.expect("entry").file_name().into_string().expect("text")).collect();
        names.sort();
        names
    }
}
