//! Walks a DAG depth first, in link order, for exports and statistics.
//!
//! Each block is yielded once unless repeats are requested. The next few are prefetched to hide network
//! latency. That limit applies to the whole walk, because a malicious DAG could otherwise make every level
//! hold prefetched blocks.

use bytes::Bytes;
use cid::Cid;
use pinfold_base::budget::{Priority, Reservation, BUDGET};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::spill::FingerprintSet;
use pinfold_ipfs::unixfs::{links_of, BlockGetter};
use smol::Task;
use std::sync::Arc;

/// Blocks fetched ahead, over the whole walk.
const AHEAD: usize = 16;
/// Bytes reserved for a block until its real size is known.
const USUAL_BLOCK: usize = 256 << 10;
/// Maximum number of queued links: enough for several levels of the widest nodes.
pub(crate) const MAX_WAITING: usize = 500_000;
/// Bytes of memory for each of them.
const WAITING_LINK: usize = 80;
/// Most blocks of one walk; each visited one is remembered in eight bytes of a temporary file.
const MAX_VISITED: usize = 20_000_000;

struct PendingBlock {
    /// In its binary form, which is a quarter of the size of a [`Cid`].
    cid: Box<[u8]>,
    fetch: Option<Task<(Result<Bytes>, Reservation)>>,
}

impl PendingBlock {
    fn new(cid: Cid) -> PendingBlock {
        PendingBlock { cid: cid.to_bytes().into(), fetch: None }
    }

    fn cid(&self) -> Cid {
        Cid::try_from(&self.cid[..]).expect("a CID as it was packed")
    }
}

#[derive(Default)]
pub(crate) struct VisitedSet(FingerprintSet);

impl VisitedSet {
    /// Marks a CID as visited, and returns whether it was new.
    pub(crate) async fn insert(&mut self, cid: &Cid) -> Result<bool> {
        if self.0.count() >= MAX_VISITED {
            return Err(Error::too_large(format!("the DAG has more than {MAX_VISITED} blocks")));
        }
        self.0.insert(cid).await
    }
}

pub(crate) struct BlockWalk {
    blocks: Arc<dyn BlockGetter>,
    waiting: Vec<PendingBlock>,
    /// For the waiting links.
    memory: Reservation,
    visited: VisitedSet,
    repeats: bool,
    follows_links: bool,
    ahead: usize,
}

impl BlockWalk {
    pub(crate) fn new(blocks: Arc<dyn BlockGetter>, root: Cid) -> Self {
        BlockWalk::after(blocks, root, VisitedSet::default(), false)
    }

    /// A walk that leaves out what was `visited` before; with `repeats` it leaves out nothing.
    pub(crate) fn after(blocks: Arc<dyn BlockGetter>, root: Cid, visited: VisitedSet, repeats: bool) -> Self {
        let waiting = vec![PendingBlock::new(root)];
        BlockWalk { blocks, waiting, memory: BUDGET.empty(), visited, repeats, follows_links: true, ahead: 0 }
    }

    pub(crate) fn without_root(blocks: Arc<dyn BlockGetter>) -> Self {
        BlockWalk { waiting: Vec::new(), ..BlockWalk::new(blocks, Cid::default()) }
    }

    /// A walk of these blocks alone, in their order.
    pub(crate) fn only(blocks: Arc<dyn BlockGetter>, cids: Vec<Cid>) -> Self {
        let waiting = cids.into_iter().rev().map(PendingBlock::new).collect();
        BlockWalk { waiting, follows_links: false, ..BlockWalk::without_root(blocks) }
    }

    /// Walks below one more root.
    pub(crate) fn add(&mut self, root: Cid) {
        self.waiting.push(PendingBlock::new(root));
    }

    /// The next block. The error says which one it was, and the walk can go on without it.
    pub(crate) async fn next(&mut self) -> Result<Option<(Cid, Bytes)>, (Cid, Error)> {
        while let Some(next) = self.waiting.pop() {
            let (cid, fetch) = (next.cid(), next.fetch);
            self.ahead -= usize::from(fetch.is_some());
            if !self.visited.insert(&cid).await.map_err(|e| (cid, e))? && !self.repeats {
                continue;
            }
            self.fetch_ahead();
            let block = match fetch {
                Some(task) => task.await.0,
                None => self.blocks.get(&cid).await,
            };
            let block = block.map_err(|e| (cid, e))?;
            if !self.follows_links {
                return Ok(Some((cid, block)));
            }
            let links = links_of(&cid, &block).map_err(|e| (cid, e))?;
            if self.waiting.len() + links.len() > MAX_WAITING {
                let error =
                    Error::too_large(format!("more than {MAX_WAITING} links are waiting to be followed"));
                return Err((cid, error));
            }
            self.waiting.extend(links.into_iter().rev().map(PendingBlock::new));
            self.memory.cover(self.waiting.len() * WAITING_LINK);
            return Ok(Some((cid, block)));
        }
        Ok(None)
    }

    fn fetch_ahead(&mut self) {
        for next in self.waiting.iter_mut().rev().take(AHEAD) {
            if self.ahead >= AHEAD {
                return;
            }
            if next.fetch.is_none() && self.visited.0.contains(next.cid()) == Ok(false) {
                let Some(mut memory) = BUDGET.try_reserve(Priority::ReadAhead, USUAL_BLOCK) else { return };
                let read = pinfold_ipfs::unixfs::start_read(self.blocks.clone(), next.cid());
                next.fetch = Some(runtime::spawn(async move {
                    let block = read.await;
                    memory.cover(block.as_ref().map_or(0, Bytes::len));
                    (block, memory)
                }));
                self.ahead += 1;
            }
        }
    }
}
