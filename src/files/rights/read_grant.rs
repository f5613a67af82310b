//! Whether a caller may still read what they began to download.

use crate::{Files, SharedEntry};
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{TreePath, MAX_DEPTH};
use pinfold_base::runtime::boxed;
use pinfold_state::tree::{EntryId, Lookup as _, MoveRecord, NodePath, Viewer, REMOVED, ROOT};
use std::collections::BTreeSet;

/// Most folders that are followed after they were moved out of a running download.
const MAX_FOLLOWED: usize = 1_000;

/// What a running download depends on. Entries are tracked by id, so renaming or replacing one does not abort
/// the download.
pub struct ReadGrant {
    files: Files,
    /// Entries that must stay visible.
    entries: Vec<EntryId>,
    /// Entries that must also stay in the folder of the caller's token or link.
    in_scope: BTreeSet<EntryId>,
    /// What the link shows, if the caller is its visitor.
    shared: Option<EntryId>,
    /// The folder whose contents are being sent at any depth, and the folders that were moved out of it.
    folders: BTreeSet<EntryId>,
    /// The log index up to which moves have been looked at.
    seen: u64,
}

impl Files {
    /// No access can be revoked while this index is unchanged.
    pub fn applied_index(&self) -> u64 {
        self.tree.0.applied().index
    }

    /// The grant for the entry at a path and, if `is_recursive`, for its descendants.
    #[boxed]
    pub async fn read_grant(&self, path: &TreePath, is_recursive: bool) -> Result<ReadGrant> {
        let mut grant = ReadGrant::new(self, None);
        if self.principal.viewer == Viewer::Board {
            return Ok(grant);
        }
        // A removed file still has versions to download.
        let top = TreePath(path.0.iter().take(1).cloned().collect());
        grant.entries.extend(self.find(&top)?.map(|top| top.node.id));
        let Some(node) = self.find(path)?.map(|found| found.node) else { return Ok(grant) };
        grant.entries.push(node.id);
        grant.in_scope.extend(self.is_in_scope(node.id)?.then_some(node.id));
        grant.folders.extend(is_recursive.then_some(node.id));
        if node.id == ROOT && is_recursive {
            let mut tops = self.list(&node);
            while let Some((_, top)) = tops.try_next().await? {
                grant.entries.extend(top.is_folder().then_some(top.id));
            }
        }
        Ok(grant)
    }
}

impl SharedEntry {
    /// As [`Files::read_grant`], for a path in what a link shows.
    pub fn read_grant(&self, path: &TreePath, is_recursive: bool) -> Result<ReadGrant> {
        let mut grant = ReadGrant::new(&self.files, Some(self.top.node.id));
        let found = self.find(path)?.map(|node| node.id);
        grant.in_scope.extend(found);
        // Nothing is moved out of a snapshot.
        grant.folders.extend(found.filter(|_| is_recursive && self.top.area() == ROOT));
        Ok(grant)
    }
}

fn ended() -> Error {
    Error::forbidden("your access ended during this download: ask the folder's owner")
}

impl ReadGrant {
    fn new(files: &Files, shared: Option<EntryId>) -> ReadGrant {
        let (entries, in_scope, folders) = Default::default();
        ReadGrant { files: files.clone(), entries, in_scope, shared, folders, seen: files.applied_index() }
    }

    pub fn check(&mut self) -> Result<()> {
        let (tree, applied) = (self.files.tree.clone(), self.files.applied_index());
        if !self.folders.is_empty() {
            tree.moves_from(self.seen + 1).try_for_each(|moved| self.follow(&moved?))?;
        }
        self.seen = applied;
        for id in self.entries.iter().chain(&self.in_scope) {
            let Some(path) = tree.path_to(*id)? else { continue };
            let is_readable =
                if self.in_scope.contains(id) { self.reaches(&path)? } else { self.sees(&path)? };
            if !is_readable {
                return Err(ended());
            }
        }
        Ok(())
    }

    /// Fails if a move has taken a part of the download out of the caller's reach. An archive may already
    /// have queued that part.
    fn follow(&mut self, MoveRecord { id, former, .. }: &MoveRecord) -> Result<()> {
        let tree = &self.files.tree;
        let is_sent = |folder| self.folders.contains(&folder);
        if former.restored.is_some() || !self.is_within(former.folder, is_sent)? {
            return Ok(());
        }
        let (Some(from), Some(now)) = (tree.path_to(former.folder)?, tree.path_to(*id)?) else {
            return Ok(());
        };
        let was_readable = self.reaches(&from)?
            && (former.folder != ROOT || self.files.principal.sees(now.node.own_access()));
        if !was_readable || ![ROOT, REMOVED].contains(&now.area()) {
            return Ok(());
        }
        if !self.reaches(&now)? {
            return Err(ended());
        }
        // At the top level a folder can get permissions of its own.
        if now.node.is_folder() && (now.node.folder == ROOT || !self.is_within(*id, is_sent)?) {
            self.folders.insert(*id);
            self.in_scope.insert(*id);
        }
        if self.folders.len() > MAX_FOLLOWED {
            return Err(Error::conflict("too many folders were moved during this download: start it again"));
        }
        Ok(())
    }

    fn sees(&self, path: &NodePath) -> Result<bool> {
        Ok(self.files.principal.sees(self.files.tree.access(path)?.as_ref()))
    }

    fn reaches(&self, path: &NodePath) -> Result<bool> {
        match self.shared {
            Some(shared) => self.is_within(path.node.id, |folder| folder == shared),
            None => Ok(self.sees(path)? && self.files.is_in_scope(path.node.id)?),
        }
    }

    /// Whether an entry is a folder accepted by `is_one`, is inside one, or was removed from one.
    fn is_within(&self, mut id: EntryId, is_one: impl Fn(EntryId) -> bool) -> Result<bool> {
        for _ in 0..MAX_DEPTH {
            let Some(path) = self.files.tree.path_to(id)? else { break };
            if path.nodes().any(|node| is_one(node.id)) {
                return Ok(true);
            }
            let Some(origin) = path.removed_from() else { break };
            id = origin.folder;
        }
        Ok(false)
    }
}
