//! Restores entries from Removed.

use super::items::EMPTIED;
use crate::place::IncomingEntry;
use crate::{new_id, now, Files, OnConflict, PlacedEntry, WriteTarget};
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{Name, TreePath};
use pinfold_base::runtime;
use pinfold_base::runtime::boxed;
use pinfold_base::types::{AccessLevel, FolderAccess};
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::{
    narrowed, returning_access, Claim, Entry, EntryId, EntryKind, EntrySetting, Folder, Lookup as _, Node,
    NodePath, Op, OwnSettings, RemovalOrigin, REMOVED, ROOT,
};

/// The operations that copy settings from `old` where `folder` has none. Permissions and quotas are part of
/// its record instead.
fn inheriting(folder: &Entry, old: &Entry) -> Vec<Op> {
    let (own, old) = (OwnSettings::of(folder), OwnSettings::of(old));
    let settings = [
        (own.copies.is_none() && old.copies.is_some()).then_some(EntrySetting::Copies(old.copies)),
        (own.min_boards.is_none() && old.min_boards.is_some())
            .then_some(EntrySetting::MinBoards(old.min_boards)),
        (own.keep.is_none() && old.keep.is_some()).then_some(EntrySetting::Keep(old.keep)),
    ];
    settings.into_iter().flatten().map(|setting| Op::Set(folder.id, setting)).collect()
}

impl Files {
    /// Restores an entry to its original place. A folder merges with one of the same name; otherwise a taken
    /// name is numbered.
    #[boxed]
    pub async fn restore(&self, id: EntryId) -> Result<PlacedEntry> {
        let path = self.one_removed(id, AccessLevel::Write)?;
        let folder = Box::pin(self.folder_for(&path)).await?;
        let (sidecar, node) = (self.sidecar_of(&path.node)?, path.node);
        let target = WriteTarget { folder, name: None, taken: OnConflict::KeepBoth, merge: false };
        let mut first = vec![Op::Review];
        if let Claim::Unpinned(added) = &node.terms.claim {
            let copies = added.copies.or(node.copies).or(self.copies_at(&target)?);
            first
                .push(Box::pin(self.pin_again(&node, added, copies.unwrap_or(self.default_copies()))).await?);
        }
        self.end_marks(&node).await?;
        let placed = match self.merges_with(&node, folder)? {
            Some(there) => Box::pin(self.restore_into(node, there)).await?,
            None => self.place(&first, &IncomingEntry::moved(node), &target).await?,
        };
        if let Some(sidecar) = sidecar {
            // The entry is back, so an error would make the caller repeat what has succeeded.
            if let Err(error) = Box::pin(self.restore_sidecar(sidecar, folder, &placed.entry.name)).await {
                log::warn!(target: "cluster", "the Mac's attributes of a restored file stay in Removed: {error}");
            }
        }
        Ok(placed)
    }

    /// Makes one of a path's earlier [versions](Files::versions) the current one.
    #[boxed]
    pub async fn revert(&self, path: &TreePath, version: EntryId) -> Result<()> {
        let node = self.one_removed(version, AccessLevel::Write)?.node;
        let target = self.target(path, OnConflict::Replace)?;
        // A public file that goes back to a public version stays public.
        if !self.find(path)?.map_or(Ok(false), |present| self.is_marked(&present))? {
            self.end_marks(&node).await?;
        }
        self.place(&[Op::Review], &IncomingEntry::moved(node), &target).await.map(drop)
    }

    /// Whether a removed file is restored as a separate file, because its original or a later version still
    /// exists.
    pub(crate) fn returns_as_copy(&self, removed: &NodePath, folder: EntryId) -> Result<bool> {
        let node = &removed.node;
        if node.folder != REMOVED || node.is_folder() {
            return Ok(false);
        }
        let original =
            node.terms.remnant.as_ref().map(|remnant| self.tree.path_to(remnant.of)).transpose()?.flatten();
        let namesake = self.tree.child(folder, &Name::new(&node.name)?.key)?;
        let latest =
            self.tree.versions(node.line)?.into_iter().find(|version| version.terms.remnant.is_none());
        Ok(original.is_some_and(|original| original.area() == ROOT)
            || namesake.is_some_and(|namesake| namesake.line == node.line)
            || latest.and_then(|latest| latest.entry.origin).is_some_and(|origin| origin.replaced))
    }

