//! Replaces pins, and ends the [claims of replaced pins](pinfold_state::replacement) when they have served.
//!
//! Only the leader reviews these claims. Every step names the claim that it has seen, and fails if that is
//! gone.

use super::unfetched::PinPast;
use super::version_chains::{ChainEnd, MAX_VERSIONS};
use super::PinService;
use crate::network::follow::followed;
use crate::placement::copies::{CopyCounts, CopyVerdict};
use crate::rpc::Handlers;
use crate::timers::Timers;
use async_trait::async_trait;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::random;
use pinfold_base::runtime::{self, boxed, Backoff};
use pinfold_base::worker::{Round, Worker};
use pinfold_net::rpc::Method;
use pinfold_state::replacement::{replaced_pins, ReplacePin, ReplacedClaim, Replacement};
use pinfold_state::tree::Lookup as _;
use pinfold_state::{unchecked_pins, version, ClaimShares, Command, Pin, RequestChange, RequestId};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(20);
/// A review is followed by a pause this many times as long: in any case, and unless a claim changes.
const REST_FACTORS: [u32; 2] = [3, 100];
const PAGE: usize = 256;

/// Tells the leader that a claim has changed.
const REVIEW: Method<(), ()> = Method::of_holders("cluster.review_replaced", crate::PEER_TIMEOUT);

pub(super) fn answers(calls: &Handlers<'_, PinService>) {
    calls.one(&REVIEW, |service, _, ()| {
        service.claim_ended.notify();
        Box::pin(async { Ok(()) })
    });
}

/// Whether a replaced pin with the copies `old` can go. A successor that `is_superseded` itself need only be as
/// safe, or versions would pile up while the cluster is short of boards.
fn has_arrived(old: CopyCounts, new: CopyCounts, is_superseded: bool) -> bool {
    let is_as_safe = new.there >= old.there.max(1);
    match new.judge() {
        CopyVerdict::Kept => is_as_safe || new.hopeful == 0,
        _ => is_superseded && is_as_safe,
    }
}

/// Whether a version has a pin that follows this name. That gets a new claim when the name moves on.
fn follows(pin: &Pin, name: &str) -> bool {
    pin.has_own_pin() && !pin.is_direct_later() && followed(pin) == Some(name)
}

/// A version that no board has.
enum EmptyVersion {
    /// The version before it now waits for the one after it.
    Bypassed(Pin),
    /// It waits for the newest version. It may have been bypassed earlier, or be the first one. That stays, because a
    /// disk with its blocks may come back.
    Last(Pin),
}

impl PinService {
    pub fn keeps_replaced(&self) -> bool {
        self.local.cluster_version() >= version::REPLACEMENTS
    }

    /// Keeps `old` in place of `claim`, until `successor` has its copies. See [`ReplacePin`].
    ///
    /// # Errors
    /// NotFound if there is no such claim.
    #[boxed]
    pub async fn commit_replacement(
        &self,
        old: Cid,
        claim: ReplacedClaim,
        successor: Cid,
        request: Option<Box<Pin>>,
    ) -> Result<()> {
        let change = ReplacePin { old, claim, successor, request, id: random::id()?, at: Timestamp::now() };
        self.local.consensus.propose(Command::Replace(Box::new(change))).await?;
        self.claim_ended.notify();
        Ok(())
    }

