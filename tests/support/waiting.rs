//! Waiting for a condition, with a deadline.

use super::deadline;
use std::cell::Cell;
use std::panic::{catch_unwind, resume_unwind, AssertUnwindSafe};
use std::time::{Duration, Instant};

const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

thread_local! {
    /// Whether this thread is evaluating a condition of [`wait_for`].
    static POLLING: Cell<bool> = const { Cell::new(false) };
}

/// What [`end_poll`] unwinds with.
struct Unavailable(String);

/// Polls `condition` until it returns `Ok`. After `limit`, fails the test with a missed deadline.
#[track_caller]
pub fn wait_for<T>(what: &str, limit: Duration, mut condition: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match poll(&mut condition) {
            Ok(value) => return value,
            Err(last) if began.elapsed() >= limit => {
                deadline::missed(format!("{what}: not within {limit:?}; last: {last}"))
            }
            // Back off, because many conditions start a process, and polling them would starve the work that
            // they wait for.
            Err(_) => std::thread::sleep((began.elapsed() / 10).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)),
        }
    }
}

fn poll<T>(condition: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let outer = POLLING.replace(true);
    let outcome = catch_unwind(AssertUnwindSafe(condition));
    POLLING.set(outer);
    outcome.unwrap_or_else(|cause| match cause.downcast::<Unavailable>() {
        Ok(unavailable) => Err(unavailable.0),
        Err(failure) => resume_unwind(failure),
    })
}

/// Called by helpers that get a 503, which peers return during an election. Inside [`wait_for`], this ends
/// the current poll as not yet met. Elsewhere it returns, and the caller fails the test.
pub(super) fn end_poll(answer: String) {
    if POLLING.get() {
        resume_unwind(Box::new(Unavailable(answer)));
    }
}
