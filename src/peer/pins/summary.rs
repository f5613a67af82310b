//! Maps pins to the four statuses of the pinning service API.
//!
//! Clients want one status, not one per board. A pin is *pinned* when it has its minimum number of copies.
//! Boards that are off are assumed to still have theirs, unless all holders are off.

use super::status::PeerRows;
use super::PinService;
use crate::placement::copies::{CopyCounts, CopyVerdict, HolderStatus, ZoneCount};
use futures::stream::{self, BoxStream};
use futures::StreamExt;
use pinfold_allocator::domain::{self, FailureDomain};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::types::GlobalPinInfo;
use pinfold_state::{Member, Pin};
use pinfold_tracker::TrackerStatus;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

pub use super::status::changes::ChangeMarks;

/// Pins that are read in one go.
const PAGE: usize = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RequestStatus {
    Queued,
    Pinning,
    Pinned,
    Failed,
}

impl RequestStatus {
    pub const ALL: [(RequestStatus, &'static str); 4] = [
        (RequestStatus::Queued, "queued"),
        (RequestStatus::Pinning, "pinning"),
        (RequestStatus::Pinned, "pinned"),
        (RequestStatus::Failed, "failed"),
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaSummary {
    pub status: RequestStatus,
    /// Boards in reach that have the pin.
    pub copies: u16,
    pub wanted: u16,
    /// Holders that do not answer.
    pub silent: u16,
    /// Whether the status is queued or pinning only because a failed attempt is being repeated.
    pub retrying: bool,
}

impl ReplicaSummary {
    pub fn of(copies: CopyCounts) -> ReplicaSummary {
        let status = match copies.judge() {
            CopyVerdict::Kept => RequestStatus::Pinned,
            _ if copies.pinning > 0 => RequestStatus::Pinning,
            _ if copies.queued > 0 => RequestStatus::Queued,
            _ if copies.failed > 0 => RequestStatus::Failed,
            CopyVerdict::Short | CopyVerdict::Copying => RequestStatus::Pinned,
            CopyVerdict::Awaited | CopyVerdict::Lost => RequestStatus::Failed,
        };
        let number = |count: usize| u16::try_from(count).unwrap_or(u16::MAX);
        let wanted = copies.named.max(copies.fewest.unwrap_or(0));
        let retrying = status != RequestStatus::Pinned && copies.is_retried();
        ReplicaSummary {
            status,
            copies: number(copies.there),
            wanted: number(wanted),
            silent: number(copies.silent),
            retrying,
        }
    }

    /// The status by which people filter. A pin counts as failed until an attempt succeeds, so that it does
    /// not leave their list at every retry.
    pub fn steady_status(self) -> RequestStatus {
        if self.retrying {
            RequestStatus::Failed
        } else {
            self.status
        }
    }
}

/// A pin whose holders have not been asked yet.
struct UnresolvedPin<T> {
    key: Vec<u8>,
    made: T,
    fewest: i32,
    pinned_at: Timestamp,
    /// Indices into the list of all members.
    holders: Vec<usize>,
}

struct HolderSite {
    domain: FailureDomain,
    /// In seconds since 1970. A silent holder cannot have what was pinned later.
    last_heard: i64,
}

impl PinService {
    pub fn replica_summary(&self, pin: &Pin, reported: &GlobalPinInfo) -> ReplicaSummary {
        ReplicaSummary::of(self.placement.copies(pin, reported))
    }

    /// Maps each pin through `make` and pairs the result with its summary, in key order. `make` runs off the
    /// executor.
    pub async fn pins_with_summaries<T: Send + 'static>(
        &self,
        make: impl Fn(&Pin) -> Option<T> + Clone + Send + 'static,
    ) -> Result<BoxStream<'static, Result<Vec<(T, ReplicaSummary)>>>> {
        let pages = self.pins_with_copies(&[], make).await?;
        let summary = |(made, copies)| (made, ReplicaSummary::of(copies));
        Ok(pages.map(move |page| Ok(page?.into_iter().map(summary).collect())).boxed())
    }

    /// Like `pins_with_summaries`, but with copy counts. The `silent` members are not asked.
    pub async fn pins_with_copies<T: Send + 'static>(
        &self,
        silent: &[libp2p::PeerId],
        make: impl Fn(&Pin) -> Option<T> + Clone + Send + 'static,
    ) -> Result<BoxStream<'static, Result<Vec<(T, CopyCounts)>>>> {
        self.chosen_pins_with_copies(None, silent, make).await
    }

    /// Like `pins_with_copies`, but only for the `chosen` CIDs if there is such a list. It must be sorted.
    pub async fn chosen_pins_with_copies<T: Send + 'static>(
        &self,
        chosen: Option<Arc<[Vec<u8>]>>,
        silent: &[libp2p::PeerId],
        make: impl Fn(&Pin) -> Option<T> + Clone + Send + 'static,
    ) -> Result<BoxStream<'static, Result<Vec<(T, CopyCounts)>>>> {
        let peers = match &chosen {
            Some(keys) => self.rows_for(keys),
            None => self.rows_of_each(silent).await?,
        };
        let members: Arc<[Member]> = peers.iter().map(|rows| rows.member.clone()).collect();
        let domain = self.metrics.domains();
        let uptime = Duration::from_millis(self.metrics.readings.now_ms());
        let sites = Vec::from_iter(members.iter().map(|member| {
            let silence = self.local.rpc.host().last_heard(&member.peer_id).map_or(uptime, |at| at.elapsed());
            HolderSite {
                domain: domain(&member.peer_id),
                last_heard: Timestamp::now().secs - silence.as_secs() as i64,
            }
        }));
        let unresolved = move |pins: Vec<Pin>| {
            let open = |pin: &Pin| {
                let made = make(pin)?;
                let holders = members.iter().enumerate().filter(|(_, member)| member.is_to_hold(pin));
                let holders = holders.map(|(place, _)| place).collect();
                Some(UnresolvedPin {
                    key: pin.cid.to_bytes(),
                    made,
                    fewest: pin.replication_min,
                    pinned_at: pin.timestamp,
                    holders,
                })
            };
            pins.iter().filter_map(open).collect::<Vec<_>>()
        };
        let pages = match chosen {
            Some(keys) => self.pages_of_chosen(keys).map(move |pins| pins.map(&unresolved)).boxed(),
            None => self.local.pages_of_pins(PAGE, unresolved),
        };
        let counted = stream::unfold((pages, peers, sites), |(mut pages, mut peers, sites)| async move {
            let page = match pages.next().await? {
                Ok(page) => Ok(count(page, &mut peers, &sites).await),
                Err(error) => Err(error),
            };
            Some((page, (pages, peers, sites)))
        });
        Ok(counted.boxed())
    }

    fn pages_of_chosen(&self, keys: Arc<[Vec<u8>]>) -> BoxStream<'static, Result<Vec<Pin>>> {
        let local = self.local.clone();
        let pages = stream::iter((0..keys.len()).step_by(PAGE)).then(move |start| {
            let (local, keys) = (local.clone(), keys.clone());
            pinfold_base::runtime::unblock(move || {
                let cids = keys[start..].iter().take(PAGE).flat_map(|key| cid::Cid::try_from(&key[..]));
                cids.filter_map(|cid| local.find(&cid).transpose()).collect()
            })
        });
        pages.boxed()
    }
}

