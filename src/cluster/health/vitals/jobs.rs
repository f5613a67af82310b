//! This board's long jobs, and how long each will take at its pace so far.

use crate::backup_jobs::JobKind;
use crate::HealthService;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_ipfs::embedded::CollectionStep;
use pinfold_tracker::StatusFilter;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// No time is estimated until a job has been observed for this long.
const WARM_UP: Duration = Duration::from_secs(4);
/// Rows of the tracker that are counted in one go.
const ROWS: usize = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BoardJobKind {
    Copying,
    Scrub,
    Collection,
    Backup,
    Restore,
    /// One that a later release has added.
    #[serde(other)]
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoardJob {
    pub kind: BoardJobKind,
    /// A description. If it names a step, the numbers refer to that step.
    pub what: String,
    pub done: u64,
    /// 0 if it is not known.
    pub total: u64,
    pub in_bytes: bool,
    pub seconds_left: Option<u64>,
}

impl BoardJob {
    fn new(kind: BoardJobKind, what: &str, done: u64, total: u64) -> BoardJob {
        BoardJob { kind, what: what.to_owned(), done, total, in_bytes: false, seconds_left: None }
    }
}

#[derive(Default)]
pub(super) struct JobClocks {
    /// Each running job as it was first seen.
    first_seen: Vec<(BoardJob, Instant)>,
    /// The tracker's count of finished pins when it last had nothing to do.
    copying_from: u64,
    /// The expected final value of that count, used while the queue cannot hold all pins.
    copying_until: Option<u64>,
}

impl JobClocks {
    fn estimate(&mut self, jobs: &mut [BoardJob], now: Instant) {
        self.first_seen
            .retain(|(first, _)| jobs.iter().any(|job| job.what == first.what && job.done >= first.done));
        for job in jobs {
            let Some((first, since)) = self.first_seen.iter().find(|(first, _)| first.what == job.what)
            else {
                self.first_seen.push((job.clone(), now));
                continue;
            };
            let (gained, took) = (job.done - first.done, now.duration_since(*since));
            if gained > 0 && took >= WARM_UP && job.total > job.done {
                job.seconds_left =
                    Some(((job.total - job.done) as f64 / gained as f64 * took.as_secs_f64()) as u64);
            }
        }
    }

    fn copying(&mut self, finished: u64, queued: Option<usize>) -> Option<BoardJob> {
        let counted = self.copying_until.filter(|until| *until > finished);
        let until = queued.map(|queued| finished + queued as u64).or(counted);
        if until == Some(finished) {
            (self.copying_from, self.copying_until) = (finished, None);
            return None;
        }
        let [done, total] =
            [finished, until.unwrap_or(0)].map(|count| count.saturating_sub(self.copying_from));
        Some(BoardJob::new(BoardJobKind::Copying, "copying", done, total))
    }
}

impl HealthService {
    pub(super) fn jobs_here(&self) -> Vec<BoardJob> {
        if self.local.is_witness() || self.local.store_outage().is_some() {
            return Vec::new();
        }
        let scrub = self
            .placement
            .requested_scrub()
            .map(|(done, total)| BoardJob::new(BoardJobKind::Scrub, "scrubbing", done, total));
        let others = [scrub, self.collection_job(), self.backup_job()];
        let (finished, queued) = (self.local.tracker().pinned(), self.local.tracker().hopeful_pins());
        let mut clocks = self.vitals.jobs.lock();
        let mut jobs = Vec::from_iter(clocks.copying(finished, queued));
        jobs.extend(others.into_iter().flatten());
        clocks.estimate(&mut jobs, Instant::now());
        jobs
    }

    fn collection_job(&self) -> Option<BoardJob> {
        let progress = self.local.ipfs.embedded()?.blocks().collection_progress()?;
        let what = match progress.step {
            CollectionStep::Marking => "collecting garbage, step 1 of 3",
            CollectionStep::Sweeping => "collecting garbage, step 2 of 3",
            CollectionStep::Compacting => "collecting garbage, step 3 of 3",
        };
        Some(BoardJob::new(BoardJobKind::Collection, what, progress.done, progress.total))
    }

    fn backup_job(&self) -> Option<BoardJob> {
        let job = self.backup_jobs.job_here()?;
        let (kind, doing) = match job.kind {
            JobKind::Backup => (BoardJobKind::Backup, "backing up"),
            JobKind::Restore => (BoardJobKind::Restore, "restoring"),
            JobKind::Preview => return None,
        };
        let progress = job.running?;
        let phase = progress.phase.as_str();
        let is_redundant = phase.is_empty() || phase == doing;
        let what = if is_redundant { doing.to_owned() } else { format!("{doing} ({phase})") };
        Some(BoardJob {
            in_bytes: progress.in_bytes,
            ..BoardJob::new(kind, &what, progress.done, progress.total)
        })
    }

    /// Counts the waiting pins if the queue cannot hold them all. That reads the whole pin list.
    pub(super) async fn count_copying_backlog(&self) -> Result<()> {
        let tracker = self.local.tracker();
        if tracker.hopeful_pins().is_some() {
            return Ok(());
        }
        let (mut until, mut rows) =
            (tracker.pinned(), tracker.rows(StatusFilter::parse("pinning,pin_queued")?));
        let until = runtime::unblock(move || {
            while let Some(page) = rows.next_page(ROWS)? {
                until += page.iter().filter(|row| row.attempts <= 1).count() as u64;
            }
            Ok::<_, Error>(until)
        })
        .await?;
        self.vitals.jobs.lock().copying_until = Some(until);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_run_of_copying_has_its_own_pace() {
        let (mut clocks, start) = (JobClocks::default(), Instant::now());
        let mut at = |seconds, finished, queued| {
            let mut jobs = Vec::from_iter(clocks.copying(finished, queued));
            clocks.estimate(&mut jobs, start + Duration::from_secs(seconds));
            jobs.pop().map(|job| (job.done, job.total, job.seconds_left))
        };
        assert_eq!(at(0, 0, Some(100)), Some((0, 100, None)));
        assert_eq!(at(1, 5, Some(95)), Some((5, 100, None)), "too early");
        assert_eq!(at(10, 20, Some(80)), Some((20, 100, Some(40))));
        assert_eq!(at(50, 100, Some(0)), None);
        assert_eq!(at(900, 100, None), Some((0, 0, None)), "more than the queue holds");
        assert_eq!(at(910, 110, Some(30)), Some((10, 40, Some(30))));
    }
}
