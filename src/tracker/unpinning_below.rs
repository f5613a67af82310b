//! Keeps an unpin from overtaking the pins that take over its blocks, as when a folder's pin is split.
//!
//! A lower cluster collects garbage without asking this peer, so it must have those pins first.

use super::plan::AttemptOutcome;
use super::runner::{Inner, Tracker};
use cid::Cid;
use futures::{stream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::types::StatusFilter;
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_ipfs::unixfs::{links_of, may_link};
use pinfold_ipfs::{is_unsupported, Ipfs, LocalPinOutcome, OnMissingBlock};
use pinfold_state::store::changes::ChangeMark;
use pinfold_state::PinMode;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

const PINS_AT_ONCE: usize = 8;
const PAGE: usize = 500;
/// Blocks of refused pins that are remembered. With more, every pin counts as sharing one.
const MAX_BLOCKS: usize = 900_000;

/// The lower cluster has each pin of this peer that is unchanged since `mark`, except for the refused ones.
#[derive(Default)]
pub(super) struct RecordedPins {
    mark: Option<ChangeMark>,
    refused: HashMap<Cid, PinMode>,
    blocks: Arc<BlockSet>,
}

/// Fingerprints of multihashes, since a block is the same under either version of its CID.
#[derive(Default)]
struct BlockSet {
    hasher: RandomState,
    fingerprints: HashSet<u64>,
}

impl BlockSet {
    /// Returns whether there is room for more.
    fn insert(&mut self, cid: &Cid) -> bool {
        self.fingerprints.insert(self.hasher.hash_one(cid.hash()));
        self.fingerprints.len() < MAX_BLOCKS
    }

    fn may_contain(&self, cid: &Cid) -> bool {
        self.fingerprints.len() >= MAX_BLOCKS || self.fingerprints.contains(&self.hasher.hash_one(cid.hash()))
    }
}

/// Call it before each unpin. A lower cluster also keeps the blocks of a pin that has never been complete.
pub(super) async fn hand_over(inner: &Arc<Inner>, cid: &Cid) -> Result<()> {
    if !inner.ipfs.is_cluster().await? {
        return Ok(());
    }
    let blocks = Tracker { inner: inner.clone() }.record_waiting_pins().await?;
    let is_direct =
        inner.record(&cid.to_bytes())?.is_some_and(|record| record.achieved == AttemptOutcome::Direct);
    let mode = if is_direct { PinMode::Direct } else { PinMode::Recursive };
    // A full cluster refuses pins, and needs the other unpins to make room.
    if blocks.fingerprints.is_empty()
        || walk(&*inner.ipfs, *cid, mode, |block| !blocks.may_contain(block)).await?
    {
        return Ok(());
    }
    Err(Error::conflict(
        "this pin stays, because it shares blocks with a pin that the lower cluster refuses: see `pinfold status --filter \
         pin_error`",
    ))
}

/// Visits the blocks of a DAG, as far as the contacted board stores their parents, while `visit` returns true. Returns whether
/// it has reached the end.
async fn walk(
    ipfs: &dyn Ipfs,
    root: Cid,
    mode: PinMode,
    mut visit: impl FnMut(&Cid) -> bool,
) -> Result<bool> {
    let (mut waiting, mut followed) = (vec![root], HashSet::new());
    while let Some(cid) = waiting.pop() {
        if inline_content(&cid).is_none() && !visit(&cid) {
            return Ok(false);
        }
        if mode == PinMode::Direct || !may_link(&cid) || followed.contains(&cid) {
            continue;
        }
        match ipfs.get_block(&cid, false).await.and_then(|block| links_of(&cid, &block)) {
            Ok(links) if links.is_empty() => {}
            Ok(links) => {
                followed.insert(cid);
                waiting.extend(links);
            }
            Err(error) if error.kind() == Kind::NotFound || is_unsupported(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

impl Tracker {
    /// Returns the blocks of the pins that the lower cluster refuses.
    async fn record_waiting_pins(&self) -> Result<Arc<BlockSet>> {
        let mut recorded = self.inner.recorded_below.lock().await;
        let (now, changed) =
            self.inner.store.pin_changes(recorded.mark).map(|found| (found.now, found.keys)).unzip();
        let (changed, earlier) =
            (changed.flatten(), Vec::from_iter(recorded.refused.keys().map(Cid::to_bytes)));
        // An upload may have added to a refused pin.
        let may_have_grown = changed.as_ref().is_none_or(|keys| earlier.iter().any(|key| keys.contains(key)));
        let keys = if let Some(mut changed) = changed {
            changed.extend(earlier);
            stream::iter(changed).map(Ok).boxed()
        } else {
            let rows = self.rows(StatusFilter::parse("pin_queued,pinning,pin_error")?).pages(PAGE);
            rows.map_ok(|page| stream::iter(page).map(|row| Ok::<_, Error>(row.key))).try_flatten().boxed()
        };
        let attempts = keys.map_ok(|key| self.record_below(key)).try_buffer_unordered(PINS_AT_ONCE);
        let refused: HashMap<Cid, PinMode> =
            attempts.try_filter_map(|refused| async move { Ok(refused) }).try_collect().await?;
        if may_have_grown || refused != recorded.refused {
            let mut blocks = BlockSet::default();
            for (cid, mode) in &refused {
                walk(&*self.inner.ipfs, *cid, *mode, |block| blocks.insert(block)).await?;
            }
            recorded.blocks = Arc::new(blocks);
        }
        (recorded.mark, recorded.refused) = (now, refused);
        Ok(recorded.blocks.clone())
    }

    /// Returns the pin if it is refused.
    async fn record_below(&self, key: Vec<u8>) -> Result<Option<(Cid, PinMode)>> {
        let inner = &self.inner;
        let Some(pin) = inner.pin(&key)? else { return Ok(None) };
        if !inner.is_wanted(&key)? || self.held(&key)? == Some(true) {
            return Ok(None);
        }
        let outcome = self.pin_if_here(&pin.cid, pin.mode, OnMissingBlock::LeaveToCluster).await?;
        Ok((outcome == LocalPinOutcome::Refused).then_some((pin.cid, pin.mode)))
    }
}
