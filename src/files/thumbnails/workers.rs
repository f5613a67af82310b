//! Makes thumbnails for what was uploaded through this board, and deletes those of files that are gone for
//! good.

use super::cache::CacheKey;
use super::{PictureOwner, PictureSource, Thumbnails, QUEUE_TIMEOUT};
use async_trait::async_trait;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_ipfs::slow_disk;
use pinfold_state::tree::{Lookup as _, DISCARDED, ROOT};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::Arc;
use std::time::Duration;

const EXTENSIONS: [&str; 5] = [".jpg", ".jpeg", ".png", ".webp", ".gif"];
/// Many programs upload under a temporary name, and rename the file afterwards.
const UPLOAD_DELAY: Duration = Duration::from_secs(2);
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A clean-up lists the whole cache, so the next one waits this many times as long as it took, within these
/// bounds.
const CLEANUP_PAUSE: (u32, Duration, Duration) = (100, Duration::from_secs(3), Duration::from_secs(60));

pub(crate) fn start(thumbnails: &Arc<Thumbnails>) -> [smol::Task<()>; 2] {
    let workers = &thumbnails.local.workers;
    [workers.start(UploadWorker(thumbnails.clone())), workers.start(CleanupWorker(thumbnails.clone()))]
}

struct UploadWorker(Arc<Thumbnails>);

#[async_trait]
impl Worker for UploadWorker {
    fn name(&self) -> String {
        "thumbnails".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        loop {
            let age = self.0.uploads.lock().front().map(|(at, _)| at.elapsed());
            match age {
                None => self.0.upload_queued.wait().await,
                Some(age) if age >= UPLOAD_DELAY && Arc::strong_count(&self.0.requests) == 1 => return,
                Some(_) => runtime::sleep(BUSY_POLL_INTERVAL).await,
            }
        }
    }

    async fn work(&mut self) -> Result<()> {
        let Some((_, id)) = self.0.uploads.lock().pop_front() else { return Ok(()) };
        let Some(file) = self.0.local.tree().path_to(id)?.filter(|path| path.area() == ROOT) else {
            return Ok(());
        };
        let name = file.node.name.to_ascii_lowercase();
        let is_picture = EXTENSIONS.iter().any(|extension| name.ends_with(extension));
        let Some(cid) = file.node.cid().filter(|_| is_picture) else { return Ok(()) };
        let blocks = slow_disk::reader(self.0.local.ipfs())?;
        let source = PictureSource { blocks, cid, size: file.node.size, owner: PictureOwner::Entry(id) };
        let making = Box::pin(self.0.get(&source, true));
        runtime::timeout(2 * QUEUE_TIMEOUT, "making the thumbnail of an upload", making).await.map(drop)
    }
}

struct CleanupWorker(Arc<Thumbnails>);

#[async_trait]
impl Worker for CleanupWorker {
    fn name(&self) -> String {
        "thumbnail-cleanup".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        let Some(last) = last else { return };
        while self.0.checked_at.load(SeqCst) == u64::MAX {
            self.0.stored.wait().await;
        }
        loop {
            runtime::sleep((last.took * CLEANUP_PAUSE.0).clamp(CLEANUP_PAUSE.1, CLEANUP_PAUSE.2)).await;
            if self.0.checked_at.load(SeqCst) != self.0.applied_index() {
                return;
            }
        }
    }

    async fn work(&mut self) -> Result<()> {
        let (thumbnails, applied) = (self.0.clone(), self.0.applied_index());
        self.0.checked_at.store(u64::MAX, SeqCst);
        let clean = move || thumbnails.cache.retain(|key, owner| thumbnails.is_kept(key, owner) == Ok(true));
        if runtime::unblock(clean).await > 0 {
            self.0.checked_at.fetch_min(applied, SeqCst);
        }
        Ok(())
    }
}

impl Thumbnails {
    /// Whether the owner still keeps the picture, if only in Removed.
    fn is_kept(&self, key: CacheKey, owner: PictureOwner) -> Result<bool> {
        match owner {
            PictureOwner::Pin(root) => Ok(self.local.find(&root)?.is_some()),
            PictureOwner::Entry(id) => Ok(self.local.tree().path_to(id)?.is_some_and(|path| {
                let is_same_content = path.node.cid().is_some_and(|cid| CacheKey::of(&cid) == key);
                is_same_content && path.area() != DISCARDED && path.node.keeper.is_some()
            })),
        }
    }
}
