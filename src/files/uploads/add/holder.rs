//! Transfers an upload's blocks to one holder, which protects them until they are pinned.
//!
//! ```text
//!  importer                                       holder
//!     │ ── blocks, batch by batch ─────────────────> │ stored under a lease
//!     │ ── is all of it durable? ──────────────────> │
//!     │ <───────────────────────── block count ───── │
//!     │    (the root is pinned)                      │ the lease continues
//!     │ ── pinned, as of this index of the log ────> │ index applied: the lease ends
//!     │ ── the next upload, or the end of the call > │
//! ```
//!
//! If the importer aborts, the call ends, and the holder cannot tell whether the root was pinned just before.
//! It therefore catches up with a majority before it releases the lease. Pinned blocks are then protected by
//! their pin, and the rest become garbage immediately.

use super::blocks::{BlockBatch, BlockData};
use super::call_pool::CallPool;
use super::fanout::{AcceptSignal, Batches, StoredUpload};
use super::STORE_TIMEOUT;
use crate::compat;
use crate::FileService;
use bytes::Bytes;
use futures::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use libp2p::PeerId;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::{self, boxed, Backoff};
use pinfold_base::types::Shortfall;
use pinfold_ipfs::{Block, Ipfs, Lease, UploadSite, UploadWriter};
use pinfold_net::rpc::{Bidirectional, Call, Method};
use pinfold_peer::pins::UploadGuard;
use pinfold_peer::rpc::{self, cid_of, Handlers, NextItem};
use pinfold_peer::PEER_TIMEOUT;
use serde::{Deserialize, Serialize};
use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Stores blocks and protects them until their pins are known.
const UPLOAD: Method<Bidirectional, Bidirectional> =
    Method::of_holders("cluster.upload", PEER_TIMEOUT).bulk();
/// Asks whether a peer is receiving an upload, or holds one of an upper cluster.
const RECEIVING: Method<(), bool> = Method::of_members("cluster.receiving", PEER_TIMEOUT);
/// Initial and maximum delay between attempts to reach a majority.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(10)];
/// How a holder that understands [`UploadMessage::Next`] accepts an upload. Older holders send an empty
/// frame, and older importers ignore its content.
const ACCEPTS_NEXT: &[u8] = &[1];
/// How long after its opening a call may begin another upload. Short, because the caller's rights are checked
/// and the connection is chosen only then.
const REUSE_PERIOD: Duration = Duration::from_secs(1);

/// Most blocks of one [`UploadMessage::Fetch`], which are all held in memory.
const MAX_FETCHED: usize = 32;

/// A message from the importer to a holder.
#[derive(Serialize, Deserialize)]
enum UploadMessage {
    /// Blocks to store. An empty batch is a heartbeat.
    Store(BlockBatch),
    /// How many blocks are durable?
    Count,
    /// The upload's pins are committed as of this log index.
    Pinned(u64),
    /// Blocks to fetch through IPFS and store. Used for other zones, so that blocks cross between zones only
    /// once and within the bandwidth limit.
    Fetch(Vec<Vec<u8>>),
    /// Begins another upload on the same call, after [`UploadMessage::Pinned`].
    Next,
}

pub(crate) struct UploadCall {
    call: Call,
    reusable_until: Instant,
}

pub(crate) type IdleUploadCalls = CallPool<UploadCall>;

/// Protects an upload's blocks from garbage collection on a holder.
pub(crate) enum GcGuard {
    /// The lease of an embedded node.
    Lease(Lease),
    /// Kubo has no leases, so this lock stops this peer from starting a collection.
    Turn(#[allow(dead_code, reason = "held, not read")] UploadGuard, UploadSite),
}

/// The importer's handle that keeps durable blocks on one holder until they are pinned.
pub(super) enum HolderGuard {
    /// The guard on this peer. `None` if the holder is an older peer, which uses a timer instead.
    Here(Option<GcGuard>),
    /// Sends the commit index to a remote holder. Closing the channel without one aborts the upload.
    There(async_channel::Sender<u64>),
}

/// An upload whose pins are being committed. If it is dropped before `done`, the outcome is unknown and the
/// holders ask a majority.
pub struct PendingCommit {
    service: Arc<FileService>,
    kept: Vec<HolderGuard>,
    pub(crate) shortfall: Option<Shortfall>,
}

impl PendingCommit {
    pub(super) fn new(service: &Arc<FileService>, stored: StoredUpload) -> PendingCommit {
        PendingCommit { service: service.clone(), kept: stored.kept, shortfall: stored.shortfall }
    }

