//! Builds the tree of an export in a state that has its pins and no tree yet, for `state import`.

use super::transfer::EntryRecord;
use super::{
    saved_marks, EntryId, EntrySetting, FormerPlace, Lookup as _, Op, OpBatch, StoredCid, Tree, REMOVED, ROOT,
};
use crate::Command;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::input::path::Name;
use std::collections::{BTreeMap, HashSet};

pub struct TreeLoader {
    tree: Tree,
    batch: OpBatch,
    folders: HashSet<EntryId>,
    /// The ids and names used by the pending batch, which are not in the tree yet.
    ids: HashSet<EntryId>,
    names: HashSet<(EntryId, Vec<u8>)>,
    moves: Vec<(EntryId, Vec<FormerPlace>)>,
    /// For each pin of a folder, whether an entry has all of its content.
    folder_pins: BTreeMap<Cid, bool>,
}

impl TreeLoader {
    pub fn new(tree: Tree) -> TreeLoader {
        let (batch, ids, names, moves, folder_pins) = Default::default();
        TreeLoader { tree, batch, folders: [ROOT, REMOVED].into(), ids, names, moves, folder_pins }
    }

    /// Adds one record. If this returns a batch, the caller must apply it before the next call.
    pub fn take(&mut self, mut record: EntryRecord) -> Result<Option<Vec<Op>>> {
        let (id, folder) = (record.entry.id, record.folder);
        let first = if id == ROOT {
            Op::Set(ROOT, EntrySetting::Copies(record.entry.copies))
        } else if self.folders.contains(&folder)
            && record.drop_missing_pins(&self.tree)?
            && self.reserve(&record)?
        {
            self.folders.extend(record.entry.is_folder().then_some(id));
            let entry = &record.entry;
            if let Some(keeper) = entry.keeper.filter(|_| entry.is_folder() || entry.is_bundled()) {
                *self.folder_pins.entry(keeper.0).or_default() |= !entry.is_bundled();
            }
            Op::put(folder, entry.clone(), true)?
        } else {
            return Ok(None);
        };
        let mut ops =
            [vec![first], record.terms(&self.tree)?, record.handovers_of_saved_pins(&self.tree)?].concat();
        if let Some(cid) = record.entry.own_pin().filter(|_| record.mark == Some(true)) {
            ops.extend(saved_marks::marking_files(&cid, true, &self.tree)?);
        }
        self.batch.push(ops);
        self.moves.extend((!record.moves.is_empty()).then_some((id, record.moves)));
        if !self.batch.is_full() {
            return Ok(None);
        }
        self.ids.clear();
        self.names.clear();
        Ok(Some(self.batch.take()))
    }

    /// Reserves a record's id and name if they are free. An entry that was moved during the export can appear
    /// twice.
    fn reserve(&mut self, EntryRecord { folder, entry, .. }: &EntryRecord) -> Result<bool> {
        let key = Name::new(&entry.name)?.key;
        Ok(self.tree.node(entry.id)?.is_none()
            && self.ids.insert(entry.id)
            && (*folder == REMOVED
                || self.tree.child(*folder, &key)?.is_none() && self.names.insert((*folder, key))))
    }

    /// The operations of the remaining commands, of which there is at least one.
    pub fn finish(mut self) -> impl Iterator<Item = Vec<Op>> {
        // A list lacks the entries that its reader could not see, although such a pin may have their files.
        let partial = self.folder_pins.into_iter().filter(|(_, is_whole)| !is_whole);
        let noting = Vec::from_iter(partial.map(|(pin, _)| Op::DeletedFiles(StoredCid(pin))));
        let noting = Vec::from_iter(noting.chunks(Command::MAX_BATCH).map(<[Op]>::to_vec));
        [self.batch.take()].into_iter().chain(noting).chain(super::noting_moves(self.moves))
    }
}
