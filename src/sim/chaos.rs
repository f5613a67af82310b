//! Runs a cluster under injected faults.
//!
//! The cluster is formed, then its [schedule] of faults and client requests is played.
//! [`super::final_checks`] has the checks that follow.
//!
//! The faults stay within what a cluster promises to survive: at most one voter at a time is permanently lost
//! or being removed, and only if the others are a majority without it ([`ChaosRun::may_lose`]). Transient
//! faults (crashes, partitions, disk errors) may hit all peers at once.

use super::check::{broken, Violation};
use super::client::{Request, RequestTicket};
use super::cluster::{is_disk_fault, DiskLatency, RunState, Sim};
use super::knobs::Knobs;
use super::linear::Operation;
use super::network::{LinkProfile, NetworkFaults, Peer, TICK};
use super::report::{Failure, Report};
use super::schedule::{self, Event, EventKind, EventTarget, EPOCH};
use super::zones;
use pinfold_base::clock::Timestamp;
use pinfold_state::store::memory::DiskFaults;
use pinfold_state::RaftId;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

/// Milliseconds of the shortest election timeout.
pub(super) const ELECTION: u64 = 16 * TICK;
/// Ticks in which the cluster must form.
const FORM_WITHIN: u64 = 4_000;
/// Ticks that a caller waits.
pub(super) const REQUEST_TICKS: u64 = 300;
/// Maximum open requests; further ones are skipped.
const MAX_OPEN: usize = 40;

pub(super) struct ChaosRun {
    pub(super) sim: Sim,
    pub(super) report: Report,
    pub(super) knobs: Knobs,
    /// Peers whose current Raft id is not a member, each with its pending join request and the time of the
    /// next attempt.
    pub(super) outside: BTreeMap<Peer, (Option<RequestTicket>, u64)>,
    /// The voter that is lost, or on its way out.
    pub(super) going: Option<RaftId>,
    /// Peers that were told not to vote. Their demotion may be in a log already, even if that was taken back.
    demotable: BTreeSet<Peer>,
    /// Removed Raft ids that have asked to be let in again.
    pub(super) returned: BTreeSet<RaftId>,
    /// Raft ids whose removal the cluster has confirmed to a caller.
    pub(super) gone: BTreeSet<RaftId>,
    pub(super) history: BTreeMap<String, Vec<(RequestTicket, Operation)>>,
}

/// Runs one seed with these knobs.
pub fn run(seed: u64, knobs: &Knobs) -> Result<Report, Failure> {
    run_events(seed, knobs, &schedule::draw(seed, knobs), None)
}

/// Runs one seed with the given events, which may be a subset of its schedule, and logs to `trace`.
pub fn run_events(
    seed: u64,
    knobs: &Knobs,
    events: &[Event],
    trace: Option<Box<dyn Write>>,
) -> Result<Report, Failure> {
    let mut chaos = ChaosRun::new(seed, knobs);
    chaos.sim.trace = trace;
    // raft-rs panics on an impossible state, and so may our own bugs.
    let ended = std::panic::catch_unwind(AssertUnwindSafe(|| chaos.all(events)));
    let ended = ended.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no words");
        Err(broken("panic", format!("a peer panicked: {text}")))
    });
    let at = chaos.sim.ms;
    match ended {
        Ok(()) => Ok(chaos.report),
        Err(Violation { kind, sentence }) => {
            // A driver that has panicked cannot be dropped safely.
            std::mem::forget(chaos);
            Err(Failure { seed, kind, sentence, at })
        }
    }
}

impl ChaosRun {
    fn new(seed: u64, knobs: &Knobs) -> Self {
        let mut sim = Sim::new(seed);
        sim.strict = true;
        sim.configure(|c| {
            c.max_voters = knobs.max_voters;
            c.max_append_entries = knobs.max_append_entries;
            c.trailing_logs = knobs.trailing_logs;
            c.snapshot_threshold = knobs.snapshot_threshold;
            c.snapshot_interval = Duration::from_millis(knobs.snapshot_interval);
        });
        if knobs.witness {
            sim.make_witness(2);
        }
        sim.transfer = knobs.transfer;
        sim.turn_bytes = knobs.turn_bytes;
        sim.flushes_promptly = knobs.flushes_promptly;
        sim.disk = DiskLatency { append: knobs.append, install: knobs.install, flush: knobs.flush };
        sim.network.profile =
            LinkProfile { latency: knobs.latency, in_order: knobs.in_order, silent: knobs.silent };
        ChaosRun {
            sim,
            report: Report { runs: 1, ..Report::default() },
            knobs: knobs.clone(),
            outside: BTreeMap::new(),
            going: None,
            demotable: BTreeSet::new(),
            returned: BTreeSet::new(),
            gone: BTreeSet::new(),
            history: BTreeMap::new(),
        }
    }

