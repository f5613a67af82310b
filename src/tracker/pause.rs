//! Keeps fetches out of the way of an IPFS daemon's garbage collection.
//!
//! Kubo begins to collect only when its running pins have ended, and uploads are refused until it has finished. A pin that
//! waits for a missing block would hold both up for a whole `pin_timeout`.

use super::queue::{Job, Op};
use super::runner::{Inner, Tracker, STALL_AFTER};
use cid::Cid;
use pinfold_ipfs::StoredDag;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::Arc;
use std::time::Duration;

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

/// The block that a running pin was found to lack, and since when.
#[derive(Default)]
pub(super) struct AwaitedBlock(Option<(Cid, u64)>);

impl AwaitedBlock {
    /// Whether a pin that reports no progress lacks its root, or has lacked the same block for [`STALL_AFTER`]. Otherwise it
    /// may be waiting for a slow disk, or be an update, for which Kubo reports none. The collection would delete its blocks.
    pub(super) async fn is_overdue(&mut self, inner: &Inner, job: &Job) -> bool {
        let Ok(Some(pin)) = inner.pin(&job.key) else { return false };
        let Ok(StoredDag::Incomplete(missing)) = inner.ipfs.inspect_dag(&pin.cid, pin.mode).await else {
            return false;
        };
        let now = inner.now();
        self.0.take_if(|(awaited, _)| *awaited != missing);
        let (_, since) = *self.0.get_or_insert((missing, now));
        missing == pin.cid || Duration::from_millis(now - since) >= STALL_AFTER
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
