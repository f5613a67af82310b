//! The embedded node without its network: pins, reads and collections over a block store and *some*
//! [`Exchange`].
//!
//! Tests run this code with an in-memory exchange; [`super::EmbeddedNode`] uses Bitswap.

use super::blocks::{BlockStore, Durability, Lease, LeaseId, SequentialReader};
use super::pins::PinTable;
use super::public_source::{FallbackSession, FetchPurpose, PublicSourceSlot};
use super::shortcuts::CollectionBarrier;
use super::uploaded::UploadedDags;
use super::walk::{DagWalk, ReadPolicy};
use super::{bitswap, gc, RootSources};
use crate::damage::DamageReporter;
use crate::hash_queue::verify_all;
use crate::stall::{INCOMPLETE, NO_PROVIDER};
use crate::unixfs::BlockGetter;
use crate::{Block, IpfsPin, PinProgress, PinTask, WantedContent};
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::{Mutex, RwLock};
use pinfold_base::clock::format_duration;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::{self, Notify};
use pinfold_base::types::PinMode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Pins read at once for a listing.
const PIN_PAGE: usize = 1_000;
/// Removed CIDs that are buffered for the consumer of a collection's stream.
const REMOVED_QUEUE: usize = 1_000;
/// A collection that leaves at least this many bytes unreclaimed reports an error.
const UNRECLAIMED_THRESHOLD: u64 = 1 << 20;

/// How long a put that finds the store full waits for a collection.
const FULL_STORE_TIMEOUT: Duration = Duration::from_secs(60);
/// After a collection forced by a full store, the next one waits this many times as long as it took.
const GC_COOLDOWN_FACTOR: u32 = 10;

/// The source of blocks that are not stored locally.
pub(super) trait Exchange: Send + Sync + 'static {
    /// A group of fetches that belong together.
    fn session(&self) -> Box<dyn FetchSession>;
    /// Reports that these blocks have been stored.
    fn notify(&self, cids: &[Cid]);
    /// The store has refused blocks for lack of room.
    fn store_is_full(&self) {}
    /// This block was fetched only to be read.
    fn will_not_store(&self, _cid: Cid) {}
    /// Whether this block is being fetched, and every neighbour has said that it lacks it.
    fn is_unavailable(&self, _cid: &Cid) -> bool {
        false
    }
    /// Whether so many blocks are wanted that new fetches may soon have to wait.
    fn is_crowded(&self) -> bool {
        false
    }
    /// Whether a fetch may just be queued behind others on a slow link.
    fn is_backlogged(&self) -> bool {
        false
    }
}

/// A group of related fetches. A fetch waits indefinitely, so the caller must apply a timeout. Dropping it
/// cancels it.
#[async_trait]
pub trait FetchSession: Send + Sync {
    /// Fetches a block and verifies its hash.
    async fn fetch(&self, cid: Cid) -> Result<Bytes>;

    /// When a block last arrived that only proves a link of a requested one.
    fn last_proof(&self) -> Option<Instant> {
        None
    }

    /// How the search on the public network is going, if there is one.
    fn progress(&self) -> Option<String> {
        None
    }
}

impl Exchange for bitswap::Bitswap {
    fn store_is_full(&self) {
        bitswap::Bitswap::store_is_full(self);
    }

    fn will_not_store(&self, cid: Cid) {
        bitswap::Bitswap::will_not_store(self, cid);
    }

    fn is_unavailable(&self, cid: &Cid) -> bool {
        bitswap::Bitswap::is_unavailable(self, cid)
    }

    fn is_backlogged(&self) -> bool {
        bitswap::Bitswap::is_backlogged(self)
    }

    fn is_crowded(&self) -> bool {
        self.stats().wants > bitswap::MAX_ACTIVE * 3 / 4
    }

    fn session(&self) -> Box<dyn FetchSession> {
        Box::new(bitswap::Bitswap::session(self))
    }

    fn notify(&self, cids: &[Cid]) {
        bitswap::Bitswap::notify(self, cids);
    }
}

