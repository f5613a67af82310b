//! Names that one pin has at a time.
//!
//! A row leads from a name to the request that has it, so that two who replace one name at the same time find out. The versions
//! before it are requests in their own pins: what ends those, exports or restores them need not know of names. A name
//! without a row is one that nobody has replaced yet.

use super::claims::{ClaimShare, Claims};
use super::codec::{to_cid, FORMAT};
use super::draft::{ApplyError, ApplyResult, Transaction};
use super::pin::Pin;
use super::requests::{add, end, PinRequest, RequestId, MAX_REQUEST_METADATA};
use super::tree::Lookup as _;
use super::types::Event;
use crate::store::record::{self, Blob};
use crate::store::{StateStore, Table};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use ring::digest::{digest, SHA256};
use std::sync::Arc;

/// What the keys of these rows in [`Table::Meta`] begin with; the name's hash follows, as names are longer than keys may be.
const PREFIX: &[u8] = b"name/";

/// Whether a row of [`Table::Meta`] is one of these.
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
    draft: &mut Transaction,
    new: Pin,
    expected: Option<RequestId>,
    adopted: u64,
) -> ApplyResult<Vec<Event>> {
    let Some(request) = new.requests.first().cloned() else {
        return Err(ApplyError::Answer(Error::invalid("a replacement needs a name")));
    };
    let name = &request.name;
    let holder = match decode(draft.get(Table::Meta, &key(name))?)? {
        Some(id) => draft.pin(&id.cid)?.filter(|pin| has(pin, &id, name)).map(|_| id),
        None => None,
    };
    // Said twice, because the answer was lost; or nothing has changed.
    if holder.is_some_and(|known| known.cid == new.cid) {
        return Ok(Vec::new());
    }
    if holder.is_some() && holder != expected {
        return Err(meanwhile(name));
    }
    let mut events = Vec::new();
    if let Some(old) = expected {
        events.push(set_aside(draft, &old, &request, adopted)?);
    }
    // An older version that comes back is not one any more.
    let older = draft.pin(&new.cid)?.and_then(|pin| version_of(&pin, name));
    let id = RequestId { cid: new.cid, id: request.id };
    events.push(add(draft, new)?);
    if let Some(older) = older {
        end(draft, &RequestId { cid: id.cid, id: older })?;
    }
    let row = record::encode(FORMAT, &(Blob::from(id.cid.to_bytes()), id.id));
    draft.put(Table::Meta, key(&request.name), Some(row))?;
    Ok(events)
}

fn meanwhile(name: &str) -> ApplyError {
    ApplyError::Answer(Error::conflict(format!(
        "{name:?} has been replaced by someone else in the meantime: check its present content, and repeat the \
         command to replace that"
    )))
}

/// The request by which a pin is an older version of this name.
fn version_of(pin: &Pin, name: &str) -> Option<u64> {
    let is_older = |known: &&PinRequest| known.name == name && known.is_replaced();
    pin.requests.iter().find(is_older).map(|known| known.id)
}

/// Makes what had the name an older version of it.
fn set_aside(draft: &mut Transaction, old: &RequestId, by: &PinRequest, adopted: u64) -> ApplyResult<Event> {
    let gone = || meanwhile(&by.name);
    let mut pin = draft.pin(&old.cid)?.ok_or_else(gone)?;
    if old.id == 0 {
        if pin.only_requested || pin.name != by.name {
            return Err(gone());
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
    if draft.has_claims()? {
        let mut claims = Claims::load(draft, &old.cid)?.ok_or_else(gone)?;
        if let Some(plain) = claims.shares.pin.take_if(|_| old.id == 0) {
            claims.shares.requests = Some(ClaimShare::joined(claims.shares.requests, plain));
        }
        claims.record = pin;
        return claims.store(draft);
    }
    draft.put_pin(&pin)?;
    Ok(Event::Moved(Arc::new(pin)))
}

/// Forgets who has a name, when that request ends.
pub(super) fn ended(draft: &mut Transaction, pin: &Pin, request: &PinRequest) -> ApplyResult<()> {
    let key = key(&request.name);
    let id = RequestId { cid: pin.cid, id: request.id };
    if !request.is_replaced() && decode(draft.get(Table::Meta, &key)?)? == Some(id) {
        draft.put(Table::Meta, key, None)?;
    }
    Ok(())
}
