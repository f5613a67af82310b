//! The IPFS node behind one trait: Kubo over HTTP ([`kubo`]) or the node inside this process ([`embedded`]);
//! a witness has [none]. A peer's embedded node is [removable]: its disk may disappear and come back.
//!
//! The crate `public` puts the embedded node on the public network.
//!
//! # Invariants
//! The tracker, the API and the cluster see only [`Ipfs`]. Both implementations pass the same acceptance
//! tests (`tests/suite/library/ipfs.rs`). Whatever comes back from either is untrusted: sizes, hashes and
//! shapes are checked here. No call waits for ever: pinning is bounded by time *without progress*.
//!
//! # Tasks
//! The embedded node has a thread that writes blocks, and tasks for Bitswap, repair, garbage collection and
//! watching its disk.
//!
#![doc = include_str!("call-paths.md")]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod car;
mod copy_dag;
mod damage;
pub mod embedded;
mod hash_queue;
pub mod ipld;
pub mod kubo;
pub mod none;
pub mod removable;
#[cfg(any(test, feature = "testing"))]
pub mod scripted;
pub mod slow_disk;
#[cfg(test)]
mod stage_delays;
pub mod stall;
pub mod unixfs;
mod upload;
mod wanted;

pub use copy_dag::copy_dag;
pub use damage::{Damage, DamageSender};
pub use embedded::blocks::Durability;
pub use embedded::{Lease, PendingWrite};
pub use kubo::{HeldBlock, UploadHolds};
pub use upload::{UploadSite, UploadWriter};
pub use wanted::{FilePage, NotYetKnown, ReleaseGuard, WantedContent, WantedRoot, WantedWhere};

use async_trait::async_trait;
use bstr::BString;
use bytes::Bytes;
use cid::Cid;
use futures::stream::BoxStream;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::types::PinMode;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IpfsId {
    pub id: PeerId,
    /// Its addresses, with `/p2p/<id>`.
    pub addresses: Vec<Multiaddr>,
    pub agent: String,
}

/// Identifies one run of a node. It changes after a restart, a wipe or a replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRun {
    pub id: PeerId,
    /// An opaque marker of when the node started; `None` if it reports none.
    pub started: Option<String>,
}

/// This peer's content is temporarily inaccessible, although none of it was removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreUnavailable {
    pub cause: String,
    pub since: Instant,
    /// The store is being opened, and that is making progress.
    pub is_opening: bool,
}

/// Where the first blocks of a pin are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    Local,
    /// At a connected node.
    Nearby,
    Unknown,
}

#[derive(Clone, Debug)]
pub struct PinTask {
    pub cid: Cid,
    pub mode: PinMode,
    /// A recursively pinned CID that shares most of its content, which then need not be read again.
    pub update_from: Option<Cid>,
    /// Nodes that are likely to have it, with `/p2p/<id>`; connected to first, best effort.
    pub providers: Vec<Multiaddr>,
}

impl PinTask {
    pub fn new(cid: Cid, mode: PinMode) -> PinTask {
        PinTask { cid, mode, update_from: None, providers: Vec::new() }
    }
}

/// Receives the number of blocks that a pin has reached so far. Called often, so it must be fast.
pub type PinProgress = Arc<dyn Fn(u64) + Send + Sync>;

/// How a CID is pinned in the IPFS node itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IpfsPin {
    /// Not pinned (or only indirectly).
    Unpinned,
    Recursive,
    Direct,
}

/// Size of the repository, bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RepoStat {
    pub repo_size: u64,
    pub storage_max: u64,
    /// Number of blocks, when known.
    pub objects: Option<u64>,
}

/// Repository details beyond [`RepoStat`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepoFacts {
    /// Number of blocks.
    pub objects: u64,
    /// Where it is on its machine.
    pub path: String,
    /// Kubo's repository version, such as `fs-repo@18`; empty for other nodes.
    pub version: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeKind {
    /// A file (UnixFS file or raw block).
    File,
    Directory,
    Symlink,
}

