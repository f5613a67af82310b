//! Changes that bring no new content.

use super::place::{removal, Arrival};
use super::{new_entry, new_id, Files, Placed, Taken, Target};
use crate::error::{Error, Kind, Result};
use crate::input::path::TreePath;
use crate::state::tree::transfer::{Record, Restore};
use crate::state::tree::{Body, Folder, FolderForm, Op, Setting, Trail, Viewer};
use futures::{Stream, TryStreamExt as _};

impl Files {
    pub async fn make_folder(&self, target: &Target, folder: Folder) -> Result<Placed> {
        let entry = Box::new(new_entry("", Body::Folder(folder))?);
        self.place(&[], &Arrival { entry, is_new: true, is_upload: false }, target).await
    }

    /// Creates whichever folders of a path are missing.
    pub async fn make_folders(&self, path: &TreePath, form: FolderForm) -> Result<()> {
        let exists =
            |path: &TreePath| Ok::<_, Error>(self.find(path)?.is_some_and(|trail| trail.node.is_folder()));
        if exists(path)? {
            return Ok(());
        }
        for depth in 1..=path.0.len() {
            let part = TreePath(path.0[..depth].to_vec());
            if exists(&part)? {
                continue;
            }
            match self
                .make_folder(&self.target(&part, Taken::Refuse)?, Folder { form, ..Folder::default() })
                .await
            {
                Err(error) if error.kind() == Kind::Conflict && exists(&part)? => {}
                made => drop(made?),
            }
        }
        Ok(())
    }

    pub async fn rename(&self, from: Trail, to: &Target) -> Result<Placed> {
        match from.node.folder == to.folder {
            true => self.check_owner(&from)?,
            false => self.check_removable(&from)?,
        }
        let first = self.check_way(&from, to)?;
        self.place(&first, &Arrival::moved(from.node), to).await
    }

    /// Copies records; the content is shared. Unless `deep`, a folder's copy is empty.
    pub async fn copy(&self, from: &Trail, to: &Target, deep: bool) -> Result<Placed> {
        let first = self.check_way(from, to)?;
        let mut outline = self.outline_of(&from.node, new_id()?, deep).await?;
        // The copy of a restricted folder is as restricted, and belongs to whoever made it.
        if let (Body::Folder(Folder { access: Some(access), .. }), Viewer::User(user)) =
            (&mut outline.top.body, &self.viewer)
        {
            access.owner = Some(user.clone());
        }
        self.graft(first, outline, to, false).await
    }

    /// Refuses a move or copy into itself or over a folder above it; returns what else the change needs.
    fn check_way(&self, from: &Trail, to: &Target) -> Result<Vec<Op>> {
        let folder = self.folder_of(to)?;
        let key = to.name.as_ref().map_or(&from.node.key, |name| &name.key);
        let is_above = from.above.iter().any(|above| above.folder == to.folder && above.key == *key);
        if folder.nodes().any(|above| above.id == from.node.id) || is_above && to.taken != Taken::KeepBoth {
            return Err(Error::invalid(format!(
                "{:?} cannot go into itself, or replace a folder that contains it: choose another place",
                from.path()
            )));
        }
        Ok(Vec::from_iter((self.copies_at(to)? != from.copies()).then_some(Op::Review)))
    }

    /// Removes something; whether it can be restored.
    pub async fn remove(&self, what: &Trail) -> Result<bool> {
        self.check_removable(what)?;
        let op = removal(&what.node, false);
        let is_kept = matches!(op, Op::Remove { .. });
        self.commit(vec![op]).await.map(|()| is_kept)
    }

    pub async fn set(&self, what: &Trail, settings: Vec<Setting>) -> Result<()> {
        self.check_write(what)?;
        let mut ops = Vec::new();
        for mut setting in settings {
            match &mut setting {
                Setting::Copies(copies) => {
                    self.check_copies(*copies)?;
                    ops.push(Op::Review);
                }
                Setting::Quota(_) => self.check_owner(what)?,
                Setting::Access(access) => *access = self.checked_access(what, access.take())?,
                _ => {}
            }
            ops.push(Op::Set(what.node.id, setting));
        }
        self.commit(ops).await
    }

    /// Adds what the tree lacks of an export; how many entries that were, and how many could not be restored.
    pub async fn import(
        &self,
        mut records: impl Stream<Item = Result<Record>> + Unpin,
    ) -> Result<(u64, u64)> {
        let mut restore = Restore::new(self.tree.clone());
        while let Some(record) = records.try_next().await? {
            self.commit(restore.take(record)?.unwrap_or_default()).await?;
        }
        self.commit(restore.rest()).await?;
        Ok((restore.restored, restore.skipped))
    }
}
