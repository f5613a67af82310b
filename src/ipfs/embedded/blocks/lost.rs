//! The durable list of blocks that this store should have and does not.
//!
//! A block enters the list in the transaction that removes it from the index, or when a walk finds it missing
//! below a pin. It leaves in the transaction that indexes it again. The rows are in the `meta` table.

use super::env::{lmdb, Tables};
use super::notes::{DAMAGED, UNREAD};
use super::segment::{BlockLocation, Segment};
use super::writer::WriterOp;
use super::{BlockStore, Hash, Shared};
use crate::unixfs::{hash, may_link};
use bytes::Bytes;
use cid::Cid;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::Notify;
use pinfold_state::store::record;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

/// A key is this prefix and the block's multihash.
const PREFIX: &[u8] = b"lost/";
pub(super) const KEYS: (Bound<&[u8]>, Bound<&[u8]>) = (Bound::Included(PREFIX), Bound::Excluded(b"lost0"));
const FORMAT: u8 = 1;

/// What is still known of a lost block.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct LossRecord {
    /// Its entry, or what remained of its bytes, showed a dag-pb node without links.
    leaf: bool,
    /// The block's location, if the read failed or its file is damaged. The failure may be temporary, and
    /// this may be the only copy.
    unread: Option<[u8; 12]>,
}

impl LossRecord {
    pub(super) fn damaged(leaf: bool) -> LossRecord {
        LossRecord { leaf, unread: None }
    }

    pub(super) fn unreadable(at: BlockLocation, leaf: bool) -> LossRecord {
        LossRecord { leaf, unread: Some(at.to_bytes()) }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        record::encode(FORMAT, &self)
    }

    fn decode(row: &[u8]) -> Result<LossRecord> {
        record::decode(FORMAT, row)
            .map_err(|fault| fault.into_error("the record of a lost block", Kind::Corrupt))
    }
}

pub(super) fn key_of(multihash: &[u8]) -> Vec<u8> {
    [PREFIX, multihash].concat()
}

/// Counters and notifications for the list of lost blocks.
#[derive(Default)]
pub(crate) struct LossTracker {
    listed: AtomicU64,
    generation: AtomicU64,
    found: AtomicU64,
    repaired: AtomicU64,
    /// Set when blocks may be missing that are not on the list.
    search_is_due: AtomicBool,
    /// Notified whenever the list changes.
    pub(crate) changed: Notify,
    /// Notified when the pins have to be searched for missing blocks.
    pub(crate) suspect: Notify,
}

impl LossTracker {
    pub(super) fn load(tables: &Tables) -> Result<LossTracker> {
        let txn = tables.read()?;
        let listed = tables.meta.range(&txn, &KEYS).map_err(lmdb("reading the lost blocks"))?.count();
        Ok(LossTracker { listed: AtomicU64::new(listed as u64), ..LossTracker::default() })
    }

    /// Blocks on the list.
    pub(crate) fn count(&self) -> u64 {
        self.listed.load(SeqCst)
    }

    /// Changes whenever a block is lost.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(SeqCst)
    }

    /// Blocks found damaged, and blocks stored again, since the last call.
    pub(crate) fn take_tally(&self) -> (u64, u64) {
        (self.found.swap(0, SeqCst), self.repaired.swap(0, SeqCst))
    }

    pub(super) fn request_search(&self) {
        self.search_is_due.store(true, SeqCst);
    }

    /// Whether the pins have to be searched even if the list is empty.
    pub(crate) fn is_search_due(&self) -> bool {
        self.search_is_due.load(SeqCst)
    }

    pub(crate) fn note_searched(&self) {
        self.search_is_due.store(false, SeqCst);
    }

    pub(super) fn note_damage(&self, blocks: u64) {
        self.found.fetch_add(blocks, SeqCst);
        self.changed.notify();
    }

    /// Updates the counters after a change to the list has been committed.
    pub(super) fn note(&self, added: u64, repaired: u64) {
        self.repaired.fetch_add(repaired, SeqCst);
        self.listed.fetch_add(added, SeqCst);
        self.listed.fetch_sub(repaired, SeqCst);
        if added > 0 {
            self.generation.fetch_add(1, SeqCst);
            self.suspect.notify();
        }
        if added + repaired > 0 {
            self.changed.notify();
        }
    }

    pub(super) fn note_cleared(&self) {
        self.listed.store(0, SeqCst);
        self.changed.notify();
    }
}

