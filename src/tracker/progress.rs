//! Live progress of the pins that are running on this peer.
//!
//! Each running pin has one counter, which is neither persisted nor replicated. The result is in the pin's
//! record.

use super::queue::Key;
use super::rows::StatusRow;
use super::runner::Tracker;
use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::error::Result;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A pin's block count, and when it last grew, in the tracker's milliseconds.
pub(super) struct LastProgress {
    blocks: AtomicU64,
    at: AtomicU64,
    /// For an update in an external daemon, which reports no blocks: whether it waits in vain.
    update_stalled: Mutex<Option<bool>>,
}

impl LastProgress {
    pub(super) fn new(now: u64) -> Self {
        LastProgress { blocks: AtomicU64::new(0), at: AtomicU64::new(now), update_stalled: Mutex::new(None) }
    }

    pub(super) fn to(&self, blocks: u64, now: u64) {
        if self.blocks.fetch_max(blocks, Relaxed) < blocks {
            self.at.store(now, Relaxed);
        }
    }

    pub(super) fn blocks(&self) -> u64 {
        self.blocks.load(Relaxed)
    }

    pub(super) fn note_update(&self, is_stalled: bool) {
        *self.update_stalled.lock() = Some(is_stalled);
    }

    /// `None` for other pins, and once an update has gone on as a full pin.
    pub(super) fn is_update_stalled(&self) -> Option<bool> {
        self.update_stalled.lock().filter(|_| self.blocks() == 0)
    }

    /// The time since the last new block, or since the pin began.
    pub(super) fn age(&self, now: u64) -> Duration {
        Duration::from_millis(now.saturating_sub(self.at.load(Relaxed)))
    }
}

/// The progress of each running pin.
#[derive(Clone, Default)]
pub(super) struct ProgressTable(Arc<Mutex<HashMap<Key, Arc<LastProgress>>>>);

/// A running pin's entry in the table, removed on drop.
pub(super) struct ProgressGuard {
    progress_table: ProgressTable,
    key: Key,
    progress: Arc<LastProgress>,
}

impl ProgressTable {
    pub(super) fn begin(&self, key: &Key, progress: &Arc<LastProgress>) -> ProgressGuard {
        self.0.lock().insert(key.clone(), progress.clone());
        ProgressGuard { progress_table: self.clone(), key: key.clone(), progress: progress.clone() }
    }

    pub(super) fn read(&self, key: &[u8]) -> u64 {
        self.0.lock().get(key).map_or(0, |progress| progress.blocks())
    }

    /// The attempts that are running now. Each one's progress is gone when it has ended.
    pub(super) fn running(&self) -> Vec<Weak<LastProgress>> {
        self.0.lock().values().map(Arc::downgrade).collect()
    }
}

impl Drop for ProgressGuard {
    fn drop(&mut self) {
        let mut progress_table = self.progress_table.0.lock();
        // A newer attempt at the same CID may have replaced the entry.
        if progress_table.get(&self.key).is_some_and(|entry| Arc::ptr_eq(entry, &self.progress)) {
            progress_table.remove(&self.key);
        }
    }
}

impl Tracker {
    /// See [`JobQueue::hopeful_pins`](super::queue::JobQueue::hopeful_pins).
    pub fn hopeful_pins(&self) -> Option<usize> {
        self.inner.queue.lock().hopeful_pins()
    }

    /// The status of a CID as this peer remembers it, without asking IPFS, and the blocks that a running pin
    /// has reached: cheap enough to be asked twice a second.
    pub fn cached_status(&self, cid: &Cid) -> Result<(StatusRow, u64)> {
        let key = cid::key(cid);
        let blocks = self.inner.progress_table.read(&key);
        Ok((self.inner.row_of(key)?.0, blocks))
    }

    /// Whether the IPFS node and its disk are there. Otherwise no copy counts, whatever its record says.
    pub fn is_node_usable(&self) -> bool {
        self.inner.ipfs.away().is_none() && self.inner.presence.outage().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_attempt_does_not_take_the_new_one_off_the_board() {
        let progress_table = ProgressTable::default();
        let key: Key = vec![1];
        let begin_with = |blocks| {
            let progress = Arc::new(LastProgress::new(0));
            let running = progress_table.begin(&key, &progress);
            progress.to(blocks, 1);
            running
        };
        let old = begin_with(7);
        assert_eq!(progress_table.read(&key), 7);
        let new = begin_with(3);
        drop(old);
        assert_eq!(progress_table.read(&key), 3);
        drop(new);
        assert_eq!(progress_table.read(&key), 0);
    }
}
