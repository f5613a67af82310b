//! Keeps fetches out of the way of an IPFS daemon's garbage collection.
//!
//! Kubo begins to collect only when its running pins have ended, and uploads are refused until it has finished. A pin that
//! waits for a missing block would hold both up for a whole `pin_timeout`.

use super::queue::{Job, Op};
use super::runner::{Inner, Tracker, STALL_AFTER};
use pinfold_ipfs::StoredDag;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::Arc;
use std::time::Duration;

/// Less than this many bytes may be the daemon's own records.
const MIN_GROWTH: u64 = 32 << 10;

/// While this exists, no job starts, and a pin that waits in vain for a block goes back into the queue.
pub struct JobPause(Arc<Inner>);

impl Drop for JobPause {
    fn drop(&mut self) {
        self.0.pauses.fetch_sub(1, SeqCst);
        self.0.wake();
    }
}

impl Tracker {
    #[must_use]
    pub fn pause_jobs(&self) -> JobPause {
        self.inner.pauses.fetch_add(1, SeqCst);
        JobPause(self.inner.clone())
    }
}

/// The size of the daemon's repository when it last grew, and the time of that. Kubo reports no progress for an update, and
/// this is the only sign that its blocks are arriving.
#[derive(Default)]
pub(super) struct LastGrowth(Option<(u64, u64)>);

impl LastGrowth {
    /// Whether a pin that reports no progress lacks its root, or lacks a block while none has arrived for [`STALL_AFTER`].
    /// Otherwise it may be fetching, or waiting for a slow disk, and the collection would delete its blocks.
    pub(super) async fn waits_in_vain(&mut self, inner: &Inner, job: &Job) -> bool {
        let Ok(Some(pin)) = inner.pin(&job.key) else { return false };
        let Ok(StoredDag::Incomplete(missing)) = inner.ipfs.inspect_dag(&pin.cid, pin.mode).await else {
            return false;
        };
        if missing == pin.cid {
            return true;
        }
        let Ok(stat) = inner.ipfs.repo_stat().await else { return false };
        self.quiet_time(stat.repo_size, inner.now()) >= STALL_AFTER
    }

    fn quiet_time(&mut self, size: u64, now: u64) -> Duration {
        self.0.take_if(|(known, _)| size.abs_diff(*known) >= MIN_GROWTH);
        let (_, since) = *self.0.get_or_insert((size, now));
        Duration::from_millis(now - since)
    }
}

impl Inner {
    pub(super) fn is_paused(&self) -> bool {
        self.pauses.load(SeqCst) > 0
    }

    /// Replaces a running pin with a queued one. The attempt does not count.
    pub(super) fn postpone(&self, job: &Job) {
        let mut queue = self.queue.lock();
        let Some(priority) = queue.get(&job.key).filter(|_| queue.is_current(job)).map(|job| job.priority)
        else {
            return;
        };
        queue.give_up(&job.key, self.now());
        queue.offer(job.key.clone(), Op::Pin, priority, job.attempt, self.now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_changes_of_the_size_count_only_once_they_add_up() {
        let mut growth = LastGrowth::default();
        let sizes = [(0, 1_000), (MIN_GROWTH - 1, 3_000), (MIN_GROWTH, 4_000), (MIN_GROWTH + 1, 9_000)];
        assert_eq!(sizes.map(|(size, now)| growth.quiet_time(size, now).as_secs()), [0, 2, 0, 5]);
    }
}
