//! The claim of an upper cluster that uses this one as its IPFS daemon. See decision 35.
//!
//! Usually the claim is the CID's plain pin. If this cluster has a plain pin of its own, the claim is only noted on that pin,
//! and takes its place when it ends. Both forms are metadata keys, so that exports and backups carry them.

use super::claims::{ClaimShare, Claims};
use super::codec::{check_cid, FORMAT_23};
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::tree::{Lookup, ReplicationFactors, StoredCid, Tree, ROOT};
use super::{pending_scopes, pins, version, Command, Event, Outcome, Pin, PinMode};
use crate::store::{record, Table};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::types::{PUBLIC_KEY, SUCCEEDS_KEY};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The metadata key of a plain pin that only an upper cluster has asked for. Its value is the scope.
const PIN_KEY: &str = "pinfold.upper-pin";
/// The metadata key of a plain pin of this cluster whose CID an upper cluster has pinned too. Its value is the scope,
/// the fewest and the most copies, as in `open,2,3`.
const CLAIM_KEY: &str = "pinfold.upper-claim";
/// Key in [`Table::Meta`] of the time from which upper pins are recorded, in seconds since 1970. Only a cluster that had pins
/// before [`version::UPPER_PINS`] has this row.
const SINCE: &[u8] = b"upper-pins-since";
/// That time until the leader has set it.
const UNDATED: i64 = i64::MAX;
const CHANGE: CommandTag = (FORMAT_23, 0);

/// What an upper pin shows by itself, from most to least. Serialized as is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UpperScope {
    /// As much as any plain pin.
    Open,
    /// Readers of the pin list see it, but it does not count as public for `--all`.
    Unshared,
    /// Nothing: only the other claims decide who may read its content.
    Hidden,
}

const SCOPES: [(UpperScope, &str); 3] =
    [(UpperScope::Open, "open"), (UpperScope::Unshared, "unshared"), (UpperScope::Hidden, "hidden")];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UpperClaim {
    pub scope: UpperScope,
    /// The copies that it gets when it becomes the plain pin; `None` if it is that already. An upper cluster asks for no number,
    /// so a plain pin of this cluster sets it meanwhile.
    pub copies: Option<ReplicationFactors>,
}

impl UpperClaim {
    /// The claim that the metadata of a pin, or of a line of an export, records.
    pub fn in_metadata(metadata: &BTreeMap<String, String>) -> Option<UpperClaim> {
        let scope = |word: &str| SCOPES.into_iter().find(|(_, name)| *name == word).map(|(scope, _)| scope);
        if let Some(word) = metadata.get(PIN_KEY) {
            return Some(UpperClaim { scope: scope(word)?, copies: None });
        }
        let mut words = metadata.get(CLAIM_KEY)?.split(',');
        let scope = scope(words.next()?)?;
        let copies = ReplicationFactors(words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        copies.check().is_ok().then_some(UpperClaim { scope, copies: Some(copies) })
    }

    fn to_metadata(self) -> Option<(String, String)> {
        let (_, name) = SCOPES.into_iter().find(|(scope, _)| *scope == self.scope)?;
        Some(match self.copies {
            None => (PIN_KEY.to_owned(), name.to_owned()),
            Some(ReplicationFactors(min, max)) => (CLAIM_KEY.to_owned(), format!("{name},{min},{max}")),
        })
    }

    pub(super) fn is_plain_pin(self) -> bool {
        self.copies.is_none()
    }
}

impl Pin {
    pub fn upper_claim(&self) -> Option<UpperClaim> {
        UpperClaim::in_metadata(&self.metadata).filter(|_| !self.only_requested)
    }

    pub fn set_upper_claim(&mut self, claim: Option<UpperClaim>) {
        self.metadata.remove(PIN_KEY);
        self.metadata.remove(CLAIM_KEY);
        self.metadata.extend(claim.and_then(UpperClaim::to_metadata));
    }

    /// The scope of its plain pin, if that exists only for an upper cluster.
    pub fn upper_pin(&self) -> Option<UpperScope> {
        self.upper_claim().filter(|claim| claim.is_plain_pin()).map(|claim| claim.scope)
    }

    /// Whether its plain pin is an upper cluster's, and does not count as public for `--all`.
    pub fn is_unshared_upper_pin(&self) -> bool {
        self.upper_pin().is_some_and(|scope| scope != UpperScope::Open)
    }

