//! Reads many blocks one after the other, and hashes them together.
//!
//! Only intact blocks take this way. Any other is read again by [`BlockStore::get`], which deals with the damage.

use super::{BlockStore, Entry};
use crate::hash_queue::{self, PendingHash};
use crate::unixfs::hash::{self, BATCH_BYTES, MIN_THREAD_BYTES};
use bytes::Bytes;
use cid::Cid;
use futures::channel::oneshot;
use parking_lot::Mutex;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use std::sync::Arc;

enum BlockRead {
    Done(Result<Option<Bytes>>),
    Hashing(Entry, Bytes, PendingHash),
}

#[derive(Default)]
struct ReadQueue {
    waiting: Vec<(Cid, oneshot::Sender<BlockRead>)>,
    has_thread: bool,
}

/// The reads of one download, on one thread. Several threads would overtake each other, which makes a hard disk
/// seek, and turns off the kernel's read-ahead.
#[derive(Default)]
pub(crate) struct SequentialReader(Arc<Mutex<ReadQueue>>);

impl SequentialReader {
    /// As [`BlockStore::get`]. The store must be the same in every call.
    pub async fn get(&self, store: &BlockStore, cid: Cid) -> Result<Option<Bytes>> {
        match self.enqueue(store, cid).await {
            Ok(BlockRead::Done(block)) => return block,
            Ok(BlockRead::Hashing(entry, data, sum)) => {
                if sum.await.as_ref() == Some(cid.hash()) {
                    store.shared.note_content(&entry, &data);
                    return Ok(Some(data));
                }
            }
            Err(oneshot::Canceled) => {}
        }
        let store = store.clone();
        runtime::unblock(move || store.get(&cid)).await
    }

    fn enqueue(&self, store: &BlockStore, cid: Cid) -> oneshot::Receiver<BlockRead> {
        let ((reply, read), mut queue) = (oneshot::channel(), self.0.lock());
        queue.waiting.push((cid, reply));
        if !std::mem::replace(&mut queue.has_thread, true) {
            let (store, queue) = (store.clone(), self.0.clone());
            runtime::spawn(runtime::unblock(move || while store.read_waiting(&queue) {})).detach();
        }
        read
    }
}

impl BlockStore {
    /// Returns false once the queue is empty.
    fn read_waiting(&self, queue: &Mutex<ReadQueue>) -> bool {
        let waiting = {
            let mut queue = queue.lock();
            queue.has_thread = !queue.waiting.is_empty();
            std::mem::take(&mut queue.waiting)
        };
        let had_work = !waiting.is_empty();
        for (cid, reply) in waiting.into_iter().filter(|(_, reply)| !reply.is_canceled()) {
            let large = self.find_large(&cid).and_then(|entry| {
                let data = self
                    .shared
                    .segment(entry.record.at.segment)
                    .ok()?
                    .read(cid.hash(), entry.record.at)
                    .ok()?;
                Some(BlockRead::Hashing(entry, data.clone(), hash_queue::submit_one(cid.hash().code(), data)))
            });
            // The download may have ended.
            let _ = reply.send(large.unwrap_or_else(|| BlockRead::Done(self.get(&cid))));
        }
        had_work
    }

    fn find_large(&self, cid: &Cid) -> Option<Entry> {
        self.find(cid).ok()?.filter(|entry| entry.record.at.len as usize >= MIN_THREAD_BYTES)
    }

    /// As [`BlockStore::verify`], for the first few of these blocks, as long as they are large and lie one after the
    /// other. Returns the intact ones.
    pub(crate) fn verify_adjacent(&self, cids: &mut dyn Iterator<Item = &Cid>) -> Vec<(Cid, Bytes)> {
        let (mut blocks, mut bytes, mut end) = (Vec::new(), 0, None);
        let mut read = |cid: &Cid| {
            let record = self.find_large(cid)?.record;
            if end
                .replace((record.at.segment, record.span().end))
                .is_some_and(|end| end != (record.at.segment, record.span().start))
            {
                return None;
            }
            self.shared.close_if_deleted(record.at.segment).ok()?;
            let segment = self.shared.segment(record.at.segment).ok()?;
            segment.reload(cid.hash(), record.at);
            let data = segment.read(cid.hash(), record.at);
            segment.evict(cid.hash(), record.at);
            Some((*cid, data.ok()?))
        };
        while let Some(block) = cids.next().filter(|_| bytes < BATCH_BYTES).and_then(&mut read) {
            bytes += block.1.len();
            blocks.push(block);
        }
        let verdicts =
            hash::which_match(&Vec::from_iter(blocks.iter().map(|(cid, data)| (cid.hash(), &data[..]))));
        blocks.into_iter().zip(verdicts).filter_map(|(block, is_intact)| is_intact.then_some(block)).collect()
    }
}
