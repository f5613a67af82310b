//! Whether copies are spread over machines, groups and zones, and how long the rest will take to reach the
//! other zones.

use super::HealthService;
use crate::MemberStore;
use cid::Cid;
use libp2p::PeerId;
use pinfold_allocator::domain::{self, FailureDomain, Spread};
use pinfold_allocator::repin::{CandidatePool, HolderState, PinPlacement};
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_state::Pin;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The minimum and maximum window for measuring the transfer rate between zones.
const SAMPLE_WINDOW: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(300));

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneBacklog {
    /// A pin without files counts as one. A folder that was added as a whole counts until all of it is there.
    pub files: u64,
    /// The total size of those files.
    pub bytes: u64,
    /// Only in the overview, and while content is arriving.
    pub seconds_left: Option<u64>,
    /// Whether there may be more, because a board cannot be asked for its copies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unconfirmed: bool,
}

impl ZoneBacklog {
    pub(super) fn sentence(&self, zones: usize) -> String {
        let files =
            if self.files == 1 { "1 file is".to_owned() } else { format!("{} files are", self.files) };
        let place = if zones > 2 { "every zone" } else { "the other house" };
        if self.files == 0 {
            return format!(
                "some files may not be in {place} yet: a board that should have them is out of reach"
            );
        }
        let left = match self.seconds_left {
            _ if self.unconfirmed => "; there may be more, because a board is out of reach".into(),
            None => String::new(),
            Some(..90) => "; about a minute to go".into(),
            Some(seconds @ ..5_400) => format!("; about {} minutes to go", (seconds + 30) / 60),
            Some(seconds @ ..172_800) => format!("; about {} hours to go", (seconds + 1_800) / 3_600),
            Some(seconds) => format!("; about {} days to go", seconds / 86_400),
        };
        format!("{files} not in {place} yet{left}")
    }
}

/// Judges pins by where their holders are.
pub(super) struct SpreadCheck {
    pub holders: Vec<(PeerId, FailureDomain)>,
    zones: usize,
    /// Set only if the boards' tags differ and there are no zones.
    by_tags: Option<CandidatePool>,
}

pub(super) struct PinSpread {
    /// Two holders run on one machine.
    pub is_colocated: bool,
    pub is_ungrouped: bool,
    pub possible_zones: usize,
}

impl SpreadCheck {
    pub(super) fn new(service: &HealthService) -> SpreadCheck {
        let (domain, peers, candidates) =
            (service.metrics.domains(), service.local.holder_ids(), service.metrics.candidates());
        let holders = peers.iter().map(|peer| (*peer, domain(peer))).collect();
        let zones = domain::zones(peers.iter().map(domain));
        let has_groups = zones == 1 && Spread::of(candidates.iter()).has_groups();
        SpreadCheck {
            holders,
            zones,
            by_tags: has_groups.then(|| CandidatePool::new(candidates, Vec::new()).with_returned(peers)),
        }
    }

    pub(super) fn goes_by_tags(&self) -> bool {
        self.by_tags.is_some()
    }

    pub(super) fn of(&self, pin: &Pin) -> PinSpread {
        let used =
            self.holders.iter().filter(|(peer, _)| pin.is_allocated_to(peer)).map(|(_, domain)| *domain);
        let placement = PinPlacement { min: 1, max: pin.allocations.len(), holders: &pin.allocations };
        PinSpread {
            is_colocated: domain::machines(used.clone()) < used.count(),
            is_ungrouped: self
                .by_tags
                .as_ref()
                .is_some_and(|pool| pool.can_widen(&placement, &|_| HolderState::Live, false)),
            possible_zones: usize::try_from(pin.replication_max)
                .map_or(self.zones, |max| max.min(self.zones)),
        }
    }
}

/// How many bytes each board stored at one moment.
#[derive(Clone)]
pub(super) struct StoreSample {
    at: Instant,
    used: BTreeMap<PeerId, u64>,
}

impl StoreSample {
    fn of(stores: &[MemberStore]) -> StoreSample {
        let answered = stores.iter().filter(|store| store.error.is_empty());
        StoreSample {
            at: Instant::now(),
            used: answered.filter_map(|store| Some((store.peer.parse().ok()?, store.used))).collect(),
        }
    }
}

impl HealthService {
    pub(super) async fn add_to_backlog(
        &self,
        backlog: &mut Option<ZoneBacklog>,
        pins: Vec<Cid>,
    ) -> Result<()> {
        if pins.is_empty() {
            return Ok(());
        }
        let (tree, mut sum) = (self.local.tree(), backlog.unwrap_or_default());
        let count = move || {
            for pin in pins {
                let mut is_filed = false;
                tree.any_user(&pin, |entry| {
                    is_filed = true;
                    // A thumbnail has a pin of its own, and does not count as a file.
                    if !entry.node.is_folder() && entry.node.preview.is_none_or(|preview| preview.0 != pin) {
                        sum.files += 1;
                        sum.bytes += entry.node.size;
                    }
                    Ok(false)
                })?;
                sum.files += u64::from(!is_filed);
            }
            Ok(sum)
        };
        runtime::unblock(count).await.map(|sum| *backlog = (sum.files > 0 || sum.unconfirmed).then_some(sum))
    }

    fn has_drained_zone(&self) -> bool {
        let (domain, boards) = (self.metrics.domains(), self.local.holder_ids());
        let open = boards.iter().filter(|board| !self.placement.is_drained(board));
        domain::zones(open.map(&domain)) < domain::zones(boards.iter().map(&domain))
    }

    /// Estimates the transfer time from the growth rate of the least-filled zone that is growing. The fuller
    /// zone grows through uploads instead.
    pub(super) async fn seconds_for(&self, bytes: u64) -> Option<u64> {
        if bytes == 0 || self.has_drained_zone() || !self.metrics.cut_off().is_empty() {
            return None;
        }
        let recent = self.store_sample.lock().clone().filter(|sample| sample.at.elapsed() < SAMPLE_WINDOW.1);
        let before = match recent {
            Some(sample) => sample,
            None => StoreSample::of(&self.placement.stores().await),
        };
        runtime::sleep(SAMPLE_WINDOW.0.saturating_sub(before.at.elapsed())).await;
        let now = StoreSample::of(&self.placement.stores().await);
        // Of each zone's fullest board: what it stores, and what it has gained.
        let (domain, mut zones) = (self.metrics.domains(), BTreeMap::<u64, (u64, u64)>::new());
        for (peer, used) in &now.used {
            let zone = zones.entry(domain(peer).zone).or_default();
            *zone =
                (*used, before.used.get(peer).map_or(0, |before| used.saturating_sub(*before))).max(*zone);
        }
        let seconds = (now.at - before.at).as_secs_f64();
        *self.store_sample.lock() = Some(before);
        let (_, grown) = zones.into_values().filter(|(_, grown)| *grown > 0).min()?;
        Some((bytes as f64 / grown as f64 * seconds) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backlog_is_one_sentence() {
        let backlog = ZoneBacklog { files: 412, bytes: 1, seconds_left: Some(10_000), unconfirmed: false };
        assert_eq!(backlog.sentence(2), "412 files are not in the other house yet; about 3 hours to go");
        assert_eq!(
            ZoneBacklog { files: 1, ..ZoneBacklog::default() }.sentence(3),
            "1 file is not in every zone yet"
        );
    }
}
