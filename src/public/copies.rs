//! Copies of public content that is allocated only to private boards. This board serves it both to them and
//! to the public network.
//!
//! First attempts and retries have separate queues, so that content which nobody has delays no other.

use super::PublicNode;
use parking_lot::Mutex;
use pinfold_base::runtime::{self, Backoff, Notify};
use pinfold_ipfs::PinTask;
use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// In each queue.
const MAX_CONCURRENT: usize = 12;
/// In each queue. Copies beyond this limit are queued by a later review.
const MAX_WAITING: usize = 512;
/// A first attempt that gets no block for this long gives way to the waiting ones.
const STALL: Duration = Duration::from_secs(2);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(3_600));

#[derive(Default)]
pub(super) struct PublicCopies {
    state: Mutex<State>,
    changed: Notify,
}

/// Keyed by the catalogue's fingerprints.
#[derive(Default)]
struct State {
    first_attempts: CopyQueue,
    retries: CopyQueue,
    failed: HashMap<u64, (Instant, Backoff)>,
    done: HashSet<u64>,
}

#[derive(Default)]
struct CopyQueue {
    waiting: HashMap<u64, PinTask>,
    running: HashMap<u64, smol::Task<()>>,
}

impl State {
    fn queue_of(&mut self, id: u64) -> &mut CopyQueue {
        if self.failed.contains_key(&id) {
            &mut self.retries
        } else {
            &mut self.first_attempts
        }
    }
}

impl PublicCopies {
    /// Whether the copy is complete; if not, it is queued.
    pub fn ensure(&self, id: u64, content: &PinTask) -> bool {
        let mut state = self.state.lock();
        let is_done = state.done.contains(&id);
        let is_due = state.failed.get(&id).is_none_or(|(at, _)| *at <= Instant::now());
        let CopyQueue { waiting, running } = state.queue_of(id);
        if !is_done && is_due && !running.contains_key(&id) && waiting.len() < MAX_WAITING {
            waiting.insert(id, content.clone());
            self.changed.notify();
        }
        is_done
    }

    pub fn is_done(&self, id: u64) -> bool {
        self.state.lock().done.contains(&id)
    }

    /// Whether a copy is complete, or on its way without having failed.
    pub fn is_expected(&self, id: u64) -> bool {
        let State { first_attempts: CopyQueue { waiting, running }, done, .. } = &*self.state.lock();
        done.contains(&id) || waiting.contains_key(&id) || running.contains_key(&id)
    }

    /// Cancels and forgets the copies that are not in `wanted`.
    pub fn retain(&self, wanted: &HashSet<u64>) {
        let state = &mut *self.state.lock();
        for queue in [&mut state.first_attempts, &mut state.retries] {
            queue.waiting.retain(|id, _| wanted.contains(id));
            queue.running.retain(|id, _| wanted.contains(id));
        }
        state.failed.retain(|id, _| wanted.contains(id));
        state.done.retain(|id| wanted.contains(id));
        self.changed.notify();
    }
}

pub(super) async fn run(public_node: Arc<PublicNode>) {
    loop {
        let retry = start(&public_node);
        let due = async {
            retry.map_or_else(smol::Timer::never, smol::Timer::at).await;
            public_node.stale.notify();
        };
        smol::future::or(due, public_node.copies.changed.wait()).await;
    }
}

/// Starts queued copies up to the concurrency limit. Returns when the next retry is due.
fn start(public_node: &Arc<PublicNode>) -> Option<Instant> {
    let State { first_attempts, retries, failed, .. } = &mut *public_node.copies.state.lock();
    for CopyQueue { waiting, running } in [first_attempts, retries] {
        let next = waiting.extract_if(|_, _| true).take(MAX_CONCURRENT - running.len());
        running
            .extend(next.map(|(id, content)| (id, runtime::spawn(copy(public_node.clone(), id, content)))));
    }
    let now = Instant::now();
    failed.values().map(|(at, _)| *at).filter(|at| *at > now).min()
}

async fn copy(public_node: Arc<PublicNode>, id: u64, content: PinTask) {
    let (cid, has_advanced) = (content.cid, Arc::new(AtomicBool::new(false)));
    let noted = has_advanced.clone();
    let copied = public_node.node.copy(content, Arc::new(move |_| noted.store(true, Relaxed)));
    let gives_way = async {
        loop {
            runtime::sleep(STALL).await;
            let CopyQueue { waiting, running } = &public_node.copies.state.lock().first_attempts;
            if !has_advanced.swap(false, Relaxed) && running.contains_key(&id) && !waiting.is_empty() {
                return None;
            }
        }
    };
    let result = smol::future::or(async { Some(copied.await) }, gives_way).await;
    let mut state = public_node.copies.state.lock();
    state.queue_of(id).running.remove(&id);
    let mut backoff = state.failed.remove(&id).map_or(RETRY_BACKOFF, |(_, backoff)| backoff);
    match result {
        Some(Ok(())) => _ = state.done.insert(id),
        Some(Err(error)) => {
            log::warn!(target: "public", "cannot fetch the public {cid}, will try again: {error}");
            let due = Instant::now() + backoff.pause();
            backoff.failed();
            state.failed.insert(id, (due, backoff));
        }
        None => _ = state.failed.insert(id, (Instant::now(), backoff)),
    }
    public_node.copies.changed.notify();
    public_node.stale.notify();
}
