//! Tracks whether the IPFS node answers, and since when it has been down.
//!
//! A record says what IPFS had when it was last asked, so a status must not say *pinned* while the node is
//! down. The `IpfsComparison` worker notices at once when a daemon exits, and polls until it is back. A hung
//! daemon closes no connection, so a request for all statuses probes it first ([`Tracker::refresh`]), with
//! one call however many pins there are.

use super::runner::Tracker;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Error;
use pinfold_base::runtime::{self, boxed, Notify};
use std::fmt;
use std::time::Duration;

/// Time limit for a liveness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The shorter limit for a node that is already known to be down.
const REPROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A node that does not answer.
#[derive(Clone, Debug)]
pub(super) struct Outage {
    pub(super) since: Timestamp,
    /// The error of the failed call.
    cause: String,
}

impl Outage {
    pub(super) fn begins(error: &Error) -> Outage {
        Outage { since: Timestamp::now(), cause: error.message().to_owned() }
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (since {} UTC)", self.cause, self.since.plain())
    }
}

#[derive(Default)]
struct State {
    outage: Option<Outage>,
    /// The comparison worker is polling the node, and will report when it is back.
    is_polled: bool,
}

/// What is known of the node.
#[derive(Default)]
pub(super) struct NodePresence {
    state: Mutex<State>,
    /// Wakes the comparison worker when another task detects an outage.
    notify: Notify,
}

impl NodePresence {
    /// The current outage, if any.
    pub(super) fn outage(&self) -> Option<Outage> {
        self.state.lock().outage.clone()
    }

    pub(super) fn answers(&self) {
        *self.state.lock() = State::default();
    }

    /// Records an outage, and that the comparison worker is now polling the node.
    pub(super) fn mark_down(&self, error: &Error) {
        let mut state = self.state.lock();
        state.is_polled = true;
        state.outage.get_or_insert_with(|| Outage::begins(error));
    }

    /// Waits until a task other than the comparison worker detects an outage.
    pub(super) async fn missed(&self) {
        self.notify.wait().await;
    }
}

impl Tracker {
    /// Probes the node, so that the statuses reported next reflect whether it is up.
    #[boxed]
    pub async fn refresh(&self) {
        let inner = &self.inner;
        if inner.ipfs.away().is_some() {
            return;
        }
        let is_polled = inner.presence.state.lock().is_polled;
        let asked = match is_polled {
            // Do not queue behind other calls, as many may be waiting. The node may be back since the last
            // poll.
            true => {
                runtime::timeout(REPROBE_TIMEOUT, "the IPFS node", inner.ipfs.current_run()).await.map(drop)
            }
            false => runtime::timeout(PROBE_TIMEOUT, "the IPFS node", inner.ipfs.id()).await.map(drop),
        };
        match asked {
            Ok(()) => inner.presence.answers(),
            Err(error) => {
                inner.presence.state.lock().outage.get_or_insert_with(|| Outage::begins(&error));
                inner.presence.notify.notify();
            }
        }
    }
}
