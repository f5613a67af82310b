//! What is counted and timed from the start of the process on: written where it happens, read by who scrapes.
//!
//! One process is one peer, so these are statics: a counter needs no way through the crates. A write costs an addition or
//! two, and nothing ever decides anything by what is here.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Pins that the IPFS node was asked for.
pub static PINS: Count = Count::new();
pub static PIN_ERRORS: Count = Count::new();
/// Times that blocks were given to the IPFS node.
pub static BLOCK_PUTS: Count = Count::new();
pub static BLOCK_ERRORS: Count = Count::new();
/// Blocks that were stored so.
pub static BLOCKS: Count = Count::new();
pub static BLOCK_BYTES: Count = Count::new();
/// From the moment that a change is proposed here until it is committed and applied.
pub static COMMITS: Timing = Timing::new();
/// Durable writes of the log.
pub static LOG_FLUSHES: Timing = Timing::new();

/// A number that only grows.
pub struct Count(AtomicU64);

impl Count {
    const fn new() -> Self {
        Count(AtomicU64::new(0))
    }

    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// How long something takes, in classes.
pub struct Timing {
    classes: [Count; Timing::LIMITS.len() + 1],
    nanos: Count,
}

impl Timing {
    /// Upper limits of the classes but the last, in milliseconds: a flush of an NVMe disk takes one, of a worn card hundreds.
    pub const LIMITS: [u64; 12] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000];

    const fn new() -> Self {
        Timing { classes: [const { Count::new() }; Timing::LIMITS.len() + 1], nanos: Count::new() }
    }

    pub fn add(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let class = Timing::LIMITS.partition_point(|limit| *limit * 1_000_000 < nanos);
        self.classes[class].add(1);
        self.nanos.add(nanos);
    }

    /// How many took at most as long as each of [`Timing::LIMITS`] says, and how many there were in all.
    pub fn up_to(&self) -> ([u64; Timing::LIMITS.len()], u64) {
        let (mut counts, mut sum) = ([0; Timing::LIMITS.len()], 0);
        for (count, class) in counts.iter_mut().zip(&self.classes) {
            sum += class.get();
            *count = sum;
        }
        (counts, sum + self.classes[Timing::LIMITS.len()].get())
    }

    /// Seconds in all.
    pub fn seconds(&self) -> f64 {
        Duration::from_nanos(self.nanos.get()).as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_put_into_classes() {
        let timing = Timing::new();
        for millis in [0, 1, 2, 3, 4_999, 5_000, 5_001] {
            timing.add(Duration::from_millis(millis));
        }
        let (counts, all) = timing.up_to();
        assert_eq!((counts[..3].to_vec(), counts[10], counts[11], all), (vec![2, 3, 4], 4, 6, 7));
        assert!((timing.seconds() - 15.006).abs() < 1e-9);
    }
}
