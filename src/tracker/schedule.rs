//! When the tracker compares: the schedule of the scans.
//!
//! Three clocks and one signal. Every `state_sync_interval` state and records are compared ([`StateComparison`]). Every
//! `ipfs_sync_interval` the records are compared with IPFS, and what others have changed there is put right; every
//! `pin_recover_interval` whatever is not as it should be is tried again, too. The signal is the IPFS node itself: when it was away, was restarted, or is
//! another one now, everything is compared and tried again at once, for a node that was wiped holds nothing of what it
//! held, and whatever failed while it was away need not wait for its back-off. The embedded node is asked for its pins only
//! on that signal.
//!
//! The keeper must never ask in circles: two comparisons have a distance, and one that fails is tried again with a
//! growing one.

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

/// Between the start and the first comparison with IPFS: let it come up first.
const FIRST_COMPARISON: Duration = Duration::from_secs(2);
/// First wait after a comparison that failed; doubles up to the interval of repairs.
const COMPARE_AGAIN: Duration = Duration::from_secs(10);
/// Between two looks at whether an IPFS node that is away is back.
const LOOK_FOR_NODE: Duration = Duration::from_secs(2);
/// Least time between two repairs because of the node: one that comes and goes must not be made to list its pins all
/// the time.
const REPAIR_GAP: Duration = Duration::from_secs(3);
/// The same for a node that closed its connection and does not tell when it began: it may only have been idle.
const UNSURE_GAP: Duration = Duration::from_secs(60);

struct ScanSchedule {
    /// A comparison that tries again what is not as it should be.
    repair: Instant,
    /// A comparison that puts right what others have changed.
    look: Option<Instant>,
    /// Wait after a failure.
    again: Backoff,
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
    calendar: ScanSchedule,
    known: NodeState,
    /// The run of the embedded node whose pins have been compared.
    compared: Option<NodeRun>,
}

impl IpfsComparison {
    pub(super) fn new(inner: Arc<Inner>) -> Self {
        let recover = inner.cluster.pin_recover_interval;
        let again = Backoff::new(COMPARE_AGAIN.min(recover), recover);
        let calendar = ScanSchedule { repair: Instant::now(), look: None, again, repaired: None };
        IpfsComparison { inner, calendar, known: NodeState::default(), compared: None }
    }

    /// Waits until the node answers, and plans a repair if it may have lost pins meanwhile.
    async fn reach_node(&mut self, hung_up: bool) {
        let run = loop {
            match self.inner.ipfs.current_run().await {
                Ok(run) => break run,
                Err(error) => {
                    self.inner.presence.is_looked_for(&error);
                    if !std::mem::replace(&mut self.known.away, true) {
                        log::warn!(target: "pintracker", "cannot reach the IPFS node: {error}");
                    }
                    runtime::sleep(LOOK_FOR_NODE).await;
                }
            }
        };
        self.inner.presence.answers();
        // What waited for a node that was away is not started by anybody else.
        self.inner.wake();
        if let Some(gap) = self.known.take(run, hung_up) {
            let earliest = self.calendar.repaired.map_or_else(Instant::now, |last| last + gap);
            self.calendar.repair = self.calendar.repair.min(earliest);
        }
    }

    /// Whether the node hangs up before the next comparison is due.
    async fn hangs_up(&self) -> bool {
        let repair = self.calendar.repair;
        let next = self.calendar.look.map_or(repair, |look| look.min(repair));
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
            // What was left undone by the last run, from records alone; then, with IPFS up, against IPFS.
            report(scan::catch_up(&self.inner).await);
            // The embedded node is up, and a crash may have cost it its latest pins.
            if self.inner.ipfs.embedded().is_none() {
                runtime::sleep(FIRST_COMPARISON).await;
            }
        }
        // A node that went away during a comparison made it fail.
        if last.is_none_or(|last| last.failed) {
            self.reach_node(false).await;
        }
        while self.hangs_up().await {
            self.reach_node(true).await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        let repairs = self.calendar.repair <= Instant::now();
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
        self.calendar.note(repairs, &done, cluster.pin_recover_interval, cluster.ipfs_sync_interval);
        done
    }
}

impl NodeState {
    /// Takes in who answers now; when that calls for a repair, how long after the last one.
    fn take(&mut self, run: NodeRun, hung_up: bool) -> Option<Duration> {
        let was_away = std::mem::replace(&mut self.away, false);
        let before = self.run.replace(run.clone());
        // The first one is compared with anyway.
        let before = before?;
        if before.id != run.id {
            log::warn!(target: "pintracker", "the IPFS node has changed: {}, before {}; pinning what it lacks again", run.id, before.id);
        } else if before.started != run.started {
            log::info!(target: "pintracker", "the IPFS node {} was restarted; pinning what it lacks again", run.id);
        } else if was_away {
            log::info!(target: "pintracker", "the IPFS node {} answers again", run.id);
        } else {
            return (hung_up && run.started.is_none()).then_some(UNSURE_GAP);
        }
        Some(REPAIR_GAP)
    }
}

impl ScanSchedule {
    /// Enters what comes next.
    fn note(&mut self, repairs: bool, done: &Result<()>, recover: Duration, sync: Duration) {
        let now = Instant::now();
        self.look = (!sync.is_zero()).then(|| now + sync);
        match done {
            Ok(()) => {
                log::debug!(target: "pintracker", "compared the pins with IPFS");
                self.again.reset();
                if repairs {
                    self.repair = now + recover;
                    self.repaired = Some(now);
                }
            }
            Err(error) => {
                let wait = self.again.pause();
                log::warn!(target: "pintracker", "cannot compare with IPFS now, next attempt in {wait:?}: {error}");
                self.again.failed();
                // It is also what the next try waits for when the node turns out to have been away.
                self.repair = now + wait;
                self.look = None;
            }
        }
    }
}

/// Compares state and records, for what was lost between the two. A state in which nothing has happened since needs no
/// other look: an idle board stays idle.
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
