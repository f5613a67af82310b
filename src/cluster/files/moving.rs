//! What a change of place may do to an entry's readers and to its time in Removed. See decision 43.
//!
//! [`Files::judge_move`] decides for every move, overwrite, restore and rewind. One that takes something out of people's sight, or
//! into a shorter time, leaves a *remnant*: a copy in Removed, as if the entry had been removed where it was.

use super::subtree::own_copies;
use super::Files;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_base::types::FolderAccess;
use pinfold_base::{random, runtime};
use pinfold_state::tree::{
    opens_wider, Entry, EntryId, EntrySetting, NodePath, Op, OpBatch, Remnant, Retention, DERIVED_IDS,
    REMOVED, ROOT, STAGED,
};

/// What an entry would have at a place.
pub(super) struct PlaceSettings<'a> {
    pub(super) access: Option<&'a FolderAccess>,
    /// Seconds in Removed; `None` is the cluster's default.
    pub(super) keep: Option<u64>,
    /// The same of the folder that it would be in.
    pub(super) folder_keep: Option<u64>,
}

fn owner(access: Option<&FolderAccess>) -> Option<&String> {
    access?.owner.as_ref()
}

/// Who could read an entry where it is, or where it was removed.
pub(super) fn readers(trail: &NodePath) -> Option<&FolderAccess> {
    trail.top().and_then(|top| top.origin.as_ref()).map_or(trail.access(), |origin| origin.access.as_ref())
}

/// Its time in Removed, as it is set or was recorded.
fn keep(trail: &NodePath) -> Option<u64> {
    trail.keep().or(trail.top().and_then(|top| top.terms.retention.keep))
}

impl Files {
    /// Refuses what would open a restricted folder, or let an append-only token shorten a time. Otherwise returns whether the
    /// entry must leave a remnant.
    pub(super) fn judge_move(&self, from: &NodePath, to: &PlaceSettings<'_>) -> Result<bool> {
        if ![ROOT, REMOVED].contains(&from.area()) {
            return Ok(false);
        }
        let (name, before) = (&from.node.name, readers(from));
        if from
            .node
            .own_access()
            .is_some_and(|own| opens_wider(Some(own), to.access) && opens_wider(before, to.access))
        {
            return Err(Error::forbidden(format!(
                "{name:?} is restricted, and more people would see it there: lift its permissions at the top level first, or \
                 choose a private folder"
            )));
        }
        let time = |seconds| self.or_default(seconds);
        let is_shortened = time(to.keep) < time(keep(from));
        let is_live = from.area() == ROOT;
        // What is written under its new name would have its time.
        if self.principal.is_append_only()
            && is_live
            && (is_shortened || time(to.keep) < time(to.folder_keep))
        {
            self.principal
                .check_unscoped("move something so that it would stay in Removed for a shorter time")?;
        }
        // A new owner could delete it for good.
        let is_taken =
            opens_wider(to.access, before) || owner(to.access).is_some_and(|new| owner(before) != Some(new));
        // Whoever may delete something for good needs no copy of it.
        let is_theirs = !is_live && self.principal.manages(before);
        Ok((is_taken || is_shortened) && !is_theirs && self.service.local.checks_claims())
    }

    /// Copies an entry aside. Returns the operations that put the copy into Removed, and its id. Unless they are committed,
    /// the leader cleans up.
    pub(super) async fn stage_remnant(&self, from: &NodePath) -> Result<(Vec<Op>, EntryId)> {
        // Ids keep their highest bits, which tell a private folder.
        let mask = random::id()? & !DERIVED_IDS;
        let copy = |folder: EntryId, entry: &Entry| -> Result<(Entry, Vec<Op>)> {
            let copy = Entry { id: entry.id ^ mask, version: 0, copies: own_copies(entry), ..entry.clone() };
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
