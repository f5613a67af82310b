//! The simulated cluster: peers with their disks and clocks, moved from one event to the next.
//!
//! A peer handles inputs as the daemon's Raft loop does. While it is paused or waits for its disk, they queue
//! in its inbox; it then takes them all and runs one turn. Ticks that were missed meanwhile count as one.

use super::check::{broken, Disks, InvariantChecker, Violation};
use super::client::Client;
use super::disk::{SharedEffects, SlowLog, SlowState};
use super::model::{MemberSummary, Members};
use super::network::{InFlight, Network, NetworkFaults, Peer, TICK};
use super::Rng;
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::planted::{self, Bug};
use pinfold_raft::driver::{Driver, Input};
use pinfold_raft::message::FrameBody;
use pinfold_raft::presence::{Presence, PresenceMonitor};
use pinfold_raft::settings::{mix, RaftSettings};
use pinfold_raft::{bootstrap, ConsensusConfig, StartMode};
use pinfold_state::store::memory::{DiskFaults, MemoryLog, MemoryState};
use pinfold_state::store::{LogStore, StateStore};
use pinfold_state::{Member, RaftId, RaftRole};
use raft::eraftpb::{Message, MessageType};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::Write;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// More events than this in one millisecond indicate a livelock.
const MAX_AT_ONCE: u64 = 100_000;
/// The cluster id of every simulated cluster.
pub(super) const CLUSTER: u64 = 0xc1;
/// The increment of a peer's Raft id each time it gets new disks.
pub(super) const LIFE_STEP: u64 = 100;
/// Inbox capacity. Further frames are dropped, as in the real Raft loop.
pub(super) const INBOX: usize = 4_096;
/// Ticks in a heartbeat interval.
pub(super) const HEARTBEAT: u64 = 4;
pub(super) const MOST_PEERS: u64 = 64;

/// Whether an error is an injected disk fault. Nothing else in a simulation fails with these kinds.
pub(super) fn is_disk_fault(error: &Error) -> bool {
    matches!(error.kind(), Kind::Io | Kind::Full)
}

/// Whether a peer runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunState {
    Up,
    /// It was stopped or crashed.
    Down,
    /// Its consensus stopped with this error.
    Failed(Error),
}

/// Minimum and maximum disk latencies, in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskLatency {
    pub(super) append: (u64, u64),
    pub(super) install: (u64, u64),
    pub(super) flush: (u64, u64),
}

/// A disk operation that a turn is waiting for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PendingIo {
    Append,
    Install,
}

pub(super) struct SimNode {
    pub(super) peer_id: PeerId,
    pub(super) raft_id: RaftId,
    pub(super) log: MemoryLog,
    pub(super) state: MemoryState,
    pub(super) shared: SharedEffects,
    pub(super) driver: Option<Driver>,
    pub(super) failed: Option<Error>,
    /// Counts starts and stops, so that events from before a restart are ignored.
    pub(super) life: u64,
    pub(super) inbox: VecDeque<Input>,
    pub(super) tick_due: bool,
    /// Ticks that have elapsed, and ticks that the driver has processed.
    pub(super) elapsed_ticks: u64,
    pub(super) ticks: u64,
    /// What to announce while the driver misses ticks, and the monitor that detects that.
    pub(super) presence: Presence,
    pub(super) watch: PresenceMonitor,
    /// Whether its last turn left something to be done at once.
    pub(super) more: bool,
    /// Whether a turn waits for the disk, and its pending operations, oldest first.
    pub(super) busy: bool,
    pub(super) work: VecDeque<PendingIo>,
    pub(super) flushing: bool,
    /// Whether a `TellCommits` input is scheduled.
    pub(super) is_commit_notice_pending: bool,
    /// It is paused until this time.
    pub(super) paused: u64,
    /// Milliseconds between its ticks.
    pub(super) every: u64,
    /// Seconds that its clock is ahead.
    pub(super) clock: i64,
    pub(super) disk: DiskLatency,
    /// It is to crash in the middle of its next turn.
    pub(super) doomed: bool,
    pub(super) rng: Rng,
}

