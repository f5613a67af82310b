//! Fetches the blocks that a folder lacks, and no others.
//!
//! The walk is depth first, but asks for many blocks at once. A block is stored after those that it links to,
//! as an upload stores it: a restore then reads the archives in order, and most links stay within a page of
//! the index.

use super::store::{links, ArchiveStore, BlockId, BlockSet};
use super::survey::PinRoot;
use crate::space::DiskReserve;
use bytes::Bytes;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::progress::Counter;
use pinfold_cluster::backup::MAX_BLOCKS;
use pinfold_cluster::PinPast;
use pinfold_ipfs::car::{key, stored_links};
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_ipfs::Block;
use pinfold_state::PinMode;
use std::collections::{HashMap, HashSet};

/// Maximum bytes of blocks held in memory until their children are stored. Further blocks are stored at once.
const MAX_HELD: usize = 4 << 20;
/// The memory overhead of each held block.
const HELD_OVERHEAD: usize = 320;
/// With this many links queued, the rest of a response is dropped and requested again later.
const CROWDED: usize = 100_000;
/// Maximum number of queued links; the rest are left to the next backup. A board follows only half as many.
const MAX_WAITING: usize = 1_000_000;
/// Maximum number of refusal messages to keep.
const MAX_REFUSALS: usize = 10_000;

/// Blocks whose hashes have been checked.
pub type Blocks<'a> = Box<dyn Iterator<Item = Outcome<Block>> + 'a>;

/// Where a backup gets its content.
pub trait BlockSource {
    /// The requested blocks that the source has, in order. `None` if it only serves whole pins.
    fn blocks(&self, cids: &[Cid]) -> Outcome<Option<Blocks<'_>>>;

    /// All available blocks of a pin. A [`Failure::Api`] says why some are missing, and affects no other pin.
    fn pin(&self, cid: Cid, mode: PinMode) -> Blocks<'_>;

    /// For each of these pins, whether the cluster has ever had it. Empty if the source cannot tell.
    fn pasts(&self, pins: &[Cid]) -> Outcome<Vec<PinPast>>;
}

enum Task {
    Fetch(PinRoot),
    /// The CID of a held block.
    Store(Box<[u8]>),
}

pub struct Fetcher<'a> {
    source: &'a dyn BlockSource,
    reserve: DiskReserve<'a>,
    counter: Counter,
    /// A stack: the last task runs first.
    tasks: Vec<Task>,
    /// The blocks that wait for their children, and their size.
    held: HashMap<Box<[u8]>, Box<Block>>,
    held_bytes: usize,
    /// The source has refused single blocks.
    needs_whole_pins: bool,
    /// The source's reasons for refusing pins, by [`key`].
    pub refusals: HashMap<u64, String>,
    /// Bytes added to the archives.
    pub bytes: u64,
}

/// The stored blocks whose links need not be followed again.
struct Followed<'a> {
    whole: &'a BlockSet,
    incomplete: BlockSet,
    first_new: BlockId,
}

