//! Follows the claims of [replaced pins](super::replacement) from one version to the next. Nothing here changes the state.

use super::PinService;
use cid::Cid;
use futures::stream::{StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_state::replacement::Replacement;
use pinfold_state::tree::Lookup as _;
use pinfold_state::Pin;
use std::collections::{HashSet, VecDeque};

/// Most versions that one review drops, or follows in one chain.
pub(super) const MAX_VERSIONS: usize = 1_000;

/// Where the chains of successors lead from a CID.
pub(super) enum ChainEnd {
    /// To no pin that is wanted for its own sake.
    Nowhere,
    /// The same, but through a version that will be wanted once its replaced claims have ended. The file tree keeps it, or it
    /// follows its name again. Has the versions on the way.
    Lasting(HashSet<Cid>),
    /// To a wanted pin, by this next version. `None` if the CID is one itself, or in doubt.
    Wanted(Option<Cid>),
}

impl PinService {
    /// The claims that wait for `newest`, directly or through other versions.
    #[boxed]
    pub async fn waiting_for(&self, newest: Cid) -> Result<Vec<Replacement>> {
        let (mut found, mut seen, mut open) = (Vec::new(), HashSet::from([newest]), HashSet::from([newest]));
        while !open.is_empty() && found.len() < MAX_VERSIONS {
            let waiting =
                self.replacements().try_filter(|claim| std::future::ready(open.contains(&claim.successor)));
            let waiting: Vec<Replacement> = waiting.take(MAX_VERSIONS).try_collect().await?;
            open = waiting.iter().map(|claim| claim.id.cid).filter(|cid| seen.insert(*cid)).collect();
            found.extend(waiting);
        }
        Ok(found)
    }

    /// The replaced pins that lose all of their claims if `newest` goes.
    #[boxed]
    pub async fn abandoned_with(&self, newest: Cid) -> Result<HashSet<Cid>> {
        if self.version_after(newest)?.is_some() {
            return Ok(HashSet::new());
        }
        let waiting = self.waiting_for(newest).await?;
        let (mut abandoned, mut in_tree) = (HashSet::new(), HashSet::new());
        for cid in waiting.iter().map(|claim| claim.id.cid) {
            let only_waits = self.local.find(&cid)?.is_some_and(|old| {
                old.is_only_replaced()
                    && old.formerly_followed().is_none()
                    && old.replacements().all(|claim| waiting.contains(&claim))
            });
            abandoned.extend(only_waits.then_some(cid));
            in_tree.extend(self.local.tree().needs(&cid)?.then_some(cid));
        }
        // A version that stays keeps those that wait for it.
        loop {
            let before = abandoned.len();
            for claim in waiting.iter().filter(|claim| claim.successor != newest) {
                if !abandoned.contains(&claim.successor) || in_tree.contains(&claim.successor) {
                    abandoned.remove(&claim.id.cid);
                }
            }
            if abandoned.len() == before {
                return Ok(abandoned);
            }
        }
    }

    /// The versions that earlier versions of followed names wait for, directly or through others.
    #[boxed]
    pub(super) async fn awaited_by_names(&self) -> Result<HashSet<Cid>> {
        let (mut claims, mut open, mut awaited) = (self.replacements(), Vec::new(), HashSet::new());
        while let Some(claim) = claims.try_next().await? {
            let has_followed =
                self.local.find(&claim.id.cid)?.is_some_and(|pin| pin.followed_by(claim.id).is_some());
            open.extend(has_followed.then_some(claim.successor));
        }
        while let Some(cid) = open.pop() {
            if awaited.insert(cid) {
                open.extend(
                    self.local.find(&cid)?.iter().flat_map(Pin::replacements).map(|claim| claim.successor),
                );
            }
        }
        Ok(awaited)
    }

    /// A successor of `middle` that would stay without it. A claim does not say which request it comes from, so all
    /// that wait for `middle` get the same one.
    pub(super) fn version_after(&self, middle: Cid) -> Result<Option<Cid>> {
        if let ChainEnd::Wanted(Some(next)) = self.follow_chain(middle, None)? {
            return Ok(Some(next));
        }
        let claims = Vec::from_iter(self.local.find(&middle)?.iter().flat_map(Pin::replacements));
        for claim in claims.iter().rev() {
            if !matches!(self.follow_chain(claim.successor, Some(middle))?, ChainEnd::Nowhere) {
                return Ok(Some(claim.successor));
            }
        }
        Ok(None)
    }

    /// Chains fork and loop when a pin goes back to an earlier version, so this looks for the shortest that avoids `without`.
    pub(super) fn follow_chain(&self, first: Cid, without: Option<Cid>) -> Result<ChainEnd> {
        let (applied, mut open, mut seen) =
            (self.local.state.applied(), VecDeque::from([(first, None)]), HashSet::from([first]));
        let (mut ways, mut has_followed) = (Vec::new(), false);
        while let Some((cid, by)) = open.pop_front() {
            let Some(pin) = self.local.find(&cid)? else { continue };
            if !pin.is_only_replaced() || seen.len() > MAX_VERSIONS {
                ways.push(by);
                continue;
            }
            has_followed |= pin.formerly_followed().is_some();
            let successors = pin
                .replacements()
                .map(|claim| claim.successor)
                .filter(|next| Some(*next) != without && seen.insert(*next));
            open.extend(successors.map(|next| (next, by.or(Some(next)))));
        }
        if let Some(way) = ways.first() {
            // Several requests shared this version and have moved on to different ones. Any may be the one to
            // wait for.
            return Ok(ChainEnd::Wanted(way.filter(|_| ways.iter().all(|other| other == way))));
        }
        let tree = self.local.tree();
        let lasts =
            seen.iter().try_fold(has_followed, |lasts, cid| Ok::<_, Error>(lasts || tree.needs(cid)?))?;
        // A chain that has changed meanwhile may only seem broken.
        if seen.len() > 1 && applied != self.local.state.applied() {
            return Ok(ChainEnd::Wanted(None));
        }
        Ok(if lasts { ChainEnd::Lasting(seen) } else { ChainEnd::Nowhere })
    }
}