/// An entry of a folder, or the listed file or folder itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// The name in the folder, which need not be UTF-8; empty for the listed item itself.
    pub name: BString,
    pub cid: Cid,
    /// Size of the content in bytes (files), 0 for folders.
    pub size: u64,
    pub kind: NodeKind,
    /// Target of a symbolic link.
    pub target: Option<BString>,
    /// Mode and time, if they were stored.
    pub attributes: unixfs::Attributes,
}

#[derive(Clone, Debug, Eq)]
pub struct Block {
    /// Its CID; the receiver checks that the bytes hash to it.
    pub cid: Cid,
    pub data: Bytes,
    /// Whether this process computed the CID from the data, so that it needs no verification.
    is_hashed: bool,
}

impl PartialEq for Block {
    fn eq(&self, other: &Block) -> bool {
        (self.cid, &self.data) == (other.cid, &other.data)
    }
}

impl Block {
    /// A block whose CID has not been verified.
    pub fn new(cid: Cid, data: Bytes) -> Self {
        Block { cid, data, is_hashed: false }
    }

    /// A block whose CID the caller has just computed or verified.
    pub fn hashed(cid: Cid, data: Bytes) -> Self {
        Block { cid, data, is_hashed: true }
    }

    /// Verifies the data against the CID, unless the block came from [`Block::hashed`].
    pub fn verify(&self) -> Result<()> {
        match self.is_hashed {
            true => Ok(()),
            false => unixfs::hash::verify(&self.cid, &self.data),
        }
    }
}

/// What [`Ipfs::pin_if_here`] does if Kubo looks for a block below the root on the network, which it cannot be told not to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnMissingBlock {
    /// Waits until there has been no progress for `pin_timeout`.
    Wait,
    /// Ends as with a timeout after about a second without progress, if a block is certainly missing.
    GiveUp,
    /// Like `GiveUp`, but without that second, at the cost of reading the blocks while Kubo pins them.
    GiveUpAtOnce,
    /// Like `GiveUp`, but with a lower cluster it ends as soon as that has recorded the pin.
    LeaveToCluster,
}

/// How [`Ipfs::pin_if_here`] has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalPinOutcome {
    Pinned,
    /// A lower cluster has the pin, and so spares its blocks, but does not hold all of them.
    Recorded,
    Refused,
    /// Kubo waits for a collection to end, and for a missing block below the root.
    TimedOut,
    /// Kubo's disk is full or has failed. After one failed write, Kubo may store blocks, but no pins until it is restarted.
    DiskError,
}

/// What [`Ipfs::inspect_dag`] has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredDag {
    /// Nothing is missing or damaged, as far as pinfold can read the blocks and follow their links.
    MayBeWhole,
    /// This block is certainly missing, or the node does not accept its CID.
    Incomplete(Cid),
    /// A block does not match its CID, or the node serves no blocks.
    Unusable,
}

/// Whether a walk through a DAG has failed at a block that may be intact, but that pinfold cannot read: because of its codec,
/// hash, size or encoding, or because another board of a lower cluster holds it.
pub fn is_unsupported(error: &Error) -> bool {
    matches!(error.kind(), Kind::Invalid | Kind::TooLarge | Kind::Corrupt)
}

