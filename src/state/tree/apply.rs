//! Applies operations to entries. Everything goes through `attach` and `detach`, which maintain the indexes
//! and the totals of the ancestor folders.

use super::mirrors::{MirrorLookup as _, Mirroring};
use super::succession::Arrival;
use super::{
    fits_at, is_area, rows, Claim, EntryId, EntryKind, EntrySetting, EntryTerms, ExpectedEntry, FileEvent,
    LeaderNote, Lookup, Node, NodePath, Op, PlacedBy, PreviewTerms, RemovalOrigin, Retention, Viewer,
    DERIVED_IDS, DISCARDED, LINKED, REMOVED, ROOT, STAGED,
};
use crate::codec::to_peer;
use crate::family::CommandFamily as _;
use crate::store::Table;
use crate::transaction::{ApplyError, ApplyResult, Transaction};
use crate::{version, Event, LinkChange};
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{too_deep, MAX_DEPTH};
use pinfold_base::planted::{self, Bug};
use pinfold_base::types::FolderAccess;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) struct TreeEditor<'d> {
    pub(super) txn: &'d mut Transaction,
    /// `None` where the command has no time.
    pub(super) at: Option<i64>,
    /// Whether the cluster version has claims.
    pub(super) has_claims: bool,
    pub(super) events: Vec<Event>,
    /// Keepers whose entries have changed, each with whether part of its content is no longer needed.
    pub(super) dirty_pins: BTreeMap<Cid, bool>,
    /// Of these, the ones that were pinned again.
    pub(super) announced: BTreeSet<Cid>,
    /// The ones that were direct pins before this command.
    pub(super) deepened: BTreeSet<Cid>,
    /// The ones whose added entry was unpinned.
    pub(super) relabelled: BTreeSet<Cid>,
    /// The ones whose added entry has expired.
    pub(super) expired: BTreeSet<Cid>,
    /// The quota usage of each affected folder before this command.
    pub(super) sizes: BTreeMap<EntryId, u64>,
    /// The lines whose marked version this command has replaced.
    pub(super) marked_lines: BTreeSet<EntryId>,
    /// The same for private marks.
    pub(super) private_lines: BTreeSet<EntryId>,
    /// The entry that this command has last taken out of an upload.
    pub(super) unstaged: Option<EntryId>,
    /// Whether the command comes from an append-only token.
    protects: bool,
    actor: Option<u64>,
    /// By line, the entry that this command has just replaced, until its successor arrives.
    pub(super) replaced: BTreeMap<EntryId, EntryId>,
    /// What this command has moved.
    moved: BTreeSet<EntryId>,
    pub(super) mirroring: Mirroring,
    /// By line, the sources whose folders this command has replaced, each with its folder's permissions.
    pub(super) offered_lines: BTreeMap<EntryId, (EntryId, Option<FolderAccess>)>,
    /// The same, by the id of the folder that has taken the offer over.
    pub(super) inherited_offers: BTreeMap<EntryId, (EntryId, Option<FolderAccess>)>,
}

pub(super) fn refuse<T>(error: Error) -> ApplyResult<T> {
    Err(ApplyError::Answer(error))
}

pub(super) fn changed() -> Error {
    Error::conflict("someone else has just replaced, moved or removed it: look again, and repeat the change")
}

impl<'d> TreeEditor<'d> {
    pub(super) fn new(txn: &'d mut Transaction, at: Option<i64>) -> Result<Self> {
        Ok(TreeEditor {
            has_claims: txn.has_claims()?,
            mirroring: txn.mirroring()?,
            offered_lines: BTreeMap::new(),
            inherited_offers: BTreeMap::new(),
            txn,
            at,
            events: Vec::new(),
            dirty_pins: BTreeMap::new(),
            announced: BTreeSet::new(),
            deepened: BTreeSet::new(),
            relabelled: BTreeSet::new(),
            expired: BTreeSet::new(),
            sizes: BTreeMap::new(),
            marked_lines: BTreeSet::new(),
            private_lines: BTreeSet::new(),
            unstaged: None,
            protects: false,
            actor: None,
            replaced: BTreeMap::new(),
            moved: BTreeSet::new(),
        })
    }

