//! A checksum over all of `data.mdb`. LMDB has none, and a changed key would make a stored block look like
//! garbage.
//!
//! It is a sum over the rows, so a transaction can update it incrementally. It is stored after the mark, in
//! the same row. Releases before 0.14 overwrite that row without the sum, so their index counts as unchecked
//! rather than damaged.

use super::env::{Table, Tables, PINS};
use super::index::rows::{bit_of, bitmap_key, Bitmap, Header, HEADER};
use super::index::BlockId;
use super::legacy;
use super::recover::VERSION;
use super::writer::MARK;
use crate::embedded::pins::mode_of;
use heed::RwTxn;
use pinfold_base::error::{Error, Kind, Result};
use std::ops::Bound;

/// Bytes of the mark itself.
const MARK_LEN: usize = 12;

/// The tables that the sum covers. Each pin has a checksum of its own. Their order is part of the format.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DigestedTable {
    /// Counts only until it has been migrated.
    Legacy,
    Segments,
    Meta,
    Files,
    Recent,
    Removed,
    Leaves,
}

impl DigestedTable {
    pub(super) const ALL: [DigestedTable; 7] =
        [Self::Legacy, Self::Segments, Self::Meta, Self::Files, Self::Recent, Self::Removed, Self::Leaves];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Legacy => "blocks",
            Self::Segments => "segments",
            Self::Meta => "meta",
            Self::Files => "files",
            Self::Recent => "recent",
            Self::Removed => "removed",
            Self::Leaves => "leaves",
        }
    }

    pub(super) fn named(name: &str) -> Option<DigestedTable> {
        Self::ALL.into_iter().find(|table| table.name() == name)
    }

    pub(super) fn of(self, tables: &Tables) -> Table {
        match self {
            Self::Legacy => tables.legacy,
            Self::Segments => tables.segments,
            Self::Meta => tables.meta,
            Self::Files => tables.files,
            Self::Recent => tables.recent,
            Self::Removed => tables.removed,
            Self::Leaves => tables.leaves,
        }
    }

    pub(super) fn checksum(self, key: &[u8], value: &[u8]) -> u64 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&[self as u8, key.len() as u8]);
        hasher.update(key);
        hasher.update(value);
        hasher.finalize().into()
    }
}

/// The sum of the other rows, as the mark's row states it.
pub(super) fn stated_in(row: &[u8]) -> Option<u64> {
    let (mark, total) = row.split_at_checked(MARK_LEN)?;
    Some(u64::from_le_bytes(total.try_into().ok()?).wrapping_sub(DigestedTable::Meta.checksum(MARK, mark)))
}

/// A write transaction that keeps the sum up to date.
pub struct SummedTxn<'a, 'env> {
    pub(super) tables: &'a Tables,
    pub(super) txn: &'a mut RwTxn<'env>,
    pub(super) sum: u64,
}

impl SummedTxn<'_, '_> {
    /// Writes a row, or deletes it if `value` is `None`. Returns whether the row existed.
    pub(super) fn set(
        &mut self,
        covered: DigestedTable,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> heed::Result<bool> {
        let table = covered.of(self.tables);
        let old = table.get(self.txn, key)?.map(|old| covered.checksum(key, old));
        self.sum = self.sum.wrapping_sub(old.unwrap_or(0));
        match value {
            Some(value) => {
                self.sum = self.sum.wrapping_add(covered.checksum(key, value));
                table.put(self.txn, key, value)?;
            }
            None => drop(table.delete(self.txn, key)?),
        }
        Ok(old.is_some())
    }

    /// Sets the bits of these ids, which must ascend, in a table of bitmaps.
    pub(super) fn set_bits(
        &mut self,
        table: DigestedTable,
        ids: impl IntoIterator<Item = BlockId>,
    ) -> heed::Result<()> {
        let mut ids = ids.into_iter().peekable();
        while let Some(key) = ids.peek().copied().map(bitmap_key) {
            let old = table.of(self.tables).get(self.txn, &key)?.and_then(|row| Bitmap::try_from(row).ok());
            let mut bitmap = old.unwrap_or([0; _]);
            while let Some((byte, mask)) = ids.next_if(|id| bitmap_key(*id) == key).map(bit_of) {
                bitmap[byte] |= mask;
            }
            if old != Some(bitmap) {
                self.set(table, &key, Some(&bitmap))?;
            }
        }
        Ok(())
    }

    pub(super) fn delete_range(
        &mut self,
        table: DigestedTable,
        keys: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> heed::Result<()> {
        loop {
            let Some(row) = table.of(self.tables).range(self.txn, &keys)?.next() else { return Ok(()) };
            let key = row?.0.to_vec();
            self.set(table, &key, None)?;
        }
    }

    /// Writes the mark and returns the new sum.
    pub(super) fn finish(self, (segment, end): (u32, u64)) -> heed::Result<u64> {
        let mark = [&segment.to_le_bytes()[..], &end.to_le_bytes()].concat();
        let total = self.sum.wrapping_add(DigestedTable::Meta.checksum(MARK, &mark));
        self.tables.meta.put(self.txn, MARK, &[&mark[..], &total.to_le_bytes()].concat())?;
        Ok(self.sum)
    }
}

/// Verifies an index. It must be given every row, in any order.
#[derive(Default)]
pub(super) struct IndexCheck {
    others_sum: u64,
    pub(super) legacy_sum: u64,
    is_migrated: bool,
    stated: Option<u64>,
    fault: Option<Error>,
}

impl IndexCheck {
    pub(super) fn row(&mut self, table: &str, key: &[u8], value: &[u8]) {
        let fault = match DigestedTable::named(table) {
            Some(DigestedTable::Meta) if key == MARK => {
                self.stated = stated_in(value);
                (self.stated.is_none() && value.len() != MARK_LEN).then(|| "its mark is damaged".to_owned())
            }
            Some(DigestedTable::Meta) if key == VERSION => None,
            Some(DigestedTable::Legacy) => {
                self.legacy_sum = self.legacy_sum.wrapping_add(DigestedTable::Legacy.checksum(key, value));
                legacy::decode(key, value).err().map(|_| "an entry is damaged".to_owned())
            }
            Some(covered) => {
                self.is_migrated |=
                    covered == DigestedTable::Meta && key == HEADER && Header::is_migrated(value);
                self.others_sum = self.others_sum.wrapping_add(covered.checksum(key, value));
                None
            }
            None if table == PINS => mode_of(key, value).err().map(|_| "a pin is damaged".to_owned()),
            None => Some(format!("it has a table named {table:?}")),
        };
        self.fault = self.fault.take().or(fault.map(|fault| Error::new(Kind::Corrupt, fault)));
    }

    pub(super) fn sum(&self) -> u64 {
        self.others_sum.wrapping_add(if self.is_migrated { 0 } else { self.legacy_sum })
    }

    /// # Errors
    /// [`Kind::Corrupt`], with a clause that says what is wrong.
    pub(super) fn verdict(&self) -> Result<()> {
        match (&self.fault, self.stated) {
            (Some(fault), _) => Err(fault.clone()),
            (None, Some(stated)) if stated != self.sum() => {
                Err(Error::corrupt("its checksum does not match its rows"))
            }
            (None, _) => Ok(()),
        }
    }
}
