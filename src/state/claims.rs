//! Claims: the reasons to keep a CID, and the pin record that is derived from them. See decision 35.
//!
//! There are three kinds: the plain pin, the requests of the pinning service, and entries of the file tree.
//! Each kind has its own [`ClaimShare`]. The record has the highest number of copies, is public if any claim
//! is, and is removed with the last claim. Most CIDs have one kind of claim, so the shares get a row only
//! when the record does not imply them. The [claim of an upper cluster](super::upper_pins) uses the plain pin's share.
//!
//! Used from [`CLAIMS`](super::version::CLAIMS) on. This module must never remove a peer from a pin's
//! allocations: the leader does that, once the other holders have verified their copies.

use super::codec::FORMAT_9;
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::tree::{self, direct_pins, Lookup, ReplicationFactors};
use super::upper_pins::{UpperClaim, UpperScope};
use super::{pending_scopes, version, Event, Member, Pin, PinRequest};
use crate::store::{record, Table};
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::planted::{self, Bug};
use pinfold_base::types::{PinMode, PUBLIC_KEY};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Key prefix of the [`ClaimShares`] rows in [`Table::Meta`]; the CID follows.
pub(super) const PREFIX: &[u8] = b"claims/";

/// What one kind of claim asks for. Serialized as is, so the fields must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimShare {
    pub copies: ReplicationFactors,
    /// Requests and added entries can also have a mark in their own metadata.
    pub public: Option<bool>,
}

/// Serialized as is, so the fields must not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimShares {
    pub pin: Option<ClaimShare>,
    pub requests: Option<ClaimShare>,
    pub files: Option<ClaimShare>,
}

/// `None` if the metadata does not say whether content is public.
pub fn mark_in(metadata: &BTreeMap<String, String>) -> Option<bool> {
    metadata.get(PUBLIC_KEY).map(|word| word == "true")
}

fn key(cid: &Cid) -> Vec<u8> {
    [PREFIX, &cid.to_bytes()].concat()
}

impl ClaimShare {
    pub fn of(pin: &Pin) -> ClaimShare {
        ClaimShare { copies: pin.factors(), public: pin.mark() }
    }

    pub fn is_public(self) -> bool {
        self.public == Some(true)
    }

    /// Merges two shares: the higher number of copies wins, and so does the mark of `newer`.
    pub(super) fn joined(known: Option<ClaimShare>, newer: ClaimShare) -> ClaimShare {
        known.map_or(newer, |known| ClaimShare {
            copies: known.copies.highest(newer.copies),
            public: newer.public.or(known.public),
        })
    }

    /// Gives a pin this number of copies and this mark.
    pub fn describe(self, pin: &mut Pin) {
        ReplicationFactors(pin.replication_min, pin.replication_max) = self.copies;
        pin.set_mark(self.public);
    }
}

impl ClaimShares {
    pub fn of(state: &impl Lookup, pin: &Pin) -> Result<ClaimShares> {
        let Some(row) = state.row(&key(&pin.cid))? else { return ClaimShares::implied(state, pin) };
        let mut shares: ClaimShares = record::decode(FORMAT_9, &row)
            .map_err(|fault| fault.into_error("a pin's claims", Kind::Corrupt))?;
        // A tree entry counts as a claim even if the command that created it recorded no share.
        if shares.files.is_none() && state.needs(&pin.cid)? && state.checks_claims()? {
            shares.files = Some(ClaimShare { copies: pin.factors(), public: None });
        }
        Ok(shares)
    }

    /// The shares of a pin without a row: every kind of claim has the record's number of copies, and the
    /// first kind has its mark.
    pub(super) fn implied(state: &impl Lookup, pin: &Pin) -> Result<ClaimShares> {
        let is_requests_own =
            pin.only_requested && pin.requests.iter().any(|request| mark_in(&request.metadata) == pin.mark());
        let mut mark = pin.mark().filter(|_| !is_requests_own);
        let mut share =
            |exists: bool| exists.then(|| ClaimShare { copies: pin.factors(), public: mark.take() });
        Ok(ClaimShares {
            pin: share(!pin.only_requested),
            requests: share(!pin.requests.is_empty()),
            files: share(pin.is_only_filed() || state.needs(&pin.cid)?),
        })
    }

    fn has_unmarked_pin(&self) -> bool {
        self.pin.is_some_and(|pin| pin.public.is_none())
    }

