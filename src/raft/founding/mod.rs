//! How the peers of a founding set agree on their initial configuration.
//!
//! All peers must start Raft with the same members, but Raft ids are random per data folder. The peers in
//! `cluster.peers` therefore first run single-decree Paxos on a [`FoundingPlan`]: the cluster id and the
//! first members with their Raft ids. Every listed peer is an acceptor, any may propose, and a majority of
//! the list decides. Each peer starts Raft with exactly the chosen plan, so a proposer that crashes at any
//! point cannot cause two clusters.
//!
//! Invariants:
//! - A [`FoundingRecord`] is durable before any reply that depends on it is sent: the caller takes it with
//!   [`Founding::unsaved`] after every call, and saves it first.
//! - Peers with different lists never count towards each other's majority. The refusal shows both lists.
//! - A configuration is proposed only while no listed peer that answers is a member of a cluster; if one is,
//!   the outcome is to join it ([`FoundingOutcome::Join`]) or to refuse ([`FoundingOutcome::Refuse`]).
//! - A late peer learns the chosen plan from any peer that knows it. If it is in the plan it starts with it,
//!   otherwise it joins.
//!
//! This module does no I/O. Time is passed in as milliseconds, randomness as a seed, and messages as values.
//! The daemon transports them; the tests drop, duplicate and delay them, and crash peers.
//!
//! As in any Paxos, a peer that loses its disk between accepting and starting breaks its promise. The cluster
//! may then lack a voter that it expects, but two clusters with a majority each require losing more than half
//! of the disks.

mod plan;
mod restart;

pub use plan::{majority, Ballot, Founder, FoundingPlan, FoundingRecord, FORMAT, MAX_LISTED};
pub use restart::Restart;

