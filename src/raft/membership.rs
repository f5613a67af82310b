//! Plans membership changes, which are committed one at a time as Raft configuration entries.
//!
//! Rules:
//! - A step is proposed only if a majority of the resulting voters has just answered ([`check_majority`]).
//! - A new member starts as a learner. The leader promotes it once it has caught up, if there are fewer
//!   voters than the limit. Lowering the limit only stops further promotions: an extra voter is harmless,
//!   while a missing one reduces fault tolerance.
//! - A witness is promoted first, even if other learners are further ahead, because its only purpose is to
//!   break ties. It leads only while no peer with content can, as it tends to be the weakest or most remote
//!   board.
//! - A member that was told not to vote is not promoted, and is demoted once the other voters can do without
//!   it.
//! - The leader is in the zone with the most voters, so that a commit need not cross a slow link.
//! - An even number of voters is allowed. It tolerates as many failures as one voter fewer, but puts every
//!   entry on one more disk, and growing from three to five passes through four anyway. Only the limit should
//!   be odd.
//! - A peer whose data directory was lost comes back under a new Raft id; its old id is removed first (it
//!   will never answer again and must not count for the majority), then the new one added.
//! - A leader does not remove itself: it hands over leadership and the next one removes it. Where it is the
//!   only voter, the best learner is promoted for it first, whatever the limit.
//! - Only single steps are used, never joint configurations: raft-rs 0.7 may never leave a joint one when the
//!   leader changes in between, and no operation here needs two steps to be one.
//!
//! The entry's context carries a proposal id and the [`MemberChange`], from which every peer derives the
//! configuration change. The protobuf in the entry's data exists only for raft-rs; we never read it.

use super::message::{put_bytes, put_u64, FrameReader, MAX_CONTEXT_BYTES};
use super::proposals::ProposalId;
use super::waiter::Waiter;
use libp2p::PeerId;
use pinfold_base::advice::{elsewhere, here};
use pinfold_base::error::{Error, Result};
use pinfold_base::planted::{self, Bug};
use pinfold_state::{Member, MemberChange, RaftId, RaftRole};
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2};
use std::collections::{BTreeSet, VecDeque};

/// Membership changes that may wait for their turn.
pub const MAX_QUEUED: usize = 64;
/// A learner has caught up when it lacks at most this many entries.
pub const CAUGHT_UP_WITHIN: u64 = 256;

/// Writes the context of a configuration entry.
pub fn encode_change(id: ProposalId, change: &MemberChange) -> Vec<u8> {
    let mut out = id.to_be_bytes().to_vec();
    match change {
        MemberChange::Put(member) => {
            out.push(0);
            put_bytes(&mut out, &member.encode());
        }
        MemberChange::SetRole(raft_id, role) => {
            out.push(match role {
                RaftRole::Voter => 1,
                RaftRole::Learner => 2,
            });
            put_u64(&mut out, *raft_id);
        }
        MemberChange::Remove(raft_id) => {
            out.push(3);
            put_u64(&mut out, *raft_id);
        }
    }
    out
}

/// Reads the context of a configuration entry.
///
/// # Errors
/// [`pinfold_base::Kind::Corrupt`] when it is malformed or of a kind this version does not know: the peer
/// cannot go on.
pub fn decode_change(context: &[u8]) -> Result<(ProposalId, MemberChange)> {
    let mut r = FrameReader { rest: context };
    let id = r.fixed_u64()?;
    let change = match r.u8()? {
        0 => MemberChange::Put(Member::decode(&r.bytes(MAX_CONTEXT_BYTES, "member record")?)?),
        1 => MemberChange::SetRole(r.u64()?, RaftRole::Voter),
        2 => MemberChange::SetRole(r.u64()?, RaftRole::Learner),
        3 => MemberChange::Remove(r.u64()?),
        n => {
            return Err(Error::version(format!(
                "the log contains a membership change of unknown kind {n}, written by a newer pinfold: update this one"
            )))
        }
    };
    r.end()?;
    Ok((id, change))
}

