//! Operations of the embedded node beyond [`crate::Ipfs`]: access to individual blocks, verification and
//! traffic statistics. The Kubo-compatible RPC API is built on them.
//!
//! The store's guarantees still hold: removals follow the rules of garbage collection ([`super::gc`]), reads
//! verify the hash, and listings hold no transaction between pages.

use super::blocks::SequentialReader;
use super::node::{Node, NodeGetter};
use super::{gc, EmbeddedNode, Pace};
use crate::unixfs::hash::RAW;
use crate::unixfs::BlockGetter;
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use super::gc::{PinnedBy, RemovalOutcome};

/// Minimum period over which rates are measured. More frequent queries get the previous rates.
const RATE_WINDOW: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Traffic {
    /// Bytes received since the start.
    pub total_in: u64,
    /// Bytes sent since the start.
    pub total_out: u64,
    /// Bytes per second received since the previous sample.
    pub rate_in: f64,
    /// Bytes per second sent since the previous sample.
    pub rate_out: f64,
}

/// Holds the previous sample, from which rates are computed.
pub(super) struct TrafficMeter(Mutex<(Instant, Traffic)>);

impl Default for TrafficMeter {
    fn default() -> Self {
        TrafficMeter(Mutex::new((Instant::now(), Traffic::default())))
    }
}

impl TrafficMeter {
    fn read(&self, now: Instant, (total_in, total_out): (u64, u64)) -> Traffic {
        let mut last = self.0.lock();
        let (at, before) = *last;
        let seconds = now.saturating_duration_since(at);
        if seconds < RATE_WINDOW {
            return Traffic { total_in, total_out, ..before };
        }
        let rate = |new: u64, old: u64| new.saturating_sub(old) as f64 / seconds.as_secs_f64();
        let traffic = Traffic {
            total_in,
            total_out,
            rate_in: rate(total_in, before.total_in),
            rate_out: rate(total_out, before.total_out),
        };
        *last = (now, traffic);
        traffic
    }
}

/// Reads only from the local store.
struct LocalGetter(Node, SequentialReader);

#[async_trait]
impl BlockGetter for LocalGetter {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        self.1.get(&self.0.store, *cid).await?.ok_or_else(|| not_found_locally(cid))
    }

    async fn size(&self, cid: &Cid) -> Result<Option<u64>> {
        self.0.size(*cid).await
    }

    async fn is_coming(&self, _cid: &Cid) -> bool {
        true
    }
}

impl EmbeddedNode {
    /// A reader for local blocks that, unless `offline`, also fetches from neighbours. Fetched blocks are not
    /// stored.
    pub fn reader(&self, offline: bool) -> Arc<dyn BlockGetter> {
        if offline {
            Arc::new(LocalGetter(self.node.clone(), SequentialReader::default()))
        } else {
            Arc::new(NodeGetter::new(&self.node))
        }
    }

    /// Length of a block on this disk, without reading it.
    #[boxed]
    pub async fn block_size(&self, cid: &Cid) -> Result<Option<u64>> {
        self.node.size(*cid).await
    }

