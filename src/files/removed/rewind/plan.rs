//! The steps from the present tree to an earlier one.
//!
//! Folders are visited from the top down, so each is in its place before anything is moved into it. Removals
//! from folders that do not move come first, to free space. All calls block.

use super::timeline::{PastPlace, PastState, Timeline};
use crate::{joined, Files};
use pinfold_base::error::Result;
use pinfold_base::input::path::Name;
use pinfold_base::types::{AccessLevel, RewindStep, SkippedPath};
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::{
    Entry, EntryId, EntrySetting, Lookup as _, Node, NodePath, Op, OwnSettings, DERIVED_IDS, ROOT,
};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::rc::Rc;

pub(super) struct RewindPlan {
    pub(super) steps: Vec<PlannedStep>,
    pub(super) skipped: Vec<SkippedPath>,
}

#[derive(Default)]
pub(super) struct PlannedStep {
    pub(super) ops: Vec<Op>,
    pub(super) path: String,
    pub(super) returning: Option<ReturningEntry>,
    pub(super) removed_files: u64,
    /// The step only takes an entry out of the way. A later step returns or replaces that entry.
    pub(super) is_interim: bool,
    /// The step only restores a time and mode.
    pub(super) resets_attributes: bool,
    /// The top-level folder that the step changes, and that folder's growth in bytes.
    pub(super) growth: (EntryId, i128),
    /// The index of the step that returns the enclosing folder.
    pub(super) after: Option<usize>,
    /// The folder that has to be back before this step.
    pub(super) awaits: Option<EntryId>,
    /// The folders that must not return before this step, because they would carry its entry along.
    pub(super) precedes: Vec<EntryId>,
}

pub(super) struct ReturningEntry {
    pub(super) id: EntryId,
    pub(super) leaves_remnant: bool,
    /// The entry's present path, unless it is in Removed.
    pub(super) from: Option<String>,
}

impl PlannedStep {
    pub(super) fn removed_id(&self) -> Option<EntryId> {
        match self.ops.first()? {
            Op::Remove { what, .. } => Some(what.id),
            _ => None,
        }
    }

    pub(super) fn returning_id(&self) -> Option<EntryId> {
        self.returning.as_ref().map(|returning| returning.id)
    }

    pub(super) fn shown(&self) -> Option<RewindStep> {
        let from = self.returning.as_ref().and_then(|returning| returning.from.clone());
        let action = match (&self.returning, &from) {
            (None, _) if self.resets_attributes => "restore",
            (None, _) => "remove",
            (Some(_), None) => "restore",
            (Some(_), Some(_)) => "move",
        };
        (!self.is_interim).then(|| RewindStep { action: action.to_owned(), path: self.path.clone(), from })
    }
}

/// A folder whose contents are to be compared.
#[derive(Clone)]
struct PendingFolder {
    id: EntryId,
    mask: EntryId,
    path: String,
    top: EntryId,
    /// The folder was in Removed at the target time, or another one replaces it, so its older contents are
    /// removed too.
    is_surplus: bool,
    after: Option<usize>,
}

#[derive(PartialEq)]
enum EntryVerdict {
    Stays,
    /// The entry stays, because the version that it replaced cannot be restored.
    Irreplaceable,
    Returns,
    Goes,
}

struct RewindPlanner<'f> {
    files: &'f Files,
    timeline: Timeline<'f>,
    /// The entries to return, by destination folder and name key.
    wanted: HashMap<EntryId, BTreeMap<Vec<u8>, Rc<PastPlace>>>,
    returning: HashSet<EntryId>,
    /// The returning entries that have a step. Those in `parked` wait in Removed for theirs.
    returned: HashSet<EntryId>,
    parked: HashMap<EntryId, usize>,
    /// The folders and name keys of entries that cannot be restored.
    lost: HashSet<(EntryId, Vec<u8>)>,
    first: Vec<PlannedStep>,
    steps: Vec<PlannedStep>,
    skipped: Vec<SkippedPath>,
}

