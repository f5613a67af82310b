//! Digests: the one place that knows how bytes become multihashes and CIDs.
//!
//! pinfold defaults to SHA-256, but imports and verifies with any function that IPFS trusts. Other functions
//! are rejected, because a block whose hash cannot be checked cannot be trusted.
//!
//! SHA-1 and SHA-2 come from ring, which TLS and Noise link anyway. It detects the hash instructions of x86
//! and ARM at run time. Transfers hash several blocks at once instead, in [`crate::hash_queue`].

use blake2::digest::{ExtendableOutput, Update, VariableOutput, XofReader};
use cid::{Cid, Hash, Version};
use pinfold_base::error::{Error, Result};
use ring::digest::{digest, SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA512};
use sha3::Digest;

/// Multicodec of raw blocks.
pub const RAW: u64 = 0x55;
pub const DAG_PB: u64 = 0x70;
pub const DAG_CBOR: u64 = 0x71;
pub const DAG_JSON: u64 = 0x0129;
pub const DAG_JOSE: u64 = 0x85;
pub const GIT_RAW: u64 = 0x78;
/// Multicodecs of plain JSON and CBOR, which know no links.
pub const JSON: u64 = 0x0200;
pub const CBOR: u64 = 0x51;
/// Multihash code of the identity function: the "digest" is the content.
pub const IDENTITY: u64 = 0x00;
/// Multihash code of SHA-256.
pub const SHA2_256: u64 = 0x12;
pub const SHA2_512: u64 = 0x13;
const BLAKE3: u64 = 0x1e;
/// The most bytes that we inline in a CID. CIDs from elsewhere may hold up to [`cid::MAX_DIGEST`].
pub const MAX_INLINE: usize = 64;
/// How many threads hash at once: a Pi has four cores.
pub(crate) const HASHING_THREADS: usize = 4;
/// Hashing fewer bytes than this is not worth a switch to another thread.
pub const MIN_THREAD_BYTES: usize = 32 << 10;
/// Shortest digest that is trusted, bytes; longer ones may be cut to it.
const MIN_DIGEST: usize = 20;
/// Base of the BLAKE2b multihash codes; add the digest length in bytes.
const BLAKE2B: u64 = 0xb200;
/// The same for BLAKE2s.
const BLAKE2S: u64 = 0xb240;

/// Fixed-length hash functions, under the names that `ipfs add --hash` takes.
const NAMES: [(&str, u64); 15] = [
    ("sha1", 0x11),
    ("sha2-256", SHA2_256),
    ("sha2-512", SHA2_512),
    ("sha3", 0x14),
    ("sha3-512", 0x14),
    ("sha3-384", 0x15),
    ("sha3-256", 0x16),
    ("sha3-224", 0x17),
    ("shake-256", 0x19),
    ("keccak-224", 0x1a),
    ("keccak-256", 0x1b),
    ("keccak-384", 0x1c),
    ("keccak-512", 0x1d),
    ("blake3", BLAKE3),
    ("dbl-sha2-256", 0x56),
];

/// The multihash code of a function by name; `None` for what IPFS does not trust, or does not know.
pub fn function(name: &str) -> Option<u64> {
    let name = name.to_ascii_lowercase();
    if let Some((_, code)) = NAMES.iter().find(|(known, _)| *known == name) {
        return Some(*code);
    }
    let (family, most, bits) = match name.split_once('-')? {
        ("blake2b", bits) => (BLAKE2B, 64, bits),
        ("blake2s", bits) => (BLAKE2S, 32, bits),
        _ => return None,
    };
    let bytes = bits.parse::<u64>().ok().filter(|bits| bits % 8 == 0)? / 8;
    (MIN_DIGEST as u64..=most).contains(&bytes).then_some(family + bytes)
}

/// The inverse of [`function`].
pub fn function_name(code: u64) -> Option<String> {
    let blake2 = |name, family, most| {
        let bytes = code.checked_sub(family).filter(|bytes| (MIN_DIGEST as u64..=most).contains(bytes))?;
        Some(format!("{name}-{}", bytes * 8))
    };
    let listed = NAMES.iter().rfind(|(_, known)| *known == code).map(|(name, _)| (*name).to_owned());
    listed.or_else(|| blake2("blake2b", BLAKE2B, 64)).or_else(|| blake2("blake2s", BLAKE2S, 32))
}

