//! Waiting for a disk that spins up, and for a store that is still being opened.

use crate::unixfs::BlockGetter;
use crate::Ipfs;
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use smol::future::or;
use smol::lock::OnceCell;
use std::sync::Arc;
use std::time::Duration;

/// How much longer a request waits for disks. This board's and then a holder's may each take 20 s to spin up.
pub const SPIN_UP: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns when a read that begins now should be given up: after `limit`, or later if the block is only
/// waiting for a disk.
#[boxed]
pub async fn until_overdue(blocks: &dyn BlockGetter, cid: &Cid, limit: Duration) {
    runtime::sleep(limit).await;
    let hopeless = async {
        while blocks.is_coming(cid).await {
            runtime::sleep(POLL_INTERVAL).await;
        }
    };
    or(hopeless, runtime::sleep(SPIN_UP)).await;
}

pub fn overdue_error(cid: &Cid, limit: Duration) -> Error {
    Error::timeout(format!(
        "no board within reach sent the block {cid} within {limit:?}: is a board that holds it switched on?"
    ))
}

/// A block, unless it is [overdue](until_overdue).
#[boxed]
pub async fn get_within(blocks: &dyn BlockGetter, cid: &Cid, limit: Duration) -> Result<Bytes> {
    let overdue = async {
        until_overdue(blocks, cid, limit).await;
        Err(overdue_error(cid, limit))
    };
    or(blocks.get(cid), overdue).await
}

/// Waits up to [`SPIN_UP`] for a store that is still being opened.
#[boxed]
pub async fn wait_for_store(ipfs: &dyn Ipfs) {
    if ipfs.is_opening() {
        Box::pin(or(async { drop(ipfs.opened().await) }, runtime::sleep(SPIN_UP))).await;
    }
}

/// A reader of the cluster's blocks that [waits for the store](wait_for_store).
pub fn reader(ipfs: &Arc<dyn Ipfs>) -> Result<Arc<dyn BlockGetter>> {
    if ipfs.is_opening() {
        return Ok(Arc::new(DeferredReader { ipfs: ipfs.clone(), blocks: OnceCell::new() }));
    }
    ipfs.block_reader(true)
}

struct DeferredReader {
    ipfs: Arc<dyn Ipfs>,
    blocks: OnceCell<Result<Arc<dyn BlockGetter>>>,
}

#[async_trait]
impl BlockGetter for DeferredReader {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        let open = || async {
            wait_for_store(&*self.ipfs).await;
            self.ipfs.block_reader(true)
        };
        self.blocks.get_or_init(open).await.clone()?.get(cid).await
    }

    async fn is_coming(&self, cid: &Cid) -> bool {
        let Some(Ok(blocks)) = self.blocks.get() else { return true };
        blocks.is_coming(cid).await
    }

    async fn is_lost(&self, cid: &Cid) -> bool {
        let Some(Ok(blocks)) = self.blocks.get() else { return false };
        blocks.is_lost(cid).await
    }
}

/// Wakes a worker once, when a store that was not ready at the start has been opened.
pub struct OpenedSignal(Option<Arc<dyn Ipfs>>);

impl OpenedSignal {
    pub fn new(ipfs: &Arc<dyn Ipfs>) -> Self {
        OpenedSignal(ipfs.is_opening().then(|| ipfs.clone()))
    }

    #[boxed]
    pub async fn wait(&mut self) {
        let Some(ipfs) = &self.0 else { return std::future::pending().await };
        let _ = ipfs.opened().await;
        self.0 = None;
    }
}
