//! Keeps fetches out of the way of an IPFS daemon's garbage collection.
//!
//! Kubo begins to collect only when its running pins have ended, and uploads are refused until it has finished. A pin that
//! waits for a missing block would hold both up for a whole `pin_timeout`.

use super::progress::LastProgress;
use super::queue::{Job, Op};
use super::runner::{Inner, Tracker, FIRST_BLOCK_WAIT};
use cid::Cid;
use pinfold_base::error::Kind;
use pinfold_base::runtime;
use pinfold_ipfs::StoredDag;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::Arc;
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
        let mut running = self.inner.progress_table.running();
        loop {
            running.retain(|attempt| {
                attempt.upgrade().is_some_and(|moved| is_fetching(&moved, self.inner.now()))
            });
            if running.is_empty() {
                return;
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }
}

fn is_fetching(moved: &LastProgress, now: u64) -> bool {
    let patience = if moved.blocks() == 0 { FIRST_BLOCK_WAIT } else { SLOW_BLOCK };
    moved.is_update_stalled().map_or(moved.age(now) < patience, |is_stalled| !is_stalled)
}

impl Inner {
    /// Keeps [`LastProgress::is_update_stalled`] current, so that a collection need not wait to find out. Never returns.
    pub(super) async fn watch_update(&self, update: Option<Cid>, moved: &LastProgress) {
        if let Some(root) = update.filter(|_| self.ipfs.embedded().is_none()) {
            moved.note_update(false);
            // Without the root, the blocks that arrive belong to other downloads.
            loop {
                runtime::sleep(FIRST_BLOCK_WAIT).await;
                let lacks_root = self
                    .ipfs
                    .get_block(&root, false)
                    .await
                    .is_err_and(|error| error.kind() == Kind::NotFound);
                moved.note_update(lacks_root);
                if !lacks_root {
                    break;
                }
            }
            while moved.is_update_stalled().is_some() {
                moved.note_update(self.ipfs.is_fetching_in_vain(SLOW_BLOCK).await == Ok(true));
                runtime::sleep(FIRST_BLOCK_WAIT).await;
            }
        }
        std::future::pending().await
    }

    pub(super) fn is_paused(&self) -> bool {
        self.pauses.load(SeqCst) > 0
    }

    /// Whether a pin without progress is waiting for a block. Otherwise the collection would delete content that is whole, but
    /// on a slow disk, or the blocks of an update, for which Kubo never reports progress.
    pub(super) async fn waits_in_vain(&self, job: &Job, moved: &LastProgress) -> bool {
        let Ok(Some(pin)) = self.pin(&job.key) else { return false };
        let Ok(StoredDag::Incomplete(missing)) = self.ipfs.inspect_dag(&pin.cid, pin.mode).await else {
            return false;
        };
        missing == pin.cid || moved.is_update_stalled().unwrap_or(moved.blocks() > 0 || job.attempt > 1)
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
