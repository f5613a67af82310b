//! What a leader owes the others beyond raft-rs: to go when it has lost them, and to tell again what was lost.
//!
//! raft-rs looks for a majority once per election timeout, so that a leader without one may stay for nearly two.
//! Here its last word from each voter is kept, and its leadership ends when the lease does (never before one election
//! timeout: a disk that stalls for less must not cost an election).
//!
//! Followers hear of a commit with the entries that come after it. When none do for a moment ([`NEWS_WAIT`]), or somebody
//! there waits for it, they are told by a message of its own ([`super::Input::TellCommits`]): under load that saves half of
//! all messages. If it is lost they would know only with the next heartbeat, so they are told again after
//! `commit_timeout`, and only those that answer at all.

use super::Driver;
use crate::membership::MembershipQueue;
use crate::snapshot::OutgoingSnapshots;
use crate::waiter::Waiter;
use crate::LOG;
use pinfold_base::error::Error;
use pinfold_state::{RaftId, RaftRole};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long news of a commit waits for entries to travel with: longer than a client takes to ask for the next change.
pub const NEWS_WAIT: Duration = Duration::from_millis(1);

/// What a peer has only while it leads.
#[derive(Default)]
pub(super) struct LeaderState {
    /// Changes of the membership, one after the other.
    pub(super) queue: MembershipQueue,
    /// Snapshots that others were offered.
    pub(super) outgoing: OutgoingSnapshots,
    /// Whoever asked it to hand over leadership.
    pub(super) handing_over: Vec<Waiter<()>>,
    /// It is to be removed as soon as another member votes.
    pub(super) leaving: bool,

    /// When it last asked a fitter peer to lead.
    pub(super) yielded: Option<u64>,

    since: u64,
    heard: BTreeMap<RaftId, u64>,
    /// The commit index of the last entries that left, or of what was sent in their place.
    sent_commit: u64,
    /// Every follower that answers knows of the commits up to here.
    known_commit: u64,
    /// A later commit index and when it was noted: who does not know of it in time is told again.
    noted: Option<(u64, u64)>,
}

impl LeaderState {
    /// A message with this commit index is on its way.
    pub(super) fn says(&mut self, commit: u64) {
        self.sent_commit = self.sent_commit.max(commit);
    }

    pub(super) fn taken_at(now: u64) -> Self {
        LeaderState { since: now, ..LeaderState::default() }
    }

    /// Another term: whoever was heard before does not count, and nobody was told anything.
    pub(super) fn renew(&mut self, now: u64) {
        (self.since, self.sent_commit, self.known_commit, self.noted) = (now, 0, 0, None);
        self.heard.clear();
    }

    /// It is over: answers whoever waits for something that only a leader does.
    pub(super) fn resign(mut self, error: &Error) {
        self.queue.abandon(error);
        for mut waiter in self.handing_over {
            waiter.answer(&Ok(()));
        }
    }

    pub(super) fn hears(&mut self, from: RaftId, now: u64) {
        self.heard.insert(from, now);
        self.queue.record_answer(from);
    }

    /// Whether this peer answered in the last `within` ticks. raft-rs's own mark for that, `recent_active`, is wiped once
    /// per election timeout: what is done at just that tick, each time, would never find anybody.
    pub(super) fn has_heard(&self, id: RaftId, now: u64, within: u64) -> bool {
        self.heard.get(&id).is_some_and(|at| now - at < within)
    }

    /// When this voter was last heard; at the beginning everybody was.
    fn last(&self, id: RaftId) -> u64 {
        self.heard.get(&id).copied().unwrap_or_default().max(self.since)
    }
}

impl Driver {
    /// Steps down when no majority was heard for the lease.
    pub(super) fn keep_leading(&mut self) {
        let (us, now, lease) = (self.settings.raft_id, self.now, self.settings.lease_ticks);
        let voters = || self.members.iter().filter(|(_, member)| member.role == RaftRole::Voter);
        let Some(leader_state) = &self.leader_state else { return };
        let with_us = voters().filter(|(id, _)| **id == us || now - leader_state.last(**id) < lease).count();
        if with_us > voters().count() / 2 || voters().next().is_none() {
            return;
        }
        log::info!(target: LOG, "this peer is no longer the leader: it did not hear from a majority of the voters \
            during its lease");
        let term = self.node.raft.term;
        self.node.raft.become_follower(term, raft::INVALID_ID);
    }

    /// Whether there are commits that no message has told of.
    pub fn owes_news(&self) -> bool {
        let committed = self.node.raft.raft_log.committed;
        self.leads()
            && self.leader_state.as_ref().is_some_and(|leader_state| committed > leader_state.sent_commit)
    }

    /// Notes a commit of this turn, unless an earlier one is still being looked after.
    pub(super) fn note_commit(&mut self) {
        let committed = self.node.raft.raft_log.committed;
        if let Some(leader_state) = &mut self.leader_state {
            if leader_state.noted.is_none() && committed > leader_state.known_commit {
                leader_state.noted = Some((committed, self.now));
            }
        }
    }

    /// Tells followers that have an entry and do not know after `commit_timeout` that it is committed.
    pub(super) fn repeat_commits(&mut self) {
        let Some(leader_state) = &mut self.leader_state else { return };
        let Some((index, at)) = leader_state.noted else { return };
        if self.now - at < self.settings.tell_ticks {
            return;
        }
        let (us, election) = (self.settings.raft_id, self.settings.election_ticks as u64);
        let unaware = self.node.raft.prs().iter().any(|(id, progress)| {
            *id != us
                && leader_state.has_heard(*id, self.now, election)
                && progress.matched >= index
                && progress.committed_index < index
        });
        if unaware {
            self.node.raft.ping();
            leader_state.noted = Some((index, self.now));
        } else {
            (leader_state.known_commit, leader_state.noted) = (index, None);
        }
    }
}
