//! The size and free space of a file system. A measurement that fails is unknown, never full or empty.

use rustix::fs::{fstatvfs, statvfs, StatVfs};
use std::fs::File;
use std::path::Path;

/// In bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeSpace {
    /// What a user other than root may still write.
    pub free: u64,
    pub total: u64,
}

impl VolumeSpace {
    pub fn at(path: &Path) -> Option<VolumeSpace> {
        Self::from_stat(&statvfs(path).ok()?)
    }

    /// Of the file system that has this open file or folder, even if another is mounted at its path by now.
    pub fn of(file: &File) -> Option<VolumeSpace> {
        Self::from_stat(&fstatvfs(file).ok()?)
    }

    /// `None` for a file system that reports no size at all.
    pub fn from_stat(stat: &StatVfs) -> Option<VolumeSpace> {
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        (stat.f_blocks > 0).then(|| VolumeSpace { free: bytes(stat.f_bavail), total: bytes(stat.f_blocks) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_or_empty_measurement_is_unknown() {
        let folder = tempfile::tempdir().unwrap();
        assert!(VolumeSpace::at(folder.path()).is_some_and(|space| space.free <= space.total));
        assert_eq!(VolumeSpace::at(&folder.path().join("missing")), None);
        assert_eq!(VolumeSpace::of(&File::open("/proc").unwrap()), None);
    }
}
