//! The Bitswap 1.2 wire format: protobuf with a varint length prefix.
//!
//! With five fields and two levels, the message does not justify a code generator. Unlike a generated
//! decoder, this one keeps at most [`MAX_ENTRIES`] entries, and returns block data as slices of the frame. It
//! does not interpret messages, and must not panic on any input.

use crate::unixfs::proto::{put_bytes, put_number, put_varint, read_varint, FieldReader, FieldValue};
use bytes::Bytes;
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use smol::io::{AsyncRead, AsyncReadExt};
use std::time::Duration;

/// Largest message we read or write, bytes: what every Bitswap implementation accepts.
pub const MAX_MESSAGE: usize = 4 << 20;
/// Most want-list entries, and most block presences, that are read from one message; the rest of that
/// message's entries is skipped (a sender repeats its list from time to time).
pub const MAX_ENTRIES: usize = 16_384;
/// Longest binary CID that is looked at; entries with longer ones are skipped.
pub const MAX_CID: usize = 128;
/// Time allowed for the rest of a message once it has begun to arrive.
pub const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Messages are read in pieces of this size. A peer that sends only a length makes us allocate just one
/// piece.
const PIECE: usize = 32 << 10;
/// Blocks up to this size are copied into their message, which is cheaper than writing each separately.
const MAX_COPIED: usize = 16 << 10;
/// Bytes reserved for the length prefix at the start of an encoded message.
const MAX_LENGTH_PREFIX: usize = 5;

/// What is wanted: the block, or only to know who has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WantKind {
    Block,
    /// Say whether you have the block.
    Have,
}

/// One change of a want-list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WantlistEntry {
    pub cid: Cid,
    /// The sender's priority, higher first. We ignore it, and answer in order of arrival.
    pub priority: i32,
    /// Block or only presence.
    pub kind: WantKind,
    pub cancel: bool,
    /// Answer "don't have" instead of silence.
    pub send_dont_have: bool,
}

/// A block on the wire: its CID prefix and its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Payload {
    /// CID version, codec, hash function, digest length.
    pub prefix: CidPrefix,
    pub data: Bytes,
}

/// A CID without its digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CidPrefix {
    /// 0 or 1.
    pub version: u64,
    pub codec: u64,
    /// Multihash code.
    pub hash: u64,
    /// Digest length, bytes.
    pub length: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// Want-list changes.
    pub wants: Vec<WantlistEntry>,
    /// The want-list replaces everything sent before.
    pub full: bool,
    pub blocks: Vec<Payload>,
    /// `true` for "have", `false` for "don't have".
    pub presences: Vec<(Cid, bool)>,
    /// Bytes that the sender still has queued for us. Carried, not used.
    pub pending_bytes: i32,
}

fn malformed(what: &str) -> Error {
    Error::corrupt(format!("a Bitswap message is damaged: {what}"))
}

fn field<'a>(fields: &mut FieldReader<'a>) -> Result<Option<(u64, FieldValue<'a>)>> {
    fields.next().map_err(|error| malformed(error.message()))
}

/// Parses a binary CID. `None` if it is invalid or too long.
fn cid(bytes: &[u8]) -> Option<Cid> {
    if bytes.len() > MAX_CID {
        return None;
    }
    let mut rest = bytes;
    let cid = Cid::read_bytes(&mut rest).ok()?;
    rest.is_empty().then_some(cid)
}

fn entry(bytes: &[u8]) -> Result<Option<WantlistEntry>> {
    let mut fields = FieldReader::new(bytes);
    let (mut id, mut priority, mut kind) = (None, 0, WantKind::Block);
    let (mut cancel, mut send_dont_have) = (false, false);
    while let Some(field) = field(&mut fields)? {
        match field {
            (1, FieldValue::Bytes(b)) => id = cid(b),
            (2, FieldValue::Varint(n)) => priority = n as i32,
            (3, FieldValue::Varint(n)) => cancel = n != 0,
            (4, FieldValue::Varint(0)) => kind = WantKind::Block,
            (4, FieldValue::Varint(1)) => kind = WantKind::Have,
            (4, FieldValue::Varint(_)) => id = None,
            (5, FieldValue::Varint(n)) => send_dont_have = n != 0,
            _ => {}
        }
    }
    Ok(id.map(|cid| WantlistEntry { cid, priority, kind, cancel, send_dont_have }))
}

