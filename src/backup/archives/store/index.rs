//! The index of a backup folder: a file of [`Page`]s that is only appended to, and a way to find a block in
//! it.
//!
//! The pages of an archive count only if they are all there, so a torn or damaged index only means reading
//! those archives again. Each run numbers the blocks in the order of the file, and keeps 32 bits of a keyed
//! hash with each number. That table is small enough for the page cache, and it only proposes candidates: a
//! block is found by its whole CID.

use super::name::ArchiveId;
use super::page::{ArchiveEnd, Page, MAGIC};
use crate::archives::ownership::open_file;
use pinfold_base::durable::write_private_with;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::spill::NumberSet;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::rc::Rc;

/// Limits of the cache of decoded pages.
const CACHED_PAGES: usize = 64;
const CACHED_BYTES: usize = 6 << 20;
/// Bytes that are searched at once for the next page after damage.
const SEARCH_WINDOW: usize = 4 << 10;
const USING_LOOKUP: &str = "sorting the backup's blocks in its folder or in TMPDIR";

/// The number of a stored block, for this run only.
pub type BlockId = u32;

struct PageLocation {
    offset: u64,
    length: u32,
    first_block: BlockId,
    is_in_overlay: bool,
    /// The page's archive exists, and has not been re-indexed since the page was written.
    is_current: bool,
}

#[derive(Clone)]
pub struct IndexedArchive {
    pub end: ArchiveEnd,
    pub blocks: Range<BlockId>,
    pages: Range<u32>,
}

#[derive(Default)]
struct PageTable {
    pages: Vec<PageLocation>,
    archives: BTreeMap<ArchiveId, IndexedArchive>,
    /// The archive whose last page is still to come, and where its pages begin.
    open: Option<(ArchiveId, u32)>,
    next_block: BlockId,
}

impl PageTable {
    /// Returns the number of the page's first block; `None` if the page does not continue its archive.
    fn add(&mut self, page: &Page, offset: u64, is_in_overlay: bool) -> Option<BlockId> {
        let position = self.pages.len() as u32;
        if page.number == 0 {
            self.abandon_open();
            self.retire(page.archive);
            self.open = Some((page.archive, position));
        }
        let (_, first_page) =
            self.open.filter(|&(id, first)| id == page.archive && position - first == page.number)?;
        let first_block = self.next_block;
        self.next_block = first_block.checked_add(page.entries.len() as u32)?;
        let length = page.bytes.len() as u32;
        self.pages.push(PageLocation { offset, length, first_block, is_in_overlay, is_current: true });
        if let Some(end) = page.end {
            let blocks = self.pages[first_page as usize].first_block..self.next_block;
            self.archives
                .insert(page.archive, IndexedArchive { end, blocks, pages: first_page..position + 1 });
            self.open = None;
        }
        Some(first_block)
    }

    fn abandon_open(&mut self) {
        if let Some((_, first)) = self.open.take() {
            self.pages[first as usize..].iter_mut().for_each(|page| page.is_current = false);
        }
    }

    fn retire(&mut self, id: ArchiveId) {
        for page in self.archives.remove(&id).into_iter().flat_map(|archive| archive.pages) {
            self.pages[page as usize].is_current = false;
        }
    }

    fn page_of(&self, block: BlockId) -> usize {
        self.pages.partition_point(|page| page.first_block <= block) - 1
    }
}

pub struct BlockIndex {
    path: PathBuf,
    file: Option<File>,
    is_writable: bool,
    /// A temporary file for new pages, if the folder is only read.
    overlay: Option<File>,
    table: PageTable,
    keys: RandomState,
    lookup: NumberSet,
    /// Most recently used first.
    cache: RefCell<VecDeque<(usize, Rc<Page>)>>,
}

fn lookup_key(keys: &RandomState, cid: &[u8], block: BlockId) -> u64 {
    keys.hash_one(cid) << 32 | u64::from(block)
}

/// The intact pages of a file, with their offsets.
fn pages_in(file: &File) -> impl Iterator<Item = (u64, Page)> + '_ {
    let (mut offset, size) = (0, file.metadata().map_or(0, |file| file.len()));
    std::iter::from_fn(move || {
        while offset < size {
            if let Ok(page) = Page::read(file, offset) {
                let next = offset + page.bytes.len() as u64;
                return Some((std::mem::replace(&mut offset, next), page));
            }
            let mut window = [0; SEARCH_WINDOW];
            let read = file.read_at(&mut window, offset + 1).unwrap_or(0);
            offset += 1 + memchr::memmem::find(&window[..read], MAGIC).unwrap_or(SEARCH_WINDOW - MAGIC.len())
                as u64;
        }
        None
    })
}

impl BlockIndex {
    /// Loads what the file says about these archives, which are sorted.
    pub fn open(path: PathBuf, archives: &[ArchiveId], is_writable: bool) -> Result<BlockIndex> {
        let file = if is_writable {
            Some(open_file(&path).context(format!("writing {}", path.display()))?)
        } else {
            File::open(&path).ok()
        };
        let (mut table, keys) = (PageTable::default(), RandomState::new());
        let pages =
            file.iter().flat_map(pages_in).filter(|(_, page)| archives.binary_search(&page.archive).is_ok());
        let lookup_keys = pages.filter_map(|(offset, page)| {
            let (first, keys) = (table.add(&page, offset, false)?, &keys);
            Some((0..page.entries.len()).map(move |n| lookup_key(keys, page.cid(n), first + n as u32)))
        });
        let lookup = NumberSet::of(lookup_keys.flatten()).context(USING_LOOKUP)?;
        table.abandon_open();
        Ok(BlockIndex {
            path,
            file,
            is_writable,
            overlay: None,
            table,
            keys,
            lookup,
            cache: RefCell::default(),
        })
    }

