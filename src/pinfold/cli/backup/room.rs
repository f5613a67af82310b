//! Free space on the disk of a backup.

use pinfold_base::error::{Error, Result};
use std::path::Path;

/// Free space that a backup leaves: twice of what the peer itself needs in order to take new pins.
const RESERVE: u64 = 128 << 20;
/// On a small file system the reserve is this part of it at most.
const LARGEST_PART: u64 = 10;
/// After so many bytes the free space is measured again.
const MEASURE: u64 = 1 << 20;

/// The free bytes, and all. What cannot be measured counts as endless, and is found out by writing.
fn measure(dir: &Path) -> (u64, u64) {
    rustix::fs::statvfs(dir).ok().filter(|stat| stat.f_blocks > 0).map_or((u64::MAX, u64::MAX), |stat| {
        (stat.f_bavail.saturating_mul(stat.f_frsize), stat.f_blocks.saturating_mul(stat.f_frsize))
    })
}

pub fn free_space(dir: &Path) -> u64 {
    measure(dir).0
}

/// The room on the disk that a backup leaves to others.
pub struct DiskReserve<'a> {
    dir: &'a Path,
    unmeasured: u64,
}

impl DiskReserve<'_> {
    pub fn on(dir: &Path) -> DiskReserve<'_> {
        DiskReserve { dir, unmeasured: MEASURE }
    }

    /// Refuses to go on with so many bytes more when the disk would be full soon.
    pub fn take(&mut self, bytes: usize) -> Result<()> {
        self.unmeasured += bytes as u64;
        if self.unmeasured < MEASURE {
            return Ok(());
        }
        self.unmeasured = 0;
        let (free, all) = measure(self.dir);
        let reserve = RESERVE.min(all / LARGEST_PART);
        if free >= reserve {
            return Ok(());
        }
        Err(Error::full(format!(
            "only {} MiB are free at {}, and a backup leaves {} MiB: free some space, keep fewer backups, or use another disk",
            free >> 20,
            self.dir.display(),
reserve.div_ceil(1 << 20)
        )))
    }
}
