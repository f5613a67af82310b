//! Matches a saved entry to an existing one, by id or by an equivalent entry at its path.

use super::{Destination, MergeTarget, TreeMerge, TreeRules};
use crate::Files;
use pinfold_base::error::Result;
use pinfold_base::input::path::Name;
use pinfold_base::types::FolderAccess;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::transfer::EntryRecord;
use pinfold_state::tree::{
    narrowed, opens_wider, Entry, EntryKind, Lookup as _, Node, NodePath, DERIVED_IDS, REMOVED, ROOT,
};

pub(super) struct MatchedName {
    /// The saved name, with a number appended if it is taken.
    pub(super) name: Name,
    /// The existing entry that matches the saved one.
    pub(super) twin: Option<Node>,
    /// The entry itself, wherever it is, if its content is still kept.
    pub(super) known: Option<NodePath>,
}

fn owner(entry: &Entry) -> Option<&str> {
    entry.access()?.owner.as_deref()
}

/// Leaves a folder only the permissions that are also in `present`.
pub(super) fn narrow(entry: &mut Entry, present: Option<&FolderAccess>) {
    if let EntryKind::Folder(folder) = &mut entry.body {
        folder.access = folder.access.take().map_or(present.cloned(), |then| narrowed(Some(then), present));
    }
}

/// Whether both are private folders of the same user.
fn is_same_home(a: &Entry, b: &Entry) -> bool {
    a.id >= DERIVED_IDS && b.id >= DERIVED_IDS && owner(a) == owner(b)
}

/// Whether a saved folder may be merged into an existing one without exposing its files to more users or
/// hiding common files in a private folder.
fn may_merge(saved: &Entry, present: &Entry) -> bool {
    saved.access() == present.access()
        || saved.access().is_none() && present.id < DERIVED_IDS
        || is_same_home(saved, present)
}

/// Whether a restricted folder has been opened to more people since the backup. What it has lost since must
/// not come back into it.
pub(super) fn has_more_readers(saved: &Entry, present: &Entry) -> bool {
    opens_wider(saved.access(), present.access())
}

fn is_twin(saved: &Entry, present: &Entry, has_its_name: bool) -> bool {
    if saved.is_folder() {
        present.is_folder()
            && !has_more_readers(saved, present)
            && (present.created == saved.created || has_its_name && may_merge(saved, present))
    } else {
        present.body == saved.body && present.cid() == saved.cid()
    }
}

impl Files {
    /// Whether a backup is of this cluster. A recovery changes the id, on either side, but keeps the
    /// accounts.
    pub fn is_own_backup(&self, rules: &TreeRules) -> Result<bool> {
        let ids = self.service.local.cluster_ids()?;
        Ok(ids.iter().any(|id| *id == rules.cluster || rules.ancestors.contains(id)))
    }

    /// Users who share only their name with an account in the backup. For another cluster's backup, this
    /// applies only if its accounts are not restored, because people who have lost everything recreate their
    /// own account first.
    pub(super) fn namesakes(&self, rules: &TreeRules) -> Result<Vec<String>> {
        let local = &self.service.local;
        let is_own = self.is_own_backup(rules)?;
        if !rules.no_accounts && !is_own {
            return Ok(Vec::new());
        }
        let mut namesakes = Vec::new();
        for (user, account) in &local.accounts().roster()?.users {
            let created = self.home(user)?.map(|home| home.created);
            let mut saved = rules.homes.iter().filter(|(owner, _)| owner == user).peekable();
            let is_namesake = match saved.peek() {
                Some(_) => saved.all(|(_, then)| Some(*then) != created),
                // A backup from another machine lacks other users' private folders.
                None => is_own && rules.taken.is_some_and(|taken| account.created > taken),
            };
            namesakes.extend(is_namesake.then(|| user.clone()));
        }
        Ok(namesakes)
    }
}

