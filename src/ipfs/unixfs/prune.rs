//! Removes files from a folder. Only the blocks on the paths to those files are rewritten.

use super::hamt::{self, ShardForm};
use super::hash::{cid_of, DAG_PB};
use super::node::{DataType, PbLink, PbNode, UnixFs};
use super::BlockGetter;
use crate::Block;
use cid::Cid;
use futures::future::BoxFuture;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};

/// Deepest nesting of folders and their shards that is followed.
const MAX_LEVELS: usize = 256;

/// What is left of a folder.
#[derive(Debug)]
pub enum PrunedFolder {
    /// Every file is needed.
    Whole,
    Nothing,
    /// The new blocks of the pruned folder, with its root last.
    Part(Vec<Block>),
}

/// The files and folders that must stay, as keyed fingerprints of their CIDs.
#[derive(Default)]
pub struct NeededCids {
    keys: RandomState,
    is_covered: BTreeMap<u64, bool>,
}

impl NeededCids {
    /// `is_covered` if it is in a folder that must stay as a whole.
    pub fn add(&mut self, cid: &Cid, is_covered: bool) {
        *self.is_covered.entry(self.keys.hash_one(cid)).or_default() |= is_covered;
    }

    pub fn contains(&self, cid: &Cid) -> bool {
        self.is_covered.contains_key(&self.keys.hash_one(cid))
    }

    pub fn is_empty(&self) -> bool {
        self.is_covered.is_empty()
    }
}

struct Pruner<'a> {
    blocks: &'a dyn BlockGetter,
    needed: NeededCids,
    /// Needed CIDs that have not been found yet.
    uncovered: usize,
    /// The error for the first unreadable block.
    unread: Option<Error>,
    written: Vec<Block>,
    dropped_files: u64,
}

/// Leaves out the files of a folder that are neither needed nor in a folder that is.
///
/// A block that cannot be read may be a lost file, or a folder with needed ones. It is left out only if all
/// that is needed has been found elsewhere.
#[boxed]
pub async fn prune(blocks: &dyn BlockGetter, root: Cid, needed: NeededCids) -> Result<PrunedFolder> {
    let mut pruning = Pruner::new(blocks, needed);
    let left = pruning.keep(PbLink { cid: root, name: Default::default(), size: 0 }, 0).await?;
    if let Some(error) = pruning.unread.filter(|_| pruning.uncovered > 0) {
        return Err(error);
    }
    Ok(match left {
        _ if pruning.dropped_files == 0 => PrunedFolder::Whole,
        None => PrunedFolder::Nothing,
        Some(_) => PrunedFolder::Part(pruning.written),
    })
}

/// Returns the `needed` CIDs that are not below `root`. Stops reading once all have been found.
#[boxed]
pub async fn absent(blocks: &dyn BlockGetter, root: Cid, needed: NeededCids) -> Result<NeededCids> {
    let mut search = Pruner::new(blocks, needed);
    let mut unread = if search.cover(&root) { Vec::new() } else { vec![root] };
    let mut seen = HashSet::new();
    while let Some(cid) = unread.pop().filter(|_| search.uncovered > 0) {
        let links = search.folder(&cid).await?.map(|(links, _)| links).unwrap_or_default();
        unread.extend(
            links.into_iter().map(|link| link.cid).filter(|cid| !search.cover(cid) && seen.insert(*cid)),
        );
    }
    search.needed.is_covered.retain(|_, is_covered| !*is_covered);
    Ok(search.needed)
}

impl<'a> Pruner<'a> {
    fn new(blocks: &'a dyn BlockGetter, needed: NeededCids) -> Self {
        let uncovered = needed.is_covered.values().filter(|is_covered| !**is_covered).count();
        Pruner { blocks, needed, uncovered, unread: None, written: Vec::new(), dropped_files: 0 }
    }

