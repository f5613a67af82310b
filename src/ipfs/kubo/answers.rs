//! Kubo's response types.
//!
//! Only the fields that are used, lenient where Go is (`null` for an empty list, missing for zero), strict
//! where a wrong value would do harm (CIDs, peer ids).

use crate::unixfs::hash::function;
use crate::unixfs::{Chunker, ImportSettings, Layout};
use crate::IpfsId;
use cid::Cid;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::value::size;
use serde::Deserialize;
use std::collections::HashSet;

pub(super) fn cid_of(text: &str) -> Result<Cid> {
    Cid::try_from(text)
        .map_err(|e| Error::ipfs(format!("the IPFS daemon sent {text:?} instead of a CID: {e}")))
}

#[derive(Deserialize)]
pub(super) struct IdAnswer {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Addresses", default)]
    addresses: Option<Vec<String>>,
    #[serde(rename = "AgentVersion", default)]
    agent: String,
}

impl IdAnswer {
    pub(super) fn into_id(self) -> Result<IpfsId> {
        let id: PeerId = self
            .id
            .parse()
            .map_err(|e| Error::ipfs(format!("the IPFS daemon says that its id is {:?}: {e}", self.id)))?;
        // An address of a transport that we do not know is no reason to fail.
        let addresses = self.addresses.unwrap_or_default();
        let known = addresses.iter().filter_map(|a| a.parse::<Multiaddr>().ok());
        let addresses = known
            .map(|a| match a.iter().last() {
                Some(Protocol::P2p(_)) => a,
                _ => a.with(Protocol::P2p(id)),
            })
            .collect();
        Ok(IpfsId { id, addresses, agent: self.agent })
    }
}

/// One line of `pin/add?progress=true`: progress, or the end.
#[derive(Deserialize)]
pub(super) struct PinAddLine {
    #[serde(rename = "Progress", default)]
    pub(super) progress: u64,
    #[serde(rename = "Bytes", default)]
    pub(super) bytes: u64,
    #[serde(rename = "Pins", default)]
    pins: Option<Vec<String>>,
}

impl PinAddLine {
    /// Whether this line says that `cid` is pinned.
    pub(super) fn names(&self, cid: &Cid) -> bool {
        self.pins.iter().flatten().any(|p| Cid::try_from(p.as_str()).is_ok_and(|c| c.hash() == cid.hash()))
    }
}

/// `pin/rm` and `pin/update`: what was done, to which CIDs.
#[derive(Deserialize)]
pub(super) struct PinsAnswer {
    #[serde(rename = "Pins")]
    pins: Vec<String>,
}

impl PinsAnswer {
    /// Checks that the response names `cid`. Status 200 alone could come from any HTTP server.
    pub(super) fn must_name(&self, cid: &Cid) -> Result<()> {
        let named = |pin: &String| Cid::try_from(pin.as_str()).is_ok_and(|c| c.hash() == cid.hash());
        match self.pins.iter().any(named) {
            true => Ok(()),
            false => Err(Error::ipfs(format!("the IPFS daemon did not confirm the operation on {cid}"))),
        }
    }
}

/// `swarm/connect`.
#[derive(Deserialize)]
pub(super) struct ConnectAnswer {
    #[serde(rename = "Strings")]
    _words: Vec<String>,
}

/// `swarm/disconnect`, which answers 200 to a failure as well.
#[derive(Deserialize)]
pub(super) struct DisconnectAnswer {
    #[serde(rename = "Strings")]
    words: Vec<String>,
}

impl DisconnectAnswer {
    pub(super) fn into_result(self) -> Result<()> {
        match self.words.iter().any(|words| words.ends_with("success")) {
            true => Ok(()),
            false => Err(Error::ipfs(self.words.join("; "))),
        }
    }
}

/// One line of `pin/ls?stream=true`.
#[derive(Deserialize)]
pub(super) struct PinLine {
    #[serde(rename = "Cid")]
    cid: String,
    #[serde(rename = "Type", default)]
    pub(super) kind: String,
    #[serde(rename = "Name", default)]
    pub(super) name: String,
    /// Only a lower cluster says this, since 0.43: the board that answers is no holder of the pin.
    #[serde(rename = "HeldElsewhere", default)]
    pub(super) is_held_elsewhere: bool,
}

impl PinLine {
    pub(super) fn cid(&self) -> Result<Cid> {
        cid_of(&self.cid)
    }
}

/// One line of `block/put`.
#[derive(Deserialize)]
pub(super) struct BlockLine {
    #[serde(rename = "Key")]
    key: String,
}

