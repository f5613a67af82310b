//! Verifying copies, and repairing lost blocks.
//!
//! A loss starts two concurrent jobs. One requests the block by its hash, which usually repairs it within
//! milliseconds. The other walks the pins to find those that lack it, so that the peer stops counting those
//! copies and has them repaired. Both work from the store's durable list, so they resume after a restart.

use super::blocks::{Durability, Hash, PendingWrite};
use super::node::Node;
use super::pin_order::pins_in_disk_order;
use super::walk::{DagWalk, ReadPolicy};
use crate::unixfs::hash::RAW;
use crate::Damage;
use cid::Cid;
use futures::stream::{FuturesUnordered, StreamExt, TryStreamExt as _};
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::types::PinMode;
use std::time::{Duration, Instant};

/// Lost blocks that are requested, or recorded, at once.
const BATCH: usize = 64;
/// The pause after an attempt that failed, for example on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// At a gentle pace the disk rests this many times as long as it has worked.
const IDLE_FACTOR: u32 = 4;

/// How much of the disk's time a long job may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    Full,
    Gentle,
}

impl Pace {
    /// Pauses after a step of work that started at `began`.
    pub async fn rest_after(self, began: Instant) {
        if self == Pace::Gentle {
            runtime::sleep(began.elapsed() * IDLE_FACTOR).await;
        }
    }
}

/// What a walk does at a missing block.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnMissing {
    Stop,
    Record,
}

impl Node {
    async fn is_pinned_as(&self, cid: Cid, mode: PinMode) -> Result<bool> {
        self.blocking(move |node| node.pins.covers(&cid, mode)).await
    }

    /// See [`crate::Ipfs::verify`].
    pub(super) async fn verify(&self, cid: Cid, mode: PinMode) -> Result<bool> {
        let pinned = self.is_pinned_as(cid, mode).await?;
        // Another board may drop its copy on the strength of this one.
        PendingWrite::flush_any(self.pins.receipt(&cid)).await?;
        // Without a pin, a missing block is not damage: it may never have been here.
        let on_missing = if pinned { OnMissing::Record } else { OnMissing::Stop };
        let (_, whole) = self
            .walk_copy(DagWalk::reading(ReadPolicy::Everything), cid, mode, on_missing, Pace::Full)
            .await?;
        if pinned && !whole {
            self.reporter.report(Damage::Pin(cid)).await;
        }
        Ok(whole)
    }

    /// Whether every block of a DAG is in the index.
    pub(super) async fn is_complete(&self, cid: Cid) -> Result<bool> {
        let walk = DagWalk::reading(ReadPolicy::Branches);
        Ok(self.walk_copy(walk, cid, PinMode::Recursive, OnMissing::Stop, Pace::Full).await?.1)
    }

    pub(super) async fn report_if_incomplete(&self, cid: Cid, mode: PinMode) -> Result<()> {
        let (_, whole) = self
            .walk_copy(DagWalk::reading(ReadPolicy::Branches), cid, mode, OnMissing::Record, Pace::Full)
            .await?;
        if !whole {
            self.reporter.report(Damage::Pin(cid)).await;
        }
        Ok(())
    }

    /// Continues a walk below one more root. Returns whether nothing is missing there.
    async fn walk_copy(
        &self,
        mut walk: DagWalk,
        root: Cid,
        mode: PinMode,
        on_missing: OnMissing,
        pace: Pace,
    ) -> Result<(DagWalk, bool)> {
        // A direct pin keeps one block, whatever it links to.
        walk.begin(if mode == PinMode::Direct { Cid::new_v1(RAW, *root.hash()) } else { root });
        let mut whole = true;
        while walk.waits() {
            let began = Instant::now();
            let store = self.store.clone();
            let (walked, missing) = runtime::unblock(move || {
                let missing = walk.advance(&store, None, BATCH);
                (walk, missing)
            })
            .await;
            walk = walked;
            let missing = missing?;
            pace.rest_after(began).await;
            if missing.is_empty() {
                continue;
            }
            whole = false;
            // The pin may have been removed, and its blocks collected, since the walk was planned.
            if on_missing == OnMissing::Stop || !self.is_pinned_as(root, mode).await? {
                break;
            }
            if let Err(error) = self.store.record_missing(&missing).await {
                log::warn!("cannot record the missing blocks of {root}: {error}");
            }
        }
        Ok((walk, whole))
    }