    /// The existing folder to merge a removed one into. Earlier versions and folders that still have their CID are
    /// never merged.
    fn merges_with(&self, removed: &Node, folder: EntryId) -> Result<Option<Node>> {
        if removed.origin.as_ref().is_some_and(|origin| origin.replaced) || removed.content.is_some() {
            return Ok(None);
        }
        self.equivalent_folder(removed, folder)
    }

    /// The folder of the same name, unless a merge would lose the removed one's permissions or a token.
    fn equivalent_folder(&self, removed: &Node, folder: EntryId) -> Result<Option<Node>> {
        if !removed.is_folder() {
            return Ok(None);
        }
        let roster = self.service.local.accounts().roster()?;
        let mut scopes = roster.rights.grants.values().filter_map(|grant| grant.scope);
        let has_token = scopes.any(|scope| scope.folder == removed.id);
        let there = self.tree.child(folder, &Name::new(&removed.name)?.key)?;
        Ok(there.filter(|there| {
            !has_token
                && self.tree.mirror(there.id) == Ok(None)
                && there.is_folder()
                && [there.access(), there.own_access()].contains(&removed.own_access())
        }))
    }

    /// Whether a setting would give the files of a folder less protection than they inherit.
    fn lowers(&self, setting: &Op, folder: &NodePath) -> bool {
        match *setting {
            Op::Set(_, EntrySetting::Copies(Some(copies))) => copies.highest(self.copies(folder)) != copies,
            Op::Set(_, EntrySetting::MinBoards(boards)) => boards < folder.min_boards(),
            Op::Set(_, EntrySetting::Keep(keep)) => self.or_default(keep) < self.or_default(folder.keep()),
            _ => false,
        }
    }

