//! A wake-up from one task to another.

use event_listener::Event;
use std::sync::atomic::{AtomicBool, Ordering};

/// Wakes one waiter, or the next to wait. Several notifications before that count as one.
#[derive(Debug, Default)]
pub struct Notify {
    pending: AtomicBool,
    waiting: Event,
}

impl Notify {
    /// Never waits.
    pub fn notify(&self) {
        self.pending.store(true, Ordering::Release);
        self.waiting.notify(1);
    }

    /// Waits for a notification, or takes one that came before.
    pub async fn wait(&self) {
        while !self.pending.swap(false, Ordering::AcqRel) {
            let waiting = self.waiting.listen();
            // A notification may have arrived before the listener was registered.
            if self.pending.swap(false, Ordering::AcqRel) {
                return;
            }
            waiting.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::{block_on, spawn};
    use futures::FutureExt as _;
    use std::sync::Arc;

    #[test]
    fn earlier_notifications_count_once_and_a_later_one_wakes() {
        let notify = Arc::new(Notify::default());
        notify.notify();
        notify.notify();
        assert!(notify.wait().now_or_never().is_some());
        assert!(notify.wait().now_or_never().is_none(), "one who gave up takes nothing along");
        block_on(async {
            for _ in 0..1_000 {
                let (there, pending) = (
                    notify.clone(),
                    spawn({
                        let notify = notify.clone();
                        async move { notify.notify() }
                    }),
                );
                there.wait().await;
                pending.await;
            }
        });
    }
}