fn wantlist(bytes: &[u8], message: &mut Message) -> Result<()> {
    let mut fields = FieldReader::new(bytes);
    while let Some(field) = field(&mut fields)? {
        match field {
            (1, FieldValue::Bytes(b)) if message.wants.len() < MAX_ENTRIES => {
                message.wants.extend(entry(b)?);
            }
            (2, FieldValue::Varint(n)) => message.full = n != 0,
            _ => {}
        }
    }
    Ok(())
}

/// Decodes a block. Its data is a slice of `frame`, not a copy.
fn payload(frame: &Bytes, bytes: &[u8]) -> Result<Payload> {
    let mut fields = FieldReader::new(bytes);
    let (mut prefix, mut data) = (None, Bytes::new());
    while let Some(field) = field(&mut fields)? {
        match field {
            (1, FieldValue::Bytes(b)) => {
                let mut numbers = b;
                let mut next = || {
                    let (number, rest) =
                        read_varint(numbers).ok_or_else(|| malformed("a CID prefix is cut off"))?;
                    numbers = rest;
                    Ok::<u64, Error>(number)
                };
                prefix = Some(CidPrefix { version: next()?, codec: next()?, hash: next()?, length: next()? });
            }
            (2, FieldValue::Bytes(b)) => data = frame.slice_ref(b),
            _ => {}
        }
    }
    Ok(Payload { prefix: prefix.ok_or_else(|| malformed("a block comes without its CID prefix"))?, data })
}

fn presence(bytes: &[u8]) -> Result<Option<(Cid, bool)>> {
    let mut fields = FieldReader::new(bytes);
    let (mut id, mut have) = (None, true);
    while let Some(field) = field(&mut fields)? {
        match field {
            (1, FieldValue::Bytes(b)) => id = cid(b),
            (2, FieldValue::Varint(n)) => have = n == 0,
            _ => {}
        }
    }
    Ok(id.map(|id| (id, have)))
}

