//! From a path to a block: `/ipfs/<cid>/folder/file`, `<cid>/a/0/b` through dag-cbor, or both mixed.
//!
//! The errors match Kubo's word for word, because tools parse them: an invalid path, a missing entry
//! (`no link named …`), or a step into a leaf (`func called on wrong kind: …`).

use super::call::{CidWriter, NodeCall};
use super::reply::Reply;
use super::Node as Here;
use bstr::BString;
use bytes::Bytes;
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::{self, ContentPath, ContentRoot};
use pinfold_base::input::raw;
use pinfold_ipfs::ipld::{self, Value};
use pinfold_ipfs::unixfs::hash::{DAG_PB, RAW};
use pinfold_ipfs::unixfs::node::PbNode;
use pinfold_ipfs::unixfs::{self, BlockGetter, Node};
use serde::Serialize;

/// Longest path, bytes.
const MAX_PATH: usize = 4_096;
/// Most segments of a path.
const MAX_SEGMENTS: usize = 256;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Path {
    /// `ipfs` or `ipld`.
    pub(super) namespace: &'static str,
    pub(super) root: Cid,
    pub(super) segments: Vec<String>,
}

/// Where a path leads.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PathTarget {
    pub(super) namespace: &'static str,
    /// The last block.
    pub(super) cid: Cid,
    /// The remaining segments, which point inside that block.
    pub(super) rest: Vec<String>,
}

impl Path {
    pub(super) fn parse(text: &str) -> Result<Path> {
        let shown: String = text.chars().take(256).collect();
        let bad = |why: &str| Error::invalid(format!("invalid path {shown:?}: {why}"));
        if text.len() > MAX_PATH {
            return Err(bad(&format!("it is longer than {MAX_PATH} bytes")));
        }
        let short = || bad("path does not have enough components");
        if !text.starts_with('/') {
            // Must be a CID with an optional path, or a URL form of one.
            return Path::parse(&format!("/ipfs/{text}"))
                .ok()
                .or_else(|| Path::copied(text))
                .ok_or_else(short);
        }
        let segments = content::names(text);
        if segments.len() < 2 {
            return Err(short());
        }
        if segments.len() > MAX_SEGMENTS {
            return Err(bad(&format!("it has more than {MAX_SEGMENTS} components")));
        }
        let mut segments = segments.into_iter();
        let (namespace, root) = (segments.next().unwrap_or_default(), segments.next().unwrap_or_default());
        let namespace = match namespace {
            "ipfs" => "ipfs",
            "ipld" => "ipld",
            "ipns" => return Err(bad("this call does not take /ipns names: use the /ipfs path")),
            other => return Err(bad(&format!("unknown namespace: {other:?}"))),
        };
        let root = content::cid(root).map_err(|e| bad(e.message()))?;
        Ok(Path { namespace, root, segments: segments.map(str::to_owned).collect() })
    }

    /// Parses an `ipfs://` URI or a gateway URL.
    fn copied(text: &str) -> Option<Path> {
        let path = ContentPath::parse(text).ok()?;
        let namespace = if matches!(path.root, ContentRoot::Ipld(_)) { "ipld" } else { "ipfs" };
        Some(Path {
            namespace,
            root: path.root_cid()?,
            segments: path.names.iter().map(|n| raw::text(n)).collect(),
        })
    }

    /// The last component, used as the name of a download.
    pub(super) fn name(&self) -> BString {
        self.segments.last().map_or_else(|| self.root.to_string().into(), |name| raw::bytes(name))
    }
}

pub(super) async fn resolve(blocks: &dyn BlockGetter, path: &str) -> Result<PathTarget> {
    follow(blocks, Path::parse(path)?).await
}

pub(super) async fn follow(blocks: &dyn BlockGetter, path: Path) -> Result<PathTarget> {
    let Path { namespace, root: mut cid, segments } = path;
    let mut at = 0;
    while at < segments.len() {
        let block = blocks.get(&cid).await?;
        let rest = &segments[at..];
        if [DAG_PB, RAW].contains(&cid.codec()) {
            cid = entry(blocks, &cid, block, rest).await?;
            at += 1;
            continue;
        }
        match inside(&cid, block, rest)? {
            PathStep::Link(target, steps) => {
                cid = target;
                at += steps;
            }
            PathStep::Ends => return Ok(PathTarget { namespace, cid, rest: rest.to_vec() }),
        }
    }
    Ok(PathTarget { namespace, cid, rest: Vec::new() })
}

fn no_link(segment: &str, under: &Cid) -> Error {
    Error::not_found(format!("no link named {segment:?} under {under}"))
}

/// Resolves one segment in a dag-pb or raw block.
async fn entry(blocks: &dyn BlockGetter, cid: &Cid, block: Bytes, rest: &[String]) -> Result<Cid> {
    let Some(name) = rest.first() else { return Ok(*cid) };
    // Kubo looks up the last segment in the node itself and earlier ones in its links, so its errors differ.
    let dead_end = |kind: &str| {
        match rest {
        [_] => Error::invalid(format!(
            "func called on wrong kind: \"LookupBySegment\" called on a {kind} node (kind: bytes), but only makes sense on map or list"
        )),
        _ => no_link(name, cid),
    }
    };
    match Node::read(cid, block.clone()) {
        Ok(folder @ (Node::Directory(_) | Node::Shard(..))) => {
            unixfs::child(blocks, cid, folder, raw::bytes(name).as_ref()).await
        }
        Ok(Node::Raw(_)) => Err(dead_end("bytes")),
        Ok(Node::File(..)) => Err(dead_end("data.Bytes")),
        Ok(Node::Symlink(_)) => Err(no_link(name, cid)),
        // dag-pb that is not UnixFS: follow the link by name.
        Err(_) => {
            let node = PbNode::decode(&block).map_err(|e| e.context(format!("block {cid}")))?;
            let link = node.links.into_iter().find(|link| link.name == raw::bytes(name));
            link.map(|link| link.cid).ok_or_else(|| no_link(name, cid))
        }
    }
}

