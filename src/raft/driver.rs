//! The driver: owns raft-rs, the log, the state machine and the waiters, and reacts only to its inputs.
//!
//! A [`Driver`] has no clock, thread or socket, and no randomness except its seed. It is fed [`Input`]s (a
//! tick, a frame, a proposal …), then [`Driver::turn`] processes them and passes the results to the
//! [`DriverOutput`]. The same code runs in the daemon (`raft_loop.rs`) and in the simulator (`pinfold_sim`).
//!
//! The order within a turn matters. A leader sends its messages before writing its own log, so that the
//! followers write in parallel. A follower replies only once what it acknowledges is durable. Commands are
//! applied after all messages have been sent. The state is flushed rarely, by another task, because the log
//! can rebuild it. Bare heartbeats do not depend on the disk, so they are sent on the driver's behalf while
//! it is blocked (see [`super::presence`]).
//!
//! This file handles turns and ticks. `messages` sends and receives, `unknown_peers` authenticates unknown
//! senders, `commands` proposes and applies, `members` changes the membership, `leader_state` has the
//! leader's extra duties, `candidacy` starts early elections, and `idle_state` decides whether the cluster
//! may quiesce.
//!
//! Every error from the driver is fatal to consensus on this peer. Never continue after one: the in-memory
//! state may no longer match the disk.

mod bugs;
mod candidacy;
mod commands;
mod idle_state;
mod leader_state;
mod members;
mod messages;
mod sole_voter;
mod superseded;
mod unknown_peers;

pub use idle_state::IdleState;
pub use leader_state::COMMIT_NOTICE_DELAY;
pub use superseded::RecoveryNotice;

use super::journal::Journal;
use super::message::{Frame, FrameBody};
use super::presence::{Presence, Recipients};
use super::proposals::{id_of, Admission, Committed, ProposalId, Proposals, Reply};
use super::reads::ReadIndexQueue;
use super::snapshot::{ConfHistory, FetchedSnapshot, IncomingSnapshot, SnapshotRequest};
use super::storage::{FirstError, LogStorage};
use super::waiter::Waiter;
use super::{settings::RaftSettings, RaftStatus};
use candidacy::Candidacy;
use leader_state::LeaderState;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::planted::{self, Bug};
use pinfold_state::store::{LogBatch, StateStore};
use pinfold_state::topology::BoardPlace;
use pinfold_state::{Applied, Command, Event, Member, Outcome, RaftId, StateMachine};
use raft::eraftpb::{ConfState, Entry, EntryType};
use raft::{ProgressState, RawNode, StateRole};
use std::collections::BTreeMap;
use std::sync::Arc;
use unknown_peers::UnknownPeers;

/// The state is flushed once this many entries have been applied since the last flush.
pub const FLUSH_ENTRIES: u64 = 10_000;
/// Bytes of commands that go to raft-rs as one proposal; the rest of a turn's commands follow at once.
const MAX_PROPOSE_BYTES: usize = 1 << 20;
const MAX_APPLIED_WAITERS: usize = 8_192;
/// A log with this many times [`RaftSettings::snapshot_threshold`] superfluous entries is truncated without
/// waiting for the periodic check.
const EAGER_TRUNCATE_FACTOR: u64 = 4;
/// Log entries that an offered snapshot may keep from being truncated.
const MAX_HELD_FOR_SNAPSHOT: u64 = 200_000;

pub enum Input {
    Tick,
    /// A frame from another peer, whose identity the network has proven.
    Frame(PeerId, Frame),
    /// A frame to this Raft id could not be delivered.
    Unreachable(RaftId),
    /// The last connection to this peer is gone: a hint, nothing depends on it.
    Lost(PeerId),
    /// Commits an encoded command. Leader only.
    Propose {
        /// The proposal's id: the same for each retry.
        id: u64,
        /// The proposal is in no log at or below this index. `None` if the proposer did not send it.
        since: Option<u64>,
        /// The encoded command.
        data: Vec<u8>,
        reply: Reply<Committed>,
    },
    /// Sends the commit index to the followers, if no message has carried it yet.
    TellCommits,
    /// Replies once this index is applied locally.
    WaitApplied(u64, Reply<()>),
    /// Looks up the outcome of a proposal that was applied locally.
    Recall(ProposalId, Reply<Outcome>),
    /// Replies once the local state includes everything committed before this request.
    Read(Reply<()>),
    /// Adds a member and replies with the cluster id. Leader only.
    AddMember(Box<Member>, Reply<u64>),
    /// Removes a member and replies with the cluster id. Leader only.
    RemoveMember(PeerId, Reply<u64>),
    /// Transfers leadership to another voter.
    HandOver(Reply<()>),
    SnapshotFetched(Box<FetchedSnapshot>),
    /// Fetching a snapshot failed.
    SnapshotFailed(Error),
    /// A peer began to fetch a snapshot from us.
    SnapshotStarted(RaftId),
    /// A snapshot stream to a peer ended; `true` means success.
    SnapshotEnded(RaftId, bool),
    /// The state was flushed up to here.
    Flushed(Result<Applied>),
}