pub(super) fn plan(files: &Files, top: NodePath, time: i64) -> Result<RewindPlan> {
    let (wanted, returning, returned, parked, lost, first, steps, skipped) = Default::default();
    let timeline = Timeline::read(files, &top, time)?;
    let mut planner =
        RewindPlanner { files, timeline, wanted, returning, returned, parked, lost, first, steps, skipped };
    planner.find_returning()?;
    let top_id = top.top().map_or(ROOT, |top| top.id);
    let mut open = vec![PendingFolder {
        id: top.node.id,
        mask: top.node.id ^ planner.timeline.original(top.node.id)?,
        path: top.path(),
        top: top_id,
        is_surplus: false,
        after: None,
    }];
    planner.reset_attributes(&top.node, &open[0])?;
    while let Some(folder) = open.pop() {
        planner.visit(&folder, &mut open)?;
    }
    planner.finish()
}

/// The operations that give an entry the settings that it had before it replaced something.
fn resetting(entry: &Entry, then: &OwnSettings, is_top: bool) -> Vec<Op> {
    let now = OwnSettings::of(entry);
    let is_top = is_top && entry.is_folder();
    let settings = [
        (now.copies != then.copies).then_some(EntrySetting::Copies(then.copies)),
        (now.min_boards != then.min_boards).then_some(EntrySetting::MinBoards(then.min_boards)),
        (now.keep != then.keep).then_some(EntrySetting::Keep(then.keep)),
        (is_top && now.quota != then.quota).then_some(EntrySetting::Quota(then.quota)),
        (is_top && now.access != then.access).then(|| EntrySetting::Access(then.access.clone())),
    ];
    settings.into_iter().flatten().map(|setting| Op::Set(entry.id, setting)).collect()
}

/// The settings of an entry that returns, with those that its successor has been given since.
fn with_later_settings(place: &PastPlace, successor: Option<Node>) -> OwnSettings {
    let mut own = OwnSettings::of(&place.node);
    if !place.node.origin.as_ref().is_some_and(|origin| origin.replaced) || !place.node.is_folder() {
        return own;
    }
    if let Some(now) = successor.filter(|now| now.line == place.node.line).map(|now| OwnSettings::of(&now)) {
        (own.keep, own.quota) = (now.keep.or(own.keep), now.quota.or(own.quota));
    }
    OwnSettings { access: place.access.clone(), ..own }
}

/// The operation that frees an entry's name. A private folder is only renamed, because the leader would take
/// it out of Removed between two commits.
fn parking(node: &Node) -> Result<Op> {
    Ok(if node.id >= DERIVED_IDS {
        Op::moving(node, node.folder, Name::new(&format!("rewinding {:016x}", node.id))?)
    } else {
        Op::Remove { what: node.expected(), replaced: false }
    })
}

