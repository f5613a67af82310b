//! Timers track the remaining time of each expiry that was given as a duration. They count uptime, so setting
//! a clock does not affect them. See decision 50.
//!
//! Pins, links and tokens store only a date. A timer is keyed by its target and that date, so changing or
//! clearing the date disables the timer. These types are serialized as is, so new variants must go at the
//! end.

use super::codec::{check_cid, FORMAT_14};
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::roster::{self, Fingerprint};
use super::transaction::{ApplyResult, Transaction};
use super::tree::{self, EntryId, Lookup, StoredCid};
use super::{version, Command, Event, Outcome};
use crate::store::record;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Most boards that measure one timer.
pub const MAX_UPTIMES: usize = 5;
const PREFIX: &[u8] = b"timers/";
const UPTIMES_KEY: &[u8] = b"uptimes";
const CHANGE: CommandTag = (FORMAT_14, 0);

/// How long a peer's machine has been running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uptime {
    /// Differs between peers, and after every reboot.
    pub boot: u64,
    pub time: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimerTarget {
    /// The plain pin and the added entries of a CID.
    Pin(StoredCid),
    Link(EntryId),
    Token(Fingerprint),
}

impl From<Cid> for TimerTarget {
    fn from(cid: Cid) -> Self {
        TimerTarget::Pin(StoredCid(cid))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timer {
    pub target: TimerTarget,
    /// The target's expiry, in seconds since 1970.
    pub date: i64,
    /// The remaining time as of the uptimes in `since`.
    pub left: Duration,
    pub since: Vec<Uptime>,
}

fn key(target: TimerTarget, date: i64) -> Vec<u8> {
    [PREFIX, &record::encode(FORMAT_14, &(target, date))].concat()
}

fn decode<T: DeserializeOwned>(row: &[u8]) -> Result<T> {
    record::decode(FORMAT_14, row).map_err(|fault| fault.into_error("a timer", Kind::Corrupt))
}

/// The uptimes that the leader has last saved.
pub fn saved_uptimes(state: &impl Lookup) -> Result<Vec<Uptime>> {
    state.row(UPTIMES_KEY)?.map_or(Ok(Vec::new()), |row| decode(&row))
}

impl Timer {
    pub fn find(state: &impl Lookup, target: TimerTarget, date: i64) -> Result<Option<Timer>> {
        state.row(&key(target, date))?.map(|row| decode(&row)).transpose()
    }

    /// The timers that follow `after`.
    pub fn page(state: &impl Lookup, after: Option<&Timer>, limit: usize) -> Result<Vec<Timer>> {
        let after =
            after.map(|timer| key(timer.target, timer.date).split_off(PREFIX.len())).unwrap_or_default();
        state.rows(PREFIX, &after, limit)?.iter().map(|(_, row)| decode(row)).collect()
    }

    /// The time from `since` to these uptimes; `None` if they have no boot in common.
    pub fn elapsed(&self, uptimes: &[Uptime]) -> Option<Duration> {
        let measured = |then: &Uptime| {
            uptimes.iter().find(|now| now.boot == then.boot).map(|now| now.time.saturating_sub(then.time))
        };
        self.since.iter().filter_map(measured).min()
    }

    fn check(&self) -> Result<()> {
        if let TimerTarget::Pin(cid) = self.target {
            check_cid(&cid.0)?;
        }
        if self.date < 0 {
            return Err(Error::invalid("a timer cannot end before 1970: correct the clock"));
        }
        check_count(self.since.len(), MAX_UPTIMES)
    }

    fn store(&self, txn: &mut Transaction) -> Result<()> {
        txn.replace(
            key(self.target, self.date),
            (!self.left.is_zero()).then(|| record::encode(FORMAT_14, self)),
        )
    }

    /// Gives the target this timer's date, if it still has the date `from`.
    fn move_expiry(&self, txn: &mut Transaction, from: i64) -> ApplyResult<Option<Event>> {
        match self.target {
            TimerTarget::Pin(StoredCid(cid)) => {
                tree::move_added_expiry(txn, &cid, from, self.date)?;
                let Some(mut pin) = txn.pin(&cid)? else { return Ok(None) };
                let was_replaced =
                    txn.speaks(version::REPLACEMENTS)? && pin.move_replaced_expiry(from, self.date);
                if pin.expire_at.secs == from {
                    pin.expire_at = Timestamp::from_secs(self.date);
                } else if !was_replaced {
                    return Ok(None);
                }
                txn.put_pin(&pin)?;
                Ok(Some(Event::Pinned(Arc::new(pin))))
            }
            TimerTarget::Link(id) => tree::move_link_expiry(txn, id, from, self.date).map(|()| None),
            TimerTarget::Token(secret) => {
                roster::move_token_expiry(txn, &secret, from, self.date)?;
                Ok(Some(Event::TrustChanged))
            }
        }
    }
}

fn check_count(count: usize, limit: usize) -> Result<()> {
    if count > limit {
        return Err(Error::invalid(format!(
            "a change of timers has a list of {count}, but the limit is {limit}"
        )));
    }
    Ok(())
}

/// From [`version::TIMERS`] on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimerChange {
    /// Proposed before the targets get their dates, so that no crash leaves one without its timer.
    Start(Vec<Timer>),
    /// Replaces the timers that have these dates, and moves the expiries with them. One with nothing left is
    /// removed.
    Replace(Vec<(i64, Timer)>),
    SaveUptimes(Vec<Uptime>),
}

impl CommandFamily for TimerChange {
    type Model = ();

