//! The walk over a DAG: what a recursive pin must hold, and what the garbage collection must leave alone.
//!
//! Depth first, so that what waits is a path and its siblings, not a level. Visited blocks are remembered as keyed
//! 64-bit fingerprints (eight bytes each instead of a hundred); the key is random, so that nobody can construct two
//! blocks that the walk takes for one.

use super::blocks::{BlockStore, Hash, LeaseId};
use super::shortcuts::Epoch;
use super::uploaded::UploadedDags;
use crate::unixfs::hash::inline_content;
use crate::unixfs::{links_of, may_link, LINKING};
use bytes::Bytes;
use cid::Cid;
use pinfold_base::error::{Error, Kind, Result};
use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

/// Blocks visited in one step on a blocking thread, before progress is told and cancellation noticed.
const STEP: usize = 2_000;
/// The same when every block is hashed.
const HASHING_STEP: usize = 32;
/// Most links that may wait: several of the widest nodes that fit into a block, one below the other.
const MAX_WAITING: usize = 500_000;
/// Leaves that a walk remembers if it only wants to avoid reading them twice.
const RECENT_LEAVES: usize = 50_000;

/// Which blocks a walk reads. Of the others it only asks whether they are in the index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadPolicy {
    /// Those that have links. A dag-pb leaf is recognised by its first bytes.
    Branches,
    /// Those whose codec allows links.
    Linkable,
    /// All of them, from the disk and checked against their hashes.
    Everything,
}

pub(crate) struct DagWalk {
    reading: ReadPolicy,
    keys: RandomState,
    visited: HashSet<u64>,
    waiting: Vec<Cid>,
    reached: u64,
    /// What was visited since the beginning of an attempt.
    attempt: Option<Vec<u64>>,
    /// Oldest first; `None` if no leaf is ever forgotten.
    recent_leaves: Option<VecDeque<u64>>,
    /// DAGs that need no visit.
    uploaded: Option<(Arc<UploadedDags>, Epoch)>,
    has_skipped: bool,
}

impl DagWalk {
    /// A walk that remembers every block.
    pub(crate) fn new() -> Self {
        DagWalk { recent_leaves: None, ..DagWalk::reading(ReadPolicy::Linkable) }
    }

    /// A walk that forgets old leaves, so it cannot tell what is garbage.
    pub(super) fn reading(reading: ReadPolicy) -> Self {
        DagWalk {
            reading,
            keys: RandomState::new(),
            visited: HashSet::new(),
            waiting: Vec::new(),
            reached: 0,
            attempt: None,
            recent_leaves: Some(VecDeque::new()),
            uploaded: None,
            has_skipped: false,
        }
    }

    /// The same, but it leaves out what has been uploaded in this epoch.
    pub(super) fn skipping(uploaded: Arc<UploadedDags>, epoch: Epoch) -> Self {
        DagWalk { uploaded: Some((uploaded, epoch)), ..DagWalk::reading(ReadPolicy::Linkable) }
    }

    pub(super) fn policy(&self) -> ReadPolicy {
        self.reading
    }

    pub(super) fn may_skip(&self, cid: &Cid) -> bool {
        let width = self.uploaded.as_ref().and_then(|(uploaded, epoch)| uploaded.width_of(cid, *epoch));
        // A collection must be able to walk every pin.
        width.is_some_and(|width| self.waiting.len() + width <= MAX_WAITING)
    }

    pub(super) fn has_skipped(&self) -> bool {
        self.has_skipped
    }

    pub(crate) fn begin(&mut self, root: Cid) {
        self.waiting.push(root);
    }

    /// Blocks that are here, so far.
    pub(crate) fn reached(&self) -> u64 {
        self.reached
    }