    pub(super) fn apply(&mut self, op: Op) -> ApplyResult<()> {
        self.guard_mirrors(&op)?;
        match op {
            Op::Mirror(step) => self.mirror(step),
            Op::UnmarkContent { cid, top } => self.unmark_content(&cid.0, top),
            Op::DeletedFiles(keeper) | Op::MissingFiles(keeper) => {
                if !self.txn.naming(&keeper.0, None, 1)?.is_empty() {
                    self.dirty_pins.insert(keeper.0, true);
                    if matches!(op, Op::MissingFiles(_)) {
                        super::deleted_files::note_missing(self.txn, &keeper.0)?;
                    }
                }
                Ok(())
            }
            Op::NoDeletedFiles { pin, review } => {
                if self.txn.note(LeaderNote::Review)? == Some(review) {
                    self.events.push(Event::TrustChanged);
                    super::deleted_files::forget(self.txn, &pin.0)?;
                    self.finish_folders_of(&pin.0)?;
                }
                Ok(())
            }
            Op::Put { folder, key, entry, rebuilds } => self.put(Node { folder, key, entry }, rebuilds),
            Op::Move { what, folder, key, name, line } => {
                let path = self.expect_unchanged(what)?;
                if self.txn.path_to(folder)?.is_some_and(|to| to.nodes().any(|above| above.id == what.id)) {
                    return refuse(Error::invalid(
                        "a folder cannot be moved into itself: choose another one",
                    ));
                }
                if path.node.terms.claim.is_unpinned() {
                    return refuse(Error::not_found(format!(
                        "{:?} was unpinned: restore it from Removed, or add it again",
                        path.node.name
                    )));
                }
                let arrival = Arrival::of_move(&path, line);
                self.note_move(&path, line)?;
                self.unmark_if_hidden(&path, folder)?;
                self.restrict_versions(&path.node)?;
                self.unstaged = Some(what.id).filter(|_| path.area() == STAGED);
                if let Some(keeper) = self.unstaged.and(path.node.keeper) {
                    self.recheck_direct_pin(keeper.0)?;
                }
                if path.area() == ROOT && line != path.node.line && !self.replaced.contains_key(&line) {
                    self.note_private_line(line)?;
                }
                let mut entry = self.detach(path)?.entry;
                (entry.name, entry.line) = (name, line);
                self.moved.insert(entry.id);
                self.carry_rights(&mut entry, folder)?;
                self.arrive(Node { folder, key, entry }, false, arrival)
            }
            Op::Remove { what, replaced } => self.remove(self.expect_unchanged(what)?, replaced),
            Op::Discard(what) => {
                let path = self.expect_unchanged(what)?;
                self.note_discard(&path)?;
                self.announce_if_link(&path.node);
                let node = self.detach(path)?;
                self.attach(Node { folder: DISCARDED, ..node }, false)
            }
            Op::Set(id, setting) => self.set(id, setting),
            Op::Purge => self.purge(),
            Op::ReplacesPrivate(line) => {
                self.private_lines.insert(line);
                Ok(())
            }
            Op::HideGarbage(cid) => Ok(self.set_hidden_garbage(&cid.0, true)?),
            Op::ForgetGarbage(cid) => Ok(self.set_hidden_garbage(&cid.0, false)?),
            Op::NoteComputed(view, cid) => Ok(self.note_computed(view, &cid.0)?),
            Op::RequestDepth(cid) => Ok(self.request_depth(&cid.0)?),
            Op::Unfinished(id, is_unfinished) => Ok(self.set_unfinished(id, is_unfinished)?),
            Op::ConfirmDepth(cid) => Ok(self.confirm_depth(&cid.0)?),
            Op::ExpectPrivate => Ok(self.expect_private()?),
            Op::Restore(step) => self.restore(step),
            Op::Keep(record) => self.keep(crate::Pin::decode(&record)?),
            // The command was proposed just before the cluster version was raised to have claims.
            Op::Erase(_) if self.has_claims => refuse(changed()),
            Op::Erase(cid) => self.erase(&cid.0),
            Op::Split(cid) => self.split(&cid.0),
            Op::Copies { cid, factors, holders } if self.has_claims => {
                self.recount(&cid.0, factors, &holders, false)
            }
            Op::Copies { cid, factors, holders } => self.copies(&cid.0, factors, &holders),
            Op::TakeOver(cid, request) => self.take_over(&cid.0, request).map(drop),
            Op::Review => Ok(self.ask_for_review()?),
            Op::Note { note, from, to } if self.txn.note(note)? == from => {
                Ok(self.txn.put(Table::Meta, rows::note(note), to)?)
            }
            Op::Note { .. } => Ok(()),
            Op::Claim(id, claim) => self.claim(id, claim),
            Op::Repin { id, from, to } => self.repin(id, &from, *to),
            Op::End(id, ending) => self.end_claim(id, ending),
            Op::Rekeep(id, keeper) => self.rekeep(id, keeper),
            Op::Rebundle { keeper, from, to, review } => self.rebundle(&keeper.0, &from, &to, review),
            Op::Recount { cid, factors, holders, review } => {
                let may_lower = self.txn.note(LeaderNote::Review)? == review;
                self.recount(&cid.0, factors, &holders, may_lower)
            }
            Op::Adopt { cid, request, is_replaced } => {
                let requests = self.txn.pin(&cid.0)?.map(|pin| pin.requests).unwrap_or_default();
                let has_changed =
                    requests.iter().any(|known| known.id == request && known.is_replaced() != is_replaced);
                if has_changed || !self.take_over(&cid.0, request)? {
                    return refuse(changed());
                }
                Ok(())
            }
            Op::AdoptLink(id) => LinkChange::TakeBack(id).apply(self.txn).map(drop),
            Op::Protect => {
                self.protects = true;
                Ok(())
            }
            Op::Actor(actor) => {
                self.actor = Some(actor);
                Ok(())
            }
            Op::Spend(link, bytes) => self.spend(link, bytes),
            Op::ForgetMove { index, id } => Ok(self.txn.replace(rows::moved(index, id), None)?),
            Op::ForgetAttributes { id, index } => {
                Ok(self.txn.replace(rows::attributes_until(id, index), None)?)
            }
            Op::NoteMove(id, former) => Ok(self.note_former(id, &former)?),
            Op::Check => Ok(rows::ask_for_check(self.txn)?),
            Op::PinOwn { id, kept_by, record } => {
                self.pin_own(id, kept_by, record.as_deref().map(crate::Pin::decode).transpose()?)
            }
            Op::DropCopy { cid, board, verified } => {
                let verified = verified.iter().map(|peer| to_peer(peer)).collect::<Result<Vec<_>>>()?;
                self.drop_copy(&cid.0, to_peer(&board)?, &verified)
            }
        }
    }

