//! Before a collection, an IPFS daemon has to pin what it stores for the pins that wait, since it keeps nothing else.

use super::garbage::{PAGE, PINS_AT_ONCE};
use super::PinService;
use cid::Cid;
use futures::StreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_ipfs::{IpfsPin, LocalPinOutcome, StoredDag};
use pinfold_state::PinMode;
use pinfold_tracker::StatusFilter;

/// How often a daemon is asked to pin content that it has in full. A read may have failed only the first time.
const PIN_ATTEMPTS: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitingPins {
    /// An incomplete one is slow only in the first pass, which can therefore precede the lock on uploads.
    PlainFetches,
    All,
}

impl PinService {
    /// Has the IPFS daemon pin every pending or failed pin whose content it already has in full. These may be
    /// the only copies, and may be far back in the queue.
    pub(super) async fn pin_what_is_here(&self, which: WaitingPins) -> Result<()> {
        let filter = StatusFilter::parse("pin_queued,pinning,pin_error,unexpectedly_unpinned")?;
        let mut rows = self.local.tracker().rows(filter);
        loop {
            let (reader, page) = runtime::unblock(move || {
                let page = rows.next_page(PAGE);
                (rows, page)
            })
            .await;
            rows = reader;
            let Some(page) = page? else { return Ok(()) };
            let cids = page.iter().filter_map(|row| Cid::try_from(row.key.as_slice()).ok());
            let pins: Vec<_> = cids.map(|cid| self.pin_before_collection(cid, which)).collect();
            let pinned: Vec<Result<()>> =
                futures::stream::iter(pins).buffer_unordered(PINS_AT_ONCE).collect().await;
            pinned.into_iter().collect::<Result<()>>()?;
        }
    }

    /// Pins all of a pin's content if that is here. Otherwise it pins the root of a plain fetch, which may be an upload
    /// whose links have not arrived.
    async fn pin_before_collection(&self, cid: Cid, which: WaitingPins) -> Result<()> {
        let (ipfs, tracker) = (&self.local.ipfs, self.local.tracker());
        let Some(pin) = self.local.find(&cid)? else { return Ok(()) };
        let has_direct_pin = ipfs.pin_state(&cid).await? == IpfsPin::Direct;
        // `check_no_last_copies` guards what this board may have held.
        if ipfs.is_cluster() || !self.is_plain_fetch(&pin)? {
            if which == WaitingPins::All {
                tracker.pin_if_here(&cid, pin.mode).await?;
            }
            return Ok(());
        }
        if has_direct_pin && pin.mode == PinMode::Direct {
            return Ok(());
        }
        // For a missing block below the root, Kubo would wait a whole `pin_timeout` in every collection.
        let still_unpinned = if has_direct_pin { PinMode::Recursive } else { PinMode::Direct };
        if ipfs.inspect_dag(&cid, still_unpinned).await == Ok(StoredDag::Incomplete) {
            return Ok(());
        }
        match self.pin_if_whole(&cid, pin.mode).await? {
            LocalPinOutcome::DiskFull => Err(Error::conflict(format!(
                "nothing was collected, because the IPFS daemon has the content of {cid}, but no room for its pin: free \
                 some space on its disk and restart it, or remove that pin"
            ))),
            // Without room for this pin, the collection goes on: it may be the only way to make room.
            LocalPinOutcome::Refused if pin.mode == PinMode::Recursive => {
                self.pin_if_whole(&cid, PinMode::Direct).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Content that is not whole counts as refused. A failed read or a timeout is an error, since the content may be whole.
    async fn pin_if_whole(&self, cid: &Cid, mode: PinMode) -> Result<LocalPinOutcome> {
        let mut outcome = LocalPinOutcome::Refused;
        for _ in 0..PIN_ATTEMPTS {
            outcome = self.local.tracker().pin_if_here(cid, mode).await?;
            if outcome == LocalPinOutcome::Pinned {
                break;
            }
            let stored = self.local.ipfs.inspect_dag(cid, mode).await.map_err(|error| {
                Error::conflict(format!(
                    "nothing was collected, because the IPFS daemon can neither pin nor read {cid} ({error}): check its \
                     disk and the permissions in its repository, or remove that pin"
                ))
            })?;
            if stored != StoredDag::MayBeWhole {
                return Ok(LocalPinOutcome::Refused);
            }
        }
        if outcome == LocalPinOutcome::TimedOut {
            return Err(Error::conflict(format!(
                "nothing was collected, because the IPFS daemon has not pinned {cid} in time, although it has the content: \
                 try again when it is less busy, or remove that pin"
            )));
        }
        // A second refusal is final: a block that Kubo cannot decode must not block all collections.
        Ok(outcome)
    }
}
