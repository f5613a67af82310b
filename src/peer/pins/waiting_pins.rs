//! Before a collection, an IPFS daemon has to pin what it stores for the pins that wait, since it keeps nothing else.

use super::garbage::{PAGE, PINS_AT_ONCE};
use super::PinService;
use cid::Cid;
use futures::{StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_ipfs::{IpfsPin, LocalPinOutcome, StoredDag};
use pinfold_state::PinMode;
use pinfold_tracker::{plan, StatusFilter};
use std::collections::HashMap;

/// How often a daemon is asked to pin content that it has in full. A read may have failed only the first time.
const PIN_ATTEMPTS: usize = 2;
/// Pins at risk that one collection asks other boards about. With more, it is refused.
const MAX_AT_RISK: usize = 5_000;

/// A collection goes through the waiting pins twice.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// Uploads go on meanwhile, so this pass may wait for incomplete pins.
    First,
    /// Uploads are refused meanwhile.
    Last,
}

/// Why the daemon has not pinned content that it may have in full.
struct Risk {
    cause: String,
    remedy: &'static str,
}

/// Plain pins that end the collection unless another board verifies its copy.
#[derive(Default)]
pub(super) struct PinsAtRisk(HashMap<Cid, Risk>);

impl PinsAtRisk {
    fn add(&mut self, cid: Cid, risk: Risk) -> Result<()> {
        if self.0.len() == MAX_AT_RISK {
            let Risk { cause, remedy } = risk;
            return Err(Error::conflict(format!(
                "nothing was collected, because the IPFS daemon {cause}, and has failed at {MAX_AT_RISK} other pins, too \
                 many to ask other boards about: {remedy}"
            )));
        }
        self.0.insert(cid, risk);
        Ok(())
    }

    pub(super) fn contains(&self, cid: &Cid) -> bool {
        self.0.contains_key(cid)
    }

    /// The error for a pin at risk of which no other board has verified a copy.
    pub(super) fn refusal(&self, cid: &Cid) -> Option<Error> {
        let Risk { cause, remedy } = self.0.get(cid)?;
        Some(Error::conflict(format!(
            "nothing was collected, because the IPFS daemon {cause}, and no other board has verified a copy yet: try again \
             later if another board has one; otherwise {remedy}, or remove that pin"
        )))
    }
}

enum PinAttempt {
    Pinned,
    /// The content is not whole, or the daemon does not accept it.
    Impossible,
    /// A read has failed or timed out, so the content may be whole.
    AtRisk(Risk),
    /// The content is whole, but the daemon could not write the pin.
    Unwritten(Risk),
}

impl PinService {
    /// Has the IPFS daemon pin every pending or failed pin whose content it already has in full. These may be
    /// the only copies, and may be far back in the queue.
    pub(super) async fn pin_what_is_here(&self, pass: Pass, risks: &mut PinsAtRisk) -> Result<()> {
        let filter = StatusFilter::parse("pin_queued,pinning,pin_error,unexpectedly_unpinned")?;
        let mut pages = self.local.tracker().rows(filter).pages(PAGE);
        while let Some(page) = pages.try_next().await? {
            let cids = page.iter().filter_map(|row| Cid::try_from(row.key.as_slice()).ok());
            let attempts = Vec::from_iter(
                cids.filter(|cid| !risks.contains(cid))
                    .map(|cid| async move { (cid, self.pin_before_collection(cid, pass).await) }),
            );
            let attempts: Vec<_> =
                futures::stream::iter(attempts).buffer_unordered(PINS_AT_ONCE).collect().await;
            for (cid, attempt) in attempts {
                attempt?.map_or(Ok(()), |risk| risks.add(cid, risk))?;
            }
        }
        Ok(())
    }

    /// Pins all of a pin's content if that is here. Otherwise it pins the root of a plain fetch, which may be an upload
    /// whose links have not arrived.
    async fn pin_before_collection(&self, cid: Cid, pass: Pass) -> Result<Option<Risk>> {
        let ipfs = &self.local.ipfs;
        let Some(pin) = self.local.find(&cid)? else { return Ok(None) };
        let state = ipfs.pin_state(&cid).await?;
        if ipfs.is_cluster() {
            if pass == Pass::Last {
                self.local.tracker().pin_if_here(&cid, pin.mode).await?;
            }
            return Ok(None);
        }
        let has_root_pin = state == IpfsPin::Direct;
        if plan::covers(state, pin.mode, None)
            || !has_root_pin && self.lacks_block(&cid, PinMode::Direct).await
        {
            return Ok(None);
        }
        let is_plain = self.is_plain_fetch(&pin)?;
        // For a missing block below the root, Kubo waits a whole `pin_timeout`, so it is asked only once.
        let was_asked = has_root_pin || pass == Pass::Last;
        let attempt = if was_asked && self.lacks_block(&cid, pin.mode).await {
            PinAttempt::Impossible
        } else {
            self.pin_if_whole(&cid, pin.mode).await?
        };
        Ok(match attempt {
            // `check_no_last_copies` guards what this board may have held.
            _ if !is_plain => None,
            PinAttempt::AtRisk(risk) | PinAttempt::Unwritten(risk) => Some(risk),
            PinAttempt::Impossible if pin.mode == PinMode::Recursive && !has_root_pin => {
                match self.pin_if_whole(&cid, PinMode::Direct).await? {
                    PinAttempt::AtRisk(risk) => Some(risk),
                    // A dead pin must not block the collection that makes room on a full disk. The root of an
                    // acknowledged upload has a pin on some holder already.
                    _ => None,
                }
            }
            PinAttempt::Pinned | PinAttempt::Impossible => None,
        })
    }

    async fn lacks_block(&self, cid: &Cid, mode: PinMode) -> bool {
        self.local.ipfs.inspect_dag(cid, mode).await == Ok(StoredDag::Incomplete)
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
                    return Ok(PinAttempt::AtRisk(Risk {
                        cause: format!("can neither pin nor read {cid} ({error})"),
                        remedy: "check its disk and the permissions in its repository",
                    }));
                }
            }
        }
        Ok(match outcome {
            LocalPinOutcome::Pinned => PinAttempt::Pinned,
            // A second refusal is final: a block that Kubo cannot decode must not block all collections.
            LocalPinOutcome::Refused => PinAttempt::Impossible,
            LocalPinOutcome::TimedOut => PinAttempt::AtRisk(Risk {
                cause: format!("has not pinned {cid} in time, although it may have the content"),
                remedy: "wait until the daemon is less busy",
            }),
            LocalPinOutcome::DiskError => PinAttempt::Unwritten(Risk {
                cause: format!("has the content of {cid}, but cannot write its pin"),
                remedy: "check that its disk works and has room, and restart it",
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cid::multihash::Multihash;

    #[test]
    fn a_refusal_speaks_of_verified_copies_only_if_other_boards_were_asked() {
        let cid =
            |number: usize| Cid::new_v1(0x55, Multihash::wrap(0, &number.to_be_bytes()).expect("short"));
        let risk = || Risk { cause: "cannot write a pin".into(), remedy: "restart it" };
        let mut risks = PinsAtRisk::default();
        for number in 0..MAX_AT_RISK {
            risks.add(cid(number), risk()).expect("within the limit");
        }
        let asked = risks.refusal(&cid(0)).expect("at risk");
        assert!(asked.message().contains("no other board has verified"), "{asked}");
        let unasked = risks.add(cid(MAX_AT_RISK), risk()).expect_err("too many");
        assert!(unasked.message().ends_with("too many to ask other boards about: restart it"), "{unasked}");
    }
}
