//! `block/get`, `block/stat`, `block/put`, `block/rm`: single blocks.
//!
//! A block is durable before `block/put` reports it. It is not pinned here; with `pin=true`, the proxy pins
//! it in the cluster. Only hashes that this node can verify are accepted: untruncated sha2-256 and sha2-512,
//! and identity.

use super::call::{CidWriter, Form, NodeCall};
use super::reply::Reply;
use super::upload::Files;
use super::{path, Node};
use bytes::Bytes;
use cid::{Cid, Hash, MAX_DIGEST};
use futures::{stream, StreamExt};
use pinfold_base::error::{Error, Result};
use pinfold_ipfs::embedded::local::{PinnedBy, RemovalOutcome};
use pinfold_ipfs::unixfs::hash::{CBOR, DAG_CBOR, DAG_JSON, DAG_PB, IDENTITY, JSON, RAW, SHA2_256, SHA2_512};
use pinfold_ipfs::unixfs::node::MAX_BLOCK;
use pinfold_ipfs::Block;
use ring::digest;
use serde::Serialize;

/// How many blocks of a form are stored concurrently. They share a flush, and each may be of the maximum
/// size.
const CONCURRENT_PUTS: usize = 8;
/// Kubo's message for a block too large to exchange with other peers.
pub(super) const TOO_BIG: &str = "produced block is over 2MiB: big blocks can't be exchanged with other peers. consider using UnixFS for automatic chunking of bigger files, or pass --allow-big-block to override";

pub(super) async fn get(node: &Node, call: &NodeCall) -> Result<Reply> {
    let blocks = call.memory.counting(node.embedded()?.reader(call.offline));
    let cid = path::block(&*blocks, &call.args[0]).await?;
    let data = blocks.get(&cid).await?;
    Ok(Reply::Stream(stream::iter([Ok(data)]).boxed(), "application/vnd.ipld.raw", None))
}

#[derive(Serialize)]
struct BlockStat {
    #[serde(rename = "Key")]
    key: String,
    #[serde(rename = "Size")]
    size: u64,
}

pub(super) async fn stat(node: &Node, call: &NodeCall) -> Result<Reply> {
    let cids = call.cid_writer()?;
    let embedded = node.embedded()?;
    let blocks = embedded.reader(call.offline);
    let cid = path::block(&*blocks, &call.args[0]).await?;
    let size = match embedded.block_size(&cid).await? {
        Some(size) => size,
        None => blocks.get(&cid).await?.len() as u64,
    };
    let stat = BlockStat { key: cids.write(&cid), size };
    Reply::either(call.text, &stat, || format!("Key: {}\nSize: {}\n", stat.key, stat.size))
}

/// The parameters for computing a CID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CidFormat {
    version: u8,
    codec: u64,
    hash: u64,
}

impl CidFormat {
    pub(super) fn new(codec: u64, hash: u64) -> Self {
        CidFormat { version: 1, codec, hash }
    }

    /// From the options of `block/put`.
    fn of(call: &NodeCall) -> Result<Self> {
        let mut format = CidFormat::new(codec(call.option("cid-codec").unwrap_or("raw"))?, SHA2_256);
        let hash = call.option("mhtype").unwrap_or("sha2-256");
        format.hash = hash_code(hash, &format!("unrecognized multihash function: {hash}"))?;
        match call.option("format").unwrap_or("") {
            "" => {}
            "v0" => (format.version, format.codec) = (0, DAG_PB),
            "protobuf" => format.codec = DAG_PB,
            "cbor" => format.codec = DAG_CBOR,
            other => format.codec = codec(other)?,
        }
        if format.version == 0 && format.hash != SHA2_256 {
            return Err(Error::invalid("only sha2-255-32 is allowed with CIDv0"));
        }
        match (call.number("mhlen").unwrap_or(-1), format.hash) {
            (-1, _) | (32, SHA2_256) | (64, SHA2_512) => Ok(format),
            (n, SHA2_256 | SHA2_512) if n > if format.hash == SHA2_256 { 32 } else { 64 } => {
                Err(Error::invalid("invalid cid: requested length was too large for digest"))
            }
            (n, _) => Err(Error::invalid(format!(
                "mhlen={n}: this node cannot verify truncated digests; omit mhlen"
            ))),
        }
    }

