//! Derives the blocks to serve and announce from the roots that the cluster declares public. See decision 32.
//!
//! A review compares the roots with the [`graph`], and walks only what is new. A long walk is spread over
//! many reviews, so that no withdrawal has to wait for its end.

mod counts;
mod folder;
mod graph;
mod run;
mod table;

pub(super) use graph::{Announcement, ContentKey, PublicBlocks};

use super::announce::Position;
use super::PublicNode;
use bytes::Bytes;
use cid::Cid;
use graph::{Board, Graph, Link};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::Notify;
use pinfold_base::types::PinMode;
use pinfold_config::Provide;
use pinfold_ipfs::PinTask;
use roaring::RoaringBitmap;
use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long new roots are walked before old ones are withdrawn, so that what two versions share is served
/// without a gap.
const HANDOVER: Duration = Duration::from_millis(500);
/// A review walks this many times as long as it took to compare the roots, within these bounds.
const WALK: (u32, Duration, Duration) = (4, Duration::from_millis(500), Duration::from_secs(20));
/// Withdrawn roots that are kept while content is on its way, which may be their next version.
const MAX_WITHDRAWN: usize = 64;

/// Something public that this board should serve.
pub struct PublicRoot {
    pub content: PinTask,
    /// In seconds since 1970. What is new is announced first.
    pub since: i64,
    /// Whether the board must fetch it although it is not allocated here.
    pub needs_copy: bool,
    /// Each file of a public folder counts as a root.
    pub is_folder: bool,
    /// It is fetched, but not served, until it has been searched for private files.
    pub is_unchecked: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReviewProgress {
    Finished,
    /// The next review should follow at once.
    Unfinished,
}

pub(super) struct Catalogue {
    keys: RandomState,
    /// Locked during a review.
    state: Mutex<ReviewState>,
    /// The graph's block list; `None` once a lookup has found damage.
    blocks: Mutex<Option<Arc<PublicBlocks>>>,
    roots: AtomicUsize,
    /// The roots that would be served if they were not unchecked.
    unchecked: AtomicUsize,
    to_announce: AtomicUsize,
    is_built: AtomicBool,
    /// Like `is_built`, but as of the end of the last review, and with the marked folders.
    was_built: AtomicBool,
    stale: Arc<Notify>,
}

struct ReviewState {
    graph: Graph,
    /// Fingerprints of the folders and served pins whose copies are incomplete.
    incomplete: HashSet<u64>,
    /// Whether the graph comes from a checkpoint, and has not been reviewed yet.
    is_loaded: bool,
    progress: ReviewProgress,
}

/// The result of comparing the offered roots with the graph.
#[derive(Default)]
struct Comparison {
    served: RoaringBitmap,
    has_added: bool,
    /// Some roots are deferred until the walk catches up.
    has_backlog: bool,
    /// Some roots are not stored here yet.
    awaits_content: bool,
    /// Why no more could be added.
    failure: Option<Error>,
}

impl Catalogue {
    /// Blocking.
    pub fn new(folder: &Path, provide: Provide, stale: Arc<Notify>) -> Result<Catalogue> {
        let mut graph = Graph::new(folder::RunFolder::open(folder)?, provide);
        let is_loaded = graph.load_checkpoint();
        let blocks = Mutex::new(Some(graph.blocks().clone()));
        let (keys, incomplete, roots, unchecked, to_announce, is_built, was_built) = Default::default();
        let state =
            Mutex::new(ReviewState { graph, incomplete, is_loaded, progress: ReviewProgress::Finished });
        Ok(Catalogue { keys, state, blocks, roots, unchecked, to_announce, is_built, was_built, stale })
    }

    pub fn roots(&self) -> usize {
        self.roots.load(Relaxed)
    }

    pub fn unchecked(&self) -> usize {
        self.unchecked.load(Relaxed)
    }

    /// Includes the keys that are announced already.
    pub fn to_announce(&self) -> usize {
        self.to_announce.load(Relaxed)
    }

    /// Whether a walk has finished since the catalogue was last emptied.
    pub fn is_built(&self) -> bool {
        self.is_built.load(Relaxed)
    }

    /// Whether public blocks may be missing because the list is being built afresh.
    pub fn is_building(&self) -> bool {
        !self.was_built.load(Relaxed)
    }

    pub fn blocks(&self) -> Option<Arc<PublicBlocks>> {
        self.blocks.lock().clone()
    }

    /// Blocking.
    pub fn contains(&self, cid: &Cid) -> bool {
        self.read(|blocks| blocks.contains(cid)).unwrap_or(false)
    }

