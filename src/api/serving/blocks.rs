//! The blocks that an answer is made of, from whatever IPFS node this peer has.
//!
//! Before the response starts, each block must arrive within the listener's time limit (unless a disk may be
//! spinning up), so that unavailable content yields a clear error. Afterwards the limit is longer, because
//! read-ahead competes for a slow link.

use crate::http::memory::RequestMemory;
use crate::http::middleware::Call;
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_files::Files;
use pinfold_ipfs::slow_disk;
use pinfold_ipfs::unixfs::{hash, BlockGetter};
use pinfold_state::tree::Node;
use smol::future::or;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Longest wait for each block until an answer of the REST API begins.
pub(crate) const FIRST_BLOCKS_TIMEOUT: Duration = Duration::from_secs(10);
/// How much longer a block may take when a part of the answer has been sent.
const MID_RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// How often an answer that skips lost content checks whether a block is lost.
const LOST_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A chunk of the usual size, with its framing.
const MAX_REMEMBERED: usize = 257 << 10;

/// A reader for one answer.
pub(crate) struct BlockReader {
    from: Arc<dyn BlockGetter>,
    limit: Duration,
    is_under_way: AtomicBool,
    skips_lost: AtomicBool,
    /// Whether it has skipped a block.
    has_lost: AtomicBool,
    memory: RequestMemory,
    /// Until the answer begins, the latest block. A file's root is read for its size and type, and again for its content.
    latest: Mutex<Option<(Cid, Bytes)>>,
}

impl BlockReader {
    /// The first blocks must each come within `limit`.
    pub(crate) fn of(
        from: Arc<dyn BlockGetter>,
        limit: Duration,
        memory: &RequestMemory,
    ) -> Arc<BlockReader> {
        let [is_under_way, skips_lost, has_lost] = Default::default();
        Arc::new(BlockReader {
            from,
            limit,
            is_under_way,
            skips_lost,
            has_lost,
            memory: memory.clone(),
            latest: Mutex::default(),
        })
    }

    /// With `skip-lost=true`, the client continues past lost content. The first lost block gets the usual
    /// time limit, so that a board can reconnect. Later ones fail at once, since one offline board may
    /// account for thousands of files.
    pub(crate) fn skip_lost_if_asked(&self, call: &Call, is_folder: bool) -> Result<()> {
        // Skipping is pointless in an archive of a single file.
        let has_use = is_folder || call.query.get("format").is_none();
        self.skips_lost.store(call.query.flag("skip-lost", false)? && has_use, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn memory(&self) -> &RequestMemory {
        &self.memory
    }

    async fn until_lost(&self, cid: &Cid) {
        let began = Instant::now();
        while self.skips_lost.load(Ordering::Relaxed) {
            runtime::sleep(LOST_POLL_INTERVAL).await;
            let is_due = self.has_lost.load(Ordering::Relaxed) || began.elapsed() >= self.limit;
            if is_due && self.from.is_lost(cid).await {
                return;
            }
        }
        std::future::pending().await
    }

    /// The blocks of an entry, and of those below it.
    pub(crate) fn of_entry(files: &Files, entry: &Node, memory: &RequestMemory) -> Result<Arc<BlockReader>> {
        Ok(BlockReader::of(files.reader(entry)?, FIRST_BLOCKS_TIMEOUT, memory))
    }

    /// Waits for the first chunk, so that a block missing at the start yields an error status instead of a
    /// truncated response.
    pub(crate) async fn begin<T: Send + 'static>(
        &self,
        mut pieces: BoxStream<'static, Result<T>>,
    ) -> Result<BoxStream<'static, Result<T>>> {
        let first = pieces.next().await.transpose()?;
        self.is_under_way.store(true, Ordering::Relaxed);
        self.latest.lock().take();
        Ok(stream::iter(first.map(Ok)).chain(pieces).boxed())
    }

    async fn get_in_time(&self, cid: &Cid) -> Result<Bytes> {
        if let Some(content) = hash::inline_content(cid) {
            return Ok(Bytes::copy_from_slice(content));
        }
        let lost = async {
            self.until_lost(cid).await;
            None
        };
        or(self.get_unless_overdue(cid), lost).await.unwrap_or_else(|| {
            self.has_lost.store(self.skips_lost.load(Ordering::Relaxed), Ordering::Relaxed);
            Err(slow_disk::overdue_error(cid, self.limit))
        })
    }

    async fn get_unless_overdue(&self, cid: &Cid) -> Option<Result<Bytes>> {
        let mut asking = self.from.get(cid);
        for limit in [self.limit, MID_RESPONSE_TIMEOUT] {
            let late = async {
                slow_disk::until_overdue(&*self.from, cid, limit).await;
                None
            };
            if let Some(answer) = or(async { Some((&mut asking).await) }, late).await {
                return Some(answer);
            }
            if !self.is_under_way.load(Ordering::Relaxed) || self.has_lost.load(Ordering::Relaxed) {
                break;
            }
        }
        None
    }
}

#[async_trait]
impl BlockGetter for BlockReader {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        if let Some((_, block)) = self.latest.lock().as_ref().filter(|(latest, _)| latest == cid) {
            return Ok(block.clone());
        }
        let block = self.memory.read_block(|| self.get_in_time(cid)).await?;
        if block.len() <= MAX_REMEMBERED && !self.is_under_way.load(Ordering::Relaxed) {
            *self.latest.lock() = Some((*cid, block.clone()));
        }
        Ok(block)
    }

    async fn reserve(&self, length: usize) -> Result<()> {
        self.memory.reserve_for_blocks(length).await
    }

    async fn size(&self, cid: &Cid) -> Result<Option<u64>> {
        self.from.size(cid).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::Kind;
    use pinfold_ipfs::unixfs::hash::{cid_of, RAW};

    /// Every block takes this long.
    struct Slow(Duration);

    #[async_trait]
    impl BlockGetter for Slow {
        async fn get(&self, _: &Cid) -> Result<Bytes> {
            runtime::sleep(self.0).await;
            Ok(Bytes::from_static(b"x"))
        }
    }

    #[test]
    fn a_root_is_fetched_once() {
        let blocks = BlockReader::of(
            Arc::new(Slow(Duration::from_millis(20))),
            MID_RESPONSE_TIMEOUT,
            &RequestMemory::default(),
        );
        let [root, other] = [b"x", b"y"].map(|data| cid_of(1, RAW, data));
        runtime::block_on(async {
            blocks.get(&root).await.unwrap();
            assert!(futures::poll!(blocks.get(&root)).is_ready());
            assert!(futures::poll!(blocks.get(&other)).is_pending());
        });
    }

    #[test]
    fn only_an_answer_under_way_waits_longer_for_a_block() {
        runtime::block_on(async {
            let from = Arc::new(Slow(Duration::from_millis(60)));
            let limit = Duration::from_millis(20);
            let blocks = BlockReader::of(from, limit, &RequestMemory::default());
            let cid = cid_of(1, RAW, b"x");
            let started = Instant::now();
            assert_eq!(blocks.get(&cid).await.expect_err("too late").kind(), Kind::Timeout);
            testkit::assert_in_time!(started.elapsed() < MID_RESPONSE_TIMEOUT);
            let sent = blocks.begin(stream::iter([Ok(1), Ok(2)]).boxed()).await.expect("a piece");
            assert_eq!(sent.map(|piece| piece.expect("a piece")).collect::<Vec<_>>().await, [1, 2]);
            assert_eq!(&blocks.get(&cid).await.expect("in time")[..], b"x");
        });
    }
}
