//! Failover, draining, rebalancing: what moves copies between peers without a user naming the pin.
//!
//! Only the leader decides. It tracks liveness ([`Liveness`], monotonic time), walks the pins and proposes
//! moves, so one failure never causes two different moves, and none is missed because the peer responsible
//! for it failed too. A change of leader needs no handover: the remaining work is derived from the replicated
//! state again ([`pinfold_allocator::repin`]), and a move applies only if the allocations are still those
//! that the decision saw.
//!
//! ```text
//!  metrics ──> Liveness ──> ClusterView ──> pass (pass.rs): every pin, page by page
//!                            ^                 grow: add holders      ─┐
//!  drain (drain.rs) ─────────┤                 settle: drop holders   ─┴─> PinChange::Move, ≤ 1,000 a time
//!  vacate (jobs.rs) ─────────┘                 report ──> whoever waits for a peer to be empty
//!  rebalance (rebalance.rs) ──> its own moves, of pins that the passes leave alone meanwhile
//!  cluster/membership/removal.rs ──> vacate, then the rest (handover.rs); runs on the peer that was asked
//!  garbage collection ──> collection.rs, which goes by released.rs; runs on every peer
//!  whatever drops a copy ──> guard.rs ──> verifier.rs, on each holder that stays
//! ```
//!
//! A pass runs when something has changed (a peer is gone, back, leaving, full, no longer a member; a pin has
//! too many or too few holders), while copies are on their way or being verified, and now and then while
//! something is amiss; with all peers present and one zone it does not run at all. Memory is one page of
//! pins. It must never: propose a move that changes nothing, move a pin that is everywhere, take away the
//! last holder, or decide by a wall clock.

mod away;
mod collection;
mod departure;
mod drain;
mod guard;
mod handover;
mod jobs;
mod lost;
mod pass;
mod preference;
mod rebalance;
mod released;
mod unreplaced;
mod verifier;

pub(crate) use away::AwayReporter;
pub(crate) use collection::{CollectionGuard, SurplusVerifier};
pub use jobs::progress_of;
pub use jobs::{MoveProgress, PeerShare};
pub use lost::StrandedPart;
pub use unreplaced::report_unreplaced;
pub(crate) use verifier::{CopyVerifier, WORKERS as VERIFIERS};

use super::PlacementService;
use crate::monitor::liveness::{Liveness, Presence};
use crate::monitor::{DRAINED, FREE_SPACE, PING};
use crate::rpc::Handlers;
use async_channel::Receiver;
use async_trait::async_trait;
use cid::Cid;
use libp2p::PeerId;
use parking_lot::Mutex;
pub(crate) use pass::PassWalk;
use pass::{MovablePin, PassReport, PassScheduler};
use pinfold_allocator::domain::Spread;
use pinfold_allocator::guard::CopyEvidence;
use pinfold_allocator::repin::{CandidatePool, HolderState};
use pinfold_allocator::verification::Verifications;
use pinfold_allocator::Candidate;
use pinfold_base::error::Result;
use pinfold_base::lookup;
use pinfold_base::runtime::{self, Notify, Timer};
use pinfold_base::worker::{Round, Worker};
use pinfold_state::Event;
use smol::Task;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The leader checks who is alive at least this often, give or take a tenth.
const LONGEST_TICK: Duration = Duration::from_secs(1);
/// The leader checks who is alive at most this often.
const SHORTEST_TICK: Duration = Duration::from_millis(50);
/// A gap this long between checks (or the ping interval, if longer) means that the leader was stalled.
const STALL_THRESHOLD: Duration = Duration::from_secs(3);
/// How long a whole zone may be away before its copies are made elsewhere.
const ZONE_GRACE: Duration = Duration::from_secs(12 * 3_600);
/// A peer with less free space than this cannot be expected to store the next block.
const MIN_FREE_SPACE: u64 = 1 << 20;
/// The leader looks at changed pins at most this often, so that a busy writer does not wake it for each.
const CHANGE_BATCH_INTERVAL: Duration = Duration::from_millis(20);

