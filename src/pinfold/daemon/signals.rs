//! Signals: HUP, INT and TERM all mean a clean stop; the second warns, the third ends the process at once.

use async_signal::{Signal, Signals};
use futures::StreamExt;
use pinfold_base::error::{Error, Result};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;

/// The signals that stop the daemon. They are registered before anything else starts, so that none is missed.
pub struct StopSignals {
    signals: Signals,
}

impl StopSignals {
    pub fn catch() -> Result<StopSignals> {
        let signals = Signals::new([Signal::Hup, Signal::Int, Signal::Term])
            .map_err(|e| Error::from_io("cannot catch signals", &e))?;
        Ok(StopSignals { signals })
    }

    pub async fn wait(&mut self) -> String {
        match self.signals.next().await {
            Some(Ok(signal)) => format!("{signal:?}"),
            _ => "the end of signals".into(),
        }
    }

    /// While the daemon stops: a second signal warns, a third ends the process. Any sets `is_signalled`.
    pub async fn escalate(mut self, is_signalled: Arc<AtomicBool>) {
        self.wait().await;
        is_signalled.store(true, Ordering::Relaxed);
        log::warn!(target: "service", "already stopping; one more signal ends the process without a clean stop");
        self.wait().await;
        log::error!(target: "service", "ended by a third signal");
        std::process::exit(1);
    }
}