/// What raft-rs must do for a change.
pub fn conf_change(change: &MemberChange) -> ConfChangeV2 {
    let (kind, node_id) = match change {
        MemberChange::Put(m) if m.role == RaftRole::Voter || planted::is(Bug::LearnerCounts) => {
            (ConfChangeType::AddNode, m.raft_id)
        }
        MemberChange::Put(m) => (ConfChangeType::AddLearnerNode, m.raft_id),
        MemberChange::SetRole(id, RaftRole::Voter) => (ConfChangeType::AddNode, *id),
        MemberChange::SetRole(id, RaftRole::Learner) => (ConfChangeType::AddLearnerNode, *id),
        MemberChange::Remove(id) => (ConfChangeType::RemoveNode, *id),
    };
    let mut single = ConfChangeSingle { node_id, ..Default::default() };
    single.set_change_type(kind);
    let mut change = ConfChangeV2::default();
    change.set_changes(vec![single].into());
    change
}

/// The steps that make `new` a member.
///
/// # Errors
/// [`pinfold_base::Kind::Invalid`] for an impossible record, [`pinfold_base::Kind::Conflict`] when the Raft
/// id is somebody else's or was removed.
pub fn plan_add(members: &[Member], removed: bool, leader: RaftId, new: Member) -> Result<Vec<MemberChange>> {
    if new.raft_id == 0 {
        return Err(Error::invalid(format!("peer {} announces the invalid Raft id 0", new.peer_id)));
    }
    if removed {
        return Err(Error::conflict(elsewhere(format!(
            "the data directory of peer {} was removed from this cluster: run `pinfold state cleanup` there and join again",
            new.peer_id
        ))));
    }
    if let Some(known) = members.iter().find(|m| m.raft_id == new.raft_id) {
        if known.peer_id != new.peer_id {
            return Err(Error::conflict(elsewhere(format!(
                "peer {} has the Raft id of peer {}: its data directory was copied, run `pinfold state cleanup` there and join again",
                new.peer_id, known.peer_id
            ))));
        }
        return Ok(Vec::new());
    }
    let mut steps = Vec::new();
    for old in members.iter().filter(|m| m.peer_id == new.peer_id) {
        if old.raft_id == leader {
            return Err(Error::conflict(format!(
                "peer {} is the leader of this cluster and running: another peer is using a copy of its identity",
                new.peer_id
            )));
        }
        if !planted::is(Bug::OldIdStays) {
            steps.push(MemberChange::Remove(old.raft_id));
        }
    }
    steps.push(MemberChange::Put(Member { role: RaftRole::Learner, ..new }));
    Ok(steps)
}

/// Returns `name`, with the lowest numeric suffix that makes it unique if it is taken.
pub fn free_name(name: String, others: &[&str]) -> String {
    if !others.contains(&name.as_str()) {
        return name;
    }
    let numbered = (2..=others.len() + 2).map(|n| format!("{name}-{n}"));
    numbered.into_iter().find(|free| !others.contains(&free.as_str())).unwrap_or(name)
}

/// Unique names for the founders, in order. Every founder derives the same names from the same list.
pub fn names_of_founders(founders: &[Member]) -> Vec<String> {
    let mut names: Vec<String> = Vec::with_capacity(founders.len());
    for (at, founder) in founders.iter().enumerate() {
        let later = founders[at + 1..].iter().map(|later| &later.name).filter(|name| **name != founder.name);
        let others: Vec<&str> = names.iter().chain(later).map(String::as_str).collect();
        let name = free_name(founder.name.clone(), &others);
        names.push(name);
    }
    names
}

#[derive(Debug, PartialEq)]
pub enum RemovalStep {
    Change(MemberChange),
    /// Removing the leader requires another voter to take over first.
    HandOverFirst,
    /// The leader is the only voter, so a learner must be promoted before it can be removed.
    PromoteFirst,
}

