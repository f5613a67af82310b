//! IPNS names and their signed records, as <https://specs.ipfs.tech/ipns/ipns-record/> defines them.

use bytes::Bytes;
use cid::multibase::Base;
use cid::{Cid, Hash};
use libp2p::identity::{Keypair, PublicKey};
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::{exact_cid, is_key, LIBP2P_KEY};
use pinfold_ipfs::ipld::{self, Value};
use pinfold_ipfs::unixfs::hash::DAG_CBOR;
use pinfold_ipfs::unixfs::proto::{self, field, put_bytes, put_number};
use std::time::Duration;

pub const MEDIA: &str = "application/vnd.ipfs.ipns-record";
pub const MAX_RECORD: usize = 10 << 10;
const PREFIX: &[u8] = b"/ipns/";
const SIGNED: &[u8] = b"ipns-signature:";
/// The signed values, and the protobuf fields that repeat them for version 1.
const FIELDS: [(&str, u64); 5] =
    [("Value", VALUE), ("ValidityType", 3), ("Validity", 4), ("Sequence", 5), ("TTL", 6)];
const VALUE: u64 = 1;
const SIGNATURE_V1: u64 = 2;
const PUBLIC_KEY: u64 = 7;
const SIGNATURE: u64 = 8;
const DATA: u64 = 9;

/// A name in base58, or as the CID of a key.
pub fn parse(text: &str) -> Option<PeerId> {
    // Decoding base58 takes quadratic time.
    const LONGEST_ID: usize = 100;
    (text.len() <= LONGEST_ID)
        .then(|| text.parse().ok())
        .flatten()
        .or_else(|| of_hash(&exact_cid(text).ok().filter(is_key)?))
}

pub fn of_hash(cid: &Cid) -> Option<PeerId> {
    PeerId::from_bytes(&cid.hash().to_bytes()).ok()
}

/// Formats a name as a base36 CID (`k51…`).
pub fn text(name: &PeerId) -> String {
    text_in(name, Base::Base36Lower)
}

pub fn text_in(name: &PeerId, base: Base) -> String {
    let cid = Hash::from_bytes(&name.to_bytes()).ok().map(|hash| Cid::new_v1(LIBP2P_KEY, hash));
    cid.and_then(|cid| cid.to_string_of_base(base).ok()).unwrap_or_else(|| name.to_string())
}

/// Where the DHT stores the record.
pub fn key(name: &PeerId) -> Vec<u8> {
    [PREFIX, &name.to_bytes()].concat()
}

/// Whether this board, as a DHT server, accepts a record: it must be valid, and no older than the stored one.
pub fn may_replace(key: &[u8], value: &[u8], stored: Option<&[u8]>) -> bool {
    let Some(Ok(name)) = key.strip_prefix(PREFIX).map(PeerId::from_bytes) else { return false };
    let read = |bytes| IpnsRecord::verify(&name, bytes, Timestamp::now()).ok();
    read(value).is_some_and(|new| Some(new) >= stored.and_then(read))
}

/// Ordered so that the greater of two records for a name wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IpnsRecord {
    pub sequence: u64,
    pub expires: Timestamp,
    pub value: String,
    pub ttl: Duration,
}

impl IpnsRecord {
    /// Signs and encodes the record. Includes the version 1 fields, as Kubo does.
    pub fn sign(&self, key: &Keypair) -> Result<Vec<u8>> {
        let sign = |parts: &[&[u8]]| {
            key.sign(&parts.concat()).map_err(|error| Error::invalid(format!("the key cannot sign: {error}")))
        };
        let (expires, ttl) =
            (self.expires.to_string(), i64::try_from(self.ttl.as_nanos()).unwrap_or(i64::MAX));
        let text = |text: &String| Value::Bytes(text.clone().into());
        let values = [
            text(&self.value),
            Value::Int(0),
            text(&expires),
            Value::Int(self.sequence.into()),
            Value::Int(ttl.into()),
        ];
        let mut out = Vec::new();
        for ((_, number), value) in FIELDS.iter().zip(&values) {
            match plain(value) {
                Some(proto::FieldValue::Bytes(bytes)) => put_bytes(&mut out, *number, bytes),
                Some(proto::FieldValue::Varint(n)) => put_number(&mut out, *number, n),
                _ => {}
            }
        }
        put_bytes(&mut out, SIGNATURE_V1, &sign(&[self.value.as_bytes(), expires.as_bytes(), b"EOL"])?);
        let (public, name) = (key.public().encode_protobuf(), key.public().to_peer_id());
        if name.as_ref().digest() != public {
            put_bytes(&mut out, PUBLIC_KEY, &public);
        }
        let data = ipld::encode(
            DAG_CBOR,
            &Value::Map(FIELDS.map(|(name, _)| name.to_owned()).into_iter().zip(values).collect()),
        )?;
        put_bytes(&mut out, SIGNATURE, &sign(&[SIGNED, &data])?);
        put_bytes(&mut out, DATA, &data);
        Ok(out)
    }

    pub fn verify(name: &PeerId, bytes: &[u8], now: Timestamp) -> Result<IpnsRecord> {
        let record = read(name, bytes)
            .map_err(|why| Error::corrupt(format!("the record of {} is invalid: {why}", text(name))))?;
        if record.expires <= now {
            return Err(Error::unavailable(format!(
                "the record of {} expired on {} UTC, and this board's clock says {}: correct the clock, or have the name \
                 published again",
                text(name),
                record.expires.plain(),
                now.plain()
            )));
        }
        Ok(record)
    }
}

