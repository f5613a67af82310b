//! Whether a caller may still read what they began to download.

use super::Files;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::TreePath;
use pinfold_state::tree::{EntryId, Lookup as _, Viewer, ROOT};

/// What a running download depends on. Entries go by their ids, so renaming or replacing them ends nothing.
pub struct ReadGrant {
    files: Files,
    /// These must stay visible.
    entries: Vec<EntryId>,
    /// This must stay in the folder of the caller's token.
    in_scope: Option<EntryId>,
}

impl Files {
    /// Nothing is revoked while this stays the same.
    pub fn applied_index(&self) -> u64 {
        self.tree.0.applied().index
    }

    /// The grant for what is at a path now, and if the download `is_recursive`, for all below it.
    pub async fn read_grant(&self, path: &TreePath, is_recursive: bool) -> Result<ReadGrant> {
        let mut grant = ReadGrant { files: self.clone(), entries: Vec::new(), in_scope: None };
        if self.principal.viewer == Viewer::Board {
            return Ok(grant);
        }
        // A removed file still has versions to download.
        let top = TreePath(path.0.iter().take(1).cloned().collect());
        grant.entries.extend(self.find(&top)?.map(|top| top.node.id));
        let Some(node) = self.find(path)?.map(|found| found.node) else { return Ok(grant) };
        grant.entries.push(node.id);
        grant.in_scope = self.is_in_scope(node.id)?.then_some(node.id);
        if node.id == ROOT && is_recursive {
            let mut tops = self.list(&node);
            while let Some((_, top)) = tops.try_next().await? {
                grant.entries.extend(top.is_folder().then_some(top.id));
            }
        }
        Ok(grant)
    }
}

impl ReadGrant {
    pub fn check(&self) -> Result<()> {
        let Files { tree, principal, .. } = &self.files;
        for &id in &self.entries {
            let Some(trail) = tree.trail(id)? else { continue };
            let has_left_scope = self.in_scope == Some(id) && !self.files.is_in_scope(id)?;
            if has_left_scope || !principal.sees(tree.access(&trail)?.as_ref()) {
                return Err(Error::forbidden(
                    "your access ended during this download: ask the folder's owner",
                ));
            }
        }
        Ok(())
    }
}
