//! An upper peer releases the upload holds of its lower cluster (`upload_hold`), once that cluster has the pins.
//!
//! The order makes a release safe: read the tokens, see that no upload is undecided, have the pins recorded, and release
//! by those tokens. An upload that begins meanwhile changes a token. Nothing is stored here, so a restart loses nothing.

use super::garbage::{PAGE, PINS_AT_ONCE, VERIFY_TIMEOUT};
use super::PinService;
use crate::placement::repin::CollectionGuard;
use crate::rpc::cid_of;
use bytes::Bytes;
use cid::Cid;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Backoff};
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_ipfs::unixfs::links_of;
use pinfold_ipfs::{LocalPinOutcome, OnMissingBlock};
use pinfold_state::store::changes::ChangeMark;
use pinfold_state::{Pin, PinMode, PinType};
use pinfold_tracker::{plan, TrackerStatus};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// After an upload, the tracker usually pins it within this time, so that the lower cluster need not be asked twice.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// The lower cluster is asked this often even without uploads, because a board with a hold may have been off.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Failures in a row before the first warning, and between warnings. The first few may wait for a verification.
const WARN_AFTER: u32 = 4;
const WARN_EVERY: u32 = 120;

/// No pin that is unchanged since `mark` needs the hold of any of these lower boards.
#[derive(Default)]
pub(super) struct CheckedPins {
    mark: Option<ChangeMark>,
    boards: BTreeSet<String>,
    /// The last token of this peer's own hold. A put from above that has changed it may be for any pin.
    own_token: u64,
}

impl PinService {
    pub(super) async fn keep_releasing_holds(self: Arc<Self>) {
        let (mut backoff, mut failures) = (Backoff::new(FIRST_PAUSE, LONGEST_PAUSE), 0_u32);
        while self.local.ipfs.embedded().is_none() {
            let began = Instant::now();
            let attempt = if self.local.ipfs.is_cluster().await == Ok(true) {
                self.release_lower_holds().await
            } else {
                Ok(())
            };
            failures = if attempt.is_ok() { 0 } else { failures.saturating_add(1) };
            if let Err(error) = attempt {
                let is_news = failures % WARN_EVERY == WARN_AFTER;
                let level = if is_news { log::Level::Warn } else { log::Level::Debug };
                log::log!(target: "cluster", level, "cannot release upload holds in the lower cluster: {error}");
                // An attempt may have read all pins.
                runtime::sleep(began.elapsed()).await;
            }
            let ended = runtime::timeout(backoff.pause(), "", async {
                self.uploads.ended.wait().await;
                Ok(())
            });
            backoff.note(ended.await.is_ok());
            runtime::sleep(FIRST_PAUSE).await;
        }
    }

