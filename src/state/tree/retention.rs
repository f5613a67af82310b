//! How long something stays in Removed, and whose quota it counts towards there.
//!
//! The time is recorded when an entry is removed, so that a shorter setting affects only what is removed later.

use super::apply::TreeEditor;
use super::{EntryId, Lookup as _, NodePath};
use crate::draft::ApplyResult;
use crate::roster::Author;
use serde::{Deserialize, Serialize};

/// The terms of an entry that is directly in Removed. This type is its own encoding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Seconds, as set where it was; `None` is the cluster's default.
    pub keep: Option<u64>,
    /// An append-only token removed it, so it stays for the full time.
    pub is_protected: bool,
    /// The top-level folder that it counts towards, and with how many bytes.
    pub charge: Option<(EntryId, u64)>,
}

/// Marks the copy that a move leaves in Removed if it hides something from people, or shortens its time there. This type is its
/// own encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remnant {
    /// The entry that was moved. The ids below the copy differ from the original ones in the same bits as these two.
    pub of: EntryId,
    pub mover: Author,
}

impl NodePath {
    /// The mark of the remnant that this is, or is in.
    pub fn remnant(&self) -> Option<&Remnant> {
        self.top()?.terms.remnant.as_deref()
    }
}

impl Retention {
    pub(super) fn of(trail: &NodePath, is_protected: bool) -> Retention {
        let charge = trail.above.get(1).filter(|_| is_protected).map(|top| (top.id, trail.node.size));
        Retention { keep: trail.keep(), is_protected, charge }
    }
}

impl TreeEditor<'_> {
    /// Counts an entry that has come to Removed, or left it, in the history of its folder.
    pub(super) fn charge(&mut self, stay: Retention, has_come: bool) -> ApplyResult<()> {
        let Some((id, bytes)) = stay.charge else { return Ok(()) };
        let Some(mut folder) = self.draft.node(id)? else { return Ok(()) };
        self.sizes.entry(id).or_insert(folder.used());
        let apply = if has_come { u64::saturating_add } else { u64::saturating_sub };
        folder.entry.terms.history = apply(folder.terms.history, bytes);
        Ok(self.write(&folder)?)
    }

    /// Counts what a restore has put into Removed in the history of its folder, even beyond the quota. Returns the charge,
    /// unless that folder is gone.
    pub(super) fn charge_restored(&mut self, stay: Retention) -> ApplyResult<Option<(EntryId, u64)>> {
        let Some((id, bytes)) = stay.charge else { return Ok(None) };
        let Some(mut folder) = self.draft.node(id)? else { return Ok(None) };
        self.sizes.entry(id).and_modify(|before| *before = before.saturating_add(bytes));
        folder.entry.terms.history = folder.terms.history.saturating_add(bytes);
        self.write(&folder)?;
        Ok(stay.charge)
    }

    /// Tells the folders above an entry of a time that was set on it. An area tells itself.
    pub(super) fn note_keep(&mut self, trail: &mut NodePath, keep: Option<u64>) -> ApplyResult<()> {
        if trail.above.is_empty() {
            trail.node.entry.terms.longest_keep = trail.node.terms.longest_keep.max(keep);
        }
        for folder in &mut trail.above {
            folder.entry.terms.longest_keep = folder.terms.longest_keep.max(keep);
            self.write(folder)?;
        }
        Ok(())
    }
}
