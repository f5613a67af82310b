//! Sends and receives Raft messages, checks their senders, and installs snapshots.

use super::unknown_peers::unknown_member;
use super::{Driver, DriverOutput};
use crate::message::{self, Frame, FrameBody};
use crate::snapshot::{FetchedSnapshot, IncomingSnapshot, SnapshotRequest, TransferOutcome};
use crate::LOG;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::planted::{self, Bug};
use pinfold_state::{Applied, Event, Member, RaftId, RaftRole};
use raft::eraftpb::{Entry, Message, MessageType, Snapshot};
use raft::SnapshotStatus;

impl Driver {
    pub(super) fn send(&mut self, messages: Vec<Message>, out: &mut dyn DriverOutput) {
        let mut by_peer: Vec<(RaftId, Vec<Message>)> = Vec::new();
        for message in messages {
            if message.get_msg_type() == MessageType::MsgSnapshot {
                let (index, now) = (message.get_snapshot().get_metadata().index, self.now);
                self.leader_state
                    .iter_mut()
                    .for_each(|leader_state| leader_state.outgoing.offered(message.to, index, now));
            }
            if message.get_msg_type() == MessageType::MsgAppend {
                self.leader_state
                    .iter_mut()
                    .for_each(|leader_state| leader_state.record_sent_commit(message.commit));
            }
            let to = message.to;
            let parts = parts(message, self.settings.max_append_entries);
            match by_peer.iter_mut().find(|(known, _)| *known == to) {
                Some((_, list)) => list.extend(parts),
                None => by_peer.push((to, parts)),
            }
        }
        for (to, list) in by_peer {
            if let Some(member) = self.members.get(&to).or_else(|| self.unknown_peers.get(to)) {
                for frame in
                    message::encode_messages(self.settings.cluster_id, self.settings.raft_id, to, &list)
                {
                    out.send(member, to, frame);
                }
            }
        }
    }

    pub(super) fn notice(&self, to: &Member, raft_id: RaftId, body: &FrameBody, out: &mut dyn DriverOutput) {
        out.send(
            to,
            raft_id,
            message::encode_notice(self.settings.cluster_id, self.settings.raft_id, raft_id, body),
        );
    }

    /// Handles a frame from a peer that knows the cluster secret. The sender may not use another peer's Raft
    /// id, and an unknown id must prove its membership ([`super::unknown_peers`]).
    pub(super) fn receive(&mut self, sender: PeerId, frame: Frame, out: &mut dyn DriverOutput) -> Result<()> {
        if frame.cluster_id != self.settings.cluster_id {
            // Never reply to a reply, which could loop.
            if !matches!(frame.body, FrameBody::Recovered { .. } | FrameBody::Removed) {
                self.notify_recovered(sender, frame.cluster_id, (frame.from, frame.to), out)?;
            }
            return Ok(());
        }
        if frame.to != self.settings.raft_id {
            return Ok(());
        }
        let from = frame.from;
        if self.machine.is_removed(from) {
            // Never reply to `Removed`, or two removed peers would notify each other for ever. Only a voter
            // confirms a removal: if just a learner knows of it, the voters may still need the sender.
            let votes = self.members.get(&self.settings.raft_id).is_some_and(|us| us.role == RaftRole::Voter);
            if frame.body != FrameBody::Removed && votes {
                self.notice(&unknown_member(from, sender), from, &FrameBody::Removed, out);
            }
            return Ok(());
        }
        let known = self.members.get(&from);
        if known.is_some_and(|member| member.peer_id != sender) {
            return Ok(());
        }
        let is_member = known.is_some();
        match frame.body {
            FrameBody::Removed if is_member => self.removed = true,
            FrameBody::Recovered { into, upto } if is_member => self.handle_recovered(sender, into, upto)?,
            FrameBody::Prove => self.prove(from, sender, out)?,
            FrameBody::Proof(proof) => self.handle_proof(from, sender, &proof)?,
            FrameBody::Messages(messages)
                if !self.is_removed() && (is_member || self.hears(from, sender, out)?) =>
            {
                for message in messages {
                    self.step(message, out)?;
                }
            }
            // Handled by the Raft loop.
            FrameBody::Quiesce { .. } => (),
            // These need no reply, or come from a sender that is not accepted.
            FrameBody::AmIRemoved
            | FrameBody::Removed
            | FrameBody::Recovered { .. }
            | FrameBody::Messages(_) => (),
        }
        Ok(())
    }

