//! The pins of the folders in a list without content.
//!
//! A claim keeps such a pin until the whole list has been read, since any later entry may need it. Without a claim, its first
//! entry counts as [unfinished](pinfold_state::tree::unfinished_folders) for that long. If the import has made a plain pin of
//! it, that entry takes the pin over. A pin that no entry has taken over is released, or it would go on sharing the files that
//! were moved or deleted since.

use super::{SavedContent, SavedEntry, TreeMerge};
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_state::tree::{Entry, EntryId, Lookup as _, Op, RestoreLookup as _, StoredCid};
use pinfold_state::{version, RequestId};
use std::collections::{hash_map, HashMap};

pub(super) type ListPins = HashMap<Cid, ListPin>;

pub(super) struct ListPin {
    /// Whether it was a plain pin of an import when its first entry was read.
    was_plain: bool,
    is_claimed: bool,
    /// The entry that stays unfinished until the list ends.
    first: Option<EntryId>,
}

/// The pin of the folder that an entry is part of.
pub(super) fn folder_pin(entry: &Entry) -> Option<Cid> {
    entry.keeper.filter(|_| entry.is_folder() || entry.is_bundled()).map(|keeper| keeper.0)
}

impl TreeMerge {
    /// Call this for each record.
    pub(super) fn note_list_pin(&mut self, saved: &SavedEntry) -> Result<()> {
        let is_listed = saved.content == SavedContent::Absent && !saved.is_ancestor && !self.rules.dry_run;
        let Some(pin) = folder_pin(&saved.record.entry).filter(|_| is_listed) else { return Ok(()) };
        let tree = &self.files.tree;
        if let hash_map::Entry::Vacant(unknown) = self.list_pins.entry(pin) {
            let (was_plain, is_claimed) =
                (saved.record.has_interim_pin(tree, &pin)?, tree.restore_claim(&pin)?.is_some());
            unknown.insert(ListPin { was_plain, is_claimed, first: None });
        }
        Ok(())
    }

    /// Leaves it to the end of the list to finish an entry, if it is the first of its pin. Returns whether it is.
    pub(super) fn finishes_last(&mut self, entry: &Entry) -> Result<bool> {
        let pin = folder_pin(entry).and_then(|pin| self.list_pins.get_mut(&pin));
        let Some(pin) = pin.filter(|pin| !pin.is_claimed && pin.first.is_none()) else { return Ok(false) };
        pin.first = self.files.tree.speaks(version::DATED_UNFINISHED_FOLDERS)?.then_some(entry.id);
        Ok(pin.first.is_some())
    }

    /// Call this when the whole list is committed. Returns how many of the pins no entry needs.
    pub(super) async fn settle_list_pins(&mut self) -> Result<u64> {
        let (tree, mut released) = (self.files.tree.clone(), 0);
        for (cid, pin) in std::mem::take(&mut self.list_pins) {
            if self.queue.failed_pins.contains(&cid) {
                continue;
            }
            let mut ops = Vec::from_iter(pin.first.map(|id| Op::Unfinished(id, false)));
            let record = self.files.service.local.find(&cid)?;
            if tree.restore_claim(&cid)?.is_some_and(|claim| Some(claim.restore) == self.rules.import) {
                released += u64::from(record.as_ref().map_or(Ok(false), |pin| tree.is_only_restored(pin))?);
            }
            if pin.was_plain && record.is_some_and(|record| record.has_own_pin()) {
                if tree.needs(&cid)? {
                    ops.extend(
                        tree.speaks(version::RESTORED_DELETIONS)?.then_some(Op::DeletedFiles(StoredCid(cid))),
                    );
                    ops.push(Op::TakeOver(StoredCid(cid), 0));
                } else {
                    self.files.service.pins.end_request(RequestId { cid, id: 0 }).await?;
                    released += 1;
                }
            }
            self.queue.push(ops, None).await?;
        }
        self.queue.flush().await?;
        Ok(released)
    }
}
