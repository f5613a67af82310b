//! Which nodes are in this zone and which in others, and rate limiting between zones.

use libp2p::PeerId;
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// The nodes of the cluster's other members. Empty in a cluster with one zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZoneMap {
    pub near: HashSet<PeerId>,
    pub far: HashSet<PeerId>,
    /// Rate limit for traffic with far nodes, applied to each direction separately.
    pub bytes_per_second: Option<u64>,
}

/// Spaces messages out so that they keep to a rate.
#[derive(Default)]
pub(super) struct Pacer {
    free_at: Option<Instant>,
}

impl Pacer {
    /// How long a message of so many bytes has to wait for those before it.
    pub(super) fn delay(&mut self, bytes: usize, rate: u64, now: Instant) -> Duration {
        let start = self.free_at.map_or(now, |at| at.max(now));
        self.free_at = Some(start + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64));
        start - now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_earns_no_burst() {
        let (mut pacer, now) = (Pacer::default(), Instant::now());
        let delays = [0, 0, 1, 60, 60]
            .map(|second| pacer.delay(200, 100, now + Duration::from_secs(second)).as_secs());
        assert_eq!(delays, [0, 2, 3, 0, 2]);
    }
}
