//! A page of the index: consecutive blocks of one archive, with their links.
//!
//! ```text
//! page    "pfindex1" │ length of the body, u32 LE │ its CRC-32, u32 LE │ body
//! body    archive's number │ its tag │ number of the page in the archive │ end │ entry…
//! end     0 if more pages follow; otherwise 1, or 2 for a damaged archive, and then the archive's size
//! entry   length │ CID │ offset of its section │ length of its block │ count of links │ link…
//! link    2 × the position of an entry in this page, or 2 × length + 1 │ CID
//! ```
//!
//! The numbers in the body are varints.

use super::name::ArchiveId;
use cid::Cid;
use pinfold_ipfs::unixfs::proto::{put_varint, read_varint};
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

pub const MAGIC: &[u8; 8] = b"pfindex1";
const HEAD: usize = MAGIC.len() + 8;
/// A page takes no further block once it has this many entries, or links.
const FULL_ENTRIES: usize = 512;
const FULL_LINKS: usize = 4_096;
/// More than a full page and the links of the largest block.
const MAX_BODY: usize = 16 << 20;

/// What the last page of an archive says about the file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ArchiveEnd {
    pub size: u64,
    /// The archive has bytes that belong to neither its header nor an intact block.
    pub is_damaged: bool,
}

pub struct Entry {
    cid: Range<u32>,
    links: Range<u32>,
    pub offset: u64,
    pub length: u32,
}

pub struct Link<'a> {
    pub cid: &'a [u8],
    /// The target's position, if it is in the same page.
    pub position: Option<usize>,
}

enum StoredLink {
    Local(u32),
    Other(Range<u32>),
}

pub struct Page {
    pub archive: ArchiveId,
    pub number: u32,
    pub end: Option<ArchiveEnd>,
    pub entries: Vec<Entry>,
    links: Vec<StoredLink>,
    pub bytes: Vec<u8>,
}

struct Fields<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Fields<'_> {
    fn number<T: TryFrom<u64>>(&mut self) -> Option<T> {
        let (number, rest) = read_varint(&self.bytes[self.at..])?;
        self.at = self.bytes.len() - rest.len();
        number.try_into().ok()
    }

    fn span(&mut self, length: u32) -> Option<Range<u32>> {
        let start = self.at;
        self.at = start.checked_add(length as usize).filter(|end| *end <= self.bytes.len())?;
        Some(start as u32..self.at as u32)
    }
}

impl Page {
    /// Fails with `InvalidData` if no intact page begins there.
    pub fn read(file: &File, offset: u64) -> io::Result<Page> {
        let mut bytes = vec![0; HEAD];
        file.read_exact_at(&mut bytes, offset)?;
        let word = |at: usize| u32::from_le_bytes(std::array::from_fn(|n| bytes[MAGIC.len() + at + n]));
        let (length, checksum) = (word(0) as usize, word(4));
        if !bytes.starts_with(MAGIC) || length > MAX_BODY {
            return Err(io::ErrorKind::InvalidData.into());
        }
        bytes.resize(HEAD + length, 0);
        file.read_exact_at(&mut bytes[HEAD..], offset + HEAD as u64)?;
        let intact = Some(bytes).filter(|bytes| crc32fast::hash(&bytes[HEAD..]) == checksum);
        intact.and_then(Page::decode).ok_or(io::ErrorKind::InvalidData.into())
    }

    fn decode(bytes: Vec<u8>) -> Option<Page> {
        let mut fields = Fields { bytes: &bytes, at: HEAD };
        let archive = ArchiveId { number: fields.number()?, tag: fields.number()? };
        let number = fields.number()?;
        let end = match fields.number::<u8>()? {
            0 => None,
            kind => Some(ArchiveEnd { size: fields.number()?, is_damaged: kind != 1 }),
        };
        let (mut entries, mut links) = (Vec::new(), Vec::new());
        while fields.at < bytes.len() {
            let cid = fields.number().and_then(|length| fields.span(length))?;
            let (offset, length, first_link) = (fields.number()?, fields.number()?, links.len() as u32);
            for _ in 0..fields.number::<u32>()? {
                links.push(match fields.number::<u32>()? {
                    word if word % 2 == 0 => StoredLink::Local(word / 2),
                    word => StoredLink::Other(fields.span(word / 2)?),
                });
            }
            entries.push(Entry { cid, links: first_link..links.len() as u32, offset, length });
        }
        let is_dangling =
            |link| matches!(link, &StoredLink::Local(target) if target as usize >= entries.len());
        let is_valid =
            !links.iter().any(is_dangling) && entries.iter().all(|entry| entry.length as usize <= MAX_BODY);
        is_valid.then_some(Page { archive, number, end, entries, links, bytes })
    }

