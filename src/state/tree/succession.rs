//! Whether an entry continues the one that a link has lost. See decision 51.
//!
//! A common line does not prove that, because copies can have one: those in restored remnants and from backups, and every
//! version that an earlier release has restored.

use super::apply::TreeEditor;
use super::{moves, rows, EntryId, Lookup as _, NodePath, RemovalOrigin, REMOVED, ROOT};
use crate::version;
use pinfold_base::error::Result;

/// How many moves are searched for the one that took a file away from the place of an earlier version.
const SEARCHED_MOVES: usize = 2_000;

/// How an entry has got its place.
#[derive(Clone, Copy)]
pub(super) enum Arrival {
    /// It was written over this entry.
    Replaces(EntryId),
    /// It is new to its line.
    Joins,
    /// It had been in Removed since this log index.
    Returns(u64),
    /// It was merely moved, or is the copy that a move has left.
    Unrelated,
}

impl Arrival {
    pub(super) fn of_move(from: &NodePath, line: EntryId) -> Arrival {
        match from.top() {
            _ if from.remnant().is_some() => Arrival::Unrelated,
            Some(top) if from.area() == REMOVED => Arrival::Returns(top.terms.removed_in),
            _ if from.area() == ROOT && from.node.line == line => Arrival::Unrelated,
            _ => Arrival::Joins,
        }
    }
}

/// Where a removed entry was, also if it went with its folder.
fn last_place(removed: &NodePath) -> Option<RemovalOrigin> {
    let folder = removed.node.origin.as_ref().map_or(removed.node.folder, |origin| origin.folder);
    Some(RemovalOrigin { folder, ..removed.removed_from()? })
}

impl TreeEditor<'_> {
    /// Whether `new` continues the entry `old` of the same line, which was shared at `shared_at`.
    pub(super) fn continues(
        &self,
        new: &NodePath,
        arrival: Arrival,
        old: EntryId,
        shared_at: Option<&RemovalOrigin>,
    ) -> Result<bool> {
        let trail = self.draft.trail(old)?;
        if trail.as_ref().is_some_and(|trail| trail.area() == ROOT) {
            return Ok(false);
        }
        if !self.draft.speaks(version::SUCCESSION)? {
            return Ok(true);
        }
        let removed = trail.as_ref().and_then(last_place);
        let last = removed.as_ref().or(shared_at);
        let has_its_place = last.is_some_and(|last| {
            last.path == new.path()
                || last.folder == new.node.folder && last.path.rsplit('/').next() == Some(&new.node.name)
        });
        Ok(match arrival {
            Arrival::Replaces(replaced) => replaced == old,
            Arrival::Joins => has_its_place,
            Arrival::Returns(since) => has_its_place || self.was_moved(new, last, since)?,
            Arrival::Unrelated => false,
        })
    }

    /// Whether a version has left this place since a log index, and was removed at `to`.
    fn was_moved(&self, from: &NodePath, to: Option<&RemovalOrigin>, since: u64) -> Result<bool> {
        let (from, Some(to)) = (&from.node, to) else { return Ok(false) };
        for (key, row) in self.draft.rows(rows::MOVED, &since.to_be_bytes(), SEARCHED_MOVES)? {
            let moves::MoveRecord { id, former, .. } = moves::decode(&key, &row)?;
            let has_left = former.restored.is_none()
                && (former.line, former.folder, &former.name) == (from.line, from.folder, &from.name);
            if has_left
                && self
                    .draft
                    .trail(id)?
                    .and_then(|moved| moved.removed_from())
                    .is_some_and(|end| end.path == to.path)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