    /// All claims of replaced pins.
    pub fn replacements(&self) -> BoxStream<'_, Result<Replacement>> {
        let pages = stream::try_unfold(None, move |after: Option<Cid>| async move {
            let (cids, mut claims) = (replaced_pins(&self.local.tree(), after.as_ref(), PAGE)?, Vec::new());
            for cid in &cids {
                claims.extend(self.local.find(cid)?.iter().flat_map(Pin::replacements).map(Ok));
            }
            Ok::<_, Error>(cids.last().map(|last| (stream::iter(claims), Some(*last))))
        });
        pages.try_flatten().boxed()
    }

    /// Before a replaced pin goes, has its own predecessors wait for its successor.
    #[boxed]
    pub(super) async fn bypass(&self, middle: &Cid) -> Result<()> {
        let Some(next) = self.version_after(*middle)? else { return Ok(()) };
        self.redirect_waiting(*middle, next, None).await
    }

    /// Has the claims that wait for `middle` wait for `next`: all of them, or only the earlier versions of one name.
    #[boxed]
    async fn redirect_waiting(&self, middle: Cid, next: Cid, name: Option<&str>) -> Result<()> {
        for claim in self.waiting_for(middle).await?.into_iter().filter(|claim| claim.successor == middle) {
            let RequestId { cid, id } = claim.id;
            let is_meant = |pin: &Pin| name.is_none() || pin.followed_by(claim.id) == name;
            let Some(pin) = self.local.find(&cid)?.filter(is_meant) else { continue };
            if cid != next {
                unless_outdated(self.commit_replacement(cid, ReplacedClaim::Request(id), next, None).await)?;
            } else if name.is_some_and(|name| follows(&pin, name)) {
                // The name has returned to this version.
                unless_outdated(self.release(claim.id).await)?;
            }
        }
        Ok(())
    }

    /// Ends a claim whose successor was unpinned. The earlier version of a followed name is listed as a pin,
    /// so it becomes one again.
    async fn abandon(&self, claim: &Replacement, end: ChainEnd) -> Result<()> {
        let pin =
            self.local.find(&claim.id.cid)?.filter(|pin| pin.replacements().any(|known| known == *claim));
        let Some(pin) = pin else { return Ok(()) };
        if pin.has_own_pin() || pin.followed_by(claim.id).is_none() {
            let waits = match end {
                // Versions that the tree keeps must not wait for each other in a loop.
                ChainEnd::Lasting(versions) => {
                    !versions.contains(&pin.cid) || !self.local.tree().needs(&pin.cid)?
                }
                _ => false,
            };
            return if waits { Ok(()) } else { self.release(claim.id).await };
        }
        self.commit(self.pin_from_claim(pin, claim.id)?).await?;
        match self.release(claim.id).await {
            // Its owner has just unpinned this version too.
            Err(error) if error.kind() == Kind::NotFound => {
                self.release(RequestId { id: 0, ..claim.id }).await
            }
            released => released,
        }
    }

    /// The plain pin that a replaced claim has come from. It takes no public mark, name or expiry from the record's other claims.
    fn pin_from_claim(&self, mut pin: Pin, claim: RequestId) -> Result<Pin> {
        // All requests of a CID share the mark of `pinfold public`, which must not pass to the later versions of a name.
        let shared = ClaimShares::of(&self.local.tree(), &pin)?.requests.and_then(|share| share.public);
        let is_private = [shared, pin.mark()].contains(&Some(false));
        pin.requests.retain(|request| request.id == claim.id);
        let mark = pin.replaced_mark().or(is_private.then_some(false));
        // An upper pin may have the record meanwhile.
        let mut pin = Pin { only_requested: true, ..pin }.without_replacements();
        pin.set_mark(mark);
        Ok(pin)
    }

    async fn review_replacements(&self, lagging: &[PeerId]) -> Result<()> {
        let (mut claims, mut useless, mut doubtful) = (self.replacements(), HashMap::new(), Vec::new());
        let ids_of = |pin: &Pin| Vec::from_iter(pin.requests.iter().map(|claim| claim.id));
        let awaited_by_names = self.awaited_by_names().await?;
        while let Some(claim) = claims.try_next().await? {
            match unless_outdated(self.review_claim(&claim, lagging, &awaited_by_names).await)? {
                Some(EmptyVersion::Bypassed(pin)) if useless.len() < MAX_VERSIONS => {
                    useless.insert(pin.cid, ids_of(&pin));
                }
                Some(EmptyVersion::Last(pin)) if doubtful.len() < MAX_VERSIONS => {
                    doubtful.push((claim, ids_of(&pin)))
                }
                _ => {}
            }
        }
        if useless.is_empty() && doubtful.is_empty() {
            return Ok(());
        }
        let mut earliest: HashMap<Cid, Timestamp> =
            doubtful.iter().map(|(claim, _)| (claim.successor, claim.created)).collect();
        let mut unwanted: HashSet<Cid> =
            useless.keys().copied().chain(doubtful.iter().map(|(claim, _)| claim.id.cid)).collect();
        let mut claims = self.replacements();
        while let Some(claim) = claims.try_next().await? {
            // A version goes only when no claim waits for it, since that claim would end too.
            unwanted.remove(&claim.successor);
            earliest.entry(claim.successor).and_modify(|first| *first = claim.created.min(*first));
        }
        let later = doubtful.into_iter().filter(|(claim, _)| earliest[&claim.successor] < claim.created);
        useless.extend(later.map(|(claim, ids)| (claim.id.cid, ids)));
        useless.retain(|cid, _| unwanted.contains(cid));
        for (cid, ids) in useless {
            for id in ids.into_iter().filter(|_| self.local.leads()) {
                unless_outdated(self.release(RequestId { cid, id }).await)?;
            }
        }
        Ok(())
    }

    async fn release(&self, id: RequestId) -> Result<()> {
        self.local.consensus.propose(Command::Request(RequestChange::End(id))).await?;
        self.claim_ended.notify();
        log::info!(target: "cluster", "{} is no longer kept for the pin that has replaced it", id.cid);
        Ok(())
    }

    /// Ends a claim, or moves it past a successor that was replaced before it arrived. Returns a version that
    /// may be of no more use.
    async fn review_claim(
        &self,
        claim: &Replacement,
        lagging: &[PeerId],
        awaited_by_names: &HashSet<Cid>,
    ) -> Result<Option<EmptyVersion>> {
        if self.has_expired(claim).await? {
            if self
                .local
                .find(&claim.id.cid)?
                .is_some_and(|old| !old.has_own_pin() && old.requests.len() == 1)
            {
                self.bypass(&claim.id.cid).await?;
            }
            return self.release(claim.id).await.map(|()| None);
        }
        let next = match self.follow_chain(claim.successor, None)? {
            ChainEnd::Wanted(next) => next,
            end => return self.abandon(claim, end).await.map(|()| None),
        };
        let Some((old, new)) = self.local.find(&claim.id.cid)?.zip(self.local.find(&claim.successor)?) else {
            return Ok(None);
        };
        let (before, after) =
            futures::join!(self.recorded_copies(&old, lagging), self.recorded_copies(&new, lagging));
        // An unchecked successor is not served yet. Among unchecked versions none waits, or refused ones would pile up.
        let is_unchecked =
            |pin| unchecked_pins::awaited_by(&self.local.tree(), pin).map(|check| check.is_some());
        let awaits_check = is_unchecked(&new)? && !is_unchecked(&old)?;
        // The records do not show an unpin in Kubo, but the status does.
        if !awaits_check
            && has_arrived(before, after, next.is_some())
            && has_arrived(
                before,
                self.placement.copies(&new, &self.status(&new.cid, false).await?),
                next.is_some(),
            )
        {
            // Earlier versions of a followed name, or one that waits for a check, would take the gap for an unpin.
            let is_last_claim = old.is_only_replaced() && old.requests.len() == 1;
            let is_of_name = old.formerly_followed().is_some() || awaited_by_names.contains(&old.cid);
            if is_last_claim && (is_of_name || is_unchecked(&old)?) {
                self.bypass(&old.cid).await?;
            } else if let Some(name) = old.followed_by(claim.id) {
                self.redirect_waiting(old.cid, claim.successor, Some(name)).await?;
            }
            return self.release(claim.id).await.map(|()| None);
        }
        let Some(next) = next else {
            let is_empty = before.hopeful == 0
                && self.never_arrived(&old, before).await?
                && self.is_on_no_board(&old).await;
            return Ok(is_empty.then_some(EmptyVersion::Last(old)));
        };
        if !self.never_arrived(&new, after).await? || after.hopeful > 0 && !self.is_on_no_board(&new).await {
            return Ok(None);
        }
        if next == old.cid {
            self.release(claim.id).await?;
        } else {
            self.commit_replacement(old.cid, ReplacedClaim::Request(claim.id.id), next, None).await?;
        }
        Ok(Some(EmptyVersion::Bypassed(new)))
    }

    /// Whether a pin was replaced before any board had it in full. A board that is off may have it.
    async fn never_arrived(&self, pin: &Pin, copies: CopyCounts) -> Result<bool> {
        let check = self.unfetched_check();
        let is_missing =
            pin.is_only_replaced() && copies.there + copies.silent == 0 && !check.answering_boards().1;
        Ok(is_missing && check.pasts(vec![pin.cid]).await? != [PinPast::Unknown])
    }

    async fn is_on_no_board(&self, pin: &Pin) -> bool {
        !self.placement.on_no_board(vec![pin.cid]).await.is_empty()
    }

    async fn has_expired(&self, claim: &Replacement) -> Result<bool> {
        let Some(date) = claim.expires.filter(|date| *date <= Timestamp::now().secs) else {
            return Ok(false);
        };
        let is_confirmed = self.local.confirmed_time().await.is_ok_and(|now| date <= now.secs);
        Ok(is_confirmed && !Timers(&self.local).is_running(claim.id.cid.into(), date)?)
    }
}

