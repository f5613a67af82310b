//! UnixFS: files and folders to blocks and back, with the CIDs that `ipfs add` gives.
//!
//! Sans-IO in the middle: the importer ([`FileImporter`], [`build_directory`], [`build_symlink`]) turns bytes
//! into [`Block`]s handed to a sink; the reader ([`resolve()`], [`cat()`], [`ls()`]) asks for blocks by CID
//! through [`BlockGetter`]. The same importer serves the embedded node and the cluster's `add` (which streams
//! the blocks to every allocated peer), so that the two can never disagree on a CID; the same reader serves
//! Kubo's blocks and ours.
//!
//! | file | contents |
//! |---|---|
//! | `hash` | computing and verifying multihashes and CIDs |
//! | `proto`, `node` | protobuf; dag-pb nodes and their UnixFS message |
//! | `options` | the options of `ipfs add`, and their defaults |
//! | `chunk`, `import`, `layout` | chunking; building leaves; building the tree above them |
//! | `entries`, `directory`, `hamt` | folder entries; building folders; sharding |
//! | `cat`, `read` | streaming a file; paths and listings |
//! | `prune` | removing files from a folder |
//! | `stamp` | changing a file's mode or time |
//! | `links`, `git` | extracting links from blocks of any known codec |
//!
//! This module must never: trust a size, a depth or a name that comes from a block; hold more than a bounded
//! window of blocks; panic on any input.

mod cat;
mod chunk;
mod directory;
mod entries;
mod git;
mod hamt;
pub mod hash;
mod import;
mod layout;
mod links;
pub mod node;
mod options;
pub mod proto;
mod prune;
mod read;
mod stamp;
#[cfg(test)]
mod tests;

use super::Block;
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use pinfold_base::error::Result;

pub use cat::{cat, cat_ahead, start_read, READ_AHEAD};
pub use chunk::Chunker;
pub use directory::{build_directory, DirectoryBuilder};
pub use entries::{check_name, Entries};
pub use import::{build_symlink, FileImporter};
pub use links::{is_bare_data, links_in_any_codec, links_of, may_link, LINKING};
pub use node::{file_size, size, Attributes};
pub use options::{ImportOptions, ImportSettings, Layout, Sharding};
pub use prune::{absent, prune, NeededCids, PrunedFolder};
pub use read::{child, describe, links, ls, ls_each, resolve, Listing, Node, UnreadEntry};
pub use stamp::restamp;

/// Where the importer puts blocks, in DAG order (children before parents). Waiting here is the back-pressure.
#[async_trait]
pub trait BlockSink: Send {
    async fn put(&mut self, block: Block) -> Result<()>;
}

/// The reader's source of blocks. Implementations must verify each block against its CID.
#[async_trait]
pub trait BlockGetter: Send + Sync + 'static {
    async fn get(&self, cid: &Cid) -> Result<Bytes>;
    /// The length of a block, if it is known without fetching it.
    async fn size(&self, _cid: &Cid) -> Result<Option<u64>> {
        Ok(None)
    }
    /// Whether a `get` that has not returned may only be waiting for a disk, here or on another board.
    async fn is_coming(&self, _cid: &Cid) -> bool {
        false
    }
    /// Whether a `get` is waiting although everyone who could have the block has said that they lack it.
    async fn is_lost(&self, _cid: &Cid) -> bool {
        false
    }
    /// Waits until there is memory for blocks of about this length, if the getter counts it.
    async fn reserve(&self, _length: usize) -> Result<()> {
        Ok(())
    }
}

/// A finished file or folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedDag {
    /// Root of the file or folder.
    pub cid: Cid,
    /// Cumulative DAG size, bytes (what `size` in add's answer is).
    pub dag_size: u64,
    /// Content size, bytes (0 for folders).
    pub file_size: u64,
}
