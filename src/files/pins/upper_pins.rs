//! Makes and ends [the claims of an upper cluster](pinfold_state::upper_pins).
//!
//! Nobody here has asked for such a claim, so it gets [a scope](super::upper_scope) that shows nothing which the other claims
//! withhold.

use super::upper_scope::{Search, SHORT_SEARCH};
use crate::compat::upper_pins as compat;
use crate::Files;
use cid::Cid;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::boxed;
use pinfold_peer::pins::options::PinOptions;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::{Lookup as _, RestoreLookup as _, StoredCid, Viewer, FIRST_IMPORT_ID};
use pinfold_state::upper_pins::{check_depth, is_unrecorded, UpperPinChange, UpperScope};
use pinfold_state::{version, Command, Pin, PinMode};

impl Files {
    /// Whether the cluster can tell the claims of an upper cluster from its own.
    pub fn records_upper_claims(&self) -> bool {
        self.service.local.cluster_version() >= version::UPPER_PINS
    }

    /// An upper pin of an earlier release does not count, so that the upper cluster makes it again. It does while the disk
    /// has no room for that.
    pub fn has_upper_claim(&self, pin: &Pin) -> bool {
        if !self.records_upper_claims() {
            return compat::suits_upper_cluster(pin);
        }
        pin.upper_claim().is_some()
            || self.tree.0.full().is_some() && is_unrecorded(&self.tree, pin) == Ok(true)
    }

    /// Refuses a CID that the upper peer may not read. Unlike other pins, its pin may be made while a pending one waits.
    #[boxed]
    pub async fn check_upper_pinning(&self, cid: Cid, mode: PinMode) -> Result<()> {
        self.principal.check_admin("pin")?;
        self.check_content(cid).await?;
        if mode == PinMode::Recursive {
            self.search_linked(cid, true).await?;
        }
        Ok(())
    }

    /// Makes the claim of an upper cluster, unless it exists. Of `wanted`, only the mode and the source of an update count.
    /// Returns whether it has made one.
    #[boxed]
    pub async fn add_upper_claim(&self, cid: Cid, wanted: &PinOptions) -> Result<bool> {
        let (local, pins) = (&self.service.local, &self.service.pins);
        local.check_writable()?;
        local.catch_up().await?;
        let mut options = PinOptions { mode: wanted.mode, ..PinOptions::default() };
        self.check_upper_pinning(cid, wanted.mode).await?;
        let (record, mut is_kept) = (local.find(&cid)?, false);
        if let Some(record) = &record {
            let is_deep_enough = record.mode == PinMode::Recursive || wanted.mode == PinMode::Direct;
            if is_deep_enough && self.has_upper_claim(record) {
                return Ok(false);
            }
            is_kept = is_deep_enough && is_unrecorded(&self.tree, record)?;
            // A CID has one record, with one mode.
            options.mode = if is_deep_enough { record.mode } else { wanted.mode };
        }
        let mut pin = pins.described(cid, &options)?;
        let mut preferred = Vec::new();
        if let Some(source) = wanted.pin_update.filter(|_| record.is_none()) {
            let updated = pins.updated(cid, source, &options).await?;
            // The update of a hidden pin gets a private mark, but a pending one only looks hidden.
            let pending = local.find(&source)?.filter(|source| self.is_only_pending(source));
            pin.set_mark(pending.as_ref().unwrap_or(&updated).private_mark());
            (pin.pin_update, preferred) = (updated.pin_update, updated.allocations);
        }
        match &record {
            // That pin decides on the holders while it lasts.
            Some(own) if own.has_own_pin() => pin.allocations.clone_from(&own.allocations),
            _ => pin = pins.placed(pin, record.as_ref(), &preferred).await?,
        }
        match self.commit_upper_pin(pin).await {
            // The leader has no room to record it.
            Err(error) if error.kind() == Kind::Full && is_kept => Ok(false),
            made => made.map(|()| true),
        }
    }

    /// Commits a pin as an upper claim, with the scope that its content allows.
    async fn commit_upper_pin(&self, mut pin: Pin) -> Result<()> {
        let (mut scope, search) = self.judge_upper_pin(pin.cid, SHORT_SEARCH).await?;
        if scope == UpperScope::Hidden || search.is_unfinished() {
            check_depth(self.service.local.find(&pin.cid)?.as_ref(), &pin)?;
        }
        // A restore sends blocks before it says which of them are removed or marked private.
        let is_restoring = self.tree.restores()?.iter().any(|(id, _)| *id < FIRST_IMPORT_ID);
        let is_doubtful = scope != UpperScope::Hidden && is_restoring || search.is_unfinished();
        if is_doubtful && self.has_pending_scopes() {
            pin.make_upper_pin(scope);
            return self.change_upper_claims(UpperPinChange::AddPending(pin.encode())).await;
        }
        self.note_upper_search(pin.cid, &search).await?;
        if matches!(search, Search::Failed(_)) {
            scope = UpperScope::Hidden;
        }
        if scope == UpperScope::Hidden && self.principal.viewer != Viewer::Board {
            scope = self.scope_for_remote_peer(pin.cid).await?;
        }
        pin.make_upper_pin(scope);
        self.service.pins.commit(pin).await.map(drop)
    }

    /// Replaces the scope `Hidden` for an upper peer on another machine, which must be able to see its pin.
    async fn scope_for_remote_peer(&self, cid: Cid) -> Result<UpperScope> {
        let reader = self.service.view(Principal::admin(Viewer::Other));
        let reader = Files { uploader: Some(self.principal.actor()), ..reader };
        match reader.check_upper_pinning(cid, PinMode::Recursive).await {
            // The entries show the pin to the login that owns them.
            Err(error) if error.kind() == Kind::Forbidden && self.tree.needs(&cid)? => Ok(UpperScope::Hidden),
            Err(error) if error.kind() == Kind::Forbidden => Err(Error::forbidden(format!(
                "an upper pin of {cid} would open private files to all admins: run the upper peer on a board of this \
                 cluster"
            ))),
            checked => checked.map(|()| UpperScope::Unshared),
        }
    }

    /// Gives an existing upper claim the scope that a backup has saved, if that shows less. The upper cluster may have
    /// pinned the content again before its files were restored.
    #[boxed]
    pub async fn narrow_upper_claim(&self, cid: Cid, scope: UpperScope) -> Result<()> {
        self.principal.check_admin("pin")?;
        if !self.has_pending_scopes() {
            return self.narrow_by_pinning(cid, scope).await;
        }
        self.narrow_scope(cid, scope).await
    }

    pub(super) async fn narrow_scope(&self, cid: Cid, scope: UpperScope) -> Result<()> {
        if self.widest_scope(&cid)?.is_none_or(|widest| widest >= scope) {
            return Ok(());
        }
        self.change_upper_claims(UpperPinChange::Narrow(StoredCid(cid), scope)).await
    }

    pub(super) async fn change_upper_claims(&self, change: UpperPinChange) -> Result<()> {
        self.service.local.consensus().propose(Command::UpperPin(change)).await.map(drop)
    }

    /// Ends the claim of an upper cluster, and no other.
    ///
    /// # Errors
    /// [`Kind::NotFound`] without such a claim.
    #[boxed]
    pub async fn end_upper_claim(&self, cid: Cid) -> Result<()> {
        self.principal.check_admin("unpin")?;
        self.service.local.catch_up().await?;
        if !self.records_upper_claims() {
            return self.end_upper_plain_pin(cid).await;
        }
        self.check_cid(&cid)?;
        self.service.pins.end_claim(Command::UpperPin(UpperPinChange::End(StoredCid(cid)))).await
    }
}