#[async_trait]
impl FetchSession for bitswap::Session {
    async fn fetch(&self, cid: Cid) -> Result<Bytes> {
        bitswap::Session::fetch(self, cid).await
    }
}

/// Store, pins and exchange together.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) store: BlockStore,
    pub(super) pins: PinTable,
    pub(super) exchange: Arc<dyn Exchange>,
    pub(super) outside: PublicSourceSlot,
    pub(super) sources: Arc<RootSources>,
    pub(super) reporter: DamageReporter,
    pub(super) uploaded: Arc<UploadedDags>,
    pub(super) barrier: Arc<CollectionBarrier>,
    /// Cleared by a collection, and set by whatever leaves blocks without a pin, except for uploads.
    pub(super) has_garbage: Arc<AtomicBool>,
    /// When the store last refused blocks for lack of room.
    pub(super) refused_at: Arc<Mutex<Option<Instant>>>,
    /// Notified when no block is lost any more.
    pub(super) all_repaired: Arc<Notify>,
    /// A pin or read fails after this long without progress.
    pub(super) timeout: Duration,
    /// The content that the cluster keeps; `None` until [`Node::set_wanted_content`] is called.
    wanted: Arc<RwLock<Option<Arc<dyn WantedContent>>>>,
    /// Ensures that only one collection runs at a time.
    collecting: Arc<smol::lock::Mutex<()>>,
    /// When the last collection forced by a full store ended, and how long it took.
    last_forced_gc: Arc<Mutex<Option<(Instant, Duration)>>>,
}

/// Guards work that leaves garbage if it fails or is cancelled. Dropping it without `finish` records that.
pub(super) struct Unfinished<'a>(pub(super) &'a Node);

impl Unfinished<'_> {
    pub(super) fn finish(self) {
        std::mem::forget(self);
    }
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        self.0.note_garbage();
    }
}

/// Like [`Unfinished`], unless nothing was stored: the retries of a dead pin must not cause collections.
struct PinAttempt<'a> {
    node: &'a Node,
    /// `None` once the attempt has succeeded.
    blocks_before: Option<u64>,
}

impl Drop for PinAttempt<'_> {
    fn drop(&mut self) {
        if self.blocks_before.is_some_and(|before| before != self.node.store.usage().blocks) {
            self.node.note_garbage();
        }
    }
}

impl Node {
    pub(super) fn new(store: BlockStore, exchange: Arc<dyn Exchange>, timeout: Duration) -> Self {
        let pins = PinTable::new(store.clone());
        Node {
            store,
            pins,
            exchange,
            timeout,
            outside: PublicSourceSlot::default(),
            sources: Arc::default(),
            reporter: DamageReporter::default(),
            uploaded: Arc::default(),
            barrier: Arc::default(),
            has_garbage: Arc::new(AtomicBool::new(true)),
            refused_at: Arc::default(),
            all_repaired: Arc::default(),
            wanted: Arc::default(),
            collecting: Arc::default(),
            last_forced_gc: Arc::default(),
        }
    }

    /// Makes later collections consult `wanted` for the content that the cluster keeps.
    pub(super) fn set_wanted_content(&self, wanted: Arc<dyn WantedContent>) {
        *self.wanted.write() = Some(wanted);
    }

    pub(super) fn wanted(&self) -> Option<Arc<dyn WantedContent>> {
        self.wanted.read().clone()
    }

