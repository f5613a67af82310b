//! Provider records, one at a time and never in a burst.
//!
//! A review offers every key that has no recent record, and the queue keeps the most urgent ones. If it had to drop some, or
//! when records are about to expire, the announcer asks for another review.

use super::PublicNode;
use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::runtime::{self, Notify};
use pinfold_net::strangers::Query;
use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

const MAX_QUEUED: usize = 4_096;
/// Enough for 100,000 keys in 14 hours, where lookups and the connection limit allow it.
const PAUSE: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_secs(10);
/// Between two looks for records that need renewing.
const RENEWALS: Duration = Duration::from_secs(3_600);
/// For how many seconds content counts as new.
const NEW: i64 = 3_600;

/// The greatest goes first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Pending {
    is_root: bool,
    new_since: Option<i64>,
    /// Gives every key its chance when there are more than can be announced in a day.
    lot: u64,
    key: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    pub filled: Notify,
}

#[derive(Default)]
struct State {
    pending: BTreeSet<Pending>,
    lots: RandomState,
    overflowed: bool,
}

impl Queue {
    pub fn clear(&self) {
        *self.state.lock() = State::default();
    }

    fn push(&self, key: Vec<u8>, since: i64, is_root: bool) {
        let mut state = self.state.lock();
        let new_since = (since > Timestamp::now().secs - NEW).then_some(since);
        let lot = state.lots.hash_one(&key);
        state.pending.insert(Pending { is_root, new_since, lot, key });
        if state.pending.len() > MAX_QUEUED {
            state.pending.pop_first();
            state.overflowed = true;
        }
    }

    fn next(&self) -> Option<Pending> {
        self.state.lock().pending.last().cloned()
    }
}

impl PublicNode {
    pub(super) fn queue_announcement(&self, cid: &Cid, since: i64, is_root: bool) {
        let key = cid.hash().to_bytes();
        if !self.memory.is_announced(&key) {
            self.announcements.push(key, since, is_root);
        }
    }

    async fn announce(&self, next: &Pending) {
        if self.memory.is_announced(&next.key) {
            self.announcements.state.lock().pending.remove(next);
            return;
        }
        // kad reports success even without an address, and nobody would find the content.
        if self.limiter.is_calm() && !self.reach.verdict().addresses().is_empty() {
            match self.host.query(Query::Provide(next.key.clone())).await.recv().await {
                Ok(_) => self.memory.announce(&next.key, Timestamp::now()),
                Err(_) => runtime::sleep(RETRY).await,
            }
        }
        runtime::sleep(PAUSE).await;
    }
}

pub(super) async fn run(public_node: Arc<PublicNode>) {
    let (queue, mut renewals) = (&public_node.announcements, Instant::now());
    loop {
        if Instant::now() >= renewals {
            renewals = Instant::now() + RENEWALS;
            if public_node.memory.expire(Timestamp::now()) {
                public_node.start_over();
            }
        }
        if let Some(next) = queue.next() {
            public_node.announce(&next).await;
            continue;
        }
        if std::mem::take(&mut queue.state.lock().overflowed) {
            public_node.start_over();
        }
        smol::future::or(queue.filled.wait(), runtime::sleep(RENEWALS)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_root_overtakes_a_hundred_thousand_old_ones() {
        let queue = Queue::default();
        (0..100_000u32).for_each(|n| queue.push(n.to_be_bytes().into(), n.into(), true));
        queue.push(b"root".into(), Timestamp::now().secs - 5, true);
        queue.push(b"leaf".into(), Timestamp::now().secs, false);
        assert_eq!(queue.next().expect("one").key, b"root");
        let state = queue.state.lock();
        assert!(state.overflowed && state.pending.len() == MAX_QUEUED);
    }
}