fn unless_outdated<T: Default>(done: Result<T>) -> Result<T> {
    match done {
        Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Conflict) => Ok(T::default()),
        done => done,
    }
}

pub(super) struct ReplacementReview {
    service: Arc<PinService>,
    /// Starts over with each change.
    backoff: Backoff,
    /// How long the last review took.
    took: Duration,
    /// How long the one before it took.
    took_before: Duration,
}

/// The pauses after a review. They go by the shorter of two reviews, so that one stall of the board does not delay the next.
fn rests(took: Duration, took_before: Duration) -> [Duration; 2] {
    REST_FACTORS.map(|factor| took.min(took_before) * factor)
}

impl ReplacementReview {
    pub(super) fn new(service: &Arc<PinService>) -> Self {
        ReplacementReview {
            service: service.clone(),
            backoff: Backoff::new(FIRST_PAUSE, LONGEST_PAUSE),
            took: Duration::ZERO,
            took_before: Duration::ZERO,
        }
    }
}

#[async_trait]
impl Worker for ReplacementReview {
    fn name(&self) -> String {
        "replaced-pins".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        let [rest, idle] = rests(self.took, self.took_before);
        let pause = Some(self.backoff.pause())
            .filter(|pause| *pause < LONGEST_PAUSE)
            .unwrap_or(idle.max(LONGEST_PAUSE));
        self.took_before = std::mem::take(&mut self.took);
        runtime::sleep(rest.max(FIRST_PAUSE)).await;
        let changed = runtime::timeout(pause, "", async {
            self.service.claim_ended.wait().await;
            Ok(())
        });
        let has_changed = changed.await.is_ok();
        self.backoff.note(has_changed);
    }