impl<'a> Fetcher<'a> {
    pub fn new(source: &'a dyn BlockSource, reserve: DiskReserve<'a>, counter: Counter) -> Fetcher<'a> {
        let (tasks, held, refusals) = Default::default();
        Fetcher {
            source,
            reserve,
            counter,
            tasks,
            held,
            held_bytes: 0,
            needs_whole_pins: false,
            refusals,
            bytes: 0,
        }
    }

    /// Completes pins as far as the source can. It does not look below the blocks that are known to be
    /// `whole`.
    pub fn fetch_pins(&mut self, store: &mut ArchiveStore, whole: &BlockSet, pins: &[PinRoot]) -> Outcome {
        // Direct pins come last, because a new block is taken to have had its links followed.
        for mode in [PinMode::Recursive, PinMode::Direct] {
            self.fetch(store, whole, pins.iter().filter(|pin| pin.mode == mode).map(PinRoot::cid), mode)?;
        }
        if self.needs_whole_pins {
            pins.iter().try_for_each(|pin| self.download(store, pin))?;
        }
        Ok(store.index_pending()?)
    }

    fn download(&mut self, store: &mut ArchiveStore, pin: &PinRoot) -> Outcome {
        for block in self.source.pin(pin.cid(), pin.mode) {
            match block {
                Ok(block) if store.has(&block.cid.to_bytes())? => {}
                Ok(block) => self.store(store, &block)?,
                Err(Failure::Api(_)) if self.refusals.len() >= MAX_REFUSALS => {}
                Err(Failure::Api(refusal)) => _ = self.refusals.insert(key(&pin.cid()), refusal.message),
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }

    /// Fetches the missing blocks of arbitrary DAGs, unless the source refuses single blocks.
    pub fn fetch(
        &mut self,
        store: &mut ArchiveStore,
        whole: &BlockSet,
        roots: impl Iterator<Item = Cid>,
        mode: PinMode,
    ) -> Outcome {
        let roots = roots.filter(|root| mode == PinMode::Recursive || inline_content(root).is_none());
        let mut roots = roots
            .flat_map(|root| stored_links(vec![root]))
            .map(|root| Task::Fetch(PinRoot::new(&root, mode)));
        let mut followed =
            Followed { whole, incomplete: BlockSet::default(), first_new: store.index.next_block() };
        while !self.needs_whole_pins {
            let round = self.next_round(store, &mut followed, &mut roots)?;
            if round.is_empty() {
                break;
            }
            if let Err(failure) = self.run(store, round) {
                // Store the held parents, or the blocks fetched so far would look unneeded.
                let _ = self.held.values().try_for_each(|block| store.add(block).map(drop));
                return Err(failure);
            }
        }
        Ok(store.index_pending()?)
    }

    /// The next tasks, with as many missing blocks as one request may name.
    fn next_round(
        &mut self,
        store: &ArchiveStore,
        followed: &mut Followed<'_>,
        roots: &mut impl Iterator<Item = Task>,
    ) -> Result<Vec<Task>> {
        let (mut round, mut asked) = (Vec::new(), HashSet::new());
        while asked.len() < MAX_BLOCKS {
            let Some(task) = self.tasks.pop().or_else(|| roots.next()) else { break };
            if let Task::Fetch(PinRoot { bytes: cid, mode }) = &task {
                if self.held.contains_key(cid) || asked.contains(cid) || store.is_pending(cid) {
                    continue;
                }
                if let Some(block) = store.index.find(cid)? {
                    let is_done = *mode == PinMode::Direct
                        || block >= followed.first_new
                        || followed.whole.contains(block);
                    if !is_done && followed.incomplete.insert(block) {
                        self.follow_stored(store, block)?;
                    }
                    continue;
                }
                asked.insert(cid.clone());
            }
            round.push(task);
        }
        Ok(round)
    }

    fn follow_stored(&mut self, store: &ArchiveStore, block: BlockId) -> Result<()> {
        let (page, position) = store.index.locate(block)?;
        let first = self.tasks.len();
        let links = (0..MAX_WAITING.saturating_sub(first)).map_while(|number| page.link(position, number));
        self.tasks.extend(links.filter_map(|link| Cid::try_from(link.cid).ok()).map(fetch_below));
        self.tasks[first..].reverse();
        Ok(())
    }

    fn run(&mut self, store: &mut ArchiveStore, round: Vec<Task>) -> Outcome {
        let cid_of = |task: &Task| if let Task::Fetch(wanted) = task { Some(wanted.cid()) } else { None };
        let Some(answer) = self.source.blocks(&Vec::from_iter(round.iter().filter_map(cid_of)))? else {
            self.needs_whole_pins = true;
            return Ok(());
        };
        let (mut answer, mut round, mut later) = (answer.peekable(), round.into_iter(), Vec::new());
        for task in round.by_ref() {
            let wanted = match task {
                Task::Fetch(wanted) => wanted,
                Task::Store(cid) if later.is_empty() => {
                    self.store(store, &self.held[&cid].clone())?;
                    self.held_bytes -=
                        self.held.remove(&cid).map_or(0, |block| block.data.len() + HELD_OVERHEAD);
                    continue;
                }
                task => {
                    later.push(task);
                    continue;
                }
            };
            let cid = wanted.cid();
            let next = answer.next_if(|block| block.as_ref().map_or(true, |block| block.cid == cid));
            let Some(block) = next.transpose()? else { continue };
            let mut below = if wanted.mode == PinMode::Recursive { links(&block) } else { Vec::new() };
            below.truncate(MAX_WAITING.saturating_sub(self.tasks.len() + later.len()));
            let is_held = !below.is_empty() && self.held_bytes < MAX_HELD;
            later.extend(below.into_iter().map(fetch_below));
            if is_held {
                self.held_bytes += block.data.len() + HELD_OVERHEAD;
                // Copy the data, so that the block does not keep the whole receive buffer alive.
                let copy = Block::hashed(cid, Bytes::copy_from_slice(&block.data));
                self.held.insert(wanted.bytes.clone(), Box::new(copy));
                later.push(Task::Store(wanted.bytes));
            } else {
                self.store(store, &block)?;
            }
            if later.len() >= MAX_BLOCKS && self.tasks.len() + later.len() > CROWDED {
                break;
            }
        }
        self.tasks.extend(later.into_iter().chain(round).rev());
        Ok(())
    }

    fn store(&mut self, store: &mut ArchiveStore, block: &Block) -> Result<()> {
        self.reserve.take(block.data.len())?;
        let bytes = store.add(block)?;
        self.bytes += bytes;
        self.counter.add(bytes);
        Ok(())
    }
}

fn fetch_below(cid: Cid) -> Task {
    Task::Fetch(PinRoot::new(&cid, PinMode::Recursive))
}
