//! The records of a ZIP archive, as in PKWARE's APPNOTE 6.3. ZIP64 is used only where a number needs it.
//!
//! Content is deflated into *stored blocks* (RFC 1951, 3.2.4), which compress nothing. Their length is known
//! in advance, and they mark their own end, so that a program can read the archive from a pipe although sizes
//! follow the content.

use super::plan::ZipMember;
use bstr::ByteSlice as _;
use bytes::{BufMut as _, BytesMut};
use pinfold_ipfs::NodeKind;
use time::OffsetDateTime;

/// A field with this value, or its 16-bit counterpart, is given in full in a ZIP64 record.
const IN_ZIP64: u64 = u32::MAX as u64;
const VERSION: u16 = 20;
const VERSION_ZIP64: u16 = 45;
const MADE_ON_UNIX: u16 = 3 << 8 | VERSION_ZIP64;
const HAS_DESCRIPTOR: u16 = 1 << 3;
const IS_UTF8: u16 = 1 << 11;
const STORED: u16 = 0;
const DEFLATED: u16 = 8;
/// The most content in a stored block, and the length of its header.
const BLOCK: u64 = u16::MAX as u64;
const BLOCK_HEADER: u64 = 5;
const DOS_DIRECTORY: u32 = 0x10;
/// The first and the last second that a DOS time can express: the years 1980 to 2107.
const DOS_TIMES: (i64, i64) = (315_532_800, 4_354_819_198);

/// How many bytes content of this size takes in the archive.
pub(super) fn deflated_size(size: u64) -> u64 {
    size.saturating_add(size.div_ceil(BLOCK) * BLOCK_HEADER)
}

/// A piece of a member's content, which has `size` bytes in all, from `offset` on.
pub(super) fn content(out: &mut BytesMut, size: u64, mut offset: u64, mut piece: &[u8]) {
    while !piece.is_empty() {
        if offset.is_multiple_of(BLOCK) {
            let length = (size - offset).min(BLOCK);
            out.put_u8((offset + length == size).into());
            out.put_u16_le(length as u16);
            out.put_u16_le(!(length as u16));
        }
        let (within, rest) = piece.split_at(piece.len().min((BLOCK - offset % BLOCK) as usize));
        out.put_slice(within);
        (offset, piece) = (offset + within.len() as u64, rest);
    }
}

fn is_large(member: &ZipMember) -> bool {
    deflated_size(member.size) >= IN_ZIP64
}

fn short(number: u64) -> u32 {
    number.min(IN_ZIP64) as u32
}

/// The date in the upper half and the time in the lower, in UTC.
fn dos_time(seconds: Option<i64>) -> u32 {
    let seconds = seconds.unwrap_or(0).clamp(DOS_TIMES.0, DOS_TIMES.1);
    OffsetDateTime::from_unix_timestamp(seconds).map_or(0, |time| {
        let date = (time.year() as u32 - 1980) << 9 | (time.month() as u32) << 5 | u32::from(time.day());
        date << 16
            | u32::from(time.hour()) << 11
            | u32::from(time.minute()) << 5
            | u32::from(time.second() / 2)
    })
}

/// The ZIP64 field with these numbers, and the exact time.
fn extra_fields(member: &ZipMember, zip64: &[u64]) -> Vec<u8> {
    let mut extra = Vec::new();
    if !zip64.is_empty() {
        extra.put_u16_le(0x0001);
        extra.put_u16_le(8 * zip64.len() as u16);
        zip64.iter().for_each(|number| extra.put_u64_le(*number));
    }
    if let Some(seconds) = member.time.and_then(|seconds| u32::try_from(seconds).ok()) {
        extra.put_u16_le(0x5455);
        extra.put_u16_le(5);
        extra.put_u8(1);
        extra.put_u32_le(seconds);
    }
    extra
}

