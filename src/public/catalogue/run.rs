//! Sorted rows in a write-once file. The file is unlinked, so it does not outlive the process.
//!
//! A page holds whole rows, and then zeros. A row is the length of its value, its key, its owner and
//! the value.

use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::space::VolumeSpace;
use pinfold_base::spill::pages::{PageRun, PageWriter, PAGE, PAYLOAD};
use rustix::fs::{AtFlags, Mode, OFlags};
use std::fs::File;
use std::io::{self, Write as _};
use std::ops::RangeInclusive;
use std::path::Path;

const MAX_ROW: usize = 9 + u8::MAX as usize;
/// Bytes that are read or written at once in a merge, so that a hard disk seldom seeks.
const CHUNK: usize = 32 * PAGE;
/// Pages between two flushes. A backlog would delay the flushes of the Raft log on the same card.
const FLUSH_PAGES: usize = 1024;
/// Bytes that stay free for the Raft log and the state, or an eighth of a small disk. Blocks leave more than
/// that.
const KEPT_FREE: u64 = 128 << 20;
/// A file's name between its creation and its removal. Not every file system has `O_TMPFILE`.
const NAME: &str = "catalogue.tmp";
const WRITING: &str = "writing the list of public blocks in this peer's data folder";

#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    /// Need not be unique.
    pub key: u32,
    /// The node that owns the row. The row is dropped with it.
    pub owner: u32,
    /// From 1 to 255 bytes.
    pub value: &'a [u8],
}

impl<'a> Row<'a> {
    pub fn size(&self) -> usize {
        9 + self.value.len()
    }

    pub fn encode(&self, out: &mut [u8]) {
        out[0] = u8::try_from(self.value.len()).expect("a CID has under 200 bytes");
        out[1..5].copy_from_slice(&self.key.to_le_bytes());
        out[5..9].copy_from_slice(&self.owner.to_le_bytes());
        out[9..self.size()].copy_from_slice(self.value);
    }

    /// `None` at the end of a page.
    pub fn decode(bytes: &'a [u8]) -> Option<Row<'a>> {
        let (length @ 1.., rest) = bytes.split_first()? else { return None };
        let (key, rest) = rest.split_first_chunk()?;
        let (owner, rest) = rest.split_first_chunk()?;
        let value = rest.get(..usize::from(*length))?;
        Some(Row { key: u32::from_le_bytes(*key), owner: u32::from_le_bytes(*owner), value })
    }
}

/// Held by a handle, because the path leads to another disk once this one is unmounted.
pub(super) struct RunFolder {
    handle: File,
    pub kept_free: u64,
}

impl RunFolder {
    pub fn open(path: &Path) -> Result<RunFolder> {
        let handle = File::open(path).context(format!("opening the folder {}", path.display()))?;
        let kept_free = VolumeSpace::of(&handle).map_or(KEPT_FREE, |disk| KEPT_FREE.min(disk.total / 8));
        Ok(RunFolder { handle, kept_free })
    }

    pub fn has_room(&self, bytes: u64) -> bool {
        VolumeSpace::of(&self.handle).is_none_or(|disk| disk.free.saturating_sub(bytes) >= self.kept_free)
    }

    fn create(&self) -> io::Result<File> {
        // A kill may have left one behind.
        let _ = rustix::fs::unlinkat(&self.handle, NAME, AtFlags::empty());
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::RDWR | OFlags::CLOEXEC;
        let file = rustix::fs::openat(&self.handle, NAME, flags, Mode::RUSR | Mode::WUSR)?;
        rustix::fs::unlinkat(&self.handle, NAME, AtFlags::empty())?;
        // Otherwise even a cached read could wake the disk to update the access time.
        let _ = rustix::fs::fcntl_setfl(&file, OFlags::NOATIME);
        Ok(file.into())
    }
}

pub(super) struct Run {
    pages: PageRun,
    /// The first key of each page.
    first_keys: Vec<u32>,
    last_key: u32,
}

impl Run {
    pub fn size(&self) -> u64 {
        self.first_keys.len() as u64 * PAGE as u64
    }

