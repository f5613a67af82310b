//! CAR responses: the blocks that prove the path, then the requested part of the DAG, depth first.

use super::blocks::{BlockReader, FIRST_BLOCKS_TIMEOUT};
use super::form::{CarOptions, DagScope};
use super::walk::{BlockWalk, VisitedSet};
use crate::http::memory::RequestMemory;
use bytes::Bytes;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use pinfold_base::error::{Kind, Result};
use pinfold_files::Files;
use pinfold_ipfs::car;
use pinfold_ipfs::unixfs::{hash, may_link, BlockGetter, Node};
use std::ops::Range;
use std::sync::Arc;

/// Streams the archive for `cid`, starting with the `proof` blocks.
pub(crate) async fn archive(
    blocks: Arc<BlockReader>,
    cid: Cid,
    proof: &[Cid],
    options: &CarOptions,
) -> Result<BoxStream<'static, Result<Bytes>>> {
    // Fetch the block first, so that a missing one yields an error instead of a truncated archive.
    let last = blocks.get(&cid).await?;
    let mut visited = VisitedSet::default();
    let mut before = Vec::new();
    for cid in proof {
        if visited.insert(cid).await? || options.repeats {
            before.push(*cid);
        }
    }
    let reader = blocks.clone();
    let before = stream::iter(before).then(move |cid| {
        let reader = reader.clone();
        async move { Ok((cid, reader.get(&cid).await?)) }
    });
    let content = match options.scope {
        DagScope::Block => stream::iter([Ok((cid, last))]).boxed(),
        DagScope::Entity => {
            let span = span(&Node::read(&cid, last).ok(), options.bytes);
            let waiting = vec![(cid, Position::Piece(0, span))];
            entity(Entity {
                blocks: blocks.clone(),
                waiting,
                visited,
                expanded: VisitedSet::default(),
                repeats: options.repeats,
            })
        }
        DagScope::All => all(BlockWalk::after(blocks.clone(), cid, visited, options.repeats)),
    };
    blocks.begin(encode(&[cid], before.chain(content).boxed())).await
}

/// The archive of a pin with every block that a board has. Where a folder's block is lost, the tree still
/// leads to its files. Also returns whether some are withheld from the caller.
pub(crate) async fn salvage(
    files: Files,
    pin: Cid,
    memory: &RequestMemory,
) -> Result<(BoxStream<'static, Result<Bytes>>, bool)> {
    let blocks =
        BlockReader::of(files.backup_reader(&[pin.to_string()]).await?, FIRST_BLOCKS_TIMEOUT, memory);
    let (walk, roots) = if files.may_read_whole(pin).await? {
        (BlockWalk::new(blocks.clone(), pin), None)
    } else {
        (BlockWalk::without_root(blocks.clone()), Some(files.files_of_pin(pin)))
    };
    let is_withheld = roots.is_some();
    let salvage = SalvageWalk { walk, files, pin, roots };
    let found = stream::try_unfold(salvage, |mut salvage| async move {
        Ok(Box::pin(salvage.next()).await?.map(|block| (block, salvage)))
    });
    Ok((encode(&[pin], blocks.begin(found.boxed()).await?), is_withheld))
}

/// An archive without roots that contains the given blocks in order, skipping those that no board has.
pub(crate) async fn selection(
    blocks: Arc<BlockReader>,
    cids: Vec<Cid>,
) -> Result<BoxStream<'static, Result<Bytes>>> {
    let found = stream::try_unfold(BlockWalk::only(blocks.clone(), cids), |mut walk| async move {
        loop {
            match walk.next().await {
                Ok(block) => return Ok(block.map(|block| (block, walk))),
                Err((_, error)) if error.kind() == Kind::Unavailable => return Err(error),
                Err(_) => {}
            }
        }
    });
    Ok(encode(&[], blocks.begin(found.boxed()).await?))
}

struct SalvageWalk {
    walk: BlockWalk,
    files: Files,
    pin: Cid,
    /// The files of the pin, once a block that may lead to some of them is missing.
    roots: Option<BoxStream<'static, Result<Cid>>>,
}

impl SalvageWalk {
    async fn next(&mut self) -> Result<Option<(Cid, Bytes)>> {
        loop {
            match self.walk.next().await {
                Ok(Some(block)) => return Ok(Some(block)),
                Err((_, error)) if matches!(error.kind(), Kind::Unavailable | Kind::TooLarge) => {
                    return Err(error)
                }
                Err((cid, _)) if may_link(&cid) && self.roots.is_none() => {
                    self.roots = Some(self.files.files_of_pin(self.pin));
                }
                Err(_) => {}
                Ok(None) => {
                    let Some(roots) = &mut self.roots else { return Ok(None) };
                    let Some(root) = roots.try_next().await? else { return Ok(None) };
                    self.walk.add(root);
                }
            }
        }
    }
}

fn encode(
    roots: &[Cid],
    blocks: BoxStream<'static, Result<(Cid, Bytes)>>,
) -> BoxStream<'static, Result<Bytes>> {
    let sections = blocks.map_ok(|(cid, block)| {
        // Inline CIDs get no section.
        let there = hash::inline_content(&cid).is_none();
        let pieces = there.then(|| [Bytes::from(car::section_head(&cid, block.len())), block]);
        stream::iter(pieces.into_iter().flatten().map(Ok))
    });
    stream::iter([Ok(Bytes::from(car::header(roots)))]).chain(sections.try_flatten()).boxed()
}

