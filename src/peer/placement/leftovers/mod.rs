//! Leftovers: what a board's IPFS node still holds for a membership that has ended.
//!
//! The tracker's records go with the Raft data, so nothing would ever unpin that content. When the board is a
//! member again, each pin on its [`list`] is settled:
//!
//! | the cluster | the pin |
//! |---|---|
//! | allocates it here | is left to the tracker |
//! | allocates it elsewhere | is unpinned once the guard agrees |
//! | has deleted it | is unpinned |
//! | may never have known it | stays, and is [reported](report) until an admin pins or deletes it |

mod inherited;
mod list;
mod private_content;
mod report;

pub use inherited::record_inherited_pins;
pub use list::{FormerCluster, LeftoverList};
pub use private_content::PrivateContentList;
pub use report::{BoardLeftovers, Leftover};

use super::repin::CollectionGuard;
use super::PlacementService;
use crate::rpc::Handlers;
use async_trait::async_trait;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use list::FormerPin;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed, Backoff};
use pinfold_base::worker::{Round, Worker};
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_ipfs::{IpfsPin, WantedRoot, WantedWhere};
use pinfold_state::store::{StateStore, Table};
use pinfold_state::tree::{hidden_garbage, Lookup as _, Op, StoredCid, TreeChange};
use pinfold_state::{version, Command, PinMode};
use pinfold_tracker::fingerprints::{Fingerprint, SortedFingerprints};
use report::Undecided;
use std::collections::HashSet;
use std::hash::RandomState;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::Duration;

const PAGE: usize = 500;
/// How long a round waits for other boards to verify their copies.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest and the longest pause between two rounds.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(600);

/// Which of the undecided pins an admin wants deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deletion<'a> {
    None,
    These(&'a [Cid]),
    All,
}

/// What a round has found.
#[derive(Default)]
pub(crate) struct RoundReport {
    undecided: Undecided,
    deleted: u64,
    /// Whether some pins wait for the tracker or the guard.
    is_waiting: bool,
}

pub(super) struct Leftovers {
    list: LeftoverList,
    /// Held while the list is changed.
    list_lock: smol::lock::Mutex<()>,
    /// Pins that are settled but still on the list, which a full disk may keep from being rewritten.
    settled: Mutex<HashSet<Fingerprint>>,
    /// `None` until a round has ended.
    undecided: Mutex<Option<Undecided>>,
    /// The hash key for the handles of listed leftovers, so that a handle reveals nothing about a private
    /// CID.
    handles: RandomState,
    /// Whether the node has been searched for untracked pins since the start.
    was_searched: AtomicBool,
}

impl Leftovers {
    pub(super) fn new(folder: &Path) -> Arc<Self> {
        let (list_lock, settled, undecided, handles, was_searched) = Default::default();
        Arc::new(Leftovers {
            list: LeftoverList::in_folder(folder),
            list_lock,
            settled,
            undecided,
            handles,
            was_searched,
        })
    }

    fn is_settled(&self, cid: &Cid) -> bool {
        self.settled.lock().contains(&fingerprint(cid))
    }

    /// The pins that are not settled.
    fn pages(self: &Arc<Self>) -> Result<BoxStream<'static, Result<Vec<FormerPin>>>> {
        let leftovers = self.clone();
        let pins = self
            .list
            .read()?
            .filter(move |pin| !pin.as_ref().is_ok_and(|pin| leftovers.is_settled(&pin.cid)));
        let pages = stream::try_unfold(pins, |mut pins| {
            runtime::unblock(move || {
                let page = pins.by_ref().take(PAGE).collect::<Result<Vec<_>>>()?;
                Ok((!page.is_empty()).then_some((page, pins)))
            })
        });
        Ok(pages.boxed())
    }

    fn remove_settled(&self, state: &dyn StateStore) -> Result<()> {
        if !self.settled.lock().is_empty() {
            // The tracker's records of the pins that it has taken over must be durable first.
            state.flush()?;
            self.list.retain(|cid| !self.is_settled(cid))?;
            *self.settled.lock() = HashSet::new();
        }
        Ok(())
    }
}

fn fingerprint(cid: &Cid) -> Fingerprint {
    Fingerprint::of(&cid.to_bytes())
}

pub(super) fn answers(calls: &Handlers<'_, PlacementService>) {
    inherited::answers(calls);
    report::answers(calls);
}

