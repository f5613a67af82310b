//! Pin requests: several clients can request the same content, each with its own name and lifetime.
//!
//! The pinning service API gives every request an id. A pin record holds its requests and whether there is
//! also a plain pin, and is kept while either exists. Unpinning through the cluster's own API ends all of
//! them, because the owner's decision takes precedence.
//!
//! A client that retries after a lost response must not leave an orphaned request behind. So a request with
//! the same client, name and metadata within [`REPEATED_WITHIN`] counts as the same request.
//!
//! Each version of a name ([`RequestChange::Replace`]) is also a request: the current one, and the earlier
//! ones until they are ended.

use super::claims::{ClaimShare, Claims};
use super::codec::{check_cid, to_cid, PinV1, FORMAT_5};
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::pin::{Pin, PinMode};
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::tree::{self, Lookup as _};
use super::types::{Event, Outcome};
use super::{names, version};
use crate::compat::before_claims;
use crate::store::record::Blob;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// Most requests for one pin. This many fit into a record even with every other field at its limit.
pub const MAX_REQUESTS: usize = 64;
/// Longest name of a request in bytes: 255 letters of any script.
pub const MAX_REQUEST_NAME: usize = 1_020;
/// Most bytes of all metadata keys and values of one request together.
pub const MAX_REQUEST_METADATA: usize = 8 << 10;
/// Identical requests within this many nanoseconds count as one. Must be the same on all peers.
const REPEATED_WITHIN: u64 = 600 * 1_000_000_000;

/// A client's request to keep a CID pinned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinRequest {
    /// Unique within the pin; never 0.
    pub id: u64,
    pub name: String,
    pub metadata: BTreeMap<String, String>,
    /// By the contacted peer's clock. Keeps its nanoseconds, because listings are ordered by it.
    pub created: Timestamp,
    /// When another pin took over the name; [`Timestamp::ZERO`] if none has.
    pub replaced: Timestamp,
}

impl PinRequest {
    /// Represents a plain pin as a request with id 0.
    #[must_use]
    pub fn own(pin: &Pin) -> PinRequest {
        let (name, metadata, created) = (pin.name.clone(), pin.metadata.clone(), pin.created());
        PinRequest { id: 0, name, metadata, created, replaced: Timestamp::ZERO }
    }

    /// Whether another pin has taken over its name.
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        !self.replaced.is_zero()
    }

    /// An id whose low bits stand for the client that asks.
    pub fn id_for(client: u16, random: u64) -> u64 {
        (random >> u16::BITS).max(1) << u16::BITS | u64::from(client)
    }

    /// Whether `other` is a retry of this request, in a cluster that `knows_clients` or not.
    pub fn is_repeated_by(&self, other: &PinRequest, knows_clients: bool) -> bool {
        let is_same_client = !knows_clients || self.id as u16 == other.id as u16;
        let apart = self.created.unix_nanos().abs_diff(other.created.unix_nanos());
        apart <= REPEATED_WITHIN && is_same_client && self.is_alike(other) && !self.is_replaced()
    }

    #[must_use]
    pub fn is_alike(&self, other: &PinRequest) -> bool {
        self.name == other.name && self.metadata == other.metadata
    }
}

/// Identifies a request across the cluster. Its text form starts with the CID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    pub cid: Cid,
    /// 0 stands for the plain pin.
    pub id: u64,
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            0 => self.cid.fmt(f),
            id => write!(f, "{}-{id:016x}", self.cid),
        }
    }
}

impl FromStr for RequestId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let (cid, id) = match text.rsplit_once('-') {
            None => (text, Some(0)),
            Some((cid, id)) => (cid, u64::from_str_radix(id, 16).ok().filter(|id| *id != 0)),
        };
        match (cid.parse(), id) {
            (Ok(cid), Some(id)) => Ok(RequestId { cid, id }),
            _ => Err(Error::invalid(format!("\"{text}\" is not a request id"))),
        }
    }
}

/// A change of the requests. From [`version::REQUESTS`] on.
#[derive(Clone, Debug, PartialEq)]
pub enum RequestChange {
    Add {
        /// Carries the new request and no other. If the CID is already pinned, the existing pin gains the
        /// request and the origins, and becomes recursive.
        pin: Box<Pin>,
        /// A request to end in the same transaction.
        instead_of: Option<RequestId>,
    },
    End(RequestId),
    /// Gives the request's name to this pin. The name's previous holder becomes an older version.
    Replace {
        /// As for [`RequestChange::Add`].
        pin: Box<Pin>,
        /// The name's holder as the proposer saw it. The command is refused if that has changed.
        expected: Option<RequestId>,
        /// The request id for the older version if that was a plain pin; never 0.
        adopted: u64,
    },
}

