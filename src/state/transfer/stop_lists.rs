//! The pin lists that a peer saves when it stops.
//!
//! Their folder outlives the cluster. A note in it says which cluster wrote the lists from which number on, so that
//! a later cluster rotates none of its predecessor's (DESIGN 5.11).

use super::{export, BackupRotation, FREE_SPACE_PART, KEEP_BACKUPS};
use crate::store::StateStore;
use crate::{recoveries, PinReader, StateMachine};
use pinfold_base::durable::write_private;
use pinfold_base::error::Result;
use pinfold_base::lookup;
use pinfold_base::space::VolumeSpace;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Takes the lists if somebody makes backups into their folder, so that they do not rotate those away.
pub(super) const BESIDE_BACKUPS: &str = "lists";
const OWNER_NOTE: &str = ".cluster";

/// Exports to the next numbered file in `dir`, and removes all but this cluster's newest [`KEEP_BACKUPS`]. Does nothing
/// if the state is unchanged since the newest list, which the file `marker` in the peer's data describes.
///
/// # Errors
/// When the state cannot be read or the folder cannot be written. The newest list, and the newest with pins, stay.
pub fn backup_if_changed(state: Arc<dyn StateStore>, cluster: u64, dir: &Path, marker: &Path) -> Result<()> {
    let (mut dir, mut lists) = (dir.to_owned(), BackupRotation::of(dir)?);
    if lists.has_manifests {
        dir.push(BESIDE_BACKUPS);
        lists = BackupRotation::of(&dir)?;
    }
    let digest = StateMachine::open(state.clone())?.digest();
    let describe = |file: PathBuf| {
        let length = file.metadata().ok()?.len();
        Some(format!("{} {digest:032x} {length} {}\n", pinfold_base::VERSION, file.file_name()?.to_str()?))
    };
    let (newest, last_saved) = (lists.newest().and_then(describe), std::fs::read_to_string(marker).ok());
    if newest.is_some() && newest == last_saved {
        return Ok(());
    }
    let (note, ancestors) = (dir.join(OWNER_NOTE), recoveries(&*state)?);
    let saved_note = lookup::read_if_present(&note);
    let known = saved_note.as_ref().ok().and_then(|bytes| parse_owner(bytes.as_ref()?));
    lists.first_own = match known {
        Some((owner, first)) if owner == cluster || ancestors.iter().any(|past| past.from == owner) => {
            first.min(lists.next_number())
        }
        // Releases before 0.31 wrote no note, but their marker lasts no longer than their cluster.
        None if last_saved.is_some() && saved_note == Ok(None) => 0,
        _ => lists.next_number(),
    };
    VolumeSpace::at(&dir).map_or(Ok(()), |space| lists.shrink_to(space.free / FREE_SPACE_PART))?;
    if known != Some((cluster, lists.first_own)) {
        let written = write_private(&note, format!("{cluster:016x} {}\n", lists.first_own).as_bytes());
        // A note that is out of reach must not cost the list.
        if saved_note.is_ok() {
            written?;
        }
    }
    let pins = PinReader::new(state);
    let description =
        describe(lists.add(KEEP_BACKUPS, |out| export(&pins, out).map(drop))?).unwrap_or_default();
    // A missing marker only costs another export at the next stop.
    let _ = write_private(marker, description.as_bytes());
    Ok(())
}

/// The cluster that wrote the newest list, and the number of its first one.
fn parse_owner(note: &[u8]) -> Option<(u64, u64)> {
    let text = std::str::from_utf8(note).ok()?;
    let (cluster, first) = text.trim_end().split_once(' ')?;
    Some((u64::from_str_radix(cluster, 16).ok()?, first.parse().ok()?))
}
