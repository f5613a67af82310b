//! Schedules the tracker's scans.
//!
//! Every `state_sync_interval`, the state is compared with the records ([`StateComparison`]). Every
//! `ipfs_sync_interval`, the records are compared with IPFS and external changes are undone. Every
//! `pin_recover_interval`, all outstanding work is retried too.
//!
//! When the IPFS node comes back, restarts or is replaced, everything is compared and retried at once: it may
//! have been wiped, and failures from the outage need not wait for their back-off. The embedded node's pins
//! are listed only then.
//!
//! Comparisons never run in a tight loop: they keep a minimum gap, and back off after a failure.

use super::runner::{log_error, report, Inner};
use super::scan;
use async_trait::async_trait;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, Backoff};
use pinfold_base::worker::{Round, Worker};
use pinfold_ipfs::NodeRun;
use pinfold_state::Applied;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Delay before the first comparison, which gives IPFS time to start.
const STARTUP_DELAY: Duration = Duration::from_secs(2);
/// First wait after a comparison that failed; doubles up to the interval of repairs.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Poll interval while the IPFS node is down.
const NODE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum gap between repairs that the node triggers, so that a flapping node is not constantly asked to
/// list its pins.
const REPAIR_GAP: Duration = Duration::from_secs(3);
/// The gap for a node that closed its connection and reports no start time. The connection may just have been
/// idle.
const UNCERTAIN_REPAIR_GAP: Duration = Duration::from_secs(60);

struct ScanSchedule {
    /// The next comparison that also retries all outstanding work.
    repair: Instant,
    /// The next comparison that only undoes external changes.
    next_sync: Option<Instant>,
    /// Back-off after a failed comparison.
    backoff: Backoff,
    /// The end of the last repair.
    repaired: Option<Instant>,
}

/// What is known of the node.
#[derive(Default)]
struct NodeState {
    /// The run that answered last.
    run: Option<NodeRun>,
    /// It did not answer the last time.
    away: bool,
}

/// Compares the records with IPFS whenever it is time to.
pub(super) struct IpfsComparison {
    inner: Arc<Inner>,
    schedule: ScanSchedule,
    known: NodeState,
    /// The run of the embedded node whose pins have been compared.
    compared: Option<NodeRun>,
}

impl IpfsComparison {
    pub(super) fn new(inner: Arc<Inner>) -> Self {
        let recover = inner.cluster.pin_recover_interval;
        let backoff = Backoff::new(FIRST_RETRY_DELAY.min(recover), recover);
        let schedule = ScanSchedule { repair: Instant::now(), next_sync: None, backoff, repaired: None };
        IpfsComparison { inner, schedule, known: NodeState::default(), compared: None }
    }

    /// Waits until the node answers, and plans a repair if it may have lost pins meanwhile.
    async fn reach_node(&mut self, hung_up: bool) {
        let run = loop {
            match self.inner.ipfs.current_run().await {
                Ok(run) => break run,
                Err(error) => {
                    self.inner.presence.mark_down(&error);
                    if !std::mem::replace(&mut self.known.away, true) {
                        log::warn!(target: "pintracker", "cannot reach the IPFS node: {error}");
                    }
                    runtime::sleep(NODE_POLL_INTERVAL).await;
                }
            }
        };
        self.inner.presence.answers();
        // Nothing else would start the jobs that waited for the node.
        self.inner.wake();
        if let Some(gap) = self.known.take(run, hung_up) {
            let earliest = self.schedule.repaired.map_or_else(Instant::now, |last| last + gap);
            self.schedule.repair = self.schedule.repair.min(earliest);
        }
    }

    /// Whether the node hangs up before the next comparison is due.
    async fn hangs_up(&self) -> bool {
        let repair = self.schedule.repair;
        let next = self.schedule.next_sync.map_or(repair, |next_sync| next_sync.min(repair));
        let due = async {
            runtime::sleep(next.saturating_duration_since(Instant::now())).await;
            false
        };
        let over = async {
            smol::future::or(self.inner.ipfs.run_over(), self.inner.presence.missed()).await;
            true
        };
        smol::future::or(due, over).await
    }
}