    pub(super) fn remove(&mut self, path: NodePath, replaced: bool) -> ApplyResult<()> {
        let at = self.at.unwrap_or_default();
        let mut origin = match &path.node.origin {
            _ if path.area() == ROOT => path.origin(at, replaced),
            Some(origin) if path.node.folder == REMOVED => origin.clone(),
            _ if path.area() == REMOVED
                && path.is_promised()
                && self.txn.speaks(version::HIDDEN_CLAIMS)? =>
            {
                return self.remove_from_removed(path, replaced)
            }
            _ => return refuse(changed()),
        };
        origin.at = at;
        let source = self.mirroring.offers.get(&path.node.id).filter(|_| replaced);
        self.offered_lines
            .extend(source.map(|source| (path.node.line, (*source, path.node.access().cloned()))));
        if self.unmark(&path.node)? && replaced {
            self.marked_lines.insert(path.node.line);
        }
        if replaced && path.area() == ROOT {
            self.replaced.insert(path.node.line, path.node.id);
            self.note_private_mark(&path)?;
        } else {
            self.restrict_versions(&path.node)?;
        }
        let stay =
            if path.area() == ROOT { Retention::of(&path, self.protects) } else { path.node.terms.retention };
        let mut node = self.detach(path)?;
        node.entry.terms.retention = stay;
        node.entry.origin = Some(origin);
        self.attach(Node { folder: REMOVED, ..node }, false)
    }