/// How to remove `peer`.
///
/// # Errors
/// [`pinfold_base::Kind::NotFound`] if it is not a member, [`pinfold_base::Kind::Conflict`] if it is the last
/// one.
pub fn plan_remove(members: &[Member], leader: RaftId, peer: &PeerId) -> Result<RemovalStep> {
    let member = members
        .iter()
        .find(|m| m.peer_id == *peer)
        .ok_or_else(|| Error::not_found(format!("peer {peer} is not a member of this cluster")))?;
    if members.len() == 1 {
        return Err(Error::conflict(format!(
            "peer {peer} is the last member of this cluster and cannot be removed"
        )));
    }
    if member.raft_id != leader {
        return Ok(RemovalStep::Change(MemberChange::Remove(member.raft_id)));
    }
    if members.iter().any(|m| m.raft_id != leader && m.role == RaftRole::Voter) {
        Ok(RemovalStep::HandOverFirst)
    } else {
        Ok(RemovalStep::PromoteFirst)
    }
}

/// Checks that the cluster can still commit after a change: a majority of the resulting voters must have
/// answered.
///
/// # Errors
/// [`pinfold_base::Kind::Conflict`] if the change would cost the majority,
/// [`pinfold_base::Kind::Unavailable`] if there is none to begin with.
pub fn check_majority(
    members: &[Member],
    change: &MemberChange,
    has_answered: impl Fn(&Member) -> bool,
) -> Result<()> {
    let votes = |member: &&Member| member.role == RaftRole::Voter;
    let will_vote = |member: &&Member| match change {
        MemberChange::Remove(id) if *id == member.raft_id => false,
        MemberChange::SetRole(id, role) if *id == member.raft_id => *role == RaftRole::Voter,
        _ => votes(member),
    };
    let (answering, silent): (Vec<_>, Vec<_>) =
        members.iter().filter(will_vote).partition(|m| has_answered(m));
    if answering.len() > silent.len() {
        return Ok(());
    }
    let name = |m: &&Member| if m.name.is_empty() { m.peer_id.to_string() } else { m.name.clone() };
    let names = Vec::from_iter(silent.iter().map(name)).join(", ");
    let (verb, them) = if silent.len() == 1 { ("does", "it") } else { ("do", "them") };
    let voters = || members.iter().filter(votes);
    if 2 * voters().filter(|m| has_answered(m)).count() <= voters().count() {
        return Err(Error::unavailable(format!(
            "there is no majority, because {names} {verb} not answer: start {them}"
        )));
    }
    Err(Error::conflict(format!(
        "the remaining voters would have no majority, because {names} {verb} not answer: start {them}, or remove {them} \
         first with {}",
        here("`pinfold peers rm BOARD`")
    )))
}

/// A member's replication progress, as seen by the leader.
#[derive(Clone, Copy, Debug)]
pub struct MemberProgress {
    pub raft_id: RaftId,
    pub voter: bool,
    pub witness: bool,
    /// Whether it was told not to vote.
    pub no_vote: bool,
    /// A zone with a higher rank is preferred for the leader.
    pub zone_rank: usize,
    /// The last index that it has acknowledged.
    pub matched: u64,
    /// Whether it has answered recently.
    pub active: bool,
    /// Whether it receives entries rather than a snapshot.
    pub streaming: bool,
}

impl MemberProgress {
    /// The member with the highest fitness should lead.
    pub fn fitness(&self) -> impl Ord {
        (!self.witness, !self.no_vote, self.zone_rank)
    }

    fn is_caught_up(&self, last_index: u64) -> bool {
        self.active && self.streaming && self.matched + CAUGHT_UP_WITHIN >= last_index
    }
}

/// The voter to demote now, if any. The others must have a majority that answers, and a leader that holds
/// content.
pub fn next_demotion(progress: &[MemberProgress], leader: RaftId) -> Option<RaftId> {
    let voters = || progress.iter().filter(|r| r.voter);
    voters().find(|r| r.raft_id == leader && !r.witness && !r.no_vote)?;
    let unwanted = voters().filter(|r| r.no_vote).min_by_key(|r| r.active)?;
    let others = || voters().filter(|r| r.raft_id != unwanted.raft_id);
    let answering = others().filter(|r| r.active).count();
    (2 * answering > others().count()).then_some(unwanted.raft_id)
}

