//! Keeps fetches out of the way of an IPFS daemon's garbage collection.
//!
//! Kubo begins to collect only when its running pins have ended, and uploads are refused until it has finished. A pin that
//! waits for a missing block would hold both up for a whole `pin_timeout`.

use super::queue::{Job, Op};
use super::runner::{Inner, Tracker};
use pinfold_ipfs::StoredDag;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::Arc;
use std::time::Duration;

/// Longer than for other pins, because an update may ask for one block at a time, and from a slow source.
const UPDATE_STALLS_AFTER: Duration = Duration::from_secs(15);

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

impl Inner {
    pub(super) fn is_paused(&self) -> bool {
        self.pauses.load(SeqCst) > 0
    }

    /// Whether a pin without progress is waiting for a block. Otherwise the collection would delete content that is whole, but
    /// on a slow disk, or the blocks of an update, for which Kubo never reports progress.
    pub(super) async fn waits_in_vain(&self, job: &Job, has_reported_progress: bool) -> bool {
        let Ok(Some(pin)) = self.pin(&job.key) else { return false };
        let Ok(StoredDag::Incomplete(missing)) = self.ipfs.inspect_dag(&pin.cid, pin.mode).await else {
            return false;
        };
        missing == pin.cid
            || has_reported_progress
            || job.attempt > 1
            || self.ipfs.is_fetching_in_vain(UPDATE_STALLS_AFTER).await == Ok(true)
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
