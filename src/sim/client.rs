//! Simulated callers: they ask a peer, which follows the request to the leader and tries again with the same
//! proposal id, as the handle does in the daemon.
//!
//! Requests and replies are subject to network delay and loss, and wait in the inbox of a paused peer. The
//! caller is answered only once the contacted peer has applied the change. There are three outcomes: done,
//! refused by the state machine, or unknown (the change may have been made, or may be made later).

use super::cluster::{cid_of, peer_id, Sim};
use super::model::{Op, Value, VERSION_KEY};
use super::network::{InFlight, Peer, TICK};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_raft::driver::Input;
use pinfold_raft::proposals::Committed;
use pinfold_state::store::memory::MemoryState;
use pinfold_state::store::{StateStore, Table};
use pinfold_state::{
    Command, Member, Pin, PinChange, PinMode, RaftRole, RaiseVersion, Reallocation, TrustChange, UpdateMember,
};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Identifies a request, and is also the id of its proposal.
pub type RequestTicket = u64;

/// A requested pin.
#[derive(Clone, Debug, PartialEq)]
pub struct PinSpec {
    /// Its name, from which its CID follows.
    pub name: String,
    /// Whether only the root is to be pinned.
    pub direct: bool,
    pub holder: Peer,
    /// The expiry time in seconds; 0 for never.
    pub expires: i64,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    Pin(PinSpec),
    /// Pin all of these, or none.
    PinMany(Vec<PinSpec>),
    /// Unpin what has this name.
    Unpin(String),
    /// Move it from one holder to another, if it is at the first.
    Move(String, Peer, Peer),
    /// Unpin it if it has exactly this expiry time.
    Expire(String, i64),
    /// Give a peer's record this name.
    Refresh(Peer, String),
    /// Raise the cluster version.
    Raise(u16),
    /// Set the membership key.
    MembershipKey,
    /// Any other command, modelled by its family's [`pinfold_state::ReferenceModel`].
    Change(Command),
    Add(Peer),
    Remove(Peer),
    /// A linearizable read of a pin.
    Read(String),
    /// Let another voter lead.
    HandOver,
}

impl Request {
    pub fn pin(name: &str) -> Self {
        Request::Pin(PinSpec { name: name.to_owned(), direct: false, holder: 1, expires: 0 })
    }

    /// Whether it is carried out where it is asked, without going to the leader.
    fn is_local(&self) -> bool {
        matches!(self, Request::Read(_) | Request::HandOver)
    }

    /// Whether it adds data, so that a full disk refuses it.
    fn needs_room(&self) -> bool {
        match self {
            Request::Pin(_) | Request::PinMany(_) => true,
            Request::Change(command) => command.needs_disk_space(),
            _ => false,
        }
    }

