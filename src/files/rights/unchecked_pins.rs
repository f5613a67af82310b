//! A claim whose content could not be searched for private files leaves its CID [unchecked](unchecked_pins), until
//! [a board with a copy](super::late_checks) has searched it. See decision 61.

use crate::{FileService, Files};
use cid::Cid;
use futures::future::BoxFuture;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::boxed;
use pinfold_peer::pins::options::PinOptions;
use pinfold_peer::pins::unchecked::PinChecks;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::{RestoreLookup as _, StoredCid, Viewer};
use pinfold_state::unchecked_pins::{self, has_link, PendingCheck};
use pinfold_state::upper_pins::UpperScope;
use pinfold_state::{version, Pin, PinMode};
use std::sync::Arc;

/// The pending check that a caller has found before making a plain pin or a request, and before reading all of its content.
#[must_use = "pass it to `Files::end_check` once the claim is made"]
#[derive(Default)]
pub(crate) struct EarlierCheck(Option<(Cid, PendingCheck)>);

/// What to tell an admin about a pin that has not passed its check.
pub(super) fn refusal(cid: &Cid) -> String {
    format!(
        "the pin of {cid} neither opens nor publishes its content, since that has private files: unpin it, or end its \
         share links and pin it again on a board or as their owner, with --public if it is marked public"
    )
}

impl FileService {
    /// Call this before pinning the new target of a followed name. Nothing records who has published that.
    #[boxed]
    pub async fn check_followed(self: &Arc<Self>, cid: Cid) -> Result<()> {
        let reader = Files { trusts_outside: true, ..self.view(Principal::admin(Viewer::Other)) };
        // A search finds only what is below its root.
        if !reader.is_known_outside(&cid) {
            reader.check_content(cid).await?;
        }
        let records_checks = self.local.cluster_version() >= version::UNCHECKED_PINS;
        // Its pin would get a private mark, and pass that on to all later versions.
        let is_private_folder = reader.is_private_folder(&cid)? || reader.tree.was_private_folder(&cid)?;
        match reader.search_linked(cid, true).await {
            Ok(true) => Ok(()),
            Err(error) if error.kind() == Kind::Forbidden && (is_private_folder || !records_checks) => {
                Err(error)
            }
            _ => reader.ask_for_checks(&[cid]).await,
        }
    }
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

    /// Whether a CID is that of an unchecked pin which the viewer may list, even if they may not read it.
    pub fn lists_unchecked_pin(&self, cid: &Cid) -> bool {
        self.pending_check(cid).is_ok_and(|check| check.is_some()) && self.check_cid(cid).is_ok()
    }

    /// Call this before a recursive claim is made, with the result of [`Files::check_linked`].
    #[boxed]
    pub(crate) async fn note_search(&self, cid: Cid, is_complete: bool) -> Result<EarlierCheck> {
        if is_complete {
            return Ok(EarlierCheck(unchecked_pins::find(&self.tree, &cid)?.map(|check| (cid, check))));
        }
        self.ask_for_checks(&[cid]).await.map(|()| EarlierCheck::default())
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
            None => EarlierCheck::default(),
        };
        let made = make.await?;
        self.end_check(check, options).await.map(|()| made)
    }

    /// A new claim with these options opens its content anyway, so the check is needless. But the public mark or the link of
    /// somebody else must not take effect unasked.
    #[boxed]
    pub(crate) async fn end_check(&self, check: EarlierCheck, options: &PinOptions) -> Result<()> {
        let Some((cid, check)) = check.0.filter(|_| !options.keeps_check) else { return Ok(()) };
        let Some(pin) = self.service.local.find(&cid)? else { return Ok(()) };
        let opens_more = pin.mark() == Some(true) && !options.is_public() || has_link(&self.tree, &cid)?;
        // Beside Kubo, the caller's search has read nothing.
        let has_searched =
            self.principal.viewer == Viewer::Board || self.service.local.ipfs().embedded().is_some();
        if !has_searched || pin.mode == PinMode::Direct || opens_more && check.by != self.principal.viewer {
            return Ok(());
        }
        // An upper pin outlasts the new claim, so it needs the scope that a search would have given it.
        if pin.upper_claim().is_some_and(|claim| claim.scope != UpperScope::Hidden) {
            match self.search_as_maker(cid, &PendingCheck { by: Viewer::Other, ..check }, true).await {
                Ok(true) => {}
                Err(error) if error.kind() == Kind::Forbidden => {
                    self.narrow_upper_claim(cid, UpperScope::Hidden).await?;
                }
                _ => return Ok(()),
            }
        }
        PinChecks(&self.service.local).end(vec![(StoredCid(cid), check.index)]).await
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

    /// Returns whether an unchecked pin has passed. Fails with [`Kind::Forbidden`] if it has private files.
    pub(super) async fn search_as_maker(
        &self,
        cid: Cid,
        check: &PendingCheck,
        asks_boards: bool,
    ) -> Result<bool> {
        // The board that has made the pin has searched its links, so this one does even beside Kubo.
        let maker = self.service.view(Principal::admin(check.by.clone()));
        let maker = Files { trusts_outside: true, searches_beside_kubo: true, ..maker };
        Ok(!self.waits_for_restore(&cid)?
            && maker.search_linked(cid, asks_boards).await?
            && !self.waits_for_restore(&cid)?)
    }

    /// A restore sends blocks before it says whose they are. It can stay unfinished for a week, which must not hold up what
    /// comes from outside.
    pub(super) fn waits_for_restore(&self, root: &Cid) -> Result<bool> {
        let is_delivered = || self.service.network.public_node().is_ok_and(|node| node.has_delivered(root));
        Ok(!self.tree.restores()?.is_empty() && !is_delivered())
    }

    /// Whether this view lets a private file pass, because the public network has that content anyway. Blocks.
    pub(super) fn is_known_outside(&self, cid: &Cid) -> bool {
        self.trusts_outside && self.service.network.public_node().is_ok_and(|node| node.is_known_outside(cid))
    }

    /// Searches content again if blocks were missing before the caller read it.
    #[boxed]
    pub(crate) async fn check_arrived(&self, cid: Cid, was_complete: bool) -> Result<()> {
        if was_complete {
            return Ok(());
        }
        Files { trusts_outside: true, ..self.clone() }.check_linked(cid, true).await.map(drop)
    }

    /// Searches an unchecked pin at once, because somebody wants to publish or share it. Fails if it does not pass.
    #[boxed]
    pub(crate) async fn search_unchecked(&self, cid: Cid) -> Result<()> {
        let Some(check) = self.pending_check(&cid)? else { return Ok(()) };
        self.service.local.catch_up().await?;
        match self.search_as_maker(cid, &check, true).await {
            Ok(true) => PinChecks(&self.service.local).end(vec![(StoredCid(cid), check.index)]).await,
            Err(error) if error.kind() == Kind::Forbidden => Err(Error::forbidden(refusal(&cid))),
            // A board that gets all of the content tries again.
            _ => Ok(()),
        }
    }
}
