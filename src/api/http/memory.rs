//! A request's share of the peer's memory budget, from before its work begins until its response has been
//! sent.
//!
//! The sizes here are what a request needs with its smallest buffers. Larger ones are reserved block by
//! block.

use super::large_blocks::BlockMemory;
use super::query::Query;
use super::Response;
use bytes::Bytes;
use hyper::header::{HeaderMap, HeaderValue, CONTENT_LENGTH, RETRY_AFTER};
use hyper::http::Extensions;
use hyper::StatusCode;
use parking_lot::Mutex;
use pinfold_base::budget::{self, Consumer, Priority, Reservation, BUDGET};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_ipfs::unixfs::Chunker;
use std::future::Future;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;
use std::time::Duration;

/// The block that is being sent and the end of the one before, or the pages of a listing.
pub const DOWNLOAD: usize = 576 << 10;
/// Blocks and a listing at once.
pub const ARCHIVE: usize = 768 << 10;
/// One block at each step from the socket to the disk.
const UPLOAD_BLOCKS: usize = 8;
const UPLOAD: usize = UPLOAD_BLOCKS * (256 << 10);
/// The assumed block size of a CAR file: the largest that `ipfs add` makes.
const CAR_BLOCK: usize = 1 << 20;
/// What the shortest transfer needs besides its content.
const OVERHEAD: usize = 32 << 10;
/// An entry of a folder that is being copied.
const PACKED_ENTRY: usize = 256;
/// The entries of a copy go to a temporary file, so this is for the walk, the sort and one log entry.
const COPY: usize = 4 << 20;

/// Long, because a user's own parallel transfers may be what they are waiting for.
const USER_WAIT: Duration = Duration::from_secs(600);
const VISITOR_WAIT: Duration = Duration::from_secs(30);
/// Once a user has waited this long, visitors' transfers are cut off even if they are not stalled.
const EVICT_VISITORS_AFTER: Duration = Duration::from_secs(10);
const RETRY_SECONDS: HeaderValue = HeaderValue::from_static("10");

static WAITING_USERS: AtomicUsize = AtomicUsize::new(0);
static WAITING_VISITORS: AtomicUsize = AtomicUsize::new(0);

/// Counts a request while it waits.
struct WaitGuard(&'static AtomicUsize);

impl Drop for WaitGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Whether a stalled client must yield its memory to a waiting request. Users never yield to visitors.
pub(super) fn must_give_way(is_visitor: bool) -> bool {
    WAITING_USERS.load(Ordering::Relaxed) > 0 || is_visitor && WAITING_VISITORS.load(Ordering::Relaxed) > 0
}

/// Whether the transfer of a visitor has to end, because it could keep a user waiting for hours.
pub fn must_visitor_leave() -> bool {
    WAITING_USERS.load(Ordering::Relaxed) > 0 && BUDGET.do_visitors_delay_a_user(EVICT_VISITORS_AFTER)
}

/// `count * each`, saturating.
pub fn times(count: u64, each: usize) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX).saturating_mul(each)
}

pub fn for_download(size: u64) -> usize {
    times(size, 1).saturating_add(OVERHEAD).min(DOWNLOAD)
}

pub fn for_upload(length: u64) -> usize {
    times(length, 2).saturating_add(OVERHEAD).min(UPLOAD)
}

/// For an upload whose query may ask for larger blocks.
pub fn for_add(length: u64, query: &Query) -> usize {
    let block = match query.get("format") {
        Some("car") => CAR_BLOCK,
        _ => query.get("chunker").and_then(|text| Chunker::parse(text).ok()).map_or(0, Chunker::longest),
    };
    times(length, 2).min(UPLOAD_BLOCKS * block).max(for_upload(length))
}

pub fn for_copy(files: u64) -> usize {
    times(files, PACKED_ENTRY).min(COPY)
}

/// The declared length of the body, or `u64::MAX` if it is unknown.
pub fn body_length(headers: &HeaderMap) -> u64 {
    headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok()).unwrap_or(u64::MAX)
}

