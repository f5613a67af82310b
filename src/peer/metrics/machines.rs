//! What placement knows about a member besides its metrics: its failure domain, and whether it is full.
//!
//! A machine is identified by the kernel's boot id. Unlike /etc/machine-id, it differs between cards written
//! from one image, and containers share it with their host. Where it is wrong, as for virtual machines on one
//! host, the tag `machine` in `informer.tags` takes its place.

use super::MetricsService;
use crate::metrics::MetricSource;
use crate::monitor::{machine_id, Monitor, CONTENT_AWAY, STORE_OPENING};
use libp2p::PeerId;
use pinfold_allocator::domain::FailureDomain;
use pinfold_state::topology::Topology;

const MACHINE_TAG: &str = "machine";

pub(super) fn domain_of(monitor: &Monitor, topology: &Topology, peer: &PeerId) -> FailureDomain {
    let zone = &topology.of(peer).zone;
    FailureDomain {
        zone: if zone.is_empty() { 0 } else { machine_id(zone.as_bytes()) },
        machine: monitor.machine(peer),
    }
}

impl MetricsService {
    /// Maps peers to their failure domains. A peer that has not reported its machine, such as one before
    /// 0.12, counts as a machine of its own. A domain may change when the machine restarts, so do not persist
    /// it.
    pub fn domains(&self) -> impl Fn(&PeerId) -> FailureDomain + '_ {
        let topology = self.local.topology();
        move |peer| domain_of(&self.readings.lock(), &topology, peer)
    }

    /// The holders in zones of which no board is alive.
    pub fn cut_off(&self) -> Vec<PeerId> {
        self.cut_off_by(self.domains())
    }

    pub(super) fn cut_off_by(&self, domain: impl Fn(&PeerId) -> FailureDomain) -> Vec<PeerId> {
        let live = Vec::from_iter(self.alive().iter().map(&domain));
        self.local.holder_ids().into_iter().filter(|peer| domain(peer).is_cut_off(&live)).collect()
    }

    /// Whether a member last reported that it has no free space.
    pub fn is_full(&self, peer: &PeerId) -> bool {
        self.readings.lock().is_full(peer)
    }

    /// Whether a member last reported that it is opening its block store.
    pub fn is_opening(&self, peer: &PeerId) -> bool {
        self.readings
            .lock()
            .reading(CONTENT_AWAY, peer, self.readings.now_ms())
            .is_some_and(|away| away.weight == STORE_OPENING)
    }

    /// Whether a member answers, has its disk, and last reported more than `bytes` of free space.
    pub fn can_take(&self, peer: &PeerId, bytes: u64) -> bool {
        let answers = *peer == self.local.me || self.local.rpc.host().answers(peer);
        let monitor = self.readings.lock();
        answers
            && monitor.reading(CONTENT_AWAY, peer, self.readings.now_ms()).is_none()
            && monitor.free_space(peer).is_none_or(|free| free > bytes)
    }

    /// This peer's machine, as its ping reports it; empty if unknown.
    pub fn own_machine(&self) -> String {
        let tag = self.local.settings.informers.iter().find_map(|informer| match &informer.measure {
            MetricSource::Tags(tags) => tags.get(MACHINE_TAG),
            _ => None,
        });
        let name = tag.map(String::as_str).or(pinfold_base::boot::id());
        name.map(|name| format!("{:016x}", machine_id(name.as_bytes()))).unwrap_or_default()
    }
}