/// A cluster in one thread.
pub struct Sim {
    pub(super) ms: u64,
    pub(super) seed: u64,
    pub(super) nodes: BTreeMap<Peer, SimNode>,
    /// Peers that vote and hold no content.
    pub(super) witnesses: BTreeSet<Peer>,
    /// The logs of wiped or replaced disks, by Raft id. They still count for the commits that they took part
    /// in.
    retired_logs: BTreeMap<RaftId, MemoryLog>,
    pub(super) network: Network,
    pub(super) client: Client,
    pub(super) checks: InvariantChecker,
    pub(super) config: ConsensusConfig,
    pub(super) disk: DiskLatency,
    /// How long a snapshot's stream takes.
    pub(super) transfer: (u64, u64),
    /// The number of snapshot streams that each peer is sending.
    pub(super) streams: BTreeMap<Peer, usize>,
    pub(super) longest_append: usize,
    /// Overrides the bytes of commands applied per turn.
    pub(super) turn_bytes: Option<usize>,
    pub(super) flushes_promptly: bool,
    /// The event counter and the hash of the run.
    pub(super) happened: u64,
    pub(super) hash: u64,
    /// Crashes during a turn or flush, and in how many of them the write survived.
    pub(super) torn: (u64, u64),
    /// Whether it is a violation if a peer stops for any reason but a simulated disk error.
    pub(super) strict: bool,
    /// Optional trace output.
    pub(super) trace: Option<Box<dyn Write>>,
}

impl Disks for Sim {
    fn has(&self, id: RaftId, index: u64, term: u64) -> bool {
        let there = self.nodes.values().find(|n| n.raft_id == id).map(|n| &n.log);
        there.or_else(|| self.retired_logs.get(&id)).is_some_and(|log| log.has_durably(index, term))
    }
}

impl Sim {
    /// An empty simulation of this seed.
    pub fn new(seed: u64) -> Self {
        let tick = TICK;
        Sim {
            ms: 0,
            seed,
            nodes: BTreeMap::new(),
            witnesses: BTreeSet::new(),
            retired_logs: BTreeMap::new(),
            network: Network::new(seed),
            client: Client::default(),
            checks: InvariantChecker::default(),
            disk: DiskLatency::default(),
            transfer: (2 * tick, 2 * tick),
            streams: BTreeMap::new(),
            longest_append: 0,
            turn_bytes: None,
            flushes_promptly: true,
            happened: 0,
            hash: seed,
            torn: (0, 0),
            strict: false,
            trace: None,
            config: ConsensusConfig {
                peer_id: peer_id(0),
                name: String::new(),
                heartbeat: Duration::from_millis(HEARTBEAT * tick),
                election: Duration::from_millis(16 * tick),
                wait_for_leader: Duration::from_secs(5),
                network_timeout: Duration::from_secs(10),
                commit_retries: 1,
                commit_retry_delay: Duration::from_millis(200),
                commit_timeout: Duration::from_millis(50),
                lease: Duration::from_millis(800),
                // Small, so that every run exercises split append messages.
                max_append_entries: 3,
                trailing_logs: 8,
                snapshot_threshold: 8,
                snapshot_interval: Duration::from_millis(tick),
                max_voters: 7,
            },
        }
    }

    /// Changes settings, for peers started from now on.
    pub fn configure(&mut self, change: impl FnOnce(&mut ConsensusConfig)) {
        change(&mut self.config);
    }

    /// Lets a peer be a witness whenever it becomes a member.
    pub fn make_witness(&mut self, peer: Peer) {
        self.witnesses.insert(peer);
    }

    /// Makes a peer with empty disks found the cluster.
    pub fn found(&mut self, peer: Peer) -> Result<()> {
        self.create(peer);
        self.start(peer, &StartMode::Found)
    }

    /// Founds a cluster of this version with several peers that have empty disks.
    pub(super) fn found_together(&mut self, peers: &[Peer], version: u16) -> Result<()> {
        peers.iter().for_each(|peer| self.create(*peer));
        let members: Vec<Member> = peers
            .iter()
            .filter_map(|peer| Some(Member { role: RaftRole::Voter, ..self.member(*peer)? }))
            .collect();
        let start = StartMode::FoundTogether { cluster_id: CLUSTER, members, version };
        peers.iter().try_for_each(|peer| self.start(*peer, &start))
    }

