//! Progress of the running garbage collection.

use super::BlockStore;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CollectionStep {
    /// Counts live blocks, so it stops short of the total if there is garbage.
    Marking,
    /// Counts blocks.
    Sweeping,
    /// Counts block files.
    Compacting,
}

#[derive(Clone, Copy, Debug)]
pub struct CollectionProgress {
    pub step: CollectionStep,
    pub done: u64,
    pub total: u64,
}

impl BlockStore {
    pub fn collection_progress(&self) -> Option<CollectionProgress> {
        *self.shared.collection.lock()
    }

    /// Does nothing outside a collection.
    pub(crate) fn report_collection(&self, step: CollectionStep, done: u64, total: u64) {
        if let Some(progress) = &mut *self.shared.collection.lock() {
            *progress = CollectionProgress { step, done: done.min(total), total };
        }
    }
}
