//! Today's traffic, which a public board remembers across restarts.

use crate::compat::{LegacyPublicState, LegacyRecords};
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::durable::write_private;
use pinfold_base::error::Result;
use pinfold_base::lookup;
use pinfold_state::store::record;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

const FILE: &str = "announced";
const FORMAT: u8 = 3;
const DAY: i64 = 24 * 3_600;
/// Less traffic than this is not worth a write to the card. Only what is sent has a daily limit.
const WORTH_SAVING: Traffic = Traffic { sent: 1 << 20, received: 16 << 20 };

/// In bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Traffic {
    pub sent: u64,
    pub received: u64,
}

pub(super) struct SavedState {
    file: PathBuf,
    state: Mutex<State>,
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    day: i64,
    today: Traffic,
    /// The node's own counters, as far as they are included in `today`.
    #[serde(skip)]
    counted: Traffic,
    #[serde(skip)]
    is_dirty: bool,
    /// Reading the file has failed, so `today` lacks the saved traffic.
    #[serde(skip)]
    is_unread: bool,
}

impl SavedState {
    /// Blocking.
    pub fn load(folder: &Path) -> (SavedState, LegacyRecords) {
        let file = folder.join(FILE);
        let read = State::read(&file);
        let is_unread = read.is_err();
        let (records, state) = read.unwrap_or_default();
        (SavedState { file, state: Mutex::new(State { is_unread, ..state }) }, records)
    }

    /// Blocking.
    pub fn save(&self) -> Result<()> {
        if self.state.lock().is_unread {
            let (_, stored) = State::read(&self.file)?;
            self.state.lock().add_unread(&stored);
        }
        if !std::mem::take(&mut self.state.lock().is_dirty) {
            return Ok(());
        }
        let bytes = record::encode(FORMAT, &*self.state.lock());
        write_private(&self.file, &bytes).inspect_err(|_| self.state.lock().is_dirty = true)
    }

    /// Updates and returns today's traffic, given the `total` since the node started.
    pub fn traffic_today(&self, total: Traffic, now: Timestamp) -> Traffic {
        let state = &mut *self.state.lock();
        if std::mem::replace(&mut state.day, now.secs / DAY) != state.day {
            state.today = Traffic::default();
        }
        let State { today, counted, is_dirty, .. } = state;
        for (today, counted, total, step) in [
            (&mut today.sent, &mut counted.sent, total.sent, WORTH_SAVING.sent),
            (&mut today.received, &mut counted.received, total.received, WORTH_SAVING.received),
        ] {
            let (before, more) = (*today, total.saturating_sub(*counted));
            (*today, *counted) = (before.saturating_add(more), *counted + more);
            *is_dirty |= before / step != *today / step;
        }
        *today
    }
}

impl State {
    fn read(file: &Path) -> Result<(LegacyRecords, State)> {
        Ok(lookup::read_if_present(file)?.and_then(|bytes| State::decode(&bytes)).unwrap_or_default())
    }

    fn add_unread(&mut self, stored: &State) {
        if std::mem::take(&mut self.is_unread) && stored.day >= self.day {
            self.day = stored.day;
            self.today.sent = self.today.sent.saturating_add(stored.today.sent);
            self.today.received = self.today.received.saturating_add(stored.today.received);
        }
    }

    fn decode(bytes: &[u8]) -> Option<(LegacyRecords, State)> {
        if let Ok(state) = record::decode(FORMAT, bytes) {
            return Some((LegacyRecords::default(), state));
        }
        let LegacyPublicState { records, day, sent, received } = LegacyPublicState::decode(bytes)?;
        Some((records, State { day, today: Traffic { sent, received }, ..State::default() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::announce::{position_of, Announcer, Journal};
    use std::collections::HashMap;
    use testkit::unreadable::while_unreadable;

    #[test]
    fn files_of_earlier_releases_keep_their_records_and_traffic() {
        let now = Timestamp::from_secs(100 * DAY);
        let fields = (
            vec!["/ip4/192.0.2.1/tcp/4001"],
            HashMap::from([(0x2c70_e12b_7a06_46f9_u64, now.secs)]),
            100_i64,
            7_u64,
        );
        for (bytes, received) in [(record::encode(1, &fields), 0), (record::encode(2, &(&fields, 9_u64)), 9)]
        {
            let folder = tempfile::tempdir().expect("a folder");
            std::fs::write(folder.path().join(FILE), bytes).expect("written");
            let (state, records) = SavedState::load(folder.path());
            assert_eq!(state.traffic_today(Traffic::default(), now), Traffic { sent: 7, received });
            Journal::load(folder.path(), records).save().expect("saved");
            let announcer = Announcer::new(Journal::load(folder.path(), LegacyRecords::default()));
            announcer.move_to(&[fields.0[0].parse().expect("an address")]);
            assert!(announcer.journal.contains(position_of(b"key"), now.secs));
        }
    }

    #[test]
    fn traffic_survives_a_restart_until_midnight() {
        let (folder, hour) =
            (tempfile::tempdir().expect("a folder"), |n: i64| Timestamp::from_secs(100 * DAY + n * 3_600));
        let load = || SavedState::load(folder.path()).0;
        let first = load();
        let traffic = |mib: u64| Traffic { sent: mib << 20, received: mib << 24 };
        let today = |state: &SavedState, total, n| state.traffic_today(traffic(total), hour(n));
        assert_eq!([today(&first, 5, 0), today(&first, 7, 1)], [5, 7].map(traffic));
        first.save().expect("saved");
        assert_eq!([today(&load(), 1, 23), today(&load(), 1, 24)], [8, 1].map(traffic));
        std::fs::write(folder.path().join(FILE), [FORMAT, 0xff, 0xff]).expect("damaged");
        assert_eq!(today(&load(), 1, 23), traffic(1));
    }

    #[test]
    fn a_failed_read_does_not_reset_the_daily_traffic() {
        let (folder, now) = (tempfile::tempdir().expect("a folder"), Timestamp::from_secs(100 * DAY));
        let load = || SavedState::load(folder.path()).0;
        let send = |state: SavedState| {
            state.traffic_today(WORTH_SAVING, now);
            state.save().expect("saved");
        };
        send(load());
        send(while_unreadable(&folder.path().join(FILE), load));
        assert_eq!(load().traffic_today(Traffic::default(), now).sent, 2 * WORTH_SAVING.sent);
    }
}