/// How long a removed peer keeps its allocations. A re-flashed card returns with its old identity and a new
/// Raft id: the old member is removed just before the new one is added, and in that gap the pins that it is
/// about to refetch must not be reallocated.
const REJOIN_GRACE: Duration = Duration::from_secs(10);

/// The current members, and those that were removed recently.
#[derive(Default)]
struct FormerMembers {
    members: BTreeSet<PeerId>,
    since: BTreeMap<PeerId, Instant>,
}

impl FormerMembers {
    fn note(&mut self, members: impl Iterator<Item = PeerId>, now: Instant) {
        let members: BTreeSet<PeerId> = members.collect();
        for peer in self.members.difference(&members) {
            self.since.insert(*peer, now);
        }
        self.since.retain(|peer, at| !members.contains(peer) && now.duration_since(*at) < REJOIN_GRACE);
        self.members = members;
    }
}

/// State shared between the passes and the jobs that wait for them.
pub(crate) struct RepinState {
    /// Peers that are being emptied, with the number of jobs for each.
    vacating: Mutex<BTreeMap<PeerId, usize>>,
    /// Pins that a rebalance is moving.
    busy: Mutex<HashSet<Cid>>,
    rebalancing: AtomicBool,
    /// The number of passes started.
    begun: AtomicU64,
    report: Mutex<PassReport>,
    /// How many pins have left each peer that is being emptied.
    moved: Mutex<BTreeMap<PeerId, u64>>,
    watchers: Mutex<Vec<async_channel::Sender<()>>>,
    /// Requests a pass even though nothing that is watched has changed.
    wake: Notify,
    /// A pin may have got too many or too few holders since the last pass began.
    miscounted: AtomicBool,
    miscounted_news: Notify,
    /// The verifications that the passes have requested.
    verifications: Mutex<Verifications>,
    preferences: preference::Preferences,
    verifier: verifier::Verifier,
    released: released::ReleaseLog,
    surplus: collection::SurplusQueue,
    view: Mutex<Option<ClusterView>>,
    gone: Mutex<FormerMembers>,
    /// Peers that were gone, until they have their share of the spread again.
    returning: Mutex<BTreeSet<PeerId>>,
    /// Whether this peer is drained, and where that is remembered.
    drained: AtomicBool,
    drained_file: PathBuf,
}

impl RepinState {
    /// `drained_file` exists while this peer is drained.
    pub(crate) fn new(drained_file: PathBuf) -> Result<Self> {
        Ok(RepinState {
            vacating: Mutex::default(),
            busy: Mutex::default(),
            rebalancing: AtomicBool::new(false),
            begun: AtomicU64::new(0),
            report: Mutex::default(),
            moved: Mutex::default(),
            watchers: Mutex::default(),
            wake: Notify::default(),
            miscounted: AtomicBool::new(false),
            miscounted_news: Notify::default(),
            verifications: guard::verifications(),
            preferences: preference::Preferences::default(),
            verifier: verifier::Verifier::default(),
            released: released::ReleaseLog::new(drained_file.with_file_name("released-copies")),
            surplus: collection::SurplusQueue::default(),
            view: Mutex::default(),
            gone: Mutex::default(),
            returning: Mutex::default(),
            drained: AtomicBool::new(lookup::exists(&drained_file)?),
            drained_file,
        })
    }

    pub(crate) fn wake(&self) {
        self.wake.notify();
    }

    /// A channel that is closed when there is another report.
    fn watch(&self) -> async_channel::Receiver<()> {
        let (sender, receiver) = async_channel::bounded(1);
        let mut watchers = self.watchers.lock();
        watchers.retain(|w| !w.is_closed());
        watchers.push(sender);
        receiver
    }

