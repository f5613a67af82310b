//! The encoding of pins and outcomes, on disk and between peers, and the rules common to all records.
//!
//! A record is one byte of format version followed by the postcard encoding of a private `…V1` struct. These
//! structs never change: a new field requires a V2 alongside V1. The encoding is canonical (sorted metadata,
//! whole seconds), because the state digest is computed over it.
//!
//! A value that V1 can represent is always written as V1, so that every build produces the same bytes and
//! peers that only know V1 can still read it.
//!
//! Decoded values are checked against the limits in this module, because they may come from another peer. All
//! peers must agree on whether a committed command is within the limits, so changing a limit also requires a
//! new format version. Decoding must never panic or allocate more than the input justifies. A record of a
//! newer version yields [`Kind::Version`], which is not deterministic: the peer that cannot read it stops
//! instead of skipping it.

use super::pin::{Pin, PinMode, PinType};
use super::requests::{self, PinV5};
use super::types::Outcome;
use crate::store::record::{self, Blob};
use cid::Cid;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use serde::{Deserialize, Serialize};

/// The format of records and commands in the first release.
pub(super) const FORMAT: u8 = 1;
/// Introduced with cluster version 2.
pub(super) const FORMAT_2: u8 = 2;
/// Introduced with cluster version 3.
pub(super) const FORMAT_3: u8 = 3;
/// Introduced with cluster version 4.
pub(super) const FORMAT_4: u8 = 4;
/// Introduced with cluster version 6.
pub(super) const FORMAT_5: u8 = 5;
/// Introduced with cluster version 7.
pub(super) const FORMAT_6: u8 = 6;
/// Introduced with cluster version 8.
pub(super) const FORMAT_7: u8 = 7;
/// Used for public content and IPNS keys.
pub(super) const FORMAT_8: u8 = 8;
/// Introduced with cluster version 10.
pub(super) const FORMAT_9: u8 = 9;
/// Introduced with cluster version 11.
pub(super) const FORMAT_10: u8 = 10;
/// Introduced with cluster version 12.
pub(super) const FORMAT_11: u8 = 11;
/// Introduced with cluster version 13.
pub(super) const FORMAT_12: u8 = 12;
/// Introduced with cluster version 14.
pub(super) const FORMAT_13: u8 = 13;
/// Introduced with cluster version 15.
pub(super) const FORMAT_14: u8 = 14;
/// Introduced with cluster version 16.
pub(super) const FORMAT_15: u8 = 15;
/// Introduced with cluster version 17.
pub(super) const FORMAT_16: u8 = 16;
/// Introduced with cluster version 18.
pub(super) const FORMAT_17: u8 = 17;
/// Introduced with cluster version 19.
pub(super) const FORMAT_18: u8 = 18;
/// Introduced with cluster version 20.
pub(super) const FORMAT_19: u8 = 19;
/// Introduced with cluster version 21.
pub(super) const FORMAT_20: u8 = 20;
/// Introduced with cluster version 22.
pub(super) const FORMAT_21: u8 = 21;
/// Introduced with cluster version 29.
pub(super) const FORMAT_22: u8 = 22;
/// Introduced with cluster version 39.
pub(super) const FORMAT_23: u8 = 23;
/// Introduced with cluster version 42.
pub(super) const FORMAT_24: u8 = 24;

/// Longest CID in bytes; a CIDv1 of a 64-byte hash has 68. It is a key of the store.
pub const MAX_CID: usize = 128;
/// Longest hash of a CID in bytes; an identity CID's hash is its content. A longer one would halt peers of
/// cluster version 6.
pub const MAX_HASH: usize = 64;
/// Longest name of a pin in bytes. The pinning service allows 255; the REST API of ipfs-cluster has no limit.
pub const MAX_NAME: usize = 4 << 10;
/// Most metadata entries of one pin.
pub const MAX_METADATA: usize = 1_000;
/// Most bytes of all metadata keys and values of one pin together.
pub const MAX_METADATA_BYTES: usize = 64 << 10;
/// Most allocations of one pin: more peers than any cluster of this kind has.
pub const MAX_ALLOCATIONS: usize = 1_000;
/// Most origins of one pin. Only ten are used; the rest are merely stored.
pub const MAX_ORIGINS: usize = 100;
/// Longest address in bytes.
pub const MAX_ADDRESS: usize = 1 << 10;

#[derive(Serialize, Deserialize)]
pub(super) struct PinV1<'a> {
    #[serde(borrow)]
    cid: Blob<'a>,
    kind: u8,
    direct: bool,
    name: &'a str,
    replication_min: i32,
    replication_max: i32,
    allocations: Vec<Blob<'a>>,
    metadata: Vec<(&'a str, &'a str)>,
    /// Seconds since 1970; `None` is the zero time.
    expire_at: Option<i64>,
    origins: Vec<Blob<'a>>,
    pin_update: Option<Blob<'a>>,
    shard_size: u64,
    reference: Option<Blob<'a>>,
    timestamp: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct OutcomeV1<'a> {
    #[serde(borrow)]
    pin: Option<PinV1<'a>>,
}