impl PlacementService {
    /// Roots that garbage collection must consider: a leftover that is incomplete, or lost its pin in a power
    /// cut, has no pin to protect it.
    pub(crate) fn leftover_roots(&self) -> Result<BoxStream<'static, Result<WantedRoot>>> {
        let root = |pin: FormerPin| {
            Ok(WantedRoot { cid: pin.cid, mode: PinMode::Recursive, place: WantedWhere::Elsewhere })
        };
        Ok(self.leftovers.pages()?.map_ok(move |page| stream::iter(page).map(root)).try_flatten().boxed())
    }

    pub(crate) fn may_have_leftovers(&self) -> bool {
        !self.leftovers.was_searched.load(Ordering::SeqCst) || self.leftovers.list.exists() != Ok(false)
    }

    fn is_tracked(&self, cid: &Cid) -> Result<bool> {
        Ok(self.local.state.get(Table::Local, &cid.to_bytes())?.is_some())
    }

    fn is_allocated_here(&self, cid: &Cid) -> Result<bool> {
        Ok(self.local.find(cid)?.is_some_and(|pin| pin.is_allocated_to(&self.local.me)))
    }

    /// Lists the untracked pins of the embedded node, which only pinfold can have made. They are left when
    /// the Raft data is lost, or was set aside by a release before 0.18.
    async fn find_leftovers(self: &Arc<Self>) -> Result<()> {
        if let Some(away) = self.local.ipfs.away() {
            return Err(Error::unavailable(away.cause));
        }
        let Some(node) = self.local.ipfs.embedded() else { return Ok(()) };
        let _lock = self.leftovers.list_lock.lock().await;
        let list = self.leftovers.list.clone();
        let listed = runtime::unblock(move || {
            list.read()?.map(|pin| Ok(fingerprint(&pin?.cid))).collect::<Result<SortedFingerprints>>()
        });
        let listed = Arc::new(listed.await?);
        let mut pages = self.local.ipfs.list_pins().await?.chunks(PAGE);
        while let Some(page) = pages.next().await {
            let (service, node, listed) = (self.clone(), node.clone(), listed.clone());
            let untracked = move |pin: Result<(Cid, PinMode)>| {
                let (cid, mode) = pin?;
                // The node is asked last, because the tracker deletes a record only after the pin.
                let is_new = !service.is_tracked(&cid)?
                    && !service.is_allocated_here(&cid)?
                    && !listed.contains(&fingerprint(&cid))
                    && node.holds(&cid, mode)?;
                Ok(is_new.then(|| FormerPin::unknown(cid)))
            };
            let list = self.leftovers.list.clone();
            runtime::unblock(move || {
                list.append(page.into_iter().filter_map(|pin| untracked(pin).transpose()))
            })
            .await?;
        }
        Ok(())
    }

    /// One round over the list.
    #[boxed]
    pub(crate) async fn settle_leftovers(self: &Arc<Self>, deletion: Deletion<'_>) -> Result<RoundReport> {
        let mut report = RoundReport::default();
        if !self.leftovers.list.exists()? {
            return Ok(report);
        }
        // Before this, a pin that the state lacks may just not have arrived yet.
        self.local.consensus.majority().await?;
        let _lock = self.leftovers.list_lock.lock().await;
        let mut guard = CollectionGuard::new(self, VERIFY_TIMEOUT);
        let mut pages = self.leftovers.pages()?;
        while let Some(page) = pages.try_next().await? {
            let (mut surplus, mut unwanted) = (Vec::new(), Vec::new());
            for pin in page {
                if self.is_tracked(&pin.cid)? {
                    self.leftovers.settled.lock().insert(fingerprint(&pin.cid));
                } else if self.is_allocated_here(&pin.cid)? || self.may_share_copy(&pin.cid)? {
                    report.is_waiting = true;
                } else if self.local.find(&pin.cid)?.is_some() {
                    surplus.push(pin.cid);
                } else {
                    unwanted.push(pin);
                }
            }
            let mut freed = guard.releasable(&surplus).await?;
            report.is_waiting |= freed.len() < surplus.len();
            freed.extend(self.deleted_among(&unwanted).await?);
            unwanted.retain(|pin| !freed.contains(&pin.cid));
            self.hide_garbage(unwanted.iter().filter(|pin| !pin.is_common).map(|pin| pin.cid).collect())
                .await?;
            for pin in unwanted {
                let is_chosen = match deletion {
                    Deletion::None => false,
                    Deletion::These(cids) => cids.contains(&pin.cid),
                    Deletion::All => true,
                };
                report.deleted += u64::from(is_chosen);
                if is_chosen || self.is_absent(pin.cid).await? {
                    freed.insert(pin.cid);
                } else {
                    report.undecided.add(pin);
                }
            }
            self.unpin_leftovers(freed).await?;
        }
        report.undecided.measure(&self.local).await;
        *self.leftovers.undecided.lock() = Some(std::mem::take(&mut report.undecided));
        let (leftovers, state) = (self.leftovers.clone(), self.local.state.clone());
        runtime::unblock(move || leftovers.remove_settled(&*state)).await?;
        Ok(report)
    }

    /// Hides content that this cluster stores, but that has no entries to say who may read it.
    #[boxed]
    pub async fn hide_garbage(&self, cids: Vec<Cid>) -> Result<()> {
        let (tree, mut ops) = (self.local.tree(), Vec::new());
        for cid in cids.into_iter().filter(|cid| inline_content(cid).is_none()) {
            ops.extend((!hidden_garbage::contains(&tree, &cid)?).then_some(Op::HideGarbage(StoredCid(cid))));
        }
        if !tree.speaks(version::HIDDEN_GARBAGE)? {
            return Ok(());
        }
        for ops in ops.chunks(Command::MAX_BATCH) {
            let change = TreeChange { at: Timestamp::now().unix_nanos(), ops: ops.to_vec() };
            self.local.consensus.propose(Command::Tree(change)).await?;
        }
        Ok(())
    }

    /// Whether a holder of a pin may use this peer's IPFS daemon, so that its copy is this one.
    fn may_share_copy(&self, cid: &Cid) -> Result<bool> {
        let Some(pin) = self.local.find(cid)?.filter(|_| self.local.ipfs.embedded().is_none()) else {
            return Ok(false);
        };
        Ok(pin.allocations.iter().any(|holder| self.metrics.shares_daemon_with(holder) != Some(false)))
    }

    async fn is_absent(&self, cid: Cid) -> Result<bool> {
        Ok(self.local.ipfs.pin_state(&cid).await? == IpfsPin::Unpinned && self.lacks(cid).await)
    }

    /// Takes pins that this cluster lacks, and returns the ones that it is known to have deleted.
    async fn deleted_among(&self, pins: &[FormerPin]) -> Result<Vec<Cid>> {
        let (cluster_id, state) = (self.local.consensus.status().cluster_id, &self.local.state);
        let (mut deleted, mut unknown) = (Vec::new(), Vec::new());
        for group in pins.chunk_by(|one, other| one.cluster == other.cluster) {
            let was_known =
                group[0].cluster.map_or(Ok(false), |former| former.is_continued_by(cluster_id, state))?;
            if was_known {
                deleted.extend(group.iter().map(|pin| pin.cid));
            } else {
                unknown.extend(group);
            }
        }
        deleted.extend(self.inherited_among(unknown).await);
        Ok(deleted)
    }

    async fn unpin_leftovers(&self, cids: HashSet<Cid>) -> Result<()> {
        let mut writes = Vec::new();
        for cid in &cids {
            writes.extend(self.local.ipfs.stage_unpin(cid).await?);
            // The CID may have been pinned again since it was judged.
            if self.is_allocated_here(cid)? {
                self.local.tracker().recover(cid).await?;
            }
        }
        for write in writes {
            write.flush().await?;
        }
        self.leftovers.settled.lock().extend(cids.iter().map(fingerprint));
        Ok(())
    }
}

