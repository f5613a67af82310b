//! Clusters with a member before 0.12. Their state does not derive a pin's record from its claims, so the
//! peer that proposes a change has to edit the record itself.

use crate::{Files, WriteTarget};
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_peer::local::LocalPeer;
use pinfold_peer::pins::options::PinOptions;
use pinfold_peer::pins::PinService;
use pinfold_state::tree::{Lookup as _, Op, StoredCid};
use pinfold_state::{Pin, RequestId};

/// Applies the options of an upload to the existing pin of its CID. Unset options are kept. `has_copies` says
/// whether the client gave a number of copies.
#[boxed]
pub(crate) async fn amend_record(
    local: &LocalPeer,
    pins: &PinService,
    files: &Files,
    target: &WriteTarget,
    pin: Pin,
    options: &PinOptions,
    has_copies: bool,
) -> Result<(Pin, Vec<Op>)> {
    let Some(old) = local.find(&pin.cid)?.filter(|old| files.shows(old)) else {
        return Ok((pin, Vec::new()));
    };
    let key = target.name.as_ref().map_or(&[][..], |name| &name.key);
    let is_known = !old.is_only_filed()
        || local.tree().child(target.folder, key)?.is_some_and(|there| there.cid() == Some(pin.cid));
    let keeps_copies = is_known && options.keep.replication_min && old.factors() != pin.factors();
    let sets_options = options.is_named() || has_copies || !options.metadata.is_empty();
    if !sets_options && !keeps_copies && old.expire_at.is_zero() {
        return Ok((pin, Vec::new()));
    }
    let take_over = old.only_requested.then_some(Op::TakeOver(StoredCid(pin.cid), 0));
    let pin = pins.pin_uploaded(pin, options.keep).await?;
    Ok((pin, take_over.into_iter().chain([Op::Review]).collect()))
}

/// The operations that add the holders and copies of `pin` to the existing record of its CID.
pub(crate) fn widening_ops(local: &LocalPeer, pin: &Pin) -> Result<Vec<Op>> {
    let Some(old) = local.find(&pin.cid)? else { return Ok(Vec::new()) };
    let factors = pin.factors().highest(old.factors());
    if factors == old.factors() && pin.allocations.iter().all(|holder| old.is_allocated_to(holder)) {
        return Ok(Vec::new());
    }
    // The earlier holders may be gone, so add the new ones until failover has checked the copies.
    let holders = pin.allocations.iter().map(|holder| holder.to_bytes()).collect();
    Ok(vec![Op::Copies { cid: StoredCid(pin.cid), factors, holders }, Op::Review])
}

/// Ends the requests and the plain pin one by one, because an unpin would make older boards delete the files
/// too. Returns the previous record, or `None` if only files kept the pin.
#[boxed]
pub(crate) async fn unpin_sparing_files(pins: &PinService, cid: Cid, record: Pin) -> Result<Option<Pin>> {
    let requests = record.requests.iter().map(|request| request.id);
    for id in requests.chain((!record.only_requested).then_some(0)) {
        pins.end_request(RequestId { cid, id }).await?;
    }
    Ok(Some(record).filter(|record| !record.is_only_filed()))
}