    pub(super) fn step(&mut self, mut message: Message, out: &mut dyn DriverOutput) -> Result<()> {
        let kind = message.get_msg_type();
        if planted::is(Bug::TermNotChecked) && kind == MessageType::MsgAppend {
            message.log_term = self.node.raft.raft_log.term(message.index).unwrap_or(message.log_term);
        }
        let (last, committed) = (self.node.raft.raft_log.last_index(), self.node.raft.raft_log.committed);
        if message.term == self.node.raft.term {
            match kind {
                MessageType::MsgHeartbeat | MessageType::MsgAppend | MessageType::MsgSnapshot => {
                    self.heard = self.now
                }
                MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse => {
                    if let Some(leader_state) = &mut self.leader_state {
                        if self.members.contains_key(&message.from) {
                            leader_state.hears(message.from, self.now);
                        }
                    }
                    // A follower cannot acknowledge entries that we do not have.
                    let append = kind == MessageType::MsgAppendResponse;
                    if append && !message.reject && message.index > last {
                        return self.check_not_rolled_back(&message);
                    }
                    // Nor can it have committed another entry than ours.
                    if append && message.reject && (1..=message.commit).contains(&message.index) {
                        self.check_not_rolled_back(&message)?;
                    }
                }
                _ => (),
            }
        }
        if kind == MessageType::MsgHeartbeat && message.term >= self.node.raft.term && message.commit > last {
            return Err(Error::corrupt(here(format!(
                "according to the leader, this peer had entry {} of the log, but the log ends at {last}: the data \
                 directory was replaced by an older copy; run `pinfold state cleanup` and join again",
                message.commit
            ))));
        }
        if kind == MessageType::MsgSnapshot {
            let meta = message.get_snapshot().get_metadata();
            let known = meta.index < committed || self.node.raft.raft_log.match_term(meta.index, meta.term);
            if message.term >= self.node.raft.term && !known {
                self.fetch(message, out);
                return Ok(());
            }
        }
        match self.node.step(message) {
            Ok(()) | Err(raft::Error::StepPeerNotFound | raft::Error::ProposalDropped) => Ok(()),
            Err(error) => {
                log::debug!(target: LOG, "Raft ignored a message: {error}");
                Ok(())
            }
        }
    }

    pub(super) fn report_snapshot(&mut self, to: RaftId, verdict: Option<TransferOutcome>) {
        match verdict {
            _ if planted::is(Bug::SnapshotOfferForgotten) => (),
            Some(TransferOutcome::Finish) => self.node.report_snapshot(to, SnapshotStatus::Finish),
            Some(TransferOutcome::Failure) => self.node.report_snapshot(to, SnapshotStatus::Failure),
            None => (),
        }
    }

    /// Holds a snapshot message back and asks for its content, unless one is already on its way.
    pub(super) fn fetch(&mut self, message: Message, out: &mut dyn DriverOutput) {
        if self.incoming.is_some() {
            return;
        }
        let Some(from) = self.members.get(&message.from).or_else(|| self.unknown_peers.get(message.from))
        else {
            return;
        };
        let request = SnapshotRequest {
            cluster_id: self.settings.cluster_id,
            raft_id: self.settings.raft_id,
            at_least: message.get_snapshot().get_metadata().index,
        };
        out.fetch_snapshot(from.clone(), request);
        self.incoming = Some(IncomingSnapshot { message, from: from.clone() });
    }

