//! Pins that no board has ever had, and why.
//!
//! Calling lost content "never fetched" would invite its owner to give it up. So every board must answer that
//! it never had the pin, and one must know that no member has left since, [except in
//! order](pinfold_state::handovers). In any doubt the pin counts as lost.

use super::PinService;
use crate::local::LocalPeer;
use crate::network::PublicNetwork;
use crate::rpc::Handlers;
use cid::Cid;
use futures::future::try_join_all;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{GlobalPinInfo, PinInfo};
use pinfold_net::rpc::Method;
use pinfold_state::handovers::have_all_left_in_order;
use pinfold_state::Pin;
use pinfold_tracker::{FetchHistory, FetchObstacle, TrackerStatus};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of pins per call: one page of a survey.
const MAX_ASKED: usize = 1_000;

type HistoryMethod<A> = Method<Vec<Vec<u8>>, Vec<A>>;

/// For backups, which can wait for a busy board but not for a first attempt to fail.
const HISTORIES_SO_FAR: HistoryMethod<Option<FetchHistory>> =
    Method::of_members("cluster.fetch_histories_so_far", Duration::from_secs(30));
pub(crate) const HISTORIES: HistoryMethod<FetchHistory> =
    Method::of_members("cluster.fetch_histories", Duration::from_secs(2));

pub(super) fn answers(calls: &Handlers<'_, PinService>) {
    calls.one(&HISTORIES_SO_FAR, |service, _, mut keys| {
        let tracker = service.local.tracker().clone();
        keys.truncate(MAX_ASKED);
        Box::pin(runtime::unblock(move || tracker.fetch_histories_so_far(&keys)))
    });
    calls.one(&HISTORIES, |service, _, mut keys| {
        let tracker = service.local.tracker().clone();
        keys.truncate(MAX_ASKED);
        Box::pin(runtime::unblock(move || tracker.fetch_histories(&keys)))
    });
}

/// Why a pin was never fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UnfetchedReason {
    Private,
    Unmarked,
    Incomplete,
    /// Also the fallback for reasons that a later release adds.
    #[serde(other)]
    Unavailable,
}

impl UnfetchedReason {
    pub fn cause(self) -> &'static str {
        match self {
            Self::Private => "no board has the content, and none is on the public network",
            Self::Unmarked => "the content is not marked public, so only the boards were asked for it",
            Self::Incomplete => "only a part of the content has arrived",
            Self::Unavailable => "no node in reach has the content",
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            Self::Private => "upload it, or join that network and mark it public",
            Self::Unmarked => "mark it public, or upload it",
            Self::Incomplete => "upload the rest, or start a node that has it",
            Self::Unavailable => "check the CID, start a node that has it, or upload it",
        }
    }

    /// The arguments of the command that helps, or shows more.
    pub fn command(self, cid: &str) -> String {
        match self {
            Self::Private => "public --marked".to_owned(),
            Self::Unmarked => format!("pin add --public {cid}"),
            Self::Incomplete | Self::Unavailable => format!("status {cid}"),
        }
    }
}

/// Asks the boards about failed pins, during one survey or listing.
pub struct UnfetchedCheck {
    local: Arc<LocalPeer>,
    network: Arc<PublicNetwork>,
    /// A board that does not answer is waited for only once.
    has_failed: AtomicBool,
}

impl PinService {
    pub fn unfetched_check(&self) -> Arc<UnfetchedCheck> {
        Arc::new(UnfetchedCheck {
            local: self.local.clone(),
            network: self.network.clone(),
            has_failed: AtomicBool::new(false),
        })
    }
}

/// What stands in the way, if the histories of all boards prove that none has had the pin.
fn proven_obstacle(
    histories: impl IntoIterator<Item = FetchHistory>,
    nobody_ever_left: bool,
) -> Option<FetchObstacle> {
    let (mut found, mut is_proven) = (None, nobody_ever_left);
    for history in histories {
        match history {
            FetchHistory::Untried => {}
            FetchHistory::MayHaveHad => return None,
            FetchHistory::NeverHad { obstacle, nobody_left } => {
                found = found.max(Some(obstacle));
                is_proven |= nobody_left;
            }
        }
    }
    found.filter(|_| is_proven)
}

