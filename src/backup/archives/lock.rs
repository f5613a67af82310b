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

/// Each kind of lock, without and with waiting.
const EXCLUSIVE: [FlockOperation; 2] =
    [FlockOperation::NonBlockingLockExclusive, FlockOperation::LockExclusive];
const SHARED: [FlockOperation; 2] = [FlockOperation::NonBlockingLockShared, FlockOperation::LockShared];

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
        wait(file, folder, EXCLUSIVE)
    }

    /// For reading, which must work on a failing disk too. `None` if no backup has ever locked the folder, or
    /// locking fails.
    pub fn shared(folder: &Path) -> Option<FolderLock> {
        wait(File::open(folder.join(INDEX).join(NAME)).ok()?, folder, SHARED).ok()
    }

    /// Keeps two runs without content, which share the folder's lock, from taking the same number.
    pub fn for_numbering(folder: &Path) -> Result<FolderLock> {
        wait(File::open(folder).context(format!("opening {}", folder.display()))?, folder, EXCLUSIVE)
    }
}

/// Takes the lock, waiting if necessary. Continues without it if the file system has no such locks.
fn wait(file: File, folder: &Path, [at_once, blocking]: [FlockOperation; 2]) -> Result<FolderLock> {
    let mut taken = flock(&file, at_once);
    if taken == Err(Errno::WOULDBLOCK) {
        let _ = writeln!(
            io::stderr(),
            "waiting for another backup or restore that is using {}",
            folder.display()
        );
        taken = retry_on_intr(|| flock(&file, blocking));
    }
    match taken {
        Err(error @ Errno::IO) => {
            Err(io::Error::from(error)).context(format!("locking {}", folder.display()))
        }
        _ => Ok(FolderLock { _file: file }),
    }
}
