//! The index of format 1: a row of `data.mdb` for each block, keyed by its multihash. It is read until it has
//! been [migrated](super::migrate), and never changed: removals are recorded in the new index.

use super::digest::DigestedTable;
use super::env::{lmdb, Tables};
use super::index::{BlockId, Entry};
use super::segment::{BlockLocation, Record};
use super::Hash;
use crate::unixfs::node::MAX_BLOCK;
use pinfold_base::error::{Error, Result};
use std::ops::Bound;

/// The lowest id of a legacy entry. All other entries have lower ids.
pub(super) const FIRST_ID: BlockId = 1 << 42;
/// Rows that are read in one transaction.
const BATCH: usize = 2_048;

/// Derives an id from a record's position, so that a collection can mark it with about a bit.
///
/// Records of at least 2ⁿ bytes differ in their position divided by 2ⁿ. The highest bit that is set tells the
/// sizes apart.
pub(super) fn entry_of(record: Record) -> Entry {
    // Offsets in a block file of the usual size have 28 bits. The others go to the top, to keep the ids
    // dense.
    const USUAL: u32 = 28;
    let (segment, offset) = (u64::from(record.at.segment), u64::from(record.at.offset));
    let position = (offset >> USUAL << (32 + USUAL)) | (segment << USUAL) | (offset % (1 << USUAL));
    let magnitude = record.size().ilog2();
    Entry { id: (1 << (64 - magnitude)) | (position >> magnitude), record }
}

pub(super) fn decode(key: &[u8], value: &[u8]) -> Result<Entry> {
    let hash = Hash::from_bytes(key).map_err(|_| Error::corrupt("a damaged key in the block index"))?;
    let at = BlockLocation::from_bytes(value)?;
    if value != at.to_bytes() || at.len as usize > MAX_BLOCK {
        return Err(Error::corrupt("a damaged record in the block index"));
    }
    Ok(entry_of(Record { hash, at, is_leaf: false }))
}

/// The row of a block, which may no longer be current.
pub(super) fn find(tables: &Tables, hash: &Hash) -> Result<Option<Entry>> {
    let (txn, key) = (tables.read()?, hash.to_bytes());
    let row = tables.legacy.get(&txn, &key).map_err(lmdb("reading the block index"))?;
    row.map(|value| decode(&key, value)).transpose()
}

/// Reads all rows, in the order of their hashes.
#[derive(Default)]
pub(super) struct LegacyScan {
    after: Option<Vec<u8>>,
    /// What the rows so far contribute to the [checksum](super::digest).
    pub(super) sum: u64,
}

impl LegacyScan {
    pub(super) fn next_batch(&mut self, tables: &Tables) -> Result<Option<Vec<Entry>>> {
        let (error, txn) = (lmdb("reading the block index"), tables.read()?);
        let range = (self.after.as_deref().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let (mut entries, mut last) = (Vec::new(), None);
        for row in tables.legacy.range(&txn, &range).map_err(&error)?.take(BATCH) {
            let (key, value) = row.map_err(&error)?;
            // A damaged key could otherwise send the scan in circles.
            if last.or(self.after.as_deref()) >= Some(key) {
                return Err(Error::corrupt("a damaged key in the block index"));
            }
            self.sum = self.sum.wrapping_add(DigestedTable::Legacy.checksum(key, value));
            entries.push(decode(key, value)?);
            last = Some(key);
        }
        let Some(last) = last else { return Ok(None) };
        self.after = Some(last.to_vec());
        Ok(Some(entries))
    }
}
