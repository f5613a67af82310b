//! Keeps a list from opening more than the first block of a direct pin. A CID has one record, with one mode.

use pinfold_base::error::{Error, Result};
use pinfold_state::tree::{Lookup as _, Tree, Viewer};
use pinfold_state::Pin;

/// Why a line cannot add its pin to the record `old`, which files have made recursive.
pub(super) fn refusal(tree: &Tree, old: &Pin, wanted: &Pin) -> Result<Option<Error>> {
    let opens_file = wanted.is_first_block_only()
        && old.only_requested
        && tree.needs(&old.cid)?
        && !tree.shows(old, &Viewer::Other)?;
    Ok(opens_file.then(|| {
        Error::conflict(
            "a private file has this CID, and a direct pin would open all of that file: pin it again once the file is \
             gone",
        )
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