/// The driver's side effects. None of these methods may block.
pub trait DriverOutput {
    /// Sends a frame; it may be lost.
    fn send(&mut self, to: &Member, raft_id: RaftId, frame: Vec<u8>);
    /// Fetches a snapshot's content; [`Input::SnapshotFetched`] or [`Input::SnapshotFailed`] must follow.
    fn fetch_snapshot(&mut self, from: Member, request: SnapshotRequest);
    /// Flushes the state; [`Input::Flushed`] must follow.
    fn flush(&mut self);
    /// Reports progress before work that may be slow. Until the next step, `presence` may be announced on the
    /// driver's behalf.
    fn step(&mut self, presence: Presence);
    /// The driver is about to block on the disk, which must not delay the frames that it has already sent.
    fn before_write(&mut self) {}
    /// Publishes the members. Called before the resulting events and replies, so that their receivers see the
    /// change.
    fn show_members(&mut self, members: &BTreeMap<RaftId, Member>);
    /// Publishes the events of applied entries, in log order.
    fn emit(&mut self, events: Vec<Event>);
}

pub struct Driver {
    settings: RaftSettings,
    node: RawNode<LogStorage>,
    state: Arc<dyn StateStore>,
    machine: StateMachine,
    history: Arc<Mutex<ConfHistory>>,
    journal: Arc<Journal>,
    members: BTreeMap<RaftId, Member>,
    unknown_peers: UnknownPeers,
    places: BTreeMap<RaftId, BoardPlace>,
    now: u64,
    batch: Vec<(u64, Vec<u8>)>,
    proposals: Proposals,
    reads: ReadIndexQueue,
    applied_waiters: BTreeMap<u64, Vec<Reply<()>>>,
    incoming: Option<IncomingSnapshot>,
    fetched: Option<Box<FetchedSnapshot>>,
    role: (u64, StateRole),
    role_changes: u64,
    own_ids: u64,
    removed: bool,
    /// Set once this peer learns that its cluster was recovered without it.
    superseded: Option<RecoveryNotice>,
    heard: u64,
    /// `Some` while this peer leads.
    leader_state: Option<LeaderState>,
    candidacy: Option<Candidacy>,
    truncation_checked_at: u64,
    applied: Applied,
    durable: Applied,
    /// Whether something other than content has changed since the last flush.
    wants_prompt_flush: bool,
    dirty_since: u64,
    applied_at: u64,
    flushing: bool,
    /// No flush of the state before this tick: the disk was full.
    flush_after: u64,
}

impl Driver {
    /// Starts raft-rs on the disk as `bootstrap` left it.
    pub fn open(
        settings: RaftSettings,
        log: Box<dyn pinfold_state::store::LogStore>,
        state: Arc<dyn StateStore>,
        failure: FirstError,
    ) -> Result<Driver> {
        let machine = StateMachine::open(state.clone())?;
        let applied = state.applied();
        let conf = sorted(&machine.conf_state());
        let mut proposals = Proposals::default();
        remember_tail(&*log, applied.index, &mut proposals)?;
        let disk = LogStorage::new(log, applied, conf.clone(), failure);
        let node = RawNode::new(&settings.raft(applied.index), disk, &super::settings::logger())
            .map_err(|e| Error::corrupt(format!("Raft cannot start on this data directory: {e}")))?;
        let history = Arc::new(Mutex::new(ConfHistory::default()));
        let mut driver = Driver {
            reads: ReadIndexQueue::new(settings.raft_id, settings.mix(1), settings.read_ticks),
            own_ids: settings.mix(2),
            role: (node.raft.term, node.raft.state),
            durable: state.durable(),
            settings,
            node,
            state,
            machine,
            history,
            journal: Arc::new(Journal::new(applied.index)),
            members: BTreeMap::new(),
            places: BTreeMap::new(),
            unknown_peers: UnknownPeers::default(),
            now: 0,
            batch: Vec::new(),
            proposals,
            applied_waiters: BTreeMap::new(),
            incoming: None,
            fetched: None,
            role_changes: 0,
            removed: false,
            superseded: None,
            heard: 0,
            leader_state: None,
            candidacy: None,
            truncation_checked_at: 0,
            applied,
            wants_prompt_flush: false,
            dirty_since: 0,
            applied_at: 0,
            flushing: false,
            flush_after: 0,
        };
        driver.note_conf(applied.index, &conf);
        driver.note_members()?;
        driver.seed_election_timeout();
        if conf.voters == [driver.settings.raft_id] {
            driver.lead_alone()?;
        }
        Ok(driver)
    }

