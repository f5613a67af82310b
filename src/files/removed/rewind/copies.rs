//! The remnants that moves have left since the target time. Their entries are copies, and stand for the
//! originals wherever a restore or an earlier rewind has put them. All calls block.

use pinfold_base::input::path::MAX_DEPTH;
use pinfold_base::Result;
use pinfold_state::tree::{EntryId, FormerPlace, Lookup as _, NodePath, Tree};
use std::collections::{HashMap, HashSet};

/// The places of the entries that have moved since the target time; `None` for those that were in Removed.
pub(super) type PastPlaces = HashMap<EntryId, Option<FormerPlace>>;

#[derive(Default)]
pub(super) struct RemnantCopies {
    /// The original of each remnant.
    originals: HashMap<EntryId, EntryId>,
    /// The masks of the remnants of files, by original.
    file_masks: HashMap<EntryId, Vec<EntryId>>,
    folder_masks: Vec<EntryId>,
    /// The folder in which each copy that has moved was made.
    first_folders: HashMap<EntryId, EntryId>,
    /// For each original, the place that one of its copies has left first.
    copy_places: HashMap<EntryId, FormerPlace>,
    /// The originals whose past place is known only from a copy.
    inferred: HashSet<EntryId>,
}

impl RemnantCopies {
    pub(super) fn add(&mut self, original: EntryId, remnant: EntryId, is_folder: bool) {
        self.originals.insert(remnant, original);
        let masks =
            if is_folder { &mut self.folder_masks } else { self.file_masks.entry(original).or_default() };
        masks.push(original ^ remnant);
    }

    pub(super) fn is_remnant(&self, id: EntryId) -> bool {
        self.originals.contains_key(&id)
    }

    pub(super) fn has_moved(&self, copy: EntryId) -> bool {
        self.first_folders.contains_key(&copy)
    }

    pub(super) fn place_of_copy(&self, original: EntryId) -> Option<&FormerPlace> {
        self.copy_places.get(&original)
    }

    pub(super) fn is_inferred(&self, original: EntryId) -> bool {
        self.inferred.contains(&original)
    }

    /// The entry that `id` stands for, which is itself unless it is a copy, or a copy of a copy.
    pub(super) fn original(&self, tree: &Tree, past: &PastPlaces, mut id: EntryId) -> Result<EntryId> {
        for _ in 0..self.originals.len() {
            let Some(mask) = self.mask(tree, past, id)? else { break };
            id ^= mask;
        }
        Ok(id)
    }

    /// The mask of the remnant in which an entry was made.
    fn mask(&self, tree: &Tree, past: &PastPlaces, mut id: EntryId) -> Result<Option<EntryId>> {
        for _ in 0..=MAX_DEPTH {
            if let Some(original) = self.originals.get(&id) {
                return Ok(Some(id ^ original));
            }
            let folder = match (self.first_folders.get(&id), past.get(&id)) {
                _ if self.folder_masks.is_empty() => None,
                (Some(folder), _) => Some(*folder),
                (None, Some(place)) => place.as_ref().map(|place| place.folder),
                (None, None) => tree
                    .node(id)?
                    .map(|node| node.origin.as_ref().map_or(node.folder, |origin| origin.folder)),
            };
            let Some(folder) = folder.filter(|folder| *folder != id) else { break };
            id = folder;
        }
        Ok(None)
    }

    /// Rewrites `past` to name only originals. An original's own record is the older one, and wins.
    pub(super) fn merge_into_originals(&mut self, tree: &Tree, past: &mut PastPlaces) -> Result<()> {
        let mut moved = Vec::new();
        for (id, place) in past.iter().filter_map(|(id, place)| Some((*id, place.as_ref()?))) {
            let original = self.original(tree, past, id)?;
            if original != id {
                moved.push((place.until, id, original, self.original(tree, past, place.folder)?));
            }
        }
        moved.sort_unstable();
        for (_, copy, original, folder) in moved {
            let Some(place) = past.remove(&copy).flatten() else { continue };
            self.first_folders.insert(copy, place.folder);
            self.copy_places.entry(original).or_insert_with(|| place.clone());
            match past.get_mut(&original) {
                Some(Some(own)) => own.settings = own.settings.take().or(place.settings),
                Some(None) => {}
                None => {
                    self.inferred.insert(original);
                    past.insert(original, Some(FormerPlace { folder, ..place }));
                }
            }
        }
        Ok(())
    }

    /// An original, then its copies, each with its mask.
    pub(super) fn candidates(&self, tree: &Tree, original: EntryId) -> Result<Vec<(NodePath, EntryId)>> {
        let (mut found, mut ids) = (Vec::from_iter(tree.path_to(original)?), vec![original]);
        for next in 0.. {
            let Some(&id) = ids.get(next) else { break };
            for copy in
                self.file_masks.get(&id).into_iter().flatten().chain(&self.folder_masks).map(|mask| id ^ mask)
            {
                if let Some(path) = tree.path_to(copy)?.filter(|_| !ids.contains(&copy)) {
                    ids.push(copy);
                    found.push(path);
                }
            }
        }
        found.retain(NodePath::is_promised);
        Ok(found
            .into_iter()
            .map(|path| {
                let mask = path.node.id ^ original;
                (path, mask)
            })
            .collect())
    }
}
