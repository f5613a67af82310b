//! How long something stays in Removed, and whose quota it counts towards there.
//!
//! The time is recorded when an entry is removed, so that a shorter setting affects only what is removed
//! later.

use super::apply::TreeEditor;
use super::{EntryId, Lookup, NodePath, REMOVED};
use crate::roster::Author;
use crate::transaction::ApplyResult;
use crate::version;
use pinfold_base::error::Result;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The terms of an entry that is directly in Removed. Serialized as is, so the fields must not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The retention time of its former location, in seconds; `None` is the cluster's default.
    pub keep: Option<u64>,
    /// An append-only token removed it, so it stays for the full time.
    pub is_protected: bool,
    /// The top-level folder that it counts towards, and with how many bytes.
    pub charge: Option<(EntryId, u64)>,
}

/// Marks the copy that a move leaves in Removed if it hides something from people, or shortens its time
/// there. Serialized as is, so the fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remnant {
    /// The entry that was moved. Each id below the copy is the original id XOR `of` XOR the copy's id.
    pub of: EntryId,
    pub mover: Author,
}

impl NodePath {
    /// The mark of the remnant that this is, or is in.
    pub fn remnant(&self) -> Option<&Remnant> {
        self.top()?.terms.remnant.as_deref()
    }

    /// Whether this is a remnant's file inside a folder's pin, and the file that has moved is gone from that pin.
    pub fn outlasts_moved_file(&self, state: &impl Lookup) -> Result<bool> {
        let (node, is_part) = (&self.node, self.node.is_bundled() && !self.node.is_folder());
        let Some((top, remnant)) = self.top().zip(self.remnant()).filter(|_| is_part) else {
            return Ok(false);
        };
        let moved = state.node(node.id ^ remnant.of ^ top.id)?;
        Ok(!moved.is_some_and(|moved| moved.keeper == node.keeper && moved.cid() == node.cid()))
    }
}

impl Retention {
    pub const LONGEST: Duration = Duration::from_secs(100 * 366 * 24 * 3_600);

    pub(super) fn of(path: &NodePath, is_protected: bool) -> Retention {
        let charge = path
            .above
            .get(1)
            .filter(|_| is_protected)
            .map(|top| (top.id, path.node.size.saturating_add(path.node.terms.preview.bytes)));
        Retention { keep: path.keep(), is_protected, charge }
    }
}

impl TreeEditor<'_> {
    /// Adds an entry's charge to its folder's `history` when it enters Removed, or subtracts it when it
    /// leaves.
    pub(super) fn charge(&mut self, stay: Retention, is_attached: bool) -> ApplyResult<()> {
        let Some((id, bytes)) = stay.charge else { return Ok(()) };
        let Some(mut folder) = self.txn.node(id)? else { return Ok(()) };
        self.sizes.entry(id).or_insert(folder.used());
        let apply = if is_attached { u64::saturating_add } else { u64::saturating_sub };
        folder.entry.terms.history = apply(folder.terms.history, bytes);
        Ok(self.write(&folder)?)
    }

    /// Takes an entry that leaves a removed folder out of that folder's charge. The caller writes the ancestors.
    pub(super) fn discharge_part(&mut self, path: &mut NodePath) -> ApplyResult<()> {
        let part = path.node.size.saturating_add(path.node.terms.preview.bytes);
        let is_removed = path.area() == REMOVED;
        let Some(item) = path.above.get_mut(1).filter(|_| is_removed) else { return Ok(()) };
        let Some((folder, bytes)) = &mut item.entry.terms.retention.charge else { return Ok(()) };
        if !self.txn.speaks(version::PRIVATE_SUCCESSORS)? {
            return Ok(());
        }
        let part = part.min(*bytes);
        *bytes -= part;
        self.charge(Retention { charge: Some((*folder, part)), ..Retention::default() }, false)
    }

    /// Counts what a restore has put into Removed in the history of its folder, even beyond the quota.
    /// Returns the charge, unless that folder is gone.
    pub(super) fn charge_restored(&mut self, stay: Retention) -> ApplyResult<Option<(EntryId, u64)>> {
        let Some((id, bytes)) = stay.charge else { return Ok(None) };
        let Some(mut folder) = self.txn.node(id)? else { return Ok(None) };
        self.sizes.entry(id).and_modify(|before| *before = before.saturating_add(bytes));
        folder.entry.terms.history = folder.terms.history.saturating_add(bytes);
        self.write(&folder)?;
        Ok(stay.charge)
    }

    /// Raises `longest_keep` on an entry's ancestors, or on the entry itself if it is an area.
    pub(super) fn note_keep(&mut self, path: &mut NodePath, keep: Option<u64>) -> ApplyResult<()> {
        if path.above.is_empty() {
            path.node.entry.terms.longest_keep = path.node.terms.longest_keep.max(keep);
        }
        for folder in &mut path.above {
            folder.entry.terms.longest_keep = folder.terms.longest_keep.max(keep);
            self.write(folder)?;
        }
        Ok(())
    }
}
