//! Garbage collection: mark the blocks reachable from pins, sweep the rest, and compact.
//!
//! Writes continue during a collection. The store itself protects blocks in use ([`super::blocks`]), and its
//! writer removes garbage in small batches. A pinned block that turns out to be missing is recorded as lost.
//! If it may have links, the collection waits briefly for its repair, and otherwise removes nothing, because
//! the live blocks below it are unknown.
//!
//! Content that the cluster keeps and the node has not pinned is marked in [`unpinned`].

mod unpinned;

use super::blocks::{BlockId, BlockStore, CollectionStep, Hash};
use super::node::{Node, Unfinished};
use super::pin_order::pins_in_disk_order;
use super::walk::DagWalk;
use crate::unixfs::hash::{inline_content, RAW};
use crate::WantedContent;
use bytes::Bytes;
use cid::Cid;
use futures::{StreamExt, TryStreamExt as _};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_base::text::counted;
use pinfold_base::types::PinMode;
use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Dead blocks that are gathered for one commit.
const SWEEP_BATCH: usize = 1_000;
/// How long a collection waits for a lost block whose links it needs.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(5);
const REPAIR_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How a collection treats content that is allocated to this peer but only partly stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PartialContent {
    Keep,
    /// A full store drops it if the guard agrees, so that a pin that does not fit cannot block the store.
    AskGuard,
}

/// Ends the collection's protection however the collection ends.
struct CollectionGuard<'a> {
    node: &'a Node,
    /// Blocks are marked by id, and the migration would change the ids.
    _paused_migration: smol::lock::RwLockReadGuard<'a, ()>,
}

impl CollectionGuard<'_> {
    async fn begin(node: &Node) -> Result<CollectionGuard<'_>> {
        let paused = node.store.pause_migration().await;
        node.store.begin_collection()?;
        let guard = CollectionGuard { node, _paused_migration: paused };
        node.barrier.begin_marking().await;
        node.store.commit().await?;
        node.blocking(|node| node.store.verify_index()).await?;
        Ok(guard)
    }

    /// Adds the pins that the listing may have missed.
    async fn end_marking(&self, mut live: DagWalk, verb: &str) -> Result<DagWalk> {
        for root in self.node.barrier.end_marking() {
            live = mark_from(&self.node.store, live, root, verb).await?;
        }
        Ok(live)
    }
}

impl Drop for CollectionGuard<'_> {
    fn drop(&mut self) {
        self.node.barrier.end_marking();
        self.node.store.end_collection();
    }
}

/// Runs a collection, and sends every removed block to `removed`. The codec is unknown, so the CIDs are raw,
/// as in Kubo. Returns the bytes that removed blocks still occupy on disk.
pub(super) async fn collect(
    node: &Node,
    wanted: Option<Arc<dyn WantedContent>>,
    partial: PartialContent,
    removed: async_channel::Sender<Result<Cid>>,
) -> Result<u64> {
    let store = &node.store;
    let unfinished = Unfinished(node);
    // A running upload is spared now, but leaves garbage if it fails later.
    node.has_garbage.store(store.has_leases(), Ordering::SeqCst);
    node.uploaded.reset();
    let garbage = match &wanted {
        Some(wanted) => wanted.garbage_so_far().await.filter(|_| !store.has_leases()),
        None => None,
    };
    let collecting = CollectionGuard::begin(node).await?;
    let pinned = collecting.end_marking(mark(store).await?, "collected").await?;
    let (live, guard) = unpinned::mark(node, wanted.clone(), partial, pinned).await?;
    if let Err(error) = sweep(store, live, &removed).await {
        if error.kind() == Kind::Full {
            // What has been removed so far makes room for the next attempt.
            store.compact().await?;
        }
        return Err(error);
    }
    if let Some(mut guard) = guard {
        guard.collected().await;
    }
    if let Some((wanted, garbage)) = wanted.zip(garbage) {
        wanted.swept(garbage).await;
    }
    // The pins that needed a lost block may be gone by now.
    store.losses().suspect.notify();
    let left = store.compact().await?;
    unfinished.finish();
    Ok(left)
}

