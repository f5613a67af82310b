//! What the Raft loop needs from the driver in order to [quiesce](crate::quiescence). Nothing here changes
//! the driver.

use super::{Driver, DriverOutput};
use crate::message::{Frame, FrameBody};
use libp2p::PeerId;
use pinfold_state::{version, RaftId, RaftRole};
use raft::StateRole;
use std::time::Duration;

/// A cluster with nothing to do, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdleState {
    pub term: u64,
    /// The end of the log.
    pub last: u64,
    /// The members that answered the previous heartbeat.
    pub answering: Vec<RaftId>,
}

impl Driver {
    /// Whether this peer leads and the latest tick triggered a heartbeat.
    pub fn just_sent_heartbeat(&self) -> bool {
        self.leads() && self.node.raft.heartbeat_elapsed() == 0
    }

    /// `None` unless this peer leads, a majority answers, every answering member has the whole log, nothing
    /// waits for a tick, and every member supports quiescence.
    pub fn idle_state(&self) -> Option<IdleState> {
        let (raft, leader_state) = (&self.node.raft, self.leader_state.as_ref()?);
        let (us, last) = (self.settings.raft_id, raft.raft_log.last_index());
        let answers =
            |id: &RaftId| leader_state.has_heard(*id, self.now, self.settings.heartbeat_ticks as u64 + 1);
        let answering: Vec<RaftId> = self.members.keys().copied().filter(answers).collect();
        let voters = || self.members.values().filter(|member| member.role == RaftRole::Voter);
        let present = voters().filter(|voter| voter.raft_id == us || answering.contains(&voter.raft_id));
        let is_idle = present.count() > voters().count() / 2
            && answering.iter().all(|id| raft.prs().get(*id).is_some_and(|peer| peer.matched == last))
            && self.durable.index == last
            && self.superfluous() < self.settings.snapshot_threshold.max(1)
            && !leader_state.queue.is_busy()
            && leader_state.handing_over.is_empty()
            && leader_state.outgoing.lowest().is_none()
            && self.members.values().all(|member| version::can_quiesce(&member.version));
        is_idle.then_some(IdleState { term: raft.term, last, answering })
    }

    /// Tells the followers that the next heartbeat is delayed by `length`.
    pub fn announce_quiescence(&self, length: Duration, out: &mut dyn DriverOutput) {
        let quiescence = FrameBody::Quiesce { term: self.node.raft.term, length };
        for (id, member) in self.members.iter().filter(|(id, _)| **id != self.settings.raft_id) {
            self.notice(member, *id, &quiescence, out);
        }
    }

    /// The quiescence that this frame announces, if it comes from the leader that this peer follows.
    pub fn announced_quiescence(&self, sender: &PeerId, frame: &Frame) -> Option<Duration> {
        let (raft, &FrameBody::Quiesce { term, length }) = (&self.node.raft, &frame.body) else {
            return None;
        };
        let is_ours = frame.cluster_id == self.settings.cluster_id && frame.to == self.settings.raft_id;
        let is_leader = (raft.state, raft.term, raft.leader_id) == (StateRole::Follower, term, frame.from)
            && self.members.get(&frame.from).is_some_and(|leader| leader.peer_id == *sender);
        (is_ours && is_leader).then_some(length)
    }
}