/// A pin that keeps no file, since a file had a copy when it entered the tree. Blocking.
fn pin_without_files(local: &LocalPeer, cid: &Cid) -> Option<Pin> {
    local.find(cid).ok()?.filter(|_| local.tree().has_files(cid) == Ok(false))
}

/// Whether the cluster has ever had all the content of a pin, for a backup that lacks some.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PinPast {
    NeverFetched,
    /// A board that is off or has left may have had its content.
    NeverOnTheseBoards,
    #[serde(other)]
    Unknown,
}

impl UnfetchedCheck {
    /// Unlike [`UnfetchedCheck::among`], it also judges pins whose first attempt has not ended, and those
    /// that were restored from another cluster.
    #[boxed]
    pub async fn pasts(&self, cids: Vec<Cid>) -> Result<Vec<PinPast>> {
        let (boards, is_any_off) = self.answering_boards();
        let Some(answers) = self.histories(&boards, &HISTORIES_SO_FAR, &cids).await else {
            // A board before 0.23 lacks that call.
            let proven = self.among(cids.clone()).await;
            return Ok(cids
                .iter()
                .map(|cid| proven.get(cid).map_or(PinPast::Unknown, |_| PinPast::NeverFetched))
                .collect());
        };
        let local = self.local.clone();
        let nobody_ever_left = self.nobody_ever_left()?;
        let judge = move |(place, cid): (usize, Cid)| {
            let histories: Option<Vec<_>> = answers.iter().map(|all| *all.get(place)?).collect();
            let Some(histories) = pin_without_files(&local, &cid).and(histories) else {
                return PinPast::Unknown;
            };
            if !is_any_off && (nobody_ever_left || proven_obstacle(histories, false).is_some()) {
                PinPast::NeverFetched
            } else {
                PinPast::NeverOnTheseBoards
            }
        };
        Ok(runtime::unblock(move || cids.into_iter().enumerate().map(judge).collect()).await)
    }

    /// The pins among `cids` that no board has ever had. A pin without a reason has begun to arrive.
    #[boxed]
    pub async fn among(&self, cids: Vec<Cid>) -> HashMap<Cid, Option<UnfetchedReason>> {
        if cids.is_empty() || self.has_failed.load(Relaxed) {
            return HashMap::new();
        }
        let answers = match self.answering_boards() {
            (boards, false) => self.histories(&boards, &HISTORIES, &cids).await,
            (_, true) => None,
        };
        let Some(answers) = answers else {
            self.has_failed.store(true, Relaxed);
            return HashMap::new();
        };
        let local = self.local.clone();
        let is_private = local.holder_ids().iter().all(|peer| self.network.public_board(peer).is_none());
        let nobody_ever_left = self.nobody_ever_left() == Ok(true);
        let shares_everything = self.network.shares_everything();
        let judge = move |(place, cid): (usize, Cid)| {
            let histories =
                answers.iter().map(|all| all.get(place).copied().unwrap_or(FetchHistory::MayHaveHad));
            let (obstacle, pin) =
                (proven_obstacle(histories, nobody_ever_left)?, pin_without_files(&local, &cid)?);
            let reason = match obstacle {
                FetchObstacle::Other => return None,
                FetchObstacle::Overcome => return Some((cid, None)),
                FetchObstacle::Incomplete => UnfetchedReason::Incomplete,
                // Kubo has its own way to the public network.
                FetchObstacle::NoProvider if local.ipfs.embedded().is_none() => UnfetchedReason::Unavailable,
                FetchObstacle::NoProvider if is_private => UnfetchedReason::Private,
                FetchObstacle::NoProvider if pin.mark().unwrap_or(shares_everything) => {
                    UnfetchedReason::Unavailable
                }
                FetchObstacle::NoProvider => UnfetchedReason::Unmarked,
            };
            Some((cid, Some(reason)))
        };
        runtime::unblock(move || cids.into_iter().enumerate().filter_map(judge).collect()).await
    }

