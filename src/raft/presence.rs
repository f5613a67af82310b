//! That a peer is there, said while its driver is at work.
//!
//! The driver waits for the log's flushes: a worn card takes a second and longer now and
//! then. A leader's heartbeats would wait with it, and so would a follower's answers, and the others would elect somebody
//! for nothing. So the driver says what it is before it sets to work ([`Presence`]), and while it has no time for its ticks
//! somebody else repeats that, once in a heartbeat interval ([`PresenceMonitor`]).
//!
//! Nothing that is said here promises anything: a heartbeat that tells of no commit, an answer that confirms no read and
//! no entry. The network may repeat and delay those as it likes, so that they may leave at any time; what depends on the
//! disk is said by the driver alone, after its flush. But a disk that hangs must cost a leader its leadership:
//! after [`PATIENCE`] without a tick nobody speaks for the driver any more.

use super::message;
use pinfold_state::{Member, RaftId};
use raft::eraftpb::{Message, MessageType};
use std::time::Duration;

/// How long a driver may look at nothing before it is taken for dead: callers wait for about as long.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// Whom a peer tells that it is there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Recipients {
    /// Nobody expects it to.
    #[default]
    Nobody,
    /// All other members, as their leader.
    Everybody,
    Leader(RaftId),
}

/// What may be said of a driver at any time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Presence {
    pub term: u64,
    pub whom: Recipients,
    /// What followers are told to be committed. 0 tells nothing: which of them has what, only the driver knows.
    pub commit: u64,
}

impl Presence {
    /// Says it: a frame to each of those who are to hear it.
    pub fn say<'a>(
        &self,
        (cluster_id, us): (u64, RaftId),
        members: impl IntoIterator<Item = &'a Member>,
        mut send: impl FnMut(&Member, Vec<u8>),
    ) {
        let kind = match self.whom {
            Recipients::Nobody => return,
            Recipients::Everybody => MessageType::MsgHeartbeat,
            Recipients::Leader(_) => MessageType::MsgHeartbeatResponse,
        };
        let hears = |id: RaftId| {
            id != us && (self.whom == Recipients::Everybody || self.whom == Recipients::Leader(id))
        };
        for member in members.into_iter().filter(|member| hears(member.raft_id)) {
            let mut message = Message::default();
            message.set_msg_type(kind);
            (message.from, message.to, message.term) = (us, member.raft_id, self.term);
            message.commit = self.commit;
            for frame in message::encode_messages(cluster_id, us, member.raft_id, &[message]) {
                send(member, frame);
            }
        }
    }
}

/// Looks at a driver once in a heartbeat interval.
#[derive(Debug)]
pub struct PresenceMonitor {
    /// Ticks in an interval.
    due: u64,
    /// Intervals without a tick after which it is taken for dead.
    most: u32,
    ticks: u64,
    silent: u32,
}

impl PresenceMonitor {
    /// For a driver that gets so many ticks in a heartbeat interval of this length.
    pub fn new(heartbeat_ticks: usize, heartbeat: Duration) -> Self {
        let most = PATIENCE.as_nanos() / heartbeat.as_nanos().max(1);
        PresenceMonitor {
            due: heartbeat_ticks as u64,
            most: u32::try_from(most).unwrap_or(u32::MAX),
            ticks: 0,
            silent: 0,
        }
    }

    /// Whether somebody has to speak for the driver, which has taken so many ticks in all: it has missed more than half
    /// of them since the last look, and is not taken for dead.
    pub fn look(&mut self, ticks: u64) -> bool {
        let taken = ticks.saturating_sub(self.ticks);
        self.silent = if taken == 0 { self.silent.saturating_add(1) } else { 0 };
        self.ticks = ticks;
        taken * 2 < self.due && self.silent < self.most
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{decode, FrameBody};
    use pinfold_state::RaftRole;

    fn member(raft_id: RaftId) -> Member {
        Member {
            raft_id,
            peer_id: libp2p::PeerId::random(),
            name: String::new(),
            addresses: Vec::new(),
            role: RaftRole::Voter,
            version: String::new(),
            witness: false,
        }
    }

    #[test]
    fn a_late_driver_is_spoken_for_until_it_is_taken_for_dead() {
        let mut watch = PresenceMonitor::new(4, Duration::from_secs(2));
        assert!(!watch.look(4) && !watch.look(7), "in time, or nearly");
        assert!(watch.look(8), "late");
        // For ten seconds; then it is dead.
        assert_eq!([8; 6].map(|ticks| watch.look(ticks)), [true, true, true, true, false, false]);
        assert!(watch.look(9), "it comes on, however slowly");
        assert!(!watch.look(13), "in time again");
    }

    #[test]
    fn a_leader_tells_everybody_and_a_follower_its_leader_and_neither_promises_anything() {
        let members = [member(1), member(2), member(3)];
        let sent = |whom| {
            let mut sent = Vec::new();
            Presence { term: 7, whom, commit: 0 }.say((9, 2), &members, |to, frame| {
                let frame = decode(&frame).expect("a frame");
                assert_eq!((frame.cluster_id, frame.from, frame.to), (9, 2, to.raft_id));
                let FrameBody::Messages(messages) = frame.body else { panic!("no messages") };
                sent.extend(messages);
            });
            sent
        };
        assert_eq!(sent(Recipients::Nobody), []);
        let beats = sent(Recipients::Everybody);
        assert_eq!(beats.iter().map(|m| m.to).collect::<Vec<_>>(), [1, 3]);
        let answers = sent(Recipients::Leader(3));
        assert_eq!(answers.iter().map(|m| m.to).collect::<Vec<_>>(), [3]);
        let kinds: Vec<_> = beats.iter().chain(&answers).map(Message::get_msg_type).collect();
        use MessageType::{MsgHeartbeat, MsgHeartbeatResponse};
        assert_eq!(kinds, [MsgHeartbeat, MsgHeartbeat, MsgHeartbeatResponse]);
        for sent in beats.iter().chain(&answers) {
            assert_eq!((sent.term, sent.from, sent.commit, sent.index), (7, 2, 0, 0));
            assert!(sent.context.is_empty() && sent.entries.is_empty());
        }
    }
}
