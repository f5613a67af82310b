//! Rebalancing, the leader's side: executes what [`RebalancePlanner`] says, a bounded number of pins at a
//! time.
//!
//! Each copy moves in two steps: the target is added, and the source is dropped once the guard agrees, so
//! there are never fewer copies than before. The passes skip pins that are in flight. If the rebalance is
//! cancelled, those keep their extra holder; the next pass trims any that exceed their maximum, preferring
//! holders that have the content. A repeated run resumes where the last one stopped, because it depends only
//! on the current allocations.

use super::guard::{self, GuardDecision, HolderEvidence};
use super::jobs::{self, MoveJob};
use super::pass::{MovablePin, PassWalk, PAGE};
use super::{ClusterView, MoveProgress, PeerShare, RepinState, CALL_TIMEOUT};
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

/// Returns the callee's storage capacity in bytes.
const CAPACITY: Method<(), u64> = Method::of_members("cluster.capacity", CALL_TIMEOUT);
/// The maximum number of pins in flight. The targets' trackers fetch only a few at a time, so more would just
/// queue.
const WINDOW: usize = 1_000;
/// The initial interval between checks for finished copies. It backs off while none finish.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a move may be stuck before that pin stays where it was.
const MOVE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long our own IPFS node may take to say how much it can hold.
const IPFS_TIMEOUT: Duration = Duration::from_secs(5);

/// A move in flight.
struct PendingMove {
    swap: CopyMove,
    /// The holders, including the target.
    with: Vec<PeerId>,
    /// Since when nothing has advanced.
    idle: Option<Instant>,
    /// The move has failed and is being undone: the target gives up its copy.
    is_returning: bool,
}

impl PendingMove {
    fn release(&self, known: &HolderEvidence<'_>) -> CopyRelease {
        let giver = if self.is_returning { self.swap.to } else { self.swap.from };
        exchange(giver, &self.with, known.holder_state)
    }
}

/// Allows one rebalance at a time, and cleans up when it is dropped.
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
        // The next pass settles unfinished moves.
        self.0.wake();
    }
}

