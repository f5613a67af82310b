//! The shape of the tree as one plain map, against which the simulator checks every peer. It covers where
//! entries are, and which changes are refused; [`TreeAudit`] covers totals and indexes.

use super::{is_area, EntryId, ExpectedEntry, Op, TreeAudit, TreeChange, DISCARDED, REMOVED, ROOT};
use crate::store::{StateStore, Table};
use crate::version::HIDDEN_CLAIMS;
use crate::ReferenceModel;
use pinfold_base::error::{Kind, Result};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct TreeModel(BTreeMap<EntryId, ModelEntry>);

#[derive(Clone, Debug, PartialEq)]
struct ModelEntry {
    folder: EntryId,
    name: String,
    version: u64,
    is_folder: bool,
}

impl TreeModel {
    /// An id and its ancestors.
    fn upwards(&self, id: EntryId) -> impl Iterator<Item = EntryId> + '_ {
        std::iter::successors(Some(id), |id| self.0.get(id).map(|item| item.folder))
    }

    fn is_in(&self, id: EntryId, folder: EntryId) -> bool {
        self.upwards(id).any(|above| above == folder)
    }

    fn seen(&self, what: ExpectedEntry) -> Result<ModelEntry, Kind> {
        let item = self
            .0
            .get(&what.id)
            .filter(|item| item.version == what.version && !self.is_in(what.id, DISCARDED));
        item.map(|item| ModelEntry { version: item.version + 1, ..item.clone() }).ok_or(Kind::Conflict)
    }

    fn place(&mut self, id: EntryId, item: ModelEntry) -> Result<(), Kind> {
        self.0.remove(&id);
        let is_in_use = self.is_in(item.folder, ROOT);
        if !(is_area(item.folder) || is_in_use && self.0[&item.folder].is_folder) {
            return Err(Kind::NotFound);
        }
        if is_in_use && self.0.values().any(|other| other.folder == item.folder && other.name == item.name) {
            return Err(Kind::Conflict);
        }
        self.0.insert(id, item);
        Ok(())
    }

    fn step(&mut self, op: &Op, version: u16) -> Result<(), Kind> {
        match op {
            Op::Put { entry, .. } if self.0.contains_key(&entry.id) => Err(Kind::Conflict),
            Op::Put { folder, entry, .. } => {
                let (name, version, is_folder) = (entry.name.clone(), entry.version, entry.is_folder());
                self.place(entry.id, ModelEntry { folder: *folder, name, version, is_folder })
            }
            Op::Move { what, folder, name, .. } => match self.seen(*what)? {
                _ if self.is_in(*folder, what.id) => Err(Kind::Invalid),
                item => self.place(what.id, ModelEntry { folder: *folder, name: name.clone(), ..item }),
            },
            Op::Remove { what, .. } => {
                let item = self.seen(*what)?;
                let leaves_removed_folder = version >= HIDDEN_CLAIMS && self.is_in(what.id, REMOVED);
                if item.folder != REMOVED && !self.is_in(what.id, ROOT) && !leaves_removed_folder {
                    return Err(Kind::Conflict);
                }
                self.place(what.id, ModelEntry { folder: REMOVED, ..item })
            }
            Op::Discard(what) => self.place(what.id, ModelEntry { folder: DISCARDED, ..self.seen(*what)? }),
            Op::Purge => {
                let before = self.clone();
                self.0.retain(|id, _| !before.is_in(*id, DISCARDED));
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl ReferenceModel<TreeChange> for TreeModel {
    fn take(&mut self, change: &TreeChange, version: u16) -> Result<(), Kind> {
        let mut next = self.clone();
        change.ops.iter().try_for_each(|op| next.step(op, version))?;
        *self = next;
        Ok(())
    }

    fn shown(state: &dyn StateStore) -> Result<TreeModel> {
        let (mut model, mut audit) = (TreeModel::default(), TreeAudit::default());
        for (key, value) in state.scan(Table::Meta, Some(super::rows::ALL), usize::MAX)? {
            if let Some(node) = audit.take(&key, &value)?.filter(|node| !is_area(node.id)) {
                let (name, version, is_folder) = (node.name.clone(), node.version, node.is_folder());
                model.0.insert(node.id, ModelEntry { folder: node.folder, name, version, is_folder });
            }
        }
        audit.finish().map(|()| model)
    }
}
