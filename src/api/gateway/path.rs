//! Parsing and resolving the content path of a request.

use crate::query::decode;
use async_trait::async_trait;
use bstr::{BStr, BString, ByteSlice as _};
use bytes::Bytes;
use cid::multibase::Base;
use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::{self, exact_cid};
use pinfold_base::input::{percent, raw};
use pinfold_cluster::ResolvedPath;
use pinfold_ipfs::ipld::{self, Value};
use pinfold_ipfs::unixfs::hash::{DAG_PB, RAW};
use pinfold_ipfs::unixfs::{self, BlockGetter, Node};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of path components.
const MAX_NAMES: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GatewayPath {
    pub(super) root: Cid,
    /// The root as it was written.
    root_text: String,
    pub(super) names: Vec<BString>,
    pub(super) ends_in_slash: bool,
    /// What the root resolved to, if it is an IPNS or DNSLink name.
    target: Option<Box<ResolvedPath>>,
    /// Whether the name is the request's host.
    pub(super) is_website: bool,
}

impl GatewayPath {
    /// Parses a root and the escaped path below it. The path is decoded once, an escaped slash separates
    /// components like a plain one, and dot segments are resolved.
    pub(super) fn new(root_text: &str, below: &str) -> Result<GatewayPath> {
        let bad = |why: &str| {
            let shown: String = format!("/ipfs/{root_text}{below}").chars().take(256).collect();
            Error::invalid(format!("invalid path {shown:?}: {why}"))
        };
        let decoded = decode(below, false).ok_or_else(|| bad("invalid URL escape"))?;
        let root = exact_cid(root_text).map_err(|e| bad(e.message()))?;
        let names: Vec<BString> = content::names(&decoded).into_iter().map(raw::bytes).collect();
        if names.len() > MAX_NAMES {
            return Err(bad(&format!("it has more than {MAX_NAMES} components")));
        }
        let ends_in_slash = decoded.ends_with('/');
        Ok(GatewayPath {
            root,
            root_text: root_text.to_owned(),
            names,
            ends_in_slash,
            target: None,
            is_website: false,
        })
    }

    /// Like `new`, for a path below an IPNS or DNSLink name.
    pub(super) fn named(
        name: &str,
        target: ResolvedPath,
        below: &str,
        is_website: bool,
    ) -> Result<GatewayPath> {
        let path = GatewayPath::new(&target.root.to_string(), below)?;
        Ok(GatewayPath { root_text: name.to_owned(), target: Some(Box::new(target)), is_website, ..path })
    }

    pub(super) fn namespace(&self) -> &'static str {
        if self.target.is_some() {
            "ipns"
        } else {
            "ipfs"
        }
    }

    pub(super) fn ttl(&self) -> Duration {
        self.target.as_ref().map_or(Duration::MAX, |target| target.ttl)
    }

    /// Another file below the same root.
    pub(super) fn sibling(&self, below: &str) -> Result<GatewayPath> {
        let GatewayPath { names, ends_in_slash, .. } = GatewayPath::new(&self.root.to_string(), below)?;
        Ok(GatewayPath { names, ends_in_slash, ..self.clone() })
    }

    /// The canonical `ipfs://` or `ipns://` URI.
    pub(super) fn uri(&self) -> String {
        let mut uri = match self.target {
            Some(_) => format!("ipns://{}", self.root_text),
            None => format!("ipfs://{}", dns_label(&self.root)),
        };
        for name in &self.names {
            uri.push('/');
            uri.push_str(&percent::encode(name));
        }
        if self.ends_in_slash {
            uri.push('/');
        }
        uri
    }

    pub(super) fn root_text(&self) -> &str {
        &self.root_text
    }

    pub(super) fn last(&self) -> Option<&BStr> {
        self.names.last().map(|name| name.as_ref())
    }

    /// The names below the root, as a path.
    pub(super) fn below(&self) -> String {
        self.names.iter().map(|name| format!("/{}", raw::text(name))).collect()
    }

    /// The file name for an archive: the root and the components, joined with underscores.
    pub(super) fn joined(&self) -> String {
        let names = self.names.iter().map(|name| format!("_{}", name.to_str_lossy()));
        std::iter::once(self.root_text.clone()).chain(names).collect()
    }
}

impl fmt::Display for GatewayPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{}/{}", self.namespace(), self.root_text)?;
        for name in &self.names {
            write!(f, "/{}", name.to_str_lossy())?;
        }
        f.write_str(if self.ends_in_slash { "/" } else { "" })
    }
}

