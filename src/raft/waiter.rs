//! Whoever waits for an answer of the driver, and until when. Time is in ticks, so that the simulator's clock rules it too.

use super::proposals::Reply;
use pinfold_base::error::{Error, Result};

/// Some callers that wait for one thing: one as a rule, more after a retry, none for what nobody asked for.
pub struct Waiter<T> {
    replies: Vec<Reply<T>>,
    deadline: u64,
}

impl<T: Clone> Waiter<T> {
    pub fn new(reply: Reply<T>, deadline: u64) -> Self {
        Waiter { replies: vec![reply], deadline }
    }

    /// Nobody, and yet a time at which it is over.
    pub fn nobody(deadline: u64) -> Self {
        Waiter { replies: Vec::new(), deadline }
    }

    /// Another caller, who has time until `deadline`.
    pub fn join(&mut self, reply: Reply<T>, deadline: u64) {
        self.replies.push(reply);
        self.deadline = deadline;
    }

    pub fn deadline(&self) -> u64 {
        self.deadline
    }

    /// Answers all. One that went away is no error.
    pub fn answer(&mut self, result: &Result<T>) {
        for reply in self.replies.drain(..) {
            let _ = reply.try_send(result.clone());
        }
    }

    /// Whether it goes on waiting; when its time is over, it is told so.
    pub fn goes_on(&mut self, now: u64, late: &str) -> bool {
        if self.deadline > now {
            return true;
        }
        self.answer(&Err(Error::timeout(late)));
        false
    }
}
