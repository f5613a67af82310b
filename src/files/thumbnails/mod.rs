//! The thumbnails that this board makes: one at a time, starting with those that somebody is waiting for. See
//! decision 58.
//!
//! | file | contents |
//! |---|---|
//! | `process` | running the decoder |
//! | `cache` | its results on disk |
//! | `workers` | thumbnails for new uploads; removing those of deleted files |

mod cache;
mod process;
pub(super) mod workers;

pub use cache::PictureOwner;

use super::Files;
use cache::{Cache, CacheKey};
use cid::Cid;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed, Notify};
use pinfold_ipfs::unixfs::{self, BlockGetter};
use pinfold_peer::local::LocalPeer;
use pinfold_state::tree::{Entry, EntryId};
use pinfold_thumbnail::{Failure, PictureInfo};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A picture of up to this many bytes is its own preview.
pub const SMALL_PICTURE: usize = 128 << 10;
/// How much of a file is searched for Exif data if it cannot be decoded.
const HEAD_BYTES: u64 = 256 << 10;
/// Further uploads get their thumbnails when somebody looks at them.
pub(super) const MAX_QUEUED_UPLOADS: usize = 4_096;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(90);

/// A file to examine. The caller's permission was checked when `blocks` was obtained.
pub struct PictureSource {
    pub blocks: Arc<dyn BlockGetter>,
    pub cid: Cid,
    pub size: u64,
    pub owner: PictureOwner,
}

pub(super) struct Thumbnails {
    local: Arc<LocalPeer>,
    cache: Arc<Cache>,
    /// Held while a child process runs.
    decoder: smol::lock::Mutex<()>,
    /// Visitors queue here first, so that a user waits for at most one of them.
    visitors: smol::lock::Mutex<()>,
    /// Cloned by every request that waits for a thumbnail.
    requests: Arc<()>,
    uploads: Mutex<VecDeque<(Instant, EntryId)>>,
    upload_queued: Notify,
    /// A log index at which all owners in the cache still existed, or `u64::MAX` if the cache is empty.
    checked_at: AtomicU64,
    stored: Notify,
}

pub(super) fn may_need_thumbnail(entry: &Entry) -> bool {
    !entry.is_folder() && entry.size > SMALL_PICTURE as u64
}

impl Thumbnails {
    pub fn new(local: &Arc<LocalPeer>) -> Arc<Thumbnails> {
        let cache = Arc::new(Cache::new(local.settings.folder.path().join("thumbnails")));
        let (decoder, visitors, requests, uploads, upload_queued, checked_at, stored) = Default::default();
        Arc::new(Thumbnails {
            local: local.clone(),
            cache,
            decoder,
            visitors,
            requests,
            uploads,
            upload_queued,
            checked_at,
            stored,
        })
    }

    pub fn queue_uploads(&self, entries: impl IntoIterator<Item = EntryId>) {
        let mut uploads = self.uploads.lock();
        for entry in entries.into_iter().take(MAX_QUEUED_UPLOADS - uploads.len()) {
            uploads.push_back((Instant::now(), entry));
            self.upload_queued.notify();
        }
    }

    fn applied_index(&self) -> u64 {
        self.local.state.applied().index
    }

    async fn cached(&self, key: CacheKey) -> Option<PictureInfo> {
        let cache = self.cache.clone();
        runtime::unblock(move || cache.get(key)).await
    }

    /// Returns `None` if the decoder stays busy for too long.
    async fn get(self: &Arc<Self>, source: &PictureSource, is_visitor: bool) -> Result<Option<PictureInfo>> {
        let (key, owner, seen_at) = (CacheKey::of(&source.cid), source.owner, self.applied_index());
        if let Some(info) = self.cached(key).await {
            return Ok(Some(info));
        }
        let _request = self.requests.clone();
        // Read before queueing, so that an unavailable file does not block other requests.
        let pieces = unixfs::cat_ahead(source.blocks.clone(), source.cid, Some(0..HEAD_BYTES), 1).await?;
        let head = pieces.map_ok(|piece| piece.to_vec()).try_concat().await?;
        let turn = async {
            let visitor = if is_visitor { Some(self.visitors.lock().await) } else { None };
            Ok((self.decoder.lock().await, visitor))
        };
        let Ok(_turn) = runtime::timeout(QUEUE_TIMEOUT, "waiting for the decoder", turn).await else {
            return Ok(None);
        };
        if let Some(info) = self.cached(key).await {
            return Ok(Some(info));
        }
        let (info, thumbnails) = (Box::pin(self.examine(source, head.into())).await?, self.clone());
        let store = move || {
            thumbnails.cache.put(key, owner, &info);
            // An entry may have been deleted even before `seen_at`, while its request was waiting for memory.
            let is_entry = matches!(owner, PictureOwner::Entry(_));
            thumbnails.checked_at.fetch_min(if is_entry { 0 } else { seen_at }, SeqCst);
            thumbnails.stored.notify();
            info
        };
        Ok(Some(runtime::unblock(store).await))
    }

    async fn examine(&self, source: &PictureSource, head: bytes::Bytes) -> Result<PictureInfo> {
        if !pinfold_thumbnail::is_picture(&head) {
            return Ok(Failure::Unsupported.into());
        }
        let (program, start) = (self.local.settings.own_program, || stream::iter([Ok(head.clone())]));
        let head_length = head.len() as u64;
        if pinfold_thumbnail::is_decodable(&head, source.size) {
            let rest = unixfs::cat(source.blocks.clone(), source.cid, Some(head_length..source.size)).await?;
            if let Some(info) = process::run(program, true, source.size, start().chain(rest).boxed()).await? {
                return Ok(info);
            }
        }
        Ok(process::run(program, false, head_length, start().boxed())
            .await?
            .unwrap_or(Failure::Damaged.into()))
    }
}

impl Files {
    /// A file's thumbnail and the date it was taken, or `None` if the board is too busy with other pictures.
    #[boxed]
    pub async fn picture_info(
        &self,
        source: &PictureSource,
        is_visitor: bool,
    ) -> Result<Option<PictureInfo>> {
        Box::pin(self.service.thumbnails.get(source, is_visitor)).await
    }
}
