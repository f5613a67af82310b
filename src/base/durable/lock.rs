//! Exclusive locks on files and folders.

use nix::fcntl::{fcntl, FcntlArg};
use nix::libc;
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

    /// Lets other processes see this lock with [`FileLock::is_advertised`]. The file must be open for writing.
    ///
    /// `flock` can only be tested by taking it, or in `/proc/locks`, which a sandbox may hide. So this adds an
    /// open file description lock, which can be queried and also ends with the process. Not every file system
    /// allows both locks, and `flock` alone keeps others out, so a failure is ignored.
    pub fn advertise(&self) {
        let _ = fcntl(&self.0, FcntlArg::F_OFD_SETLK(&whole_file(libc::F_WRLCK)));
    }

    /// Whether someone holds an advertised lock on the file. Takes no lock.
    pub fn is_advertised(file: &File) -> bool {
        let mut conflict = whole_file(libc::F_WRLCK);
        fcntl(file, FcntlArg::F_OFD_GETLK(&mut conflict)).is_ok()
            && libc::c_int::from(conflict.l_type) != libc::F_UNLCK
    }
}

fn whole_file(kind: libc::c_int) -> libc::flock {
    libc::flock { l_type: kind as _, l_whence: libc::SEEK_SET as _, l_start: 0, l_len: 0, l_pid: 0 }
}

impl Drop for FileLock {
    /// Closing is not enough: a child process shares the descriptor, and with it the lock, between fork and
    /// exec.
    fn drop(&mut self) {
        let _ = fcntl(&self.0, FcntlArg::F_OFD_SETLK(&whole_file(libc::F_UNLCK)));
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
        assert!(!FileLock::is_advertised(&other));
        lock.advertise();
        assert!(FileLock::is_advertised(&File::open(file.path()).expect("opened for reading")));
        assert!(FileLock::is_advertised(&other), "closing another descriptor ends nothing");
        drop(lock);
        assert!(!FileLock::is_advertised(&other));
        assert!(FileLock::take(&other).is_ok());
    }
}