impl Shared {
    pub(super) fn loss_of(&self, hash: &Hash) -> Result<Option<LossRecord>> {
        let txn = self.tables.read()?;
        let row = self.tables.meta.get(&txn, &key_of(&hash.to_bytes()));
        let row = row.map_err(lmdb("reading the lost blocks"))?;
        row.map(LossRecord::decode).transpose()
    }

    /// The segments from which a lost block may yet be read. That includes those which recovery could not
    /// read through.
    pub(super) fn segments_with_losses(&self) -> Result<BTreeSet<u32>> {
        let error = lmdb("reading the lost blocks");
        let txn = self.tables.read()?;
        let unread = self.lengths(DAMAGED)?.into_iter().filter(|(_, shape)| *shape == UNREAD);
        let mut segments = BTreeSet::from_iter(unread.map(|(number, _)| number));
        for row in self.tables.meta.range(&txn, &KEYS).map_err(&error)? {
            let at = LossRecord::decode(row.map_err(&error)?.1)?.unread;
            segments.extend(at.map(|at| BlockLocation::from_bytes(&at)).transpose()?.map(|at| at.segment));
        }
        Ok(segments)
    }
}

impl BlockStore {
    pub(crate) fn losses(&self) -> &LossTracker {
        &self.shared.losses
    }

    /// The first `limit` lost blocks.
    pub(crate) fn lost(&self, limit: usize) -> Result<Vec<Hash>> {
        let error = lmdb("reading the lost blocks");
        let txn = self.shared.tables.read()?;
        let rows = self.shared.tables.meta.range(&txn, &KEYS).map_err(&error)?;
        rows.take(limit)
            .map(|row| {
                let (key, _) = row.map_err(&error)?;
                Hash::from_bytes(&key[PREFIX.len()..])
                    .map_err(|_| Error::corrupt("a damaged key in the list of lost blocks"))
            })
            .collect()
    }

    pub(crate) fn is_lost(&self, cid: &Cid) -> Result<bool> {
        Ok(self.shared.loss_of(cid.hash())?.is_some())
    }

    /// Whether this lost block may link to other blocks.
    pub(crate) fn may_hide_blocks(&self, cid: &Cid) -> Result<bool> {
        let is_leaf =
            cid.codec() == hash::DAG_PB && self.shared.loss_of(cid.hash())?.is_some_and(|loss| loss.leaf);
        Ok(may_link(cid) && !is_leaf)
    }

    /// A block that the disk refused to read earlier, if it can be read now.
    pub(crate) fn read_again(&self, hash: &Hash) -> Option<Bytes> {
        let at = BlockLocation::from_bytes(&self.shared.loss_of(hash).ok()??.unread?).ok()?;
        // Bypass the cache of open segments: the file may have been replaced.
        let data = Segment::open(&self.shared.folder, at.segment).ok()??.read(hash, at).ok()?;
        hash::matches(hash, &data).ok()?.then_some(data)
    }

    /// Lists the given blocks as lost, unless they are stored or already listed.
    pub(crate) async fn record_missing(&self, cids: &[Cid]) -> Result<()> {
        let hashes = cids.iter().map(|cid| *cid.hash()).collect();
        self.ask(|reply| WriterOp::Missing { hashes, reply }).await
    }

    /// Empties the list because no pin needs its blocks, unless one was lost since `generation`.
    pub(crate) async fn dismiss_lost(&self, generation: u64) -> Result<()> {
        self.ask(|reply| WriterOp::Dismiss { generation, reply }).await
    }
}
