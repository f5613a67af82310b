//! Ending the claims of a pin in favour of another CID, whose content may not be here yet.

use crate::Files;
use cid::Cid;
use pinfold_base::error::{Kind, Result};
use pinfold_base::runtime::boxed;
use pinfold_base::types::UnpinOutcome;
use pinfold_peer::pins::update::succeeds_plain_pin;
use pinfold_state::public::PublicChange;
use pinfold_state::replacement::{replaced_pins, ReplacedClaim, Replacement};
use pinfold_state::tree::{ClaimEnd, Lookup as _, Node, NodePath, StoredCid, ROOT};
use pinfold_state::{mark_in, version, Pin, PinRequest};

impl Files {
    /// Like [`Files::unpin`], but the content stays until `successor`, which is pinned, has its copies.
    #[boxed]
    pub async fn unpin_for(&self, old: Cid, successor: Cid) -> Result<()> {
        let pins = &self.service.pins;
        if !pins.keeps_replaced() {
            return self.unpin(old, None).await.map(drop);
        }
        self.principal.check_admin("unpin")?;
        self.service.local.check_writable()?;
        self.check_ending(old).await?;
        if self.redirect_replaced(old, successor).await? {
            return Ok(());
        }
        let was_plain = self.service.local.find(&old)?.is_some_and(|pin| pin.has_own_pin());
        if !was_plain && self.service.local.find(&successor)?.is_some_and(|pin| succeeds_plain_pin(&pin, old))
        {
            return Ok(());
        }
        let has_ended_any = match pins.commit_replacement(old, ReplacedClaim::Pin, successor, None).await {
            Err(error) if error.kind() == Kind::NotFound => false,
            done => done.map(|()| true)?,
        };
        if was_plain {
            return Ok(());
        }
        // A restricted entry keeps its content in Removed, where its readers still find it.
        let ending =
            if self.keep_added_for(old, successor).await? { ClaimEnd::Unpin } else { ClaimEnd::Removal };
        let has_entries = !self.added(old).await?.is_empty();
        if !has_entries && !has_ended_any {
            return self.check_no_file_has(old).await;
        }
        self.end_added(old, None, ending, &mut UnpinOutcome::default()).await.map(drop)
    }

    /// Refuses what [`Files::unpin_for`] would refuse. Call it before `successor` gets the options of `old`.
    #[boxed]
    pub async fn check_replacing(&self, old: Cid, successor: Cid) -> Result<()> {
        self.principal.check_admin("unpin")?;
        self.service.local.catch_up().await?;
        self.check_ending(old).await?;
        let local = &self.service.local;
        let is_repeated = local.find(&successor)?.is_some_and(|pin| succeeds_plain_pin(&pin, old));
        if !is_repeated
            && local.find(&old)?.is_some_and(|pin| pin.is_only_filed())
            && self.added(old).await?.is_empty()
        {
            return self.check_no_file_has(old).await;
        }
        Ok(())
    }

    /// An update that is repeated or corrected is about the claim that the first one has replaced, and must
    /// not end the next. Returns whether this is such an update.
    async fn redirect_replaced(&self, old: Cid, successor: Cid) -> Result<bool> {
        let Some(pin) = self.service.local.find(&old)?.filter(|pin| !pin.has_own_pin()) else {
            return Ok(false);
        };
        for entry in pin.replacements().filter_map(|claim| claim.entry) {
            // The first update has stopped halfway, or its entry was restored.
            if self.tree.path_to(entry)?.is_some_and(|path| path.area() == ROOT) {
                return Ok(false);
            }
        }
        let mut claims = Vec::new();
        for claim in pin.replacements().filter(|claim| !claim.is_programs) {
            // A claim from before cluster version 24 is taken for a program's if only requests keep its successor.
            let is_requested =
                |next: Pin| next.only_requested && next.requests.iter().any(|request| !request.is_replaced());
            if claim.successor == successor
                || claim.entry.is_some()
                || !self.service.local.find(&claim.successor)?.is_some_and(is_requested)
            {
                claims.push(claim);
            }
        }
        // The other claims then come from other updates.
        if claims.iter().any(|claim| claim.successor == successor) {
            return Ok(true);
        }
        for claim in &claims {
            self.service
                .pins
                .commit_replacement(old, ReplacedClaim::Request(claim.id.id), successor, None)
                .await?;
        }
        Ok(!claims.is_empty())
    }

