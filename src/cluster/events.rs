//! Event subscriptions for clients: pin changes, and this peer's notices.
//!
//! A [`Subscription`] reads at its own pace and never blocks the peer. Notices are collected only while there
//! is a subscriber, and for a short time afterwards, so that a client that reconnects finds them.

use event_listener::Event as Wakeup;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_peer::local::LocalPeer;
pub use pinfold_raft::journal::LogPosition;
use pinfold_raft::journal::{ExpiredPins, MissedChanges};
use pinfold_state::Event as StateEvent;
use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub const MAX_SUBSCRIPTIONS: usize = 32;
/// How many changes a subscriber reads at a time.
const PAGE: usize = 100;
/// How many notices are buffered for slow subscribers.
const KEPT_NOTICES: usize = 64;
/// How long notices are still collected after the last subscriber has left.
const LINGER: Duration = Duration::from_secs(600);
/// How long this peer may take to catch up with a log entry that a subscriber saw at another peer.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Where a subscriber begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriptionStart {
    Now,
    Behind(LogPosition),
    /// The subscriber gave a position that this cluster does not know.
    Unknown,
}

/// An event delivered to a subscriber.
#[derive(Clone, Debug, PartialEq)]
pub enum ClusterEvent {
    /// A pin was put, moved or removed.
    Change(LogPosition, StateEvent),
    /// A notice meant for people.
    Notice(Value),
    /// Some changes are no longer available; the stream resumes after this position.
    Missed(LogPosition),
}

#[derive(Default)]
pub(crate) struct Subscriptions {
    shared: Mutex<Shared>,
    /// Notified on a new notice, on a new subscriber, and at shutdown.
    news: Wakeup,
}

#[derive(Default)]
struct Shared {
    count: usize,
    /// When the last subscriber left.
    left: Option<Instant>,
    /// The notices of ongoing problems, by problem name.
    lasting: BTreeMap<String, Value>,
    notices: VecDeque<Value>,
    /// The number of all notices so far.
    notice_count: u64,
    ended: bool,
}

impl Shared {
    fn has_subscribers(&self) -> bool {
        self.count > 0 || self.left.is_some_and(|left| left.elapsed() < LINGER)
    }
}

/// Occupies one subscriber slot until it is dropped.
pub struct Subscription {
    service: Arc<EventService>,
    place: LogPosition,
    notices: u64,
    missed: bool,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut shared = self.service.subscriptions.shared.lock();
        shared.count -= 1;
        shared.left = Some(Instant::now());
    }
}

/// Hands events to the programs that subscribe to them.
pub struct EventService {
    local: Arc<LocalPeer>,
    subscriptions: Subscriptions,
}

impl EventService {
    pub(crate) fn new(local: &Arc<LocalPeer>) -> Arc<Self> {
        Arc::new(EventService { local: local.clone(), subscriptions: Default::default() })
    }

    /// Opens a subscription that begins at `start`.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Unavailable`] if there are already [`MAX_SUBSCRIPTIONS`], or this peer is
    /// stopping.
    #[boxed]
    pub async fn subscribe(self: &Arc<Self>, start: SubscriptionStart) -> Result<Subscription> {
        let journal = self.local.consensus.journal();
        journal.widen();
        let mut subscription = {
            let mut shared = self.subscriptions.shared.lock();
            if shared.ended {
                return Err(Error::unavailable("this peer is stopping: connect to another one"));
            }
            if shared.count >= MAX_SUBSCRIPTIONS {
                return Err(Error::unavailable(format!(
                    "{MAX_SUBSCRIPTIONS} programs already follow the events of this peer: stop one of them, or use \
                     another peer"
                )));
            }
            if !shared.has_subscribers() {
                // Problems were not tracked without subscribers, so these may be stale.
                shared.lasting.clear();
            }
            shared.count += 1;
            Subscription {
                service: self.clone(),
                place: journal.end(),
                notices: shared.notice_count,
                missed: false,
            }
        };
        self.subscriptions.news.notify(usize::MAX);
        match start {
            SubscriptionStart::Now => {}
            SubscriptionStart::Behind(place) if self.has_reached(place).await => subscription.place = place,
            SubscriptionStart::Behind(_) | SubscriptionStart::Unknown => subscription.missed = true,
        }
        Ok(subscription)
    }

