//! What the pin of an upper cluster is in this cluster: a plain pin without an expiry.
//!
//! Any other claim can end although nobody has unpinned the CID, and the upper cluster may have no other copy.

use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_cluster::PinOptions;
use pinfold_files::PinView;
use pinfold_state::{Pin, PinMode};

pub(super) fn is_lasting(pin: &Pin) -> bool {
    !pin.only_requested && pin.expire_at.is_zero() && !pin.is_direct_later()
}

/// Removes the expiry of a plain pin. Where other claims keep the CID recursively, it makes `wanted` recursive, since the
/// upper cluster cannot see those claims, and must not end them to make way for a direct pin.
pub(super) async fn prepare(view: &PinView, cid: Cid, wanted: &mut PinOptions) -> Result<()> {
    let Some(pin) = view.find(&cid)?.filter(|pin| !is_lasting(pin)) else { return Ok(()) };
    if pin.mode == PinMode::Recursive {
        wanted.mode = PinMode::Recursive;
    }
    if pin.only_requested {
        return Ok(());
    }
    let options = view.options_of(&cid, wanted.clone())?;
    if options.is_public() {
        return Err(Error::conflict(format!(
            "the lower cluster has a public pin of {cid} that expires, and would otherwise stay public for good: pin it \
             there again without the expiry, or wait for that"
        )));
    }
    view.pin(cid, PinOptions { expire_at: None, ..options }).await.map(drop)
}
