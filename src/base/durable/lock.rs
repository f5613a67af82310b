//! Exclusive locks on files and folders.

use rustix::fs::{flock, FlockOperation};
use std::fs::File;

/// A file that is locked until this is dropped or the process ends.
#[derive(Debug)]
pub struct Locked(File);

impl Locked {
    /// Fails with `WouldBlock` if someone else holds the lock.
    pub fn take(file: &File) -> std::io::Result<Locked> {
        let file = file.try_clone()?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(Locked(file))
    }
}

impl Drop for Locked {
    /// Closing is not enough: a child process shares the descriptor, and with it the lock, between fork and exec.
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
        let lock = Locked::take(file.as_file()).expect("free");
        assert!(Locked::take(&other).is_err());
        drop(lock);
        assert!(Locked::take(&other).is_ok());
    }
}
