//! Tracks whether this peer ever had a pin that it cannot fetch, to tell content that never arrived from lost
//! content.
//!
//! The error of a failed attempt carries a note for as long as the peer has never had the pin. If the peer
//! has followed the pin since its creation, the note lists the members, because one that leaves may take the
//! only copy along. Otherwise the note has the pin's date, because pinning again changes the date and makes
//! old content look new to other peers. Content without a note may have been here. The note is part of the
//! error text, so that earlier releases can still read the record.

use super::plan::{AttemptOutcome, TrackerRecord};
use super::runner::{Inner, Tracker};
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_ipfs::stall;
use pinfold_state::handovers::handed_over;
use pinfold_state::store::{StateStore, Table};
use pinfold_state::{Member, Pin};
use serde::{Deserialize, Serialize};

/// Separates an error from its note.
const NOTE: &str = "\nnever here:";
/// A note that proves only that this peer never had the pin.
const OUTDATED: &str = "?";
/// In a larger cluster, notes list no members.
const MAX_MEMBERS: usize = 32;

/// Why a fetch has not succeeded, ordered from least to most informative.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FetchObstacle {
    NoProvider,
    /// Only some of the blocks were found.
    Incomplete,
    /// There was no provider, but blocks are arriving now.
    Overcome,
    /// A problem of the node itself, such as a full store.
    Other,
}

impl FetchObstacle {
    /// Classifies a stored error by its [markers](stall).
    fn of(error: &str) -> FetchObstacle {
        if stall::is_incomplete(error) {
            FetchObstacle::Incomplete
        } else if error.starts_with(stall::NO_PROVIDER) {
            FetchObstacle::NoProvider
        } else {
            FetchObstacle::Other
        }
    }
}

/// Peers exchange it, so its variants are fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FetchHistory {
    Untried,
    MayHaveHad,
    NeverHad {
        obstacle: FetchObstacle,
        /// Whether it knows that no member has left since the pin was made.
        nobody_left: bool,
    },
}

/// The time since which this peer has seen the full history of every new pin.
pub(super) struct Continuity(Mutex<ContinuityState>);

struct ContinuityState {
    /// In seconds since 1970.
    since: i64,
    members: Vec<String>,
}

impl Continuity {
    pub(super) fn new(store: &dyn StateStore) -> Continuity {
        Continuity(Mutex::new(ContinuityState { since: Timestamp::now().secs, members: member_tags(store) }))
    }

    pub(super) fn interrupt(&self) {
        self.0.lock().since = Timestamp::now().secs + 1;
    }

    /// Notices members that have left, and returns the present ones.
    pub(super) fn follow_members(&self, store: &dyn StateStore) -> Vec<String> {
        let members = member_tags(store);
        let before = std::mem::replace(&mut self.0.lock().members, members.clone());
        let accounted = with_handed_over(store, members.clone());
        if !before.iter().all(|member| accounted.contains(member)) {
            self.interrupt();
        }
        members
    }
}

/// The short Raft ids of the members that store content; empty if they cannot be listed.
fn member_tags(store: &dyn StateStore) -> Vec<String> {
    let rows =
        store.scan(Table::Members, None, MAX_MEMBERS + 1).ok().filter(|rows| rows.len() <= MAX_MEMBERS);
    let members: Result<Vec<Member>> = rows.iter().flatten().map(|(_, row)| Member::decode(row)).collect();
    let holders = members.into_iter().flatten().filter(|member| !member.witness);
    holders.map(|member| tag_of(member.raft_id)).collect()
}

fn tag_of(raft_id: u64) -> String {
    format!("{:x}", raft_id & 0xffff_ffff)
}

/// Adds the members that have left in order, which count as if they were still there.
fn with_handed_over(store: &dyn StateStore, mut members: Vec<String>) -> Vec<String> {
    members.extend(handed_over(store).into_iter().flatten().map(tag_of));
    members
}

fn dated_note(date: Timestamp) -> String {
    format!("@{}", date.secs)
}

/// Whether a note proves that nobody has left. `None` if it is outdated, so that no other peer's note can
/// prove it either.
fn judge_note(note: &str, members: &[String], date: Timestamp) -> Option<bool> {
    let nobody_left = note.split(',').all(|tag| members.iter().any(|member| member == tag));
    (nobody_left || note == dated_note(date)).then_some(nobody_left)
}

impl TrackerRecord {
    /// The error without its note.
    pub(super) fn message(&self) -> &str {
        self.error.rsplit_once(NOTE).map_or(&self.error, |(message, _)| message)
    }

    pub(super) fn may_have_had(&self) -> bool {
        self.achieved != AttemptOutcome::Intended && self.note().is_none()
    }

    /// The obstacle, if the last attempt failed because nobody had the content.
    pub(super) fn missing_content(&self) -> Option<FetchObstacle> {
        let obstacle =
            (self.achieved == AttemptOutcome::PinFailed).then(|| FetchObstacle::of(self.message()));
        obstacle.filter(|obstacle| *obstacle != FetchObstacle::Other)
    }

    pub(super) fn has_never_arrived(&self) -> bool {
        self.missing_content().is_some() && self.note().is_some()
    }

