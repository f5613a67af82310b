//! Which members may hold a pin, going by their metrics.

use super::MetricsService;
use libp2p::PeerId;
use pinfold_allocator::{self as allocator, AllocationRequest, Candidate, WeightedMetric};
use pinfold_base::error::Result;
use pinfold_state::Pin;

impl MetricsService {
    /// Chooses the holders of a pin from the members that have every metric allocation goes by.
    pub(crate) fn allocate(
        &self,
        pin: &Pin,
        current: &[PeerId],
        preferred: &[PeerId],
    ) -> Result<Vec<PeerId>> {
        let candidates = if pin.is_everywhere() { Vec::new() } else { self.candidates() };
        let min = pin.replication_min;
        let max = pin.replication_max;
        allocator::allocate(&AllocationRequest { min, max, current, preferred, candidates: &candidates })
    }

    /// The members that may get a pin: alive, neither drained nor full, no witnesses, their content at hand, with every metric.
    pub(crate) fn candidates(&self) -> Vec<Candidate> {
        let readings = &self.readings;
        let monitor = readings.lock();
        let now = readings.now_ms();
        let names = &self.local.settings.allocate_by;
        self.local
            .holder_ids()
            .into_iter()
            .filter(|peer| monitor.reading(crate::monitor::PING, peer, now).is_some())
            .filter(|peer| monitor.reading(crate::monitor::DRAINED, peer, now).is_none())
            .filter(|peer| monitor.reading(crate::monitor::CONTENT_AWAY, peer, now).is_none())
            .filter(|peer| !monitor.is_full(peer))
            .filter_map(|peer| {
                let metrics = names
                    .iter()
                    .map(|name| {
                        let r = monitor.reading(name, &peer, now)?;
                        Some(WeightedMetric {
                            weight: r.weight,
                            value: r.value.clone(),
                            partitionable: r.partitionable,
                        })
                    })
                    .collect::<Option<Vec<_>>>()?;
                Some(Candidate { peer, machine: monitor.machine(&peer), metrics })
            })
            .collect()
    }
}
