//! Free space on the disk: stop taking new work while there is still room to finish the old.
//!
//! Two marks. Below the *reserve* the store asks for new work to be refused ([`SpaceMonitor::full`]). When next to nothing of it
//! is left, it refuses to write at all ([`SpaceMonitor::check`]): what lies between is for entries that are already agreed on
//! and for the commits that make room. LMDB itself survives a full disk (the commit fails as a whole), so the marks are
//! about being useful, not about being safe.
//!
//! Others do not look at our marks: a system upgrade takes the last byte, and removing a pin, which would help, has to
//! be written down first. So a quarter of the reserve is really set aside, behind the end of the database ([`ReservedSpace`]).
//!
//! Blocks stop far earlier (`ipfs::embedded::blocks::room`).

use parking_lot::Mutex;
use pinfold_base::durable::ReservedSpace;
use pinfold_base::error::{Error, Result};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a measurement counts: statvfs is quick, but not free.
const FRESH: Duration = Duration::from_secs(1);
/// On a small file system the reserve is this part of it at most.
const LARGEST_PART: u64 = 20;
/// This part of the reserve is set aside.
const SPARE_PART: u64 = 4;
/// Less would not hold the pages of one commit.
const SMALLEST_SPARE: u64 = 256 << 10;
/// This part of the reserve, free or set aside, is what nobody writes into.
const LAST_PART: u64 = 16;

/// Watches the file system of one environment.
pub(super) struct SpaceMonitor {
    dir: PathBuf,
    reserve: u64,
    spare: Mutex<ReservedSpace>,
    seen: Mutex<Option<(Instant, SpaceSample)>>,
}

#[derive(Clone, Copy)]
struct SpaceSample {
    free: u64,
    reserve: u64,
}

impl SpaceMonitor {
    /// Keeps `reserve` bytes free where the environment in `dir` is; 0 watches nothing.
    pub(super) fn new(dir: &Path, reserve: u64) -> Self {
        let spare = Mutex::new(ReservedSpace::of(&dir.join("data.mdb")));
        let space = SpaceMonitor { dir: dir.to_path_buf(), reserve, spare, seen: Mutex::new(None) };
        space.measure();
        space
    }

    /// The database's file has been replaced.
    pub(super) fn follow_file(&self) {
        *self.spare.lock() = ReservedSpace::of(&self.dir.join("data.mdb"));
        *self.seen.lock() = None;
        self.measure();
    }

    /// Whether a temporary file of this size leaves half of the reserve.
    pub(super) fn has_room_for(&self, bytes: u64) -> bool {
        self.measure().is_none_or(|now| now.free > bytes + now.reserve / 2)
    }

    /// Why new work must be refused, if it must.
    pub(super) fn full(&self) -> Option<String> {
        let now = self.measure()?;
        (now.free < now.reserve).then(|| {
            format!(
                "{}; pins can still be removed (pin rm) and garbage collected (ipfs gc)",
                self.sentence(now)
            )
        })
    }

    /// Refuses to write when even the room for work already agreed on is used up.
    pub(super) fn check(&self) -> Result<()> {
        match self.measure() {
            Some(now)
                if now.free < now.reserve / LAST_PART
                    && self.spare.lock().left() < now.reserve / LAST_PART =>
            {
                Err(Error::full(self.sentence(now)))
            }
            _ => Ok(()),
        }
    }

    /// Gives what is set aside back to the file system; whether there was any. Nobody may write to the environment
    /// meanwhile.
    pub(super) fn give_up(&self) -> bool {
        let given_up = self.spare.lock().give_up();
        if given_up {
            log::warn!(
                "the disk of {} is full: the room kept for this moment is given up, so that pins can still be removed",
                self.dir.display()
            );
        }
        given_up
    }

    /// From now on the disk has this many bytes free, and the reserve is what was asked for.
    #[cfg(test)]
    pub(super) fn pretend(&self, free: u64) {
        // A moment that is never more than FRESH ago.
        let always = Instant::now() + Duration::from_secs(3_600);
        *self.seen.lock() = Some((always, SpaceSample { free, reserve: self.reserve }));
    }

    fn sentence(&self, now: SpaceSample) -> String {
        format!(
            "the disk with {} is nearly full ({} KiB free, {} KiB reserved for the databases): free some space on it",
            self.dir.display(),
            now.free >> 10,
            now.reserve >> 10
        )
    }

    /// `None` when nothing is watched or the system does not say: then LMDB's own error must do.
    fn measure(&self) -> Option<SpaceSample> {
        if self.reserve == 0 {
            return None;
        }
        let mut seen = self.seen.lock();
        match *seen {
            Some((at, measured)) if at.elapsed() < FRESH => Some(measured),
            _ => {
                let stat = rustix::fs::statvfs(&self.dir).ok()?;
                let total = stat.f_blocks.saturating_mul(stat.f_frsize);
                let measured = SpaceSample {
                    free: stat.f_bavail.saturating_mul(stat.f_frsize),
                    reserve: self.reserve.min(total / LARGEST_PART),
                };
                *seen = Some((Instant::now(), measured));
                drop(seen);
                let spare = measured.reserve / SPARE_PART;
                if measured.free >= measured.reserve * 2 && spare >= SMALLEST_SPARE {
                    self.spare.lock().load(spare);
                }
                Some(measured)
            }
        }
    }
}
