//! `GET /health/content` summarises the copies of all pins and reports how full the stores are. Because a
//! person is waiting, the scan has a time limit; the response says whether it finished.

use super::zones::{SpreadCheck, ZoneBacklog};
use super::HealthService;
use crate::{BoardScrub, Principal, UnfetchedReason};
use cid::Cid;
use futures::StreamExt;
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_peer::placement::copies::{CopyCounts, CopyVerdict, MemberStore};
use pinfold_peer::placement::repin::StrandedPart;
use pinfold_state::Pin;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A pin this old that every holder has repeatedly failed to fetch is reported as failed. The boards keep
/// trying; giving up is the user's decision.
const DAY: Duration = Duration::from_secs(24 * 3600);
/// The maximum number of names listed per group.
const MAX_NAMES: usize = 3;
/// Most lost pins that full boards are asked about.
const MAX_LOST: usize = 1_000;

/// The number of pins in a category, with one example.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinTally {
    pub count: u64,
    /// The CID of one; empty when there is none, or the caller may not see it.
    pub example: String,
}

/// A [`PinTally`] that also lists names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedPinTally {
    #[serde(flatten)]
    pub group: PinTally,
    /// The names of a few of the pins.
    pub names: Vec<String>,
}

/// Pins that no board has ever had, all for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfetchedPins {
    pub reason: UnfetchedReason,
    #[serde(flatten)]
    pub group: PinTally,
}

impl PinTally {
    fn add(&mut self, cid: &Cid) {
        self.count += 1;
        if self.example.is_empty() {
            self.example = cid.to_string();
        }
    }
}

impl NamedPinTally {
    fn add(&mut self, pin: &Pin) {
        self.group.add(&pin.cid);
        if self.names.len() < MAX_NAMES {
            self.names.push(pin.label());
        }
    }
}

/// `GET /health/content` (pinfold's own).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentHealth {
    pub pins: u64,
    /// The files in the tree, without Removed. Boards before 0.18 do not say.
    #[serde(default)]
    pub files: Option<u64>,
    /// The pins and pin requests that the page lists: not those that only keep files. Left out if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed_pins: Option<u64>,
    /// Pins that no reachable peer has or is fetching.
    pub lost: PinTally,
    /// Pins that no reachable peer has yet.
    pub awaited: PinTally,
    /// The awaited pins that their holders have failed to fetch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub never_fetched: Vec<UnfetchedPins>,
    /// Pins with at least one copy but too few, even counting those in progress.
    pub short: PinTally,
    /// Pins with at least one copy, whose missing copies are in progress.
    #[serde(default)]
    pub copying: PinTally,
    /// Pins with several copies on one machine.
    #[serde(default)]
    pub colocated: PinTally,
    /// What has a copy, but not yet in all the zones that it can be in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone_backlog: Option<ZoneBacklog>,
    /// In a cluster whose tags differ and that has no zones: how many pins are in fewer groups than they can
    /// be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ungrouped: Option<u64>,
    /// Pins that nobody has although all holders have tried for a day. They also count as lost or awaited.
    #[serde(default)]
    pub failed: NamedPinTally,
    /// Whether the scan covered all pins and all connected boards within its time limit.
    pub complete: bool,
    /// The names of the connected boards that did not answer. Pins that depend on their answers are in none of
    /// the groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unanswered: Vec<String>,
    /// For each nearly full board that has one, a part of a lost pin that takes up its space.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stranded: Vec<StrandedPart>,
    /// The stores of all members that hold content.
    pub stores: Vec<MemberStore>,
    /// The scrub status of each board that reports one.
    #[serde(default)]
    pub scrubs: Vec<BoardScrub>,
    /// Whether removed files were deleted early within the last day, for lack of space.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub squeezed: bool,
}

impl ContentHealth {
    pub fn never_fetched_count(&self) -> u64 {
        self.never_fetched.iter().map(|pins| pins.group.count).sum()
    }

    fn count_unfetched(&mut self, cid: &Cid, reason: UnfetchedReason) {
        self.awaited.count += 1;
        match self.never_fetched.iter_mut().find(|pins| pins.reason == reason) {
            Some(pins) => pins.group.add(cid),
            None => self
                .never_fetched
                .push(UnfetchedPins { reason, group: PinTally { count: 1, example: cid.to_string() } }),
        }
    }

