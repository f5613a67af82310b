//! Which DAGs are complete because all their blocks have just been put, so that pinning an upload reads
//! nothing back.
//!
//! A block is complete if all its links are, as read from its own bytes. An importer sends children first,
//! and a parent replaces its children here, so a file takes a few hundred entries whatever its size.
//! Forgetting an entry is always safe.

use super::shortcuts::Epoch;
use crate::unixfs::hash::inline_content;
use crate::unixfs::links_of;
use crate::Block;
use bytes::Bytes;
use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::runtime::{self, Notify};
use std::collections::btree_map::{BTreeMap, Entry};
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

/// The most DAGs that wait for a parent or a pin, at about 20 bytes each.
const MAX_DAGS: usize = 600_000;
/// Entries expire when no block has been put for about this long.
const IDLE_EXPIRY: Duration = Duration::from_secs(3_600);

/// A block and its links, as keyed fingerprints.
pub(super) struct BlockOutline {
    key: u64,
    link_count: u16,
    stored_links: Vec<u64>,
}

struct CompleteDag {
    /// Upper bound on the links queued at once while this DAG is walked.
    width: u16,
    /// A reference count, since identical files each have their own parent.
    times_put: u16,
}

#[derive(Default)]
struct State {
    epoch: Epoch,
    dags: BTreeMap<u64, CompleteDag>,
    /// Blocks were put that no entry accounts for.
    has_strays: bool,
    last_put: Option<Instant>,
}

#[derive(Default)]
pub(super) struct UploadedDags {
    keys: RandomState,
    state: Mutex<State>,
    put: Notify,
}

impl State {
    fn add(&mut self, block: BlockOutline) -> Option<()> {
        let widest =
            block.stored_links.iter().try_fold(0, |most, link| Some(self.dags.get(link)?.width.max(most)))?;
        let width = widest.checked_add(block.link_count)?;
        block.stored_links.into_iter().for_each(|link| self.release(link));
        let dag = self.dags.entry(block.key).or_insert(CompleteDag { width, times_put: 0 });
        dag.times_put = dag.times_put.saturating_add(1);
        Some(())
    }

    fn release(&mut self, key: u64) {
        let Entry::Occupied(mut dag) = self.dags.entry(key) else { return };
        dag.get_mut().times_put -= 1;
        if dag.get().times_put == 0 {
            dag.remove();
        }
    }

    fn forget_all(&mut self) {
        self.has_strays |= !std::mem::take(&mut self.dags).is_empty();
    }
}

impl UploadedDags {
    /// `None` for a block that is left to the walk, which also reports malformed ones.
    pub(super) fn outline(&self, block: &Block) -> Option<BlockOutline> {
        let links = links_of(&block.cid, &block.data).ok()?;
        let mut stored_links = Vec::with_capacity(links.len());
        for link in &links {
            match inline_content(link) {
                Some(content) if links_of(link, &Bytes::copy_from_slice(content)).ok()?.is_empty() => {}
                Some(_) => return None,
                None => stored_links.push(self.keys.hash_one(link)),
            }
        }
        Some(BlockOutline {
            key: self.keys.hash_one(block.cid),
            link_count: links.len().try_into().ok()?,
            stored_links,
        })
    }

    /// Records blocks that are now stored. `epoch` was read before they were put.
    pub(super) fn record(&self, epoch: Epoch, blocks: Vec<Option<BlockOutline>>) {
        let mut state = self.state.lock();
        if state.epoch != epoch || state.dags.len() >= MAX_DAGS {
            state.forget_all();
            state.epoch = epoch;
        }
        for block in blocks {
            state.has_strays |= block.and_then(|block| state.add(block)).is_none();
        }
        state.last_put = Some(Instant::now());
        self.put.notify();
    }

    /// The [width](CompleteDag::width) of a DAG that became complete in this epoch.
    pub(super) fn width_of(&self, root: &Cid, epoch: Epoch) -> Option<usize> {
        let state = self.state.lock();
        state.dags.get(&self.keys.hash_one(root)).filter(|_| state.epoch == epoch).map(|dag| dag.width.into())
    }

    pub(super) fn note_pinned(&self, root: &Cid) {
        self.state.lock().release(self.keys.hash_one(root));
    }

    /// Whether blocks that were put since [`UploadedDags::reset`] may have no pin.
    pub(super) fn has_unpinned(&self) -> bool {
        let state = self.state.lock();
        state.has_strays || !state.dags.is_empty()
    }

    pub(super) fn reset(&self) {
        *self.state.lock() = State::default();
    }

    /// Frees the entries of abandoned uploads, for as long as it is polled.
    pub(super) async fn expire(&self) {
        loop {
            self.put.wait().await;
            runtime::sleep_approximately(IDLE_EXPIRY).await;
            let mut state = self.state.lock();
            if state.last_put.is_some_and(|at| at.elapsed() >= IDLE_EXPIRY / 2) {
                state.forget_all();
            }
        }
    }
}
