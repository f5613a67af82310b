//! The pin lists that a peer saves when it stops.
//!
//! Their folder outlives the cluster. A note in it says which cluster wrote the lists from which number on, so that
//! a later cluster rotates none of its predecessor's (DESIGN 5.11).

use super::{add_list, make_room, BackupRotation};
use crate::store::StateStore;
use crate::{recoveries, PinReader, StateMachine};
use pinfold_base::durable::write_private;
use pinfold_base::error::Result;
use pinfold_base::lookup::hint;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Takes the lists if somebody makes backups into their folder, so that they do not rotate those away.
pub(super) const BESIDE_BACKUPS: &str = "lists";
const OWNER_NOTE: &str = ".cluster";

/// Like [`backup`](super::backup), but skips the export if the state is unchanged since the newest list, which the
/// file `marker` in the peer's data describes.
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
    let known = read_owner(&note);
    lists.first_own = match known {
        Some((owner, first)) if owner == cluster || ancestors.iter().any(|past| past.from == owner) => {
            first.min(lists.next_number())
        }
        // Releases before 0.31 wrote no note, but their marker lasts no longer than their cluster.
        None if last_saved.is_some() && !hint::exists(&note) => 0,
        _ => lists.next_number(),
    };
    make_room(&mut lists, &dir)?;
    if known != Some((cluster, lists.first_own)) {
        write_private(&note, format!("{cluster:016x} {}\n", lists.first_own).as_bytes())?;
    }
    let description = describe(add_list(lists, &PinReader::new(state))?).unwrap_or_default();
    // A missing marker only costs another export at the next stop.
    let _ = write_private(marker, description.as_bytes());
    Ok(())
}

/// The cluster that wrote the newest list, and the number of its first one.
fn read_owner(note: &Path) -> Option<(u64, u64)> {
    let text = std::fs::read_to_string(note).ok()?;
    let (cluster, first) = text.trim_end().split_once(' ')?;
    Some((u64::from_str_radix(cluster, 16).ok()?, first.parse().ok()?))
}