    /// Takes note of a change of the state.
    fn observe(&self, event: &Event) {
        let mut verifications = self.verifications.lock();
        let is_miscounted = match event {
            Event::Pinned(pin) | Event::Moved(pin) => match MovablePin::counted(pin) {
                Some(pin) => {
                    verifications.observe(&pin.cid, &pin.subject());
                    // An upload can outlast the drain of its holder.
                    pin.subject().is_miscounted()
                        || matches!(event, Event::Pinned(_))
                            && pin.holders.iter().any(|peer| verifications.is_leaving(peer))
                }
                None => {
                    verifications.close(&pin.cid);
                    false
                }
            },
            // A member can join, get a pin and be removed between two rounds, which then see no difference.
            Event::MembersChanged => {
                self.miscounted.store(true, Ordering::SeqCst);
                false
            }
            Event::Replaced => {
                verifications.clear();
                true
            }
            _ => {
                event.pin().into_iter().for_each(|pin| verifications.close(&pin.cid));
                false
            }
        };
        if is_miscounted && !self.miscounted.swap(true, Ordering::SeqCst) {
            self.miscounted_news.notify();
        }
    }

    fn publish(&self, report: PassReport) {
        *self.report.lock() = report;
        self.watchers.lock().clear();
    }
}

/// A snapshot of the holders' states.
#[derive(Clone)]
struct ClusterView {
    holder_state: Arc<BTreeMap<PeerId, HolderState>>,
    /// The state of a holder that is not a member.
    stranger: HolderState,
    /// Whether the copies of dead peers are replaced.
    repin: bool,
    candidates: Vec<Candidate>,
    /// The live peers that are not candidates.
    closed: Vec<Candidate>,
    /// The candidates that have returned from an outage; empty unless the boards' tags differ.
    returned: Vec<PeerId>,
    /// The live peers with less free space than [`MIN_FREE_SPACE`], or that have stopped reporting it.
    unwritable: Vec<PeerId>,
}

impl ClusterView {
    fn pool(&self, costs: Vec<i64>) -> CandidatePool {
        CandidatePool::new(self.candidates.clone(), costs)
            .with_closed(self.closed.clone())
            .with_returned(self.returned.clone())
            .with_nearly_full(self.unwritable.clone())
    }

    fn of(&self, peer: &PeerId) -> HolderState {
        self.holder_state.get(peer).copied().unwrap_or(self.stranger)
    }

    /// A holder's state for one pin, given what is known of its copy.
    fn of_copy(&self, peer: &PeerId, copy: CopyEvidence) -> HolderState {
        self.of(peer).for_copy(self.unwritable.contains(peer), copy)
    }

    fn leaving(&self) -> Vec<PeerId> {
        self.holder_state.keys().filter(|peer| self.of(peer) == HolderState::Leaving).copied().collect()
    }

    /// Every holder, with its state if its copies have to move. A pass is due when this changes.
    fn holder_states(&self) -> Vec<(PeerId, Option<HolderState>)> {
        self.holder_state.iter().map(|(p, s)| (*p, (!s.is_staying()).then_some(*s))).collect()
    }

    fn is_troubled(&self) -> bool {
        self.holder_states().iter().any(|(_, s)| s.is_some())
    }
}

/// Registers the calls of this module.
pub(crate) fn answers(calls: &Handlers<'_, PlacementService>) {
    jobs::answers(calls);
    collection::answers(calls);
    released::answers(calls);
    drain::answers(calls);
    lost::answers(calls);
    pass::answers(calls);
    preference::answers(calls);
    rebalance::answers(calls);
    verifier::answers(calls);
}

async fn observe(service: Arc<PlacementService>, events: Receiver<Event>) {
    while let Ok(first) = events.recv().await {
        let waiting = std::iter::from_fn(|| events.try_recv().ok()).take(events.len());
        std::iter::once(first).chain(waiting).for_each(|event| service.repin.observe(&event));
        runtime::sleep(CHANGE_BATCH_INTERVAL).await;
    }
}

impl PlacementService {
    /// The view from what this peer has heard since it started. Works on any peer, not just the leader.
    fn local_view(&self) -> ClusterView {
        let settings = &self.local.settings;
        let mut liveness = Liveness::new(settings.ping_interval * 2, settings.repin_grace, Duration::MAX);
        liveness.advance(0);
        liveness.advance(self.metrics.readings.now_ms());
        self.view(&liveness)
    }

