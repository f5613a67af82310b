//! Reads again what the disk has refused or garbled, since USB disks mostly fail for a moment only.
//!
//! A few lost blocks that turn out to be intact are written anew, because their sectors may be weak. Many at
//! once point to the cable instead, and may not fit twice, so they are indexed where they are. So are the
//! parts of block files that recovery could not read.

use super::lost::LostBlock;
use super::notes::{self, DAMAGED};
use super::segment::{Record, Segment};
use super::writer::WriterOp;
use super::{BlockStore, Hash, Shared};
use bytes::Bytes;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::runtime;
use std::time::Duration;

/// Lost blocks that are read, and held in memory, at once.
const BATCH: usize = 8;
/// More lost blocks than this are not put down to weak sectors.
const MAX_WEAK: u64 = 64;
/// How long after opening an unread part keeps collections from running. After that it counts as bad sectors.
const UNREAD_GRACE: Duration = Duration::from_secs(10 * 60);

impl Shared {
    /// `None` if the block's place is unknown or has other bytes.
    fn read_again(&self, LostBlock { hash, at }: &LostBlock) -> Result<Option<(Record, Bytes)>> {
        let Some(at) = *at else { return Ok(None) };
        // Bypass the cache of open segments: the file may have been replaced.
        let segment = Segment::open_without_header(&self.folder, at.segment)?;
        segment.evict(hash, at);
        let data = segment.read_verified(hash, at).context("reading a lost block")?;
        Ok(data.map(|data| (Record { hash: *hash, at, is_leaf: false }, data)))
    }
}

impl BlockStore {
    /// Fails while blocks that link to others may still turn up in the unread parts.
    pub(super) fn check_read_through(&self) -> Result<()> {
        if self.has_unread_parts() && self.shared.opened.get().is_none_or(|at| at.elapsed() < UNREAD_GRACE) {
            return Err(Error::unavailable(format!(
                "nothing was collected, because a part of a block file cannot be read: check the disk, or try again in {} minutes",
                UNREAD_GRACE.as_secs() / 60
            )));
        }
        Ok(())
    }

    pub(crate) fn has_unread_parts(&self) -> bool {
        !self.shared.unread.lock().is_empty()
    }

    /// Tries every place once, and passes the blocks that are back to `returned`. Returns whether the disk has
    /// answered all reads.
    pub(crate) async fn reread(&self, returned: &(dyn Fn(Vec<Hash>) + Sync)) -> Result<bool> {
        let unread_parts = self.shared.unread.lock().len();
        for _ in 0..unread_parts {
            returned(self.scan_unread_part().await?);
        }
        let are_weak = self.losses().count() <= MAX_WEAK;
        let (mut after, mut has_answered) = (None, !self.has_unread_parts());
        loop {
            let store = self.clone();
            let read = runtime::unblock(move || {
                let lost = store.lost(after, BATCH);
                lost.map(|lost| {
                    Vec::from_iter(lost.iter().map(|block| (block.hash, store.shared.read_again(block))))
                })
            });
            let read = read.await?;
            let Some((last, _)) = read.last() else { break };
            (after, has_answered) = (Some(*last), has_answered && read.iter().all(|(_, data)| data.is_ok()));
            let blocks = Vec::from_iter(read.into_iter().filter_map(|(_, block)| block.ok()?));
            if !blocks.is_empty() {
                let hashes = blocks.iter().map(|(record, _)| record.hash).collect();
                self.ask(|reply| WriterOp::Restore { blocks, are_weak, reply }).await?;
                returned(hashes);
            }
        }
        self.commit().await.map(|()| has_answered)
    }

    /// Scans the first unread part, and puts what is still unread of it last.
    async fn scan_unread_part(&self) -> Result<Vec<Hash>> {
        let Some((number, range)) = self.shared.unread.lock().front().cloned() else { return Ok(Vec::new()) };
        let folder = self.shared.folder.clone();
        let (records, left, shape) = runtime::unblock(move || {
            let mut records = Vec::new();
            let keep = |record| {
                records.push(record);
                Ok(())
            };
            let segment = Segment::open(&folder, number).ok().flatten();
            let shape =
                segment.as_ref().and_then(|file| Some(notes::shape(file.size().ok()?, file.has_header())));
            let scan = segment.and_then(|segment| segment.scan(range.clone(), keep).ok());
            (records, scan.map_or(vec![range], |scan| scan.unread), shape)
        })
        .await;
        let hashes = records.iter().map(|record| record.hash).collect();
        let is_last =
            left.is_empty() && self.shared.unread.lock().iter().skip(1).all(|(file, _)| *file != number);
        let examined = shape.filter(|_| is_last).map(|shape| notes::length(DAMAGED, number, Some(shape)));
        self.ask(|reply| WriterOp::Found { records, examined, reply }).await?;
        let mut unread = self.shared.unread.lock();
        unread.pop_front();
        unread.extend(left.into_iter().map(|range| (number, range)));
        Ok(hashes)
    }
}