/// The IPFS node of this peer.
#[async_trait]
pub trait Ipfs: Send + Sync + 'static {
    /// The node's identity, or an error that says why it cannot be reached.
    async fn id(&self) -> Result<IpfsId>;
    /// The node's current run. Must not queue behind other calls.
    async fn current_run(&self) -> Result<NodeRun> {
        Ok(NodeRun { id: self.id().await?.id, started: None })
    }
    /// Returns when the run last reported by [`Ipfs::current_run`] appears to have ended. The default never
    /// returns, which suits a node that lives as long as this process.
    async fn run_over(&self) {
        std::future::pending::<()>().await;
    }
    /// Pins; returns when every block is here and durable. Fails after `pin_timeout` without
    /// progress. Dropping the future cancels the work. Pinning what is pinned already succeeds at once and
    /// changes nothing. A crash may cost the embedded node its latest pins, but not their blocks.
    async fn pin(&self, request: PinTask, progress: PinProgress) -> Result<()>;
    /// The same, but it may leave the flush to the caller, so that many pins share one.
    async fn stage_pin(&self, request: PinTask, progress: PinProgress) -> Result<Option<PendingWrite>> {
        self.pin(request, progress).await.map(|()| None)
    }
    /// Whether a pin would get ahead without a search. Asks only the connected nodes, and may fetch one block.
    async fn probe(&self, _cid: &Cid, _mode: PinMode) -> Result<Availability> {
        Ok(Availability::Unknown)
    }
    /// Whether the node is the proxy of a lower cluster. It is asked only if it has not shown that yet.
    async fn is_cluster(&self) -> Result<bool> {
        Ok(false)
    }
    /// Lets a lower cluster collect the unpinned blocks of earlier puts, on the boards whose holds still have these tokens.
    /// Returns the holds that stay.
    async fn release_upload_holds(&self, _tokens: &[u64]) -> Result<UploadHolds> {
        Ok(UploadHolds::default())
    }
    /// Whether a block is under an upload hold in a lower cluster. `None` if the node has no holds.
    async fn find_held_block(&self, _cid: &Cid) -> Result<Option<HeldBlock>> {
        Ok(None)
    }
    /// Pins content only if it is fully stored, fetching nothing. Nodes that
    /// implement [`Ipfs::set_wanted_content`] do not need this.
    async fn pin_if_here(
        &self,
        _cid: &Cid,
        _mode: PinMode,
        _on_missing: OnMissingBlock,
    ) -> Result<LocalPinOutcome> {
        Ok(LocalPinOutcome::Refused)
    }
    /// Whether the node asks the network for blocks, but gets none within `period`. It answers as soon as one arrives. Only a
    /// node that reports no progress for some pins needs this.
    async fn is_fetching_in_vain(&self, _period: Duration) -> Result<bool> {
        Ok(false)
    }
    /// Reads and hashes every block of this node's copy, fetching nothing, and returns whether it is intact.
    /// Damage to a pinned copy is reported ([`Ipfs::report_damage_to`]). It takes as long as reading the
    /// copy; dropping the future cancels it.
    ///
    /// Kubo's blocks are read through its API and may come from the page cache. Of a lower cluster, only the contacted
    /// board is read. A daemon that serves no blocks is only asked whether it has the pin.
    async fn verify(&self, cid: &Cid, mode: PinMode) -> Result<bool>;
    /// Whether [`Ipfs::verify`] reads blocks here.
    async fn serves_blocks(&self) -> Result<bool> {
        Ok(true)
    }
    /// Whether a block of a recursive pin that may have links is damaged, which is then reported. Only a node whose
    /// collection follows links without hashing their blocks needs this.
    async fn has_damaged_links(&self, _cid: &Cid) -> Result<bool> {
        Ok(false)
    }
    /// Reads what a pin would keep, fetching nothing, to explain why [`Ipfs::pin_if_here`] fails. Unless a block is certainly
    /// missing, a block that the node fails to read is an error.
    async fn inspect_dag(&self, _root: &Cid, _mode: PinMode) -> Result<StoredDag> {
        Ok(StoredDag::Unusable)
    }
    /// Whether the node may store a block of a DAG that none of its pins keeps. The search ends at missing blocks.
    async fn has_unpinned_blocks(&self, _root: &Cid) -> Result<bool> {
        Ok(true)
    }
    /// As [`Ipfs::pin`], but does not trust an existing pin: fetches the blocks that it lacks.
    async fn repair(&self, request: PinTask, progress: PinProgress) -> Result<()> {
        self.pin(request, progress).await
    }
    /// From now on damage is reported to `listener`.
    fn report_damage_to(&self, _listener: DamageSender) {}
    /// Unpins either mode; unpinning what is not pinned succeeds.
    async fn unpin(&self, cid: &Cid) -> Result<()>;
    /// The same, but it may leave the flush to the caller.
    async fn stage_unpin(&self, cid: &Cid) -> Result<Option<PendingWrite>> {
        self.unpin(cid).await.map(|()| None)
    }
    /// How this CID is pinned now.
    async fn pin_state(&self, cid: &Cid) -> Result<IpfsPin>;
    /// All recursive and direct pins, in no particular order.
    async fn list_pins(&self) -> Result<BoxStream<'static, Result<(Cid, PinMode)>>>;
    /// Stores blocks (durable before it returns), checking each hash. Refuses with `Full` at the storage
    /// limit.
    async fn put_blocks(&self, blocks: Vec<Block>) -> Result<()>;
    /// As [`Ipfs::put_blocks`], but a lower cluster gets them on the board that has the upload's earlier blocks, or not at all.
    async fn put_blocks_at(&self, _site: &UploadSite, blocks: Vec<Block>) -> Result<()> {
        self.put_blocks(blocks).await
    }
    /// Starts a lease for blocks that will be pinned later. Blocks put under it are safe from garbage
    /// collection until it is dropped. `None` if the node has no leases (Kubo).
    async fn lease(&self) -> Result<Option<Lease>> {
        Ok(None)
    }
    /// As [`Ipfs::put_blocks`], under a lease of this node. A flush covers the earlier puts too.
    async fn put_blocks_under(&self, _lease: &Lease, blocks: Vec<Block>, _: Durability) -> Result<()> {
        self.put_blocks(blocks).await
    }
    /// Makes later collections consult the given source for the content that the cluster keeps.
    fn set_wanted_content(&self, _wanted: Arc<dyn WantedContent>) {}
    /// Reads one block from disk or, with `fetch`, from the network.
    async fn get_block(&self, cid: &Cid, fetch: bool) -> Result<Bytes>;
    async fn repo_stat(&self) -> Result<RepoStat>;
    /// More about the repository; a daemon counts its blocks for this, which may take it minutes.
    async fn repo_facts(&self) -> Result<RepoFacts> {
        let objects = self.repo_stat().await?.objects.unwrap_or(0);
        let path = self.embedded().map(|node| node.folder().display().to_string());
        Ok(RepoFacts { objects, path: path.unwrap_or_default(), version: String::new() })
    }
    /// Collects garbage. Yields each removed block, or an error for one that could not be removed; the stream
    /// may continue after an error.
    async fn gc(&self) -> Result<BoxStream<'static, Result<Cid>>>;
    async fn swarm_peers(&self) -> Result<Vec<PeerId>>;
    /// Connects to `…/p2p/<id>`.
    async fn swarm_connect(&self, address: &Multiaddr) -> Result<()>;
    /// If a pin has stalled, disconnects those of `nodes` for which reconnecting may help, and returns
    /// whether there were any. The caller must pause before reconnecting, because Kubo loses track of a node
    /// that returns at once (ipfs/boxo#1163).
    async fn swarm_drop_stalled(&self, _nodes: &[PeerId]) -> bool {
        false
    }
    async fn resolve(&self, path: &ContentPath) -> Result<Cid>;
    /// Blocks for reading files and folders ([`unixfs`]), from disk or, with `fetch`, from others too.
    fn block_reader(&self, fetch: bool) -> Result<Arc<dyn unixfs::BlockGetter>>;
    /// The node's configured import settings, which apply where a client specifies none.
    async fn import_settings(&self) -> Result<unixfs::ImportSettings> {
        Ok(unixfs::ImportSettings::default())
    }
    /// Flushes and closes what is open.
    async fn close(&self);
    /// `Some` while the node's store is unavailable, as when its disk is missing. Its copies do not count
    /// meanwhile, but are not forgotten. Called often, so it must not block.
    fn away(&self) -> Option<StoreUnavailable> {
        None
    }
    fn is_opening(&self) -> bool {
        self.away().is_some_and(|away| away.is_opening)
    }
    /// Returns when the first attempt to open the store has ended, even if its disk is missing.
    ///
    /// # Errors
    /// When the peer cannot run: bad settings, an address in use, a newer format.
    async fn opened(&self) -> Result<()> {
        Ok(())
    }
    /// The embedded node, which offers more operations. `None` for other nodes, or while its store is
    /// unavailable.
    fn embedded(&self) -> Option<embedded::EmbeddedNode> {
        None
    }
}
