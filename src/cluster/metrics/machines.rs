//! What placement knows about a member besides its metrics: which machine it runs on, and whether it is full.
//!
//! A machine is identified by the kernel's boot id. Unlike /etc/machine-id, it differs between cards written from one
//! image, and containers share it with their host. Where it is wrong, as for virtual machines on one host, the tag
//! `machine` in `informer.tags` takes its place.

use super::MetricsService;
use crate::monitor::machine_id;
use crate::MetricSource;
use libp2p::PeerId;
use std::sync::LazyLock;

const MACHINE_TAG: &str = "machine";

static BOOT_ID: LazyLock<Option<String>> =
    LazyLock::new(|| std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok());

impl MetricsService {
    /// A number that is equal for peers on one machine. A peer that has not reported its machine, such as one before
    /// 0.12, counts as a machine of its own. It may change when the machine restarts, so it is not to be stored.
    pub fn machine_of(&self, peer: &PeerId) -> u64 {
        self.readings.lock().machine(peer)
    }

    /// Whether a member last reported that it has no free space.
    pub fn is_full(&self, peer: &PeerId) -> bool {
        self.readings.lock().is_full(peer)
    }

    /// This peer's machine, as its ping reports it; empty if unknown.
    pub(crate) fn own_machine(&self) -> String {
        let tag = self.local.settings.informers.iter().find_map(|informer| match &informer.measure {
            MetricSource::Tags(tags) => tags.get(MACHINE_TAG),
            _ => None,
        });
        let name = tag.or(BOOT_ID.as_ref());
        name.map(|name| format!("{:016x}", machine_id(name.as_bytes()))).unwrap_or_default()
    }
}
