//! Scans of the state and the records, which find the work that events, retries and the queue have missed.
//!
//! [`adopt`] records the pins that IPFS already has, before anything is queued.
//!
//! [`catch_up`] queues work that has not been attempted: at startup, after lost events, every
//! `state_sync_interval`, and after a queue overflow. It stops when the queue is full and resumes there, so
//! that a million new pins cost two passes rather than hundreds. It leaves failures to their back-off, or a
//! node that is down would be retried in a tight loop.
//!
//! [`reconcile`] corrects the records from what IPFS really has, and [`mend`] also queues work to undo
//! external changes. [`repair`] queues all outstanding work, including failures.
//!
//! All scans are paged: none holds a blocking thread, a read transaction or a lock for a whole table.

use super::plan::{self, TrackerRecord};
use super::queue::{EnqueueResult, Key};
use super::rows::{StatusRow, TableReader};
use super::runner::{start_jobs, Inner};
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::text::counted;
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
/// Concurrent lookups of single CIDs.
const CONFIRM_AT_ONCE: usize = 8;
/// The longest that queueing waits for IPFS to list its pins.
const LISTING_TIMEOUT: Duration = Duration::from_secs(60);
/// Listed pins that are looked up among the records in one go.
const LISTED_PAGE: usize = 1_000;

/// What a scan queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScanKind {
    /// Work that has not been attempted yet; failures wait for their back-off.
    Unsettled,
    /// Also failures, except those that are [dormant](super::dormancy).
    Due,
    /// All outstanding work, including failures.
    Everything,
}

/// Where the next scans resume.
#[derive(Debug, Default)]
pub(super) struct ScanCursor {
    /// The table and key after which [`catch_up`] found the queue full.
    unsettled: Option<(Table, Option<Key>)>,
    /// The pin after which [`repair`] found the queue full. Resuming there gives every failure its turn.
    pub(super) refused: Option<Key>,
}

/// The IPFS pins that we have records of, as 8-byte hashes. Foreign pins are left out, as there may be any
/// number of them. A collision can hide a missing pin only until the next comparison, which uses a new seed.
struct PinnedSet {
    hasher: RandomState,
    recursive: HashSet<u64>,
    direct: HashSet<u64>,
}

impl PinnedSet {
    async fn ask(inner: &Arc<Inner>) -> Result<PinnedSet> {
        // One listing at a time: on a large repository it is the most expensive call.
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
    /// The key to resume after; `None` at the end of the table.
    last: Option<Key>,
    queued: Vec<StatusRow>,
    /// Records that IPFS's list contradicts, and those in error, in order.
    suspects: Vec<SuspectRecord>,
    /// The queue was full at the row after this key.
    full: Option<Option<Key>>,
}

/// A record that needs to be checked.
struct SuspectRecord {
    key: Key,
    /// IPFS's list contradicts it; otherwise it is only in error.
    contradicted: bool,
}

impl Inner {
    /// Scans the page of records after `after` for those that contradict IPFS's list or are in error.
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