    fn count(&mut self, cid: &Cid, verdict: CopyVerdict) {
        match verdict {
            CopyVerdict::Kept => {}
            CopyVerdict::Copying => self.copying.add(cid),
            CopyVerdict::Short => self.short.add(cid),
            CopyVerdict::Awaited => self.awaited.add(cid),
            CopyVerdict::Lost => self.lost.add(cid),
        }
    }
}

/// Whether a pin is unlikely ever to be fetched, judging by its age and its holders' failed attempts.
fn is_hopeless(copies: CopyCounts, age: Duration) -> bool {
    let nobody = copies.named > 0 && copies.there == 0 && copies.silent == 0;
    nobody && age >= DAY && copies.given_up == copies.named
}

fn listed_claims(pin: &Pin) -> u64 {
    let requests =
        pin.requests.iter().filter(|request| !request.is_replaced() || request.successor().is_some());
    u64::from(!pin.only_requested) + requests.count() as u64
}

impl HealthService {
    /// The health of the content, without the CIDs of files that the caller may not see.
    #[boxed]
    pub async fn content_health_for(&self, by: &Principal) -> Result<ContentHealth> {
        by.check_unlimited()?;
        let (files, mut health) = (self.files.view(by.clone()), self.content_health().await?);
        let ContentHealth { lost, awaited, short, copying, colocated, failed, never_fetched, .. } =
            &mut health;
        let unfetched = never_fetched.iter_mut().map(|pins| &mut pins.group);
        for group in
            [lost, awaited, short, copying, colocated, &mut failed.group].into_iter().chain(unfetched)
        {
            if files.check_named(&group.example).is_err() {
                group.example.clear();
            }
        }
        for name in &mut failed.names {
            *name = files.redacted(name);
        }
        health.stranded.retain(|part| files.check_named(&part.cid).is_ok());
        Ok(health)
    }

    /// Scans all pins and stores. A million pins take seconds, so `recent` caches the result.
    pub(super) async fn survey_content(&self, late: &[PeerId], limit: Duration) -> Result<ContentHealth> {
        let mut health = ContentHealth {
            pins: self.local.count(),
            files: Some(self.local.tree_totals()?.files),
            unanswered: late.iter().map(|peer| self.local.peer_name(peer)).collect(),
            squeezed: self.files.was_squeezed()?,
            ..ContentHealth::default()
        };
        let mut lost = Vec::new();
        let (stores, scrubs, complete) = futures::join!(
            self.placement.stores(),
            self.placement.scrubs(),
            self.scan_copies(&mut health, late, limit, &mut lost)
        );
        for board in stores.iter().filter(|store| store.is_nearly_full()).flat_map(|store| store.peer.parse())
        {
            let Some(mut part) = self.placement.stranded_part(board, &lost).await? else { continue };
            if let Ok(cid) = part.cid.parse() {
                part.replaces =
                    self.pins.waiting_for(cid).await?.last().map(|claim| claim.id.cid.to_string());
            }
            health.stranded.push(part);
        }
        health.stores = stores;
        if let Some(pins) = health.never_fetched.first().filter(|_| health.awaited.example.is_empty()) {
            health.awaited.example.clone_from(&pins.group.example);
        }
        // A board that could not be asked has reported nothing but the error.
        health.scrubs = scrubs
            .into_iter()
            .filter(|board| board.status.error.is_empty() || board.status.total > 0)
            .collect();
        if self.local.is_witness() {
            // A witness reveals no names.
            health.failed.names = vec![health.failed.group.example.clone()];
            health.failed.names.retain(|cid| !cid.is_empty());
        }
        health.complete = complete? && late.is_empty();
        Ok(health)
    }

