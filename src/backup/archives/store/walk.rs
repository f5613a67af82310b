//! Walks DAGs in the index, without reading any archive.

use super::index::{BlockId, BlockIndex};
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_ipfs::car::stored_links;
use std::collections::BTreeMap;

const WORDS: usize = 32;
const CHUNK_BITS: u32 = WORDS as u32 * u64::BITS;

/// A bit for each block. It is sparse, so that a set for one small pin costs next to nothing.
#[derive(Clone, Default)]
pub struct BlockSet(BTreeMap<u32, Box<[u64; WORDS]>>);

fn word_and_bit(block: BlockId) -> (usize, u64) {
    ((block % CHUNK_BITS / u64::BITS) as usize, 1 << (block % u64::BITS))
}

impl BlockSet {
    pub fn contains(&self, block: BlockId) -> bool {
        let (word, bit) = word_and_bit(block);
        self.0.get(&(block / CHUNK_BITS)).is_some_and(|words| words[word] & bit != 0)
    }

    /// Returns whether the block is new.
    pub fn insert(&mut self, block: BlockId) -> bool {
        let (word, bit) = word_and_bit(block);
        let word = &mut self.0.entry(block / CHUNK_BITS).or_default()[word];
        std::mem::replace(word, *word | bit) & bit == 0
    }
}

/// A block whose links are being followed.
struct Frame {
    block: BlockId,
    next_link: u32,
    is_whole: bool,
}

/// Visits each block once over all its roots, children first.
#[derive(Default)]
pub struct DagWalk {
    visited: BlockSet,
    /// Blocks that are there with everything below them.
    pub whole: BlockSet,
    roots: Vec<Cid>,
    stack: Vec<Frame>,
    /// How many blocks were found missing since [`DagWalk::start`]. Zero means that the root is whole.
    pub missing: usize,
}

impl DagWalk {
    pub fn start(&mut self, root: &Cid) {
        (self.roots, self.missing) = (stored_links(vec![*root]), 0);
        // An error may have ended the last walk.
        self.stack.clear();
    }

    /// Makes later walks revisit incomplete blocks. Call it after adding blocks.
    pub fn forget_failures(&mut self) {
        self.visited = self.whole.clone();
    }

    /// Calls `visit` for the next block, which counts as missing if `visit` returns false. Returns false at
    /// the end.
    pub fn step(&mut self, index: &BlockIndex, visit: impl FnOnce(BlockId) -> Result<bool>) -> Result<bool> {
        loop {
            let Some(frame) = self.stack.last_mut() else {
                let Some(root) = self.roots.pop() else { return Ok(false) };
                self.enter(index.find(&root.to_bytes())?);
                continue;
            };
            let Frame { block, next_link, is_whole } = *frame;
            let (page, position) = index.locate(block)?;
            if let Some(link) = page.link(position, next_link as usize) {
                frame.next_link += 1;
                self.enter(match link.position {
                    Some(target) => Some(block - position as u32 + target as u32),
                    None => index.find(link.cid)?,
                });
                continue;
            }
            self.stack.pop();
            let is_there = visit(block)?;
            if is_there && is_whole {
                self.whole.insert(block);
            } else {
                self.fail_parent(usize::from(!is_there));
            }
            return Ok(true);
        }
    }

    fn enter(&mut self, block: Option<BlockId>) {
        match block {
            Some(block) if self.visited.insert(block) => {
                self.stack.push(Frame { block, next_link: 0, is_whole: true })
            }
            Some(block) if self.whole.contains(block) => {}
            Some(_) => self.fail_parent(0),
            None => self.fail_parent(1),
        }
    }

    fn fail_parent(&mut self, newly_missing: usize) {
        self.missing = (self.missing + newly_missing).max(1);
        if let Some(parent) = self.stack.last_mut() {
            parent.is_whole = false;
        }
    }
}
