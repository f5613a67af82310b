//! What this peer had pinned in its Kubo when it switched to the embedded node. Nothing ends those pins there, and an
//! import must not take them for the owner's. All calls block.
//!
//! The record is with the Raft data, because it holds for one membership only: to the next cluster, all of its pins
//! would seem to have ended. A note in the peer's folder outlasts that data, and tells that a record is missing.

use pinfold_base::error::{Context as _, Result};
use pinfold_base::{durable, lookup};
use pinfold_peer::placement::leftovers::LeftoverList;
use pinfold_state::store::{rotate, StateStore, Table};
use pinfold_state::tree::{Lookup as _, Tree};
use pinfold_state::version;
use pinfold_tracker::fingerprints::{Fingerprint, FingerprintFile};
use pinfold_tracker::{shared_node, TableReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const HAS_USED_KUBO: &str = "has-used-kubo";
const USES_KUBO: &str = "uses-kubo";
/// The present Kubo had pins when this peer joined, or first used it. They may be from an earlier installation on this board.
const OLDER_PINS: &str = "older-pins-in-kubo";
const PINS: &str = "pins-in-kubo";
/// Stands in for the record, for good: no later switch can tell who has made the pins of that time.
const UNRECORDED: &str = "unrecorded-pins-in-kubo";

/// What a board knows of the pins that peers have left in its Kubo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FormerPins {
    /// As far as the board knows, it has never left a Kubo.
    None,
    Recorded,
    Unrecorded,
}

pub struct FormerKubo {
    home: PathBuf,
    data: PathBuf,
}

impl FormerKubo {
    /// `home` is the peer's folder, and `data` that of its Raft data.
    pub fn new(home: &Path, data: &Path) -> Self {
        FormerKubo { home: home.to_owned(), data: data.to_owned() }
    }

    pub(super) fn record(&self) -> FingerprintFile {
        FingerprintFile(self.data.join(PINS))
    }

    pub(super) fn pins(&self) -> Result<FormerPins> {
        Ok(if self.has_any(&[UNRECORDED])? || self.has_lost_track()? {
            FormerPins::Unrecorded
        } else if self.has_any(&[PINS])? {
            FormerPins::Recorded
        } else {
            FormerPins::None
        })
    }

    /// Call this at a start with Kubo. Returns whether a member uses Kubo for the first time.
    pub fn note_use(&self, state: &Arc<dyn StateStore>) -> Result<bool> {
        self.note_if_lost()?;
        let is_first = !self.knows_of_kubo()? && would_have_noted(state)?;
        create(&self.data.join(USES_KUBO))?;
        create(&self.home.join(HAS_USED_KUBO))?;
        Ok(is_first)
    }

    /// Call this if Kubo has pins when this peer joins a cluster, or first uses Kubo as a member.
    pub fn note_older_pins(&self) -> Result<()> {
        create(&self.data.join(OLDER_PINS))
    }

    /// Call this at a start with the embedded node, before the tracker runs.
    pub fn record_if_switched(&self, state: &Arc<dyn StateStore>, has_store: bool) -> Result<()> {
        self.note_if_lost()?;
        let marker = self.data.join(USES_KUBO);
        let is_marked = lookup::exists(&marker)?;
        // A missing store is a lost disk, or the only sign that an older release has left of its use of Kubo.
        if is_marked || !has_store && !would_have_noted(state)? {
            if let Err(error) = self.write_record(state, is_marked) {
                // The tracker is about to forget the pins that end, so a later start would record too few.
                let _ = std::fs::rename(&marker, self.data.join(UNRECORDED));
                return Err(error);
            }
        }
        if self.knows_of_kubo()? {
            create(&self.home.join(HAS_USED_KUBO))?;
        }
        if is_marked {
            std::fs::remove_file(&marker).context(marker.display())?;
        }
        Ok(())
    }

    /// Call this once the leftovers have been listed, before the Raft data is set aside. A board that has pinned
    /// nothing, such as a new one that joins a cluster, loses nothing with that data.
    pub fn note_departure(&self) -> Result<()> {
        let note = self.home.join(HAS_USED_KUBO);
        if !self.knows_of_kubo()? {
            return Ok(());
        }
        if self.has_any(&[PINS])? || self.has_other_pins()? {
            return create(&note);
        }
        lookup::if_present(std::fs::remove_file(&note)).map(drop).context(note.display())
    }

    fn write_record(&self, state: &Arc<dyn StateStore>, is_marked: bool) -> Result<()> {
        let file = self.record();
        if self.has_other_pins()? {
            create(&self.data.join(UNRECORDED))?;
            return file.remove_durably();
        }
        let (mut keys, mut records) = (file.read()?, TableReader::new(state.clone(), Table::Local));
        while let Some((key, _)) = records.next_row()? {
            keys.push(Fingerprint::of(&key));
        }
        // An empty record still tells that none of Kubo's pins was this peer's.
        if is_marked || !keys.is_empty() {
            keys.sort_unstable();
            keys.dedup();
            file.replace(&keys)?;
        }
        Ok(())
    }

    /// Whether another member, or this peer in a former membership, has pinned in the Kubo too. A record would mislead.
    fn has_other_pins(&self) -> Result<bool> {
        Ok(self.has_any(&[UNRECORDED, OLDER_PINS, shared_node::FILE])?
            || LeftoverList::in_folder(&self.home).exists()?)
    }