    /// Walks all pins and reports those that lack a block. Returns how many do.
    pub(super) async fn find_incomplete(&self, pace: Pace) -> Result<u64> {
        self.store.commit().await?;
        self.blocking(|node| node.store.verify_index()).await?;
        let generation = self.store.losses().generation();
        let mut walk = DagWalk::reading(ReadPolicy::Branches);
        let mut incomplete = 0;
        let mut pins = pins_in_disk_order(&self.store);
        while let Some(page) = pins.try_next().await? {
            for (root, mode) in page {
                // Only complete DAGs count as visited: every pin that shares a missing block must come across
                // it.
                walk.attempt();
                let (walked, whole) = self.walk_copy(walk, root, mode, OnMissing::Record, pace).await?;
                walk = walked;
                walk.decide(whole);
                if !whole && self.is_pinned_as(root, mode).await? {
                    incomplete += 1;
                    self.reporter.report(Damage::Pin(root)).await;
                }
            }
        }
        if incomplete == 0 && self.store.losses().count() > 0 {
            self.store.dismiss_lost(generation).await?;
        }
        self.store.losses().note_searched();
        Ok(incomplete)
    }

    /// Works on the list of lost blocks for as long as it is polled. Sleeps while the list is empty.
    pub(super) async fn repair_lost(&self) {
        futures::join!(self.keep_fetching(), self.keep_searching());
    }

    async fn keep_searching(&self) {
        let losses = self.store.losses();
        loop {
            losses.suspect.wait().await;
            if self.reporter.is_connected() && losses.is_search_due() && losses.count() == 0 {
                if let Err(error) = self.find_incomplete(Pace::Gentle).await {
                    log::warn!("cannot find out which pins lack a block: {error}");
                }
            }
            while losses.count() > 0 {
                let all_repaired = async {
                    while losses.count() > 0 {
                        self.all_repaired.wait().await;
                    }
                    Ok(0)
                };
                let Err(error) = smol::future::or(all_repaired, self.find_incomplete(Pace::Full)).await
                else {
                    break;
                };
                log::warn!("cannot find out which pins lack a block: {error}");
                runtime::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn keep_fetching(&self) {
        let losses = self.store.losses();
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
                if let Err(error) = self.fetch_lost().await {
                    log::warn!("cannot store a lost block again: {error}");
                }
                runtime::sleep(RETRY_INTERVAL).await;
            };
            smol::future::or(losses.changed.wait(), attempt).await;
        }
    }

    /// Fetches the first batch of lost blocks. There is no timeout: the board that has them may be off.
    async fn fetch_lost(&self) -> Result<()> {
        let lost = self.blocking(|node| node.store.lost(BATCH)).await?;
        let session = self.exchange.session();
        let fetch = |hash: Hash| {
            let session = &session;
            async move {
                let cid = Cid::new_v1(RAW, hash);
                match self.blocking(move |node| node.store.read_again(&hash)).await {
                    Some(block) => Ok((cid, block)),
                    None => session.fetch(cid).await.map(|block| (cid, block)),
                }
            }
        };
        let mut arrivals = lost.into_iter().map(fetch).collect::<FuturesUnordered<_>>().ready_chunks(BATCH);
        while let Some(blocks) = arrivals.next().await {
            let blocks = blocks.into_iter().collect::<Result<Vec<_>>>()?;
            let cids: Vec<Cid> = blocks.iter().map(|(cid, _)| *cid).collect();
            self.store(0, blocks, Durability::Written).await?;
            self.exchange.notify(&cids);
            self.store.commit().await?;
            if let Some(outside) = &*self.outside.read() {
                // The list of public blocks may be waiting for their links.
                outside.was_pinned();
            }
        }
        Ok(())
    }
}
