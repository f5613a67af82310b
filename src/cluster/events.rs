//! Following what happens, for programs that come and go: changes of pins, and the notices of this peer.
//!
//! A [`Subscription`] reads at its own pace; nobody waits for it. Notices are looked for only while somebody is subscribed, or left a
//! moment ago, so that who comes back after a short break finds them.

use crate::local::LocalPeer;
use event_listener::Event as Wakeup;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
pub use pinfold_raft::journal::LogPosition;
use pinfold_raft::journal::{ExpiredPins, MissedChanges};
use pinfold_state::Event as StateEvent;
use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub const MAX_SUBSCRIPTIONS: usize = 32;
/// Changes that a subscriber takes at a time.
const PAGE: usize = 100;
/// Notices that a subscriber may be behind.
const KEPT_NOTICES: usize = 64;
/// How long notices are looked for when the last subscriber has left.
const LINGER: Duration = Duration::from_secs(600);
/// How long this peer may take to learn of an entry of the log that a subscriber has seen at another one.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Where a subscriber begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriptionStart {
    Now,
    Behind(LogPosition),
    /// It heard something that this cluster knows nothing of.
    Unknown,
}

/// What a subscriber hears.
#[derive(Clone, Debug, PartialEq)]
pub enum ClusterEvent {
    /// A pin was put, moved or removed.
    Change(LogPosition, StateEvent),
    /// People are told this.
    Notice(Value),
    /// There was more than is known by now; it goes on behind this place.
    Missed(LogPosition),
}

#[derive(Default)]
pub(crate) struct Subscriptions {
    shared: Mutex<Shared>,
    /// Notified when there is a notice, when somebody comes, and at the end.
    news: Wakeup,
}

#[derive(Default)]
struct Shared {
    count: usize,
    /// When the last one left.
    left: Option<Instant>,
    /// What is wrong at present, by the name of the trouble.
    lasting: BTreeMap<String, Value>,
    notices: VecDeque<Value>,
    /// The number of all notices so far.
    told: u64,
    ended: bool,
}

impl Shared {
    fn has_subscribers(&self) -> bool {
        self.count > 0 || self.left.is_some_and(|left| left.elapsed() < LINGER)
    }
}

/// A subscriber; it has its seat until it is dropped.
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

    /// Takes a seat, and begins there.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Unavailable`] when [`MAX_SUBSCRIPTIONS`] do already, or this peer stops.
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
                // Nobody has looked since: what was wrong then may be well by now.
                shared.lasting.clear();
            }
            shared.count += 1;
            Subscription { service: self.clone(), place: journal.end(), notices: shared.told, missed: false }
        };
        self.subscriptions.news.notify(usize::MAX);
        match start {
            SubscriptionStart::Now => {}
            SubscriptionStart::Behind(place) if self.has_reached(place).await => subscription.place = place,
            SubscriptionStart::Behind(_) | SubscriptionStart::Unknown => subscription.missed = true,
        }
        Ok(subscription)
    }

    /// Whether the log has come to a place, here or as far as the others know.
    async fn has_reached(&self, place: LogPosition) -> bool {
        let consensus = &self.local.consensus;
        if consensus.status().applied < place.index {
            let asked = runtime::timeout(CATCH_UP, "catching up", consensus.read_index()).await;
            if let Err(error) = asked {
                log::debug!(target: "cluster", "a follower is ahead of this peer: {error}");
            }
        }
        consensus.status().applied >= place.index
    }

    /// Ends all subscriptions: the peer stops.
    pub fn end_subscriptions(&self) {
        self.subscriptions.shared.lock().ended = true;
        self.subscriptions.news.notify(usize::MAX);
    }

    /// Whether somebody is subscribed, or was a moment ago.
    pub fn has_subscribers(&self) -> bool {
        self.subscriptions.shared.lock().has_subscribers()
    }

    pub async fn until_subscribed(&self) {
        loop {
            let news = self.subscriptions.news.listen();
            if self.has_subscribers() {
                return;
            }
            news.await;
        }
    }

    /// Tells the subscribers of a trouble by its name, and whether it lasts from now on. Without a notice it is only over.
    pub fn tell_subscribers(&self, trouble: &str, lasts: bool, notice: Option<Value>) {
        let mut shared = self.subscriptions.shared.lock();
        shared.lasting.remove(trouble);
        let Some(notice) = notice else { return };
        if lasts {
            shared.lasting.insert(trouble.to_owned(), notice.clone());
        }
        shared.told += 1;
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

    /// The notices of what is wrong at present.
    pub fn lasting(&self) -> Vec<Value> {
        self.service.subscriptions.shared.lock().lasting.values().cloned().collect()
    }

    /// What has happened since the last time, as soon as there is something; `None` when the peer stops.
    pub async fn next(&mut self) -> Option<Vec<ClusterEvent>> {
        loop {
            let news = self.service.subscriptions.news.listen();
            let mut heard = Vec::new();
            let service = self.service.clone();
            let journal = service.local.consensus.journal();
            let changes = if std::mem::take(&mut self.missed) {
                MissedChanges::Unknown(journal.end())
            } else {
                journal.behind(self.place, PAGE)
            };
            match changes {
                MissedChanges::Changes(changes) => {
                    heard
                        .extend(changes.into_iter().map(|(place, event)| ClusterEvent::Change(place, event)));
                }
                MissedChanges::Unknown(end) => heard.push(ClusterEvent::Missed(end)),
            }
            if let Some(ClusterEvent::Change(place, _) | ClusterEvent::Missed(place)) = heard.last() {
                self.place = *place;
            }
            heard.extend(self.notices()?.into_iter().map(ClusterEvent::Notice));
            if !heard.is_empty() {
                return Some(heard);
            }
            smol::future::or(journal.wait(self.place), news).await;
        }
    }

    /// The notices that it has not heard; `None` when the peer stops.
    fn notices(&mut self) -> Option<Vec<Value>> {
        let shared = self.service.subscriptions.shared.lock();
        let behind = usize::try_from(shared.told - self.notices).unwrap_or(usize::MAX);
        self.notices = shared.told;
        let known = shared.notices.len().saturating_sub(behind);
        (!shared.ended).then(|| shared.notices.iter().skip(known).cloned().collect())
    }
}
