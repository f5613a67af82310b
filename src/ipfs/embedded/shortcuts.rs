//! Pinning without reading what is known to be here: a fresh [upload](super::uploaded), or the rest of a
//! pinned folder.
//!
//! A walk protects each block that it visits from a running collection. Blocks that are skipped have no such
//! protection, so the pin is recorded only if no collection has begun, and no block has been lost, since they
//! were known to be here.

use super::blocks::LeaseId;
use super::node::Node;
use super::public_source::FallbackSession;
use crate::unixfs::hash::DAG_PB;
use crate::unixfs::node::{PbLink, PbNode};
use crate::{IpfsPin, PinProgress};
use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::error::Result;
use pinfold_base::types::PinMode;
use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// With more changed folders than this, a pin is walked in full.
const MAX_CHANGED_FOLDERS: usize = 50_000;

/// Changes whenever stored blocks may disappear.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Epoch {
    collections: u64,
    losses: u64,
}

/// Serialises shortcut pins against the start of a collection.
#[derive(Default)]
pub(super) struct CollectionBarrier {
    lock: smol::lock::RwLock<()>,
    collections: AtomicU64,
    /// Pins made during the mark phase that relied on a base pin. The collection's listing can miss both.
    late_pins: Mutex<Option<Vec<Cid>>>,
}

impl CollectionBarrier {
    /// The store must already protect what is put from now on.
    pub(super) async fn begin_marking(&self) {
        let _exclusive = self.lock.write().await;
        self.collections.fetch_add(1, SeqCst);
        *self.late_pins.lock() = Some(Vec::new());
    }

    /// Returns the pins that have to be marked besides the listed ones.
    pub(super) fn end_marking(&self) -> Vec<Cid> {
        self.late_pins.lock().take().unwrap_or_default()
    }
}

impl Node {
    pub(super) fn epoch(&self) -> Epoch {
        Epoch { collections: self.barrier.collections.load(SeqCst), losses: self.store.losses().generation() }
    }

    /// Records a recursive pin whose blocks were not all visited. False if it has to be walked after all.
    pub(super) async fn pin_unvisited(&self, root: Cid, epoch: Epoch, base: Option<Cid>) -> Result<bool> {
        let _shared = self.barrier.lock.read().await;
        if self.epoch() != epoch {
            return Ok(false);
        }
        if let Some(base) = base {
            // Register before checking the base: if marking has already ended, a base that is still pinned is
            // safe from the sweep.
            self.barrier.late_pins.lock().iter_mut().for_each(|late| late.push(root));
            if !self.has_whole_pin(base).await? {
                return Ok(false);
            }
        }
        self.pins.set(&root, Some(PinMode::Recursive)).await.map(|()| true)
    }

    async fn has_whole_pin(&self, root: Cid) -> Result<bool> {
        let losses = self.store.losses();
        Ok(!losses.is_search_due()
            && losses.count() == 0
            && self.pin_state(root).await? == IpfsPin::Recursive)
    }

    /// Whether `root` is the pinned folder `base` without some of its files. Reads, and if need be fetches,
    /// only the folder blocks in which the two differ.
    pub(super) async fn is_part_of(
        &self,
        [root, base]: [Cid; 2],
        session: &FallbackSession,
        lease: LeaseId,
        progress: &PinProgress,
    ) -> Result<bool> {
        if !self.has_whole_pin(base).await? {
            return Ok(false);
        }
        let (mut changed, mut seen) = (vec![[root, base]], HashSet::new());
        while let Some(pair) = changed.pop() {
            self.fetch_one(session, pair[0], lease, progress).await?;
            let [Some(new), Some(old)] =
                self.blocking(move |node| pair.map(|cid| node.named_links(&cid))).await
            else {
                return Ok(false);
            };
            let mut old = old.into_iter();
            for link in new {
                let Some(before) = old.find(|before| before.name == link.name) else { return Ok(false) };
                if link.cid != before.cid && seen.insert(link.cid) {
                    changed.push([link.cid, before.cid]);
                }
            }
            if seen.len() > MAX_CHANGED_FOLDERS {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The links of a stored, non-empty folder or shard. Blocking.
    fn named_links(&self, cid: &Cid) -> Option<Vec<PbLink>> {
        let block = self.store.get(cid).ok()?.filter(|_| cid.codec() == DAG_PB)?;
        let links = PbNode::decode(&block).ok()?.links;
        (!links.first()?.name.is_empty()).then_some(links)
    }
}
