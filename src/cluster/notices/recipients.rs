//! One group of people who get alerts: whether it is this board's turn to send them, and the retries.

use super::alert_tracker::AlertTracker;
use super::sending::{Destinations, Notice};
use crate::{Cluster, ExpiredPins, Overview};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Backoff};
use pinfold_peer::monitor::AlertGroup;
use std::path::Path;
use std::time::{Duration, Instant};

/// The initial delay before an undelivered notice is retried; it doubles up to `MAX_RETRY_DELAY`.
const RETRY_DELAY: Duration = Duration::from_secs(30);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1_800);

pub(super) struct Recipients {
    cluster: Cluster,
    group: AlertGroup,
    pub(super) destinations: Destinations,
    tracker: AlertTracker,
    started: Instant,
    /// Whether a ping has announced that this board can reach these recipients.
    is_announced: bool,
    backoff: Backoff,
    /// Why the last alert was not delivered, and the earliest time of the next attempt.
    undelivered: Option<(Error, Instant)>,
    /// The errors of the channels on which the last alert failed.
    pub(super) failed: Vec<String>,
}

impl Recipients {
    /// The record of sent alerts is kept in the peer's `folder`.
    pub(super) fn new(cluster: &Cluster, destinations: Destinations, folder: &Path) -> Recipients {
        let (group, file) = match destinations {
            Destinations::Board(_) => (AlertGroup::Board, "notices.json"),
            Destinations::Cluster(_) => (AlertGroup::Cluster, "cluster-notices.json"),
        };
        Recipients {
            cluster: cluster.clone(),
            group,
            destinations,
            tracker: AlertTracker::remembered(folder.join(file)),
            started: Instant::now(),
            is_announced: false,
            backoff: Backoff::new(RETRY_DELAY, MAX_RETRY_DELAY),
            undelivered: None,
            failed: Vec::new(),
        }
    }

    /// Puts the sent alerts into this board's pings.
    fn share(&self) {
        self.cluster
            .metrics()
            .share_sent_alerts(self.group, Some(self.tracker.sent_alerts(self.started.elapsed())));
    }

    /// Like `share`, but pings at once the first time: members that do not know of each other would all send
    /// alerts.
    pub(super) async fn announce(&mut self) {
        self.share();
        if !std::mem::replace(&mut self.is_announced, true) {
            self.cluster.health().ping_all().await;
        }
    }

    /// Merges what the other members have sent, and returns whether it is our turn to send. Members check
    /// every `pause`.
    pub(super) fn is_our_turn(&mut self, pause: Duration) -> bool {
        let (others, expired) =
            (self.cluster.metrics().alert_senders(self.group), self.cluster.events().expired());
        others.iter().for_each(|(_, told)| self.tracker.hear(told, &expired, self.started.elapsed()));
        if others.iter().any(|(peer, _)| *peer < self.cluster.0.local.me()) {
            // The other member may have started its delay one ping before our last turn, and must receive our
            // ping before it would send the same alert.
            return self.tracker.ledger.hand_over(self.cluster.0.local.settings.ping_interval + pause / 2);
        }
        self.tracker.ledger.take_turn(self.started.elapsed());
        true
    }

    /// Forgets failures once a test has reached these people, and retries an undelivered alert without the
    /// pause.
    pub(super) fn follow_tests(&mut self) {
        if self.cluster.metrics().take_passed_test(self.group) {
            (self.undelivered, self.failed) = (None, Vec::new());
            self.backoff.note(true);
        }
    }

    /// Fails if an alert is left undelivered.
    pub(super) async fn send_due_alerts(
        &mut self,
        now: &Overview,
        expired: &ExpiredPins,
        delay: Duration,
    ) -> Result<()> {
        let mut outcome = Ok(());
        for (change, notice) in self.tracker.due_changes(now, expired, self.started.elapsed(), delay) {
            if let Some(notice) = notice {
                if let Err(error) = self.deliver(notice).await {
                    outcome = Err(error);
                    continue;
                }
            }
            self.tracker.mark_sent(&change, expired, self.started.elapsed());
            self.share();
            // Ping at once, so that a member that takes over now does not repeat the alert.
            self.cluster.health().ping_all().await;
        }
        outcome
    }

    async fn deliver(&mut self, notice: Notice) -> Result<()> {
        if let Some((error, _)) = self.undelivered.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Err(error.clone());
        }
        // An earlier test says nothing about this attempt.
        self.cluster.metrics().take_passed_test(self.group);
        let destinations = self.destinations.clone();
        let delivery = runtime::unblock(move || destinations.send(&notice)).await;
        self.failed.clone_from(&delivery.failed);
        let pause = self.backoff.pause().max(delivery.wait.unwrap_or_default());
        let delivered = delivery.into_result();
        self.backoff.note(delivered.is_ok());
        delivered.inspect_err(|error| {
            log::warn!(target: "notices", "an alert could not be delivered, next attempt in {pause:?}: {error}");
            self.undelivered = Some((error.clone(), Instant::now() + pause));
        })
    }
}
