//! Where unfinished pins got their root block from. Kept only in memory: content from an unknown source is
//! treated as the last copy.

use cid::Cid;
use parking_lot::Mutex;
use std::collections::HashMap;

const MAX_PINS: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RootSource {
    /// A node of the cluster's own swarm.
    Neighbour,
    PublicNetwork,
}

#[derive(Default)]
pub struct RootSources(Mutex<HashMap<Cid, RootSource>>);

impl RootSources {
    pub(super) fn record(&self, root: Cid, source: RootSource) {
        let mut known = self.0.lock();
        if known.len() < MAX_PINS {
            // After a collection, the root may come back from a neighbour that got it from here.
            known.entry(root).and_modify(|earlier| *earlier = source.max(*earlier)).or_insert(source);
        }
    }

    pub(super) fn forget(&self, root: &Cid) {
        self.0.lock().remove(root);
    }

    pub fn forget_all(&self) {
        self.0.lock().clear();
    }

    /// `None` also for a pin that has been completed since.
    pub fn of(&self, root: &Cid) -> Option<RootSource> {
        self.0.lock().get(root).copied()
    }
}
