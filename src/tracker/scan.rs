//! Scans of state and records: what finds everything that events, retries and the queue have lost.
//!
//! [`adopt`] takes in what IPFS has pinned anyway, before anything is queued. [`catch_up`] looks for what no attempt has
//! settled yet, at the start, after lost events, every `state_sync_interval`, and when the queue had no room; it stops as
//! soon as there is no room and goes on from there the next time, so that a million new pins cost two walks and not
//! hundreds. What failed is left to its back-off: without that, an IPFS that is down would be asked again and again as fast
//! as it refuses. [`look`] asks IPFS what it really has and corrects the records by it; [`mend`] also queues what IPFS
//! turned out to have lost or kept. [`repair`] queues whatever is not as it should be, failures included. All work page by
//! page: none holds a blocking thread, a read transaction or a lock for the length of a table.

use super::plan::{self, TrackerRecord};
use super::queue::{EnqueueResult, Key};
use super::rows::{StatusRow, TableReader};
use super::runner::{start_jobs, Inner};
use cid::Cid;
use futures::StreamExt;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::types::TrackerStatus;
use pinfold_ipfs::IpfsPin;
use pinfold_state::store::Table;
use pinfold_state::PinMode;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

/// Rows handled in one go on a blocking thread.
const PAGE: usize = 1_000;
/// Questions about single CIDs that are asked at once.
const CONFIRM_AT_ONCE: usize = 8;
/// How long pins wait to be queued until IPFS has listed what it has.
const LISTING: Duration = Duration::from_secs(60);
/// Listed pins that are looked up among the records in one go.
const LISTED_PAGE: usize = 1_000;

/// What a scan queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScanKind {
    /// What has not been tried since it was last wanted; failures wait for their back-off.
    Unsettled,
    /// Whatever is not as it should be.
    Everything,
}

/// Where scans go on the next time.
#[derive(Debug, Default)]
pub(super) struct ScanCursor {
    /// [`catch_up`] had no room after this key of this table.
    unsettled: Option<(Table, Option<Key>)>,
    /// [`repair`] had no room after this pin: the next one begins there, so that each failure has its turn.
    refused: Option<Key>,
}

/// What IPFS has pinned of what we have records of, eight bytes for each: what else it has may be any number of pins
/// of others, and is none of our business. A collision of two hashes can only hide a missing pin until the next
/// comparison, which hashes differently.
struct PinnedSet {
    hasher: RandomState,
    recursive: HashSet<u64>,
    direct: HashSet<u64>,
}

impl PinnedSet {
    async fn ask(inner: &Arc<Inner>) -> Result<PinnedSet> {
        // One list at a time: for a large repository it is the dearest question there is.
        let _turn = inner.listing.lock().await;
        let mut held =
            PinnedSet { hasher: RandomState::new(), recursive: HashSet::new(), direct: HashSet::new() };
        let mut pages = inner.ipfs.list_pins().await?.ready_chunks(LISTED_PAGE);
        while let Some(page) = pages.next().await {
            let page = page.into_iter().collect::<Result<Vec<_>>>()?;
            let worker = inner.clone();
            held = runtime::unblock(move || held.take(&worker, page)).await?;
        }
        Ok(held)
    }

    fn take(mut self, inner: &Inner, page: Vec<(Cid, PinMode)>) -> Result<PinnedSet> {
        for (cid, mode) in page {
            let key = cid.to_bytes();
            if inner.store.get(Table::Local, &key)?.is_some() || inner.adopt(&key, mode)? {
                let hash = self.hasher.hash_one(&key);
                match mode {
                    PinMode::Recursive => self.recursive.insert(hash),
                    PinMode::Direct => self.direct.insert(hash),
                };
            }
        }
        Ok(self)
    }

    fn state(&self, key: &[u8]) -> IpfsPin {
        let hash = self.hasher.hash_one(key);
        if self.recursive.contains(&hash) {
            IpfsPin::Recursive
        } else if self.direct.contains(&hash) {
            IpfsPin::Direct
        } else {
            IpfsPin::Unpinned
        }
    }
}

#[derive(Default)]
struct ScanPage {
    /// The last key, to go on after; `None` at the end of the table.
    last: Option<Key>,
    queued: Vec<StatusRow>,
    /// Records that IPFS's list contradicts, and those in error, in order.
    suspects: Vec<SuspectRecord>,
    /// There was no room for the row after this key.
    full: Option<Option<Key>>,
}