    /// Tells the holders that all pins are committed.
    pub fn done(mut self) {
        let applied = self.service.local.state.applied().index;
        for kept in self.kept.drain(..) {
            if let HolderGuard::There(holder) = kept {
                // If this fails, the holder asks a majority.
                let _ = holder.try_send(applied);
            }
        }
    }
}

impl Drop for PendingCommit {
    fn drop(&mut self) {
        for kept in self.kept.drain(..) {
            if let HolderGuard::Here(Some(hold)) = kept {
                release_when_decided(&self.service, hold, None);
            }
        }
    }
}

impl GcGuard {
    /// Starts protecting the blocks that this peer receives.
    #[boxed]
    pub(crate) async fn begin(service: &FileService) -> Result<GcGuard> {
        if let Some(lease) = service.local.ipfs.lease().await? {
            return Ok(GcGuard::Lease(lease));
        }
        service.pins.uploads.hold_collections().map(|turn| GcGuard::Turn(turn, UploadSite::default()))
    }

    fn is_over(&self) -> bool {
        matches!(self, GcGuard::Lease(lease) if lease.is_over())
    }

    pub(crate) fn writer<'a>(&'a self, ipfs: &'a dyn Ipfs) -> UploadWriter<'a> {
        match self {
            GcGuard::Lease(lease) => UploadWriter::new(ipfs, Some(lease)),
            GcGuard::Turn(_, site) => UploadWriter::at(ipfs, site),
        }
    }
}

/// The holder for blocks that this peer has stored already.
pub(super) async fn confirm_stored(batches: Batches, accept: AcceptSignal) -> Result<HolderGuard> {
    let _ = accept.try_send(());
    while batches.recv().await.is_ok() {}
    Ok(HolderGuard::Here(None))
}

/// Releases the guard once this peer's state is recent enough to show whether the blocks were pinned.
fn release_when_decided(service: &FileService, hold: GcGuard, mut pinned_at: Option<u64>) {
    if pinned_at.is_some_and(|index| service.local.state.applied().index >= index) {
        return;
    }
    let local = Arc::downgrade(&service.local);
    runtime::spawn(async move {
        let mut backoff = Backoff::new(RETRY_DELAYS[0], RETRY_DELAYS[1]);
        while !hold.is_over() {
            let Some(local) = local.upgrade() else { return };
            let caught_up = match pinned_at.take() {
                Some(index) => local.consensus.wait_applied(index).await,
                None => local.consensus.read_index().await,
            };
            if caught_up.is_ok() {
                return;
            }
            drop(local);
            runtime::sleep(backoff.pause()).await;
            backoff.failed();
        }
    })
    .detach();
}

/// Stores an upload's blocks in this peer's own node.
pub(super) async fn store_locally(
    service: Arc<FileService>,
    batches: Batches,
    accept: AcceptSignal,
) -> Result<HolderGuard> {
    let _receiving = service.receiving.clone();
    let hold = GcGuard::begin(&service).await?;
    let _ = accept.try_send(());
    let batches = batches.inspect(|batch| service.pins.note_uploaded(batch.iter().map(|block| &block.cid)));
    store_all(&*service.local.ipfs, &hold, batches).await?;
    Ok(HolderGuard::Here(Some(hold)))
}

pub(super) async fn store_all(
    ipfs: &dyn Ipfs,
    hold: &GcGuard,
    batches: impl Stream<Item = Arc<Vec<Block>>>,
) -> Result<()> {
    let (mut writer, mut batches) = (hold.writer(ipfs), pin!(batches));
    while let Some(batch) = batches.next().await {
        writer.write(batch.to_vec()).await?;
    }
    writer.finish().await.map(drop)
}

/// Returns a call on which the peer has accepted a new upload.
async fn begin_upload(service: &FileService, peer: PeerId) -> Result<UploadCall> {
    if let Some(mut idle) = service.idle_upload_calls.take(peer).await {
        idle.call.set_idle(PEER_TIMEOUT);
        let accepted = async {
            idle.call.send(&UploadMessage::Next).await?;
            idle.call.need::<()>().await
        };
        match accepted.await {
            Ok(()) => return Ok(idle),
            Err(error) if error.kind() == Kind::Timeout => return Err(error),
            // The peer may have restarted since the last upload.
            Err(error) => log::debug!(target: "adder", "opening a new call to {peer}: {error}"),
        }
    }
    let mut call = service.local.rpc.open(peer, &UPLOAD).await?;
    let accepted = call.recv_bytes().await?.ok_or_else(|| Error::unavailable("it refused the upload"))?;
    let period = if accepted.starts_with(ACCEPTS_NEXT) { REUSE_PERIOD } else { Duration::ZERO };
    Ok(UploadCall { call, reusable_until: Instant::now() + period })
}

/// Has another peer store an upload's blocks. One that `fetches` is sent only their CIDs.
pub(super) async fn store_remotely(
    service: Arc<FileService>,
    peer: PeerId,
    fetches: bool,
    batches: Batches,
    accept: AcceptSignal,
) -> Result<HolderGuard> {
    // The client's data is read meanwhile, but no block is sent until the holder's protocol is known.
    let (UploadCall { mut call, reusable_until }, older) = match begin_upload(&service, peer).await {
        Ok(call) => (call, false),
        Err(error) if UPLOAD.is_unknown(&error) => {
            let call = service.local.rpc.open(peer, &compat::uploads::BLOCKS).await?;
            (UploadCall { call, reusable_until: Instant::now() }, true)
        }
        Err(error) => return Err(error),
    };
    let _ = accept.try_send(());
    call.set_idle(STORE_TIMEOUT);
    loop {
        // A slow client leaves gaps between blocks, so send heartbeats to keep the call alive.
        let (batch, beat) = match rpc::next_or_beat(&batches).await {
            NextItem::Item(batch) if fetches => {
                for blocks in batch.chunks(MAX_FETCHED) {
                    call.send(&UploadMessage::Fetch(
                        blocks.iter().map(|block| block.cid.to_bytes()).collect(),
                    ))
                    .await?;
                    call.send(&UploadMessage::Count).await?;
                    let _stored: u64 = call.need().await?;
                }
                continue;
            }
            NextItem::Item(batch) => (
                BlockBatch(batch.iter().map(|b| (b.cid.to_bytes(), BlockData(b.data.clone()))).collect()),
                false,
            ),
            NextItem::Beat => (BlockBatch(Vec::new()), true),
            NextItem::End => break,
        };
        if older {
            call.send(&batch).await?
        } else {
            call.send(&UploadMessage::Store(batch)).await?
        }
        if beat {
            call.flush().await?;
        }
    }
    if older {
        call.finish().await?;
        let _stored: u64 = call.need().await?;
        return Ok(HolderGuard::Here(None));
    }
    call.send(&UploadMessage::Count).await?;
    let _stored: u64 = call.need().await?;
    let (holder, pinned) = async_channel::bounded(1);
    let pool = service.idle_upload_calls.clone();
    runtime::spawn(async move {
        if let Err(error) = until_pinned(UploadCall { call, reusable_until }, pinned, &pool).await {
            log::debug!(target: "adder", "{peer} will ask a majority whether the upload was pinned: {error}");
        }
    })
    .detach();
    Ok(HolderGuard::There(holder))
}

/// Keeps a call alive until the commit index can be sent or the upload is aborted.
async fn until_pinned(
    mut upload: UploadCall,
    pinned: async_channel::Receiver<u64>,
    pool: &IdleUploadCalls,
) -> Result<()> {
    let (call, deadline) = (&mut upload.call, upload.reusable_until);
    loop {
        match rpc::next_or_beat(&pinned).await {
            NextItem::Item(index) => {
                call.send(&UploadMessage::Pinned(index)).await?;
                call.flush().await?;
                let Some(UploadCall { mut call, .. }) = pool.offer(call.peer(), upload, deadline).await
                else {
                    return Ok(());
                };
                call.finish().await?;
                // Wait for the holder to close its end. Dropping the call now could discard the unread
                // message.
                while call.recv_bytes().await?.is_some() {}
                return Ok(());
            }
            NextItem::Beat => {
                call.send(&UploadMessage::Store(BlockBatch(Vec::new()))).await?;
                call.flush().await?;
            }
            NextItem::End => return Ok(()),
        }
    }
}

/// An upload that comes from another peer.
struct IncomingUpload<'a> {
    service: &'a Arc<FileService>,
    hold: Option<GcGuard>,
    /// The log index by which its pins are committed, once the importer has sent it.
    pinned_at: Option<u64>,
}

