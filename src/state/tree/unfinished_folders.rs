//! The folders that a restore or an import has created with their saved CIDs, and has not filled yet.
//!
//! Each has a row from the command that creates it until its last entry is back, so a stop at any point leaves the row.

use super::apply::TreeEditor;
use super::{rows, EntryId, Lookup, Node, RestoreLookup as _};
use crate::{Command, Event};
use cid::Cid;
use pinfold_base::error::{Error, Result};
use std::collections::BTreeSet;

fn prefix(keeper: &Cid) -> Vec<u8> {
    [rows::UNFINISHED_FOLDER, &keeper.to_bytes()].concat()
}

fn key(keeper: &Cid, folder: EntryId) -> Vec<u8> {
    [prefix(keeper), folder.to_be_bytes().to_vec()].concat()
}

/// The folders of the rows with this prefix. A stop leaves one row for each level that was open.
fn folders_under(state: &impl Lookup, prefix: &[u8]) -> Result<Vec<EntryId>> {
    let (mut folders, mut after) = (Vec::new(), Vec::new());
    loop {
        let page = state.rows(prefix, &after, Command::MAX_BATCH)?;
        let is_last = page.len() < Command::MAX_BATCH;
        for (key, _) in page {
            let id = key
                .last_chunk()
                .ok_or_else(|| Error::corrupt("the list of unfinished folders is damaged"))?;
            folders.push(EntryId::from_be_bytes(*id));
            after = key;
        }
        if is_last {
            return Ok(folders);
        }
    }
}

/// The pins of these folders. A folder that has changed or was unpinned keeps its row, but does not count.
fn pins_under(state: &impl Lookup, prefix: &[u8]) -> Result<BTreeSet<Cid>> {
    let mut pins = BTreeSet::new();
    for id in folders_under(state, prefix)? {
        let folder = state.node(id)?.filter(|folder| folder.content.is_some());
        pins.extend(folder.and_then(|folder| folder.keeper).map(|keeper| keeper.0));
    }
    Ok(pins)
}

pub fn contains(state: &impl Lookup, folder: &Node) -> Result<bool> {
    folder.keeper.map_or(Ok(false), |keeper| Ok(state.row(&key(&keeper.0, folder.id))?.is_some()))
}

/// The pins that keep unfinished folders.
pub fn pins(state: &impl Lookup) -> Result<BTreeSet<Cid>> {
    pins_under(state, rows::UNFINISHED_FOLDER)
}

pub(super) fn any_in(state: &impl Lookup, pin: &Cid) -> Result<bool> {
    Ok(!pins_under(state, &prefix(pin))?.is_empty())
}

impl TreeEditor<'_> {
    pub(super) fn set_unfinished(&mut self, id: EntryId, is_unfinished: bool) -> Result<()> {
        let Some(keeper) = self.txn.node(id)?.and_then(|folder| folder.keeper) else { return Ok(()) };
        self.txn.replace(key(&keeper.0, id), is_unfinished.then(Vec::new))?;
        // The pin may have become public. The end of a restore's claim says that itself.
        if !is_unfinished && self.txn.restore_claim(&keeper.0)?.is_none() && !any_in(&*self.txn, &keeper.0)? {
            self.events.extend(self.txn.pin(&keeper.0)?.map(|record| Event::Moved(record.into())));
        }
        Ok(())
    }

    pub(super) fn forget_unfinished(&mut self, folder: &Node) -> Result<()> {
        folder.keeper.map_or(Ok(()), |keeper| self.txn.replace(key(&keeper.0, folder.id), None))
    }

    /// Call this when the leader has found that a pin's folders lack nothing. It has not seen the unpinned ones.
    pub(super) fn finish_folders_of(&mut self, pin: &Cid) -> Result<()> {
        for id in folders_under(&*self.txn, &prefix(pin))? {
            if self.txn.node(id)?.is_none_or(|folder| folder.keeper.is_some()) {
                self.txn.replace(key(pin, id), None)?;
            }
        }
        Ok(())
    }
}
