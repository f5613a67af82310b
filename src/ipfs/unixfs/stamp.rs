//! Changes an existing file's mode or time by writing a new root over the same content.

use super::node::{DataType, PbNode, UnixFs};
use super::{Attributes, BlockGetter, BlockSink, ImportOptions, ImportedDag, Node};
use cid::{Cid, Version};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;

/// Emits the new root. Attributes that are unset in `changes` keep their values.
#[boxed]
pub async fn restamp(
    blocks: &dyn BlockGetter,
    file: &Cid,
    changes: Attributes,
    sink: &mut dyn BlockSink,
) -> Result<ImportedDag> {
    let root = Node::load(blocks, file).await?;
    let file_size = root.size();
    let (links, mut unixfs) = match root {
        Node::File(node, unixfs) => (node.links, unixfs),
        Node::Raw(data) => (
            Vec::new(),
            UnixFs { data: Some(data), file_size: Some(file_size), ..UnixFs::new(DataType::File) },
        ),
        _ => return Err(Error::invalid(format!("{file} is not a file"))),
    };
    let Attributes { mode, mtime } = unixfs.attributes;
    unixfs.attributes = Attributes { mode: changes.mode.or(mode), mtime: changes.mtime.or(mtime) };
    let node = PbNode { links, data: Some(unixfs.encode().into()) };
    let options =
        ImportOptions { cid_version: u8::from(file.version() == Version::V1), ..ImportOptions::default() };
    let block = options.block(super::hash::DAG_PB, node.encode().into())?;
    let done = ImportedDag { cid: block.cid, dag_size: node.cumulative_size(&block.data), file_size };
    sink.put(block).await.map(|()| done)
}