    /// Like [`PublicBlocks::keys_in`], but also returns the list that the keys' owners refer to. Blocking.
    pub fn keys_in(
        &self,
        region: RangeInclusive<Position>,
        limit: usize,
    ) -> Option<(Arc<PublicBlocks>, Vec<ContentKey>)> {
        self.read(|blocks| Ok((blocks.clone(), blocks.keys_in(region, limit)?)))
    }

    /// Returns `None` if the list is damaged, and has it built again.
    fn read<T>(&self, read: impl FnOnce(&Arc<PublicBlocks>) -> Result<T>) -> Option<T> {
        let blocks = self.blocks()?;
        let discard = |error| {
            if self.blocks.lock().take_if(|current| Arc::ptr_eq(current, &blocks)).is_some() {
                log::warn!(target: "public", "{error}; building it again");
                self.stale.notify();
            }
        };
        read(&blocks).map_err(discard).ok()
    }
}

impl PublicNode {
    /// Serves and announces the offered roots that are stored here, and nothing else. Blocking.
    ///
    /// # Errors
    /// If some roots cannot be served. Roots that are no longer offered are withdrawn even then.
    pub fn review(&self, offers: &mut dyn Iterator<Item = Result<PublicRoot>>) -> Result<ReviewProgress> {
        let (catalogue, state) = (&self.catalogue, &mut *self.catalogue.state.lock());
        let suspensions = self.announcer.suspensions();
        if catalogue.blocks.lock().is_none() || state.graph.lists_blocks() == self.exposure.is_everything() {
            self.clear_catalogue(state);
        }
        let done = self.update_catalogue(state, offers).unwrap_or_else(|damage| {
            self.clear_catalogue(state);
            if !state.is_loaded {
                return Err(damage);
            }
            log::warn!(target: "public", "{damage}; building it again");
            Ok(ReviewProgress::Unfinished)
        });
        state.is_loaded = false;
        state.progress = done.clone().unwrap_or(ReviewProgress::Finished);
        catalogue.roots.store(state.graph.root_count(), Relaxed);
        catalogue.to_announce.store(state.graph.to_announce(), Relaxed);
        catalogue.is_built.fetch_or(state.progress == ReviewProgress::Finished, Relaxed);
        let awaits_folder =
            catalogue.is_building() && state.incomplete.iter().any(|id| self.copies.is_expected(*id));
        catalogue.was_built.store(catalogue.is_built() && !awaits_folder, Relaxed);
        self.announcer.end_review(suspensions);
        match &done {
            // Another node may be using the folder by now.
            _ if self.is_closed() => {}
            Ok(ReviewProgress::Finished) => state.graph.checkpoint(),
            Err(error) if error.kind() == Kind::Full => state.graph.discard_checkpoint(),
            _ => {}
        }
        done
    }

    /// Frees the space of the catalogue in a node's folder, for a board that is private. Blocking.
    pub fn delete_catalogue(folder: &Path) {
        folder::RunFolder::open(folder).iter().for_each(|folder| folder.remove_all_but(&[]));
    }

    /// Whether a public pin will be served once this board has copied it.
    pub(super) fn is_copying(&self, root: &Cid) -> bool {
        self.copies.is_expected(self.copy_id(root))
    }

    /// Whether this board has all of a public pin that is allocated only to others.
    pub fn has_copied(&self, root: &Cid) -> bool {
        self.copies.is_done(self.copy_id(root))
    }

    fn copy_id(&self, root: &Cid) -> u64 {
        self.catalogue.keys.hash_one((root, PinMode::Recursive, false))
    }

    fn clear_catalogue(&self, state: &mut ReviewState) {
        self.announcer.retain(|_| false);
        self.catalogue.is_built.store(false, Relaxed);
        state.graph.clear(!self.exposure.is_everything());
        let _old = self.catalogue.blocks.lock().replace(state.graph.blocks().clone());
    }

    /// The outer error means that the graph is damaged. After the inner one, it is still consistent.
    fn update_catalogue(
        &self,
        state: &mut ReviewState,
        offers: &mut dyn Iterator<Item = Result<PublicRoot>>,
    ) -> Result<Result<ReviewProgress>> {
        let began = Instant::now();
        let Comparison { served, has_added, has_backlog, awaits_content, failure } =
            self.compare(state, offers)?;
        let time = (began.elapsed() * WALK.0).clamp(WALK.1, WALK.2);
        let graph = &mut state.graph;
        if has_added {
            // A write that fails is tried again below.
            let _ = unless_damaged(self.walk(graph, HANDOVER))?;
        }
        graph.retain_roots(&served)?;
        self.announcer.retain(|owner| graph.blocks().is_served(owner));
        if state.progress == ReviewProgress::Finished {
            graph.retry_missing();
        }
        let walked = unless_damaged(self.walk(graph, time))?;
        let done =
            failure
                .map_or(walked, Err)
                .map(|walked| if has_backlog { ReviewProgress::Unfinished } else { walked });

        let is_full = done.as_ref().is_err_and(|error| error.kind() == Kind::Full);
        let expects_more = awaits_content || done != Ok(ReviewProgress::Finished);
        if is_full || !expects_more || graph.withdrawn_count() > MAX_WITHDRAWN {
            graph.forget_withdrawn()?;
            // In these cases no merge would free the space, so start afresh.
            if graph.root_count() == 0 || is_full && graph.is_mostly_garbage() {
                self.clear_catalogue(state);
            }
        }
        Ok(done)
    }

