//! A whole DAG from a gateway in one request, as a CAR in depth-first order, which is also the order of a
//! pin's walk.
//!
//! A block is passed on only when the walk asks for it, so memory holds one block, and a gateway cannot make
//! the board store anything else. Whatever goes wrong ends the stream, and the rest is fetched block by
//! block. Time that the board spends on its own disk is not held against the gateway.

use super::web::{WebClient, WebResponse};
use bytes::Bytes;
use cid::Cid;
use futures::channel::oneshot;
use parking_lot::{Condvar, Mutex};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_ipfs::car;
use pinfold_ipfs::embedded::blocks::{BlockStore, Durability};
use pinfold_ipfs::Block;
use std::cell::Cell;
use std::collections::HashMap;
use std::io::Read;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

const MEDIA: &str = "application/vnd.ipld.car; version=1; order=dfs; dups=n";
const READ_SIZE: usize = 64 << 10;
/// A block is out of order, or no part of the DAG, if the walk waits this long for others instead, and as
/// long again once the disk has caught up.
const UNREQUESTED_TIMEOUT: Duration = Duration::from_millis(1_500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The longest wait for the next useful block.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The download stops once the bytes of already stored blocks exceed those of new blocks by this much.
const MAX_REDUNDANT: i64 = 8 << 20;

pub(super) struct DagStream {
    /// The fetches that wait, by multihash; `None` once the stream has ended.
    waiting: Mutex<Option<HashMap<Vec<u8>, oneshot::Sender<Bytes>>>>,
    asked: Condvar,
    is_ahead: AtomicBool,
}

impl DagStream {
    /// The stream, and its first block.
    #[boxed]
    pub async fn open(
        web: &WebClient,
        url: &str,
        root: Cid,
        store: BlockStore,
    ) -> Result<(Arc<DagStream>, Bytes)> {
        let stream = Arc::new(DagStream {
            waiting: Mutex::new(Some(HashMap::new())),
            asked: Condvar::new(),
            is_ahead: AtomicBool::new(false),
        });
        let feeder = DagFeeder { stream: Arc::downgrade(&stream), store };
        let path = format!("/ipfs/{root}?format=car&dag-scope=all");
        web.download(url, &path, MEDIA, move |answer: WebResponse| {
            feeder.read(answer.successful()?.unlimited())
        })
        .await?;
        let first = stream.fetch(&root).await;
        Ok((stream, first.ok_or_else(|| Error::unavailable(format!("{url} sent no CAR of {root}")))?))
    }

    /// Whether fetches are waiting behind a block that the walk has yet to ask for.
    pub fn is_ahead(&self) -> bool {
        self.is_ahead.load(Ordering::Relaxed)
    }

    /// `None` if the stream ends without this block.
    #[boxed]
    pub async fn fetch(&self, cid: &Cid) -> Option<Bytes> {
        let (sender, block) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            let waiting = waiting.as_mut()?;
            waiting.retain(|_, other| !other.is_canceled());
            waiting.insert(cid.hash().to_bytes(), sender);
        }
        self.asked.notify_one();
        block.await.ok()
    }
}

/// The reading side, whose calls block. Dropping it ends the stream.
struct DagFeeder {
    stream: Weak<DagStream>,
    store: BlockStore,
}

impl DagFeeder {
    fn read(&self, mut body: impl Read) -> Result<()> {
        let (last_used, mut buffer) = (Cell::new(Instant::now()), vec![0; READ_SIZE]);
        let pieces = std::iter::from_fn(|| match body.read(&mut buffer) {
            Ok(0) => None,
            Ok(_) if last_used.get().elapsed() > STALL_TIMEOUT => {
                Some(Err(Error::timeout("its CAR is too slow")))
            }
            Ok(length) => Some(Ok(Bytes::copy_from_slice(&buffer[..length]))),
            Err(error) => Some(Err(error.into())),
        });
        smol::future::block_on(async {
            let (mut archive, mut redundant) =
                (car::CarReader::open(futures::stream::iter(pieces)).await?, 0);
            while let Some(block) = archive.next().await?.filter(|_| redundant <= MAX_REDUNDANT) {
                let arrived = Instant::now();
                if self.deliver(&block).await? {
                    last_used.set(Instant::now());
                    redundant -= block.data.len() as i64;
                } else {
                    last_used.set(last_used.get() + arrived.elapsed());
                    redundant += block.data.len() as i64;
                }
            }
            Ok(())
        })
    }

    /// Whether a fetch took the block; false if it is stored already.
    async fn deliver(&self, block: &Block) -> Result<bool> {
        if let Some(is_taken) = self.offer(block)? {
            return Ok(is_taken);
        }
        // The walk pauses while too much is unwritten. Writes are ordered, so an empty put waits for the
        // walk's writes.
        self.store.put(Vec::new(), Durability::Written).await?;
        self.offer(block)?
            .ok_or_else(|| Error::invalid(format!("its CAR has {}, which was not asked for", block.cid)))
    }

    /// One attempt to deliver a block. `None` if the walk has ended, or has waited [`UNREQUESTED_TIMEOUT`]
    /// for other blocks.
    fn offer(&self, block: &Block) -> Result<Option<bool>> {
        let (key, mut waited) = (block.cid.hash().to_bytes(), Duration::ZERO);
        while let Some(stream) = self.stream.upgrade().filter(|_| waited < UNREQUESTED_TIMEOUT) {
            let is_stored = self.store.size(&block.cid)?.is_some();
            let mut waiting = stream.waiting.lock();
            let is_awaited = waiting.as_ref().is_some_and(|all| !all.is_empty());
            let fetch = waiting.as_mut().and_then(|waiting| waiting.remove(&key));
            stream.is_ahead.store(is_awaited && fetch.is_none() && !is_stored, Ordering::Relaxed);
            match fetch {
                // A copy, or a small block would keep the whole read buffer alive.
                Some(fetch) => return Ok(Some(fetch.send(Bytes::copy_from_slice(&block.data)).is_ok())),
                None if is_stored => return Ok(Some(false)),
                None => {}
            }
            let began = Instant::now();
            stream.asked.wait_for(&mut waiting, POLL_INTERVAL);
            if is_awaited {
                waited += began.elapsed().min(POLL_INTERVAL);
            }
        }
        Ok(None)
    }
}

impl Drop for DagFeeder {
    fn drop(&mut self) {
        if let Some(stream) = self.stream.upgrade() {
            stream.is_ahead.store(false, Ordering::Relaxed);
            *stream.waiting.lock() = None;
        }
    }
}
