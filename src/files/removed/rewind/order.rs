//! The order of a rewind that takes several commits, and so can be watched or stopped halfway.
//!
//! A folder that returns to another place would show whatever is in it to that place's links, tokens and
//! readers. So everything that will not stay in the folder leaves it first. All calls block.

use super::plan::PlannedStep;
use pinfold_base::Result;
use pinfold_state::tree::{EntryId, ExpectedEntry, Lookup as _, Op, Tree, ROOT};
use pinfold_state::version;
use std::collections::{HashMap, HashSet};

/// A folder that returns.
struct FolderReturn {
    /// The position of its step.
    position: usize,
    awaits: Option<EntryId>,
    /// False if it is only renamed.
    changes_readers: bool,
}

struct FolderReturns<'t> {
    tree: &'t Tree,
    folders: HashMap<EntryId, FolderReturn>,
    /// Whether entries can be taken out of a removed folder.
    reaches_removed: bool,
}

/// The entry that a step moves, and its destination.
fn move_of(step: &mut PlannedStep) -> Option<(&mut ExpectedEntry, EntryId)> {
    step.ops.iter_mut().find_map(|op| match op {
        Op::Move { what, folder, .. } => Some((what, *folder)),
        _ => None,
    })
}

impl<'t> FolderReturns<'t> {
    fn of(tree: &'t Tree, steps: &mut [PlannedStep]) -> Result<Self> {
        let mut folders = HashMap::new();
        for (position, step) in steps.iter_mut().enumerate().filter(|(_, step)| !step.is_interim) {
            let Some((what, to)) = move_of(step) else { continue };
            let Some(folder) = tree.node(what.id)?.filter(|node| node.is_folder()) else { continue };
            // The other operations replace an entry, whose links and mark pass on, or change permissions.
            let changes_readers = folder.folder != to || step.ops.len() > 1;
            folders.insert(folder.id, FolderReturn { position, awaits: step.awaits, changes_readers });
        }
        Ok(FolderReturns { tree, folders, reaches_removed: tree.speaks(version::HIDDEN_CLAIMS)? })
    }

    /// The folders that would carry an entry to other readers.
    fn carriers(&self, id: EntryId) -> Result<Vec<EntryId>> {
        let path = self.tree.path_to(id)?.filter(|path| self.reaches_removed || path.area() == ROOT);
        let above = path.into_iter().flat_map(|path| path.above).map(|folder| folder.id);
        Ok(above.filter(|id| self.folders.get(id).is_some_and(|folder| folder.changes_readers)).collect())
    }

    /// Whether a step puts its entry somewhere inside a returning folder.
    fn ends_in(&self, step: &PlannedStep, folder: EntryId) -> bool {
        std::iter::successors(step.awaits, |id| self.folders.get(id)?.awaits).any(|id| id == folder)
    }
}

pub(super) fn in_safe_order(tree: &Tree, mut steps: Vec<PlannedStep>) -> Result<Vec<PlannedStep>> {
    let returns = FolderReturns::of(tree, &mut steps)?;
    if !returns.folders.values().any(|folder| folder.changes_readers) {
        return Ok(steps);
    }
    let (mut first, mut removed) = (Vec::new(), HashSet::new());
    for (position, step) in steps.iter_mut().enumerate() {
        let interim = |op, path: &str, precedes| PlannedStep {
            ops: vec![op],
            path: path.to_owned(),
            is_interim: true,
            precedes,
            ..PlannedStep::default()
        };
        if let Some(Op::Remove { what, .. }) = step.ops.first() {
            let precedes = returns.carriers(what.id)?;
            if !precedes.is_empty() {
                removed.insert(what.id);
                first.push(match step.returning {
                    Some(_) => interim(step.ops.remove(0), &step.path, precedes),
                    None => PlannedStep { awaits: None, precedes, ..std::mem::take(step) },
                });
            }
        }
        let Some(id) = step.returning_id().filter(|id| !removed.contains(id)) else { continue };
        let mut precedes = returns.carriers(id)?;
        precedes.retain(|folder| !returns.ends_in(step, *folder));
        if precedes.iter().all(|folder| returns.folders[folder].position > position) {
            step.precedes = precedes;
        } else if let Some((what, _)) = move_of(step) {
            // Its own place may not be ready by then, so it waits in Removed.
            let parking = Op::Remove { what: *what, replaced: false };
            what.version = what.version.wrapping_add(1);
            first.push(interim(parking, &step.path, precedes));
        }
    }
    // Inner entries go first, while their folders are still where the plan has found them.
    first.sort_by_cached_key(|step| {
        std::cmp::Reverse(step.removed_id().and_then(|id| Some(tree.path_to(id).ok()??.above.len())))
    });
    steps.retain(|step| !step.ops.is_empty());
    first.append(&mut steps);
    Ok(first)
}

/// The folders that refused steps hold up.
#[derive(Default)]
pub(super) struct HeldUpFolders(HashSet<EntryId>);

impl HeldUpFolders {
    pub(super) fn holds_up(&self, step: &PlannedStep) -> bool {
        step.awaits.into_iter().chain(step.returning_id()).any(|folder| self.0.contains(&folder))
    }

    pub(super) fn note_refusal(&mut self, step: &PlannedStep) {
        self.0.extend(step.precedes.iter().copied().chain(step.returning_id()));
    }
}
