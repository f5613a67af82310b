//! The CID that was last computed for each restricted folder. See decision 61.
//!
//! A collection deletes the blocks of such a folder, and the next read stores them again. In between, only these rows tell
//! that a claim on that CID would open private files.

use super::apply::TreeEditor;
use super::{rows, EntryId, Lookup};
use crate::Command;
use cid::Cid;
use pinfold_base::error::Result;

fn folder_key(id: EntryId) -> Vec<u8> {
    [rows::COMPUTED, &id.to_be_bytes()].concat()
}

fn index_key(hash: &[u8], id: EntryId) -> Vec<u8> {
    [rows::COMPUTED_INDEX, hash, &id.to_be_bytes()].concat()
}

pub fn is_noted(state: &impl Lookup, folder: EntryId, cid: &Cid) -> Result<bool> {
    Ok(state.row(&folder_key(folder))? == Some(cid.hash().to_bytes()))
}

/// The first of the folders for which this CID was computed, in any version and codec.
pub fn with_cid(state: &impl Lookup, cid: &Cid) -> Result<Vec<EntryId>> {
    if crate::codec::check_cid(cid).is_err() {
        return Ok(Vec::new());
    }
    let prefix = [rows::COMPUTED_INDEX, &cid.hash().to_bytes()].concat();
    let found = state.rows(&prefix, b"", Command::MAX_BATCH)?;
    found.iter().map(|(id, _)| Ok(rows::split_id(id)?.0)).collect()
}

impl TreeEditor<'_> {
    /// Ignores a folder that has been deleted since its CID was computed.
    pub(super) fn note_computed(&mut self, folder: EntryId, cid: &Cid) -> Result<()> {
        if !self.txn.node(folder)?.is_some_and(|node| node.is_folder()) {
            return Ok(());
        }
        self.forget_computed(folder)?;
        let hash = cid.hash().to_bytes();
        self.txn.replace(index_key(&hash, folder), Some(Vec::new()))?;
        self.txn.replace(folder_key(folder), Some(hash))
    }

    pub(super) fn forget_computed(&mut self, folder: EntryId) -> Result<()> {
        let Some(hash) = self.txn.row(&folder_key(folder))? else { return Ok(()) };
        self.txn.replace(index_key(&hash, folder), None)?;
        self.txn.replace(folder_key(folder), None)
    }
}
