//! Before a collection, an IPFS daemon has to pin what it stores for the pins that wait, since it keeps nothing else.

use super::garbage::{would_drop, PAGE, PINS_AT_ONCE, VERIFY_TIMEOUT};
use super::PinService;
use crate::placement::repin::CollectionGuard;
use cid::Cid;
use futures::{StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::boxed;
use pinfold_ipfs::{IpfsPin, LocalPinOutcome, OnMissingBlock, StoredDag};
use pinfold_state::{Pin, PinMode};
use pinfold_tracker::StatusFilter;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

/// How often a daemon is asked to pin content that it has in full. A read may have failed only the first time.
const PIN_ATTEMPTS: usize = 2;
/// Pins at risk that one collection asks other boards about. With more, it is refused.
const MAX_AT_RISK: usize = 5_000;
/// A failure that has taken this long is not worth repeating while uploads are refused.
const SLOW_FAILURE: Duration = Duration::from_secs(1);

/// A collection goes through the waiting pins at least three times.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// Uploads go on meanwhile, so this pass may take a second for each incomplete pin.
    Early,
    /// Uploads are refused meanwhile, so this pass waits for no block.
    Last {
        /// A lower cluster with upload holds also spares the blocks of each pin that it has recorded.
        is_held_below: bool,
    },
}

/// Why the daemon has not pinned content that it may have in full.
struct Risk {
    cause: String,
    remedy: &'static str,
}

enum Failure {
    /// A plain fetch, or a pin that a lower cluster has refused. It ends the collection unless another board verifies its copy.
    AtRisk(Risk),
    /// A plain fetch of which the daemon has a part. Unless no board has finished it, that part is guarded like any copy.
    Partial,
    /// Another pin, whose blocks `check_no_last_copies` or a lower cluster guards anyway.
    Slow,
}

/// The pins that the daemon has not taken. It is not asked again for those that are at risk or slow.
#[derive(Default)]
pub(super) struct PinFailures {
    at_risk: HashMap<Cid, Risk>,
    /// Few, since each has taken [`SLOW_FAILURE`].
    slow: HashSet<Cid>,
    /// These are asked for again, since the rest may arrive. The value says whether their blocks may go.
    partial: HashMap<Cid, bool>,
}

impl PinFailures {
    fn add(&mut self, cid: Cid, failure: Failure) -> Result<()> {
        match failure {
            Failure::AtRisk(Risk { cause, remedy }) if self.at_risk.len() == MAX_AT_RISK => {
                return Err(Error::conflict(format!(
                    "nothing was collected, because the IPFS daemon {cause}, and has failed at {MAX_AT_RISK} other pins, \
                     too many to ask other boards about: {remedy}"
                )));
            }
            Failure::AtRisk(risk) => drop(self.at_risk.insert(cid, risk)),
            Failure::Partial => drop(self.partial.entry(cid).or_default()),
            Failure::Slow => drop(self.slow.insert(cid)),
        }
        Ok(())
    }

    pub(super) fn is_at_risk(&self, cid: &Cid) -> bool {
        self.at_risk.contains_key(cid)
    }

    pub(super) fn count_at_risk(&self) -> usize {
        self.at_risk.len()
    }

