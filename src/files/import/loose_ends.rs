//! What only the end of a merge can settle: the pins that no entry has taken over, and the folders that it has passed by.

use super::{SavedContent, SavedEntry, TreeMerge};
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_state::tree::{unfinished_folders, Lookup as _, Node, Op, StoredCid};
use pinfold_state::{version, RequestId};
use std::collections::HashSet;

#[derive(Default)]
pub(super) struct LooseEnds {
    /// The plain pins that the import of a list has made for its folders.
    imported: Vec<StoredCid>,
    /// The keepers of the unfinished folders that this merge does not fill.
    abandoned: HashSet<Cid>,
}

impl TreeMerge {
    /// The operations that hand an entry's imported pins over to it.
    pub(super) fn handovers(&mut self, saved: &SavedEntry) -> Result<Vec<Op>> {
        let ops = saved.record.handovers(&self.files.tree)?;
        let entry = &saved.record.entry;
        let own = entry.keeper.filter(|_| entry.is_folder() && saved.content == SavedContent::Absent);
        self.loose_ends.imported.extend(own.filter(|own| ops.contains(&Op::TakeOver(*own, 0))));
        Ok(ops)
    }

    /// Call this for a folder of the backup that is somewhere else by now. An earlier run may have stopped in it.
    pub(super) async fn leave_behind(&mut self, folder: &Node) -> Result<()> {
        if folder.is_folder() && unfinished_folders::contains(&self.files.tree, folder)? {
            self.loose_ends.abandoned.extend(folder.keeper.map(|keeper| keeper.0));
        }
        let noting = self.files.leaving_behind(folder)?;
        self.queue.push(Vec::from_iter(noting), None).await
    }

    /// Call this when all entries have come back.
    pub(super) async fn settle_pins(&mut self) -> Result<()> {
        let LooseEnds { imported, abandoned } = std::mem::take(&mut self.loose_ends);
        let tree = self.files.tree.clone();
        for keeper in abandoned {
            // The folder may have returned from Removed, and have been filled.
            if unfinished_folders::any_in(&tree, &keeper)? {
                self.queue.push(vec![Op::MissingFiles(StoredCid(keeper))], None).await?;
            }
        }
        // Such a pin would go on keeping, and sharing, the files that were moved or deleted after the list was made.
        for cid in imported {
            if self.files.service.local.find(&cid.0)?.is_none_or(|pin| pin.only_requested) {
                continue;
            }
            if tree.needs(&cid.0)? {
                let noting = tree.speaks(version::RESTORED_DELETIONS)?.then_some(Op::DeletedFiles(cid));
                self.queue.push(noting.into_iter().chain([Op::TakeOver(cid, 0)]).collect(), None).await?;
            } else {
                self.files.service.pins.end_request(RequestId { cid: cid.0, id: 0 }).await?;
            }
        }
        self.queue.flush().await
    }
}
