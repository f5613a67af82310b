//! Versioned records: one byte of format version, then the postcard form of a private struct.
//!
//! Every value on disk and every command in the log starts with that byte, so data from a newer release
//! produces a clear error instead of being misread. Decoding is strict: trailing, missing or out-of-range
//! bytes are an error, and no input causes a panic.

use super::crc::crc32c;
use pinfold_base::error::{Error, Kind};
use pinfold_base::text::counted;
use serde::{de, Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;

/// Why bytes are not a record. The caller knows whether the bytes came from this disk (corrupt) or
/// from somebody else (invalid).
#[derive(Debug, PartialEq, Eq)]
pub enum DecodeError {
    /// A format version that this program does not know.
    Newer { found: u8, known: u8 },
    /// Not a record at all, with what is wrong about it.
    Malformed(String),
}

impl DecodeError {
    /// The error of kind [`Kind::Version`] for a newer record, of `otherwise` for a malformed one.
    pub fn into_error(self, what: &str, otherwise: Kind) -> Error {
        match self {
            DecodeError::Newer { found, known } => Error::version(format!(
                "{what} was written by a newer pinfold (record format {found}, this program knows up to {known}): \
                 install that version or a newer one on this peer"
            )),
            DecodeError::Malformed(why) => Error::new(otherwise, format!("{what} is malformed: {why}")),
        }
    }
}

/// Large enough for most records to be encoded without reallocating.
const INITIAL_CAPACITY: usize = 96;

pub fn encode<T: Serialize>(version: u8, value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(INITIAL_CAPACITY);
    bytes.push(version);
    postcard::to_extend(value, bytes).expect("a plain struct always has a postcard form")
}

/// Length of a record's trailing checksum.
const CHECKSUM_BYTES: usize = 4;

/// Encodes `value` in format `version`, followed by a checksum. Only for local records: replicated rows must
/// have the same bytes on every build, and the digest covers them. `key` is included in the checksum but not
/// stored; pass the row's key unless the record itself identifies it.
pub fn encode_summed<T: Serialize>(version: u8, key: &[u8], value: &T) -> Vec<u8> {
    let mut bytes = encode(version, value);
    let sum = sum(&bytes, key);
    bytes.extend_from_slice(&sum);
    bytes
}

fn sum(record: &[u8], key: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let sum = if key.is_empty() { crc32c(record) } else { crc32c(&[record, key].concat()) };
    sum.to_be_bytes()
}

/// The value of a record of format `summed`, or of format `plain`, which had no checksum yet.
pub fn decode_summed<'a, T: Deserialize<'a>>(
    plain: u8,
    summed: u8,
    key: &[u8],
    bytes: &'a [u8],
) -> Result<T, DecodeError> {
    if bytes.first() != Some(&summed) {
        return match decode(plain, bytes) {
            Err(DecodeError::Newer { found, .. }) => Err(DecodeError::Newer { found, known: summed }),
            other => other,
        };
    }
    let Some((record, found)) =
        bytes.len().checked_sub(CHECKSUM_BYTES).and_then(|at| bytes.split_at_checked(at))
    else {
        return Err(DecodeError::Malformed("it is cut off".into()));
    };
    if sum(record, key) != *found {
        return Err(DecodeError::Malformed(
            "its checksum is wrong: the disk returned different data than was written".into(),
        ));
    }
    decode(summed, record)
}

/// Decodes a record that must have exactly the format `known`.
pub fn decode<'a, T: Deserialize<'a>>(known: u8, bytes: &'a [u8]) -> Result<T, DecodeError> {
    let (&found, rest) = bytes.split_first().ok_or_else(|| DecodeError::Malformed("it is empty".into()))?;
    if found > known {
        return Err(DecodeError::Newer { found, known });
    }
    if found != known {
        return Err(DecodeError::Malformed(format!("record format {found} never existed")));
    }
    match postcard::take_from_bytes(rest) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(DecodeError::Malformed(format!("{} too many", counted(rest.len(), "byte")))),
        Err(error) => Err(DecodeError::Malformed(error.to_string())),
    }
}

/// Bytes inside a record: borrowed when read, and written in one piece (serde's own slices go byte by byte).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blob<'a>(pub Cow<'a, [u8]>);

impl<'a> Blob<'a> {
    pub fn borrowed(bytes: &'a [u8]) -> Self {
        Blob(Cow::Borrowed(bytes))
    }
}

impl From<Vec<u8>> for Blob<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Blob(Cow::Owned(bytes))
    }
}

impl Serialize for Blob<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Blob<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> de::Visitor<'de> for Visitor {
            type Value = Blob<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_borrowed_bytes<E: de::Error>(self, bytes: &'de [u8]) -> Result<Self::Value, E> {
                Ok(Blob::borrowed(bytes))
            }
        }
        deserializer.deserialize_bytes(Visitor)
    }
}

/// For `#[serde(with = …)]`: serializes bytes in one piece. The postcard output is the same as byte by byte.
pub mod run {
    use super::Blob;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        Blob::deserialize(deserializer).map(|blob| blob.0.into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_records_of_the_known_format_are_read() {
        let bytes = encode(1, &(7u64, "x", Blob::borrowed(b"abc")));
        let (n, text, blob): (u64, &str, Blob<'_>) = decode(1, &bytes).expect("round trip");
        assert_eq!((n, text, &*blob.0), (7, "x", &b"abc"[..]));

        type T<'a> = (u64, &'a str, Blob<'a>);
        for cut in 0..bytes.len() {
            assert!(
                matches!(decode::<T<'_>>(1, &bytes[..cut]), Err(DecodeError::Malformed(_))),
                "cut at {cut}"
            );
        }
        let mut longer = bytes.clone();
        longer.push(0);
        assert!(matches!(decode::<T<'_>>(1, &longer), Err(DecodeError::Malformed(_))));
        let mut newer = bytes;
        newer[0] = 9;
        // With a checksum: every flipped bit is noticed, also one that makes it look like a record without.
        let summed = encode_summed(2, b"key", &(7u64, 300u64));
        assert_eq!(decode_summed::<(u64, u64)>(1, 2, b"key", &summed), Ok((7, 300)));
        assert_eq!(decode_summed::<(u64, u64)>(1, 2, b"key", &encode(1, &(7u64, 300u64))), Ok((7, 300)));
        for bit in 0..summed.len() * 8 {
            let mut flipped = summed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_summed::<(u64, u64)>(1, 2, b"key", &flipped).is_err(), "bit {bit}");
        }
        for cut in 0..summed.len() {
            assert!(decode_summed::<(u64, u64)>(1, 2, b"key", &summed[..cut]).is_err(), "cut at {cut}");
        }
        assert!(decode_summed::<(u64, u64)>(1, 2, b"kez", &summed).is_err(), "another key");
        for byte in 0..=255 {
            let mut other = summed.clone();
            other[0] = byte;
            assert!(
                byte == 2 || decode_summed::<(u64, u64)>(1, 2, b"key", &other).is_err(),
                "version {byte}"
            );
        }
        let error = decode::<T<'_>>(1, &newer).expect_err("newer").into_error("pin x", Kind::Corrupt);
        assert_eq!(error.kind(), Kind::Version);
        assert!(error.message().starts_with("pin x was written by a newer pinfold"), "{error}");
    }
}
