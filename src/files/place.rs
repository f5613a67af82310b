//! Places an entry in a folder and resolves name conflicts. Every upload, move, copy and restore ends here.

use super::removed::sidecars::is_sidecar;
use super::rights::moving::PlaceSettings;
use super::{joined, new_id, Files};
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::path::{is_clutter, Name, TreePath};
use pinfold_base::types::{FolderAccess, RenamedPath, Shortfall};
use pinfold_state::tree::mirrors::SOURCE_IDENTITY;
use pinfold_state::tree::{
    opens_wider, returning_access, AddedClaim, Claim, Entry, EntryId, EntrySetting, ExpectedEntry, Lookup,
    Node, NodePath, Op, OpBatch, ReplicationFactors, Viewer, ROOT,
};
use std::collections::HashMap;

/// Maximum attempts at a write that loses the race for its name. One writer succeeds in each round.
const ATTEMPTS: usize = 100;

/// What to do if the name is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnConflict {
    Refuse,
    /// Give the new entry a numbered name.
    KeepBoth,
    Replace,
    /// Replace exactly this, and refuse anything else.
    Expect(Option<ExpectedEntry>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteTarget {
    /// By id, so that an upload follows a folder that is moved meanwhile.
    pub folder: EntryId,
    /// `None` keeps the entry's current name.
    pub name: Option<Name>,
    pub taken: OnConflict,
    /// Put the contents of an uploaded folder into an existing one; `taken` then applies to each of them.
    pub merge: bool,
}

#[derive(Default)]
pub struct PlacedEntry {
    pub path: String,
    pub entry: Box<Entry>,
    /// Whether something had the name before.
    pub existed: bool,
    /// Set if fewer boards could take the entry's content than should hold it.
    pub shortfall: Option<Shortfall>,
    /// Entries that got a numbered name in a merge.
    pub(crate) renamed: Vec<RenamedPath>,
    /// Whether a merged folder has files besides those of the upload.
    pub(super) has_other_files: bool,
    /// The copy that a move has left in Removed.
    pub remnant: Option<EntryId>,
    /// The source of a move that must leave a remnant.
    pub(super) leaves: Option<Box<NodePath>>,
    /// An entry that a move takes out of the common folders.
    pub(super) hidden: Option<Node>,
    /// Whether private entries arrive that may use the pin of a common folder.
    pub(super) may_withhold_pin: bool,
    /// A folder that a move shows to more people, and its permissions then.
    pub(super) opened: Option<Box<(NodePath, Option<FolderAccess>)>>,
}

pub(super) struct IncomingEntry {
    pub(super) entry: Box<Entry>,
    /// Whether the entry is to be created, not moved.
    pub(super) is_new: bool,
    /// An upload of identical content reuses the existing entry.
    pub(super) is_upload: bool,
    /// Whether the client has named the pin of an added entry.
    pub(super) is_named: bool,
}

impl IncomingEntry {
    pub(super) fn moved(node: Node) -> IncomingEntry {
        IncomingEntry { entry: node.entry, is_new: false, is_upload: false, is_named: false }
    }

    pub(super) fn created(entry: Entry) -> IncomingEntry {
        IncomingEntry { entry: Box::new(entry), is_new: true, is_upload: false, is_named: false }
    }

    /// The claim of an upload that becomes an added entry.
    pub(super) fn added(&self) -> Option<&AddedClaim> {
        self.entry.terms.claim.added().filter(|_| self.is_upload)
    }

    pub(super) fn repeats(&self, there: &Node) -> bool {
        self.is_upload && there.content.is_some() && there.content == self.entry.content
    }
}

impl Files {
    /// Removes a node. A Mac's metadata files have no versions, and only a sidecar is worth restoring. Any file can be
    /// renamed to look like one, so a renamed file is discarded only for an admin.
    pub(super) fn removal(&self, node: &Node, replaced: bool) -> Op {
        let is_trusted = self.principal.is_admin() || node.version == 0 && !self.principal.is_append_only();
        let is_restorable = !replaced && node.size > 0 && is_sidecar(node);
        if is_trusted && !is_restorable && !node.is_folder() && is_clutter(&node.name) {
            return Op::Discard(node.expected());
        }
        Op::Remove { what: node.expected(), replaced }
    }

    /// A place in an existing folder that the viewer may write to.
    pub fn target(&self, path: &TreePath, taken: OnConflict) -> Result<WriteTarget> {
        let (folder, name) = path.split()?;
        Ok(WriteTarget { name: Some(name), ..self.target_in(&folder, taken)? })
    }

    pub fn target_in(&self, folder: &TreePath, taken: OnConflict) -> Result<WriteTarget> {
        let missing =
            || Error::not_found(format!("there is no folder {:?}: create it first", folder.to_string()));
        let folder = self.find(folder)?.filter(|path| path.node.is_folder()).ok_or_else(missing)?;
        self.check_write(&folder)?;
        Ok(WriteTarget { folder: folder.node.id, name: None, taken, merge: false })
    }

    /// The folder of a target as it is now.
    pub(super) fn folder_of(&self, target: &WriteTarget) -> Result<NodePath> {
        let gone = || Error::not_found("the folder has just been removed: restore it, or choose another one");
        let folder =
            self.tree.path_to(target.folder)?.filter(|folder| folder.area() == ROOT).ok_or_else(gone)?;
        self.check_write(&folder).map(|()| folder)
    }

    /// Commits an incoming entry, after the operations in `first`.
    pub(super) async fn place(
        &self,
        first: &[Op],
        incoming: &IncomingEntry,
        target: &WriteTarget,
    ) -> Result<PlacedEntry> {
        let mut attempts = 0;
        let mut remnant = None;
        loop {
            let (mut ops, mut placed) = self.plan(incoming, target, None)?;
            if placed.entry.id == incoming.entry.id {
                Box::pin(self.check_incoming_quota(incoming, target)).await?;
            }
            if let Some((from, to)) = placed.opened.take().as_deref() {
                self.check_inner_rights(from, to.as_ref()).await?;
            }
            // Before the move, so that a stop in between leaves nothing public in a private folder.
            if let Some(hidden) = placed.hidden.take() {
                self.end_marks(&hidden).await?;
                // It may share a pin with files that stay common.
                ops.extend((hidden.is_bundled() || hidden.is_folder()).then_some(Op::Review));
            }
            if placed.may_withhold_pin && self.service.network.may_share_everything() {
                ops.push(Op::Review);
            }
            if let Some(from) = placed.leaves.take() {
                if remnant.is_none() {
                    remnant = Some(Box::pin(self.stage_remnant(&from)).await?);
                }
                placed.remnant = remnant.as_ref().map(|(_, id)| *id);
                ops.extend(remnant.iter().flat_map(|(ops, _)| ops.clone()));
            }
            if incoming.is_upload && placed.existed && incoming.entry.is_folder() {
                let noting = self.noting_private_files(&ops).await?;
                ops.splice(..0, noting);
            }
            let heals = self.heals(incoming, &placed, &mut HashMap::new()).await?;
            ops.extend(heals.then_some(Op::Rekeep(placed.entry.id, incoming.entry.keeper)));
            let error = match self.commit([first, &ops].concat()).await {
                Err(error) if error.kind() == Kind::Conflict => error,
                Err(error) => return Err(self.explain_quota(incoming, target, error)),
                Ok(()) => {
                    if let Some(healed) = self.tree.node(placed.entry.id)?.filter(|_| heals) {
                        self.rekeep_below(&healed, incoming.entry.keeper).await?;
                    }
                    return Ok(placed);
                }
            };
            self.service.local.catch_up().await?;
            attempts += 1;
            let version = self.tree.node(incoming.entry.id)?.map(|node| node.version);
            if attempts == ATTEMPTS || version != (!incoming.is_new).then_some(incoming.entry.version) {
                return Err(error);
            }
        }
    }

    /// Whether an upload repeats an entry whose own pin has no copy left.
    async fn heals(
        &self,
        incoming: &IncomingEntry,
        placed: &PlacedEntry,
        copies: &mut HashMap<Cid, bool>,
    ) -> Result<bool> {
        let is_other = placed.entry.id != incoming.entry.id && placed.entry.keeper != incoming.entry.keeper;
        let old = self.keeper_of(&placed.entry)?.filter(|_| is_other && self.service.local.has_claims());
        let Some(old) = old else { return Ok(false) };
        Ok(!self.has_copy(&old, copies).await)
    }

    /// The operation that makes a folder and its ancestors ordinary, if one of them is an added entry. Even a
    /// write that changes nothing needs this, so that an unpin cannot remove a file that was just saved.
    pub(super) fn making_ordinary(folder: &NodePath) -> Option<Op> {
        let is_added = |node: &Node| node.own_pin().is_some() && node.terms.claim != Claim::Ordinary;
        let form = folder.node.as_folder().filter(|_| folder.nodes().any(is_added)).map(|own| own.form);
        form.map(|form| Op::Set(folder.node.id, EntrySetting::Form(form)))
    }

    /// The operations that place an incoming entry. A numbered name also avoids the names in the folder
    /// `beside`.
    pub(super) fn plan(
        &self,
        incoming: &IncomingEntry,
        target: &WriteTarget,
        beside: Option<EntryId>,
    ) -> Result<(Vec<Op>, PlacedEntry)> {
        let folder = self.folder_of(target)?;
        let mut entry = incoming.entry.clone();
        let wanted = target.name.clone().map_or_else(|| Name::new(&entry.name), Ok)?;
        let repeats = |node: &Node| incoming.repeats(node) && self.principal.sees(node.access());
        let (name, old) = choose_name(&self.tree, &entry, &wanted, target, beside, repeats)?;
        let path = joined(&folder.path(), &name.text);
        match target.taken {
            OnConflict::Refuse if old.is_some() => {
                return Err(Error::conflict(format!(
                    "{path:?} already exists: choose another name, or replace it"
                )));
            }
            OnConflict::Expect(seen) if seen != old.as_ref().map(Node::expected) => {
                return Err(Error::conflict(format!(
                    "{path:?} has been replaced by someone else in the meantime: check its present content, and repeat \
                     the command to replace that"
                )));
            }
            _ => {}
        }
        let mut is_private = folder.access().is_some();
        let mut ops = Vec::new();
        let mut settings = Vec::new();
        let existed = old.is_some();
        if let Some(old) = old {
            let old = folder.clone().down(old);
            if repeats(&old.node) {
                self.check_write(&old)?;
                let given = [
                    Some(EntrySetting::Modified(entry.modified)),
                    entry.mode.map(EntrySetting::Mode),
                    entry.copies.map(|own| EntrySetting::Copies(Some(own))),
                ];
                let properties =
                    entry.properties.into_iter().map(|(name, xml)| EntrySetting::Property(name, Some(xml)));
                let settings = given
                    .into_iter()
                    .flatten()
                    .chain(properties)
                    .map(|setting| Op::Set(old.node.id, setting));
                let mut ops: Vec<Op> = self.renewal(&old, incoming)?.into_iter().chain(settings).collect();
                // A merge does this itself, once per folder.
                if beside.is_none() {
                    ops.extend(Files::making_ordinary(&self.folder_of(target)?));
                }
                return Ok((
                    ops,
                    PlacedEntry { path, entry: old.node.entry, existed, ..PlacedEntry::default() },
                ));
            }
            self.check_removable(&old)?;
            if old.node.access().is_some() && !entry.is_folder() {
                return Err(Error::forbidden(format!(
                    "{path:?} is a restricted folder, and everyone would see a file in its place: choose another name"
                )));
            }
            if target.merge && !entry.is_folder() && old.node.is_folder() && old.node.files() > 0 {
                return Err(Error::conflict(format!(
                    "{path:?} is a folder, and a merge deletes nothing: give the file another name"
                )));
            }
            ops.push(self.removal(&old.node, true));
            is_private |= old.access().is_some() && entry.is_folder();
            settings = inherit(&mut entry, &old.node, incoming);
            if incoming.is_upload {
                self.inherit_private_mark(&mut entry, &old.node)?;
            }
        }
        let from = if incoming.is_new { None } else { self.tree.path_to(entry.id)? };
        let is_in_tree = from.as_ref().is_some_and(|from| from.area() == ROOT);
        let (mut leaves, mut hidden, mut opened) = (None, None, None);
        if let Some(from) = from {
            if !existed
                && target.taken != OnConflict::Replace
                && self.returns_as_copy(&from, target.folder)?
            {
                entry.line = new_id()?;
            }
            if target.folder == ROOT && !existed {
                let access = returning_access(&self.tree, &from.node)?;
                settings.extend(
                    (access.as_ref() != from.node.own_access()).then_some(EntrySetting::Access(access)),
                );
            }
            let to = conditions(&from.node, &folder, &settings);
            leaves = self.judge_move(&from, &to)?.then(|| Box::new(from.clone()));
            let was_common = is_in_tree && Viewer::Other.sees(from.access());
            hidden = (was_common && !Viewer::Other.sees(to.access)).then(|| from.node.clone());
            let is_opened = is_in_tree && from.node.is_folder() && opens_wider(from.access(), to.access);
            opened = is_opened.then(|| Box::new((from.clone(), to.access.cloned())));
        }
        // A folder that has entries is staged first, so a new one is empty.
        let may_withhold_pin = !is_in_tree
            && (entry.is_bundled() || entry.is_folder() && !incoming.is_new)
            && !Viewer::Other.sees(conditions(&entry, &folder, &settings).access);
        entry.name.clone_from(&name.text);
        ops.push(if incoming.is_new {
            Op::Put { folder: target.folder, key: name.key, entry: entry.clone(), rebuilds: false }
        } else {
            Op::moving(&entry, target.folder, name)
        });
        ops.extend(settings.into_iter().map(|setting| Op::Set(entry.id, setting)));
        if let Some(added) = entry.terms.claim.added().filter(|_| incoming.is_upload) {
            ops.push(Op::Claim(entry.id, entry.terms.claim.clone()));
            // Write the client's name and metadata to the pin's record, even if the CID is already pinned.
            if !is_private && (incoming.is_named || !added.metadata.is_empty()) {
                ops.push(Op::Repin {
                    id: entry.id,
                    from: Box::new(added.clone()),
                    to: Box::new(added.clone()),
                });
            }
        }
        let placed = PlacedEntry { path, entry, existed, ..PlacedEntry::default() };
        Ok((ops, PlacedEntry { leaves, hidden, may_withhold_pin, opened, ..placed }))
    }

    /// Moves the contents of a staged folder into an existing one. Returns the entries that were renamed.
    pub(super) async fn merge(
        &self,
        staged: EntryId,
        into: EntryId,
        taken: OnConflict,
    ) -> Result<Vec<RenamedPath>> {
        let mut renamed = Vec::new();
        let taken = if matches!(taken, OnConflict::Expect(_)) { OnConflict::Replace } else { taken };
        let mut pairs = vec![(staged, into)];
        let mut batch = OpBatch::default();
        let mut copies = HashMap::new();
        let is_added = |node: &Node| node.terms.claim.added().is_some();
        let (new, old) = (self.tree.node(staged)?, self.tree.node(into)?);
        // Adding the same folder again leaves it an added entry.
        let is_repeated = new.zip(old).is_some_and(|(new, old)| is_added(&old) && new.content == old.content);
        while let Some((from, folder)) = pairs.pop() {
            // A subfolder that the upload repeats keeps its CID. The folder above it is ordinary by now.
            let content = self.tree.node(from)?.and_then(|node| node.content).filter(|_| from != staged);
            let is_unchanged = |old: &Node| content.is_some() && old.content == content && !is_added(old);
            if let Some(folder) =
                self.tree.path_to(folder)?.filter(|old| !is_repeated && !is_unchanged(&old.node))
            {
                self.push(&mut batch, Vec::from_iter(Files::making_ordinary(&folder))).await?;
            }
            let mut nodes = self.visible(self.tree.list(from));
            while let Some((_, node)) = nodes.try_next().await? {
                match self.tree.child(folder, &node.key)? {
                    Some(there) if there.is_folder() && node.is_folder() => pairs.push((node.id, there.id)),
                    there => {
                        // A merge deletes nothing, and the folder may have files that the client lacks.
                        let has_files = there.is_some_and(|there| there.is_folder() && there.files() > 0);
                        let taken = if has_files && taken == OnConflict::Replace {
                            OnConflict::KeepBoth
                        } else {
                            taken
                        };
                        let key = node.key.clone();
                        let incoming = IncomingEntry { is_upload: true, ..IncomingEntry::moved(node) };
                        let (mut ops, placed) = self.plan(
                            &incoming,
                            &WriteTarget { folder, name: None, taken, merge: false },
                            Some(from),
                        )?;
                        if renamed.len() < RenamedPath::MAX && Name::new(&placed.entry.name)?.key != key {
                            let above = placed.path.rsplit_once('/').unwrap_or_default().0;
                            renamed.push(RenamedPath {
                                from: joined(above, &incoming.entry.name),
                                to: placed.path.clone(),
                            });
                        }
                        if self.heals(&incoming, &placed, &mut copies).await? {
                            ops.push(Op::Rekeep(placed.entry.id, incoming.entry.keeper));
                        }
                        self.push(&mut batch, ops).await?;
                    }
                }
            }
        }
        batch.push([Op::Review]);
        self.commit(batch.take()).await.map(|()| renamed)
    }
}

/// The settings that an entry would have in a folder, including those that it inherits.
fn conditions<'a>(
    entry: &'a Entry,
    folder: &'a NodePath,
    inherited: &'a [EntrySetting],
) -> PlaceSettings<'a> {
    let access = if folder.node.id == ROOT { entry.own_access() } else { folder.access() };
    let mut conditions =
        PlaceSettings { access, keep: entry.terms.keep.or(folder.keep()), folder_keep: folder.keep() };
    for setting in inherited {
        match setting {
            EntrySetting::Access(access) => conditions.access = access.as_ref(),
            EntrySetting::Keep(keep) => conditions.keep = *keep,
            _ => {}
        }
    }
    conditions
}

