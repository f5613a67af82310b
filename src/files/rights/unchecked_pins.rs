//! A claim whose content could not be searched for private files leaves its CID [unchecked](unchecked_pins), until
//! [a board with a copy](super::late_checks) has searched it. See decision 61.

use crate::Files;
use cid::Cid;
use futures::future::BoxFuture;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::boxed;
use pinfold_peer::pins::options::PinOptions;
use pinfold_peer::pins::unchecked::PinChecks;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::{StoredCid, Viewer};
use pinfold_state::unchecked_pins::{self, PendingCheck};
use pinfold_state::{Pin, PinMode};

/// A pending check that a new plain pin or request makes needless, because its maker may read all of the content.
#[must_use = "pass it to `Files::end_check` once the claim is made"]
#[derive(Default)]
pub(crate) struct NeedlessCheck(Option<(StoredCid, u64)>);

/// What to tell an admin about a pin that has not passed its check.
pub(super) fn refusal(cid: &Cid) -> String {
    format!(
        "the pin of {cid} neither opens nor publishes its content, since that has private files: unpin it, or pin it \
         again on a board or as their owner"
    )
}

impl Files {
    /// Whether everybody who sees a record may read all that it keeps.
    pub(super) fn opens_to_all(&self, pin: &Pin) -> Result<bool> {
        Ok(pin.mode == PinMode::Recursive
            && pin.has_open_claim_in(&self.tree)?
            && unchecked_pins::find(&self.tree, &pin.cid)?.is_none())
    }

    pub(crate) fn pending_check(&self, cid: &Cid) -> Result<Option<PendingCheck>> {
        self.service.local.find(cid)?.map_or(Ok(None), |pin| unchecked_pins::awaited_by(&self.tree, &pin))
    }

    /// Call this before a recursive claim is made, with the result of [`Files::check_linked`].
    #[boxed]
    pub(crate) async fn note_search(&self, cid: Cid, is_complete: bool) -> Result<NeedlessCheck> {
        if is_complete {
            return Ok(NeedlessCheck(self.pending_check(&cid)?.map(|check| (StoredCid(cid), check.index))));
        }
        self.ask_for_checks(&[cid]).await.map(|()| NeedlessCheck::default())
    }

    /// Makes a plain pin or a request with `make`, unless [`Files::check_pinning`] refuses it.
    pub(crate) async fn checking<T>(
        &self,
        cid: Cid,
        options: &PinOptions,
        make: BoxFuture<'_, Result<T>>,
    ) -> Result<T> {
        let check = match self.check_pinning(cid, options).await? {
            Some(is_complete) => self.note_search(cid, is_complete).await?,
            None => NeedlessCheck::default(),
        };
        let made = make.await?;
        self.end_check(check).await.map(|()| made)
    }

    pub(crate) async fn end_check(&self, check: NeedlessCheck) -> Result<()> {
        PinChecks(&self.service.local).end(Vec::from_iter(check.0)).await
    }

    /// Has these CIDs searched later, with the viewer's rights.
    pub(crate) async fn ask_for_checks(&self, cids: &[Cid]) -> Result<()> {
        PinChecks(&self.service.local).ask(&self.principal.viewer, cids).await
    }

    /// Call this before making the claims that an export or a backup has saved as unchecked. It does not say whose they were.
    #[boxed]
    pub async fn restore_checks(&self, saved: Vec<Cid>) -> Result<()> {
        let mut cids = Vec::new();
        for cid in saved {
            let here = self.service.local.find(&cid)?;
            let is_open = here.map_or(Ok(false), |pin| self.opens_to_all(&pin))?;
            cids.extend((!is_open && self.pending_check(&cid)?.is_none()).then_some(cid));
        }
        PinChecks(&self.service.local).ask(&Viewer::Other, &cids).await
    }

    /// The view in which content is searched once it has arrived.
    pub(super) fn for_late_check(&self, by: Viewer) -> Files {
        Files { trusts_delivered: true, ..self.service.view(Principal::admin(by)) }
    }

    /// Whether the public network has lately delivered a block to this board, and so has it anyway.
    pub(super) fn is_delivered(&self, cid: &Cid) -> bool {
        self.trusts_delivered && self.service.network.public_node().is_ok_and(|node| node.has_delivered(cid))
    }

    /// Searches content again if blocks were missing before the caller read it.
    #[boxed]
    pub(crate) async fn check_arrived(&self, cid: Cid, was_complete: bool) -> Result<()> {
        if was_complete {
            return Ok(());
        }
        Files { trusts_delivered: true, ..self.clone() }.check_linked(cid, true).await.map(drop)
    }

    /// Refuses a public mark that would have no effect, because the pin does not pass its check.
    #[boxed]
    pub(super) async fn check_publishable_pin(&self, cid: Cid) -> Result<()> {
        let Some(check) = self.pending_check(&cid)? else { return Ok(()) };
        match self.for_late_check(check.by).search_linked(cid, true).await {
            Err(error) if error.kind() == Kind::Forbidden => Err(Error::forbidden(refusal(&cid))),
            _ => Ok(()),
        }
    }
}
