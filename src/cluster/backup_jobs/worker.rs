//! Runs this board's jobs, and starts the scheduled backup when it is due.

use super::jobs::{JobOrder, JobSlot};
use super::{timing, BackupJobService, BackupTotals, RestoreOrder, RestoreSummary};
use async_channel::Receiver;
use async_trait::async_trait;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::worker::{next_event, Round, Worker};
use pinfold_state::backup_schedule::{FailedBackup, GoodBackup, ScheduleChange, ScheduleRecord, MAX_TEXT};
use pinfold_state::codec::cut;
use pinfold_state::tree::{Lookup as _, Tree, Viewer, ROOT};
use pinfold_state::{version, Event};
use smol::future::or;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest interval between checks of the clock, which may be set at any moment.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How often to check whether a missing disk is back.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// How long after a start a backup waits for its disk and for the other boards, which a power cut restarts
/// too.
const STARTUP_GRACE: Duration = Duration::from_secs(5 * 60);
const MAX_NAMED_FILES: usize = 100;
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// A job that shows no progress for this long is aborted. Otherwise a hanging disk would never raise an
/// alert.
const STALL_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);

pub(super) struct JobWorker {
    service: Arc<BackupJobService>,
    changes: Receiver<Event>,
    started: Instant,
}

impl JobWorker {
    pub(super) fn new(service: Arc<BackupJobService>) -> JobWorker {
        JobWorker { changes: service.local.consensus.member_events(), service, started: Instant::now() }
    }

    fn own_schedule(&self) -> Option<ScheduleRecord> {
        self.service.record().ok()?.filter(|record| record.schedule.peer == self.service.local.me.to_string())
    }

    fn waiting_job(&self) -> Option<JobSlot> {
        self.service.job.lock().as_ref().filter(|slot| slot.outcome.is_none()).cloned()
    }

    async fn check_disk(&self, record: &ScheduleRecord) -> Result<()> {
        let (folder, marker) = (record.schedule.folder.clone(), record.marker);
        self.service.on_disk(move |runner| runner.check_marker(&folder, marker)).await
    }

    /// How long to wait before looking again; `None` if the backup starts now.
    async fn pause_before(&self, record: &ScheduleRecord) -> Option<Duration> {
        let local = &self.service.local;
        let now = local.agreed_time().await.secs;
        if let left @ 1.. = timing::next_run(record, now).abs_diff(now) {
            return Some(Duration::from_secs(left).min(CLOCK_CHECK_INTERVAL));
        }
        if local.catch_up().await.is_err() || self.own_schedule().as_ref() != Some(record) {
            return Some(RETRY_DELAY);
        }
        if self.started.elapsed() < STARTUP_GRACE {
            let is_ready = local.store_outage().is_none()
                && local
                    .consensus
                    .members()
                    .iter()
                    .all(|board| board.witness || self.service.is_in_reach(board))
                && self.check_disk(record).await.is_ok();
            return (!is_ready).then_some(RETRY_DELAY);
        }
        let was_missing = record.failure.as_ref().is_some_and(|failure| failure.disk_missing);
        (was_missing && self.check_disk(record).await.is_err()).then_some(DISK_CHECK_INTERVAL)
    }

    async fn until_due(&self) {
        while let Some(record) = self.own_schedule() {
            let Some(pause) = self.pause_before(&record).await else { return };
            runtime::sleep(pause).await;
        }
        std::future::pending().await
    }

