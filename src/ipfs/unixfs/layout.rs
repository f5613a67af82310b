//! Builds a file's tree incrementally from its leaves.
//!
//! Each finished subtree is kept as a single link, so memory holds only one path of partly filled nodes.

use super::hash::{inline_content, DAG_PB};
use super::node::{Attributes, DataType, PbLink, PbNode, UnixFs};
use super::options::{ImportOptions, Layout};
use super::{BlockSink, ImportedDag};
use crate::Block;
use bstr::BString;
use bytes::Bytes;
use pinfold_base::error::{Error, Result};

/// Subtrees of each depth in a trickle node.
const REPEAT: usize = 4;

/// Sends a block to the sink, unless it is inlined in its CID.
pub(super) async fn give(sink: &mut dyn BlockSink, block: Block) -> Result<()> {
    match inline_content(&block.cid) {
        Some(_) => Ok(()),
        None => sink.put(block).await,
    }
}

/// Where the blocks of one file go.
pub(super) struct BlockOutput<'a> {
    pub(super) options: &'a ImportOptions,
    pub(super) sink: &'a mut dyn BlockSink,
    /// The last block, held back when the root, which comes last, is to get attributes.
    pub(super) held: &'a mut Option<Block>,
    pub(super) hold: bool,
}

impl BlockOutput<'_> {
    pub(super) async fn put(&mut self, block: Block) -> Result<()> {
        match self.hold {
            true => match self.held.replace(block) {
                Some(before) => give(self.sink, before).await,
                None => Ok(()),
            },
            false => give(self.sink, block).await,
        }
    }

    /// Makes the node above some subtrees.
    async fn parent(&mut self, children: Vec<ImportedDag>) -> Result<ImportedDag> {
        let mut unixfs = UnixFs::new(DataType::File);
        unixfs.block_sizes = children.iter().map(|c| c.file_size).collect();
        let file_size = unixfs.block_sizes.iter().sum();
        unixfs.file_size = Some(file_size);
        let below: u64 = children.iter().map(|c| c.dag_size).sum();
        let link = |c: ImportedDag| PbLink { cid: c.cid, name: BString::default(), size: c.dag_size };
        let node =
            PbNode { links: children.into_iter().map(link).collect(), data: Some(unixfs.encode().into()) };
        let (block, dag_size) = make_node(self.options, &node, below)?;
        let parent = ImportedDag { cid: block.cid, dag_size, file_size };
        self.put(block).await?;
        Ok(parent)
    }

    /// Adds attributes to the root, which is the block that was held back, and emits it.
    pub(super) async fn attribute(
        &mut self,
        root: ImportedDag,
        attributes: Attributes,
    ) -> Result<ImportedDag> {
        let Some(block) = self.held.take() else { return Ok(root) };
        let mut node = PbNode::decode(&block.data)?;
        let mut unixfs = UnixFs::decode(&node.data.take().unwrap_or_default())?;
        unixfs.attributes = attributes;
        node.data = Some(unixfs.encode().into());
        let below = root.dag_size.saturating_sub(block.data.len() as u64);
        let (block, dag_size) = make_node(self.options, &node, below)?;
        let cid = block.cid;
        give(self.sink, block).await?;
        Ok(ImportedDag { cid, dag_size, ..root })
    }
}

/// Encodes a dag-pb node; returns it with its cumulative size.
pub(super) fn make_node(options: &ImportOptions, node: &PbNode, below: u64) -> Result<(Block, u64)> {
    let data = Bytes::from(node.encode());
    let dag_size = data.len() as u64 + below;
    Ok((options.block(DAG_PB, data)?, dag_size))
}

pub(super) enum TreeBuilder {
    /// `levels[n]`: subtrees of height n that have no parent yet; each shorter than a full node.
    Balanced(Vec<Vec<ImportedDag>>),
    /// The nodes on the way to where the next leaf goes, the root first.
    Trickle(Vec<TrickleBranch>),
}

