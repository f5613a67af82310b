//! Tracks pending proposals and deduplicates retries.
//!
//! Every proposal carries an id that its proposer chose at random (eight bytes in the entry's context). The
//! leader may lose its leadership, or its answer may get lost on the way back, after the entry is already in
//! other logs; the proposer then asks the next leader again *with the same id*, and this table recognises
//! it: still in the log ([`Proposals::logged`]), or applied lately ([`MAX_RECENT`]). So a retry does not
//! become a second entry.
//!
//! The table is local and bounded: it is refilled from the tail of the log at startup, keeps [`MAX_RECENT`]
//! ids, and has none for entries that arrived in a snapshot. An unrecognised retry would be committed twice,
//! which could bring back a pin that was removed in between. So every proposal carries `since`, the commit
//! index that its proposer knew before the first attempt. A leader that has forgotten ids after that index
//! refuses it ([`Proposals::admit`]), and the proposer reports an unknown outcome. Never use this table to
//! skip an entry *when applying it*: peers would diverge.
//!
//! Deadlines are in ticks, so that they follow the simulator's clock.

use super::waiter::Waiter;
use pinfold_base::error::{Error, Result};
use pinfold_base::planted::{self, Bug};
use pinfold_state::Outcome;
use raft::eraftpb::Entry;
use std::collections::{HashMap, VecDeque};

/// A one-shot reply channel. A dropped receiver is not an error.
pub type Reply<T> = async_channel::Sender<Result<T>>;

/// A proposal's id: random per process, then counted up.
pub type ProposalId = u64;

/// Proposals that may wait for their commit at one time on the leader; more are refused, not queued.
pub const MAX_WAITING: usize = 8_192;
/// Ids of applied entries that are remembered, to recognise a retry.
pub const MAX_RECENT: usize = 8_192;
/// How many of the recent ids keep their outcome. An older retry gets [`Outcome::Done`] if the command cannot
/// be refused, and otherwise an error that says the outcome is unknown.
pub const MAX_OUTCOMES: usize = 512;

#[derive(Clone, Debug, PartialEq)]
pub struct Committed {
    pub outcome: Outcome,
    /// The log index of the command.
    pub index: u64,
}

/// The result of [`Proposals::admit`].
#[derive(Debug, PartialEq, Eq)]
pub enum Admission {
    /// New: it must be proposed.
    New,
    /// Known: it is answered, or will be when its entry is applied.
    Known,
}

#[derive(Default)]
pub struct Proposals {
    waiting: HashMap<ProposalId, Waiter<Committed>>,
    in_log: HashMap<ProposalId, u64>,
    log_order: VecDeque<(u64, ProposalId)>,
    recent: HashMap<ProposalId, (u64, Option<Result<Outcome>>)>,
    recent_order: VecDeque<ProposalId>,
    /// The ids of all entries from this index on are known.
    known_from: u64,
}

impl Proposals {
    /// Registers a waiter for a proposal. Replies at once if the id was applied recently, if too many
    /// proposals wait, or if it may have been committed after `since` and forgotten.
    ///
    /// The proposal is in no log at or below `since`; older proposers send `None`. `is_never_refused` tells
    /// whether the command succeeds in every state, and is called only if its outcome has been forgotten.
    pub fn admit(
        &mut self,
        id: ProposalId,
        since: Option<u64>,
        reply: Reply<Committed>,
        deadline: u64,
        is_never_refused: impl FnOnce() -> bool,
    ) -> Admission {
        if let Some((index, outcome)) = self.recent.get(&id) {
            let outcome = match outcome {
                Some(outcome) => outcome.clone(),
                None if is_never_refused() => Ok(Outcome::Done),
                None => Err(forgotten(*index)),
            };
            let _ = reply.try_send(outcome.map(|outcome| Committed { outcome, index: *index }));
            return Admission::Known;
        }
        if let Some(waiting) = self.waiting.get_mut(&id) {
            waiting.join(reply, deadline);
            return Admission::Known;
        }
        let in_log = self.in_log.contains_key(&id);
        if !in_log && since.is_some_and(|since| since.saturating_add(1) < self.known_from) {
            let _ = reply.try_send(Err(Error::conflict(
                "the leader can no longer tell whether this change was committed: check whether it was made, and \
                 repeat it if not",
            )));
            return Admission::Known;
        }
        if self.waiting.len() >= MAX_WAITING {
            let _ = reply.try_send(Err(Error::unavailable(format!(
                "{MAX_WAITING} changes are already waiting to be committed: try again later"
            ))));
            return Admission::Known;
        }
        self.waiting.insert(id, Waiter::new(reply, deadline));
        if in_log {
            Admission::Known
        } else {
            Admission::New
        }
    }

