//! Exclusive locks on files and folders.

use rustix::fs::{flock, FlockOperation};
use std::fs::File;

/// A file that is locked until this is dropped or the process ends.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Fails with `WouldBlock` if someone else holds the lock.
    pub fn take(file: &File) -> std::io::Result<FileLock> {
        let file = file.try_clone()?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(FileLock(file))
    }
}

impl Drop for FileLock {
    /// Closing is not enough: a child process shares the descriptor, and with it the lock, between fork and
    /// exec.
    fn drop(&mut self) {
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_ends_although_a_copy_of_its_descriptor_stays_open() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let other = file.reopen().expect("opened again");
        let lock = FileLock::take(file.as_file()).expect("free");
        assert!(FileLock::take(&other).is_err());
        drop(lock);
        assert!(FileLock::take(&other).is_ok());
    }
}
