//! Linearizable reads, using batched ReadIndex requests.
//!
//! All readers that arrive during one confirmation share the next one, so a thousand readers cost one round
//! of heartbeats. raft-rs silently drops a request if there is no leader, if the leader has not committed in
//! its term, or if a message is lost. Until its readers' deadline, a request is therefore retried under a new
//! name, as soon as a new leader can answer or after a timeout.
//!
//! A confirmation means that, at the time of the request, index *i* was committed and the leader still led. A
//! reader may proceed once this peer has applied *i*. It must never use a confirmation that was requested
//! before it arrived.

use super::proposals::Reply;
use super::waiter::Waiter;
use pinfold_base::error::Error;
use pinfold_base::planted::{self, Bug};
use pinfold_state::RaftId;

pub const MAX_READERS: usize = 8_192;

struct PendingRead {
    name: Vec<u8>,
    readers: Vec<Waiter<()>>,
    again_at: u64,
}

pub struct ReadIndexQueue {
    raft_id: RaftId,
    counter: u64,
    retry_ticks: u64,
    serving_term: Option<u64>,
    arrived: Vec<Waiter<()>>,
    asked: Option<PendingRead>,
    confirmed: Vec<(u64, Vec<Waiter<()>>)>,
}

impl ReadIndexQueue {
    /// `salt` keeps request names unique across restarts. A request is repeated after `retry_ticks`.
    pub fn new(raft_id: RaftId, salt: u64, retry_ticks: u64) -> Self {
        ReadIndexQueue {
            raft_id,
            counter: salt,
            retry_ticks,
            serving_term: None,
            arrived: Vec::new(),
            asked: None,
            confirmed: Vec::new(),
        }
    }

    pub fn add(&mut self, reply: Reply<()>, deadline: u64) {
        let confirmed: usize = self.confirmed.iter().map(|(_, r)| r.len()).sum();
        if self.arrived.len() + self.asked.as_ref().map_or(0, |a| a.readers.len()) + confirmed >= MAX_READERS
        {
            let _ = reply.try_send(Err(Error::unavailable(format!(
                "{MAX_READERS} readers are already waiting for the leader: try again later"
            ))));
            return;
        }
        self.arrived.push(Waiter::new(reply, deadline));
    }

    /// Notes the term of the leader that can confirm reads, if there is one.
    pub fn set_serving_term(&mut self, term: Option<u64>) {
        let is_new = std::mem::replace(&mut self.serving_term, term) != term && term.is_some();
        if let Some(asked) = self.asked.as_mut().filter(|_| is_new) {
            asked.again_at = 0;
        }
    }

    /// The name of the ReadIndex request to send, if one is due.
    pub fn ask(&mut self, now: u64) -> Option<Vec<u8>> {
        let mut readers = match self.asked.take() {
            Some(mut asked) if now < asked.again_at => {
                if planted::is(Bug::ReadJoinsEarlierRound) {
                    asked.readers.append(&mut self.arrived);
                }
                self.asked = Some(asked);
                return None;
            }
            Some(asked) => asked.readers,
            None => Vec::new(),
        };
        readers.append(&mut self.arrived);
        if readers.is_empty() {
            return None;
        }
        self.counter = self.counter.wrapping_add(1);
        let name = [self.raft_id.to_be_bytes(), self.counter.to_be_bytes()].concat();
        self.asked = Some(PendingRead { name: name.clone(), readers, again_at: now + self.retry_ticks });
        Some(name)
    }

    /// raft-rs confirmed a request at `index`.
    pub fn confirm(&mut self, name: &[u8], index: u64) {
        if self.asked.as_ref().is_some_and(|a| a.name == name) {
            if let Some(asked) = self.asked.take() {
                self.confirmed.push((index, asked.readers));
            }
        }
    }

    pub fn applied(&mut self, index: u64) {
        self.confirmed.retain_mut(|(wanted, readers)| {
            if *wanted > index && !planted::is(Bug::ReadBeforeApplied) {
                return true;
            }
            for mut reader in readers.drain(..) {
                reader.answer(&Ok(()));
            }
            false
        });
    }

    /// Times out expired readers.
    pub fn expire(&mut self, now: u64) {
        let late =
            "no leader confirmed the read in time: no majority of the voters is reachable from this peer";
        let keep = |readers: &mut Vec<Waiter<()>>| readers.retain_mut(|reader| reader.goes_on(now, late));
        keep(&mut self.arrived);
        if let Some(asked) = &mut self.asked {
            keep(&mut asked.readers);
            if asked.readers.is_empty() {
                self.asked = None;
            }
        }
        self.confirmed.retain_mut(|(_, readers)| {
            keep(readers);
            !readers.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_reader_is_not_served_by_an_earlier_request() {
        let mut reads = ReadIndexQueue::new(1, 0, 5);
        let (tx1, rx1) = async_channel::bounded(1);
        let (tx2, rx2) = async_channel::bounded(1);
        reads.add(tx1, 100);
        let first = reads.ask(0).unwrap();
        reads.add(tx2, 100);
        assert!(reads.ask(1).is_none());
        reads.confirm(&first, 7);
        reads.applied(6);
        assert!(rx1.try_recv().is_err());
        reads.applied(7);
        assert!(rx1.try_recv().unwrap().is_ok());
        assert!(rx2.try_recv().is_err());
        let second = reads.ask(1).unwrap();
        assert_ne!(first, second);
        reads.confirm(&second, 7);
        reads.applied(7);
        assert!(rx2.try_recv().unwrap().is_ok());
    }

    #[test]
    fn a_lost_request_is_asked_again_under_a_new_name() {
        let mut reads = ReadIndexQueue::new(1, 0, 5);
        let (tx, rx) = async_channel::bounded(1);
        reads.add(tx, 100);
        let first = reads.ask(0).unwrap();
        assert!(reads.ask(4).is_none());
        let second = reads.ask(5).unwrap();
        reads.confirm(&first, 1);
        reads.applied(1);
        assert!(rx.try_recv().is_err());
        reads.confirm(&second, 1);
        reads.applied(1);
        assert!(rx.try_recv().unwrap().is_ok());
    }

    #[test]
    fn readers_do_not_wait_for_ever() {
        let mut reads = ReadIndexQueue::new(1, 0, 5);
        let (tx, rx) = async_channel::bounded(1);
        reads.add(tx, 10);
        reads.ask(0);
        reads.expire(10);
        assert_eq!(rx.try_recv().unwrap().unwrap_err().kind(), pinfold_base::Kind::Timeout);
        assert!(reads.ask(20).is_none());
    }
}