    /// Adds the new roots. An unreadable root counts as private, and so do all later roots.
    fn compare(
        &self,
        state: &mut ReviewState,
        offers: &mut dyn Iterator<Item = Result<PublicRoot>>,
    ) -> Result<Comparison> {
        let (mut found, mut copied, mut new_folders) = (Comparison::default(), HashSet::new(), Vec::new());
        let (incomplete, mut unreadable, mut unchecked) = (std::mem::take(&mut state.incomplete), None, 0);
        for offer in offers.map_while(|offer| offer.map_err(|error| unreadable = Some(error)).ok()) {
            let PinTask { cid, mode, .. } = offer.content;
            let id = self.catalogue.keys.hash_one((cid, mode, offer.is_folder));
            copied.extend(offer.needs_copy.then_some(id));
            let has_copy = || offer.needs_copy && self.copies.ensure(id, &offer.content);
            if offer.is_unchecked {
                unchecked += usize::from(self.node.holds(&cid, mode) == Ok(true) || has_copy());
                found.awaits_content = true;
                continue;
            }
            let known = state.graph.served_root(&self.link_to(&offer), mode)?;
            found.served.extend(known);
            if known.is_some() && !incomplete.contains(&id) {
                continue;
            }
            let is_held = self.node.holds(&cid, mode).map_err(|error| found.failure = Some(error));
            let is_here = is_held == Ok(true) || has_copy();
            found.awaits_content |= !is_here;
            // What was copied before the start is served while that copy is checked.
            let was_copied = !is_here
                && state.is_loaded
                && offer.needs_copy
                && state.graph.has_root(&self.link_to(&offer), mode)?;
            state
                .incomplete
                .extend((!is_here && (offer.is_folder || was_copied || known.is_some())).then_some(id));
            match known {
                None if offer.is_folder => new_folders.push(offer),
                None if is_here && state.graph.has_backlog() => found.has_backlog = true,
                None if is_here || was_copied => self.add_root(state, &offer, &mut found)?,
                _ => {}
            }
        }
        // Folders are added last so that they are walked first. They do not wait for their copies, since one
        // unavailable file would then keep all others from being served.
        for offer in &new_folders {
            self.add_root(state, offer, &mut found)?;
        }
        self.copies.retain(&copied);
        self.catalogue.unchecked.store(unchecked, Relaxed);
        found.failure = found.failure.or(unreadable);
        Ok(found)
    }

    fn link_to(&self, offer: &PublicRoot) -> Link {
        let announces_files = offer.is_folder && self.settings.provide == Provide::Roots;
        Link { cid: offer.content.cid, since: offer.since, announces_files }
    }

    fn add_root(&self, state: &mut ReviewState, offer: &PublicRoot, found: &mut Comparison) -> Result<()> {
        if found.failure.is_some() {
            return Ok(());
        }
        match unless_damaged(state.graph.add_root(self, &self.link_to(offer), offer.content.mode))? {
            Ok(node) => {
                found.served.insert(node);
                found.has_added = true;
            }
            Err(error) => found.failure = Some(error),
        }
        Ok(())
    }

    fn walk(&self, graph: &mut Graph, time: Duration) -> Result<ReviewProgress> {
        let began = Instant::now();
        while began.elapsed() < time {
            if self.is_closed() {
                return Err(Error::cancelled("this board has left the public network"));
            }
            if !graph.step(self)? {
                return Ok(ReviewProgress::Finished);
            }
        }
        Ok(ReviewProgress::Unfinished)
    }
}

/// Separates damage to the graph from the failures after which the graph is still usable.
fn unless_damaged<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(error) if error.kind() == Kind::Corrupt => Err(error),
        other => Ok(other),
    }
}

impl Board for PublicNode {
    fn is_leaf(&self, cid: &Cid) -> bool {
        self.node.blocks().is_dag_pb_leaf(cid)
    }

    fn block(&self, cid: &Cid) -> Option<Bytes> {
        // The store reports and repairs its own damage.
        super::routers::logged(self.node.blocks().get_as_written(cid))?
    }

    fn offer_announcement(&self, announcement: Announcement<'_>) {
        self.announcer.offer(&announcement);
    }
}
