//! The index of a version: every entry of the folder, depth first and in the order of the tree.
//!
//! It is a UnixFS file whose chunks, the *pages*, end where their last entry says, so a change touches few of them.
//! It names files without linking to them, so its pin keeps no content.

use super::entry::IndexEntry;
use super::storage::{block_of, if_found, WorkingUpload};
use super::MirrorService;
use bytes::{Buf as _, Bytes};
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::humanize;
use pinfold_base::input::path::MAX_DEPTH;
use pinfold_base::runtime::boxed;
use pinfold_files::uploads::add::MAX_ENTRIES;
use pinfold_ipfs::unixfs::hash::{DAG_PB, RAW};
use pinfold_ipfs::unixfs::node::{DataType, PbLink, PbNode, UnixFs};
use pinfold_ipfs::unixfs::{BlockGetter, BlockSink};
use pinfold_ipfs::Block;
use pinfold_state::tree::{ContentRef, EntryId, StoredCid};
use std::collections::HashSet;
use std::sync::Arc;

const MIN_PAGE_ENTRIES: usize = 128;
/// After those, one entry in so many ends its page.
const BOUNDARY_ODDS: u32 = 256;
const MAX_PAGE_BYTES: usize = 256 << 10;
const MAX_PAGES: usize = 10_000;
pub(super) const MAX_INDEX_BYTES: u64 = 256 << 20;
/// A plan puts two levels above the entries of a mirror's folder.
pub(super) const MAX_LEVELS: usize = MAX_DEPTH - 2;

pub(super) fn malformed() -> Error {
    Error::invalid("the version's index is malformed: ask the source's owner for a new version")
}

pub(super) fn check_extent(entries: usize, depth: usize, bytes: u64) -> Result<()> {
    let limit = if entries > MAX_ENTRIES {
        format!("{MAX_ENTRIES} entries")
    } else if depth > MAX_LEVELS {
        format!("{MAX_LEVELS} levels of folders")
    } else if bytes > MAX_INDEX_BYTES {
        format!("{} of names and CIDs", humanize::bytes(MAX_INDEX_BYTES))
    } else {
        return Ok(());
    };
    Err(Error::too_large(format!(
        "the version has more than {limit}: its owner has to offer it as several folders"
    )))
}

#[derive(Default)]
pub(super) struct IndexWriter {
    page: Vec<u8>,
    in_page: usize,
    entries: usize,
    bytes: u64,
    pages: Vec<PbLink>,
}

impl IndexWriter {
    pub async fn push(&mut self, entry: &IndexEntry, sink: &mut dyn BlockSink) -> Result<()> {
        let start = self.page.len();
        entry.encode(&mut self.page)?;
        check_extent(self.entries, entry.depth, self.bytes + self.page.len() as u64)?;
        (self.entries, self.in_page) = (self.entries + 1, self.in_page + 1);
        let is_boundary = self.in_page >= MIN_PAGE_ENTRIES
            && crc32fast::hash(&self.page[start..]).is_multiple_of(BOUNDARY_ODDS);
        if is_boundary || self.page.len() >= MAX_PAGE_BYTES {
            self.end_page(sink).await?;
        }
        Ok(())
    }

    #[boxed]
    async fn end_page(&mut self, sink: &mut dyn BlockSink) -> Result<()> {
        let page = block_of(RAW, std::mem::take(&mut self.page));
        let size = page.data.len() as u64;
        (self.in_page, self.bytes) = (0, self.bytes + size);
        self.pages.push(PbLink { cid: page.cid, name: "".into(), size });
        sink.put(page).await
    }

    #[boxed]
    pub async fn finish(mut self, sink: &mut dyn BlockSink) -> Result<Index> {
        if self.in_page > 0 {
            self.end_page(sink).await?;
        }
        let file = UnixFs {
            file_size: Some(self.bytes),
            block_sizes: self.pages.iter().map(|page| page.size).collect(),
            ..UnixFs::new(DataType::File)
        };
        let root = block_of(DAG_PB, PbNode { links: self.pages, data: Some(file.encode().into()) }.encode());
        sink.put(root.clone()).await?;
        Index::parse(root)
    }
}