    /// Tells the model how the cluster begins.
    fn founded(&mut self, peer: Peer) {
        let Some(driver) = self.driver(peer).filter(|_| !self.checks.model.is_founded()) else { return };
        let members: Members = driver.members().iter().map(|(id, m)| (*id, MemberSummary::of(m))).collect();
        let status = driver.status();
        self.checks.model.found(status.applied, members, status.cluster_version);
    }

    /// Starts a peer with empty disks, which waits to be added by [`super::Request::Add`]. An existing peer
    /// loses its disks and gets a new Raft id.
    pub fn join(&mut self, peer: Peer) -> Result<()> {
        self.create(peer);
        self.start(peer, &StartMode::Join { cluster_id: CLUSTER })
    }

    fn create(&mut self, peer: Peer) {
        // Every data folder gets a new id. The planted bug reuses the old one.
        let step = if planted::is(Bug::WipedKeepsItsId) { 0 } else { LIFE_STEP };
        let old = self.nodes.remove(&peer);
        let (raft_id, life) = old.as_ref().map_or((peer, 0), |n| (n.raft_id + step, n.life + 1));
        let (log, state) = (MemoryLog::new(raft_id), MemoryState::new());
        log.watch();
        let node = SimNode {
            peer_id: peer_id(peer),
            raft_id,
            log,
            state,
            shared: SharedEffects::default(),
            driver: None,
            failed: None,
            life,
            inbox: VecDeque::new(),
            tick_due: false,
            elapsed_ticks: 0,
            ticks: 0,
            presence: Presence::default(),
            watch: PresenceMonitor::new(0, Duration::ZERO),
            more: false,
            busy: false,
            work: VecDeque::new(),
            flushing: false,
            is_commit_notice_pending: false,
            paused: 0,
            every: old.as_ref().map_or(TICK, |n| n.every),
            clock: old.as_ref().map_or(0, |n| n.clock),
            disk: old.as_ref().map_or(self.disk, |n| n.disk),
            doomed: false,
            rng: Rng::new(mix(self.seed, raft_id)),
        };
        self.nodes.insert(peer, node);
        if let Some(old) = old {
            self.retired_logs.insert(old.raft_id, old.log);
        }
    }

    /// Starts a peer on the disks it has.
    pub fn restart(&mut self, peer: Peer) -> Result<()> {
        self.start(peer, &StartMode::Restart)
    }

    fn start(&mut self, peer: Peer, start: &StartMode) -> Result<()> {
        let seed = mix(self.seed, self.ms);
        let config =
            ConsensusConfig { peer_id: peer_id(peer), name: format!("peer{peer}"), ..self.config.clone() };
        let node =
            self.nodes.get_mut(&peer).ok_or_else(|| Error::not_found(format!("there is no peer {peer}")))?;
        let shared = SharedEffects::default();
        node.shared = shared.clone();
        let slow = SlowLog { log: node.log.clone(), state: node.state.clone(), shared: shared.clone() };
        let mut log: Box<dyn LogStore> = Box::new(slow);
        let state: Arc<dyn StateStore> = Arc::new(SlowState { state: node.state.clone(), shared });
        let cluster = bootstrap::prepare(start, config.peer_id, &config.name, CLUSTER, &mut *log, &state)?;
        let mut settings = RaftSettings::new(&config, node.raft_id, cluster, seed);
        settings.turn_bytes = self.turn_bytes.unwrap_or(settings.turn_bytes);
        if self.flushes_promptly {
            settings.lazy_flush = settings.prompt_flush;
        }
        node.watch = PresenceMonitor::new(settings.heartbeat_ticks, config.heartbeat);
        (node.elapsed_ticks, node.ticks) = (0, 0);
        node.driver = Some(Driver::open(settings, log, state, Arc::default())?);
        node.failed = None;
        node.life += 1;
        // Treat the writes of `prepare` as durable. The crash image tests cover crashes during startup.
        node.shared.effect_log().effects.clear();
        node.log.settle(usize::MAX);
        node.state.settle();
        let (life, every) = (node.life, node.every);
        let first = self.ms / every * every + every;
        self.network.launch(first, InFlight::Tick { peer, life });
        if matches!(start, StartMode::Found | StartMode::FoundTogether { .. }) {
            self.founded(peer);
        }
        self.note(|| format!("peer {peer} starts"));
        self.drive(peer, None).map_err(|b| Error::internal(b.to_string()))
    }