    /// Whether this attempt has come no further than the `earlier` one. The first sentence of an error says
    /// where it was stuck.
    pub(super) fn repeats(&self, earlier: &TrackerRecord) -> bool {
        let is_stuck_alike = self.missing_content() == Some(FetchObstacle::NoProvider)
            || stall::was_cut_short(&self.error)
                && earlier.missing_content() == Some(FetchObstacle::Incomplete)
            || self.message().split(". ").next() == earlier.message().split(". ").next();
        self.attempts > 1 && self.has_never_arrived() && earlier.has_never_arrived() && is_stuck_alike
    }

    pub(super) fn is_full_attempt(&self) -> bool {
        self.attempts > 1 || !stall::was_cut_short(&self.error)
    }

    fn note(&self) -> Option<&str> {
        self.error.rsplit_once(NOTE).map(|(_, note)| note)
    }
}

impl Inner {
    /// What to append to the error of a pin that has just failed.
    pub(super) fn failure_note(&self, key: &[u8]) -> Option<String> {
        let members = self.continuity.follow_members(&*self.store);
        let date = self.pin(key).ok()??.timestamp;
        let is_unbroken =
            match self.record(key).ok()?.filter(|record| record.achieved != AttemptOutcome::Intended) {
                Some(earlier) => {
                    judge_note(earlier.note()?, &with_handed_over(&*self.store, members.clone()), date)
                }
                None => Some(date.secs >= self.continuity.0.lock().since),
            };
        let note = match is_unbroken {
            Some(true) => members.join(","),
            Some(false) => dated_note(date),
            None => OUTDATED.to_owned(),
        };
        Some(format!("{NOTE}{note}"))
    }
}

impl Tracker {
    /// Whether this peer's record allows that it once had all of a pin. Blocking.
    pub fn may_have_had(&self, key: &[u8]) -> Result<bool> {
        Ok(self.inner.record(key)?.is_some_and(|record| record.may_have_had()))
    }

    /// Whether the last failed attempt at a pin has had its whole `pin_timeout`, or was not the first.
    pub fn has_tried_fully(&self, key: &[u8]) -> Result<bool> {
        let record = self.inner.record(key)?.filter(TrackerRecord::has_never_arrived);
        Ok(record.is_some_and(|record| record.is_full_attempt()))
    }

    /// Records that another board may have had these pins, even if they are pinned again.
    pub async fn note_lost(&self, keys: &[Vec<u8>]) -> Result<()> {
        keys.iter().for_each(|key| self.inner.lost_copies.add(key));
        let Some(last) = keys.last() else { return Ok(()) };
        self.inner.lost_copies.flush(last).await
    }

    /// As [`Tracker::fetch_histories`], but without waiting for a first attempt to fail: a pin that is
    /// allocated to this peer gets the history that such a failure would give it. `None` for a pin that may have
    /// been on this very peer. Blocking.
    pub fn fetch_histories_so_far(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<FetchHistory>>> {
        let inner = &self.inner;
        inner.continuity.follow_members(&*inner.store);
        let since = inner.continuity.0.lock().since;
        let is_followed = |pin: Pin| pin.timestamp.secs >= since && pin.is_allocated_to(&inner.me);
        // A store that does not work may well have an upload.
        let was_never_here = |record: TrackerRecord| {
            record.note().is_some() && FetchObstacle::of(record.message()) != FetchObstacle::Other
        };
        let so_far = |(history, key): (Option<FetchHistory>, &Vec<u8>)| {
            let Some(history) = history else { return Ok(None) };
            Ok(match history {
                FetchHistory::Untried if inner.pin(key)?.is_some_and(is_followed) => {
                    Some(FetchHistory::NeverHad { obstacle: FetchObstacle::NoProvider, nobody_left: true })
                }
                FetchHistory::Untried => Some(history),
                _ => inner.record(key)?.is_some_and(was_never_here).then_some(history),
            })
        };
        self.histories_unless_lost(keys)?.into_iter().zip(keys).map(so_far).collect()
    }

    /// Uses only the records, without asking the node. Blocking.
    pub fn fetch_histories(&self, keys: &[Vec<u8>]) -> Result<Vec<FetchHistory>> {
        let histories = self.histories_unless_lost(keys)?.into_iter();
        Ok(histories.map(|history| history.unwrap_or(FetchHistory::MayHaveHad)).collect())
    }

    fn histories_unless_lost(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<FetchHistory>>> {
        let inner = &self.inner;
        let members = with_handed_over(&*inner.store, member_tags(&*inner.store));
        let history = |key: &Vec<u8>| {
            let record = inner.record(key)?.filter(|record| record.achieved != AttemptOutcome::Intended);
            let Some(record) = record else { return Ok(FetchHistory::Untried) };
            let note = record.note().zip(inner.pin(key)?);
            let Some(nobody_left) = note.and_then(|(note, pin)| judge_note(note, &members, pin.timestamp))
            else {
                return Ok(FetchHistory::MayHaveHad);
            };
            let obstacle = match FetchObstacle::of(record.message()) {
                FetchObstacle::NoProvider if inner.progress_table.read(key) > 0 => FetchObstacle::Overcome,
                obstacle => obstacle,
            };
            Ok(FetchHistory::NeverHad { obstacle, nobody_left })
        };
        let histories: Vec<FetchHistory> = keys.iter().map(history).collect::<Result<_>>()?;
        // In this order: a pin is listed before its record goes.
        let lost = inner.lost_copies.among(keys)?;
        Ok(histories.into_iter().zip(lost).map(|(history, is_lost)| (!is_lost).then_some(history)).collect())
    }
}