    /// Counts the pins that lack copies, and collects some of the lost ones. Returns whether the scan
    /// finished.
    pub(super) async fn scan_copies(
        &self,
        health: &mut ContentHealth,
        late: &[PeerId],
        limit: Duration,
        some_lost: &mut Vec<Cid>,
    ) -> Result<bool> {
        let until = Instant::now() + limit;
        let check = Arc::new(SpreadCheck::new(self));
        health.ungrouped = check.goes_by_tags().then_some(0);
        let mut plan = self.plan_survey(&check, late).await;
        let (unasked, mut listed) = (late.to_vec(), plan.skipped_rows());
        let facts = move |pin: &Pin| {
            Some((
                pin.cid,
                (pin.timestamp, listed_claims(pin)),
                check.of(pin),
                unasked.iter().any(|peer| pin.is_allocated_to(peer)),
            ))
        };
        let unfetched_check = self.pins.unfetched_check();
        let mut pages = self.pins.chosen_pins_with_copies(plan.chosen.take(), late, facts).await?;
        loop {
            let rest = until.saturating_duration_since(Instant::now());
            let Ok(page) = runtime::timeout(rest, "the copies", async { Ok(pages.next().await) }).await
            else {
                return Ok(self.end_survey(plan, false));
            };
            let Some(page) = page.transpose()? else {
                health.listed_pins = listed;
                return Ok(self.end_survey(plan, true));
            };
            let awaited = page.iter().filter(|(_, copies)| copies.judge() == CopyVerdict::Awaited);
            let lost = self.lost_among(awaited.map(|((cid, ..), _)| *cid).collect()).await?;
            let failed =
                page.iter().filter(|(_, copies)| late.is_empty() && copies.judge() == CopyVerdict::Lost);
            let unfetched = unfetched_check.among(failed.map(|((cid, ..), _)| *cid).collect()).await;
            let mut behind = Vec::new();
            for ((cid, _, spread, _), copies) in page.iter().filter(|(_, copies)| copies.there > 0) {
                if copies.zones.at_most < spread.possible_zones {
                    behind.push(*cid);
                } else if copies.zones.confirmed < spread.possible_zones {
                    health.zone_backlog.get_or_insert_default().unconfirmed = true;
                }
            }
            self.add_to_backlog(&mut health.zone_backlog, behind).await?;
            for ((cid, (made, claims), spread, has_late_holder), copies) in page {
                listed = listed.map(|count| count + claims);
                plan.note(&cid, copies, &spread);
                plan.note_rows(&cid, claims);
                health.ungrouped = health.ungrouped.map(|count| count + u64::from(spread.is_ungrouped));
                if spread.is_colocated && !unfetched.contains_key(&cid) {
                    health.colocated.add(&cid);
                }
                let age = u64::try_from(Timestamp::now().secs - made.secs).unwrap_or(0);
                if is_hopeless(copies, Duration::from_secs(age)) {
                    self.local.find(&cid)?.iter().for_each(|pin| health.failed.add(pin));
                }
                // Only all boards together can tell a lost pin from one that was never fetched.
                let may_be_unfetched = !late.is_empty()
                    && copies.judge() == CopyVerdict::Lost
                    && !self.local.tree().has_files(&cid)?;
                if has_late_holder || may_be_unfetched {
                    continue;
                }
                let verdict = if lost.contains(&cid) { CopyVerdict::Lost } else { copies.judge() };
                if verdict == CopyVerdict::Lost && some_lost.len() < MAX_LOST {
                    some_lost.push(cid);
                }
                match unfetched.get(&cid) {
                    Some(Some(reason)) => health.count_unfetched(&cid, *reason),
                    Some(None) => health.count(&cid, CopyVerdict::Awaited),
                    None => health.count(&cid, verdict),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_peer::placement::copies::{HolderStatus, MANY_ATTEMPTS};
    use pinfold_tracker::TrackerStatus;

    fn copies(fewest: i32, reported: &[TrackerStatus], attempts: u32) -> CopyCounts {
        CopyCounts::of(fewest, reported.iter().map(|status| HolderStatus { status: *status, attempts }))
    }

    #[test]
    fn people_hear_of_what_every_holder_has_tried_for_a_day() {
        use TrackerStatus::{ClusterError, PinError, Pinned};
        let of = |reported: &[TrackerStatus], attempts, hours| {
            is_hopeless(copies(1, reported, attempts), DAY / 24 * hours)
        };
        assert!(of(&[PinError, PinError], MANY_ATTEMPTS, 25));
        assert!(!of(&[PinError, PinError], MANY_ATTEMPTS, 23), "it is new");
        assert!(!of(&[PinError, PinError], MANY_ATTEMPTS - 1, 25), "they have hardly begun");
        assert!(!of(&[PinError, Pinned], MANY_ATTEMPTS, 25), "the other one has it");
        assert!(!of(&[PinError, ClusterError], MANY_ATTEMPTS, 25), "the silent one may have it");
    }
}