/// An unfinished trickle node: first its leaves, then [`REPEAT`] subtrees of each depth.
#[derive(Default)]
pub(super) struct TrickleBranch {
    children: Vec<ImportedDag>,
    subtrees: usize,
    /// `None` for the root, whose depth is unlimited.
    max_depth: Option<usize>,
}

impl TrickleBranch {
    /// The depth of the next subtree, if there may be another.
    fn next(&self) -> Option<usize> {
        let depth = self.subtrees / REPEAT + 1;
        self.max_depth.is_none_or(|max_depth| depth < max_depth).then_some(depth)
    }
}

impl TreeBuilder {
    pub(super) fn new(layout: Layout) -> TreeBuilder {
        match layout {
            Layout::Balanced => TreeBuilder::Balanced(Vec::new()),
            Layout::Trickle => TreeBuilder::Trickle(vec![TrickleBranch::default()]),
        }
    }

    /// The UnixFS `DataType` of the leaves: `File` (2) or `Raw` (0).
    pub(super) fn leaf_type(layout: Layout) -> u64 {
        match layout {
            Layout::Balanced => 2,
            Layout::Trickle => 0,
        }
    }

    pub(super) async fn add(&mut self, leaf: ImportedDag, out: &mut BlockOutput<'_>) -> Result<()> {
        match self {
            TreeBuilder::Balanced(levels) => adopt(levels, leaf, 0, out).await,
            TreeBuilder::Trickle(branches) => loop {
                let Some(branch) = branches.last_mut() else {
                    return Err(Error::internal("a tree without a root"));
                };
                if branch.subtrees == 0 && branch.children.len() < out.options.links {
                    branch.children.push(leaf);
                    return Ok(());
                }
                match branch.next() {
                    Some(depth) => {
                        branch.subtrees += 1;
                        branches.push(TrickleBranch { max_depth: Some(depth), ..TrickleBranch::default() });
                    }
                    None => close(branches, out).await?,
                }
            },
        }
    }

    /// Emits the remaining nodes and returns the root.
    pub(super) async fn finish(self, out: &mut BlockOutput<'_>) -> Result<ImportedDag> {
        match self {
            TreeBuilder::Balanced(mut levels) => {
                let mut height = 0;
                loop {
                    let above = levels.get(height + 1..).is_some_and(|l| l.iter().any(|l| !l.is_empty()));
                    let mut level = levels.get_mut(height).map(std::mem::take).unwrap_or_default();
                    match (level.len(), above) {
                        (0, true) => {}
                        (1, false) => {
                            return level.pop().ok_or_else(|| Error::internal("a file without a root"))
                        }
                        _ => {
                            let parent = out.parent(level).await?;
                            adopt(&mut levels, parent, height + 1, out).await?;
                        }
                    }
                    height += 1;
                }
            }
            TreeBuilder::Trickle(mut branches) => {
                while branches.len() > 1 {
                    close(&mut branches, out).await?;
                }
                out.parent(branches.pop().unwrap_or_default().children).await
            }
        }
    }
}

/// Adds a subtree at `height`. A full level becomes one subtree of the next height.
async fn adopt(
    levels: &mut Vec<Vec<ImportedDag>>,
    mut child: ImportedDag,
    mut height: usize,
    out: &mut BlockOutput<'_>,
) -> Result<()> {
    loop {
        if levels.len() <= height {
            levels.push(Vec::new());
        }
        let level = &mut levels[height];
        level.push(child);
        if level.len() < out.options.links {
            return Ok(());
        }
        child = out.parent(std::mem::take(level)).await?;
        height += 1;
    }
}

/// Emits the deepest open branch and links it from its parent.
async fn close(branches: &mut Vec<TrickleBranch>, out: &mut BlockOutput<'_>) -> Result<()> {
    let done = out.parent(branches.pop().unwrap_or_default().children).await?;
    if let Some(above) = branches.last_mut() {
        above.children.push(done);
    }
    Ok(())
}
