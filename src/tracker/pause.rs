//! Keeps fetches out of the way of an IPFS daemon's garbage collection.
//!
//! Kubo begins to collect only when its running pins have ended, and uploads are refused until it has finished. A pin that
//! waits for a missing block would hold both up for a whole `pin_timeout`.

use super::progress::LastProgress;
use super::queue::{Job, Op};
use super::runner::{Inner, Tracker};
use cid::Cid;
use pinfold_base::runtime;
use pinfold_ipfs::StoredDag;
use pinfold_state::PinMode;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How long a slow source may take for one block.
const SLOW_BLOCK: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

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

    /// Waits until each pin that is running now has ended or gets no more blocks. The collection would wait for it anyway,
    /// but with uploads refused, and with less patience.
    pub async fn wait_for_fetches(&self) {
        let running = self.inner.progress_table.running();
        let waits = running.iter().map(|(key, progress)| {
            let ended = async {
                while progress.strong_count() > 0 {
                    runtime::sleep(POLL_INTERVAL).await;
                }
            };
            smol::future::or(ended, self.inner.wait_for_stall(key, progress))
        });
        futures::future::join_all(waits).await;
    }
}

impl Inner {
    async fn wait_for_stall(&self, key: &[u8], progress: &Weak<LastProgress>) {
        let Ok(cid) = Cid::try_from(key) else { return };
        let has_root = self.ipfs.inspect_dag(&cid, PinMode::Direct).await == Ok(StoredDag::MayBeWhole);
        while let Some((blocks, age)) = progress.upgrade().map(|last| (last.blocks(), last.age(self.now()))) {
            let has_stalled = match blocks {
                // Kubo reports no progress for an update.
                0 => !has_root || self.ipfs.is_fetching_in_vain(SLOW_BLOCK).await != Ok(false),
                _ => age >= SLOW_BLOCK,
            };
            if has_stalled {
                return;
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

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
            || self.ipfs.is_fetching_in_vain(SLOW_BLOCK).await == Ok(true)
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
