//! What peers say about themselves (metrics), and who has gone silent (alerts). Pure: the caller passes in
//! the time.
//!
//! A [`Metric`] lives for its TTL, measured by the receiver's monotonic clock, so that a peer whose
//! clock is a year off is as good as any other. Only the last value of each (name, peer) is kept.

pub mod liveness;

use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::{Alert, FailedLogins, Metric};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Most alerts kept; the oldest go first.
pub const MAX_ALERTS: usize = 1_000;
/// Most metric names accepted from one peer.
pub const MAX_NAMES: usize = 64;
/// Longest metric name, bytes.
pub const MAX_NAME: usize = 128;
/// Longest metric value, bytes (a ping with its addresses).
pub const MAX_VALUE: usize = 8 << 10;
/// Longer TTLs are capped to this.
pub const MAX_TTL: Duration = Duration::from_secs(24 * 3600);
/// Metric that says that a peer is alive.
pub const PING: &str = "ping";
/// Metric of the bytes that a peer can still store.
pub const FREE_SPACE: &str = "freespace";
/// Metric of a peer that is drained: it takes no new pins. It is sent with the ping, and no alert is raised
/// for it.
pub const DRAINED: &str = "drained";
/// Metric of a peer whose store is unavailable, with the outage's duration in milliseconds. Also sent with
/// the ping.
pub const CONTENT_AWAY: &str = "content-away";
/// The weight of the [`CONTENT_AWAY`] reading while the store is being opened.
pub const STORE_OPENING: i64 = 1;

/// A metric as a peer sends it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetricReading {
    /// `ping`, `freespace`, `tag:group`, …
    pub name: String,
    pub value: String,
    /// For allocation: more is better.
    pub weight: i64,
    /// Spread over values instead of ordering by weight.
    pub partitionable: bool,
    /// The time to live, in milliseconds; 0 withdraws the metric.
    pub ttl_ms: u64,
}

/// The alerts that have been sent, by problem name.
pub type SentAlerts = BTreeMap<String, SentAlert>;

/// Whose settings name the recipients of alerts.
#[derive(Clone, Copy, Debug)]
pub enum AlertGroup {
    Board,
    Cluster,
}

/// What has been sent about one problem. Ages are in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentAlert {
    /// The age of the notice that the problem began.
    pub begun: u64,
    /// The age of the latest notice about the problem.
    pub heard: u64,
    /// Whether the problem is ongoing, as far as the recipients know.
    pub lasts: bool,
    /// How many pins an alert about lost content has named. Releases before 0.30 do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

/// The value of a `ping` metric.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ping {
    pub peer_name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ipfs_id: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ipfs_addresses: Vec<String>,
    /// The peer's pinfold release; 0.1 does not send it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The alerts sent to the recipients in the peer's service.json; absent if it has no such recipients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub told: Option<SentAlerts>,
    /// The same for the recipients of the cluster's own settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub told_for_cluster: Option<SentAlerts>,
    /// When a certificate of the peer's HTTP APIs expires, in Unix time; absent unless that is soon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_ends: Option<i64>,
    /// Why the peer's last notice failed on at least one channel.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub undelivered: String,
    /// Absent for a private board.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public: Option<pinfold_base::types::PublicBoard>,
    /// Failed logins at the peer, while there are enough for an alert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_logins: Option<FailedLogins>,
    /// The highest cluster version that the peer speaks (see `pinfold_state::version`); 0 if absent.
    #[serde(default)]
    pub speaks: u16,
    /// Equal for peers on one machine; absent before 0.12.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub machine: String,
    /// How many copies the peer is verifying so that others can be dropped; absent for none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verifying: Option<u64>,
    /// The URL of the peer's page, while other machines can reach it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
    /// The cluster's name, while another device keeps this board from answering it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_name: Option<String>,
    /// The peer's `versions_kept_for` in seconds, and its `versions_kept`; absent before 0.30.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<(u64, u32)>,
}

/// A number for the machine with this name.
pub fn machine_id(name: &[u8]) -> u64 {
    Sha256::digest(name).iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte))
}

/// The machine that a ping names.
fn machine_in(ping: &str) -> Option<u64> {
    let ping: Ping = serde_json::from_str(ping).ok()?;
    u64::from_str_radix(&ping.machine, 16).ok()
}

#[derive(Clone, Debug)]
struct StoredReading {
    reading: MetricReading,
    received: Timestamp,
    expires_ms: u64,
    alerted: bool,
    /// The machine that a ping names, parsed once because every allocation asks for it.
    machine: Option<u64>,
}

