//! The actions that the caller may take on an entry, so that the web page can hide the others. They are
//! derived from the same checks that guard the changes.

use crate::Files;
use pinfold_base::error::Result;
use pinfold_base::types::FileAction;
use pinfold_state::tree::{EntryId, Lookup as _};

impl Files {
    /// The allowed actions for an entry that the caller has already looked up, in the tree or in Removed.
    pub fn actions(&self, id: EntryId) -> Result<Vec<FileAction>> {
        let Some(path) = self.tree.path_to(id)? else { return Ok(Vec::new()) };
        if !self.is_permitted(&path)? {
            return Ok(Vec::new());
        }
        let origin = path.top().and_then(|top| top.origin.as_ref());
        let access = origin.map_or(path.access(), |origin| origin.access.as_ref());
        let all = [
            (FileAction::Write, self.may_write(&path)?),
            (FileAction::Rename, origin.is_none() && self.check_movable(&path, path.node.folder).is_ok()),
            (FileAction::Remove, origin.is_none() && self.check_removable(&path).is_ok()),
            (FileAction::Manage, self.principal.manages(access)),
        ];
        Ok(all.into_iter().filter_map(|(action, is_allowed)| is_allowed.then_some(action)).collect())
    }
}