/// The sequence number of a record, whether or not it has expired.
pub fn sequence(name: &PeerId, bytes: &[u8]) -> Result<u64> {
    Ok(IpnsRecord::verify(name, bytes, Timestamp::ZERO)?.sequence)
}

/// Converts a signed CBOR value to its protobuf form.
fn plain(value: &Value) -> Option<proto::FieldValue<'_>> {
    match value {
        Value::Bytes(bytes) => Some(proto::FieldValue::Bytes(bytes)),
        Value::Int(n) => u64::try_from(*n).ok().map(proto::FieldValue::Varint),
        _ => None,
    }
}

fn read(name: &PeerId, record: &[u8]) -> Result<IpnsRecord, &'static str> {
    use proto::FieldValue::{Bytes as Text, Varint};
    if record.len() > MAX_RECORD {
        return Err("it is larger than 10 KiB");
    }
    let outer = |number| field(record, number).ok().flatten().filter(|value| *value != Text(b""));
    let (Some(Text(signature)), Some(Text(data))) = (outer(SIGNATURE), outer(DATA)) else {
        return Err("it has no signature of version 2");
    };
    let key = if let Some(Text(key)) = outer(PUBLIC_KEY) { key } else { name.as_ref().digest() };
    let key = PublicKey::try_decode_protobuf(key).map_err(|_| "it has no Ed25519 or RSA key")?;
    if key.to_peer_id() != *name || !key.verify(&[SIGNED, data].concat(), signature) {
        return Err("its signature is wrong");
    }
    let data =
        ipld::decode(DAG_CBOR, &Bytes::copy_from_slice(data)).map_err(|_| "its data is not DAG-CBOR")?;
    let signed = FIELDS.map(|(name, _)| data.lookup(name).ok().and_then(plain));
    if outer(VALUE).or(outer(SIGNATURE_V1)).is_some()
        && signed != FIELDS.map(|(_, number)| outer(number).or(Some(Varint(0))))
    {
        return Err("its fields differ from the signed ones");
    }
    let [Some(Text(value)), Some(Varint(0)), Some(Text(expires)), Some(Varint(sequence)), Some(Varint(ttl))] =
        signed
    else {
        return Err("a signed field is missing");
    };
    let expires =
        Timestamp::parse(&String::from_utf8_lossy(expires)).map_err(|_| "its validity is not a time")?;
    // Early records have a binary CID instead of a path.
    let value = Cid::try_from(value)
        .map_or_else(|_| String::from_utf8_lossy(value).into_owned(), |cid| format!("/ipfs/{cid}"));
    Ok(IpnsRecord { sequence, expires, value, ttl: Duration::from_nanos(ttl) })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3_600);

    fn record(sequence: u64) -> IpnsRecord {
        IpnsRecord {
            sequence,
            expires: Timestamp::now().plus(2 * DAY),
            value: "/ipfs/bafkqaaa".into(),
            ttl: DAY,
        }
    }

    /// The same record with some fields replaced; an empty one counts as absent.
    fn with(record: &[u8], fields: &[(u64, &str)]) -> Vec<u8> {
        let mut changed = record.to_vec();
        fields.iter().for_each(|(number, text)| put_bytes(&mut changed, *number, text.as_bytes()));
        changed
    }

    #[test]
    fn only_the_signature_of_version_2_counts() {
        let (key, plain) = (Keypair::generate_ed25519(), record(1));
        let (name, signed) = (key.public().to_peer_id(), plain.sign(&key).expect("signed"));
        let read =
            |fields: &[(u64, &str)]| IpnsRecord::verify(&name, &with(&signed, fields), Timestamp::now()).ok();
        for harmless in [&[][..], &[(SIGNATURE_V1, "broken")], &[(SIGNATURE_V1, ""), (VALUE, "")]] {
            assert_eq!(read(harmless).as_ref(), Some(&plain));
        }
        for bad in
            [(SIGNATURE, "broken"), (SIGNATURE, ""), (VALUE, "/ipfs/other"), (99, &"x".repeat(MAX_RECORD))]
        {
            assert_eq!(read(&[bad]), None);
        }
        let thief = Keypair::generate_ed25519();
        let mut forged = plain.sign(&thief).expect("signed");
        put_bytes(&mut forged, PUBLIC_KEY, &thief.public().encode_protobuf());
        assert!(IpnsRecord::verify(&name, &forged, Timestamp::now()).is_err());
    }

    #[test]
    fn a_record_outlasts_a_clock_that_is_off_by_a_day_and_never_goes_back() {
        let pair = Keypair::generate_ed25519();
        let (name, [old, new]) =
            (pair.public().to_peer_id(), [1, 2].map(|n| record(n).sign(&pair).expect("signed")));
        assert!(IpnsRecord::verify(&name, &old, Timestamp::now().plus(DAY)).is_ok());
        assert!(IpnsRecord::verify(&name, &old, Timestamp::now().plus(3 * DAY))
            .is_err_and(|error| error.message().contains("clock")));
        assert!(may_replace(&key(&name), &new, Some(&old)) && !may_replace(&key(&name), &old, Some(&new)));
        assert_eq!(parse(&text(&name)), Some(name));
    }
}
