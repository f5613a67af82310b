//! The pins of the folders in a list without content, for which no restore has taken a claim.
//!
//! `pin import` makes plain pins of them, and the first entry of each takes its pin over. That entry then counts as
//! [unfinished](pinfold_state::tree::unfinished_folders) until the whole list has been read, since any later entry may need
//! the pin too. A pin that no entry has taken over is released, or it would go on sharing the files that were moved or
//! deleted since.

use super::{SavedContent, SavedEntry, TreeMerge};
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_state::tree::{Entry, EntryId, Lookup as _, Op, RestoreLookup as _, StoredCid};
use pinfold_state::{version, RequestId};
use std::collections::HashMap;

pub(super) type ListPins = HashMap<Cid, ListPin>;

pub(super) struct ListPin {
    /// Whether it was a plain pin of the import when its first entry was read.
    was_plain: bool,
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
        if !self.list_pins.contains_key(&pin) && tree.restore_claim(&pin)?.is_none() {
            let was_plain = saved.record.has_pin_times()
                && saved.record.handovers(tree)?.contains(&Op::TakeOver(StoredCid(pin), 0));
            self.list_pins.insert(pin, ListPin { was_plain, first: None });
        }
        Ok(())
    }

    /// Leaves it to the end of the list to finish an entry, if it is the first of its pin. Returns whether it is.
    pub(super) fn finishes_last(&mut self, entry: &Entry) -> Result<bool> {
        let pin = folder_pin(entry).and_then(|pin| self.list_pins.get_mut(&pin));
        let Some(pin) = pin.filter(|pin| pin.first.is_none()) else { return Ok(false) };
        pin.first = self.files.tree.speaks(version::DATED_UNFINISHED_FOLDERS)?.then_some(entry.id);
        Ok(pin.first.is_some())
    }

    /// Call this when the whole list is committed. Returns how many pins it has released.
    pub(super) async fn settle_list_pins(&mut self) -> Result<u64> {
        let (tree, mut released) = (self.files.tree.clone(), 0);
        for (cid, pin) in std::mem::take(&mut self.list_pins) {
            if self.queue.failed_pins.contains(&cid) {
                continue;
            }
            let mut ops = Vec::from_iter(pin.first.map(|id| Op::Unfinished(id, false)));
            if pin.was_plain && self.files.service.local.find(&cid)?.is_some_and(|pin| !pin.only_requested) {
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
