//! Tracks which parts of a DAG are complete in an archive, whatever the order of its blocks.

use crate::unixfs::{hash, links_of};
use crate::Block;
use bytes::Bytes;
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::PinMode;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

/// Limit on the blocks of a checked DAG, the same as for an export. Each is remembered in eight bytes.
const MAX_BLOCKS: usize = 20_000_000;

/// A CID's fingerprint for sets and maps. It is keyed, so nobody can construct a collision.
pub fn key(cid: &Cid) -> u64 {
    static KEYS: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    KEYS.hash_one(cid)
}

/// All blocks are known by their [`key`]s.
#[derive(Default)]
pub struct CompletenessCheck {
    /// Blocks that have arrived, with everything below them.
    whole: HashSet<u64>,
    /// Other blocks that have arrived, and how many of their links are not whole.
    unfinished: HashMap<u64, usize>,
    /// Blocks that are needed and not whole, and the blocks that link to them.
    needed: HashMap<u64, Vec<u64>>,
}

impl CompletenessCheck {
    pub fn of(roots: &[Cid]) -> CompletenessCheck {
        let needed = stored_blocks(roots.to_vec()).into_iter().map(|root| (root, Vec::new())).collect();
        CompletenessCheck { needed, ..CompletenessCheck::default() }
    }

    /// Returns whether the block is new.
    pub fn add(&mut self, block: &Block) -> Result<bool> {
        if self.has(&block.cid) {
            return Ok(false);
        }
        if self.whole.len() + self.unfinished.len() + self.needed.len() > MAX_BLOCKS {
            return Err(Error::too_large(format!("the DAG has more than {MAX_BLOCKS} blocks")));
        }
        let parent = key(&block.cid);
        // Links that cannot be followed are refused when the block is pinned, with the reason.
        let mut links = stored_blocks(links_of(&block.cid, &block.data).unwrap_or_default());
        links.retain(|link| !self.whole.contains(link));
        for link in &links {
            self.needed.entry(*link).or_default().push(parent);
        }
        if links.is_empty() {
            self.finish(parent);
        } else {
            self.unfinished.insert(parent, links.len());
        }
        Ok(true)
    }

    fn finish(&mut self, block: u64) {
        let mut finished = vec![block];
        while let Some(block) = finished.pop() {
            self.whole.insert(block);
            self.unfinished.remove(&block);
            for parent in self.needed.remove(&block).unwrap_or_default() {
                let Some(left) = self.unfinished.get_mut(&parent) else { continue };
                *left -= 1;
                finished.extend((*left == 0).then_some(parent));
            }
        }
    }

    /// Whether a block has arrived, or is inlined in its CID.
    pub fn has(&self, cid: &Cid) -> bool {
        let key = key(cid);
        self.whole.contains(&key) || self.unfinished.contains_key(&key) || hash::inline_content(cid).is_some()
    }

    /// Whether a block has arrived with everything below it.
    pub fn is_whole(&self, cid: &Cid) -> bool {
        stored_blocks(vec![*cid]).iter().all(|block| self.whole.contains(block))
    }

    /// Whether every block that a pin in this mode needs has arrived.
    pub fn covers(&self, cid: &Cid, mode: PinMode) -> bool {
        match mode {
            PinMode::Direct => self.has(cid),
            PinMode::Recursive => self.is_whole(cid),
        }
    }

    /// Whether a block is still missing although it is a root, or is linked from a block that has arrived.
    pub fn awaits(&self, cid: &Cid) -> bool {
        self.needed.contains_key(&key(cid)) && !self.has(cid)
    }

    pub fn awaits_any(&self) -> bool {
        !self.needed.is_empty()
    }

    /// How many blocks have arrived.
    pub fn blocks(&self) -> usize {
        self.whole.len() + self.unfinished.len()
    }

    /// How many blocks are known to be missing.
    pub fn missing(&self) -> usize {
        self.needed.keys().filter(|block| !self.unfinished.contains_key(block)).count()
    }

    /// Counts a DAG that was checked elsewhere as whole, for [`CompletenessCheck::is_whole`].
    pub fn include_whole(&mut self, cid: &Cid) {
        self.whole.extend(stored_blocks(vec![*cid]));
    }

    /// Adds the complete DAGs of another archive, for [`CompletenessCheck::is_whole`].
    pub fn include(&mut self, other: CompletenessCheck) {
        self.whole.extend(other.whole);
    }
}

/// Replaces each identity CID with the links of its inlined block, recursively.
pub fn stored_links(mut links: Vec<Cid>) -> Vec<Cid> {
    let mut next = 0;
    while let Some(link) = links.get(next).copied() {
        if let Some(content) = hash::inline_content(&link) {
            links.extend(links_of(&link, &Bytes::copy_from_slice(content)).unwrap_or_default());
        }
        next += 1;
    }
    links.retain(|link| hash::inline_content(link).is_none());
    links
}

fn stored_blocks(links: Vec<Cid>) -> Vec<u64> {
    stored_links(links).iter().map(key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unixfs::node::{PbLink, PbNode};

    fn node(name: &str, links: &[&Block]) -> Block {
        let link = |block: &&Block| PbLink { cid: block.cid, name: "".into(), size: 1 };
        let data =
            PbNode { links: links.iter().map(link).collect(), data: Some(name.to_owned().into()) }.encode();
        Block::hashed(hash::cid_of(0, hash::DAG_PB, &data), data.into())
    }

    #[test]
    fn a_missing_block_spoils_exactly_what_is_above_it_in_any_order() {
        let (shared, own) = (node("shared", &[]), node("own", &[]));
        let (a, b) = (node("a", &[&shared, &shared]), node("b", &[&shared, &own]));
        let root = node("root", &[&a, &b]);
        let blocks = [&root, &a, &shared, &b, &own];
        let spoiled = [vec![0], vec![0, 1], vec![0, 1, 2, 3], vec![0, 3], vec![0, 3, 4], vec![]];
        for (lost, spoiled) in spoiled.iter().enumerate() {
            for (first, step) in (0..5).flat_map(|first| (1..5).map(move |step| (first, step))) {
                let mut dag = CompletenessCheck::of(&[root.cid]);
                for at in (0..5).map(|n| (first + n * step) % 5).filter(|at| *at != lost) {
                    assert_eq!((dag.add(blocks[at]), dag.add(blocks[at])), (Ok(true), Ok(false)));
                }
                let found: Vec<usize> = (0..5).filter(|at| !dag.is_whole(&blocks[*at].cid)).collect();
                assert_eq!((&found, dag.missing()), (spoiled, usize::from(lost < 5)), "without block {lost}");
            }
        }
    }
}