    fn view(&self, liveness: &Liveness) -> ClusterView {
        let settings = &self.local.settings;
        let vacating: Vec<PeerId> = self.repin.vacating.lock().keys().copied().collect();
        let readings = &self.metrics.readings;
        let now = readings.now_ms();
        let mut state = BTreeMap::new();
        let mut unwritable = Vec::new();
        let cut_off = self.metrics.cut_off();
        {
            let monitor = readings.lock();
            // Witnesses are left out, so that anything still allocated to one is moved elsewhere.
            for peer in self.local.holder_ids() {
                let presence = if peer == self.local.me {
                    Presence::Live
                } else if cut_off.contains(&peer) {
                    liveness.with_grace(ZONE_GRACE).presence(monitor.valid_until(PING, &peer))
                } else {
                    liveness.presence(monitor.valid_until(PING, &peer))
                };
                // A live peer whose store is unavailable counts as silent or gone.
                let presence = match (presence, self.copies_of(&monitor, &peer, now)) {
                    (Presence::Live, Some(without)) => without,
                    (presence, _) => presence,
                };
                // A board with a read-only disk stops reporting its space, and cannot repair a copy either.
                let is_stale = settings.allocate_by.iter().any(|name| name == FREE_SPACE)
                    && liveness.presence(monitor.valid_until(FREE_SPACE, &peer)) == Presence::Gone;
                if presence == Presence::Live
                    && (is_stale || monitor.free_space(&peer).is_some_and(|free| free < MIN_FREE_SPACE))
                {
                    unwritable.push(peer);
                }
                let drained = monitor.reading(DRAINED, &peer, now).is_some();
                let is = match presence {
                    // Even if the peer seems dead: it may come back, and its copy may be the only one.
                    _ if vacating.contains(&peer) => HolderState::Leaving,
                    Presence::Live if drained => HolderState::Leaving,
                    Presence::Live => HolderState::Live,
                    Presence::Silent => HolderState::Silent,
                    Presence::Gone => HolderState::Gone,
                };
                state.insert(peer, is);
            }
        }
        {
            // The membership may have changed since it was read above: a peer that was between two Raft ids
            // at that moment must not count as a non-member.
            let mut gone = self.repin.gone.lock();
            gone.note(self.local.member_ids().into_iter(), Instant::now());
            let back = gone.members.iter().filter(|peer| !self.local.consensus().is_witness(peer));
            for peer in gone.since.keys().chain(back) {
                state.entry(*peer).or_insert(HolderState::Silent);
            }
        }
        let live = |c: &Candidate| state.get(&c.peer) == Some(&HolderState::Live);
        let candidates = Vec::from_iter(self.metrics.candidates().into_iter().filter(live));
        let is_candidate = |peer: &PeerId| candidates.iter().any(|c| c.peer == *peer);
        let closed = state.iter().filter(|(peer, is)| **is == HolderState::Live && !is_candidate(peer));
        let closed = self.metrics.without_metrics(closed.map(|(peer, _)| *peer).collect());
        let repin = settings.repin;
        let mut returned = Vec::from_iter(self.repin.returning.lock().iter().copied().filter(is_candidate));
        returned.retain(|_| repin && Spread::of(candidates.iter()).has_groups());
        let stranger = if repin { HolderState::Expelled } else { HolderState::Gone };
        ClusterView {
            holder_state: Arc::new(state),
            stranger,
            repin,
            candidates,
            closed,
            returned,
            unwritable,
        }
    }
}

/// The time limit for this module's calls.
const CALL_TIMEOUT: Duration = crate::PEER_TIMEOUT;

impl RepinState {
    fn note_outages(&self, view: &ClusterView) {
        let mut returning = self.returning.lock();
        returning.retain(|peer| view.holder_state.contains_key(peer));
        returning.extend(view.holder_state.keys().filter(|peer| view.of(peer) == HolderState::Gone));
    }

    fn begin_pass(&self) -> u64 {
        self.begun.fetch_add(1, Ordering::SeqCst) + 1
    }
}

