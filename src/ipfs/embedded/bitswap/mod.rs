//! Bitswap 1.2: exchanges blocks with other IPFS nodes over the streams of a [`Host`].
//!
//! Only `link` does input and output:
//!
//! ```text
//! wire    messages to bytes and back, bounded        verify   does this data belong to this CID?
//! client  what we want and whom we ask (pure)        ledger   what one peer wants from us (pure)
//! link    the streams: one reader per incoming stream, one sender per peer
//! zones   which peers are beyond a slow line, and the pace for them (pure)
//! ```
//!
//! As in Kubo, each side sends on streams that it opened, and responses are not paired with requests. We keep
//! our stream open. One lock guards the client and the ledgers, and is never held across an await. Blocks to
//! serve are read on the blocking pool, at most one message ahead of the one being written.
//!
//! This module must never store a block, or return one that it has not verified. It ignores blocks that no
//! caller is waiting for, and bans a peer that sends garbage or floods us (for [`link::BAN_DURATION`]).
//! Fetches have no timeout; callers apply their own.

pub mod client;
#[cfg(feature = "testing")]
#[path = "../../../../tests/fuzz/targets/bitswap.rs"]
pub mod fuzz;
mod ledger;
mod link;
pub mod verify;
pub mod wire;
mod zones;

pub use zones::ZoneMap;

#[cfg(test)]
pub(crate) mod tests;

use crate::unixfs::hash::{cid_of, RAW};
use bytes::Bytes;
use cid::Cid;
use client::{SessionId, WaiterId, COMMON};
use futures::channel::oneshot;
use libp2p::PeerId;
use link::Shared;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed, Backoff};
use pinfold_net::Host;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// The protocol, as negotiated per stream.
pub const PROTOCOL: &str = "/ipfs/bitswap/1.2.0";
/// Limit on concurrent fetches across all callers; further ones queue. It is below the 1,024 wants that Kubo
/// keeps per peer, so Kubo never drops one.
pub const MAX_ACTIVE: usize = 1_000;
const ANSWER_POLL: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));

/// Where blocks to serve come from. Called on the blocking pool, many times per batch.
pub trait BlockSource: Send + Sync + 'static {
    /// The block, `None` if it is not here.
    ///
    /// # Errors
    /// When the disk fails; the peer is then told "don't have".
    fn get(&self, cid: &Cid) -> Result<Option<Bytes>>;
    /// Its size without reading it, `None` if it is not here.
    fn size(&self, cid: &Cid) -> Result<Option<u64>>;
    /// How long to delay the next message to a public peer, because the cluster needs the disk and the
    /// network.
    fn delay(&self) -> Option<Duration> {
        None
    }
}

/// What went over the wire since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Received blocks that were wanted.
    pub blocks_received: u64,
    /// Their bytes.
    pub bytes_received: u64,
    /// Received blocks that were not, or no longer, wanted.
    pub unwanted_blocks: u64,
    pub unwanted_bytes: u64,
    pub blocks_sent: u64,
    /// Their bytes.
    pub bytes_sent: u64,
    pub messages_received: u64,
    pub messages_sent: u64,
    /// Blocks wanted now.
    pub wants: usize,
    /// Peers that can be asked now.
    pub peers: usize,
}

/// Statistics for the current connection to one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerStats {
    /// Bytes of blocks that we sent.
    pub bytes_sent: u64,
    /// Bytes of blocks that it sent.
    pub bytes_received: u64,
    /// The number of wants in its ledger.
    pub wants: usize,
}

/// A running Bitswap. Clones share it; it ends with [`Bitswap::close`] or when the last clone goes.
#[derive(Clone)]
pub struct Bitswap {
    handle: Arc<Handle>,
}

