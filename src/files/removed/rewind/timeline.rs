//! Where each entry was at a time, and what can stand for it now: the entry itself, or its copy in a remnant.
//!
//! Entries are identified by their original ids, even if only a copy is left. All calls block.

use super::copies::{PastPlaces, RemnantCopies};
use crate::rights::moving::{readers, PlaceSettings};
use crate::{joined, Files};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{is_clutter, too_deep, Name, TreePath};
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::{AccessLevel, FolderAccess};
use pinfold_state::tree::{
    fits_at, opens_wider, returning_access, EntryId, EntrySetting, FormerPlace, Lookup as _, Node, NodePath,
    Op, RemovalOrigin, Viewer, REMOVED, ROOT,
};
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

/// An entry's relation to the rewound folder at the target time.
#[derive(Clone)]
pub(super) enum PastState {
    /// The entry was in the folder, at this place.
    Kept(Rc<PastPlace>),
    /// The entry was somewhere else, or cannot be restored.
    Elsewhere,
    /// The entry did not exist, or was in Removed.
    Absent,
}

/// An entry's former place, and the node that will occupy it.
pub(super) struct PastPlace {
    pub(super) node: Node,
    /// XOR mask from the ids of `node` and its contents to those of the original entries.
    pub(super) mask: EntryId,
    pub(super) path: String,
    /// The top-level folder of this place, which may be the node itself.
    pub(super) top: EntryId,
    pub(super) return_trip: Option<Box<ReturnTrip>>,
    pub(super) access: Option<FolderAccess>,
    keep: Option<u64>,
    depth: usize,
    /// Whether the node is part of a remnant that has not been restored.
    is_in_remnant: bool,
}

/// How a displaced entry gets back to its former place.
pub(super) struct ReturnTrip {
    pub(super) former: FormerPlace,
    /// The entry's present path and top-level folder, unless it is in Removed.
    pub(super) from: Option<(String, EntryId)>,
    pub(super) leaves_remnant: bool,
}

pub(super) struct Timeline<'f> {
    files: &'f Files,
    time: i64,
    past: PastPlaces,
    copies: RemnantCopies,
    /// Newer folders that count as old, because they hold older entries of which no earlier place is known.
    adopted: HashSet<EntryId>,
    /// Version lines that began after the target time, when a version was restored as a copy.
    copied_lines: HashSet<EntryId>,
    /// Whether the rewound folder has moved to another top-level folder since.
    has_changed_top: bool,
    fates: HashMap<EntryId, PastState>,
    /// The entries that cannot be restored: former folder, name, path and reason.
    pub(super) lost: Vec<(EntryId, Name, String, Error)>,
}

fn is_at(node: &Node, folder: &PastPlace, former: &FormerPlace) -> bool {
    node.folder == folder.node.id && node.name == former.name
}

fn former_of(node: &Node, origin: Option<&RemovalOrigin>, mask: EntryId) -> FormerPlace {
    FormerPlace {
        until: origin.map_or(i64::MAX, |origin| origin.at),
        folder: origin.map_or(node.folder ^ mask, |origin| origin.folder),
        name: node.name.clone(),
        line: node.line,
        keep: None,
        restored: None,
        settings: None,
        copy_of: None,
    }
}