impl Drop for IncomingUpload<'_> {
    fn drop(&mut self) {
        if let Some(hold) = self.hold.take() {
            release_when_decided(self.service, hold, self.pinned_at);
        }
    }
}

pub(crate) fn answers(calls: &Handlers<'_, FileService>) {
    calls.bidirectional(&UPLOAD, |service, call| Box::pin(serve(service, call)));
    calls.one(&RECEIVING, |service, _, ()| {
        Box::pin(async {
            Ok(Arc::strong_count(&service.receiving) > 1 || service.pins.has_upload_hold().await?)
        })
    });
    calls.bidirectional(&compat::uploads::BLOCKS, |service, call| {
        Box::pin(compat::uploads::serve(service, &*service.local.ipfs, call))
    });
}

impl FileService {
    /// Whether a board is receiving an upload, or may be. Peers before 0.12 lack this call and count as idle.
    #[boxed]
    pub(crate) async fn is_receiving(&self, board: PeerId) -> bool {
        self.local.rpc.ask(board, &RECEIVING, &()).await.unwrap_or_else(|error| error.kind() != Kind::Version)
    }
}

async fn serve(service: &Arc<FileService>, call: &mut Call) -> Result<()> {
    loop {
        serve_upload(service, call).await?;
        match call.recv().await? {
            Some(UploadMessage::Next) => {}
            Some(_) => return Err(Error::invalid("an upload continues after its end")),
            None => return Ok(()),
        }
    }
}

