//! How many copies a pin has: the one place where that is counted.
//!
//! A copy is a board that said it has the pin. What a board did not say does not count: it may be out of reach, or may not
//! have heard of the pin yet. Lists, the overview, `doctor`, the page, the pinning service API and the figures all
//! take their number from [`Copies`].
//!
//! `GET /health/content` puts the copies of all pins together, and tells how full the stores are that hold them. The look
//! over the pins ends after a while, and the answer says so: it is for a person who waits.

use super::{repos, BoardScrub, Cluster};
use cid::Cid;
use futures::future::join_all;
use futures::StreamExt;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::types::GlobalPinInfo;
use pinfold_state::{Member, Pin};
use pinfold_tracker::Status;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the look over the pins may take.
const LOOK: Duration = Duration::from_secs(6);
/// How long a peer may take to say how full its store is.
const STORE: Duration = Duration::from_secs(5);
/// What was pinned so long ago …
const DAY: Duration = Duration::from_secs(24 * 3600);
/// … and tried so often by each of its holders is given up by people, not by the boards.
const MANY: u32 = 10;
/// Names that a group has at most.
const NAMED: usize = 3;

/// Pins that have something in common: how many, and one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub count: u64,
    /// The CID of one; empty when there is none.
    pub example: String,
}

/// The same for pins of which people are told by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    #[serde(flatten)]
    pub group: Group,
    /// What some of them are called.
    pub names: Vec<String>,
}

impl Group {
    fn add(&mut self, cid: &Cid) {
        self.count += 1;
        if self.example.is_empty() {
            self.example = cid.to_string();
        }
    }
}

impl Named {
    fn add(&mut self, pin: &Pin) {
        self.group.add(&pin.cid);
        if self.names.len() < NAMED {
            self.names.push(pin.label());
        }
    }
}

/// How full the IPFS store of one member is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreOf {
    pub peer: String,
    pub peername: String,
    /// Bytes in it.
    pub used: u64,
    /// Bytes that it may have; 0: it has no limit.
    pub limit: u64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// `GET /health/content` (pinfold's own).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentHealth {
    pub pins: u64,
    /// Those that no peer in reach has, nor is fetching.
    pub lost: Group,
    /// Those that no peer in reach has yet.
    pub awaited: Group,
    /// Those that have a copy, and fewer than they should, even with the ones that are being made.
    pub short: Group,
    /// Those that have a copy, and whose missing ones are being made.
    #[serde(default)]
    pub copying: Group,
    /// Those with several copies on one machine.
    #[serde(default)]
    pub colocated: Group,
    /// Those that nobody has, although all holders have tried for a day; they are among the lost or the awaited, too.
    #[serde(default)]
    pub failed: Named,
    /// Whether all pins were looked at in the time there is for it.
    pub complete: bool,
    /// The stores of all members that hold content.
    pub stores: Vec<StoreOf>,
    /// How the scrub stands on those that can tell.
    #[serde(default)]
    pub scrubs: Vec<BoardScrub>,
    /// Whether removed files were deleted early within the last day, for lack of space.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub squeezed: bool,
}

/// What a holder says of a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Said {
    pub(super) status: Status,
    pub(super) attempts: u32,
}

/// What the holders of a pin have of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Copies {
    /// Holders that the state names.
    pub(super) named: usize,
    /// Those that say that they have it.
    pub(super) there: usize,
    /// Those that are fetching it …
    pub(super) pinning: usize,
    /// … or will, or have not heard of it yet.
    pub(super) queued: usize,
    /// Those that tried and could not, or lost it.
    pub(super) failed: usize,
    /// Of those that are fetching it or will, the ones that have not failed before.
    hopeful: usize,
    /// Those that cannot be asked.
    silent: usize,
    /// Those that have tried so often that people should know.
    given_up: usize,
    /// How many it should have at least; `None`: one on every peer.
    pub(super) fewest: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Kept,
    Copying,
    Short,
    Awaited,
    Lost,
}