    /// Call it for the blocks of each upload. Adding content again need not change its pin, which the lower cluster may
    /// have lost.
    pub fn note_uploaded<'a>(&self, blocks: impl IntoIterator<Item = &'a Cid>) {
        if self.local.ipfs.embedded().is_none() {
            for cid in blocks.into_iter().filter(|cid| !matches!(self.local.find(cid), Ok(None))) {
                self.local.state.touch_pin(&cid.to_bytes());
            }
        }
    }

    /// Whether every board of a lower cluster protects this peer's uploads from its own collections.
    pub(super) async fn lower_cluster_holds_uploads(&self) -> bool {
        self.local.ipfs.release_upload_holds(&[]).await.is_ok_and(|holds| holds.is_on_all_boards)
    }

    pub(super) async fn release_lower_holds(&self) -> Result<()> {
        let mut checked = self.checked.lock().await;
        let holds = self.local.ipfs.release_upload_holds(&[]).await?;
        if holds.tokens.is_empty() {
            return Ok(());
        }
        let own_hold = self.upload_hold.clone();
        let own_token = runtime::unblock(move || own_hold.last_token()).await;
        let is_busy = self.uploads.has_uploads() || self.has_upload_hold().await?;
        // Without a majority, an upload stays undecided, and the log should say so. One from before a restart may have
        // been committed without this peer.
        if is_busy || checked.mark.is_none() {
            self.local.catch_up().await?;
        }
        if is_busy {
            return Ok(());
        }
        // A board that was off may have a hold for any pin.
        let since = checked
            .mark
            .filter(|_| holds.boards.is_subset(&checked.boards) && own_token == checked.own_token);
        *checked = CheckedPins {
            mark: self.record_pins_since(since, &holds.boards).await?,
            boards: holds.boards,
            own_token,
        };
        self.local.ipfs.release_upload_holds(&holds.tokens).await.map(drop)
    }

    /// Makes sure that the lower cluster would not collect the last copy of a pin that has changed. Returns the next mark.
    async fn record_pins_since(
        &self,
        mark: Option<ChangeMark>,
        boards: &BTreeSet<String>,
    ) -> Result<Option<ChangeMark>> {
        let (now, changed) = self.local.state.pin_changes(mark).map(|found| (found.now, found.keys)).unzip();
        let changed = changed.flatten();
        // One listing is cheaper than a question about each pin.
        let is_compared = changed.is_none();
        if is_compared {
            self.compare_with_daemon().await?;
        }
        let mut pages =
            changed.map_or_else(|| self.local.pages_of_pins(PAGE, |pins| pins), |keys| self.pages_of(keys));
        let mut guard = CollectionGuard::new(&self.placement, VERIFY_TIMEOUT);
        while let Some(pins) = pages.try_next().await? {
            let checks = stream::iter(pins).map(|pin| async move {
                Ok::<_, Error>(self.needs_hold(&pin, boards, is_compared).await?.then_some(pin.cid))
            });
            let found: Vec<_> = checks.buffer_unordered(PINS_AT_ONCE).try_collect().await?;
            let cids = Vec::from_iter(found.into_iter().flatten());
            let releasable = guard.releasable(&cids).await?;
            if let Some(cid) = cids.iter().find(|cid| !releasable.contains(cid)) {
                return Err(Error::conflict(format!(
                    "that cluster has no pin of {cid}, and no other board has verified a copy: check that it has a majority \
                     and room, or remove that pin"
                )));
            }
        }
        Ok(now)
    }

    fn pages_of(&self, keys: BTreeSet<Vec<u8>>) -> BoxStream<'static, Result<Vec<Pin>>> {
        let local = self.local.clone();
        let pages = stream::iter(keys).chunks(PAGE).then(move |keys| {
            let local = local.clone();
            runtime::unblock(move || {
                keys.iter().filter_map(|key| local.find(&cid_of(key).ok()?).transpose()).collect()
            })
        });
        pages.boxed()
    }

    /// Whether a pin may be an upload that only a hold protects. Every upload includes its root, so other content, which may
    /// be dead, keeps no hold.
    async fn needs_hold(&self, pin: &Pin, boards: &BTreeSet<String>, is_compared: bool) -> Result<bool> {
        let (ipfs, cid, is_here) = (&self.local.ipfs, &pin.cid, plan::is_here(pin, &self.local.me));
        let is_all_inline = inline_content(cid).is_some_and(|block| {
            pin.mode == PinMode::Direct
                || links_of(cid, &Bytes::copy_from_slice(block)).is_ok_and(|links| links.is_empty())
        });
        if pin.kind == PinType::Meta
            || is_all_inline
            || is_here && self.record_below(pin, is_compared).await?
        {
            return Ok(false);
        }
        if let Some(root) = ipfs.find_held_block(cid).await? {
            if let Some(board) = boards.difference(&root.boards).next() {
                return Err(Error::unavailable(format!(
                    "its board {board} does not say whether it has {cid}"
                )));
            }
            if !root.is_held {
                return Ok(false);
            }
        }
        Ok(!plan::covers(ipfs.pin_state(cid).await?, pin.mode, None))
    }

    /// Returns whether the lower cluster has the pin now. Without a fresh comparison, the tracker's record may be from before
    /// somebody unpinned it there.
    async fn record_below(&self, pin: &Pin, is_compared: bool) -> Result<bool> {
        let tracker = self.local.tracker();
        if is_compared && tracker.cached_status(&pin.cid)?.0.status == TrackerStatus::Pinned {
            return Ok(true);
        }
        let outcome = tracker.pin_if_here(&pin.cid, pin.mode, OnMissingBlock::LeaveToCluster).await?;
        Ok(matches!(outcome, LocalPinOutcome::Pinned | LocalPinOutcome::Recorded))
    }
}
