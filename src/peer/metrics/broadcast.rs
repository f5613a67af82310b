//! Sends our metrics to the other members, so that none misses a renewal.
//!
//! A metric lives for two rounds. A member that misses one (it is starting, is stalled, or does not know yet
//! that we are a member) would get the next just as the last expires, and mistake a healthy peer for a silent
//! one. So a member that missed a round, or has just connected, is sent all current readings until it
//! acknowledges them. There is at most one such task per member. It ends with the connection, since a new
//! connection starts another.

use super::MetricsService;
use crate::monitor::{AlertGroup, MetricReading, Monitor, SentAlerts, PING};
use crate::rpc::Handlers;
use async_channel::Receiver;
use async_trait::async_trait;
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed, Backoff};
use pinfold_base::types::FailedLogins;
use pinfold_base::worker::{next_event, Round, Worker};
use pinfold_net::rpc::Method;
use pinfold_net::HostEvent;
use pinfold_state::codec::cut;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long one peer may take to receive our metrics.
const PUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// The initial delay before resending; it doubles up to `MAX_RETRY_DELAY`.
const RETRY_DELAY: Duration = Duration::from_millis(250);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long after our start members may take to send their metrics, and how long `until_settled` waits for
/// them.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// The maximum length of a delivery error in a ping, in bytes.
const MAX_REASON: usize = 500;
/// How often `until_settled` checks for new metrics.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(crate) struct MissedReadings {
    /// Counts the member's misses, to detect one that happens during a resend.
    times: u64,
    /// Withdrawn metrics. All others are resent with their current values.
    withdrawn: Vec<MetricReading>,
}

const METRICS: Method<Vec<MetricReading>, ()> = Method::of_members("cluster.metrics", PUSH_TIMEOUT);

pub(crate) fn answers(calls: &Handlers<'_, MetricsService>) {
    calls.repeatedly(&METRICS, |service, sender, readings| {
        Box::pin(async move { receive(service, sender, readings) })
    });
}

fn receive(service: &MetricsService, sender: PeerId, readings: Vec<MetricReading>) -> Result<()> {
    if !service.local.member_ids().contains(&sender) {
        // A peer that has just joined does not know the other members yet; they retry shortly.
        return Err(Error::unavailable("this peer is still catching up with the membership"));
    }
    let shared = &service.readings;
    let node = |of: &Monitor| of.last_ping(&sender).map(|ping| ping.ipfs_id);
    let new = {
        let mut monitor = shared.lock();
        let before = node(&monitor);
        monitor.take(sender, readings, shared.now_ms(), Timestamp::now());
        node(&monitor) != before
    };
    if new {
        service.new_node.notify();
    }
    Ok(())
}

/// How long Removed keeps items, and how many versions of a file, where no folder says otherwise.
#[derive(Clone, Copy)]
pub struct DefaultRetention {
    pub time: Duration,
    pub versions: u32,
    /// False if a board has not been heard since this peer started. Its limits may be higher.
    pub is_certain: bool,
}

impl MetricsService {
    /// Sends readings to every connected member, and retries in the background on failure.
    #[boxed]
    pub async fn send_to_all(self: &Arc<Self>, readings: &[MetricReading]) {
        let host = self.local.rpc.host();
        let mut connected = self.local.member_ids();
        connected.retain(|peer| *peer != self.local.me && host.is_connected(peer));
        self.metrics_calls.lock().retain(|peer, _| connected.contains(peer));
        let told = connected.into_iter().map(|peer| async move {
            if self.send_to(peer, readings).await.is_err() {
                self.resend_until_acked(peer, readings, RETRY_DELAY);
            }
        });
        futures::future::join_all(told).await;
    }

    async fn send_to(&self, peer: PeerId, readings: &[MetricReading]) -> Result<()> {
        // A hung peer must not delay the next round until the metrics have expired at the others.
        let limit = PUSH_TIMEOUT.min(self.local.settings.ping_interval / 2);
        let mut call = self.metrics_calls.lock().remove(&peer);
        let told =
            self.local.rpc.ask_again(peer, &METRICS.within(limit), &readings.to_vec(), &mut call).await;
        self.metrics_calls.lock().extend(call.map(|call| (peer, call)));
        if let Err(error) = &told {
            log::debug!(target: "monitor", "metrics did not reach {peer}: {error}");
        }
        told
    }