impl Message {
    /// Reads a message (without its length).
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Corrupt`]: the sender does not speak Bitswap.
    pub fn decode(frame: Bytes) -> Result<Message> {
        let mut message = Message::default();
        let mut fields = FieldReader::new(&frame);
        while let Some(field) = field(&mut fields)? {
            match field {
                (1, FieldValue::Bytes(b)) => wantlist(b, &mut message)?,
                (3, FieldValue::Bytes(b)) => message.blocks.push(payload(&frame, b)?),
                (4, FieldValue::Bytes(b)) if message.presences.len() < MAX_ENTRIES => {
                    message.presences.extend(presence(b)?);
                }
                (5, FieldValue::Varint(n)) => message.pending_bytes = n as i32,
                _ => {}
            }
        }
        Ok(message)
    }
}

/// Omits zero, which is protobuf's default for an absent field.
fn put_unless_zero(out: &mut Vec<u8>, field: u64, value: u64) {
    if value != 0 {
        put_number(out, field, value);
    }
}

/// Builds one message, part by part, with its length in front.
pub struct Encoder {
    out: Vec<u8>,
    /// Block data that is not copied, each with the offset in `out` at which it belongs.
    shared: Vec<(usize, Bytes)>,
}

impl Default for Encoder {
    fn default() -> Self {
        Encoder::new()
    }
}

impl Encoder {
    pub fn new() -> Self {
        Encoder { out: vec![0; MAX_LENGTH_PREFIX], shared: Vec::new() }
    }

    /// Whether nothing was added.
    pub fn is_empty(&self) -> bool {
        self.out.len() == MAX_LENGTH_PREFIX
    }

    /// Bytes so far.
    pub fn len(&self) -> usize {
        self.out.len() - MAX_LENGTH_PREFIX + self.shared.iter().map(|(_, data)| data.len()).sum::<usize>()
    }

    /// Adds want-list changes; an empty list that is not full adds nothing.
    pub fn wantlist(&mut self, entries: &[WantlistEntry], full: bool) {
        if entries.is_empty() && !full {
            return;
        }
        let mut list = Vec::with_capacity(entries.len() * 52);
        let mut one = Vec::with_capacity(64);
        for entry in entries {
            one.clear();
            put_bytes(&mut one, 1, &entry.cid.to_bytes());
            put_unless_zero(&mut one, 2, entry.priority as i64 as u64);
            put_unless_zero(&mut one, 3, u64::from(entry.cancel));
            put_unless_zero(&mut one, 4, u64::from(entry.kind == WantKind::Have));
            put_unless_zero(&mut one, 5, u64::from(entry.send_dont_have));
            put_bytes(&mut list, 1, &one);
        }
        put_unless_zero(&mut list, 2, u64::from(full));
        put_bytes(&mut self.out, 1, &list);
    }

    pub fn block(&mut self, cid: &Cid, data: &[u8]) {
        self.block_header(cid, data.len());
        self.out.extend_from_slice(data);
    }

    /// The same, without copying a large block.
    pub fn shared_block(&mut self, cid: &Cid, data: &Bytes) {
        if data.len() <= MAX_COPIED {
            return self.block(cid, data);
        }
        self.block_header(cid, data.len());
        self.shared.push((self.out.len(), data.clone()));
    }

    fn block_header(&mut self, cid: &Cid, length: usize) {
        let mut head = Vec::with_capacity(16);
        put_varint(&mut head, u64::from(cid.version()));
        put_varint(&mut head, cid.codec());
        put_varint(&mut head, cid.hash().code());
        put_varint(&mut head, u64::from(cid.hash().size()));
        let mut start = Vec::with_capacity(32);
        put_bytes(&mut start, 1, &head);
        start.push(2 << 3 | 2);
        put_varint(&mut start, length as u64);
        self.out.push(3 << 3 | 2);
        put_varint(&mut self.out, (start.len() + length) as u64);
        self.out.extend_from_slice(&start);
    }

    pub fn presence(&mut self, cid: &Cid, have: bool) {
        let mut one = Vec::with_capacity(48);
        put_bytes(&mut one, 1, &cid.to_bytes());
        put_unless_zero(&mut one, 2, u64::from(!have));
        put_bytes(&mut self.out, 4, &one);
    }

    /// The finished message, length first.
    pub fn finish(self) -> Bytes {
        self.into_parts().concat().into()
    }

    /// The same, in parts to be written one after the other.
    pub fn into_parts(mut self) -> Vec<Bytes> {
        let mut length = Vec::with_capacity(MAX_LENGTH_PREFIX);
        put_varint(&mut length, self.len() as u64);
        debug_assert!(length.len() <= MAX_LENGTH_PREFIX, "no message is that long");
        let mut start = MAX_LENGTH_PREFIX - length.len();
        self.out[start..MAX_LENGTH_PREFIX].copy_from_slice(&length);
        let (out, mut parts) = (Bytes::from(self.out), Vec::new());
        for (offset, data) in self.shared {
            parts.extend([out.slice(start..offset), data]);
            start = offset;
        }
        parts.push(out.slice(start..));
        parts
    }
}

/// Waits, without limit, for a message to begin, and returns its length; `None` when the sender has closed
/// the stream between two messages.
///
/// # Errors
/// [`pinfold_base::Kind::Corrupt`] for a length beyond [`MAX_MESSAGE`]; else why reading failed.
pub async fn read_length(stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<usize>> {
    let mut byte = [0u8; 1];
    if stream.read(&mut byte).await? == 0 {
        return Ok(None);
    }
    let (mut length, mut shift) = (usize::from(byte[0] & 0x7f), 7);
    while byte[0] >= 0x80 && shift <= 21 {
        let next = async { Ok(stream.read_exact(&mut byte).await?) };
        runtime::timeout(MESSAGE_TIMEOUT, "reading the length of a Bitswap message", next).await?;
        length |= usize::from(byte[0] & 0x7f) << shift;
        shift += 7;
    }
    if length > MAX_MESSAGE || byte[0] >= 0x80 {
        return Err(malformed(&format!("it is longer than {MAX_MESSAGE} bytes")));
    }
    Ok(Some(length))
}

/// Reads the message itself, within [`MESSAGE_TIMEOUT`].
pub async fn read_body(stream: &mut (impl AsyncRead + Unpin), length: usize) -> Result<Bytes> {
    let read = async {
        let mut frame = Vec::new();
        while frame.len() < length {
            // Zeroed piece by piece, so that the memory is still in the CPU's cache when it is filled.
            let filled = frame.len();
            frame.resize(length.min(filled + PIECE), 0);
            stream.read_exact(&mut frame[filled..]).await?;
            frame.reserve_exact(length - frame.len());
        }
        Ok(Bytes::from(frame))
    };
    runtime::timeout(MESSAGE_TIMEOUT, "reading a Bitswap message", read).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::runtime::block_on;

    async fn read_frame(stream: &mut &[u8]) -> Result<Option<Bytes>> {
        match read_length(stream).await? {
            None => Ok(None),
            Some(length) => read_body(stream, length).await.map(Some),
        }
    }

    fn sample() -> Cid {
        "bafkreib7zef5jwctsiyrt7q6m6iwurbl7pygrnz55nwo5vjkgs4bosvmdy".parse().expect("cid")
    }

    fn encoded() -> Bytes {
        let v0: Cid = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn".parse().expect("cid");
        let mut out = Encoder::new();
        let entry =
            |cid, kind, cancel| WantlistEntry { cid, priority: 7, kind, cancel, send_dont_have: true };
        out.wantlist(&[entry(sample(), WantKind::Have, false), entry(v0, WantKind::Block, true)], true);
        out.block(&sample(), b"block body\n");
        out.block(&v0, b"");
        out.presence(&v0, true);
        out.presence(&sample(), false);
        out.finish()
    }

    #[test]
    fn a_message_survives_the_wire() {
        let bytes = encoded();
        let mut stream = &bytes[..];
        let frame = block_on(read_frame(&mut stream)).expect("frame").expect("a frame");
        assert!(block_on(read_frame(&mut stream)).expect("end").is_none());
        let message = Message::decode(frame).expect("message");
        assert!(message.full);
        assert_eq!(message.wants.len(), 2);
        assert_eq!(message.wants[0].cid, sample());
        assert_eq!(message.wants[0].kind, WantKind::Have);
        assert_eq!(message.wants[0].priority, 7);
        assert!(message.wants[0].send_dont_have && !message.wants[0].cancel && message.wants[1].cancel);
        assert_eq!(message.blocks.len(), 2);
        assert_eq!(&message.blocks[0].data[..], b"block body\n");
        assert_eq!(message.blocks[0].prefix, CidPrefix { version: 1, codec: 0x55, hash: 0x12, length: 32 });
        assert_eq!(message.blocks[1].prefix, CidPrefix { version: 0, codec: 0x70, hash: 0x12, length: 32 });
        assert_eq!(message.presences, vec![(message.wants[1].cid, true), (sample(), false)]);
    }

    #[test]
    fn cutting_or_flipping_bytes_anywhere_never_panics() {
        let whole = encoded();
        let body = whole.slice(2..);
        Message::decode(body.clone()).expect("the whole message");
        for end in 0..body.len() {
            let _ = Message::decode(body.slice(..end));
            let _ = block_on(read_frame(&mut &whole[..end]));
        }
        for at in 0..body.len() {
            for flip in [0x01, 0x07, 0x80, 0xff] {
                let mut copy = body.to_vec();
                copy[at] ^= flip;
                let _ = Message::decode(copy.into());
            }
        }
    }

    #[test]
    fn a_length_over_the_limit_is_refused_before_anything_is_read() {
        for bad in [&[0x81u8, 0x80, 0x80, 0x02][..], &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff], &[0xff; 64]] {
            let error = block_on(read_frame(&mut &bad[..])).expect_err("too long");
            assert_eq!(error.kind(), pinfold_base::Kind::Corrupt, "{error}");
        }
    }

    #[test]
    fn entries_beyond_the_limit_are_skipped() {
        let entry = WantlistEntry {
            cid: sample(),
            priority: 1,
            kind: WantKind::Block,
            cancel: false,
            send_dont_have: false,
        };
        let mut out = Encoder::new();
        out.wantlist(&vec![entry; MAX_ENTRIES + 10], false);
        let bytes = out.finish();
        let frame = block_on(read_frame(&mut &bytes[..])).expect("frame").expect("a frame");
        assert_eq!(Message::decode(frame).expect("message").wants.len(), MAX_ENTRIES);
    }
}
