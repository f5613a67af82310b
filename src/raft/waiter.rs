//! Callers that wait for a reply from the driver. Deadlines are in ticks, so that they follow the simulator's
//! clock.

use super::proposals::Reply;
use pinfold_base::error::{Error, Result};

/// The callers of one operation: usually one, more after a retry, and none for an internal operation.
pub struct Waiter<T> {
    replies: Vec<Reply<T>>,
    deadline: u64,
}

impl<T: Clone> Waiter<T> {
    pub fn new(reply: Reply<T>, deadline: u64) -> Self {
        Waiter { replies: vec![reply], deadline }
    }

    /// A deadline without a caller.
    pub fn nobody(deadline: u64) -> Self {
        Waiter { replies: Vec::new(), deadline }
    }

    /// Adds a caller and moves the shared deadline to `deadline`.
    pub fn join(&mut self, reply: Reply<T>, deadline: u64) {
        self.replies.push(reply);
        self.deadline = deadline;
    }

    pub fn deadline(&self) -> u64 {
        self.deadline
    }

    /// Answers all callers, ignoring those that have gone.
    pub fn answer(&mut self, result: &Result<T>) {
        for reply in self.replies.drain(..) {
            let _ = reply.try_send(result.clone());
        }
    }

    /// Returns whether the deadline is still ahead. If not, answers with the timeout message `late`.
    pub fn goes_on(&mut self, now: u64, late: &str) -> bool {
        if self.deadline > now {
            return true;
        }
        self.answer(&Err(Error::timeout(late)));
        false
    }
}
