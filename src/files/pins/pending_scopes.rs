//! The leader settles [pending scopes](pinfold_state::pending_scopes) once it can search their content. Until then, such a
//! pin neither opens nor closes anything.

use super::search_schedule::SearchSchedule;
use super::upper_scope::{Search, SHORT_SEARCH};
use crate::rights::access::forms_of;
use crate::Files;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::boxed;
use pinfold_state::tree::{RestoreLookup as _, StoredCid};
use pinfold_state::upper_pins::{UpperPinChange, UpperScope};
use pinfold_state::{pending_scopes, version, Command, Pin, PinMode};
use std::time::{Duration, Instant};

/// How long the leader searches a whole copy before it hides the pin.
const LONG_SEARCH: Duration = Duration::from_secs(600);

/// Whether a record has an upper claim that is neither hidden nor pending.
pub(super) fn shows_anything(pin: &Pin) -> bool {
    pin.upper_claim().is_some_and(|claim| claim.scope != UpperScope::Hidden)
}

pub(super) fn deferral(cids: &[Cid]) -> UpperPinChange {
    UpperPinChange::Defer(cids.iter().copied().map(StoredCid).collect())
}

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

    /// Refuses a new claim or mark that would show the content of a pending pin before it has been searched.
    pub(crate) fn check_not_pending(&self, cid: &Cid) -> Result<()> {
        for form in forms_of(cid) {
            if self.service.local.find(&form)?.is_some_and(|pin| self.is_only_pending(&pin)) {
                return Err(Error::conflict(format!(
                    "{cid} is kept for an upper cluster, and could not be searched for private files yet: start all \
                     boards, end any unfinished restore, and try again"
                )));
            }
        }
        Ok(())
    }

    /// Those of these blocks that no board has confirmed, and whether all boards have answered.
    pub(super) async fn on_no_known_board(&self, cids: Vec<Cid>) -> (Vec<Cid>, bool) {
        let answers = self.service.placement.ask_for_blocks(&cids).await;
        let is_stored = |n: usize| answers.iter().flatten().any(|has| has.get(n) == Some(&true));
        let absent = cids.into_iter().enumerate().filter(|(n, _)| !is_stored(*n)).map(|(_, cid)| cid);
        (absent.collect(), answers.iter().flatten().count() >= self.service.local.holder_ids().len())
    }

    /// The most that the upper claim on a CID shows, now or once it is settled.
    pub(super) fn widest_scope(&self, cid: &Cid) -> Result<Option<UpperScope>> {
        let Some(pin) = self.service.local.find(cid)? else { return Ok(None) };
        Ok(pending_scopes::widest(&self.tree, &pin)?.or(pin.upper_claim().map(|claim| claim.scope)))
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
    pub(crate) async fn settle_scopes(&self, schedule: &mut SearchSchedule) -> Result<()> {
        schedule.forget_stale(Instant::now());
        let (mut pages, mut settled) = (self.pending_pages(), Ok(()));
        while let Some(cids) = pages.try_next().await? {
            // Until its files are back, all that a restore keeps looks private.
            if !self.tree.restores()?.is_empty() {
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
                let is_whole = summary.copies > 0 && pin.mode == PinMode::Recursive;
                if (is_whole || !self.may_miss_blocks()?)
                    && schedule.is_due(pin.cid, is_whole, Instant::now())
                {
                    let tried = self.try_to_settle(pin.cid, is_whole).await;
                    schedule.note(pin.cid, tried.is_ok(), Instant::now());
                    settled = settled.and(tried.map_err(|error| error.context(pin.cid.to_string())));
                }
            }
        }
        settled
    }

    async fn try_to_settle(&self, cid: Cid, is_whole: bool) -> Result<()> {
        let (limit, began) = (if is_whole { LONG_SEARCH } else { SHORT_SEARCH }, Instant::now());
        let scope = match self.judge_pending_pin(cid, limit).await? {
            _ if !self.tree.restores()?.is_empty() => return Ok(()),
            (scope, search @ (Search::Complete | Search::Unfetched)) => {
                self.note_upper_search(cid, &search).await.map(|()| scope)?
            }
            (_, Search::Missed) => return Ok(()),
            // One block that does not arrive is a timeout too.
            (_, Search::Failed(error))
                if error.kind() == Kind::TooLarge || began.elapsed() >= LONG_SEARCH =>
            {
                log::warn!(target: "cluster", "the upper pin of {cid} is hidden, since it is too large to search: {error}");
                UpperScope::Hidden
            }
            (_, Search::Failed(error)) => return Err(error),
        };
        self.settle_scope(cid, scope).await
    }

    /// The board that has made the pin may have searched its links, so this one does even beside Kubo.
    pub(super) async fn judge_pending_pin(&self, cid: Cid, limit: Duration) -> Result<(UpperScope, Search)> {
        Files { searches_beside_kubo: true, ..self.clone() }.judge_upper_pin(cid, limit).await
    }

    async fn settle_scope(&self, cid: Cid, scope: UpperScope) -> Result<()> {
        self.change_upper_claims(UpperPinChange::Settle(StoredCid(cid), scope)).await
    }
}