/// The last readings of everybody, and the alerts.
#[derive(Debug, Default)]
pub struct Monitor {
    readings: BTreeMap<(String, PeerId), StoredReading>,
    alerts: VecDeque<Alert>,
}

impl Monitor {
    /// Stores a peer's readings, ignoring any that exceed the limits. `now_ms` is monotonic; `wall` is only
    /// for display.
    pub fn take(&mut self, peer: PeerId, readings: Vec<MetricReading>, now_ms: u64, wall: Timestamp) {
        for reading in readings.into_iter().take(MAX_NAMES) {
            if reading.name.len() > MAX_NAME || reading.value.len() > MAX_VALUE {
                continue;
            }
            let known = self.readings.keys().filter(|(_, p)| *p == peer).count();
            let key = (reading.name.clone(), peer);
            if known >= MAX_NAMES && !self.readings.contains_key(&key) {
                continue;
            }
            if reading.ttl_ms == 0 {
                // The metric was withdrawn.
                self.readings.remove(&key);
                continue;
            }
            // Never shorten the life: a resent reading, with its remaining TTL, may arrive after a later
            // renewal.
            let promised = self.readings.get(&key).map_or(0, |last| last.expires_ms);
            let expires_ms = promised.max(now_ms + reading.ttl_ms.min(MAX_TTL.as_millis() as u64));
            let machine = if reading.name == PING { machine_in(&reading.value) } else { None };
            let stored = StoredReading { reading, received: wall, expires_ms, alerted: false, machine };
            self.readings.insert(key, stored);
        }
    }

    pub fn retain(&mut self, members: &[PeerId]) {
        self.readings.retain(|(_, peer), _| members.contains(peer));
    }

    /// Names that any peer has sent.
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.readings.keys().map(|(name, _)| name.clone()).collect();
        names.dedup();
        names
    }

    /// The valid reading of a peer.
    pub fn reading(&self, name: &str, peer: &PeerId, now_ms: u64) -> Option<&MetricReading> {
        let stored = self.readings.get(&(name.to_string(), *peer))?;
        (stored.expires_ms > now_ms).then_some(&stored.reading)
    }

    /// When a peer's last reading expires or expired; `None` if it never sent one.
    pub fn valid_until(&self, name: &str, peer: &PeerId) -> Option<u64> {
        Some(self.readings.get(&(name.to_string(), *peer))?.expires_ms)
    }

    /// All valid readings of a peer, each with the life it has left.
    pub fn readings(&self, peer: &PeerId, now_ms: u64) -> Vec<MetricReading> {
        let own = self.readings.iter().filter(|((_, p), stored)| p == peer && stored.expires_ms > now_ms);
        own.map(|(_, stored)| MetricReading { ttl_ms: stored.expires_ms - now_ms, ..stored.reading.clone() })
            .collect()
    }

    /// The last `ping` of a peer, even if it has expired.
    pub fn last_ping(&self, peer: &PeerId) -> Option<Ping> {
        let stored = self.readings.get(&(PING.to_string(), *peer))?;
        serde_json::from_str(&stored.reading.value).ok()
    }

    /// The machine that a peer last reported; one of its own if it reported none.
    pub fn machine(&self, peer: &PeerId) -> u64 {
        let reported = self.readings.get(&(PING.to_string(), *peer)).and_then(|ping| ping.machine);
        reported.unwrap_or_else(|| machine_id(&peer.to_bytes()))
    }

    /// The free space that a peer last reported, in bytes. A full peer reports 0 once and then nothing, so
    /// the reading counts even after it has expired.
    pub fn free_space(&self, peer: &PeerId) -> Option<u64> {
        self.readings.get(&(FREE_SPACE.to_string(), *peer))?.reading.value.parse().ok()
    }

    pub fn is_full(&self, peer: &PeerId) -> bool {
        self.free_space(peer) == Some(0)
    }

    /// Valid metrics of these peers as JSON shapes, sorted by peer.
    pub fn metrics(&self, name: &str, members: &[PeerId], now_ms: u64, wall: Timestamp) -> Vec<Metric> {
        let mut found: Vec<Metric> = members
            .iter()
            .filter_map(|peer| {
                let stored = self.readings.get(&(name.to_string(), *peer))?;
                (stored.expires_ms > now_ms).then(|| metric(peer, stored, now_ms, wall))
            })
            .collect();
        found.shared_sort_by(|a, b| a.peer.cmp(&b.peer));
        found
    }

    /// Raises an alert for each reading of a member that has expired since the last check. Returns the new
    /// ones.
    pub fn check(&mut self, members: &[PeerId], now_ms: u64, wall: Timestamp) -> Vec<Alert> {
        let mut new = Vec::new();
        for ((name, peer), stored) in &mut self.readings {
            let quiet = name == DRAINED || name == CONTENT_AWAY;
            if !quiet && stored.expires_ms <= now_ms && !stored.alerted && members.contains(peer) {
                stored.alerted = true;
                let mut metric = metric(peer, stored, now_ms, wall);
                metric.valid = true;
                new.push(Alert { metric, triggered_at: wall });
            }
        }
        for alert in &new {
            self.alerts.push_front(alert.clone());
        }
        self.alerts.truncate(MAX_ALERTS);
        new
    }

    /// Adds a follow-up to an alert from [`Monitor::check`].
    pub fn raise(&mut self, alert: Alert) {
        self.alerts.push_front(alert);
        self.alerts.truncate(MAX_ALERTS);
    }

    /// Newest first.
    pub fn alerts(&self) -> Vec<Alert> {
        self.alerts.iter().cloned().collect()
    }
}

