//! Memory for a download whose blocks are larger than its reservation assumes.
//!
//! A download discovers this only midway, when it cannot release what it holds, so it has to wait while
//! holding memory. To keep downloads from deadlocking, one user and one visitor at a time may exceed the
//! budget.

use super::memory::{RequestMemory, DOWNLOAD};
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use futures::FutureExt as _;
use pinfold_base::budget::{Reservation, BUDGET};
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_ipfs::unixfs::BlockGetter;
use smol::lock::{Mutex, Semaphore, SemaphoreGuard};
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;

/// Sizes are rounded down to a multiple of this, so that a block's framing makes no difference.
const STEP: usize = 16 << 10;

static USER_OVERDRAFT: Semaphore = Semaphore::new(1);
static VISITOR_OVERDRAFT: Semaphore = Semaphore::new(1);

/// The memory that a request holds for large blocks, in addition to its reservation.
#[derive(Default)]
pub(super) struct BlockMemory {
    bytes: AtomicUsize,
    /// Locked while waiting, because read-ahead requests memory for several blocks concurrently.
    grant: Mutex<Option<BlockGrant>>,
}

#[allow(dead_code, reason = "held, not read")]
enum BlockGrant {
    Reserved(Reservation),
    Overdraft(SemaphoreGuard<'static>),
}

impl BlockMemory {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl RequestMemory {
    /// Waits until the request may hold blocks of this length: the one that is being sent, and the one
    /// before.
    #[boxed]
    pub async fn reserve_for_blocks(&self, length: usize) -> Result<()> {
        let (own, bytes) = (self.blocks(), (length / STEP * STEP * 2).saturating_sub(DOWNLOAD));
        if bytes <= own.bytes() {
            return Ok(());
        }
        let mut grant = own.grant.lock().await;
        if bytes <= own.bytes() {
            return Ok(());
        }
        let fits = match &mut *grant {
            Some(BlockGrant::Reserved(reservation)) => reservation.try_resize(self.priority(), bytes),
            other => other.is_some(),
        };
        if !fits {
            let overdraft = if self.is_visitor() { &VISITOR_OVERDRAFT } else { &USER_OVERDRAFT };
            let reserved = async {
                BUDGET.reserve(self.consumer(), self.priority(), bytes).await.map(BlockGrant::Reserved)
            };
            let overdrawn = async { Some(BlockGrant::Overdraft(overdraft.acquire().await)) };
            *grant = Some(Box::pin(self.wait_for(smol::future::or(reserved, overdrawn))).await?);
        }
        own.bytes.store(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Reads a block of unknown length. One for which there is no memory is dropped, and read again once
    /// there is.
    pub async fn read_block<F: Future<Output = Result<Bytes>>>(&self, read: impl Fn() -> F) -> Result<Bytes> {
        let block = read().await?;
        let mut reserving = std::pin::pin!(self.reserve_for_blocks(block.len()));
        if let Some(reserved) = reserving.as_mut().now_or_never() {
            return reserved.map(|()| block);
        }
        drop(block);
        reserving.await?;
        read().await
    }

    /// Wraps a getter so that its blocks are charged to this request.
    pub fn counting(&self, blocks: Arc<dyn BlockGetter>) -> Arc<dyn BlockGetter> {
        Arc::new(CountingGetter { blocks, memory: self.clone() })
    }
}

struct CountingGetter {
    blocks: Arc<dyn BlockGetter>,
    memory: RequestMemory,
}

#[async_trait]
impl BlockGetter for CountingGetter {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        self.memory.read_block(|| self.blocks.get(cid)).await
    }

    async fn size(&self, cid: &Cid) -> Result<Option<u64>> {
        self.blocks.size(cid).await
    }

    async fn reserve(&self, length: usize) -> Result<()> {
        self.memory.reserve_for_blocks(length).await
    }
}
