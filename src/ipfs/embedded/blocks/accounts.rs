//! The account of each block file: how much of it is in use, and where its entries are in the index.

use super::env::lmdb;
use super::index::BlockId;
use super::readers::Reader;
use super::{legacy, Entry, Shared};
use pinfold_base::error::{Error, Result};
use std::ops::Range;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentUsage {
    /// Bytes of live records.
    pub(super) bytes: u64,
    pub(super) blocks: u64,
    /// Bytes of dead records that were freed by punching holes.
    pub(super) hollow: u64,
    /// Total bytes of dead records when holes were last punched. Partial pages cannot be freed, and this
    /// keeps them from being retried.
    pub(super) dead_when_hollowed: u64,
    first_id: BlockId,
    end_id: BlockId,
}

impl SegmentUsage {
    /// A range that includes the ids of all its entries, except for legacy ones.
    pub(super) fn ids(&self) -> Range<BlockId> {
        self.first_id..self.end_id
    }

    /// Extends [`Self::ids`] to include a new entry.
    pub(super) fn cover(&mut self, id: BlockId) {
        if self.ids().is_empty() {
            self.first_id = id;
        }
        self.end_id = id + 1;
    }

    pub(super) fn credit(&mut self, entry: &Entry) {
        self.bytes += entry.record.size();
        self.blocks += 1;
        if entry.id < legacy::FIRST_ID {
            self.cover(entry.id);
        }
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        let words =
            [self.bytes, self.blocks, self.hollow, self.dead_when_hollowed, self.first_id, self.end_id];
        words.map(u64::to_le_bytes).concat()
    }

    /// Format 1 has only the first two or three numbers.
    pub(super) fn from_bytes(row: &[u8]) -> Result<Self> {
        let (words @ [_, _, ..], []) = row.as_chunks() else {
            return Err(Error::corrupt("a damaged segment account"));
        };
        let [bytes, blocks, hollow, dead_when_hollowed, first_id, end_id] =
            std::array::from_fn(|n| words.get(n).copied().map_or(0, u64::from_le_bytes));
        Ok(SegmentUsage { bytes, blocks, hollow, dead_when_hollowed, first_id, end_id })
    }
}

pub(super) fn segment_of(key: &[u8]) -> Result<u32> {
    let bytes = key.try_into().map_err(|_| Error::corrupt("a damaged segment key"))?;
    Ok(u32::from_be_bytes(bytes))
}

impl Shared {
    /// All committed accounts, by the numbers of their files.
    pub(super) fn accounts(&self) -> Result<Vec<(u32, SegmentUsage)>> {
        let (error, txn) = (lmdb("reading the segments"), self.tables.read()?);
        let rows = self.tables.segments.iter(&txn).map_err(&error)?;
        rows.map(|row| {
            let (key, value) = row.map_err(&error)?;
            Ok((segment_of(key)?, SegmentUsage::from_bytes(value)?))
        })
        .collect()
    }

    /// An unknown file has an empty account.
    pub(super) fn account_in(&self, txn: &Reader<'_>, number: u32) -> Result<SegmentUsage> {
        let row =
            self.tables.segments.get(txn, &number.to_be_bytes()).map_err(lmdb("reading the segments"))?;
        Ok(row.map(SegmentUsage::from_bytes).transpose()?.unwrap_or_default())
    }

    pub(super) fn has_account(&self, number: u32) -> Result<bool> {
        let txn = self.tables.read()?;
        Ok(self
            .tables
            .segments
            .get(&txn, &number.to_be_bytes())
            .map_err(lmdb("reading the segments"))?
            .is_some())
    }
}
