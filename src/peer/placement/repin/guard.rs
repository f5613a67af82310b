//! Gathers the evidence for the guard ([`pinfold_allocator::guard`]) from the holders, a page of pins at a
//! time.
//!
//! Records are asked for first, because that is cheap. Copies are read only once the records allow a release.
//! A peer before 0.12 cannot read its copies on request, so its records are taken as proof.

use super::pass::{MovablePin, PAGE};
use super::released::release_key;
use super::verifier::{VerifyItem, VerifyRequest, LACKS, VERIFY};
use super::ClusterView;
use crate::compat;
use crate::placement::PlacementService;
use cid::Cid;
use futures::future::join_all;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_allocator::guard::{judge, CopyEvidence, CopyRelease, GuardVerdict};
use pinfold_allocator::repin::{self, CopyState, HolderState};
use pinfold_allocator::verification::Verifications;
use pinfold_base::error::{Kind, Result};
use pinfold_base::random;
use pinfold_base::runtime::{self, boxed, Backoff};
use pinfold_state::{Pin, PinMode};
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

/// How long [`PlacementService::until_agreed`] waits while nothing is being copied or verified.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The shortest and the longest pause between two rounds of `until_agreed`.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// What the holders report, by holder and pin.
type HolderReports = HashMap<(PeerId, Cid), CopyEvidence>;
type HeldBy = HashMap<(PeerId, Cid), CopyState>;

/// The guard's decision on one pin.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum GuardDecision {
    Agreed(CopyRelease),
    Verifying,
    /// A holder is fetching or repairing its copy, or is expected back soon.
    Copying,
    /// Nothing that could lead to an agreement is happening right now.
    Stuck,
}

/// What is known about the holders of one pin.
pub(super) struct HolderEvidence<'a> {
    pub holder_state: &'a dyn Fn(&PeerId) -> HolderState,
    pub evidence: &'a dyn Fn(&PeerId) -> CopyEvidence,
    /// The holders that the previous round chose to keep.
    pub keeping: &'a [PeerId],
}

/// How many pins of a page are still pending.
#[derive(Clone, Copy, Default)]
pub(super) struct PendingCounts {
    pub verifying: u64,
    pub copying: u64,
    pub stuck: u64,
}

pub(super) fn verifications() -> Mutex<Verifications> {
    let now = || pinfold_base::clock::Timestamp::now().unix_nanos().unsigned_abs();
    Mutex::new(Verifications::new(random::id().unwrap_or_else(|_| now())))
}

fn reported(reports: &HolderReports, peer: &PeerId, cid: &Cid) -> CopyEvidence {
    reports.get(&(*peer, *cid)).copied().unwrap_or(CopyEvidence::Unknown)
}

