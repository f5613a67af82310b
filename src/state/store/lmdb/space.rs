//! Free space on the disk: stop taking new work while there is still room to finish the old.
//!
//! There are two thresholds. Below the *reserve*, the store asks for new work to be refused
//! ([`SpaceMonitor::full`]). When almost none of the reserve is left, it refuses all writes
//! ([`SpaceMonitor::check`]). The space in between is for entries that are already committed and for commits
//! that free space. LMDB itself survives a full disk (the commit fails atomically), so the thresholds protect
//! availability, not integrity.
//!
//! Other programs ignore these thresholds: a system upgrade can take the last byte, and even removing a pin
//! needs a write. So a quarter of the reserve is preallocated past the end of the database file
//! ([`ReservedSpace`]).
//!
//! The block store stops accepting data much earlier.

use parking_lot::Mutex;
use pinfold_base::durable::ReservedSpace;
use pinfold_base::error::{Error, Result};
use pinfold_base::space::VolumeSpace;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a measurement is cached: statvfs is quick, but not free.
const SAMPLE_TTL: Duration = Duration::from_secs(1);
/// The reserve is at most the file system's size divided by this.
const MAX_RESERVE_DIVISOR: u64 = 20;
/// The preallocated space is the reserve divided by this.
const SPARE_DIVISOR: u64 = 4;
/// Less would not hold the pages of one commit.
const SMALLEST_SPARE: u64 = 256 << 10;
/// Writes are refused once both the free and the preallocated space are below the reserve divided by this.
const HARD_LIMIT_DIVISOR: u64 = 16;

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

    /// Moves the reservation to the new database file after the old one was replaced.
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
                self.full_message(now)
            )
        })
    }

    /// Fails when even the space for committed entries is used up.
    pub(super) fn check(&self) -> Result<()> {
        match self.measure() {
            Some(now)
                if now.free < now.reserve / HARD_LIMIT_DIVISOR
                    && self.spare.lock().left() < now.reserve / HARD_LIMIT_DIVISOR =>
            {
                Err(Error::full(self.full_message(now)))
            }
            _ => Ok(()),
        }
    }

    /// Releases the preallocated space, and returns whether there was any. The caller must exclude writers.
    pub(super) fn give_up(&self) -> bool {
        let given_up = self.spare.lock().give_up();
        if given_up {
            log::warn!(
                "the disk of {} is full: releasing the reserved space, so that pins can still be removed",
                self.dir.display()
            );
        }
        given_up
    }

    /// Fakes the amount of free space from now on, with an uncapped reserve.
    #[cfg(test)]
    pub(super) fn fake_free_space(&self, free: u64) {
        // Date the sample in the future, so that it does not expire.
        let always = Instant::now() + Duration::from_secs(3_600);
        *self.seen.lock() = Some((always, SpaceSample { free, reserve: self.reserve }));
    }

    fn full_message(&self, now: SpaceSample) -> String {
        format!(
            "the disk with {} is nearly full ({} KiB free, {} KiB reserved for the databases): free some space on it",
            self.dir.display(),
            now.free >> 10,
            now.reserve >> 10
        )
    }

    /// `None` if monitoring is off or statvfs fails; LMDB's own error is then the only signal.
    fn measure(&self) -> Option<SpaceSample> {
        if self.reserve == 0 {
            return None;
        }
        let mut seen = self.seen.lock();
        match *seen {
            Some((at, measured)) if at.elapsed() < SAMPLE_TTL => Some(measured),
            _ => {
                let VolumeSpace { free, total } = VolumeSpace::at(&self.dir)?;
                let measured = SpaceSample { free, reserve: self.reserve.min(total / MAX_RESERVE_DIVISOR) };
                *seen = Some((Instant::now(), measured));
                drop(seen);
                let spare = measured.reserve / SPARE_DIVISOR;
                if measured.free >= measured.reserve * 2 && spare >= SMALLEST_SPARE {
                    self.spare.lock().load(spare);
                }
                Some(measured)
            }
        }
    }
}
