//! An idle cluster rests: one heartbeat per election timeout is enough while nothing happens.
//!
//! A rest is time in which the pump gives the driver no ticks, so to Raft it is a paused process, and nothing that Raft
//! guarantees depends on it. A leader whose view of the cluster has not changed for a while follows each heartbeat with
//! [`Body::Rest`]. Both sides then withhold their ticks for that long, and so the follower does not count the longer pause
//! as silence.
//!
//! Any news ends the leader's rest at once. A follower's rest ends only with news from its leader, or with the loss of it:
//! the leader would not know of anything else, and would stay silent.
//!
//! The price: a leader that loses power while resting is replaced up to one rest later.

use super::driver::{Calm, Input};
use super::message::Body;
use super::settings::RaftSettings;
use pinfold_state::RaftId;
use raft::eraftpb::{Message, MessageType};
use std::time::Duration;

/// The longest rest that is announced or granted.
pub const LONGEST: Duration = Duration::from_secs(2);
/// Election timeouts without a change before the first rest.
const CALM_ELECTIONS: usize = 3;

/// Decides when a leader rests.
pub(super) struct Idleness {
    length: Duration,
    /// Heartbeats without a change before the first rest.
    needed: usize,
    /// What the latest heartbeats found, and how many of them did.
    seen: Option<(Calm, usize)>,
}

impl Idleness {
    pub(super) fn new(settings: &RaftSettings) -> Idleness {
        let ticks = u32::try_from(settings.election_ticks - settings.heartbeat_ticks).unwrap_or(u32::MAX);
        Idleness {
            length: settings.tick.saturating_mul(ticks).min(LONGEST),
            needed: CALM_ELECTIONS * settings.election_ticks / settings.heartbeat_ticks,
            seen: None,
        }
    }

    /// Notes what a heartbeat found; returns how long to rest after it, if at all.
    pub(super) fn heartbeat(&mut self, found: Option<Calm>) -> Option<Duration> {
        let before = self.seen.take().filter(|(calm, _)| Some(calm) == found.as_ref());
        let count = before.map_or(0, |(_, count)| count.saturating_add(1));
        self.seen = Some((found?, count));
        (count >= self.needed).then_some(self.length)
    }

    pub(super) fn end(&mut self) {
        self.seen = None;
    }
}

/// Whether this input ends the rest of the peer `us`, which follows `leader`.
pub(super) fn ends_rest(input: &Input, us: RaftId, leader: Option<RaftId>) -> bool {
    let leads = leader == Some(us);
    match input {
        Input::Frame(_, frame) => !is_routine(&frame.body) && (leads || leader == Some(frame.from)),
        // A member that is switched off is reported after every heartbeat.
        Input::Tick | Input::Unreachable(_) => false,
        _ => leads,
    }
}

fn is_routine(body: &Body) -> bool {
    // A heartbeat with a context confirms a read.
    let is_heartbeat = |message: &Message| {
        matches!(message.get_msg_type(), MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse)
            && message.context.is_empty()
    };
    match body {
        Body::Messages(messages) => messages.iter().all(is_heartbeat),
        Body::Rest { .. } => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Frame;
    use crate::ConsensusConfig;
    use libp2p::PeerId;

    fn idleness(heartbeat: u64, election: u64) -> Idleness {
        let config = ConsensusConfig {
            heartbeat: Duration::from_millis(heartbeat),
            election: Duration::from_millis(election),
            ..crate::tests::config(PeerId::random())
        };
        Idleness::new(&RaftSettings::new(&config, 1, 2, 3))
    }

    /// Heartbeats that find the same before one is followed by a rest.
    fn until_rest(idleness: &mut Idleness, answering: &[RaftId]) -> usize {
        let calm = Calm { term: 1, last: 7, answering: answering.to_vec() };
        (0..1_000).take_while(|_| idleness.heartbeat(Some(calm.clone())).is_none()).count()
    }

    #[test]
    fn a_leader_rests_after_three_election_timeouts_in_which_nothing_changed() {
        let mut idleness = idleness(100, 1_000);
        assert_eq!(until_rest(&mut idleness, &[2, 3]), 30);
        assert_eq!(until_rest(&mut idleness, &[2, 3]), 0);
        assert_eq!(until_rest(&mut idleness, &[2]), 30, "a follower has fallen silent");
        assert_eq!(idleness.heartbeat(None), None);
        assert_eq!(until_rest(&mut idleness, &[2]), 30, "there was work");
        idleness.end();
        assert_eq!(until_rest(&mut idleness, &[2]), 30, "there was news");
    }

    #[test]
    fn a_rest_fills_an_election_timeout_up_to_a_limit() {
        assert_eq!(idleness(100, 1_000).length, Duration::from_millis(900));
        assert_eq!(idleness(1_000, 30_000).length, LONGEST);
    }

    #[test]
    fn any_news_wakes_a_leader_but_only_its_leader_wakes_a_follower() {
        let frame = |from, kind| {
            let mut message = Message::default();
            message.set_msg_type(kind);
            let frame = Frame { cluster_id: 9, from, to: 2, body: Body::Messages(vec![message]) };
            Input::Frame(PeerId::random(), frame)
        };
        // As the leader, and as a follower of 1.
        let wakes = |input: Input| [2, 1].map(|leader| ends_rest(&input, 2, Some(leader)));
        assert_eq!(wakes(frame(1, MessageType::MsgAppend)), [true, true]);
        assert_eq!(wakes(frame(3, MessageType::MsgRequestPreVote)), [true, false]);
        assert_eq!(wakes(Input::Read(async_channel::bounded(1).0)), [true, false]);
        assert_eq!(wakes(frame(1, MessageType::MsgHeartbeat)), [false, false]);
        assert_eq!(wakes(frame(3, MessageType::MsgHeartbeatResponse)), [false, false]);
        assert_eq!(wakes(Input::Unreachable(3)), [false, false]);
    }
}
