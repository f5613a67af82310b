//! Applies a staged version to a mirror.
//!
//! A plan is a staged folder of groups. A group's key names an action and a folder of the mirror, and its entries have
//! the keys of those that they change. New entries have their pins already, so applying needs no block.

use super::{Mirror, MirrorLookup as _, MirrorStage};
use crate::transaction::ApplyResult;
use crate::tree::apply::{changed, refuse, TreeEditor};
use crate::tree::{rows, EntryId, EntryKind, Lookup as _, Node, STAGED};
use crate::{version, Command};

/// A thousand changes, and the times of as many folders.
const STEPS_PER_COMMIT: usize = 2 * Command::MAX_BATCH;

/// The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanAction {
    /// Moves the entry there, and what had its name to Removed.
    Put = 0,
    Remove = 1,
    /// Takes over the entry's time, mode, form and properties.
    SetAttributes = 2,
}

impl PlanAction {
    pub const ALL: [PlanAction; 3] = [PlanAction::Put, PlanAction::Remove, PlanAction::SetAttributes];

    pub fn group_key(self, folder: EntryId) -> Vec<u8> {
        [&[self as u8][..], &folder.to_be_bytes()].concat()
    }

    fn of_group(key: &[u8]) -> Option<(PlanAction, EntryId)> {
        let (action, folder) = key.split_first()?;
        Some((*Self::ALL.get(usize::from(*action))?, rows::split_id(folder).ok()?.0))
    }
}

impl TreeEditor<'_> {
    pub(super) fn advance(&mut self, id: EntryId) -> ApplyResult<()> {
        let Some((plan, mirror)) = self.txn.mirror(id)?.and_then(|mirror| Some((mirror.plan()?, mirror)))
        else {
            return Ok(());
        };
        if self.txn.node(plan)?.is_none_or(|plan| plan.folder != STAGED) {
            // The leader took the plan for abandoned just as it was finished. The next update makes another.
            return self.put_mirror(id, Mirror { stage: MirrorStage::Receiving(0), shown: None, ..mirror });
        }
        let mut left = STEPS_PER_COMMIT;
        for group in self.txn.children(plan, b"", STEPS_PER_COMMIT)? {
            let Some((action, folder)) = PlanAction::of_group(&group.key) else { return refuse(changed()) };
            for step in self.txn.children(group.id, b"", left + 1)? {
                if left == 0 {
                    return Ok(());
                }
                left -= 1;
                let staged = self.indexed(step.id).and_then(|path| self.detach(path))?;
                self.take_step(action, Node { folder, ..staged })?;
            }
            self.indexed(group.id).and_then(|path| self.detach(path))?;
        }
        if !self.txn.is_empty(plan)? {
            return Ok(());
        }
        self.put_mirror(id, Mirror { stage: MirrorStage::Current, shown: mirror.sequence(), ..mirror })
    }

    fn take_step(&mut self, action: PlanAction, new: Node) -> ApplyResult<()> {
        let Some(folder) = self.txn.path_to(new.folder)? else { return refuse(changed()) };
        let (id, modified) = (folder.node.id, folder.node.modified);
        match self.txn.child(id, &new.key)?.map(|old| folder.down(old)) {
            Some(mut path) if action == PlanAction::SetAttributes => {
                let entry = &mut *path.node.entry;
                (entry.modified, entry.mode) = (new.modified, new.mode);
                entry.name.clone_from(&new.name);
                if self.txn.speaks(version::SOURCE_IDENTITIES)? {
                    entry.properties.extend(new.properties.clone());
                }
                if let (EntryKind::Folder(old), Some(new)) = (&mut entry.body, new.as_folder()) {
                    (old.form, entry.content) = (new.form, None);
                }
                self.emit_event("changed", &path);
                return Ok(self.write(&path.node)?);
            }
            Some(path) => {
                let is_version = path.node.line == new.line;
                self.remove(path, is_version)?;
            }
            None => {}
        }
        if action == PlanAction::Put {
            self.attach(new, false)?;
        }
        // A folder's time is the source's too.
        let mut folder = self.indexed(id)?.node;
        folder.entry.modified = modified;
        Ok(self.write(&folder)?)
    }
}
