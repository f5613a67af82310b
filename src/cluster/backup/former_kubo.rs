//! What this peer had pinned in its Kubo when it switched to the embedded node. Nothing ends those pins there, and an
//! import must not take them for the owner's. The files are with the Raft data. All calls block.

use pinfold_base::error::{Context as _, Result};
use pinfold_base::{durable, lookup};
use pinfold_peer::placement::leftovers::LeftoverList;
use pinfold_state::store::{StateStore, Table};
use pinfold_tracker::fingerprints::{Fingerprint, FingerprintFile};
use pinfold_tracker::{shared_node, TableReader};
use std::path::Path;
use std::sync::Arc;

const USES_KUBO: &str = "uses-kubo";
pub(super) const PINS_FILE: &str = "pins-in-kubo";
/// Stands in for the record, for good: no later switch can tell who has made the pins of that time.
pub(super) const UNRECORDED: &str = "unrecorded-pins-in-kubo";

/// Call this at a start with Kubo.
pub fn note_use(data: &Path) -> Result<()> {
    let marker = data.join(USES_KUBO);
    if lookup::exists(&marker)? {
        Ok(())
    } else {
        durable::write_private(&marker, b"")
    }
}

/// Call this at a start with the embedded node, before the tracker runs. Releases before 0.32 did not note their
/// use of Kubo, so having pins but no block store counts as a switch too.
pub fn record_if_switched(
    state: &Arc<dyn StateStore>,
    data: &Path,
    leftovers: &LeftoverList,
    has_store: bool,
) -> Result<()> {
    let (marker, file) = (data.join(USES_KUBO), FingerprintFile(data.join(PINS_FILE)));
    let is_marked = lookup::exists(&marker)?;
    if !is_marked && has_store {
        return Ok(());
    }
    let (mut keys, mut records) = (file.read()?, TableReader::new(state.clone(), Table::Local));
    while let Some((key, _)) = records.next_row()? {
        keys.push(Fingerprint::of(&key));
    }
    let unrecorded = data.join(UNRECORDED);
    if lookup::exists(&unrecorded)? || lookup::exists(&data.join(shared_node::FILE))? || leftovers.exists()? {
        // Another member, or this peer in a former membership, has pinned there too. A record would mislead.
        durable::write_private(&unrecorded, b"")?;
        file.remove_durably()?;
    } else if is_marked || !keys.is_empty() {
        // An empty record still tells that none of Kubo's pins was this peer's.
        keys.sort_unstable();
        keys.dedup();
        file.replace(&keys)?;
    }
    if is_marked {
        std::fs::remove_file(&marker).context(marker.display())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_state::store::memory::MemoryState;

    #[test]
    fn there_is_no_record_of_a_kubo_that_has_other_pins_of_peers() {
        for (other, has_record) in
            [("unrelated", true), (shared_node::FILE, false), ("leftovers.ndjson", false)]
        {
            let folder = tempfile::tempdir().unwrap();
            let (data, state) = (folder.path(), Arc::new(MemoryState::new()) as Arc<dyn StateStore>);
            for name in [other, PINS_FILE] {
                std::fs::write(data.join(name), b"").unwrap();
            }
            for switch in ["first", "second"] {
                note_use(data).unwrap();
                record_if_switched(&state, data, &LeftoverList::in_folder(data), false).unwrap();
                let found = [PINS_FILE, UNRECORDED].map(|name| data.join(name).exists());
                assert_eq!(found, [has_record, !has_record], "{other}, {switch} switch");
                // The embedded node lacks the leftovers, so their list ends.
                lookup::if_present(std::fs::remove_file(data.join(other))).unwrap();
            }
        }
    }
}
