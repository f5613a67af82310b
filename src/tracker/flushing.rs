//! Batched flushes: of the embedded node before jobs write their records, and of the records themselves.

use super::outcome::conclude;
use super::queue::{Job, Op};
use super::runner::{log_error, report, FinishedJob, Inner};
use async_trait::async_trait;
use parking_lot::Mutex;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, Notify};
use pinfold_base::worker::{self, Round, Worker};
use pinfold_ipfs::PendingWrite;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest that a finished pin waits to share a flush with queued pins.
const MAX_PIN_DELAY: Duration = Duration::from_millis(500);
const PINS_POLL: Duration = Duration::from_millis(10);
/// Unpins are batched for longer while more keep arriving: they are not urgent, and a commit rewrites pages
/// all over the pin table.
const MAX_UNPIN_DELAY: Duration = Duration::from_secs(5);
const UNPINS_PAUSE: Duration = Duration::from_millis(100);
/// Records wait as long as changes of content do in Raft, so that one flush serves both. Losing them only
/// repeats the work.
const MAX_RECORD_DELAY: Duration = Duration::from_secs(60);
const RECORDS_PAUSE: Duration = Duration::from_secs(5);
const RECORDS_POLL: Duration = Duration::from_millis(250);

/// Jobs that have released their workers, and complete with the node's next flush.
#[derive(Default)]
pub(super) struct StagedJobs {
    jobs: Mutex<Vec<(Job, FinishedJob, PendingWrite)>>,
    added: Notify,
}

impl Inner {
    fn staged(&self, op: Op) -> &StagedJobs {
        match op {
            Op::Pin => &self.staged_pins,
            Op::Unpin => &self.staged_unpins,
        }
    }

    pub(super) fn stage(&self, job: Job, done: FinishedJob, receipt: PendingWrite) {
        self.queue.lock().stage(&job);
        let staged = self.staged(job.op);
        staged.jobs.lock().push((job, done, receipt));
        staged.added.notify();
    }

    fn expects_more_pins(&self) -> bool {
        let (queue, staged) = (self.queue.lock(), self.staged_pins.jobs.lock());
        queue.is_worth_batching(staged.iter().map(|(job, ..)| job), self.now())
    }

    async fn gather(&self, op: Op) {
        let (began, mut count) = (Instant::now(), 0);
        loop {
            let has_grown = std::mem::replace(&mut count, self.staged(op).jobs.lock().len()) != count;
            let (expects_more, longest, pause) = match op {
                Op::Pin => (self.expects_more_pins(), MAX_PIN_DELAY, PINS_POLL),
                Op::Unpin => (has_grown, MAX_UNPIN_DELAY, UNPINS_PAUSE),
            };
            if !expects_more || began.elapsed() >= longest {
                return;
            }
            runtime::sleep(pause).await;
        }
    }
}

pub(super) async fn flush_staged(inner: Arc<Inner>, op: Op) {
    loop {
        inner.staged(op).added.wait().await;
        inner.gather(op).await;
        let (jobs, mut flushed) = (std::mem::take(&mut *inner.staged(op).jobs.lock()), Ok(()));
        for (job, done, receipt) in jobs {
            if flushed.is_ok() {
                flushed = receipt.flush().await;
            }
            let listed = if op == Op::Unpin { inner.lost_copies.flush(&job.key).await } else { Ok(()) };
            report(conclude(&inner, &job, flushed.clone().and(listed).map(|()| done)));
            smol::future::yield_now().await;
        }
        inner.wake();
    }
}

/// Makes changed records durable, many at a time.
pub(super) struct RecordFlush {
    pub(super) inner: Arc<Inner>,
    pub(super) changed: async_channel::Receiver<()>,
}

#[async_trait]
impl Worker for RecordFlush {
    fn name(&self) -> String {
        "record-flush".into()
    }

    async fn wait(&mut self, _last: Option<Round>) {
        worker::next_event(&self.changed).await;
        let (first, mut latest) = (Instant::now(), Instant::now());
        while latest.elapsed() < RECORDS_PAUSE && first.elapsed() < MAX_RECORD_DELAY {
            runtime::sleep(RECORDS_POLL).await;
            if self.changed.try_recv().is_ok() {
                latest = Instant::now();
            }
            if self.inner.has_new_damage.swap(false, Relaxed) || self.inner.store.is_flush_due() {
                return;
            }
        }
    }

    async fn work(&mut self) -> Result<()> {
        let store = self.inner.store.clone();
        runtime::unblock(move || store.flush().map(drop)).await.inspect_err(log_error)
    }
}