    pub(super) fn all(&self) -> impl Iterator<Item = ClaimShare> {
        [self.pin, self.requests, self.files].into_iter().flatten()
    }
}

/// The claims on one CID while a command changes them.
pub(super) struct Claims {
    /// Its name, metadata and expiry are those of the plain pin, or else of one of the other claims.
    pub(super) record: Pin,
    pub(super) shares: ClaimShares,
    /// Whether the claim that gave the record its name has ended.
    pub(super) needs_label: bool,
    /// The share of the plain pin that this command has ended.
    pub(super) former_pin: Option<ClaimShare>,
    /// Meanwhile `record` lacks it, so that no other claim copies it with the metadata.
    pub(super) upper: Option<UpperClaim>,
    /// The widest scope that `upper` can get, while that is [pending](pending_scopes).
    pub(super) pending_scope: Option<UpperScope>,
    was_pending: bool,
    /// Whether only files and claims that share nothing kept the CID before this command.
    was_for_files: bool,
    /// Whether the record becomes direct when its replaced claims have ended.
    is_direct_later: bool,
    /// Whether the CID is in the index of [replaced pins](super::replacement), or has to enter it.
    pub(super) is_indexed: bool,
    /// Whether the plain pin is [deepened](direct_pins). That ends when it gets a mark.
    pub(super) is_deepened: bool,
    /// Whether requests share the content of that deepened pin.
    pub(super) is_requested: bool,
}

impl Transaction {
    pub(super) fn holders(&self) -> Result<Vec<PeerId>> {
        let mut holders = Vec::new();
        for (_, row) in self.scan(Table::Members, b"", b"\0", super::codec::MAX_ALLOCATIONS)? {
            let member = Member::decode(&row)?;
            holders.extend((!member.witness).then_some(member.peer_id));
        }
        Ok(holders)
    }
}

impl Claims {
    pub(super) fn load(txn: &mut Transaction, cid: &Cid) -> Result<Option<Claims>> {
        txn.pin(cid)?.map(|record| Claims::of(txn, record)).transpose()
    }

    pub(super) fn of(txn: &Transaction, mut record: Pin) -> Result<Claims> {
        let upper = match record.upper_claim() {
            Some(claim) if txn.speaks(version::UPPER_PINS)? => Some(claim),
            _ => None,
        };
        let shares_nothing = upper.is_some() && record.is_unshared_upper_pin();
        let pending_scope = pending_scopes::widest(txn, &record)?;
        if upper.is_some() {
            record.set_upper_claim(None);
        }
        let is_indexed = record.replacements().next().is_some() && txn.speaks(version::REPLACEMENTS)?;
        let shares = ClaimShares::of(txn, &record)?;
        let deepening =
            if shares.has_unmarked_pin() { direct_pins::deepening(txn, &record.cid)? } else { None };
        // A replaced claim gives the record its label only while there is no other.
        Ok(Claims {
            is_deepened: deepening.is_some(),
            is_requested: deepening == Some(direct_pins::Deepening::Requests),
            shares,
            was_for_files: (record.only_requested || shares_nothing) && !record.has_open_request(),
            is_direct_later: is_indexed && record.is_direct_later() && txn.speaks(version::HIDDEN_CLAIMS)?,
            record,
            needs_label: is_indexed,
            former_pin: None,
            upper,
            pending_scope,
            was_pending: pending_scope.is_some(),
            is_indexed,
        })
    }

    /// Puts these peers first among the holders.
    pub(super) fn add_holders(&mut self, holders: &[PeerId]) {
        let allocations = &mut self.record.allocations;
        allocations.retain(|known| !holders.contains(known));
        allocations.splice(..0, holders.iter().copied());
    }

    /// Makes `new` the plain pin.
    pub(super) fn pin(&mut self, mut new: Pin) {
        self.shares.pin = Some(ClaimShare::of(&new));
        if let Some(files) = self.shares.files.as_mut().filter(|_| planted::is(Bug::PinOverrulesFiles)) {
            files.copies = new.factors();
        }
        self.add_holders(&new.allocations);
        new.allocations = std::mem::take(&mut self.record.allocations);
        new.requests = std::mem::take(&mut self.record.requests);
        // Keep the old factors for now: `store` compares them with the ones that it derives.
        ReplicationFactors(new.replication_min, new.replication_max) = self.record.factors();
        self.record = new;
    }

