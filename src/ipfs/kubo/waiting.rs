//! Tells a pin that waits for blocks that nobody has from one that is only slow.

use super::answers::{PinsAnswer, WantlistAnswer};
use super::{errors, pin_path, Kubo};
use crate::{Ipfs as _, LocalPinOutcome, OnMissingBlock, PinProgress, StoredDag};
use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_base::types::PinMode;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// After this long without progress, a pin of stored content may lack a block. Kubo reports twice a second.
const SUSPECT_AFTER: Duration = Duration::from_secs(1);

impl Kubo {
    /// See [`crate::Ipfs::pin_if_here`].
    pub(super) async fn pin_stored(
        &self,
        cid: &Cid,
        mode: PinMode,
        on_missing: OnMissingBlock,
    ) -> Result<LocalPinOutcome> {
        // Kubo drops the pin of a damaged copy when it fails to pin that again.
        if self.is_pinned(cid, PinMode::Recursive).await? {
            return Ok(LocalPinOutcome::Pinned);
        }
        let is_cluster = self.is_cluster().await?;
        let begun = self.begin_pin("&offline=true", cid, mode).await;
        let has_begun = begun.is_ok();
        if has_begun && on_missing == OnMissingBlock::LeaveToCluster && is_cluster {
            return Ok(LocalPinOutcome::Recorded);
        }
        let last_progress = Arc::new(Mutex::new(Instant::now()));
        let noted = last_progress.clone();
        let progress: PinProgress = Arc::new(move |_| *noted.lock() = Instant::now());
        let pinning = async { self.follow_pin(begun?, cid, false, &progress).await };
        let giving_up = async {
            if on_missing != OnMissingBlock::GiveUpAtOnce {
                until_stalled(&last_progress).await;
            }
            if on_missing != OnMissingBlock::Wait
                && matches!(self.read_stored_blocks(cid, mode).await, Ok(StoredDag::Incomplete(_)))
            {
                return Err(Error::timeout(format!("a block of {cid} is missing")));
            }
            std::future::pending().await
        };
        match smol::future::or(pinning, giving_up).await {
            Ok(()) => Ok(LocalPinOutcome::Pinned),
            Err(error) if error.kind() == Kind::Unavailable => Err(error),
            // A lower cluster records a pin before it reports progress. Asked for none, it answers right after that, even if
            // its boards fail at once.
            Err(_) if is_cluster => {
                let limit = self.config.ipfs_request_timeout;
                let is_recorded =
                    has_begun || self.ask::<PinsAnswer>(&pin_path(cid, mode), limit).await.is_ok();
                Ok(if is_recorded { LocalPinOutcome::Recorded } else { LocalPinOutcome::Refused })
            }
            Err(error) if error.kind() == Kind::Timeout => Ok(LocalPinOutcome::TimedOut),
            Err(error) if errors::is_disk_error(&error) => Ok(LocalPinOutcome::DiskError),
            Err(_) => Ok(LocalPinOutcome::Refused),
        }
    }

    /// See [`crate::Ipfs::is_fetching_in_vain`].
    pub(super) async fn gets_no_wanted_block(&self, period: Duration) -> Result<bool> {
        let (mut wanted, began) = (self.wantlist().await?, Instant::now());
        while !wanted.is_empty() && began.elapsed() < period {
            runtime::sleep(SUSPECT_AFTER).await;
            let before = std::mem::replace(&mut wanted, self.wantlist().await?);
            // The blocks of a cancelled pin leave the list too.
            for cid in before.difference(&wanted) {
                if self.read_stored_blocks(cid, PinMode::Direct).await? != StoredDag::Incomplete(*cid) {
                    return Ok(false);
                }
            }
        }
        Ok(!wanted.is_empty())
    }

    async fn wantlist(&self) -> Result<HashSet<Cid>> {
        Ok(self
            .ask::<WantlistAnswer>("bitswap/wantlist", self.config.ipfs_request_timeout)
            .await?
            .into_cids())
    }
}

/// Reading the blocks of every pin would take much longer than pinning them.
async fn until_stalled(last_progress: &Mutex<Instant>) {
    let time_to_stall = || SUSPECT_AFTER.checked_sub(last_progress.lock().elapsed());
    while let Some(left) = time_to_stall() {
        runtime::sleep(left).await;
    }
}
