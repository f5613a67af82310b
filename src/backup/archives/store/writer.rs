//! Adds blocks to a folder. An archive gets its name only once it is durable.

use super::name::ArchiveId;
use super::page::{ArchiveEnd, PageBuilder};
use super::scan::ArchiveScan;
use super::{links, remove, ArchiveStore};
use crate::archives::ownership::create_file;
use crate::archives::FOLDER;
use pinfold_base::durable::sync_folder;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_ipfs::{car, Block};
use rustix::fs::{fadvise, Advice};
use std::fs::{self, File, OpenOptions};
use std::io::{BufWriter, Write as _};
use std::path::Path;

/// The maximum size of a new archive.
pub const MAX_ARCHIVE: u64 = if cfg!(test) { 64 << 10 } else { 128 << 20 };
/// The archive that is being written.
pub(super) const UNFINISHED: &str = "unfinished.part";
const BUFFER: usize = 256 << 10;

pub(super) struct ArchiveWriter {
    id: ArchiveId,
    file: BufWriter<File>,
    size: u64,
    page: PageBuilder,
}

/// Truncates the archive of an interrupted run to its intact prefix. Returns whether any block is left.
pub(super) fn recover(path: &Path) -> Result<bool> {
    let (mut scan, mut end) = (ArchiveScan::of(path), 0);
    while scan.next()?.is_some() && !scan.blocks.has_skipped() {
        end = scan.blocks.last_section().end;
    }
    // What could not be read may be intact, and is read again when the archive is indexed.
    if scan.file.had_errors() {
        end = path.metadata().context(format!("reading {}", path.display()))?.len();
    }
    if end == 0 {
        return remove(path).map(|()| false);
    }
    let cut = OpenOptions::new()
        .write(true)
        .open(path)
        .and_then(|file| file.set_len(end).and_then(|()| file.sync_all()));
    cut.map(|()| true).context(format!("writing {}", path.display()))
}

impl ArchiveStore {
    /// Whether a block has been added, but cannot be found in the index yet.
    pub fn is_pending(&self, cid: &[u8]) -> bool {
        self.writer.as_ref().is_some_and(|writer| writer.page.has(cid))
    }

    pub fn has(&self, cid: &[u8]) -> Result<bool> {
        Ok(self.is_pending(cid) || self.index.find(cid)?.is_some())
    }

    /// Appends a block, and returns the bytes that it takes. After an error, the store must be opened again.
    pub fn add(&mut self, block: &Block) -> Result<u64> {
        let head = car::section_head(&block.cid, block.data.len());
        let length = (head.len() + block.data.len()) as u64;
        if self.writer.as_ref().is_some_and(|writer| writer.size + length > MAX_ARCHIVE) {
            self.commit()?;
        }
        let mut writer = self.writer.take().map_or_else(|| self.begin(), Ok)?;
        let written = writer.file.write_all(&head).and_then(|()| writer.file.write_all(&block.data));
        written.map_err(|error| Error::from_io(self.writing(), &error))?;
        writer.page.add(&block.cid, writer.size, block.data.len(), &links(block));
        writer.size += length;
        if self.writer.insert(writer).page.is_full() {
            self.index_pending()?;
        }
        Ok(length)
    }

    fn writing(&self) -> String {
        format!("writing an archive to {}", self.folder.join(FOLDER).display())
    }

    fn begin(&mut self) -> Result<ArchiveWriter> {
        let id = *self.last.insert(ArchiveId::after(self.last)?);
        let path = self.folder.join(FOLDER).join(UNFINISHED);
        let mut file = BufWriter::with_capacity(BUFFER, create_file(&path).context(self.writing())?);
        let header = car::header(&[]);
        file.write_all(&header).context(self.writing())?;
        Ok(ArchiveWriter { id, file, size: header.len() as u64, page: PageBuilder::of(id) })
    }

    /// Lets walks find all blocks that have been added.
    pub fn index_pending(&mut self) -> Result<()> {
        let page = self.writer.as_mut().map(|writer| &mut writer.page).filter(|page| !page.is_empty());
        page.map_or(Ok(()), |page| self.index.append(&page.finish(None)))
    }

    /// Makes all added blocks durable, and then deletes the archives that they replace.
    pub fn commit(&mut self) -> Result<()> {
        if let Some(ArchiveWriter { id, mut file, size, mut page }) = self.writer.take() {
            file.flush().and_then(|()| file.get_ref().sync_all()).context(self.writing())?;
            // Content must not push the index out of the page cache.
            let _ = fadvise(file.get_ref(), 0, None, Advice::DontNeed);
            self.index.append(&page.finish(Some(ArchiveEnd { size, is_damaged: false })))?;
            let content = self.folder.join(FOLDER);
            fs::rename(content.join(UNFINISHED), self.path(id)).context(self.writing())?;
            sync_folder(&content)?;
        }
        // Close the cached file, or deleting it would not free its space.
        self.reading.take();
        if !self.replaced.is_empty() {
            super::expected::forget(&self.folder)?;
        }
        std::mem::take(&mut self.replaced).into_iter().try_for_each(|id| remove(&self.path(id)))
    }

    /// Gives up an archive whose needed blocks have been added again. The next commit deletes it.
    pub fn discard(&mut self, id: ArchiveId) {
        self.index.retire(id);
        self.replaced.push(id);
    }
}
