//! Following what happens, for programs that come and go: changes of pins, and the notices of this peer.
//!
//! A [`Follower`] reads at its own pace; nobody waits for it. Notices are looked for only while somebody follows, or left a
//! moment ago, so that who comes back after a short break finds them.

use crate::local::LocalPeer;
use event_listener::Event as Bell;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
pub use pinfold_raft::journal::Place;
use pinfold_raft::journal::{Behind, Expired};
use pinfold_state::Event;
use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub const MAX_FOLLOWERS: usize = 32;
/// Changes that a follower takes at a time.
const PAGE: usize = 100;
/// Notices that a follower may be behind.
const KEPT_NOTICES: usize = 64;
/// How long notices are looked for when the last follower has left.
const LINGER: Duration = Duration::from_secs(600);
/// How long this peer may take to learn of an entry of the log that a follower has seen at another one.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Where a follower begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    Now,
    Behind(Place),
    /// It heard something that this cluster knows nothing of.
    Unknown,
}

/// What a follower hears.
#[derive(Clone, Debug, PartialEq)]
pub enum Happening {
    /// A pin was put, moved or removed.
    Change(Place, Event),
    /// People are told this.
    Notice(Value),
    /// There was more than is known by now; it goes on behind this place.
    Missed(Place),
}

#[derive(Default)]
pub(crate) struct Followers {
    shared: Mutex<Shared>,
    /// Rings when there is a notice, when somebody comes, and at the end.
    news: Bell,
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
    fn is_followed(&self) -> bool {
        self.count > 0 || self.left.is_some_and(|left| left.elapsed() < LINGER)
    }
}

/// One who follows; it has its seat until it is dropped.
pub struct Follower {
    service: Arc<EventService>,
    place: Place,
    notices: u64,
    missed: bool,
}

impl Drop for Follower {
    fn drop(&mut self) {
        let mut shared = self.service.followers.shared.lock();
        shared.count -= 1;
        shared.left = Some(Instant::now());
    }
}

/// Hands events to the programs that subscribe to them.
pub struct EventService {
    local: Arc<LocalPeer>,
    followers: Followers,
}

impl EventService {
    pub(crate) fn new(local: &Arc<LocalPeer>) -> Arc<Self> {
        Arc::new(EventService { local: local.clone(), followers: Default::default() })
    }

    /// Takes a seat, and begins there.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Unavailable`] when [`MAX_FOLLOWERS`] do already, or this peer stops.
    pub async fn follow_events(self: &Arc<Self>, start: Start) -> Result<Follower> {
        let journal = self.local.consensus.journal();
        journal.widen();
        let mut follower = {
            let mut shared = self.followers.shared.lock();
            if shared.ended {
                return Err(Error::unavailable("this peer is stopping: connect to another one"));
            }
            if shared.count >= MAX_FOLLOWERS {
                return Err(Error::unavailable(format!(
                    "{MAX_FOLLOWERS} programs already follow the events of this peer: stop one of them, or use \
                     another peer"
                )));
            }
            if !shared.is_followed() {
                // Nobody has looked since: what was wrong then may be well by now.
                shared.lasting.clear();
            }
            shared.count += 1;
            Follower { service: self.clone(), place: journal.end(), notices: shared.told, missed: false }
        };
        self.followers.news.notify(usize::MAX);
        match start {
            Start::Now => {}
            Start::Behind(place) if self.has_reached(place).await => follower.place = place,
            Start::Behind(_) | Start::Unknown => follower.missed = true,
        }
        Ok(follower)
    }

    /// Whether the log has come to a place, here or as far as the others know.
    async fn has_reached(&self, place: Place) -> bool {
        let consensus = &self.local.consensus;
        if consensus.status().applied < place.index {
            let asked = runtime::timeout(CATCH_UP, "catching up", consensus.read_index()).await;
            if let Err(error) = asked {
                log::debug!(target: "cluster", "a follower is ahead of this peer: {error}");
            }
        }
        consensus.status().applied >= place.index
    }

    /// Ends all followers: the peer stops.
    pub fn end_followers(&self) {
        self.followers.shared.lock().ended = true;
        self.followers.news.notify(usize::MAX);
    }

    /// Whether somebody follows, or did a moment ago.
    pub fn is_followed(&self) -> bool {
        self.followers.shared.lock().is_followed()
    }

    pub async fn until_followed(&self) {
        loop {
            let news = self.followers.news.listen();
            if self.is_followed() {
                return;
            }
            news.await;
        }
    }

    /// Tells the followers of a trouble by its name, and whether it lasts from now on. Without a notice it is only over.
    pub fn tell_followers(&self, trouble: &str, lasts: bool, notice: Option<Value>) {
        let mut shared = self.followers.shared.lock();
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
        self.followers.news.notify(usize::MAX);
    }

    /// Pins that have expired since this peer started.
    pub fn expired(&self) -> Expired {
        self.local.consensus.journal().expired()
    }
}

impl Follower {
    pub fn place(&self) -> Place {
        self.place
    }

    /// The notices of what is wrong at present.
    pub fn lasting(&self) -> Vec<Value> {
        self.service.followers.shared.lock().lasting.values().cloned().collect()
    }

    /// What has happened since the last time, as soon as there is something; `None` when the peer stops.
    pub async fn next(&mut self) -> Option<Vec<Happening>> {
        loop {
            let news = self.service.followers.news.listen();
            let mut heard = Vec::new();
            let service = self.service.clone();
            let journal = service.local.consensus.journal();
            let changes = match std::mem::take(&mut self.missed) {
                true => Behind::Unknown(journal.end()),
                false => journal.behind(self.place, PAGE),
            };
            match changes {
                Behind::Changes(changes) => {
                    heard.extend(changes.into_iter().map(|(place, event)| Happening::Change(place, event)));
                }
                Behind::Unknown(end) => heard.push(Happening::Missed(end)),
            }
            if let Some(Happening::Change(place, _) | Happening::Missed(place)) = heard.last() {
                self.place = *place;
            }
            heard.extend(self.notices()?.into_iter().map(Happening::Notice));
            if !heard.is_empty() {
                return Some(heard);
            }
            smol::future::or(journal.wait(self.place), news).await;
        }
    }

    /// The notices that it has not heard; `None` when the peer stops.
    fn notices(&mut self) -> Option<Vec<Value>> {
        let shared = self.service.followers.shared.lock();
        let behind = usize::try_from(shared.told - self.notices).unwrap_or(usize::MAX);
        self.notices = shared.told;
        let known = shared.notices.len().saturating_sub(behind);
        (!shared.ended).then(|| shared.notices.iter().skip(known).cloned().collect())
    }
}