    pub fn crash(&mut self, peer: Peer) {
        // These callers get an unknown outcome, which cannot violate an invariant.
        let _ = self.fail_requests_at(peer);
        let (now, mut told) = (self.ms, Vec::new());
        let Some(node) = self.nodes.get_mut(&peer) else { return };
        if !node.work.is_empty() || node.flushing {
            // The disk operation in progress either completes or is lost entirely.
            let lucky = node.rng.chance(50);
            let appends = node.work.iter().filter(|w| **w == PendingIo::Append).count();
            let (mut appended, mut installed) = (usize::MAX, true);
            match node.work.front() {
                Some(PendingIo::Append) => {
                    appended = usize::from(lucky);
                    installed = !node.work.contains(&PendingIo::Install);
                }
                Some(PendingIo::Install) => (appended, installed) = (0, lucky),
                None => (),
            }
            node.log.crash_with(appended.min(appends));
            node.state.crash_with(node.rng.chance(50), installed);
            self.torn.0 += 1;
            self.torn.1 += u64::from(lucky);
        } else {
            node.log.crash();
            node.state.crash();
        }
        told.append(&mut node.shared.effect_log().waiting);
        node.driver = None;
        node.life += 1;
        node.reset();
        for waiting in told.into_iter().filter_map(|w| w.lost(peer)) {
            self.network.launch(now, InFlight::Told { from: peer, told: waiting });
        }
        self.streams.remove(&peer);
        self.note(|| format!("peer {peer} crashes"));
    }

    /// Pauses a peer. Its inputs queue up until it resumes.
    pub(super) fn pause(&mut self, peer: Peer, long: u64) {
        let until = self.ms + long;
        let Some(node) = self.nodes.get_mut(&peer).filter(|n| n.driver.is_some()) else { return };
        node.paused = node.paused.max(until);
        let flight = InFlight::Resume { peer, life: node.life };
        self.network.launch(until, flight);
    }

    /// Lets a peer notice that its connections to another one are gone.
    pub fn lose(&mut self, peer: Peer, other: Peer) -> Result<(), Violation> {
        self.drive(peer, Some(Input::Lost(peer_id(other))))
    }

    /// Lets a peer's disks fail from now on, or work again.
    pub fn fail_disk(&mut self, peer: Peer, failing: bool) {
        self.trouble_disk(peer, if failing { DiskFaults::Fails } else { DiskFaults::None });
    }

    /// Sets the minimum and maximum latency of all of a peer's disk operations, in milliseconds.
    pub fn slow_disk(&mut self, peer: Peer, takes: (u64, u64)) {
        if let Some(node) = self.nodes.get_mut(&peer) {
            node.disk = DiskLatency { append: takes, install: takes, flush: takes };
        }
    }

    /// Injects a fault into both of a peer's stores.
    pub(super) fn trouble_disk(&mut self, peer: Peer, trouble: DiskFaults) {
        if let Some(node) = self.nodes.get_mut(&peer) {
            node.log.set_trouble(trouble);
            node.state.set_trouble(trouble);
        }
    }

    /// Corrupts an entry in a peer's log.
    pub fn damage_entry(&self, peer: Peer, index: u64) {
        if let Some(node) = self.nodes.get(&peer) {
            node.log.damage(index);
        }
    }

    /// Cuts the links between two peers.
    pub fn cut(&mut self, a: Peer, b: Peer) {
        self.network.cut(a, b);
        self.network.cut(b, a);
    }

    /// Cuts the link from `from` to `to`, in that direction only.
    pub fn mute(&mut self, from: Peer, to: Peer) {
        self.network.cut(from, to);
    }