/// Whether the requests of a pin are within the limits.
///
/// # Errors
/// [`pinfold_base::Kind::Invalid`] naming the limit; [`pinfold_base::Kind::Conflict`] for too many.
pub(super) fn check(pin: &Pin) -> Result<()> {
    if pin.requests.len() > MAX_REQUESTS {
        return Err(Error::conflict(format!(
            "there are already {MAX_REQUESTS} requests for {}, the limit for one pin: end one first",
            pin.cid
        )));
    }
    for request in &pin.requests {
        let bytes: usize = request.metadata.iter().map(|(k, v)| k.len() + v.len()).sum();
        let sizes =
            [("name", request.name.len(), MAX_REQUEST_NAME), ("metadata", bytes, MAX_REQUEST_METADATA)];
        if let Some((what, size, limit)) = sizes.into_iter().find(|(_, size, limit)| size > limit) {
            return Err(Error::invalid(format!(
                "the {what} of a request for {} has {size} bytes, but the limit is {limit}",
                pin.cid
            )));
        }
        if request.id == 0 {
            return Err(Error::invalid(format!("a request for {} has no id", pin.cid)));
        }
    }
    Ok(())
}

/// The encoding of a pin that has requests, or is not a plain pin.
#[derive(Serialize, Deserialize)]
pub(super) struct PinV5<'a> {
    #[serde(borrow)]
    base: PinV1<'a>,
    only_requested: bool,
    requests: Vec<RequestV5<'a>>,
}

#[derive(Serialize, Deserialize)]
struct RequestV5<'a> {
    id: u64,
    name: &'a str,
    #[serde(borrow)]
    metadata: Vec<(&'a str, &'a str)>,
    /// Nanoseconds since 1970.
    created: i64,
    /// Nanoseconds since 1970; 0 for never.
    replaced: i64,
}

