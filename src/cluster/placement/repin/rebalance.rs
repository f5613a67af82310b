//! Rebalancing, the leader's side: executes what [`RebalancePlanner`] says, a bounded number of pins at a time.
//!
//! Each copy moves in two steps, like everything here: the taker is added, and the giver dropped when the guard
//! agrees; so there are never fewer copies than before. While it runs, the passes leave the pins
//! that are on their way alone. When it is given up, those stay with one holder more; what that puts above their
//! maximum the next pass trims, preferring those that have the content. A run that is repeated goes on where that one
//! stopped, because it goes by how the copies lie and by nothing else.

use super::guard::{self, GuardDecision, HolderEvidence};
use super::jobs::{self, MoveJob};
use super::pass::{MovablePin, PassWalk, PAGE};
use super::{ClusterView, MoveProgress, PeerShare, RepinState, CALL};
use crate::placement::PlacementService;
use crate::rpc::Handlers;
use async_channel::Sender;
use cid::Cid;
use futures::stream::BoxStream;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_allocator::guard::CopyRelease;
use pinfold_allocator::rebalance::{CopyMove, PeerCapacity, RebalancePlanner};
use pinfold_allocator::repin::{exchange, HolderState};
use pinfold_allocator::verification::Verifications;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Backoff};
use pinfold_net::rpc::Method;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How much can you hold, bytes.
const CAPACITY: Method<(), u64> = Method::of_members("cluster.capacity", CALL);
/// Pins that are on their way at once. The trackers of the takers fetch a few at a time; more only wait there.
const WINDOW: usize = 1_000;
/// Between two looks at what has arrived; doubles while nothing does, up to …
const LOOK: Duration = Duration::from_millis(100);
/// … this.
const LOOK_LATE: Duration = Duration::from_secs(2);
/// How long a taker may fail at one pin before that pin stays where it was.
const GIVE_UP: Duration = Duration::from_secs(30);
/// How long our own IPFS node may take to say how much it can hold.
const ASK_IPFS: Duration = Duration::from_secs(5);

/// One pin on its way.
struct PendingMove {
    swap: CopyMove,
    /// The holders with the taker.
    with: Vec<PeerId>,
    /// Since when nothing has advanced.
    idle: Option<Instant>,
    /// The taker has failed, and is the one to give up its copy.
    is_returning: bool,
}

impl PendingMove {
    fn release(&self, known: &HolderEvidence<'_>) -> CopyRelease {
        let giver = if self.is_returning { self.swap.to } else { self.swap.from };
        exchange(giver, &self.with, known.holder_state)
    }
}

/// The one rebalance of this leader; leaves nothing behind when it is dropped.
struct RebalanceGuard<'a>(&'a RepinState);

impl<'a> RebalanceGuard<'a> {
    fn begin(shared: &'a RepinState) -> Result<Self> {
        if shared.rebalancing.swap(true, Ordering::SeqCst) {
            return Err(Error::conflict(
                "a rebalance is already running: wait until it ends, or stop it first",
            ));
        }
        Ok(RebalanceGuard(shared))
    }
}

impl Drop for RebalanceGuard<'_> {
    fn drop(&mut self) {
        self.0.busy.lock().clear();
        self.0.rebalancing.store(false, Ordering::SeqCst);
        // Whatever stayed half-way is for the next pass.
        self.0.wake();
    }
}