impl BlockLine {
    pub(super) fn cid(&self) -> Option<Cid> {
        Cid::try_from(self.key.as_str()).ok()
    }
}

/// `repo/stat`.
#[derive(Deserialize)]
pub(super) struct StatAnswer {
    #[serde(rename = "RepoSize")]
    pub(super) repo_size: u64,
    #[serde(rename = "StorageMax", default)]
    pub(super) storage_max: Option<u64>,
    #[serde(rename = "NumObjects", default)]
    pub(super) objects: u64,
    #[serde(rename = "RepoPath", default)]
    pub(super) path: String,
    #[serde(rename = "Version", default)]
    pub(super) version: String,
}

/// `config/show`.
#[derive(Deserialize)]
pub(super) struct ConfigAnswer {
    #[serde(rename = "Datastore")]
    datastore: DatastoreConfig,
    #[serde(rename = "Import", default)]
    import: ImportConfig,
}

/// The daemon's defaults for `ipfs add`; `null` means Kubo's built-in default.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ImportConfig {
    cid_version: Option<u64>,
    #[serde(rename = "UnixFSRawLeaves")]
    raw_leaves: Option<bool>,
    #[serde(rename = "UnixFSChunker")]
    chunker: Option<String>,
    hash_function: Option<String>,
    #[serde(rename = "UnixFSFileMaxLinks")]
    file_links: Option<usize>,
    #[serde(rename = "UnixFSDirectoryMaxLinks")]
    folder_links: Option<usize>,
    #[serde(rename = "UnixFSHAMTDirectoryMaxFanout")]
    fanout: Option<u64>,
    #[serde(rename = "UnixFSHAMTDirectorySizeThreshold")]
    shard_above: Option<String>,
    #[serde(rename = "UnixFSHAMTDirectorySizeEstimation")]
    estimation: Option<String>,
    #[serde(rename = "UnixFSDAGLayout")]
    layout: Option<String>,
}

#[derive(Deserialize)]
struct DatastoreConfig {
    #[serde(rename = "StorageMax")]
    storage_max: String,
}

impl ConfigAnswer {
    /// The daemon's configured import settings.
    pub(super) fn import(self) -> Result<ImportSettings> {
        let unsupported = |key: &str, value: &str| {
            Error::ipfs(format!("the IPFS daemon's configuration has an unsupported Import.{key}, {value:?}"))
        };
        let known = |key: &str, text: &Option<String>, read: &dyn Fn(&str) -> Option<u64>| {
            text.as_ref().map(|text| read(text).ok_or_else(|| unsupported(key, text))).transpose()
        };
        let ImportConfig { estimation, layout, .. } = &self.import;
        let disabled = estimation.as_deref() == Some("disabled");
        let above =
            known("UnixFSHAMTDirectorySizeThreshold", &self.import.shard_above, &|text| size(text).ok())?;
        Ok(ImportSettings {
            cid_version: self.import.cid_version,
            raw_leaves: self.import.raw_leaves,
            chunker: self.import.chunker.as_deref().map(Chunker::parse).transpose()?,
            layout: layout
                .as_deref()
                .map(|l| if l == "trickle" { Layout::Trickle } else { Layout::Balanced }),
            hash: known("HashFunction", &self.import.hash_function, &function)?,
            links: self.import.file_links,
            folder_links: self.import.folder_links,
            fanout: self.import.fanout,
            // Zero switches sharding off.
            shard_above: match above {
                _ if disabled => Some(None),
                above => above.map(|above| usize::try_from(above).ok().filter(|above| *above > 0)),
            },
            shard_by_block: estimation.as_deref().map(|by| by == "block"),
            ..ImportSettings::default()
        })
    }

    pub(super) fn storage_max(&self) -> Result<u64> {
        size(&self.datastore.storage_max).map_err(|_| {
            Error::ipfs(format!(
                "the IPFS daemon's configuration has an invalid Datastore.StorageMax, {:?}",
                self.datastore.storage_max
            ))
        })
    }
}

/// One line of `repo/gc?stream-errors=true`.
#[derive(Deserialize)]
pub(super) struct GcLine {
    #[serde(rename = "Key", default)]
    key: Option<CidLink>,
    #[serde(rename = "Error", default)]
    error: Option<String>,
}

#[derive(Deserialize)]
struct CidLink {
    #[serde(rename = "/", default)]
    cid: Option<String>,
}

/// `bitswap/wantlist`.
#[derive(Deserialize)]
pub(super) struct WantlistAnswer {
    #[serde(rename = "Keys", default)]
    keys: Option<Vec<CidLink>>,
}

