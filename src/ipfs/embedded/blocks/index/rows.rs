//! The part of the index that is kept in `data.mdb`, where it is committed together with the pins and the
//! accounts.
//!
//! | table | key | value |
//! |---|---|---|
//! | `meta` | `index` | the [`Header`] |
//! | `files` | `t` and a table's first page; `m` and a map's last table | the count of entries; a table's width |
//! | `recent` | id | an entry that is in no table yet |
//! | `removed`, `leaves` | id ÷ 512 | a bit for each of these ids |

use super::entry::{self, BlockId};
use super::file::Salt;
use super::table::{PageNumber, Table, PAGE_ENTRIES};
use crate::embedded::blocks::digest::DigestedTable;
use crate::embedded::blocks::env::{lmdb, Tables};
use crate::embedded::blocks::segment::{BlockLocation, Record};
use pinfold_base::error::{Error, Result};
use roaring::RoaringTreemap;

pub const HEADER: &[u8] = b"index";
const TABLE: u8 = b't';
const MAP: u8 = b'm';

/// A row to write, or to delete.
pub type RowWrite = (DigestedTable, Vec<u8>, Option<Vec<u8>>);

#[derive(Clone, Copy)]
pub struct Header {
    pub salt: Salt,
    /// The page at which the recent entries begin.
    pub next_page: PageNumber,
    /// During a migration, only legacy rows at or after this location are still valid.
    pub legacy_from: Option<BlockLocation>,
}

impl Header {
    pub fn row(&self) -> RowWrite {
        let mut value = [&self.salt[..], &self.next_page.to_be_bytes()].concat();
        value.extend(self.legacy_from.into_iter().flat_map(BlockLocation::to_bytes));
        (DigestedTable::Meta, HEADER.to_vec(), Some(value))
    }

    fn decode(value: &[u8]) -> Option<Header> {
        let (salt, rest) = value.split_first_chunk()?;
        let (page, rest) = rest.split_first_chunk()?;
        let legacy_from = if rest.is_empty() { None } else { Some(BlockLocation::from_bytes(rest).ok()?) };
        Some(Header { salt: *salt, next_page: PageNumber::from_be_bytes(*page), legacy_from })
    }

    /// Whether this row says that the legacy index no longer counts.
    pub fn is_migrated(value: &[u8]) -> bool {
        Header::decode(value).is_some_and(|header| header.legacy_from.is_none())
    }
}

fn file_key(kind: u8, page: PageNumber) -> Vec<u8> {
    [&[kind][..], &page.to_be_bytes()].concat()
}

pub fn table_row(table: &Table, exists: bool) -> RowWrite {
    let value = exists.then(|| [&table.count.to_be_bytes()[..], &[table.width]].concat());
    (DigestedTable::Files, file_key(TABLE, table.first_page), value)
}

pub fn map_row(last_table: PageNumber, count: Option<u64>) -> RowWrite {
    (DigestedTable::Files, file_key(MAP, last_table), count.map(|count| count.to_be_bytes().to_vec()))
}

pub fn recent_row(id: BlockId, entry: Option<&[u8]>) -> RowWrite {
    (DigestedTable::Recent, id.to_be_bytes().to_vec(), entry.map(<[u8]>::to_vec))
}

pub type Bitmap = [u8; PAGE_ENTRIES as usize / 8];

pub fn bitmap_key(id: BlockId) -> [u8; 8] {
    (id / PAGE_ENTRIES).to_be_bytes()
}

/// The position and the mask of an id's bit.
pub fn bit_of(id: BlockId) -> (usize, u8) {
    ((id % PAGE_ENTRIES / 8) as usize, 1 << (id % 8))
}

/// Collects these rows when an index is opened.
#[derive(Default)]
pub struct IndexRows {
    pub header: Option<Header>,
    pub has_legacy_rows: bool,
    pub tables: Vec<Table>,
    pub maps: Vec<(PageNumber, u64)>,
    pub recent: Vec<(BlockId, Record)>,
    pub removed: RoaringTreemap,
}

impl IndexRows {
    pub(crate) fn read(tables: &Tables) -> Result<IndexRows> {
        let (error, txn) = (lmdb("reading the block index"), tables.read()?);
        let has_legacy_rows = !tables.legacy.is_empty(&txn).map_err(&error)?;
        let mut rows = IndexRows { has_legacy_rows, ..IndexRows::default() };
        if let Some(header) = tables.meta.get(&txn, HEADER).map_err(&error)? {
            rows.add(DigestedTable::Meta, HEADER, header)?;
        }
        for table in [DigestedTable::Files, DigestedTable::Recent, DigestedTable::Removed] {
            for row in table.of(tables).iter(&txn).map_err(&error)? {
                let (key, value) = row.map_err(&error)?;
                rows.add(table, key, value)?;
            }
        }
        Ok(rows)
    }

    /// Accepts any row of `data.mdb`. The rows of each table must come in key order.
    pub fn add(&mut self, table: DigestedTable, key: &[u8], value: &[u8]) -> Result<()> {
        self.decode(table, key, value).ok_or_else(|| Error::corrupt("a damaged record in the block index"))
    }

    fn decode(&mut self, table: DigestedTable, key: &[u8], value: &[u8]) -> Option<()> {
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
        let word = |bytes: &[u8]| bytes.try_into().ok().map(u32::from_be_bytes);
        match (table, key) {
            (DigestedTable::Meta, HEADER) => self.header = Some(Header::decode(value)?),
            (DigestedTable::Legacy, _) => self.has_legacy_rows = true,
            (DigestedTable::Files, [TABLE, page @ ..]) => {
                let (width, count) = value.split_last()?;
                self.tables.push(Table { first_page: word(page)?, count: word(count)?, width: *width });
            }
            (DigestedTable::Files, [MAP, page @ ..]) => self.maps.push((word(page)?, number(value)?)),
            (DigestedTable::Files, _) => return None,
            (DigestedTable::Recent, _) => self.recent.push((number(key)?, entry::decode(value)?)),
            (DigestedTable::Removed, _) => {
                let (first, bitmap) =
                    (number(key)?.checked_mul(PAGE_ENTRIES)?, Bitmap::try_from(value).ok()?);
                let slots = (0..PAGE_ENTRIES).filter(|slot| bitmap[bit_of(*slot).0] & bit_of(*slot).1 != 0);
                self.removed.extend(slots.map(|slot| first + slot));
            }
            _ => {}
        }
        Some(())
    }
}
