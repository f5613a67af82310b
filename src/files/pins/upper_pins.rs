//! Makes and ends [the claims of an upper cluster](pinfold_state::upper_pins).
//!
//! Nobody here has asked for such a claim, so it must not show anything that the other claims withhold.

use crate::compat::upper_pins as compat;
use crate::Files;
use cid::Cid;
use pinfold_base::error::{Kind, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_peer::pins::options::PinOptions;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::publicity::is_shared_with_all;
use pinfold_state::tree::{split_folders, Lookup as _, StoredCid, Viewer};
use pinfold_state::upper_pins::{has_upper_claim, UpperPinChange, UpperScope};
use pinfold_state::{version, Command, Pin, PinMode};

impl Files {
    /// Whether the cluster can tell the claims of an upper cluster from its own.
    pub fn records_upper_claims(&self) -> bool {
        self.service.local.cluster_version() >= version::UPPER_PINS
    }

    pub fn has_upper_claim(&self, pin: &Pin) -> Result<bool> {
        if self.records_upper_claims() {
            has_upper_claim(&self.tree, pin)
        } else {
            Ok(compat::suits_upper_cluster(pin))
        }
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
        let record = local.find(&cid)?;
        if let Some(record) = &record {
            let is_deep_enough = record.mode == PinMode::Recursive || wanted.mode == PinMode::Direct;
            if is_deep_enough && self.has_upper_claim(record)? {
                return Ok(false);
            }
            // A CID has one record, with one mode.
            options.mode = if is_deep_enough { record.mode } else { wanted.mode };
        }
        let mut pin = match (wanted.pin_update, &record) {
            (Some(source), None) => pins.updated(cid, source, &options).await?,
            (_, Some(own)) if own.has_own_pin() => {
                Pin { mode: options.mode, requests: Vec::new(), ..own.clone() }
            }
            _ => pins.placed(pins.described(cid, &options)?, record.as_ref(), &[]).await?,
        };
        pin.make_upper_pin(self.upper_scope(cid, record).await?);
        pins.commit(pin).await.map(|_| true)
    }

    async fn upper_scope(&self, cid: Cid, record: Option<Pin>) -> Result<UpperScope> {
        // An upper peer on another machine must be able to read what it has pinned, and could read that already.
        let can_hide = self.principal.viewer == Viewer::Board;
        match self.service.view(Principal::admin(Viewer::Other)).check_content(cid).await {
            Err(error) if error.kind() == Kind::Forbidden && can_hide => return Ok(UpperScope::Hidden),
            Err(error) if error.kind() == Kind::Forbidden => return Ok(UpperScope::Unshared),
            checked => checked?,
        }
        let files = self.clone();
        runtime::unblock(move || {
            let tree = &files.tree;
            // The CID that a folder was added with also covers the files that have left it.
            let is_former_folder = tree.bundle(&cid)?.pin.0 != cid || !split_folders(tree, &cid)?.is_empty();
            let has_files = tree.needs(&cid)?;
            if can_hide && has_files && !tree.keeps_only_common_files(&cid)? {
                return Ok(UpperScope::Hidden);
            }
            let is_withheld = match &record {
                Some(record) => record.mode == PinMode::Recursive && !is_shared_with_all(record, tree)?,
                None => files.is_only_removed(&cid)?,
            };
            let is_open = !(has_files || is_former_folder || is_withheld);
            Ok(if is_open { UpperScope::Open } else { UpperScope::Unshared })
        })
        .await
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