    /// **The Ready loop**: processes the inputs so far, and returns whether work remains. A long backlog is
    /// applied over several turns, so that it does not starve ticks and messages.
    ///
    /// # Errors
    /// Any error is fatal to consensus on this peer.
    pub fn turn(&mut self, out: &mut dyn DriverOutput) -> Result<bool> {
        self.begin_leading();
        self.propose_commands();
        self.propose_membership();
        self.request_read_index();
        self.planted_in_commits();
        let mut left = self.settings.turn_bytes;
        while left > 0 && self.has_ready()? {
            out.step(self.presence());
            let mut ready = self.node.ready();
            self.keep_changes(ready.committed_entries())?;
            // 1. A leader sends first, so that its followers write to disk in parallel with it.
            self.send(ready.take_messages(), out);
            self.planted_in_answers(&mut ready, out);
            // 2. What was received or proposed becomes durable, in one commit. A snapshot's content is
            //    installed before the log forgets what it replaces. A commit index alone is not worth a
            //    flush.
            let mut batch = LogBatch { entries: ready.take_entries(), ..LogBatch::default() };
            if !ready.snapshot().is_empty() {
                batch.reset_to = Some(self.install(ready.snapshot(), out)?);
            }
            if ready.must_sync() {
                batch.hard_state = Some(ready.hs().cloned().unwrap_or_else(|| self.node.raft.hard_state()));
                self.proposals.logged(&batch.entries);
                out.before_write();
                let late = self.planted_in_log(&mut batch)?;
                self.node.raft.mut_store().append(batch)?;
                self.planted_after_log(late, &mut ready, out)?;
            }
            // 3. Votes and acknowledgements are sent only now that they are durable.
            self.send(ready.take_persisted_messages(), out);
            for read in ready.take_read_states() {
                self.reads.confirm(&read.request_ctx, read.index);
            }
            // 4. Our own copy counts for the majority now, which may commit more and send more.
            let mut committed = ready.take_committed_entries();
            let mut light = self.node.advance_append(ready);
            self.keep_changes(light.committed_entries())?;
            self.send(light.take_messages(), out);
            committed.append(&mut light.take_committed_entries());
            // 5. Apply, answer, and tell raft-rs.
            left = left.saturating_sub(committed.iter().map(|entry| entry.data.len()).sum());
            self.apply(committed, out)?;
            self.node.advance_apply();
            self.step_down_if_removed();
        }
        self.fetched = None;
        self.settle(out);
        self.has_ready()
    }

    fn request_read_index(&mut self) {
        let raft = &self.node.raft;
        // Checking the applied term usually avoids a log read.
        let has_committed = self.applied.term == raft.term || raft.commit_to_current_term();
        let is_served = raft.leader_id != raft::INVALID_ID && has_committed;
        self.reads.set_serving_term(is_served.then_some(raft.term));
        if let Some(name) = self.reads.ask(self.now) {
            self.planted_in_reads(&name);
            self.node.read_index(name);
        }
    }

    /// What may be announced on this peer's behalf while the driver is busy.
    fn presence(&self) -> Presence {
        let raft = &self.node.raft;
        let whom = match raft.state {
            StateRole::Leader => Recipients::Everybody,
            StateRole::Follower if raft.leader_id != raft::INVALID_ID => Recipients::Leader(raft.leader_id),
            _ => Recipients::Nobody,
        };
        let commit = if planted::is(Bug::PresenceTellsCommit) { raft.raft_log.committed } else { 0 };
        Presence { term: raft.term, whom, commit }
    }

    /// Whether raft-rs has work to do. Fails if there has been a storage error.
    fn has_ready(&self) -> Result<bool> {
        self.node.raft.store().sound()?;
        Ok(self.node.has_ready())
    }

