//! Stores the blocks of an upload so that receiving, hashing and writing overlap. See decision 59.
//!
//! Blocks are written in the order in which they arrive, and none before its hash has been checked.

use crate::hash_queue::verify_all;
use crate::kubo::dial::DialTarget;
use crate::{Block, Durability, Ipfs, Lease};
use futures::future::try_join;
use futures::stream::{BoxStream, TryStreamExt as _};
use pinfold_base::budget::{Priority, BUDGET};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_base::{meter, runtime};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// Batches that are being hashed or written while the next one arrives, if the memory budget has room.
const BATCHES_IN_PROGRESS: usize = 2;
/// A shorter batch is probably the last. Flushing it at once saves a second request to the store.
const SHORT_BATCH_BYTES: usize = 128 << 10;
/// How long a flush should take at most. Raft's own flushes may have to wait for it on the same disk.
const FLUSH_TARGET: Duration = Duration::from_millis(250);

/// How many bytes are written between two flushes. A hard disk seeks for every flush and wants many, while a
/// slow card would take seconds to write them.
struct FlushInterval(usize);

impl FlushInterval {
    const MIN: usize = 2 << 20;
    const FIRST: usize = 4 << 20;
    const MAX: usize = 32 << 20;

    fn adapt(&mut self, last_flush: Duration) {
        if last_flush > FLUSH_TARGET {
            self.0 = Self::MIN.max(self.0 / 2);
        } else if last_flush < FLUSH_TARGET / 2 {
            self.0 = Self::MAX.min(self.0 * 2);
        }
    }
}

/// The board of a lower cluster that has taken an upload's first blocks. The others must go there too: a board that has only
/// some of them cannot tell which pin they belong to, and would collect them.
#[derive(Default)]
pub struct UploadSite {
    pub(crate) address: OnceLock<DialTarget>,
    /// One address can lead to several boards, as through a proxy that fails over.
    board: OnceLock<Vec<u8>>,
}

impl UploadSite {
    pub(crate) fn check_board(&self, board: &[u8]) -> Result<()> {
        if self.board.get_or_init(|| board.to_vec()) == board {
            return Ok(());
        }
        Err(Error::unavailable(
            "another board of the lower cluster has taken over in the middle of this upload: add it again",
        ))
    }
}

/// Writes an upload's batches, which are durable only when [`UploadWriter::finish`] has returned.
pub struct UploadWriter<'a> {
    ipfs: &'a dyn Ipfs,
    /// `None` for Kubo, where every put is durable by itself.
    lease: Option<&'a Lease>,
    site: Option<&'a UploadSite>,
    interval: FlushInterval,
    unflushed: usize,
    blocks: u64,
}

impl<'a> UploadWriter<'a> {
    pub fn new(ipfs: &'a dyn Ipfs, lease: Option<&'a Lease>) -> Self {
        UploadWriter {
            ipfs,
            lease,
            site: None,
            interval: FlushInterval(FlushInterval::FIRST),
            unflushed: 0,
            blocks: 0,
        }
    }

    /// For an external daemon.
    pub fn at(ipfs: &'a dyn Ipfs, site: &'a UploadSite) -> Self {
        UploadWriter { site: Some(site), ..UploadWriter::new(ipfs, None) }
    }

    #[boxed]
    pub async fn write(&mut self, blocks: Vec<Block>) -> Result<()> {
        let (count, bytes) = (blocks.len() as u64, bytes_of(&blocks));
        meter::BLOCK_PUTS.add(1);
        self.put(blocks, bytes).await.inspect_err(|_| meter::BLOCK_ERRORS.add(1))?;
        meter::BLOCKS.add(count);
        meter::BLOCK_BYTES.add(bytes as u64);
        self.blocks += count;
        Ok(())
    }

    async fn put(&mut self, blocks: Vec<Block>, bytes: usize) -> Result<()> {
        if let Some(site) = self.site {
            return self.ipfs.put_blocks_at(site, blocks).await;
        }
        let Some(lease) = self.lease else { return self.ipfs.put_blocks(blocks).await };
        self.unflushed += bytes;
        let is_due = self.unflushed >= self.interval.0;
        if !is_due && bytes >= SHORT_BATCH_BYTES {
            return self.ipfs.put_blocks_under(lease, blocks, Durability::Written).await;
        }
        let began = Instant::now();
        self.ipfs.put_blocks_under(lease, blocks, Durability::Flushed).await?;
        self.unflushed = 0;
        if is_due {
            self.interval.adapt(began.elapsed());
        }
        Ok(())
    }

    /// Writes batches that another peer sends, and hashes the following ones meanwhile.
    #[boxed]
    pub async fn write_all(&mut self, mut batches: BoxStream<'_, Result<Vec<Block>>>) -> Result<()> {
        let (queue, queued) = async_channel::bounded(BATCHES_IN_PROGRESS + 1);
        let (report_written, written) = async_channel::bounded(BATCHES_IN_PROGRESS + 1);
        let receiving = async move {
            let mut in_progress = 0;
            while let Some(blocks) = batches.try_next().await? {
                let memory = BUDGET.try_reserve(Priority::Batching, bytes_of(&blocks));
                let limit = if memory.is_some() { BATCHES_IN_PROGRESS } else { 0 };
                let _ = queue.send((runtime::spawn(verify_all(blocks)), memory)).await;
                in_progress += 1;
                while in_progress > limit && written.recv().await.is_ok() {
                    in_progress -= 1;
                }
            }
            Ok(())
        };
        let writing = async {
            while let Ok((verified, _memory)) = queued.recv().await {
                self.write(verified.await?).await?;
                let _ = report_written.send(()).await;
            }
            Ok(())
        };
        try_join(receiving, writing).await.map(drop)
    }

    /// Makes all blocks durable, and returns how many there were.
    pub async fn finish(self) -> Result<u64> {
        if let Some(lease) = self.lease.filter(|_| self.unflushed > 0) {
            let flushed = self.ipfs.put_blocks_under(lease, Vec::new(), Durability::Flushed).await;
            flushed.inspect_err(|_| meter::BLOCK_ERRORS.add(1))?;
        }
        Ok(self.blocks)
    }
}

fn bytes_of(blocks: &[Block]) -> usize {
    blocks.iter().map(|block| block.data.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flush_interval_settles_at_what_the_disk_writes_in_time() {
        for (mib_per_second, expected_mib) in [(2, 2), (20, 4), (50, 8), (500, 32)] {
            let mut interval = FlushInterval(FlushInterval::FIRST);
            for _ in 0..10 {
                interval.adapt(Duration::from_secs(interval.0 as u64 >> 20) / mib_per_second);
            }
            assert_eq!(interval.0 >> 20, expected_mib, "at {mib_per_second} MiB/s");
        }
    }
}