    pub(super) fn cid(&self, data: &[u8]) -> Result<Cid> {
        let wrap = |digest: &[u8]| {
            Hash::wrap(self.hash, digest).map_err(|e| Error::invalid(format!("invalid cid: {e}")))
        };
        let hash = match self.hash {
            SHA2_256 => wrap(digest::digest(&digest::SHA256, data).as_ref())?,
            SHA2_512 => wrap(digest::digest(&digest::SHA512, data).as_ref())?,
            _ if data.len() > MAX_DIGEST => {
                return Err(Error::invalid(format!(
                    "digest too large: identity digest got {} bytes, maximum {MAX_DIGEST}",
                    data.len()
                )));
            }
            _ => wrap(data)?,
        };
        match self.version {
            0 => Cid::new_v0(hash).map_err(|e| Error::invalid(format!("invalid cid: {e}"))),
            _ => Ok(Cid::new_v1(self.codec, hash)),
        }
    }
}

/// A multicodec by its name or number.
pub(super) fn codec(name: &str) -> Result<u64> {
    let number = name.strip_prefix("0x").and_then(|digits| u64::from_str_radix(digits, 16).ok());
    Ok(match (name, number) {
        (_, Some(number)) => number,
        ("raw", _) => RAW,
        ("dag-pb", _) => DAG_PB,
        ("dag-cbor", _) => DAG_CBOR,
        ("dag-json", _) => DAG_JSON,
        ("cbor", _) => CBOR,
        ("json", _) => JSON,
        ("libp2p-key", _) => 0x72,
        ("git-raw", _) => 0x78,
        ("dag-jose", _) => 0x85,
        ("car", _) => 0x0202,
        _ => return Err(Error::invalid(format!("unknown multicodec: {name:?}"))),
    })
}

/// Looks up a hash function by name. `unknown` is the error message for an unrecognised one.
pub(super) fn hash_code(name: &str, unknown: &str) -> Result<u64> {
    const OTHERS: [&str; 20] = [
        "sha1",
        "sha3-224",
        "sha3-256",
        "sha3-384",
        "sha3-512",
        "shake-128",
        "shake-256",
        "keccak-224",
        "keccak-256",
        "keccak-384",
        "keccak-512",
        "blake2b-256",
        "blake2b-512",
        "blake2s-256",
        "blake3",
        "dbl-sha2-256",
        "sha2-224",
        "sha2-256-trunc254-padded",
        "sha2-384",
        "murmur3-x64-64",
    ];
    match name {
        "sha2-256" => Ok(SHA2_256),
        "sha2-512" => Ok(SHA2_512),
        "identity" => Ok(IDENTITY),
        "md5" => Err(Error::invalid("potentially insecure hash functions not allowed")),
        name if OTHERS.contains(&name) => Err(Error::invalid(format!(
            "this node does not support the hash function {name} and could not verify such a block: use sha2-256 or \
             sha2-512"
        ))),
        _ => Err(Error::invalid(unknown)),
    }
}

/// `block/put`: stores each file of the form as a block.
pub(super) fn put(node: &Node, call: &NodeCall, form: Form) -> Result<Reply> {
    let format = CidFormat::of(call)?;
    let cids = call.cid_writer()?;
    let big = call.flag("allow-big-block", false);
    let tree = node.tree.clone();
    let blocks = stream::try_unfold(Files::open(form)?, move |mut files| async move {
        if !files.next().await? {
            return Ok(None);
        }
        let data = files.whole(MAX_BLOCK).await?.ok_or_else(|| too_big(big))?;
        Ok::<_, Error>(Some((data, files)))
    });
    let put = blocks
        .map(move |data| {
            let tree = tree.clone();
            async move {
                let data: Bytes = data?;
                let (cid, size) = (format.cid(&data)?, data.len() as u64);
                tree.put_block(Block::new(cid, data)).await?;
                Ok(BlockStat { key: cids.write(&cid), size })
            }
        })
        .buffered(CONCURRENT_PUTS);
    Ok(Reply::lines(call.text, put, |stat: &BlockStat| format!("{}\n", stat.key)))
}

/// The error for an oversized block, which is refused even with `--allow-big-block`.
pub(super) fn too_big(allowed: bool) -> Error {
    if !allowed {
        return Error::too_large(TOO_BIG);
    }
    Error::too_large(format!(
        "this node does not store blocks larger than {MAX_BLOCK} bytes, even with --allow-big-block: no other node \
         could fetch them"
    ))
}

