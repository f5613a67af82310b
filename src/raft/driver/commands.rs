//! Proposes commands, applies committed entries, and truncates the log.

use super::{sorted, Driver, DriverOutput, MAX_APPLIED_WAITERS, MAX_HELD_FOR_SNAPSHOT, MAX_PROPOSE_BYTES};
use crate::membership;
use crate::message::FrameBody;
use crate::proposals::{id_of, Reply};
use pinfold_base::error::{Error, Result};
use pinfold_base::planted::{self, Bug};
use pinfold_state::topology::Topology;
use pinfold_state::{Applied, Event, MemberChange};
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType};

impl Driver {
    pub(super) fn propose_commands(&mut self) {
        let mut batch = std::mem::take(&mut self.batch).into_iter().peekable();
        while batch.peek().is_some() {
            let (mut ids, mut entries, mut bytes) = (Vec::new(), Vec::new(), 0);
            while let Some((id, data)) = batch.next_if(|_| bytes < MAX_PROPOSE_BYTES) {
                bytes += data.len();
                ids.push(id);
                entries.push(Entry {
                    data: data.into(),
                    context: id.to_be_bytes().to_vec().into(),
                    ..Default::default()
                });
            }
            let mut propose = Message::default();
            propose.set_msg_type(MessageType::MsgPropose);
            propose.from = self.settings.raft_id;
            propose.set_entries(entries.into());
            let refusal = if !self.leads() || self.node.raft.lead_transferee.is_some() {
                self.not_leader()
            } else if self.node.step(propose).is_ok() {
                continue;
            } else {
                Error::unavailable(
                    "too many changes are waiting for a majority of the voters: try again later",
                )
            };
            for id in ids {
                self.proposals.refuse(id, &refusal);
            }
        }
    }

    pub(super) fn wait_applied(&mut self, index: u64, reply: Reply<()>) {
        let waiting: usize = self.applied_waiters.values().map(Vec::len).sum();
        if self.applied.index >= index {
            let _ = reply.try_send(Ok(()));
        } else if waiting >= MAX_APPLIED_WAITERS {
            let _ = reply.try_send(Err(Error::unavailable(format!(
                "{MAX_APPLIED_WAITERS} requests are already waiting for this peer to catch up: try again later"
            ))));
        } else {
            self.applied_waiters.entry(index).or_default().push(reply);
        }
    }

    pub(super) fn apply(&mut self, entries: Vec<Entry>, out: &mut dyn DriverOutput) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let mut events = Vec::new();
        for entry in entries {
            let at = Applied { index: entry.index, term: entry.term };
            if self.applied == self.durable {
                self.dirty_since = self.now;
            }
            let entry_events = match entry.get_entry_type() {
                EntryType::EntryNormal => self.apply_command(at, &entry),
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                    self.apply_change(at, &entry, out)
                }
            };
            let entry_events = entry_events.map_err(|e| e.context(format!("applying entry {}", at.index)))?;
            self.wants_prompt_flush |=
                entry_events.is_empty() || !entry_events.iter().all(Event::is_of_content);
            events.extend(entry_events);
            self.applied = at;
            self.node.raft.mut_store().set_applied(at);
        }
        self.applied_at = self.now;
        if events.contains(&Event::MembersChanged) {
            self.note_members()?;
            out.show_members(&self.members);
        }
        let later = self.applied_waiters.split_off(&(self.applied.index + 1));
        for reply in std::mem::replace(&mut self.applied_waiters, later).into_values().flatten() {
            let _ = reply.try_send(Ok(()));
        }
        if !events.is_empty() {
            out.emit(events);
        }
        Ok(())
    }

    pub(super) fn apply_command(&mut self, at: Applied, entry: &Entry) -> Result<Vec<Event>> {
        let (outcome, events) = self.machine.apply_entry(at, &entry.data)?;
        // Record it before replying, so that the proposer finds the change in the journal.
        self.journal.note(at.index, &events);
        if let Some(id) = id_of(&entry.context) {
            self.proposals.applied(id, at.index, outcome);
        }
        Ok(events)
    }

    pub(super) fn apply_change(
        &mut self,
        at: Applied,
        entry: &Entry,
        out: &mut dyn DriverOutput,
    ) -> Result<Vec<Event>> {
        let (id, change) = membership::decode_change(&entry.context)?;
        let step = self.leader_state.as_mut().and_then(|leader_state| leader_state.queue.applied(id));
        let returns = matches!(&change, MemberChange::Put(m) if self.machine.is_removed(m.raft_id));
        let conf = if returns {
            Err("a removed Raft id cannot come back".to_owned())
        } else {
            self.node.apply_conf_change(&membership::conf_change(&change)).map_err(|e| e.to_string())
        };
        let (answer, events) = match conf {
            Ok(conf) => {
                let conf = sorted(&conf);
                // Record it before the state changes, so that a snapshot at this index finds its
                // configuration.
                self.note_conf(at.index, &conf);
                self.node.raft.mut_store().set_conf(conf.clone());
                if let MemberChange::Remove(gone) = &change {
                    if let Some(member) = self.members.get(gone).filter(|_| self.leads()) {
                        self.notice(member, *gone, &FrameBody::Removed, out);
                    }
                }
                let events = self.machine.apply_members(at, &[change], &conf)?;
                self.note_members()?;
                out.show_members(&self.members);
                (Ok(self.settings.cluster_id), events)
            }
            // The same on every peer: raft-rs looks only at the configuration, which is replicated.
            Err(why) => {
                let _nothing = self.machine.apply(at, None)?;
                (Err(Error::conflict(format!("the membership change was refused: {why}"))), Vec::new())
            }
        };
        if let Some(mut step) = step {
            step.waiter.answer(&answer);
        }
        Ok(events)
    }

    pub(super) fn note_members(&mut self) -> Result<()> {
        self.members = self.machine.members().into_iter().map(|m| (m.raft_id, m)).collect();
        self.unknown_peers.forget(&self.members);
        let topology = Topology::read(&*self.state)?;
        self.places =
            self.members.iter().map(|(id, member)| (*id, topology.of(&member.peer_id).clone())).collect();
        Ok(())
    }

    pub(super) fn note_conf(&self, index: u64, conf: &ConfState) {
        self.history.lock().push(index, conf.clone());
    }

    /// Drops log entries that the durable state covers.
    pub(super) fn truncate(&mut self) -> Result<()> {
        let upto = self.superfluous_up_to();
        self.node.raft.mut_store().truncate(upto)
    }

    /// How many log entries could be truncated.
    pub(super) fn superfluous(&self) -> u64 {
        (self.superfluous_up_to() + 1).saturating_sub(self.node.raft.store().log().first_index())
    }

    /// The last entry that may be truncated: the durable state covers it, and it is not kept for lagging
    /// peers.
    fn superfluous_up_to(&self) -> u64 {
        let on_disk = if planted::is(Bug::TruncatedTooFar) { self.applied } else { self.durable };
        let upto = on_disk.index.min(self.applied.index).saturating_sub(self.settings.trailing_logs);
        match self.leader_state.as_ref().and_then(|leader_state| leader_state.outgoing.lowest()) {
            Some(offered) => upto.min(offered.max(upto.saturating_sub(MAX_HELD_FOR_SNAPSHOT))),
            None => upto,
        }
    }
}