    /// Makes something in a removed folder an item of its own, with that folder's readers and time.
    fn remove_from_removed(&mut self, path: NodePath, replaced: bool) -> ApplyResult<()> {
        let Some((origin, top)) = path.removed_from().zip(path.top()) else { return refuse(changed()) };
        let origin =
            RemovalOrigin { folder: path.node.folder, at: self.at.unwrap_or_default(), replaced, ..origin };
        let stay = top.terms.retention;
        let stay = Retention {
            keep: path.keep().or(stay.keep),
            is_protected: stay.is_protected || self.protects,
            charge: stay.charge.map(|(folder, _)| (folder, path.node.size)),
        };
        let mut node = self.detach(path)?;
        node.entry.terms.retention = Retention { charge: None, ..stay };
        node.entry.origin = Some(Box::new(origin));
        let id = node.id;
        self.attach(Node { folder: REMOVED, ..node }, false)?;
        // Its bytes have counted all along, so they cannot exceed the quota now.
        self.set(id, EntrySetting::Stay(stay))
    }

    /// Checks quotas and releases content. Both go by the end result, so a file can be replaced in a full
    /// folder.
    pub(super) fn finish(mut self) -> ApplyResult<Vec<Event>> {
        for (id, before) in &self.sizes {
            let Some(node) = self.txn.node(*id)?.filter(|node| node.used() > *before) else { continue };
            if let Some(quota) =
                node.as_folder().and_then(|folder| folder.quota).filter(|quota| node.used() > *quota)
            {
                return refuse(Error::too_large(format!(
                    "this would exceed the quota of {:?} by {} bytes: remove something there, or raise the quota",
                    node.name,
                    node.used() - quota
                )));
            }
        }
        self.release()?;
        Ok(self.events)
    }

    pub(super) fn expect_private(&mut self) -> Result<()> {
        self.events.push(Event::TrustChanged);
        crate::private_garbage::note(self.txn)
    }

    pub(super) fn ask_for_review(&mut self) -> Result<()> {
        rows::ask_for_review(self.txn)
    }

    fn expect_unchanged(&self, what: ExpectedEntry) -> ApplyResult<NodePath> {
        let is_same =
            |path: &NodePath| path.node.version == what.version || planted::is(Bug::EntryWithoutCompare);
        match self.txn.path_to(what.id)?.filter(is_same) {
            Some(path) if !is_area(what.id) && path.area() != DISCARDED => Ok(path),
            _ => refuse(changed()),
        }
    }

    fn put(&mut self, mut node: Node, rebuilds: bool) -> ApplyResult<()> {
        if self.txn.node(node.id)?.is_some() {
            return refuse(changed());
        }
        self.check_pins(&node)?;
        if let Some(keeper) = node.keeper.filter(|keeper| !self.announced.contains(&keeper.0)) {
            self.keep_bundle(&keeper.0)?;
            self.invalidate_review()?;
        }
        let claim = if self.has_claims { Claim::Ordinary } else { Claim::Unrecorded };
        node.entry.terms =
            EntryTerms { claim, preview: self.copied_preview(&node)?, ..EntryTerms::default() };
        if let EntryKind::Folder(folder) = &mut node.entry.body {
            (folder.files, folder.height, node.entry.size) = (0, 0, 0);
        }
        self.attach(node, rebuilds)
    }