    /// Handles one input. Apart from refusals, its output waits for the next [`Driver::turn`].
    ///
    /// # Errors
    /// Any error is fatal to consensus on this peer.
    pub fn input(&mut self, input: Input, out: &mut dyn DriverOutput) -> Result<()> {
        self.begin_leading();
        match input {
            Input::Tick => return self.tick(out),
            Input::Frame(sender, frame) => return self.receive(sender, frame, out),
            Input::Unreachable(id) => {
                self.node.report_unreachable(id);
                let verdict =
                    self.leader_state.as_mut().and_then(|leader_state| leader_state.outgoing.unreachable(id));
                self.report_snapshot(id, verdict);
            }
            Input::Lost(peer) => self.lost(&peer),
            Input::Propose { id, since, data, reply } => {
                if !self.leads() {
                    let _ = reply.try_send(Err(self.not_leader()));
                } else {
                    let deadline = self.now + self.settings.commit_ticks;
                    let is_infallible = || {
                        !self.machine.phase().is_dissolved()
                            && Command::decode(&data).is_ok_and(|command| command.is_never_refused())
                    };
                    if self.proposals.admit(id, since, reply, deadline, is_infallible) == Admission::New {
                        self.batch.push((id, data));
                    }
                }
            }
            Input::TellCommits => {
                if self.has_unsent_commit() {
                    self.node.raft.bcast_append();
                    // Record it as sent even if there was no follower to send it to.
                    let committed = self.node.raft.raft_log.committed;
                    self.leader_state
                        .iter_mut()
                        .for_each(|leader_state| leader_state.record_sent_commit(committed));
                }
            }
            Input::WaitApplied(index, reply) => self.wait_applied(index, reply),
            Input::Recall(id, reply) => drop(reply.try_send(self.proposals.recall(id))),
            Input::Read(reply) => self.reads.add(reply, self.now + self.settings.commit_ticks),
            Input::AddMember(member, reply) => self.add_member(*member, reply),
            Input::RemoveMember(peer, reply) => self.remove_member(&peer, reply),
            Input::HandOver(reply) => {
                let deadline = self.now + 2 * self.settings.election_ticks as u64;
                match &mut self.leader_state {
                    Some(leader_state) => {
                        leader_state.handing_over.push(Waiter::new(reply, deadline));
                        self.hand_over();
                    }
                    None => drop(reply.try_send(Ok(()))),
                }
            }
            Input::SnapshotFetched(fetched) => self.offer_to_raft(fetched)?,
            Input::SnapshotFailed(error) => {
                log::warn!(target: super::LOG, "no snapshot: {error}");
                self.incoming = None;
            }
            Input::SnapshotStarted(id) => {
                let now = self.now;
                self.leader_state.iter_mut().for_each(|leader_state| leader_state.outgoing.started(id, now));
            }
            Input::SnapshotEnded(id, good) => {
                let now = self.now;
                let verdict = self
                    .leader_state
                    .as_mut()
                    .and_then(|leader_state| leader_state.outgoing.ended(id, good, now));
                self.report_snapshot(id, verdict);
            }
            Input::Flushed(result) => {
                self.flushing = false;
                match result {
                    Ok(durable) => self.durable = self.durable.max(durable),
                    // Not fatal: the log still has every change, and removing pins may free space.
                    Err(error) if error.kind() == Kind::Full => {
                        log::warn!(target: super::LOG, "{error}; trying again");
                        self.flush_after = self.now + self.settings.prompt_flush.longest;
                        self.wants_prompt_flush = true;
                    }
                    Err(error) => return Err(error),
                }
                if self.superfluous()
                    >= self.settings.snapshot_threshold.saturating_mul(EAGER_TRUNCATE_FACTOR)
                {
                    self.truncate()?;
                }
            }
        }
        Ok(())
    }

    /// How many ticks may pass before anything is due. With a live leader, one wake-up per heartbeat is
    /// enough; elections need every tick.
    pub fn quiet_ticks(&self) -> u32 {
        let (raft, heartbeat) = (&self.node.raft, self.settings.heartbeat_ticks);
        let quiet = match raft.state {
            StateRole::Leader => heartbeat.saturating_sub(raft.heartbeat_elapsed()),
            StateRole::Follower if self.now - self.heard < 2 * heartbeat as u64 => heartbeat,
            _ => 1,
        };
        u32::try_from(quiet).unwrap_or(1).max(1)
    }