    /// The error for a pin at risk of which no other board has verified a copy.
    pub(super) fn refusal(&self, cid: &Cid) -> Option<Error> {
        let Risk { cause, remedy } = self.at_risk.get(cid)?;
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
    pub(super) async fn pin_what_is_here(&self, pass: Pass, failures: &mut PinFailures) -> Result<()> {
        let filter = StatusFilter::waiting();
        let mut pages = self.local.tracker().rows(filter).pages(PAGE);
        while let Some(page) = pages.try_next().await? {
            let cids = page.iter().filter_map(|row| Cid::try_from(row.key.as_slice()).ok());
            let attempts = Vec::from_iter(
                cids.filter(|cid| !failures.is_at_risk(cid) && !failures.slow.contains(cid))
                    .map(|cid| async move { (cid, self.pin_before_collection(cid, pass).await) }),
            );
            let attempts: Vec<_> =
                futures::stream::iter(attempts).buffer_unordered(PINS_AT_ONCE).collect().await;
            for (cid, attempt) in attempts {
                attempt?.map_or(Ok(()), |failure| failures.add(cid, failure))?;
            }
        }
        Ok(())
    }

    /// Refuses the collection if it would delete a part of a pin that some board may once have had whole, unless another
    /// board verifies its copy. It judges each pin once.
    #[boxed]
    pub(super) async fn check_partial_pins(&self, failures: &mut PinFailures) -> Result<()> {
        let (ipfs, mut guard) = (&self.local.ipfs, CollectionGuard::new(&self.placement, VERIFY_TIMEOUT));
        let unjudged =
            Vec::from_iter(failures.partial.iter().filter(|(_, may_go)| !**may_go).map(|(cid, _)| *cid));
        for cids in unjudged.chunks(PAGE) {
            let downloads = self.unfetched_check().never_completed(cids).await?;
            for (cid, is_download) in cids.iter().zip(downloads) {
                let is_guarded = !is_download
                    && self.local.find(cid)?.is_some()
                    && ipfs.has_unpinned_blocks(cid).await != Ok(false);
                if is_guarded && !guard.releasable(&[*cid]).await?.contains(cid) {
                    return Err(would_drop(cid));
                }
                failures.partial.insert(*cid, true);
            }
        }
        Ok(())
    }

    async fn pin_before_collection(&self, cid: Cid, pass: Pass) -> Result<Option<Failure>> {
        let ipfs = &self.local.ipfs;
        let Some(pin) = self.local.find(&cid)? else { return Ok(None) };
        let is_cluster = ipfs.is_cluster().await?;
        if !is_cluster && self.is_plain_fetch(&pin)? {
            return self.pin_plain_fetch(&pin, pass).await;
        }
        let on_missing = match pass {
            Pass::Last { is_held_below: true } => OnMissingBlock::LeaveToCluster,
            Pass::Last { .. } if !is_cluster => OnMissingBlock::GiveUpAtOnce,
            _ => OnMissingBlock::GiveUp,
        };
        let began = Instant::now();
        let outcome = self.local.tracker().pin_if_here(&cid, pin.mode, on_missing).await?;
        if is_cluster && outcome == LocalPinOutcome::Refused {
            // Its blocks may be on another board of that cluster than the one that answers now.
            return Ok(Some(Failure::AtRisk(Risk {
                cause: format!("is a cluster that does not accept the pin of {cid} now"),
                remedy: "check that this cluster has a majority and room",
            })));
        }
        Ok((outcome != LocalPinOutcome::Pinned && began.elapsed() >= SLOW_FAILURE).then_some(Failure::Slow))
    }

    /// Pins all of the content if that is here. Otherwise it pins the root, which may be an upload whose links have not arrived.
    async fn pin_plain_fetch(&self, pin: &Pin, pass: Pass) -> Result<Option<Failure>> {
        let (ipfs, cid) = (&self.local.ipfs, &pin.cid);
        // There may be thousands of dead pins, so each gets a single call.
        if ipfs.get_block(cid, false).await.is_err_and(|error| error.kind() == Kind::NotFound) {
            return Ok(None);
        }
        let state = ipfs.pin_state(cid).await?;
        let has_root_pin = state == IpfsPin::Direct;
        if state == IpfsPin::Recursive || !has_root_pin && self.lacks_block(cid, PinMode::Direct).await {
            return Ok(None);
        }
        // Kubo does not say that a block below the root is missing, but waits for it, so it is asked only once.
        let was_asked = has_root_pin || pass != Pass::Early;
        if pin.mode == PinMode::Recursive && !(was_asked && self.lacks_block(cid, PinMode::Recursive).await) {
            match self.pin_if_whole(cid, PinMode::Recursive).await? {
                PinAttempt::Pinned => return Ok(None),
                PinAttempt::AtRisk(risk) | PinAttempt::Unwritten(risk) => {
                    return Ok(Some(Failure::AtRisk(risk)))
                }
                PinAttempt::Impossible => {}
            }
        }
        let partial = (pin.mode == PinMode::Recursive).then_some(Failure::Partial);
        if has_root_pin {
            return Ok(partial);
        }
        Ok(match self.pin_if_whole(cid, PinMode::Direct).await? {
            PinAttempt::Unwritten(risk)
                if pin.mode == PinMode::Direct || self.is_uploaded_root(*cid).await? =>
            {
                Some(Failure::AtRisk(risk))
            }
            PinAttempt::AtRisk(risk) => Some(Failure::AtRisk(risk)),
            // A dead pin must not block the collection that makes room on a full disk.
            _ => partial,
        })
    }

    async fn lacks_block(&self, cid: &Cid, mode: PinMode) -> bool {
        matches!(self.local.ipfs.inspect_dag(cid, mode).await, Ok(StoredDag::Incomplete(_)))
    }

    async fn pin_if_whole(&self, cid: &Cid, mode: PinMode) -> Result<PinAttempt> {
        let mut outcome = LocalPinOutcome::Refused;
        for _ in 0..PIN_ATTEMPTS {
            outcome = self.local.tracker().pin_if_here(cid, mode, OnMissingBlock::GiveUp).await?;
            if outcome == LocalPinOutcome::Pinned {
                break;
            }
            match self.local.ipfs.inspect_dag(cid, mode).await {
                Ok(StoredDag::MayBeWhole) => {}
                Ok(StoredDag::Incomplete(_) | StoredDag::Unusable) => return Ok(PinAttempt::Impossible),
                Err(error) => {
                    return Ok(PinAttempt::AtRisk(Risk {
                        cause: format!("can neither pin nor read {cid} ({error})"),
                        remedy: "check its disk and the permissions in its repository",
                    }));
                }
            }
        }
        Ok(match outcome {
            LocalPinOutcome::Pinned | LocalPinOutcome::Recorded => PinAttempt::Pinned,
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
        let risk = || Failure::AtRisk(Risk { cause: "cannot write a pin".into(), remedy: "restart it" });
        let mut failures = PinFailures::default();
        for number in 0..MAX_AT_RISK {
            failures.add(cid(number), risk()).expect("within the limit");
        }
        let asked = failures.refusal(&cid(0)).expect("at risk");
        assert!(asked.message().contains("no other board has verified"), "{asked}");
        let unasked = failures.add(cid(MAX_AT_RISK), risk()).expect_err("too many");
        assert!(unasked.message().ends_with("too many to ask other boards about: restart it"), "{unasked}");
    }
}