    /// Ends the public marks that replaced claims have kept.
    pub(super) fn unpublish_replaced(&mut self) {
        for claim in self.record.requests.iter_mut().filter(|request| request.is_replaced()) {
            if mark_in(&claim.metadata) == Some(true) {
                claim.metadata.remove(PUBLIC_KEY);
            }
        }
        if let Some(requests) = &mut self.shares.requests {
            requests.public.take_if(|public| *public);
        }
    }

    /// Call this when a request makes a direct pin recursive. The pin's public mark was meant for one block.
    pub(super) fn deepen_for_request(&mut self) {
        self.unpublish_replaced();
        let Some(pin) = self.shares.pin.as_mut().filter(|pin| pin.public != Some(false)) else { return };
        (pin.public, self.is_deepened, self.is_requested, self.is_direct_later) = (None, true, true, false);
        self.record.set_direct_later(false);
    }

    /// Makes the record recursive for good. Another claim's public mark was meant for one block.
    pub(super) fn deepen_for_upper_pin(&mut self) {
        let is_public = self.shares.pin.is_some_and(ClaimShare::is_public);
        if self.record.is_first_block_only() && (is_public || !self.is_upper_pin()) {
            self.deepen_for_request();
            self.is_requested = false;
        }
        (self.record.mode, self.is_direct_later) = (PinMode::Recursive, false);
        self.record.set_direct_later(false);
    }

    /// Ends the plain pin, even if it is an upper cluster's.
    pub(super) fn unpin(&mut self) {
        self.upper.take_if(|claim| claim.is_plain_pin());
        self.former_pin = self.shares.pin.take();
        self.needs_label |= self.former_pin.is_some();
        self.shares.files.take_if(|_| planted::is(Bug::UnpinTakesFiles));
    }

    pub(super) fn end_request(&mut self, ended: &PinRequest) {
        self.record.requests.retain(|request| request.id != ended.id);
        self.needs_label |= self.record.name == ended.name;
    }

    /// Marks one claim as public (the plain pin, if there is one), or all of them as private. Returns the
    /// record.
    pub(super) fn mark(mut self, txn: &mut Transaction, on: bool) -> ApplyResult<Pin> {
        // The mark of a file ends when it is removed or restricted, but that of an upper pin would not.
        let is_for_files = self.is_unshared_upper_pin() && self.shares.files.is_some();
        let marks_added = !on || self.shares.pin.is_none() || is_for_files;
        let has_added = marks_added && tree::mark_added(txn, &self.record.cid, on)?;
        let ClaimShares { pin, requests, files } = &mut self.shares;
        if !on {
            files.iter_mut().for_each(|files| files.public = Some(false));
            self.mark_pins_private();
        } else if let Some(share) =
            [pin, files, requests].into_iter().skip(is_for_files.into()).flatten().find(|_| !has_added)
        {
            share.public = Some(true);
        }
        self.keep(txn)
    }

    /// Marks the plain pin and the requests as private, and leaves the claim of the files as it is.
    pub(super) fn mark_pins_private(&mut self) {
        for share in [&mut self.shares.pin, &mut self.shares.requests].into_iter().flatten() {
            share.public = Some(false);
        }
        for request in &mut self.record.requests {
            request.metadata.remove(PUBLIC_KEY);
        }
    }

    /// Like [`Claims::store`], for callers that know that a claim remains. Returns the record.
    pub(super) fn keep(self, txn: &mut Transaction) -> ApplyResult<Pin> {
        match self.store(txn)? {
            Event::Moved(record) => Ok(Arc::unwrap_or_clone(record)),
            _ => Err(Error::internal("a pin was removed although it has a claim").into()),
        }
    }

