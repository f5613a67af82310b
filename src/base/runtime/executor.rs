//! The threads of the event loop, and their one queue of tasks.
//!
//! Idle threads sleep in the [poller](super::poller). The one that an event wakes runs every task that
//! follows from it, without waking another: a request is read, decided and answered on one thread. A second
//! thread joins in when
//!
//! - another event arrives meanwhile,
//! - the first has been busy for a [`SLICE`] and tasks are still waiting,
//! - the first is about to block and says so ([`share_queue`]), or
//! - the first is stuck without having said so, on a page fault for example; the [timers](super::timer)
//!   notice that.

use super::poller::POLLER;
use super::{heap, socket, timer};
use async_task::Runnable;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Once;
use std::time::{Duration, Instant};

/// Threads that are free for tasks, however many are blocked [`in_place`].
const THREADS: usize = 2;
/// How long a thread runs tasks before it polls sockets and timers and wakes another thread.
const SLICE: Duration = Duration::from_millis(3);
/// Events that are taken from the kernel at once.
const EVENTS: usize = 64;

struct RunQueue {
    tasks: VecDeque<Runnable>,
    threads: usize,
    /// Threads that wait in the poller.
    asleep: usize,
    /// Threads that are inside [`in_place`].
    blocked: usize,
    /// A wake-up has been sent, and no thread has woken since.
    called: bool,
}

static QUEUE: Mutex<RunQueue> =
    Mutex::new(RunQueue { tasks: VecDeque::new(), threads: 0, asleep: 0, blocked: 0, called: false });

thread_local! {
    /// When this thread's slice began; `None` if it does not belong to the event loop.
    static SLICE_BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
    /// Whether this thread spent part of its slice blocked. An overrun then does not wake another thread.
    static HAS_WAITED: Cell<bool> = const { Cell::new(false) };
}

/// Starts the threads, unless they run already.
pub(super) fn start() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| add_threads(&mut QUEUE.lock()));
}

pub(super) fn spawn<T: Send + 'static>(future: BoxFuture<'static, T>) -> smol::Task<T> {
    start();
    let (runnable, task) = async_task::Builder::new().propagate_panic(true).spawn(|()| future, schedule);
    runnable.schedule();
    task
}

/// Runs code that may block on the current thread, which saves the two thread switches of
/// [`unblock`](super::unblock). Each concurrent caller permanently adds a thread, so this is for single
/// long-lived tasks, never for requests.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    struct Blocked;

    impl Drop for Blocked {
        fn drop(&mut self) {
            QUEUE.lock().blocked -= 1;
        }
    }

    let _blocked = {
        let mut queue = QUEUE.lock();
        queue.blocked += 1;
        add_threads(&mut queue);
        Blocked
    };
    work()
}

/// Has another thread run the tasks that are waiting, because this one is about to block.
pub fn share_queue() {
    call(QUEUE.lock());
    HAS_WAITED.set(true);
}

fn schedule(task: Runnable) {
    let mut queue = QUEUE.lock();
    queue.tasks.push_back(task);
    // A thread of the loop looks at the queue again before it sleeps.
    if SLICE_BEGAN.get().is_none() {
        call(queue);
    }
}

/// Wakes a thread if there is work for it.
fn call(mut queue: MutexGuard<'_, RunQueue>) {
    if queue.asleep > 0 && !queue.called && !queue.tasks.is_empty() {
        queue.called = true;
        drop(queue);
        POLLER.call();
    }
}

fn add_threads(queue: &mut RunQueue) {
    while queue.threads < THREADS + queue.blocked {
        match std::thread::Builder::new()
            .name(format!("pinfold-{}", queue.threads))
            .spawn(|| heap::with_cache(run))
        {
            Ok(_) => queue.threads += 1,
            Err(error) if queue.threads < THREADS => panic!("cannot start the event loop's threads: {error}"),
            // Tasks have fewer threads until the next attempt.
            Err(_) => return,
        }
    }
}

fn run() {
    let mut events = Vec::with_capacity(EVENTS);
    SLICE_BEGAN.set(Some(timer::thread_wakes()));
    loop {
        let mut queue = QUEUE.lock();
        let Some(task) = queue.tasks.pop_front() else {
            queue.asleep += 1;
            drop(queue);
            timer::thread_sleeps();
            POLLER.wait(&mut events);
            let mut queue = QUEUE.lock();
            (queue.asleep, queue.called) = (queue.asleep - 1, false);
            drop(queue);
            socket::dispatch(&mut events);
            SLICE_BEGAN.set(Some(timer::thread_wakes()));
            continue;
        };
        if SLICE_BEGAN.get().is_some_and(|began| began.elapsed() < SLICE) {
            drop(queue);
        } else {
            let nobody_listens = queue.asleep == 0;
            match HAS_WAITED.take() {
                true => drop(queue),
                false => call(queue),
            }
            if nobody_listens {
                POLLER.check(&mut events);
                // The check may have consumed a wake-up meant for a thread that has since gone to sleep.
                QUEUE.lock().called = false;
                socket::dispatch(&mut events);
            }
            SLICE_BEGAN.set(Some(timer::fire()));
        }
        task.run();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::{block_on, spawn};
    use std::sync::mpsc;

    const LIMIT: Duration = Duration::from_secs(30);

    /// Blocks until a task that this thread has only queued has run.
    fn wait_for_a_queued_task(before_blocking: fn()) -> bool {
        let (done, wait) = mpsc::channel();
        spawn(async move { done.send(()) }).detach();
        before_blocking();
        wait.recv_timeout(LIMIT).is_ok()
    }

    #[test]
    fn tasks_behind_a_blocked_one_run_whether_it_has_said_so_or_not() {
        for before_blocking in [share_queue, || ()] {
            assert!(block_on(spawn(async move { wait_for_a_queued_task(before_blocking) })));
        }
    }

    #[test]
    fn tasks_run_however_many_others_block_in_place() {
        let (entered, inside) = mpsc::channel();
        let blockers: Vec<_> = (0..THREADS + 2)
            .map(|_| {
                let (entered, (release, released)) = (entered.clone(), mpsc::channel::<()>());
                let task = spawn(async move {
                    in_place(|| {
                        entered.send(()).unwrap();
                        released.recv().unwrap_err();
                    });
                });
                inside.recv_timeout(LIMIT).expect("a thread was left for it");
                (release, task)
            })
            .collect();
        assert!(wait_for_a_queued_task(|| ()));
        for (release, task) in blockers {
            drop(release);
            block_on(task);
        }
    }

    #[test]
    fn tasks_that_never_rest_do_not_starve_timers() {
        let spin = || {
            spawn(async {
                loop {
                    smol::future::yield_now().await;
                }
            })
        };
        let _spinning: Vec<smol::Task<()>> = (0..16).map(|_| spin()).collect();
        let (done, wait) = mpsc::channel();
        let _timed = spawn(async move {
            crate::runtime::sleep(Duration::from_millis(20)).await;
            done.send(())
        });
        wait.recv_timeout(LIMIT).expect("the timer has fired");
    }

    #[test]
    fn a_panic_reaches_whoever_awaits_the_task_and_spares_the_thread() {
        for _ in 0..2 * THREADS {
            let task = spawn(async { std::panic::resume_unwind(Box::new(())) });
            assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| block_on::<()>(task))).is_err());
        }
        assert_eq!(block_on(spawn(async { 7 })), 7);
    }
}
