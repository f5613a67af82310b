//! The marked files and folders, with the CIDs under which this board serves them.

use super::PublicNetwork;
use cid::Cid;
use parking_lot::Mutex;
use pinfold_state::tree::EntryId;
use std::collections::BTreeMap;

pub(super) type MarkedEntries = Mutex<BTreeMap<EntryId, MarkedEntry>>;

#[derive(Default)]
pub struct MarkedEntry {
    pub path: String,
    /// The entry's CID, and when it was computed.
    pub root: Option<(Cid, i64)>,
    pub is_current: bool,
}

impl PublicNetwork {
    /// The CIDs of the marked files and folders, which no pin keeps.
    pub fn public_folders(&self) -> Vec<(Cid, i64)> {
        self.folders.lock().values().filter_map(|marked| marked.root).collect()
    }
}
