//! The blocks that an answer is made of, from whatever IPFS node this peer has.
//!
//! Until the answer begins, each block must come within the limit of the listener, unless a disk may be spinning up, so that
//! what nobody has is an error that says so.
//! Once it is under way there is more patience: a slow line needs it for all that is fetched ahead.

use crate::http::memory::RequestMemory;
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt};
use pinfold_base::error::Result;
use pinfold_cluster::files::Files;
use pinfold_ipfs::slow_disk;
use pinfold_ipfs::unixfs::{hash, BlockGetter};
use pinfold_state::tree::Node;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for each block until an answer of the REST API begins.
pub(crate) const FIRST_BLOCKS: Duration = Duration::from_secs(10);
/// How much longer a block may take when a part of the answer has been sent.
const UNDER_WAY: Duration = Duration::from_secs(120);

/// A reader for one answer.
pub(crate) struct BlockReader {
    from: Arc<dyn BlockGetter>,
    limit: Duration,
    is_under_way: AtomicBool,
    memory: RequestMemory,
}

impl BlockReader {
    /// The first blocks must each come within `limit`.
    pub(crate) fn of(
        from: Arc<dyn BlockGetter>,
        limit: Duration,
        memory: &RequestMemory,
    ) -> Arc<BlockReader> {
        Arc::new(BlockReader { from, limit, is_under_way: AtomicBool::new(false), memory: memory.clone() })
    }

    /// The blocks of an entry, and of those below it.
    pub(crate) fn of_entry(files: &Files, entry: &Node, memory: &RequestMemory) -> Result<Arc<BlockReader>> {
        Ok(BlockReader::of(files.reader(entry)?, FIRST_BLOCKS, memory))
    }

    /// Waits for the first piece of an answer: until it is there, a missing block is an error and not an answer that breaks
    /// off.
    pub(crate) async fn begin<T: Send + 'static>(
        &self,
        mut pieces: BoxStream<'static, Result<T>>,
    ) -> Result<BoxStream<'static, Result<T>>> {
        let first = pieces.next().await.transpose()?;
        self.is_under_way.store(true, Ordering::Relaxed);
        Ok(stream::iter(first.map(Ok)).chain(pieces).boxed())
    }

    async fn get_in_time(&self, cid: &Cid) -> Result<Bytes> {
        if let Some(content) = hash::inline_content(cid) {
            return Ok(Bytes::copy_from_slice(content));
        }
        let mut asking = self.from.get(cid);
        for limit in [self.limit, UNDER_WAY] {
            let late = async {
                slow_disk::until_overdue(&*self.from, cid, limit).await;
                None
            };
            if let Some(answer) = smol::future::or(async { Some((&mut asking).await) }, late).await {
                return answer;
            }
            if !self.is_under_way.load(Ordering::Relaxed) {
                break;
            }
        }
        Err(slow_disk::overdue_error(cid, self.limit))
    }
}

#[async_trait]
impl BlockGetter for BlockReader {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        self.memory.read_block(|| self.get_in_time(cid)).await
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
    use pinfold_base::{runtime, Kind};
    use pinfold_ipfs::unixfs::hash::{cid_of, RAW};
    use std::time::Instant;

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
    fn only_an_answer_under_way_waits_longer_for_a_block() {
        runtime::block_on(async {
            let from = Arc::new(Slow(Duration::from_millis(60)));
            let limit = Duration::from_millis(20);
            let blocks = BlockReader::of(from, limit, &RequestMemory::default());
            let cid = cid_of(1, RAW, b"x");
            let started = Instant::now();
            assert_eq!(blocks.get(&cid).await.expect_err("too late").kind(), Kind::Timeout);
            testkit::assert_in_time!(started.elapsed() < UNDER_WAY);
            let sent = blocks.begin(stream::iter([Ok(1), Ok(2)]).boxed()).await.expect("a piece");
            assert_eq!(sent.map(|piece| piece.expect("a piece")).collect::<Vec<_>>().await, [1, 2]);
            assert_eq!(&blocks.get(&cid).await.expect("in time")[..], b"x");
        });
    }
}
