//! A whole DAG from a gateway in one request, as a CAR in depth-first order, which is also the order of a pin's walk.
//!
//! A block is passed on only when the walk asks for it, so memory holds one block, and a gateway cannot make the board store
//! anything else. Whatever goes wrong ends the stream, and the rest is fetched block by block.

use super::web::{WebClient, WebResponse};
use crate::car;
use crate::embedded::blocks::BlockStore;
use crate::Block;
use bytes::Bytes;
use cid::Cid;
use futures::channel::oneshot;
use parking_lot::{Condvar, Mutex};
use pinfold_base::error::{Error, Result};
use std::cell::Cell;
use std::collections::HashMap;
use std::io::Read;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

const MEDIA: &str = "application/vnd.ipld.car; version=1; order=dfs; dups=n";
const READ_SIZE: usize = 64 << 10;
/// A block that is not asked for within this time is out of order, or no part of the DAG.
const UNWANTED: Duration = Duration::from_secs(3);
const RECHECK: Duration = Duration::from_millis(50);
/// The longest wait for the next block that is of use.
const STALL: Duration = Duration::from_secs(30);
/// How many more bytes of stored blocks than of new ones are worth downloading.
const MAX_REDUNDANT: i64 = 8 << 20;

pub(super) struct DagStream {
    /// The fetches that wait, by multihash; `None` once the stream has ended.
    waiting: Mutex<Option<HashMap<Vec<u8>, oneshot::Sender<Bytes>>>>,
    asked: Condvar,
}

impl DagStream {
    /// The stream, and its first block.
    pub async fn open(
        web: &WebClient,
        url: &str,
        root: Cid,
        store: BlockStore,
    ) -> Result<(Arc<DagStream>, Bytes)> {
        let stream = Arc::new(DagStream { waiting: Mutex::new(Some(HashMap::new())), asked: Condvar::new() });
        let feeder = DagFeeder { stream: Arc::downgrade(&stream), store };
        let path = format!("/ipfs/{root}?format=car&dag-scope=all");
        web.download(url, &path, MEDIA, move |answer: WebResponse| {
            feeder.read(answer.successful()?.unlimited())
        })
        .await?;
        let first = stream.fetch(&root).await;
        Ok((stream, first.ok_or_else(|| Error::unavailable(format!("{url} sent no CAR of {root}")))?))
    }

    /// `None` if the stream ends without this block.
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
            Ok(_) if last_used.get().elapsed() > STALL => Some(Err(Error::timeout("its CAR is too slow"))),
            Ok(length) => Some(Ok(Bytes::copy_from_slice(&buffer[..length]))),
            Err(error) => Some(Err(error.into())),
        });
        smol::future::block_on(async {
            let (mut archive, mut redundant) =
                (car::CarReader::open(futures::stream::iter(pieces)).await?, 0);
            while let Some(block) = archive.next().await?.filter(|_| redundant <= MAX_REDUNDANT) {
                if self.offer(&block)? {
                    last_used.set(Instant::now());
                    redundant -= block.data.len() as i64;
                } else {
                    redundant += block.data.len() as i64;
                }
            }
            Ok(())
        })
    }

    /// Whether a fetch took the block; false if it is stored already.
    fn offer(&self, block: &Block) -> Result<bool> {
        let (key, began) = (block.cid.hash().to_bytes(), Instant::now());
        while let Some(stream) = self.stream.upgrade().filter(|_| began.elapsed() < UNWANTED) {
            let is_stored = self.store.size(&block.cid)?.is_some();
            let mut waiting = stream.waiting.lock();
            match waiting.as_mut().and_then(|waiting| waiting.remove(&key)) {
                // A copy, or a small block would keep the whole read buffer alive.
                Some(fetch) => return Ok(fetch.send(Bytes::copy_from_slice(&block.data)).is_ok()),
                None if is_stored => return Ok(false),
                None => _ = stream.asked.wait_for(&mut waiting, RECHECK),
            }
        }
        Err(Error::invalid(format!("its CAR has {}, which was not asked for", block.cid)))
    }
}

impl Drop for DagFeeder {
    fn drop(&mut self) {
        if let Some(stream) = self.stream.upgrade() {
            *stream.waiting.lock() = None;
        }
    }
}
