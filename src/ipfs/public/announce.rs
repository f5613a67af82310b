//! Provider records, one at a time and never in a burst.
//!
//! A review offers every key that has no recent record, and the queue keeps the most urgent ones. If it had to drop some, or
//! when records are about to expire, the announcer asks for another review.

use super::catalogue::Announcement;
use super::routers::logged;
use super::saved_state::RENEW_AFTER;
use super::PublicNode;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::runtime::{self, Notify};
use pinfold_net::public::DIALS_PER_QUERY;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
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
/// About how many of the latest announcements decide the measured pace.
const PACE_SAMPLES: u32 = 16;

/// The greatest goes first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PendingAnnouncement {
    /// A key that fails does not hold up the others.
    failures: Reverse<u32>,
    is_root: bool,
    new_since: Option<i64>,
    /// Gives every key its chance when there are more than can be announced in a day.
    lot: u64,
    key: Vec<u8>,
    owner: u32,
}

#[derive(Default)]
pub(super) struct AnnounceQueue {
    state: Mutex<QueueState>,
    /// How long an announcement takes on average, with its pauses and its wait for the connection limit.
    pace: Mutex<Duration>,
    pub is_sending: AtomicBool,
    pub filled: Notify,
}

#[derive(Default)]
struct QueueState {
    pending: BTreeSet<PendingAnnouncement>,
    lots: RandomState,
    overflowed: bool,
}

impl AnnounceQueue {
    /// Starts with the pace that half of the new connections allow on the real network.
    pub fn new(dials_per_minute: u32) -> AnnounceQueue {
        let pace = Duration::from_secs(2 * 60 * DIALS_PER_QUERY as u64) / dials_per_minute.max(1);
        AnnounceQueue { pace: Mutex::new(pace), ..AnnounceQueue::default() }
    }

    /// How many keys can be announced before the first is due again.
    pub fn capacity(&self) -> usize {
        (RENEW_AFTER as f64 / self.pace.lock().max(PAUSE).as_secs_f64()) as usize
    }

    fn record_pace(&self, took: Duration) {
        let mut pace = self.pace.lock();
        *pace = (*pace * (PACE_SAMPLES - 1) + took) / PACE_SAMPLES;
    }

    /// Moves a key to the back, unless it has been withdrawn.
    fn postpone(&self, failed: &PendingAnnouncement) {
        let pending = &mut self.state.lock().pending;
        if let Some(failed) = pending.take(failed) {
            pending.insert(PendingAnnouncement {
                failures: Reverse(failed.failures.0.saturating_add(1)),
                ..failed
            });
        }
    }

    pub fn clear(&self) {
        *self.state.lock() = QueueState::default();
    }

    /// Drops the keys of the catalogue's other nodes.
    pub fn retain(&self, is_served: impl Fn(u32) -> bool) {
        self.state.lock().pending.retain(|pending| is_served(pending.owner));
    }

    pub fn push(&self, Announcement { multihash, since, is_root, owner }: Announcement<'_>) {
        let key = multihash.to_vec();
        let mut state = self.state.lock();
        let new_since = (since > Timestamp::now().secs - NEW).then_some(since);
        let lot = state.lots.hash_one(&key);
        state.pending.insert(PendingAnnouncement {
            failures: Reverse(0),
            is_root,
            new_since,
            lot,
            key,
            owner,
        });
        if state.pending.len() > MAX_QUEUED {
            state.pending.pop_first();
            state.overflowed = true;
        }
    }

    /// Keys that did not fit into the queue get their turn before a failed one is retried.
    fn next(&self) -> Option<PendingAnnouncement> {
        let state = self.state.lock();
        state.pending.last().filter(|next| next.failures.0 == 0 || !state.overflowed).cloned()
    }
}

impl PublicNode {
    /// `spent` is the time that has gone into announcing since the last success.
    async fn announce(&self, next: &PendingAnnouncement, spent: &mut Duration) {
        let (queue, reach, began) = (&self.announcements, self.reach.verdict(), Instant::now());
        if self.memory.is_announced(&next.key) {
            queue.state.lock().pending.remove(next);
            return;
        }
        if reach.addresses().is_empty() {
            return runtime::sleep(PAUSE).await;
        }
        if !self.limiter.is_calm() {
            *spent += PAUSE;
            return runtime::sleep(PAUSE).await;
        }
        queue.is_sending.store(true, Relaxed);
        let sent = logged(self.provide(&next.key, reach.addresses()).await);
        queue.is_sending.store(false, Relaxed);
        self.close_surplus_connections();
        if sent.is_none() {
            queue.postpone(next);
            // Being offline says nothing about the pace.
            if !self.host.connected().is_empty() {
                *spent += began.elapsed() + RETRY;
            }
            return runtime::sleep(RETRY).await;
        }
        // A record with an address that has changed meanwhile must be sent again.
        if self.reach.verdict() == reach {
            self.memory.announce(&next.key, Timestamp::now());
        }
        queue.record_pace(std::mem::take(spent) + began.elapsed() + PAUSE);
        runtime::sleep(PAUSE).await;
    }
}

pub(super) async fn run(public_node: Arc<PublicNode>) {
    let (queue, mut renewals) = (&public_node.announcements, Instant::now());
    let mut spent = Duration::ZERO;
    loop {
        if Instant::now() >= renewals {
            renewals = Instant::now() + RENEWALS;
            if public_node.memory.expire(Timestamp::now()) {
                public_node.start_over();
            }
        }
        if let Some(next) = queue.next() {
            public_node.announce(&next, &mut spent).await;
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

    fn key(multihash: &[u8], since: i64, is_root: bool) -> Announcement<'_> {
        Announcement { multihash, since, is_root, owner: 0 }
    }

    #[test]
    fn a_new_root_overtakes_a_hundred_thousand_old_ones() {
        let queue = AnnounceQueue::default();
        (0..100_000u32).for_each(|n| queue.push(key(&n.to_be_bytes(), n.into(), true)));
        queue.push(key(b"root", Timestamp::now().secs - 5, true));
        queue.push(key(b"leaf", Timestamp::now().secs, false));
        assert_eq!(queue.next().expect("one").key, b"root");
        let state = queue.state.lock();
        assert!(state.overflowed && state.pending.len() == MAX_QUEUED);
    }

    #[test]
    fn a_failed_key_goes_last_and_a_withdrawn_one_does_not_return() {
        let queue = AnnounceQueue::default();
        queue.push(key(b"root", 0, true));
        queue.push(key(b"leaf", 0, false));
        queue.postpone(&queue.next().expect("one"));
        let leaf = queue.next().expect("one");
        assert_eq!(leaf.key, b"leaf");
        queue.retain(|owner| owner != 0);
        queue.postpone(&leaf);
        assert!(queue.next().is_none());
    }

    #[test]
    fn the_capacity_follows_the_measured_pace() {
        let queue = AnnounceQueue::new(240);
        assert_eq!(queue.capacity(), 3_168);
        (0..200).for_each(|_| queue.record_pace(Duration::from_secs(60)));
        assert_eq!(queue.capacity(), 22 * 60);
    }
}