    /// Whether it has a plain pin that is not just an upper cluster's.
    pub fn has_own_pin(&self) -> bool {
        !self.only_requested && self.upper_pin().is_none()
    }

    /// Turns its plain pin into that of an upper cluster, which has no name, expiry or public mark.
    pub fn make_upper_pin(&mut self, scope: UpperScope) {
        let mark = self.private_mark();
        (self.name, self.metadata, self.expire_at) = (String::new(), [].into(), Timestamp::ZERO);
        self.set_mark(mark);
        self.set_upper_claim(Some(UpperClaim { scope, copies: None }));
    }
}

impl Tree {
    /// A record as it would be without its upper pin, if a common added entry, a request or a replaced pin would then name it.
    pub fn without_upper_pin(&self, mut pin: Pin) -> Result<Pin> {
        if pin.upper_pin().is_none() {
            return Ok(pin);
        }
        let (cid, mark) = (pin.cid, pin.mark());
        pin.only_requested = self.any_added(&cid, |path, added| {
            let is_common = path.area() == ROOT && path.access().is_none();
            if is_common {
                added.describe(&mut pin);
            }
            Ok(is_common)
        })?;
        if let Some(request) =
            pin.requests.iter().find(|request| !pin.only_requested && !request.is_replaced())
        {
            (pin.name, pin.metadata, pin.only_requested) =
                (request.name.clone(), request.metadata.clone(), true);
        }
        pin.only_requested |= !pin.requests.is_empty() && pin.replacements().count() == pin.requests.len();
        pin.set_mark(mark);
        Ok(pin)
    }
}

fn since(state: &impl Lookup) -> Result<Option<i64>> {
    let time = state.row(SINCE)?.map(|row| record::decode(FORMAT_23, &row)).transpose();
    time.map_err(|fault| fault.into_error("the time from which upper pins are recorded", Kind::Corrupt))
}

fn set_since(txn: &mut Transaction, time: i64) -> Result<()> {
    txn.put(Table::Meta, SINCE.to_vec(), Some(record::encode(FORMAT_23, &time)))
}

/// Call this when the cluster reaches [`version::UPPER_PINS`].
pub(super) fn begin(txn: &mut Transaction) -> Result<()> {
    if txn.scan(Table::Pins, b"", b"\0", 1)?.is_empty() {
        return Ok(());
    }
    set_since(txn, UNDATED)
}

/// Whether the leader has yet to propose [`UpperPinChange::Since`].
pub fn needs_date(state: &impl Lookup) -> Result<bool> {
    Ok(since(state)? == Some(UNDATED))
}

/// Whether a plain pin looks like an upper one, and dates from before those were recorded. An upper pin of its CID takes it
/// over, since otherwise no upper unpin would free it.
pub fn is_unrecorded(state: &impl Lookup, pin: &Pin) -> Result<bool> {
    let is_bare = !pin.only_requested
        && pin.name.is_empty()
        && pin.expire_at.is_zero()
        && pin.metadata.keys().all(|key| key == PUBLIC_KEY || key == SUCCEEDS_KEY);
    Ok(is_bare && since(state)?.is_some_and(|since| pin.timestamp.secs <= since))
}

/// The claims on a CID, with an [unrecorded](is_unrecorded) pin as the upper claim.
fn load(txn: &mut Transaction, cid: &cid::Cid) -> Result<Option<Claims>> {
    let Some(mut claims) = Claims::load(txn, cid)? else { return Ok(None) };
    if claims.upper.is_none() && is_unrecorded(&*txn, &claims.record)? {
        claims.upper = Some(UpperClaim { scope: UpperScope::Open, copies: None });
    }
    Ok(Some(claims))
}

/// Refuses an upper pin that may have private files, if it would deepen the plain pin of the record `old`. Every user may read
/// all of a recursive plain pin. Boards check this too, since the log does so only from [`version::PINS_OF_PRIVATE_FOLDERS`] on.
pub fn check_depth(old: Option<&Pin>, upper: &Pin) -> Result<()> {
    if old.is_some_and(|old| old.has_own_pin() && old.is_first_block_only())
        && upper.mode == PinMode::Recursive
    {
        return Err(Error::conflict(format!(
            "an upper pin would make the direct pin of {} recursive, and so may open private files to all users: end any \
             unfinished restore and start all boards of the lower cluster, or remove that pin there",
            upper.cid
        )));
    }
    Ok(())
}

/// Call this before an upper claim is added that is hidden or pending.
fn check_beside_own_pin(txn: &mut Transaction, upper: &Pin) -> ApplyResult<()> {
    if !txn.speaks(version::PINS_OF_PRIVATE_FOLDERS)? {
        return Ok(());
    }
    check_depth(txn.pin(&upper.cid)?.as_ref(), upper).map_err(ApplyError::Answer)
}

/// Adds the upper claim for which `pin` stands, and returns the record.
pub(super) fn add(txn: &mut Transaction, mut pin: Pin, scope: UpperScope) -> ApplyResult<Pin> {
    if scope == UpperScope::Hidden {
        check_beside_own_pin(txn, &pin)?;
    }
    pin.expire_at = Timestamp::ZERO;
    let Some(mut claims) = load(txn, &pin.cid)? else {
        pin.check().map_err(ApplyError::Answer)?;
        txn.put_pin(&pin)?;
        return Ok(pin);
    };
    let is_plain_pin = claims.shares.pin.is_none() || claims.is_upper_pin();
    // A claim that exists keeps its copies.
    let copies = claims.upper_copies().unwrap_or(pin.factors());
    ReplicationFactors(pin.replication_min, pin.replication_max) = copies;
    if claims.record.mode == PinMode::Recursive {
        pin.mode = PinMode::Recursive;
    }
    if pin.mode == PinMode::Recursive {
        claims.deepen_for_upper_pin();
    }
    claims.narrow_upper_scope(scope);
    let scope = claims.upper.map_or(scope, |old| old.scope);
    claims.upper = Some(UpperClaim { scope, copies: (!is_plain_pin).then_some(copies) });
    if is_plain_pin {
        pin.keep_mark(claims.shares.pin.and_then(|old| old.public));
        claims.pin(pin);
    }
    claims.keep(txn)
}

impl Claims {
    /// Whether the plain pin exists only for an upper cluster.
    pub(super) fn is_upper_pin(&self) -> bool {
        self.upper.is_some_and(UpperClaim::is_plain_pin)
    }