    /// Queues work for the page of a table after `after`. An `Unsettled` scan stops when the queue is full.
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
                    // The scan of the pin table covers CIDs that are allocated here.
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

/// The keys of a table after `after` that pass a test, which runs on the blocking pool.
pub(super) fn keys_where(
    inner: &Arc<Inner>,
    table: Table,
    after: Option<Key>,
    test: impl Fn(&Inner, &[u8]) -> Result<bool> + Copy + Send + 'static,
) -> BoxStream<'static, Result<Key>> {
    let inner = inner.clone();
    let pages = stream::try_unfold(after, move |after| {
        let inner = inner.clone();
        runtime::unblock(move || -> Result<_> {
            let rows = inner.store.scan(table, after.as_deref(), PAGE)?;
            let keys = rows.iter().filter_map(|(key, _)| {
                test(&inner, key).map(|passes| passes.then(|| key.clone())).transpose()
            });
            Ok(rows.last().map(|(last, _)| (stream::iter(Vec::from_iter(keys)), Some(last.clone()))))
        })
    });
    pages.try_flatten().boxed()
}

/// Records the wanted pins that IPFS already has, so that only the rest is queued. After a migration from
/// another cluster, it has nearly all of them. If the node does not answer, the next comparison does this.
pub(super) async fn adopt(inner: &Arc<Inner>) {
    if inner.store.count(Table::Local) < inner.store.count(Table::Pins) {
        if let Err(error) = runtime::timeout(LISTING_TIMEOUT, "the list of pins", PinnedSet::ask(inner)).await
        {
            log::debug!(target: "pintracker", "IPFS does not list its pins yet: {error}");
        }
    }
}

/// Queues work that has not been attempted, until the queue is full.
pub(super) async fn catch_up(inner: &Arc<Inner>) -> Result<()> {
    let begin = inner.cursor.lock().unsettled.take();
    let in_the_middle = begin.is_some();
    let (table, mut after) = begin.unwrap_or((Table::Local, None));
    let tables: &[Table] = if table == Table::Local { &[Table::Local, Table::Pins] } else { &[Table::Pins] };
    for table in tables.iter().copied() {
        loop {
            let (worker, from) = (inner.clone(), after.take());
            let page = runtime::unblock(move || worker.page(table, from, ScanKind::Unsettled)).await?;
            start_jobs(inner);
            if let Some(cursor) = page.full {
                inner.cursor.lock().unsettled = Some((table, cursor));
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
        // Keys before the resume point may have overflowed in the meantime.
        inner.queue.lock().ask_for_scan();
        inner.wake();
    }
    Ok(())
}

/// Corrects the records from what IPFS really has. Sends corrected and failed rows to `found` in order, and
/// stops if it is closed.
pub(super) async fn reconcile(
    inner: &Arc<Inner>,
    found: Option<&async_channel::Sender<StatusRow>>,
) -> Result<()> {
    compare(inner, found, false).await
}

/// Compares with IPFS and undoes external changes at once. Failures keep their back-off.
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
        let checks = page.suspects.into_iter().map(|suspect| confirm(inner, suspect));
        let mut checks = futures::stream::iter(checks).buffered(CONFIRM_AT_ONCE);
        while let Some(checked) = checks.next().await {
            let Some((row, corrected)) = checked? else { continue };
            let is_missing = row.status == TrackerStatus::UnexpectedlyUnpinned;
            missing += u64::from(corrected && is_missing);
            // A status query may already have marked it as missing.
            if mends && (corrected || is_missing) {
                inner.requeue(&row.key, ScanKind::Everything)?;
            }
            if let Some(found) = found {
                if found.send(row).await.is_err() {
                    return Ok(());
                }
            }
        }
        drop(checks);
        if mends {
            start_jobs(inner);
        }
        after = page.last;
        if after.is_none() {
            if missing > 0 {
                log::warn!(target: "pintracker", "no longer pinned in IPFS: {}", counted(missing, "pin"));
            }
            return Ok(());
        }
    }
}

/// Compares with IPFS, then queues all outstanding work. A user who asks for that gets each queued pin through
/// `found`, and only then are dormant pins included.
pub(super) async fn repair(
    inner: &Arc<Inner>,
    found: Option<&async_channel::Sender<StatusRow>>,
) -> Result<()> {
    reconcile(inner, None).await?;
    retry(inner, found).await
}

/// Like [`repair`], but without comparing with IPFS first.
pub(super) async fn retry(
    inner: &Arc<Inner>,
    found: Option<&async_channel::Sender<StatusRow>>,
) -> Result<()> {
    let (scan, mut after) = (found.map_or(ScanKind::Due, |_| ScanKind::Everything), None);
    loop {
        let worker = inner.clone();
        let page = runtime::unblock(move || worker.page(Table::Local, after, scan)).await?;
        start_jobs(inner);
        after = page.last;
        if after.is_none() {
            break;
        }
    }
    // Resume where the queue was last full and wrap around, unless a reader needs the rows in key order.
    let refused = inner.cursor.lock().refused.take();
    let middle = refused.filter(|_| found.is_none());
    let mut ranges = vec![(middle.clone(), None)];
    if middle.is_some() {
        ranges.push((None, middle));
    }
    for (mut after, until) in ranges {
        loop {
            let (worker, from) = (inner.clone(), after);
            let page = runtime::unblock(move || worker.page(Table::Pins, from, scan)).await?;
            if let Some(cursor) = page.full {
                inner.cursor.lock().refused.get_or_insert(cursor.unwrap_or_default());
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

/// Looks up a contradicted CID again, because a job may have finished during the listing. If the record was
/// corrected or is in error, returns its row and whether it was corrected.
async fn confirm(inner: &Arc<Inner>, suspect: SuspectRecord) -> Result<Option<(StatusRow, bool)>> {
    let SuspectRecord { key, contradicted } = suspect;
    let Ok(cid) = Cid::try_from(key.as_slice()) else { return Ok(None) };
    let mut corrected = false;
    if contradicted {
        let known = inner.record(&key)?;
        let state = inner.ipfs.pin_state(&cid).await?;
        corrected = inner.correct(&key, known.as_ref(), state).await?;
    }
    let (row, _) = inner.row_of(key)?;
    let in_error = row.status.is_error() || row.status == TrackerStatus::UnexpectedlyUnpinned;
    Ok((corrected || in_error).then_some((row, corrected)))
}