    fn set(&mut self, id: EntryId, setting: EntrySetting) -> ApplyResult<()> {
        let drops_removed_cids =
            matches!(setting, EntrySetting::Form(_)) && self.txn.speaks(version::DEEPENED_PINS)?;
        let is_open = |path: &NodePath| match setting {
            // A restore also sets these on entries in Removed.
            EntrySetting::MinBoards(_) | EntrySetting::Keep(_) | EntrySetting::Dormant(_) => true,
            EntrySetting::Remnant(_)
            | EntrySetting::Emptied(_)
            | EntrySetting::KeptFor(_)
            | EntrySetting::KeptAtLeast(_) => path.node.folder == REMOVED,
            EntrySetting::Stay(_) => {
                path.node.folder == REMOVED && path.node.terms.retention.charge.is_none()
            }
            EntrySetting::Link(_) => path.node.folder == LINKED,
            // A half-restored folder must not come back from Removed with its CID.
            EntrySetting::Form(_) if drops_removed_cids && path.area() == REMOVED => true,
            _ => path.area() == ROOT,
        };
        let Some(mut path) = self.txn.path_to(id)?.filter(is_open) else {
            return refuse(changed());
        };
        let is_restricted = matches!(setting, EntrySetting::Access(Some(_)));
        if let EntrySetting::Access(access) = &setting {
            self.unmark_if_restricted(&path.node, access.as_ref())?;
            self.renew_inherited_offer(id, access.as_ref())?;
        }
        if is_restricted && path.node.id < DERIVED_IDS && self.txn.checks_claims()? {
            self.unmark_added(&mut path.node)?;
        } else if is_restricted || matches!(setting, EntrySetting::Form(_)) {
            self.demote(&mut path)?;
            self.demote_above(&mut path)?;
        }
        match setting {
            EntrySetting::Keep(keep) | EntrySetting::Stay(Retention { keep, .. }) => {
                self.note_keep(&mut path, keep)?
            }
            EntrySetting::KeptFor(keep) | EntrySetting::KeptAtLeast(keep) => {
                self.note_keep(&mut path, Some(keep))?
            }
            _ => {}
        }
        let charge = match setting {
            EntrySetting::Stay(stay) if self.txn.checks_claims()? => self.charge_restored(stay)?,
            _ => None,
        };
        let old = path.node.clone();
        let entry = &mut *path.node.entry;
        match (setting, &mut entry.body) {
            (EntrySetting::Modified(at) | EntrySetting::Emptied(at), _) => entry.modified = at,
            (EntrySetting::Mode(mode), _) => entry.mode = Some(mode),
            (EntrySetting::Attributes { modified, mode }, _) => {
                (entry.modified, entry.mode) = (modified, mode)
            }
            (EntrySetting::Copies(copies), _) => {
                entry.copies = copies;
                if let Claim::Added(added) = &mut entry.terms.claim {
                    added.copies = None;
                }
            }
            (EntrySetting::MinBoards(count), _) => entry.terms.min_boards = count,
            (EntrySetting::Keep(keep), _) => entry.terms.keep = keep,
            (EntrySetting::Stay(stay), _) => entry.terms.retention = Retention { charge, ..stay },
            (EntrySetting::KeptFor(keep), _) => {
                entry.terms.retention.keep = old.terms.retention.keep.max(Some(keep))
            }
            (EntrySetting::KeptAtLeast(keep), _) => {
                entry.terms.longest_keep = old.terms.longest_keep.max(Some(keep))
            }
            (EntrySetting::Link(terms), _) => entry.terms.link = Some(terms),
            (EntrySetting::Remnant(remnant), _) => entry.terms.remnant = Some(remnant),
            (EntrySetting::Dormant(dormant), _) => entry.terms.dormant = Some(dormant),
            (EntrySetting::Property(name, Some(xml)), _) => drop(entry.properties.insert(name, xml)),
            (EntrySetting::Property(name, None), _) => drop(entry.properties.remove(&name)),
            (EntrySetting::Preview(cid), EntryKind::File) => entry.preview = Some(cid),
            (EntrySetting::CountedPreview(preview), EntryKind::File) => {
                entry.preview = preview.map(|(cid, _)| cid);
                entry.terms.preview = preview.map_or_else(PreviewTerms::default, |(_, bytes)| PreviewTerms {
                    bytes: bytes.into(),
                    attached: self.at.filter(|_| self.protects),
                });
            }
            (EntrySetting::Quota(quota), EntryKind::Folder(folder)) if old.folder == ROOT => {
                folder.quota = quota
            }
            (EntrySetting::Access(access), EntryKind::Folder(folder)) if old.folder == ROOT => {
                folder.access = access
            }
            (EntrySetting::Form(form), EntryKind::Folder(folder)) => {
                folder.form = form;
                self.drop_cid(entry)?;
                for above in &mut path.above {
                    self.drop_cid(&mut above.entry)?;
                    self.write(above)?;
                }
            }
            (EntrySetting::Quota(_) | EntrySetting::Access(_), _) => {
                return refuse(Error::invalid(
                    "only top-level folders have quotas and permissions: name one of those",
                ))
            }
            (EntrySetting::Preview(_) | EntrySetting::CountedPreview(_) | EntrySetting::Form(_), _) => {
                return refuse(Error::invalid(format!("{:?} cannot have this setting", old.name)))
            }
        }
        path.node.check().map_err(ApplyError::Answer)?;
        self.check_pins(&path.node)?;
        self.count_preview(&mut path, old.terms.preview.bytes)?;
        self.dirty_pins.extend(old.preview.map(|cid| (cid.0, false)));
        self.hide_preview_if_restricted(&path, old.preview.filter(|_| old.preview != path.node.preview))?;
        if self.protects && path.area() == ROOT {
            self.note_attributes(&old, &path)?;
        }
        self.emit_event("changed", &path);
        Ok(self.rewrite(&old, &path.node)?)
    }

