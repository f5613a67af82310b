//! The UnixFS side of a version, through which other IPFS programs read it. Mirrors need only its root.

use super::entry::{IndexEntry, IndexKind};
use super::index::{malformed, IndexReader};
use super::storage::{block_of, if_found};
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::input::raw;
use pinfold_base::runtime::boxed;
use pinfold_ipfs::unixfs::hash::DAG_PB;
use pinfold_ipfs::unixfs::node::{DataType, PbLink, PbNode, UnixFs};
use pinfold_ipfs::unixfs::{
    Attributes, BlockGetter, BlockSink, DirectoryBuilder, ImportOptions, ImportedDag,
};
use pinfold_ipfs::{unixfs, Block};
use pinfold_state::tree::mirrors::SourceVersion;
use pinfold_state::tree::{ContentRef, FolderForm, StoredCid};

pub(super) const FILES: &str = "files";
/// A new format of the index gets a new name.
const INDEX: &str = "pinfold-index-1";

pub(super) fn root_block(version: &SourceVersion) -> Block {
    let links = [(FILES, &version.files), (INDEX, &version.index)].map(|(name, content)| PbLink {
        cid: content.cid.0,
        name: name.into(),
        size: content.dag_size,
    });
    block_of(
        DAG_PB,
        PbNode { links: links.into(), data: Some(UnixFs::new(DataType::Directory).encode().into()) }.encode(),
    )
}

pub(super) fn index_in(root: &Bytes) -> Option<Cid> {
    PbNode::decode(root).ok()?.links.into_iter().find(|link| link.name == INDEX).map(|link| link.cid)
}

pub(super) struct NoSink;

#[async_trait]
impl BlockSink for NoSink {
    async fn put(&mut self, _: Block) -> Result<()> {
        Ok(())
    }
}

/// Builds the folders of an index, and returns the topmost. Those that are as they were added are read from `stored`,
/// if that is given.
#[boxed]
pub(super) async fn build(
    mut entries: IndexReader,
    stored: Option<&dyn BlockGetter>,
    sink: &mut dyn BlockSink,
) -> Result<ContentRef> {
    let mut open: Vec<(IndexEntry, DirectoryBuilder)> = Vec::new();
    loop {
        let next = entries.next().await?;
        while let Some((entry, below)) =
            open.pop_if(|(last, _)| next.as_ref().is_none_or(|next| next.depth <= last.depth))
        {
            let dag = match (entry.content, &entry.kind) {
                (Some(ContentRef { cid, dag_size }), _) => {
                    ImportedDag { cid: cid.0, dag_size, file_size: entry.size }
                }
                (None, &IndexKind::Folder(FolderForm { cid_v1, mode, mtime })) => {
                    below
                        .finish(
                            &if cid_v1 { ImportOptions::v1() } else { ImportOptions::default() },
                            Attributes { mode, mtime },
                            sink,
                        )
                        .await?
                }
                (None, _) => continue,
            };
            if let Some(blocks) = stored.filter(|_| entry.is_folder() && entry.content.is_some()) {
                copy_folder(blocks, dag.cid, sink).await?;
            }
            match open.last_mut() {
                Some((folder, above)) if folder.content.is_none() => {
                    above.add(raw::bytes(&entry.name).as_ref(), &dag).await?
                }
                Some(_) => {}
                None => return Ok(ContentRef { cid: StoredCid(dag.cid), dag_size: dag.dag_size }),
            }
        }
        open.push((next.ok_or_else(malformed)?, DirectoryBuilder::default()));
    }
}

/// Copies a folder's own blocks. A lost one costs no mirror anything.
#[boxed]
async fn copy_folder(blocks: &dyn BlockGetter, root: Cid, sink: &mut dyn BlockSink) -> Result<()> {
    let mut waiting = vec![root];
    while let Some(cid) = waiting.pop() {
        let Some(data) = if_found(blocks.get(&cid).await)? else { continue };
        if let unixfs::Node::Shard(shard, form) = unixfs::Node::read(&cid, data.clone())? {
            waiting.extend(
                shard
                    .links
                    .iter()
                    .filter(|link| form.split(link.name.as_ref()).is_ok_and(|(_, name)| name.is_empty()))
                    .map(|link| link.cid),
            );
        }
        sink.put(Block::hashed(cid, data)).await?;
    }
    Ok(())
}
