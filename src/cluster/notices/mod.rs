//! Being told: what is wrong with the cluster, and that it is well again, reaches people who look at no screen.
//!
//! Each member whose configuration has a section `notifications` can tell. Of those that run, the one with the lowest peer id
//! does it. No leader is needed for that, as the lack of one is among the things to tell. What people know already goes
//! along with the pings and into a file: whoever takes over, or starts again, does not tell it twice. Only a board that dies
//! in the moment between telling and saying so leaves that to chance: twice is better than never.
//!
//! Programs that follow the events of a board are told the same by that board, whoever tells people.

mod audience;
mod ledger;
mod programs;
mod sending;
mod webhook;

pub use programs::deliver;
use sending::{send, Notice};

use crate::{Cluster, ContentHealth, Overview};
use audience::Audience;
use pinfold_base::advice::{command, of};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Backoff};
use pinfold_config::{Config, Env, Folder, NotificationsSection};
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
pub fn try_out(folder: &Folder, message: String) -> Result<()> {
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

/// Watches the cluster and tells people, and who follows its events, for as long as it runs. Without either it sleeps.
pub async fn watch(cluster: Cluster, how: NotificationsSection, file: PathBuf) {
    let mut people = how.reaches_somebody().then(|| Audience::remembered(file));
    let mut subscribers = None;
    let mut content = ContentHealth::default();
    let mut again = Backoff::new(FIRST_AGAIN, LAST_AGAIN);
    let mut closed_until = Duration::ZERO;
    let started = Instant::now();
    let pause = (how.delay / 4).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
    loop {
        match &people {
            Some(people) => cluster.metrics().share_told(people.told(started.elapsed())),
            None => cluster.events().until_subscribed().await,
        }
        runtime::sleep(pause).await;
        let tells = people.as_mut().is_some_and(|people| is_on_us(&cluster, people, started.elapsed()));
        if cluster.events().has_subscribers() {
            _ = subscribers.get_or_insert_with(|| Audience::from_now(&cluster.events().expired()))
        } else {
            subscribers = None
        }
        if !tells && subscribers.is_none() {
            continue;
        }
        match cluster.health().content_health().await {
            // Half a look would say that something is well again because it was not looked at.
            Ok(looked) if looked.complete => content = looked,
            Ok(_) => {}
            Err(error) => log::debug!(target: "notices", "cannot check the content: {error}"),
        }
        let now = Overview::of(cluster.health().consensus_health(), content.clone());
        let expired = cluster.events().expired();
        if let Some(subscribers) = &mut subscribers {
            for (change, notice) in subscribers.news(&now, &expired, started.elapsed(), how.delay) {
                let notice = notice.and_then(|notice| serde_json::to_value(notice).ok());
                cluster.events().tell_subscribers(change.name(), change.lasts(), notice);
                subscribers.told_of(&change, &expired, started.elapsed());
            }
        }
        let Some(people) = people.as_mut().filter(|_| tells) else { continue };
        for (change, notice) in people.news(&now, &expired, started.elapsed(), how.delay) {
            if let Some(notice) = notice {
                if started.elapsed() < closed_until {
                    continue;
                }
                let to = how.clone();
                let delivery = runtime::unblock(move || send(&to, &notice)).await;
                cluster.metrics().share_undelivered(&delivery.failed.join("; "));
                let wait = delivery.wait;
                let told = delivery.into_result();
                if let Err(error) = told {
                    let pause = again.pause().max(wait.unwrap_or_default());
                    log::warn!(
                        target: "notices",
                        "an alert could not be delivered, next attempt in {pause:?}: {error}"
                    );
                    closed_until = started.elapsed() + pause;
                    again.failed();
                    continue;
                }
                again.reset();
            }
            people.told_of(&change, &expired, started.elapsed());
            cluster.metrics().share_told(people.told(started.elapsed()));
            // At once: who takes over a moment later must not tell it again.
            cluster.health().ping_all().await;
        }
    }
}

/// Hears what the other members have told people, and says whether it is on us to tell them more.
fn is_on_us(cluster: &Cluster, people: &mut Audience, now: Duration) -> bool {
    let others = cluster.metrics().tellers();
    others.iter().for_each(|(_, told)| people.hear(told, &cluster.events().expired(), now));
    !others.iter().any(|(peer, _)| *peer < cluster.local().me())
}
