//! Support for programs that save by renaming a new file into place. The new file continues the versions and
//! links of the old.
//!
//! The two are joined only when the old file is deleted. One that is renamed and kept is a file of its own,
//! and keeps its links.

use crate::place::{inherit, IncomingEntry};
use crate::{now, Files, WriteTarget};
use pinfold_base::error::Result;
use pinfold_base::input::path::{is_clutter, Name};
use pinfold_base::runtime::{self, boxed};
use pinfold_peer::network::policy::is_shared_already;
use pinfold_state::tree::{
    continues, Arrival, EntryId, EntryKind, FormerPlace, Lookup as _, MoveRecord, Node, NodePath, Op, Tree,
    REMOVED, ROOT,
};
use pinfold_state::Pin;
use std::time::Duration;

/// Maximum time between renaming the old file and deleting it. It includes the upload of the new one.
const RENAMED_WITHIN: Duration = Duration::from_secs(300);
/// Maximum time between deleting the old file and the request that creates the new one.
const DELETED_WITHIN: Duration = Duration::from_secs(10);
/// How many log entries and moves are searched for the rename.
const RECENT_MOVES: usize = 2_000;
/// How many of the latest removals are searched.
const RECENT_REMOVALS: usize = 100;

fn ago(span: Duration) -> i64 {
    now().saturating_sub(span.as_nanos() as i64)
}

/// The entries removed within `span`, oldest first. After a bulk delete, only the latest ones.
fn recent_removals(tree: &Tree, span: Duration) -> Result<Vec<Node>> {
    let since = |time: i64| tree.children(REMOVED, &time.to_be_bytes(), RECENT_REMOVALS);
    let (mut too_early, mut late_enough) = (ago(span), now());
    let all = since(too_early)?;
    if all.len() < RECENT_REMOVALS {
        return Ok(all);
    }
    // Rows can only be read forwards, so the start of the last page is found by bisection.
    while late_enough - too_early > 1 {
        let middle = too_early.midpoint(late_enough);
        match since(middle)? {
            page if page.len() == RECENT_REMOVALS => too_early = middle,
            page if page.len() < RECENT_REMOVALS / 2 => late_enough = middle,
            page => return Ok(page),
        }
    }
    since(late_enough)
}

fn has_versions(node: &Node) -> bool {
    node.body == EntryKind::File && !is_clutter(&node.name)
}

fn was_deleted_at(old: &Node, folder: EntryId, name: &str) -> bool {
    old.origin.as_ref().is_some_and(|from| !from.replaced && from.folder == folder)
        && old.name == name
        && has_versions(old)
        && old.terms.remnant.is_none()
        && !old.terms.claim.is_unpinned()
}

/// Makes `new` the next version of `old`, by moving it onto its own name.
fn succeeding(old: &Node, new: Node) -> Result<Vec<Op>> {
    let (folder, mut entry) = (new.folder, new.entry.clone());
    let settings = inherit(&mut entry, old, &IncomingEntry::moved(new));
    let moving = Op::moving(&entry, folder, Name::new(&entry.name)?);
    Ok([moving].into_iter().chain(settings.into_iter().map(|setting| Op::Set(entry.id, setting))).collect())
}

impl Files {
    /// Asks [`continues`] about a file to which the caller may have given the name of `old` within `span`.
    fn takes_over(&self, old: &Node, new: &NodePath, span: Duration) -> Result<bool> {
        let from = self.recent_place(&new.node)?;
        let arrival =
            Arrival::TakesName { actor: self.principal.actor(), since: ago(span), from: from.as_ref() };
        continues(&self.tree, new, arrival, old.id, None)
    }

    /// The place that a file has just left.
    fn recent_place(&self, file: &Node) -> Result<Option<FormerPlace>> {
        if file.version == 0 {
            return Ok(None);
        }
        let from = self.service.local.state.applied().index.saturating_sub(RECENT_MOVES as u64);
        let former = self.tree.last_place(file.id, from, RECENT_MOVES)?;
        Ok(former.filter(|former| former.left_at() >= ago(RENAMED_WITHIN)))
    }

