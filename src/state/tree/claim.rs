//! Entries as claims on their content.
//!
//! An *added* entry is a pin and a file in one: pinning its CID changes it, and unpinning ends it. Every
//! other entry is an *ordinary* file, which no pin, unpin or expiry affects. These types are serialized as
//! is, so new variants must go at the end.

use super::apply::{changed, refuse, TreeEditor};
use super::{
    rows, EntryId, Lookup, Node, NodePath, RemovalOrigin, ReplicationFactors, StoredCid, REMOVED, ROOT,
};
use crate::claims::{mark_in, ClaimShare, Claims};
use crate::codec::FORMAT_9;
use crate::store::record;
use crate::transaction::{ApplyError, ApplyResult, Transaction};
use crate::{version, Command, Pin};
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::raw;
use pinfold_base::types::PUBLIC_KEY;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Claim {
    /// Made before cluster version 10. Outside private folders it is presumed to be added.
    #[default]
    Unrecorded,
    Ordinary,
    Added(Box<AddedClaim>),
    /// An added entry in Removed that no longer keeps its content.
    Unpinned(Box<AddedClaim>),
}

/// The pin options of an added entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedClaim {
    pub name: String,
    pub metadata: BTreeMap<String, String>,
    /// Seconds since 1970.
    pub expires: Option<i64>,
    /// Never lowers a number that is set on the entry or above it.
    pub copies: Option<ReplicationFactors>,
    /// The entry may have been meant as an ordinary file, so ending the claim keeps its content in Removed.
    pub is_presumed: bool,
}

/// The part of [`AddedClaim`] that its index row repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedRow {
    pub expires: Option<i64>,
    pub public: Option<bool>,
}

/// Why the claim of an added entry ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimEnd {
    Unpin,
    /// Like `Unpin`, but only if the entry still has this expiry.
    Expiry(i64),
    /// It goes to Removed with its content.
    Removal,
}

impl Claim {
    pub fn added(&self) -> Option<&AddedClaim> {
        match self {
            Claim::Added(added) => Some(added),
            _ => None,
        }
    }

    pub fn is_unpinned(&self) -> bool {
        matches!(self, Claim::Unpinned(_))
    }

    pub(super) fn check(&self) -> Result<()> {
        match self {
            Claim::Added(added) | Claim::Unpinned(added) => added.check(),
            Claim::Unrecorded | Claim::Ordinary => Ok(()),
        }
    }
}

impl AddedClaim {
    /// The name, metadata and expiry of a pin.
    pub fn of(pin: &Pin) -> AddedClaim {
        AddedClaim {
            name: pin.name.clone(),
            metadata: pin.metadata.clone(),
            expires: (!pin.expire_at.is_zero()).then_some(pin.expire_at.secs),
            ..AddedClaim::default()
        }
    }

    /// Gives a pin its name, metadata and expiry.
    pub fn describe(&self, pin: &mut Pin) {
        pin.name.clone_from(&self.name);
        pin.metadata.clone_from(&self.metadata);
        pin.expire_at = self.expires.map_or(Timestamp::ZERO, Timestamp::from_secs);
    }

    pub fn mark_public(&mut self) {
        self.metadata.insert(PUBLIC_KEY.to_owned(), true.to_string());
    }

    /// Removes a public mark. A private one stays.
    pub fn unmark(&mut self) {
        if mark_in(&self.metadata) == Some(true) {
            self.metadata.remove(PUBLIC_KEY);
        }
    }

    pub(super) fn check(&self) -> Result<()> {
        let mut pin = Pin::new(Cid::default(), Timestamp::ZERO);
        self.describe(&mut pin);
        pin.check()?;
        self.copies.map_or(Ok(()), ReplicationFactors::check)
    }

    pub(super) fn row(&self) -> Vec<u8> {
        record::encode(FORMAT_9, &AddedRow { expires: self.expires, public: mark_in(&self.metadata) })
    }
}

