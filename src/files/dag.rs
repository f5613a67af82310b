//! Converts between entries and UnixFS: computes a folder's CID on demand, and builds entries from a DAG.

use super::{new_entry, Files, PlacedEntry, Subtree, WriteTarget};
use crate::pins::awaited_blocks::WithheldBlocks;
use crate::uploads::add::MAX_ENTRIES;
use async_trait::async_trait;
use bytes::Bytes;
use cid::{Cid, Version};
use futures::future::BoxFuture;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{too_deep, MAX_DEPTH};
use pinfold_base::input::raw;
use pinfold_base::runtime::boxed;
use pinfold_ipfs::unixfs::hash::{inline_content, DAG_PB};
use pinfold_ipfs::unixfs::node::PbNode;
use pinfold_ipfs::unixfs::{
    self, Attributes, BlockGetter, BlockSink, DirectoryBuilder, ImportOptions, ImportedDag,
};
use pinfold_ipfs::{Block, DirEntry, NodeKind};
use pinfold_state::tree::{
    is_common, ContentRef, Entry, EntryId, EntryKind, Folder, FolderForm, Lookup as _, Node, StoredCid,
    REMOVED, ROOT,
};
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for a block from another board.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Entries of a folder whose first blocks are read at once.
const CONCURRENT_READS: usize = 16;
/// Folder blocks per write.
const BLOCKS_PER_WRITE: usize = 64;

pub(crate) fn entry_of(
    name: &str,
    body: EntryKind,
    done: &ImportedDag,
    attributes: Attributes,
) -> Result<Entry> {
    let new = new_entry(name, body)?;
    Ok(Entry {
        content: Some(ContentRef { cid: StoredCid(done.cid), dag_size: done.dag_size }),
        size: done.file_size,
        modified: attributes.nanos().unwrap_or(new.modified),
        mode: attributes.mode,
        ..new
    })
}

/// The body of a folder with this CID and these attributes in its block.
pub(crate) fn folder_body(cid: &Cid, Attributes { mode, mtime }: Attributes) -> EntryKind {
    EntryKind::Folder(Folder {
        form: FolderForm { cid_v1: cid.version() == Version::V1, mode, mtime },
        ..Folder::default()
    })
}

/// Emits the blocks of a folder with these entries.
pub(super) async fn finish_folder(
    entries: DirectoryBuilder,
    folder: &Node,
    sink: &mut dyn BlockSink,
) -> Result<ImportedDag> {
    let FolderForm { cid_v1, mode, mtime } = folder.as_folder().map(|folder| folder.form).unwrap_or_default();
    let options = if cid_v1 { ImportOptions::v1() } else { ImportOptions::default() };
    entries.finish(&options, Attributes { mode, mtime }, sink).await
}

/// The DAG of a file, or of a folder that is as it was added.
pub(super) fn stored_dag(node: &Node) -> Option<ImportedDag> {
    node.content.map(|ContentRef { cid, dag_size }| ImportedDag {
        cid: cid.0,
        dag_size,
        file_size: node.size,
    })
}

/// Converts a UnixFS directory entry to a tree entry created at `since`.
fn listed(found: DirEntry, dag_size: u64, since: i64) -> Result<Entry> {
    let body = match found.kind {
        NodeKind::File => EntryKind::File,
        NodeKind::Directory => folder_body(&found.cid, found.attributes),
        NodeKind::Symlink => EntryKind::Symlink(raw::text(&found.target.unwrap_or_default())),
    };
    let done = ImportedDag { cid: found.cid, dag_size, file_size: found.size };
    let entry = entry_of(&raw::text(&found.name), body, &done, found.attributes)?;
    entry.check()?;
    Ok(Entry { created: since, modified: found.attributes.nanos().unwrap_or(since), ..entry })
}

impl Files {
    pub(super) fn blocks(&self) -> Result<Arc<dyn BlockGetter>> {
        Ok(Arc::new(TimeoutGetter(self.service.local.ipfs().block_reader(true)?)))
    }

