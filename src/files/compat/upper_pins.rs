//! Before cluster version 39, the pin of an upper cluster is a plain pin that only an unpin ends.
//!
//! Any other claim can end without that, and the upper cluster may have no other copy. Nobody here has asked for this plain
//! pin, so it must not show anything that the other claims withhold.

use crate::Files;
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{FOLLOW_KEY, PUBLIC_KEY};
use pinfold_peer::pins::amend::PROVISIONAL_KEY;
use pinfold_peer::pins::options::PinOptions;
use pinfold_peer::pins::parts::PART_OF_KEY;
use pinfold_peer::pins::NOT_PINNED;
use pinfold_state::tree::publicity::is_shared_with_all;
use pinfold_state::tree::{split_folders, Lookup as _, Viewer};
use pinfold_state::upper_pins::UpperScope;
use pinfold_state::{Pin, RequestId};

/// Whether the leader or a restore may end a plain pin for the sake of another.
fn is_temporary(pin: &Pin) -> bool {
    [FOLLOW_KEY, PART_OF_KEY, PROVISIONAL_KEY].iter().any(|key| pin.metadata.contains_key(*key))
}

fn private(mut options: PinOptions) -> PinOptions {
    options.metadata.insert(PUBLIC_KEY.to_owned(), false.to_string());
    options
}

pub(crate) fn suits_upper_cluster(pin: &Pin) -> bool {
    !pin.only_requested && pin.expire_at.is_zero() && !is_temporary(pin)
}

impl Files {
    /// Narrows the scope of an upper claim before cluster version 40, which has a command for that.
    pub(crate) async fn narrow_by_pinning(&self, cid: Cid, scope: UpperScope) -> Result<()> {
        let shows_more = |pin: &Pin| pin.upper_claim().is_some_and(|claim| claim.scope < scope);
        let Some(mut pin) = self.service.local.find(&cid)?.filter(shows_more) else { return Ok(()) };
        pin.requests.clear();
        pin.set_mark(None);
        pin.make_upper_pin(scope);
        self.service.pins.commit(pin).await.map(drop)
    }

    /// Makes the pin of an upper cluster for a CID that has only other claims, or has had them. Otherwise it does nothing.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Conflict`] if that would open private content, or change what somebody's plain pin is for.
    #[boxed]
    pub async fn add_upper_plain_pin(&self, cid: Cid, mut wanted: PinOptions) -> Result<()> {
        let view = self.pins()?;
        let pin = view.find(&cid)?;
        // The CID that a folder was added with also covers the files that have left it.
        let is_former_folder = || {
            Ok::<_, Error>(
                self.tree.bundle(&cid)?.pin.0 != cid || !split_folders(&self.tree, &cid)?.is_empty(),
            )
        };
        let pin = match pin {
            None if is_former_folder()? => return view.pin(cid, private(wanted)).await.map(drop),
            Some(pin) if !suits_upper_cluster(&pin) => pin,
            _ => return Ok(()),
        };
        if pin.only_requested {
            let files = self.clone();
            if runtime::unblock(move || files.needs_private_mark(&pin)).await? {
                wanted = private(wanted);
            }
        } else {
            wanted = PinOptions { expire_at: None, ..view.options_of(&cid, wanted)? };
            if is_temporary(&pin) || wanted.is_public() {
                return Err(Error::conflict(format!(
                    "the lower cluster has a pin of {cid} that follows a name, belongs to an unfinished upload or restore, \
                     or is public until it expires: replace it there by an ordinary pin, or wait until it has ended"
                )));
            }
        }
        view.pin(cid, wanted).await.map(drop)
    }

    /// Blocks.
    fn needs_private_mark(&self, pin: &Pin) -> Result<bool> {
        let (tree, cid) = (&self.tree, &pin.cid);
        // Without an added entry, the CID is not pinned here, and pinning it is like any call of an admin.
        let is_pinned = self.is_pinned(pin);
        if is_pinned && !tree.shows(pin, &Viewer::Other)? {
            return Err(Error::conflict(format!(
                "the lower cluster has {cid} in a restricted folder, and a pin would show it to all its users: if they \
                 may read it, run `ipfs pin add {cid}` through that cluster's proxy"
            )));
        }
        let may_be_withheld = is_pinned || !tree.keeps_only_common_files(cid)?;
        Ok(pin.private_mark().is_some() || may_be_withheld && !is_shared_with_all(pin, tree)?)
    }

    /// Ends the pin of an upper cluster, but no other claim.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::NotFound`] without such a pin.
    #[boxed]
    pub(crate) async fn end_upper_plain_pin(&self, cid: Cid) -> Result<()> {
        let not_pinned = || Error::not_found(NOT_PINNED);
        let pin = self.service.local.find(&cid)?.filter(suits_upper_cluster).ok_or_else(not_pinned)?;
        if pin.requests.is_empty() {
            return self.end_pin_and_requests(cid).await?.map(drop).ok_or_else(not_pinned);
        }
        self.check_ending(cid).await?;
        self.service.pins.end_request(RequestId { cid, id: 0 }).await
    }
}