    /// Whether this peer has applied the log up to this position, after catching up if necessary.
    async fn has_reached(&self, place: LogPosition) -> bool {
        let consensus = &self.local.consensus;
        if consensus.status().applied < place.index {
            let asked = runtime::timeout(CATCH_UP_TIMEOUT, "catching up", consensus.read_index()).await;
            if let Err(error) = asked {
                log::debug!(target: "cluster", "a follower is ahead of this peer: {error}");
            }
        }
        consensus.status().applied >= place.index
    }

    /// Ends all subscriptions, for shutdown.
    pub fn end_subscriptions(&self) {
        self.subscriptions.shared.lock().ended = true;
        self.subscriptions.news.notify(usize::MAX);
    }

    /// Whether somebody is subscribed, or was a moment ago.
    pub fn has_subscribers(&self) -> bool {
        self.subscriptions.shared.lock().has_subscribers()
    }

    #[boxed]
    pub async fn until_subscribed(&self) {
        loop {
            let news = self.subscriptions.news.listen();
            if self.has_subscribers() {
                return;
            }
            news.await;
        }
    }

    /// Sends subscribers a notice about the named problem; `lasts` says whether it is ongoing. Without a
    /// notice, the problem is cleared silently.
    pub fn tell_subscribers(&self, problem: &str, lasts: bool, notice: Option<Value>) {
        let mut shared = self.subscriptions.shared.lock();
        shared.lasting.remove(problem);
        let Some(notice) = notice else { return };
        if lasts {
            shared.lasting.insert(problem.to_owned(), notice.clone());
        }
        shared.notice_count += 1;
        shared.notices.push_back(notice);
        if shared.notices.len() > KEPT_NOTICES {
            shared.notices.pop_front();
        }
        drop(shared);
        self.subscriptions.news.notify(usize::MAX);
    }

    /// Pins that have expired since this peer started.
    pub fn expired(&self) -> ExpiredPins {
        self.local.consensus.journal().expired()
    }
}

impl Subscription {
    pub fn place(&self) -> LogPosition {
        self.place
    }

    /// The notices of ongoing problems.
    pub fn lasting(&self) -> Vec<Value> {
        self.service.subscriptions.shared.lock().lasting.values().cloned().collect()
    }

    /// Waits for new events; `None` when the peer stops.
    #[boxed]
    pub async fn next(&mut self) -> Option<Vec<ClusterEvent>> {
        loop {
            let news = self.service.subscriptions.news.listen();
            let mut events = Vec::new();
            let service = self.service.clone();
            let journal = service.local.consensus.journal();
            let changes = if std::mem::take(&mut self.missed) {
                MissedChanges::Unknown(journal.end())
            } else {
                journal.behind(self.place, PAGE)
            };
            match changes {
                MissedChanges::Changes(changes) => {
                    events
                        .extend(changes.into_iter().map(|(place, event)| ClusterEvent::Change(place, event)));
                }
                MissedChanges::Unknown(end) => events.push(ClusterEvent::Missed(end)),
            }
            if let Some(ClusterEvent::Change(place, _) | ClusterEvent::Missed(place)) = events.last() {
                self.place = *place;
            }
            events.extend(self.notices()?.into_iter().map(ClusterEvent::Notice));
            if !events.is_empty() {
                return Some(events);
            }
            smol::future::or(journal.wait(self.place), news).await;
        }
    }

    /// The notices not yet delivered; `None` when the peer stops.
    fn notices(&mut self) -> Option<Vec<Value>> {
        let shared = self.service.subscriptions.shared.lock();
        let behind = usize::try_from(shared.notice_count - self.notices).unwrap_or(usize::MAX);
        self.notices = shared.notice_count;
        let known = shared.notices.len().saturating_sub(behind);
        (!shared.ended).then(|| shared.notices.iter().skip(known).cloned().collect())
    }
}