    /// Runs a short blocking call on the store.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> T {
        let node = self.clone();
        runtime::unblock(move || work(&node)).await
    }

    pub(super) async fn pin_state(&self, cid: Cid) -> Result<IpfsPin> {
        self.blocking(move |node| node.pins.get(&cid)).await
    }

    pub(super) async fn unpin(&self, cid: Cid) -> Result<()> {
        self.pins.set(&cid, None).await?;
        self.sources.forget(&cid);
        self.note_garbage();
        Ok(())
    }

    pub(super) fn note_garbage(&self) {
        self.store.note_garbage();
        self.has_garbage.store(true, Ordering::SeqCst);
    }

    /// Whether a background collection is worthwhile. Writes that ended in a pin do not count.
    pub(super) fn may_have_garbage(&self) -> bool {
        self.has_garbage.load(Ordering::SeqCst) || self.uploaded.has_unpinned()
    }

    /// See [`crate::Ipfs::stage_pin`].
    pub(super) async fn pin(&self, task: PinTask, progress: PinProgress) -> Result<()> {
        let wanted = match task.mode {
            PinMode::Recursive => IpfsPin::Recursive,
            PinMode::Direct => IpfsPin::Direct,
        };
        if self.pin_state(task.cid).await? == wanted {
            self.uploaded.note_pinned(&task.cid);
            // Report damage again: after a crash, the first report may have come before the peer knew of the
            // pin.
            if self.store.losses().count() > 0 {
                self.report_if_incomplete(task.cid, task.mode).await?;
            }
            return Ok(());
        }
        self.fetch_and_pin(task, progress, ReadPolicy::Linkable).await
    }

    /// See [`crate::Ipfs::repair`].
    pub(super) async fn repair(&self, task: PinTask, progress: PinProgress) -> Result<()> {
        // Damaged blocks that a reader has just noticed leave the index first.
        self.store.commit().await?;
        self.fetch_and_pin(task, progress, ReadPolicy::Branches).await?;
        self.store.commit().await
    }

    async fn fetch_and_pin(&self, task: PinTask, progress: PinProgress, reading: ReadPolicy) -> Result<()> {
        let (cid, mode) = (task.cid, task.mode);
        let losses = self.store.losses();
        let generation = losses.generation();
        let (mut attempt, lease) =
            (PinAttempt { node: self, blocks_before: Some(self.store.usage().blocks) }, self.lease().await);
        let base = task.update_from;
        let session = self.session(FetchPurpose::Pin(Arc::new(task)));
        let is_pinned = mode == PinMode::Recursive
            && reading == ReadPolicy::Linkable
            && Box::pin(self.pin_with_shortcuts(&session, cid, base, lease.id(), &progress)).await?;
        if is_pinned {
            self.uploaded.note_pinned(&cid);
            self.sources.forget(&cid);
            attempt.blocks_before = None;
        } else {
            self.fetch_dag(&session, (cid, mode), reading, lease.id(), &progress).await?;
            self.pins.set(&cid, Some(mode)).await?;
            // A direct pin may have replaced a recursive one.
            self.note_garbage();
        }
        if losses.generation() != generation {
            // A block may have been lost after the walk passed it, but before there was a pin to report.
            self.report_if_incomplete(cid, mode).await?;
        }
        if let Some(outside) = &*self.outside.read() {
            outside.was_pinned();
        }
        Ok(())
    }

    /// Pins recursively; false if what it has [skipped](super::shortcuts) has to be walked after all.
    async fn pin_with_shortcuts(
        &self,
        session: &FallbackSession,
        root: Cid,
        base: Option<Cid>,
        lease: LeaseId,
        progress: &PinProgress,
    ) -> Result<bool> {
        let epoch = self.epoch();
        if let Some(base) = base {
            if self.is_part_of([root, base], session, lease, progress).await? {
                return self.pin_unvisited(root, epoch, Some(base)).await;
            }
        }
        let walk = DagWalk::skipping(self.uploaded.clone(), epoch);
        let has_skipped = self.fetch_all(session, root, walk, lease, progress).await?;
        if has_skipped {
            return self.pin_unvisited(root, epoch, None).await;
        }
        self.pins.set(&root, Some(PinMode::Recursive)).await.map(|()| true)
    }

    /// Stores all blocks of a pin durably; they stay at least as long as the lease.
    pub(super) async fn bring(&self, task: PinTask, progress: PinProgress) -> Result<Lease> {
        let (_unpinned, lease, dag) = (Unfinished(self), self.lease().await, (task.cid, task.mode));
        let session = self.session(FetchPurpose::Pin(Arc::new(task)));
        // Every start and every change of a marked folder comes here, and must not read all its files.
        let is_stored = self.blocking(move |node| node.store.size(&dag.0)).await?.is_some();
        let reading = if is_stored { ReadPolicy::Branches } else { ReadPolicy::Linkable };
        self.fetch_dag(&session, dag, reading, lease.id(), &progress).await?;
        self.store.sync().await.map(|()| lease)
    }

    async fn fetch_dag(
        &self,
        session: &FallbackSession,
        (root, mode): (Cid, PinMode),
        reading: ReadPolicy,
        lease: LeaseId,
        progress: &PinProgress,
    ) -> Result<()> {
        match mode {
            PinMode::Recursive => {
                _ = self.fetch_all(session, root, DagWalk::reading(reading), lease, progress).await?
            }
            PinMode::Direct => self.fetch_one(session, root, lease, progress).await?,
        }
        self.sources.forget(&root);
        Ok(())
    }

    fn session(&self, purpose: FetchPurpose) -> FallbackSession {
        FallbackSession::new(self.exchange.session(), self.outside.clone(), purpose)
    }

    /// Starts a lease for an upload or a pin.
    pub(super) async fn lease(&self) -> Lease {
        // Try without the blocking pool first, so that a holder can accept an upload even while all its
        // threads are waiting for the disk to spin up.
        match self.store.try_lease() {
            Some(lease) => lease,
            None => self.blocking(|node| node.store.lease()).await,
        }
    }

    pub(super) async fn fetch_one(
        &self,
        session: &FallbackSession,
        cid: Cid,
        lease: LeaseId,
        progress: &PinProgress,
    ) -> Result<()> {
        let here = self.blocking(move |node| {
            node.store.touch(lease, cid.hash());
            node.store.size(&cid)
        });
        if here.await?.is_none() {
            let block = self.fetch(session, cid).await?;
            self.store(lease, vec![(cid, block)], Durability::Written).await?;
            self.exchange.notify(&[cid]);
        }
        progress(1);
        Ok(())
    }

    pub(super) async fn store_and_notify(&self, lease: LeaseId, blocks: Vec<(Cid, Bytes)>) -> Result<()> {
        let cids: Vec<Cid> = blocks.iter().map(|(cid, _)| *cid).collect();
        match self.store(lease, blocks.clone(), Durability::Written).await {
            // Keep what fits, or the size of the last batch would decide whether the store looks full.
            Err(error) if error.kind() == Kind::Full => {
                for (cid, block) in blocks {
                    self.store.put_under(lease, vec![(cid, block)], Durability::Written).await?;
                    self.exchange.notify(&[cid]);
                }
            }
            stored => stored.map(|()| self.exchange.notify(&cids))?,
        }
        Ok(())
    }

    pub(super) fn no_provider_error(&self, session: &dyn FetchSession, root: &Cid, missing: &Cid) -> Error {
        let outside = match session.progress() {
            Some(progress) => format!("On the public network: {progress}"),
            None => "Content on the public network needs `pinfold public` and `pin add --public`".to_owned(),
        };
        let (of, or_upload) =
            if missing == root { ("of ", "") } else { (INCOMPLETE, ", or upload the rest") };
        Error::timeout(format!(
            "{NO_PROVIDER} for {missing}: no block {of}{root} arrived for {} (pin_timeout), and no connected \
             node has it; start or connect one that does{or_upload}. {outside}",
            format_duration(self.timeout)
        ))
    }

    async fn fetch(&self, session: &dyn FetchSession, cid: Cid) -> Result<Bytes> {
        match runtime::timeout(self.timeout, "", session.fetch(cid)).await {
            Err(error) if error.kind() == Kind::Timeout => Err(self.no_provider_error(session, &cid, &cid)),
            other => other,
        }
    }

    async fn fetch_to_read(&self, session: &dyn FetchSession, cid: Cid) -> Result<Bytes> {
        let block = self.fetch(session, cid).await?;
        self.exchange.will_not_store(cid);
        // Copy the block, or a slow reader would keep its whole Bitswap message in memory.
        Ok(Bytes::copy_from_slice(&block))
    }

    /// Stores blocks. If the store is full, collects garbage and tries once more.
    pub(super) async fn store(
        &self,
        lease: LeaseId,
        blocks: Vec<(Cid, Bytes)>,
        durability: Durability,
    ) -> Result<()> {
        match self.store.put_under(lease, blocks.clone(), durability).await {
            Err(error) if error.kind() == Kind::Full && self.make_room().await => {
                self.store.put_under(lease, blocks, durability).await
            }
            stored => stored,
        }
    }

    /// Collects garbage because the store is full, and returns whether to retry the write. Rate-limited,
    /// because collecting a large store is slow and frees nothing if all of it is pinned.
    async fn make_room(&self) -> bool {
        self.exchange.store_is_full();
        *self.refused_at.lock() = Some(Instant::now());
        let cooldown = self.last_forced_gc.lock().map_or(Duration::ZERO, |(ended, took)| {
            (took * GC_COOLDOWN_FACTOR).saturating_sub(ended.elapsed())
        });
        if !self.store.has_litter() || cooldown > FULL_STORE_TIMEOUT {
            return false;
        }
        runtime::sleep(cooldown).await;
        let Ok(held) = self.hold_collections() else {
            // A collection is already running, so wait for that one.
            let other = async {
                drop(self.collecting.lock().await);
                Ok(())
            };
            return runtime::timeout(FULL_STORE_TIMEOUT, "", other).await.is_ok();
        };
        let (node, wanted) = (self.clone(), self.wanted());
        let (done, ended) = async_channel::bounded(1);
        // Detached, because the collection is worth finishing even if the caller stops waiting.
        runtime::spawn(async move {
            let (_held, began) = (held, Instant::now());
            // The removed CIDs are not needed.
            let (removed, _) = async_channel::bounded(1);
            let result = gc::collect(&node, wanted, gc::PartialContent::AskGuard, removed).await;
            *node.last_forced_gc.lock() = Some((Instant::now(), began.elapsed()));
            match &result {
                Ok(_) => log::info!("the IPFS store was full: garbage was collected"),
                Err(error) => log::warn!("the IPFS store is full, and garbage cannot be collected: {error}"),
            }
            let _ = done.send(result).await;
        })
        .detach();
        let ended = async {
            ended.recv().await.map_err(|_| Error::internal("garbage collection ended without a result"))?
        };
        runtime::timeout(FULL_STORE_TIMEOUT, "", ended).await.is_ok()
    }

    /// Verifies each block's hash and stores the blocks under `lease` (0 for none).
    pub(super) async fn put_blocks(
        &self,
        lease: LeaseId,
        blocks: Vec<Block>,
        durability: Durability,
    ) -> Result<()> {
        let blocks = verify_all(blocks).await?;
        let prepare = move |node: &Node| -> Result<_> {
            blocks.iter().try_for_each(|block| node.store.discard_if_damaged(&block.cid))?;
            Ok((blocks.iter().map(|block| node.uploaded.outline(block)).collect(), blocks))
        };
        let (outlines, blocks) = self.blocking(prepare).await?;
        let cids: Vec<Cid> = blocks.iter().map(|b| b.cid).collect();
        let records = blocks.iter().map(|b| (b.cid, b.data.clone())).collect();
        let (unfinished, epoch) = (Unfinished(self), self.epoch());
        self.store(lease, records, durability).await?;
        self.uploaded.record(epoch, outlines);
        unfinished.finish();
        // An upper cluster puts all of its blocks as raw ones.
        self.notify_by_hash(&cids);
        Ok(())
    }

    /// One block, from here or from the exchange. What is fetched for reading is not stored: only pins fill
    /// the disk.
    pub(super) async fn get_block(&self, cid: Cid, fetch: bool) -> Result<Bytes> {
        match self.blocking(move |node| node.store.get(&cid)).await {
            Ok(Some(block)) => Ok(block),
            Ok(None) if !fetch => Err(Error::not_found(format!("block {cid} is not stored here"))),
            Err(error) if !fetch || error.kind() != Kind::Corrupt => Err(error),
            Ok(None) | Err(_) => self.fetch_to_read(&self.session(FetchPurpose::Read), cid).await,
        }
    }

    /// Length of a block that is here.
    pub(super) async fn size(&self, cid: Cid) -> Result<Option<u64>> {
        self.blocking(move |node| node.store.size(&cid)).await
    }

    /// Streams all pins, reading each page on demand.
    pub(super) fn list_pins(&self) -> BoxStream<'static, Result<(Cid, PinMode)>> {
        let node = self.clone();
        stream::try_unfold((node, None, false), |(node, after, done): (Node, Option<Cid>, bool)| async move {
            if done {
                return Ok(None);
            }
            let page = node.blocking(move |node| node.pins.page(after.as_ref(), PIN_PAGE)).await?;
            let last = page.last().map(|(cid, _)| *cid);
            let done = page.len() < PIN_PAGE;
            Ok::<_, Error>(Some((stream::iter(page.into_iter().map(Ok)), (node, last, done))))
        })
        .try_flatten_pages()
    }

    /// Prevents other collections from starting until the guard is dropped.
    ///
    /// # Errors
    /// If a collection is running.
    pub(super) fn hold_collections(&self) -> Result<smol::lock::MutexGuardArc<()>> {
        self.collecting
            .try_lock_arc()
            .ok_or_else(|| Error::conflict("a garbage collection is already running: wait for it to end"))
    }

    /// Collects garbage; one at a time.
    pub(super) async fn gc(&self) -> Result<BoxStream<'static, Result<Cid>>> {
        let held = self.hold_collections()?;
        let (sender, receiver) = async_channel::bounded(REMOVED_QUEUE);
        let node = self.clone();
        let wanted = self.wanted();
        let task = runtime::spawn(async move {
            let _held = held;
            let failed = match gc::collect(&node, wanted, gc::PartialContent::Keep, sender.clone()).await {
                Ok(left) if left < UNRECLAIMED_THRESHOLD => return,
                Ok(left) => Error::full(format!(
                    "{} MiB of what was removed still take up space: the blocks around it must be copied \
                     first, and there is no room for that. Free some space on the disk and collect garbage \
                     again (ipfs gc)",
                    left >> 20
                )),
                Err(error) => error,
            };
            let _ = sender.send(Err(failed)).await;
        });
        // The stream owns the task, so dropping the stream cancels the collection.
        Ok(stream::unfold((receiver, task), |(receiver, task)| async move {
            receiver.recv().await.ok().map(|removed| (removed, (receiver, task)))
        })
        .boxed())
    }
}

