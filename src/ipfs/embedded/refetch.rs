//! Getting lost blocks back: from the neighbours, and from this board's own disk.

use super::blocks::{Durability, Hash};
use super::fetch_window::REVIEW_INTERVAL;
use super::node::Node;
use super::repair::{BATCH, RETRY_INTERVAL};
use crate::unixfs::hash::RAW;
use crate::unixfs::LINKING;
use crate::Damage;
use cid::Cid;
use futures::stream::{FuturesUnordered, StreamExt as _};
use futures::TryFutureExt as _;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, Backoff};
use smol::future::or;
use std::time::{Duration, Instant};

/// The pauses between reads of lost blocks. While the disk refuses reads, they stay at [`RETRY_INTERVAL`] at
/// most. Bytes that are merely wrong seldom change, and must not keep the disk awake.
const REREAD_PAUSES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(24 * 3_600));

fn raw_cids(hashes: impl IntoIterator<Item = Hash>) -> Vec<Cid> {
    hashes.into_iter().map(|hash| Cid::new_v1(RAW, hash)).collect()
}

impl Node {
    pub(super) async fn keep_rereading(&self) {
        let (losses, mut pauses) = (self.store.losses(), REREAD_PAUSES);
        loop {
            while losses.count() == 0 && !self.store.has_unread_parts() {
                losses.reread.wait().await;
                pauses.reset();
            }
            let began = Instant::now();
            let reread = self.store.reread(&|hashes| self.announce_return(&raw_cids(hashes))).await;
            let pause =
                match reread.inspect_err(|error| log::warn!("cannot store a lost block again: {error}")) {
                    Ok(true) => pauses.pause(),
                    _ => pauses.pause().min(RETRY_INTERVAL),
                };
            pauses.failed();
            // A bad sector can take seconds to fail, and others need the disk too.
            let rest = began.elapsed().min(RETRY_INTERVAL);
            runtime::sleep(rest).await;
            let news = async {
                losses.reread.wait().await;
                pauses.reset();
            };
            or(news, runtime::sleep(pause.saturating_sub(rest))).await;
        }
    }

    pub(super) async fn keep_fetching(&self) {
        let (losses, mut position) = (self.store.losses(), None);
        loop {
            // Keep the counts from opening the store until there is a listener to report them to.
            let (found, repaired) = if self.reporter.is_connected() { losses.take_tally() } else { (0, 0) };
            if found + repaired > 0 {
                self.reporter.report(Damage::Blocks { found, repaired }).await;
            }
            if losses.count() == 0 {
                self.all_repaired.notify();
                losses.changed.wait().await;
                continue;
            }
            let attempt = async {
                let is_resumed = position.is_some();
                match self.fetch_lost(&mut position).await {
                    // A new loss may lie before the place where this pass began.
                    Ok(()) if is_resumed => return,
                    Ok(()) => {}
                    Err(error) => log::warn!("cannot store a lost block again: {error}"),
                }
                runtime::sleep(RETRY_INTERVAL).await;
            };
            or(losses.changed.wait(), attempt).await;
        }
    }

    /// Asks for the lost blocks from `position` to the end of the list, a batch at a time.
    async fn fetch_lost(&self, position: &mut Option<Hash>) -> Result<()> {
        loop {
            let after = *position;
            let lost = self.blocking(move |node| node.store.lost(after, BATCH)).await?;
            let next = lost.get(BATCH - 1).map(|last| last.hash);
            self.fetch_batch(raw_cids(lost.iter().map(|block| block.hash)), after.or(next).is_none()).await?;
            *position = next;
            if next.is_none() {
                return Ok(());
            }
        }
    }

    /// Gives up on the blocks that nobody sends, so that they hold up no others. The only batch waits for good
    /// instead: the board that has them may be off.
    async fn fetch_batch(&self, mut wanted: Vec<Cid>, is_only_batch: bool) -> Result<()> {
        let session = self.exchange.session();
        let fetches = wanted.iter().map(|&cid| session.fetch(cid).map_ok(move |block| (cid, block)));
        let mut arrivals = FuturesUnordered::from_iter(fetches).ready_chunks(BATCH);
        loop {
            let hopeless = async {
                if is_only_batch {
                    return std::future::pending().await;
                }
                let deadline = Instant::now() + RETRY_INTERVAL;
                while !wanted.iter().all(|cid| self.exchange.is_unavailable(cid))
                    && (Instant::now() < deadline || self.exchange.is_backlogged())
                {
                    runtime::sleep(REVIEW_INTERVAL).await;
                }
                None
            };
            let Some(blocks) = or(arrivals.next(), hopeless).await else { return Ok(()) };
            let blocks = blocks.into_iter().collect::<Result<Vec<_>>>()?;
            let cids = Vec::from_iter(blocks.iter().map(|(cid, _)| *cid));
            wanted.retain(|cid| !cids.contains(cid));
            self.store(0, blocks, Durability::Written).await?;
            self.announce_return(&cids);
            self.store.commit().await?;
        }
    }

    /// A block may return after a walk has missed it, but before anybody waits for it.
    pub(super) async fn announce_stored(&self, requested: Vec<Cid>) {
        let stored = self.blocking(|node| {
            Vec::from_iter(requested.into_iter().filter(|cid| matches!(node.store.find(cid), Ok(Some(_)))))
        });
        self.exchange.notify(&stored.await);
    }

    /// Wakes those who wait for these blocks under any CID. A want names a whole CID, whereas the store goes by hashes.
    pub(super) fn notify_by_hash(&self, cids: &[Cid]) {
        let forms = |cid: &Cid| {
            let (hash, own) =
                (*cid.hash(), Some(cid.codec()).filter(|codec| *codec != RAW && !LINKING.contains(codec)));
            let codecs = [RAW].into_iter().chain(LINKING).chain(own);
            codecs.map(move |codec| Cid::new_v1(codec, hash)).chain(Cid::new_v0(hash))
        };
        self.exchange.notify(&Vec::from_iter(cids.iter().flat_map(forms)));
    }

    fn announce_return(&self, cids: &[Cid]) {
        self.notify_by_hash(cids);
        if let Some(outside) = self.outside.read().as_ref().filter(|_| !cids.is_empty()) {
            // The list of public blocks may be waiting for their links.
            outside.was_pinned();
        }
    }
}
