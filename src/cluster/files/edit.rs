//! Changes that bring no new content.

use super::place::Arrival;
use super::{new_entry, new_id, Files, Placed, Taken, Target};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::path::TreePath;
use pinfold_state::tree::{Body, Folder, FolderForm, Lookup as _, Op, Setting, Trail, Viewer, ROOT};

/// How often a copy starts over because a pin of its source has gone.
const COPY_ATTEMPTS: usize = 3;

impl Files {
    pub async fn make_folder(&self, target: &Target, folder: Folder) -> Result<Placed> {
        self.place(&[], &Arrival::created(new_entry("", Body::Folder(folder))?), target).await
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
        if from.node.folder == to.folder {
            self.check_owner(&from)?
        } else {
            self.check_removable(&from)?
        }
        self.check_nothing_lifted(&from, &self.folder_of(to)?)?;
        let first = self.check_way(&from, to)?;
        self.place(&first, &Arrival::moved(from.node), to).await
    }

    /// Refuses a move that would end a folder's permissions unnoticed, or let an append-only token shorten its own history.
    fn check_nothing_lifted(&self, from: &Trail, to: &Trail) -> Result<()> {
        if from.node.access().is_some() && to.node.id != ROOT && to.access().is_none() {
            return Err(Error::forbidden(format!(
                "{:?} is restricted, and everyone would see it in {:?}: lift its permissions first, or choose a private folder",
                from.node.name,
                to.path()
            )));
        }
        if self.principal.is_append_only()
            && from.node.terms.keep.is_none()
            && self.keep(to) < self.keep(from)
        {
            self.principal
                .check_unscoped("move something to where it would stay in Removed for a shorter time")?;
        }
        Ok(())
    }

    /// Copies records; the content is shared. Unless `deep`, a folder's copy is empty.
    pub async fn copy(&self, from: &Trail, to: &Target, deep: bool) -> Result<Placed> {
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
            from = self.tree.trail(from.node.id)?.filter(|from| from.area() == ROOT).ok_or(error)?;
        }
    }

    async fn copy_once(&self, from: &Trail, to: &Target, deep: bool) -> Result<Placed> {
        let first = self.check_way(from, to)?;
        let mut outline = self.outline_of(&from.node, new_id()?, deep).await?;
        // The copy of a restricted folder is as restricted, and belongs to whoever made it.
        if let (Body::Folder(Folder { access: Some(access), .. }), Viewer::User(user)) =
            (&mut outline.top.body, &self.principal.viewer)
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
        let is_taken_out = from.access().is_some()
            && from.access() != folder.access()
            && (from.node.is_folder() || from.node.is_bundled());
        Ok(Vec::from_iter((is_taken_out || self.copies_at(to)? != from.copies()).then_some(Op::Review)))
    }

    /// Moves something to Removed.
    pub async fn trash(&self, what: &Trail) -> Result<()> {
        self.check_removable(what)?;
        self.commit(vec![Op::Remove { what: what.node.seen(), replaced: false }]).await
    }

    /// The same for a network drive, where a Mac deletes the files that it wrote for its own use: those go for good.
    pub async fn remove(&self, what: &Trail) -> Result<()> {
        self.check_removable(what)?;
        self.commit(vec![self.removal(&what.node, false)]).await
    }

    pub async fn set(&self, what: &Trail, settings: Vec<Setting>) -> Result<()> {
        self.check_write(what)?;
        let mut ops = Vec::new();
        let mut copies = self.copies(what);
        let mut is_written = false;
        for mut setting in settings {
            match &mut setting {
                Setting::Copies(wanted) => {
                    self.principal.check_admin("set the number of copies")?;
                    self.check_copies(*wanted)?;
                    copies = wanted.unwrap_or(copies);
                    ops.push(Op::Review);
                }
                Setting::MinBoards(count) => {
                    self.principal.check_admin("set the number of copies")?;
                    self.check_min_boards(what, *count, copies)?;
                }
                Setting::Quota(_) => {
                    self.principal.check_admin("set quotas")?;
                    self.check_owner(what)?;
                }
                Setting::Keep(keep) => self.check_keep(what, *keep)?,
                Setting::Access(access) => *access = self.checked_access(what, access.take())?,
                _ => {}
            }
            is_written |= matches!(setting, Setting::Modified(_) | Setting::Mode(_) | Setting::Property(..));
            ops.push(Op::Set(what.node.id, setting));
        }
        if is_written {
            let folder =
                if what.node.is_folder() { Some(what.clone()) } else { self.tree.trail(what.node.folder)? };
            ops.extend(folder.as_ref().and_then(Files::making_ordinary));
        }
        self.commit(ops).await
    }
}
