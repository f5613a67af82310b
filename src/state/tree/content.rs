//! The tree as a reason to keep a pin.
//!
//! A pin that only the tree needs is an ordinary record with `only_requested` set and no requests, so
//! allocation, failover and status treat it like any other. From cluster version 10 on, the entries of a pin
//! are one of its [claims](crate::ClaimShares).

use super::apply::{refuse, TreeEditor};
use super::bundle::is_private;
use super::former_pins::{forget_split, inherited_mark, note_split, NewClaim};
use super::{
    is_common, Bundle, Claim, Entry, EntryId, LeaderNote, Lookup, Node, NodePath, ReplicationFactors,
    RestoreLookup as _, StoredCid, DISCARDED, LINKED, ROOT,
};
use crate::claims::{mark_in, ClaimShare, Claims};
use crate::codec::{check_cid, to_peer};
use crate::compat::before_claims;
use crate::store::Table;
use crate::transaction::{ApplyError, ApplyResult, Transaction};
use crate::{names, requests, version, Command, Event, Pin, PinMode, RequestId};
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Error;
use pinfold_base::input::raw;
use std::sync::Arc;

/// Before cluster version 10: deletes the entries of a pin that is being removed.
pub(crate) fn erase(txn: &mut Transaction, cid: &Cid) -> ApplyResult<Vec<Event>> {
    let mut editor = TreeEditor::new(txn, None)?;
    while editor.txn.needs(cid)? {
        editor.erase(cid)?;
    }
    editor.finish()
}

/// Builds the pin for one file of a folder's pin. It inherits the holders and any private mark.
pub fn pin_of_part(whole: &Pin, file: Cid, name: &str) -> Pin {
    let mut part = Pin {
        // The pins of private files have no names.
        name: if whole.name.is_empty() { String::new() } else { raw::shown(name) },
        replication_min: whole.replication_min,
        replication_max: whole.replication_max,
        allocations: whole.allocations.clone(),
        ..Pin::new(file, whole.timestamp)
    };
    part.set_mark(whole.private_mark());
    part
}

/// Most users of a pin that are searched while the log is applied. [`has_common_user`] does so for each file of a split.
pub(super) const SEARCHED_USERS: usize = 32;

/// Whether a file that leaves its folder's pin takes that pin's private mark along. It does not if a common folder has
/// the same content, since the mark would hide that too. In doubt, the content stays private.
pub fn inherits_mark(state: &impl Lookup, known: Option<&Pin>) -> Result<bool, Error> {
    let Some(pin) = known else { return Ok(true) };
    let spares_other_claims = !state.speaks(version::SPLIT_MARKS)?;
    if spares_other_claims && (!pin.only_requested || pin.has_open_request()) {
        return Ok(false);
    }
    let areas: &[EntryId] = if spares_other_claims { &[ROOT, LINKED] } else { &[ROOT] };
    Ok(pin.private_mark().is_some() || !has_common_user(state, &pin.cid, areas)?)
}

pub(super) fn has_common_user(state: &impl Lookup, cid: &Cid, areas: &[EntryId]) -> Result<bool, Error> {
    for id in state.users(cid, None, SEARCHED_USERS)? {
        let Some(path) = state.path_to(id)?.filter(|path| areas.contains(&path.area())) else {
            continue;
        };
        if is_common(state.access(&path)?.as_ref()) {
            return Ok(true);
        }
    }
    Ok(false)
}

