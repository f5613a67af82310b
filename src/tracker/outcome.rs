//! Records how a job has ended, and plans its retry.

use super::plan::{AttemptOutcome, TrackerRecord};
use super::queue::{Job, Op};
use super::runner::{name, FinishedJob, Inner};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::meter;
use pinfold_ipfs::Availability;
use std::sync::atomic::Ordering::Relaxed;

/// Writes the record of a job that ended, unless a newer operation replaced it meanwhile.
pub(super) fn conclude(inner: &Inner, job: &Job, result: Result<FinishedJob>) -> Result<()> {
    // Held until the record is written: a report of damage must not be overwritten by the job that it
    // replaces.
    let mut queue = inner.queue.lock();
    let Some(pending) = queue.get(&job.key).filter(|pending| pending.ticket == job.ticket) else {
        return Ok(());
    };
    let failed = result.is_err();
    if job.op == Op::Pin {
        meter::PINS.add(1);
        meter::PIN_ERRORS.add(u64::from(failed));
    }
    let written = match result {
        Ok(FinishedJob::Pinned(mode)) => {
            inner.pinned.fetch_add(1, Relaxed);
            inner.pinned_news.notify();
            if pending.availability == Availability::Unknown {
                inner.probes.note_news();
            }
            if job.attempt > 1 {
                inner.dormancy.note_late_arrival(&job.key);
            }
            inner.put_record(&job.key, Some(&TrackerRecord::pinned(mode, Timestamp::now())))
        }
        // Keep the record, which the following event needs in order to unpin.
        Ok(FinishedJob::Obsolete) => Ok(()),
        Ok(FinishedJob::Unpinned) => {
            drop(queue);
            return inner.settle(job);
        }
        Err(error) => record_failure(inner, job, &error),
    };
    // Free the worker even if writing the record failed. The job is then retried.
    let now = inner.now();
    if !failed && written.is_ok() {
        queue.settle(job, now);
    } else if queue.finish(job) {
        queue.retry_later(job.key.clone(), job.attempt, now);
    }
    written
}

fn record_failure(inner: &Inner, job: &Job, error: &Error) -> Result<()> {
    let earlier = inner.record(&job.key).ok().flatten();
    let achieved = match job.op {
        Op::Unpin => AttemptOutcome::UnpinFailed,
        Op::Pin if earlier.as_ref().is_some_and(TrackerRecord::is_damaged) => AttemptOutcome::Damaged,
        Op::Pin => AttemptOutcome::PinFailed,
    };
    if error.kind() == Kind::Full {
        inner.out_of_space.notify();
    }
    inner.probes.note_failure();
    let mut record = TrackerRecord::failed(achieved, Timestamp::now(), job.attempt, error.message());
    if achieved != AttemptOutcome::Damaged {
        record.error.extend(inner.failure_note(&job.key));
    }
    if let Some(earlier) = earlier.filter(|earlier| record.repeats(earlier)) {
        if inner.dormancy.end_attempt(&job.key) && earlier.is_full_attempt() {
            return Ok(());
        }
        record.at = record.at.min(earlier.at);
    }
    log::warn!(target: "pintracker", "{}: attempt {} failed: {error}", name(&job.key), job.attempt);
    inner.put_record(&job.key, Some(&record))
}