    fn all(&mut self, events: &[Event]) -> Result<(), Violation> {
        self.form()?;
        let begin = self.sim.ms;
        for event in events {
            self.until(begin + event.at)?;
            self.sim.note(|| format!("-- {event}"));
            self.inject(&event.what)?;
        }
        self.until(begin + self.knobs.trouble)?;
        self.repair()?;
        self.final_reads()?;
        self.verify()
    }

    /// Advances tick by tick, retrying joins and collecting answers.
    pub(super) fn until(&mut self, end: u64) -> Result<(), Violation> {
        while self.sim.ms < end {
            self.call_outsiders();
            let next = (self.sim.ms + TICK).min(end);
            self.sim.advance(next)?;
            self.collect();
        }
        Ok(())
    }

    fn form(&mut self) -> Result<(), Violation> {
        let cannot =
            |e: pinfold_base::Error| broken("forming", format!("the cluster cannot be founded: {e}"));
        let Knobs { peers, founders, late, version, .. } = self.knobs;
        if founders > 1 {
            let set: Vec<Peer> = (1..=founders).collect();
            self.sim.found_together(&set, version).map_err(cannot)?;
        } else {
            self.sim.found(1).map_err(cannot)?;
        }
        for peer in founders + 1..=peers - late {
            self.sim.join(peer).map_err(cannot)?;
            self.outside.insert(peer, (None, 0));
        }
        let limit = self.sim.ms + FORM_WITHIN * TICK;
        while !(self.outside.is_empty() && self.sim.is_settled()) {
            if self.sim.ms > limit {
                return Err(broken("forming", format!("the cluster did not form: {}", self.sim.describe())));
            }
            self.until(self.sim.ms + TICK)?;
        }
        Ok(())
    }

    fn resolve_target(&self, whom: EventTarget) -> Option<Peer> {
        match whom {
            EventTarget::Peer(peer) => Some(peer).filter(|p| self.sim.nodes.contains_key(p)),
            EventTarget::Leader => self.sim.leader(),
        }
    }

    fn inject(&mut self, what: &EventKind) -> Result<(), Violation> {
        let sim = &mut self.sim;
        let up = |sim: &Sim, peer: &Peer| sim.is_up(*peer);
        let count = &mut self.report;
        match what {
            EventKind::Ask(peer, request) => {
                let known = !matches!(request, Request::Refresh(p, _) if !sim.nodes.contains_key(p));
                if known && up(sim, peer) && sim.open_requests() < MAX_OPEN {
                    self.demotable
                        .extend((1..=self.knobs.peers).filter(|peer| zones::demotes(request, *peer)));
                    sim.ask(*peer, request.clone(), REQUEST_TICKS);
                }
            }
            EventKind::Faults(faults) => {
                sim.set_faults(*faults);
                count.count("bad network", u64::from(*faults != NetworkFaults::default()));
            }
            EventKind::Crash(whom) => {
                if let Some(peer) = self.resolve_target(*whom).filter(|p| self.sim.is_up(*p)) {
                    self.sim.crash(peer);
                    self.report.count("crash", 1);
                }
            }
            EventKind::CrashMid(whom) => {
                if let Some(peer) = self.resolve_target(*whom) {
                    if let Some(node) = self.sim.nodes.get_mut(&peer).filter(|n| n.driver.is_some()) {
                        node.doomed = true;
                    }
                }
            }
            EventKind::Restart(peer) => self.restart(*peer)?,
            EventKind::RestartAll => self.restart_all()?,
            EventKind::Pause(whom, long) => {
                if let Some(peer) = self.resolve_target(*whom).filter(|p| self.sim.is_up(*p)) {
                    self.sim.pause(peer, *long);
                    self.report.count("pause", 1);
                }
            }
            EventKind::CutOneWay(from, to) => {
                sim.network.cut(*from, *to);
                count.count("cut one way", 1);
            }
            EventKind::Cut(a, b) => {
                sim.cut(*a, *b);
                count.count("cut", 1);
            }
            EventKind::Split(mask) => {
                let side = |peer: Peer| mask & 1 << (peer - 1) != 0;
                let peers = sim.peers();
                for (a, b) in peers.iter().flat_map(|a| peers.iter().map(move |b| (*a, *b))) {
                    if side(a) != side(b) {
                        sim.network.cut(a, b);
                    }
                }
                count.count("split", 1);
            }
            EventKind::Isolate(whom) => {
                if let Some(peer) = self.resolve_target(*whom) {
                    self.sim.isolate(peer);
                    self.report.count("isolate", 1);
                }
            }
            EventKind::Mute(whom) => {
                if let Some(peer) = self.resolve_target(*whom) {
                    self.sim.peers().into_iter().for_each(|other| self.sim.network.cut(peer, other));
                    self.report.count("mute", 1);
                }
            }
            EventKind::Heal => {
                sim.heal();
                count.count("heal", 1);
            }
            EventKind::SlowDisk(peer, times) => {
                let slow = |(least, most): (u64, u64)| (least * times, (most + 1) * times);
                let DiskLatency { append, install, flush } = sim.disk;
                if let Some(node) = sim.nodes.get_mut(peer) {
                    node.disk =
                        DiskLatency { append: slow(append), install: slow(install), flush: slow(flush) };
                    count.count("slow disk", 1);
                }
            }
            EventKind::QuickDisk(peer) => {
                let disk = sim.disk;
                sim.nodes.get_mut(peer).into_iter().for_each(|n| n.disk = disk);
            }
            EventKind::BreakDisk(whom, wrote) => {
                if let Some(peer) = self.resolve_target(*whom) {
                    let trouble = if *wrote { DiskFaults::FailsLate } else { DiskFaults::Fails };
                    self.sim.trouble_disk(peer, trouble);
                    self.report.count(if *wrote { "disk error that wrote" } else { "broken disk" }, 1);
                }
            }
            EventKind::FillDisk(peer, wholly) => {
                let full = "the simulated disk is nearly full";
                if let Some(node) = sim.nodes.get(peer) {
                    node.state.set_full(Some(full.to_owned()));
                    count.count(if *wholly { "full disk, stopped" } else { "full disk, refused" }, 1);
                }
                if *wholly {
                    sim.trouble_disk(*peer, DiskFaults::Full);
                }
            }
            EventKind::Room(peer) => self.make_room(*peer),
            EventKind::Wipe(peer) => self.wipe(*peer)?,
            EventKind::Remove(peer, at) => self.remove(*peer, *at),
            EventKind::Join(peer) => self.join(*peer)?,
            EventKind::HandOver(whom) => {
                if let Some(peer) = self.resolve_target(*whom).filter(|p| self.sim.is_up(*p)) {
                    self.sim.ask(peer, Request::HandOver, REQUEST_TICKS);
                    self.report.count("leadership handed over", 1);
                }
            }
            EventKind::Skew(peer, every) => {
                if let Some(node) = sim.nodes.get_mut(peer) {
                    node.every = *every;
                    count.count("skewed ticks", 1);
                }
            }
            EventKind::Clock(peer, ahead) => {
                if let Some(node) = sim.nodes.get_mut(peer) {
                    node.clock = *ahead;
                    count.count(if *ahead == -EPOCH { "clock at 1970" } else { "clock jump" }, 1);
                }
            }
            EventKind::Sweep => self.sweep()?,
        }
        Ok(())
    }