    pub(super) fn attach(&mut self, node: Node, rebuilds: bool) -> ApplyResult<()> {
        self.arrive(node, rebuilds, Arrival::Joins)
    }

    fn arrive(&mut self, mut node: Node, rebuilds: bool, arrival: Arrival<'_>) -> ApplyResult<()> {
        let is_open = |to: &NodePath| {
            let is_in_use = to.area() == ROOT || planted::is(Bug::PutIntoRemovedFolder);
            to.node.is_folder() && (is_in_use || to.above.is_empty() || rebuilds && to.area() != DISCARDED)
        };
        let Some(to) = self.txn.path_to(node.folder)?.filter(is_open) else {
            return refuse(Error::not_found(
                "the folder has just been removed: restore it, or choose another one",
            ));
        };
        let id = node.id.to_be_bytes();
        if node.folder == REMOVED {
            let at = node.origin.as_ref().map_or(0, |origin| origin.at.max(0));
            node.key = [at.to_be_bytes(), id].concat();
        } else if node.folder != ROOT && is_area(node.folder) {
            node.key = id.to_vec();
        } else {
            node.entry.origin = None;
        }
        if node.folder != REMOVED {
            node.entry.terms.retention = Retention::default();
            node.entry.terms.remnant = None;
        }
        let has_actor =
            node.body == EntryKind::File || node.folder == REMOVED && self.txn.speaks(version::REMOVED_BY)?;
        let actor = self.actor.filter(|_| has_actor && !rebuilds);
        node.entry.terms.placed = actor.zip(self.at).map(|(actor, at)| PlacedBy { actor, at });
        let is_dated = self.has_claims && node.folder == REMOVED;
        node.entry.terms.removed_in = self.txn.batch.applied.filter(|_| is_dated).unwrap_or_default().index;
        if let (EntryKind::Folder(folder), false) = (&mut node.entry.body, is_area(node.folder)) {
            (folder.access, folder.quota) = (None, None);
        }
        if self.txn.child(node.folder, &node.key)?.is_some() {
            return refuse(Error::conflict(format!("{:?} already exists: choose another name", node.name)));
        }
        let mut path = to.down(node);
        if !fits_at(self.txn, &path.node, path.above.len(), |_| true)? {
            return refuse(too_deep());
        }
        if let EntryKind::Folder(folder) = &mut path.node.entry.body {
            // Clamp an overestimated height, so that the ancestors do not inherit it.
            folder.height = folder.height.min((MAX_DEPTH - path.above.len()) as u16);
        }
        self.index(&path.node, true)?;
        self.write(&path.node)?;
        self.emit_event("put", &path);
        if self.has_claims && path.area() == ROOT {
            self.restrict(&mut path)?;
            self.check_copies(&path)?;
            self.relink(&path, arrival)?;
            self.inherit_private_mark(&path.node)?;
            if Viewer::Other.sees(path.node.access()) || !self.txn.speaks(version::ENDING_MARKS)? {
                self.inherit_mark(&path.node)?;
                self.inherit_offer(&path.node)?;
            } else if self
                .offered_lines
                .get(&path.node.line)
                .is_some_and(|(_, access)| access.as_ref() == path.node.access())
                && self.txn.speaks(version::RESTORED_DELETIONS)?
            {
                self.inherit_offer(&path.node)?;
            }
        }
        self.count(&mut path, true, rebuilds)?;
        self.charge(path.node.terms.retention, true)
    }