/// A record that is worth a look.
struct SuspectRecord {
    key: Key,
    /// IPFS's list contradicts it; otherwise it is only in error.
    contradicted: bool,
}

impl Inner {
    /// One page of the records, from the one after `after` on: those that IPFS's list contradicts, and those in error.
    fn suspects(&self, mut after: Option<Key>, held: &PinnedSet) -> Result<ScanPage> {
        let mut rows = TableReader::after(self.store.clone(), Table::Local, after.clone());
        let mut page = ScanPage::default();
        for _ in 0..PAGE {
            let Some((key, value)) = rows.next_row()? else {
                page.last = None;
                return Ok(page);
            };
            let (record, pin) = (TrackerRecord::decode(&key, &value)?, self.pin(&key)?);
            let contradicted =
                plan::correct(pin.as_ref(), &self.me, Some(&record), held.state(&key)).is_some();
            if contradicted || !record.is_held() {
                page.suspects.push(SuspectRecord { key: key.clone(), contradicted });
            }
            after = Some(key);
            page.last.clone_from(&after);
        }
        Ok(page)
    }

    /// One page of a table, from the row after `after` on. A scan for what is unsettled ends where there is no room.
    fn page(&self, table: Table, mut after: Option<Key>, scan: ScanKind) -> Result<ScanPage> {
        let mut rows = TableReader::after(self.store.clone(), table, after.clone());
        let mut page = ScanPage::default();
        for _ in 0..PAGE {
            let Some((key, _)) = rows.next_row()? else {
                page.last = None;
                return Ok(page);
            };
            let offer = match table {
                Table::Local => {
                    // What belongs here is found by its pin.
                    match self.pin(&key)?.is_some_and(|p| plan::is_here(&p, &self.me)) {
                        true => None,
                        false => self.requeue(&key, scan)?,
                    }
                }
                _ => {
                    let offer = self.requeue(&key, scan)?;
                    if offer == Some(EnqueueResult::Queued) {
                        page.queued.push(self.row_of(key.clone())?.0);
                    }
                    offer
                }
            };
            if offer == Some(EnqueueResult::Full) && page.full.is_none() {
                page.full = Some(after.clone());
                if scan == ScanKind::Unsettled {
                    return Ok(page);
                }
            }
            after = Some(key);
            page.last.clone_from(&after);
        }
        Ok(page)
    }
}

/// Takes in what IPFS has already of what is wanted here, so that only the rest is queued: after a move from another
/// cluster that is nearly everything. A node that does not answer is asked again by the next comparison.
pub(super) async fn adopt(inner: &Arc<Inner>) {
    if inner.store.count(Table::Local) < inner.store.count(Table::Pins) {
        if let Err(error) = runtime::timeout(LISTING, "the list of pins", PinnedSet::ask(inner)).await {
            log::debug!(target: "pintracker", "IPFS does not list its pins yet: {error}");
        }
    }
}

/// Queues what no attempt has settled, as far as there is room.
pub(super) async fn catch_up(inner: &Arc<Inner>) -> Result<()> {
    let begin = inner.spot.lock().unsettled.take();
    let in_the_middle = begin.is_some();
    let (table, mut after) = begin.unwrap_or((Table::Local, None));
    let tables: &[Table] = if table == Table::Local { &[Table::Local, Table::Pins] } else { &[Table::Pins] };
    for table in tables.iter().copied() {
        loop {
            let (worker, from) = (inner.clone(), after.take());
            let page = runtime::unblock(move || worker.page(table, from, ScanKind::Unsettled)).await?;
            start_jobs(inner);
            if let Some(spot) = page.full {
                inner.spot.lock().unsettled = Some((table, spot));
                // There may be room again by now.
                inner.wake();
                return Ok(());
            }
            after = page.last;
            if after.is_none() {
                break;
            }
        }
    }
    if in_the_middle {
        // What did not fit while this was under way may lie before where it began.
        inner.queue.lock().ask_for_scan();
        inner.wake();
    }
    Ok(())
}

/// Compares the records with what IPFS really has, and corrects them. Those that were corrected, and those in error,
/// are told to `found` in order; when it is closed, the comparison ends.
pub(super) async fn look(inner: &Arc<Inner>, found: Option<&async_channel::Sender<StatusRow>>) -> Result<()> {
    compare(inner, found, false).await
}

