//! Records that are durable before an IPFS daemon is asked to pin.
//!
//! Records are flushed lazily, and only what has a record is ever unpinned. A peer that is killed between the daemon's
//! pin and that flush would leave the pin behind for good, if the cluster drops it meanwhile. So a CID gets the record
//! [`Achieved::Intended`] first. One flush covers all the pins that are waiting.

use super::plan::{Achieved, Record};
use super::queue::{Key, Op, Pending};
use super::runner::Inner;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use std::collections::HashSet;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Intents {
    /// Whether intents were written since the last flush. Locked while they are written and flushed.
    unflushed: Arc<smol::lock::Mutex<bool>>,
    /// Waiting pins that have an intent, and that the daemon has not been asked for. No larger than the queue.
    unasked: Mutex<HashSet<Key>>,
}

impl Inner {
    /// Returns once this CID has a durable record.
    pub(super) async fn record_intent(self: &Arc<Self>, key: &[u8]) -> Result<()> {
        let mut unflushed = self.intents.unflushed.lock_arc().await;
        if *unflushed || self.record(key)?.is_none() {
            let inner = self.clone();
            // The lock travels along, because the work goes on when this job is cancelled.
            runtime::unblock(move || {
                *unflushed = true;
                inner.write_intents()?;
                inner.store.flush()?;
                *unflushed = false;
                Ok::<_, Error>(())
            })
            .await?;
        }
        self.intents.unasked.lock().remove(key);
        Ok(())
    }

    fn write_intents(&self) -> Result<()> {
        let mut keys = self.queue.lock().keys();
        keys.retain(|key| !self.intents.unasked.lock().contains(key));
        let intent = Record::failed(Achieved::Intended, Timestamp::now(), 0, "");
        for key in keys {
            // Under the queue's lock, so that the pin is neither cancelled nor concluded in between.
            let queue = self.queue.lock();
            if queue.get(&key).is_some_and(|pending| pending.op == Op::Pin) && self.record(&key)?.is_none() {
                self.put_record(&key, Some(&intent))?;
                self.intents.unasked.lock().insert(key);
            }
        }
        Ok(())
    }

    /// Cancels a waiting pin that the daemon never heard of, together with its intent.
    pub(super) fn withdraw_intent(&self, key: &[u8]) -> Result<()> {
        let mut queue = self.queue.lock();
        let was_unasked = self.intents.unasked.lock().remove(key);
        let is_waiting = was_unasked && queue.get(key).is_some_and(Pending::is_waiting_pin);
        if is_waiting && self.record(key)?.is_some_and(|record| record.achieved == Achieved::Intended) {
            queue.cancel(key);
            self.put_record(key, None)?;
        }
        Ok(())
    }
}