fn all(walk: BlockWalk) -> BoxStream<'static, Result<(Cid, Bytes)>> {
    stream::try_unfold(walk, |mut walk| async move {
        let next = walk.next().await.map_err(|(cid, error)| error.context(format!("block {cid}")))?;
        Ok(next.map(|block| (block, walk)))
    })
    .boxed()
}

fn span(node: &Option<Node>, bytes: Option<(i64, Option<i64>)>) -> Range<u64> {
    let size = node.as_ref().map_or(0, Node::size);
    let from_end = |n: i64| match n {
        0.. => n.unsigned_abs(),
        _ => size.saturating_sub(n.unsigned_abs()),
    };
    match bytes {
        None => 0..size,
        Some((from, to)) => from_end(from)..to.map_or(size, |to| from_end(to).saturating_add(1).min(size)),
    }
}

/// A block's position within the entity being sent.
enum Position {
    /// The block's offset in the file, and the requested byte range. Also used for the entity's root.
    Piece(u64, Range<u64>),
    /// It is a shard of the folder.
    Shard,
}

/// A walk over one file or folder, for `dag-scope=entity`.
struct Entity {
    blocks: Arc<dyn BlockGetter>,
    waiting: Vec<(Cid, Position)>,
    visited: VisitedSet,
    /// Nodes whose links need not be followed again.
    expanded: VisitedSet,
    repeats: bool,
}

fn entity(entity: Entity) -> BoxStream<'static, Result<(Cid, Bytes)>> {
    stream::try_unfold(entity, |mut entity| async move {
        let next = entity.next().await?;
        Ok(next.map(|block| (block, entity)))
    })
    .boxed()
}

impl Entity {
    async fn next(&mut self) -> Result<Option<(Cid, Bytes)>> {
        while let Some((cid, place)) = self.waiting.pop() {
            let must_send = self.visited.insert(&cid).await? || self.repeats;
            // If the range starts inside a node, a later occurrence may need the children skipped here.
            let is_partial = matches!(&place, Position::Piece(begin, wanted) if *begin < wanted.start);
            let must_expand = may_link(&cid) && (is_partial || self.expanded.insert(&cid).await?);
            if !must_send && !must_expand {
                continue;
            }
            let block = self.blocks.get(&cid).await?;
            // A non-UnixFS block is sent without its children.
            if let Ok(node) = Node::read(&cid, block.clone()) {
                self.below(node, place)?;
            }
            if must_send {
                return Ok(Some((cid, block)));
            }
        }
        Ok(None)
    }

    /// Queues the links that belong to the same entity.
    fn below(&mut self, node: Node, place: Position) -> Result<()> {
        let mut below = Vec::new();
        match (node, place) {
            (Node::File(node, unixfs), Position::Piece(begin, wanted)) => {
                let mut at = begin + unixfs.data.as_ref().map_or(0, |data| data.len() as u64);
                for (link, size) in node.links.iter().zip(&unixfs.block_sizes) {
                    let end = at.saturating_add(*size);
                    if at < wanted.end && end > wanted.start {
                        below.push((link.cid, Position::Piece(at, wanted.clone())));
                    }
                    at = end;
                }
            }
            (Node::Shard(node, form), _) => {
                for link in node.links {
                    if form.split(link.name.as_ref())?.1.is_empty() {
                        below.push((link.cid, Position::Shard));
                    }
                }
            }
            _ => {}
        }
        below.reverse();
        self.waiting.extend(below);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use pinfold_base::runtime::block_on;
    use pinfold_ipfs::unixfs::{Attributes, BlockSink, Chunker, FileImporter, ImportOptions};
    use pinfold_ipfs::Block;
    use std::collections::HashMap;

    #[derive(Default)]
    struct MemoryBlocks(HashMap<Cid, Bytes>);

    #[async_trait]
    impl BlockSink for MemoryBlocks {
        async fn put(&mut self, block: Block) -> Result<()> {
            self.0.insert(block.cid, block.data);
            Ok(())
        }
    }

    #[async_trait]
    impl BlockGetter for MemoryBlocks {
        async fn get(&self, cid: &Cid) -> Result<Bytes> {
            Ok(self.0[cid].clone())
        }
    }

    #[test]
    fn a_range_includes_the_blocks_below_a_repeated_node() {
        // The root links twice to one node, which links to "aaaa" and "bbbb".
        let options = ImportOptions { chunker: Chunker::Size(4), links: 2, ..ImportOptions::v1() };
        let mut blocks = MemoryBlocks::default();
        let mut importer = FileImporter::new(options, Attributes::default());
        block_on(importer.push(b"aaaabbbbaaaabbbb", &mut blocks)).unwrap();
        let root = block_on(importer.finish(&mut blocks)).unwrap().cid;
        assert_eq!(blocks.0.len(), 4);
        let reader = BlockReader::of(Arc::new(blocks), FIRST_BLOCKS_TIMEOUT, &RequestMemory::default());
        let fetch = |from: i64, to: i64| {
            let options =
                CarOptions { scope: DagScope::Entity, bytes: Some((from, Some(to))), repeats: false };
            let pieces = block_on(archive(reader.clone(), root, &[], &options)).unwrap();
            let mut pieces = block_on(pieces.try_collect::<Vec<Bytes>>()).unwrap();
            pieces.sort();
            pieces
        };
        let whole = fetch(0, 15);
        assert_eq!(whole.len(), 1 + 2 * 4, "the header, then each block's head and data");
        assert_eq!(fetch(4, 11), whole);
        assert!(!fetch(4, 7).contains(&Bytes::from_static(b"aaaa")));
    }
}
