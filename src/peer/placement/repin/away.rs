//! Live peers whose content is unavailable because the disk with their blocks is missing.
//!
//! Such a peer reports the outage's duration with each ping, by its own monotonic clock, and withdraws the
//! metric as soon as the disk is back. The leader treats it like a peer that has been silent for that long:
//! after the grace period its copies are replaced. Allocation excludes it at once. The time does not run
//! while the peer is opening its store.

use crate::monitor::liveness::Presence;
use crate::monitor::{MetricReading, Monitor, CONTENT_AWAY, STORE_OPENING};
use crate::placement::PlacementService;
use async_trait::async_trait;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_ipfs::slow_disk::OpenedSignal;
use pinfold_ipfs::StoreUnavailable;
use std::sync::Arc;
use std::time::Duration;

/// How often to check whether the store has gone or come back.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl PlacementService {
    /// The reading to send with each ping while the store is unavailable.
    pub fn content_away(&self) -> Option<MetricReading> {
        let ttl_ms = (self.local.settings.ping_interval * 2).as_millis() as u64;
        self.local.ipfs.away().map(|away| reading(&away, ttl_ms))
    }

    /// The presence to assume for a live peer whose store is unavailable; `None` if it is available.
    pub(super) fn copies_of(&self, monitor: &Monitor, peer: &PeerId, now: u64) -> Option<Presence> {
        let metric = monitor.reading(CONTENT_AWAY, peer, now)?;
        let away = Duration::from_millis(metric.value.parse().unwrap_or(0));
        Some(presence(away, self.local.settings.repin_grace))
    }
}

fn reading(away: &StoreUnavailable, ttl_ms: u64) -> MetricReading {
    let (millis, weight) =
        if away.is_opening { (0, STORE_OPENING) } else { (away.since.elapsed().as_millis(), 0) };
    MetricReading {
        name: CONTENT_AWAY.into(),
        value: millis.to_string(),
        weight,
        partitionable: false,
        ttl_ms,
    }
}

fn presence(away: Duration, grace: Duration) -> Presence {
    if away >= grace {
        Presence::Gone
    } else {
        Presence::Silent
    }
}

/// Reports at once when the store goes or comes back. Until the next ping, the others would otherwise keep
/// allocating to this peer, or replace copies that are available again.
pub(crate) struct AwayReporter {
    service: Arc<PlacementService>,
    was_away: bool,
    opened: OpenedSignal,
}

impl AwayReporter {
    pub(crate) fn new(service: &Arc<PlacementService>) -> Self {
        let ipfs = &service.local.ipfs;
        // The first ping reports an opening, which may be over before the first round here.
        AwayReporter {
            service: service.clone(),
            was_away: ipfs.is_opening(),
            opened: OpenedSignal::new(ipfs),
        }
    }
}

#[async_trait]
impl Worker for AwayReporter {
    fn name(&self) -> String {
        "content-disk".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if last.is_some() {
            smol::future::or(runtime::sleep_approximately(POLL_INTERVAL), self.opened.wait()).await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        let away = self.service.content_away();
        if away.is_some() == std::mem::replace(&mut self.was_away, away.is_some()) {
            return Ok(());
        }
        // A TTL of 0 withdraws the metric.
        let metric = away.unwrap_or_else(|| MetricReading {
            name: CONTENT_AWAY.into(),
            value: "0".into(),
            weight: 0,
            partitionable: false,
            ttl_ms: 0,
        });
        self.service.metrics.keep(vec![metric.clone()]);
        self.service.metrics.send_to_all(&[metric]).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn copies_out_of_reach_count_as_those_of_a_silent_peer() {
        let s = Duration::from_secs;
        assert_eq!(presence(s(0), s(30)), Presence::Silent);
        assert_eq!(presence(s(29), s(30)), Presence::Silent);
        assert_eq!(presence(s(30), s(30)), Presence::Gone);
        assert_eq!(presence(s(0), s(0)), Presence::Gone, "without grace at once");
        let away = StoreUnavailable { cause: "gone".into(), since: Instant::now(), is_opening: false };
        let metric = reading(&away, 30_000);
        assert!(metric.value.parse::<u64>().is_ok_and(|ms| ms < 10_000) && metric.ttl_ms == 30_000);
    }
}