    const FORMAT: u8 = FORMAT_14;

    fn encode(&self) -> Vec<u8> {
        family::encode(CHANGE, self)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == CHANGE).then(|| encoded.fields()).transpose()
    }

    fn check(&self) -> Result<()> {
        match self {
            TimerChange::Start(timers) => {
                check_count(timers.len(), Command::MAX_BATCH)?;
                timers.iter().try_for_each(Timer::check)
            }
            TimerChange::Replace(timers) => {
                check_count(timers.len(), Command::MAX_BATCH)?;
                timers.iter().try_for_each(|(_, timer)| timer.check())
            }
            TimerChange::SaveUptimes(uptimes) => check_count(uptimes.len(), MAX_UPTIMES),
        }
    }

    fn needs(&self) -> u16 {
        version::TIMERS
    }

    fn needs_disk_space(&self) -> bool {
        matches!(self, TimerChange::Start(_))
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let mut events = Vec::new();
        match self {
            TimerChange::Start(timers) => timers.iter().try_for_each(|timer| timer.store(txn))?,
            TimerChange::Replace(timers) => {
                for (from, timer) in timers {
                    if Timer::find(txn, timer.target, from)?.is_none() {
                        continue;
                    }
                    if from != timer.date {
                        txn.replace(key(timer.target, from), None)?;
                        events.extend(timer.move_expiry(txn, from)?);
                    }
                    timer.store(txn)?;
                }
            }
            TimerChange::SaveUptimes(uptimes) => {
                txn.replace(UPTIMES_KEY.to_vec(), Some(record::encode(FORMAT_14, &uptimes)))?;
            }
        }
        Ok((Outcome::Done, events))
    }

    fn is_one_of_many(key: &[u8]) -> bool {
        key.starts_with(PREFIX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_timers_never_change() {
        let since = vec![Uptime { boot: 5, time: Duration::from_secs(6) }];
        let timer = Timer {
            target: TimerTarget::Link(20),
            date: 2,
            left: Duration::from_secs(3),
            since: since.clone(),
        };
        assert_eq!(key(timer.target, timer.date), b"timers/\x0e\x01\x14\x04");
        for (change, bytes) in [
            (TimerChange::Start(vec![timer.clone()]), &[14, 0, 0, 1, 1, 20, 4, 3, 0, 1, 5, 6, 0][..]),
            (TimerChange::Replace(vec![(1, timer)]), &[14, 0, 1, 1, 2, 1, 20, 4, 3, 0, 1, 5, 6, 0]),
            (TimerChange::SaveUptimes(since), &[14, 0, 2, 1, 5, 6, 0]),
        ] {
            assert_eq!(change.encode(), bytes);
            assert_eq!(Command::decode(bytes).expect("a command"), Command::Timer(change));
        }
    }
}