    pub fn archives(&self) -> &BTreeMap<ArchiveId, IndexedArchive> {
        &self.table.archives
    }

    /// The number that the next new block gets.
    pub fn next_block(&self) -> BlockId {
        self.table.next_block
    }

    /// The pages of one archive must be consecutive. An archive's first page replaces all its earlier index
    /// entries.
    pub(super) fn append(&mut self, page: &Page) -> Result<()> {
        let offset =
            self.write(&page.bytes).context(format!("indexing the archives for {}", self.path.display()))?;
        let first = self.table.add(page, offset, !self.is_writable).ok_or_else(|| {
            Error::too_large(format!("a backup folder holds at most {} blocks: use a new one", BlockId::MAX))
        })?;
        (0..page.entries.len())
            .try_for_each(|n| self.lookup.insert(lookup_key(&self.keys, page.cid(n), first + n as u32)))
            .context(USING_LOOKUP)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<u64> {
        let file = match if self.is_writable { &mut self.file } else { &mut self.overlay } {
            Some(file) => file,
            overlay => overlay.insert(tempfile::tempfile()?),
        };
        let offset = file.seek(SeekFrom::End(0))?;
        file.write_all(bytes).map(|()| offset)
    }

    pub(super) fn retire(&mut self, archive: ArchiveId) {
        self.table.retire(archive);
    }

    pub(super) fn sync(&self) -> Result<()> {
        self.file.iter().try_for_each(File::sync_data).context(format!("writing {}", self.path.display()))
    }

    fn page(&self, number: usize) -> Result<Rc<Page>> {
        let mut cache = self.cache.borrow_mut();
        if let Some((_, page)) =
            cache.iter().position(|(cached, _)| *cached == number).and_then(|at| cache.remove(at))
        {
            cache.push_front((number, page.clone()));
            return Ok(page);
        }
        let location = &self.table.pages[number];
        let file = if location.is_in_overlay { &self.overlay } else { &self.file };
        let page = Page::read(file.as_ref().expect("the file that the page came from"), location.offset);
        let page = Rc::new(page.map_err(|error| {
            Error::io(format!(
                "{} cannot be read ({error}): check the disk, and try again",
                self.path.display()
            ))
        })?);
        // A wide folder's page must stay cached while the pages of its files pass through.
        let mut bytes = 0;
        let fitting = cache.iter().take(CACHED_PAGES).take_while(|(_, page)| {
            bytes += page.weight();
            bytes <= CACHED_BYTES
        });
        let kept = fitting.count().max(2);
        cache.truncate(kept);
        cache.push_front((number, page.clone()));
        Ok(page)
    }

    /// The page of a block, and its position there.
    pub fn locate(&self, block: BlockId) -> Result<(Rc<Page>, usize)> {
        let number = self.table.page_of(block);
        Ok((self.page(number)?, (block - self.table.pages[number].first_block) as usize))
    }

    /// The blocks that may have this CID, newest first. It reads no page.
    pub fn candidates(&self, cid: &[u8]) -> Result<impl Iterator<Item = BlockId>> {
        let lowest = lookup_key(&self.keys, cid, 0);
        let found = self.lookup.range(lowest..=lowest | u64::from(BlockId::MAX)).context(USING_LOOKUP)?;
        Ok(found.into_iter().rev().map(|key| key as BlockId))
    }

    /// The newest copy of a block.
    pub fn find(&self, cid: &[u8]) -> Result<Option<BlockId>> {
        self.find_where(cid, |_| true)
    }

    /// The newest copy of a block that meets a condition.
    pub fn find_where(&self, cid: &[u8], accepts: impl Fn(BlockId) -> bool) -> Result<Option<BlockId>> {
        self.search(cid, |block| accepts(block) && self.table.pages[self.table.page_of(block)].is_current)
    }

    /// Whether an archive has a block, or had it before being damaged.
    pub fn has_had(&self, cid: &[u8]) -> Result<bool> {
        Ok(self.search(cid, |_| true)?.is_some())
    }

    fn search(&self, cid: &[u8], accepts: impl Fn(BlockId) -> bool) -> Result<Option<BlockId>> {
        for block in self.candidates(cid)?.filter(|block| accepts(*block)) {
            let (page, position) = self.locate(block)?;
            if page.cid(position) == cid {
                return Ok(Some(block));
            }
        }
        Ok(None)
    }

    /// Rewrites the file if over a fifth of it is out of date, and the rest fits into `max_bytes` bytes.
    pub(super) fn compact(self, max_bytes: u64) -> Result<()> {
        let current = || self.table.pages.iter().enumerate().filter(|(_, page)| page.is_current);
        let needed: u64 = current().map(|(_, page)| u64::from(page.length)).sum();
        if needed > max_bytes || self.path.metadata().is_ok_and(|file| file.len() <= needed + needed / 4) {
            return Ok(());
        }
        write_private_with(&self.path, |out| {
            current().try_for_each(|(number, _)| {
                out.write_all(&self.page(number)?.bytes).context(format!("writing {}", self.path.display()))
            })
        })
    }
}
