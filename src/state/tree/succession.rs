//! Whether an entry continues another, and so gets its versions and links. See decision 51.
//!
//! Sharing a line does not prove that, because copies can share one too: those restored from remnants or
//! backups, and every version that an earlier release restored.

use super::{moves, rows, EntryId, FormerPlace, Lookup, Node, NodePath, RemovalOrigin, REMOVED, ROOT};
use crate::version;
use pinfold_base::error::Result;

/// How many moves are searched for the one that took a file away from the place of an earlier version.
const SEARCHED_MOVES: usize = 2_000;
/// Part of the name of the temporary folder that macOS creates next to a file while saving it.
const SCRATCH_FOLDER: &str = ".sb-";

/// How an entry came to be at its place.
#[derive(Clone, Copy)]
pub enum Arrival<'a> {
    /// It has taken the name of a file that was renamed or deleted, and is not in that file's line yet.
    TakesName {
        /// Both files must have been placed by this actor, at `since` or later, to count as one save.
        actor: u64,
        since: i64,
        /// The place that it has just left, if it was not written under this name.
        from: Option<&'a FormerPlace>,
    },
    /// It was written over this entry.
    Replaces(EntryId),
    /// It is new to its line.
    Joins,
    /// It had been in Removed since this log index.
    Returns(u64),
    /// It was merely moved, or is the copy that a move has left.
    Unrelated,
}

impl Arrival<'_> {
    pub(super) fn of_move(from: &NodePath, line: EntryId) -> Self {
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

/// Whether `new` continues the entry `old`. If that is deleted for good, `shared_at` stands for its last
/// place.
pub fn continues(
    state: &impl Lookup,
    new: &NodePath,
    arrival: Arrival<'_>,
    old: EntryId,
    shared_at: Option<&RemovalOrigin>,
) -> Result<bool> {
    let path = state.path_to(old)?;
    let is_recorded = state.speaks(version::SUCCESSION)?;
    let removed = path.as_ref().and_then(last_place);
    let last = removed.as_ref().or(shared_at);
    let has_its_place = last.is_some_and(|last| {
        last.path == new.path()
            || last.folder == new.node.folder && last.path.rsplit('/').next() == Some(&new.node.name)
    });
    Ok(match arrival {
        // One save: by the same user or token, in the same folder, moments apart.
        Arrival::TakesName { actor, since, from } => {
            let Some(NodePath { node: old, .. }) = &path else { return Ok(false) };
            let is_theirs = |file: &Node| {
                file.terms.placed.map_or(!is_recorded, |placed| placed.actor == actor && placed.at >= since)
            };
            is_theirs(old)
                && is_theirs(&new.node)
                && from.is_none_or(|from| from.restored.is_none())
                && is_beside(state, &new.node, from.map_or(new.node.folder, |from| from.folder))?
                && is_beside(
                    state,
                    &new.node,
                    old.origin.as_ref().map_or(old.folder, |origin| origin.folder),
                )?
        }
        _ if path.as_ref().is_some_and(|path| path.area() == ROOT) => false,
        _ if !is_recorded => true,
        Arrival::Replaces(replaced) => replaced == old,
        Arrival::Joins => has_its_place,
        Arrival::Returns(since) => has_its_place || was_moved(state, new, last, since)?,
        Arrival::Unrelated => false,
    })
}

/// Whether a folder is that of a file, or the one that macOS makes there to save it.
fn is_beside(state: &impl Lookup, file: &Node, folder: EntryId) -> Result<bool> {
    let is_scratch = |inner: Node| inner.folder == file.folder && inner.name.contains(SCRATCH_FOLDER);
    Ok(folder == file.folder || state.node(folder)?.is_some_and(is_scratch))
}

/// Whether a version was moved away from `from` since this log index, and later removed at `to`.
fn was_moved(state: &impl Lookup, from: &NodePath, to: Option<&RemovalOrigin>, since: u64) -> Result<bool> {
    let (from, Some(to)) = (&from.node, to) else { return Ok(false) };
    for (key, row) in state.rows(rows::MOVED, &since.to_be_bytes(), SEARCHED_MOVES)? {
        let moves::MoveRecord { id, former, .. } = moves::decode(&key, &row)?;
        let has_left = former.restored.is_none()
            && (former.line, former.folder, &former.name) == (from.line, from.folder, &from.name);
        if has_left
            && state
                .path_to(id)?
                .and_then(|moved| moved.removed_from())
                .is_some_and(|end| end.path == to.path)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
