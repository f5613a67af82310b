//! The permissions that a top-level folder had before they were changed. They tell who has seen the former
//! names in it.
//!
//! They are recorded as the move of an entry that does not exist, so they expire with the moves that they
//! concern, and every release can apply them.

use super::{EntryId, FormerPlace, MoveHistory, Node, Op, OwnSettings, Tree, ROOT};
use pinfold_base::error::Result;
use pinfold_base::types::FolderAccess;

/// Not the folder's own id, or a rewind would take the record for one of its places, and undo the change.
fn record_id(folder: EntryId) -> EntryId {
    !folder
}

impl Op {
    /// Records that a folder had its present permissions until a time. The record is kept for `keep` seconds.
    pub fn noting_access(folder: &Node, until: i64, keep: Option<u64>) -> Op {
        let id = record_id(folder.id);
        let (name, settings) = (folder.name.clone(), Some(Box::new(OwnSettings::of(folder))));
        let former = FormerPlace {
            until,
            folder: ROOT,
            name,
            line: id,
            keep,
            restored: None,
            settings,
            copy_of: None,
        };
        Op::NoteMove(id, Box::new(former))
    }
}

impl MoveHistory {
    /// The permissions of a top-level folder at a time.
    pub fn access_at(&self, tree: &Tree, top: &Node, time: i64) -> Result<Option<FolderAccess>> {
        let then = self.first_place(tree, record_id(top.id), |former| former.until >= time)?;
        Ok(then
            .and_then(|former| former.settings)
            .map_or_else(|| top.own_access().cloned(), |own| own.access))
    }
}