#[async_trait]
impl Worker for IpfsComparison {
    fn name(&self) -> String {
        "ipfs-comparison".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if last.is_none() {
            let _ = self.inner.ipfs.opened().await;
            scan::adopt(&self.inner).await;
            // Resume the previous run's work from the records alone. The comparison with IPFS follows once it
            // is up.
            report(scan::catch_up(&self.inner).await);
            #[cfg(test)]
            self.inner.has_resumed.store(true, std::sync::atomic::Ordering::Release);
            // The embedded node is compared at once: it is already up, and a crash may have lost its latest
            // pins.
            if self.inner.ipfs.embedded().is_none() {
                runtime::sleep(STARTUP_DELAY).await;
            }
        }
        // The last comparison may have failed because the node went down.
        if last.is_none_or(|last| last.failed) {
            self.reach_node(false).await;
        }
        while self.hangs_up().await {
            self.reach_node(true).await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        let repairs = self.schedule.repair <= Instant::now();
        let embedded_run = self.known.run.clone().filter(|_| self.inner.ipfs.embedded().is_some());
        // No other program changes its pins, so listing them again would only keep its disk awake.
        let is_compared = embedded_run.is_some() && embedded_run == self.compared;
        let done = match (repairs, is_compared) {
            (true, true) => scan::retry(&self.inner, None).await,
            (true, false) => scan::repair(&self.inner, None).await,
            (false, true) => Ok(()),
            (false, false) => scan::mend(&self.inner).await,
        };
        self.compared = embedded_run.filter(|_| done.is_ok());
        let cluster = &self.inner.cluster;
        self.schedule.note(repairs, &done, cluster.pin_recover_interval, cluster.ipfs_sync_interval);
        done
    }
}

impl NodeState {
    /// Records the run that answers now. If that calls for a repair, returns the minimum gap since the last
    /// one.
    fn take(&mut self, run: NodeRun, hung_up: bool) -> Option<Duration> {
        let was_away = std::mem::replace(&mut self.away, false);
        let before = self.run.replace(run.clone());
        // The first run is compared anyway.
        let before = before?;
        if before.id != run.id {
            log::warn!(target: "pintracker", "the IPFS node has changed: it is now {} and was {}; pinning what it lacks again", run.id, before.id);
        } else if before.started != run.started {
            log::info!(target: "pintracker", "the IPFS node {} was restarted; pinning what it lacks again", run.id);
        } else if was_away {
            log::info!(target: "pintracker", "the IPFS node {} answers again", run.id);
        } else {
            return (hung_up && run.started.is_none()).then_some(UNCERTAIN_REPAIR_GAP);
        }
        Some(REPAIR_GAP)
    }
}

impl ScanSchedule {
    /// Schedules the next comparisons after one has ended.
    fn note(&mut self, repairs: bool, done: &Result<()>, recover: Duration, sync: Duration) {
        let now = Instant::now();
        self.next_sync = (!sync.is_zero()).then(|| now + sync);
        match done {
            Ok(()) => {
                log::debug!(target: "pintracker", "compared the pins with IPFS");
                self.backoff.reset();
                if repairs {
                    self.repair = now + recover;
                    self.repaired = Some(now);
                }
            }
            Err(error) => {
                let wait = self.backoff.pause();
                log::warn!(target: "pintracker", "cannot compare with IPFS now, next attempt in {wait:?}: {error}");
                self.backoff.failed();
                // The next attempt is a repair, as the node may have been down.
                self.repair = now + wait;
                self.next_sync = None;
            }
        }
    }
}

/// Compares the state with the records to find missed work. Skips an unchanged state, so that an idle board
/// stays idle.
pub(super) struct StateComparison {
    pub(super) inner: Arc<Inner>,
    pub(super) compared: Option<Applied>,
}

#[async_trait]
impl Worker for StateComparison {
    fn name(&self) -> String {
        "state-comparison".into()
    }

    async fn wait(&mut self, _last: Option<Round>) {
        runtime::sleep(self.inner.cluster.state_sync_interval).await;
    }

    async fn work(&mut self) -> Result<()> {
        let applied = self.inner.store.applied();
        if self.compared != Some(applied) {
            scan::catch_up(&self.inner).await.inspect_err(log_error)?;
            self.compared = Some(applied);
        }
        Ok(())
    }
}
