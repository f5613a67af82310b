//! Listings of pins, newest first: one entry per request for the pinning service API, one per name for
//! people.
//!
//! Pins are stored, and their statuses collected from the boards, in CID order. So a listing scans all pins
//! once and records each request's creation time and pin. All pages are served from that index: reading a
//! million pins ten at a time costs one scan, not a hundred thousand. A listing that excludes files needs no
//! scan as long as the other pins are few.
//!
//! Paging is by time (`before`), and many clients have only millisecond precision. So a page never ends in
//! the middle of a millisecond, even if it then exceeds the limit. Pins that did not come from a request have
//! whole-second timestamps; the fraction is derived from their CID.

mod filter;

pub(super) use filter::{NameMatching, RequestFilter};

use cid::Cid;
use futures::StreamExt;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_cluster::{Cluster, ReplicaSummary, RequestStatus};
use pinfold_files::PinView;
use pinfold_state::{Pin, PinRequest};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a listing is kept for its next pages.
const CACHE_TTL: Duration = Duration::from_secs(60);
/// Maximum number of cached listings, and hence of clients that can page efficiently at once.
const MAX_LISTINGS: usize = 4;
/// Maximum total entries in cached listings, about 50 bytes each. The newest listing is kept regardless of
/// size.
const MAX_CACHED_ENTRIES: usize = 1_000_000;
/// While the state is unchanged, a listing is reused for this multiple of the time it took to build. That
/// bounds the load from polling.
const REUSE_FACTOR: u32 = 10;
/// In nanoseconds.
const MILLISECOND: i64 = 1_000_000;
/// Maximum number of concurrent status queries.
const STATUSES_AT_ONCE: usize = 8;

#[derive(Clone, Debug)]
pub(super) struct ListingQuery {
    /// Only requests for these; empty: for any.
    pub(super) cids: Vec<Cid>,
    pub(super) wanted: RequestFilter,
    /// Only requests created before this time.
    pub(super) before: Option<Timestamp>,
    pub(super) limit: usize,
}

pub(super) fn request_of(pin: &Pin, id: u64, pins: &PinView) -> Option<PinRequest> {
    let uncovered = pins.without_upper_pin(pin);
    let pin = uncovered.as_ref().unwrap_or(pin);
    match id {
        0 => (!pin.only_requested || pins.is_listed_entry(pin)).then(|| PinRequest::own(pin)),
        id => pin.requests.iter().find(|request| request.id == id).cloned(),
    }
}

/// One request on the list.
#[derive(Clone, Copy)]
struct ListedRequest {
    /// Nanoseconds since 1970.
    created: i64,
    /// Where the key of its pin begins in [`Listing::keys`].
    at: u32,
    length: u8,
    summary: ReplicaSummary,
}

struct Listing {
    wanted: RequestFilter,
    /// The keys of the pins, one after the other.
    keys: Vec<u8>,
    /// Newest first.
    entries: Vec<ListedRequest>,
    /// The applied log index at which it was built.
    applied: u64,
    made: Instant,
    took: Duration,
}

pub(super) struct FoundPin {
    pub(super) pin: Pin,
    pub(super) request: PinRequest,
    pub(super) summary: ReplicaSummary,
}

pub(super) struct CountedPage {
    /// The number of requests on this and all later pages.
    pub(super) count: usize,
    pub(super) found: Vec<FoundPin>,
    /// How many of the whole listing have each status.
    pub(super) totals: BTreeMap<&'static str, usize>,
}

pub(super) fn totals(statuses: impl Iterator<Item = RequestStatus> + Clone) -> BTreeMap<&'static str, usize> {
    RequestStatus::ALL
        .map(|(status, name)| (name, statuses.clone().filter(|other| *other == status).count()))
        .into()
}

impl Listing {
    fn of(wanted: RequestFilter, applied: u64) -> Listing {
        let (keys, entries) = (Vec::new(), Vec::new());
        Listing { wanted, keys, entries, applied, made: Instant::now(), took: Duration::ZERO }
    }

