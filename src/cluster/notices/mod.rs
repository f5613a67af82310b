//! Sends notices when a problem begins and ends, for people who are not watching the overview.
//!
//! There are two groups of [recipients]: those in the cluster's alert settings, whom every board with content
//! can reach, and those in a board's `notifications` section. Of the running members that can reach a group,
//! the one with the lowest peer id sends. This needs no leader, since the lack of one must be reported too.
//! Sent alerts are shared in pings and saved to a file, so a takeover or restart does not repeat them. Only a
//! board that dies between sending an alert and recording it causes a duplicate, which is better than a lost
//! alert.
//!
//! Each board sends the same notices to its own event subscribers, whichever board alerts people.

mod alert_tracker;
mod chat;
mod full_survey;
mod ledger;
mod mail;
mod programs;
mod recipients;
mod sending;
mod smtp;
mod webhook;

use full_survey::FullSurvey;
pub use programs::deliver;
use recipients::Recipients;
use sending::{Destinations, Notice};

use crate::backup_jobs::BackupStatus;
use crate::{Cluster, ContentHealth, ExpiredPins, Overview, Problem};
use alert_tracker::AlertTracker;
use async_channel::Receiver;
use async_trait::async_trait;
use pinfold_base::advice::{command, of};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::worker::{next_event, Round, Worker};
use pinfold_config::{Config, Env, NotificationsSection, PeerFolder};
use pinfold_peer::monitor::AlertGroup;
use pinfold_state::Event;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Longest time between two checks.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Shortest time between two checks.
const SHORTEST_PAUSE: Duration = Duration::from_millis(250);

/// Sends a test alert to the recipients of a running `cluster`, and to those now in service.json, which the
/// peer may not have loaded yet. Blocks.
pub fn send_test_alert(folder: &PeerFolder, cluster: Option<&Cluster>, message: String) -> Result<()> {
    let (config, _) = Config::load(folder, &Env::process())?;
    let own = config.notifications.filter(NotificationsSection::reaches_somebody).map(Destinations::Board);
    let shared = cluster.map(|cluster| cluster.accounts().alert_settings()).transpose()?.flatten();
    if own.is_none() && shared.is_none() {
        return Err(        Error::invalid(format!(
            "{}, or set notifications.command=PROGRAM, or `echo notifications.webhook=https://ntfy.sh/TOPIC | {}`",
            of(
                folder.path(),
                "no notifications are configured: run `pinfold config set notifications.mail_to=ADDRESS`"
            ),
            command(folder.path(), "config set --stdin")
)));
    }
    let message =
        if message.is_empty() { format!("{} can reach you", config.cluster.peername) } else { message };
    let notice = Notice::test(message);
    let test = |destinations: Destinations, group| {
        let delivery = destinations.send(&notice);
        if let Some(cluster) = cluster.filter(|_| delivery.failed.is_empty()) {
            runtime::block_on(cluster.health().announce_passed_test(group));
        }
        delivery
    };
    let failed = shared
        .map(|shared| test(Destinations::Cluster(shared), AlertGroup::Cluster).failed)
        .unwrap_or_default();
    own.map_or(Ok(()), |own| test(own, AlertGroup::Board).into_result())?;
    failed.is_empty().then_some(()).ok_or_else(|| Error::unavailable(failed.join("; ")))
}

/// Watches the cluster, and tells people and the subscribers of its events. Without either it sleeps.
pub struct Notifier {
    cluster: Cluster,
    folder: PathBuf,
    delay: Duration,
    of_board: Option<Recipients>,
    of_cluster: Option<Recipients>,
    changes: Receiver<Event>,
    subscribers: Option<AlertTracker>,
    /// The last check since this board took its turn; the default is incomplete.
    content: ContentHealth,
    /// As last read. A failed read must neither end their problems nor hold back other alerts.
    backup: Option<BackupStatus>,
    mirror_problems: Vec<Problem>,
    full_survey: FullSurvey,
    started: Instant,
}

impl Notifier {
    pub fn new(cluster: Cluster, how: NotificationsSection, folder: PathBuf) -> Notifier {
        Notifier {
            delay: how.delay,
            of_board: how
                .reaches_somebody()
                .then(|| Recipients::new(&cluster, Destinations::Board(how), &folder)),
            of_cluster: None,
            changes: cluster.0.local.consensus().member_events(),
            cluster,
            folder,
            subscribers: None,
            content: ContentHealth::default(),
            backup: None,
            mirror_problems: Vec::new(),
            full_survey: FullSurvey::default(),
            started: Instant::now(),
        }
    }