    /// Sends a member all current readings, starting after `pause`, until it acknowledges them.
    pub fn resend_until_acked(
        self: &Arc<Self>,
        peer: PeerId,
        readings: &[MetricReading],
        mut pause: Duration,
    ) {
        {
            let mut all = self.missed.lock();
            let is_resending = all.contains_key(&peer);
            let missed = all.entry(peer).or_default();
            missed.times += 1;
            for taken_back in readings.iter().filter(|r| r.ttl_ms == 0) {
                missed.withdrawn.retain(|r| r.name != taken_back.name);
                missed.withdrawn.push(taken_back.clone());
            }
            if is_resending {
                return;
            }
        }
        let service = self.clone();
        runtime::spawn(async move {
            let mut backoff = Backoff::new(RETRY_DELAY, MAX_RETRY_DELAY);
            loop {
                runtime::sleep(pause).await;
                let (times, all) = service.all_readings(&peer);
                // Giving up is safe: a peer is sent everything again when it becomes a member or reconnects.
                let gone = !service.local.member_ids().contains(&peer)
                    || !service.local.rpc.host().is_connected(&peer);
                if gone || service.send_to(peer, &all).await.is_ok() {
                    let mut missed = service.missed.lock();
                    if missed.get(&peer).is_none_or(|missed| missed.times == times) {
                        missed.remove(&peer);
                        return;
                    }
                }
                pause = backoff.pause();
                backoff.failed();
            }
        })
        .detach();
    }

    /// The peer's miss count, and our current readings plus the withdrawals that it has missed.
    fn all_readings(&self, peer: &PeerId) -> (u64, Vec<MetricReading>) {
        let readings = &self.readings;
        let mut all = readings.lock().readings(&self.local.me, readings.now_ms());
        let missed = self.missed.lock();
        let Some(missed) = missed.get(peer) else { return (0, all) };
        let withdrawn =
            missed.withdrawn.iter().filter(|r| !all.iter().any(|now| now.name == r.name)).cloned();
        let withdrawn: Vec<MetricReading> = withdrawn.collect();
        all.extend(withdrawn);
        (missed.times, all)
    }

    /// Includes the alerts that this peer has sent in its pings, so that another member can take over.
    pub fn share_sent_alerts(&self, group: AlertGroup, told: Option<SentAlerts>) {
        self.told.lock()[group as usize] = told;
    }

    /// Includes the expiry of our HTTP APIs' certificate in our pings; `None` unless it expires soon.
    pub fn share_certificate_end(&self, ends: Option<Timestamp>) {
        *self.certificate_ends.lock() = ends.map(|ends| ends.secs);
    }

    /// When a member's HTTP certificate expires, according to its last ping.
    pub fn certificate_ends(&self, member: &PeerId) -> Option<Timestamp> {
        self.readings.lock().last_ping(member)?.certificate_ends.map(Timestamp::from_secs)
    }

    /// Includes in our pings why our last notice was not delivered; empty if it was.
    pub fn share_undelivered(&self, why: &str) {
        *self.undelivered.lock() = cut(why, MAX_REASON).to_owned();
    }

    /// Withdraws the report of an undelivered alert. If the report covered the other group too, the notifier
    /// repeats it.
    pub fn note_passed_test(&self, group: AlertGroup) {
        self.passed_tests.lock()[group as usize] = true;
        self.share_undelivered("");
    }

    pub fn take_passed_test(&self, group: AlertGroup) -> bool {
        std::mem::take(&mut self.passed_tests.lock()[group as usize])
    }

    /// The highest `versions_kept_for` and `versions_kept` of the boards, since any of them may have promised its own.
    pub fn default_retention(&self) -> DefaultRetention {
        let (own, mut others) = (&self.local.settings, self.local.holder_ids());
        others.retain(|board| *board != self.local.me);
        let mut highest =
            DefaultRetention { time: own.versions_kept_for, versions: own.versions_kept, is_certain: true };
        let monitor = self.readings.lock();
        for ping in others.iter().map(|board| monitor.last_ping(board)) {
            highest.is_certain &= ping.is_some();
            let (seconds, versions) = ping.and_then(|ping| ping.retention).unwrap_or_default();
            highest.time = highest.time.max(Duration::from_secs(seconds));
            highest.versions = highest.versions.max(versions);
        }
        highest
    }

