//! Keeps fetches out of the way of an IPFS daemon's garbage collection.
//!
//! Kubo begins to collect only when its running pins have ended, and uploads are refused until it has finished. So a collection
//! waits for fetches before it refuses uploads, and then puts off each pin that lacks a block.

use super::progress::LastProgress;
use super::queue::{Job, Op};
use super::runner::{time_to_stall, Inner, Tracker, FIRST_BLOCK_WAIT, STALL_AFTER};
use cid::Cid;
use event_listener::Event;
use pinfold_base::error::Kind;
use pinfold_base::runtime;
use pinfold_ipfs::StoredDag;
use pinfold_state::PinMode;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::Arc;
use std::time::Duration;

/// How long a slow source may take for one block.
const SLOW_BLOCK: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Counts the [`JobPause`]s.
#[derive(Default)]
pub(super) struct Pauses {
    count: AtomicUsize,
    began: Event,
}

/// While this exists, no job starts, and a running pin that lacks a block goes back into the queue.
pub struct JobPause(Arc<Inner>);

impl Drop for JobPause {
    fn drop(&mut self) {
        self.0.pauses.count.fetch_sub(1, SeqCst);
        self.0.wake();
    }
}

impl Tracker {
    #[must_use]
    pub fn pause_jobs(&self) -> JobPause {
        self.inner.pauses.count.fetch_add(1, SeqCst);
        self.inner.pauses.began.notify(usize::MAX);
        JobPause(self.inner.clone())
    }

    /// Waits until each pin that is running now has ended or gets no more blocks. Other pins start meanwhile.
    pub async fn wait_for_fetches(&self) {
        let is_stalled = |moved: Arc<LastProgress>| {
            moved
                .is_update_stalled()
                .unwrap_or_else(|| time_to_stall(&moved, SLOW_BLOCK, self.inner.now()).is_zero())
        };
        let mut running = self.inner.progress_table.running();
        loop {
            running.retain(|attempt| !attempt.upgrade().is_none_or(is_stalled));
            if running.is_empty() {
                return;
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }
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
        self.pauses.count.load(SeqCst) > 0
    }

    /// Returns when the job was put off. A pin of whole content goes on, however slow the disk is, or it would be collected.
    pub(super) async fn make_way(&self, job: &Job, cid: &Cid, mode: PinMode, moved: &LastProgress) {
        loop {
            let began = self.pauses.began.listen();
            if !self.is_paused() {
                began.await;
                continue;
            }
            if matches!(self.ipfs.inspect_dag(cid, mode).await, Ok(StoredDag::Incomplete(_)))
                && self.is_paused()
            {
                return self.postpone(job);
            }
            // The read may have failed. Another one is worth its cost only if the pin stalls.
            runtime::sleep(FIRST_BLOCK_WAIT).await;
            while !time_to_stall(moved, STALL_AFTER, self.now()).is_zero() {
                runtime::sleep(FIRST_BLOCK_WAIT).await;
            }
        }
    }

    /// Replaces a running pin with a queued one. The attempt does not count.
    fn postpone(&self, job: &Job) {
        let mut queue = self.queue.lock();
        let Some(priority) = queue.get(&job.key).filter(|_| queue.is_current(job)).map(|job| job.priority)
        else {
            return;
        };
        queue.give_up(&job.key, self.now());
        queue.offer(job.key.clone(), Op::Pin, priority, job.attempt, self.now());
    }
}
