//! Keeps a backup from deleting or moving blocks that another command relies on.

use super::ownership::{make_subfolder, open_file};
use super::store::INDEX;
use pinfold_base::error::{Context as _, Result};
use rustix::fs::{flock, FlockOperation};
use rustix::io::{retry_on_intr, Errno};
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

/// A file is locked instead of the folder, because NFS only locks what is open for writing.
const NAME: &str = "lock";

/// Released on drop, or when the process exits.
pub struct FolderLock {
    _file: File,
}

impl FolderLock {
    pub fn exclusive(folder: &Path) -> Result<FolderLock> {
        let index = folder.join(INDEX);
        make_subfolder(&index)?;
        let file = open_file(&index.join(NAME));
        let file = file.context(format!("writing a backup to {}", folder.display()))?;
        Ok(wait(file, folder, FlockOperation::NonBlockingLockExclusive, FlockOperation::LockExclusive))
    }

    /// `None` if no backup has ever locked the folder.
    pub fn shared(folder: &Path) -> Option<FolderLock> {
        let file = File::open(folder.join(INDEX).join(NAME)).ok()?;
        Some(wait(file, folder, FlockOperation::NonBlockingLockShared, FlockOperation::LockShared))
    }
}

/// Takes the lock, waiting if necessary. Continues without it if the file system has no locks.
fn wait(file: File, folder: &Path, at_once: FlockOperation, blocking: FlockOperation) -> FolderLock {
    if flock(&file, at_once) == Err(Errno::WOULDBLOCK) {
        let _ = writeln!(
            io::stderr(),
            "waiting for another backup or restore that is using {}",
            folder.display()
        );
        let _ = retry_on_intr(|| flock(&file, blocking));
    }
    FolderLock { _file: file }
}