impl AddedRow {
    pub(super) fn decode(row: &[u8]) -> Result<AddedRow> {
        record::decode(FORMAT_9, row).map_err(|fault| fault.into_error("a file's claim", Kind::Corrupt))
    }
}

impl Transaction {
    /// The newest added entry of a CID.
    pub(crate) fn first_added(&self, cid: &Cid) -> Result<Option<AddedClaim>> {
        let Some((id, _)) = self.added_index(cid)?.into_iter().next() else { return Ok(None) };
        Ok(self.node(id)?.and_then(|node| node.terms.claim.added().cloned()))
    }

    /// The name for an ordinary file's pin; empty if the file is restricted.
    pub(crate) fn file_name(&self, cid: &Cid) -> Result<Option<String>> {
        let Some(id) = self.users(cid, None, 1)?.pop() else { return Ok(None) };
        let Some(path) = self.path_to(id)? else { return Ok(None) };
        if self.is_restricted(&path)? {
            return Ok(Some(String::new()));
        }
        Ok((!path.node.is_bundled()).then(|| raw::shown(&path.node.name)))
    }
}

/// Changes the public marks of a CID's added entries. Returns whether any entry was marked.
pub(crate) fn mark_added(txn: &mut Transaction, cid: &Cid, on: bool) -> ApplyResult<bool> {
    let mut editor = TreeEditor::new(txn, None)?;
    let mut ids = editor.txn.added_rows(cid, usize::MAX)?;
    ids.truncate(if on { Command::MAX_BATCH } else { usize::MAX });
    let spares_restricted = on && editor.txn.checks_claims()?;
    // A mark in Removed shares nothing, and would keep the files in use from getting one.
    let mut spares_removed = false;
    if on && !ids.is_empty() && editor.txn.speaks(version::MARKS_IN_USE)? {
        for id in editor.txn.users(cid, None, Command::MAX_BATCH)? {
            spares_removed |= editor.indexed(id)?.shows_to_everybody(cid);
        }
    }
    let mut has_any = false;
    for (id, _) in &ids {
        let path = editor.indexed(*id)?;
        if spares_restricted && editor.txn.is_restricted(&path)? || spares_removed && path.area() != ROOT {
            continue;
        }
        has_any = true;
        let old = path.node;
        let mut new = old.clone();
        if let Claim::Added(added) = &mut new.entry.terms.claim {
            added.metadata.insert(PUBLIC_KEY.to_owned(), on.to_string());
        }
        editor.rewrite(&old, &new)?;
    }
    Ok(has_any)
}

