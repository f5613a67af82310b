//! Process-wide counters and histograms for the metrics endpoint.
//!
//! A process runs one peer, so these are statics and need not be passed through the crates. An update costs
//! one or two atomic additions. No behaviour depends on their values.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Pins that the IPFS node was asked for.
pub static PINS: Counter = Counter::new();
pub static PIN_ERRORS: Counter = Counter::new();
/// Calls that store blocks in the IPFS node.
pub static BLOCK_PUTS: Counter = Counter::new();
pub static BLOCK_ERRORS: Counter = Counter::new();
/// Blocks stored by those calls.
pub static BLOCKS: Counter = Counter::new();
pub static BLOCK_BYTES: Counter = Counter::new();
/// From the moment that a change is proposed here until it is committed and applied.
pub static COMMITS: Histogram = Histogram::new();
/// Durable writes of the log.
pub static LOG_FLUSHES: Histogram = Histogram::new();

/// A number that only grows.
pub struct Counter(AtomicU64);

impl Counter {
    const fn new() -> Self {
        Counter(AtomicU64::new(0))
    }

    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// A histogram of durations.
pub struct Histogram {
    buckets: [Counter; Histogram::LIMITS.len() + 1],
    nanos: Counter,
}

impl Histogram {
    /// Upper bounds of all buckets but the last, in milliseconds. A flush takes about one on an NVMe disk,
    /// and hundreds on a worn SD card.
    pub const LIMITS: [u64; 12] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000];

    const fn new() -> Self {
        Histogram { buckets: [const { Counter::new() }; Histogram::LIMITS.len() + 1], nanos: Counter::new() }
    }

    pub fn add(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let bucket = Histogram::LIMITS.partition_point(|limit| *limit * 1_000_000 < nanos);
        self.buckets[bucket].add(1);
        self.nanos.add(nanos);
    }

    /// The cumulative count for each of [`Histogram::LIMITS`], and the total count.
    pub fn up_to(&self) -> ([u64; Histogram::LIMITS.len()], u64) {
        let (mut counts, mut sum) = ([0; Histogram::LIMITS.len()], 0);
        for (count, bucket) in counts.iter_mut().zip(&self.buckets) {
            sum += bucket.get();
            *count = sum;
        }
        (counts, sum + self.buckets[Histogram::LIMITS.len()].get())
    }

    /// The sum of all durations, in seconds.
    pub fn seconds(&self) -> f64 {
        Duration::from_nanos(self.nanos.get()).as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_put_into_classes() {
        let timing = Histogram::new();
        for millis in [0, 1, 2, 3, 4_999, 5_000, 5_001] {
            timing.add(Duration::from_millis(millis));
        }
        let (counts, all) = timing.up_to();
        assert_eq!((counts[..3].to_vec(), counts[10], counts[11], all), (vec![2, 3, 4], 4, 6, 7));
        assert!((timing.seconds() - 15.006).abs() < 1e-9);
    }
}