    fn slice(&self, range: &Range<u32>) -> &[u8] {
        &self.bytes[range.start as usize..range.end as usize]
    }

    pub fn cid(&self, position: usize) -> &[u8] {
        self.slice(&self.entries[position].cid)
    }

    /// A link of the entry at `position`; `None` after its last one.
    pub fn link(&self, position: usize, number: usize) -> Option<Link<'_>> {
        Some(match &self.links[self.entries[position].links.clone().nth(number)? as usize] {
            &StoredLink::Local(target) => {
                Link { cid: self.cid(target as usize), position: Some(target as usize) }
            }
            StoredLink::Other(cid) => Link { cid: self.slice(cid), position: None },
        })
    }

    /// The page's size in memory, in bytes.
    pub fn weight(&self) -> usize {
        self.bytes.len() + size_of_val(&self.entries[..]) + size_of_val(&self.links[..])
    }
}

struct NewEntry {
    cid: Vec<u8>,
    offset: u64,
    length: usize,
    links: Vec<Vec<u8>>,
}

/// Collects the pages of one archive, one after the other.
pub struct PageBuilder {
    archive: ArchiveId,
    number: u32,
    entries: Vec<NewEntry>,
    positions: HashMap<Vec<u8>, usize>,
    links: usize,
}

impl PageBuilder {
    pub fn of(archive: ArchiveId) -> PageBuilder {
        PageBuilder { archive, number: 0, entries: Vec::new(), positions: HashMap::new(), links: 0 }
    }

    pub fn add(&mut self, cid: &Cid, offset: u64, length: usize, links: &[Cid]) {
        let cid = cid.to_bytes();
        self.positions.insert(cid.clone(), self.entries.len());
        self.links += links.len();
        self.entries.push(NewEntry { cid, offset, length, links: links.iter().map(Cid::to_bytes).collect() });
    }

    pub fn has(&self, cid: &[u8]) -> bool {
        self.positions.contains_key(cid)
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.entries.len() >= FULL_ENTRIES || self.links >= FULL_LINKS
    }

    /// Ends the current page, and begins the next one.
    pub fn finish(&mut self, end: Option<ArchiveEnd>) -> Page {
        let next = PageBuilder { number: self.number + 1, ..PageBuilder::of(self.archive) };
        let PageBuilder { archive, number, entries, positions, .. } = std::mem::replace(self, next);
        let mut body = Vec::new();
        let put = |body: &mut Vec<u8>, numbers: &[u64]| numbers.iter().for_each(|n| put_varint(body, *n));
        put(&mut body, &[archive.number, archive.tag, number].map(u64::from));
        match end {
            None => put(&mut body, &[0]),
            Some(end) => put(&mut body, &[1 + u64::from(end.is_damaged), end.size]),
        }
        for NewEntry { cid, offset, length, links } in entries {
            put(&mut body, &[cid.len() as u64]);
            body.extend(cid);
            put(&mut body, &[offset, length as u64, links.len() as u64]);
            for link in links {
                if let Some(position) = positions.get(&link) {
                    put(&mut body, &[2 * *position as u64]);
                } else {
                    put(&mut body, &[2 * link.len() as u64 + 1]);
                    body.extend(link);
                }
            }
        }
        let head = [body.len() as u32, crc32fast::hash(&body)].map(u32::to_le_bytes);
        Page::decode([MAGIC, head.as_flattened(), &body].concat()).expect("a page as it was just encoded")
    }
}