    /// Takes a node out of its folder. Its contents stay under its id.
    pub(super) fn detach(&mut self, mut path: NodePath) -> ApplyResult<Node> {
        self.index(&path.node, false)?;
        self.txn.put(Table::Meta, rows::entry(path.node.folder, &path.node.key), None)?;
        self.emit_event("removed", &path);
        self.discharge_part(&mut path)?;
        self.count(&mut path, false, false)?;
        self.charge(path.node.terms.retention, false)?;
        path.node.entry.version = path.node.version.wrapping_add(1);
        Ok(path.node)
    }

    /// Updates the ancestors' totals after a node was attached or detached.
    fn count(&mut self, path: &mut NodePath, is_attached: bool, rebuilds: bool) -> ApplyResult<()> {
        if !rebuilds {
            self.demote_above(path)?;
        }
        let NodePath { above, node } = path;
        let apply = if is_attached { u64::wrapping_add } else { u64::wrapping_sub };
        let mut height = node.as_folder().map_or(0, |folder| folder.height);
        for folder in above.iter_mut().rev() {
            let used = folder.used();
            let entry = &mut *folder.entry;
            let EntryKind::Folder(totals) = &mut entry.body else { continue };
            if totals.quota.is_some() && !rebuilds {
                self.sizes.entry(entry.id).or_insert(used);
            }
            height = height.saturating_add(1);
            totals.height = totals.height.max(height);
            totals.files = apply(totals.files, node.files());
            entry.size = apply(entry.size, node.size);
            entry.terms.preview.bytes = apply(entry.terms.preview.bytes, node.terms.preview.bytes);
            entry.terms.longest_keep =
                entry.terms.longest_keep.max(node.terms.keep).max(node.terms.longest_keep);
            if !rebuilds {
                self.drop_cid(entry)?;
                entry.modified = self.at.filter(|_| entry.id == node.folder).unwrap_or(entry.modified);
            }
            self.write(folder)?;
        }
        Ok(())
    }

    /// Changes a node in place.
    pub(super) fn rewrite(&mut self, old: &Node, new: &Node) -> Result<()> {
        if !old.pins().eq(new.pins())
            || old.terms.claim != new.terms.claim
            || old.terms.link != new.terms.link
        {
            self.index(old, false)?;
            self.index(new, true)?;
        }
        self.write(new)
    }

    pub(super) fn write(&mut self, node: &Node) -> Result<()> {
        self.txn.put(Table::Meta, rows::entry(node.folder, &node.key), Some(node.encode()))
    }

    fn index(&mut self, node: &Node, is_there: bool) -> Result<()> {
        let mut rows = rows::indexes(node).into_iter();
        rows.try_for_each(|(key, value)| self.txn.put(Table::Meta, key, is_there.then_some(value)))
    }

    pub(super) fn emit_event(&mut self, change: &'static str, path: &NodePath) {
        if path.area() == ROOT {
            let is_transient =
                change == "removed" && path.above.iter().any(|folder| self.moved.contains(&folder.id));
            let event = FileEvent { change, path: path.path(), access: path.access().cloned(), is_transient };
            self.events.push(Event::File(Arc::new(event)));
        }
    }
}
