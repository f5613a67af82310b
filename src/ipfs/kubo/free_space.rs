//! Whether the daemon's repository has room for more.
//!
//! Kubo knows its `Datastore.StorageMax` only when it collects garbage (and then only if it was told to do that by
//! itself): it goes on pinning beyond it until the disk is full. So we ask for the size before something new comes, and
//! now and then while it comes. What is there already costs nothing and may be pinned all the same.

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

/// A size counts for so long, unless what came since may have filled the rest: many small pins ask once.
const FRESH: Duration = Duration::from_secs(1);
/// How long the daemon may take to tell it.
const ASK: Duration = Duration::from_secs(10);

/// The size as it was last told, if it was, and the bytes that came since.
#[derive(Default)]
pub(super) struct RepoSpace {
    told: Mutex<Option<(Instant, Option<RepoStat>)>>,
    came: AtomicU64,
}

fn is_full(stat: RepoStat, more: u64) -> bool {
    stat.storage_max > 0 && stat.repo_size.saturating_add(more) >= stat.storage_max
}

impl RepoSpace {
    /// So many bytes came, or were there.
    pub(super) fn take(&self, bytes: u64) {
        self.came.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Kubo {
    /// # Errors
    /// [`pinfold_base::Kind::Full`] when the repository has reached its limit. One that does not tell is not full.
    pub(super) async fn must_have_room(&self) -> Result<()> {
        let mut told = self.room.told.lock().await;
        if let Some((at, stat)) = *told {
            let came = self.room.came.load(Ordering::Relaxed);
            if at.elapsed() < FRESH && stat.is_none_or(|stat| !is_full(stat, came)) {
                return Ok(());
            }
        }
        self.room.came.store(0, Ordering::Relaxed);
        let stat = runtime::timeout(ASK, "", self.repo_stat()).await.ok();
        *told = Some((Instant::now(), stat));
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

    /// The same before a pin, which needs no room when all of it is there; whether it may need some.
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