fn metric(peer: &PeerId, stored: &StoredReading, now_ms: u64, wall: Timestamp) -> Metric {
    let left = stored.expires_ms as i64 - now_ms as i64;
    Metric {
        name: stored.reading.name.clone(),
        peer: peer.to_string(),
        value: stored.reading.value.clone(),
        expire: wall.unix_nanos().saturating_add(left.saturating_mul(1_000_000)),
        valid: stored.expires_ms > now_ms,
        weight: stored.reading.weight,
        partitionable: stored.reading.partitionable,
        received_at: stored.received.unix_nanos(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(name: &str, ttl_ms: u64) -> MetricReading {
        MetricReading { name: name.into(), value: "1".into(), weight: 1, partitionable: false, ttl_ms }
    }

    #[test]
    fn a_silent_peer_raises_one_alert_until_it_speaks_again() {
        let (peer, mut monitor, wall) = (PeerId::random(), Monitor::default(), Timestamp::from_secs(0));
        monitor.take(peer, vec![reading(PING, 30)], 0, wall);
        assert!(monitor.check(&[peer], 29, wall).is_empty());
        assert_eq!(monitor.check(&[peer], 30, wall).len(), 1);
        assert!(monitor.check(&[peer], 31, wall).is_empty(), "once is enough");
        monitor.take(peer, vec![reading(PING, 30)], 40, wall);
        assert!(monitor.check(&[peer], 50, wall).is_empty());
        assert_eq!(monitor.check(&[peer], 70, wall).len(), 1);
        assert_eq!(monitor.alerts().len(), 2);
    }

    #[test]
    fn a_late_copy_of_a_reading_does_not_take_life_from_its_renewal() {
        let (peer, mut monitor, wall) = (PeerId::random(), Monitor::default(), Timestamp::from_secs(0));
        monitor.take(peer, vec![reading(PING, 30)], 0, wall);
        monitor.take(peer, vec![reading(PING, 30)], 15, wall);
        monitor.take(peer, vec![reading(PING, 15)], 15, wall);
        assert!(monitor.reading(PING, &peer, 30).is_some() && monitor.check(&[peer], 30, wall).is_empty());
        assert!(monitor.reading(PING, &peer, 45).is_none());
        monitor.take(peer, vec![reading(PING, 30), reading(PING, 0)], 50, wall);
        assert!(monitor.reading(PING, &peer, 50).is_none(), "what is taken back is gone at once");
    }

    #[test]
    fn a_removed_peer_raises_no_alert_and_shows_no_metric() {
        let (peer, mut monitor, wall) = (PeerId::random(), Monitor::default(), Timestamp::from_secs(0));
        monitor.take(peer, vec![reading(PING, 30)], 0, wall);
        assert_eq!(monitor.metrics(PING, &[peer], 1, wall).len(), 1);
        assert!(monitor.metrics(PING, &[], 1, wall).is_empty());
        assert!(monitor.check(&[], 100, wall).is_empty());
    }

    #[test]
    fn a_flood_of_names_is_bounded() {
        let (peer, mut monitor, wall) = (PeerId::random(), Monitor::default(), Timestamp::from_secs(0));
        for i in 0..10 {
            let batch = (0..100).map(|n| reading(&format!("m{i}-{n}"), 30)).collect();
            monitor.take(peer, batch, 0, wall);
        }
        assert!(monitor.names().len() <= MAX_NAMES);
    }
}
