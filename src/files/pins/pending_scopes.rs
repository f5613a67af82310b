//! The leader settles [pending scopes](pinfold_state::pending_scopes) once it can search their content. Until then, such a
//! pin neither opens nor closes anything.

use super::upper_scope::{Search, SHORT_SEARCH};
use crate::Files;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Kind, Result};
use pinfold_base::runtime::boxed;
use pinfold_state::tree::{RestoreLookup as _, StoredCid};
use pinfold_state::upper_pins::{UpperPinChange, UpperScope};
use pinfold_state::{pending_scopes, version, Command, Pin, PinMode};
use std::collections::HashSet;
use std::time::Duration;

/// How long the leader searches a whole copy before it hides the pin.
const LONG_SEARCH: Duration = Duration::from_secs(600);
/// The most pins that [`SlowSearches`] remembers.
const MAX_SLOW: usize = 10_000;

/// The pins without a whole copy whose search has failed. They wait for such a copy, so that they delay no others.
#[derive(Default)]
pub(crate) struct SlowSearches(HashSet<Cid>);

impl Files {
    pub(super) fn has_pending_scopes(&self) -> bool {
        self.service.local.cluster_version() >= version::PENDING_SCOPES
    }

    /// The record of a CID, as far as it decides who may read that content.
    pub(crate) fn deciding_record(&self, cid: &Cid) -> Result<Option<Pin>> {
        let record = self.service.local.find(cid)?;
        record.map_or(Ok(None), |pin| pending_scopes::without_pending_pin(&self.tree, pin))
    }

    /// Whether a pending upper pin is all that a record has.
    pub(crate) fn is_only_pending(&self, pin: &Pin) -> bool {
        pin.upper_pin().is_some() && pending_scopes::without_pending_pin(&self.tree, pin.clone()) == Ok(None)
    }

    /// The most that the upper claim of a record shows, now or once it is settled.
    pub(super) fn widest_scope(&self, pin: &Pin) -> Result<Option<UpperScope>> {
        Ok(pending_scopes::widest(&self.tree, pin)?.or(pin.upper_claim().map(|claim| claim.scope)))
    }

    pub(super) fn pending_pages(&self) -> BoxStream<'_, Result<Vec<Cid>>> {
        let next = move |after: Option<Cid>| async move {
            let cids = pending_scopes::page(&self.tree, after.as_ref(), Command::MAX_BATCH)?;
            Ok(cids.last().copied().map(|last| (cids, Some(last))))
        };
        stream::try_unfold(None, next).boxed()
    }

    /// A failure of one pin does not stop the others.
    #[boxed]
    pub(crate) async fn settle_scopes(&self, slow: &mut SlowSearches) -> Result<()> {
        if slow.0.len() >= MAX_SLOW {
            slow.0.clear();
        }
        let (mut pages, mut settled) = (self.pending_pages(), Ok(()));
        while let Some(cids) = pages.try_next().await? {
            // Until its files are back, all that a restore keeps looks private.
            if self.tree.hides_restored()? {
                break;
            }
            let mut pins = Vec::new();
            for cid in cids {
                match self.service.local.find(&cid)? {
                    Some(pin) => pins.push(pin),
                    None => self.settle_scope(cid, UpperScope::Hidden).await?,
                }
            }
            for (pin, summary) in pins.iter().zip(self.summaries_of(&pins).await) {
                settled = settled.and(self.try_to_settle(pin, summary.copies > 0, slow).await);
            }
        }
        settled
    }

    async fn try_to_settle(&self, pin: &Pin, is_whole: bool, slow: &mut SlowSearches) -> Result<()> {
        if !is_whole && (slow.0.contains(&pin.cid) || self.may_miss_blocks()?) {
            return Ok(());
        }
        let limit = if is_whole { LONG_SEARCH } else { SHORT_SEARCH };
        let (scope, search) = self.judge_upper_pin(pin.cid, limit).await?;
        let scope = match search {
            _ if self.tree.hides_restored()? => return Ok(()),
            Search::Complete => scope,
            // Nothing will ever fetch the folders below a direct pin.
            Search::Missed if is_whole && pin.mode == PinMode::Direct => scope,
            Search::Missed => return Ok(()),
            Search::Failed(_) if !is_whole => {
                slow.0.insert(pin.cid);
                return Ok(());
            }
            Search::Failed(error) if [Kind::Timeout, Kind::TooLarge].contains(&error.kind()) => {
                log::warn!(target: "cluster", "the upper pin of {} is hidden, since it is too large to search: {error}", pin.cid);
                UpperScope::Hidden
            }
            Search::Failed(error) => return Err(error.context(format!("the upper pin of {}", pin.cid))),
        };
        slow.0.remove(&pin.cid);
        self.settle_scope(pin.cid, scope).await
    }

    async fn settle_scope(&self, cid: Cid, scope: UpperScope) -> Result<()> {
        self.change_upper_claims(UpperPinChange::Settle(StoredCid(cid), scope)).await
    }
}