    /// For each pin, whether it is certain that no board has ever completed it, for whatever reason.
    pub(super) async fn never_completed(&self, cids: &[Cid]) -> Result<Vec<bool>> {
        let answers = match self.answering_boards() {
            (boards, false) => self.histories(&boards, &HISTORIES, cids).await,
            (_, true) => None,
        };
        let Some(answers) = answers else { return Ok(vec![false; cids.len()]) };
        let nobody_ever_left = self.nobody_ever_left()?;
        let judge = |place: usize| {
            let mut histories =
                answers.iter().map(|all| all.get(place).copied().unwrap_or(FetchHistory::MayHaveHad));
            proven_obstacle(histories.clone(), nobody_ever_left).is_some()
                || nobody_ever_left && histories.all(|history| history == FetchHistory::Untried)
        };
        Ok((0..cids.len()).map(judge).collect())
    }

    /// Whether a board has failed to answer, so that [`UnfetchedCheck::among`] finds nothing.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Relaxed)
    }

    fn nobody_ever_left(&self) -> Result<bool> {
        Ok(have_all_left_in_order(&*self.local.state)? && self.local.ancestors()?.is_empty())
    }

    /// The boards to ask, and whether another one is off. The holders are not enough, since failover takes a
    /// silent board out of the allocations.
    pub(super) fn answering_boards(&self) -> (Vec<PeerId>, bool) {
        let consensus = &self.local.consensus;
        let boards = consensus.members().into_iter().filter(|member| !member.witness);
        let (on, off): (Vec<_>, Vec<_>) = boards.partition(|board| consensus.answers(board));
        (on.iter().map(|board| board.peer_id).collect(), !off.is_empty())
    }

    async fn histories<A: DeserializeOwned>(
        &self,
        boards: &[PeerId],
        method: &HistoryMethod<A>,
        cids: &[Cid],
    ) -> Option<Vec<Vec<A>>> {
        let keys = Vec::from_iter(cids.iter().map(Cid::to_bytes));
        try_join_all(boards.iter().map(|board| self.local.rpc.ask(*board, method, &keys))).await.ok()
    }

    /// Prefixes the holders' errors with the reason why a pin was never fetched. The prefix stays during
    /// retries.
    pub(super) async fn explain(&self, items: Vec<&mut GlobalPinInfo>) {
        let mut failed: Vec<(Cid, &mut GlobalPinInfo)> = Vec::new();
        for item in items {
            let is_held = item.peer_map.values().any(|on| on.status == TrackerStatus::Pinned);
            if !is_held && item.peer_map.values().any(has_failed) {
                failed.extend(item.cid.parse().ok().map(|cid| (cid, item)));
            }
        }
        let cids = Vec::from_iter(failed.iter().map(|(cid, _)| *cid));
        let reasons = self.among(cids).await;
        for (cid, item) in failed {
            let Some(Some(reason)) = reasons.get(&cid) else { continue };
            for on in item.peer_map.values_mut().filter(|on| has_failed(on)) {
                let attempt = if on.error.is_empty() { "" } else { ". Last attempt: " };
                on.error =
                    format!("never fetched: {}; {}{attempt}{}", reason.cause(), reason.remedy(), on.error);
            }
        }
    }
}

fn has_failed(on: &PinInfo) -> bool {
    let is_trying = matches!(on.status, TrackerStatus::Pinning | TrackerStatus::PinQueued);
    on.status == TrackerStatus::PinError || is_trying && on.attempt_count > 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use FetchHistory::{MayHaveHad, NeverHad, Untried};
    use FetchObstacle::{Incomplete, NoProvider};

    #[test]
    fn any_doubt_leaves_a_pin_lost() {
        let sure = NeverHad { obstacle: NoProvider, nobody_left: true };
        let newcomer = NeverHad { obstacle: Incomplete, nobody_left: false };
        assert_eq!(proven_obstacle([sure, Untried], false), Some(NoProvider));
        assert_eq!(proven_obstacle([sure, newcomer], false), Some(Incomplete));
        assert_eq!(proven_obstacle([sure, MayHaveHad], false), None);
        assert_eq!(proven_obstacle([newcomer, Untried], false), None);
        assert_eq!(proven_obstacle([newcomer, Untried], true), Some(Incomplete));
        assert_eq!(proven_obstacle([newcomer, MayHaveHad], true), None);
    }
}