/// Settles the list after a start, and again while that can change anything.
pub(super) struct LeftoverWorker {
    service: Arc<PlacementService>,
    private_content: PrivateContentList,
    /// Whether that list is done with.
    has_hidden: bool,
    backoff: Backoff,
    /// The applied index at which only an admin's decision was left.
    idle_at: Option<u64>,
}

impl LeftoverWorker {
    pub(super) fn new(service: &Arc<PlacementService>) -> Self {
        LeftoverWorker {
            service: service.clone(),
            private_content: PrivateContentList::in_folder(service.local.settings.folder.path()),
            has_hidden: false,
            backoff: Backoff::new(MIN_PAUSE, MAX_PAUSE),
            idle_at: None,
        }
    }
}

#[async_trait]
impl Worker for LeftoverWorker {
    fn name(&self) -> String {
        "leftovers".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        let local = &self.service.local;
        if self.has_hidden && !self.service.may_have_leftovers() {
            return std::future::pending().await;
        }
        let mut is_due = last.is_none();
        while !is_due {
            runtime::sleep(self.backoff.pause()).await;
            self.backoff.failed();
            is_due = self.idle_at != Some(local.state.applied().index);
        }
        while local.consensus.leader().is_none() {
            runtime::sleep(MIN_PAUSE).await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        // A list that cannot be read must not hold up the leftovers.
        let hiding = self.service.hide_former_private_content(&self.private_content).await;
        self.has_hidden = hiding == Ok(true);
        let was_searched = &self.service.leftovers.was_searched;
        if !was_searched.load(Ordering::SeqCst) {
            self.service.find_leftovers().await?;
            was_searched.store(true, Ordering::SeqCst);
        }
        let applied = self.service.local.state.applied().index;
        let report = self.service.settle_leftovers(Deletion::None).await?;
        self.idle_at = (self.has_hidden && !report.is_waiting).then_some(applied);
        hiding.map(drop)
    }
}
