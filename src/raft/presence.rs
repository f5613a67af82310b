//! Sends heartbeats on the driver's behalf while it is busy.
//!
//! The driver blocks on log flushes, which can take a second or more on a worn card. That would delay a
//! leader's heartbeats or a follower's replies, and cause a needless election. So the driver publishes its
//! role before it starts work ([`Presence`]), and while it misses ticks, another task announces that role
//! once per heartbeat interval ([`PresenceMonitor`]).
//!
//! These messages carry no commit index, and confirm no read or entry. The network could duplicate or delay
//! such messages anyway, so they are safe to send at any time. Only the driver sends anything that depends on
//! the disk, after its flush. A leader with a hung disk must still be replaced, so the messages stop after
//! [`HANG_TIMEOUT`] without a tick.

use super::message;
use pinfold_state::{Member, RaftId};
use raft::eraftpb::{Message, MessageType};
use std::time::Duration;

/// How long a driver may miss all ticks before it is considered dead. Callers wait about as long.
pub const HANG_TIMEOUT: Duration = Duration::from_secs(10);

/// The peers that expect to hear from this one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Recipients {
    #[default]
    Nobody,
    /// All other members, because this peer leads.
    Everybody,
    Leader(RaftId),
}

/// What is safe to announce on the driver's behalf at any time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Presence {
    pub term: u64,
    pub whom: Recipients,
    /// The commit index to announce. 0 announces none, because only the driver knows what each follower has.
    pub commit: u64,
}

impl Presence {
    /// Sends a heartbeat or a heartbeat response to each recipient.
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
        let is_recipient = |id: RaftId| {
            id != us && (self.whom == Recipients::Everybody || self.whom == Recipients::Leader(id))
        };
        for member in members.into_iter().filter(|member| is_recipient(member.raft_id)) {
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

/// Checks the driver's progress once per heartbeat interval.
#[derive(Debug)]
pub struct PresenceMonitor {
    /// Ticks in an interval.
    due: u64,
    /// Intervals without a tick after which the driver is considered dead.
    max_silent: u32,
    ticks: u64,
    silent: u32,
}

impl PresenceMonitor {
    pub fn new(heartbeat_ticks: usize, heartbeat: Duration) -> Self {
        let max_silent = HANG_TIMEOUT.as_nanos() / heartbeat.as_nanos().max(1);
        PresenceMonitor {
            due: heartbeat_ticks as u64,
            max_silent: u32::try_from(max_silent).unwrap_or(u32::MAX),
            ticks: 0,
            silent: 0,
        }
    }

    /// Whether to send heartbeats on the driver's behalf: it has missed more than half of its ticks since the
    /// last check, but is not considered dead yet. `ticks` is the total that it has processed.
    pub fn is_driver_late(&mut self, ticks: u64) -> bool {
        let taken = ticks.saturating_sub(self.ticks);
        self.silent = if taken == 0 { self.silent.saturating_add(1) } else { 0 };
        self.ticks = ticks;
        taken * 2 < self.due && self.silent < self.max_silent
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
        assert!(!watch.is_driver_late(4) && !watch.is_driver_late(7), "in time, or nearly");
        assert!(watch.is_driver_late(8), "late");
        // After ten seconds the driver is considered dead.
        assert_eq!([8; 6].map(|ticks| watch.is_driver_late(ticks)), [true, true, true, true, false, false]);
        assert!(watch.is_driver_late(9), "it comes on, however slowly");
        assert!(!watch.is_driver_late(13), "in time again");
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
