//! Which members may hold a pin, going by their metrics.

use super::machines::domain_of;
use super::MetricsService;
use libp2p::PeerId;
use pinfold_allocator::domain::FailureDomain;
use pinfold_allocator::{self as allocator, AllocationRequest, Candidate, CandidateSet, WeightedMetric};
use pinfold_base::error::Result;
use pinfold_state::topology::Topology;
use pinfold_state::Pin;

impl MetricsService {
    /// Chooses the holders of a pin from the members that have every metric that allocation needs.
    pub fn allocate(&self, pin: &Pin, current: &[PeerId], preferred: &[PeerId]) -> Result<Vec<PeerId>> {
        let candidates = &if pin.is_everywhere() { CandidateSet::default() } else { self.candidate_set() };
        let (min, max) = (pin.replication_min, pin.replication_max);
        allocator::allocate(&AllocationRequest { min, max, current, preferred, candidates })
    }

    pub fn candidate_set(&self) -> CandidateSet {
        let topology = self.local.topology();
        let domain = |peer: &PeerId| domain_of(&self.readings.lock(), &topology, peer);
        let away =
            if topology.places.is_empty() { Vec::new() } else { located(self.cut_off_by(domain), domain) };
        CandidateSet { live: self.candidates_in(&topology), own_zone: domain(&self.local.me).zone, away }
    }

    /// Candidates with only a failure domain, for members that cannot take pins now.
    pub(crate) fn without_metrics(&self, peers: Vec<PeerId>) -> Vec<Candidate> {
        located(peers, self.domains())
    }

    /// The members that may get a pin: alive, not drained, full or a witness, with their store available and
    /// every metric present.
    pub fn candidates(&self) -> Vec<Candidate> {
        self.candidates_in(&self.local.topology())
    }

    fn candidates_in(&self, topology: &Topology) -> Vec<Candidate> {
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
                Some(Candidate { peer, domain: domain_of(&monitor, topology, &peer), metrics })
            })
            .collect()
    }
}

fn located(peers: Vec<PeerId>, domain: impl Fn(&PeerId) -> FailureDomain) -> Vec<Candidate> {
    peers.into_iter().map(|peer| Candidate { peer, domain: domain(&peer), metrics: Vec::new() }).collect()
}