use pinfold_base::advice::elsewhere;
use pinfold_base::error::Error;
use pinfold_base::planted::{self, Bug};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Interval between probes of each peer, in ms.
pub const PROBE: u64 = 1_000;
/// How long a peer's reported state stays valid.
const STALE_AFTER_MS: u64 = 5 * PROBE;
/// How long a majority waits for the rest of the list, in ms, so that peers that are switched on together all
/// become founders.
pub const SETTLE: u64 = 4_000;
/// Time limit for one phase of a proposal.
const PHASE_TIMEOUT_MS: u64 = 3_000;
/// Each peer proposes this much later than the previous one in the list, because one proposer is enough.
const STAGGER_MS: u64 = 400;
/// Minimum pause after another peer's proposal or a failed one of our own. Jitter can double it.
const BACKOFF_MS: u64 = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundingRequest {
    /// The sender's list, sorted; empty if it has none.
    pub list: Vec<String>,
    pub raft_id: u64,
    pub kind: AskKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AskKind {
    /// Who are you, and do you belong to a cluster?
    Hello,
    /// Paxos 1a: reject all lower ballots from now on.
    Prepare(Ballot),
    /// Paxos 2a: accept this.
    Accept(Ballot, FoundingPlan),
    Chosen(FoundingPlan),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FoundingReply {
    /// Fresh, with the same list.
    Fresh,
    /// Paxos 1b: promised; this is who we are and what we have accepted so far.
    Promise(Ballot, Founder, Option<(Ballot, FoundingPlan)>),
    /// Paxos 2b: accepted.
    Accepted(Ballot),
    /// This higher ballot was already promised.
    Refused(Ballot),
    /// This was chosen; start with it, or join it.
    Chosen(FoundingPlan),
    /// Fresh, but with this different list, which is empty if the peer has none.
    OtherList(Vec<String>),
    Member(Membership),
    /// Starting: ask again.
    Starting,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    pub cluster_id: u64,
    /// Its members as that peer knows them: peer ids, sorted.
    pub members: Vec<String>,
    /// That peer's applied index, which shows how recent `members` is.
    pub applied: u64,
}

/// What is known of a listed peer.
#[derive(Clone, Debug)]
enum PeerState {
    Fresh,
    Member(Membership),
    OtherList(Vec<String>),
    Starting,
    Failed(String),
}

#[derive(Clone, Debug)]
pub enum FoundingOutcome {
    Open,
    /// Start Raft with this: we are in it.
    Found(FoundingPlan),
    /// Join a cluster through one of these peers.
    Join(Vec<String>),
    /// Founding cannot continue without the operator.
    Refuse(Error),
}

/// Our own proposal, if one is under way.
#[derive(Debug)]
enum ProposalPhase {
    Idle,
    Prepare { ballot: Ballot, waiting: BTreeSet<String>, promises: BTreeMap<String, Promises>, until: u64 },
    Accept { ballot: Ballot, plan: FoundingPlan, accepted: BTreeSet<String>, until: u64 },
}

type Promises = (Founder, Option<(Ballot, FoundingPlan)>);

/// One listed peer's part in the founding. See the module.
#[derive(Debug)]
pub struct Founding {
    us: Founder,
    record: FoundingRecord,
    dirty: bool,
    max_voters: usize,
    seed: u64,
    seen: BTreeMap<String, (u64, PeerState)>,
    next_hello: BTreeMap<String, u64>,
    phase: ProposalPhase,
    quiet_until: u64,
    enough_since: Option<u64>,
}

/// Requests to send, each with its recipient.
pub type OutgoingRequests = Vec<(String, FoundingRequest)>;

impl Founding {
    /// Starts or resumes founding from `record`, whose `list` must be sorted and contain `us`. `seed` must be
    /// random, because the cluster id is derived from it.
    pub fn new(us: Founder, record: FoundingRecord, max_voters: usize, seed: u64) -> Self {
        debug_assert!(
            record.list.contains(&us.peer) && record.list.is_sorted(),
            "the list is ours, and sorted"
        );
        Founding {
            us,
            record,
            dirty: false,
            max_voters: max_voters.max(1),
            seed,
            seen: BTreeMap::new(),
            next_hello: BTreeMap::new(),
            phase: ProposalPhase::Idle,
            quiet_until: 0,
            enough_since: None,
        }
    }

    /// The record, if it changed since it was last taken. It must be durable before anything that the last
    /// call returned is sent.
    pub fn unsaved(&mut self) -> Option<FoundingRecord> {
        std::mem::take(&mut self.dirty).then(|| self.record.clone())
    }

    pub fn record(&self) -> &FoundingRecord {
        &self.record
    }

    /// How many peers must agree.
    pub fn needed(&self) -> usize {
        majority(self.record.list.len()) - usize::from(planted::is(Bug::HalfIsEnough))
    }

    /// How many listed peers are fresh and reachable, including this one.
    pub fn present(&self, now: u64) -> usize {
        self.fresh(now).len()
    }

    /// The listed peers that are not available for founding, each with the reason.
    pub fn missing(&self, now: u64) -> Vec<(String, String)> {
        let fresh = self.fresh(now);
        let others = self.record.list.iter().filter(|p| !fresh.contains(*p));
        others
            .map(|peer| {
                let why = match self.seen.get(peer) {
                    None => "it has not answered yet".into(),
                    Some((_, PeerState::Failed(why))) => why.clone(),
                    Some((_, PeerState::Starting)) => "it is still starting".into(),
                    Some((_, PeerState::OtherList(theirs))) => other_list(&self.record.list, theirs),
                    Some((_, PeerState::Member(b))) => {
                        format!("it belongs to the cluster {:016x}", b.cluster_id)
                    }
                    Some((_, PeerState::Fresh)) => "it no longer answers".into(),
                };
                (peer.clone(), why)
            })
            .collect()
    }

    /// Whether any listed peer has not answered yet, or failed to answer its last request.
    pub fn is_unheard(&self) -> bool {
        let silent = |peer: &String| matches!(self.seen.get(peer), None | Some((_, PeerState::Failed(_))));
        self.record.list.iter().any(|peer| *peer != self.us.peer && silent(peer))
    }

    pub fn outcome(&self, now: u64) -> FoundingOutcome {
        if let Some(plan) = &self.record.chosen {
            return if plan.has(&self.us.peer, self.us.raft_id) {
                FoundingOutcome::Found(plan.clone())
            } else {
                FoundingOutcome::Join(plan.founders.iter().map(|f| f.peer.clone()).collect())
            };
        }
        let memberships: Vec<(&String, &Membership)> = self
            .recent(now)
            .filter_map(|(peer, seen)| match seen {
                PeerState::Member(membership) => Some((peer, membership)),
                _ => None,
            })
            .collect();
        let Some((first, freshest)) = memberships.iter().max_by_key(|(_, b)| b.applied) else {
            return FoundingOutcome::Open;
        };
        if let Some((other, b)) = memberships.iter().find(|(_, b)| b.cluster_id != freshest.cluster_id) {
            return FoundingOutcome::Refuse(Error::conflict(elsewhere(format!(
                "the peers in cluster.peers belong to two clusters: peer {first} to {:016x} and peer {other} to \
                 {:016x}; run `pinfold state cleanup` on the peers of the one to give up, or remove them from \
                 cluster.peers",
                freshest.cluster_id, b.cluster_id
            ))));
        }
        if freshest.members.iter().any(|m| !self.record.list.contains(m)) {
            return FoundingOutcome::Refuse(differs(&self.record.list, freshest, &self.us.peer));
        }
        FoundingOutcome::Join(memberships.iter().map(|(peer, _)| (*peer).clone()).collect())
    }

    /// Returns the requests that are due at `now`.
    pub fn tick(&mut self, now: u64) -> OutgoingRequests {
        let mut requests = match self.outcome(now) {
            FoundingOutcome::Open => self.probe(now),
            // A peer that has not answered yet may belong to another cluster.
            FoundingOutcome::Join(_) if self.record.chosen.is_none() && self.is_unheard() => {
                return self.probe(now)
            }
            _ => return OutgoingRequests::new(),
        };
        match &self.phase {
            ProposalPhase::Idle => requests.extend(self.begin(now)),
            ProposalPhase::Prepare { until, .. } if *until <= now => requests.extend(self.decide(now, true)),
            ProposalPhase::Accept { until, .. } if *until <= now => self.give_up(now),
            _ => {}
        }
        requests
    }

    /// Sends `Hello` to the listed peers that are due for a probe.
    fn probe(&mut self, now: u64) -> OutgoingRequests {
        let mut requests = OutgoingRequests::new();
        for peer in &self.record.list {
            let due = self.next_hello.get(peer).is_none_or(|at| *at <= now);
            if *peer != self.us.peer && due {
                self.next_hello.insert(peer.clone(), now + PROBE);
                requests.push((peer.clone(), self.ask(AskKind::Hello)));
            }
        }
        requests
    }

    /// Handles a reply, or the error that took its place. Returns the follow-up requests.
    pub fn heard(
        &mut self,
        now: u64,
        from: &str,
        asked: &AskKind,
        answer: Result<FoundingReply, String>,
    ) -> OutgoingRequests {
        if !self.record.list.iter().any(|p| p == from) || self.record.chosen.is_some() {
            return OutgoingRequests::new();
        }
        let seen = match &answer {
            Err(why) => Some(PeerState::Failed(why.clone())),
            Ok(
                FoundingReply::Fresh
                | FoundingReply::Accepted(_)
                | FoundingReply::Refused(_)
                | FoundingReply::Promise(..),
            ) => Some(PeerState::Fresh),
            Ok(FoundingReply::Member(membership)) => Some(PeerState::Member(membership.clone())),
            Ok(FoundingReply::OtherList(theirs)) => Some(PeerState::OtherList(theirs.clone())),
            Ok(FoundingReply::Starting) => Some(PeerState::Starting),
            Ok(FoundingReply::Chosen(_)) => None,
        };
        if let Some(seen) = seen {
            self.seen.insert(from.to_owned(), (now, seen));
        }
        match (answer, &mut self.phase) {
            (Ok(FoundingReply::Chosen(plan)), _) => {
                self.learn(plan);
                OutgoingRequests::new()
            }
            (
                Ok(FoundingReply::Promise(theirs, founder, accepted)),
                ProposalPhase::Prepare { ballot, waiting, promises, .. },
            ) if theirs == *ballot && founder.peer == from => {
                waiting.remove(from);
                promises.insert(from.to_owned(), (founder, accepted));
                self.decide(now, false)
            }
            (Ok(FoundingReply::Accepted(theirs)), ProposalPhase::Accept { ballot, accepted, .. })
                if theirs == *ballot =>
            {
                accepted.insert(from.to_owned());
                self.count()
            }
            (
                Ok(FoundingReply::Refused(higher)),
                ProposalPhase::Prepare { ballot, .. } | ProposalPhase::Accept { ballot, .. },
            ) if higher > *ballot => {
                self.give_up(now);
                // The next ballot must be above it, or it would be refused again.
                if self.record.promised.round < higher.round {
                    self.record.promised.round = higher.round;
                    self.dirty = true;
                }
                OutgoingRequests::new()
            }
            (Ok(_), _) => OutgoingRequests::new(),
            (Err(_), ProposalPhase::Prepare { ballot, waiting, .. })
                if *asked == AskKind::Prepare(ballot.clone()) =>
            {
                waiting.remove(from);
                self.decide(now, false)
            }
            (Err(_), _) => OutgoingRequests::new(),
        }
    }

    pub fn answer(&mut self, now: u64, from: &str, ask: &FoundingRequest) -> FoundingReply {
        if ask.list != self.record.list || !self.record.list.iter().any(|p| p == from) {
            // A sender without a list only asks which cluster we are in, and may be a member of one itself.
            if !ask.list.is_empty() && self.record.list.iter().any(|p| p == from) {
                self.seen.insert(from.to_owned(), (now, PeerState::OtherList(ask.list.clone())));
            }
            return FoundingReply::OtherList(self.record.list.clone());
        }
        if let Some(plan) = &self.record.chosen {
            return FoundingReply::Chosen(plan.clone());
        }
        if !matches!(self.seen.get(from), Some((_, PeerState::Fresh))) {
            // The sender has just come up, so probe it without waiting for the interval.
            self.next_hello.remove(from);
        }
        match &ask.kind {
            AskKind::Hello => FoundingReply::Fresh,
            AskKind::Prepare(ballot) if ballot.peer == from && *ballot >= self.record.promised => {
                self.promise(ballot, now);
                FoundingReply::Promise(ballot.clone(), self.us.clone(), self.record.accepted.clone())
            }
            AskKind::Accept(ballot, plan)
                if ballot.peer == from
                    && *ballot >= self.record.promised
                    && plan.check(&self.record.list).is_ok() =>
            {
                self.promise(ballot, now);
                self.record.accepted = Some((ballot.clone(), plan.clone()));
                self.dirty = true;
                FoundingReply::Accepted(ballot.clone())
            }
            AskKind::Prepare(_) | AskKind::Accept(..) => FoundingReply::Refused(self.record.promised.clone()),
            AskKind::Chosen(plan) => {
                self.learn(plan.clone());
                FoundingReply::Fresh
            }
        }
    }

    fn ask(&self, kind: AskKind) -> FoundingRequest {
        FoundingRequest { list: self.record.list.clone(), raft_id: self.us.raft_id, kind }
    }

    /// The peer states that are not stale yet.
    fn recent(&self, now: u64) -> impl Iterator<Item = (&String, &PeerState)> {
        self.seen
            .iter()
            .filter(move |(_, (at, _))| now < at + STALE_AFTER_MS)
            .map(|(peer, (_, seen))| (peer, seen))
    }

    /// The reachable fresh peers, including this one.
    fn fresh(&self, now: u64) -> BTreeSet<String> {
        let others = self.recent(now).filter(|(_, seen)| matches!(seen, PeerState::Fresh));
        others.map(|(peer, _)| peer.clone()).chain([self.us.peer.clone()]).collect()
    }

    fn promise(&mut self, ballot: &Ballot, now: u64) {
        if *ballot > self.record.promised {
            self.record.promised = ballot.clone();
            self.dirty |= !planted::is(Bug::PromiseNotSaved);
            // Back off, because concurrent proposers pre-empt each other.
            self.give_up(now);
        }
    }

    /// Ends our own proposal; the next one comes after a random pause.
    fn give_up(&mut self, now: u64) {
        self.phase = ProposalPhase::Idle;
        let jitter = super::settings::mix(self.seed ^ now, self.record.promised.round) % BACKOFF_MS;
        self.quiet_until = self.quiet_until.max(now + BACKOFF_MS + jitter);
    }

    /// Proposes if enough peers are present and it is our turn.
    fn begin(&mut self, now: u64) -> OutgoingRequests {
        let fresh = self.fresh(now);
        // One that is starting may turn out to be a member.
        let unclear = self.recent(now).any(|(_, seen)| matches!(seen, PeerState::Starting));
        if fresh.len() < self.needed() || unclear {
            self.enough_since = None;
            return OutgoingRequests::new();
        }
        let since = *self.enough_since.get_or_insert(now);
        let settle = if fresh.len() == self.record.list.len() { 0 } else { SETTLE };
        let rank = fresh.iter().position(|p| *p == self.us.peer).unwrap_or(0) as u64;
        if now < (since + settle + rank * STAGGER_MS).max(self.quiet_until) {
            return OutgoingRequests::new();
        }
        let ballot = Ballot { round: self.record.promised.round + 1, peer: self.us.peer.clone() };
        self.record.promised = ballot.clone();
        self.dirty = true;
        let own = (self.us.clone(), self.record.accepted.clone());
        let waiting: BTreeSet<String> = fresh.into_iter().filter(|p| *p != self.us.peer).collect();
        let ask = self.ask(AskKind::Prepare(ballot.clone()));
        let mut requests: OutgoingRequests = waiting.iter().map(|peer| (peer.clone(), ask.clone())).collect();
        let promises = BTreeMap::from([(self.us.peer.clone(), own)]);
        self.phase = ProposalPhase::Prepare { ballot, waiting, promises, until: now + PHASE_TIMEOUT_MS };
        requests.extend(self.decide(now, false));
        requests
    }

    /// Ends phase 1 once every request has been answered or has failed, or on timeout.
    fn decide(&mut self, now: u64, late: bool) -> OutgoingRequests {
        let needed = self.needed();
        let ProposalPhase::Prepare { ballot, waiting, promises, .. } = &self.phase else {
            return OutgoingRequests::new();
        };
        if !late && !waiting.is_empty() {
            return OutgoingRequests::new();
        }
        // A higher ballot was promised meanwhile, or somebody turned out to be a member of a cluster.
        let overtaken =
            *ballot != self.record.promised || !matches!(self.outcome(now), FoundingOutcome::Open);
        if promises.len() < needed || overtaken {
            self.give_up(now);
            return OutgoingRequests::new();
        }
        // What may have been chosen already must stay chosen: the highest accepted value, if there is one.
        let earlier = promises.values().filter_map(|(_, accepted)| accepted.as_ref()).max_by_key(|(b, _)| b);
        let plan = match earlier {
            Some((_, plan)) if !planted::is(Bug::AcceptedIgnored) => plan.clone(),
            _ => {
                let cluster_id = super::settings::mix(self.seed, ballot.round).max(1);
                FoundingPlan::new(cluster_id, promises.values().map(|(founder, _)| founder), self.max_voters)
            }
        };
        if let Err(error) = plan.check(&self.record.list) {
            log::warn!(target: super::LOG, "cannot start founding the cluster: {error}");
            self.give_up(now);
            return OutgoingRequests::new();
        }
        let ballot = ballot.clone();
        self.record.accepted = Some((ballot.clone(), plan.clone()));
        self.dirty = true;
        let ask = self.ask(AskKind::Accept(ballot.clone(), plan.clone()));
        let others = promises.keys().filter(|p| **p != self.us.peer);
        let mut requests: OutgoingRequests = others.map(|peer| (peer.clone(), ask.clone())).collect();
        let accepted = BTreeSet::from([self.us.peer.clone()]);
        self.phase = ProposalPhase::Accept { ballot, plan, accepted, until: now + PHASE_TIMEOUT_MS };
        requests.extend(self.count());
        requests
    }

    /// Ends phase 2 once a majority of the list has accepted.
    fn count(&mut self) -> OutgoingRequests {
        let ProposalPhase::Accept { plan, accepted, .. } = &self.phase else {
            return OutgoingRequests::new();
        };
        if accepted.len() < self.needed() {
            return OutgoingRequests::new();
        }
        let plan = plan.clone();
        let ask = self.ask(AskKind::Chosen(plan.clone()));
        let others = self.record.list.iter().filter(|p| **p != self.us.peer);
        let requests = others.map(|peer| (peer.clone(), ask.clone())).collect();
        self.learn(plan);
        requests
    }

    fn learn(&mut self, plan: FoundingPlan) {
        if self.record.chosen.is_none() && plan.check(&self.record.list).is_ok() {
            self.record.chosen = Some(plan);
            self.dirty = true;
            self.phase = ProposalPhase::Idle;
        }
    }
}

/// The items of `a` that are not in `b`.
fn difference<'a>(a: &'a [String], b: &[String]) -> Vec<&'a str> {
    a.iter().filter(|p| !b.contains(p)).map(String::as_str).collect()
}