    /// Prunes the target of `link`. Returns the link to what remains, if anything does.
    fn keep(&mut self, link: PbLink, level: usize) -> BoxFuture<'_, Result<Option<PbLink>>> {
        Box::pin(async move {
            if level > MAX_LEVELS {
                return Err(Error::too_large(format!(
                    "the folder is nested more than {MAX_LEVELS} levels deep"
                )));
            }
            let Some((links, mut unixfs)) = self.readable_folder(&link.cid).await else {
                self.dropped_files += 1;
                return Ok(None);
            };
            let dropped_before = self.dropped_files;
            let mut left = Vec::with_capacity(links.len());
            let needed: Vec<bool> = links.iter().map(|inner| self.cover(&inner.cid)).collect();
            for (inner, is_needed) in links.into_iter().zip(needed) {
                if is_needed {
                    left.push(inner);
                } else {
                    left.extend(self.keep(inner, level + 1).await?);
                }
            }
            if self.dropped_files == dropped_before {
                return Ok(Some(link));
            }
            if left.is_empty() {
                return Ok(None);
            }
            if unixfs.kind == DataType::Shard {
                let form = ShardForm::of(&unixfs)?;
                let places = left
                    .iter()
                    .map(|link| Ok(form.split(link.name.as_ref())?.0))
                    .collect::<Result<Vec<_>>>()?;
                unixfs.data = Some(hamt::bit_field(places.into_iter(), form.bits).into());
            }
            let node = PbNode { links: left, data: Some(unixfs.encode().into()) };
            let data = node.encode().into();
            let size = node.cumulative_size(&data);
            let cid = cid_of(u8::from(link.cid.version() == cid::Version::V1), DAG_PB, &data);
            self.written.push(Block::hashed(cid, data));
            Ok(Some(PbLink { cid, size, ..link }))
        })
    }

    /// Returns whether `cid` is needed, and if so marks it as found.
    fn cover(&mut self, cid: &Cid) -> bool {
        let Some(is_covered) = self.needed.is_covered.get_mut(&self.needed.keys.hash_one(cid)) else {
            return false;
        };
        self.uncovered -= usize::from(!std::mem::replace(is_covered, true));
        true
    }

    async fn readable_folder(&mut self, cid: &Cid) -> Option<(Vec<PbLink>, UnixFs)> {
        // Stop reading: each lost block costs a timeout, and everything needed has been found.
        if self.unread.is_some() && self.uncovered == 0 {
            return None;
        }
        self.folder(cid).await.unwrap_or_else(|error| {
            self.unread.get_or_insert(error);
            None
        })
    }

    /// The links and the message of a folder or a shard; `None` for anything else.
    async fn folder(&self, cid: &Cid) -> Result<Option<(Vec<PbLink>, UnixFs)>> {
        if cid.codec() != DAG_PB {
            return Ok(None);
        }
        let PbNode { links, data } = PbNode::decode(&self.blocks.get(cid).await?)?;
        let unixfs = UnixFs::decode(&data.unwrap_or_default())?;
        Ok(matches!(unixfs.kind, DataType::Directory | DataType::Shard).then_some((links, unixfs)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use bytes::Bytes;
    use std::collections::HashMap;

    #[derive(Default)]
    struct Blocks(HashMap<Cid, Bytes>);

    #[async_trait]
    impl BlockGetter for Blocks {
        async fn get(&self, cid: &Cid) -> Result<Bytes> {
            self.0.get(cid).cloned().ok_or_else(|| Error::not_found("lost"))
        }

        async fn size(&self, cid: &Cid) -> Result<Option<u64>> {
            Ok(self.0.get(cid).map(|block| block.len() as u64))
        }
    }

    impl Blocks {
        fn folder(&mut self, entries: &[Cid]) -> Cid {
            let link = |cid: &Cid| PbLink { cid: *cid, name: cid.to_string().into(), size: 1 };
            let directory = Bytes::from_static(&[0x08, 0x01]);
            let data: Bytes =
                PbNode { links: entries.iter().map(link).collect(), data: Some(directory) }.encode().into();
            let cid = cid_of(0, DAG_PB, &data);
            self.0.insert(cid, data);
            cid
        }
    }

    #[test]
    fn a_lost_block_is_left_out_unless_something_needed_may_be_below_it() {
        let [lost, kept, inner] = ["lost", "kept", "inner"].map(|name| cid_of(0, DAG_PB, name.as_bytes()));
        let mut blocks = Blocks::default();
        let sub = blocks.folder(&[inner]);
        let root = blocks.folder(&[lost, kept, sub]);
        let rest = blocks.folder(&[kept, sub]);
        let pruned = |blocks: &Blocks, cids: &[(Cid, bool)]| {
            let mut needed = NeededCids::default();
            cids.iter().for_each(|(cid, is_covered)| needed.add(cid, *is_covered));
            match smol::block_on(prune(blocks, root, needed)) {
                Ok(PrunedFolder::Part(written)) => Ok(written.last().map(|root| root.cid)),
                other => other.map(|_| None).map_err(|error| error.message().to_owned()),
            }
        };
        let changed_folder = [(kept, false), (inner, false)];
        assert_eq!(pruned(&blocks, &changed_folder), Ok(Some(rest)));
        blocks.0.remove(&sub);
        assert_eq!(pruned(&blocks, &changed_folder), Err("lost".to_owned()));
        assert_eq!(pruned(&blocks, &[(kept, false), (sub, false), (inner, true)]), Ok(Some(rest)));
    }
}