async fn count<T>(
    page: Vec<UnresolvedPin<T>>,
    peers: &mut [PeerRows],
    sites: &[HolderSite],
) -> Vec<(T, CopyCounts)> {
    let has_zones = domain::zones(sites.iter().map(|site| site.domain)) > 1;
    let mut counted = Vec::with_capacity(page.len());
    for pin in page {
        let mut reported = Vec::with_capacity(pin.holders.len());
        for place in &pin.holders {
            reported.push(peers[*place].status_of(&pin.key).await);
        }
        let zones = if has_zones {
            count_zones(&pin, &reported, sites)
        } else {
            ZoneCount { confirmed: 1, at_most: 1 }
        };
        let mut copies = CopyCounts::of(pin.fewest, reported);
        copies.zones = zones;
        counted.push((pin.made, copies));
    }
    counted
}

fn count_zones<T>(pin: &UnresolvedPin<T>, reported: &[HolderStatus], sites: &[HolderSite]) -> ZoneCount {
    let zones = |with_silent: bool| {
        let holders = pin.holders.iter().map(|place| &sites[*place]).zip(reported);
        let having = holders.filter(|(site, holder)| match holder.status {
            TrackerStatus::ClusterError => with_silent && pin.pinned_at.secs < site.last_heard,
            status => matches!(status, TrackerStatus::Pinned | TrackerStatus::Sharded),
        });
        domain::zones(having.map(|(site, _)| site.domain))
    };
    ZoneCount { confirmed: zones(false), at_most: zones(true) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_stands_as_its_copies_do() {
        use TrackerStatus::{
            ClusterError, PinError, PinQueued, Pinned, Pinning, UnexpectedlyUnpinned, Unpinned,
        };
        let of = |fewest, reported: &[TrackerStatus]| {
            ReplicaSummary::of(CopyCounts::of(
                fewest,
                reported.iter().map(|status| HolderStatus { status: *status, attempts: 0 }),
            ))
        };
        for (fewest, reported, expected) in [
            (2, &[Pinned, Pinned][..], RequestStatus::Pinned),
            (1, &[Pinned, PinError], RequestStatus::Pinned),
            (2, &[Pinned, PinError], RequestStatus::Failed),
            (2, &[Pinned, Pinning], RequestStatus::Pinning),
            (2, &[PinQueued, PinError], RequestStatus::Queued),
            (2, &[Pinned, ClusterError], RequestStatus::Pinned),
            (1, &[ClusterError], RequestStatus::Failed),
            (-1, &[Pinned, Pinned, ClusterError], RequestStatus::Pinned),
            (-1, &[Pinned, UnexpectedlyUnpinned], RequestStatus::Failed),
            (-1, &[Pinned, Unpinned], RequestStatus::Queued),
            (1, &[], RequestStatus::Failed),
        ] {
            assert_eq!(of(fewest, reported).status, expected, "{fewest} {reported:?}");
        }
        let short = of(3, &[Pinned, ClusterError]);
        assert_eq!((short.copies, short.wanted), (1, 3), "one is off, and a third was never found");
    }
}