    /// Removes a file as replaced, if it was just renamed and another one has its name. Returns whether it
    /// did.
    pub(crate) async fn remove_as_version(&self, old: &NodePath) -> Result<bool> {
        if !has_versions(&old.node) {
            return Ok(false);
        }
        let Some(former) = self.recent_place(&old.node)?.filter(|former| former.restored.is_none()) else {
            return Ok(false);
        };
        let new = self.tree.child(former.folder, &Name::new(&former.name)?.key)?;
        let Some(new) = new.filter(|new| new.id != old.node.id) else { return Ok(false) };
        let Some(new) = self.writable_file(new.id)?.filter(|new| new.access() == old.access()) else {
            return Ok(false);
        };
        // A file that was shared under its new name is not a program's temporary backup.
        if !self.takes_over(&old.node, &new, RENAMED_WITHIN)? || self.tree.is_shared_as_named(&old.node)? {
            return Ok(false);
        }
        self.commit_unless_changed(
            [vec![self.removal(&old.node, true)], succeeding(&old.node, new.node)?].concat(),
        )
        .await
    }

    /// The files that were last deleted and renamed at a place, just before an upload began. Renames are many, so they
    /// are searched only where it matters.
    fn predecessors(&self, folder: EntryId, name: &str, upload: Duration) -> Result<[Option<Node>; 2]> {
        let deleted = recent_removals(&self.tree, DELETED_WITHIN + upload)?
            .into_iter()
            .rfind(|old| was_deleted_at(old, folder, name));
        if !self.service.network.may_share_everything() {
            return Ok([deleted, None]);
        }
        let (from, mut renamed) = (self.applied_index().saturating_sub(RECENT_MOVES as u64), None);
        for moved in self.tree.moves_from(from).take(RECENT_MOVES) {
            let MoveRecord { id, former, .. } = moved?;
            if former.folder == folder
                && former.name == name
                && former.left_at() >= ago(RENAMED_WITHIN + upload)
            {
                renamed = Some(id);
            }
        }
        Ok([deleted, renamed.map(|id| self.tree.node(id)).transpose()?.flatten().filter(has_versions)])
    }

    /// Marks the pin of a file that takes the place of a private one that was just deleted or renamed. The two are
    /// joined only by a later commit, which may never come.
    pub(crate) fn mark_if_resaved(
        &self,
        pin: &mut Pin,
        target: &WriteTarget,
        upload: Duration,
    ) -> Result<()> {
        let Some(name) = &target.name else { return Ok(()) };
        for old in self.predecessors(target.folder, &name.text, upload)?.into_iter().flatten() {
            if self.has_private_keeper(&old)?
                && !self.service.local.find(&pin.cid)?.is_some_and(|own| is_shared_already(&own, &self.tree))
            {
                pin.set_mark(Some(false));
            }
        }
        Ok(())
    }

    /// Makes a new file the next version of one just deleted at the same path. `upload` is how long its
    /// upload took.
    #[boxed]
    pub async fn continue_deleted(&self, new: EntryId, upload: Duration) -> Result<()> {
        let removed = recent_removals(&self.tree, DELETED_WITHIN + upload)?;
        if removed.is_empty() {
            return Ok(());
        }
        let Some(new) = self.writable_file(new)? else { return Ok(()) };
        let was_there = |old: &&Node| {
            was_deleted_at(old, new.node.folder, &new.node.name)
                && old.origin.as_ref().is_some_and(|from| from.access.as_ref() == new.access())
        };
        let Some(old) = removed.iter().rfind(was_there) else { return Ok(()) };
        if !self.takes_over(old, &new, DELETED_WITHIN + upload)? {
            return Ok(());
        }
        // If another file has had the name in between, that file is the successor.
        let (tree, since, folder, name) =
            (self.tree.clone(), old.terms.removed_in, new.node.folder, old.name.clone());
        let left_it = move |moved: MoveRecord| moved.former.folder == folder && moved.former.name == name;
        if runtime::unblock(move || tree.moves_from(since + 1).any(|moved| moved.ok().is_none_or(&left_it)))
            .await
        {
            return Ok(());
        }
        self.commit_unless_changed(succeeding(old, new.node)?).await.map(drop)
    }

    fn writable_file(&self, id: EntryId) -> Result<Option<NodePath>> {
        match self.tree.path_to(id)? {
            Some(file) if file.area() == ROOT && has_versions(&file.node) && self.may_write(&file)? => {
                Ok(Some(file))
            }
            _ => Ok(None),
        }
    }
}