impl<'f> Timeline<'f> {
    pub(super) fn read(files: &'f Files, top: &NodePath, time: i64) -> Result<Timeline<'f>> {
        let top_now = top.top().map_or(ROOT, |top| top.id);
        let has_changed_top =
            files.ancestors_at(top.node.id, time)?.pop().is_some_and(|then| then.id != top_now);
        let (past, copies, adopted, copied_lines, fates, lost) = Default::default();
        let mut timeline =
            Timeline { files, time, past, copies, adopted, copied_lines, has_changed_top, fates, lost };
        let mut older = timeline.read_moves()?;
        let newer_folders = timeline.read_removed(&mut older)?;
        timeline.adopt_folders(older, newer_folders)?;
        timeline.copies.merge_into_originals(&files.tree, &mut timeline.past)?;
        timeline.check_same_folder(top)?;
        let original = timeline.original(top.node.id)?;
        let place = PastPlace {
            node: top.node.clone(),
            mask: top.node.id ^ original,
            path: top.path(),
            top: top_now,
            return_trip: None,
            access: top.access().cloned(),
            keep: top.keep(),
            depth: top.above.len(),
            is_in_remnant: false,
        };
        timeline.fates.insert(original, PastState::Kept(Rc::new(place)));
        Ok(timeline)
    }

    /// Rewinding a folder that has taken the place of another would only empty it.
    fn check_same_folder(&self, top: &NodePath) -> Result<()> {
        if top.above.is_empty() || top.node.created <= self.time {
            return Ok(());
        }
        let (path, mut is_other) =
            (top.path(), self.is_newer(&top.node) && self.has_lost_predecessor(&top.node)?);
        for item in self.files.tree.list(REMOVED) {
            let item = item?.1;
            let was_here = |origin: &RemovalOrigin| {
                origin.at > self.time && format!("{path}/").starts_with(&format!("{}/", origin.path))
            };
            is_other |= item.is_folder()
                && item.created <= self.time
                && item.origin.as_deref().is_some_and(was_here)
                && self.files.allowed(item, AccessLevel::Read)?.is_some();
        }
        if is_other {
            return Err(Error::conflict(format!(
                "{path:?} has been replaced or created again since then: rewind a folder above it"
            )));
        }
        Ok(())
    }

    /// Returns the entries that are older than the target time, with their former folders.
    fn read_moves(&mut self) -> Result<Vec<(EntryId, EntryId)>> {
        let (tree, time, mut copied) = (&self.files.tree, self.time, HashSet::new());
        for moved in tree.moves() {
            let moved = moved?;
            let FormerPlace { copy_of, until, .. } = moved.former;
            if copied.remove(&moved.id) {
                self.copied_lines.insert(moved.former.line);
            }
            // The settings are recorded when the line changes.
            if moved.former.restored > Some(time) && moved.former.settings.is_some() {
                copied.insert(moved.id);
            }
            if let Some(original) = copy_of.filter(|_| until > time) {
                self.copies.add(original, moved.id, tree.node(moved.id)?.is_none_or(|copy| copy.is_folder()));
            }
            if moved.former.left_at() > time {
                let settings = moved.former.settings.clone();
                let first = self.past.entry(moved.id).or_insert((until > time).then_some(moved.former));
                // Only a move that replaces something records the settings, and it need not be the first.
                if let Some(first) = first.as_mut().filter(|first| first.settings.is_none()) {
                    first.settings = settings;
                }
            }
        }
        for id in copied {
            self.copied_lines.extend(tree.node(id)?.map(|copy| copy.line));
        }
        let mut older = Vec::new();
        for (id, place) in self.past.iter().filter_map(|(id, place)| Some((*id, place.as_ref()?))) {
            older.extend(tree.node(id)?.filter(|node| node.created <= time).map(|_| (id, place.folder)));
        }
        Ok(older)
    }

    /// Adds to `older` as [`Timeline::read_moves`] does, and returns the newer folders.
    fn read_removed(&mut self, older: &mut Vec<(EntryId, EntryId)>) -> Result<Vec<EntryId>> {
        let mut newer = Vec::new();
        for item in self.files.tree.list(REMOVED) {
            let item = item?.1;
            let Some(origin) = item
                .origin
                .as_deref()
                .filter(|origin| origin.at > self.time && !item.terms.claim.is_unpinned())
            else {
                continue;
            };
            let id = item.terms.remnant.as_ref().map_or(item.id, |remnant| remnant.of);
            if id != item.id {
                self.copies.add(id, item.id, item.is_folder());
            }
            if item.created > self.time {
                newer.extend((item.is_folder() && id == item.id).then_some(id));
            } else if let Entry::Vacant(unrecorded) = self.past.entry(id) {
                unrecorded.insert(Some(former_of(&item, Some(origin), 0)));
                older.push((id, origin.folder));
            }
        }
        Ok(newer)
    }

    /// A restore from a backup can have put older entries into newer folders.
    fn adopt_folders(&mut self, older: Vec<(EntryId, EntryId)>, newer_folders: Vec<EntryId>) -> Result<()> {
        for (id, folder) in older {
            let original = self.original(id)?;
            if original == id || !self.past.contains_key(&original) {
                self.adopt(folder)?;
            }
        }
        for folder in newer_folders {
            let is_recorded = |id| {
                self.past.contains_key(&id) || self.original(id).is_ok_and(|id| self.past.contains_key(&id))
            };
            let has_older = self
                .files
                .tree
                .walk(folder)
                .only(|node| node.created > self.time || !is_recorded(node.id))
                .find(|found| !found.as_ref().is_ok_and(|(_, node)| node.created > self.time));
            if has_older.transpose()?.is_some() {
                self.adopt(folder)?;
            }
        }
        Ok(())
    }

    /// Treats a folder and its ancestors as older than the target time.
    fn adopt(&mut self, mut id: EntryId) -> Result<()> {
        while let Some(folder) =
            self.files.tree.node(id)?.filter(|folder| folder.created > self.time && self.adopted.insert(id))
        {
            if let Some(origin) = folder.origin.as_deref() {
                self.past.entry(id).or_insert(Some(former_of(&folder, Some(origin), 0)));
            }
            id = folder.origin.as_ref().map_or(folder.folder, |origin| origin.folder);
        }
        Ok(())
    }

    /// The entries moved or removed since the target time, in a deterministic order.
    pub(super) fn displaced(&self) -> Vec<EntryId> {
        let mut ids: Vec<EntryId> = self.past.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    pub(super) fn original(&self, id: EntryId) -> Result<EntryId> {
        self.copies.original(&self.files.tree, &self.past, id)
    }

    /// The same for an entry below a folder with this mask, which spares most entries the search.
    pub(super) fn original_below(&self, id: EntryId, mask: EntryId) -> Result<EntryId> {
        if mask == 0 && !self.copies.has_moved(id) {
            Ok(id)
        } else {
            self.original(id)
        }
    }

    /// Whether an entry below a folder with this mask has moved, or its original has.
    pub(super) fn has_moved(&self, id: EntryId, mask: EntryId) -> Result<bool> {
        let original = self.original_below(id, mask)?;
        Ok(self.copies.has_moved(id)
            || self.past.contains_key(&original) && (original != id || !self.copies.is_inferred(original)))
    }

    /// Whether an entry is a restored remnant of something that was outside the rewound folder.
    pub(super) fn is_foreign_remnant(&mut self, id: EntryId, original: EntryId) -> Result<bool> {
        let place = self
            .past
            .get(&original)
            .filter(|_| self.copies.is_remnant(id) && !self.copies.is_inferred(original));
        let Some(Some(FormerPlace { folder, .. })) = place else { return Ok(false) };
        Ok(!matches!(self.past_state(*folder)?, PastState::Kept(_)))
    }

    /// The operations that undo what an append-only token has done to an entry's time, mode and preview.
    /// `mask` maps a copy to its original.
    pub(super) fn old_attributes(&self, node: &Node, mask: EntryId) -> Result<Vec<Op>> {
        let mut then = self.files.tree.attributes_at(node.id ^ mask, self.time)?;
        if then.is_none() && mask != 0 {
            then = self.files.tree.attributes_at(node.id, self.time)?;
        }
        let then = then.filter(|then| (then.modified, then.mode) != (node.modified, node.mode));
        let settings = [
            then.map(|then| EntrySetting::Attributes { modified: then.modified, mode: then.mode }),
            (node.terms.preview.attached > Some(self.time)).then_some(EntrySetting::CountedPreview(None)),
        ];
        Ok(settings.into_iter().flatten().map(|setting| Op::Set(node.id, setting)).collect())
    }

    pub(super) fn is_newer(&self, node: &Node) -> bool {
        node.created > self.time && !self.adopted.contains(&node.id)
    }

    /// Whether a newer entry replaced one that existed, or may have existed, at the target time and has been
    /// permanently deleted.
    pub(super) fn has_lost_predecessor(&self, file: &Node) -> Result<bool> {
        if file.line == file.id || self.copied_lines.contains(&file.line) || is_clutter(&file.name) {
            return Ok(false);
        }
        let mut versions = self.files.tree.versions(file.line)?;
        let is_unpinned = |version: &Node| version.terms.claim.is_unpinned() && version.created <= self.time;
        versions.retain(|version| !is_unpinned(version));
        Ok(
            match versions
                .iter()
                .filter(|version| version.created <= self.time)
                .max_by_key(|version| version.created)
            {
                Some(last) => {
                    last.origin.as_ref().is_some_and(|origin| origin.replaced && origin.at <= self.time)
                }
                None => self.files.tree.node(file.line)?.is_none_or(|first| is_unpinned(&first)),
            },
        )
    }

    pub(super) fn past_state(&mut self, id: EntryId) -> Result<PastState> {
        // Resolve ancestors first. The provisional state breaks cycles, which expired records can cause.
        let mut open = Vec::new();
        let mut next = id;
        while !self.fates.contains_key(&next) {
            self.fates.insert(next, PastState::Elsewhere);
            let candidates = self.copies.candidates(&self.files.tree, next)?;
            match self.place(next, &candidates)? {
                _ if next == ROOT => {}
                Some(former) => {
                    let entry = std::mem::replace(&mut next, former.folder);
                    open.push((entry, former, candidates));
                }
                None => drop(self.fates.insert(next, PastState::Absent)),
            }
        }
        let mut fate = self.fates[&next].clone();
        while let Some((id, former, mut candidates)) = open.pop() {
            if let PastState::Kept(folder) = &fate {
                // A restored copy of a folder keeps its own contents.
                if folder.mask != 0 && (!folder.is_in_remnant || self.copies.is_inferred(id)) {
                    candidates.shared_sort_by_key(|(path, mask)| {
                        (!is_at(&path.node, folder, &former), *mask != folder.mask)
                    });
                }
                fate = self.choose(id, &folder.clone(), former, candidates)?;
            }
            self.fates.insert(id, fate.clone());
        }
        Ok(fate)
    }

    /// Where an entry was; `None` if it was nowhere in the tree.
    fn place(&self, id: EntryId, candidates: &[(NodePath, EntryId)]) -> Result<Option<FormerPlace>> {
        let first = candidates.first();
        let mut former = match (self.past.get(&id), first) {
            (_, Some((path, _))) if self.is_newer(&path.node) => None,
            (Some(past), _) => past.clone(),
            (None, Some((path, mask))) if path.node.folder != REMOVED => {
                Some(former_of(&path.node, None, *mask))
            }
            (None, _) => None,
        };
        // If the entry's folder was permanently deleted, use a restored copy of that folder.
        let origin = first.and_then(|(path, _)| path.node.origin.as_ref());
        if let Some((former, origin)) =
            former.as_mut().zip(origin).filter(|(former, origin)| former.folder == origin.folder)
        {
            if self.copies.candidates(&self.files.tree, former.folder)?.is_empty() {
                let tree = &self.files.tree;
                let copy = tree.descend(tree.root()?, &TreePath::parse(&origin.path)?.split()?.0)?;
                former.folder = copy
                    .filter(|copy| copy.node.line == former.folder)
                    .map_or(former.folder, |copy| copy.node.id);
            }
        }
        Ok(former)
    }

    /// Picks the candidate that takes an entry's place in a folder.
    fn choose(
        &mut self,
        id: EntryId,
        folder: &PastPlace,
        mut former: FormerPlace,
        candidates: Vec<(NodePath, EntryId)>,
    ) -> Result<PastState> {
        let mut refusal = None;
        let is_displaced = former.until != i64::MAX;
        // A restored copy of a folder shows only the names that it has had itself.
        let is_restored_copy = folder.mask != 0 && !folder.is_in_remnant;
        let in_copy =
            self.copies.place_of_copy(id).filter(|place| is_restored_copy && place.name == former.name);
        if is_displaced
            && !(self.knows_name(&former, &candidates)?
                || in_copy.map_or(Ok(false), |place| self.knows_name(place, &candidates))?)
        {
            // If the caller could not see the former name, an entry that was only renamed keeps its current
            // one.
            match candidates.iter().find(|(node_path, _)| node_path.node.folder == folder.node.id) {
                Some((node_path, _)) => former.name.clone_from(&node_path.node.name),
                None => return Ok(PastState::Elsewhere),
            }
        }
        let has_remnant = candidates.iter().any(|(_, mask)| *mask != 0);
        for (node_path, mask) in candidates.iter().filter(|(_, mask)| is_displaced || *mask == folder.mask) {
            let is_top = folder.node.id == ROOT;
            let access = match &former.settings {
                _ if !is_top => folder.access.clone(),
                Some(own) => own.access.clone(),
                None => returning_access(&self.files.tree, &node_path.node)?,
            };
            // Skip silently, so that nothing is revealed about a folder that the caller may not change.
            if self.files.principal.right(access.as_ref()) < AccessLevel::Write
                || self.files.is_mirrored(node_path)?
            {
                continue;
            }
            let mut place = PastPlace {
                node: node_path.node.clone(),
                mask: *mask,
                path: joined(&folder.path, &former.name),
                top: if is_top { node_path.node.id } else { folder.top },
                return_trip: None,
                access,
                keep: former
                    .settings
                    .as_ref()
                    .map_or(node_path.node.terms.keep, |own| own.keep)
                    .or(folder.keep),
                depth: folder.depth + 1,
                is_in_remnant: node_path.nodes().any(|node| node.terms.remnant.is_some()),
            };
            if is_at(&node_path.node, folder, &former) {
                return Ok(PastState::Kept(Rc::new(place)));
            }
            match self.judge(node_path, &place, folder, has_remnant) {
                Ok(leaves_remnant) => {
                    let from = node_path
                        .top()
                        .filter(|_| node_path.area() == ROOT)
                        .map(|top| (node_path.path(), top.id));
                    place.return_trip = Some(Box::new(ReturnTrip { former, from, leaves_remnant }));
                    return Ok(PastState::Kept(Rc::new(place)));
                }
                Err(error) if error.kind().is_deterministic() => refusal = refusal.or(Some(error)),
                Err(error) => return Err(error),
            }
        }
        // For a deleted entry, the records do not show whether it existed yet or, at the top level, who could
        // see it.
        let is_known = refusal.is_some() || candidates.is_empty() && folder.node.id != ROOT;
        if is_known {
            let why = refusal.unwrap_or_else(|| Error::not_found("it was deleted for good"));
            self.lost.push((
                folder.node.id,
                Name::new(&former.name)?,
                joined(&folder.path, &former.name),
                why,
            ));
        }
        Ok(PastState::Elsewhere)
    }

    /// Whether the caller can see an entry under its former name, or could when it left that place.
    fn knows_name(&self, former: &FormerPlace, candidates: &[(NodePath, EntryId)]) -> Result<bool> {
        let (files, principal) = (self.files, &self.files.principal);
        if principal.viewer == Viewer::Board {
            return Ok(true);
        }
        let saw = |top: &Node| -> Result<bool> {
            Ok(principal.sees(files.move_history()?.access_at(&files.tree, top, former.until)?.as_ref()))
        };
        // At the top level an entry's own permissions decide.
        if former.folder == ROOT {
            let renamed = candidates.first().filter(|(path, _)| path.node.name != former.name);
            return renamed.map_or(Ok(true), |(path, _)| saw(&path.node));
        }
        let mut was_hidden = false;
        for (path, _) in candidates {
            if path.node.name == former.name && files.right(path)? >= AccessLevel::Read {
                return Ok(true);
            }
            // The entry's folder may have been given wider permissions since.
            was_hidden |= path.node.origin.as_ref().is_some_and(|origin| {
                origin.folder == former.folder && !principal.sees(origin.access.as_ref())
            });
        }
        let above = files.ancestors_at(former.folder, former.until)?;
        let Some(top) = above.last().filter(|_| !was_hidden) else { return Ok(false) };
        Ok(files.move_history()?.folder_at(&files.tree, top, former.until)? == ROOT
            && principal.sees(top.own_access())
            && saw(top)?
            && principal.scope.is_none_or(|scope| above.iter().any(|folder| folder.id == scope.folder)))
    }

    /// Refuses a move back that the caller may not make. Otherwise returns whether it leaves a remnant.
    fn judge(&self, from: &NodePath, to: &PastPlace, folder: &PastPlace, has_remnant: bool) -> Result<bool> {
        let files = self.files;
        if !files.may_write(from)? {
            return Err(Error::forbidden(
                "it has been moved or removed where you may not change it: ask an admin",
            ));
        }
        if from.area() == ROOT {
            files.check_movable(from, folder.node.id)?;
        }
        // Entries that arrived since are moved out by their own steps, so they do not count towards the
        // depth.
        let stays = |node: &Node| !self.is_newer(node) && self.has_moved(node.id, to.mask) != Ok(true);
        if !fits_at(&files.tree, &from.node, to.depth, stays)? {
            return Err(too_deep());
        }
        if opens_wider(readers(from), to.access.as_ref()) && !self.may_open(from, to, has_remnant)? {
            return Err(Error::forbidden(
                "more people would see it there than can see it now: move or restore it yourself",
            ));
        }
        files.judge_move(
            from,
            &PlaceSettings { access: to.access.as_ref(), keep: to.keep, folder_keep: folder.keep },
        )
    }

    /// Whether an entry may return to a place with more readers. It may if those readers could read the whole
    /// entry at the target time, or were granted access since.
    fn may_open(&self, from: &NodePath, to: &PastPlace, has_remnant: bool) -> Result<bool> {
        let top = match from.removed_from() {
            Some(origin) if origin.folder != ROOT => self.files.ancestors_at(origin.folder, origin.at)?.pop(),
            _ => from.top().cloned(),
        };
        let is_own_top = to.top == from.node.id;
        if !is_own_top && top.is_some_and(|top| top.id ^ to.mask == to.top || top.id == to.top) {
            // Newer contents would go to Removed with the wider permissions.
            let mut below = self.files.tree.walk(from.node.id);
            let newer = below.find(|found| !found.as_ref().is_ok_and(|(_, node)| !self.is_newer(node)));
            return Ok(newer.transpose()?.is_none());
        }
        if self.has_changed_top {
            return Ok(false);
        }
        // Earlier releases dropped the rights of a folder that left the top level, and left no remnant.
        if is_own_top && from.node.is_folder() && !has_remnant {
            return Ok(false);
        }
        for found in self.files.tree.walk(from.node.id) {
            let node = found?.1;
            if node.created > self.time || self.has_moved(node.id, to.mask)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