    /// Marks a replaced pin as private, unless its CID has a plain pin or another public claim.
    pub(crate) async fn unpublish_replaced(&self, old: Cid) -> Result<()> {
        let is_public =
            |request: &PinRequest| request.successor().is_none() && mark_in(&request.metadata) == Some(true);
        let pin = self.service.local.find(&old)?.filter(|pin| {
            (pin.only_requested || pin.is_unshared_upper_pin()) && !pin.requests.iter().any(is_public)
        });
        if pin.is_none()
            || self.tree.any_added(&old, |path, added| {
                Ok(path.area() == ROOT && mark_in(&added.metadata) == Some(true))
            })?
        {
            return Ok(());
        }
        self.service.network.change_publicity(PublicChange::MarkPin(StoredCid(old), false)).await
    }

    /// Refuses to end the claims of a CID that the viewer may not see, or a hidden claim that they may not
    /// change.
    pub(crate) async fn check_ending(&self, cid: Cid) -> Result<()> {
        self.check_cid(&cid)?;
        if self.service.local.find(&cid)?.is_some_and(|pin| pin.replacements().any(|claim| claim.is_hidden)) {
            self.check_pin(cid).await?;
        }
        Ok(())
    }

    /// The claims that stand in for a removed entry, or for the added folder that it is in.
    pub(crate) fn claims_for(&self, entry: &Node) -> Result<Vec<Replacement>> {
        if replaced_pins(&self.tree, None, 1)?.is_empty() {
            return Ok(Vec::new());
        }
        let mut claims = Vec::new();
        for node in self.tree.path_to(entry.id)?.iter().flat_map(NodePath::nodes) {
            let pin = node
                .cid()
                .or(node.keeper.map(|keeper| keeper.0))
                .map(|cid| self.service.local.find(&cid))
                .transpose()?
                .flatten();
            claims
                .extend(pin.iter().flat_map(Pin::replacements).filter(|claim| claim.entry == Some(node.id)));
        }
        Ok(claims)
    }

    /// Call this before a replaced entry is deleted for good. Its claim ends if the user `has_named` the
    /// entry. If Removed is merely emptied, the claim stays, but in private, unless it is hidden.
    pub(crate) async fn withdraw_replaced(&self, entry: &Node, has_named: bool) -> Result<()> {
        for claim in self.claims_for(entry)? {
            let withdrawn = if has_named || claim.is_hidden_in(&self.tree)? {
                self.service.pins.end_request(claim.id).await
            } else {
                self.unpublish_replaced(claim.id.cid).await
            };
            withdrawn.or_else(|error| if error.kind() == Kind::NotFound { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    /// Gives the added entries of `old` a claim that outlasts them. Returns whether everybody may see it.
    pub(super) async fn keep_added_for(&self, old: Cid, successor: Cid) -> Result<bool> {
        let mut entries = self.added(old).await?;
        let may_hide = self.tree.speaks(version::HIDDEN_CLAIMS)?;
        let can_be_kept = |path: &NodePath| {
            path.node.terms.claim.added().is_some()
                && path.area() == ROOT
                && (may_hide || path.access().is_none())
        };
        entries.retain(|(path, _)| self.service.pins.keeps_replaced() && can_be_kept(path));
        let lasting = entries
            .iter()
            .max_by_key(|(path, added)| (path.access().is_none(), added.expires.unwrap_or(i64::MAX)));
        let Some((path, _)) = lasting else { return Ok(false) };
        self.service
            .pins
            .commit_replacement(old, ReplacedClaim::Entry(path.node.id), successor, None)
            .await?;
        Ok(path.access().is_none())
    }
}