/// Watches who is alive and moves copies, while this peer leads.
pub(super) struct Repinner {
    service: Arc<PlacementService>,
    liveness: Liveness,
    passes: PassScheduler,
    /// Notes changes of the state, while this peer leads.
    observer: Option<Task<()>>,
    /// Whether somebody has asked for the next pass.
    is_asked: bool,
}

impl Repinner {
    pub(super) fn new(service: &Arc<PlacementService>) -> Self {
        let settings = &service.local.settings;
        let stall = STALL_THRESHOLD.max(settings.ping_interval);
        Repinner {
            service: service.clone(),
            liveness: Liveness::new(settings.ping_interval * 2, settings.repin_grace, stall),
            passes: PassScheduler::default(),
            observer: None,
            is_asked: false,
        }
    }

    fn stand_down(&mut self) {
        let shared = &self.service.repin;
        self.liveness.stop();
        if self.observer.take().is_some() {
            shared.verifications.lock().clear();
        }
        if self.passes.forget() {
            *shared.view.lock() = None;
            shared.publish(PassReport::default());
        }
    }
}

#[async_trait]
impl Worker for Repinner {
    fn name(&self) -> String {
        "repin".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        let shared = &self.service.repin;
        let tick = (self.service.local.settings.ping_interval / 4).clamp(SHORTEST_TICK, LONGEST_TICK);
        let asked = async {
            shared.wake.wait().await;
            true
        };
        let due = async {
            // An idle peer wakes for a heartbeat within a second, so this needs no wake-up of its own.
            let ticked = async {
                Timer::between(tick - tick / 10, LONGEST_TICK + LONGEST_TICK / 10).await;
            };
            smol::future::or(ticked, shared.miscounted_news.wait()).await;
            false
        };
        self.is_asked = smol::future::or(asked, due).await;
    }

    async fn work(&mut self) -> Result<()> {
        let service = self.service.clone();
        let PlacementService { local, metrics, repin: shared, .. } = &*service;
        shared.gone.lock().note(local.member_ids().into_iter(), Instant::now());
        if !shared.gone.lock().since.is_empty() {
            // A former member can no longer say whether it had a pin whole.
            local.ipfs.embedded().iter().for_each(|node| node.root_sources().forget_all());
        }
        if !local.leads() {
            self.stand_down();
            return Ok(());
        }
        self.observer
            .get_or_insert_with(|| runtime::spawn(observe(service.clone(), local.consensus.events())));
        let anew = self.liveness.advance(metrics.readings.now_ms());
        let view = service.view(&self.liveness);
        *shared.view.lock() = Some(view.clone());
        shared.note_outages(&view);
        shared.verifications.lock().observe_leaving(view.leaving());
        let is_miscounted = shared.miscounted.load(Ordering::SeqCst) && self.passes.has_rested();
        let is_urgent = anew || self.is_asked || is_miscounted;
        if !self.passes.is_due(&view, is_urgent, local.settings.state_sync_interval) {
            return Ok(());
        }
        local.can_reallocate().inspect_err(|why| self.passes.wait_for_upgrade(&view, why))?;
        shared.miscounted.store(false, Ordering::SeqCst);
        Box::pin(service.pass(&mut self.passes, &mut self.liveness, &view)).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_between_two_raft_ids_is_not_gone_yet() {
        let (a, b, t) = (PeerId::random(), PeerId::random(), Instant::now());
        let mut gone = FormerMembers::default();
        gone.note([a, b].into_iter(), t);
        gone.note([a].into_iter(), t);
        assert!(gone.since.contains_key(&b));
        gone.note([a, b].into_iter(), t + REJOIN_GRACE / 2);
        assert!(gone.since.is_empty(), "it is back");
        gone.note([a].into_iter(), t + REJOIN_GRACE);
        gone.note([a].into_iter(), t + REJOIN_GRACE * 3 / 2);
        assert!(gone.since.contains_key(&b), "counted from the last time that it went");
        gone.note([a].into_iter(), t + REJOIN_GRACE * 2);
        assert!(gone.since.is_empty(), "it was removed, and that was meant");
    }
}