/// An extension of every request. Clones share one reservation.
#[derive(Clone)]
pub struct RequestMemory(Arc<SharedMemory>);

struct SharedMemory {
    share: Mutex<MemoryShare>,
    blocks: BlockMemory,
}

struct MemoryShare {
    reservation: Reservation,
    priority: Priority,
    was_refused: bool,
}

impl Default for RequestMemory {
    fn default() -> RequestMemory {
        let share = MemoryShare { reservation: BUDGET.empty(), priority: Priority::User, was_refused: false };
        RequestMemory(Arc::new(SharedMemory { share: Mutex::new(share), blocks: BlockMemory::default() }))
    }
}

impl RequestMemory {
    pub fn of(request: &Extensions) -> RequestMemory {
        request.get().cloned().unwrap_or_default()
    }

    /// Call this or [`RequestMemory::mark_as_visitor`] before anything is reserved.
    pub(super) fn charge_to(&self, consumer: Consumer) {
        self.0.share.lock().reservation = BUDGET.empty_for(Some(consumer));
    }

    /// All visitors with the same link, or from the same address, have one share.
    pub fn mark_as_visitor(&self, source: impl Hash) {
        self.charge_to(BuildHasherDefault::<DefaultHasher>::new().hash_one(source));
        self.0.share.lock().priority = Priority::Visitor;
    }

    pub(super) fn consumer(&self) -> Option<Consumer> {
        self.0.share.lock().reservation.consumer()
    }

    /// Resizes the reservation, if that is possible without waiting.
    pub fn try_reserve(&self, bytes: usize) -> bool {
        let share = &mut *self.0.share.lock();
        share.reservation.try_resize(share.priority, bytes)
    }

    /// Resizes the reservation. It is released before waiting, so that requests cannot deadlock.
    #[boxed]
    pub async fn reserve(&self, bytes: usize) -> Result<()> {
        if self.try_reserve(bytes) {
            return Ok(());
        }
        self.try_reserve(0);
        let reservation = self.wait_for(BUDGET.reserve(self.consumer(), self.priority(), bytes)).await?;
        self.0.share.lock().reservation = reservation;
        Ok(())
    }

    /// Waits for memory, and refuses the request if none comes.
    pub(super) async fn wait_for<T>(&self, grant: impl Future<Output = Option<T>>) -> Result<T> {
        let (limit, waiting) =
            if self.is_visitor() { (VISITOR_WAIT, &WAITING_VISITORS) } else { (USER_WAIT, &WAITING_USERS) };
        waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = WaitGuard(waiting);
        let granted = runtime::timeout(limit, "memory", async { Ok(grant.await) }).await;
        granted.ok().flatten().ok_or_else(|| self.refuse())
    }

    /// The error for a request that gets no memory, or has to give it up.
    pub fn refuse(&self) -> Error {
        self.0.share.lock().was_refused = true;
        Error::unavailable("this board is busy with other transfers: try again in a moment")
    }

    pub(super) fn blocks(&self) -> &BlockMemory {
        &self.0.blocks
    }

    pub(super) fn priority(&self) -> Priority {
        self.0.share.lock().priority
    }

    pub(crate) fn is_visitor(&self) -> bool {
        self.priority() == Priority::Visitor
    }

    pub fn was_refused(&self) -> bool {
        self.0.share.lock().was_refused
    }

    /// Gives a refusal the same status in every API.
    pub(super) fn mark_refusal(&self, response: &mut Response) {
        // A handler may have done without what was refused, such as a block that it read ahead.
        if self.was_refused() && !response.status().is_success() {
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            response.headers_mut().insert(RETRY_AFTER, RETRY_SECONDS);
        }
    }

    /// Keeps a chunk of the response charged to the budget until it has been sent, which may be long after
    /// the body stream has ended.
    pub(super) fn until_sent(&self, piece: Bytes) -> Bytes {
        if piece.len() <= OVERHEAD {
            return piece;
        }
        self.0.share.lock().reservation.cover(piece.len().saturating_sub(self.blocks().bytes()));
        budget::attach(piece, self.clone())
    }
}
