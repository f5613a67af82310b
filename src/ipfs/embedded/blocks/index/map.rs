//! Maps: for each entry of some consecutive tables, a hint from its key to its page.
//!
//! ```text
//! map    filter | group | group | … | the last key of each group (4)
//! group  (key (4) | page (4)) for up to 1,024 hints, sorted | checksum
//! ```
//!
//! A hint only says where to look, so removing a block changes no map.

use super::file::{IndexFile, IndexFolder, Key, CHECKSUM};
use super::filter::Filter;
use super::table::PageNumber;
use pinfold_base::error::{Error, Result};
use std::ops::Range;

pub const EXTENSION: &str = ".map";
const HINT: usize = 8;
const GROUP_HINTS: usize = 1_024;
const GROUP: usize = GROUP_HINTS * HINT + CHECKSUM;

pub type Hint = (Key, PageNumber);
/// Hints in ascending order.
pub type Hints<'a> = Box<dyn Iterator<Item = Result<Hint>> + 'a>;

fn decode(bytes: &[u8; HINT]) -> Hint {
    let both = u64::from_be_bytes(*bytes);
    ((both >> 32) as Key, both as PageNumber)
}

pub fn name_of(last_table: PageNumber) -> String {
    format!("{last_table:08}{EXTENSION}")
}

pub struct Map {
    /// The first page of the newest table that it covers.
    pub last_table: PageNumber,
    pub count: u64,
    file: IndexFile,
    filter: Filter,
    /// Kept in memory, so that a lookup takes one read.
    last_keys: Vec<Key>,
}

impl Map {
    fn new(file: IndexFile, last_table: PageNumber, count: u64) -> Map {
        Map { last_table, count, file, filter: Filter::for_keys(count), last_keys: Vec::new() }
    }

    pub fn write(folder: &IndexFolder, last_table: PageNumber, count: u64, hints: Hints<'_>) -> Result<Map> {
        let mut map = Map::new(folder.create(name_of(last_table), count)?, last_table, count);
        let (mut filter, mut out) = (map.filter.writer(&map.file), map.file.writer(map.filter.size()));
        let (mut group, mut written) = (Vec::with_capacity(GROUP), 0);
        for hint in hints {
            let (key, page) = hint?;
            filter.add(key)?;
            group.extend_from_slice(&(u64::from(key) << 32 | u64::from(page)).to_be_bytes());
            written += 1;
            if group.len() == GROUP_HINTS * HINT || written == count {
                out.push(&group)?;
                group.clear();
                map.last_keys.push(key);
            }
        }
        if written != count {
            return Err(Error::internal(format!("the block index has {written} hints for {count} entries")));
        }
        filter.finish()?;
        out.push(&Vec::from_iter(map.last_keys.iter().flat_map(|key| key.to_be_bytes())))?;
        out.flush()?;
        map.file.sync().map(|()| map)
    }

    pub fn open(folder: &IndexFolder, last_table: PageNumber, count: u64) -> Result<Map> {
        let mut map = Map::new(folder.open(name_of(last_table), count)?, last_table, count);
        let start = map.groups().end;
        if folder.dir.size_of(&map.name())? != Some(map.size()) {
            return Err(Error::corrupt(format!("the index file {} has the wrong length", map.name())));
        }
        let keys = map.file.read_piece(start, (map.size() - start) as usize)?;
        map.last_keys = keys.as_chunks().0.iter().copied().map(Key::from_be_bytes).collect();
        Ok(map)
    }

    pub fn name(&self) -> String {
        name_of(self.last_table)
    }

    fn group_count(&self) -> u64 {
        self.count.div_ceil(GROUP_HINTS as u64)
    }

    /// Where the groups lie in the file.
    fn groups(&self) -> Range<u64> {
        let start = self.filter.size();
        start..start + self.count * HINT as u64 + self.group_count() * CHECKSUM as u64
    }

    pub fn size(&self) -> u64 {
        self.groups().end + self.group_count() * size_of::<Key>() as u64 + CHECKSUM as u64
    }

    /// The pages that have an entry with this key.
    pub fn pages_of(&self, key: Key) -> Result<Vec<PageNumber>> {
        if self.filter.excludes(&self.file, key)? {
            return Ok(Vec::new());
        }
        let pages = self.cursor().pages_of(key)?;
        if pages.is_empty() {
            self.filter.note_miss(&self.file);
        }
        Ok(pages)
    }

    pub fn cursor(&self) -> MapCursor<'_> {
        MapCursor { map: self, number: None, group: Vec::new() }
    }

    pub fn hints(&self) -> Hints<'_> {
        Box::new(self.file.scan(self.groups(), GROUP).flat_map(|groups| {
            let (bytes, error) = groups.map_or_else(|error| (Vec::new(), Some(error)), |bytes| (bytes, None));
            (0..bytes.len() / HINT).map(move |n| Ok(decode(&bytes.as_chunks().0[n]))).chain(error.map(Err))
        }))
    }

    pub fn verify(&self) -> Result<()> {
        self.filter.verify(&self.file)?;
        self.file.scan(self.groups(), GROUP).try_for_each(|groups| groups.map(drop))
    }
}

/// Keeps the group that it read last, so that ascending keys read the map once, in order.
pub struct MapCursor<'a> {
    map: &'a Map,
    number: Option<usize>,
    group: Vec<u8>,
}

impl MapCursor<'_> {
    pub fn pages_of(&mut self, key: Key) -> Result<Vec<PageNumber>> {
        let (map, mut pages) = (self.map, Vec::new());
        for number in map.last_keys.partition_point(|last| *last < key)..map.last_keys.len() {
            if self.number != Some(number) {
                let start = map.groups().start + number as u64 * GROUP as u64;
                self.group =
                    map.file.read_piece(start, (map.groups().end - start).min(GROUP as u64) as usize)?;
                self.number = Some(number);
            }
            let hints = self.group.as_chunks().0;
            let from_key = hints[hints.partition_point(|hint| decode(hint).0 < key)..].iter().map(decode);
            pages.extend(from_key.take_while(|hint| hint.0 == key).map(|(_, page)| page));
            if map.last_keys[number] > key {
                break;
            }
        }
        Ok(pages)
    }
}

pub fn merge<'a>(left: Hints<'a>, right: Hints<'a>) -> Hints<'a> {
    let (mut left, mut right) = (left.peekable(), right.peekable());
    Box::new(std::iter::from_fn(move || match (left.peek(), right.peek()) {
        (Some(Ok(a)), Some(Ok(b))) if b < a => right.next(),
        (None, _) | (_, Some(Err(_))) => right.next(),
        _ => left.next(),
    }))
}