    pub fn status(&self) -> RaftStatus {
        let leader = self.node.raft.leader_id;
        RaftStatus {
            raft_id: self.settings.raft_id,
            cluster_id: self.settings.cluster_id,
            term: self.node.raft.term,
            leader: (leader != raft::INVALID_ID).then_some(leader),
            committed: self.node.raft.raft_log.committed,
            applied: self.applied.index,
            cluster_version: self.machine.cluster_version(),
            removed: self.is_removed(),
            superseded: self.superseded,
            failed: None,
        }
    }

    pub fn members(&self) -> &BTreeMap<RaftId, Member> {
        &self.members
    }

    /// The configuration at each log index, for snapshot senders.
    pub fn history(&self) -> Arc<Mutex<ConfHistory>> {
        self.history.clone()
    }

    /// Recent changes to pins and files.
    pub fn journal(&self) -> Arc<Journal> {
        self.journal.clone()
    }

    pub fn machine(&self) -> &StateMachine {
        &self.machine
    }

    /// The first and last index in the log.
    pub fn log_bounds(&self) -> (u64, u64) {
        let log = self.node.raft.store().log();
        (log.first_index(), log.last_index())
    }

    pub fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Answers the pending requests when this peer stops.
    pub fn abandon(&mut self, error: &Error) {
        self.proposals.abandon(error);
        if let Some(leader_state) = self.leader_state.take() {
            leader_state.resign(error);
        }
        for reply in std::mem::take(&mut self.applied_waiters).into_values().flatten() {
            let _ = reply.try_send(Err(error.clone()));
        }
    }

    /// Whether this peer's role in the cluster has ended. Applying its own removal is not enough: it may be
    /// the only peer that knows the removal is committed, and until a voter knows too, the others need its
    /// vote and its log. Meanwhile it acts as a member, except that it never campaigns, and keeps asking
    /// whether it was removed.
    fn is_removed(&self) -> bool {
        self.removed || self.superseded.is_some_and(|news| news.covered)
    }

    /// Ticks of silence after which this peer asks whether it was removed.
    fn asks_after(&self) -> u64 {
        match self.machine.is_removed(self.settings.raft_id) {
            true => self.settings.heartbeat_ticks as u64,
            false => self.settings.ask_ticks,
        }
    }

    fn not_leader(&self) -> Error {
        Error::not_leader("this peer is not the leader of the cluster")
    }

    // --- time
    // -------------------------------------------------------------------------------------------------

    fn tick(&mut self, out: &mut dyn DriverOutput) -> Result<()> {
        self.now += 1;
        let removed = self.is_removed();
        if !removed {
            self.node.tick();
            self.campaign_if_due();
        }
        self.proposals.expire(self.now);
        self.reads.expire(self.now);
        self.applied_waiters.retain(|_, replies| {
            replies.retain(|r| !r.is_closed());
            !replies.is_empty()
        });
        let now = self.now;
        if let Some(leader_state) = &mut self.leader_state {
            leader_state.queue.expire(now);
            let late = "no other voter took over leadership in time: none is connected and caught up";
            leader_state.handing_over.retain_mut(|waiter| waiter.goes_on(now, late));
        }
        if now - self.truncation_checked_at >= self.settings.look_ticks {
            self.truncation_checked_at = now;
            if self.superfluous() >= self.settings.snapshot_threshold.max(1) {
                self.truncate()?;
            }
        }
        if self.leads() {
            self.heard = now;
            self.check_lease();
            self.repeat_commits();
            self.hand_over();
            self.adjust_voters();
            self.yield_to_fitter();
            let (start, install) = (self.settings.start_ticks, self.settings.install_ticks);
            let progress = self.node.raft.prs();
            let waits = |id| {
                progress.get(id).filter(|p| p.state == ProgressState::Snapshot).map(|p| p.committed_index)
            };
            let leader_state = self.leader_state.as_mut();
            let overdue =
                leader_state.map(|leader_state| leader_state.outgoing.overdue(now, start, install, waits));
            for (id, verdict) in overdue.into_iter().flatten() {
                self.report_snapshot(id, Some(verdict));
            }
        } else if !removed && now - self.heard >= self.asks_after() {
            // No member contacts a removed peer, so ask instead of holding elections for ever.
            self.heard = now;
            for (id, member) in &self.members {
                if *id != self.settings.raft_id {
                    self.notice(member, *id, &FrameBody::AmIRemoved, out);
                }
            }
        }
        Ok(())
    }