#[derive(Serialize)]
struct RemovedBlock {
    #[serde(rename = "Hash")]
    hash: String,
    #[serde(rename = "Error", skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

pub(super) async fn rm(node: &Node, call: &NodeCall) -> Result<Reply> {
    let cids = call.cid_writer()?;
    let (force, quiet) = (call.flag("force", false), call.flag("quiet", false));
    let embedded = node.embedded()?;
    let blocks = embedded.reader(true);
    let mut wanted = Vec::new();
    for path in &call.args {
        wanted.push(path::block(&*blocks, path).await?);
    }
    let lines = embedded.remove_blocks(wanted).await?.into_iter().map(move |(cid, outcome)| RemovedBlock {
        hash: cids.write(&cid),
        error: removal_error(&cid, outcome, force, &cids),
    });
    // A quiet removal tells only what went wrong.
    let lines: Vec<_> = lines.filter(|line| !quiet || line.error.is_some()).map(Ok).collect();
    Ok(Reply::lines(call.text, stream::iter(lines), |line: &RemovedBlock| match &line.error {
        Some(error) => format!("cannot remove {}: {error}\n", line.hash),
        None => format!("removed {}\n", line.hash),
    }))
}

fn removal_error(cid: &Cid, outcome: RemovalOutcome, force: bool, cids: &CidWriter) -> Option<String> {
    Some(match outcome {
        RemovalOutcome::Removed => return None,
        RemovalOutcome::Absent if force => return None,
        RemovalOutcome::Absent => format!("ipld: could not find {cid}"),
        RemovalOutcome::Pinned(PinnedBy::Direct) => "pinned: direct".into(),
        RemovalOutcome::Pinned(PinnedBy::Recursive) => "pinned: recursive".into(),
        RemovalOutcome::Pinned(PinnedBy::Via(root)) => format!("pinned via {}", cids.write(&root)),
        RemovalOutcome::Wanted => "pinned: the cluster keeps it, and this may be its only copy".into(),
        RemovalOutcome::InUse => "a pin in progress needs it: try again when it has finished".into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cids_are_those_that_kubo_gives() {
        for (format, cid) in [
            (CidFormat::new(RAW, SHA2_256), "bafkreib7zef5jwctsiyrt7q6m6iwurbl7pygrnz55nwo5vjkgs4bosvmdy"),
            (CidFormat::new(DAG_PB, SHA2_256), "bafybeib7zef5jwctsiyrt7q6m6iwurbl7pygrnz55nwo5vjkgs4bosvmdy"),
            (CidFormat::new(DAG_JSON, SHA2_256), "baguqeerah7eqxvgykojdcgp6dztzc2sefp57a2fxhxvwz3wvfi2lqf2kvqpa"),
            (CidFormat { version: 0, ..CidFormat::new(DAG_PB, SHA2_256) }, "QmSdeCbiA1B7eqUeRPZiXEzsZPK1JoGZkjeCbAoDzSdrLV"),
            (
                CidFormat::new(RAW, SHA2_512),
                "bafkrgqctdl4m6h5gzbjpnjn3banuxry7a2c3zqwm2ynpetuf56ie3toq3rmmrosk6d4t2z2cyoaqevrqilkaypqbs5nw4lrblntdufbsaskwi",
            ),
            (CidFormat::new(RAW, IDENTITY), "bafkqac3cnrxwg2zamjxwi6ik"),
        ] {
            assert_eq!(format.cid(b"block body\n").expect(cid).to_string(), cid);
        }
        CidFormat::new(RAW, IDENTITY).cid(&[0; 129]).expect_err("too long to be inline");
    }

    #[test]
    fn names_of_codecs_and_hashes() {
        assert_eq!(codec("0x55"), Ok(RAW));
        assert_eq!(codec("nosuch").expect_err("codec").message(), "unknown multicodec: \"nosuch\"");
        assert_eq!(hash_code("nosuch", "unknown").expect_err("hash").message(), "unknown");
        assert!(hash_code("blake3", "").expect_err("hash").message().contains("use sha2-256"));
        assert!(hash_code("md5", "").expect_err("hash").message().contains("insecure"));
    }
}
