//! How a move may affect an entry's readers and its retention in Removed. See decision 43.
//!
//! [`Files::judge_move`] decides for every move, overwrite, restore and rewind. A move that hides an entry
//! from some users, or shortens its retention, leaves a *remnant*: a copy in Removed, as if the entry had
//! been removed where it was.

use crate::subtree::own_copies;
use crate::Files;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_base::runtime::boxed;
use pinfold_base::types::FolderAccess;
use pinfold_base::{random, runtime};
use pinfold_state::tree::{
    opens_wider, unfinished_folders, Entry, EntryId, EntrySetting, NodePath, Op, OpBatch, Remnant, Retention,
    DERIVED_IDS, REMOVED, ROOT, STAGED,
};

/// The settings that an entry would have at a destination.
pub(crate) struct PlaceSettings<'a> {
    pub(crate) access: Option<&'a FolderAccess>,
    /// Seconds in Removed; `None` is the cluster's default.
    pub(crate) keep: Option<u64>,
    /// The destination folder's own `keep`.
    pub(crate) folder_keep: Option<u64>,
}

fn owner(access: Option<&FolderAccess>) -> Option<&String> {
    access?.owner.as_ref()
}

/// Who could read an entry where it is, or where it was removed.
pub(crate) fn readers(path: &NodePath) -> Option<&FolderAccess> {
    path.top().and_then(|top| top.origin.as_ref()).map_or(path.access(), |origin| origin.access.as_ref())
}

/// The entry's retention in seconds, as configured or as recorded when it was removed.
fn keep(path: &NodePath) -> Option<u64> {
    path.keep().or(path.top().and_then(|top| top.terms.retention.keep))
}

fn check_opening(folder: &Entry, before: Option<&FolderAccess>, to: Option<&FolderAccess>) -> Result<()> {
    if folder.own_access().is_some_and(|own| opens_wider(Some(own), to) && opens_wider(before, to)) {
        return Err(Error::forbidden(format!(
            "{:?} is restricted, and more people would see it there: lift its permissions at the top level \
             first, or choose a private folder",
            folder.name
        )));
    }
    Ok(())
}

impl Files {
    /// Refuses to move a folder to where more people would see a restricted folder inside it.
    #[boxed]
    pub(crate) async fn check_inner_rights(&self, from: &NodePath, to: Option<&FolderAccess>) -> Result<()> {
        let mut below = self.walk(&from.node);
        while let Some((_, node)) = below.try_next().await? {
            check_opening(&node, from.access(), to)?;
        }
        Ok(())
    }

    /// Refuses a move that would expose a restricted folder, or let an append-only token shorten a retention
    /// period. Otherwise returns whether the entry must leave a remnant.
    pub(crate) fn judge_move(&self, from: &NodePath, to: &PlaceSettings<'_>) -> Result<bool> {
        if ![ROOT, REMOVED].contains(&from.area()) {
            return Ok(false);
        }
        let before = readers(from);
        check_opening(&from.node, before, to.access)?;
        let time = |seconds| self.or_default(seconds);
        let is_shortened = time(to.keep) < time(keep(from));
        let is_live = from.area() == ROOT;
        // Compare with the folder too: anything written under the new name would inherit the entry's
        // retention.
        if self.principal.is_append_only()
            && is_live
            && (is_shortened || time(to.keep) < time(to.folder_keep))
        {
            self.principal
                .check_unscoped("move something so that it would stay in Removed for a shorter time")?;
        }
        // A new owner could delete the entry for good.
        let is_taken =
            opens_wider(to.access, before) || owner(to.access).is_some_and(|new| owner(before) != Some(new));
        // No remnant is needed if the caller could delete the entry permanently anyway.
        let is_theirs = !is_live && self.principal.manages(before);
        Ok((is_taken || is_shortened) && !is_theirs && self.service.local.checks_claims())
    }

    /// Stages a copy of an entry. Returns the operations that put the copy into Removed, and its id. If they
    /// are never committed, the leader cleans up.
    pub(crate) async fn stage_remnant(&self, from: &NodePath) -> Result<(Vec<Op>, EntryId)> {
        // Keep the high bits of the ids, which identify private folders.
        let mask = random::id()? & !DERIVED_IDS;
        let copy = |folder: EntryId, entry: &Entry| -> Result<(Entry, Vec<Op>)> {
            let mut copy =
                Entry { id: entry.id ^ mask, version: 0, copies: own_copies(entry), ..entry.clone() };
            // No restore will fill the copy.
            if entry.is_folder() && unfinished_folders::contains(&self.tree, entry)? {
                copy.content = None;
            }
            let terms = &entry.terms;
            let settings = [
                terms.keep.map(|keep| EntrySetting::Keep(Some(keep))),
                terms.min_boards.map(|count| EntrySetting::MinBoards(Some(count))),
                terms.dormant.clone().map(EntrySetting::Dormant),
            ];
            let settings = settings.into_iter().flatten().map(|setting| Op::Set(copy.id, setting));
            let ops = [Op::put(folder, copy.clone(), true)?].into_iter().chain(settings).collect();
            Ok((copy, ops))
        };
        let origin = from.removed_from().map_or_else(|| from.origin(self.change_time(), false), Box::new);
        let top = Entry { origin: Some(origin), ..(*from.node.entry).clone() };
        let (top, mut ops) = copy(if top.is_folder() { STAGED } else { REMOVED }, &top)?;
        if top.is_folder() {
            let mut batch = OpBatch::default();
            batch.push(ops);
            let mut below = runtime::unblocked(self.tree.walk(from.node.id));
            while let Some((_, node)) = below.try_next().await? {
                self.push(&mut batch, copy(node.folder ^ mask, &node)?.1).await?;
            }
            self.commit(batch.take()).await?;
            ops = vec![Op::moving(&top, REMOVED, Name::new(&top.name)?)];
        }
        let is_protected = from.top().is_some_and(|top| top.terms.retention.is_protected);
        let remnant = Remnant { of: from.node.id, mover: self.principal.author.clone() };
        ops.push(Op::Set(
            top.id,
            EntrySetting::Stay(Retention { keep: keep(from), is_protected, charge: None }),
        ));
        ops.push(Op::Set(top.id, EntrySetting::Remnant(Box::new(remnant))));
        Ok((ops, top.id))
    }
}