struct Handle {
    shared: Arc<Shared>,
    next: AtomicU64,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Bitswap {
    /// Starts to serve `store` and to fetch, over `host`.
    pub fn start(host: Host, store: Arc<dyn BlockSource>) -> Result<Bitswap> {
        let shared = Shared::start(host, store)?;
        Ok(Bitswap { handle: Arc::new(Handle { shared, next: AtomicU64::new(COMMON + 1) }) })
    }

    /// Fetches and verifies a block, without storing it. Asks current and newly connected peers until the
    /// block arrives, so the caller must apply a timeout. Concurrent fetches of a CID share one want, which
    /// is cancelled when the last of them is dropped.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Invalid`] for a hash that cannot be verified,
    /// [`pinfold_base::Kind::Unavailable`] when Bitswap is closed.
    #[boxed]
    pub async fn fetch(&self, cid: Cid) -> Result<Bytes> {
        self.fetch_in(COMMON, cid).await
    }

    /// Like [`Bitswap::fetch`], but fails once every connected peer has said that it lacks the block, or
    /// after `limit`.
    #[boxed]
    pub async fn fetch_if_offered(&self, cid: Cid, limit: Duration) -> Result<Bytes> {
        let refused = async {
            let mut backoff = ANSWER_POLL;
            while !self.is_unavailable(&cid) {
                runtime::sleep(backoff.pause()).await;
                backoff.failed();
            }
            Err(Error::not_found(format!("no connected node has {cid}")))
        };
        runtime::timeout(limit, "the connected nodes", smol::future::or(self.session().fetch(cid), refused))
            .await
    }

    /// A group of fetches that belong together, such as the walk over one DAG: peers that served one of them
    /// are asked first for the next.
    pub fn session(&self) -> Session {
        let id = self.handle.next.fetch_add(1, Ordering::Relaxed);
        Session { bitswap: self.clone(), id }
    }

    /// Reports newly stored blocks, which are then passed to the peers and local fetches waiting for them.
    pub fn notify(&self, cids: &[Cid]) {
        self.handle.shared.arrived(cids);
    }

    /// Reports a full store, so that nodes in this zone stop waiting for this one to fetch blocks from
    /// another zone.
    pub fn store_is_full(&self) {
        self.handle.shared.store_is_full();
    }

    /// Like [`Bitswap::store_is_full`], for one block that was fetched only to be read.
    pub fn will_not_store(&self, cid: Cid) {
        self.handle.shared.will_not_store(cid);
    }

    pub fn set_zones(&self, zones: ZoneMap) {
        self.handle.shared.set_zones(zones);
    }

    /// Whether a fetch may just be queued behind others on the link to another zone.
    pub fn is_backlogged(&self) -> bool {
        self.handle.shared.is_backlogged()
    }

    /// Whether this block is being fetched, and every peer has said that it lacks it.
    pub fn is_unavailable(&self, cid: &Cid) -> bool {
        self.handle.shared.is_unavailable(cid)
    }

    pub fn stats(&self) -> Stats {
        self.handle.shared.stats()
    }

    /// The currently wanted blocks, in no particular order.
    pub fn wantlist(&self) -> Vec<Cid> {
        self.handle.shared.wanted()
    }

    /// Statistics for one peer, or `None` if it is not connected.
    pub fn ledger(&self, peer: &PeerId) -> Option<PeerStats> {
        self.handle.shared.peer_stats(peer)
    }

    /// Stops serving and fetching; fetches that wait fail with [`pinfold_base::Kind::Unavailable`].
    pub fn close(&self) {
        self.handle.shared.close();
    }

    async fn fetch_in(&self, session: SessionId, cid: Cid) -> Result<Bytes> {
        verify::supported(&cid)?;
        // The empty block does not arrive from Kubo.
        static EMPTY: LazyLock<Cid> = LazyLock::new(|| cid_of(1, RAW, &[]));
        let is_empty = cid.hash() == EMPTY.hash();
        if let Some(data) = verify::inline(&cid).or(is_empty.then(Bytes::new)) {
            return Ok(data);
        }
        let shared = &self.handle.shared;
        let _permit = shared.active.acquire().await;
        let id = self.handle.next.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        let waiter = WantGuard { shared, cid, id };
        shared.want(cid, session, id, sender, Instant::now())?;
        let data = receiver.await;
        drop(waiter);
        data.map_err(|_| Error::unavailable(format!("the fetch of {cid} was cancelled: Bitswap is closed")))
    }
}

/// Removes the fetch's waiter when the fetch is dropped.
struct WantGuard<'a> {
    shared: &'a Arc<Shared>,
    cid: Cid,
    id: WaiterId,
}

impl Drop for WantGuard<'_> {
    fn drop(&mut self) {
        self.shared.remove_waiter(&self.cid, self.id);
    }
}

/// Fetches that belong together; see [`Bitswap::session`].
pub struct Session {
    bitswap: Bitswap,
    id: SessionId,
}

impl Session {
    /// As [`Bitswap::fetch`].
    #[boxed]
    pub async fn fetch(&self, cid: Cid) -> Result<Bytes> {
        self.bitswap.fetch_in(self.id, cid).await
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.bitswap.handle.shared.end_session(self.id);
    }
}
