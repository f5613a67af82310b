//! Makes and ends [the claims of an upper cluster](pinfold_state::upper_pins).
//!
//! Nobody here has asked for such a claim, so it must not show anything that the other claims withhold.

use crate::compat::upper_pins as compat;
use crate::rights::access::forms_of;
use crate::Files;
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_peer::pins::options::PinOptions;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::publicity::is_shared_with_all;
use pinfold_state::tree::{
    hides_anything, split_folders, Lookup as _, RestoreId, RestoreLookup as _, StoredCid, Viewer,
};
use pinfold_state::upper_pins::{is_unrecorded, UpperPinChange, UpperScope};
use pinfold_state::{version, Command, Pin, PinMode};
use std::time::Duration;

/// How long the folders of a new pin are searched for content that is withheld here. The upper peer waits meanwhile.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

fn is_forbidden(checked: Result<()>) -> Result<bool> {
    match checked {
        Err(error) if error.kind() == Kind::Forbidden => Ok(true),
        checked => checked.map(|()| false),
    }
}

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

    /// Whether an upper pin shows a CID that `--all` does not share. Blocks.
    pub(crate) fn has_withheld_upper_pin(&self, cid: &Cid) -> Result<bool> {
        for form in forms_of(cid) {
            let pin = self.service.local.find(&form)?.filter(Pin::is_unshared_upper_pin);
            if !pin.map_or(Ok(true), |pin| is_shared_with_all(&pin, &self.tree))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Makes the claim of an upper cluster, unless it exists. Of `wanted`, only the mode and the source of an update count.
    /// Returns whether it has made one.
    #[boxed]
    pub async fn add_upper_claim(&self, cid: Cid, wanted: &PinOptions) -> Result<bool> {
        let (local, pins) = (&self.service.local, &self.service.pins);
        local.check_writable()?;
        local.catch_up().await?;
        let mut options = PinOptions { mode: wanted.mode, ..PinOptions::default() };
        self.check_pinning(cid, &options).await?;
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
            pin.set_mark(updated.private_mark());
            (pin.pin_update, preferred) = (updated.pin_update, updated.allocations);
        }
        match &record {
            // That pin decides on the holders while it lasts.
            Some(own) if own.has_own_pin() => pin.allocations.clone_from(&own.allocations),
            _ => pin = pins.placed(pin, record.as_ref(), &preferred).await?,
        }
        pin.make_upper_pin(self.upper_scope(cid).await?);
        match pins.commit(pin).await {
            // The leader has no room to record it.
            Err(error) if error.kind() == Kind::Full && is_kept => Ok(false),
            made => made.map(|_| true),
        }
    }

    /// Hides the upper claims on what a restore has brought back into restricted folders. Call it before that ends its claims.
    #[boxed]
    pub(crate) async fn hide_restored_upper_claims(&self, restore: RestoreId) -> Result<()> {
        let tree = self.tree.clone();
        if !self.records_upper_claims()
            || !runtime::unblock(move || hides_anything(&tree, &Viewer::Other)).await?
        {
            return Ok(());
        }
        let reader = self.service.view(Principal::admin(Viewer::Other));
        let restricted = move |pins: Vec<Pin>| {
            let mut cids = Vec::new();
            for pin in pins {
                if pin.upper_claim().is_some_and(|claim| claim.scope != UpperScope::Hidden)
                    && reader.is_restored_by(restore, &pin.cid)?
                    && reader.is_restricted_root(&pin.cid)?
                {
                    cids.push(pin.cid);
                }
            }
            Ok::<_, Error>(cids)
        };
        let mut pages = self.service.local.pages_of_pins(Command::MAX_BATCH, restricted);
        while let Some(cids) = pages.try_next().await? {
            for cid in cids? {
                self.narrow_upper_claim(cid, UpperScope::Hidden).await?;
            }
        }
        Ok(())
    }

    /// Whether a restore has a claim on a CID, or on a restricted folder that contains it. Blocks.
    fn is_restored_by(&self, restore: RestoreId, cid: &Cid) -> Result<bool> {
        let mut pins = Vec::from_iter(forms_of(cid));
        for id in self.bundled_with(cid)? {
            pins.extend(self.tree.node(id)?.and_then(|node| node.keeper).map(|keeper| keeper.0));
        }
        for pin in pins {
            if self.tree.restore_claim(&pin)?.is_some_and(|claim| claim.restore == restore) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Gives an existing upper claim the scope that a backup has saved, if that shows less. The upper cluster may have
    /// pinned the content again before its files were restored.
    #[boxed]
    pub async fn narrow_upper_claim(&self, cid: Cid, scope: UpperScope) -> Result<()> {
        self.principal.check_admin("pin")?;
        let shows_more = |pin: &Pin| pin.upper_claim().is_some_and(|claim| claim.scope < scope);
        let Some(mut pin) = self.service.local.find(&cid)?.filter(shows_more) else { return Ok(()) };
        pin.requests.clear();
        pin.set_mark(None);
        pin.make_upper_pin(scope);
        self.service.pins.commit(pin).await.map(drop)
    }

    async fn upper_scope(&self, cid: Cid) -> Result<UpperScope> {
        let (outsider, reader) =
            (self.service.outsider(), self.service.view(Principal::admin(Viewer::Other)));
        let (files, other) = (outsider.clone(), reader.clone());
        let (is_withheld, is_restricted) = runtime::unblock(move || {
            Ok::<_, Error>((files.is_withheld_root(&cid)?, other.is_restricted_root(&cid)?))
        })
        .await?;
        // An outsider is refused all that a reader is, so most pins need only one search.
        if !is_withheld && !is_restricted && !outsider.refuses_links(cid).await? {
            return Ok(UpperScope::Open);
        }
        // An upper peer on another machine must be able to read what it has pinned, and could read that already.
        let is_hidden = self.principal.viewer == Viewer::Board
            && (is_restricted
                || is_forbidden(reader.check_content(cid).await)?
                || reader.refuses_links(cid).await?);
        Ok(if is_hidden { UpperScope::Hidden } else { UpperScope::Unshared })
    }

    /// Whether files decide, or have decided, if this outsider gets a CID, or its other claims withhold it. Blocks.
    fn is_withheld_root(&self, cid: &Cid) -> Result<bool> {
        let tree = &self.tree;
        for form in forms_of(cid) {
            // The CID that a folder was added with also covers the files that have left it.
            let is_former_folder =
                tree.bundle(&form)?.pin.0 != form || !split_folders(tree, &form)?.is_empty();
            let record = self.service.local.find(&form)?.filter(|record| record.mode == PinMode::Recursive);
            if is_former_folder
                || tree.needs(&form)?
                || !record.map_or(Ok(true), |pin| is_shared_with_all(&pin, tree))?
            {
                return Ok(true);
            }
        }
        self.is_suspect(cid)
    }

    /// Whether a CID is or was that of a restricted file, even if a pin shows it to this reader for now. Blocks.
    fn is_restricted_root(&self, cid: &Cid) -> Result<bool> {
        for form in forms_of(cid) {
            let pin = self.tree.bundle(&form)?.pin.0;
            if self.tree.needs(&pin)? && !self.tree.keeps_only_common_files(&pin)? {
                return Ok(true);
            }
        }
        let is_inner = self.sees_bundled(cid)? == Some(false) || self.is_hidden_garbage(cid)?;
        Ok(is_inner && !self.not_in_visible_files([*cid.hash()].into())?.is_empty())
    }

    /// Whether a CID links to what this viewer may not have, as far as the boards store its folders. That also counts for a
    /// direct pin, whose block lists names. If it cannot be told in time, it does in a cluster that has anything to hide.
    async fn refuses_links(&self, cid: Cid) -> Result<bool> {
        match runtime::timeout(SEARCH_TIMEOUT, "the links", self.check_linked(cid, true)).await {
            Err(error) if error.kind() != Kind::Forbidden => {
                log::debug!(target: "cluster", "cannot tell what the upper pin of {cid} links to: {error}");
                let files = self.clone();
                runtime::unblock(move || files.may_hide_files()).await
            }
            checked => is_forbidden(checked),
        }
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