    /// The DAG of any node. A modified folder's blocks are built on this peer and last until the next garbage
    /// collection.
    pub async fn content(&self, node: &Node) -> Result<ImportedDag> {
        Ok(self.content_with_root(node).await?.0)
    }

    /// The same, with the first block if that was built. A board without a majority may not store it.
    #[boxed]
    pub async fn content_with_root(&self, node: &Node) -> Result<(ImportedDag, Option<Bytes>)> {
        let mut sink = self.folder_cids();
        let done = sink.content(node).await?;
        sink.flush().await?;
        let root = sink.last.filter(|block| block.cid == done.cid).map(|block| block.data);
        Ok((done, root))
    }

    /// Like [`Files::content`] for many nodes, whose blocks are stored together.
    pub fn folder_cids(&self) -> FolderCids {
        let (blocks, private, is_private, last, withheld, computed, notes_common) = Default::default();
        FolderCids {
            files: self.clone(),
            blocks,
            private,
            is_private,
            last,
            withheld,
            computed,
            notes_common,
            can_note: true,
        }
    }

    fn build<'a>(
        &'a self,
        node: &'a Node,
        is_restricted: bool,
        sink: &'a mut FolderCids,
    ) -> BoxFuture<'a, Result<ImportedDag>> {
        Box::pin(async move {
            match stored_dag(node) {
                Some(dag) if !self.is_half_restored(node).await? => return Ok(dag),
                _ => {}
            }
            let mut entries = DirectoryBuilder::default();
            let (mut nodes, mut has_private_files) = (self.list(node), false);
            while let Some((name, inner)) = nodes.try_next().await? {
                let is_restricted = is_restricted || !is_common(inner.access());
                has_private_files |= is_restricted && inner.size > 0;
                entries
                    .add(raw::bytes(&name).as_ref(), &self.build(&inner, is_restricted, sink).await?)
                    .await?;
            }
            sink.is_private = has_private_files;
            let done = finish_folder(entries, node, sink).await?;
            // A note of the top folder says that it has restricted ones in it.
            let may_become_private = sink.notes_common && node.id != ROOT && node.size > 0;
            sink.computed.extend((has_private_files || may_become_private).then_some((node.id, done.cid)));
            Ok(done)
        })
    }

    /// Gives existing content a place in the tree.
    #[boxed]
    pub async fn link(&self, cid: Cid, target: &WriteTarget) -> Result<PlacedEntry> {
        self.principal.check_admin("reach content by its CID")?;
        let was_complete = self.check_linked(cid, true).await?;
        let subtree = Box::pin(self.outline_of_dag(cid, super::now(), MAX_ENTRIES)).await?;
        self.check_arrived(cid, was_complete).await?;
        let pin = self.service.pins.described(cid, &self.pin_options(target)?)?;
        let pin = Box::pin(self.placed_with_content(pin)).await?;
        self.insert_subtree(self.claim_ops(&pin)?, subtree, target, false).await
    }

    /// Entries for everything in a DAG, all kept by the pin of its root.
    pub(super) async fn outline_of_dag(&self, cid: Cid, mut since: i64, most: usize) -> Result<Subtree> {
        let blocks = self.blocks()?;
        let block = blocks.get(&cid).await?;
        let links = if cid.codec() == DAG_PB { PbNode::decode(&block)? } else { PbNode::default() };
        let found = unixfs::Node::read(&cid, block.clone())?.entry("".into(), cid);
        let mut subtree = Subtree::default();
        (*subtree.top, subtree.keeper) =
            (listed(found, links.cumulative_size(&block), since)?, Some(StoredCid(cid)));
        let mut folders = Vec::from_iter(subtree.top.is_folder().then_some((cid, subtree.top.id, 1)));
        while let Some((cid, folder, depth)) = folders.pop() {
            if depth >= MAX_DEPTH {
                return Err(too_deep());
            }
            let reader = blocks.clone();
            let links = unixfs::links(blocks.clone(), unixfs::Node::load(&*blocks, &cid).await?).map_ok(
                move |link| {
                    let reader = reader.clone();
                    async move { Ok((link.size, unixfs::describe(&*reader, link).await?)) }
                },
            );
            let mut links = futures::StreamExt::boxed(links.try_buffered(CONCURRENT_READS));
            while let Some((dag_size, found)) = links.try_next().await? {
                if subtree.len() >= most {
                    return Err(Error::too_large(format!(
                        "the folder has more than {most} entries: split it into smaller folders"
                    )));
                }
                // Listings are paginated by time, so every entry gets a distinct one.
                since = since.saturating_add(1);
                let cid = found.cid;
                let entry = listed(found, dag_size, since)?;
                folders.extend(entry.is_folder().then_some((cid, entry.id, depth + 1)));
                subtree.add(folder, entry).await?;
            }
        }
        Ok(subtree)
    }
}

