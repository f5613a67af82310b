//! The marked files and folders, with the CIDs under which this board serves them.

use super::PublicNetwork;
use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::error::Result;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::{EntryId, Lookup as _, ROOT};
use pinfold_state::PinMode;
use std::collections::BTreeMap;

pub(super) type MarkedEntries = Mutex<BTreeMap<EntryId, MarkedEntry>>;

#[derive(Default)]
pub struct MarkedEntry {
    pub path: String,
    /// The entry's CID, and when it was computed.
    pub root: Option<(Cid, i64)>,
    pub is_current: bool,
}

/// By offered folder or mirror.
pub(super) type PublishedVersions = Mutex<BTreeMap<EntryId, PublishedVersion>>;

pub struct PublishedVersion {
    pub root: Cid,
    pub index: Cid,
    pub since: i64,
}

impl PublicNetwork {
    /// The CIDs of the marked files and folders, which no pin keeps, and of the versions of marked sources and mirrors.
    pub fn public_folders(&self) -> Vec<(Cid, PinMode, i64)> {
        let mut all = Vec::from_iter(
            self.folders
                .lock()
                .values()
                .filter_map(|marked| marked.root)
                .map(|(cid, since)| (cid, PinMode::Recursive, since)),
        );
        let mirroring = self.local.tree().mirroring().unwrap_or_default();
        for (folder, version) in self.versions.lock().iter() {
            if (mirroring.offers.contains_key(folder) || mirroring.mirrors.contains(folder))
                && self.is_marked(*folder) == Ok(true)
            {
                // The files are served only as they are now.
                all.extend([
                    (version.root, PinMode::Direct, version.since),
                    (version.index, PinMode::Recursive, version.since),
                ]);
            }
        }
        all
    }

    /// Whether an entry or a folder above it has a public mark.
    pub fn is_marked(&self, id: EntryId) -> Result<bool> {
        let marks = self.local.publicity()?.entries;
        Ok(self
            .local
            .tree()
            .path_to(id)?
            .is_some_and(|path| path.area() == ROOT && path.nodes().any(|node| marks.contains(&node.id))))
    }
}
