//! Which entries of a backup may be named to an admin: those that they could read then, and can read wherever
//! they are now.

use super::{MergeTarget, TreeMerge};
use crate::Files;
use pinfold_base::error::Result;
use pinfold_state::tree::{Entry, Lookup as _, Viewer};

impl Files {
    /// Whether the reader may see a saved entry, given that they see its saved folder.
    pub fn shows_saved(&self, reader: &Viewer, saved: &Entry) -> Result<bool> {
        let present = self.tree.path_to(saved.id)?.map(|path| self.tree.access(&path)).transpose()?;
        Ok(reader.sees(saved.access()) && reader.sees(present.flatten().as_ref()))
    }
}

impl TreeMerge {
    /// Whether the report hides an entry of the innermost level. Everything in Removed is hidden, because its
    /// permissions depend on folders that may not be restored yet.
    pub(super) fn hides(&self, saved: &Entry) -> Result<bool> {
        let Some((reader, parent)) = self.reader.as_ref().zip(self.levels.last()) else { return Ok(false) };
        let goes_out_of_sight =
            matches!(&parent.place, MergeTarget::At(to) if !reader.sees(to.access.as_ref()));
        Ok(parent.is_hidden
            || parent.is_removed
            || goes_out_of_sight
            || !self.files.shows_saved(reader, saved)?)
    }
}
