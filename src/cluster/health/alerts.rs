//! Raises an alert when a member has not renewed a metric.

use super::HealthService;
use async_trait::async_trait;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::types::Metric;
use pinfold_base::worker::{Round, Worker};
use pinfold_peer::monitor::PING;
use pinfold_peer::placement::repin::report_unreplaced;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A task that wakes this much too late was stalled: the board was suspended or overloaded.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

pub(super) struct AlertCheck(pub(super) Arc<HealthService>);

#[async_trait]
impl Worker for AlertCheck {
    fn name(&self) -> String {
        "alerts".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        let interval = self.0.local.settings.check_interval;
        loop {
            let began = Instant::now();
            runtime::sleep_approximately(interval).await;
            // After a stall, the others only seem silent. Wait another interval for their metrics to be
            // processed.
            if began.elapsed() <= interval + STALL_THRESHOLD {
                return;
            }
        }
    }

    async fn work(&mut self) -> Result<()> {
        let HealthService { local, metrics, placement, .. } = &*self.0;
        let members = local.member_ids();
        let new = metrics.readings.lock().check(&members, metrics.readings.now_ms(), Timestamp::now());
        for alert in new {
            let Metric { peer, name, received_at, .. } = &alert.metric;
            let last = Timestamp::from_unix_nanos(*received_at).plain();
            if name != PING {
                log::warn!(target: "monitor", "{peer} has not renewed its metric {name} since {last} UTC");
                continue;
            }
            log::warn!(target: "monitor", "{peer} has been silent since {last} UTC");
            if !local.settings.repin {
                runtime::spawn(report_unreplaced(placement.clone(), alert)).detach();
            }
        }
        Ok(())
    }
}