/// Outcomes that V1 cannot represent.
#[derive(Serialize, Deserialize)]
enum OutcomeV2 {
    Moved(u32),
}

const KINDS: [PinType; 4] = [PinType::Data, PinType::Meta, PinType::ClusterDag, PinType::Shard];

pub(super) fn to_seconds(time: Timestamp) -> Option<i64> {
    (!time.trunc().is_zero()).then_some(time.secs)
}

pub(super) fn from_seconds(seconds: Option<i64>) -> Timestamp {
    seconds.map_or(Timestamp::ZERO, Timestamp::from_secs)
}

/// Whether every peer can read this CID.
pub(super) fn check_cid(cid: &Cid) -> Result<()> {
    match cid.hash().digest().len() {
        ..=MAX_HASH => Ok(()),
        size if cid.hash().code() != 0 => Err(Error::invalid(format!(
            "{cid} has a hash of {size} bytes, but the cluster can pin at most {MAX_HASH}: add the content again with sha2-256"
        ))),
        size => Err(Error::invalid(format!(
            "{cid} contains {size} bytes of content, but the cluster can pin at most {MAX_HASH} bytes inside a CID: add the \
             content again with a smaller --inline-limit"
        ))),
    }
}

pub(super) fn to_cid(what: &str, bytes: &[u8]) -> Result<Cid> {
    if bytes.len() > MAX_CID {
        return Err(Error::invalid(format!("{what} has {} bytes, but the limit is {MAX_CID}", bytes.len())));
    }
    let cid = Cid::try_from(bytes).map_err(|e| Error::invalid(format!("{what} is not a CID: {e}")))?;
    // The parser ignores trailing bytes, but each CID must have exactly one encoding.
    if cid.encoded_len() != bytes.len() {
        return Err(Error::invalid(format!("{what} is not a CID: there are extra bytes")));
    }
    check_cid(&cid)?;
    Ok(cid)
}

pub(super) fn to_peer(bytes: &[u8]) -> Result<PeerId> {
    PeerId::from_bytes(bytes).map_err(|e| Error::invalid(format!("invalid peer id: {e}")))
}

pub(super) fn to_address(bytes: &[u8]) -> Result<Multiaddr> {
    if bytes.len() > MAX_ADDRESS {
        return Err(Error::invalid(format!(
            "an address has {} bytes, but the limit is {MAX_ADDRESS}",
            bytes.len()
        )));
    }
    Multiaddr::try_from(bytes.to_vec()).map_err(|e| Error::invalid(format!("invalid address: {e}")))
}

impl<'a> PinV1<'a> {
    pub(super) fn of(pin: &'a Pin) -> Self {
        let Pin {
            cid,
            kind,
            mode,
            name,
            replication_min,
            replication_max,
            allocations,
            metadata,
            expire_at,
            origins,
            pin_update,
            shard_size,
            reference,
            timestamp,
            // Only `PinV5` stores these.
            requests: _,
            only_requested: _,
        } = pin;
        PinV1 {
            cid: cid::key(cid).into(),
            kind: KINDS.iter().position(|known| known == kind).unwrap_or(0) as u8,
            direct: *mode == PinMode::Direct,
            name,
            replication_min: *replication_min,
            replication_max: *replication_max,
            allocations: allocations.iter().map(|peer| peer.to_bytes().into()).collect(),
            metadata: metadata.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect(),
            expire_at: to_seconds(*expire_at),
            origins: origins.iter().map(|address| Blob::borrowed(address.as_ref())).collect(),
            pin_update: pin_update.map(|cid| cid.to_bytes().into()),
            shard_size: *shard_size,
            reference: reference.map(|cid| cid.to_bytes().into()),
            timestamp: to_seconds(*timestamp),
        }
    }

    pub(super) fn into_pin(self) -> Result<Pin> {
        let kind = *KINDS
            .get(usize::from(self.kind))
            .ok_or_else(|| Error::invalid(format!("pin type {} does not exist", self.kind)))?;
        let optional = |what, blob: Option<Blob<'_>>| blob.map(|b| to_cid(what, &b.0)).transpose();
        let pin = Pin {
            cid: to_cid("the cid of a pin", &self.cid.0)?,
            kind,
            mode: if self.direct { PinMode::Direct } else { PinMode::Recursive },
            name: self.name.to_owned(),
            replication_min: self.replication_min,
            replication_max: self.replication_max,
            allocations: self.allocations.iter().map(|b| to_peer(&b.0)).collect::<Result<_>>()?,
            metadata: self.metadata.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
            expire_at: from_seconds(self.expire_at),
            origins: self.origins.iter().map(|b| to_address(&b.0)).collect::<Result<_>>()?,
            pin_update: optional("pin_update", self.pin_update)?,
            shard_size: self.shard_size,
            reference: optional("reference", self.reference)?,
            timestamp: from_seconds(self.timestamp),
            requests: Vec::new(),
            only_requested: false,
        };
        pin.check()?;
        Ok(pin)
    }
}

