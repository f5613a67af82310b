//! Which blocks are dag-pb leaves, so that a walk need not read them.
//!
//! That is judged by a block's own verified bytes, and holds only under dag-pb: the same bytes can have links
//! as dag-json. A migrated entry lacks the flag, so it gets a bit in `data.mdb` once its block has been read.

use super::env::{lmdb, PLENTY};
use super::index::rows::{bit_of, bitmap_key};
use super::{legacy, BlockStore, Entry, Shared};
use crate::unixfs::hash::DAG_PB;
use crate::unixfs::{is_bare_data, may_link};
use cid::Cid;
use pinfold_base::error::Result;
use roaring::RoaringTreemap;

impl Shared {
    pub(super) fn is_leaf(&self, entry: &Entry) -> Result<bool> {
        if entry.record.is_leaf || self.new_leaves.lock().contains(entry.id) {
            return Ok(true);
        }
        let (txn, (byte, mask)) = (self.tables.read()?, bit_of(entry.id));
        let row =
            self.tables.leaves.get(&txn, &bitmap_key(entry.id)).map_err(lmdb("reading the block index"))?;
        Ok(row.and_then(|bitmap| bitmap.get(byte)).is_some_and(|bits| bits & mask != 0))
    }

    /// The new leaf bits to commit. They can take megabytes, so on a nearly full disk they are held back to
    /// leave the reserved space for deletions.
    pub(super) fn leaves_to_commit(&self) -> RoaringTreemap {
        let leaves = self.new_leaves.lock().clone();
        if leaves.is_empty() || self.folder.free().is_some_and(|free| free < PLENTY) {
            return RoaringTreemap::new();
        }
        leaves
    }

    /// Records whether a block is a leaf, given its verified bytes. This is saved with the next commit, so
    /// reading causes no writes.
    pub(super) fn note_content(&self, entry: &Entry, data: &[u8]) {
        if !entry.record.is_leaf && entry.id < legacy::FIRST_ID && is_bare_data(data, data.len()) {
            self.new_leaves.lock().insert(entry.id);
        }
    }
}

impl BlockStore {
    /// Whether a block is here, and the index or its first bytes show a dag-pb node without links. Those
    /// bytes are not verified.
    pub fn is_dag_pb_leaf(&self, cid: &Cid) -> bool {
        let is_leaf = |entry: Entry| {
            self.shared.is_leaf(&entry) == Ok(true) || self.shared.looks_like_leaf(&entry.record)
        };
        cid.codec() == DAG_PB && self.find(cid).is_ok_and(|entry| entry.is_some_and(is_leaf))
    }

    /// Whether the block has to be read to know its links under this CID's codec.
    pub(crate) fn may_have_links(&self, cid: &Cid, entry: &Entry) -> Result<bool> {
        Ok(may_link(cid) && !(cid.codec() == DAG_PB && self.shared.is_leaf(entry)?))
    }
}