    /// A run interrupted by a shutdown leaves no record, and so is still due at the next start.
    async fn back_up(&self, slot: &JobSlot) -> Result<()> {
        let local = &self.service.local;
        local.catch_up().await?;
        let changed = || Error::cancelled("the backup was stopped, because its schedule has changed");
        let record = self.own_schedule().ok_or_else(changed)?;
        let started = local.agreed_time().await.trunc();
        let until_changed = async {
            while self.own_schedule().is_some_and(|now| now.marker == record.marker) {
                next_event(&self.changes).await;
            }
            Err(changed())
        };
        let run = async {
            self.check_disk(&record).await?;
            self.service.runner()?.back_up(&record, slot.progress.clone()).await
        };
        let ran = or(run, or(until_changed, interruption(slot))).await;
        // If the disk has disappeared, report that as the cause of any other error.
        let disk = self.check_disk(&record).await;
        let (disk_missing, ran) = (disk.is_err(), disk.and(ran));
        let findings = if disk_missing {
            Ok(None)
        } else {
            self.service.read_findings(&record, ran.is_ok()).await.map(Some)
        };
        let mut ran = ran.and_then(|totals| findings.clone().map(|_| totals));
        if let Ok(Some(findings)) = findings {
            if local.consensus.cluster_version() < version::BACKUP_FINDINGS {
                // The only warning that an older board understands.
                ran.iter_mut().for_each(|totals| {
                    totals.damaged = totals.damaged.max((!findings.flagged.is_empty()).into())
                });
            } else if self.service.findings()? != findings {
                self.commit(ScheduleChange::Found { marker: record.marker, findings }).await;
            }
        }
        let finished = local.agreed_time().await.trunc();
        let outcome = match &ran {
            &Ok(BackupTotals { new_bytes, verified_bytes, damaged, free_bytes }) => {
                log::info!(target: "cluster", "backed up {new_bytes} new bytes to {:?}", record.schedule.folder);
                Ok(GoodBackup { started, finished, new_bytes, verified_bytes, damaged, free_bytes })
            }
            Err(error) => {
                log::warn!(target: "cluster", "the scheduled backup failed: {error}");
                Err(FailedBackup {
                    finished,
                    reason: cut(error.message(), MAX_TEXT).to_owned(),
                    disk_missing,
                })
            }
        };
        self.commit(ScheduleChange::Ran { marker: record.marker, outcome }).await;
        ran.map(drop)
    }

    /// Retrying forever blocks nothing: no other job can run without a majority either.
    async fn commit(&self, change: ScheduleChange) {
        while let Err(error) = self.service.change(change.clone()).await {
            log::debug!(target: "cluster", "cannot record the backup yet: {error}");
            runtime::sleep(RETRY_DELAY).await;
        }
    }

    async fn restore(&self, order: &RestoreOrder, reader: &Viewer, slot: &JobSlot) -> Result<RestoreSummary> {
        self.service.check_visible(order, reader).await?;
        let mut summary = self.service.runner()?.restore(order, reader, slot.progress.clone()).await?;
        let (tree, reader) = (self.service.local.tree(), reader.clone());
        runtime::unblock(move || {
            name_damaged(&tree, &reader, &mut summary);
            Ok(summary)
        })
        .await
    }
}

/// Lists the first damaged files that are in the tree where `reader` may see them. The summary counts all of them.
fn name_damaged(tree: &Tree, reader: &Viewer, summary: &mut RestoreSummary) {
    let paths = std::mem::take(&mut summary.damaged).into_iter().filter_map(|id| tree.path_to(id).ok()?);
    let shown = paths.filter(|path| path.area() == ROOT && reader.sees(path.access()));
    let lines = shown.take(MAX_NAMED_FILES).map(|path| format!("the saved content of {}", path.path()));
    summary.missing.extend(lines);
}

async fn interruption<T>(slot: &JobSlot) -> Result<T> {
    let stopped = async {
        slot.stop.wait().await;
        Err(Error::cancelled("an admin stopped it: start it again to continue"))
    };
    let stalled = async {
        loop {
            let before = slot.progress.lock().clone();
            runtime::sleep(STALL_TIMEOUT).await;
            if *slot.progress.lock() == before {
                return Err(Error::timeout(
                    "it made no progress for hours: check the disk, and start it again",
                ));
            }
        }
    };
    or(stopped, stalled).await
}

#[async_trait]
impl Worker for JobWorker {
    fn name(&self) -> String {
        "backup-jobs".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        while self.waiting_job().is_none() {
            let due = async {
                self.until_due().await;
                // If an admin's job has just begun, the backup is still due after it.
                let _ = self.service.start_here(JobOrder::Backup);
            };
            let changed = async { drop(next_event(&self.changes).await) };
            or(or(self.service.job_waiting.wait(), changed), due).await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        let Some(slot) = self.waiting_job() else { return Ok(()) };
        let outcome = match &slot.order {
            JobOrder::Backup => Box::pin(self.back_up(&slot)).await.map(|()| None),
            JobOrder::Restore(order, reader) => {
                or(self.restore(order, reader, &slot), interruption(&slot)).await.map(Some)
            }
        };
        let ended = JobSlot { outcome: Some(outcome.clone()), ..slot };
        *self.service.job.lock() = Some(ended.clone());
        if matches!(ended.order, JobOrder::Backup) {
            return outcome.map(drop);
        }
        // A restore's error goes only to the admin who started it.
        *self.service.last_restore.lock() = Some(ended);
        Ok(())
    }
}
