//! Names that belong to one pin at a time.
//!
//! A row maps a name to the request that currently holds it, so that concurrent replacements are detected.
//! Earlier versions are ordinary requests on their own pins, so the code that ends, exports or restores them
//! need not know about names. A name that was never replaced has no row.

use super::claims::{ClaimShare, Claims};
use super::codec::{to_cid, FORMAT};
use super::pin::Pin;
use super::requests::{add, end, PinRequest, RequestId, MAX_REQUEST_METADATA};
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::tree::Lookup as _;
use super::types::Event;
use super::version;
use crate::store::record::{self, Blob};
use crate::store::{StateStore, Table};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use ring::digest::{digest, SHA256};
use std::sync::Arc;

/// Key prefix in [`Table::Meta`]. The name's hash follows, because a name can exceed the key size limit.
const PREFIX: &[u8] = b"name/";

pub(super) fn is_name(key: &[u8]) -> bool {
    key.starts_with(PREFIX)
}

fn key(name: &str) -> Vec<u8> {
    [PREFIX, digest(&SHA256, name.as_bytes()).as_ref()].concat()
}

/// Which request has this name, if it was ever replaced and is still there.
pub fn holder(store: &dyn StateStore, name: &str) -> Result<Option<RequestId>> {
    let Some(id) = decode(store.get(Table::Meta, &key(name))?)? else { return Ok(None) };
    let pin = store.get(Table::Pins, &id.cid.to_bytes())?.map(|record| Pin::decode(&record)).transpose()?;
    Ok(pin.filter(|pin| has(pin, &id, name)).map(|_| id))
}

fn decode(row: Option<Vec<u8>>) -> Result<Option<RequestId>> {
    let Some(bytes) = row else { return Ok(None) };
    let (cid, id): (Blob<'_>, u64) = record::decode(FORMAT, &bytes)
        .map_err(|fault| fault.into_error("the record of a name", Kind::Corrupt))?;
    Ok(Some(RequestId { cid: to_cid("the cid of a name", &cid.0)?, id }))
}

fn has(pin: &Pin, id: &RequestId, name: &str) -> bool {
    pin.requests.iter().any(|known| known.id == id.id && known.name == name && !known.is_replaced())
}

/// Gives a name to `new`, if `expected` still has it.
pub(super) fn replace(
    txn: &mut Transaction,
    new: Pin,
    expected: Option<RequestId>,
    adopted: u64,
) -> ApplyResult<Vec<Event>> {
    let Some(request) = new.requests.first().cloned() else {
        return Err(ApplyError::Answer(Error::invalid("a replacement needs a name")));
    };
    let name = &request.name;
    let holder = match decode(txn.get(Table::Meta, &key(name))?)? {
        Some(id) => txn.pin(&id.cid)?.filter(|pin| has(pin, &id, name)).map(|_| id),
        None => None,
    };
    // Either a retry after a lost response, or the content is unchanged.
    if holder.is_some_and(|known| known.cid == new.cid) {
        return Ok(Vec::new());
    }
    if holder.is_some() && holder != expected {
        return Err(replaced_concurrently(name));
    }
    let mut events = Vec::new();
    if let Some(old) = expected {
        events.push(set_aside(txn, &old, &request, adopted)?);
    }
    // If the new content is also an older version of this name, that version ends.
    let older = txn.pin(&new.cid)?.and_then(|pin| version_of(&pin, name));
    let id = RequestId { cid: new.cid, id: request.id };
    events.push(add(txn, new)?);
    if let Some(older) = older {
        end(txn, &RequestId { cid: id.cid, id: older })?;
    }
    let row = record::encode(FORMAT, &(Blob::from(id.cid.to_bytes()), id.id));
    txn.put(Table::Meta, key(&request.name), Some(row))?;
    Ok(events)
}

fn replaced_concurrently(name: &str) -> ApplyError {
    ApplyError::Answer(Error::conflict(format!(
        "{name:?} has been replaced by someone else in the meantime: check its present content, and repeat the \
         command to replace that"
    )))
}

/// The id of the request that keeps `pin` as an older version of `name`.
fn version_of(pin: &Pin, name: &str) -> Option<u64> {
    let is_older = |known: &&PinRequest| known.name == name && known.is_replaced();
    pin.requests.iter().find(is_older).map(|known| known.id)
}

/// Turns the name's current holder into an older version.
fn set_aside(txn: &mut Transaction, old: &RequestId, by: &PinRequest, adopted: u64) -> ApplyResult<Event> {
    let gone = || replaced_concurrently(&by.name);
    let mut pin = txn.pin(&old.cid)?.ok_or_else(gone)?;
    if old.id == 0 {
        if pin.only_requested || pin.name != by.name {
            return Err(gone());
        }
        if txn.speaks(version::UPPER_PINS)? {
            pin.set_upper_claim(None);
        }
        pin.only_requested = true;
        pin.expire_at = Timestamp::ZERO;
        let size: usize = pin.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
        let metadata = if size <= MAX_REQUEST_METADATA { pin.metadata.clone() } else { Default::default() };
        let (name, created) = (by.name.clone(), pin.created());
        pin.requests.push(PinRequest { id: adopted, name, metadata, created, replaced: by.created });
    } else {
        let known = pin.requests.iter_mut().find(|known| known.id == old.id && known.name == by.name);
        known.filter(|known| !known.is_replaced()).ok_or_else(gone)?.replaced = by.created;
    }
    pin.check().map_err(ApplyError::Answer)?;
    if txn.has_claims()? {
        let mut claims = Claims::load(txn, &old.cid)?.ok_or_else(gone)?;
        if let Some(plain) = claims.shares.pin.take_if(|_| old.id == 0) {
            claims.shares.requests = Some(ClaimShare::joined(claims.shares.requests, plain));
        }
        claims.record = pin;
        return claims.store(txn);
    }
    txn.put_pin(&pin)?;
    Ok(Event::Moved(Arc::new(pin)))
}

/// Removes the name's row if the ended request held the name.
pub(super) fn ended(txn: &mut Transaction, pin: &Pin, request: &PinRequest) -> ApplyResult<()> {
    let key = key(&request.name);
    let id = RequestId { cid: pin.cid, id: request.id };
    if !request.is_replaced() && decode(txn.get(Table::Meta, &key)?)? == Some(id) {
        txn.put(Table::Meta, key, None)?;
    }
    Ok(())
}
