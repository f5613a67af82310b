//! The crate `cid` with room for what Kubo puts into CIDs: an identity CID carries up to 128 bytes of content, and the type
//! that the crate itself calls `Cid` holds 64.

pub use upstream::{multibase, multihash, CidGeneric, Error, Result, Version};

/// Longest digest, bytes. That of an identity CID is the content itself.
pub const MAX_DIGEST: usize = 128;

pub type Cid = CidGeneric<MAX_DIGEST>;
pub type Hash = multihash::Multihash<MAX_DIGEST>;

/// The same as [`Cid::to_bytes`], which grows its buffer three times on the way.
pub fn key(cid: &Cid) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(cid.encoded_len());
    cid.write_bytes(&mut bytes).expect("a vector takes any bytes");
    bytes
}
