//! Which blocks may be served to the public network, and which a read may search for there. Public peers
//! reach the store only through this module.

use super::catalogue::Catalogue;
use super::PublicNode;
use bytes::Bytes;
use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::error::Result;
use pinfold_base::generations::GenerationalSet;
use pinfold_base::runtime::{self, boxed};
use pinfold_ipfs::embedded::bitswap::BlockSource;
use pinfold_ipfs::embedded::EmbeddedNode;
use pinfold_ipfs::unixfs::links_of;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::Arc;
use std::time::Duration;

/// Limit on revealed CIDs per generation.
const MAX_REVEALED: usize = 1 << 16;
/// The pause before each message of about a mebibyte, while the boards exchange blocks.
const BUSY_DELAY: Duration = Duration::from_millis(250);

pub(super) struct ExposedBlocks {
    node: EmbeddedNode,
    keys: RandomState,
    /// The cluster keeps nothing private, so a search reveals nothing.
    searches_everything: AtomicBool,
    /// The store has no private garbage either, so no list is needed.
    everything: AtomicBool,
    catalogue: Arc<Catalogue>,
    /// Keyed fingerprints of CIDs that came from outside. They may be searched for, but not served.
    revealed: Mutex<GenerationalSet>,
    /// Bytes that may still be served today.
    pub allowance: AtomicU64,
    /// Blocks that the boards had exchanged at the last message to a stranger.
    exchanged: AtomicU64,
}

impl ExposedBlocks {
    pub fn new(node: EmbeddedNode, catalogue: Arc<Catalogue>) -> ExposedBlocks {
        let (keys, searches_everything, everything, revealed, allowance, exchanged) = Default::default();
        ExposedBlocks {
            node,
            keys,
            searches_everything,
            everything,
            catalogue,
            revealed,
            allowance,
            exchanged,
        }
    }

    pub fn is_everything(&self) -> bool {
        self.everything.load(Relaxed)
    }

    fn serves(&self, cid: &Cid) -> bool {
        self.is_everything() || self.catalogue.contains(cid)
    }

    fn is_revealed(&self, cid: &Cid) -> bool {
        self.revealed.lock().contains(self.keys.hash_one(cid.hash()))
    }

    #[boxed]
    pub async fn may_search(&self, cid: Cid) -> bool {
        let catalogue = self.catalogue.clone();
        self.searches_everything.load(Relaxed)
            || self.is_revealed(&cid)
            || runtime::unblock(move || catalogue.contains(&cid)).await
    }

    fn reveal(&self, cid: &Cid) {
        self.revealed.lock().insert(self.keys.hash_one(cid.hash()), MAX_REVEALED);
    }

    pub fn reveal_links(&self, cid: &Cid, block: &Bytes) {
        if self.is_revealed(cid) {
            links_of(cid, block).iter().flatten().for_each(|link| self.reveal(link));
        }
    }
}

impl PublicNode {
    /// Sets whether every block may be searched for.
    pub fn search_everything(&self, everything: bool) {
        self.exposure.searches_everything.store(everything, Relaxed);
    }

    /// Sets whether every block may be served. Takes effect at once.
    pub fn expose_everything(&self, everything: bool) {
        if self.exposure.everything.swap(everything, Relaxed) != everything {
            self.announcer.suspend();
            self.stale.notify();
        }
    }

    /// Blocking.
    pub fn serves(&self, cid: &Cid) -> bool {
        self.exposure.serves(cid)
    }

    /// Lets reads search for a CID that is known outside anyway, and for what it links to.
    pub fn reveal(&self, cid: &Cid) {
        self.exposure.reveal(cid);
    }
}

impl BlockSource for ExposedBlocks {
    fn get(&self, cid: &Cid) -> Result<Option<Bytes>> {
        let Some(size) = self.size(cid)? else { return Ok(None) };
        self.allowance.store(self.allowance.load(Relaxed).saturating_sub(size), Relaxed);
        self.node.blocks().get_as_written(cid)
    }

    fn size(&self, cid: &Cid) -> Result<Option<u64>> {
        // Private blocks are never looked up in the store, so response times do not reveal whether they
        // exist.
        match self.serves(cid) && self.allowance.load(Relaxed) > 0 {
            true => self.node.blocks().size(cid),
            false => Ok(None),
        }
    }

    fn delay(&self) -> Option<Duration> {
        let stats = self.node.bitswap().stats();
        let blocks = stats.blocks_sent + stats.blocks_received;
        (self.exchanged.swap(blocks, Relaxed) != blocks).then_some(BUSY_DELAY)
    }
}