    fn add(&mut self, cid: &Cid, created: &[Timestamp], summary: ReplicaSummary) -> Result<()> {
        if created.is_empty() || !self.wanted.accepts_status(summary.status) {
            return Ok(());
        }
        let key = cid.to_bytes();
        let place = (u32::try_from(self.keys.len()), u8::try_from(key.len()));
        let (Ok(at), Ok(length)) = place else {
            return Err(Error::too_large("too many pins for one listing: filter by name or CID"));
        };
        self.keys.extend(key);
        let entries = created.iter().map(|at| at.unix_nanos());
        self.entries.extend(entries.map(|created| ListedRequest { created, at, length, summary }));
        Ok(())
    }

    fn finish(&mut self) {
        self.entries.sort_unstable_by_key(|entry| std::cmp::Reverse((entry.created, entry.at)));
        self.took = self.made.elapsed();
    }

    /// Returns the number of requests on this and all later pages, and the page.
    fn page(
        &self,
        pins: &PinView,
        before: Option<Timestamp>,
        limit: usize,
        status: Option<RequestStatus>,
    ) -> Result<(usize, Vec<FoundPin>)> {
        let before = before.map_or(i64::MAX, Timestamp::unix_nanos);
        let begin = self.entries.partition_point(|entry| entry.created >= before);
        let (mut found, mut gone) = (Vec::<FoundPin>::new(), 0);
        let rest = self.entries[begin..]
            .iter()
            .filter(|entry| status.is_none_or(|status| entry.summary.steady_status() == status));
        let left = if status.is_some() { rest.clone().count() } else { self.entries.len() - begin };
        for entry in rest {
            let is_newer = |found: &FoundPin| {
                let created = found.request.created.unix_nanos();
                created.div_euclid(MILLISECOND) > entry.created.div_euclid(MILLISECOND)
            };
            // `found` is sorted newest first: if its first entry is in this millisecond, all are.
            if found.len() >= limit && found.first().is_some_and(is_newer) {
                let whole = found.iter().rposition(is_newer);
                found.truncate(whole.map_or(0, |last| last + 1));
                break;
            }
            match self.find(pins, entry)? {
                Some(request) => found.push(request),
                None => gone += 1,
            }
        }
        let count = if found.is_empty() { 0 } else { left - gone };
        Ok((count, found))
    }

    /// A request as it is now; `None` when it has ended.
    fn find(&self, pins: &PinView, entry: &ListedRequest) -> Result<Option<FoundPin>> {
        let at = entry.at as usize;
        let cid = Cid::try_from(&self.keys[at..at + usize::from(entry.length)])
            .map_err(|e| Error::internal(format!("the listing contains a damaged CID: {e}")))?;
        let Some(pin) = pins.find(&cid)? else { return Ok(None) };
        let own = request_of(&pin, 0, pins).filter(|own| own.created.unix_nanos() == entry.created);
        let asked = || pin.requests.iter().find(|known| known.created.unix_nanos() == entry.created).cloned();
        Ok(own.or_else(asked).map(|request| FoundPin { pin, request, summary: entry.summary }))
    }
}

/// A cache of the listings that clients are paging through.
pub(super) struct Listings {
    cluster: Cluster,
    kept: Arc<Mutex<Vec<Arc<Listing>>>>,
    /// Ensures that only one listing is built at a time.
    making: smol::lock::Mutex<()>,
}

impl Listings {
    pub(super) fn new(cluster: Cluster) -> Self {
        Listings { cluster, kept: Arc::default(), making: smol::lock::Mutex::new(()) }
    }

    /// Returns the number of requests on this and all later pages, and the page.
    pub(super) async fn page(&self, pins: &PinView, part: ListingQuery) -> Result<(usize, Vec<FoundPin>)> {
        let listing = match part.cids.is_empty() {
            true => self.of_all(pins, &part, part.before.is_some()).await?,
            false => Arc::new(Listings::of_some(pins, &part).await?),
        };
        let pins = pins.clone();
        runtime::unblock(move || listing.page(&pins, part.before, part.limit, None)).await
    }

