//! Where an export puts the public marks of a CID. The record shows one mark for all claims, but each claim has to get only its
//! own back. All calls block.

use super::mirrors::MirrorLookup as _;
use super::{publicity, Lookup as _, Node, Tree};
use crate::{ClaimShare, ClaimShares, Pin, PinReader};
use pinfold_base::error::Result;
use pinfold_base::types::PUBLIC_KEY;

/// Gives a `line` the mark of its plain pin, or else of its requests, or else of its files. `record` is the pin with all of
/// its claims. Returns whether entries bring public marks of their own.
pub(super) fn mark_line(line: &mut Pin, record: &Pin, tree: &Tree) -> Result<bool> {
    let mark = publicity::mark_in_force(record, tree)?;
    line.set_mark(mark);
    if mark != Some(true) {
        return Ok(false);
    }
    let shares = ClaimShares::of(tree, record)?;
    let is_marked = |share: Option<ClaimShare>| share.is_some_and(|share| share.public == Some(true));
    let private_mark = publicity::private_mark_of_claims(record, &shares, tree)?;
    if !line.has_open_claim() {
        // Without its entries, such a line becomes a plain pin in their place.
        line.set_mark(private_mark.filter(|_| !is_marked(shares.files)).or(mark));
        return Ok(!is_marked(shares.files));
    }
    let is_public = if shares.pin.is_some() {
        for request in line.requests.iter_mut().filter(|_| is_marked(shares.requests)) {
            request.metadata.insert(PUBLIC_KEY.to_owned(), true.to_string());
        }
        is_marked(shares.pin)
    } else {
        is_marked(shares.requests) || line.has_public_request()
    };
    line.set_mark(if is_public { mark } else { private_mark });
    publicity::has_public_entry(record, &shares, tree)
}

/// Whether a common entry has the public mark of its pin's files, which the line of a plain pin or of requests lacks.
pub(super) fn is_marked_beside_pin(node: &Node, tree: &Tree) -> Result<bool> {
    let pin = node.own_pin().map_or(Ok(None), |cid| PinReader::new(tree.0.clone()).get(&cid))?;
    let Some(pin) = pin.filter(|pin| pin.mark() == Some(true) && pin.has_open_claim()) else {
        return Ok(false);
    };
    if ClaimShares::of(tree, &pin)?.files.is_none_or(|files| files.public != Some(true)) {
        return Ok(false);
    }
    let Some(path) = tree.path_to(node.id)? else { return Ok(false) };
    publicity::is_whole_and_common(&path, &pin.cid, tree, &tree.mirroring()?)
}
