//! What is private stays so when it is replaced, from [`version::PRIVATE_SUCCESSORS`] on.

use super::apply::TreeEditor;
use super::{live_mark, narrowed, EntryId, Lookup as _, Node, NodePath, ROOT};
use crate::claims::Claims;
use crate::transaction::ApplyResult;
use crate::{version, Command, Event, Pin};
use pinfold_base::error::Result;
use pinfold_base::sorting::SharedSort as _;

/// Programs truncate a file before they write it, and all empty files share one pin.
fn is_empty_file(node: &Node) -> bool {
    node.size == 0 && !node.is_folder()
}

impl TreeEditor<'_> {
    /// Remembers whether an entry that is being replaced has a private mark. A mirror marks its files itself.
    pub(super) fn note_private_mark(&mut self, old: &NodePath) -> Result<()> {
        if !self.txn.speaks(version::PRIVATE_SUCCESSORS)? || self.mirroring.covers(old) {
            return Ok(());
        }
        if is_empty_file(&old.node) {
            return self.note_private_line(old.node.line);
        }
        let is_private = self.is_private(&old.node)?;
        self.private_lines.extend(is_private.then_some(old.node.line));
        Ok(())
    }

    /// Remembers whether the version with content that was removed last is marked private.
    pub(super) fn note_private_line(&mut self, line: EntryId) -> Result<()> {
        if !self.txn.speaks(version::PRIVATE_SUCCESSORS)? {
            return Ok(());
        }
        let mut versions = self.txn.versions(line)?;
        if !self.txn.speaks(version::ENDING_LINKS)? {
            // Version 25 goes by the ids, which a restored version keeps.
            versions.shared_sort_by(|one, other| other.id.cmp(&one.id));
        }
        if let Some(version) = versions.iter().find(|node| !is_empty_file(node)) {
            let is_private = self.is_private(version)?;
            self.private_lines.extend(is_private.then_some(line));
        }
        Ok(())
    }

    /// Marks the version that replaces a private one.
    pub(super) fn inherit_private_mark(&mut self, arrived: &Node) -> ApplyResult<()> {
        if !self.private_lines.remove(&arrived.line) {
            return Ok(());
        }
        self.mark_private(arrived, self.unstaged == Some(arrived.id))
    }

    /// Marks the pin of an entry, unless it has a mark, or was shared before.
    pub(super) fn mark_private(&mut self, arrived: &Node, is_merged: bool) -> ApplyResult<()> {
        if is_empty_file(arrived) {
            return Ok(());
        }
        let Some(pin) = self.keeper_of(arrived)? else { return Ok(()) };
        // The files of a merge share a pin too, but arrive together.
        if self.mark_of(&pin)?.is_some() || !is_merged && self.keeps_other_entry(&pin, arrived.id)? {
            return Ok(());
        }
        let mut claims = Claims::of(self.txn, pin)?;
        if let Some(files) = &mut claims.shares.files {
            files.public = Some(false);
            self.events.extend([claims.store(self.txn)?, Event::TrustChanged]);
        }
        Ok(())
    }

    /// Records the permissions of a top-level folder in its earlier versions, which go by its name until it leaves.
    pub(super) fn restrict_versions(&mut self, leaving: &Node) -> Result<()> {
        if leaving.folder != ROOT
            || leaving.access().is_none()
            || !self.txn.speaks(version::PRIVATE_SUCCESSORS)?
        {
            return Ok(());
        }
        for mut version in self.txn.versions(leaving.line)? {
            if let Some(origin) = version.entry.origin.as_mut().filter(|origin| origin.folder == ROOT) {
                origin.access = narrowed(origin.access.take(), leaving.access());
                self.write(&version)?;
            }
        }
        Ok(())
    }

    fn keeps_other_entry(&mut self, pin: &Pin, entry: EntryId) -> ApplyResult<bool> {
        for id in self.txn.users(&pin.cid, None, Command::MAX_BATCH)? {
            let path = self.indexed(id)?;
            if path.area() == ROOT && path.access().is_none() && path.nodes().all(|node| node.id != entry) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn is_private(&mut self, node: &Node) -> Result<bool> {
        let Some(pin) = self.keeper_of(node)? else { return Ok(false) };
        Ok(self.mark_of(&pin)? == Some(false))
    }

    pub(super) fn mark_of(&self, pin: &Pin) -> Result<Option<bool>> {
        if self.txn.speaks(version::CHANGED_FOLDERS)? {
            return live_mark(&*self.txn, pin);
        }
        Ok(pin.mark())
    }

    fn keeper_of(&mut self, node: &Node) -> Result<Option<Pin>> {
        let Some(keeper) = node.keeper else { return Ok(None) };
        let pin = self.txn.bundle(&keeper.0)?.pin.0;
        self.txn.pin(&pin)
    }
}