    /// Every stored block, in no particular order. The codec is unknown, so the CIDs are raw, as in Kubo.
    ///
    /// # Errors
    /// If the index cannot be written or read. Later errors are yielded by the stream.
    #[boxed]
    pub async fn blocks_here(&self) -> Result<BoxStream<'static, Result<Cid>>> {
        // Blocks that readers have found damaged leave the index first.
        self.node.store.commit().await?;
        let entries = self.node.store.entries().map_ok(|batch| stream::iter(batch).map(Ok)).try_flatten();
        Ok(entries.map_ok(|entry| Cid::new_v1(RAW, entry.record.hash)).boxed())
    }

    /// Whether every block of a DAG is here, as far as is known without reading its data.
    #[boxed]
    pub async fn is_complete(&self, cid: &Cid) -> Result<bool> {
        self.node.is_complete(*cid).await
    }

    /// Walks all pins and reports those that lack a block. Returns how many do.
    #[boxed]
    pub async fn find_incomplete(&self, pace: Pace) -> Result<u64> {
        self.node.find_incomplete(pace).await
    }

    /// Whether garbage may have appeared since the last collection. Always true after startup.
    pub fn may_have_garbage(&self) -> bool {
        self.node.may_have_garbage()
    }

    /// Whether a write has found the store full since then.
    pub fn was_full_since(&self, then: Instant) -> bool {
        self.node.refused_at.lock().is_some_and(|at| at > then)
    }

    /// Blocks that are known to be damaged or missing.
    pub fn lost_blocks(&self) -> u64 {
        let losses = self.node.store.losses();
        losses.count().max(losses.unlisted_count())
    }

    /// Changes whenever a block is lost. `None` while none is.
    pub fn loss_generation(&self) -> Option<u64> {
        (self.lost_blocks() > 0).then(|| self.node.store.losses().generation())
    }

    /// Verifies the next block file. Returns the position after it and how many blocks it has; `None` at the
    /// end.
    #[boxed]
    pub async fn scrub_blocks(&self, after: Option<Vec<u8>>, pace: Pace) -> Result<Option<(Vec<u8>, u64)>> {
        if after.is_none() {
            self.node
                .blocking(|node| node.store.verify_index().and_then(|()| node.store.verify_index_files()))
                .await?;
            // A block file may have been put back.
            self.node.store.losses().reread.notify();
        }
        // Releases before 0.19 save a block's hash as the position. In that case the pass starts over.
        let previous = after.and_then(|number| number.try_into().ok()).map_or(0, u32::from_be_bytes);
        let file = self.node.store.scrub_file(previous, pace).await?;
        Ok(file.map(|(number, blocks)| (number.to_be_bytes().to_vec(), blocks)))
    }

    /// Verifies every stored block, and yields it with its error, if any. Damaged blocks are fetched again.
    #[boxed]
    pub async fn verify_blocks(&self) -> Result<BoxStream<'static, Result<(Cid, Option<Error>)>>> {
        let store = self.node.store.clone();
        let checked = self.blocks_here().await?.and_then(move |cid| {
            let store = store.clone();
            runtime::unblock(move || Ok((cid, store.verify(&cid).err())))
        });
        Ok(checked.boxed())
    }

    /// Removes individual blocks, except those that a pin reaches or that an upload or a running pin is
    /// using.
    ///
    /// # Errors
    /// If a collection is running, a pinned DAG is incomplete (the live blocks below a missing one are
    /// unknown), or the disk fails. In these cases nothing is removed.
    #[boxed]
    pub async fn remove_blocks(&self, cids: Vec<Cid>) -> Result<Vec<(Cid, RemovalOutcome)>> {
        let _held = self.node.hold_collections()?;
        gc::remove(&self.node, cids).await
    }

    /// Protects all blocks that are put without a lease until the result is dropped. For callers that will
    /// pin blocks put by others.
    pub fn lease_all_puts(&self) -> super::Lease {
        self.node.store.open_lease()
    }

    /// Bytes that the node exchanged.
    pub fn traffic(&self) -> Traffic {
        self.meter.read(Instant::now(), self.host.bandwidth())
    }

    pub fn public_key(&self) -> &libp2p::identity::PublicKey {
        &self.public_key
    }

    /// Where the node keeps its blocks.
    pub fn folder(&self) -> &std::path::Path {
        self.node.store.folder()
    }

    /// The agent version sent in libp2p identify.
    pub fn agent(&self) -> &str {
        &self.agent
    }
}

/// Kubo's words for a block that is missing and may not be fetched.
pub fn not_found_locally(cid: &Cid) -> Error {
    Error::not_found(format!("block was not found locally (offline): ipld: could not find {cid}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_those_since_the_last_question() {
        let meter = TrafficMeter::default();
        let start = Instant::now();
        let first = meter.read(start + Duration::from_secs(2), (2_000, 400));
        assert!((990.0..=1_000.0).contains(&first.rate_in) && first.total_out == 400, "{first:?}");
        let soon = meter.read(start + Duration::from_millis(2_100), (9_000, 400));
        assert_eq!((soon.total_in, soon.rate_in), (9_000, first.rate_in), "asked too soon: the last rate");
        let later = meter.read(start + Duration::from_secs(4), (6_000, 400));
        assert_eq!((later.rate_in, later.rate_out), (2_000.0, 0.0));
    }
}
