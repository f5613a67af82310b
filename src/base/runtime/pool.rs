//! Threads for blocking work, started when needed.
//!
//! smol's own pool wakes each of its threads twice a second for as long as the process lives, which would be
//! most of what an idle peer does.

use super::heap;
use async_task::Runnable;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::LazyLock;
use std::time::Duration;

/// The most threads that may block at once, unless `BLOCKING_MAX_THREADS` says otherwise; more work waits in
/// line.
const THREADS: usize = 16;
/// A thread without work ends after this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

static LIMIT: LazyLock<usize> = LazyLock::new(|| {
    let configured = std::env::var("BLOCKING_MAX_THREADS").ok().and_then(|text| text.parse().ok());
    configured.unwrap_or(THREADS).max(1)
});

struct BlockingPool {
    jobs: VecDeque<Runnable>,
    threads: usize,
    idle: usize,
}

static POOL: Mutex<BlockingPool> = Mutex::new(BlockingPool { jobs: VecDeque::new(), threads: 0, idle: 0 });
static WORK: Condvar = Condvar::new();

/// Dropping the task cancels work that has not begun.
pub(super) fn spawn(work: Box<dyn FnOnce() + Send>) -> smol::Task<()> {
    let (job, task) = async_task::Builder::new().propagate_panic(true).spawn(|()| async { work() }, schedule);
    job.schedule();
    task
}

fn schedule(job: Runnable) {
    let mut pool = POOL.lock();
    pool.jobs.push_back(job);
    if pool.jobs.len() > pool.idle && pool.threads < *LIMIT {
        match std::thread::Builder::new().name("pinfold-pool".to_owned()).spawn(|| heap::with_cache(run)) {
            Ok(_) => pool.threads += 1,
            // The job waits for an existing thread, or for the next attempt to start one.
            Err(error) => log::warn!("cannot start a thread: {error}"),
        }
    }
    drop(pool);
    WORK.notify_one();
}

fn run() {
    let mut pool = POOL.lock();
    loop {
        while let Some(job) = pool.jobs.pop_front() {
            MutexGuard::unlocked(&mut pool, || job.run());
        }
        pool.idle += 1;
        let timed_out = WORK.wait_for(&mut pool, IDLE_TIMEOUT).timed_out();
        pool.idle -= 1;
        if timed_out && pool.jobs.is_empty() {
            pool.threads -= 1;
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::{block_on, timeout, unblock};
    use std::sync::{Arc, Barrier};

    #[test]
    fn jobs_run_side_by_side_and_more_than_the_limit_wait_their_turn() {
        let barrier = Arc::new(Barrier::new(3));
        let job = |n: usize| {
            let barrier = barrier.clone();
            unblock(move || {
                if n < 3 {
                    barrier.wait();
                }
                assert!(POOL.lock().threads <= *LIMIT);
                n
            })
        };
        let all = async { Ok(futures::future::join_all((0..20 * THREADS).map(job)).await) };
        let results = block_on(timeout(Duration::from_secs(60), "the jobs", all)).unwrap();
        assert!(results.into_iter().eq(0..20 * THREADS));
    }
}