/// What both headers have in common.
fn shared_fields(out: &mut BytesMut, member: &ZipMember, checksum: u32, size: u64, extra: &[u8]) {
    out.put_u16_le(if is_large(member) || member.offset >= IN_ZIP64 { VERSION_ZIP64 } else { VERSION });
    let encoding = if member.path.is_utf8() { IS_UTF8 } else { 0 };
    out.put_u16_le(encoding | if member.size > 0 { HAS_DESCRIPTOR } else { 0 });
    out.put_u16_le(if member.size > 0 { DEFLATED } else { STORED });
    out.put_u32_le(dos_time(member.time));
    out.put_u32_le(checksum);
    out.put_u32_le(short(deflated_size(size)));
    out.put_u32_le(short(size));
    out.put_u16_le(member.path.len() as u16);
    out.put_u16_le(extra.len() as u16);
}

/// The checksum is not known yet, so it follows the content in a [`descriptor`], with the size.
pub(super) fn local_header(out: &mut BytesMut, member: &ZipMember) {
    let (size, zip64): (_, &[u64]) = if is_large(member) { (IN_ZIP64, &[0, 0]) } else { (0, &[]) };
    let extra = extra_fields(member, zip64);
    out.put_slice(b"PK\x03\x04");
    shared_fields(out, member, 0, size, &extra);
    out.put_slice(&member.path);
    out.put_slice(&extra);
}

pub(super) fn descriptor(out: &mut BytesMut, member: &ZipMember, checksum: u32) {
    if member.size == 0 {
        return;
    }
    let width = if is_large(member) { 8 } else { 4 };
    out.put_slice(b"PK\x07\x08");
    out.put_u32_le(checksum);
    out.put_uint_le(deflated_size(member.size), width);
    out.put_uint_le(member.size, width);
}

pub(super) fn central_header(out: &mut BytesMut, member: &ZipMember, checksum: u32) {
    let mut zip64 = vec![member.size, deflated_size(member.size), member.offset];
    zip64.retain(|number| *number >= IN_ZIP64);
    let extra = extra_fields(member, &zip64);
    let (file_type, usual_mode, dos_attributes) = match member.kind {
        NodeKind::File => (0o100_000, 0o644, 0),
        NodeKind::Directory => (0o040_000, 0o755, DOS_DIRECTORY),
        NodeKind::Symlink => (0o120_000, 0o777, 0),
    };
    out.put_slice(b"PK\x01\x02");
    out.put_u16_le(MADE_ON_UNIX);
    shared_fields(out, member, checksum, member.size, &extra);
    // No comment, the first disk, and no internal attributes.
    out.put_bytes(0, 6);
    out.put_u32_le((file_type | member.mode.unwrap_or(usual_mode) & 0o777) << 16 | dos_attributes);
    out.put_u32_le(short(member.offset));
    out.put_slice(&member.path);
    out.put_slice(&extra);
}

/// What follows a central directory of `count` members, which begins at `offset` and has `length` bytes.
pub(super) fn end(out: &mut BytesMut, count: u64, offset: u64, length: u64) {
    let short_count = u16::try_from(count).unwrap_or(u16::MAX);
    if short_count == u16::MAX || offset.max(length) >= IN_ZIP64 {
        out.put_slice(b"PK\x06\x06");
        // The length of the rest of this record.
        out.put_u64_le(44);
        out.put_u16_le(MADE_ON_UNIX);
        out.put_u16_le(VERSION_ZIP64);
        // The numbers of this disk and of the directory's.
        out.put_bytes(0, 8);
        [count, count, length, offset].into_iter().for_each(|number| out.put_u64_le(number));

        out.put_slice(b"PK\x06\x07");
        // The disk of that record, its offset, and the number of disks.
        out.put_u32_le(0);
        out.put_u64_le(offset + length);
        out.put_u32_le(1);
    }
    out.put_slice(b"PK\x05\x06");
    out.put_bytes(0, 4);
    out.put_u16_le(short_count);
    out.put_u16_le(short_count);
    out.put_u32_le(short(length));
    out.put_u32_le(short(offset));
    // No comment.
    out.put_u16_le(0);
}
