//! Starts an election early when the connection to the leader breaks.
//!
//! The election timeout must be long enough to tolerate a busy board or a lost message, so it dominates
//! failover time. But a process that crashes or is killed closes its connections at once. A follower that
//! sees this *forgets its leader*, and so grants pre-votes before the timeout. To avoid split votes, the
//! remaining voters campaign one heartbeat apart: witnesses last, otherwise by zone size and Raft id. Later
//! candidates back off once the term has changed. They retry while there is no leader, because a peer that
//! has just restarted may not be connected yet and miss the first attempt.
//!
//! This is only an optimisation. A live leader is unaffected: its other followers refuse the pre-vote, and
//! its next heartbeat is accepted. A leader that loses power or network closes no connections, and is
//! detected by the normal timeout. Only raft-rs checks votes, terms and logs; nothing here may make it grant
//! a vote that it would refuse after the timeout.

use super::Driver;
use crate::LOG;
use libp2p::PeerId;
use pinfold_state::{RaftId, RaftRole};
use raft::StateRole;

/// Ticks before the first candidate campaigns, which gives the others time to notice the disconnect.
const FIRST_DELAY_TICKS: u64 = 2;
/// Campaign attempts before falling back to the election timeout.
const MAX_ATTEMPTS: u32 = 5;

/// This peer's scheduled campaign.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidacy {
    /// The lost leader's term. A different term means that an election has already taken place.
    term: u64,
    due: u64,
    /// Ticks between attempts, enough for every other voter to have its turn.
    round: u64,
    /// Remaining attempts.
    left: u32,
}

impl Driver {
    /// The last connection to this peer is gone.
    pub(super) fn lost(&mut self, peer: &PeerId) {
        let (us, leader) = (self.settings.raft_id, self.node.raft.leader_id);
        let was_leader = self.members.get(&leader).is_some_and(|member| member.peer_id == *peer);
        if self.node.raft.state != StateRole::Follower || !was_leader || self.is_removed() {
            return;
        }
        let term = self.node.raft.term;
        log::info!(target: LOG, "lost the connection to the leader, peer {peer}: the remaining voters elect another \
            one");
        self.node.raft.become_follower(term, raft::INVALID_ID);
        let voters =
            self.members.iter().filter(|(id, member)| **id != leader && member.role == RaftRole::Voter);
        // Prefer peers that hold content to witnesses, and larger zones to smaller ones.
        let mut order: Vec<(_, RaftId)> = voters
            .map(|(id, member)| ((member.witness, std::cmp::Reverse(self.zone_rank(*id))), *id))
            .collect();
        order.sort_unstable();
        let place = order.iter().position(|(_, id)| *id == us);
        let ticks = |places: usize| (places * self.settings.heartbeat_ticks) as u64;
        self.candidacy = place.map(|place| Candidacy {
            term,
            due: self.now + FIRST_DELAY_TICKS + ticks(place),
            round: ticks(order.len()),
            left: MAX_ATTEMPTS,
        });
    }

    /// Campaigns if it is this peer's turn and there is still no leader.
    pub(super) fn campaign_if_due(&mut self) {
        let Some(candidacy) = self.candidacy else { return };
        let (raft, role) = (&self.node.raft, self.node.raft.state);
        let open = raft.leader_id == raft::INVALID_ID && raft.term == candidacy.term;
        if !open || !matches!(role, StateRole::Follower | StateRole::PreCandidate) {
            self.candidacy = None;
        } else if self.now >= candidacy.due {
            let (due, left) = (self.now + candidacy.round, candidacy.left - 1);
            self.candidacy = (left > 0).then_some(Candidacy { due, left, ..candidacy });
            // Fails only on a peer that may not lead; the others' election timeouts still apply.
            if let Err(error) = self.node.campaign() {
                log::debug!(target: LOG, "this peer cannot become a candidate: {error}");
            }
        }
    }
}
