//! Being told: what is wrong with the cluster, and that it is well again, reaches people who look at no screen.
//!
//! Each member whose configuration has a section `notifications` can tell. Of those that run, the one with the lowest peer id
//! does it. No leader is needed for that, as the lack of one is among the things to tell. What people know already goes
//! along with the pings and into a file: whoever takes over, or starts again, does not tell it twice. Only a board that dies
//! in the moment between telling and saying so leaves that to chance: twice is better than never.
//!
//! Programs that follow the events of a board are told the same by that board, whoever tells people.

mod alert_tracker;
mod ledger;
mod programs;
mod sending;
mod webhook;

pub use programs::deliver;
use sending::{send, Notice};

use crate::{Cluster, ContentHealth, ExpiredPins, Overview};
use alert_tracker::AlertTracker;
use async_trait::async_trait;
use pinfold_base::advice::{command, of};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Backoff};
use pinfold_base::worker::{Round, Worker};
use pinfold_config::{Config, Env, NotificationsSection, PeerFolder};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The file with what people know, in the folder of the peer.
pub const FILE: &str = "notices.json";
/// Longest time between two looks.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Shortest time between two looks.
const SHORTEST_PAUSE: Duration = Duration::from_millis(250);
/// A notice that nobody took is sent again after this time, which doubles up to …
const FIRST_AGAIN: Duration = Duration::from_secs(30);
/// … this.
const LAST_AGAIN: Duration = Duration::from_secs(1_800);

/// Sends a test alert as service.json says now, which may be more than a running peer has read. Blocks.
pub fn try_out(folder: &PeerFolder, message: String) -> Result<()> {
    let (config, _) = Config::load(folder, &Env::process())?;
    let how = config.notifications.filter(NotificationsSection::reaches_somebody).ok_or_else(|| {
        Error::invalid(format!(
            "{}, or set notifications.command=PROGRAM, or `echo notifications.webhook=https://ntfy.sh/TOPIC | {}`",
            of(
                folder.path(),
                "no notifications are configured: run `pinfold config set notifications.mail_to=ADDRESS`"
            ),
            command(folder.path(), "config set --stdin")
        ))
    })?;
    let message =
        if message.is_empty() { format!("{} can reach you", config.cluster.peername) } else { message };
    send(&how, &Notice::test(message)).into_result()
}

/// Watches the cluster, and tells people and the subscribers of its events. Without either it sleeps.
pub struct Notifier {
    cluster: Cluster,
    how: NotificationsSection,
    people: Option<AlertTracker>,
    subscribers: Option<AlertTracker>,
    /// The last complete check.
    content: ContentHealth,
    started: Instant,
    again: Backoff,
    /// Why the last alert was not delivered, and the time since the start before which no other is sent.
    undelivered: Option<(Error, Duration)>,
}

impl Notifier {
    /// `file` keeps what people know.
    pub fn new(cluster: Cluster, how: NotificationsSection, file: PathBuf) -> Notifier {
        Notifier {
            cluster,
            people: how.reaches_somebody().then(|| AlertTracker::remembered(file)),
            how,
            subscribers: None,
            content: ContentHealth::default(),
            started: Instant::now(),
            again: Backoff::new(FIRST_AGAIN, LAST_AGAIN),
            undelivered: None,
        }
    }

    fn tell_subscribers(&mut self, now: &Overview, expired: &ExpiredPins) {
        let Some(subscribers) = &mut self.subscribers else { return };
        for (change, notice) in subscribers.news(now, expired, self.started.elapsed(), self.how.delay) {
            let notice = notice.and_then(|notice| serde_json::to_value(notice).ok());
            self.cluster.events().tell_subscribers(change.name(), change.lasts(), notice);
            subscribers.told_of(&change, expired, self.started.elapsed());
        }
    }

    /// Fails if an alert is left undelivered.
    async fn tell_people(&mut self, now: &Overview, expired: &ExpiredPins) -> Result<()> {
        let Some(people) = &mut self.people else { return Ok(()) };
        let mut outcome = Ok(());
        for (change, notice) in people.news(now, expired, self.started.elapsed(), self.how.delay) {
            if let Some(notice) = notice {
                if let Err(error) = self.deliver(notice).await {
                    outcome = Err(error);
                    continue;
                }
            }
            if let Some(people) = &mut self.people {
                people.told_of(&change, expired, self.started.elapsed());
                self.cluster.metrics().share_told(people.told(self.started.elapsed()));
            }
            // At once: who takes over a moment later must not tell it again.
            self.cluster.health().ping_all().await;
        }
        outcome
    }

    async fn deliver(&mut self, notice: Notice) -> Result<()> {
        if let Some((error, _)) =
            self.undelivered.as_ref().filter(|(_, until)| self.started.elapsed() < *until)
        {
            return Err(error.clone());
        }
        let how = self.how.clone();
        let delivery = runtime::unblock(move || send(&how, &notice)).await;
        self.cluster.metrics().share_undelivered(&delivery.failed.join("; "));
        let pause = self.again.pause().max(delivery.wait.unwrap_or_default());
        let delivered = delivery.into_result();
        self.again.note(delivered.is_ok());
        delivered.inspect_err(|error| {
            log::warn!(target: "notices", "an alert could not be delivered, next attempt in {pause:?}: {error}");
            self.undelivered = Some((error.clone(), self.started.elapsed() + pause));
        })
    }
}

#[async_trait]
impl Worker for Notifier {
    fn name(&self) -> String {
        "notifier".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        match &self.people {
            Some(people) => self.cluster.metrics().share_told(people.told(self.started.elapsed())),
            None => self.cluster.events().until_subscribed().await,
        }
        runtime::sleep((self.how.delay / 4).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
    }

    async fn work(&mut self) -> Result<()> {
        let cluster = self.cluster.clone();
        let tells =
            self.people.as_mut().is_some_and(|people| is_on_us(&cluster, people, self.started.elapsed()));
        if !cluster.events().has_subscribers() {
            self.subscribers = None;
        } else if self.subscribers.is_none() {
            self.subscribers = Some(AlertTracker::from_now(&cluster.events().expired()));
        }
        if !tells && self.subscribers.is_none() {
            return Ok(());
        }
        match cluster.health().content_health().await {
            // Half a look would say that something is well again because it was not looked at.
            Ok(looked) if looked.complete => self.content = looked,
            Ok(_) => {}
            Err(error) => log::debug!(target: "notices", "cannot check the content: {error}"),
        }
        let now = Overview::of(cluster.health().consensus_health(), self.content.clone());
        let expired = cluster.events().expired();
        self.tell_subscribers(&now, &expired);
        if tells {
            self.tell_people(&now, &expired).await?;
        }
        Ok(())
    }
}

/// Hears what the other members have told people, and says whether it is on us to tell them more.
fn is_on_us(cluster: &Cluster, people: &mut AlertTracker, now: Duration) -> bool {
    let others = cluster.metrics().tellers();
    others.iter().for_each(|(_, told)| people.hear(told, &cluster.events().expired(), now));
    !others.iter().any(|(peer, _)| *peer < cluster.local().me())
}
