//! Numbers about this peer alone, for whoever watches it.

use super::Cluster;
use pinfold_tracker::{RowReader, StatusFilter};

impl Cluster {
    /// Pins that wait for this peer's IPFS node, and those that it is fetching.
    pub fn under_way(&self) -> (usize, usize) {
        (self.tracker().waiting_pins(), self.tracker().running_pins())
    }

    /// Bytes that this peer has left for content, as it last told the others.
    pub fn free_space(&self) -> Option<u64> {
        let readings = &self.inner.readings;
        let (monitor, now) = (readings.lock(), readings.now_ms());
        monitor.reading("freespace", &self.inner.me, now)?.value.parse().ok()
    }

    /// How pins stand at this peer, one row for each that matches.
    pub fn rows_here(&self, filter: StatusFilter) -> RowReader {
        self.tracker().rows(filter)
    }
}
