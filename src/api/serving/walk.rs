//! A DAG block by block, depth first, in the order of its links: what an export writes and a count counts.
//!
//! Each block once, unless repeats are wanted. The next few are fetched while one is looked at, which is what makes it fast over a network; how many
//! is limited over the whole walk, because a malicious DAG could otherwise make every level hold some.

use bytes::Bytes;
use cid::Cid;
use pinfold_base::budget::{Priority, Reservation, BUDGET};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_ipfs::unixfs::{links_of, BlockGetter};
use smol::Task;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

/// Blocks fetched ahead, over the whole walk.
const AHEAD: usize = 16;
/// What a block is taken to need until it has arrived, in bytes.
const USUAL_BLOCK: usize = 256 << 10;
/// Most links that may wait: several of the widest nodes, one below the other.
pub(crate) const MAX_WAITING: usize = 500_000;
/// Most blocks of one walk; each visited one is remembered in eight bytes.
const MAX_VISITED: usize = 20_000_000;

struct PendingBlock {
    cid: Cid,
    fetch: Option<Task<(Result<Bytes>, Reservation)>>,
}

/// Blocks that were visited, as keyed fingerprints: nobody can construct two that are taken for one.
#[derive(Default)]
pub(crate) struct VisitedSet {
    keys: RandomState,
    seen: HashSet<u64>,
}

impl VisitedSet {
    /// Marks a CID; whether it was new.
    pub(crate) fn insert(&mut self, cid: &Cid) -> Result<bool> {
        if self.seen.len() >= MAX_VISITED {
            return Err(Error::too_large(format!("the DAG has more than {MAX_VISITED} blocks")));
        }
        Ok(self.seen.insert(self.keys.hash_one(cid)))
    }

    fn contains(&self, cid: &Cid) -> bool {
        self.seen.contains(&self.keys.hash_one(cid))
    }
}

pub(crate) struct BlockWalk {
    blocks: Arc<dyn BlockGetter>,
    waiting: Vec<PendingBlock>,
    visited: VisitedSet,
    repeats: bool,
    ahead: usize,
}

impl BlockWalk {
    pub(crate) fn new(blocks: Arc<dyn BlockGetter>, root: Cid) -> Self {
        BlockWalk::after(blocks, root, VisitedSet::default(), false)
    }

    /// A walk that leaves out what was `visited` before; with `repeats` it leaves out nothing.
    pub(crate) fn after(blocks: Arc<dyn BlockGetter>, root: Cid, visited: VisitedSet, repeats: bool) -> Self {
        let waiting = vec![PendingBlock { cid: root, fetch: None }];
        BlockWalk { blocks, waiting, visited, repeats, ahead: 0 }
    }

    /// Walks below one more root.
    pub(crate) fn add(&mut self, root: Cid) {
        self.waiting.push(PendingBlock { cid: root, fetch: None });
    }

    /// The next block. The error says which one it was, and the walk can go on without it.
    pub(crate) async fn next(&mut self) -> Result<Option<(Cid, Bytes)>, (Cid, Error)> {
        while let Some(PendingBlock { cid, fetch }) = self.waiting.pop() {
            self.ahead -= usize::from(fetch.is_some());
            if !self.visited.insert(&cid).map_err(|e| (cid, e))? && !self.repeats {
                continue;
            }
            self.fetch_ahead();
            let block = match fetch {
                Some(task) => task.await.0,
                None => self.blocks.get(&cid).await,
            };
            let block = block.map_err(|e| (cid, e))?;
            let links = links_of(&cid, &block).map_err(|e| (cid, e))?;
            if self.waiting.len() + links.len() > MAX_WAITING {
                let error =
                    Error::too_large(format!("more than {MAX_WAITING} links are waiting to be followed"));
                return Err((cid, error));
            }
            self.waiting.extend(links.into_iter().rev().map(|cid| PendingBlock { cid, fetch: None }));
            return Ok(Some((cid, block)));
        }
        Ok(None)
    }

    fn fetch_ahead(&mut self) {
        for next in self.waiting.iter_mut().rev().take(AHEAD) {
            if self.ahead >= AHEAD {
                return;
            }
            if next.fetch.is_none() && !self.visited.contains(&next.cid) {
                let Some(mut memory) = BUDGET.try_reserve(Priority::ReadAhead, USUAL_BLOCK) else { return };
                let (blocks, cid) = (self.blocks.clone(), next.cid);
                next.fetch = Some(runtime::spawn(async move {
                    let block = blocks.get(&cid).await;
                    memory.cover(block.as_ref().map_or(0, Bytes::len));
                    (block, memory)
                }));
                self.ahead += 1;
            }
        }
    }
}
