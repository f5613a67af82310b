//! Whether the IPFS node answers at this moment, and since when it does not.
//!
//! A record says what IPFS had when it was last asked. While nobody can ask, that is no longer known, and a status must
//! not say *pinned*. The keeper notices at once when a daemon ends, and looks for it until it is back; one that hangs
//! closes nothing, so whoever wants all statuses has it asked once more ([`Tracker::refresh`]): one question, however
//! many pins there are.

use super::runner::Tracker;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Error;
use pinfold_base::runtime::{self, Notify};
use std::fmt;
use std::time::Duration;

/// How long the node may take to say that it is there.
const ANSWER: Duration = Duration::from_secs(3);
/// The same for one that did not the last time.
const ANSWER_AGAIN: Duration = Duration::from_secs(1);

/// A node that does not answer.
#[derive(Clone, Debug)]
pub(super) struct Outage {
    pub(super) since: Timestamp,
    /// What came instead of an answer.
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
    silence: Option<Outage>,
    /// The keeper looks for the node again and again, and will say when it is back.
    looked_for: bool,
}

/// What is known of the node.
#[derive(Default)]
pub(super) struct NodePresence {
    state: Mutex<State>,
    /// Rung when the node fell silent without the keeper's noticing.
    notify: Notify,
}

impl NodePresence {
    /// Since when it does not answer, and why.
    pub(super) fn silence(&self) -> Option<Outage> {
        self.state.lock().silence.clone()
    }

    pub(super) fn answers(&self) {
        *self.state.lock() = State::default();
    }

    /// It does not, and the keeper looks for it from now on.
    pub(super) fn is_looked_for(&self, error: &Error) {
        let mut state = self.state.lock();
        state.looked_for = true;
        state.silence.get_or_insert_with(|| Outage::begins(error));
    }

    /// Returns when somebody else than the keeper found that it does not answer.
    pub(super) async fn missed(&self) {
        self.notify.wait().await;
    }
}

impl Tracker {
    /// Makes sure that what is about to be said of all pins is true now.
    pub async fn refresh(&self) {
        let inner = &self.inner;
        if inner.ipfs.away().is_some() {
            return;
        }
        let looked_for = inner.presence.state.lock().looked_for;
        let asked = match looked_for {
            // Out of turn: it may be back since the keeper's last look, and many calls may wait for that.
            true => runtime::timeout(ANSWER_AGAIN, "the IPFS node", inner.ipfs.current_run()).await.map(drop),
            false => runtime::timeout(ANSWER, "the IPFS node", inner.ipfs.id()).await.map(drop),
        };
        match asked {
            Ok(()) => inner.presence.answers(),
            Err(error) => {
                inner.presence.state.lock().silence.get_or_insert_with(|| Outage::begins(&error));
                inner.presence.notify.notify();
            }
        }
    }
}
