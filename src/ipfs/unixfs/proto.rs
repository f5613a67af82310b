//! The subset of protobuf's wire format that dag-pb, UnixFS and Bitswap need.
//!
//! The reader works on borrowed bytes, never allocates, and cannot be made to read outside of them: every
//! length is compared with what is left before it is used.

use pinfold_base::error::{Error, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldValue<'a> {
    /// Wire type 0.
    Varint(u64),
    /// Wire type 2.
    Bytes(&'a [u8]),
    /// Wire type 5.
    Fixed(u32),
    /// Wire type 1.
    Long(u64),
}

/// Reads fields one after the other.
pub struct FieldReader<'a> {
    rest: &'a [u8],
}

impl<'a> FieldReader<'a> {
    pub fn new(message: &'a [u8]) -> Self {
        FieldReader { rest: message }
    }

    /// The next field's number and value; `None` at the end.
    #[allow(clippy::should_implement_trait)] // an Iterator of Results would invite ignoring the error
    pub fn next(&mut self) -> Result<Option<(u64, FieldValue<'a>)>> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let tag = self.varint()?;
        let value = match tag & 7 {
            0 => FieldValue::Varint(self.varint()?),
            1 => FieldValue::Long(self.take(8)?.iter().rev().fold(0, |n, b| n << 8 | u64::from(*b))),
            2 => {
                let len = self.varint()?;
                FieldValue::Bytes(self.take(usize::try_from(len).unwrap_or(usize::MAX))?)
            }
            5 => FieldValue::Fixed(self.take(4)?.iter().rev().fold(0, |n, b| n << 8 | u32::from(*b))),
            other => return Err(malformed(&format!("wire type {other}"))),
        };
        match tag >> 3 {
            0 => Err(malformed("a field with the number 0")),
            field => Ok(Some((field, value))),
        }
    }

    fn varint(&mut self) -> Result<u64> {
        let (value, rest) = read_varint(self.rest).ok_or_else(|| malformed("a bad varint"))?;
        self.rest = rest;
        Ok(value)
    }

    fn take(&mut self, n: usize) -> Result<&'a [u8]> {
        if n > self.rest.len() {
            return Err(malformed("a field longer than the message"));
        }
        let (taken, rest) = self.rest.split_at(n);
        self.rest = rest;
        Ok(taken)
    }
}

/// The last value of a field.
pub fn field(message: &[u8], number: u64) -> Result<Option<FieldValue<'_>>> {
    let (mut fields, mut found) = (FieldReader::new(message), None);
    while let Some((field, value)) = fields.next()? {
        found = (field == number).then_some(value).or(found);
    }
    Ok(found)
}

fn malformed(what: &str) -> Error {
    Error::corrupt(format!("malformed protobuf ({what})"))
}

/// A varint at the front of `bytes`, and what follows it. `None` when cut off or longer than 64 bits.
pub fn read_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let mut value = 0u64;
    for (i, byte) in bytes.iter().enumerate().take(10) {
        if i == 9 && *byte > 1 {
            return None;
        }
        value |= u64::from(byte & 0x7f) << (7 * i);
        if byte & 0x80 == 0 {
            return Some((value, &bytes[i + 1..]));
        }
    }
    None
}

pub fn put_varint(out: &mut Vec<u8>, mut n: u64) {
    while n >= 0x80 {
        out.push(n as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

pub fn put_number(out: &mut Vec<u8>, field: u64, n: u64) {
    put_varint(out, field << 3);
    put_varint(out, n);
}

/// Appends a `fixed32` field.
pub fn put_fixed(out: &mut Vec<u8>, field: u64, n: u32) {
    put_varint(out, field << 3 | 5);
    out.extend_from_slice(&n.to_le_bytes());
}

/// Appends a length-delimited field.
pub fn put_bytes(out: &mut Vec<u8>, field: u64, bytes: &[u8]) {
    put_bytes_head(out, field, bytes.len());
    out.extend_from_slice(bytes);
}

/// Appends the head of a length-delimited field whose `len` bytes the caller appends.
pub fn put_bytes_head(out: &mut Vec<u8>, field: u64, len: usize) {
    put_varint(out, field << 3 | 2);
    put_varint(out, len as u64);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_come_back_and_overlong_ones_are_refused() {
        for n in [0, 1, 127, 128, 300, 1 << 35, u64::MAX] {
            let mut out = Vec::new();
            put_varint(&mut out, n);
            assert_eq!(read_varint(&out), Some((n, &[][..])));
            assert_eq!(read_varint(&out[..out.len() - 1]), None);
        }
        assert_eq!(read_varint(&[0xff; 11]), None);
        assert_eq!(read_varint(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2]), None);
    }

    #[test]
    fn a_length_beyond_the_message_is_an_error() {
        assert!(FieldReader::new(&[0x0a, 5, 1, 2]).next().is_err());
        assert!(FieldReader::new(&[0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1])
            .next()
            .is_err());
        assert!(FieldReader::new(&[0x0b]).next().is_err());
    }
}