async fn sweep(
    store: &BlockStore,
    live: DagWalk,
    removed: &async_channel::Sender<Result<Cid>>,
) -> Result<()> {
    let (mut batches, mut dead, mut is_done) = (store.entries(), Vec::new(), false);
    let (mut seen, total) = (0, store.usage().blocks);
    while !is_done {
        let batch = batches.try_next().await?;
        is_done = batch.is_none();
        seen += batch.as_ref().map_or(0, Vec::len) as u64;
        store.report_collection(CollectionStep::Sweeping, seen, total);
        dead.extend(
            batch.into_iter().flatten().filter(|entry| !live.has_visited(&entry.record.hash, Some(entry.id))),
        );
        if dead.len() >= SWEEP_BATCH || is_done && !dead.is_empty() {
            for hash in store.remove_entries(std::mem::take(&mut dead)).await? {
                // Keep sweeping even if the receiver is gone.
                let _ = removed.send(Ok(Cid::new_v1(RAW, hash))).await;
            }
        }
    }
    Ok(())
}

/// Collects garbage periodically. A failure is logged, and retried at the next interval.
pub(super) async fn collect_every(node: &Node, interval: Duration) {
    loop {
        runtime::sleep(interval).await;
        if !node.may_have_garbage() {
            continue;
        }
        let removed = async {
            let mut removed = 0u64;
            let mut collection = node.gc().await?;
            while let Some(block) = collection.next().await {
                block?;
                removed += 1;
            }
            Ok::<_, Error>(removed)
        };
        match removed.await {
            Ok(0) => {}
            Ok(removed) => log::info!("garbage collection: {} removed", counted(removed, "block")),
            Err(error) => log::warn!("garbage collection: {error}"),
        }
    }
}

/// What became of a block that was to be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalOutcome {
    Removed,
    Absent,
    Pinned(PinnedBy),
    /// The cluster keeps it, and this may be the only copy.
    Wanted,
    /// A running pin has visited it, or it has just been put again.
    InUse,
}

/// The pin that holds a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinnedBy {
    Direct,
    /// It is the root of a recursive pin.
    Recursive,
    /// This recursive pin reaches it.
    Via(Cid),
}

/// Removes individual blocks. Like a collection, it spares those that are pinned, wanted or leased.
pub(super) async fn remove(node: &Node, cids: Vec<Cid>) -> Result<Vec<(Cid, RemovalOutcome)>> {
    let store = &node.store;
    // The space comes back with the next collection.
    let _uncompacted = Unfinished(node);
    let collecting = CollectionGuard::begin(node).await?;
    let stored = Vec::from_iter(cids.iter().filter(|cid| inline_content(cid).is_none()).copied());
    let ids = node.blocking(move |node| {
        let with_id = |cid: &Cid| Ok((*cid.hash(), node.store.find(cid)?.map(|entry| entry.id)));
        stored.iter().map(with_id).collect::<Result<HashMap<_, _>>>()
    });
    let ids = ids.await?;
    let (held, live) = holders(store, &ids).await?;
    let live = collecting.end_marking(live, "removed").await?;
    let (live, _) = unpinned::mark(node, node.wanted(), PartialContent::Keep, live).await?;
    let is_live = |hash: &Hash| live.has_visited(hash, ids[hash]);
    let free = Vec::from_iter(ids.keys().filter(|hash| !held.contains_key(hash) && !is_live(hash)).copied());
    let gone = if free.is_empty() { Vec::new() } else { store.remove(free).await? };
    let outcomes = cids.into_iter().map(|cid| {
        let present = ids.get(cid.hash()).is_some_and(Option::is_some);
        let outcome = match held.get(cid.hash()) {
            Some(by) => RemovalOutcome::Pinned(*by),
            // An identity CID is never stored, so it counts as removed.
            None if inline_content(&cid).is_some() || gone.contains(cid.hash()) => RemovalOutcome::Removed,
            None if present && is_live(cid.hash()) => RemovalOutcome::Wanted,
            None if present => RemovalOutcome::InUse,
            None => RemovalOutcome::Absent,
        };
        (cid, outcome)
    });
    Ok(outcomes.collect())
}

