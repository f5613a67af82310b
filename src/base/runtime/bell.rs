//! A sign from one task to another, without a word.

use event_listener::Event;
use std::sync::atomic::{AtomicBool, Ordering};

/// Wakes one who waits, or the next who comes: rung several times before that, it is heard once.
#[derive(Debug, Default)]
pub struct Bell {
    rung: AtomicBool,
    waiting: Event,
}

impl Bell {
    /// Rings. Never waits.
    pub fn ring(&self) {
        self.rung.store(true, Ordering::Release);
        self.waiting.notify(1);
    }

    /// Waits until it rings, or takes what rang before.
    pub async fn wait(&self) {
        while !self.rung.swap(false, Ordering::AcqRel) {
            let waiting = self.waiting.listen();
            // It may have rung in between.
            if self.rung.swap(false, Ordering::AcqRel) {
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
    fn what_rang_before_is_heard_once_and_what_rings_later_wakes() {
        let bell = Arc::new(Bell::default());
        bell.ring();
        bell.ring();
        assert!(bell.wait().now_or_never().is_some());
        assert!(bell.wait().now_or_never().is_none(), "one who gave up takes nothing along");
        block_on(async {
            for _ in 0..1_000 {
                let (there, rung) = (
                    bell.clone(),
                    spawn({
                        let bell = bell.clone();
                        async move { bell.ring() }
                    }),
                );
                there.wait().await;
                rung.await;
            }
        });
    }
}
