//! The folders that a restore or an import has created with their saved pins, and has not filled yet.
//!
//! Each has a row from the command that creates it until its last entry is back, so a stop at any point leaves the row. The
//! row holds the time of the last run that has reached the folder. The import of a list may also record a file, for the
//! sake of its pin.

use super::apply::TreeEditor;
use super::{deleted_files, rows, Entry, EntryId, Lookup, RestoreLookup as _};
use crate::{version, Command, Event};
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use std::collections::BTreeMap;

fn prefix(keeper: &Cid) -> Vec<u8> {
    [rows::UNFINISHED_FOLDER, &keeper.to_bytes()].concat()
}

fn key(keeper: &Cid, folder: EntryId) -> Vec<u8> {
    [prefix(keeper), folder.to_be_bytes().to_vec()].concat()
}

/// The folders of the rows with this prefix, and their times.
fn folders_under(state: &impl Lookup, prefix: &[u8]) -> Result<Vec<(EntryId, Option<Timestamp>)>> {
    let (mut folders, mut after) = (Vec::new(), Vec::new());
    loop {
        let page = state.rows(prefix, &after, Command::MAX_BATCH)?;
        let is_last = page.len() < Command::MAX_BATCH;
        for (key, time) in page {
            let id = key
                .last_chunk()
                .ok_or_else(|| Error::corrupt("the list of unfinished folders is damaged"))?;
            let time = time.first_chunk().map(|nanos| Timestamp::from_unix_nanos(i64::from_be_bytes(*nanos)));
            folders.push((EntryId::from_be_bytes(*id), time));
            after = key;
        }
        if is_last {
            return Ok(folders);
        }
    }
}

/// The pins of these folders, each with their latest time. A folder keeps its row, but does not count, if it was unpinned,
/// or if it has changed and its pin has been pruned.
fn pins_under(state: &impl Lookup, prefix: &[u8]) -> Result<BTreeMap<Cid, Option<Timestamp>>> {
    let mut pins = BTreeMap::new();
    for (id, time) in folders_under(state, prefix)? {
        let Some(folder) = state.node(id)? else { continue };
        let Some(keeper) = folder.keeper else { continue };
        if folder.content.is_some() || state.bundle(&keeper.0)?.pin == keeper {
            pins.entry(keeper.0).and_modify(|latest| *latest = time.max(*latest)).or_insert(time);
        }
    }
    Ok(pins)
}

pub fn contains(state: &impl Lookup, folder: &Entry) -> Result<bool> {
    folder.keeper.map_or(Ok(false), |keeper| Ok(state.row(&key(&keeper.0, folder.id))?.is_some()))
}

/// The pins that keep unfinished folders, and when those were last worked on. Cluster version 31 records no time.
pub fn pins(state: &impl Lookup) -> Result<BTreeMap<Cid, Option<Timestamp>>> {
    pins_under(state, rows::UNFINISHED_FOLDER)
}

pub fn any_in(state: &impl Lookup, pin: &Cid) -> Result<bool> {
    Ok(!pins_under(state, &prefix(pin))?.is_empty())
}

impl TreeEditor<'_> {
    pub(super) fn set_unfinished(&mut self, id: EntryId, is_unfinished: bool) -> Result<()> {
        let Some(folder) = self.txn.node(id)? else { return Ok(()) };
        let Some(keeper) = folder.keeper else { return Ok(()) };
        let is_dated = self.txn.speaks(version::DATED_UNFINISHED_FOLDERS)?;
        let time = Vec::from_iter(self.at.filter(|_| is_dated).into_iter().flat_map(i64::to_be_bytes));
        self.txn.replace(key(&keeper.0, id), is_unfinished.then_some(time))?;
        // An entry may have been left out, because it is in a private folder by now.
        if is_dated && !is_unfinished && folder.content.is_none() {
            deleted_files::note(self.txn, &keeper.0)?;
        }
        // The pin may have become public. The end of a restore's claim says that itself.
        if !is_unfinished && self.txn.restore_claim(&keeper.0)?.is_none() && !any_in(&*self.txn, &keeper.0)? {
            self.events.extend(self.txn.pin(&keeper.0)?.map(|record| Event::Moved(record.into())));
        }
        Ok(())
    }

    pub(super) fn forget_unfinished(&mut self, folder: &Entry) -> Result<()> {
        folder.keeper.map_or(Ok(()), |keeper| self.txn.replace(key(&keeper.0, folder.id), None))
    }

    /// Call this when the leader has found that a pin's folders lack nothing. It has not seen the unpinned ones.
    pub(super) fn finish_folders_of(&mut self, pin: &Cid) -> Result<()> {
        for (id, _) in folders_under(&*self.txn, &prefix(pin))? {
            if self.txn.node(id)?.is_none_or(|folder| folder.keeper.is_some()) {
                self.txn.replace(key(pin, id), None)?;
            }
        }
        Ok(())
    }
}
