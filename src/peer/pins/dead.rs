//! Lists and removes the pins that were [never fetched](super::unfetched), and passes on the news when one
//! arrives after all.

use super::parts::PART_OF_KEY;
use super::status::{RECOVER_ONE, STATUS_ONE};
use super::unfetched::UnfetchedReason;
use super::PinService;
use crate::network::follow::followed;
use crate::placement::copies::CopyVerdict;
use crate::rpc::Handlers;
use cid::Cid;
use futures::future::join_all;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::boxed;
use pinfold_base::spill::FingerprintSet;
use pinfold_base::types::PinJson;
use pinfold_net::rpc::Method;
use pinfold_state::upper_pins::UpperScope;
use pinfold_state::Pin;
use pinfold_tracker::TrackerStatus;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Pins that are checked and removed together.
const BATCH: usize = 64;

const HAS_TRIED: Method<Vec<u8>, bool> = Method::of_members("cluster.has_tried_fully", crate::PEER_TIMEOUT);

pub(super) fn answers(calls: &Handlers<'_, PinService>) {
    calls.one(&HAS_TRIED, |service, _, key| {
        Box::pin(async move { service.local.tracker().has_tried_fully(&key) })
    });
}

/// A line of the answer to `DELETE /pins/unfetched`.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum UnfetchedRemoval {
    Removed(Box<PinJson>),
    /// The last line. `kept` counts the other pins that have failed and have no copy.
    Sum {
        removed: u64,
        kept: u64,
    },
}

/// The failed pins without a copy in a part of the pin list.
pub struct FailedPins {
    count: usize,
    /// A pin without a reason has begun to arrive.
    pub unfetched: Vec<(Pin, Option<UnfetchedReason>)>,
}