    /// Fails while new settings are on their way to this board; the old ones apply until then.
    fn follow_settings(&mut self) -> Result<()> {
        while self.changes.try_recv().is_ok() {}
        let wanted = self.cluster.accounts().alert_settings()?.map(Destinations::Cluster);
        if wanted.as_ref() != self.of_cluster.as_ref().map(|group| &group.destinations) {
            self.of_cluster = wanted.map(|wanted| Recipients::new(&self.cluster, wanted, &self.folder));
            self.cluster.metrics().share_sent_alerts(AlertGroup::Cluster, None);
        }
        Ok(())
    }

    fn pause(&self) -> Duration {
        (self.delay / 4).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
    }

    /// For each group, whether it is this board's turn to send.
    fn turns(&mut self) -> Vec<bool> {
        let pause = self.pause();
        self.groups().map(|group| group.is_our_turn(pause)).collect()
    }

    fn groups(&mut self) -> impl Iterator<Item = &mut Recipients> {
        self.of_board.iter_mut().chain(&mut self.of_cluster)
    }

    fn tell_subscribers(&mut self, now: &Overview, expired: &ExpiredPins) {
        let Some(subscribers) = &mut self.subscribers else { return };
        for (change, notice) in subscribers.due_changes(now, expired, self.started.elapsed(), self.delay) {
            let notice = notice.and_then(|notice| serde_json::to_value(notice).ok());
            self.cluster.events().tell_subscribers(change.name(), change.lasts(), notice);
            subscribers.mark_sent(&change, expired, self.started.elapsed());
        }
    }
}

#[async_trait]
impl Worker for Notifier {
    fn name(&self) -> String {
        "notifier".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        let is_settled = self.follow_settings().is_ok();
        self.groups().for_each(Recipients::follow_tests);
        for group in self.groups() {
            group.announce().await;
        }
        let failed = Vec::from_iter(self.groups().flat_map(|group| group.failed.clone()));
        self.cluster.metrics().share_undelivered(&failed.join("; "));
        if is_settled && self.groups().next().is_none() {
            let changed = async { drop(next_event(&self.changes).await) };
            smol::future::or(self.cluster.events().until_subscribed(), changed).await;
        }
        runtime::sleep(self.pause()).await;
    }

    async fn work(&mut self) -> Result<()> {
        let (cluster, delay) = (self.cluster.clone(), self.delay);
        let had_turn = self.turns().contains(&true);
        if !cluster.events().has_subscribers() {
            self.subscribers = None;
        } else if self.subscribers.is_none() {
            self.subscribers = Some(AlertTracker::from_now(&cluster.events().expired()));
        }
        if !had_turn && self.subscribers.is_none() {
            (self.content, self.full_survey) = Default::default();
            return Ok(());
        }
        match cluster.health().content_health().await {
            Ok(survey) if survey.complete => {
                (self.content, self.full_survey) = (survey, FullSurvey::default())
            }
            // The other boards' problems can begin. None ends while the survey is incomplete.
            Ok(survey) if !survey.unanswered.is_empty() => self.content = survey,
            Ok(_) => {
                let cluster = cluster.clone();
                if let Some(all) =
                    self.full_survey.poll(async move { cluster.health().full_content_health().await })
                {
                    self.content = all;
                }
            }
            Err(error) => log::debug!(target: "notices", "cannot check the content: {error}"),
        }
        let backup_read = cluster.backup_jobs().status().await.map(|backup| self.backup = backup);
        let mirrors_read =
            crate::mirrors::stale_mirrors(&cluster.0.local).map(|all| self.mirror_problems = all);
        let vitals = cluster.health().vitals(false).await;
        // The survey can take seconds, in which a board that has come back may have taken over.
        let turns = self.turns();
        let mut now = Overview::of(cluster.health().consensus_health(), self.content.clone())
            .with_backup(self.backup.clone())
            .with_vitals(vitals);
        now.attention.extend(self.mirror_problems.iter().cloned());
        let expired = cluster.events().expired();
        self.tell_subscribers(&now, &expired);
        let mut outcome = backup_read.and(mirrors_read);
        for (group, is_our_turn) in self.groups().zip(turns) {
            if is_our_turn {
                outcome = outcome.and(group.send_due_alerts(&now, &expired, delay).await);
            }
        }
        outcome
    }
}
