//! Tables: entries in the order in which their blocks were written.
//!
//! ```text
//! table  page | page | …
//! page   (key (4) | slot (2)) for each entry, sorted | the entries, padded to one width | checksum
//! ```

use super::entry::{self, BlockId, Entry};
use super::file::{IndexFolder, Key, CHECKSUM};
use super::recent::RecentEntries;
use pinfold_base::error::Result;
use std::ops::Range;

/// Entries on a page: 27 KiB that describe 128 MiB of ordinary blocks.
pub const PAGE_ENTRIES: u64 = 512;
pub const EXTENSION: &str = ".table";
const KEY_AND_SLOT: usize = 6;

/// Pages are numbered across all tables: a page has the ids from its number times [`PAGE_ENTRIES`] on.
pub type PageNumber = u32;

pub fn first_id(page: PageNumber) -> BlockId {
    u64::from(page) * PAGE_ENTRIES
}

pub fn page_of(id: BlockId) -> PageNumber {
    (id / PAGE_ENTRIES) as PageNumber
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Table {
    pub first_page: PageNumber,
    pub count: u32,
    /// Bytes of its longest entry.
    pub width: u8,
}

impl Table {
    pub fn write(folder: &IndexFolder, entries: &RecentEntries) -> Result<Table> {
        let width = entries.ids().map(|id| entries.encoded(id).len()).max().unwrap_or(0);
        let table = Table {
            first_page: page_of(entries.ids().start),
            count: entries.len() as u32,
            width: width as u8,
        };
        let file = folder.create(table.name(), table.count.into())?;
        let mut out = file.writer(0);
        for page in table.pages() {
            let mut keys = Vec::from_iter(table.ids_on(page).map(|id| entries.key(id)).zip(0u16..));
            keys.sort_unstable();
            let mut bytes = Vec::new();
            for (key, slot) in keys {
                bytes.extend_from_slice(&key.to_be_bytes());
                bytes.extend_from_slice(&slot.to_be_bytes());
            }
            for id in table.ids_on(page) {
                let end = bytes.len() + width;
                bytes.extend_from_slice(entries.encoded(id));
                bytes.resize(end, 0);
            }
            out.push(&bytes)?;
        }
        out.flush()?;
        file.sync().map(|()| table)
    }

    pub fn name(&self) -> String {
        format!("{:08}{EXTENSION}", self.first_page)
    }

    pub fn ids(&self) -> Range<BlockId> {
        first_id(self.first_page)..first_id(self.first_page) + u64::from(self.count)
    }

    pub fn pages(&self) -> Range<PageNumber> {
        self.first_page..self.first_page + self.count.div_ceil(PAGE_ENTRIES as u32)
    }

    pub fn ids_on(&self, page: PageNumber) -> Range<BlockId> {
        first_id(page)..first_id(page + 1).min(self.ids().end)
    }

    /// Size in bytes of this many entries, counted from the start of a page.
    fn size_of(&self, entries: u64) -> u64 {
        entries * (KEY_AND_SLOT as u64 + u64::from(self.width))
            + entries.div_ceil(PAGE_ENTRIES) * CHECKSUM as u64
    }

    pub fn size(&self) -> u64 {
        self.size_of(self.count.into())
    }

    pub fn read_page(&self, folder: &IndexFolder, number: PageNumber) -> Result<Page> {
        let ids = self.ids_on(number);
        let (offset, count) = (self.size_of(ids.start - self.ids().start), ids.end - ids.start);
        let file = folder.open(self.name(), self.count.into())?;
        let bytes = file.read_piece(offset, self.size_of(count) as usize)?;
        Ok(Page { number, count: count as usize, width: self.width.into(), bytes })
    }

    pub fn verify(&self, folder: &IndexFolder) -> Result<()> {
        let file = folder.open(self.name(), self.count.into())?;
        let mut pages = file.scan(0..self.size(), self.size_of(PAGE_ENTRIES) as usize);
        pages.try_for_each(|pages| pages.map(drop))
    }
}

pub struct Page {
    pub number: PageNumber,
    count: usize,
    width: usize,
    bytes: Vec<u8>,
}

fn key_and_slot(&[a, b, c, d, high, low]: &[u8; KEY_AND_SLOT]) -> (Key, usize) {
    (Key::from_be_bytes([a, b, c, d]), u16::from_be_bytes([high, low]).into())
}

impl Page {
    fn directory(&self) -> &[[u8; KEY_AND_SLOT]] {
        self.bytes[..self.count * KEY_AND_SLOT].as_chunks().0
    }

    fn entry(&self, slot: usize) -> Option<Entry> {
        let record = entry::decode(self.bytes.get(self.count * KEY_AND_SLOT + slot * self.width..)?)?;
        Some(Entry { id: first_id(self.number) + slot as u64, record })
    }

    pub fn keys(&self) -> impl Iterator<Item = Key> + '_ {
        self.directory().iter().map(|row| key_and_slot(row).0)
    }

    pub fn entries(&self) -> impl Iterator<Item = Entry> + '_ {
        (0..self.count).filter_map(|slot| self.entry(slot))
    }

    pub fn with_key(&self, key: Key) -> impl Iterator<Item = Entry> + '_ {
        let directory = self.directory();
        let rows = directory[directory.partition_point(|row| key_and_slot(row).0 < key)..].iter();
        rows.map(key_and_slot).take_while(move |row| row.0 == key).filter_map(|(_, slot)| self.entry(slot))
    }
}