/// Returns the entry's name in the target, and the node that currently has it. With `KeepBoth`, the name is
/// either free or belongs to a node that `repeats` the entry.
///
/// Each name is looked up only once. The tree changes concurrently, and a file found only by a second lookup
/// would be replaced.
fn choose_name(
    tree: &impl Lookup,
    entry: &Entry,
    wanted: &Name,
    target: &WriteTarget,
    beside: Option<EntryId>,
    repeats: impl Fn(&Node) -> bool,
) -> Result<(Name, Option<Node>)> {
    let mut holder = None;
    let name = wanted.or_numbered(entry.is_folder(), |name| {
        holder = tree.child(target.folder, &name.key)?.filter(|node| node.id != entry.id);
        match (&holder, beside) {
            _ if target.taken != OnConflict::KeepBoth => Ok(true),
            (_, Some(beside)) if name != wanted && tree.child(beside, &name.key)?.is_some() => Ok(false),
            (holder, _) => Ok(holder.as_ref().is_none_or(&repeats)),
        }
    })?;
    Ok((name, holder))
}

/// Makes an entry inherit from the node that it replaces. Returns the settings to apply once it is placed.
pub(super) fn inherit(entry: &mut Entry, old: &Node, incoming: &IncomingEntry) -> Vec<EntrySetting> {
    entry.line = old.line;
    if incoming.is_upload && incoming.is_new && entry.body == old.body {
        entry.mode = entry.mode.or(old.mode);
        entry.properties =
            old.properties.clone().into_iter().chain(std::mem::take(&mut entry.properties)).collect();
    }
    let mut copies = old.copies;
    let pinned = old.terms.claim.added().and_then(|added| added.copies);
    match &mut entry.terms.claim {
        Claim::Added(added) if incoming.is_upload => added.copies = added.copies.or(pinned),
        _ => copies = copies.into_iter().chain(pinned).reduce(ReplicationFactors::highest),
    }
    let mut settings =
        Vec::from_iter(copies.filter(|_| entry.copies.is_none()).map(|own| EntrySetting::Copies(Some(own))));
    settings.extend(old.terms.min_boards.map(|count| EntrySetting::MinBoards(Some(count))));
    // The files of a detached mirror go on under their identities at its source.
    let identity = old.properties.get(SOURCE_IDENTITY);
    if !entry.is_folder() && identity != entry.properties.get(SOURCE_IDENTITY) {
        settings.push(EntrySetting::Property(SOURCE_IDENTITY.to_owned(), identity.cloned()));
    }
    if let Some(folder) = old.as_folder().filter(|_| entry.is_folder()) {
        settings.extend(old.terms.keep.map(|keep| EntrySetting::Keep(Some(keep))));
        settings.extend(folder.access.clone().map(|access| EntrySetting::Access(Some(access))));
        settings.extend(old.terms.dormant.clone().filter(|_| incoming.is_upload).map(EntrySetting::Dormant));
        settings.extend(folder.quota.map(|quota| EntrySetting::Quota(Some(quota))));
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_state::tree::{EntryKind, Folder};
    use std::cell::Cell;

    fn entry(id: EntryId) -> Entry {
        Entry::new(id, "photos", EntryKind::Folder(Folder::default()), 0)
    }

    /// A tree in which somebody else takes the name `photos` after this many lookups.
    struct TakenAfter(Cell<usize>);

    impl Lookup for TakenAfter {
        fn row(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
            let is_taken = self.0.replace(self.0.get().saturating_sub(1)) == 0;
            Ok((is_taken && key.ends_with(b"photos")).then(|| entry(200).encode()))
        }

        fn rows_after(&self, _: &[u8], _: &[u8], _: usize) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
            Ok(Vec::new())
        }
    }

    #[test]
    fn keeping_both_never_replaces_what_arrives_meanwhile() {
        let wanted = Name::new("photos").expect("a name");
        let choose = |taken: OnConflict, lookups: usize| {
            let target = WriteTarget { folder: ROOT, name: None, taken, merge: false };
            let tree = TakenAfter(Cell::new(lookups));
            let (name, holder) =
                choose_name(&tree, &entry(100), &wanted, &target, None, |_| false).expect("a name");
            (name.text, holder.map(|node| node.id))
        };
        assert_eq!(choose(OnConflict::KeepBoth, 0), ("photos (2)".into(), None));
        // The commit finds the name taken, and the write starts over.
        assert_eq!(choose(OnConflict::KeepBoth, 1), ("photos".into(), None));
        assert_eq!(choose(OnConflict::Replace, 0), ("photos".into(), Some(200)));
    }
}