impl TreeMerge {
    /// Finds the match for a saved record in the folder at `depth`.
    pub(super) fn find(&self, depth: usize, record: &EntryRecord) -> Result<MatchedName> {
        let (tree, entry, level) = (&self.files.tree, &record.entry, &self.levels[depth]);
        let wanted = Name::new(&entry.name)?;
        // The ids of private folders are derived from names, which can be reused.
        let is_same = |known: &NodePath| {
            known.is_promised() && (known.node.created == entry.created || is_same_home(entry, &known.node))
        };
        let known = tree.path_to(entry.id)?.filter(is_same);
        // Private folders and entries in Removed are matched by id, not by path.
        let is_found_by_id = |known: &&NodePath| match level.is_removed {
            true => known.area() == REMOVED,
            false => {
                known.area() == ROOT
                    && entry.id >= DERIVED_IDS
                    && !has_more_readers(entry, &known.node)
                    && !self.sharing.exposes(entry, &known.node)
            }
        };
        if let Some(twin) = known.as_ref().filter(is_found_by_id).map(|known| known.node.clone()) {
            return Ok(MatchedName { name: wanted, twin: Some(twin), known });
        }
        let MergeTarget::At(folder) = &level.place else {
            return Ok(MatchedName { name: wanted, twin: None, known });
        };
        if folder.id == REMOVED {
            let removed_at = |entry: &Entry| entry.origin.as_ref().map(|origin| origin.at);
            // A replaced entry is saved as a removed one while it waits for its successor.
            let is_waiting =
                |version: &Node| self.files.claims_for(version).is_ok_and(|claims| !claims.is_empty());
            let is_copy = |version: &Node| {
                removed_at(version) == removed_at(entry)
                    && (!version.terms.claim.is_unpinned() || is_waiting(version))
                    && is_twin(entry, version, false)
            };
            return Ok(MatchedName {
                name: wanted,
                twin: tree.versions(entry.line)?.into_iter().find(is_copy),
                known,
            });
        }
        let mut twin = None;
        let name = wanted.or_numbered(entry.is_folder(), |name| {
            let Some(there) = tree.child(folder.id, &name.key)? else {
                return Ok(!self.queue.is_reserved(folder.id, name));
            };
            twin = Some(there).filter(|there| {
                is_twin(entry, there, *name == wanted)
                    && !self.sharing.exposes(entry, there)
                    && (folder.id != ROOT || tree.mirror(there.id) == Ok(None))
            });
            Ok(twin.is_some())
        })?;
        Ok(MatchedName { name, twin, known })
    }

    /// Whether an entry can move from Removed to a folder without exposing anything. A file has exactly the
    /// saved content, but a folder may have gained entries since the backup.
    pub(super) fn keeps_rights(
        &self,
        known: &NodePath,
        record: &EntryRecord,
        to: &Destination,
    ) -> Result<bool> {
        if !known.node.is_folder() {
            return Ok(true);
        }
        let is_from_there = known.node.origin.as_ref().is_some_and(|origin| origin.folder == to.id);
        if self.sharing.exposes(&record.entry, &known.node) || !is_from_there && self.is_below_shared()? {
            return Ok(false);
        }
        let then = if to.id == ROOT { known.node.access() } else { to.access.as_ref() };
        Ok(self.files.tree.access(known)?.as_ref() == then && !opens_wider(record.entry.access(), then))
    }

    fn is_below_shared(&self) -> Result<bool> {
        for level in &self.levels {
            let MergeTarget::At(to) = &level.place else { continue };
            if self.files.tree.path_to(to.id)?.is_some_and(|folder| self.sharing.covers(&folder)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Gives a saved top-level folder the restrictions that it has where it was moved or removed to.
    pub(super) fn apply_later_restrictions(&self, record: &mut EntryRecord) -> Result<()> {
        let (tree, entry) = (&self.files.tree, &mut record.entry);
        if record.folder != ROOT || !entry.is_folder() || entry.id >= DERIVED_IDS {
            return Ok(());
        }
        let has_left = |known: &NodePath| known.node.folder != ROOT || known.node.name != entry.name;
        if let Some(known) = tree.path_to(entry.id)?.filter(has_left) {
            narrow(entry, tree.access(&known)?.as_ref());
        }
        Ok(())
    }
}