    /// A page for a live view, where later pages are as fresh as the first. All statuses share one listing.
    pub(super) async fn counted_page(
        &self,
        pins: &PinView,
        part: ListingQuery,
        status: Option<RequestStatus>,
    ) -> Result<CountedPage> {
        let (listing, pins) = (self.of_all(pins, &part, false).await?, pins.clone());
        runtime::unblock(move || {
            let (count, found) = listing.page(&pins, part.before, part.limit, status)?;
            Ok(CountedPage {
                count,
                found,
                totals: totals(listing.entries.iter().map(|entry| entry.summary.steady_status())),
            })
        })
        .await
    }

    async fn of_some(pins: &PinView, part: &ListingQuery) -> Result<Listing> {
        let mut listing = Listing::of(part.wanted.clone(), 0);
        let mut cids = part.cids.clone();
        cids.sort_unstable();
        cids.dedup();
        let found = cids.iter().map(|cid| pins.find(cid)).collect::<Result<Vec<_>>>()?;
        let asked = found.into_iter().flatten().map(|pin| async move {
            let info = pins.status(&pin.cid, false).await?;
            let summary = pins.replica_summary(&pin, &info);
            Ok::<_, Error>((pin, summary))
        });
        let mut asked = futures::stream::iter(asked).buffered(STATUSES_AT_ONCE);
        while let Some((pin, summary)) = asked.next().await.transpose()? {
            listing.add(&pin.cid, &part.wanted.of(&pin, pins), summary)?;
        }
        listing.finish();
        Ok(listing)
    }

    async fn of_all(&self, pins: &PinView, part: &ListingQuery, may_be_stale: bool) -> Result<Arc<Listing>> {
        let _turn = self.making.lock().await;
        let applied = self.cluster.local().consensus().status().applied;
        let fits = |listing: &&Arc<Listing>| {
            let age = listing.made.elapsed();
            let same = listing.applied == applied && age < listing.took.saturating_mul(REUSE_FACTOR);
            listing.wanted == part.wanted && age < CACHE_TTL && (may_be_stale || same)
        };
        if let Some(listing) = self.kept.lock().iter().rfind(fits) {
            return Ok(listing.clone());
        }
        let mut listing = Listing::of(part.wanted.clone(), applied);
        let (wanted, view) = (part.wanted.clone(), pins.clone());
        let make = move |pin: &Pin| {
            Some((pin.cid, wanted.of(pin, &view))).filter(|(_, created)| !created.is_empty())
        };
        let plain = if part.wanted.files_of.is_none() { pins.plain_with_summaries().await? } else { None };
        let mut pages = match plain {
            Some(plain) => {
                let page = plain.iter().filter_map(|(pin, summary)| Some((make(pin)?, *summary)));
                futures::stream::iter([Ok(page.collect())]).boxed()
            }
            None => pins.with_summaries(make).await?,
        };
        while let Some(page) = pages.next().await.transpose()? {
            for ((cid, created), summary) in page {
                listing.add(&cid, &created, summary)?;
            }
        }
        let listing = runtime::unblock(move || {
            listing.finish();
            Arc::new(listing)
        })
        .await;
        self.keep(listing.clone());
        Ok(listing)
    }

    fn keep(&self, listing: Arc<Listing>) {
        let mut kept = self.kept.lock();
        kept.retain(|old| old.wanted != listing.wanted);
        kept.push(listing);
        while kept.len() > 1
            && (kept.len() > MAX_LISTINGS
                || kept.iter().map(|l| l.entries.len()).sum::<usize>() > MAX_CACHED_ENTRIES)
        {
            kept.remove(0);
        }
        let kept = Arc::downgrade(&self.kept);
        runtime::spawn(async move {
            runtime::sleep(CACHE_TTL).await;
            if let Some(kept) = kept.upgrade() {
                kept.lock().retain(|listing| listing.made.elapsed() < CACHE_TTL);
            }
        })
        .detach();
    }
}