    /// Whether it becomes a command in the log.
    pub(super) fn is_command(&self) -> bool {
        !matches!(self, Request::Add(_) | Request::Remove(_)) && !self.is_local()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct ReadResult {
    pub value: Option<Value>,
    /// How far the peer had applied the log.
    pub applied: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    pub request: Rc<Request>,
    pub at: Peer,
    /// The logical times of the request and the answer.
    pub span: (u64, u64),
    pub attempts: u64,
    /// The log index of the change (0 if there is none), or the error.
    pub result: Result<u64>,
    pub reading: Option<ReadResult>,
    /// The highest index acknowledged to any caller before this request.
    pub floor: u64,
}

/// An answer on its way from the peer that carried a request out.
#[derive(Clone, Debug)]
pub(super) struct ReplyInFlight {
    pub(super) ticket: RequestTicket,
    pub(super) attempt: u64,
    pub(super) asked_at: Peer,
    pub(super) result: Result<u64>,
    pub(super) reading: Option<ReadResult>,
}

enum WaitKind {
    Committed(async_channel::Receiver<Result<Committed>>),
    Number(async_channel::Receiver<Result<u64>>),
    Nothing(async_channel::Receiver<Result<()>>, u64),
}

/// A call that waits for a driver's reply.
pub(super) struct PendingCall {
    ticket: RequestTicket,
    attempt: u64,
    asked_at: Peer,
    wait: WaitKind,
    /// The name to be read once the read is confirmed.
    reads: Option<String>,
}

impl PendingCall {
    /// The answer, if there is one by now.
    pub(super) fn poll(&self, state: &MemoryState) -> Option<ReplyInFlight> {
        let result = match &self.wait {
            WaitKind::Committed(r) => closed(r)?.map(|c| c.index),
            WaitKind::Number(r) => closed(r)?.map(|_| 0),
            WaitKind::Nothing(r, index) => closed(r)?.map(|()| *index),
        };
        let reading = self.reads.as_ref().filter(|_| result.is_ok()).map(|name| {
            let record = state.get(Table::Pins, &cid_of(name).to_bytes()).ok().flatten();
            let pin = record.and_then(|r| Pin::decode(&r).ok());
            ReadResult { value: pin.as_ref().map(Value::of), applied: state.applied().index }
        });
        Some(ReplyInFlight {
            ticket: self.ticket,
            attempt: self.attempt,
            asked_at: self.asked_at,
            result,
            reading,
        })
    }
}

impl PendingCall {
    /// The error that a remote caller gets when `peer` goes down.
    pub(super) fn lost(self, peer: Peer) -> Option<ReplyInFlight> {
        let PendingCall { ticket, attempt, asked_at, .. } = self;
        (asked_at != peer).then(|| ReplyInFlight {
            ticket,
            attempt,
            asked_at,
            result: Err(gone()),
            reading: None,
        })
    }
}

/// `None` while there is no answer.
fn closed<T>(receiver: &async_channel::Receiver<Result<T>>) -> Option<Result<T>> {
    match receiver.try_recv() {
        Ok(answer) => Some(answer),
        Err(async_channel::TryRecvError::Empty) => None,
        Err(async_channel::TryRecvError::Closed) => Some(Err(gone())),
    }
}

fn gone() -> Error {
    Error::not_leader("the peer went down")
}

struct OpenRequest {
    request: Rc<Request>,
    at: Peer,
    life: u64,
    asked: u64,
    floor: u64,
    deadline: u64,
    attempt: u64,
    /// Whether an attempt is under way.
    waits: bool,
    /// The leader has committed it, but the contacted peer has not applied it yet.
    applying: bool,
    /// How often a leader was asked.
    asks: u64,
}

/// All callers.
#[derive(Default)]
pub(super) struct Client {
    next: RequestTicket,
    open: BTreeMap<RequestTicket, OpenRequest>,
    answers: BTreeMap<RequestTicket, Answer>,
    /// The highest index acknowledged to any caller.
    told: u64,
    /// The contacted peer's commit index before the first attempt. Kept after the answer, because delayed
    /// attempts may still arrive.
    since: BTreeMap<RequestTicket, u64>,
}

/// Delay before a retry.
const RETRY_DELAY: u64 = 2 * TICK;
/// An attempt is considered lost after this long.
const ATTEMPT_TIMEOUT: u64 = 60 * TICK;
/// The release that peers report.
const RELEASE: &str = pinfold_base::VERSION;

impl Sim {
    /// Sends a request to a peer, with a time limit of `limit` ticks.
    pub fn ask(&mut self, at: Peer, request: Request, limit: u64) -> RequestTicket {
        self.client.next += 1;
        let ticket = self.client.next;
        if let Some(op) = self.meaning(ticket, &request) {
            self.checks.model.intend(ticket, op);
        }
        self.happened += 1;
        let open = OpenRequest {
            request: Rc::new(request),
            at,
            life: self.lives(at),
            asked: self.happened,
            floor: self.client.told,
            deadline: self.ms + limit * TICK,
            attempt: 0,
            waits: false,
            applying: false,
            asks: 0,
        };
        self.client.open.insert(ticket, open);
        self.network.launch(self.ms, InFlight::Again { ticket, attempt: 0 });
        ticket
    }

    /// Asks, and lets time pass until there is an answer.
    ///
    /// # Errors
    /// As [`Sim::tick`]; the request's own failure is in the answer.
    pub fn ask_and_wait(
        &mut self,
        at: Peer,
        request: Request,
        limit: u64,
    ) -> Result<Answer, super::Violation> {
        let ticket = self.ask(at, request, limit);
        loop {
            if let Some(answer) = self.client.answers.remove(&ticket) {
                return Ok(answer);
            }
            self.tick()?;
        }
    }

    /// All answers since the last call.
    pub fn answers(&mut self) -> Vec<(RequestTicket, Answer)> {
        std::mem::take(&mut self.client.answers).into_iter().collect()
    }

    /// How many requests have no answer yet.
    pub fn open_requests(&self) -> usize {
        self.client.open.len()
    }

    fn finish(
        &mut self,
        ticket: RequestTicket,
        result: Result<u64>,
        reading: Option<ReadResult>,
    ) -> Result<(), super::Violation> {
        let Some(open) = self.client.open.remove(&ticket) else { return Ok(()) };
        self.happened += 1;
        let OpenRequest { request, at, asked, floor, attempt: attempts, asks, .. } = open;
        self.checks.answered(ticket, &request, &result, reading.as_ref(), (floor, asks))?;
        if let Ok(index) = &result {
            self.client.told = self.client.told.max(*index);
        }
        self.note(|| format!("request {ticket} at peer {at}, {request:?}: {}", words(&result)));
        let answer = Answer { request, at, span: (asked, self.happened), attempts, result, reading, floor };
        self.client.answers.insert(ticket, answer);
        Ok(())
    }

    /// Ends the open requests at a peer that has gone down, with an unknown outcome.
    pub(super) fn fail_requests_at(&mut self, at: Peer) -> Result<(), super::Violation> {
        let life = self.lives(at);
        let lost = self.client.open.iter().filter(|(_, o)| o.at == at && o.life == life);
        let lost: Vec<RequestTicket> = lost.map(|(ticket, _)| *ticket).collect();
        for ticket in lost {
            self.finish(ticket, Err(Error::unavailable("the peer went down before it answered")), None)?;
        }
        Ok(())
    }

    /// Makes the next attempt, unless the request has progressed since it was scheduled.
    pub(super) fn again(&mut self, ticket: RequestTicket, attempt: u64) -> Result<(), super::Violation> {
        let now = self.ms;
        let Some(open) = self.client.open.get_mut(&ticket).filter(|o| o.attempt == attempt) else {
            return Ok(());
        };
        if now >= open.deadline {
            let error = if open.applying {
                Error::timeout("the change is committed, but this peer has not caught up to it in time")
            } else {
                Error::unavailable("timed out waiting for leader")
            };
            return self.finish(ticket, Err(error), None);
        }
        if open.applying {
            let due = open.deadline;
            self.network.launch(due, InFlight::Again { ticket, attempt });
            return Ok(());
        }
        open.waits = false;
        let (at, request) = (open.at, open.request.clone());
        if request.needs_room() {
            if let Some(why) = self.nodes.get(&at).and_then(|n| n.state.full()) {
                return self.finish(ticket, Err(Error::full(why)), None);
            }
        }
        let target = self.target(at, &request);
        let latency = target.and_then(|to| if to == at { Some(0) } else { self.network.takes(at, to) });
        let committed = self.status(at).map_or(0, |s| s.committed);
        let Some(open) = self.client.open.get_mut(&ticket) else { return Ok(()) };
        let Some(to) = target else {
            self.network.launch(now + RETRY_DELAY, InFlight::Again { ticket, attempt });
            return Ok(());
        };
        open.attempt += 1;
        open.waits = true;
        open.asks += 1;
        let attempt = open.attempt;
        if open.asks == 1 && request.is_command() {
            self.client.since.insert(ticket, committed);
        }
        let retry_at =
            if request.is_local() { open.deadline } else { open.deadline.min(now + ATTEMPT_TIMEOUT) };
        self.network.launch(retry_at, InFlight::Again { ticket, attempt });
        if let Some(latency) = latency {
            if latency == 0 {
                return self.asked(ticket, attempt, at, to, &request);
            }
            self.network.launch(now + latency, InFlight::Ask { ticket, attempt, from: at, to, request });
        }
        Ok(())
    }

    /// Whom to ask: the peer itself for reads, else the leader it knows, if that can be reached.
    fn target(&self, at: Peer, request: &Request) -> Option<Peer> {
        let status = self.status(at)?;
        if request.is_local() {
            return Some(at);
        }
        let leader = self.who(status.leader?)?;
        (leader == at || self.network.is_open(at, leader) && self.is_up(leader)).then_some(leader)
    }

    /// Delivers a request to the presumed leader.
    pub(super) fn asked(
        &mut self,
        ticket: RequestTicket,
        attempt: u64,
        from: Peer,
        to: Peer,
        request: &Request,
    ) -> Result<(), super::Violation> {
        let refusal = match self.nodes.get(&to).filter(|n| n.driver.is_some()) {
            None => Some(Error::unavailable("the leader cannot be reached")),
            Some(_) if !self.network.is_open(from, to) => Some(Error::unavailable("the link is cut")),
            Some(node) => node.state.full().filter(|_| request.needs_room()).map(Error::full),
        };
        let offer = match refusal {
            Some(error) => Err(error),
            None => self.offer(ticket, to, request),
        };
        match offer {
            Ok((input, wait)) => {
                let reads = if let Request::Read(name) = request { Some(name.clone()) } else { None };
                let waiting = PendingCall { ticket, attempt, asked_at: from, wait, reads };
                if let Some(node) = self.nodes.get(&to) {
                    node.shared.effect_log().waiting.push(waiting);
                }
                self.drive(to, Some(input))
            }
            Err(error) => {
                let told =
                    ReplyInFlight { ticket, attempt, asked_at: from, result: Err(error), reading: None };
                self.network.launch(self.ms, InFlight::Told { from: to, told });
                Ok(())
            }
        }
    }

    /// Sends a reply back to the contacted peer.
    pub(super) fn send_reply(&mut self, from: Peer, told: ReplyInFlight) {
        let to = told.asked_at;
        let latency = if from == to { Some(0) } else { self.network.takes(from, to) };
        if let Some(latency) = latency.filter(|_| self.network.is_open(from, to)) {
            self.network.launch(self.ms + latency, InFlight::Told { from, told });
        }
    }

    /// Handles a reply that arrives at the contacted peer.
    pub(super) fn receive_reply(&mut self, from: Peer, told: ReplyInFlight) -> Result<(), super::Violation> {
        let ReplyInFlight { ticket, attempt, result, reading, .. } = told;
        let (now, pause) = (self.ms, self.ms + RETRY_DELAY);
        let Some(open) = self.client.open.get_mut(&ticket).filter(|o| o.attempt == attempt && o.waits) else {
            return Ok(());
        };
        match &result {
            Err(e) if matches!(e.kind(), Kind::NotLeader | Kind::Unavailable) && now < open.deadline => {
                open.waits = false;
                open.attempt += 1;
                let attempt = open.attempt;
                self.network.launch(pause, InFlight::Again { ticket, attempt });
                Ok(())
            }
            // Like the real handle, start over if the only attempt was refused: the proposal is in no log.
            Err(e) if e.kind() == Kind::Conflict && open.request.is_command() && open.asks == 1 => {
                (open.waits, open.asks) = (false, 0);
                open.attempt += 1;
                let attempt = open.attempt;
                self.network.launch(pause, InFlight::Again { ticket, attempt });
                Ok(())
            }
            Err(e)
                if e.kind() == Kind::NotFound
                    && attempt > 1
                    && matches!(*open.request, Request::Remove(_)) =>
            {
                self.finish(ticket, Ok(0), None)
            }
            Ok(index) if from != open.at && open.request.is_command() && !open.applying => {
                let (at, index) = (open.at, *index);
                (open.applying, open.attempt) = (true, attempt + 1);
                let (attempt, deadline) = (open.attempt, open.deadline);
                self.network.launch(deadline, InFlight::Again { ticket, attempt });
                let (reply, answer) = async_channel::bounded(1);
                let wait = WaitKind::Nothing(answer, index);
                let waiting = PendingCall { ticket, attempt, asked_at: at, wait, reads: None };
                if let Some(node) = self.nodes.get(&at) {
                    node.shared.effect_log().waiting.push(waiting);
                }
                self.drive(at, Some(Input::WaitApplied(index, reply)))
            }
            _ => self.finish(ticket, result, reading),
        }
    }

    /// What a request means to the model, if it becomes a command.
    fn meaning(&self, ticket: RequestTicket, request: &Request) -> Option<Op> {
        let value = |spec: &PinSpec| Value {
            version: ticket,
            direct: spec.direct,
            holders: vec![peer_id(spec.holder)],
            expires: spec.expires,
        };
        Some(match request {
            Request::Pin(spec) => Op::Put(vec![(spec.name.clone(), value(spec))]),
            Request::PinMany(specs) => {
                Op::Put(specs.iter().map(|spec| (spec.name.clone(), value(spec))).collect())
            }
            Request::Unpin(name) => Op::Remove(name.clone()),
            Request::Move(name, from, to) => Op::Move(name.clone(), peer_id(*from), peer_id(*to)),
            Request::Expire(name, expires) => Op::Expire(name.clone(), *expires),
            Request::Refresh(peer, name) => {
                Op::Refresh(self.nodes.get(peer)?.raft_id, peer_id(*peer), name.clone())
            }
            Request::Raise(version) => Op::Raise(*version),
            Request::MembershipKey => Op::MembershipKey,
            Request::Change(command) => Op::Change(command.clone()),
            Request::Add(_) | Request::Remove(_) | Request::Read(_) | Request::HandOver => return None,
        })
    }

    /// The driver input for a request, and the receiver of its reply.
    fn offer(&self, ticket: RequestTicket, to: Peer, request: &Request) -> Result<(Input, WaitKind)> {
        let command = match request {
            Request::Pin(spec) => Command::Pin(PinChange::Put(Box::new(pin_of(ticket, spec)))),
            Request::PinMany(specs) => {
                Command::Pin(PinChange::PutMany(specs.iter().map(|spec| pin_of(ticket, spec)).collect()))
            }
            Request::Unpin(name) => Command::Pin(PinChange::Remove(cid_of(name))),
            Request::Move(name, from, to) => Command::Pin(PinChange::Move(vec![Reallocation {
                cid: cid_of(name),
                from: vec![peer_id(*from)],
                to: vec![peer_id(*to)],
            }])),
            Request::Expire(name, expires) => {
                Command::Pin(PinChange::Expire(cid_of(name), Timestamp::from_secs(*expires)))
            }
            Request::Refresh(peer, name) => {
                // Use the ids from the time of the request: the peer may have a new Raft id by now.
                let known = self.checks.model.refreshed(ticket);
                let (raft_id, peer_id) = known.ok_or_else(|| Error::not_found(format!("no peer {peer}")))?;
                Command::Member(UpdateMember(Member {
                    raft_id,
                    peer_id,
                    name: name.clone(),
                    addresses: Vec::new(),
                    role: RaftRole::Learner,
                    version: if ticket.is_multiple_of(2) { RELEASE.to_owned() } else { String::new() },
                    witness: self.witnesses.contains(peer),
                }))
            }
            Request::Raise(version) => Command::Version(RaiseVersion(*version)),
            Request::MembershipKey => Command::Trust(TrustChange::MembershipKey([ticket as u8; 32])),
            Request::Change(command) => command.clone(),
            Request::Add(peer) => {
                let member = self.member(*peer).ok_or_else(|| Error::not_found(format!("no peer {peer}")))?;
                let (reply, wait) = async_channel::bounded(1);
                return Ok((Input::AddMember(Box::new(member), reply), WaitKind::Number(wait)));
            }
            Request::Remove(peer) => {
                let (reply, wait) = async_channel::bounded(1);
                return Ok((Input::RemoveMember(peer_id(*peer), reply), WaitKind::Number(wait)));
            }
            Request::Read(_) => {
                let (reply, wait) = async_channel::bounded(1);
                return Ok((Input::Read(reply), WaitKind::Nothing(wait, 0)));
            }
            Request::HandOver => {
                let (reply, wait) = async_channel::bounded(1);
                return Ok((Input::HandOver(reply), WaitKind::Nothing(wait, 0)));
            }
        };
        let spoken = self.status(to).map_or(0, |s| s.cluster_version);
        if command.needs() > spoken {
            return Err(Error::invalid("the cluster does not speak this version yet"));
        }
        let (reply, wait) = async_channel::bounded(1);
        let since = self.client.since.get(&ticket).copied();
        Ok((Input::Propose { id: ticket, since, data: command.encode(), reply }, WaitKind::Committed(wait)))
    }
}

fn words(result: &Result<u64>) -> String {
    match result {
        Ok(0) => "done".to_owned(),
        Ok(index) => format!("done at entry {index}"),
        Err(error) => error.to_string(),
    }
}

fn pin_of(ticket: RequestTicket, spec: &PinSpec) -> Pin {
    let mut pin = Pin::new(cid_of(&spec.name), Timestamp::from_secs(1_000));
    pin.name.clone_from(&spec.name);
    pin.mode = if spec.direct { PinMode::Direct } else { PinMode::Recursive };
    (pin.replication_min, pin.replication_max) = (1, 1);
    pin.allocations = vec![peer_id(spec.holder)];
    pin.metadata.insert(VERSION_KEY.to_owned(), ticket.to_string());
    if spec.expires != 0 {
        pin.expire_at = Timestamp::from_secs(spec.expires);
    }
    pin
}