    /// Derives the record and stores it, or removes it if no claim is left.
    pub(super) fn store(mut self, txn: &mut Transaction) -> ApplyResult<Event> {
        let cid = self.record.cid;
        if self.is_indexed {
            super::replacement::update_index(txn, &self.record)?;
        }
        self.shares.requests.take_if(|_| self.record.requests.is_empty());
        self.record.only_requested = self.shares.pin.is_none();
        // A replacement turns the plain pin into a request, which would share all of the content.
        let is_replaced = self.is_deepened
            && self.record.only_requested
            && self.record.requests.iter().any(PinRequest::is_replaced);
        if let Some(requests) = self.shares.requests.as_mut().filter(|_| is_replaced) {
            requests.public.get_or_insert(false);
        }
        self.store_upper_claim();
        if self.was_pending || self.pending_scope.is_some() {
            pending_scopes::set(txn, &cid, self.upper.and(self.pending_scope))?;
        }
        if self.shares.files.is_none() {
            tree::deleted_files::forget(txn, &cid)?;
        }
        if self.is_direct_later && self.shares.requests.or(self.shares.files).is_none() {
            self.record.mode = PinMode::Direct;
        }
        let Some(copies) = self.shares.all().map(|share| share.copies).reduce(ReplicationFactors::highest)
        else {
            let was_withheld =
                self.is_deepened && !self.is_requested && txn.speaks(version::REQUESTED_DEPTH)?;
            if self.was_for_files || was_withheld || self.record.mark() == Some(false) {
                super::private_garbage::note(txn)?;
            }
            self.store_deepened(txn)?;
            txn.put(Table::Pins, cid.to_bytes(), None)?;
            txn.replace(key(&cid), None)?;
            return Ok(Event::Unpinned(Arc::new(self.record)));
        };
        if self.needs_label && self.record.only_requested {
            self.relabel(txn)?;
        }
        // The leader does not adjust a folder's pin while it is also a plain pin, so it has to look again
        // now.
        if self.former_pin.is_some() && self.shares.files.is_some() {
            tree::ask_for_review(txn)?;
        }
        let added = if self.shares.files.is_some() { txn.added_index(&cid)? } else { Vec::new() };
        let pin = &mut self.record;
        if pin.only_requested && !added.iter().any(|(_, row)| row.expires == Some(pin.expire_at.secs)) {
            pin.expire_at = Timestamp::ZERO;
        }
        let requested = pin.requests.iter().map(|request| mark_in(&request.metadata));
        let marks = self.shares.all().map(|share| share.public).chain(requested);
        let mut public = marks.chain(added.iter().map(|(_, row)| row.public)).max().flatten();
        let stored = txn.pin(&cid)?;
        // Keep the private mark, or a board that shares everything would publish the remaining claims'
        // content.
        let loses_private_mark = if txn.speaks(version::CHANGED_FOLDERS)? {
            public != Some(false)
                && tree::has_private_mark(&*txn, stored.as_ref())?
                && tree::live_mark_of_claims(&*txn, pin, &self.shares)?.is_none()
        } else {
            let was_private = stored.as_ref().and_then(Pin::mark) == Some(false);
            public.is_none() && was_private && txn.speaks(version::LASTING_MARKS)?
        };
        if loses_private_mark {
            public.get_or_insert(false);
            let ClaimShares { pin, requests, files } = &mut self.shares;
            for share in [pin, requests, files].into_iter().flatten() {
                share.public = Some(false);
            }
        }
        let was_everywhere = pin.is_everywhere();
        ClaimShare { copies, public }.describe(pin);
        if pin.is_everywhere() {
            pin.allocations.clear();
        } else if was_everywhere {
            let others = txn.holders()?.into_iter().filter(|peer| !pin.allocations.contains(peer));
            pin.allocations.extend(others.collect::<Vec<_>>());
        }
        pin.check().map_err(ApplyError::Answer)?;
        if stored.as_ref() != Some(pin) {
            txn.put_pin(pin)?;
        }
        let is_implied = ClaimShares::implied(txn, pin)? == self.shares;
        self.store_deepened(txn)?;
        txn.replace(key(&cid), (!is_implied).then(|| record::encode(FORMAT_9, &self.shares)))?;
        Ok(Event::Moved(Arc::new(self.record)))
    }

    fn store_deepened(&self, txn: &mut Transaction) -> Result<()> {
        let (cid, stays) = (&self.record.cid, self.shares.has_unmarked_pin());
        if stays && self.is_requested && self.record.has_open_request() {
            direct_pins::set_requested(txn, cid)?;
        } else if self.is_deepened {
            direct_pins::set_deepened(txn, cid, stays)?;
        }
        Ok(())
    }

    /// Names the record after a claim that is left.
    fn relabel(&mut self, txn: &Transaction) -> Result<()> {
        let pin = &mut self.record;
        if let Some(added) = txn.first_added(&pin.cid)? {
            added.describe(pin);
        } else if let Some(request) =
            pin.requests.iter().min_by_key(|request| self.is_indexed && request.successor().is_some())
        {
            pin.name.clone_from(&request.name);
            pin.metadata.clone_from(&request.metadata);
        } else {
            pin.metadata.clear();
            if let Some(name) = txn.file_name(&pin.cid)? {
                pin.name = name;
            }
        }
        Ok(())
    }
}
