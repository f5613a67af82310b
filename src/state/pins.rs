//! Commands that add, move and remove pins.

use super::claims::{self, Claims};
use super::codec::{check_cid, from_seconds, to_cid, to_seconds, PinV1, FORMAT, FORMAT_2, FORMAT_9};
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::moves::{check_mentions, MovesV2, Reallocation};
use super::pin::{Pin, PinMode};
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::tree::{self, Lookup as _};
use super::types::{Event, Outcome};
use super::upper_pins::{self, UpperClaim, UpperScope};
use super::{names, version, Command};
use crate::compat::before_claims;
use crate::store::record::Blob;
use crate::store::Table;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::planted::{self, Bug};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq)]
pub enum PinChange {
    /// Put this pin (whole record, options already resolved and allocated).
    Put(Box<Pin>),
    /// Put many pins in one entry (bulk import); at most [`Command::MAX_BATCH`].
    PutMany(Vec<Pin>),
    /// Remove this pin and its requests; `NotFound` ("pin is not part of the pinset") when absent. Before
    /// [`version::CLAIMS`] it deletes the files that it keeps.
    Remove(Cid),
    /// Remove this pin only if it still has exactly this expiry (proposed by the leader).
    Expire(Cid, Timestamp),
    /// Move pins to other holders, each only if its allocations are still what the move says; at most
    /// [`Command::MAX_BATCH`]. Proposed by the leader. From [`version::REALLOCATE`] on.
    Move(Vec<Reallocation>),
    /// Make these the plain pins of their CIDs; at most [`Command::MAX_BATCH`]. Their holders are added to
    /// the existing ones. Replaces `Put` and `PutMany` from [`version::CLAIMS`] on.
    Claim(Vec<Pin>),
}

const PUT: CommandTag = (FORMAT, 0);
const REMOVE: CommandTag = (FORMAT, 1);
const EXPIRE: CommandTag = (FORMAT, 2);
const PUT_MANY: CommandTag = (FORMAT, 4);
const MOVE: CommandTag = (FORMAT_2, 2);
const CLAIM: CommandTag = (FORMAT_9, 0);

impl CommandFamily for PinChange {
    type Model = ();

    const FORMAT: u8 = FORMAT_9;

