//! Keeps an unpin from overtaking the pins that take over its blocks, as when a folder's pin is split.
//!
//! A lower cluster collects garbage without asking this peer, so it must have those pins first.

use super::runner::{Inner, Tracker};
use cid::Cid;
use futures::{stream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::types::StatusFilter;
use pinfold_ipfs::{LocalPinOutcome, OnMissingBlock};
use pinfold_state::store::changes::ChangeMark;
use std::collections::HashSet;
use std::sync::Arc;

const PINS_AT_ONCE: usize = 8;
const PAGE: usize = 500;

/// The lower cluster has each pin of this peer that is unchanged since `mark`, except for the refused ones.
#[derive(Default)]
pub(super) struct RecordedPins {
    mark: Option<ChangeMark>,
    refused: HashSet<Cid>,
}

/// Call it before unpinning content that this peer may have.
pub(super) async fn hand_over(inner: &Arc<Inner>, cid: &Cid) -> Result<()> {
    if !inner.ipfs.is_cluster().await? {
        return Ok(());
    }
    let refused = Tracker { inner: inner.clone() }.record_waiting_pins().await?;
    if refused.is_empty() {
        return Ok(());
    }
    // A full cluster refuses pins, and needs the other unpins to make room.
    let reason = match inner.ipfs.find_linked(cid, &refused).await {
        Ok(None) => return Ok(()),
        Ok(Some(part)) => format!("it includes {part}, whose own pin the lower cluster refuses"),
        Err(error) => {
            format!("it cannot be read ({error}), and may include a pin that the lower cluster refuses")
        }
    };
    Err(Error::conflict(format!("this pin stays, because {reason}: see `pinfold status --filter pin_error`")))
}

impl Tracker {
    /// Returns the pins that the lower cluster refuses.
    async fn record_waiting_pins(&self) -> Result<HashSet<Cid>> {
        let mut recorded = self.inner.recorded_below.lock().await;
        let (now, changed) =
            self.inner.store.pin_changes(recorded.mark).map(|found| (found.now, found.keys)).unzip();
        let keys = if let Some(changed) = changed.flatten() {
            let keys = changed.into_iter().chain(recorded.refused.iter().map(Cid::to_bytes));
            stream::iter(Vec::from_iter(keys)).map(Ok).boxed()
        } else {
            let rows = self.rows(StatusFilter::parse("pin_queued,pinning,pin_error")?).pages(PAGE);
            rows.map_ok(|page| stream::iter(page).map(|row| Ok::<_, Error>(row.key))).try_flatten().boxed()
        };
        let attempts = keys.map_ok(|key| self.record_below(key)).try_buffer_unordered(PINS_AT_ONCE);
        let refused: HashSet<Cid> =
            attempts.try_filter_map(|refused| async move { Ok(refused) }).try_collect().await?;
        *recorded = RecordedPins { mark: now, refused: refused.clone() };
        Ok(refused)
    }

    /// Returns the CID if its pin is refused.
    async fn record_below(&self, key: Vec<u8>) -> Result<Option<Cid>> {
        let inner = &self.inner;
        let Some(pin) = inner.pin(&key)? else { return Ok(None) };
        if !inner.is_wanted(&key)? || self.held(&key)? == Some(true) {
            return Ok(None);
        }
        let outcome = self.pin_if_here(&pin.cid, pin.mode, OnMissingBlock::LeaveToCluster).await?;
        Ok((outcome == LocalPinOutcome::Refused).then_some(pin.cid))
    }
}
