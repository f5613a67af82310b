//! Requests for pins: many may want the same content kept, each with a name and an end of its own.
//!
//! The pinning service API gives every request an id. A pin carries its requests, and whether anybody pinned it besides; it
//! stays until nothing of both is left. Who unpins it by the cluster's own API ends all of them: that is the owner's word.
//!
//! A client that got no answer asks once more, and must not leave a request behind that nobody knows of. So what is asked for
//! again within [`REPEATED_WITHIN`], with the same name and metadata, is the same request.
//!
//! A request also holds each version of a name ([`RequestChange::Replace`]): the one in force, and those before it until
//! somebody ends them.

use super::claims::{ClaimShare, Claims};
use super::codec::{check_cid, to_cid, PinV1, FORMAT_5};
use super::draft::{ApplyError, ApplyResult, Transaction};
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::pin::{Pin, PinMode};
use super::tree::Lookup as _;
use super::types::{Event, Outcome};
use super::{names, version};
use crate::store::record::Blob;
use crate::store::Table;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// Most requests for one pin: with all else at its limit they fit into its record.
pub const MAX_REQUESTS: usize = 64;
/// Longest name of a request in bytes: 255 letters of any script.
pub const MAX_REQUEST_NAME: usize = 1_020;
/// Most bytes of all metadata keys and values of one request together.
pub const MAX_REQUEST_METADATA: usize = 8 << 10;
/// What is asked for twice within this time, in nanoseconds, is one request. Part of what a command means.
const REPEATED_WITHIN: u64 = 600 * 1_000_000_000;

/// Somebody's wish that a pin exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinRequest {
    /// Tells it from the others for this pin; never 0.
    pub id: u64,
    pub name: String,
    /// Free key-values.
    pub metadata: BTreeMap<String, String>,
    /// By the clock of the peer that was asked, with all its nanoseconds: listings go by it.
    pub created: Timestamp,
    /// Since when another pin has the name instead; [`Timestamp::ZERO`] while this one has it.
    pub replaced: Timestamp,
}

impl PinRequest {
    /// Whoever made a pin without a request, as one.
    #[must_use]
    pub fn own(pin: &Pin) -> PinRequest {
        let (name, metadata, created) = (pin.name.clone(), pin.metadata.clone(), pin.created());
        PinRequest { id: 0, name, metadata, created, replaced: Timestamp::ZERO }
    }

    /// Whether another pin has its name by now.
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        !self.replaced.is_zero()
    }

    /// Whether a client says the same again, because it heard no answer.
    pub fn is_repeated_by(&self, other: &PinRequest) -> bool {
        let apart = self.created.unix_nanos().abs_diff(other.created.unix_nanos());
        apart <= REPEATED_WITHIN && self.is_alike(other) && !self.is_replaced()
    }

    /// Whether both want the same under the same name.
    #[must_use]
    pub fn is_alike(&self, other: &PinRequest) -> bool {
        self.name == other.name && self.metadata == other.metadata
    }
}

/// Names one request of the cluster: its text begins with the CID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    pub cid: Cid,
    /// Which request for it; 0 stands for whoever pinned it without one.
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
        /// With the new request as its only one. Where the CID is pinned already, that pin stays as it is, gets the
        /// request and the origins, and is recursive from then on.
        pin: Box<Pin>,
        /// What ends in the same moment.
        instead_of: Option<RequestId>,
    },
    End(RequestId),
    /// This pin has the name of its request from now on, and what had it before is an older version.
    Replace {
        /// As for [`RequestChange::Add`].
        pin: Box<Pin>,
        /// Who has the name, as far as the proposer knows; refused when that has changed.
        expected: Option<RequestId>,
        /// The id that the older version gets where it was pinned without a request; never 0.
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
                "the {what} of a request for {} has {size} bytes, {limit} are allowed",
                pin.cid
            )));
        }
        if request.id == 0 {
            return Err(Error::invalid(format!("a request for {} has no id", pin.cid)));
        }
    }
    Ok(())
}