#[derive(Clone)]
pub(super) struct Index {
    pub root: Box<Block>,
    pub pages: Arc<[Cid]>,
    /// As its root states it.
    dag_size: u64,
}

impl Index {
    pub fn parse(root: Block) -> Result<Index> {
        let node = PbNode::decode(&root.data)?;
        if root.cid.codec() != DAG_PB
            || !(1..=MAX_PAGES).contains(&node.links.len())
            || node.links.iter().any(|page| page.cid.codec() != RAW)
        {
            return Err(malformed());
        }
        Ok(Index {
            dag_size: node.cumulative_size(&root.data).min(2 * MAX_INDEX_BYTES),
            pages: node.links.iter().map(|page| page.cid).collect(),
            root: Box::new(root),
        })
    }

    pub fn content(&self) -> ContentRef {
        ContentRef { cid: StoredCid(self.root.cid), dag_size: self.dag_size }
    }

    pub fn cids(&self) -> HashSet<Cid> {
        self.pages.iter().copied().chain([self.root.cid]).collect()
    }

    pub fn entries(&self, blocks: &Arc<dyn BlockGetter>) -> IndexReader {
        IndexReader {
            blocks: blocks.clone(),
            pages: self.pages.clone(),
            next_page: 0,
            rest: Bytes::new(),
            count: 0,
            bytes: 0,
            deepest: 0,
        }
    }
}

/// Checks the structure and the limits as it reads.
#[derive(Clone)]
pub(super) struct IndexReader {
    blocks: Arc<dyn BlockGetter>,
    pages: Arc<[Cid]>,
    next_page: usize,
    rest: Bytes,
    /// The entries read so far, which is also the number of the last one.
    pub count: usize,
    pub bytes: u64,
    /// The greatest depth that the next entry may have.
    deepest: usize,
}

impl IndexReader {
    pub async fn next(&mut self) -> Result<Option<IndexEntry>> {
        if self.rest.is_empty() {
            let Some(page) = self.pages.get(self.next_page) else { return Ok(None) };
            self.rest = self.blocks.get(page).await?;
            (self.next_page, self.bytes) = (self.next_page + 1, self.bytes + self.rest.len() as u64);
        }
        self.decode().map(Some)
    }

    fn decode(&mut self) -> Result<IndexEntry> {
        let (entry, rest) = IndexEntry::decode(&self.rest).ok_or_else(malformed)?;
        let is_placed = if self.count == 0 { entry.is_folder() } else { entry.depth > 0 };
        if !is_placed || entry.depth > self.deepest {
            return Err(malformed());
        }
        check_extent(self.count, entry.depth, self.bytes)?;
        self.rest.advance(self.rest.len() - rest.len());
        (self.count, self.deepest) = (self.count + 1, entry.depth + usize::from(entry.is_folder()));
        Ok(entry)
    }
}

impl MirrorService {
    /// `None` unless the boards in reach have all of it.
    #[boxed]
    pub(super) async fn stored_index(&self, cid: Option<Cid>) -> Result<Option<Index>> {
        let Some(cid) = cid else { return Ok(None) };
        let Some(root) = if_found(self.blocks()?.get(&cid).await)? else { return Ok(None) };
        let index = Index::parse(Block::hashed(cid, root))?;
        Ok(self.placement.on_no_board(index.pages.to_vec()).await.is_empty().then_some(index))
    }

    /// An upload for the index that follows `old`.
    pub(super) fn index_upload(&self, folder: EntryId, old: Option<&Index>) -> Result<WorkingUpload> {
        let mut upload = self.working_upload(folder, old.map(|old| old.root.cid))?;
        upload.known = old.map(Index::cids).unwrap_or_default();
        Ok(upload)
    }
}