impl Copies {
    /// Of a pin that wants so many at least, by what each of its holders says.
    pub(super) fn of(fewest: i32, said: impl IntoIterator<Item = Said>) -> Copies {
        let mut copies = Copies { fewest: usize::try_from(fewest).ok(), ..Copies::default() };
        for Said { status, attempts } in said {
            copies.named += 1;
            copies.given_up += usize::from(attempts >= MANY);
            let fetching = copies.pinning + copies.queued;
            *match status {
                Status::Pinned | Status::Sharded => &mut copies.there,
                Status::Pinning => &mut copies.pinning,
                Status::ClusterError => &mut copies.silent,
                Status::PinError | Status::UnexpectedlyUnpinned => &mut copies.failed,
                _ => &mut copies.queued,
            } += 1;
            copies.hopeful += usize::from(attempts <= 1 && copies.pinning + copies.queued > fetching);
        }
        copies
    }

    /// How many it should have at least.
    pub(super) fn wanted(self) -> usize {
        // What is on every peer need not be on one that is off: nobody else is to take its place.
        self.fewest.unwrap_or(self.named.saturating_sub(self.silent)).max(1)
    }

    pub(super) fn judge(self) -> Verdict {
        match self.there {
            0 if self.hopeful > 0 => Verdict::Awaited,
            0 => Verdict::Lost,
            there if there >= self.wanted() => Verdict::Kept,
            there if there + self.hopeful >= self.wanted() => Verdict::Copying,
            _ => Verdict::Short,
        }
    }
}

impl ContentHealth {
    fn count(&mut self, cid: &Cid, verdict: Verdict) {
        match verdict {
            Verdict::Kept => {}
            Verdict::Copying => self.copying.add(cid),
            Verdict::Short => self.short.add(cid),
            Verdict::Awaited => self.awaited.add(cid),
            Verdict::Lost => self.lost.add(cid),
        }
    }
}

/// Whether two holders of a pin run on one machine.
fn is_colocated(pin: &Pin, machines: &[(u64, Member)]) -> bool {
    let used = machines.iter().filter(|(_, member)| member.is_to_hold(pin)).map(|(machine, _)| machine);
    used.clone().enumerate().any(|(n, machine)| used.clone().take(n).any(|earlier| earlier == machine))
}

/// Whether a pin that no holder has will hardly ever be had, as far as its holders have tried.
fn is_hopeless(copies: Copies, age: Duration) -> bool {
    let nobody = copies.named > 0 && copies.there == 0 && copies.silent == 0;
    nobody && age >= DAY && copies.given_up == copies.named
}

impl Cluster {
    /// Looks at all pins and stores: seconds of work for a million; see `recent`.
    pub(super) async fn look_at_content(&self) -> Result<ContentHealth> {
        let mut health =
            ContentHealth { pins: self.count(), squeezed: self.was_squeezed()?, ..ContentHealth::default() };
        let (stores, scrubs, complete) =
            futures::join!(self.stores(), self.scrubs(), self.look_at_copies(&mut health));
        health.stores = stores;
        // A board that could not be asked has reported nothing but the error.
        health.scrubs = scrubs
            .into_iter()
            .filter(|board| board.status.error.is_empty() || board.status.total > 0)
            .collect();
        health.complete = complete?;
        Ok(health)
    }

    /// Counts the pins that lack copies; whether that came to its end.
    async fn look_at_copies(&self, health: &mut ContentHealth) -> Result<bool> {
        let until = Instant::now() + LOOK;
        let members = self.inner.consensus.members().into_iter();
        let machines: Arc<[(u64, Member)]> =
            members.map(|member| (self.machine_of(&member.peer_id), member)).collect();
        let facts = move |pin: &Pin| Some((pin.cid, pin.timestamp, is_colocated(pin, &machines)));
        let mut pages = self.pins_with_copies(facts).await?;
        loop {
            let rest = until.saturating_duration_since(Instant::now());
            let Ok(page) = runtime::timeout(rest, "the copies", async { Ok(pages.next().await) }).await
            else {
                return Ok(false);
            };
            let Some(page) = page.transpose()? else { return Ok(true) };
            let awaited = page.iter().filter(|(_, copies)| copies.judge() == Verdict::Awaited);
            let lost = self.lost_among(awaited.map(|((cid, ..), _)| *cid).collect()).await?;
            for ((cid, made, colocated), copies) in page {
                if colocated {
                    health.colocated.add(&cid);
                }
                let age = u64::try_from(Timestamp::now().secs - made.secs).unwrap_or(0);
                if is_hopeless(copies, Duration::from_secs(age)) {
                    self.find(&cid)?.iter().for_each(|pin| health.failed.add(pin));
                }
                health.count(&cid, if lost.contains(&cid) { Verdict::Lost } else { copies.judge() });
            }
        }
    }

