//! `files/stat`: what a file or folder is, and how large, by a path of the file tree or of content.

use super::call::NodeCall;
use super::reply::Reply;
use super::{mfs, Node};
use crate::serving::walk::{VisitedSet, MAX_WAITING};
use bstr::BString;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_files::Files;
use pinfold_ipfs::unixfs::hash::DAG_PB;
use pinfold_ipfs::unixfs::node::{PbLink, PbNode};
use pinfold_ipfs::unixfs::BlockGetter;
use pinfold_ipfs::{unixfs, NodeKind};
use serde::Serialize;

/// Go's file mode bits for a directory and a symbolic link.
const FOLDER: u32 = 1 << 31;
const LINK: u32 = 1 << 27;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct StatOutput {
    hash: String,
    size: u64,
    cumulative_size: u64,
    blocks: usize,
    #[serde(rename = "Type")]
    kind: &'static str,
    #[serde(flatten)]
    locality: Option<Locality>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mtime: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mtime_nsecs: Option<u32>,
}

/// How much of something this board has, for `with-local`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Locality {
    with_locality: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    local: bool,
    size_local: u64,
}

impl Locality {
    /// Walks the local part of the DAGs behind these links. The size recorded in each link to a missing block
    /// is subtracted from `whole`.
    async fn find(here: &dyn BlockGetter, links: Vec<PbLink>, whole: u64) -> Result<Locality> {
        let (mut waiting, mut visited, mut missing) = (links, VisitedSet::default(), 0_u64);
        let mut local = true;
        while let Some(link) = waiting.pop() {
            if !visited.insert(&link.cid).await? {
                continue;
            }
            match here.get(&link.cid).await {
                Ok(block) if link.cid.codec() == DAG_PB => {
                    waiting.extend(PbNode::decode(&block)?.links);
                    if waiting.len() > MAX_WAITING {
                        return Err(Error::too_large(format!(
                            "more than {MAX_WAITING} links wait to be followed"
                        )));
                    }
                }
                Ok(_) => {}
                Err(error) if error.kind() == Kind::NotFound => {
                    local = false;
                    missing = missing.saturating_add(link.size);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Locality { with_locality: true, local, size_local: whole.saturating_sub(missing) })
    }
}

pub(super) async fn stat(node: &Node, files: &Files, call: &NodeCall) -> Result<Reply> {
    let (cids, blocks) = (call.cid_writer()?, node.embedded()?.reader(call.offline));
    let (cid, built) = match mfs::content(&*blocks, &call.args[0]).await? {
        Some(cid) => (cid, None),
        None => {
            let (dag, built) = files.content_with_root(&mfs::find(files, &call.args[0])?.node).await?;
            (dag.cid, built)
        }
    };
    let block = match built {
        Some(block) => block,
        None => blocks.get(&cid).await?,
    };
    let entry = unixfs::Node::read(&cid, block.clone())?.entry(BString::default(), cid);
    let decoded = if cid.codec() == DAG_PB { PbNode::decode(&block)? } else { PbNode::default() };
    let (count, whole) = (decoded.links.len(), decoded.cumulative_size(&block));
    let locality = match call.flag("with-local", false) {
        true => {
            let stored = node.embedded()?.reader(true);
            let below = Locality::find(&*stored, decoded.links, whole).await?;
            // A block that was built here may have been withheld from the store.
            Some(Locality { local: below.local && stored.get(&cid).await.is_ok(), ..below })
        }
        false => None,
    };
    let (mode, mtime) = (entry.attributes.mode, entry.attributes.mtime);
    let target = entry.target.map_or(0, |target| target.len() as u64);
    let (kind, size, mode) = match entry.kind {
        NodeKind::File => ("file", entry.size, mode),
        NodeKind::Directory => ("directory", 0, mode.map(|mode| mode | FOLDER)),
        NodeKind::Symlink => ("file", target, Some(mode.unwrap_or(0o777) | LINK)),
    };
    Reply::json(&StatOutput {
        hash: cids.write(&cid),
        size,
        cumulative_size: whole,
        blocks: count,
        kind,
        locality,
        mode: mode.map(|mode| format!("{mode:04o}")),
        mtime: mtime.map(|(seconds, _)| seconds),
        mtime_nsecs: mtime.map(|(_, nanos)| nanos).filter(|nanos| *nanos > 0),
    })
}