    /// Derives the election timeout from the seed. raft-rs draws an unseeded one at every role change;
    /// overriding it makes simulated runs reproducible.
    fn seed_election_timeout(&mut self) {
        let role = (self.node.raft.term, self.node.raft.state);
        if role != self.role {
            self.role = role;
            self.role_changes += 1;
            if let Some(leader_state) = &mut self.leader_state {
                leader_state.renew(self.now);
            }
        }
        self.begin_leading();
        let base = self.settings.election_ticks;
        let timeout = base + (self.settings.mix(1_000 + self.role_changes) % base as u64) as usize;
        if self.node.raft.randomized_election_timeout() != timeout {
            self.node.raft.set_randomized_election_timeout(timeout);
        }
    }

    /// Creates the leader state once raft-rs has become leader.
    fn begin_leading(&mut self) {
        if self.leads() && self.leader_state.is_none() {
            self.leader_state = Some(LeaderState::taken_at(self.now));
        }
    }

    /// Ends a turn: handles lost leadership, answers reads, and starts a state flush if one is due.
    fn settle(&mut self, out: &mut dyn DriverOutput) {
        let led = self.role.1 == StateRole::Leader;
        self.seed_election_timeout();
        if !self.leads() {
            // The next leader may still commit our entries; the proposers retry there with the same ids.
            let error = Error::not_leader("this peer lost leadership before the change was committed");
            if led {
                self.proposals.abandon(&error);
            }
            if let Some(leader_state) = self.leader_state.take() {
                leader_state.resign(&error);
            }
        }
        self.note_commit();
        self.reads.applied(self.applied.index);
        if self.applied.index > self.durable.index && !self.flushing && self.now >= self.flush_after {
            let much = self.applied.index - self.durable.index >= FLUSH_ENTRIES || self.state.is_flush_due();
            let delay =
                if self.wants_prompt_flush { self.settings.prompt_flush } else { self.settings.lazy_flush };
            let long = self.now - self.dirty_since >= delay.longest;
            let idle = self.now - self.applied_at >= delay.idle;
            if much || long || idle {
                self.flushing = true;
                self.wants_prompt_flush = false;
                self.dirty_since = self.now;
                out.flush();
                if planted::is(Bug::FlushCountedEarly) {
                    self.durable = self.applied;
                }
            }
        }
    }
}

/// The configuration with its lists in order: raft-rs gives them in the order of a hash table, and equal
/// configurations must be equal bytes in the replicated state.
pub(super) fn sorted(conf: &ConfState) -> ConfState {
    let mut conf = conf.clone();
    if planted::is(Bug::HashOrder) {
        return conf;
    }
    for list in [&mut conf.voters, &mut conf.learners, &mut conf.voters_outgoing, &mut conf.learners_next] {
        list.sort_unstable();
    }
    conf
}

/// Loads the proposal ids from the tail of the log, so that a retry that spans our restart is recognised.
fn remember_tail(
    log: &dyn pinfold_state::store::LogStore,
    applied: u64,
    proposals: &mut Proposals,
) -> Result<()> {
    /// Entries scanned at startup, which takes a few milliseconds. Unapplied entries are always scanned.
    const TAIL: u64 = 2_048;
    let last = log.last_index();
    let mut next = log.first_index().max(last.saturating_sub(TAIL).min(applied) + 1);
    proposals.known_from(next);
    while next <= last {
        let entries = match log.entries(next, last + 1, super::storage::MAX_READ_BYTES) {
            // The damaged entry is already applied, so only its id is lost.
            Err(error) if error.kind() == Kind::Corrupt && next <= applied => {
                next += 1;
                proposals.known_from(next);
                continue;
            }
            entries => entries?,
        };
        let Some(end) = entries.last().map(|e| e.index) else {
            return Err(Error::new(Kind::Corrupt, format!("entry {next} is missing from the Raft log")));
        };
        let normal = |e: &&Entry| e.get_entry_type() == EntryType::EntryNormal;
        for entry in entries.iter().filter(normal).filter(|e| e.index <= applied) {
            if let Some(id) = id_of(&entry.context) {
                proposals.remember_old(id, entry.index);
            }
        }
        let unapplied: Vec<Entry> = entries.into_iter().filter(|e| e.index > applied).collect();
        proposals.logged(&unapplied);
        next = end + 1;
    }
    Ok(())
}