impl PinService {
    /// In key order.
    ///
    /// # Errors
    /// Unavailable if a board does not answer, since it may have any of them.
    #[boxed]
    pub async fn failed_pins(self: &Arc<Self>) -> Result<BoxStream<'static, Result<FailedPins>>> {
        let (service, check) = (self.clone(), self.unfetched_check());
        let pages = self
            .pins_with_copies(&[], |pin| (!pin.is_only_filed() && !pin.is_only_replaced()).then_some(pin.cid))
            .await?;
        let batches = pages.map_ok(|page| {
            let lost = Vec::from_iter(
                page.into_iter()
                    .filter(|(_, copies)| copies.judge() == CopyVerdict::Lost)
                    .map(|(cid, _)| cid),
            );
            stream::iter(Vec::from_iter(lost.chunks(BATCH).map(|cids| Ok::<_, Error>(cids.to_vec()))))
        });
        let failed = batches.try_flatten().and_then(move |cids: Vec<Cid>| {
            let (service, check) = (service.clone(), check.clone());
            async move {
                let (reasons, mut unfetched) = (check.among(cids.clone()).await, Vec::new());
                if check.has_failed() {
                    return Err(Error::unavailable("cannot tell which pins were never fetched while a board does not answer: start it, and try again"));
                }
                for cid in &cids {
                    let pin = service.local.find(cid)?.filter(|pin| pin.upper_pin() != Some(UpperScope::Hidden));
                    unfetched.extend(pin.zip(reasons.get(cid).copied()));
                }
                Ok(FailedPins { count: cids.len(), unfetched })
            }
        });
        Ok(failed.boxed())
    }

    /// Unpins those of which nothing has arrived, and on which nothing depends, as far as the answer is read.
    #[boxed]
    pub async fn remove_unfetched(self: &Arc<Self>) -> Result<BoxStream<'static, Result<UnfetchedRemoval>>> {
        self.local.check_writable()?;
        self.local.catch_up().await?;
        let start = (self.clone(), self.awaited_pins().await?, self.failed_pins().await?, 0, 0);
        let lines = stream::try_unfold(Some(start), |state| async move {
            let Some((service, awaited, mut batches, removed, kept)) = state else { return Ok(None) };
            let Some(batch) = batches.try_next().await? else {
                return Ok(Some((vec![Ok(UnfetchedRemoval::Sum { removed, kept })], None)));
            };
            let lines = service.remove_batch(&batch, &awaited).await?;
            let (removed, kept) = (removed + lines.len() as u64, kept + (batch.count - lines.len()) as u64);
            Ok::<_, Error>(Some((lines, Some((service, awaited, batches, removed, kept)))))
        });
        Ok(lines.map_ok(stream::iter).try_flatten().boxed())
    }

    /// The removed pins come before any errors, which end the answer.
    async fn remove_batch(
        &self,
        batch: &FailedPins,
        awaited: &FingerprintSet,
    ) -> Result<Vec<Result<UnfetchedRemoval>>> {
        let mut empty = Vec::new();
        for (pin, reason) in &batch.unfetched {
            let is_empty = reason.is_some_and(|reason| reason != UnfetchedReason::Incomplete);
            empty.extend(
                (is_empty && followed(pin).is_none() && !awaited.contains(pin.cid)?).then_some(pin.cid),
            );
        }
        let empty = self.placement.on_no_board(empty).await;
        let unpins = Vec::from_iter(
            batch
                .unfetched
                .iter()
                .filter(|(pin, _)| empty.contains(&pin.cid))
                .map(|(pin, _)| self.unpin_dead(pin)),
        );
        let (removed, errors): (Vec<_>, Vec<_>) =
            join_all(unpins).await.into_iter().filter_map(Result::transpose).partition(Result::is_ok);
        Ok(removed.into_iter().chain(errors).collect())
    }

    /// The pins whose removal would take a replaced pin, or the parts of an upload, with it.
    async fn awaited_pins(&self) -> Result<FingerprintSet> {
        let (mut awaited, mut pins) = (FingerprintSet::default(), self.local.allocations());
        while let Some(pin) = pins.try_next().await? {
            let root = pin.metadata.get(PART_OF_KEY).and_then(|root| root.parse::<Cid>().ok());
            for cid in Vec::from_iter(pin.replacements().map(|claim| claim.successor).chain(root)) {
                awaited.insert(cid).await?;
            }
        }
        Ok(awaited)
    }

    /// Spares a pin that has been made again since it was read, or has had only a short first attempt.
    async fn unpin_dead(&self, pin: &Pin) -> Result<Option<UnfetchedRemoval>> {
        let (key, holders) = (
            pin.cid.to_bytes(),
            self.local.holder_ids().into_iter().filter(|peer| pin.is_allocated_to(peer)),
        );
        let tried = join_all(holders.map(|peer| self.local.rpc.ask(peer, &HAS_TRIED, &key))).await;
        if !tried.contains(&Ok(true)) || self.local.find(&pin.cid)?.as_ref() != Some(pin) {
            return Ok(None);
        }
        match self.unpin(pin.cid).await {
            Err(error) if error.kind() != Kind::NotFound => Err(error),
            _ => Ok(Some(UnfetchedRemoval::Removed(Box::new(pin.to_json())))),
        }
    }

    /// Has the other holders try again when this peer gets a pin after failures. Their next attempt may be a
    /// day away.
    pub(super) async fn spread_late_arrivals(self: Arc<Self>) {
        let (local, consensus) = (&self.local, &self.local.consensus);
        loop {
            let key = &local.tracker().next_late_arrival().await;
            let Ok(Some(pin)) = crate::rpc::cid_of(key).and_then(|cid| local.find(&cid)) else { continue };
            let others = consensus.members().into_iter().filter(|member| {
                member.peer_id != local.me && member.is_to_hold(&pin) && consensus.answers(member)
            });
            join_all(others.map(|holder| async move {
                let row = local.rpc.ask(holder.peer_id, &STATUS_ONE, key).await;
                if row.is_ok_and(|row| row.status == TrackerStatus::PinError) {
                    // A holder that misses this asks its neighbours when it reconnects.
                    let _ = local.rpc.ask(holder.peer_id, &RECOVER_ONE, key).await;
                }
            }))
            .await;
        }
    }
}