    /// The copies of a pin, by its global status.
    pub(super) fn copies(&self, pin: &Pin, item: &GlobalPinInfo) -> Copies {
        let members = self.inner.consensus.members();
        let holders = members.iter().filter(|member| member.is_to_hold(pin));
        let said = holders.map(|holder| {
            let said = item.peer_map.get(holder.peer_id.to_string().as_str());
            said.map_or(Said { status: Status::Unpinned, attempts: 0 }, |said| Said {
                status: said.status,
                attempts: said.attempt_count,
            })
        });
        Copies::of(pin.replication_min, said)
    }

    pub(super) async fn stores(&self) -> Vec<StoreOf> {
        let holders = self.inner.consensus.members().into_iter().filter(|m| !m.witness);
        join_all(holders.map(|member| async move {
            let asked = self.inner.rpc.ask(member.peer_id, &repos::STAT.within(STORE), &()).await;
            let error = asked.as_ref().err().map(ToString::to_string).unwrap_or_default();
            let (used, limit) = asked.unwrap_or_default();
            StoreOf { peer: member.peer_id.to_string(), peername: member.name, used, limit, error }
        }))
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copies(fewest: i32, said: &[Status], attempts: u32) -> Copies {
        Copies::of(fewest, said.iter().map(|status| Said { status: *status, attempts }))
    }

    #[test]
    fn people_hear_of_what_every_holder_has_tried_for_a_day() {
        use Status::{ClusterError, PinError, Pinned};
        let of = |said: &[Status], attempts, hours| is_hopeless(copies(1, said, attempts), DAY / 24 * hours);
        assert!(of(&[PinError, PinError], MANY, 25));
        assert!(!of(&[PinError, PinError], MANY, 23), "it is new");
        assert!(!of(&[PinError, PinError], MANY - 1, 25), "they have hardly begun");
        assert!(!of(&[PinError, Pinned], MANY, 25), "the other one has it");
        assert!(!of(&[PinError, ClusterError], MANY, 25), "the silent one may have it");
    }

    #[test]
    fn a_pin_is_judged_by_the_copies_that_there_are() {
        use Status::{ClusterError, PinError, Pinned, Pinning, UnexpectedlyUnpinned, Unpinned};
        for (fewest, said, verdict, why) in [
            (2, &[Pinned, Pinned][..], Verdict::Kept, ""),
            (2, &[Pinned, Pinned, ClusterError], Verdict::Kept, "more than it needs"),
            (2, &[Pinned, Pinning], Verdict::Copying, "the second is on its way"),
            (3, &[Pinned, Pinning, PinError], Verdict::Short, "the second is, but the third failed"),
            (2, &[Pinned], Verdict::Short, "one member was removed"),
            (1, &[], Verdict::Lost, "all were"),
            (1, &[ClusterError, ClusterError], Verdict::Lost, "both are off"),
            (1, &[Pinning, ClusterError], Verdict::Awaited, ""),
            (-1, &[Pinned, Pinned, ClusterError], Verdict::Kept, "everywhere, and one is off"),
            (-1, &[Pinned, Pinned, UnexpectedlyUnpinned], Verdict::Short, "everywhere, and one has lost it"),
            (-1, &[Pinned, Pinned, Unpinned], Verdict::Copying, "everywhere, and one has not heard of it"),
            (-1, &[PinError, PinError, PinError], Verdict::Lost, ""),
        ] {
            assert_eq!(copies(fewest, said, 0).judge(), verdict, "{fewest} {said:?} {why}");
        }
        assert_eq!(copies(2, &[Pinned, Pinning], 2).judge(), Verdict::Short, "it has failed before");
        assert_eq!(copies(1, &[Pinning], 2).judge(), Verdict::Lost);
    }
}