/// Flattens pages; `TryStreamExt::try_flatten` with the types that it needs here.
trait FlattenPages<T> {
    fn try_flatten_pages(self) -> BoxStream<'static, Result<T>>;
}

impl<S, P, T> FlattenPages<T> for S
where
    S: futures::Stream<Item = Result<P>> + Send + 'static,
    P: futures::Stream<Item = Result<T>> + Send + 'static,
    T: Send + 'static,
{
    fn try_flatten_pages(self) -> BoxStream<'static, Result<T>> {
        futures::TryStreamExt::try_flatten(self).boxed()
    }
}

/// Blocks for the UnixFS reader: from here or from the exchange.
pub(super) struct NodeGetter {
    node: Node,
    reader: SequentialReader,
    session: FallbackSession,
}

impl NodeGetter {
    pub(super) fn new(node: &Node) -> Self {
        NodeGetter {
            node: node.clone(),
            reader: SequentialReader::default(),
            session: node.session(FetchPurpose::Read),
        }
    }
}

#[async_trait]
impl BlockGetter for NodeGetter {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        let wanted = *cid;
        let block = match self.reader.get(&self.node.store, wanted).await {
            Ok(Some(block)) => Ok(block),
            Err(error) if error.kind() != Kind::Corrupt => Err(error),
            Ok(None) | Err(_) => self.node.fetch_to_read(&self.session, wanted).await,
        }?;
        if let Some(outside) = &*self.node.outside.read() {
            outside.was_read(cid, &block);
        }
        Ok(block)
    }

    async fn size(&self, cid: &Cid) -> Result<Option<u64>> {
        self.node.size(*cid).await
    }

    async fn is_coming(&self, cid: &Cid) -> bool {
        !self.is_lost(cid).await
    }

    async fn is_lost(&self, cid: &Cid) -> bool {
        self.node.exchange.is_unavailable(cid)
    }
}
