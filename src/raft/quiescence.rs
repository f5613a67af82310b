//! An idle cluster quiesces: one heartbeat per election timeout is enough while nothing happens.
//!
//! Quiescence is time in which the Raft loop gives the driver no ticks, so to Raft it is a paused process,
//! and nothing that Raft guarantees depends on it. A leader whose view of the cluster has not changed for a
//! while follows each heartbeat with [`FrameBody::Quiesce`]. Both sides then withhold their ticks for that
//! long, and so the follower does not count the longer pause as silence.
//!
//! Any activity ends the leader's quiescence at once. A follower's ends only on activity from its leader, or
//! when it loses the leader: the leader would not know of any other cause, and would stay silent.
//!
//! The price: a leader that loses power while quiescent is replaced up to one period later.

use super::driver::{IdleState, Input};
use super::message::FrameBody;
use super::settings::RaftSettings;
use pinfold_state::RaftId;
use raft::eraftpb::{Message, MessageType};
use std::time::Duration;

/// The longest quiescence that is announced or granted.
pub const MAX_LENGTH: Duration = Duration::from_secs(2);
/// Election timeouts without a change before quiescence begins.
const IDLE_ELECTIONS: usize = 3;

/// Decides when a leader quiesces.
pub(super) struct IdleDetector {
    length: Duration,
    /// Heartbeats without a change before quiescence begins.
    needed: usize,
    /// The state at the latest heartbeat, and for how many heartbeats it has been unchanged.
    seen: Option<(IdleState, usize)>,
}

impl IdleDetector {
    pub(super) fn new(settings: &RaftSettings) -> IdleDetector {
        let ticks = u32::try_from(settings.election_ticks - settings.heartbeat_ticks).unwrap_or(u32::MAX);
        IdleDetector {
            length: settings.tick.saturating_mul(ticks).min(MAX_LENGTH),
            needed: IDLE_ELECTIONS * settings.election_ticks / settings.heartbeat_ticks,
            seen: None,
        }
    }

    /// Notes what a heartbeat found; returns how long to quiesce after it, if at all.
    pub(super) fn heartbeat(&mut self, found: Option<IdleState>) -> Option<Duration> {
        let before = self.seen.take().filter(|(idle_state, _)| Some(idle_state) == found.as_ref());
        let count = before.map_or(0, |(_, count)| count.saturating_add(1));
        self.seen = Some((found?, count));
        (count >= self.needed).then_some(self.length)
    }

    pub(super) fn end(&mut self) {
        self.seen = None;
    }
}

/// Whether this input ends the quiescence of the peer `us`, which follows `leader`.
pub(super) fn ends_quiescence(input: &Input, us: RaftId, leader: Option<RaftId>) -> bool {
    let leads = leader == Some(us);
    match input {
        Input::Frame(_, frame) => !is_routine(&frame.body) && (leads || leader == Some(frame.from)),
        // A member that is switched off is reported after every heartbeat.
        Input::Tick | Input::Unreachable(_) => false,
        _ => leads,
    }
}

fn is_routine(body: &FrameBody) -> bool {
    // A heartbeat with a context confirms a read.
    let is_heartbeat = |message: &Message| {
        matches!(message.get_msg_type(), MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse)
            && message.context.is_empty()
    };
    match body {
        FrameBody::Messages(messages) => messages.iter().all(is_heartbeat),
        FrameBody::Quiesce { .. } => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Frame;
    use crate::ConsensusConfig;
    use libp2p::PeerId;

    fn idleness(heartbeat: u64, election: u64) -> IdleDetector {
        let config = ConsensusConfig {
            heartbeat: Duration::from_millis(heartbeat),
            election: Duration::from_millis(election),
            ..crate::tests::config(PeerId::random())
        };
        IdleDetector::new(&RaftSettings::new(&config, 1, 2, 3))
    }

    /// Counts the heartbeats with an unchanged state before quiescence begins.
    fn until_quiescent(idleness: &mut IdleDetector, answering: &[RaftId]) -> usize {
        let idle_state = IdleState { term: 1, last: 7, answering: answering.to_vec() };
        (0..1_000).take_while(|_| idleness.heartbeat(Some(idle_state.clone())).is_none()).count()
    }

    #[test]
    fn a_leader_rests_after_three_election_timeouts_in_which_nothing_changed() {
        let mut idleness = idleness(100, 1_000);
        assert_eq!(until_quiescent(&mut idleness, &[2, 3]), 30);
        assert_eq!(until_quiescent(&mut idleness, &[2, 3]), 0);
        assert_eq!(until_quiescent(&mut idleness, &[2]), 30, "a follower has fallen silent");
        assert_eq!(idleness.heartbeat(None), None);
        assert_eq!(until_quiescent(&mut idleness, &[2]), 30, "there was work");
        idleness.end();
        assert_eq!(until_quiescent(&mut idleness, &[2]), 30, "there was news");
    }

    #[test]
    fn a_rest_fills_an_election_timeout_up_to_a_limit() {
        assert_eq!(idleness(100, 1_000).length, Duration::from_millis(900));
        assert_eq!(idleness(1_000, 30_000).length, MAX_LENGTH);
    }

    #[test]
    fn any_news_wakes_a_leader_but_only_its_leader_wakes_a_follower() {
        let frame = |from, kind| {
            let mut message = Message::default();
            message.set_msg_type(kind);
            let frame = Frame { cluster_id: 9, from, to: 2, body: FrameBody::Messages(vec![message]) };
            Input::Frame(PeerId::random(), frame)
        };
        // As the leader, and as a follower of 1.
        let wakes = |input: Input| [2, 1].map(|leader| ends_quiescence(&input, 2, Some(leader)));
        assert_eq!(wakes(frame(1, MessageType::MsgAppend)), [true, true]);
        assert_eq!(wakes(frame(3, MessageType::MsgRequestPreVote)), [true, false]);
        assert_eq!(wakes(Input::Read(async_channel::bounded(1).0)), [true, false]);
        assert_eq!(wakes(frame(1, MessageType::MsgHeartbeat)), [false, false]);
        assert_eq!(wakes(frame(3, MessageType::MsgHeartbeatResponse)), [false, false]);
        assert_eq!(wakes(Input::Unreachable(3)), [false, false]);
    }
}