impl PlacementService {
    /// Evens out the copies between the peers, by tags and capacity; with `dry_run`, only says what that would mean.
    /// The stream tells how it goes; dropping it ends the work, and leaves every pin with its copies.
    pub fn rebalance(self: &Arc<Self>, dry_run: bool) -> BoxStream<'static, Result<MoveProgress>> {
        let service = self.clone();
        super::progress_of(move |tell| async move {
            service.follow(&MoveJob::Rebalance { dry_run }, Some(&tell)).await
        })
    }

    /// See [`PlacementService::rebalance`]; the leader's side.
    pub(super) async fn even_out(&self, dry_run: bool, tell: &Sender<MoveProgress>) -> Result<MoveProgress> {
        self.local.can_reallocate()?;
        let shared = &self.repin;
        let _running = RebalanceGuard::begin(shared)?;
        let view = self.fresh_view().await?;
        let mut planner = self.planner(&view).await?;
        let before = planner.slots().to_vec();
        // The whole plan first: it is what a dry run shows, and what progress is measured by.
        let mut progress =
            MoveProgress { total: self.plan(&view, &mut planner.clone()).await?, ..Default::default() };
        if dry_run {
            let mut after = planner;
            self.plan(&view, &mut after).await?;
            progress.peers = self.shares(&before, after.slots());
            progress.message = format!("{} pins would move{}", progress.total, self.left_out(&view));
            progress.done = true;
            return Ok(progress);
        }
        self.execute(&view, &mut planner, &mut progress, tell).await?;
        // The plan may have been off by what users did meanwhile.
        progress.total = progress.moved + progress.failed;
        progress.peers = self.shares(&before, planner.slots());
        progress.done = true;
        progress.message = match progress.left() {
            0 if progress.total == 0 => "the copies are already balanced".into(),
            0 => format!("{} pins moved, the copies are balanced", progress.moved),
            left => format!("{} pins moved; {left} stayed where they were", progress.moved),
        };
        progress.message.push_str(&self.left_out(&view));
        log::info!(target: "cluster", "rebalance: {}", progress.message);
        Ok(progress)
    }

    /// Who is there now, and not a moment ago: a board that has just been added is what this is for.
    async fn fresh_view(&self) -> Result<ClusterView> {
        let shared = &self.repin;
        *shared.view.lock() = None;
        let began = Instant::now();
        loop {
            if let Some(view) = shared.view.lock().clone() {
                return Ok(view);
            }
            if !self.local.leads() || began.elapsed() >= CALL {
                return Err(Error::not_leader("this peer has only just become the leader"));
            }
            runtime::sleep(LOOK).await;
        }
    }

    /// Who takes part, with capacity and copies.
    async fn planner(&self, view: &ClusterView) -> Result<RebalancePlanner> {
        let mut copies: BTreeMap<PeerId, u64> = BTreeMap::new();
        let mut pins = 0;
        let mut walk = PassWalk::new(self);
        while let Some(page) = walk.page(PAGE, |_| true).await? {
            pins += page.len() as u64;
            for holder in page.iter().flat_map(|pin| &pin.holders) {
                *copies.entry(*holder).or_default() += 1;
            }
        }
        // By space where allocation goes by free space; else all alike.
        let first = self.local.settings.allocate_by.iter().find(|name| !name.starts_with("tag:"));
        let by_space = first.is_some_and(|name| name == "freespace");
        let slots = view.candidates.iter().map(|candidate| {
            let held = copies.get(&candidate.peer).copied().unwrap_or(0);
            async move {
                let capacity =
                    if by_space { self.local.rpc.ask(candidate.peer, &CAPACITY, &()).await } else { Ok(1) };
                let what = |e: Error| {
                    e.context(format!("asking {} for its capacity", self.local.describe(&candidate.peer)))
                };
                Ok(PeerCapacity {
                    candidate: candidate.clone(),
                    capacity: capacity.map_err(what)?,
                    copies: held,
                })
            }
        });
        let slots = futures::future::join_all(slots).await.into_iter().collect::<Result<_>>()?;
        Ok(RebalancePlanner::new(slots, pins))
    }

    /// Plans without doing; how many pins would move.
    async fn plan(&self, view: &ClusterView, planner: &mut RebalancePlanner) -> Result<u64> {
        let mut moves = 0;
        loop {
            let mut walk = PassWalk::new(self);
            while let Some(page) = walk.page(PAGE, settled(view.clone())).await? {
                moves += page.iter().filter(|pin| planner.consider(&pin.holders).is_some()).count() as u64;
            }
            if !planner.next_round() {
                return Ok(moves);
            }
        }
    }

    async fn execute(
        &self,
        view: &ClusterView,
        planner: &mut RebalancePlanner,
        progress: &mut MoveProgress,
        tell: &Sender<MoveProgress>,
    ) -> Result<()> {
        let mut flights: BTreeMap<Cid, PendingMove> = BTreeMap::new();
        let verifications = guard::verifications();
        let mut walk = PassWalk::new(self);
        let mut walking = true;
        let mut backoff = Backoff::new(LOOK, LOOK_LATE);
        let mut told = None::<Instant>;
        loop {
            if !self.local.leads() {
                return Err(Error::not_leader("another peer is now the leader"));
            }
            while walking && flights.len() <= WINDOW / 2 {
                let Some(page) = walk.page(WINDOW - flights.len(), settled(view.clone())).await? else {
                    // The second round sees what the first has moved, so that has to have landed.
                    walking = !flights.is_empty() || planner.next_round();
                    if walking && flights.is_empty() {
                        walk = PassWalk::new(self);
                        continue;
                    }
                    break;
                };
                self.take_off(page, planner, &mut flights).await?;
            }
            let flying = flights.len();
            let verifying = self.land(&mut flights, &verifications, progress).await?;
            let landed = flights.len() < flying;
            progress.coming = flights.len() as u64;
            if flights.is_empty() && !walking {
                return Ok(());
            }
            if landed || told.is_none_or(|at| at.elapsed() >= jobs::TELL) {
                told = Some(Instant::now());
                progress.message = jobs::so_far(progress, verifying);
                tell.send(progress.clone()).await.map_err(|_| Error::cancelled("the caller is gone"))?;
            }
            backoff.note(landed);
            runtime::sleep(backoff.pause().min(jobs::TELL)).await;
        }
    }

    /// Adds the takers of a page's pins.
    async fn take_off(
        &self,
        page: Vec<MovablePin>,
        planner: &mut RebalancePlanner,
        flights: &mut BTreeMap<Cid, PendingMove>,
    ) -> Result<()> {
        let mut moves = Vec::new();
        for pin in page {
            let Some(swap) = planner.consider(&pin.holders) else { continue };
            let mut with = pin.holders.clone();
            with.push(swap.to);
            moves.push(pin.to(with.clone()));
            flights.insert(pin.cid, PendingMove { swap, with, idle: None, is_returning: false });
        }
        // Before they are committed: a pass must not see one of them without knowing whose it is.
        self.repin.busy.lock().extend(moves.iter().map(|m| m.cid));
        self.propose_moves(moves).await.map(|_| ())
    }

    /// Ends what can be ended; how many pins are being verified.
    async fn land(
        &self,
        flights: &mut BTreeMap<Cid, PendingMove>,
        verifications: &Mutex<Verifications>,
        progress: &mut MoveProgress,
    ) -> Result<u64> {
        let mut pins = Vec::with_capacity(flights.len());
        let mut over = Vec::new();
        for (cid, flight) in flights.iter() {
            match self.local.find(cid)?.as_ref().and_then(MovablePin::counted) {
                Some(pin) if pin.holders == flight.with => pins.push(pin),
                // A user was faster, or a holder has died: the pin has another fate now.
                _ => over.push(*cid),
            }
        }
        let pins: Vec<&MovablePin> = pins.iter().collect();
        let choose =
            |pin: &MovablePin, known: &HolderEvidence<'_>| Some(flights.get(&pin.cid)?.release(known));
        let decisions = self.consult(verifications, &pins, &self.local_view(), choose).await;
        let mut moves = Vec::new();
        let mut arrived = 0;
        let mut verifying = 0;
        for (pin, decision) in pins.into_iter().zip(decisions) {
            let Some(flight) = flights.get_mut(&pin.cid) else { continue };
            match decision {
                GuardDecision::Agreed(release) => {
                    moves.push(pin.to(release.remaining(&pin.holders)));
                    arrived += u64::from(!flight.is_returning);
                    over.push(pin.cid);
                }
                GuardDecision::Verifying => {
                    verifying += 1;
                    flight.idle = None;
                }
                GuardDecision::Copying => flight.idle = None,
                GuardDecision::Stuck if flight.idle.get_or_insert_with(Instant::now).elapsed() < GIVE_UP => {}
                GuardDecision::Stuck if flight.is_returning => over.push(pin.cid),
                GuardDecision::Stuck => {
                    flight.is_returning = true;
                    flight.idle = None;
                }
            }
        }
        self.propose_moves(moves).await?;
        progress.moved += arrived;
        progress.failed += over.len() as u64 - arrived;
        let mut busy = self.repin.busy.lock();
        for cid in &over {
            flights.remove(cid);
            busy.remove(cid);
            verifications.lock().close(cid);
        }
        Ok(verifying)
    }

    /// Members that take no part, for a person.
    fn left_out(&self, view: &ClusterView) -> String {
        let out = view.holder_state.keys().filter(|p| !view.candidates.iter().any(|c| c.peer == **p));
        let names: Vec<String> = out.map(|p| self.local.describe(p)).collect();
        if names.is_empty() {
            String::new()
        } else {
            format!(
                "; skipped, because they do not answer, are drained or do not report the required metrics: {}",
                names.join(", ")
            )
        }
    }

    fn shares(&self, before: &[PeerCapacity], after: &[PeerCapacity]) -> Vec<PeerShare> {
        let rows = before.iter().zip(after).map(|(before, after)| PeerShare {
            peer: before.candidate.peer.to_string(),
            peername: self.local.peer_name(&before.candidate.peer),
            before: before.copies,
            after: after.copies,
        });
        rows.collect()
    }
}

/// Pins that nothing else is about to move.
fn settled(view: ClusterView) -> impl Fn(&MovablePin) -> bool + Send + 'static {
    move |pin| {
        let live = pin.holders.iter().all(|p| view.of(p) == HolderState::Live);
        live && pin.holders.len() >= pin.min && pin.holders.len() <= pin.max
    }
}

pub(super) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.one(&CAPACITY, |service, _, ()| Box::pin(capacity(service)));
}

async fn capacity(service: &PlacementService) -> Result<u64> {
    let stat = runtime::timeout(ASK_IPFS, "the IPFS daemon", service.local.ipfs.repo_stat()).await?;
    Ok(stat.storage_max)
}