/// Truncates `text` to at most `limit` bytes, at a character boundary.
pub fn cut(text: &str, limit: usize) -> &str {
    let mut end = text.len().min(limit);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

impl Pin {
    /// Whether the pin is within the limits of this module and makes sense.
    pub fn check(&self) -> Result<()> {
        let too = |what: &str, size: usize, limit: usize, unit: &str| {
            Error::invalid(format!("{what} of pin {} has {size} {unit}, but the limit is {limit}", self.cid))
        };
        [Some(&self.cid), self.pin_update.as_ref(), self.reference.as_ref()]
            .into_iter()
            .flatten()
            .try_for_each(check_cid)?;
        if self.name.len() > MAX_NAME {
            return Err(too("the name", self.name.len(), MAX_NAME, "bytes"));
        }
        if self.metadata.len() > MAX_METADATA {
            return Err(too("the metadata", self.metadata.len(), MAX_METADATA, "entries"));
        }
        let bytes = self.metadata.iter().map(|(k, v)| k.len() + v.len()).sum();
        if bytes > MAX_METADATA_BYTES {
            return Err(too("the metadata", bytes, MAX_METADATA_BYTES, "bytes"));
        }
        if self.allocations.len() > MAX_ALLOCATIONS {
            return Err(too("the allocation list", self.allocations.len(), MAX_ALLOCATIONS, "peers"));
        }
        if self.origins.len() > MAX_ORIGINS {
            return Err(too("the origin list", self.origins.len(), MAX_ORIGINS, "addresses"));
        }
        if let Some(origin) = self.origins.iter().find(|a| a.len() > MAX_ADDRESS) {
            return Err(too("an origin", origin.len(), MAX_ADDRESS, "bytes"));
        }
        for factor in [self.replication_min, self.replication_max] {
            if factor == 0 || factor < -1 {
                return Err(Error::invalid(format!(
                    "a replication factor of pin {} is {factor}; it must be -1 (everywhere) or at least 1",
                    self.cid
                )));
            }
        }
        requests::check(self)
    }

    /// The pin as the state keeps it: times in whole seconds.
    #[must_use]
    pub fn as_stored(mut self) -> Self {
        self.expire_at = self.expire_at.trunc();
        self.timestamp = self.timestamp.trunc();
        self
    }

    /// Encodes the pin, with times in whole seconds.
    pub fn encode(&self) -> Vec<u8> {
        if self.requests.is_empty() && !self.only_requested {
            return record::encode(FORMAT, &PinV1::of(self));
        }
        record::encode(FORMAT_5, &PinV5::of(self))
    }

    /// Decodes a pin record.
    ///
    /// # Errors
    /// [`Kind::Version`] for a record of a newer pinfold, [`Kind::Corrupt`] for anything else.
    pub fn decode(bytes: &[u8]) -> Result<Pin> {
        let fault = |f: record::DecodeError| f.into_error("a pin's record", Kind::Corrupt);
        let pin = match bytes.first() {
            Some(&FORMAT) => record::decode::<PinV1<'_>>(FORMAT, bytes).map_err(fault)?.into_pin(),
            _ => record::decode::<PinV5<'_>>(FORMAT_5, bytes).map_err(fault)?.into_pin(),
        };
        pin.map_err(|e| damaged("a pin's record", &e))
    }
}

impl Outcome {
    pub fn encode(&self) -> Vec<u8> {
        let pin = match self {
            Outcome::Done => None,
            Outcome::Pin(pin) => Some(PinV1::of(pin)),
            Outcome::Moved(count) => return record::encode(FORMAT_2, &OutcomeV2::Moved(*count)),
        };
        record::encode(FORMAT, &OutcomeV1 { pin })
    }

    /// Decodes an outcome.
    ///
    /// # Errors
    /// [`Kind::Version`] for an outcome of a newer pinfold, [`Kind::Corrupt`] for anything else.
    pub fn decode(bytes: &[u8]) -> Result<Outcome> {
        let fault = |f: record::DecodeError| f.into_error("an outcome", Kind::Corrupt);
        if bytes.first() != Some(&FORMAT) {
            let OutcomeV2::Moved(count) = record::decode(FORMAT_2, bytes).map_err(fault)?;
            return Ok(Outcome::Moved(count));
        }
        let v1: OutcomeV1<'_> = record::decode(FORMAT, bytes).map_err(fault)?;
        match v1.pin {
            None => Ok(Outcome::Done),
            Some(pin) => {
                let pin = pin.into_pin().map_err(|e| damaged("an outcome", &e))?;
                Ok(Outcome::Pin(Box::new(pin)))
            }
        }
    }
}

/// Reports an invalid record as corrupt, since pinfold only writes valid ones.
pub(super) fn damaged(what: &str, error: &Error) -> Error {
    Error::corrupt(format!("{what} is damaged: {error}"))
}
