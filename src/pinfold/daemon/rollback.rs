//! Keeps a sole voter stopped once it has found that its data is an older copy. The board that has shown this
//! may be away at the next start. All calls block.

use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::{durable, lookup};
use pinfold_raft::SOLE_VOTER_ROLLED_BACK;
use std::path::Path;

/// In the data folder. It holds the error.
const FILE: &str = "rolled-back";

/// Records the error with which the peer stops, if it is that one.
pub(super) fn note(data: &Path, error: &Error) {
    if error.message().contains(SOLE_VOTER_ROLLED_BACK) {
        if let Err(error) = durable::write_private(&data.join(FILE), error.message().as_bytes()) {
            log::warn!(target: "service", "the next start may not notice the older copy: {error}");
        }
    }
}

pub(super) fn is_noted(data: &Path) -> Result<bool> {
    lookup::exists(&data.join(FILE))
}

/// Lets recovered data start, which has a copy of the note.
pub(super) fn forget(data: &Path) -> Result<()> {
    let file = data.join(FILE);
    lookup::if_present(std::fs::remove_file(&file)).context(file.display())?;
    durable::sync_folder(data)
}

pub(super) fn check(data: &Path) -> Result<()> {
    let file = data.join(FILE);
    if is_noted(data)? {
        return Err(Error::corrupt(std::fs::read_to_string(&file).context(file.display())?));
    }
    Ok(())
}