impl WantlistAnswer {
    pub(super) fn into_cids(self) -> HashSet<Cid> {
        self.keys.into_iter().flatten().filter_map(|link| link.cid?.parse().ok()).collect()
    }
}

impl GcLine {
    pub(super) fn into_cid(self) -> Result<Cid> {
        if let Some(error) = self.error.filter(|e| !e.is_empty()) {
            return Err(Error::ipfs(format!("the IPFS daemon could not collect all garbage: {error}")));
        }
        match self.key.and_then(|k| k.cid) {
            Some(cid) => cid_of(&cid),
            None => Err(Error::ipfs("the IPFS daemon removed a block without naming it")),
        }
    }
}

/// `swarm/peers`; no peers are `null`.
#[derive(Deserialize)]
pub(super) struct PeersAnswer {
    #[serde(rename = "Peers", default)]
    peers: Option<Vec<PeerAnswer>>,
}

#[derive(Deserialize)]
struct PeerAnswer {
    #[serde(rename = "Peer")]
    peer: String,
}

impl PeersAnswer {
    pub(super) fn into_peers(self) -> Result<Vec<PeerId>> {
        let parse = |p: PeerAnswer| {
            p.peer.parse().map_err(|e| {
                Error::ipfs(format!("the IPFS daemon reports an invalid peer {:?}: {e}", p.peer))
            })
        };
        let mut peers = self.peers.unwrap_or_default().into_iter().map(parse).collect::<Result<Vec<_>>>()?;
        // Kubo lists a peer once per connection.
        peers.sort_unstable();
        peers.dedup();
        Ok(peers)
    }
}

#[derive(Deserialize)]
pub(super) struct ResolveAnswer {
    #[serde(rename = "Path")]
    pub(super) path: String,
}

impl ResolveAnswer {
    pub(super) fn into_cid(self, asked: &str) -> Result<Cid> {
        let rest = self.path.strip_prefix("/ipfs/").unwrap_or(&self.path);
        match rest.trim_end_matches('/').split_once('/') {
            None => cid_of(rest.trim_end_matches('/')),
            Some((cid, inside)) => Err(Error::invalid(format!(
                "{asked:?} points into the block {cid} (at {inside:?}), not to a file or folder of its own"
            ))),
        }
    }
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn sizes_are_kubo_s() {
        for (text, size) in [
            ("10GB", 10_000_000_000),
            ("10 GB", 10_000_000_000),
            ("1GiB", 1 << 30),
            ("1.5kB", 1_500),
            ("1000", 1000),
            ("2TB", 2_000_000_000_000),
            ("512MiB", 512 << 20),
        ] {
            assert_eq!(super::size(text), Ok(size), "{text}");
        }
        for bad in ["", "GB", "10XB", "1.2.3GB", "-1GB"] {
            assert!(super::size(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn odd_but_valid_answers_are_understood() {
        let peers: PeersAnswer = serde_json::from_str(r#"{"Peers":null}"#).expect("null");
        assert!(peers.into_peers().expect("none").is_empty());
        let line: PinAddLine = serde_json::from_str("{}").expect("heartbeat");
        assert_eq!((line.progress, line.pins), (0, None));
        let id: IdAnswer = serde_json::from_str(
            r#"{"ID":"12D3KooWKWqnCCKgxL8E7T4M1dz6YmkdihGUoo1NDrsZPAGH8AMH","Addresses":["/ip4/1.2.3.4/tcp/1","/new/thing"]}"#,
        )
        .expect("id");
        let id = id.into_id().expect("id");
        assert_eq!(id.addresses.len(), 1);
        assert!(id.addresses[0]
            .to_string()
            .ends_with("/p2p/12D3KooWKWqnCCKgxL8E7T4M1dz6YmkdihGUoo1NDrsZPAGH8AMH"));
        let gc: GcLine = serde_json::from_str(r#"{"Key":{},"Error":"disk on fire"}"#).expect("line");
        assert!(gc.into_cid().expect_err("error").message().contains("disk on fire"));
    }

    #[test]
    fn a_path_into_a_block_is_no_file() {
        let answer = ResolveAnswer {
            path: "/ipfs/bafkreib7zef5jwctsiyrt7q6m6iwurbl7pygrnz55nwo5vjkgs4bosvmdy/a".into(),
        };
        assert_eq!(answer.into_cid("x").expect_err("inside").kind(), pinfold_base::Kind::Invalid);
    }
}
