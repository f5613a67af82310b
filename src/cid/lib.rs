//! The `cid` crate with a larger digest: Kubo's identity CIDs carry up to 128 bytes of content, but the
//! upstream `Cid` holds only 64.

pub use upstream::{multibase, multihash, CidGeneric, Error, Result, Version};

/// Longest digest, bytes. That of an identity CID is the content itself.
pub const MAX_DIGEST: usize = 128;

pub type Cid = CidGeneric<MAX_DIGEST>;
pub type Hash = multihash::Multihash<MAX_DIGEST>;

/// Like [`Cid::to_bytes`], but allocates once instead of growing the buffer three times.
pub fn key(cid: &Cid) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(cid.encoded_len());
    cid.write_bytes(&mut bytes).expect("a vector takes any bytes");
    bytes
}
