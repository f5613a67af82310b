//! Which members may hold a pin, going by their metrics.

use super::machines::domain_of;
use super::MetricsService;
use libp2p::PeerId;
use pinfold_allocator::domain;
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
        let mut candidates = if pin.is_everywhere() { Vec::new() } else { self.candidates() };
        let min = pin.replication_min;
        let max = pin.replication_max;
        let mut preferred = preferred.to_vec();
        if current.is_empty()
            && preferred.is_empty()
            && domain::zones(candidates.iter().map(|c| c.domain)) > 1
        {
            let zone = self.domains()(&self.local.me).zone;
            let near = Vec::from_iter(candidates.iter().filter(|c| c.domain.zone == zone));
            preferred.extend(allocator::rank(&near, &[]).first());
            // Ranked with that copy in place.
            let (held, free): (Vec<_>, Vec<_>) = candidates.iter().partition(|c| preferred.contains(&c.peer));
            preferred.extend(allocator::rank(&free, &held));
        }
        if !candidates.is_empty() && usize::try_from(min).is_ok_and(|min| candidates.len() < min) {
            // A zone whose line is down gets its copies when it is back.
            preferred.extend(candidates.iter().map(|c| c.peer));
            candidates.extend(self.without_metrics(self.cut_off()));
        }
        allocator::allocate(&AllocationRequest {
            min,
            max,
            current,
            preferred: &preferred,
            candidates: &candidates,
        })
    }

    /// Members that are no candidates, for where they are.
    pub(crate) fn without_metrics(&self, peers: Vec<PeerId>) -> Vec<Candidate> {
        let domain = self.domains();
        peers.into_iter().map(|peer| Candidate { peer, domain: domain(&peer), metrics: Vec::new() }).collect()
    }

    /// The members that may get a pin: alive, neither drained nor full, no witnesses, their content at hand, with every metric.
    pub(crate) fn candidates(&self) -> Vec<Candidate> {
        let topology = self.local.topology();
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
                Some(Candidate { peer, domain: domain_of(&monitor, &topology, &peer), metrics })
            })
            .collect()
    }
}
