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
use std::collections::HashMap;

/// How often a daemon is asked to pin content that it has in full. A read may have failed only the first time.
const PIN_ATTEMPTS: usize = 2;
/// Pins at risk that one collection asks other boards about. With more, it is refused.
const MAX_AT_RISK: usize = 5_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitingPins {
    /// An incomplete one is slow only in the first pass, which can therefore precede the lock on uploads.
    PlainFetches,
    All,
}

/// Plain pins whose content the daemon may have in full, but has not pinned. Each has the error that ends the collection
/// unless another board verifies its copy.
pub(super) type PinsAtRisk = HashMap<Cid, Error>;

enum PinAttempt {
    Pinned,
    /// The content is not whole, or the daemon does not accept it.
    Impossible,
    /// A read has failed or timed out, so the content may be whole.
    AtRisk(Error),
    /// The content is whole, but the daemon could not write the pin.
    Unwritten(Error),
}

fn refusal(cause: &str, remedy: &str) -> Error {
    Error::conflict(format!(
        "nothing was collected, because the IPFS daemon {cause}, and no other board has verified a copy yet: try again later \
         if another board has one; otherwise {remedy}, or remove that pin"
    ))
}

impl PinService {
    /// Has the IPFS daemon pin every pending or failed pin whose content it already has in full. These may be
    /// the only copies, and may be far back in the queue.
    pub(super) async fn pin_what_is_here(&self, which: WaitingPins, risks: &mut PinsAtRisk) -> Result<()> {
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
            let attempts = Vec::from_iter(
                cids.filter(|cid| !risks.contains_key(cid))
                    .map(|cid| async move { (cid, self.pin_before_collection(cid, which).await) }),
            );
            let attempts: Vec<_> =
                futures::stream::iter(attempts).buffer_unordered(PINS_AT_ONCE).collect().await;
            for (cid, attempt) in attempts {
                match attempt? {
                    Some(refusal) if risks.len() == MAX_AT_RISK => return Err(refusal),
                    risk => risks.extend(risk.map(|refusal| (cid, refusal))),
                }
            }
        }
    }

    /// Pins all of a pin's content if that is here. Otherwise it pins the root of a plain fetch, which may be an upload
    /// whose links have not arrived. Returns the refusal for a pin that is at risk.
    async fn pin_before_collection(&self, cid: Cid, which: WaitingPins) -> Result<Option<Error>> {
        let (ipfs, tracker) = (&self.local.ipfs, self.local.tracker());
        let Some(pin) = self.local.find(&cid)? else { return Ok(None) };
        let state = ipfs.pin_state(&cid).await?;
        // `check_no_last_copies` guards what this board may have held.
        if ipfs.is_cluster() || !self.is_plain_fetch(&pin)? {
            if which == WaitingPins::All {
                tracker.pin_if_here(&cid, pin.mode).await?;
            }
            return Ok(None);
        }
        let has_root_pin = state == IpfsPin::Direct;
        let lacks_block =
            |mode| async move { ipfs.inspect_dag(&cid, mode).await == Ok(StoredDag::Incomplete) };
        if state == IpfsPin::Recursive || !has_root_pin && lacks_block(PinMode::Direct).await {
            return Ok(None);
        }
        // For a missing block below the root, Kubo waits a whole `pin_timeout`, so it is asked only once.
        let was_asked = has_root_pin || which == WaitingPins::All;
        if pin.mode == PinMode::Recursive && !(was_asked && lacks_block(PinMode::Recursive).await) {
            match self.pin_if_whole(&cid, PinMode::Recursive).await? {
                PinAttempt::Pinned => return Ok(None),
                PinAttempt::AtRisk(refusal) | PinAttempt::Unwritten(refusal) => return Ok(Some(refusal)),
                PinAttempt::Impossible => {}
            }
        }
        if has_root_pin {
            return Ok(None);
        }
        match self.pin_if_whole(&cid, PinMode::Direct).await? {
            PinAttempt::Unwritten(refusal) if pin.mode == PinMode::Direct => Ok(Some(refusal)),
            PinAttempt::AtRisk(refusal) => Ok(Some(refusal)),
            // A dead pin must not block the collection that makes room on a full disk.
            _ => Ok(None),
        }
    }

    async fn pin_if_whole(&self, cid: &Cid, mode: PinMode) -> Result<PinAttempt> {
        let mut outcome = LocalPinOutcome::Refused;
        for _ in 0..PIN_ATTEMPTS {
            outcome = self.local.tracker().pin_if_here(cid, mode).await?;
            if outcome == LocalPinOutcome::Pinned {
                break;
            }
            match self.local.ipfs.inspect_dag(cid, mode).await {
                Ok(StoredDag::MayBeWhole) => {}
                Ok(StoredDag::Incomplete | StoredDag::Unusable) => return Ok(PinAttempt::Impossible),
                Err(error) => {
                    return Ok(PinAttempt::AtRisk(refusal(
                        &format!("can neither pin nor read {cid} ({error})"),
                        "check its disk and the permissions in its repository",
                    )));
                }
            }
        }
        Ok(match outcome {
            LocalPinOutcome::Pinned => PinAttempt::Pinned,
            // A second refusal is final: a block that Kubo cannot decode must not block all collections.
            LocalPinOutcome::Refused => PinAttempt::Impossible,
            LocalPinOutcome::TimedOut => PinAttempt::AtRisk(refusal(
                &format!("has not pinned {cid} in time, although it may have the content"),
                "wait until the daemon is less busy",
            )),
            LocalPinOutcome::DiskError => PinAttempt::Unwritten(refusal(
                &format!("has the content of {cid}, but cannot write its pin"),
                "check that its disk works and has room, and restart it",
            )),
        })
    }
}
