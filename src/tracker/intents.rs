//! Keeps a crash before a record is flushed from leaking a pin in IPFS.
//!
//! Only what has a record is ever unpinned, so a CID gets the record [`AttemptOutcome::Intended`] before IPFS
//! is asked. That usually needs no flush. While the pin's own row is unflushed, the two reach the disk
//! together, and until then the log has the entry, from which [`restore_intents`] writes the record again.
//! For older pins, one flush covers all that are waiting.

use super::plan::{self, AttemptOutcome, TrackerRecord};
use super::queue::{Job, Key, Op, PendingOp};
use super::runner::{Inner, Tracker};
use cid::Cid;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_ipfs::{LocalPinOutcome, OnMissingBlock};
use pinfold_state::store::{RowState, StateStore, Table, WriteBatch};
use pinfold_state::{Pin, PinMode};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

const REPLAY_POLL: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Intents {
    /// Held while the intents of all waiting pins are written and flushed.
    flushing: Arc<smol::lock::Mutex<()>>,
    /// Queued pins that have an intent but have not been sent to IPFS. Bounded by the queue.
    unasked: Mutex<HashSet<Key>>,
}

fn intent() -> TrackerRecord {
    TrackerRecord::failed(AttemptOutcome::Intended, Timestamp::now(), 0, "")
}

/// Takes the writes of a log entry that `store` has not applied, and records that IPFS may have their pins.
pub fn restore_intents(store: &dyn StateStore, me: &PeerId, entry: &WriteBatch) -> Result<()> {
    for write in &entry.writes {
        let (Table::Pins, key, Some(pin)) = write else { continue };
        if store.get(Table::Local, key)?.is_none() && plan::is_here(&Pin::decode(pin)?, me) {
            store.write(WriteBatch::new(
                vec![(Table::Local, key.clone(), Some(intent().encode(key)))],
                None,
            ))?;
        }
    }
    Ok(())
}

impl Tracker {
    /// Calls [`pinfold_ipfs::Ipfs::pin_if_here`] now, ahead of the queue, for a pin that is allocated here.
    #[boxed]
    pub async fn pin_if_here(
        &self,
        cid: &Cid,
        mode: PinMode,
        on_missing: OnMissingBlock,
    ) -> Result<LocalPinOutcome> {
        let (inner, key) = (&self.inner, cid::key(cid));
        if !inner.is_wanted(&key)? {
            return Ok(LocalPinOutcome::Refused);
        }
        inner.make_durable(&key, &inner.record_asked(&key)?).await?;
        let outcome = inner.ipfs.pin_if_here(cid, mode, on_missing).await;
        // An unpin may have overtaken the call.
        inner.record_asked(&key)?;
        if !inner.is_wanted(&key)? {
            inner.leave(&key)?;
            inner.wake();
        }
        outcome
    }
}

impl Inner {
    /// Returns the record of a job's CID, after making sure that the CID would still have one after a crash.
    pub(super) async fn record_intent(self: &Arc<Self>, job: &Job) -> Result<TrackerRecord> {
        let record = self.record_or_intent(job)?;
        self.make_durable(&job.key, &record).await?;
        self.intents.unasked.lock().remove(&job.key);
        Ok(record)
    }

    async fn make_durable(self: &Arc<Self>, key: &[u8], record: &TrackerRecord) -> Result<()> {
        let is_durable = || self.store.row_state(Table::Local, key) == RowState::Durable;
        if record.achieved == AttemptOutcome::Intended && !self.is_only_in_log(key)? && !is_durable() {
            let (turn, inner) = (self.intents.flushing.lock_arc().await, self.clone());
            if !is_durable() {
                runtime::unblock(move || {
                    // Move the guard into the closure, which keeps running if this job is cancelled.
                    let _turn = turn;
                    inner.write_intents().and_then(|()| inner.store.flush())
                })
                .await?;
            }
        }
        Ok(())
    }

    /// Returns the record of a CID that IPFS is asked to pin without a job. Only an unpin deletes it.
    fn record_asked(&self, key: &[u8]) -> Result<TrackerRecord> {
        let _queue = self.queue.lock();
        self.intents.unasked.lock().remove(key);
        self.record(key)?.map_or_else(|| self.put_record(key, Some(&intent())).map(|()| intent()), Ok)
    }

    fn record_or_intent(&self, job: &Job) -> Result<TrackerRecord> {
        let queue = self.queue.lock();
        match self.record(&job.key)? {
            Some(record) => Ok(record),
            None if queue.is_current(job) => self.put_record(&job.key, Some(&intent())).map(|()| intent()),
            None => Err(Error::cancelled("the pin was replaced")),
        }
    }

    /// Whether the pin is allocated here and its row is still buffered, so that a restart would replay its
    /// entry.
    fn is_only_in_log(&self, key: &[u8]) -> Result<bool> {
        Ok(self.store.row_state(Table::Pins, key) == RowState::Buffered && self.is_wanted(key)?)
    }

    pub(super) fn is_wanted(&self, key: &[u8]) -> Result<bool> {
        Ok(self.pin(key)?.is_some_and(|pin| plan::is_here(&pin, &self.me)))
    }

    /// Waits until the log that this peer started with is applied or overwritten. Until then a record may be
    /// ahead of its pin.
    pub(super) async fn wait_for_replay(&self) {
        while self.is_replaying() {
            runtime::sleep(REPLAY_POLL).await;
        }
    }

    pub(super) fn is_replaying(&self) -> bool {
        let applied = self.store.applied();
        applied.index < self.log_end.index && applied.term <= self.log_end.term
    }

    fn write_intents(&self) -> Result<()> {
        let mut keys = self.queue.lock().keys();
        keys.retain(|key| !self.intents.unasked.lock().contains(key));
        let intent = intent();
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

    /// Cancels a queued pin that was never sent to IPFS, and deletes its intent.
    pub(super) fn withdraw_intent(&self, key: &[u8]) -> Result<()> {
        let mut queue = self.queue.lock();
        let was_unasked = self.intents.unasked.lock().remove(key);
        let is_waiting = was_unasked && queue.get(key).is_some_and(PendingOp::is_waiting_pin);
        if is_waiting && self.record(key)?.is_some_and(|record| record.achieved == AttemptOutcome::Intended) {
            queue.cancel(key);
            self.put_record(key, None)?;
        }
        Ok(())
    }
}
