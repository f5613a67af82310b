//! What changes of the tree do to the public marks of entries, from cluster version 11 on.

use super::apply::TreeEditor;
use super::{
    deleted_files, opens_wider, unfinished_folders, EntryId, Lookup as _, Node, NodePath, Viewer, ROOT,
};
use crate::claims::Claims;
use crate::public::PublicSettings;
use crate::transaction::ApplyResult;
use crate::{version, Command, Event};
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::types::FolderAccess;

impl TreeEditor<'_> {
    /// Ends the marks and offers on an entry and below it. Returns whether it had a mark itself.
    pub(super) fn unmark(&mut self, node: &Node) -> ApplyResult<bool> {
        self.end_offers(node)?;
        if let Some(cid) = node.own_pin() {
            self.unmark_content(&cid, node.id)?;
        }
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

    /// See [`Op::UnmarkContent`](super::Op::UnmarkContent).
    pub(super) fn unmark_content(&mut self, cid: &Cid, top: EntryId) -> ApplyResult<()> {
        let Some(pin) = self.txn.pin(cid)?.filter(|pin| pin.mark() == Some(true)) else { return Ok(()) };
        if !self.txn.speaks(version::ENDING_MARKS)? {
            return Ok(());
        }
        let mut claims = Claims::of(self.txn, pin)?;
        if claims.shares.files.as_mut().and_then(|files| files.public.take()) != Some(true) {
            return Ok(());
        }
        // A source changes nothing outside its mirror.
        let is_mirrored =
            self.txn.path_to(top)?.is_some_and(|path| !path.node.is_folder() && self.mirroring.covers(&path));
        for id in self.txn.users(cid, None, Command::MAX_BATCH)? {
            let path = self.indexed(id)?;
            let keeps_mark = path.area() == ROOT
                && (is_mirrored || Viewer::Other.sees(path.access()))
                && !self.mirroring.covers(&path);
            let is_elsewhere = path.node.cid() == Some(*cid) && path.nodes().all(|node| node.id != top);
            if keeps_mark && is_elsewhere && !self.may_lack_files(&path.node, cid)? {
                return Ok(());
            }
        }
        self.events.extend([claims.store(self.txn)?, Event::TrustChanged]);
        Ok(())
    }

    fn may_lack_files(&self, node: &Node, pin: &Cid) -> Result<bool> {
        Ok(node.is_folder()
            && self.txn.speaks(version::DATED_UNFINISHED_FOLDERS)?
            && (unfinished_folders::contains(&*self.txn, node)?
                || deleted_files::may_be_missing_anywhere(&*self.txn, pin)?))
    }

    /// Ends the marks of an entry that is about to be moved into a private folder from outside.
    pub(super) fn unmark_if_hidden(&mut self, moved: &NodePath, folder: EntryId) -> ApplyResult<()> {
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
    ) -> ApplyResult<()> {
        if Viewer::Other.sees(folder.access()) && !Viewer::Other.sees(access) && self.txn.checks_claims()? {
            self.unmark(folder)?;
        } else if opens_wider(access, folder.access()) && self.txn.speaks(version::PRIVATE_SUCCESSORS)? {
            // Whoever loses access may be the one who carries its disk.
            self.end_offers(folder)?;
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