async fn serve_upload(service: &Arc<FileService>, call: &mut Call) -> Result<()> {
    let _receiving = service.receiving.clone();
    let mut upload = IncomingUpload { service, hold: None, pinned_at: None };
    let hold = upload.hold.insert(GcGuard::begin(service).await?);
    call.send_bytes(Bytes::from_static(ACCEPTS_NEXT)).await?;
    let mut stored = 0;
    while upload.pinned_at.is_none() {
        let (mut writer, mut last) = (hold.writer(&*service.local.ipfs), None);
        writer.write_all(incoming_batches(service, call, &mut last)).await?;
        stored += writer.finish().await?;
        match last {
            Some(UploadMessage::Count) => call.send(&stored).await?,
            Some(UploadMessage::Pinned(index)) => upload.pinned_at = Some(index),
            Some(_) => return Err(Error::invalid("an upload begins before the previous one has ended")),
            None => break,
        }
    }
    Ok(())
}

/// The blocks of the next messages. The first message of another kind ends the stream, and is left in `last`.
fn incoming_batches<'a>(
    service: &'a FileService,
    call: &'a mut Call,
    last: &'a mut Option<UploadMessage>,
) -> BoxStream<'a, Result<Vec<Block>>> {
    let batches = stream::try_unfold((call, last), move |(call, last)| async move {
        let batch = match call.recv().await? {
            Some(UploadMessage::Store(batch)) => batch,
            Some(UploadMessage::Fetch(cids)) => fetch(service, cids).await?,
            other => {
                *last = other;
                return Ok(None);
            }
        };
        let blocks = batch.into_blocks()?;
        service.pins.note_uploaded(blocks.iter().map(|block| &block.cid));
        Ok(Some((blocks, (call, last))))
    });
    batches.try_filter(|blocks| ready(!blocks.is_empty())).boxed()
}

async fn fetch(service: &FileService, cids: Vec<Vec<u8>>) -> Result<BlockBatch> {
    if cids.len() > MAX_FETCHED {
        return Err(Error::invalid("an upload asks for too many blocks at once"));
    }
    let blocks = stream::iter(cids).map(|cid| async move {
        let data = service.local.ipfs.get_block(&cid_of(&cid)?, true).await?;
        Ok((cid, BlockData(data)))
    });
    runtime::timeout(STORE_TIMEOUT, "the blocks of an upload", blocks.buffered(MAX_FETCHED).try_collect())
        .await
        .map(BlockBatch)
}
