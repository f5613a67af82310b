//! The time by which a board lets tokens and links expire.

use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use std::time::Instant;

/// The board's own clock, unless the other boards have shown it to be slow.
#[derive(Default)]
pub struct ExpiryClock(Mutex<Option<(Timestamp, Instant)>>);

impl ExpiryClock {
    pub fn now(&self) -> Timestamp {
        let own = Timestamp::now();
        self.0.lock().map_or(own, |(agreed, learned)| own.max(agreed.plus(learned.elapsed())))
    }

    /// `None` if the board's own clock is not slow.
    pub(crate) fn correct(&self, agreed: Option<Timestamp>) {
        *self.0.lock() = agreed.map(|agreed| (agreed, Instant::now()));
    }
}
