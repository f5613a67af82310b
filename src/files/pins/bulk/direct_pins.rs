//! Keeps a list from opening more than the first block of a direct pin. A CID has one record, with one mode.

use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_state::tree::{Lookup as _, Tree, Viewer};
use pinfold_state::{Pin, PinMode, PinReader};

/// Why a direct line cannot apply to the record `old`, whose mode it would take. `publishes` is `--public`.
pub(super) fn refusal(tree: &Tree, old: &Pin, wanted: &Pin, publishes: bool) -> Result<Option<Error>> {
    if !wanted.is_first_block_only() || old.mode == PinMode::Direct {
        return Ok(None);
    }
    if old.only_requested && tree.needs(&old.cid)? && !tree.shows(old, &Viewer::Other)? {
        return Ok(Some(Error::conflict(
            "a private file has this CID, and a direct pin would open all of that file: pin it again once the file is \
             gone",
        )));
    }
    if old.only_requested && old.requests.iter().any(|request| !request.is_replaced()) {
        return Ok(Some(Error::conflict(
            "a request keeps all of this CID, and a direct pin would go on keeping and sharing that: pin it again once \
             the request has ended",
        )));
    }
    // `old` lacks the upper claim, and the marks of other claims.
    let record = PinReader::new(tree.0.clone()).get(&old.cid)?;
    if record.as_ref().is_some_and(Pin::is_unshared_upper_pin) {
        return Ok(Some(Error::conflict(
            "an upper cluster keeps all of this CID, and a direct pin would open or share that: pin it again once the \
             upper pin has ended, or is open",
        )));
    }
    if !publishes {
        return Ok(None);
    }
    let mark = record.and_then(|record| record.mark());
    Ok((mark != Some(true)).then(|| {
        Error::conflict(here(
            "the cluster keeps all of this CID, so marking a direct pin would publish more than its first \
             block: `pinfold public CID` does that",
        ))
    }))
}

/// The mark of a direct pin that a line makes recursive. Only the line can publish the rest.
pub(super) fn mark_when_deepened(old: &Pin, wanted: &Pin) -> Option<bool> {
    if old.mark() == Some(true) && old.is_first_block_only() {
        wanted.mark().or(Some(false))
    } else {
        wanted.private_mark().or(old.mark())
    }
}