    /// Answers one proposal with an error and forgets it.
    pub fn refuse(&mut self, id: ProposalId, error: &Error) {
        if let Some(mut waiting) = self.waiting.remove(&id) {
            waiting.answer(&Err(error.clone()));
        }
    }

    /// Notes entries that are now in our log; they replace everything from the first one's index on.
    pub fn logged(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        while self.log_order.back().is_some_and(|(index, _)| *index >= first.index) {
            if let Some((_, id)) = self.log_order.pop_back() {
                self.in_log.remove(&id);
            }
        }
        for entry in entries {
            if let Some(id) = id_of(&entry.context) {
                if planted::is(Bug::AnsweredBeforeCommit) {
                    let early = Ok(Committed { outcome: Outcome::Done, index: entry.index });
                    self.waiting.remove(&id).iter_mut().for_each(|waiting| waiting.answer(&early));
                }
                self.in_log.insert(id, entry.index);
                self.log_order.push_back((entry.index, id));
            }
        }
    }

    /// Records an applied entry and answers its waiters.
    pub fn applied(&mut self, id: ProposalId, index: u64, outcome: Result<Outcome>) {
        while self.log_order.front().is_some_and(|(i, _)| *i <= index) {
            if let Some((_, id)) = self.log_order.pop_front() {
                self.in_log.remove(&id);
            }
        }
        match self.waiting.remove(&id) {
            Some(mut waiting) => {
                self.remember(id, index, Some(outcome.clone()));
                waiting.answer(&outcome.map(|outcome| Committed { outcome, index }));
            }
            None => self.remember(id, index, Some(outcome)),
        }
    }

    /// The outcome of a recently applied proposal.
    pub fn recall(&self, id: ProposalId) -> Result<Outcome> {
        let known = self.recent.get(&id).and_then(|(_, outcome)| outcome.clone());
        known.unwrap_or_else(|| Err(Error::not_found("the outcome of this change is not known any more")))
    }

    /// Records an id found in the applied part of the log at startup. Its outcome is unknown.
    pub fn remember_old(&mut self, id: ProposalId, index: u64) {
        self.remember(id, index, None);
    }

    fn remember(&mut self, id: ProposalId, index: u64, outcome: Option<Result<Outcome>>) {
        if self.recent.insert(id, (index, outcome)).is_none() {
            self.recent_order.push_back(id);
        }
        if self.recent_order.len() > MAX_RECENT {
            if let Some((index, _)) = self.recent_order.pop_front().and_then(|old| self.recent.remove(&old)) {
                self.known_from = self.known_from.max(index + 1);
            }
        }
        if let Some(older) = self.recent_order.len().checked_sub(MAX_OUTCOMES + 1) {
            if let Some((_, outcome)) = self.recent_order.get(older).and_then(|id| self.recent.get_mut(id)) {
                *outcome = None;
            }
        }
    }

    /// Records at startup that all ids from `index` on are known.
    pub fn known_from(&mut self, index: u64) {
        self.known_from = index;
    }

    /// The log was replaced by a snapshot of the state up to `index`.
    pub fn reset_log(&mut self, index: u64) {
        self.in_log.clear();
        self.log_order.clear();
        self.known_from = index + 1;
    }

    /// Times out expired waiters.
    pub fn expire(&mut self, now: u64) {
        let late =
            "the change was not committed in time: no majority of the voters answered, and it may still be committed later";
        self.waiting.retain(|_, waiting| waiting.goes_on(now, late));
    }

    /// Fails all waiters, when leadership is lost or this peer stops.
    pub fn abandon(&mut self, error: &Error) {
        for (_, mut waiting) in self.waiting.drain() {
            waiting.answer(&Err(error.clone()));
        }
    }

    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }
}

/// The error for an applied command whose outcome is forgotten. It may have been refused, so it must not be
/// reported as done.
fn forgotten(index: u64) -> Error {
    Error::conflict(format!(
        "the change is in the log as entry {index}, but the leader was restarted since and cannot tell whether it \
         was refused: check whether it was made"
    ))
}

