//! Keeps an unpin from overtaking the pins that take over its blocks, as when a folder's pin is split.
//!
//! A lower cluster collects garbage without asking this peer, so it must have those pins first.

use super::runner::{Inner, Tracker};
use bytes::Bytes;
use cid::Cid;
use futures::{stream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::types::StatusFilter;
use pinfold_ipfs::kubo::is_denied;
use pinfold_ipfs::unixfs::hash::{inline_content, is_trusted};
use pinfold_ipfs::unixfs::{links_of, may_link};
use pinfold_ipfs::{is_unsupported, Ipfs, IpfsPin, LocalPinOutcome, OnMissingBlock};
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
    /// The blocks whose links are unknown, because the contacted board lacks them.
    missing: Vec<Cid>,
}

impl BlockSet {
    async fn of(ipfs: &dyn Ipfs, pins: &HashMap<Cid, PinMode>) -> Result<BlockSet> {
        let mut blocks = BlockSet::default();
        for (cid, mode) in pins {
            let named =
                |error: Error| error.context(format!("reading {cid}, whose pin the lower cluster refuses"));
            let missing = walk(ipfs, *cid, *mode, |block| blocks.insert(block)).await.map_err(named)?;
            blocks.missing.extend(missing.into_iter().flatten());
        }
        Ok(blocks)
    }

    /// Whether blocks may have arrived that this set lacks.
    async fn is_outdated(&self, ipfs: &dyn Ipfs) -> bool {
        for cid in &self.missing {
            if read(ipfs, cid).await != Ok(None) {
                return true;
            }
        }
        false
    }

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
    if blocks.fingerprints.is_empty() {
        return Ok(());
    }
    // A full cluster refuses pins, and needs the other unpins to make room.
    let is_direct = inner.ipfs.pin_state(cid).await? == IpfsPin::Direct;
    let mode = if is_direct { PinMode::Direct } else { PinMode::Recursive };
    let was_whole = inner.record(&cid.to_bytes())?.is_some_and(|record| record.may_have_had());
    let reason = match walk(&*inner.ipfs, *cid, mode, |block| !blocks.may_contain(block)).await? {
        None => "its content shares blocks",
        Some(missing) if was_whole && !missing.is_empty() => {
            "not all of its content can be read, and it may share blocks"
        }
        Some(_) => return Ok(()),
    };
    Err(Error::conflict(format!(
        "this unpin waits, because {reason} with a pin that the lower cluster refuses: settle or remove what `pinfold status \
         --filter pin_error` lists"
    )))
}

/// `None` if the contacted board has no usable copy of a block, or would never pin it.
async fn read(ipfs: &dyn Ipfs, cid: &Cid) -> Result<Option<Bytes>> {
    match ipfs.get_block(cid, false).await {
        Err(error) if error.kind() == Kind::NotFound || is_unsupported(&error) || is_denied(&error) => {
            Ok(None)
        }
        Err(error) if error.kind() == Kind::Ipfs && !is_trusted(cid.hash()) => Ok(None),
        read => read.map(Some),
    }
}

/// Visits the blocks of a DAG for as long as `visit` returns true. If it reaches the end, it returns the blocks whose links it
/// could not read.
async fn walk(
    ipfs: &dyn Ipfs,
    root: Cid,
    mode: PinMode,
    mut visit: impl FnMut(&Cid) -> bool,
) -> Result<Option<Vec<Cid>>> {
    let (mut waiting, mut followed, mut missing) = (vec![root], HashSet::new(), Vec::new());
    while let Some(cid) = waiting.pop() {
        if inline_content(&cid).is_none() && !visit(&cid) {
            return Ok(None);
        }
        if mode == PinMode::Direct || !may_link(&cid) || followed.contains(&cid) {
            continue;
        }
        match read(ipfs, &cid).await?.and_then(|block| links_of(&cid, &block).ok()) {
            Some(links) if links.is_empty() => continue,
            Some(links) => waiting.extend(links),
            None => missing.push(cid),
        }
        followed.insert(cid);
    }
    Ok(Some(missing))
}

impl Tracker {
    /// Returns the blocks of the pins that the lower cluster refuses.
    async fn record_waiting_pins(&self) -> Result<Arc<BlockSet>> {
        let mut recorded = self.inner.recorded_below.lock().await;
        let (now, changed) =
            self.inner.store.pin_changes(recorded.mark).map(|found| (found.now, found.keys)).unzip();
        let keys = if let Some(mut changed) = changed.flatten() {
            changed.extend(recorded.refused.keys().map(Cid::to_bytes));
            stream::iter(changed).map(Ok).boxed()
        } else {
            let rows = self.rows(StatusFilter::waiting()).pages(PAGE);
            rows.map_ok(|page| stream::iter(page).map(|row| Ok::<_, Error>(row.key))).try_flatten().boxed()
        };
        let attempts = keys.map_ok(|key| self.record_below(key)).try_buffer_unordered(PINS_AT_ONCE);
        let refused: HashMap<Cid, PinMode> =
            attempts.try_filter_map(|refused| async move { Ok(refused) }).try_collect().await?;
        let ipfs = &*self.inner.ipfs;
        if refused != recorded.refused || recorded.blocks.is_outdated(ipfs).await {
            recorded.blocks = Arc::new(BlockSet::of(ipfs, &refused).await?);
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