    /// The leader removes the pins that have expired by its own clock, which may be wrong.
    fn sweep(&mut self) -> Result<(), Violation> {
        let Some(leader) = self.sim.leader() else { return Ok(()) };
        let ahead = self.sim.nodes.get(&leader).map_or(0, |n| n.clock);
        let now = Timestamp::from_secs(EPOCH + (self.sim.ms / 1_000) as i64 + ahead);
        let pins = self.sim.pinned(leader).map_err(|e| broken("unreadable", e.to_string()))?;
        for pin in pins.into_iter().filter(|p| !p.expire_at.is_zero() && p.expire_at <= now) {
            if self.sim.open_requests() < MAX_OPEN {
                self.sim.ask(leader, Request::Expire(pin.name, pin.expire_at.secs), REQUEST_TICKS);
            }
        }
        self.report.count("sweep", 1);
        Ok(())
    }

    fn restart(&mut self, peer: Peer) -> Result<(), Violation> {
        match self.sim.life(peer) {
            RunState::Up => return Ok(()),
            RunState::Failed(why) if !is_disk_fault(&why) => {
                return Err(broken("a peer stopped", format!("peer {peer} stopped by itself: {why}")));
            }
            RunState::Failed(_) | RunState::Down => (),
        }
        if !self.sim.nodes.contains_key(&peer) {
            return Ok(());
        }
        self.make_room(peer);
        self.sim.trouble_disk(peer, DiskFaults::None);
        if self.sim.life(peer) != RunState::Down {
            self.sim.crash(peer);
        }
        let started = self.sim.restart(peer);
        started.map_err(|e| broken("no restart", format!("peer {peer} does not start again: {e}")))?;
        self.report.count("restart", 1);
        Ok(())
    }

    pub(super) fn restart_all(&mut self) -> Result<(), Violation> {
        self.sim.peers().into_iter().try_for_each(|peer| self.restart(peer))
    }

    fn make_room(&mut self, peer: Peer) {
        if let Some(node) = self.sim.nodes.get(&peer) {
            node.state.set_full(None);
        }
    }