/// The multihash of some bytes by a function; `None` for one that is not known.
pub fn sum(code: u64, data: &[u8]) -> Option<Hash> {
    let wrap = |bytes: &[u8]| Hash::wrap(code, bytes).ok();
    let blake2 = |family: u64, most: u64| {
        code.checked_sub(family)
            .filter(|bytes| (MIN_DIGEST as u64..=most).contains(bytes))
            .map(|bytes| bytes as usize)
    };
    match code {
        IDENTITY => wrap(data),
        0x11 => wrap(digest(&SHA1_FOR_LEGACY_USE_ONLY, data).as_ref()),
        SHA2_256 => wrap(digest(&SHA256, data).as_ref()),
        SHA2_512 => wrap(digest(&SHA512, data).as_ref()),
        0x14 => wrap(&sha3::Sha3_512::digest(data)),
        0x15 => wrap(&sha3::Sha3_384::digest(data)),
        0x16 => wrap(&sha3::Sha3_256::digest(data)),
        0x17 => wrap(&sha3::Sha3_224::digest(data)),
        0x19 => {
            let (mut shake, mut out) = (sha3::Shake256::default(), [0; 64]);
            shake.update(data);
            shake.finalize_xof().read(&mut out);
            wrap(&out)
        }
        0x1a => wrap(&sha3::Keccak224::digest(data)),
        0x1b => wrap(&sha3::Keccak256::digest(data)),
        0x1c => wrap(&sha3::Keccak384::digest(data)),
        0x1d => wrap(&sha3::Keccak512::digest(data)),
        BLAKE3 => wrap(blake3::hash(data).as_bytes()),
        0x56 => wrap(digest(&SHA256, digest(&SHA256, data).as_ref()).as_ref()),
        _ => {
            let mut out = [0; 64];
            if let Some(bytes) = blake2(BLAKE2B, 64) {
                let mut hasher = blake2::Blake2bVar::new(bytes).ok()?;
                hasher.update(data);
                hasher.finalize_variable(&mut out[..bytes]).ok()?;
                wrap(&out[..bytes])
            } else {
                let bytes = blake2(BLAKE2S, 32)?;
                let mut hasher = blake2::Blake2sVar::new(bytes).ok()?;
                hasher.update(data);
                hasher.finalize_variable(&mut out[..bytes]).ok()?;
                wrap(&out[..bytes])
            }
        }
    }
}

/// As [`sum`], for several blocks, which is faster.
pub fn sums(blocks: &[(u64, &[u8])]) -> Vec<Option<Hash>> {
    let usual = Vec::from_iter(blocks.iter().filter(|(code, _)| *code == SHA2_256).map(|(_, data)| *data));
    #[cfg(test)]
    crate::stage_delays::pass_together(crate::stage_delays::Stage::Hash, &usual);
    let mut digests = pinfold_sha256::digests(&usual).into_iter();
    blocks
        .iter()
        .map(
            |&(code, data)| {
                if code == SHA2_256 {
                    Hash::wrap(code, &digests.next()?).ok()
                } else {
                    sum(code, data)
                }
            },
        )
        .collect()
}

/// Whether this hash can be verified here and is long enough to trust.
pub fn is_trusted(hash: &Hash) -> bool {
    let length = hash.digest().len();
    let whole = || sum(hash.code(), &[]).is_some_and(|whole| whole.digest().len() >= length);
    hash.code() == IDENTITY || length >= MIN_DIGEST && whole()
}

/// Truncates a digest. `None` for the identity, or an untrusted length.
pub fn cut(whole: &Hash, length: usize) -> Option<Hash> {
    Hash::wrap(
        whole.code(),
        whole.digest().get(..length).filter(|_| whole.code() != IDENTITY && length >= MIN_DIGEST)?,
    )
    .ok()
}

pub fn sha256(data: &[u8]) -> Hash {
    sum(SHA2_256, data).expect("a SHA-256 digest is 32 bytes, within 64")
}

/// The CID of some bytes: version 0 is possible for dag-pb only, everything else becomes version 1.
pub fn cid_of(version: u8, codec: u64, data: &[u8]) -> Cid {
    let hash = sha256(data);
    if version == 0 && codec == DAG_PB {
        Cid::new_v0(hash).expect("a SHA-256 multihash is what CIDv0 takes")
    } else {
        Cid::new_v1(codec, hash)
    }
}

/// How far a reader goes ahead to have blocks for [`which_match`]: eight of the usual size.
pub const BATCH_BYTES: usize = 2 << 20;

/// As [`matches()`], for several blocks, which is faster. An unknown hash function matches nothing.
pub fn which_match(blocks: &[(&Hash, &[u8])]) -> Vec<bool> {
    let sums = sums(&Vec::from_iter(blocks.iter().map(|(hash, data)| (hash.code(), *data))));
    // The ordinary check deals with truncated digests.
    blocks
        .iter()
        .zip(sums)
        .map(|((hash, data), sum)| sum.as_ref() == Some(hash) || matches(hash, data) == Ok(true))
        .collect()
}