impl PlacementService {
    /// Evens out the copies between the peers, by tags and capacity; with `dry_run`, only reports the plan.
    /// The stream reports progress; dropping it ends the work, and leaves every pin with its copies.
    pub fn rebalance(self: &Arc<Self>, dry_run: bool) -> BoxStream<'static, Result<MoveProgress>> {
        let service = self.clone();
        super::progress_of(move |sender| async move {
            service.follow(&MoveJob::Rebalance { dry_run }, Some(&sender)).await
        })
    }

    /// See [`PlacementService::rebalance`]; the leader's side.
    pub(super) async fn even_out(
        &self,
        dry_run: bool,
        sender: &Sender<MoveProgress>,
    ) -> Result<MoveProgress> {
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
        self.execute(&view, &mut planner, &mut progress, sender).await?;
        // Concurrent changes by users may have made the planned total wrong.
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

    /// Waits for a new view, because a rebalance usually follows right after a board was added.
    async fn fresh_view(&self) -> Result<ClusterView> {
        let shared = &self.repin;
        *shared.view.lock() = None;
        let began = Instant::now();
        loop {
            if let Some(view) = shared.view.lock().clone() {
                return Ok(view);
            }
            if !self.local.leads() || began.elapsed() >= CALL_TIMEOUT {
                return Err(Error::not_leader("this peer has only just become the leader"));
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    /// A planner with each candidate's capacity and number of copies.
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
        // Weight peers by capacity if allocation uses free space, and equally otherwise.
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

    /// Runs the planner without moving anything. Returns how many pins would move.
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
        sender: &Sender<MoveProgress>,
    ) -> Result<()> {
        let mut in_flight: BTreeMap<Cid, PendingMove> = BTreeMap::new();
        let verifications = guard::verifications();
        let mut walk = PassWalk::new(self);
        let mut walking = true;
        let mut backoff = Backoff::new(POLL_INTERVAL, MAX_POLL_INTERVAL);
        let mut last_report = None::<Instant>;
        loop {
            if !self.local.leads() {
                return Err(Error::not_leader("another peer is now the leader"));
            }
            while walking && in_flight.len() <= WINDOW / 2 {
                let Some(page) = walk.page(WINDOW - in_flight.len(), settled(view.clone())).await? else {
                    // The next round depends on this round's moves, so they must finish first.
                    walking = !in_flight.is_empty() || planner.next_round();
                    if walking && in_flight.is_empty() {
                        walk = PassWalk::new(self);
                        continue;
                    }
                    break;
                };
                self.start_moves(page, planner, &mut in_flight).await?;
            }
            let count_before = in_flight.len();
            let verifying = self.finish_moves(&mut in_flight, &verifications, progress).await?;
            let any_finished = in_flight.len() < count_before;
            progress.coming = in_flight.len() as u64;
            if in_flight.is_empty() && !walking {
                return Ok(());
            }
            if any_finished || last_report.is_none_or(|at| at.elapsed() >= jobs::REPORT_INTERVAL) {
                last_report = Some(Instant::now());
                progress.message = jobs::so_far(progress, verifying);
                sender.send(progress.clone()).await.map_err(|_| Error::cancelled("the caller is gone"))?;
            }
            backoff.note(any_finished);
            runtime::sleep(backoff.pause().min(jobs::REPORT_INTERVAL)).await;
        }
    }

    /// Adds the target of each planned move as a holder.
    async fn start_moves(
        &self,
        page: Vec<MovablePin>,
        planner: &mut RebalancePlanner,
        in_flight: &mut BTreeMap<Cid, PendingMove>,
    ) -> Result<()> {
        let mut moves = Vec::new();
        for pin in page {
            let Some(swap) = planner.consider(&pin.holders) else { continue };
            let mut with = pin.holders.clone();
            with.push(swap.to);
            moves.push(pin.to(with.clone()));
            in_flight.insert(pin.cid, PendingMove { swap, with, idle: None, is_returning: false });
        }
        // Mark the pins as busy before the commit, so that no pass sees the extra holder and trims it.
        self.repin.busy.lock().extend(moves.iter().map(|m| m.cid));
        self.propose_moves(moves).await.map(|_| ())
    }

    /// Completes or abandons the moves that are ready for it. Returns how many pins are being verified.
    async fn finish_moves(
        &self,
        in_flight: &mut BTreeMap<Cid, PendingMove>,
        verifications: &Mutex<Verifications>,
        progress: &mut MoveProgress,
    ) -> Result<u64> {
        let mut pins = Vec::with_capacity(in_flight.len());
        let mut over = Vec::new();
        for (cid, pending) in in_flight.iter() {
            match self.local.find(cid)?.as_ref().and_then(MovablePin::counted) {
                Some(pin) if pin.holders == pending.with => pins.push(pin),
                // A user or failover has changed the pin, so abandon the move.
                _ => over.push(*cid),
            }
        }
        let pins: Vec<&MovablePin> = pins.iter().collect();
        let choose =
            |pin: &MovablePin, known: &HolderEvidence<'_>| Some(in_flight.get(&pin.cid)?.release(known));
        let decisions = self.consult(verifications, &pins, &self.local_view(), choose).await;
        let mut moves = Vec::new();
        let mut arrived = 0;
        let mut verifying = 0;
        for (pin, decision) in pins.into_iter().zip(decisions) {
            let Some(pending) = in_flight.get_mut(&pin.cid) else { continue };
            match decision {
                GuardDecision::Agreed(release) => {
                    moves.push(pin.to(release.remaining(&pin.holders)));
                    arrived += u64::from(!pending.is_returning);
                    over.push(pin.cid);
                }
                GuardDecision::Verifying => {
                    verifying += 1;
                    pending.idle = None;
                }
                GuardDecision::Copying => pending.idle = None,
                GuardDecision::Stuck
                    if pending.idle.get_or_insert_with(Instant::now).elapsed() < MOVE_TIMEOUT => {}
                GuardDecision::Stuck if pending.is_returning => over.push(pin.cid),
                GuardDecision::Stuck => {
                    pending.is_returning = true;
                    pending.idle = None;
                }
            }
        }
        self.propose_moves(moves).await?;
        progress.moved += arrived;
        progress.failed += over.len() as u64 - arrived;
        let mut busy = self.repin.busy.lock();
        for cid in &over {
            in_flight.remove(cid);
            busy.remove(cid);
            verifications.lock().close(cid);
        }
        Ok(verifying)
    }

    /// A message suffix that names the skipped members.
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
    let stat = runtime::timeout(IPFS_TIMEOUT, "the IPFS daemon", service.local.ipfs.repo_stat()).await?;
    Ok(stat.storage_max)
}
