//! Forwards commands to the leader in batches.
//!
//! Commands that arrive during a call to the leader are batched into the next call. A busy follower thus
//! needs a few streams instead of one per command, and its commands share the leader's group commit. A lone
//! command is sent at once.

use super::wire::{ProposeAnswer, ProposeRequest, ProposeSince};
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_net::rpc::{Method, Rpc};
use serde::Serialize;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Concurrent calls per leader. More than one, so that a batch need not wait for the previous reply.
const MAX_CONCURRENT_CALLS: usize = 4;
/// Commands in one call.
pub const MAX_BATCH: usize = 512;
/// Bytes of commands in one call: well below the largest frame. The first command always fits.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// Commands that wait for a call to one leader; more are refused.
const MAX_WAITING: usize = 8_192;

pub(super) trait Forwardable: Serialize + Send + Sync + 'static {
    /// The command's size in bytes.
    fn size(&self) -> usize;
}

impl Forwardable for ProposeRequest {
    fn size(&self) -> usize {
        self.command.len()
    }
}

impl Forwardable for ProposeSince {
    fn size(&self) -> usize {
        self.request.size()
    }
}

struct PendingRequest<R> {
    request: R,
    /// How long its caller waits for the answer.
    limit: Duration,
    reply: async_channel::Sender<Result<ProposeAnswer>>,
}

struct ForwardQueue<R> {
    waiting: VecDeque<PendingRequest<R>>,
    calls: usize,
}

/// Queues of commands to forward with one RPC method, by leader.
pub(super) struct Forwarder<R> {
    method: Method<Vec<R>, Vec<Result<ProposeAnswer>>>,
    queues: Arc<Mutex<HashMap<PeerId, ForwardQueue<R>>>>,
}

impl<R> Clone for Forwarder<R> {
    fn clone(&self) -> Self {
        Forwarder { method: self.method, queues: self.queues.clone() }
    }
}

impl<R: Forwardable> Forwarder<R> {
    pub(super) fn new(method: Method<Vec<R>, Vec<Result<ProposeAnswer>>>) -> Self {
        Forwarder { method, queues: Arc::default() }
    }

    /// Sends a command to the leader and waits for its answer.
    pub(super) async fn propose(
        &self,
        rpc: &Rpc,
        leader: PeerId,
        request: R,
        limit: Duration,
    ) -> Result<ProposeAnswer> {
        let (reply, answer) = async_channel::bounded(1);
        let start = {
            let mut queues = self.queues.lock();
            let queue =
                queues.entry(leader).or_insert_with(|| ForwardQueue { waiting: VecDeque::new(), calls: 0 });
            if queue.waiting.len() >= MAX_WAITING {
                return Err(Error::unavailable(format!(
                    "{MAX_WAITING} changes are already waiting to be sent to the leader {leader}: try again later"
                )));
            }
            queue.waiting.push_back(PendingRequest { request, limit, reply });
            let start = queue.calls < MAX_CONCURRENT_CALLS;
            queue.calls += usize::from(start);
            start
        };
        if start {
            let (forward, rpc) = (self.clone(), rpc.clone());
            runtime::spawn(async move { forward.send_batches(&rpc, leader).await }).detach();
        }
        let wait = async { answer.recv().await.unwrap_or_else(|_| Err(lost(&leader))) };
        runtime::timeout(limit, &format!("the answer of the leader {leader}"), wait).await
    }

    /// Makes calls until this leader's queue is empty.
    async fn send_batches(&self, rpc: &Rpc, leader: PeerId) {
        while let Some(batch) = self.next(leader) {
            // Callers with a shorter limit time out on their own.
            let limit = batch.iter().map(|pending| pending.limit).max().unwrap_or_default();
            let (requests, replies): (Vec<_>, Vec<_>) =
                batch.into_iter().map(|w| (w.request, w.reply)).unzip();
            match rpc.ask(leader, &self.method.within(limit), &requests).await {
                Ok(answers) => {
                    for (reply, answer) in replies.into_iter().zip(answers) {
                        let _ = reply.try_send(answer);
                    }
                    // If answers are missing, the remaining channels close, which callers treat as a lost
                    // reply.
                }
                Err(error) => {
                    for reply in replies {
                        let _ = reply.try_send(Err(error.clone()));
                    }
                }
            }
        }
    }

    /// Takes the next batch. If there is none, releases the call slot under the same lock.
    fn next(&self, leader: PeerId) -> Option<Vec<PendingRequest<R>>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&leader)?;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(first) = queue.waiting.pop_front() {
            bytes += first.request.size();
            if !batch.is_empty() && bytes > MAX_BATCH_BYTES || batch.len() >= MAX_BATCH {
                queue.waiting.push_front(first);
                break;
            }
            if !first.reply.is_closed() {
                batch.push(first);
            }
        }
        if batch.is_empty() {
            queue.calls -= 1;
            if queue.calls == 0 {
                queues.remove(&leader);
            }
            return None;
        }
        Some(batch)
    }
}

fn lost(leader: &PeerId) -> Error {
    Error::unavailable(format!("the leader {leader} did not answer: try again"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire_rpc::tests::{host, Gate};

    const SHORT: Duration = Duration::from_millis(20);
    const LONG: Duration = Duration::from_secs(30);
    const SLOW: Method<Vec<ProposeRequest>, Vec<Result<ProposeAnswer>>> = Method::open("slow", LONG);

    async fn answer_slowly(requests: Vec<ProposeRequest>) -> Result<Vec<Result<ProposeAnswer>>> {
        runtime::sleep(SHORT * 10).await;
        Ok(requests
            .iter()
            .map(|request| Ok(ProposeAnswer { index: request.id, outcome: Vec::new() }))
            .collect())
    }

    #[test]
    fn a_command_does_not_inherit_the_time_limit_of_an_earlier_one() {
        runtime::block_on(async {
            let rpc = Rpc::start(host().await, Arc::new(Gate::default())).expect("started");
            rpc.answers(()).one(&SLOW, |_, _, requests| Box::pin(answer_slowly(requests)));
            let leader = rpc.host().peer_id();
            let forwarder = Forwarder::new(SLOW);
            // Leave one call slot free, so that the task of the first command also sends the second.
            let queue = ForwardQueue { waiting: VecDeque::new(), calls: MAX_CONCURRENT_CALLS - 1 };
            forwarder.queues.lock().insert(leader, queue);
            let request = |id| ProposeRequest { cluster_id: 1, id, command: Vec::new() };
            let first = forwarder.propose(&rpc, leader, request(1), SHORT);
            let second = forwarder.propose(&rpc, leader, request(2), LONG);
            let (_, answer) = futures::future::join(first, second).await;
            assert_eq!(answer.expect("answered within its own limit").index, 2);
        });
    }
}
