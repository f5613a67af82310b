//! What changes of the tree do to the public marks of entries, from cluster version 11 on.

use super::apply::TreeEditor;
use super::{EntryId, Lookup as _, Node, NodePath, Viewer, ROOT};
use crate::public::PublicSettings;
use crate::Event;
use pinfold_base::error::Result;
use pinfold_base::types::FolderAccess;

impl TreeEditor<'_> {
    /// Ends the marks and offers on an entry and below it. Returns whether it had a mark itself.
    pub(super) fn unmark(&mut self, node: &Node) -> Result<bool> {
        self.end_offers(node)?;
        let mut publicity = PublicSettings::load(self.txn)?;
        if publicity.entries.is_empty() || !self.txn.has_roles()? {
            return Ok(false);
        }
        let count = publicity.entries.len();
        let was_marked = publicity.entries.remove(&node.id);
        if node.is_folder() {
            for id in publicity.entries.clone() {
                if self
                    .txn
                    .path_to(id)?
                    .is_some_and(|marked| marked.above.iter().any(|above| above.id == node.id))
                {
                    publicity.entries.remove(&id);
                }
            }
        }
        if publicity.entries.len() < count {
            self.store_marks(&publicity)?;
        }
        Ok(was_marked)
    }

    /// Ends the marks of an entry that is about to be moved into a private folder from outside.
    pub(super) fn unmark_if_hidden(&mut self, moved: &NodePath, folder: EntryId) -> Result<()> {
        let to = self.txn.path_to(folder)?.filter(|to| to.area() == ROOT && !Viewer::Other.sees(to.access()));
        let top = |path: &NodePath| path.top().map(|top| top.id);
        if to.is_some_and(|to| top(&to) != top(moved)) {
            self.unmark(&moved.node)?;
        }
        Ok(())
    }

    /// Ends the marks in a folder whose new permissions hide it from others. From cluster version 12 on.
    pub(super) fn unmark_if_restricted(
        &mut self,
        folder: &Node,
        access: Option<&FolderAccess>,
    ) -> Result<()> {
        if Viewer::Other.sees(folder.access()) && !Viewer::Other.sees(access) && self.txn.checks_claims()? {
            self.unmark(folder)?;
        }
        Ok(())
    }

    /// Marks the version that replaces a marked one.
    pub(super) fn inherit_mark(&mut self, arrived: &Node) -> Result<()> {
        if !self.marked_lines.remove(&arrived.line) {
            return Ok(());
        }
        let mut publicity = PublicSettings::load(self.txn)?;
        publicity.entries.insert(arrived.id);
        self.store_marks(&publicity)
    }

    fn store_marks(&mut self, publicity: &PublicSettings) -> Result<()> {
        self.events.push(Event::TrustChanged);
        publicity.store(self.txn)
    }
}