impl RewindPlanner<'_> {
    fn find_returning(&mut self) -> Result<()> {
        for id in self.timeline.displaced() {
            let PastState::Kept(place) = self.timeline.past_state(id)? else { continue };
            let Some(trip) = &place.return_trip else { continue };
            let PastState::Kept(folder) = self.timeline.past_state(trip.former.folder)? else { continue };
            let wanted = self.wanted.entry(folder.node.id).or_default();
            let best = wanted.entry(Name::new(&trip.former.name)?.key).or_insert(place.clone());
            if best.node.created < place.node.created {
                *best = place;
            }
        }
        self.returning = self.wanted.values().flat_map(BTreeMap::values).map(|place| place.node.id).collect();
        for (folder, name, path, why) in std::mem::take(&mut self.timeline.lost) {
            let is_old = |there: Node| !self.timeline.is_newer(&there) && !self.returning.contains(&there.id);
            let is_wanted = self.wanted.get(&folder).is_some_and(|wanted| wanted.contains_key(&name.key));
            // A copy of the lost entry may have been restored.
            if !is_wanted
                && !self.files.tree.child(folder, &name.key)?.is_some_and(is_old)
                && self.lost.insert((folder, name.key))
            {
                self.skipped.push(SkippedPath { path, reason: why.message().to_owned() });
            }
        }
        Ok(())
    }

    fn verdict(&mut self, node: &Node, folder: &PendingFolder) -> Result<EntryVerdict> {
        Ok(if self.returning.contains(&node.id) {
            EntryVerdict::Returns
        } else if self.timeline.is_newer(node) {
            let is_irreplaceable = !folder.is_surplus && self.timeline.has_lost_predecessor(node)?;
            if is_irreplaceable {
                EntryVerdict::Irreplaceable
            } else {
                EntryVerdict::Goes
            }
        } else if self.timeline.has_moved(node.id, folder.mask)? {
            let id = self.timeline.original_below(node.id, folder.mask)?;
            match self.timeline.past_state(id)? {
                PastState::Kept(place) if place.node.id != node.id => EntryVerdict::Goes,
                PastState::Absent => EntryVerdict::Goes,
                PastState::Elsewhere
                    if id != node.id
                        && (folder.is_surplus || self.timeline.is_foreign_remnant(node.id, id)?) =>
                {
                    EntryVerdict::Goes
                }
                PastState::Kept(_) | PastState::Elsewhere => EntryVerdict::Stays,
            }
        } else if folder.is_surplus {
            EntryVerdict::Goes
        } else {
            EntryVerdict::Stays
        })
    }

    fn inside(&self, node: &Node, folder: &PendingFolder, verdict: &EntryVerdict) -> Result<PendingFolder> {
        Ok(PendingFolder {
            id: node.id,
            mask: node.id ^ self.timeline.original_below(node.id, folder.mask)?,
            path: joined(&folder.path, &node.name),
            top: if folder.id == ROOT { node.id } else { folder.top },
            is_surplus: *verdict == EntryVerdict::Goes
                && (folder.is_surplus || !self.timeline.is_newer(node)),
            after: folder.after,
        })
    }

    /// The number of files removed along with a folder, or `None` if something in it must stay.
    fn files_that_go(&mut self, top: PendingFolder) -> Result<Option<u64>> {
        let mut open = vec![top];
        let mut count = 0;
        while let Some(folder) = open.pop() {
            for found in self.files.tree.list(folder.id) {
                let node = found?.1;
                match self.verdict(&node, &folder)? {
                    EntryVerdict::Returns => {}
                    EntryVerdict::Goes | EntryVerdict::Irreplaceable if node.is_folder() => {
                        open.push(self.inside(&node, &folder, &EntryVerdict::Goes)?)
                    }
                    // The folder did not exist, so neither did an earlier version in it.
                    EntryVerdict::Goes | EntryVerdict::Irreplaceable => count += 1,
                    EntryVerdict::Stays => return Ok(None),
                }
            }
        }
        Ok(Some(count))
    }

    fn visit(&mut self, folder: &PendingFolder, open: &mut Vec<PendingFolder>) -> Result<()> {
        let files = self.files;
        let mut wanted = self.wanted.remove(&folder.id).unwrap_or_default();
        // For each entry that holds a returning entry's name: the step that removes it, or `None` if it
        // stays.
        let mut blockers = HashMap::new();
        for found in files.tree.list(folder.id) {
            let node = found?.1;
            let is_blocking = wanted.contains_key(&node.key);
            if files.principal.right(node.access()) < AccessLevel::Write
                || folder.id == ROOT && files.tree.mirror(node.id)?.is_some()
            {
                blockers.extend(is_blocking.then_some((node.key, None)));
                continue;
            }
            let verdict = match self.verdict(&node, folder)? {
                EntryVerdict::Irreplaceable if is_blocking => EntryVerdict::Goes,
                verdict => verdict,
            };
            let inside = self.inside(&node, folder, &verdict)?;
            let removal = match verdict {
                EntryVerdict::Goes => self.removal(&node, &inside, is_blocking)?,
                EntryVerdict::Returns if is_blocking && !self.returned.contains(&node.id) => {
                    self.parked.insert(node.id, self.steps.len());
                    let ops = vec![parking(&node)?];
                    self.steps.push(PlannedStep {
                        ops,
                        path: inside.path,
                        is_interim: true,
                        after: folder.after,
                        ..PlannedStep::default()
                    });
                    continue;
                }
                EntryVerdict::Returns => continue,
                EntryVerdict::Irreplaceable if !self.lost.contains(&(folder.id, node.key.clone())) => {
                    let reason =
                        "the version that it had then was deleted for good, so the present one stays"
                            .to_owned();
                    self.skipped.push(SkippedPath { path: inside.path, reason });
                    continue;
                }
                EntryVerdict::Stays | EntryVerdict::Irreplaceable => None,
            };
            match removal {
                Some(step) if is_blocking => drop(blockers.insert(node.key, Some(step))),
                Some(step) if step.after.is_none() => self.first.push(step),
                Some(step) => self.steps.push(step),
                None => {
                    let is_same = |place: &Rc<PastPlace>| {
                        verdict == EntryVerdict::Stays
                            && node.line == place.node.line
                            && node.created >= place.node.created
                    };
                    if wanted.get(&node.key).is_some_and(is_same) {
                        wanted.remove(&node.key);
                    }
                    self.reset_attributes(&node, &inside)?;
                    open.extend(node.is_folder().then_some(inside));
                    blockers.extend(is_blocking.then_some((node.key, None)));
                }
            }
        }
        let keys: HashSet<Vec<u8>> = wanted.keys().cloned().collect();
        for (key, place) in wanted {
            let is_free = |name: &Name| {
                Ok(!keys.contains(&name.key) && files.tree.child(folder.id, &name.key)?.is_none())
            };
            let Some(mut name) =
                place.return_trip.as_ref().map(|trip| Name::new(&trip.former.name)).transpose()?
            else {
                continue;
            };
            let blocker = blockers.remove(&key);
            if matches!(blocker, Some(None)) {
                name = name.or_numbered(place.node.is_folder(), is_free)?;
            }
            self.bring_back(&place, name, blocker.flatten().unwrap_or_default(), folder, open)?;
        }
        Ok(())
    }

    /// Adds a step that restores the time and mode of an entry that stays, if needed.
    fn reset_attributes(&mut self, node: &Node, inside: &PendingFolder) -> Result<()> {
        let ops = self.timeline.old_attributes(node, inside.mask)?;
        self.steps.extend((!ops.is_empty()).then(|| PlannedStep {
            ops,
            path: inside.path.clone(),
            resets_attributes: true,
            after: inside.after,
            ..PlannedStep::default()
        }));
        Ok(())
    }

    /// The step that removes an entry; `None` if it has to stay.
    fn removal(
        &mut self,
        node: &Node,
        inside: &PendingFolder,
        replaced: bool,
    ) -> Result<Option<PlannedStep>> {
        let files = self.files;
        if node.folder == ROOT && files.check_removable(&files.tree.root()?.down(node.clone())).is_err() {
            return Ok(None);
        }
        let count = if node.is_folder() { self.files_that_go(inside.clone())? } else { Some(1) };
        let freed = if files.principal.is_append_only() { 0 } else { node.size };
        Ok(count.map(|removed_files| PlannedStep {
            ops: vec![Op::Remove { what: node.expected(), replaced }],
            path: inside.path.clone(),
            removed_files,
            growth: (inside.top, -i128::from(freed)),
            after: inside.after,
            ..PlannedStep::default()
        }))
    }

    /// Adds the step that returns an entry, together with the removal of what it replaces.
    fn bring_back(
        &mut self,
        place: &PastPlace,
        name: Name,
        replacing: PlannedStep,
        folder: &PendingFolder,
        open: &mut Vec<PendingFolder>,
    ) -> Result<()> {
        let (node, Some(trip)) = (&place.node, &place.return_trip) else { return Ok(()) };
        let path = joined(&folder.path, &name.text);
        let version = node.version.wrapping_add(u64::from(self.parked.remove(&node.id).is_some()));
        // A successor that was moved here has brought its settings along.
        let successor = match replacing.removed_id() {
            Some(id) if !self.timeline.has_moved(id, 0)? => self.files.tree.node(id)?,
            _ => None,
        };
        let mut ops = replacing.ops;
        ops.push(Op::moving(
            &Entry { version, line: trip.former.line, ..(*node.entry).clone() },
            folder.id,
            name,
        ));
        let settings = trip.former.settings.as_deref().cloned();
        let settings = settings.unwrap_or_else(|| with_later_settings(place, successor));
        ops.extend(resetting(node, &settings, folder.id == ROOT));
        ops.extend(self.timeline.old_attributes(node, place.mask)?);
        let charged =
            node.terms.retention.charge.filter(|(top, _)| *top == place.top).map_or(0, |(_, bytes)| bytes);
        let is_there = trip.from.as_ref().is_some_and(|(_, top)| *top == place.top);
        let growth =
            i128::from(if is_there { 0 } else { node.size }) - i128::from(charged) + replacing.growth.1;
        let (top, after) = (place.top, Some(self.steps.len()));
        open.extend(node.is_folder().then(|| PendingFolder {
            id: node.id,
            mask: place.mask,
            path: path.clone(),
            top,
            is_surplus: false,
            after,
        }));
        self.returned.insert(node.id);
        let from = trip.from.as_ref().map(|(path, _)| path.clone());
        let returning = Some(ReturningEntry { id: node.id, leaves_remnant: trip.leaves_remnant, from });
        self.steps.push(PlannedStep {
            ops,
            path,
            returning,
            growth: (top, growth),
            after: folder.after,
            ..PlannedStep::default()
        });
        Ok(())
    }

    /// Leaves a folder where it is if it would carry along what a dropped step was to take out of it.
    fn drop_carriers(&mut self, is_dropped: &mut [bool]) -> Result<()> {
        let (tree, steps, mut carriers) = (&self.files.tree, &self.steps, HashSet::new());
        let above = |id: Option<EntryId>| -> Result<Vec<EntryId>> {
            Ok(id
                .map(|id| tree.path_to(id))
                .transpose()?
                .into_iter()
                .flatten()
                .flat_map(|path| path.above)
                .map(|folder| folder.id)
                .collect())
        };
        let mut dropped = Vec::from_iter((0..steps.len()).filter(|index| is_dropped[*index]));
        while !dropped.is_empty() {
            for step in dropped.drain(..).map(|index| &steps[index]) {
                let ends_in = |folder| {
                    std::iter::successors(step.after, |after| steps[*after].after)
                        .any(|after| steps[after].returning_id() == Some(folder))
                };
                carriers.extend(
                    above(step.returning_id())?
                        .into_iter()
                        .filter(|folder| !ends_in(*folder))
                        .chain(above(step.removed_id())?),
                );
            }
            for (index, step) in steps.iter().enumerate() {
                let is_carrier = step.returning_id().is_some_and(|id| carriers.contains(&id));
                if !is_dropped[index] && (is_carrier || step.after.is_some_and(|after| is_dropped[after])) {
                    is_dropped[index] = true;
                    dropped.push(index);
                    self.skipped.extend(
                        is_carrier.then(|| SkippedPath {
                            path: step.path.clone(),
                            reason: super::HELD_UP.to_owned(),
                        }),
                    );
                }
            }
        }
        Ok(())
    }

    /// Leaves out the returns after which a folder would exceed its quota, and the steps that depend on
    /// those.
    fn finish(mut self) -> Result<RewindPlan> {
        // These entries never got a return step, so do not move them to Removed.
        for step in self.parked.values() {
            self.steps[*step].ops.clear();
        }
        for index in 0..self.steps.len() {
            self.steps[index].awaits =
                self.steps[index].after.and_then(|after| self.steps[after].returning_id());
        }
        let mut remaining_by_top = HashMap::new();
        for (top, growth) in self.first.iter().chain(&self.steps).map(|step| step.growth) {
            let remaining = match remaining_by_top.get(&top) {
                Some(remaining) => *remaining,
                None => self
                    .files
                    .tree
                    .node(top)?
                    .and_then(|top| Some(i128::from(top.as_folder()?.quota?.saturating_sub(top.used())))),
            };
            remaining_by_top.insert(top, remaining.map(|remaining: i128| remaining - growth.min(0)));
        }
        let mut is_dropped = Vec::with_capacity(self.steps.len());
        for step in &self.steps {
            let (top, growth) = step.growth;
            let is_top = step.returning.as_ref().is_some_and(|returning| returning.id == top);
            let remaining =
                remaining_by_top.get_mut(&top).and_then(Option::as_mut).filter(|_| growth > 0 && !is_top);
            let is_orphan = step.after.is_some_and(|after| is_dropped[after]);
            let is_over = !is_orphan && remaining.as_ref().is_some_and(|remaining| growth > **remaining);
            match remaining {
                _ if is_over => {
                    let reason = "its folder would exceed its quota: raise that, and rewind again".to_owned();
                    self.skipped.push(SkippedPath { path: step.path.clone(), reason });
                }
                Some(remaining) if !is_orphan => *remaining -= growth,
                _ => {}
            }
            is_dropped.push(is_orphan || is_over);
        }
        self.drop_carriers(&mut is_dropped)?;
        let kept = self
            .steps
            .into_iter()
            .zip(is_dropped)
            .filter(|(_, is_dropped)| !is_dropped)
            .map(|(step, _)| step);
        Ok(RewindPlan { steps: self.first.into_iter().chain(kept).collect(), skipped: self.skipped })
    }
}