impl TreeEditor<'_> {
    pub(super) fn claim(&mut self, id: EntryId, claim: Claim) -> ApplyResult<()> {
        let Some(mut path) = self.txn.path_to(id)? else { return refuse(changed()) };
        match claim {
            Claim::Ordinary if path.node.terms.claim.added().is_some() => self.keep_mark(&path.node)?,
            Claim::Added(_) if path.node.own_pin().is_none() => return refuse(changed()),
            Claim::Unpinned(_) => {
                return refuse(Error::invalid("only an unpin can release a file's content"))
            }
            _ => {}
        }
        if claim == Claim::Ordinary {
            self.demote(&mut path)?;
        }
        self.set_claim(&mut path.node, claim)?;
        self.restrict(&mut path)
    }

    /// In a restricted folder an added entry has no public mark, and in a private one it becomes an ordinary
    /// file.
    pub(super) fn restrict(&mut self, path: &mut NodePath) -> ApplyResult<()> {
        if path.area() != ROOT || path.access().is_none() || path.node.terms.claim.added().is_none() {
            return Ok(());
        }
        if self.txn.is_private(path)? {
            return self.demote(path);
        }
        self.unmark_added(&mut path.node)
    }

    pub(super) fn unmark_added(&mut self, node: &mut Node) -> ApplyResult<()> {
        let Some(added) = node.terms.claim.added().filter(|added| mark_in(&added.metadata) == Some(true))
        else {
            return Ok(());
        };
        let mut added = Box::new(added.clone());
        added.metadata.remove(PUBLIC_KEY);
        self.set_claim(node, Claim::Added(added))
    }

    /// Preserves the mark, so that overwriting a public file with the same bytes does not unpublish it.
    fn keep_mark(&mut self, node: &Node) -> ApplyResult<()> {
        let public = node.terms.claim.added().and_then(|added| mark_in(&added.metadata));
        let Some(cid) = node.own_pin().filter(|_| public.is_some()) else { return Ok(()) };
        let Some(mut claims) = Claims::load(self.txn, &cid)? else { return Ok(()) };
        claims.shares.files = claims.shares.files.map(|files| ClaimShare { public, ..files });
        claims.store(self.txn).map(drop)
    }

    pub(super) fn repin(&mut self, id: EntryId, from: &AddedClaim, added: AddedClaim) -> ApplyResult<()> {
        let Some((mut path, old)) = self.added(id)?.filter(|(path, old)| path.area() == ROOT && old == from)
        else {
            return refuse(changed());
        };
        let Some(cid) = path.node.own_pin() else { return refuse(changed()) };
        let Some(mut claims) = Claims::load(self.txn, &cid)? else { return refuse(changed()) };
        if added.copies != old.copies {
            self.ask_for_review()?;
        }
        if claims.shares.pin.is_none() {
            added.describe(&mut claims.record);
        }
        // An unrecorded entry's mark was stored on its pin. From now on, only the one in `added` counts.
        if path.node.terms.claim == Claim::Unrecorded {
            claims.shares.files = claims.shares.files.map(|files| ClaimShare { public: None, ..files });
        }
        let claim = Claim::Added(Box::new(AddedClaim { is_presumed: old.is_presumed, ..added }));
        self.set_claim(&mut path.node, claim)?;
        self.restrict(&mut path)?;
        self.announced.insert(cid);
        claims.store(self.txn).map(drop)
    }

    pub(super) fn end_claim(&mut self, id: EntryId, ending: ClaimEnd) -> ApplyResult<()> {
        let found = self.added(id)?;
        if let ClaimEnd::Expiry(at) = ending {
            if found.as_ref().is_none_or(|(_, added)| added.expires != Some(at)) {
                // An ancestor may have become private. Demote the entry, so that it does not come due again.
                let path = self.txn.path_to(id)?.filter(|_| found.is_none());
                return path.map_or(Ok(()), |mut path| self.demote(&mut path));
            }
            self.expired.extend(found.as_ref().and_then(|(path, _)| path.node.own_pin()));
        }
        let Some((mut path, added)) = found else { return refuse(changed()) };
        let added = Box::new(AddedClaim { expires: None, ..added });
        if added.is_presumed || ending == ClaimEnd::Removal {
            if path.node.terms.claim != Claim::Unrecorded {
                self.set_claim(&mut path.node, Claim::Added(added))?;
            }
            return if path.area() == ROOT { self.remove(path, false) } else { Ok(()) };
        }
        self.relabelled.extend(path.node.own_pin());
        self.mark_pins_dirty(&path.node, false);
        let mut origin = self.origin_of(&path);
        if self.txn.speaks(version::ENDING_MARKS)? {
            self.unmark(&path.node)?;
            if let Some(earlier) = path.top().and_then(|top| top.origin.as_ref()) {
                origin.access.clone_from(&earlier.access);
            }
        }
        self.hide_preview_if_restricted(&path, path.node.preview)?;
        let mut node = self.detach(path)?;
        node.entry.origin = Some(origin);
        node.entry.terms.claim = Claim::Unpinned(added);
        node.entry.keeper = None;
        node.entry.preview = None;
        self.attach(Node { folder: REMOVED, ..node }, false)
    }

    /// Where an entry is, or where it was if it is in Removed.
    fn origin_of(&self, path: &NodePath) -> Box<RemovalOrigin> {
        let mut origin = path.origin(self.at.unwrap_or_default(), false);
        match path.top().and_then(|top| top.origin.as_ref()) {
            Some(earlier) if path.node.folder == REMOVED => origin = earlier.clone(),
            Some(earlier) => {
                let below = path.nodes().skip(2).map(|node| node.name.as_str());
                origin.path = [earlier.path.as_str()].into_iter().chain(below).collect::<Vec<_>>().join("/");
            }
            None => {}
        }
        origin
    }

    /// Gives an entry another pin. Only what is in an unpinned folder can be left without one.
    pub(super) fn rekeep(&mut self, id: EntryId, keeper: Option<StoredCid>) -> ApplyResult<()> {
        let Some(path) = self.txn.path_to(id)? else { return refuse(changed()) };
        let is_released = path.top().is_some_and(|top| top.terms.claim.is_unpinned() && top.keeper.is_none());
        if keeper.is_none() && !is_released {
            return refuse(changed());
        }
        let mut new = path.node.clone();
        new.entry.keeper = keeper;
        let dropped = new.entry.preview.take_if(|_| keeper.is_none());
        self.hide_preview_if_restricted(&path, dropped)?;
        if new.terms.claim == Claim::Unrecorded {
            new.entry.terms.claim = Claim::Ordinary;
        }
        self.check_pins(&new)?;
        self.mark_pins_dirty(&path.node, true);
        let was_private =
            self.txn.speaks(crate::version::SOURCE_IDENTITIES)? && self.is_private(&path.node)?;
        self.rewrite(&path.node, &new)?;
        if was_private {
            self.mark_private(&new, new.is_bundled())?;
        }
        Ok(())
    }

    /// Turns an added entry into an ordinary file with the same number of copies.
    pub(super) fn demote(&mut self, path: &mut NodePath) -> ApplyResult<()> {
        let Some(added) = path.node.terms.claim.added() else { return Ok(()) };
        let copies = if added.copies.is_some() { path.copies() } else { path.node.copies };
        let old = path.node.clone();
        path.node.entry.copies = copies;
        path.node.entry.terms.claim = Claim::Ordinary;
        self.mark_pins_dirty(&old, false);
        Ok(self.rewrite(&old, &path.node)?)
    }

    /// Makes the added folders above an entry ordinary, because something in them changes.
    pub(super) fn demote_above(&mut self, path: &mut NodePath) -> ApplyResult<()> {
        for depth in 0..path.above.len() {
            if path.above[depth].terms.claim.added().is_some() {
                let mut folder =
                    NodePath { above: path.above[..depth].to_vec(), node: path.above[depth].clone() };
                self.demote(&mut folder)?;
                path.above[depth] = folder.node;
            }
        }
        Ok(())
    }

    fn added(&self, id: EntryId) -> Result<Option<(NodePath, AddedClaim)>> {
        let Some(path) = self.txn.path_to(id)? else { return Ok(None) };
        Ok(self.txn.claim_of(&path)?.map(|added| (path, added)))
    }

    fn set_claim(&mut self, node: &mut Node, claim: Claim) -> ApplyResult<()> {
        let old = node.clone();
        node.entry.terms.claim = claim;
        node.check().map_err(ApplyError::Answer)?;
        self.mark_pins_dirty(&old, false);
        Ok(self.rewrite(&old, node)?)
    }
}

/// Reads one page of the index of added entries. Returns those that expire, and the cursor for the next page,
/// if any.
pub fn expiries(state: &impl Lookup, after: &[u8]) -> Result<(Vec<(EntryId, i64)>, Option<Vec<u8>>)> {
    let page = state.rows(rows::ADDED, after, Command::MAX_BATCH)?;
    let mut found = Vec::new();
    for (key, row) in &page {
        let id = rows::split_id(&key[key.len().saturating_sub(size_of::<EntryId>())..])?.0;
        found.extend(AddedRow::decode(row)?.expires.map(|at| (!id, at)));
    }
    Ok((found, page.get(Command::MAX_BATCH - 1).map(|(key, _)| key.clone())))
}
