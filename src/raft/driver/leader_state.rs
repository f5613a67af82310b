//! A leader's duties beyond raft-rs: stepping down without a majority, and resending the commit index.
//!
//! raft-rs checks for a majority once per election timeout, so a leader without one may last for nearly two.
//! This module tracks each voter's last reply and steps down when the lease expires. The lease is at least
//! one election timeout, so that a shorter disk stall causes no election.
//!
//! The commit index normally travels with the next entries, which halves the number of messages under load.
//! It is sent separately ([`super::Input::TellCommits`]) if no entries follow within [`COMMIT_NOTICE_DELAY`],
//! or if a caller on a follower waits for it. If that message is lost, a responsive follower gets it again
//! after `commit_timeout` instead of with the next heartbeat.

use super::Driver;
use crate::membership::MembershipQueue;
use crate::snapshot::OutgoingSnapshots;
use crate::waiter::Waiter;
use crate::LOG;
use pinfold_base::error::Error;
use pinfold_state::{RaftId, RaftRole};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a new commit index waits for entries to carry it: longer than a client takes to send its next
/// change.
pub const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(1);

/// What a peer has only while it leads.
#[derive(Default)]
pub(super) struct LeaderState {
    /// Membership changes, made one at a time.
    pub(super) queue: MembershipQueue,
    /// Snapshots that others were offered.
    pub(super) outgoing: OutgoingSnapshots,
    /// Callers that wait for a leadership transfer.
    pub(super) handing_over: Vec<Waiter<()>>,
    /// The leader is to be removed as soon as there is another voter.
    pub(super) leaving: bool,

    /// When it last asked a fitter peer to lead.
    pub(super) yielded: Option<u64>,

    since: u64,
    heard: BTreeMap<RaftId, u64>,
    /// The highest commit index sent to followers.
    sent_commit: u64,
    /// Every follower that answers knows of the commits up to here.
    known_commit: u64,
    /// A later commit index and the tick at which it was noted. It is resent if a follower does not confirm
    /// it in time.
    noted: Option<(u64, u64)>,
}

impl LeaderState {
    /// Records that a message with this commit index was sent.
    pub(super) fn record_sent_commit(&mut self, commit: u64) {
        self.sent_commit = self.sent_commit.max(commit);
    }

    pub(super) fn taken_at(now: u64) -> Self {
        LeaderState { since: now, ..LeaderState::default() }
    }

    /// Starts a new term, in which earlier replies and sent commit indexes do not count.
    pub(super) fn renew(&mut self, now: u64) {
        (self.since, self.sent_commit, self.known_commit, self.noted) = (now, 0, 0, None);
        self.heard.clear();
    }

    /// Ends leadership: fails the queued membership changes and completes the pending transfers.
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

    /// Whether the peer answered in the last `within` ticks. raft-rs's `recent_active` flag is unsuitable: it
    /// is cleared once per election timeout, so a check that always falls on that tick would find no active
    /// peer.
    pub(super) fn has_heard(&self, id: RaftId, now: u64, within: u64) -> bool {
        self.heard.get(&id).is_some_and(|at| now - at < within)
    }

    /// The tick of the voter's last reply, or the start of this leadership if there was none.
    fn last(&self, id: RaftId) -> u64 {
        self.heard.get(&id).copied().unwrap_or_default().max(self.since)
    }
}

impl Driver {
    /// Steps down if no majority has answered within the lease.
    pub(super) fn check_lease(&mut self) {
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

    /// Whether the commit index has advanced since it was last sent.
    pub fn has_unsent_commit(&self) -> bool {
        let committed = self.node.raft.raft_log.committed;
        self.leads()
            && self.leader_state.as_ref().is_some_and(|leader_state| committed > leader_state.sent_commit)
    }

    /// Starts tracking this turn's commit index, unless an earlier one is still being tracked.
    pub(super) fn note_commit(&mut self) {
        let committed = self.node.raft.raft_log.committed;
        if let Some(leader_state) = &mut self.leader_state {
            if leader_state.noted.is_none() && committed > leader_state.known_commit {
                leader_state.noted = Some((committed, self.now));
            }
        }
    }

    /// Resends the commit index if a follower has the entry but has not confirmed the commit within
    /// `commit_timeout`.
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