    pub fn rows(&self) -> Result<Cursor<'_>> {
        Cursor::new(self, 0..self.first_keys.len(), CHUNK)
    }

    /// Whether `test` accepts a row with one of these keys.
    pub fn any(&self, keys: RangeInclusive<u32>, mut test: impl FnMut(Row<'_>) -> bool) -> Result<bool> {
        let (low, high) = keys.into_inner();
        if low > self.last_key {
            return Ok(false);
        }
        let start = self.first_keys.partition_point(|first| *first < low).saturating_sub(1);
        let end = self.first_keys.partition_point(|first| *first <= high);
        let mut cursor = Cursor::new(self, start..end, PAGE)?;
        while let Some(row) = cursor.row().filter(|row| row.key <= high) {
            if row.key >= low && test(row) {
                return Ok(true);
            }
            cursor.advance()?;
        }
        Ok(false)
    }
}

/// Reads rows in order. Every failure is [`pinfold_base::Kind::Corrupt`].
pub(super) struct Cursor<'a> {
    run: &'a Run,
    unread: std::ops::Range<usize>,
    pages: Vec<u8>,
    /// What is left of the current page.
    rest: std::ops::Range<usize>,
}

impl<'a> Cursor<'a> {
    fn new(run: &'a Run, unread: std::ops::Range<usize>, buffer: usize) -> Result<Cursor<'a>> {
        let mut cursor = Cursor { run, unread, pages: vec![0; buffer], rest: buffer..buffer };
        cursor.advance().map(|()| cursor)
    }

    pub fn row(&self) -> Option<Row<'_>> {
        Row::decode(self.pages.get(self.rest.clone())?)
    }

    pub fn advance(&mut self) -> Result<()> {
        self.rest.start += self.row().map_or(0, |row| row.size());
        if self.rest.is_empty() || self.pages[self.rest.start] == 0 {
            let mut page = self.rest.end.next_multiple_of(PAGE);
            if page == self.pages.len() {
                self.read()
                    .map_err(|why| Error::corrupt(format!("cannot read the list of public blocks: {why}")))?;
                page = 0;
            }
            self.rest = page..page + PAYLOAD;
        }
        Ok(())
    }

    fn read(&mut self) -> io::Result<()> {
        self.pages.truncate(self.unread.len().saturating_mul(PAGE));
        self.run.pages.read(self.unread.start as u64, &mut self.pages)?;
        self.unread.start += self.pages.len() / PAGE;
        Ok(())
    }
}

pub(super) struct RunWriter {
    pages: PageWriter,
    first_keys: Vec<u32>,
    last_key: u32,
}

impl RunWriter {
    pub fn new(folder: &RunFolder) -> Result<RunWriter> {
        let pages = folder.create().and_then(|file| PageWriter::new(file.into(), CHUNK / PAGE));
        Ok(RunWriter { pages: pages.context(WRITING)?, first_keys: Vec::new(), last_key: 0 })
    }

    /// Rows must come in the order of their keys.
    pub fn push(&mut self, row: Row<'_>) -> Result<()> {
        if row.size() > self.pages.free_in_page() {
            self.pages.end_page().context(WRITING)?;
        }
        if self.pages.free_in_page() == PAYLOAD {
            self.first_keys.push(row.key);
            if self.first_keys.len().is_multiple_of(FLUSH_PAGES) {
                self.pages.flush().context(WRITING)?;
            }
        }
        let bytes = &mut [0; MAX_ROW][..row.size()];
        row.encode(bytes);
        self.last_key = row.key;
        self.pages.write_all(bytes).context(WRITING)
    }

    pub fn finish(self) -> Result<Run> {
        let RunWriter { pages, mut first_keys, last_key } = self;
        first_keys.shrink_to_fit();
        Ok(Run { pages: pages.finish().context(WRITING)?, first_keys, last_key })
    }
}
