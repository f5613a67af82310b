//! A checksum over the whole index. LMDB has none, and a changed key would make a stored block look like garbage.
//!
//! It is a sum over the rows, so a transaction updates it for the rows that it changes. It is kept behind the mark, in the
//! same row: releases before 0.14 overwrite that row without it, which leaves an index unchecked, not damaged.

use super::env::{Table, Tables};
use super::recover::VERSION;
use super::writer::MARK;
use crate::embedded::pins::mode_of;
use heed::RwTxn;
use pinfold_base::error::{Error, Kind, Result};

/// Bytes of the mark itself.
const MARK_LEN: usize = 12;

/// The tables that the sum covers. Each pin has a checksum of its own.
#[derive(Clone, Copy)]
pub(super) enum DigestedTable {
    Blocks,
    Segments,
    Meta,
}

impl DigestedTable {
    pub(super) const ALL: [(&str, DigestedTable); 3] = [
        ("blocks", DigestedTable::Blocks),
        ("segments", DigestedTable::Segments),
        ("meta", DigestedTable::Meta),
    ];

    pub(super) fn of(self, tables: &Tables) -> &Table {
        match self {
            DigestedTable::Blocks => &tables.blocks,
            DigestedTable::Segments => &tables.segments,
            DigestedTable::Meta => &tables.meta,
        }
    }

    fn checksum(self, key: &[u8], value: &[u8]) -> u64 {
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
pub(super) struct SummedTxn<'a, 'env> {
    pub(super) tables: &'a Tables,
    pub(super) txn: &'a mut RwTxn<'env>,
    pub(super) sum: u64,
}

impl SummedTxn<'_, '_> {
    /// Writes a row, or with `None` deletes it; whether there was one.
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

    /// Writes the mark; the new sum.
    pub(super) fn finish(self, (segment, end): (u32, u64)) -> heed::Result<u64> {
        let mark = [&segment.to_le_bytes()[..], &end.to_le_bytes()].concat();
        let total = self.sum.wrapping_add(DigestedTable::Meta.checksum(MARK, &mark));
        self.tables.meta.put(self.txn, MARK, &[&mark[..], &total.to_le_bytes()].concat())?;
        Ok(self.sum)
    }
}

/// Takes all rows of an index, in any order.
#[derive(Default)]
pub(super) struct IndexCheck {
    pub(super) sum: u64,
    stated: Option<u64>,
    fault: Option<Error>,
}

impl IndexCheck {
    pub(super) fn row(&mut self, table: &str, key: &[u8], value: &[u8]) {
        let fault = match DigestedTable::ALL.into_iter().find(|(name, _)| *name == table) {
            Some((_, DigestedTable::Meta)) if key == MARK => {
                self.stated = stated_in(value);
                (self.stated.is_none() && value.len() != MARK_LEN).then(|| "its mark is damaged".to_owned())
            }
            Some((_, DigestedTable::Meta)) if key == VERSION => None,
            Some((_, covered)) => {
                self.sum = self.sum.wrapping_add(covered.checksum(key, value));
                None
            }
            None if table == "pins" => mode_of(key, value).err().map(|_| "a pin is damaged".to_owned()),
            None => Some(format!("it has a table named {table:?}")),
        };
        self.fault = self.fault.take().or(fault.map(|fault| Error::new(Kind::Corrupt, fault)));
    }

    /// # Errors
    /// [`Kind::Corrupt`], with a clause that says what is wrong.
    pub(super) fn verdict(&self) -> Result<()> {
        match (&self.fault, self.stated) {
            (Some(fault), _) => Err(fault.clone()),
            (None, Some(stated)) if stated != self.sum => {
                Err(Error::corrupt("its checksum does not match its rows"))
            }
            (None, _) => Ok(()),
        }
    }
}