    /// Whether this peer may be wiped (`dead`) or removed. No other member may be on its way out. For a wipe,
    /// the other voters must also be a majority, and all other members must know the current membership. The
    /// peer itself counts as a voter, as it may be promoted at any moment; others that may be demoted do not.
    fn may_lose(&mut self, id: RaftId, dead: bool) -> bool {
        let Some(members) = self.sim.checks.model.members() else { return false };
        if self.going.is_some_and(|going| members.contains_key(&going)) {
            return false;
        }
        // A member that has missed the last membership change may still depend on this peer's vote.
        let since = self.sim.checks.model.members_since();
        let knows = |id: &RaftId| {
            let peer = self.sim.who(*id).and_then(|peer| self.sim.nodes.get(&peer));
            let driver = peer.filter(|n| !n.is_busy()).and_then(|n| n.driver.as_ref());
            driver.is_some_and(|d| d.status().applied >= since)
        };
        if dead && !members.keys().filter(|other| **other != id).all(knows) {
            return false;
        }
        self.going = None;
        let stays = |voter: &RaftId| self.sim.who(*voter).is_none_or(|peer| !self.demotable.contains(&peer));
        let voters: BTreeSet<RaftId> = self.sim.checks.voters().filter(stays).chain([id]).collect();
        !dead || !members.contains_key(&id) || voters.len() >= 3
    }

    fn wipe(&mut self, peer: Peer) -> Result<(), Violation> {
        let Some(id) = self.sim.raft_id(peer) else { return Ok(()) };
        if !self.may_lose(id, true) {
            return Ok(());
        }
        self.going = Some(id);
        self.report.count("wipe", 1);
        self.begin_anew(peer)
    }

    fn begin_anew(&mut self, peer: Peer) -> Result<(), Violation> {
        self.sim.crash(peer);
        let joined = self.sim.join(peer);
        joined.map_err(|e| broken("no restart", format!("peer {peer} cannot begin anew: {e}")))?;
        self.outside.insert(peer, (None, 0));
        Ok(())
    }

    fn remove(&mut self, peer: Peer, at: Peer) {
        let Some(id) = self.sim.raft_id(peer) else { return };
        let members = self.sim.checks.model.members().map_or(0, |m| m.len());
        if members > 1 && self.sim.is_up(at) && self.may_lose(id, false) {
            self.going = Some(id);
            self.sim.ask(at, Request::Remove(peer), REQUEST_TICKS);
            self.report.count("removal", 1);
        }
    }

    /// Joins a new or removed peer with empty disks. A removed one is wiped only once its own status, or the
    /// reply to a request, has confirmed the removal.
    pub(super) fn join(&mut self, peer: Peer) -> Result<(), Violation> {
        let id = self.sim.raft_id(peer);
        let outside = id.is_none_or(|id| self.sim.checks.model.is_removed(id));
        if outside && peer <= self.knobs.peers {
            if let Some(id) = id.filter(|id| self.sim.is_up(peer) && !self.returned.contains(id)) {
                // First try to rejoin with the old data. The request is refused, or the members report the
                // removal.
                self.returned.insert(id);
                let at = self.sim.leader().unwrap_or(peer);
                self.sim.ask(at, Request::Add(peer), REQUEST_TICKS);
                return Ok(());
            }
            if id.is_some_and(|id| {
                !self.sim.status(peer).is_some_and(|s| s.removed) && !self.gone.contains(&id)
            }) {
                return self.restart(peer);
            }
            self.report.count("join", 1);
            self.begin_anew(peer)?;
        }
        Ok(())
    }

    /// Sends join requests for the peers in `outside`.
    pub(super) fn call_outsiders(&mut self) {
        let now = self.sim.ms;
        let members = self.sim.checks.model.members();
        let inside = |peer: Peer| {
            let id = self.sim.raft_id(peer).unwrap_or(0);
            members.is_some_and(|m| m.contains_key(&id))
        };
        let arrived: Vec<Peer> = self.outside.keys().copied().filter(|p| inside(*p)).collect();
        self.outside.retain(|peer, _| !arrived.contains(peer));
        let waiting: Vec<Peer> =
            self.outside.iter().filter(|(_, (t, at))| t.is_none() && *at <= now).map(|(p, _)| *p).collect();
        for peer in waiting {
            let others: Vec<Peer> =
                self.sim.peers().into_iter().filter(|p| *p != peer && self.sim.is_up(*p)).collect();
            let at = self.sim.leader().or(others.get(now as usize / 100 % others.len().max(1)).copied());
            if let Some(at) = at.filter(|_| self.sim.is_up(peer)) {
                let ticket = self.sim.ask(at, Request::Add(peer), REQUEST_TICKS);
                self.outside.insert(peer, (Some(ticket), now));
            }
        }
    }
}