    pub fn isolate(&mut self, peer: Peer) {
        for other in self.peers() {
            self.cut(peer, other);
        }
    }

    /// Repairs all links.
    pub fn heal(&mut self) {
        self.network.heal();
    }

    /// Changes how badly the network behaves.
    pub fn set_faults(&mut self, faults: NetworkFaults) {
        self.network.faults = faults;
    }

    /// Lets one tick pass, and everything that follows from it.
    pub fn tick(&mut self) -> Result<(), Violation> {
        self.advance(self.ms / TICK * TICK + TICK)
    }

    /// Lets `n` ticks pass.
    pub fn run(&mut self, n: u64) -> Result<(), Violation> {
        (0..n).try_for_each(|_| self.tick())
    }

    /// Runs for at most `limit` ticks until `done` holds, and returns whether it does.
    pub fn run_until(&mut self, limit: u64, done: impl Fn(&Sim) -> bool) -> Result<bool, Violation> {
        for _ in 0..limit {
            if done(self) {
                return Ok(true);
            }
            self.tick()?;
        }
        Ok(done(self))
    }

    /// Processes all events up to the time `until`.
    pub(super) fn advance(&mut self, until: u64) -> Result<(), Violation> {
        let mut at_once = 0;
        while let Some((due, flight)) = self.network.arrive(until) {
            at_once = if due == self.ms { at_once + 1 } else { 0 };
            if at_once > MAX_AT_ONCE {
                return Err(broken("circles", "the peers talk in circles"));
            }
            self.ms = self.ms.max(due);
            self.happened += 1;
            self.happen(flight)?;
        }
        self.ms = until;
        Ok(())
    }

    fn happen(&mut self, flight: InFlight) -> Result<(), Violation> {
        let now = self.ms;
        match flight {
            InFlight::Tick { peer, life } => {
                let Some(node) = self.nodes.get_mut(&peer).filter(|n| n.life == life) else { return Ok(()) };
                if node.driver.is_none() {
                    return Ok(());
                }
                let every = node.every;
                node.tick_due = true;
                self.network.launch(now + every, InFlight::Tick { peer, life });
                self.watch(peer);
                self.drive(peer, None)
            }
            InFlight::Frame { from, to, raft_id, bytes } => self.arrive(from, to, raft_id, &bytes),
            InFlight::Leave { peer, life, effect } => {
                let Some(node) = self.nodes.get(&peer).filter(|n| n.life == life) else { return Ok(()) };
                if node.paused > now {
                    self.network.launch(node.paused, InFlight::Leave { peer, life, effect });
                } else {
                    self.leave(peer, effect);
                }
                Ok(())
            }
            InFlight::Settled { peer, life } => {
                if let Some(node) = self.nodes.get_mut(&peer).filter(|n| n.life == life) {
                    node.settle();
                }
                Ok(())
            }
            InFlight::Free { peer, life } => {
                let Some(node) = self.nodes.get_mut(&peer).filter(|n| n.life == life) else { return Ok(()) };
                if node.paused > now {
                    self.network.launch(node.paused, InFlight::Free { peer, life });
                    return Ok(());
                }
                node.busy = false;
                self.turned(peer)?;
                self.drive(peer, None)
            }
            InFlight::Resume { peer, life } => {
                if self.nodes.get(&peer).is_some_and(|n| n.life == life) {
                    self.drive(peer, None)?;
                }
                Ok(())
            }
            InFlight::Crash { peer, life } => {
                if self.nodes.get(&peer).is_some_and(|n| n.life == life) {
                    self.crash(peer);
                }
                Ok(())
            }
            InFlight::CommitNotice { peer, life } => {
                let Some(node) = self.nodes.get_mut(&peer).filter(|n| n.life == life) else { return Ok(()) };
                node.is_commit_notice_pending = false;
                self.drive(peer, Some(Input::TellCommits))
            }
            InFlight::Flushed { peer, life } => {
                let Some(node) = self.nodes.get_mut(&peer).filter(|n| n.life == life) else { return Ok(()) };
                node.flushing = false;
                let flushed = node.state.end_flush();
                if let Some(node) = self.nodes.get(&peer) {
                    self.checks.durable(peer, node)?;
                }
                self.drive(peer, Some(Input::Flushed(flushed)))
            }
            InFlight::Opens { from, to, life, request } => self.open_transfer(from, to, life, request),
            InFlight::Ends { from, from_life, to, life, request, chunks, breaks } => {
                self.end_transfer((from, from_life), (to, life), &request, chunks, breaks)
            }
            InFlight::Ask { ticket, attempt, from, to, request } => {
                self.asked(ticket, attempt, from, to, &request)
            }
            InFlight::Told { from, told } => self.receive_reply(from, told),
            InFlight::Again { ticket, attempt } => self.again(ticket, attempt),
        }
    }