/// The learner to promote now, if one is active and has caught up. Prefers witnesses, then the longest log.
pub fn next_promotion(progress: &[MemberProgress], last_index: u64, max_voters: usize) -> Option<RaftId> {
    if progress.iter().filter(|r| r.voter && !r.no_vote).count() >= max_voters {
        return None;
    }
    progress
        .iter()
        .filter(|r| !r.voter && !r.no_vote && has_answered(r) && r.is_caught_up(last_index))
        .max_by_key(|r| (r.witness, r.matched, std::cmp::Reverse(r.raft_id)))
        .map(|r| r.raft_id)
}

/// Whether the member has ever acknowledged an entry. raft-rs considers a new member active before it
/// answers, and in a young cluster an empty log counts as caught up, so a dead joiner could otherwise become
/// a voter.
fn has_answered(progress: &MemberProgress) -> bool {
    progress.matched > 0
}

/// The reachable voter that should lead next: the fittest, then the one with the longest log.
pub fn best_successor(progress: &[MemberProgress], leader: RaftId) -> Option<RaftId> {
    progress
        .iter()
        .filter(|r| r.voter && r.active && r.raft_id != leader)
        .max_by_key(|r| (r.fitness(), r.matched, std::cmp::Reverse(r.raft_id)))
        .map(|r| r.raft_id)
}

/// A voter that is fitter than the leader. It must be active and caught up, so that a transfer leaves the
/// cluster without a leader for only one message.
pub fn fitter_leader(progress: &[MemberProgress], leader: RaftId, last_index: u64) -> Option<RaftId> {
    let own = progress.iter().find(|r| r.raft_id == leader)?.fitness();
    progress
        .iter()
        .filter(|r| r.voter && r.fitness() > own && r.is_caught_up(last_index))
        .max_by_key(|r| (r.fitness(), r.matched, std::cmp::Reverse(r.raft_id)))
        .map(|r| r.raft_id)
}

/// One step that waits for its turn or for its commit.
pub struct MembershipStep {
    pub change: MemberChange,
    pub waiter: Waiter<u64>,
    /// Starts when the step reaches the front of the queue.
    pub poll: Option<VoterPoll>,
}

impl MembershipStep {
    pub fn new(change: MemberChange, waiter: Waiter<u64>) -> Self {
        MembershipStep { change, waiter, poll: None }
    }
}

/// The members that have answered the leader since `began`. Earlier answers do not count, because a voter may
/// have died since.
pub struct VoterPoll {
    pub began: u64,
    pub answered: BTreeSet<RaftId>,
}

/// The leader's queue of steps.
#[derive(Default)]
pub struct MembershipQueue {
    waiting: VecDeque<MembershipStep>,
    under_way: Option<(ProposalId, MembershipStep)>,
}

impl MembershipQueue {
    /// Whether a step is waiting or under way.
    pub fn is_busy(&self) -> bool {
        self.under_way.is_some() || !self.waiting.is_empty()
    }

    /// Whether there is room for a few more steps.
    pub fn has_room(&self) -> bool {
        self.waiting.len() < MAX_QUEUED
    }

    /// Whether this very change already waits or is under way.
    pub fn contains(&self, change: &MemberChange) -> bool {
        self.waiting.iter().chain(self.under_way.as_ref().map(|(_, s)| s)).any(|s| s.change == *change)
    }

    pub fn push(&mut self, step: MembershipStep) {
        self.waiting.push_back(step);
    }

    /// Returns a step to the front of the queue.
    pub fn put_back(&mut self, step: MembershipStep) {
        self.waiting.push_front(step);
    }

    pub fn record_answer(&mut self, from: RaftId) {
        if let Some(poll) = self.waiting.front_mut().and_then(|step| step.poll.as_mut()) {
            poll.answered.insert(from);
        }
    }

    /// The next step, when none is under way.
    pub fn pop(&mut self) -> Option<MembershipStep> {
        if self.under_way.is_some() {
            return None;
        }
        self.waiting.pop_front()
    }