    fn encode(&self) -> Vec<u8> {
        match self {
            PinChange::Put(pin) => family::encode(PUT, &PinV1::of(pin)),
            PinChange::PutMany(pins) => {
                family::encode(PUT_MANY, &pins.iter().map(PinV1::of).collect::<Vec<_>>())
            }
            PinChange::Claim(pins) => family::encode(CLAIM, &pins.iter().map(PinV1::of).collect::<Vec<_>>()),
            PinChange::Remove(cid) => family::encode(REMOVE, &Blob::from(cid.to_bytes())),
            PinChange::Expire(cid, at) => {
                family::encode(EXPIRE, &(Blob::from(cid.to_bytes()), to_seconds(*at)))
            }
            PinChange::Move(moves) => family::encode(MOVE, &MovesV2::of(moves)),
        }
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        let pins =
            || encoded.fields::<Vec<PinV1<'_>>>()?.into_iter().map(PinV1::into_pin).collect::<Result<_>>();
        Ok(Some(match encoded.form {
            PUT => PinChange::Put(Box::new(encoded.fields::<PinV1<'_>>()?.into_pin()?)),
            PUT_MANY => PinChange::PutMany(pins()?),
            CLAIM => PinChange::Claim(pins()?),
            REMOVE => PinChange::Remove(to_cid("the cid of an unpin", &encoded.fields::<Blob<'_>>()?.0)?),
            EXPIRE => {
                let (cid, at): (Blob<'_>, _) = encoded.fields()?;
                PinChange::Expire(to_cid("the cid of an expiry", &cid.0)?, from_seconds(at))
            }
            MOVE => PinChange::Move(encoded.fields::<MovesV2<'_>>()?.into_moves()?),
            _ => return Ok(None),
        }))
    }

    fn check(&self) -> Result<()> {
        let batch = |what: &str, size: usize| match size > Command::MAX_BATCH {
            true => Err(Error::invalid(format!(
                "a batch of {size} {what}; {} are allowed in one command",
                Command::MAX_BATCH
            ))),
            false => Ok(()),
        };
        match self {
            PinChange::Put(pin) => pin.check(),
            PinChange::PutMany(pins) | PinChange::Claim(pins) => {
                batch("pins", pins.len())?;
                pins.iter().try_for_each(Pin::check)
            }
            PinChange::Remove(cid) | PinChange::Expire(cid, _) => check_cid(cid),
            PinChange::Move(moves) => {
                batch("moves", moves.len())?;
                check_mentions(moves.iter().map(|m| m.from.len() + m.to.len()).sum())?;
                moves.iter().try_for_each(Reallocation::check)
            }
        }
    }

    fn needs(&self) -> u16 {
        match self {
            PinChange::Move(_) => version::REALLOCATE,
            PinChange::Claim(_) => version::CLAIMS,
            _ => version::FIRST,
        }
    }

    fn needs_disk_space(&self) -> bool {
        matches!(self, PinChange::Put(_) | PinChange::PutMany(_) | PinChange::Claim(_))
    }

    fn is_never_refused(&self) -> bool {
        let is_accepted = |pin: &Pin| {
            let mut marked = pin.clone();
            marked.keep_mark(Some(false));
            let copies = Some(tree::ReplicationFactors(i32::MAX, i32::MAX));
            marked.set_upper_claim(Some(UpperClaim { scope: UpperScope::Unshared, copies }));
            // The plain pin that is there may have no room for an upper claim.
            pin.mode == PinMode::Recursive && pin.upper_pin().is_none() && marked.check().is_ok()
        };
        match self {
            PinChange::Put(pin) => is_accepted(pin),
            PinChange::PutMany(pins) | PinChange::Claim(pins) => pins.iter().all(is_accepted),
            PinChange::Expire(..) | PinChange::Move(_) => true,
            PinChange::Remove(_) => false,
        }
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        match self {
            PinChange::Put(pin) => put(txn, *pin, false)
                .map(|pin| (Outcome::Pin(Box::new(pin.clone())), vec![Event::Pinned(Arc::new(pin))])),
            PinChange::PutMany(pins) => put_many(txn, pins, false),
            PinChange::Claim(pins) => put_many(txn, pins, true),
            PinChange::Remove(cid) => remove(txn, &cid, None),
            PinChange::Expire(cid, expiry) => remove(txn, &cid, Some(expiry.trunc())),
            PinChange::Move(moves) => move_all(txn, moves),
        }
    }

    fn is_one_of_many(key: &[u8]) -> bool {
        key.starts_with(claims::PREFIX)
    }
}

/// Stores one pin, keeping existing requests, and returns it as stored. Unless `claim` is set, a pin without
/// other claims is replaced entirely, including its holders.
pub(super) fn put(txn: &mut Transaction, pin: Pin, claim: bool) -> ApplyResult<Pin> {
    let mut pin = Pin { requests: Vec::new(), only_requested: false, ..pin.as_stored() };
    pin.check().map_err(ApplyError::Answer)?;
    let kind = if pin.upper_pin().is_some() { tree::NewClaim::UpperPin } else { tree::NewClaim::Pin };
    let inherited = tree::inherited_mark(txn, &pin.cid, kind)?;
    let has_upper_pins = txn.speaks(version::UPPER_PINS)?;
    if let Some(scope) = pin.upper_pin().filter(|_| has_upper_pins) {
        pin.keep_mark(inherited);
        return upper_pins::add(txn, pin, scope);
    }
    if let Some(mut claims) = Claims::load(txn, &pin.cid)? {
        if claims.is_indexed
            && claims.record.mode == PinMode::Recursive
            && txn.speaks(version::HIDDEN_CLAIMS)?
        {
            // Beside files the pin would never become direct, and a public mark would cover the replaced content.
            let is_unpublished =
                claims.record.mark().map_or(txn.speaks(version::REQUESTED_DEPTH)?, |public| !public);
            let opens_more = claims.shares.files.is_some() || pin.mark() == Some(true) && is_unpublished;
            let is_direct = pin.mode == PinMode::Direct
                && !claims.record.is_recursive_for_good()
                && !(opens_more && pin.is_first_block_only() && txn.speaks(version::SPLIT_MARKS)?);
            claims.record.set_direct_later(is_direct);
            if is_direct {
                pin.mode = PinMode::Recursive;
            }
        }
        if pin.mode == PinMode::Direct && claims.record.mode == PinMode::Recursive {
            return Err(ApplyError::Answer(Error::conflict(
                "cannot repin a CID which is already pinned in recursive mode (new pin is pinned as direct). Unpin it first.",
            )));
        }
        if txn.speaks(version::LASTING_MARKS)? {
            pin.keep_mark(claims.shares.pin.and_then(|old| old.public));
        }
        // The mark of a replaced direct pin was meant for one block.
        let deepens = claims.record.mode == PinMode::Direct
            && claims.record.is_first_block_only()
            && pin.mode == PinMode::Recursive;
        if claims.is_indexed && deepens && txn.speaks(version::REQUESTED_DEPTH)? {
            claims.unpublish_replaced();
        }
        if claims.is_indexed {
            pin.keep_mark(claims.record.replaced_mark());
        }
        pin.keep_mark(inherited);
        let is_shared = claims.shares.files.is_some() || claims.shares.requests.is_some();
        // A deepened pin can outlast its requests, and a mark has to end its row.
        let is_deepened = claims.is_deepened && txn.speaks(version::REQUESTED_DEPTH)?;
        if has_upper_pins {
            claims.keep_upper_claim_beside(&pin);
        }
        if claim || is_deepened || claims.upper.is_some() || is_shared && txn.has_claims()? {
            claims.pin(pin);
            return claims.keep(txn);
        }
        pin.requests = claims.record.requests;
    } else {
        pin.keep_mark(inherited);
    }
    // An inherited mark can take the metadata past its limit, and such a record cannot be read.
    if txn.speaks(version::REPINNED_MARKS)? {
        pin.check().map_err(ApplyError::Answer)?;
    }
    txn.put_pin(&pin)?;
    Ok(pin)
}

/// Puts many pins, all or none; the error names the pin that was refused.
fn put_many(txn: &mut Transaction, pins: Vec<Pin>, claim: bool) -> ApplyResult<(Outcome, Vec<Event>)> {
    let is_list = pins.len() > 1 || !claim;
    let mut events = Vec::with_capacity(pins.len());
    for pin in pins {
        let cid = pin.cid;
        let pin = put(txn, pin, claim).map_err(|failure| match failure {
            ApplyError::Answer(error) if is_list => ApplyError::Answer(error.context(format!("pin {cid}"))),
            other => other,
        })?;
        events.push(Event::Pinned(Arc::new(pin)));
    }
    Ok((Outcome::Done, events))
}

/// Applies each move whose pin still has the expected allocations.
fn move_all(txn: &mut Transaction, moves: Vec<Reallocation>) -> ApplyResult<(Outcome, Vec<Event>)> {
    let mut events = Vec::with_capacity(moves.len());
    for Reallocation { cid, from, to } in moves {
        let Some(mut pin) = txn.pin(&cid)? else { continue };
        // A pin that is replicated everywhere has no allocations to change.
        let moved = pin.allocations != from && !planted::is(Bug::MoveWithoutCompare);
        if pin.is_everywhere() || moved || from == to {
            continue;
        }
        pin.allocations = to;
        txn.put_pin(&pin)?;
        events.push(Event::Moved(Arc::new(pin)));
    }
    Ok((Outcome::Moved(events.len() as u32), events))
}

/// Removes a pin. With `expiry`, it does so only if the pin still has exactly that expiry; losing a race with
/// another change is not an error.
fn remove(txn: &mut Transaction, cid: &Cid, expiry: Option<Timestamp>) -> ApplyResult<(Outcome, Vec<Event>)> {
    let old = txn.pin(cid)?;
    if let Some(expiry) = expiry {
        let prolonged = |pin: &Pin| pin.expire_at != expiry && !planted::is(Bug::ExpiryWithoutCompare);
        let early = planted::is(Bug::ExpiryByLocalClock) && expiry > planted::now();
        if expiry.is_zero() || early || old.as_ref().is_none_or(prolonged) {
            return Ok((Outcome::Done, Vec::new()));
        }
    }
    let Some(old) = old else {
        return Err(ApplyError::Answer(Error::not_found("pin is not part of the pinset")));
    };
    if txn.has_claims()? {
        return end_claims(txn, old, expiry.is_some());
    }
    if expiry.is_some() && (!old.requests.is_empty() || txn.needs(cid)?) {
        let event = before_claims::store_or_remove(txn, Pin { only_requested: true, ..old })?;
        return Ok((Outcome::Done, vec![event]));
    }
    for request in &old.requests {
        names::ended(txn, &old, request)?;
    }
    txn.put(Table::Pins, cid.to_bytes(), None)?;
    let (outcome, old) = (Outcome::Pin(Box::new(old.clone())), Arc::new(old));
    let mut events = vec![if expiry.is_some() { Event::Expired(old) } else { Event::Unpinned(old) }];
    events.extend(tree::erase(txn, cid)?);
    Ok((outcome, events))
}

/// Ends the plain pin and, unless it has expired, the requests. Files stay, and so does the claim of an upper cluster if there
/// is anything else to end.
fn end_claims(txn: &mut Transaction, old: Pin, has_expired: bool) -> ApplyResult<(Outcome, Vec<Event>)> {
    if has_expired && old.only_requested {
        return Ok((Outcome::Done, Vec::new()));
    }
    if old.is_only_filed() {
        return Err(ApplyError::Answer(Error::not_found("pin is not part of the pinset")));
    }
    let mut claims = Claims::of(txn, old.clone())?;
    if !claims.is_upper_pin() || old.requests.is_empty() {
        claims.unpin();
    }
    if !has_expired {
        for request in &old.requests {
            names::ended(txn, &old, request)?;
            claims.end_request(request);
        }
    }
    let event = match claims.store(txn)? {
        Event::Unpinned(_) if has_expired => Event::Expired(Arc::new(old.clone())),
        Event::Unpinned(_) => Event::Unpinned(Arc::new(old.clone())),
        kept if has_expired => return Ok((Outcome::Done, vec![kept])),
        kept => kept,
    };
    Ok((Outcome::Pin(Box::new(old)), vec![event]))
}
