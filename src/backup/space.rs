//! Free space on the disk of a backup.

use pinfold_base::error::{Error, Result};
use pinfold_base::space::VolumeSpace;
use std::path::Path;

/// Free space that a backup leaves: twice what the peer itself needs in order to take new pins.
const RESERVE: u64 = 128 << 20;
/// On a small file system, the reserve is at most its size divided by this.
const LARGEST_PART: u64 = 10;
/// After this many bytes the free space is measured again.
const MEASURE_EVERY: u64 = 1 << 20;

/// Free and total bytes. If they cannot be measured they count as unlimited, and a write will fail instead.
fn measure(dir: &Path) -> (u64, u64) {
    VolumeSpace::at(dir).map_or((u64::MAX, u64::MAX), |disk| (disk.free, disk.total))
}

pub fn free_space(dir: &Path) -> u64 {
    measure(dir).0
}

/// Keeps a backup from using up the last free space on its disk.
pub struct DiskReserve<'a> {
    dir: &'a Path,
    unmeasured: u64,
}

impl DiskReserve<'_> {
    pub fn on(dir: &Path) -> DiskReserve<'_> {
        DiskReserve { dir, unmeasured: MEASURE_EVERY }
    }

    /// Accounts for `bytes` about to be written. Fails if the free space is below the reserve.
    pub fn take(&mut self, bytes: usize) -> Result<()> {
        self.unmeasured += bytes as u64;
        if self.unmeasured < MEASURE_EVERY {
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