/// The encoding of a [`RequestChange`]. Variants are encoded by index, so new ones must go at the end.
#[derive(Serialize, Deserialize)]
enum RequestChangeV5<'a> {
    Add {
        #[serde(borrow)]
        pin: Box<PinV5<'a>>,
        instead_of: Option<(Blob<'a>, u64)>,
    },
    End(#[serde(borrow)] Blob<'a>, u64),
    Replace {
        #[serde(borrow)]
        pin: Box<PinV5<'a>>,
        expected: Option<(Blob<'a>, u64)>,
        adopted: u64,
    },
}

impl<'a> PinV5<'a> {
    pub(super) fn of(pin: &'a Pin) -> Self {
        let requests = pin.requests.iter().map(|request| RequestV5 {
            id: request.id,
            name: &request.name,
            metadata: request.metadata.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect(),
            created: request.created.unix_nanos(),
            replaced: if request.is_replaced() { request.replaced.unix_nanos() } else { 0 },
        });
        PinV5 { base: PinV1::of(pin), only_requested: pin.only_requested, requests: requests.collect() }
    }

    pub(super) fn into_pin(self) -> Result<Pin> {
        let requests = self.requests.into_iter().map(|request| PinRequest {
            id: request.id,
            name: request.name.to_owned(),
            metadata: request.metadata.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
            created: Timestamp::from_unix_nanos(request.created),
            replaced: match request.replaced {
                0 => Timestamp::ZERO,
                nanos => Timestamp::from_unix_nanos(nanos),
            },
        });
        let pin = Pin {
            requests: requests.collect(),
            only_requested: self.only_requested,
            ..self.base.into_pin()?
        };
        check(&pin)?;
        Ok(pin)
    }
}

impl<'a> RequestChangeV5<'a> {
    fn of(change: &'a RequestChange) -> Self {
        let named = |id: &RequestId| (id.cid.to_bytes().into(), id.id);
        match change {
            RequestChange::Add { pin, instead_of } => RequestChangeV5::Add {
                pin: Box::new(PinV5::of(pin)),
                instead_of: instead_of.as_ref().map(named),
            },
            RequestChange::End(id) => RequestChangeV5::End(id.cid.to_bytes().into(), id.id),
            RequestChange::Replace { pin, expected, adopted } => RequestChangeV5::Replace {
                pin: Box::new(PinV5::of(pin)),
                expected: expected.as_ref().map(named),
                adopted: *adopted,
            },
        }
    }

    fn into_change(self) -> Result<RequestChange> {
        let named = |(cid, id): (Blob<'_>, u64)| {
            Ok::<_, Error>(RequestId { cid: to_cid("the cid of a request", &cid.0)?, id })
        };
        Ok(match self {
            RequestChangeV5::Add { pin, instead_of } => RequestChange::Add {
                pin: Box::new(pin.into_pin()?),
                instead_of: instead_of.map(named).transpose()?,
            },
            RequestChangeV5::End(cid, id) => RequestChange::End(named((cid, id))?),
            RequestChangeV5::Replace { pin, expected, adopted } => RequestChange::Replace {
                pin: Box::new(pin.into_pin()?),
                expected: expected.map(named).transpose()?,
                adopted,
            },
        })
    }
}

const CHANGE: CommandTag = (FORMAT_5, 0);

impl CommandFamily for RequestChange {
    type Model = ();

    const FORMAT: u8 = FORMAT_5;

    fn encode(&self) -> Vec<u8> {
        family::encode(CHANGE, &RequestChangeV5::of(self))
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        let read = || encoded.fields::<RequestChangeV5<'_>>()?.into_change();
        (encoded.form == CHANGE).then(read).transpose()
    }

    fn check(&self) -> Result<()> {
        let named = match self {
            RequestChange::Add { instead_of: named, .. } | RequestChange::Replace { expected: named, .. } => {
                named.as_ref()
            }
            RequestChange::End(id) => Some(id),
        };
        named.map_or(Ok(()), |id| check_cid(&id.cid))?;
        match self {
            RequestChange::Add { pin, .. } | RequestChange::Replace { pin, .. }
                if pin.requests.len() != 1 =>
            {
                Err(Error::invalid(format!(
                    "a change contains {} requests instead of one",
                    pin.requests.len()
                )))
            }
            RequestChange::Replace { adopted: 0, .. } => {
                Err(Error::invalid("the older version of a name needs an id"))
            }
            RequestChange::Replace { pin, .. } if pin.requests.iter().any(|new| new.name.is_empty()) => {
                Err(Error::invalid("a replacement needs a name"))
            }
            RequestChange::Add { pin, .. } | RequestChange::Replace { pin, .. } => pin.check(),
            RequestChange::End(_) => Ok(()),
        }
    }

    fn needs(&self) -> u16 {
        version::REQUESTS
    }

    fn needs_disk_space(&self) -> bool {
        !matches!(self, RequestChange::End(_))
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let events = match self {
            RequestChange::End(id) => vec![end(txn, &id)?],
            RequestChange::Add { pin, instead_of } => {
                let mut events = vec![add(txn, *pin)?];
                if let Some(old) = instead_of {
                    events.push(end(txn, &old)?);
                }
                events
            }
            RequestChange::Replace { pin, expected, adopted } => {
                names::replace(txn, *pin, expected, adopted)?
            }
        };
        Ok((Outcome::Done, events))
    }

    fn is_one_of_many(key: &[u8]) -> bool {
        names::is_name(key)
    }
}

pub(super) fn add(txn: &mut Transaction, new: Pin) -> ApplyResult<Event> {
    let mut new = new.as_stored();
    let inherited = tree::inherited_mark(txn, &new.cid, tree::NewClaim::Pin)?;
    new.keep_mark(inherited);
    let share = ClaimShare { copies: new.factors(), public: None };
    let holders = new.allocations.clone();
    let claims = Claims::load(txn, &new.cid)?;
    let (has_claims, knows_clients) = (txn.has_claims()?, txn.speaks(version::ENDING_MARKS)?);
    let pin = match txn.pin(&new.cid)? {
        None => Pin { only_requested: true, ..new },
        Some(mut pin) => {
            pin.mode = PinMode::Recursive;
            for origin in new.origins {
                if !pin.origins.contains(&origin) && pin.origins.len() < Pin::USED_ORIGINS {
                    pin.origins.push(origin);
                }
            }
            for request in new.requests {
                if !pin.requests.iter().any(|known| known.is_repeated_by(&request, knows_clients)) {
                    pin.requests.push(request);
                }
            }
            pin
        }
    };
    pin.check().map_err(ApplyError::Answer)?;
    if let Some(mut claims) = claims.filter(|_| has_claims) {
        let was_direct = std::mem::replace(&mut claims.record, pin).is_first_block_only();
        if was_direct && txn.speaks(version::REQUESTED_DEPTH)? {
            claims.deepen_for_request();
        }
        let requests = claims.shares.requests.insert(ClaimShare::joined(claims.shares.requests, share));
        requests.public = requests.public.or(inherited);
        claims.add_holders(&holders);
        return Ok(Event::Pinned(Arc::new(claims.keep(txn)?)));
    }
    txn.put_pin(&pin)?;
    Ok(Event::Pinned(Arc::new(pin)))
}

/// Ends a request, and removes the pin if nothing else needs it.
pub(super) fn end(txn: &mut Transaction, which: &RequestId) -> ApplyResult<Event> {
    let unknown = || ApplyError::Answer(Error::not_found(format!("no such request: {which}")));
    let mut claims = Claims::load(txn, &which.cid)?.ok_or_else(unknown)?;
    match which.id {
        0 if claims.record.only_requested => return Err(unknown()),
        0 => claims.unpin(),
        id => {
            let ended =
                claims.record.requests.iter().find(|known| known.id == id).cloned().ok_or_else(unknown)?;
            names::ended(txn, &claims.record, &ended)?;
            claims.end_request(&ended);
        }
    }
    if txn.has_claims()? {
        return claims.store(txn);
    }
    before_claims::store_or_remove(txn, Pin { only_requested: claims.shares.pin.is_none(), ..claims.record })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_read_as_it_is_written() {
        let cid: Cid = "bafkqaaa".parse().expect("a CID");
        for id in [RequestId { cid, id: 0 }, RequestId { cid, id: 0xab }, RequestId { cid, id: u64::MAX }] {
            assert_eq!(id.to_string().parse::<RequestId>().as_ref(), Ok(&id));
        }
        for bad in
            ["", "nosuch", "bafkqaaa-", "bafkqaaa-0", "bafkqaaa-xy", "-01", "bafkqaaa-11223344556677889"]
        {
            assert!(bad.parse::<RequestId>().is_err(), "{bad}");
        }
    }
}