/// A CID in base32, because host names are case-insensitive.
pub(super) fn dns_label(cid: &Cid) -> String {
    let cid = Cid::new_v1(cid.codec(), *cid.hash());
    cid.to_string_of_base(Base::Base32Lower).unwrap_or_else(|_| cid.to_string())
}

/// The result of resolving a path.
pub(super) struct ResolvedNode {
    /// The last block's CID.
    pub(super) cid: Cid,
    /// The root, and what each name leads to.
    pub(super) roots: Vec<Cid>,
    /// The blocks before the last one that prove the path, in order.
    pub(super) proof: Vec<Cid>,
    /// Remaining components that point inside the last block; empty if the path names the whole block.
    pub(super) rest: Vec<BString>,
}

/// A reader that remembers what was read through it, in order: the blocks that prove a path.
struct RecordingGetter {
    blocks: Arc<dyn BlockGetter>,
    read: Mutex<Vec<Cid>>,
}

#[async_trait]
impl BlockGetter for RecordingGetter {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        let block = self.blocks.get(cid).await?;
        let mut read = self.read.lock();
        if read.last() != Some(cid) {
            read.push(*cid);
        }
        Ok(block)
    }
}

fn no_link(name: &BStr, under: &Cid) -> Error {
    Error::not_found(format!("no link named {:?} under {under}", name.to_str_lossy()))
}

pub(super) async fn follow(blocks: Arc<dyn BlockGetter>, path: &GatewayPath) -> Result<ResolvedNode> {
    // An IPNS or DNSLink name may resolve to a CID followed by a path.
    let names: Vec<BString> =
        path.target.iter().flat_map(|target| &target.path.names).chain(&path.names).cloned().collect();
    let reader = RecordingGetter { blocks, read: Mutex::new(Vec::new()) };
    let (mut cid, mut roots, mut at) = (path.root, vec![path.root], 0);
    while at < names.len() {
        let (name, block) = (names[at].as_ref(), reader.get(&cid).await?);
        if [DAG_PB, RAW].contains(&cid.codec()) {
            cid = match Node::read(&cid, block) {
                Ok(folder @ (Node::Directory(_) | Node::Shard(..))) => {
                    unixfs::child(&reader, &cid, folder, name).await?
                }
                _ => return Err(no_link(name, &cid)),
            };
            at += 1;
        } else {
            let value = ipld::decode(cid.codec(), &block).map_err(|_| no_link(name, &cid))?;
            match inside(&cid, &value, &names[at..])? {
                Some((target, steps)) => {
                    cid = target;
                    at += steps;
                }
                None => break,
            }
        }
        roots.push(cid);
    }
    let rest = names[at..].to_vec();
    let mut proof = reader.read.into_inner();
    proof.retain(|read| *read != cid);
    Ok(ResolvedNode { cid, roots, proof, rest })
}

/// Follows `names` through a value to the first link. Returns its target and the number of names consumed, or
/// `None` if the path ends inside the value.
fn inside(cid: &Cid, value: &Value, names: &[BString]) -> Result<Option<(Cid, usize)>> {
    let mut value = value;
    for (n, name) in names.iter().enumerate() {
        let found = name.to_str().ok().and_then(|name| value.lookup(name).ok());
        value = found.ok_or_else(|| no_link(name.as_ref(), cid))?;
        if let Value::Link(target) = value {
            return Ok(Some((*target, n + 1)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "bafkreib7zef5jwctsiyrt7q6m6iwurbl7pygrnz55nwo5vjkgs4bosvmdy";

    #[test]
    fn a_path_is_decoded_once_and_written_in_one_way() {
        let of = |below: &str| GatewayPath::new(CID, below).expect(below);
        for (below, uri) in [
            ("", ""),
            ("/", "/"),
            ("/a%2F..%2Fplain%2Etxt", "/plain.txt"),
            ("/sub%20dir/", "/sub%20dir/"),
            ("/file!'()*~.txt", "/file%21%27%28%29%2A~.txt"),
            ("/Portugal%252C+Espa%c3%b1a=x", "/Portugal%252C%2BEspa%C3%B1a%3Dx"),
        ] {
            assert_eq!(of(below).uri(), format!("ipfs://{CID}{uri}"), "{below}");
        }
        assert_eq!(of("/a%23b/").to_string(), format!("/ipfs/{CID}/a#b/"));
        let old = GatewayPath::new("QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o", "/x").expect("old");
        assert!(old.uri().starts_with("ipfs://bafybei") && old.to_string().starts_with("/ipfs/QmT78"));
        for (root, below) in [("notacid", ""), (CID, "/%zz"), (CID, &"/a".repeat(257))] {
            GatewayPath::new(root, below).expect_err(below);
        }
    }
}