    /// Whether something known is still to be visited.
    pub(super) fn waits(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The next block, for a caller that reads blocks itself and passes them to [`DagWalk::arrived`].
    pub(crate) fn next_unvisited(&mut self) -> Option<Cid> {
        loop {
            let cid = self.waiting.pop()?;
            if self.mark(&cid) {
                return Some(cid);
            }
        }
    }

    /// What a block is remembered by. Codecs without links are one: their bytes are never read.
    fn fingerprint(&self, hash: &Hash, codec: Option<u64>) -> u64 {
        self.keys.hash_one((hash, codec))
    }

    fn fingerprint_of(&self, cid: &Cid) -> u64 {
        self.fingerprint(cid.hash(), may_link(cid).then(|| cid.codec()))
    }

    /// Marks a block as visited without following it. Whether it was new.
    pub(super) fn mark(&mut self, cid: &Cid) -> bool {
        let fingerprint = self.fingerprint_of(cid);
        let new = self.visited.insert(fingerprint);
        if let Some(attempt) = self.attempt.as_mut().filter(|_| new) {
            attempt.push(fingerprint);
        }
        new
    }

    /// Whether a block was visited under this CID's codec, and so was followed.
    pub(super) fn is_marked(&self, cid: &Cid) -> bool {
        self.visited.contains(&self.fingerprint_of(cid))
    }

    /// What is visited from here on counts only if [`DagWalk::decide`] says so.
    pub(super) fn attempt(&mut self) {
        self.attempt = Some(Vec::new());
    }

    /// Ends an attempt: what it visited stays visited, or was never.
    pub(super) fn decide(&mut self, counts: bool) {
        let attempt = self.attempt.take().unwrap_or_default();
        if !counts {
            self.waiting.clear();
            for fingerprint in attempt {
                self.visited.remove(&fingerprint);
            }
        }
    }

    /// Whether a block was visited, under whatever codec.
    pub(super) fn has_visited(&self, hash: &Hash) -> bool {
        [None]
            .into_iter()
            .chain(LINKING.map(Some))
            .any(|codec| self.visited.contains(&self.fingerprint(hash, codec)))
    }

    /// Visits what is stored, until `want` missing blocks are found or a step is over; returns the missing ones. Under
    /// a lease everything visited is protected from a collection first.
    pub(super) fn advance(
        &mut self,
        store: &BlockStore,
        lease: Option<LeaseId>,
        want: usize,
    ) -> Result<Vec<Cid>> {
        let mut missing = Vec::new();
        let hashes = self.reading == ReadPolicy::Everything;
        for _ in 0..if hashes { HASHING_STEP } else { STEP } {
            if missing.len() >= want {
                break;
            }
            let Some(cid) = self.waiting.pop() else { break };
            if !self.mark(&cid) {
                continue;
            }
            if let Some(content) = inline_content(&cid) {
                self.follow(&cid, &Bytes::copy_from_slice(content))?;
                continue;
            }
            if self.may_skip(&cid) {
                self.has_skipped = true;
                self.reached += 1;
                continue;
            }
            if let Some(lease) = lease {
                store.touch(lease, cid.hash());
            }
            if self.reading == ReadPolicy::Branches && store.is_dag_pb_leaf(&cid) {
                self.reached += 1;
                self.note_leaf(&cid);
                continue;
            }
            if !hashes && !may_link(&cid) {
                match store.size(&cid)? {
                    Some(_) => {
                        self.reached += 1;
                        self.note_leaf(&cid);
                    }
                    None => missing.push(cid),
                }
                continue;
            }
            let block = if hashes { store.verify(&cid) } else { store.get_as_written(&cid) };
            match block {
                Ok(Some(block)) => {
                    self.reached += 1;
                    self.follow(&cid, &block)?;
                }
                Ok(None) => missing.push(cid),
                // Noticed, forgotten by the store, and now to be fetched like any other.
                Err(error) if error.kind() == Kind::Corrupt => missing.push(cid),
                Err(error) => return Err(error),
            }
        }
        Ok(missing)
    }

    /// A missing block has come (and is stored).
    pub(crate) fn arrived(&mut self, cid: &Cid, block: &Bytes) -> Result<()> {
        self.reached += 1;
        self.follow(cid, block)
    }

    /// Forgets the oldest leaf once there are too many.
    fn note_leaf(&mut self, cid: &Cid) {
        let fingerprint = self.fingerprint_of(cid);
        let Some(recent) = &mut self.recent_leaves else { return };
        // A stored leaf is complete, however the attempt ends.
        if let Some(attempt) = self.attempt.as_mut().filter(|attempt| attempt.last() == Some(&fingerprint)) {
            attempt.pop();
        }
        recent.push_back(fingerprint);
        for oldest in recent.drain(..recent.len().saturating_sub(RECENT_LEAVES)) {
            self.visited.remove(&oldest);
        }
    }

    fn follow(&mut self, cid: &Cid, block: &Bytes) -> Result<()> {
        let links = links_of(cid, block).map_err(|error| match error.kind() {
            Kind::Corrupt => {
                error.context("the content does not match its CID, which is wrong or uses another codec")
            }
            _ => error,
        })?;
        if self.waiting.len() + links.len() > MAX_WAITING {
            return Err(Error::too_large(format!(
                "block {cid}: more than {MAX_WAITING} links are waiting to be followed: this DAG is too wide to pin"
            )));
        }
        if links.is_empty() {
            self.note_leaf(cid);
        }
        self.waiting.extend(links.into_iter().rev());
        Ok(())
    }
}