impl TreeEditor<'_> {
    pub(super) fn check_pins(&mut self, node: &Node) -> ApplyResult<()> {
        for cid in node.pins() {
            let pin = self.txn.bundle(&cid)?.pin.0;
            if self.txn.get(Table::Pins, &pin.to_bytes())?.is_none() {
                return refuse(Error::not_found(format!(
                    "the content of {:?} was unpinned: add it again",
                    node.name
                )));
            }
        }
        Ok(())
    }

    /// Invalidates any review in progress: it has not seen this command, so it must not lower or release
    /// anything.
    pub(super) fn invalidate_review(&mut self) -> ApplyResult<()> {
        if self.has_claims && self.txn.note(LeaderNote::Review)?.is_some() {
            self.ask_for_review()?;
        }
        Ok(())
    }

    /// Takes the CID from a folder that changes. If its pin was public only through that folder, it has to be split now.
    pub(super) fn drop_cid(&mut self, folder: &mut Entry) -> ApplyResult<()> {
        if folder.own_pin().is_some() && self.txn.speaks(version::CHANGED_FOLDERS)? {
            self.ask_for_review()?;
        }
        folder.content = None;
        Ok(())
    }

    /// Requests a review if the entry's new location needs another number of copies than its pin has for
    /// files.
    pub(super) fn check_copies(&mut self, path: &NodePath) -> ApplyResult<()> {
        let (Some(wanted), Some(keeper)) = (path.copies(), path.node.keeper) else { return Ok(()) };
        let pin = self.txn.bundle(&keeper.0)?.pin.0;
        let files = Claims::load(self.txn, &pin)?.and_then(|claims| claims.shares.files);
        if files.is_none_or(|files| files.copies != wanted) {
            self.ask_for_review()?;
        }
        Ok(())
    }

    pub(super) fn keep(&mut self, new: Pin) -> ApplyResult<()> {
        self.dirty_pins.entry(new.cid).or_default();
        if self.has_claims {
            return self.claim_for_files(new);
        }
        let pin = match self.txn.pin(&new.cid)? {
            None => Pin { requests: Vec::new(), only_requested: true, expire_at: Timestamp::ZERO, ..new },
            Some(old) => old,
        };
        let pin = Pin { mode: PinMode::Recursive, ..pin };
        self.txn.put_pin(&pin)?;
        // For an existing pin too: holders that had lost the content try again.
        self.events.push(Event::Pinned(Arc::new(pin)));
        Ok(())
    }

    /// The holders of `new` have the content, so they are added to the existing holders, which may be gone.
    fn claim_for_files(&mut self, mut new: Pin) -> ApplyResult<()> {
        self.announced.insert(new.cid);
        new.keep_mark(inherited_mark(self.txn, &new.cid, NewClaim::Entry)?);
        self.unbundle(&new.cid)?;
        let Some(mut claims) = Claims::load(self.txn, &new.cid)? else {
            let pin = Pin { requests: Vec::new(), only_requested: true, expire_at: Timestamp::ZERO, ..new };
            // The mark may not fit. No cluster version guards this refusal, since no release can apply such an entry otherwise.
            pin.check().map_err(ApplyError::Answer)?;
            return Ok(self.txn.put_pin(&Pin { mode: PinMode::Recursive, ..pin })?);
        };
        if claims.shares.files.is_some_and(|files| files.copies != new.factors()) {
            self.ask_for_review()?;
        }
        self.invalidate_review()?;
        claims.shares.files = Some(ClaimShare::joined(claims.shares.files, ClaimShare::of(&new)));
        claims.add_holders(&new.allocations);
        if claims.record.is_first_block_only() && self.txn.speaks(version::SPLIT_MARKS)? {
            self.deepened.insert(new.cid);
        }
        claims.record.mode = PinMode::Recursive;
        if !new.origins.is_empty() {
            claims.record.origins = new.origins;
        }
        claims.store(self.txn).map(drop)
    }

    pub(super) fn purge(&mut self) -> ApplyResult<()> {
        // Keep a cursor per folder, since restarting a scan would step over all deleted rows again.
        let mut open = vec![(DISCARDED, Vec::new())];
        for _ in 0..Command::MAX_BATCH {
            let Some((folder, after)) = open.last_mut() else { break };
            let done = match self.txn.children(*folder, after, 1)?.pop() {
                Some(node) => {
                    after.clone_from(&node.key);
                    open.extend(node.is_folder().then(|| (node.id, Vec::new())));
                    Some(node.id).filter(|_| !node.is_folder())
                }
                None => open.pop().map(|(id, _)| id).filter(|id| *id != DISCARDED),
            };
            if let Some(id) = done {
                let path = self.indexed(id)?;
                self.hide_if_restricted(&path)?;
                self.announce_if_link(&path.node);
                self.delete(path)?;
            }
        }
        Ok(())
    }

    /// The end of a share link can change what is public, although the record of its pin stays the same.
    pub(super) fn announce_if_link(&mut self, node: &Node) {
        let is_link = node.folder == LINKED || node.terms.link.is_some();
        if is_link && self.events.last() != Some(&Event::TrustChanged) {
            self.events.push(Event::TrustChanged);
        }
    }

    pub(super) fn erase(&mut self, cid: &Cid) -> ApplyResult<()> {
        for id in self.txn.users(cid, None, Command::MAX_BATCH)? {
            let path = self.indexed(id)?;
            let is_kept = path.node.keeper == Some(StoredCid(*cid));
            if is_kept && (!path.node.is_folder() || self.txn.is_empty(id)?) {
                self.delete(path)?;
                continue;
            }
            let mut new = path.node.clone();
            new.entry.preview = None;
            if is_kept {
                (new.entry.keeper, new.entry.content) = (None, None);
            }
            self.rewrite(&path.node, &new)?;
        }
        self.dirty_pins.remove(cid);
        Ok(())
    }

    pub(super) fn split(&mut self, cid: &Cid) -> ApplyResult<()> {
        let Some(mut whole) = self.txn.pin(cid)? else { return Ok(()) };
        let is_marked = is_private(Some(&whole), &*self.txn)?;
        whole.set_mark(self.mark_of(&whole)?);
        for id in self.txn.users(cid, None, Command::MAX_BATCH)? {
            let mut path = self.indexed(id)?;
            if path.node.is_folder() {
                self.demote(&mut path)?;
            }
            let is_shown = path.area() == ROOT && is_common(path.access());
            let old = path.node;
            let Some(keeper) = old.keeper else { continue };
            if self.txn.bundle(&keeper.0)?.pin.0 != *cid {
                continue;
            }
            // A large folder takes several commands. Meanwhile its pin has this file, but no entry that would hide it.
            let hides_file = !is_shown && !old.is_folder() && self.txn.speaks(version::DEEPENED_PINS)?;
            *self.dirty_pins.entry(keeper.0).or_default() |= hides_file;
            let is_top = path.above.last().is_none_or(|folder| folder.keeper != old.keeper);
            if self.has_claims && is_top && old.is_folder() {
                note_split(self.txn, old.id, &keeper.0, is_marked)?;
            }
            let mut new = old.clone();
            if self.has_claims && old.is_bundled() {
                new.entry.terms.claim = Claim::Ordinary;
            }
            new.entry.content = old.content.filter(|_| !old.is_folder());
            // A CID too long to be pinned contains its content.
            new.entry.keeper = new.cid().filter(|own| check_cid(own).is_ok()).map(StoredCid);
            if let Some(StoredCid(own)) = new.keeper {
                let mut part = pin_of_part(&whole, own, &old.name);
                let known = self.txn.pin(&own)?;
                let keeps_mark = if self.txn.speaks(version::HIDDEN_GARBAGE)? {
                    part.mark().is_some() && inherits_mark(&*self.txn, known.as_ref())?
                } else {
                    self.txn.speaks(version::LASTING_MARKS)? && known.is_none()
                };
                if !keeps_mark {
                    part.set_mark(None);
                }
                self.keep(part)?;
            }
            self.rewrite(&old, &new)?;
        }
        self.dirty_pins.entry(*cid).or_default();
        Ok(self.ask_for_review()?)
    }

    pub(super) fn copies(
        &mut self,
        cid: &Cid,
        factors: ReplicationFactors,
        holders: &[Vec<u8>],
    ) -> ApplyResult<()> {
        let Some(mut pin) = self.txn.pin(cid)? else { return Ok(()) };
        let factors = match pin.is_only_filed() {
            true => factors,
            false => factors.highest(pin.factors()),
        };
        ReplicationFactors(pin.replication_min, pin.replication_max) = factors;
        for holder in holders {
            let holder = to_peer(holder)?;
            if !pin.allocations.contains(&holder) {
                pin.allocations.push(holder);
            }
        }
        if pin.is_everywhere() {
            pin.allocations.clear();
        } else if pin.allocations.is_empty() {
            return Ok(());
        }
        pin.check().map_err(ApplyError::Answer)?;
        self.txn.put_pin(&pin)?;
        self.events.push(Event::Moved(Arc::new(pin)));
        Ok(())
    }

    pub(super) fn recount(
        &mut self,
        cid: &Cid,
        copies: ReplicationFactors,
        holders: &[Vec<u8>],
        may_lower: bool,
    ) -> ApplyResult<()> {
        let Some(mut claims) = Claims::load(self.txn, cid)? else { return Ok(()) };
        let Some(files) = &mut claims.shares.files else { return Ok(()) };
        files.copies = if may_lower { copies } else { copies.highest(files.copies) };
        claims.add_holders(&holders.iter().map(|holder| to_peer(holder)).collect::<Result<Vec<_>, _>>()?);
        self.events.push(claims.store(self.txn)?);
        Ok(())
    }

    /// Transfers a request's number of copies and mark to the entries. Returns whether it did.
    pub(super) fn take_over(&mut self, cid: &Cid, id: u64) -> ApplyResult<bool> {
        let Some(mut claims) = Claims::load(self.txn, cid)? else { return Ok(false) };
        let request = claims.record.requests.iter().find(|known| known.id == id).cloned();
        let share = match &request {
            Some(request) => {
                claims.shares.requests.map(|all| ClaimShare { public: mark_in(&request.metadata), ..all })
            }
            None => claims.shares.pin.take_if(|_| id == 0),
        };
        let Some(mut share) = share else { return Ok(false) };
        if !self.txn.needs(cid)? {
            return Ok(false);
        }
        if !self.has_claims {
            self.events.push(requests::end(self.txn, &RequestId { cid: *cid, id })?);
            return Ok(true);
        }
        if let Some(request) = request {
            names::ended(self.txn, &claims.record, &request)?;
            claims.end_request(&request);
        }
        let added = self.txn.added_index(cid)?;
        share.public.take_if(|mark| added.iter().any(|(_, row)| row.public == Some(*mark)));
        claims.shares.files = Some(ClaimShare::joined(claims.shares.files, share));
        self.events.push(claims.store(self.txn)?);
        Ok(true)
    }

    /// Derives the records of the pins whose entries have changed, and removes those without a claim.
    fn settle(&mut self) -> ApplyResult<()> {
        let mut has_lost_parts = false;
        for (keeper, was_part) in self.dirty_pins.clone() {
            let is_named = !self.txn.naming(&keeper, None, 1)?.is_empty();
            if is_named && was_part {
                has_lost_parts = true;
                super::deleted_files::note(self.txn, &keeper)?;
            }
            if !is_named {
                self.set_bundle(&keeper, &Bundle::only(keeper))?;
            }
        }
        if has_lost_parts {
            self.ask_for_review()?;
        }
        let mut announcements = Vec::new();
        for cid in std::mem::take(&mut self.dirty_pins).into_keys() {
            let Some(mut claims) = Claims::load(self.txn, &cid)? else { continue };
            if self.txn.restore_claim(&cid)?.is_none() && !self.txn.needs(&cid)? {
                claims.shares.files = None;
            }
            self.settle_direct_pin(&mut claims)?;
            claims.needs_label = self.relabelled.contains(&cid);
            let before = claims.record.clone();
            match claims.store(self.txn)? {
                // For an existing pin too: holders that had lost the content try again.
                Event::Moved(pin) if self.announced.contains(&cid) => announcements.push(Event::Pinned(pin)),
                Event::Moved(pin) if *pin == before => {}
                Event::Unpinned(pin) if self.expired.contains(&cid) => self.events.push(Event::Expired(pin)),
                event => self.events.push(event),
            }
        }
        self.events.splice(..0, announcements);
        Ok(())
    }

    /// Removes the pins that nothing needs any more.
    pub(super) fn release(&mut self) -> ApplyResult<()> {
        if self.has_claims {
            return self.settle();
        }
        for (cid, was_part) in std::mem::take(&mut self.dirty_pins) {
            if self.txn.needs(&cid)? {
                if was_part {
                    self.ask_for_review()?;
                }
                continue;
            }
            if let Some(pin) = self.txn.pin(&cid)?.filter(Pin::is_only_filed) {
                self.events.push(before_claims::store_or_remove(self.txn, pin)?);
            }
        }
        Ok(())
    }

    pub(super) fn indexed(&self, id: EntryId) -> ApplyResult<NodePath> {
        Ok(self
            .txn
            .path_to(id)?
            .ok_or_else(|| Error::corrupt(format!("entry {id} of the file tree is missing")))?)
    }

    fn delete(&mut self, path: NodePath) -> ApplyResult<()> {
        let node = self.detach(path)?;
        self.mark_pins_dirty(&node, true);
        if node.is_folder() {
            forget_split(self.txn, node.id)?;
            self.forget_computed(super::computed_folders::FolderView { folder: node.id, reader: 0 })?;
        }
        if node.is_folder() || node.is_bundled() {
            self.forget_unfinished(&node)?;
        }
        Ok(())
    }

    /// Schedules an entry's pins to be re-evaluated when the command ends. Set `is_gone` if it no longer
    /// needs them.
    pub(super) fn mark_pins_dirty(&mut self, node: &Node, is_gone: bool) {
        for cid in node.pins() {
            *self.dirty_pins.entry(cid).or_default() |= is_gone && node.is_bundled() && !node.is_folder();
        }
    }
}
