//! This peer's own counters, for monitoring.

use super::LocalPeer;
use pinfold_tracker::{RowReader, StatusFilter};

impl LocalPeer {
    /// Pins that wait for this peer's IPFS node, and those that it is fetching.
    pub fn pins_in_progress(&self) -> (usize, usize) {
        (self.tracker().waiting_pins(), self.tracker().running_pins())
    }

    /// The status of pins at this peer: one row for each pin that matches.
    pub fn rows_here(&self, filter: StatusFilter) -> RowReader {
        self.tracker().rows(filter)
    }
}