impl PlacementService {
    /// True once a pin has its minimum of copies (or one on every live board, if those are fewer), and every
    /// live holder has read and hashed its own. Content that the pin covers may then be released elsewhere.
    /// Nothing is read if the pin `replaces` another one on all of that one's holders.
    ///
    /// Takes as long as copies are being fetched, repaired or read, which can be hours; dropping the future
    /// gives up. False if the pin does not exist, or if nothing has advanced for some seconds.
    #[boxed]
    pub async fn confirm_copies(&self, cid: Cid, replaces: Option<Cid>) -> Result<bool> {
        let choose = |pin: &MovablePin, known: &HolderEvidence<'_>| {
            let members = self.local.holder_ids();
            match replaces.and_then(|old| MovablePin::on(self.local.find(&old).ok()??, &members)) {
                Some(old) => repin::succession(&pin.subject(), &old.holders, known.holder_state, &members),
                None => repin::replacement(&pin.subject(), known.holder_state, &members),
            }
        };
        Ok(self.until_agreed(vec![cid], |_| true, choose, |_| {}).await?.is_empty()
            && self.local.find(&cid)?.is_some())
    }

    /// Asks the guard whether a board may give up its copies of these pins. Returns those for which it may,
    /// each with the holders that have verified theirs.
    #[boxed]
    pub async fn verify_other_copies(&self, board: PeerId, cids: &[Cid]) -> Result<Vec<(Cid, Vec<PeerId>)>> {
        let relied_on = Mutex::new(BTreeMap::new());
        let choose = |pin: &MovablePin, known: &HolderEvidence<'_>| {
            let mut release = repin::removal(board, &pin.holders, known.holder_state);
            // A holder that has no room for its copy must not hold up the others.
            if release.keeping.iter().any(|peer| (known.evidence)(peer).is_complete()) {
                release.keeping.retain(|peer| (known.evidence)(peer).is_complete());
            }
            relied_on.lock().insert(pin.cid, release.keeping.clone());
            release
        };
        for page in cids.chunks(PAGE) {
            for stuck in self.until_agreed(page.to_vec(), |_| true, &choose, |_| {}).await? {
                relied_on.lock().remove(&stuck);
            }
        }
        Ok(relied_on.into_inner().into_iter().collect())
    }

    /// Consults the guard about at most [`PAGE`] pins until it has agreed to all that exist and still
    /// `matter`. Returns those that are stuck.
    pub(super) async fn until_agreed(
        &self,
        mut cids: Vec<Cid>,
        matters: impl Fn(&Pin) -> bool,
        choose: impl Fn(&MovablePin, &HolderEvidence<'_>) -> CopyRelease,
        mut report: impl FnMut(PendingCounts),
    ) -> Result<Vec<Cid>> {
        let verifications = verifications();
        let mut backoff = Backoff::new(MIN_PAUSE, MAX_PAUSE);
        let mut advanced = Instant::now();
        loop {
            let members = self.local.holder_ids();
            let mut pins = Vec::with_capacity(cids.len());
            for cid in &cids {
                pins.extend(
                    self.local.find(cid)?.filter(&matters).and_then(|pin| MovablePin::on(pin, &members)),
                );
            }
            let pins: Vec<&MovablePin> = pins.iter().collect();
            let view = self.local_view();
            let decisions =
                self.consult(&verifications, &pins, &view, |pin, known| Some(choose(pin, known))).await;
            let before = std::mem::take(&mut cids).len();
            let mut waiting = PendingCounts::default();
            for (pin, decision) in pins.iter().zip(decisions) {
                match decision {
                    GuardDecision::Agreed(_) => continue,
                    GuardDecision::Verifying => waiting.verifying += 1,
                    GuardDecision::Copying => waiting.copying += 1,
                    GuardDecision::Stuck => waiting.stuck += 1,
                }
                cids.push(pin.cid);
            }
            report(waiting);
            if cids.len() < before || waiting.verifying + waiting.copying > 0 {
                advanced = Instant::now();
            }
            if cids.is_empty() || advanced.elapsed() >= STALL_TIMEOUT {
                return Ok(cids);
            }
            backoff.note(cids.len() < before);
            runtime::sleep(backoff.pause()).await;
        }
    }

    /// One round for at most [`PAGE`] pins: asks the holders, lets `choose` name a release for each pin, and
    /// has the copies verified that it relies on.
    pub(super) async fn consult(
        &self,
        verifications: &Mutex<Verifications>,
        pins: &[&MovablePin],
        view: &ClusterView,
        mut choose: impl FnMut(&MovablePin, &HolderEvidence<'_>) -> Option<CopyRelease>,
    ) -> Vec<GuardDecision> {
        let held = self.ask_held(pins, |peer| self.is_in_reach(view, peer)).await;
        let reports = self.reports(pins, &held).await;
        let mut orders: BTreeMap<PeerId, Vec<(Cid, VerifyItem)>> = BTreeMap::new();
        let mut releases = Vec::with_capacity(pins.len());
        {
            let now = self.metrics.readings.now_ms();
            let mut open = verifications.lock();
            open.expire(now);
            open.observe_leaving(view.leaving());
            for pin in pins {
                open.observe(&pin.cid, &pin.subject());
                let evidence =
                    |peer: &PeerId| open.evidence(&pin.cid, peer, reported(&reports, peer, &pin.cid), now);
                let state_of = |peer: &PeerId| view.of_copy(peer, evidence(peer));
                let known = HolderEvidence {
                    holder_state: &state_of,
                    evidence: &evidence,
                    keeping: open.keeping(&pin.cid),
                };
                let release = choose(pin, &known);
                match release.as_ref().filter(|release| judge(release, &evidence) == GuardVerdict::Verify) {
                    Some(release) => {
                        let (id, peers) =
                            open.pursue(&pin.cid, &pin.subject(), release, now).unwrap_or_default();
                        let order = VerifyItem {
                            id,
                            cid: pin.cid.to_bytes(),
                            is_direct: pin.mode == PinMode::Direct,
                        };
                        for peer in peers {
                            orders.entry(peer).or_default().push((pin.cid, order.clone()));
                        }
                    }
                    None => open.pause(&pin.cid),
                }
                releases.push(release);
            }
        }
        join_all(orders.into_iter().map(|(peer, orders)| self.order(verifications, peer, orders))).await;
        let now = self.metrics.readings.now_ms();
        let mut released: BTreeMap<PeerId, Vec<Vec<u8>>> = BTreeMap::new();
        let decide = |(pin, release): (&&MovablePin, Option<CopyRelease>)| {
            let mut open = verifications.lock();
            let evidence =
                |peer: &PeerId| open.evidence(&pin.cid, peer, reported(&reports, peer, &pin.cid), now);
            // A pin that takes over content gets it from the pin that it replaces.
            let has_source = release.as_ref().is_some_and(|release| release.giving_up.is_empty())
                || pin.holders.iter().any(|peer| evidence(peer).is_complete());
            match release.map(|release| (judge(&release, &evidence), release)) {
                Some((GuardVerdict::Agreed, release)) => {
                    for board in release.giving_up.iter().filter(|board| self.is_in_reach(view, board)) {
                        let verified =
                            release.keeping.iter().filter(|peer| evidence(peer) == CopyEvidence::Verified);
                        released
                            .entry(*board)
                            .or_default()
                            .extend(verified.map(|peer| release_key(&pin.cid, peer)));
                    }
                    open.close(&pin.cid);
                    GuardDecision::Agreed(release)
                }
                Some((GuardVerdict::Verify, _)) => GuardDecision::Verifying,
                _ if is_copying(pin, view, &held, has_source) => GuardDecision::Copying,
                _ => GuardDecision::Stuck,
            }
        };
        let decisions = pins.iter().zip(releases).map(decide).collect();
        join_all(released.into_iter().map(|(board, keys)| self.announce_released(board, keys))).await;
        decisions
    }

    /// What the holders have of these pins, without reading them.
    async fn reports(&self, pins: &[&MovablePin], held: &HeldBy) -> HolderReports {
        let mut reports: HolderReports = held.iter().map(|(key, held)| (*key, (*held).into())).collect();
        // Only where no copy is complete does it matter whether there is anything at all.
        let mut asked: BTreeMap<PeerId, Vec<Cid>> = BTreeMap::new();
        for pin in pins {
            let report = |peer: &PeerId| reported(&reports, peer, &pin.cid);
            if !pin.holders.iter().any(|peer| report(peer).is_complete()) {
                for peer in pin.holders.iter().filter(|peer| report(peer) != CopyEvidence::Unknown) {
                    asked.entry(*peer).or_default().push(pin.cid);
                }
            }
        }
        let answers = asked.into_iter().map(|(peer, cids)| async move {
            let request = VerifyRequest::new(cids.iter().map(Cid::to_bytes));
            let lacks = match self.local.rpc.ask(peer, &LACKS, &request).await {
                Ok(lacks) => lacks,
                // Before 0.12, only copies that were never complete are reported as incomplete.
                Err(error) if error.kind() == Kind::Version => vec![true; cids.len()],
                Err(_) => Vec::new(),
            };
            cids.into_iter().zip(lacks).filter(|(_, lacks)| *lacks).map(move |(cid, _)| (peer, cid))
        });
        reports.extend(join_all(answers).await.into_iter().flatten().map(|key| (key, CopyEvidence::Empty)));
        reports
    }

    /// Whether a holder is worth a call. One that is being emptied may be dead.
    fn is_in_reach(&self, view: &ClusterView, peer: &PeerId) -> bool {
        match view.of(peer) {
            HolderState::Live => true,
            HolderState::Leaving => *peer == self.local.me || self.local.rpc.host().is_connected(peer),
            HolderState::Silent | HolderState::Gone | HolderState::Expelled => false,
        }
    }

    /// Asks one holder to verify, and records the results that it has.
    async fn order(
        &self,
        verifications: &Mutex<Verifications>,
        peer: PeerId,
        orders: Vec<(Cid, VerifyItem)>,
    ) {
        let request = VerifyRequest::new(orders.iter().map(|(_, order)| order.clone()));
        let results = match self.local.rpc.ask(peer, &VERIFY, &request).await {
            Ok(results) => results,
            Err(error) if error.kind() == Kind::Version => {
                compat::calls::assume_verified(&self.local, &peer, orders.len())
            }
            Err(error) => {
                log::debug!(target: "cluster", "{} does not verify its copies: {error}", self.local.describe(&peer));
                return;
            }
        };
        let now = self.metrics.readings.now_ms();
        let mut open = verifications.lock();
        for ((cid, order), result) in orders.iter().zip(results) {
            let Some(is_intact) = result else { continue };
            if !is_intact {
                log::warn!(target: "cluster", "the copy of {cid} on {} failed its verification", self.local.describe(&peer));
            }
            open.record(cid, order.id, peer, is_intact, now);
        }
    }
}

/// Whether a pin that has to wait can be expected to get further by itself.
fn is_copying(pin: &MovablePin, view: &ClusterView, held: &HeldBy, has_source: bool) -> bool {
    pin.holders.iter().any(|peer| match view.of(peer) {
        HolderState::Live => has_source && held.get(&(*peer, pin.cid)) == Some(&CopyState::Coming),
        state => state == HolderState::Silent,
    })
}