    /// Whether the Raft data is younger than this board's use of Kubo.
    fn has_lost_track(&self) -> Result<bool> {
        // Releases before 0.34 wrote no note, so only the data that they have set aside can tell.
        for number in 0.. {
            let old = rotate::old_name(&self.data, number);
            if !lookup::exists(&old)? {
                break;
            }
            if FormerKubo::new(&self.home, &old).has_any(&[PINS, UNRECORDED])? {
                return Ok(true);
            }
        }
        Ok(lookup::exists(&self.home.join(HAS_USED_KUBO))? && !self.knows_of_kubo()?)
    }

    fn knows_of_kubo(&self) -> Result<bool> {
        self.has_any(&[USES_KUBO, PINS, UNRECORDED])
    }

    fn note_if_lost(&self) -> Result<()> {
        if self.has_lost_track()? {
            create(&self.data.join(UNRECORDED))?;
        }
        Ok(())
    }

    fn has_any(&self, names: &[&str]) -> Result<bool> {
        names.iter().try_fold(false, |found, name| Ok(found || lookup::exists(&self.data.join(name))?))
    }
}

/// Whether this member has run 0.32 or later, which notes every use of Kubo.
fn would_have_noted(state: &Arc<dyn StateStore>) -> Result<bool> {
    Tree(state.clone()).speaks(version::SOURCE_IDENTITIES)
}

fn create(note: &Path) -> Result<()> {
    if !lookup::exists(note)? {
        durable::write_private(note, b"")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_state::store::memory::MemoryState;

    /// What a board knows after these steps.
    fn after(steps: &str) -> FormerPins {
        let folder = tempfile::tempdir().unwrap();
        let (home, data) = (folder.path(), folder.path().join("raft"));
        let (kubo, state) =
            (FormerKubo::new(home, &data), Arc::new(MemoryState::new()) as Arc<dyn StateStore>);
        let (leftovers, mut has_store) = (home.join("leftovers.ndjson"), false);
        for step in steps.split(", ") {
            std::fs::create_dir_all(&data).unwrap();
            match step {
                "kubo" => drop(kubo.note_use(&state).unwrap()),
                "embedded" => {
                    kubo.record_if_switched(&state, std::mem::replace(&mut has_store, true)).unwrap()
                }
                "failed switch" => {
                    std::fs::create_dir(data.join(PINS)).unwrap();
                    kubo.record_if_switched(&state, has_store).unwrap_err();
                    std::fs::remove_dir(data.join(PINS)).unwrap();
                }
                "share" => std::fs::write(data.join(shared_node::FILE), b"").unwrap(),
                "list leftovers" => std::fs::write(&leftovers, b"").unwrap(),
                "settle" => std::fs::remove_file(&leftovers).unwrap(),
                "older release" => std::fs::remove_file(home.join(HAS_USED_KUBO)).unwrap(),
                "join beside pins" => kubo.note_older_pins().unwrap(),
                "set aside" => drop(rotate::rotate(&data, 6).unwrap()),
                "lose data" => std::fs::remove_dir_all(&data).unwrap(),
                "leave" => {
                    kubo.note_departure().unwrap();
                    std::fs::remove_dir_all(&data).unwrap();
                }
                other => panic!("there is no step {other}"),
            }
        }
        let pins = kubo.pins().unwrap();
        assert_eq!(data.join(PINS).exists(), pins == FormerPins::Recorded, "{steps}");
        pins
    }

    #[test]
    fn a_board_that_has_left_no_kubo_knows_of_no_pins_there() {
        for steps in [
            "embedded",
            "kubo",
            "embedded, list leftovers, leave, embedded",
            "kubo, leave, embedded",
            "kubo, join beside pins",
        ] {
            assert_eq!(after(steps), FormerPins::None, "{steps}");
        }
    }

    #[test]
    fn a_switch_within_one_membership_is_recorded() {
        for steps in [
            "kubo, embedded, embedded",
            "embedded, kubo, embedded, kubo, embedded",
            "kubo, leave, kubo, embedded",
        ] {
            assert_eq!(after(steps), FormerPins::Recorded, "{steps}");
        }
    }

    #[test]
    fn there_is_never_again_a_record_of_a_kubo_that_has_other_pins_of_peers() {
        for steps in [
            "kubo, share, embedded",
            "kubo, share, leave",
            "kubo, embedded, kubo, share, embedded",
            "kubo, list leftovers, leave, kubo, embedded, settle",
            "kubo, list leftovers, leave, kubo, settle",
            "embedded, kubo, list leftovers, leave, embedded, settle",
            "kubo, embedded, leave",
            "kubo, embedded, kubo, leave",
            "kubo, embedded, lose data",
            "kubo, lose data",
            "kubo, failed switch",
            "kubo, join beside pins",
            "kubo, embedded, older release, set aside, set aside",
            "kubo, embedded, older release, leave",
            "kubo, embedded, older release, embedded, lose data",
        ] {
            for then in ["embedded", "kubo, embedded", "leave, embedded", "kubo, leave, kubo, embedded"] {
                assert_eq!(after(&format!("{steps}, {then}")), FormerPins::Unrecorded, "{steps}, {then}");
            }
        }
    }
}