/// A pin that others asked for.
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
    /// As well; 0 for never.
    replaced: i64,
}

/// The bytes of a [`RequestChange`]. New ones go to the end: a variant is known by its place.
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
                Err(Error::invalid(format!("a change brings {} requests instead of one", pin.requests.len())))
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

    fn takes_room(&self) -> bool {
        !matches!(self, RequestChange::End(_))
    }

    fn apply(self, draft: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let events = match self {
            RequestChange::End(id) => vec![end(draft, &id)?],
            RequestChange::Add { pin, instead_of } => {
                let mut events = vec![add(draft, *pin)?];
                if let Some(old) = instead_of {
                    events.push(end(draft, &old)?);
                }
                events
            }
            RequestChange::Replace { pin, expected, adopted } => {
                names::replace(draft, *pin, expected, adopted)?
            }
        };
        Ok((Outcome::Done, events))
    }

    fn is_one_of_many(key: &[u8]) -> bool {
        names::is_name(key)
    }
}

pub(super) fn add(draft: &mut Transaction, new: Pin) -> ApplyResult<Event> {
    let new = new.as_stored();
    let share = ClaimShare { copies: new.factors(), public: None };
    let holders = new.allocations.clone();
    let claims = Claims::load(draft, &new.cid)?;
    let has_claims = draft.has_claims()?;
    let pin = match draft.pin(&new.cid)? {
        None => Pin { only_requested: true, ..new },
        Some(mut pin) => {
            pin.mode = PinMode::Recursive;
            for origin in new.origins {
                if !pin.origins.contains(&origin) && pin.origins.len() < Pin::USED_ORIGINS {
                    pin.origins.push(origin);
                }
            }
            for request in new.requests {
                if !pin.requests.iter().any(|known| known.is_repeated_by(&request)) {
                    pin.requests.push(request);
                }
            }
            pin
        }
    };
    pin.check().map_err(ApplyError::Answer)?;
    if let Some(mut claims) = claims.filter(|_| has_claims) {
        claims.record = pin;
        claims.shares.requests = Some(ClaimShare::joined(claims.shares.requests, share));
        claims.add_holders(&holders);
        return Ok(Event::Pinned(Arc::new(claims.keep(draft)?)));
    }
    draft.put_pin(&pin)?;
    Ok(Event::Pinned(Arc::new(pin)))
}

/// Ends a request, and the pin with the last of them.
pub(super) fn end(draft: &mut Transaction, which: &RequestId) -> ApplyResult<Event> {
    let unknown = || ApplyError::Answer(Error::not_found(format!("no such request: {which}")));
    let mut claims = Claims::load(draft, &which.cid)?.ok_or_else(unknown)?;
    match which.id {
        0 if claims.record.only_requested => return Err(unknown()),
        0 => claims.unpin(),
        id => {
            let ended =
                claims.record.requests.iter().find(|known| known.id == id).cloned().ok_or_else(unknown)?;
            names::ended(draft, &claims.record, &ended)?;
            claims.end_request(&ended);
        }
    }
    if draft.has_claims()? {
        return claims.store(draft);
    }
    leave(draft, Pin { only_requested: claims.shares.pin.is_none(), ..claims.record })
}

/// Before [`version::CLAIMS`]: keeps a pin for those who still want it, or removes it when nobody does.
pub(super) fn leave(draft: &mut Transaction, mut pin: Pin) -> ApplyResult<Event> {
    if pin.only_requested {
        // What the others called it, and how long they wanted it, ends with them.
        if let Some(first) = pin.requests.first() {
            pin.name.clone_from(&first.name);
            pin.metadata.clone_from(&first.metadata);
        } else if !draft.needs(&pin.cid)? {
            draft.put(Table::Pins, pin.cid.to_bytes(), None)?;
            return Ok(Event::Unpinned(Arc::new(pin)));
        }
        pin.expire_at = Timestamp::ZERO;
    }
    draft.put_pin(&pin)?;
    Ok(Event::Moved(Arc::new(pin)))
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