enum PathStep {
    /// A link, and the number of segments consumed.
    Link(Cid, usize),
    /// The path ends inside the block.
    Ends,
}

/// Steps through the value of one block, up to a link.
fn inside(cid: &Cid, block: Bytes, rest: &[String]) -> Result<PathStep> {
    let root = ipld::decode(cid.codec(), &block).map_err(|e| e.context(format!("block {cid}")))?;
    let mut value = &root;
    for (n, segment) in rest.iter().enumerate() {
        value = match value.lookup(segment) {
            Ok(value) => value,
            Err(_) if n + 1 < rest.len() => return Err(no_link(segment, cid)),
            Err(error) => return Err(error),
        };
        if let Value::Link(target) = value {
            return Ok(PathStep::Link(*target, n + 1));
        }
    }
    Ok(PathStep::Ends)
}

pub(super) async fn value(blocks: &dyn BlockGetter, found: &PathTarget) -> Result<Value> {
    let block = blocks.get(&found.cid).await?;
    let mut value =
        ipld::decode(found.cid.codec(), &block).map_err(|e| e.context(format!("block {}", found.cid)))?;
    for segment in &found.rest {
        value = value.lookup(segment)?.clone();
    }
    Ok(value)
}

/// Resolves a path to its last block, ignoring any segments that point inside it.
pub(super) async fn block(blocks: &dyn BlockGetter, path: &str) -> Result<Cid> {
    resolve(blocks, path).await.map(|found| found.cid)
}

#[derive(Serialize)]
struct ResolveOutput {
    #[serde(rename = "Path")]
    path: String,
}

/// `resolve`.
pub(super) async fn command(node: &Here, call: &NodeCall) -> Result<Reply> {
    let asked = Path::parse(&call.args[0])?;
    let cids = match call.option("cid-base").filter(|base| !base.is_empty()) {
        Some(_) => call.cid_writer()?,
        None => {
            let mut texts = call.args[0].split('/').filter(|text| !text.is_empty());
            let root = texts.find(|text| text.parse::<Cid>().is_ok_and(|cid| cid == asked.root));
            CidWriter::like(&asked.root, root.unwrap_or_default())
        }
    };
    let blocks = node.embedded()?.reader(call.offline);
    let found = follow(&*blocks, asked).await?;
    let mut path = format!("/{}/{}", found.namespace, cids.write(&found.cid));
    for segment in &found.rest {
        path.push('/');
        path.push_str(segment);
    }
    Reply::either(call.text, &ResolveOutput { path: path.clone() }, || format!("{path}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";

    #[test]
    fn paths_are_cleaned_as_kubo_cleans_them() {
        for (text, segments) in [
            (CID.to_owned(), vec![]),
            (format!("/ipfs/{CID}/"), vec![]),
            (format!("//ipfs//{CID}"), vec![]),
            (format!("{CID}//a.txt"), vec!["a.txt"]),
            (format!("{CID}/./a.txt"), vec!["a.txt"]),
            (format!("{CID}/sub/../a.txt"), vec!["a.txt"]),
            (format!("{CID}/%61"), vec!["%61"]),
        ] {
            let path = Path::parse(&text).expect("path");
            assert_eq!(
                (path.root.to_string().as_str(), path.segments),
                (CID, segments.iter().map(|s| s.to_string()).collect()),
                "{text}"
            );
        }
        assert_eq!(Path::parse(&format!("/ipld/{CID}/x")).expect("path").namespace, "ipld");
        assert_eq!(Path::parse(&format!("{CID}/a/b")).expect("path").name(), "b");
        assert_eq!(Path::parse(CID).expect("path").name(), CID);
    }

    #[test]
    fn what_is_no_path_is_said_in_kubo_s_words() {
        for (text, why) in [
            ("nosuch", "path does not have enough components"),
            ("", "path does not have enough components"),
            ("/", "path does not have enough components"),
            ("/ipfs", "path does not have enough components"),
            ("nosuch/a", "path does not have enough components"),
            ("Qmxyz", "path does not have enough components"),
            ("/ipfs/xyz", "invalid cid: selected encoding not supported"),
            ("/ipld/nosuch", "invalid cid: selected encoding not supported"),
            ("/mfs/x", "unknown namespace: \"mfs\""),
        ] {
            assert_eq!(Path::parse(text).expect_err(text).message(), format!("invalid path {text:?}: {why}"));
        }
        let text = format!("{CID}/../x");
        assert!(Path::parse(&text).expect_err("above the root").message().contains("enough components"));
        assert!(Path::parse("/ipns/nosuch").expect_err("names").message().contains("/ipns"));
        Path::parse(&"x/".repeat(3_000)).expect_err("too long");
        Path::parse(&format!("{CID}{}", "/x".repeat(300))).expect_err("too many");
    }
}
