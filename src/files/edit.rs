//! Changes to the tree that upload no new content.

use super::place::IncomingEntry;
use super::{new_entry, new_id, Files, OnConflict, PlacedEntry, WriteTarget};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::boxed;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::{EntryId, EntryKind, Folder, FolderForm, Lookup as _, NodePath, Op, Viewer, ROOT};

/// Maximum attempts at a copy, which restarts if a pin of its source disappears.
const COPY_ATTEMPTS: usize = 3;

impl Files {
    #[boxed]
    pub async fn make_folder(&self, target: &WriteTarget, folder: Folder) -> Result<PlacedEntry> {
        self.place(&[], &IncomingEntry::created(new_entry("", EntryKind::Folder(folder))?), target).await
    }

    /// Creates whichever folders of a path are missing.
    #[boxed]
    pub async fn make_folders(&self, path: &TreePath, form: FolderForm) -> Result<()> {
        let exists = |path: &TreePath| {
            Ok::<_, Error>(self.find(path)?.is_some_and(|node_path| node_path.node.is_folder()))
        };
        if exists(path)? {
            return Ok(());
        }
        for depth in 1..=path.0.len() {
            let part = TreePath(path.0[..depth].to_vec());
            if exists(&part)? {
                continue;
            }
            match self
                .make_folder(&self.target(&part, OnConflict::Refuse)?, Folder { form, ..Folder::default() })
                .await
            {
                Err(error) if error.kind() == Kind::Conflict && exists(&part)? => {}
                made => drop(made?),
            }
        }
        Ok(())
    }

    #[boxed]
    pub async fn rename(&self, from: NodePath, to: &WriteTarget) -> Result<PlacedEntry> {
        self.check_movable(&from, to.folder)?;
        let first = self.check_destination(&from, to)?;
        self.place(&first, &IncomingEntry::moved(from.node), to).await
    }

    pub(super) fn check_movable(&self, from: &NodePath, folder: EntryId) -> Result<()> {
        if from.node.folder == folder {
            self.tree.mirroring()?.check_outside(from)?;
            self.check_owner(from)
        } else {
            self.check_removable(from)
        }
    }

    /// Copies records; the content is shared. Unless `deep`, a folder's copy is empty.
    #[boxed]
    pub async fn copy(&self, from: &NodePath, to: &WriteTarget, deep: bool) -> Result<PlacedEntry> {
        let mut from = from.clone();
        let mut attempts = 1;
        loop {
            let error = match Box::pin(self.copy_once(&from, to, deep)).await {
                Err(error) if error.kind() == Kind::NotFound && attempts < COPY_ATTEMPTS => error,
                done => return done,
            };
            // The leader may have given the files other pins meanwhile.
            attempts += 1;
            self.service.local.catch_up().await?;
            from = self.tree.path_to(from.node.id)?.filter(|from| from.area() == ROOT).ok_or(error)?;
        }
    }

    async fn copy_once(&self, from: &NodePath, to: &WriteTarget, deep: bool) -> Result<PlacedEntry> {
        let first = self.check_destination(from, to)?;
        let user = if let Viewer::User(user) = &self.principal.viewer { Some(user) } else { None };
        // A member's copy of a restricted folder shares the quota of their private folder.
        let member =
            user.filter(|_| !self.principal.is_admin() && to.folder == ROOT && from.node.access().is_some());
        let id = member.map_or_else(new_id, |user| self.id_for_copy(user))?;
        let mut subtree = self.outline_of(&from.node, id, deep).await?;
        // The copy of a restricted folder keeps the restrictions, and belongs to whoever made it.
        if let (EntryKind::Folder(Folder { access: Some(access), quota, .. }), Some(user)) =
            (&mut subtree.top.body, user)
        {
            access.owner = Some(user.clone());
            quota.take_if(|_| member.is_some());
        }
        self.insert_subtree(first, subtree, to, false).await
    }

    /// Refuses to move or copy an entry into itself or over an ancestor. Returns any extra operations needed.
    fn check_destination(&self, from: &NodePath, to: &WriteTarget) -> Result<Vec<Op>> {
        let folder = self.folder_of(to)?;
        let key = to.name.as_ref().map_or(&from.node.key, |name| &name.key);
        let is_above = from.above.iter().any(|above| above.folder == to.folder && above.key == *key);
        if folder.nodes().any(|above| above.id == from.node.id)
            || is_above && to.taken != OnConflict::KeepBoth
        {
            return Err(Error::invalid(format!(
                "{:?} cannot go into itself, or replace a folder that contains it: choose another place",
                from.path()
            )));
        }
        let is_taken_out = from.access().is_some()
            && from.access() != folder.access()
            && (from.node.is_folder() || from.node.is_bundled());
        Ok(Vec::from_iter((is_taken_out || self.copies_at(to)? != from.copies()).then_some(Op::Review)))
    }

    /// Moves something to Removed.
    #[boxed]
    pub async fn trash(&self, what: &NodePath) -> Result<()> {
        self.check_removable(what)?;
        self.commit(vec![Op::Remove { what: what.node.expected(), replaced: false }]).await
    }

    /// Like `trash`, for the network drive. It recognises a program's save, and deletes a Mac's
    /// `.DS_Store` permanently.
    #[boxed]
    pub async fn remove(&self, what: &NodePath) -> Result<()> {
        self.check_removable(what)?;
        if Box::pin(self.remove_as_version(what)).await? {
            return Ok(());
        }
        self.commit(vec![self.removal(&what.node, false)]).await
    }
}