/// The id in an entry's context: its first eight bytes.
pub fn id_of(context: &[u8]) -> Option<ProposalId> {
    context.get(..8).map(|b| b.iter().fold(0, |n, b| n << 8 | u64::from(*b)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, id: u64) -> Entry {
        let mut e = Entry { index, ..Default::default() };
        e.context = id.to_be_bytes().to_vec().into();
        e
    }

    #[test]
    fn a_retry_of_an_applied_command_is_answered_without_a_second_entry() {
        let mut table = Proposals::default();
        let (tx, rx) = async_channel::bounded(1);
        assert_eq!(table.admit(9, None, tx, 10, || true), Admission::New);
        table.logged(&[entry(4, 9)]);
        table.applied(9, 4, Ok(Outcome::Done));
        assert_eq!(rx.try_recv().unwrap().unwrap().index, 4);
        let (tx, rx) = async_channel::bounded(1);
        assert_eq!(table.admit(9, None, tx, 10, || true), Admission::Known);
        assert_eq!(rx.try_recv().unwrap().unwrap().index, 4);
    }

    #[test]
    fn a_retry_that_may_have_been_refused_is_not_called_done() {
        let mut table = Proposals::default();
        table.remember_old(9, 4);
        let mut ask = |is_never_refused| {
            let (tx, rx) = async_channel::bounded(1);
            assert_eq!(table.admit(9, None, tx, 10, || is_never_refused), Admission::Known);
            rx.try_recv().unwrap()
        };
        assert_eq!(ask(true).unwrap().outcome, Outcome::Done);
        assert!(ask(false).is_err());
    }

    #[test]
    fn a_retry_of_an_entry_in_the_log_waits_for_it() {
        let mut table = Proposals::default();
        table.logged(&[entry(4, 8), entry(5, 9)]);
        let (tx, rx) = async_channel::bounded(1);
        assert_eq!(table.admit(9, None, tx, 10, || true), Admission::Known);
        table.applied(8, 4, Ok(Outcome::Done));
        table.applied(9, 5, Err(Error::not_found("no")));
        assert_eq!(rx.try_recv().unwrap().unwrap_err().kind(), pinfold_base::Kind::NotFound);
    }

    #[test]
    fn an_overwritten_entry_is_forgotten() {
        let mut table = Proposals::default();
        table.logged(&[entry(4, 8), entry(5, 9)]);
        table.logged(&[entry(5, 7)]);
        let (tx, _rx) = async_channel::bounded(1);
        assert_eq!(table.admit(9, None, tx, 10, || true), Admission::New);
    }

    #[test]
    fn memory_is_bounded() {
        let mut table = Proposals::default();
        for n in 0..3 * MAX_RECENT as u64 {
            table.applied(n, n, Ok(Outcome::Done));
        }
        assert_eq!(table.recent.len(), MAX_RECENT);
        assert_eq!(table.recent.values().filter(|(_, o)| o.is_some()).count(), MAX_OUTCOMES);
    }

    #[test]
    fn what_may_have_been_committed_and_forgotten_is_refused() {
        let mut table = Proposals::default();
        let ask = |table: &mut Proposals, id, since| {
            let (tx, rx) = async_channel::bounded(1);
            (table.admit(id, Some(since), tx, 10, || true), rx.try_recv().ok().map(|r| r.unwrap_err().kind()))
        };
        let refused = (Admission::Known, Some(pinfold_base::Kind::Conflict));
        table.known_from(101);
        assert_eq!(ask(&mut table, 1, 99), refused, "entry 100 may have been it");
        assert_eq!(ask(&mut table, 2, 100), (Admission::New, None));
        // In the log: known, however old.
        table.logged(&[entry(101, 3)]);
        assert_eq!(ask(&mut table, 3, 0), (Admission::Known, None));
        table.reset_log(200);
        assert_eq!(ask(&mut table, 4, 199), refused, "it may be in the snapshot");
        assert_eq!(ask(&mut table, 5, 200), (Admission::New, None));
        // A proposal is admitted only while all ids after `since` are remembered.
        let first = 1 << 32;
        for n in 0..MAX_RECENT as u64 {
            table.applied(first + n, 201 + n, Ok(Outcome::Done));
        }
        assert_eq!(ask(&mut table, 6, 200), (Admission::New, None));
        table.applied(first - 1, 201 + MAX_RECENT as u64, Ok(Outcome::Done));
        assert_eq!(ask(&mut table, 7, 200), refused);
        assert_eq!(ask(&mut table, 8, 201), (Admission::New, None));
        // `since` comes from another peer, so it may have any value.
        assert_eq!(ask(&mut table, 9, u64::MAX), (Admission::New, None));
    }

    #[test]
    fn time_runs_out() {
        let mut table = Proposals::default();
        let (tx, rx) = async_channel::bounded(1);
        table.admit(1, None, tx, 5, || true);
        table.expire(4);
        assert!(rx.try_recv().is_err());
        table.expire(5);
        assert_eq!(rx.try_recv().unwrap().unwrap_err().kind(), pinfold_base::Kind::Timeout);
        assert_eq!(table.waiting(), 0);
    }
}
