//! What the index knows about one block.

use crate::embedded::blocks::segment::{BlockLocation, Record};
use crate::unixfs::node::MAX_BLOCK;
use cid::Hash;

/// Numbers the entries in the order in which they were indexed. A block that is moved or stored again gets a
/// new one.
pub type BlockId = u64;

/// Bytes before the multihash: the location, the leaf flag and the multihash's length.
const HEAD: usize = 14;
pub const MAX_SIZE: usize = HEAD + u8::MAX as usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub id: BlockId,
    pub record: Record,
}

pub fn encode(record: &Record, out: &mut Vec<u8>) {
    let hash = record.hash.to_bytes();
    out.extend_from_slice(&record.at.to_bytes());
    out.extend_from_slice(&[u8::from(record.is_leaf), hash.len() as u8]);
    out.extend_from_slice(&hash);
}

/// The encoded record at the start of `bytes`, without what follows it.
pub fn first_in(bytes: &[u8]) -> Option<&[u8]> {
    bytes.get(..HEAD + usize::from(*bytes.get(HEAD - 1)?))
}

/// Reads the record at the start of `bytes`.
pub fn decode(bytes: &[u8]) -> Option<Record> {
    let (head, hash) = first_in(bytes)?.split_at(HEAD);
    let at = BlockLocation::from_bytes(head).ok().filter(|at| at.len as usize <= MAX_BLOCK)?;
    Some(Record { hash: Hash::from_bytes(hash).ok()?, at, is_leaf: head[HEAD - 2] == 1 })
}