/// Gives up on a block that nobody sends.
pub(crate) struct TimeoutGetter(pub(crate) Arc<dyn BlockGetter>);

#[async_trait]
impl BlockGetter for TimeoutGetter {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        match inline_content(cid) {
            Some(content) => Ok(Bytes::copy_from_slice(content)),
            None => pinfold_ipfs::slow_disk::get_within(&*self.0, cid, FETCH_TIMEOUT).await,
        }
    }

    async fn size(&self, cid: &Cid) -> Result<Option<u64>> {
        self.0.size(cid).await
    }
}

/// Computes the CIDs of folders, and stores their blocks in this peer's node.
pub struct FolderCids {
    files: Files,
    blocks: Vec<Block>,
    /// Those of `blocks` that belong to folders with private files.
    private: Vec<Cid>,
    /// Whether the next block does.
    is_private: bool,
    last: Option<Block>,
    withheld: WithheldBlocks,
    /// The folders whose CIDs are yet to be noted.
    computed: Vec<(EntryId, Cid)>,
    /// Whether those include common folders.
    notes_common: bool,
    /// False after a failed commit, so that the reader waits only once.
    can_note: bool,
}

impl FolderCids {
    #[boxed]
    pub async fn content(&mut self, node: &Node) -> Result<ImportedDag> {
        let files = self.files.clone();
        let path = if node.is_folder() { files.tree.path_to(node.id)? } else { None };
        let path = path.filter(|path| [ROOT, REMOVED].contains(&path.area()));
        self.notes_common = path.is_some() && files.notes_common_folders()?;
        let is_restricted = match path {
            Some(path) => !is_common(files.tree.access(&path)?.as_ref()),
            None => false,
        };
        files.build(node, is_restricted, self).await
    }

    /// Call this before the CIDs are handed out.
    #[boxed]
    pub async fn flush(&mut self) -> Result<()> {
        let (mut new, mut private) = (Vec::new(), std::mem::take(&mut self.private));
        for (id, cid) in std::mem::take(&mut self.computed) {
            if self.files.is_noted(id, &cid)? {
                // The pins of a CID that is noted were checked when they were made.
                private.retain(|unchecked| *unchecked != cid);
            } else {
                new.push((id, cid));
            }
        }
        self.withheld.extend(&self.files.awaited_by_plain_pins(&private).await?);
        new.retain(|(_, cid)| !self.withheld.contains(cid));
        self.can_note = self.can_note && self.files.note_computed(new).await?;
        self.files.store_folder_blocks(std::mem::take(&mut self.blocks), &mut self.withheld).await
    }
}

#[async_trait]
impl BlockSink for FolderCids {
    async fn put(&mut self, block: Block) -> Result<()> {
        // A folder's first block comes last, and has to stay here until that folder can be noted.
        if self.blocks.len() >= BLOCKS_PER_WRITE {
            self.flush().await?;
        }
        self.private.extend(self.is_private.then_some(block.cid));
        self.last = Some(block.clone());
        self.blocks.push(block);
        Ok(())
    }
}