    /// Whether a folder's settings protect any file, in it or in Removed.
    async fn protects_files(&self, folder: &Node) -> Result<bool> {
        if folder.files() > 0 {
            return Ok(true);
        }
        let mut items = runtime::unblocked(self.tree.list(REMOVED));
        while let Some((_, item)) = items.try_next().await? {
            let from = item.origin.as_ref().map_or(Ok(None), |origin| self.tree.path_to(origin.folder))?;
            if from.is_some_and(|from| from.nodes().any(|above| above.id == folder.id)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Moves the contents of a removed folder into an existing one.
    async fn restore_into(&self, removed: Node, there: Node) -> Result<PlacedEntry> {
        let target = |folder: &Node| WriteTarget {
            folder: folder.id,
            name: None,
            taken: OnConflict::KeepBoth,
            merge: false,
        };
        let path = self.folder_of(&target(&there))?.path();
        let mut pairs = vec![(removed.clone(), there.clone())];
        while let Some((from, into)) = pairs.pop() {
            let (mut settings, present) = (inheriting(&into, &from), self.folder_of(&target(&into))?);
            if settings.iter().any(|op| self.lowers(op, &present))
                && self.protects_files(&present.node).await?
            {
                settings.retain(|op| !self.lowers(op, &present));
            }
            self.commit(settings).await?;
            let mut nodes = self.visible(self.tree.list(from.id));
            while let Some((_, node)) = nodes.try_next().await? {
                if self.follows_its_file(&node)? {
                    continue;
                }
                let sidecar = self.sidecar_beside(&node)?;
                let name = match self.equivalent_folder(&node, into.id)? {
                    Some(there) => {
                        let name = there.name.clone();
                        pairs.push((node, there));
                        name
                    }
                    None => self.place(&[], &IncomingEntry::moved(node), &target(&into)).await?.entry.name,
                };
                if let Some(sidecar) = sidecar {
                    Box::pin(self.restore_sidecar(sidecar, into.id, &name)).await?;
                }
            }
        }
        // The emptied folder stays in Removed, because a rewind needs it.
        let is_marked = removed.folder == REMOVED && self.service.local.checks_claims();
        let emptied = is_marked.then_some(Op::Set(removed.id, EntrySetting::Emptied(EMPTIED)));
        let quota = OwnSettings::of(&removed)
            .quota
            .filter(|_| there.folder == ROOT && OwnSettings::of(&there).quota.is_none());
        let quota = quota.map(|quota| Op::Set(there.id, EntrySetting::Quota(Some(quota))));
        self.commit(emptied.into_iter().chain(quota).chain([Op::Review]).collect()).await?;
        Ok(PlacedEntry { path, entry: there.entry, existed: true, ..PlacedEntry::default() })
    }

    /// The folder to restore an entry to: its original one, unless that is gone, is in a mirror, or has moved to where other
    /// users read it. Missing ancestors are recreated with their former permissions and settings.
    async fn folder_for(&self, removed: &NodePath) -> Result<EntryId> {
        let origin = removed.removed_from().unwrap_or_default();
        let path = TreePath::parse(&origin.path)?.split()?.0;
        // Innermost first. The outer ancestors are missing if they were deleted for good.
        let mut old: Vec<Node> = removed.above.iter().skip(1).rev().cloned().collect();
        old.extend(self.ancestors_at(origin.folder, origin.at)?);
        let old_top = old.get(path.0.len().wrapping_sub(1)).map(|top| top.id);
        let mut missing = path.0.len();
        let mut folder = None;
        for (above, ancestor) in old.iter().enumerate().take(missing) {
            let has_same_readers = |now: &NodePath| {
                now.access() == origin.access.as_ref() || now.top().map(|top| top.id) == old_top
            };
            if let Some(now) = self.tree.path_to(ancestor.id)?.filter(|now| {
                now.area() == ROOT && has_same_readers(now) && self.is_mirrored(now) == Ok(false)
            }) {
                (missing, folder) = (above, Some(now.node.id));
                break;
            }
        }
        let mut folder = folder.unwrap_or(ROOT);
        for (name, above) in path.0.iter().rev().zip(0..missing).rev() {
            folder = Box::pin(self.recreate(folder, name, old.get(above), &origin)).await?;
        }
        Ok(folder)
    }

    /// The permissions for a top-level folder that stands in for `old`, which may have been restricted since the removal.
    fn readers_of_top(&self, old: Option<&Node>, origin: &RemovalOrigin) -> Result<Option<FolderAccess>> {
        if let Some(top) = old.filter(|old| old.origin.as_ref().is_some_and(|origin| origin.folder == ROOT)) {
            return returning_access(&self.tree, top);
        }
        let readers = self.tree.access_at(origin)?;
        // By moving a folder into their own, a member must not keep an admin from restoring what was removed from it.
        let has_moved = old.is_none_or(|old| old.folder != ROOT) && self.tree.node(origin.folder)?.is_some();
        if has_moved && self.principal.right(readers.as_ref()) < AccessLevel::Write {
            return Ok(narrowed(origin.access.clone(), old.and_then(|old| old.own_access())));
        }
        Ok(readers)
    }

    /// Finds or creates one ancestor, always with its former permissions.
    async fn recreate(
        &self,
        above: EntryId,
        name: &Name,
        old: Option<&Node>,
        origin: &RemovalOrigin,
    ) -> Result<EntryId> {
        let access = if above == ROOT { self.readers_of_top(old, origin)? } else { None };
        let access = access.as_ref();
        // Look up each name only once: a folder that appears afterwards may have different permissions.
        let mut there = None;
        let name = name.or_numbered(true, |name| {
            there = self.tree.child(above, &name.key)?;
            Ok(there.as_ref().is_none_or(|there| {
                there.is_folder() && there.access() == access && self.tree.mirror(there.id) == Ok(None)
            }))
        })?;
        if let Some(there) = there {
            return Ok(there.id);
        }
        if self.principal.right(access) < AccessLevel::Write {
            return Err(Error::forbidden(format!(
                "you may not change {:?}: ask the folder's owner",
                name.text
            )));
        }
        let quota = old.and_then(|old| old.as_folder()?.quota.or(old.terms.dormant.as_ref()?.quota));
        let body = EntryKind::Folder(Folder { access: access.cloned(), quota, ..Folder::default() });
        let folder = Entry::new(new_id()?, &name.text, body, now());
        let target = WriteTarget { folder: above, name: Some(name), taken: OnConflict::Refuse, merge: false };
        let (mut ops, _) = self.plan(&IncomingEntry::created(folder.clone()), &target, None)?;
        ops.extend(old.map(|old| inheriting(&folder, old)).unwrap_or_default());
        let dormant = old.and_then(|old| old.terms.dormant.clone()).filter(|_| above != ROOT);
        ops.extend(dormant.map(|dormant| Op::Set(folder.id, EntrySetting::Dormant(dormant))));
        self.commit(ops).await.map(|()| folder.id)
    }
}
