//! Whether the boards have content whose original is about to be deleted. The stores are asked, because a
//! tracker's records may still describe the node that its board has just stopped using.

use super::PlacementService;
use crate::rpc::{cid_of, Handlers};
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::runtime::boxed;
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::PinMode;
use pinfold_base::Result;
use pinfold_ipfs::IpfsPin;
use pinfold_net::rpc::Method;
use pinfold_tracker::TrackerStatus;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Since 0.26. Reading a whole disk takes most of a day.
const HOLDINGS: Method<HoldingsRequest, Option<Vec<Holding>>> =
    Method::of_holders("cluster.holdings", Duration::from_secs(2 * 24 * 3_600));
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CopyCheck {
    /// All blocks are in an embedded store, perhaps without a pin.
    Stored,
    Pinned,
    /// Pinned, and read back.
    Verified,
}

/// Each field is true if it holds for any board.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Holding {
    pub whole: bool,
    /// A holder has no whole copy.
    pub lacking: bool,
    /// Such a holder is at work on it.
    pub coming: bool,
    /// A holder uses Kubo, which keeps a damaged block when it is sent a good one.
    pub in_kubo: bool,
}

#[derive(Serialize, Deserialize)]
struct HoldingsRequest {
    /// A board whose IPFS node has this id answers `None`.
    source: String,
    check: CopyCheck,
    /// CIDs, and whether only their first blocks matter.
    items: Vec<(Vec<u8>, bool)>,
}

pub(super) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.one(&HOLDINGS, |service, _, request| Box::pin(service.own_holdings(request)));
}

impl PlacementService {
    /// Asks the boards in reach. The error is a board that uses the node `source` itself.
    #[boxed]
    pub async fn holdings(
        &self,
        source: &str,
        check: CopyCheck,
        items: &[(Cid, bool)],
    ) -> Result<Vec<Holding>, PeerId> {
        let mut boards = self.local.consensus.answering_holders();
        boards.shared_sort_by_key(|board| board.peer_id != self.local.me);
        let method = if check == CopyCheck::Verified { HOLDINGS } else { HOLDINGS.within(LOOKUP_TIMEOUT) };
        let mut all = vec![Holding::default(); items.len()];
        for board in boards {
            let open =
                Vec::from_iter((0..items.len()).filter(|n| check == CopyCheck::Pinned || !all[*n].whole));
            let request = HoldingsRequest {
                source: source.to_owned(),
                check,
                items: open.iter().map(|n| (items[*n].0.to_bytes(), items[*n].1)).collect(),
            };
            let answer = self.local.rpc.ask(board.peer_id, &method, &request).await.unwrap_or_else(|error| {
                log::warn!(target: "cluster", "{} does not report what it holds: {error}", self.local.describe(&board.peer_id));
                Some(Vec::new())
            });
            for (n, Holding { whole, lacking, coming, in_kubo }) in
                open.into_iter().zip(answer.ok_or(board.peer_id)?)
            {
                all[n].whole |= whole;
                all[n].lacking |= lacking;
                all[n].coming |= coming;
                all[n].in_kubo |= in_kubo;
            }
        }
        Ok(all)
    }

    async fn own_holdings(
        &self,
        HoldingsRequest { source, check, items }: HoldingsRequest,
    ) -> Result<Option<Vec<Holding>>> {
        if self.local.ipfs.id().await?.id.to_string() == source {
            return Ok(None);
        }
        if check != CopyCheck::Stored {
            self.local.catch_up().await?;
        }
        let mut holdings = Vec::new();
        for (key, is_direct) in items {
            let holding = self.own_holding(cid_of(&key)?, is_direct, check).await;
            // A copy that cannot be read does not count.
            holdings.push(holding.unwrap_or(Holding { lacking: true, ..Holding::default() }));
        }
        Ok(Some(holdings))
    }

    async fn own_holding(&self, cid: Cid, is_direct: bool, check: CopyCheck) -> Result<Holding> {
        let (ipfs, mode) = (&self.local.ipfs, if is_direct { PinMode::Direct } else { PinMode::Recursive });
        if let Some(node) = ipfs.embedded().filter(|_| check == CopyCheck::Stored) {
            return Ok(Holding { whole: node.has_dag(cid).await?, ..Holding::default() });
        }
        if check == CopyCheck::Stored
            || !self.local.find(&cid)?.is_some_and(|pin| pin.is_allocated_to(&self.local.me))
        {
            return Ok(Holding::default());
        }
        let status = self.local.tracker().status(&cid).await?.status;
        let covers = |state: IpfsPin| state == IpfsPin::Recursive || is_direct && state == IpfsPin::Direct;
        let whole = covers(ipfs.pin_state(&cid).await?)
            && match status {
                TrackerStatus::Pinned => check == CopyCheck::Pinned || ipfs.verify(&cid, mode).await?,
                // A damaged copy keeps this status for a moment after its blocks are back.
                TrackerStatus::PinError => match ipfs.embedded() {
                    Some(node) if !is_direct && !node.has_dag(cid).await? => false,
                    _ => ipfs.verify(&cid, mode).await?,
                },
                _ => false,
            };
        Ok(Holding {
            whole,
            lacking: !whole,
            in_kubo: ipfs.embedded().is_none(),
            coming: matches!(status, TrackerStatus::PinQueued | TrackerStatus::Pinning),
        })
    }
}