/// Compares, and puts right at once what others have changed in IPFS. What failed waits for its turn.
pub(super) async fn mend(inner: &Arc<Inner>) -> Result<()> {
    compare(inner, None, true).await
}

async fn compare(
    inner: &Arc<Inner>,
    found: Option<&async_channel::Sender<StatusRow>>,
    mends: bool,
) -> Result<()> {
    let held = Arc::new(PinnedSet::ask(inner).await?);
    let (mut after, mut missing) = (None, 0u64);
    loop {
        let (worker, held) = (inner.clone(), held.clone());
        let page = runtime::unblock(move || worker.suspects(after, &held)).await?;
        let looks = page.suspects.into_iter().map(|suspect| confirm(inner, suspect));
        let mut looks = futures::stream::iter(looks).buffered(CONFIRM_AT_ONCE);
        while let Some(looked) = looks.next().await {
            let Some((row, corrected)) = looked? else { continue };
            let is_missing = row.status == TrackerStatus::UnexpectedlyUnpinned;
            missing += u64::from(corrected && is_missing);
            // Missing it may have been found by a question about its status, too.
            if mends && (corrected || is_missing) {
                inner.requeue(&row.key, ScanKind::Everything)?;
            }
            if let Some(found) = found {
                if found.send(row).await.is_err() {
                    return Ok(());
                }
            }
        }
        drop(looks);
        if mends {
            start_jobs(inner);
        }
        after = page.last;
        if after.is_none() {
            if missing > 0 {
                log::warn!(target: "pintracker", "no longer pinned in IPFS: {missing} of our pin(s)");
            }
            return Ok(());
        }
    }
}

/// Looks, and then queues everything that is not as it should be. Each pin that is queued is told to `found`.
pub(super) async fn repair(
    inner: &Arc<Inner>,
    found: Option<&async_channel::Sender<StatusRow>>,
) -> Result<()> {
    look(inner, None).await?;
    retry(inner, found).await
}

/// The same from the records alone.
pub(super) async fn retry(
    inner: &Arc<Inner>,
    found: Option<&async_channel::Sender<StatusRow>>,
) -> Result<()> {
    let mut after = None;
    loop {
        let worker = inner.clone();
        let page = runtime::unblock(move || worker.page(Table::Local, after, ScanKind::Everything)).await?;
        start_jobs(inner);
        after = page.last;
        if after.is_none() {
            break;
        }
    }
    // From where there was no room the last time to the end, then from the beginning to there; but whoever reads what
    // was found wants it in order.
    let refused = inner.spot.lock().refused.take();
    let middle = refused.filter(|_| found.is_none());
    let mut ranges = vec![(middle.clone(), None)];
    if middle.is_some() {
        ranges.push((None, middle));
    }
    for (mut after, until) in ranges {
        loop {
            let (worker, from) = (inner.clone(), after);
            let page = runtime::unblock(move || worker.page(Table::Pins, from, ScanKind::Everything)).await?;
            if let Some(spot) = page.full {
                inner.spot.lock().refused.get_or_insert(spot.unwrap_or_default());
            }
            start_jobs(inner);
            for row in page.queued {
                if let Some(found) = found {
                    let _ = found.send(row).await;
                }
            }
            after = page.last;
            if after.is_none() || until.is_some() && after > until {
                break;
            }
        }
    }
    Ok(())
}

/// The list is older than the record when a pin ended while it was read: asks again about this one CID. Its row, if it
/// was corrected (and whether it was) or is in error.
async fn confirm(inner: &Arc<Inner>, suspect: SuspectRecord) -> Result<Option<(StatusRow, bool)>> {
    let SuspectRecord { key, contradicted } = suspect;
    let Ok(cid) = Cid::try_from(key.as_slice()) else { return Ok(None) };
    let mut corrected = false;
    if contradicted {
        let state = inner.ipfs.pin_state(&cid).await?;
        corrected = inner.correct(&key, state)?;
    }
    let (row, _) = inner.row_of(key)?;
    let in_error = row.status.is_error() || row.status == TrackerStatus::UnexpectedlyUnpinned;
    Ok((corrected || in_error).then_some((row, corrected)))
}