    /// Updates the held message with the metadata of the fetched snapshot and passes it to raft-rs. The
    /// content is committed, so it is valid even if the leader has changed.
    pub(super) fn offer_to_raft(&mut self, fetched: Box<FetchedSnapshot>) -> Result<()> {
        let Some(IncomingSnapshot { mut message, .. }) = self.incoming.take() else { return Ok(()) };
        let (term, leader) = (self.node.raft.term, self.node.raft.leader_id);
        if fetched.applied.index <= self.node.raft.raft_log.committed || self.leads() {
            return Ok(());
        }
        if message.term < term {
            if leader == raft::INVALID_ID {
                return Ok(());
            }
            (message.term, message.from) = (term, leader);
        }
        let meta = message.mut_snapshot().mut_metadata();
        (meta.index, meta.term) = (fetched.applied.index, fetched.applied.term);
        meta.set_conf_state(fetched.conf_state.clone());
        self.fetched = Some(fetched);
        self.node.step(message).map_err(|e| Error::internal(format!("Raft refuses a snapshot: {e}")))
    }

    /// Replaces the state. The caller then resets the log; if the power fails in between, `bootstrap` does.
    pub(super) fn install(&mut self, snapshot: &Snapshot, out: &mut dyn DriverOutput) -> Result<Applied> {
        let meta = snapshot.get_metadata();
        let fetched = self.fetched.take().filter(|f| f.applied.index == meta.index).ok_or_else(|| {
            Error::internal(format!(
                "Raft wants the snapshot of entry {}, which does not exist here",
                meta.index
            ))
        })?;
        let FetchedSnapshot { applied, conf_state, sink } = *fetched;
        self.state.install(sink, applied)?;
        self.machine.reload()?;
        if super::sorted(&self.machine.conf_state()) != super::sorted(&conf_state) {
            return Err(Error::corrupt(
                "the configuration in the leader's snapshot differs from its header: run the same version everywhere",
            ));
        }
        let conf = super::sorted(&conf_state);
        self.note_conf(applied.index, &conf);
        self.node.raft.mut_store().set_conf(conf);
        self.node.raft.mut_store().set_applied(applied);
        (self.applied, self.durable) = (applied, applied);
        self.proposals.reset_log(applied.index);
        self.note_members()?;
        out.show_members(&self.members);
        self.journal.replaced(applied.index);
        out.emit(vec![Event::Replaced]);
        log::info!(target: LOG, "installed a snapshot of the state up to entry {}", applied.index);
        Ok(applied)
    }
}

/// Splits an append into consecutive ones of at most `max_entries` entries, which are equivalent for raft-rs.
/// It only limits messages by size itself.
fn parts(mut message: Message, max_entries: usize) -> Vec<Message> {
    if message.get_msg_type() != MessageType::MsgAppend || message.entries.len() <= max_entries {
        return vec![message];
    }
    let mut rest: Vec<Entry> = message.take_entries().into();
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let later = rest.split_off(max_entries.min(rest.len()));
        let mut part = message.clone();
        if let Some(last) = rest.last() {
            (message.index, message.log_term) = (last.index, last.term);
        }
        part.set_entries(rest.into());
        parts.push(part);
        rest = later;
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_append_is_cut_where_each_part_fits_to_the_one_before() {
        let entry = |index, term| Entry { index, term, ..Default::default() };
        let mut append = Message::default();
        append.set_msg_type(MessageType::MsgAppend);
        (append.to, append.term, append.index, append.log_term, append.commit) = (2, 5, 10, 3, 12);
        append.set_entries(vec![entry(11, 3), entry(12, 4), entry(13, 4), entry(14, 5), entry(15, 5)].into());
        let cut = parts(append.clone(), 2);
        let shape: Vec<_> = cut.iter().map(|m| (m.index, m.log_term, m.entries.len())).collect();
        assert_eq!(shape, [(10, 3, 2), (12, 4, 2), (14, 5, 1)]);
        assert!(cut.iter().all(|m| (m.to, m.term, m.commit) == (2, 5, 12)));
        assert_eq!(parts(append.clone(), 5), [append.clone()]);
        append.set_msg_type(MessageType::MsgPropose);
        assert_eq!(parts(append, 1).len(), 1, "only appends");
    }
}
