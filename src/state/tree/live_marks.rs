//! The mark that counts when a pin's content passes to another pin or version.
//!
//! The public mark of an added entry ends in Removed and in a restricted folder. The record goes on showing that mark, even
//! in place of a private one, since a folder gets there without a walk through its entries. This module runs while the log
//! is applied, so its results must not change within a cluster version.

use super::{Lookup, ROOT};
use crate::{mark_in, ClaimShares, Pin};
use pinfold_base::error::Result;

/// The mark of a pin without the public marks of added entries that have ended.
pub fn live_mark(state: &impl Lookup, pin: &Pin) -> Result<Option<bool>> {
    if pin.mark() != Some(true) {
        return Ok(pin.mark());
    }
    live_mark_of_claims(state, pin, &ClaimShares::of(state, pin)?)
}

/// The same from the claims alone, for a record that does not show them yet.
pub(crate) fn live_mark_of_claims(
    state: &impl Lookup,
    pin: &Pin,
    shares: &ClaimShares,
) -> Result<Option<bool>> {
    let requested = pin.requests.iter().map(|request| mark_in(&request.metadata));
    let mut mark = shares.all().map(|share| share.public).chain(requested).max().flatten();
    for (id, row) in state.added_index(&pin.cid)? {
        if mark == Some(true) {
            break;
        }
        let has_ended = row.public == Some(true)
            && state.path_to(id)?.is_none_or(|path| path.area() != ROOT || path.access().is_some());
        if !has_ended {
            mark = mark.max(row.public);
        }
    }
    Ok(mark)
}

/// Whether a pin exists, and its [`live_mark`] is private.
pub fn has_private_mark(state: &impl Lookup, pin: Option<&Pin>) -> Result<bool> {
    pin.map_or(Ok(false), |pin| Ok(live_mark(state, pin)? == Some(false)))
}