    fn arrive(&mut self, from: Peer, to: Peer, raft_id: RaftId, bytes: &[u8]) -> Result<(), Violation> {
        let open = self.network.is_open(from, to);
        if !open || !self.is_up(to) {
            if open || !self.network.profile.silent {
                return self.drive(from, Some(Input::Unreachable(raft_id)));
            }
            return Ok(());
        }
        let frame = pinfold_raft::message::decode(bytes)
            .map_err(|e| broken("garbled", format!("a frame from peer {from} cannot be read: {e}")))?;
        self.hash = super::hash(self.hash ^ self.ms, bytes);
        if let FrameBody::Messages(messages) = &frame.body {
            let longest = messages.iter().map(|m| m.entries.len()).max().unwrap_or_default();
            self.longest_append = self.longest_append.max(longest);
            messages.iter().try_for_each(|m| self.promised(m).and_then(|()| self.checks.heard(m)))?;
            self.note(|| {
                let each: Vec<String> = messages.iter().map(words).collect();
                format!("from {from} to {to}: {}", each.join("; "))
            });
        }
        self.drive(to, Some(Input::Frame(peer_id(from), frame)))
    }

    /// Checks that a granted vote is durable, so that the voter cannot vote again after a power cut.
    fn promised(&self, m: &Message) -> Result<(), Violation> {
        let voter = self.nodes.values().find(|node| node.raft_id == m.from);
        let Some(voter) = voter.filter(|_| m.get_msg_type() == MessageType::MsgRequestVoteResponse) else {
            return Ok(());
        };
        let disk = voter.log.durable_hard_state();
        if m.reject || disk.term > m.term || (disk.term, disk.vote) == (m.term, m.to) {
            return Ok(());
        }
        Err(broken(
            "promise not kept",
            format!(
                "Raft id {} voted for {} in term {}, and its disk says {} in term {}",
                m.from, m.to, m.term, disk.vote, disk.term
            ),
        ))
    }
}

fn words(m: &raft::eraftpb::Message) -> String {
    let entries: Vec<String> = m.entries.iter().map(|e| format!("{}/{}", e.index, e.term)).collect();
    format!(
        "{:?} term {} index {}/{} commit {}{}{}",
        m.get_msg_type(),
        m.term,
        m.index,
        m.log_term,
        m.commit,
        if m.reject { " rejected" } else { "" },
        if entries.is_empty() { String::new() } else { format!(" entries {}", entries.join(" ")) }
    )
}

/// The identity of a simulated peer: always the same.
pub(super) fn peer_id(peer: Peer) -> PeerId {
    static ALL: OnceLock<Vec<PeerId>> = OnceLock::new();
    let make = |peer: Peer| {
        let mut secret = [7; 32];
        secret[..8].copy_from_slice(&peer.to_be_bytes());
        let keypair = libp2p::identity::Keypair::ed25519_from_bytes(&mut secret);
        keypair.expect("any 32 bytes are an Ed25519 secret").public().to_peer_id()
    };
    let all = ALL.get_or_init(|| (0..=MOST_PEERS).map(make).collect());
    all.get(peer as usize).copied().unwrap_or_else(|| make(peer))
}

pub(super) fn cid_of(name: &str) -> Cid {
    let digest = Sha256::digest(name.as_bytes());
    let hash = multihash::Multihash::wrap(0x12, &digest).expect("a SHA-256 digest fits into 64 bytes");
    Cid::new_v1(0x55, hash)
}
