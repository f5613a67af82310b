//! What the tracker does about damage that the IPFS node reports.
//!
//! A damaged copy gets the record [`AttemptOutcome::Damaged`]. The node still has its pin, so only a
//! successful repair clears that record. Until then the copy is not counted.

use super::plan::{self, AttemptOutcome, TrackerRecord};
use super::queue::Op;
use super::rows::TableReader;
use super::runner::{report, Inner, Tracker};
use super::scan::ScanKind;
use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed, Notify};
use pinfold_ipfs::Damage;
use pinfold_state::store::Table;
use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::Arc;
use std::time::Duration;

/// Reports that may wait for the tracker.
const REPORTS: usize = 256;
/// How long `recover` waits for a verification. A longer one continues in the background.
const VERIFY_WAIT: Duration = Duration::from_secs(5);
/// Verifications that `recover` runs at once.
pub(super) const VERIFICATIONS: usize = 4;

/// Blocks found damaged and blocks repaired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DamageCounts {
    pub found: u64,
    pub repaired: u64,
}

#[derive(Default)]
pub(super) struct UnreportedDamage {
    tally: Mutex<DamageCounts>,
    grown: Notify,
}

/// Collects the copies that are found to be damaged while it exists.
#[derive(Default)]
pub struct DamageWatch(Mutex<HashSet<Cid>>);

impl DamageWatch {
    pub fn take(&self) -> HashSet<Cid> {
        std::mem::take(&mut self.0.lock())
    }
}

/// Handles the node's damage reports for as long as the future is polled.
pub(super) fn listen(inner: Arc<Inner>) -> impl std::future::Future<Output = ()> {
    let (sender, reports) = async_channel::bounded(REPORTS);
    inner.ipfs.report_damage_to(sender);
    async move {
        while let Ok(first) = reports.recv().await {
            let waiting = std::iter::from_fn(|| reports.try_recv().ok()).take(REPORTS);
            let mut blocks_are_back = false;
            for damage in std::iter::once(first).chain(waiting) {
                match damage {
                    Damage::Pin(cid) => report(inner.mark_damaged(&cid)),
                    Damage::Blocks { found, repaired } => {
                        let mut tally = inner.untallied.tally.lock();
                        tally.found += found;
                        tally.repaired += repaired;
                        inner.untallied.grown.notify();
                        blocks_are_back |= repaired > 0;
                    }
                }
            }
            if blocks_are_back {
                let worker = inner.clone();
                report(runtime::unblock(move || worker.retry_repairs()).await);
            }
            inner.wake();
        }
    }
}

impl Inner {
    /// Stops counting a copy, and replaces any running job for it with a repair.
    fn mark_damaged(&self, cid: &Cid) -> Result<()> {
        let key = cid::key(cid);
        if !self.is_wanted(&key)? {
            return Ok(());
        }
        log::warn!(target: "pintracker", "{cid}: this copy lacks a block; repairing it");
        let record = TrackerRecord::failed(AttemptOutcome::Damaged, Timestamp::now(), 0, "fetching it again");
        // Under both locks, so that no job ends or starts between the record and the offer.
        let mut running = self.running.lock();
        let mut queue = self.queue.lock();
        self.put_record(&key, Some(&record))?;
        self.has_new_damage.store(true, Relaxed);
        if let Some(watch) = self.damage_watch.lock().upgrade() {
            watch.0.lock().insert(*cid);
        }
        queue.offer(key.clone(), Op::Pin, true, 1, self.now());
        drop(queue);
        running.remove(&key);
        Ok(())
    }

    /// Queues the repairs that wait for their back-off: the block that they lacked may be back.
    fn retry_repairs(&self) -> Result<()> {
        self.for_each_damaged(|key| self.requeue(key, ScanKind::Everything).map(drop))
    }

    /// Scans all records. Blocking.
    fn for_each_damaged(&self, mut visit: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let mut records = TableReader::new(self.store.clone(), Table::Local);
        while let Some((key, value)) = records.next_row()? {
            if TrackerRecord::decode(&key, &value)?.is_damaged() {
                visit(&key)?;
            }
        }
        Ok(())
    }
}

impl Tracker {
    /// Verifies the copy of a CID, if this peer has one. When this returns, a damaged copy no longer counts.
    #[boxed]
    pub async fn verify(&self, cid: &Cid) -> Result<()> {
        let inner = &self.inner;
        let key = cid::key(cid);
        let is_held = inner.record(&key)?.is_some_and(|record| record.is_held());
        let Some(pin) = inner.pin(&key)?.filter(|pin| is_held && plan::is_here(pin, &inner.me)) else {
            return Ok(());
        };
        // The node reports the damage too, but that report may arrive after this returns.
        if !inner.ipfs.verify(cid, pin.mode).await? {
            inner.mark_damaged(cid)?;
            inner.wake();
        }
        Ok(())
    }

    /// Starts [`Tracker::verify`], but waits only briefly, so that a remote caller does not time out.
    pub(super) async fn verify_briefly(&self, cid: Cid) {
        let turn = self.inner.verifications.acquire_arc().await;
        let tracker = self.clone();
        let mut verifying = runtime::spawn(async move {
            let _turn = turn;
            if let Err(error) = tracker.verify(&cid).await {
                log::warn!(target: "pintracker", "cannot verify {cid}: {error}");
            }
        });
        smol::future::or(&mut verifying, runtime::sleep(VERIFY_WAIT)).await;
        verifying.detach();
    }

    /// Whether the copy of a pin waits for a repair.
    pub fn is_damaged(&self, key: &[u8]) -> Result<bool> {
        Ok(self.inner.record(key)?.is_some_and(|record| record.is_damaged()))
    }

    /// Ends any earlier watch.
    pub fn watch_damage(&self) -> Arc<DamageWatch> {
        let watch = Arc::default();
        *self.inner.damage_watch.lock() = Arc::downgrade(&watch);
        watch
    }

    /// How many of this peer's copies wait for a repair.
    #[boxed]
    pub async fn damaged_copies(&self) -> Result<u64> {
        let inner = self.inner.clone();
        runtime::unblock(move || {
            let mut count = 0;
            inner.for_each_damaged(|_| {
                count += 1;
                Ok(())
            })?;
            Ok(count)
        })
        .await
    }

    /// What the node has reported since the last call.
    pub fn take_tally(&self) -> DamageCounts {
        std::mem::take(&mut self.inner.untallied.tally.lock())
    }

    /// Returns when [`Tracker::take_tally`] may have something new.
    #[boxed]
    pub async fn wait_tally(&self) {
        self.inner.untallied.grown.wait().await;
    }
}
