//! Whether the daemon's repository has room for more.
//!
//! Kubo uses `Datastore.StorageMax` only for automatic garbage collection, if that is enabled, and otherwise
//! keeps pinning until the disk is full. So we check the size before adding content, and periodically while
//! it arrives. Content that is already stored needs no space and can always be pinned.

use super::http::arg;
use super::Kubo;
use crate::{Ipfs, RepoStat};
use cid::Cid;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use smol::lock::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long the size is cached, so that many small pins share one query. It is refreshed sooner if the bytes
/// added since could have filled the repository.
const CACHE_TTL: Duration = Duration::from_secs(1);
const STAT_TIMEOUT: Duration = Duration::from_secs(10);

/// The last reported size, and the bytes added since.
#[derive(Default)]
pub(super) struct RepoSpace {
    cached: Mutex<Option<(Instant, Option<RepoStat>)>>,
    added: AtomicU64,
}

fn is_full(stat: RepoStat, more: u64) -> bool {
    stat.storage_max > 0 && stat.repo_size.saturating_add(more) >= stat.storage_max
}

impl RepoSpace {
    /// Counts bytes as added, although the daemon may already have had them.
    pub(super) fn take(&self, bytes: u64) {
        self.added.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Kubo {
    /// # Errors
    /// [`pinfold_base::Kind::Full`] if the repository has reached its limit. If its size is unknown, it
    /// counts as not full.
    pub(super) async fn must_have_room(&self) -> Result<()> {
        let mut cached = self.space.cached.lock().await;
        if let Some((at, stat)) = *cached {
            let added = self.space.added.load(Ordering::Relaxed);
            if at.elapsed() < CACHE_TTL && stat.is_none_or(|stat| !is_full(stat, added)) {
                return Ok(());
            }
        }
        self.space.added.store(0, Ordering::Relaxed);
        let stat = runtime::timeout(STAT_TIMEOUT, "", self.repo_stat()).await.ok();
        *cached = Some((Instant::now(), stat));
        match stat.filter(|stat| is_full(*stat, 0)) {
            None => Ok(()),
            Some(stat) => Err(Error::full(here(format!(
                "the repository of the IPFS daemon at {} has reached its limit: {} of {} bytes (Datastore.StorageMax). \
                 Unpin something and run `pinfold ipfs gc`, or raise the limit there",
                self.client.shown(),
                stat.repo_size,
                stat.storage_max
            )))),
        }
    }

    /// Like [`Kubo::must_have_room`], but accepts a DAG that is already stored. Returns whether pinning it
    /// may need space.
    pub(super) async fn must_have_room_for(&self, cid: &Cid) -> Result<bool> {
        let Err(full) = self.must_have_room().await else { return Ok(true) };
        match self.has_all_of(cid).await {
            true => Ok(false),
            false => Err(full),
        }
    }

    /// Whether the daemon has all of a DAG itself.
    async fn has_all_of(&self, cid: &Cid) -> bool {
        let path = format!("dag/stat?{}&offline=true&progress=false", arg("arg", &cid.to_string()));
        let limit = self.config.ipfs_request_timeout;
        match self.client.call(&path, limit).await {
            Ok(reply) => reply.json::<serde_json::Value>(limit).await.is_ok(),
            Err(_) => false,
        }
    }
}