    pub fn undelivered(&self, member: &PeerId) -> String {
        self.readings.lock().last_ping(member).map_or_else(String::new, |ping| ping.undelivered)
    }

    pub fn failed_logins(&self, member: &PeerId) -> Option<FailedLogins> {
        if *member == self.local.me {
            self.local.accounts().failures.alarm()
        } else {
            self.readings.lock().last_ping(member)?.failed_logins
        }
    }

    /// The other live members that send notices, with the alerts that each has sent.
    pub fn alert_senders(&self, group: AlertGroup) -> Vec<(PeerId, SentAlerts)> {
        let readings = &self.readings;
        let monitor = readings.lock();
        let now = readings.now_ms();
        let alive = |peer: &PeerId| *peer != self.local.me && monitor.reading(PING, peer, now).is_some();
        let told = |peer: PeerId| {
            let ping = monitor.last_ping(&peer)?;
            let told = match group {
                AlertGroup::Board => ping.told,
                AlertGroup::Cluster => ping.told_for_cluster,
            };
            Some((peer, told?))
        };
        self.local.member_ids().into_iter().filter(alive).filter_map(told).collect()
    }

    /// Waits briefly until `fewest` members can take a pin, if some are about to send their metrics. After a
    /// power cut, the cluster must not refuse a pin that it could accept a moment later.
    #[boxed]
    pub async fn until_settled(&self, fewest: i32) {
        // A negative factor means every peer, so there is nothing to allocate.
        let Ok(fewest) = usize::try_from(fewest) else { return };
        let needs_own_store = self.local.ipfs.is_opening() && self.candidates().len() < fewest;
        if needs_own_store {
            pinfold_ipfs::slow_disk::wait_for_store(&*self.local.ipfs).await;
        }
        let until = Instant::now() + SETTLE_TIME;
        while self.candidates().len() < fewest
            && self.local.holder_ids().len() >= fewest
            && (needs_own_store || self.is_settling())
            && Instant::now() < until
        {
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    fn is_settling(&self) -> bool {
        let readings = &self.readings;
        if readings.started.elapsed() < SETTLE_TIME {
            return true;
        }
        let monitor = readings.lock();
        let now = readings.now_ms();
        let host = self.local.rpc.host();
        // A reachable peer will soon renew a metric that has just expired. One that expired long ago is no
        // longer being sent, for example because the store is full.
        let late = |name: &str, peer: &PeerId| {
            let until = monitor.valid_until(name, peer).filter(|until| *until <= now);
            until.is_some_and(|until| now - until < SETTLE_TIME.as_millis() as u64)
        };
        let names = &self.local.settings.allocate_by;
        self.local.holder_ids().iter().filter(|peer| host.answers(peer) && !monitor.is_full(peer)).any(
            |peer| monitor.reading(PING, peer, now).is_none() || names.iter().any(|name| late(name, peer)),
        )
    }
}

/// Sends all metrics to a member as soon as it connects, because allocation depends on them.
pub(super) struct InitialSender {
    service: Arc<MetricsService>,
    events: Receiver<HostEvent>,
    connected: Option<PeerId>,
}

impl InitialSender {
    pub(super) fn new(service: &Arc<MetricsService>) -> Self {
        InitialSender { service: service.clone(), events: service.local.rpc.host().events(), connected: None }
    }
}

#[async_trait]
impl Worker for InitialSender {
    fn name(&self) -> String {
        "metrics-greeting".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        while self.connected.is_none() {
            if let HostEvent::Connected(peer) = next_event(&self.events).await {
                self.connected = Some(peer);
            }
        }
    }

    async fn work(&mut self) -> Result<()> {
        if let Some(peer) = self.connected.take() {
            self.service.resend_until_acked(peer, &[], Duration::ZERO);
        }
        Ok(())
    }
}
