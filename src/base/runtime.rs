//! The process's one runtime: smol's tasks on our own event loop ([decision 34]).
//!
//! Everything asynchronous runs here. Work that blocks (disk, name resolution) goes through [`unblock`] to a
//! bounded pool. Nothing in pinfold may start a runtime of its own. Timers are monotonic: the wall clock
//! never decides when work is done.
//!
//! Busy connections are [`Socket`]s of the event loop. Listeners, datagrams and signals are rare enough to be
//! left to async-io and its thread.
//!
//! [decision 34]: ../../docs/design/decisions/0034-event-loop.md

mod backoff;
mod executor;
mod heap;
mod hyper_io;
mod notify;
mod poller;
mod pool;
mod socket;
mod timer;

pub use backoff::Backoff;
pub use executor::{in_place, share_queue};
pub use heap::CachingAllocator;
pub use hyper_io::HyperIo;
pub use notify::Notify;
pub use pinfold_boxed::boxed;
pub use socket::Socket;
pub use timer::Timer;

use crate::error::{Error, Result};
use futures::stream::{self, BoxStream, StreamExt as _};
use futures::FutureExt as _;
use parking_lot::Mutex;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// Starts a task. Dropping the handle cancels it; `.detach()` lets it run.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> smol::Task<T> {
    // Boxed, because a task's machinery is compiled anew for each type of future.
    executor::spawn(future.boxed())
}

/// Runs a blocking closure on the bounded pool.
pub async fn unblock<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // The result bypasses the task, so that one type of task serves all callers.
    let result = Arc::new(Mutex::new(None));
    let slot = result.clone();
    pool::spawn(Box::new(move || *slot.lock() = Some(work()))).await;
    let result = result.lock().take();
    result.expect("the task has ended")
}

/// Runs a future on the calling thread until it is done.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    smol::future::block_on(future)
}

/// Waits for `duration`; see [`Timer::after`] for the precision.
pub async fn sleep(duration: Duration) {
    Timer::after(duration).await;
}

/// The pause of a periodic job; see [`Timer::approximately`].
pub async fn sleep_approximately(duration: Duration) {
    Timer::approximately(duration).await;
}

/// The future's output, or [`crate::error::Kind::Timeout`] with `what` after `limit`.
pub async fn timeout<T>(limit: Duration, what: &str, future: impl Future<Output = Result<T>>) -> Result<T> {
    smol::future::or(future, async {
        sleep(limit).await;
        Err(Error::timeout(format!("{what}: no answer within {limit:?}")))
    })
    .await
}

/// Turns a blocking iterator into a stream, reading it in batches on the blocking pool.
pub fn unblocked<T: Send + 'static>(
    items: impl Iterator<Item = T> + Send + 'static,
) -> BoxStream<'static, T> {
    const BATCH: usize = 256;
    let pages = stream::unfold(Some(items), |items| async move {
        let mut items = items?;
        let (page, items) = unblock(move || (items.by_ref().take(BATCH).collect::<Vec<T>>(), items)).await;
        let rest = (page.len() == BATCH).then_some(items);
        Some((stream::iter(page), rest))
    });
    pages.flatten().boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Guarded {
        value: u8,
        _guard: Arc<()>,
    }

    impl Guarded {
        #[boxed]
        async fn guards_alive(
            self,
            _unused: Arc<()>,
            (extra, _): (u8, Arc<()>),
            guard: &Arc<()>,
        ) -> (u8, usize) {
            (self.value + extra, Arc::strong_count(guard))
        }
    }

    #[test]
    fn a_boxed_function_keeps_all_of_its_arguments_until_it_ends() {
        let guard = Arc::new(());
        let call = Guarded { value: 1, _guard: guard.clone() }.guards_alive(
            guard.clone(),
            (2, guard.clone()),
            &guard,
        );
        assert_eq!((block_on(call), Arc::strong_count(&guard)), ((3, 4), 1));
    }
}