/// How another peer's list differs from ours.
fn other_list(ours: &[String], theirs: &[String]) -> String {
    if theirs.is_empty() {
        return "its service.json has no cluster.peers: give it the same list".into();
    }
    let (lacks, more) = (difference(ours, theirs), difference(theirs, ours));
    let mut parts = Vec::new();
    if !lacks.is_empty() {
        parts.push(format!("lacks {}", lacks.join(", ")));
    }
    if !more.is_empty() {
        parts.push(format!("has {} in addition", more.join(", ")));
    }
    format!("its cluster.peers {}: all peers need the same list", parts.join(" and "))
}

/// The error for a list that does not match the members, with the difference and both remedies. Ignores `us`.
pub fn differs(list: &[String], cluster: &Membership, us: &str) -> Error {
    let not_us = |all: Vec<&str>| all.into_iter().filter(|p| *p != us).collect::<Vec<_>>().join(", ");
    let missing = not_us(difference(list, &cluster.members));
    let extra = not_us(difference(&cluster.members, list));
    let mut parts = Vec::new();
    if !missing.is_empty() {
        parts.push(format!("not a member, but listed: {missing}"));
    }
    if !extra.is_empty() {
        parts.push(format!("a member, but not listed: {extra}"));
    }
    Error::conflict(elsewhere(format!(
        "cluster.peers (or consensus.raft.init_peerset) does not match the members of the cluster {:016x} ({}): correct the list in service.json or remove it, or change the cluster instead (`pinfold peers rm PEER` for one that should go, `pinfold join` or `daemon --bootstrap` on one that should come)",
        cluster.cluster_id,
        parts.join("; ")
    )))
}