    /// As [`Pin::is_unshared_upper_pin`].
    pub(super) fn is_unshared_upper_pin(&self) -> bool {
        self.upper.is_some_and(|claim| claim.is_plain_pin() && claim.scope != UpperScope::Open)
    }

    fn upper_copies(&self) -> Option<ReplicationFactors> {
        self.upper?.copies.or(self.shares.pin.map(|share| share.copies))
    }

    /// Keeps the upper claim beside `new`, a plain pin of this cluster.
    pub(super) fn keep_upper_claim_beside(&mut self, new: &Pin) {
        // The upper pin stays recursive after `new`, although it has asked for one block.
        let deepens = self.record.is_first_block_only() && new.mode == PinMode::Recursive;
        let least = if deepens { UpperScope::Unshared } else { UpperScope::Open };
        let copies = self.upper_copies().or(new.upper_claim().and_then(|claim| claim.copies));
        self.upper = self.upper.or(new.upper_claim()).map(|claim| UpperClaim { copies, ..claim });
        self.narrow_upper_scope(least);
    }

    /// Writes the upper claim into the record. It becomes the plain pin if that has ended.
    pub(super) fn store_upper_claim(&mut self) {
        let Some(claim) = self.upper else { return };
        if self.shares.pin.is_some() {
            return self.record.set_upper_claim(Some(claim));
        }
        let ClaimShare { copies, public } = self.former_pin.unwrap_or(ClaimShare::of(&self.record));
        let copies = claim.copies.unwrap_or(copies);
        self.shares.pin = Some(ClaimShare { copies, public: public.filter(|is_public| !is_public) });
        self.record.only_requested = false;
        self.record.make_upper_pin(claim.scope);
    }
}

/// From [`version::UPPER_PINS`] on. An upper claim is made like any plain pin, by one that [says so](Pin::make_upper_pin).
/// Serialized as is, so new variants must go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpperPinChange {
    /// Ends the upper claim on a CID, and no other; `NotFound` without one.
    End(StoredCid),
    /// Sets the time from which upper pins are recorded, unless that is known.
    Since(i64),
    /// Makes the upper claim for which this encoded pin stands, with a [pending scope](pending_scopes). This and the
    /// following need [`version::PENDING_SCOPES`].
    AddPending(Vec<u8>),
    /// Makes the scopes of these claims pending. Like the following, it ignores a claim that has ended.
    Defer(Vec<StoredCid>),
    /// Has a claim show no more than this.
    Narrow(StoredCid, UpperScope),
    /// Ends the wait of a pending scope, with the result of the search.
    Settle(StoredCid, UpperScope),
}