/// Finds one pin that holds each of the `wanted` blocks. Also returns the walk over all recursive pins.
async fn holders(
    store: &BlockStore,
    wanted: &HashMap<Hash, Option<BlockId>>,
) -> Result<(HashMap<Hash, PinnedBy>, DagWalk)> {
    let mut held = HashMap::new();
    let mut live = DagWalk::new();
    let mut pins = pins_in_disk_order(store);
    while let Some(page) = pins.try_next().await? {
        for (root, mode) in page {
            if mode == PinMode::Direct {
                if wanted.contains_key(root.hash()) {
                    held.entry(*root.hash()).or_insert(PinnedBy::Direct);
                }
                continue;
            }
            if wanted.contains_key(root.hash()) {
                held.insert(*root.hash(), PinnedBy::Recursive);
            }
            live = mark_from(store, live, root, "removed").await?;
            for (hash, id) in wanted {
                if live.has_visited(hash, *id) {
                    held.entry(*hash).or_insert(PinnedBy::Via(root));
                }
            }
        }
    }
    Ok((held, live))
}

/// Extends the walk to another pinned root. `verb` completes the error "nothing was …", which is returned if
/// a block with unknown links is lost.
async fn mark_from(store: &BlockStore, mut live: DagWalk, root: Cid, verb: &str) -> Result<DagWalk> {
    live.begin(root);
    loop {
        let (walk, missing) = follow(store, live).await;
        live = walk;
        let Some(cid) = missing? else { return Ok(live) };
        store.record_missing(&[cid]).await?;
        let reader = store.clone();
        if !runtime::unblock(move || reader.may_hide_blocks(&cid)).await? {
            continue;
        }
        live.arrived(&cid, &repaired(store, cid, root, verb).await?)?;
    }
}

/// Waits briefly for a lost block below `root` to be repaired, and returns it.
async fn repaired(store: &BlockStore, cid: Cid, root: Cid, verb: &str) -> Result<Bytes> {
    wait_for_repair(store, cid).await?.ok_or_else(|| {
        Error::corrupt(format!(
            "nothing was {verb}: block {cid} of the pinned {root} is lost, so the blocks below it cannot be told from \
             garbage; start a board that has it, add the content again, or remove it for good"
        ))
    })
}

async fn wait_for_repair(store: &BlockStore, cid: Cid) -> Result<Option<Bytes>> {
    let deadline = Instant::now() + REPAIR_TIMEOUT;
    loop {
        let reader = store.clone();
        let block = runtime::unblock(move || reader.get(&cid)).await?;
        if block.is_some() || Instant::now() >= deadline {
            return Ok(block);
        }
        runtime::sleep(REPAIR_POLL_INTERVAL).await;
    }
}

/// Advances the walk until it ends or finds a block missing.
async fn follow(store: &BlockStore, mut live: DagWalk) -> (DagWalk, Result<Option<Cid>>) {
    while live.waits() {
        let reader = store.clone();
        let (walk, missing) = runtime::unblock(move || {
            let missing = live.advance(&reader, None, 1);
            (live, missing)
        })
        .await;
        live = walk;
        store.report_collection(CollectionStep::Marking, live.reached(), store.usage().blocks);
        match missing {
            Ok(missing) if missing.is_empty() => {}
            stopped => return (live, stopped.map(|missing| missing.first().copied())),
        }
    }
    (live, Ok(None))
}

async fn mark(store: &BlockStore) -> Result<DagWalk> {
    let mut live = DagWalk::new();
    let mut pins = pins_in_disk_order(store);
    while let Some(page) = pins.try_next().await? {
        for (root, mode) in page {
            if mode == PinMode::Direct {
                // Mark it as raw, so that a recursive pin that reaches the same block still follows its
                // links.
                live.mark(&Cid::new_v1(RAW, *root.hash()));
                continue;
            }
            live = mark_from(store, live, root, "collected").await?;
        }
    }
    Ok(live)
}