    pub fn started(&mut self, id: ProposalId, step: MembershipStep) {
        self.under_way = Some((id, step));
    }

    /// Takes the step under way, if the applied configuration entry `id` belongs to it.
    pub fn applied(&mut self, id: ProposalId) -> Option<MembershipStep> {
        if self.under_way.as_ref().is_some_and(|(ours, _)| *ours == id) {
            return self.under_way.take().map(|(_, step)| step);
        }
        None
    }

    /// Times out expired waiters. A step under way stays until Raft decides.
    pub fn expire(&mut self, now: u64) {
        let late =
            "the membership change was not committed in time: a majority of the present voters must be reachable, and it may still be committed later";
        self.waiting.retain_mut(|step| step.waiter.goes_on(now, late));
        if let Some((_, step)) = &mut self.under_way {
            step.waiter.goes_on(now, late);
        }
    }

    /// Fails all waiters and drops all steps.
    pub fn abandon(&mut self, error: &Error) {
        let under_way = self.under_way.take().map(|(_, step)| step);
        for mut step in self.waiting.drain(..).chain(under_way) {
            step.waiter.answer(&Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::Kind;

    fn member(raft_id: RaftId, peer_id: PeerId, role: RaftRole) -> Member {
        Member {
            raft_id,
            peer_id,
            name: format!("m{raft_id}"),
            addresses: Vec::new(),
            role,
            version: String::new(),
            witness: false,
        }
    }

    #[test]
    fn a_returning_peer_replaces_its_old_self() {
        let (a, b) = (PeerId::random(), PeerId::random());
        let members = [member(1, a, RaftRole::Voter), member(2, b, RaftRole::Voter)];
        let steps = plan_add(&members, false, 1, member(3, b, RaftRole::Voter)).unwrap();
        assert_eq!(steps, [MemberChange::Remove(2), MemberChange::Put(member(3, b, RaftRole::Learner))]);
        assert!(plan_add(&members, false, 1, member(2, b, RaftRole::Learner)).unwrap().is_empty());
        let taken = plan_add(&members, false, 1, member(2, a, RaftRole::Learner)).unwrap_err();
        assert_eq!(taken.kind(), Kind::Conflict);
        assert_eq!(
            plan_add(&members, false, 1, member(9, a, RaftRole::Learner)).unwrap_err().kind(),
            Kind::Conflict
        );
        assert_eq!(
            plan_add(&members, true, 1, member(9, b, RaftRole::Learner)).unwrap_err().kind(),
            Kind::Conflict
        );
    }

    #[test]
    fn a_change_needs_answers_from_a_majority_of_the_voters_that_it_leaves() {
        use MemberChange::{Remove, SetRole};
        use RaftRole::{Learner, Voter};
        let members =
            [1, 2, 3, 4].map(|id| member(id, PeerId::random(), if id < 4 { Voter } else { Learner }));
        for (change, answered, refusal) in [
            (Remove(2), &[1, 3][..], None),
            (Remove(2), &[1, 2, 4], Some(Kind::Conflict)),
            (Remove(4), &[1, 2], None),
            (Remove(4), &[1, 4], Some(Kind::Unavailable)),
            (SetRole(2, Learner), &[1, 2], Some(Kind::Conflict)),
            (SetRole(4, Voter), &[1, 2], Some(Kind::Conflict)),
            (SetRole(4, Voter), &[1, 2, 4], None),
        ] {
            let checked = check_majority(&members, &change, |m| answered.contains(&m.raft_id));
            assert_eq!(checked.err().map(|error| error.kind()), refusal, "{change:?} {answered:?}");
        }
    }

    #[test]
    fn the_first_free_number_is_taken() {
        let others = ["pi", "pi-2", "pi-4"];
        let names = ["pi", "attic", "pi-2"].map(|name| free_name(name.to_owned(), &others));
        assert_eq!(names, ["pi-3", "attic", "pi-2-2"]);
        let founders = ["pi", "pi", "pi-2", "pi"].map(|name| {
            let founder = member(1, PeerId::random(), RaftRole::Voter);
            Member { name: name.to_owned(), ..founder }
        });
        assert_eq!(names_of_founders(&founders), ["pi", "pi-3", "pi-2", "pi-4"]);
    }

    #[test]
    fn a_leader_goes_last() {
        let (a, b, c) = (PeerId::random(), PeerId::random(), PeerId::random());
        let mut members = vec![member(1, a, RaftRole::Voter)];
        assert_eq!(plan_remove(&members, 1, &a).unwrap_err().kind(), Kind::Conflict);
        assert_eq!(plan_remove(&members, 1, &c).unwrap_err().kind(), Kind::NotFound);
        members.push(member(2, b, RaftRole::Learner));
        assert_eq!(plan_remove(&members, 1, &a).unwrap(), RemovalStep::PromoteFirst);
        members[1].role = RaftRole::Voter;
        assert_eq!(plan_remove(&members, 1, &a).unwrap(), RemovalStep::HandOverFirst);
        assert_eq!(plan_remove(&members, 1, &b).unwrap(), RemovalStep::Change(MemberChange::Remove(2)));
    }

    #[test]
    fn only_a_learner_that_has_caught_up_is_promoted() {
        let progress = |raft_id, voter, matched, active| MemberProgress {
            raft_id,
            voter,
            witness: false,
            matched,
            active,
            streaming: true,
            no_vote: false,
            zone_rank: 0,
        };
        let mut all =
            vec![progress(1, true, 1_000, true), progress(2, false, 1_000 - CAUGHT_UP_WITHIN, true)];
        assert_eq!(next_promotion(&all, 1_000, 7), Some(2));
        assert_eq!(next_promotion(&all, 1_001, 7), None);
        assert_eq!(next_promotion(&all, 1_000, 1), None);
        let silent = [progress(1, true, 5, true), progress(2, false, 0, true)];
        assert_eq!(next_promotion(&silent, 5, 7), None, "nothing was ever heard of it");
        all[1].active = false;
        assert_eq!(next_promotion(&all, 1_000, 7), None);
        assert_eq!(best_successor(&all, 1), None);
        all.push(progress(3, true, 900, true));
        assert_eq!(best_successor(&all, 1), Some(3));
    }

    #[test]
    fn a_witness_votes_first_and_leads_last() {
        let progress = |raft_id, voter, witness, matched| MemberProgress {
            raft_id,
            voter,
            witness,
            matched,
            active: true,
            streaming: true,
            no_vote: false,
            zone_rank: 0,
        };
        let mut all = vec![
            progress(1, true, false, 900),
            progress(2, false, false, 900),
            progress(3, false, true, 800),
        ];
        assert_eq!(next_promotion(&all, 900, 2), Some(3), "the witness, although it is behind");
        all[1].voter = true;
        all[2].voter = true;
        all[2].matched = 900;
        all[1].matched = 850;
        assert_eq!(best_successor(&all, 1), Some(2), "not the witness, although it is ahead");
        assert_eq!(fitter_leader(&all, 1, 900), None, "the leader holds content");
        assert_eq!(fitter_leader(&all, 3, 900), Some(1));
        all[0].active = false;
        assert_eq!(fitter_leader(&all, 3, 850 + CAUGHT_UP_WITHIN + 1), None, "nobody has caught up");
        all[1].active = false;
        assert_eq!(best_successor(&all, 1), Some(3), "better than nobody");
    }

    #[test]
    fn changes_travel_in_the_context() {
        let m = member(5, PeerId::random(), RaftRole::Learner);
        for change in [
            MemberChange::Put(m),
            MemberChange::SetRole(5, RaftRole::Voter),
            MemberChange::SetRole(u64::MAX, RaftRole::Learner),
            MemberChange::Remove(7),
        ] {
            let bytes = encode_change(42, &change);
            assert_eq!(decode_change(&bytes).unwrap(), (42, change));
            assert!(decode_change(&bytes[..bytes.len() - 1]).is_err());
        }
    }
}