/// Whether `data` matches `hash`.
///
/// # Errors
/// [`pinfold_base::Kind::Invalid`] for a hash function that pinfold cannot compute.
pub fn matches(hash: &Hash, data: &[u8]) -> Result<bool> {
    if hash.code() == IDENTITY {
        return Ok(data == hash.digest());
    }
    let computed = sum(hash.code(), data).ok_or_else(|| {
        Error::invalid(format!(
            "the hash function 0x{:x} is not supported: use content hashed with sha2-256",
            hash.code()
        ))
    })?;
    // The CID may have a truncated digest.
    Ok(hash.digest().len() >= MIN_DIGEST && computed.digest().starts_with(hash.digest()))
}

/// Checks that `data` is the block that `cid` names.
///
/// # Errors
/// [`pinfold_base::Kind::Corrupt`] when it is not, [`pinfold_base::Kind::Invalid`] for an unknown hash
/// function.
pub fn verify(cid: &Cid, data: &[u8]) -> Result<()> {
    check_match(cid, matches(cid.hash(), data).map_err(|e| e.context(cid))?)
}

/// Whether this is a BLAKE3 digest above the usual length. Kubo stores such blocks, but the embedded node and backups do not.
pub(crate) fn is_long_blake3(hash: &Hash) -> bool {
    hash.code() == BLAKE3 && hash.digest().len() > blake3::OUT_LEN
}

/// As [`verify`], for a CID for which [`is_long_blake3`] holds.
pub(crate) fn verify_long_blake3(cid: &Cid, data: &[u8]) -> Result<()> {
    let mut digest = vec![0; cid.hash().digest().len()];
    blake3::Hasher::new().update(data).finalize_xof().fill(&mut digest);
    check_match(cid, digest == cid.hash().digest())
}

fn check_match(cid: &Cid, is_match: bool) -> Result<()> {
    if is_match {
        Ok(())
    } else {
        Err(Error::corrupt(format!("the content of block {cid} does not match its hash")))
    }
}

/// The content embedded in an identity CID.
pub fn inline_content(cid: &Cid) -> Option<&[u8]> {
    (cid.hash().code() == IDENTITY).then(|| cid.hash().digest())
}

/// Length of a CID in binary form, as stored in a link.
pub fn cid_len(cid: &Cid) -> usize {
    let hash = varint_len(cid.hash().code()) + 1 + cid.hash().digest().len();
    match cid.version() {
        Version::V0 => hash,
        Version::V1 => 1 + varint_len(cid.codec()) + hash,
    }
}

pub fn varint_len(n: u64) -> usize {
    (64 - (n | 1).leading_zeros() as usize).div_ceil(7)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cids_have_the_length_they_say() {
        for cid in [cid_of(0, DAG_PB, b"x"), cid_of(1, DAG_PB, b"x"), cid_of(1, RAW, b"x")] {
            assert_eq!(cid_len(&cid), cid.to_bytes().len());
        }
        assert_eq!([0, 127, 128, 16_383, 16_384, u64::MAX].map(varint_len), [1, 1, 2, 2, 3, 10]);
    }

    #[test]
    fn every_function_that_has_a_name_can_be_computed() {
        let names = NAMES.iter().map(|(name, _)| *name).chain([
            "blake2b-256",
            "blake2b-512",
            "blake2s-160",
            "BLAKE3",
        ]);
        for name in names {
            let code = function(name).expect(name);
            let hash = sum(code, b"content").expect(name);
            assert_eq!(hash.code(), code, "{name}");
            assert_eq!(function_name(code).and_then(|name| function(&name)), Some(code), "{name}");
            assert!(matches(&hash, b"content").unwrap() && !matches(&hash, b"c0ntent").unwrap(), "{name}");
        }
        for name in ["", "md5", "murmur3-x64-64", "blake2b-8", "blake2b-257", "blake2s-512", "identity"] {
            assert_eq!(function(name), None, "{name}");
        }
        let cut = |length: usize| Hash::wrap(SHA2_256, &sha256(b"content").digest()[..length]).unwrap();
        assert!(matches(&cut(20), b"content").unwrap() && !matches(&cut(19), b"content").unwrap());
    }

    #[test]
    fn a_changed_byte_and_an_unknown_function_are_noticed() {
        let cid = cid_of(1, RAW, b"content");
        assert!(verify(&cid, b"content").is_ok());
        assert_eq!(verify(&cid, b"c0ntent").unwrap_err().kind(), pinfold_base::Kind::Corrupt);
        let odd = Cid::new_v1(RAW, Hash::wrap(0xd5, &[0; 16]).unwrap());
        assert_eq!(verify(&odd, b"content").unwrap_err().kind(), pinfold_base::Kind::Invalid);
    }
}
