//! Which pins of an export may have private files that neither the export nor a backup's manifest names.
//!
//! A restore from a backup folder can find the blocks of such files, because the backups there share their content.

use super::{
    content_fingerprint, deleted_files, hidden_garbage, is_common, Lookup as _, RestoreLookup as _, Tree,
    Viewer, REMOVED, ROOT,
};
use cid::Cid;
use pinfold_base::error::Result;
use std::collections::HashMap;

pub(super) struct UnlistedFiles {
    tree: Tree,
    viewer: Viewer,
    /// The answers by the fingerprint of the pin, since each may take a read of all its entries.
    known: HashMap<u64, bool>,
    /// Whether the cluster has any private content that the viewer's export lacks, once that is known.
    hides_anything: Option<bool>,
}

impl UnlistedFiles {
    pub(super) fn new(tree: Tree, viewer: Viewer) -> UnlistedFiles {
        UnlistedFiles { tree, viewer, known: HashMap::new(), hides_anything: None }
    }

    /// Blocks.
    pub(super) fn may_be_in(&mut self, pin: &Cid) -> Result<bool> {
        if let Some(known) = self.known.get(&content_fingerprint(pin)) {
            return Ok(*known);
        }
        let is_restoring =
            self.tree.has_restored_private_files(pin)? && deleted_files::may_be_in(&self.tree, pin)?;
        // A backup on a board lists every file, and names the deleted ones.
        let may_be_in = is_restoring || self.viewer != Viewer::Board && self.has_hidden_content(pin)?;
        self.known.insert(content_fingerprint(pin), may_be_in);
        Ok(may_be_in)
    }

    fn has_hidden_content(&mut self, pin: &Cid) -> Result<bool> {
        // Only its blocks say which files a pin has lost, so any private content may be among them.
        Ok(deleted_files::are_in(&self.tree, pin)? && self.hides_anything()?
            || self.tree.any_user(pin, |path| Ok(!self.viewer.sees(self.tree.access(&path)?.as_ref())))?)
    }

    fn hides_anything(&mut self) -> Result<bool> {
        if let Some(known) = self.hides_anything {
            return Ok(known);
        }
        Ok(*self.hides_anything.insert(hides_anything(&self.tree, &self.viewer)?))
    }
}

/// Whether the cluster has any content that `viewer` may not read, or private content that was deleted or unpinned. Blocks.
pub fn hides_anything(tree: &Tree, viewer: &Viewer) -> Result<bool> {
    if !hidden_garbage::is_empty(tree)? {
        return Ok(true);
    }
    for top in tree.list(ROOT).chain(tree.list(REMOVED)) {
        let (_, top) = top?;
        let access =
            top.origin.as_ref().map_or(Ok(top.access().cloned()), |origin| tree.access_at(origin))?;
        let is_unpinned = top.terms.claim.is_unpinned() && !is_common(access.as_ref());
        if top.size > 0 && (is_unpinned || !viewer.sees(access.as_ref())) {
            return Ok(true);
        }
    }
    Ok(false)
}