fn add_pending(txn: &mut Transaction, record: &[u8]) -> ApplyResult<Option<Event>> {
    let pin = Pin::decode(record)?;
    check_beside_own_pin(txn, &pin)?;
    let cid = pins::put(txn, pin, true)?.cid;
    pending_scopes::change(txn, &cid, Claims::defer_upper_scope)?;
    Ok(txn.pin(&cid)?.map(|pin| Event::Pinned(Arc::new(pin))))
}

fn end(txn: &mut Transaction, cid: &cid::Cid) -> ApplyResult<Event> {
    let missing = || ApplyError::Answer(Error::not_found("pin is not part of the pinset"));
    let old = txn.pin(cid)?.ok_or_else(missing)?;
    let mut claims = load(txn, cid)?.filter(|claims| claims.upper.is_some()).ok_or_else(missing)?;
    if claims.is_upper_pin() {
        claims.unpin();
    }
    claims.upper = None;
    Ok(match claims.store(txn)? {
        // Only the record with the claim says who may learn of this event.
        Event::Unpinned(_) => Event::Unpinned(Arc::new(old)),
        kept => kept,
    })
}

impl CommandFamily for UpperPinChange {
    type Model = ();
    const FORMAT: u8 = FORMAT_23;

    fn encode(&self) -> Vec<u8> {
        family::encode(CHANGE, self)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == CHANGE).then(|| encoded.fields()).transpose()
    }

    fn check(&self) -> Result<()> {
        match self {
            UpperPinChange::End(cid) | UpperPinChange::Narrow(cid, _) | UpperPinChange::Settle(cid, _) => {
                check_cid(&cid.0)
            }
            UpperPinChange::Since(_) => Ok(()),
            UpperPinChange::AddPending(record) => match Pin::decode(record) {
                Ok(pin) if pin.upper_pin().is_some() => Ok(()),
                _ => Err(Error::invalid("only the pin of an upper cluster can have a pending scope")),
            },
            UpperPinChange::Defer(cids) if cids.len() > Command::MAX_BATCH => {
                Err(Error::invalid(format!("one command can defer at most {} pins", Command::MAX_BATCH)))
            }
            UpperPinChange::Defer(cids) => cids.iter().try_for_each(|cid| check_cid(&cid.0)),
        }
    }

    fn needs(&self) -> u16 {
        match self {
            UpperPinChange::End(_) | UpperPinChange::Since(_) => version::UPPER_PINS,
            _ => version::PENDING_SCOPES,
        }
    }

    fn needs_disk_space(&self) -> bool {
        matches!(self, UpperPinChange::AddPending(_))
    }

    fn is_one_of_many(key: &[u8]) -> bool {
        key.starts_with(pending_scopes::PREFIX)
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let mut events = Vec::new();
        match self {
            UpperPinChange::End(cid) => events.push(end(txn, &cid.0)?),
            UpperPinChange::Since(time) if needs_date(&*txn)? => set_since(txn, time)?,
            UpperPinChange::Since(_) => {}
            UpperPinChange::AddPending(record) => events.extend(add_pending(txn, &record)?),
            UpperPinChange::Defer(cids) => {
                for cid in cids {
                    events.extend(pending_scopes::change(txn, &cid.0, Claims::defer_upper_scope)?);
                }
            }
            UpperPinChange::Narrow(cid, scope) => {
                events
                    .extend(pending_scopes::change(txn, &cid.0, |claims| claims.narrow_upper_scope(scope))?);
            }
            UpperPinChange::Settle(cid, scope) => {
                events
                    .extend(pending_scopes::change(txn, &cid.0, |claims| claims.settle_upper_scope(scope))?);
                // The leader would find a row without a claim again and again.
                pending_scopes::set(txn, &cid.0, None)?;
            }
        }
        Ok((Outcome::Done, events))
    }
}