    async fn work(&mut self) -> Result<()> {
        let local = &self.service.local;
        let Some(leader) = local.consensus.leader().map(|leader| leader.peer_id) else { return Ok(()) };
        let has_turn = leader == local.me || self.backoff.pause() == FIRST_PAUSE;
        if !has_turn || replaced_pins(&local.tree(), None, 1)?.is_empty() {
            return Ok(());
        }
        if leader != local.me {
            return local.rpc.ask(leader, &REVIEW, &()).await;
        }
        local.catch_up().await?;
        let lagging = self.service.lagging().await;
        let began = std::time::Instant::now();
        let reviewed = self.service.review_replacements(&lagging).await;
        self.took = began.elapsed();
        reviewed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::copies::HolderStatus;
    use pinfold_tracker::TrackerStatus::{ClusterError, PinError, Pinned, Pinning};

    #[test]
    fn only_reviews_that_stay_slow_lengthen_the_rest() {
        let [quick, stalled] = [Duration::from_millis(1), Duration::from_secs(3_700)];
        assert_eq!([rests(stalled, quick), rests(quick, stalled)], [rests(quick, quick); 2]);
        assert!(rests(stalled, stalled)[0] > stalled);
    }

    #[test]
    fn the_old_pin_waits_for_the_copies_that_are_needed_or_coming() {
        for (fewest, old, new, verdicts) in [
            (1, [Pinned, Pinned], [Pinned, Pinning], [false, false]),
            (1, [Pinned, Pinned], [Pinned, PinError], [true, true]),
            (2, [Pinned, Pinned], [Pinned, PinError], [false, false]),
            (2, [Pinned, ClusterError], [Pinned, ClusterError], [false, true]),
            (2, [PinError, PinError], [PinError, PinError], [false, false]),
        ] {
            let [before, after] = [old, new]
                .map(|on| CopyCounts::of(fewest, on.map(|status| HolderStatus { status, attempts: 1 })));
            assert_eq!(
                [false, true].map(|is_superseded| has_arrived(before, after, is_superseded)),
                verdicts,
                "{old:?} {new:?}"
            );
        }
    }
}
