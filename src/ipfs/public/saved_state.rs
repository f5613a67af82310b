//! What a public board remembers across restarts: what it has announced, and how much it has sent today.
//!
//! Losing the file only costs announcing everything again.

use libp2p::Multiaddr;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::durable::write_private;
use pinfold_base::error::Result;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::path::{Path, PathBuf};

const FILE: &str = "announced";
const FORMAT: u8 = 1;
/// After this many seconds a record is renewed. Servers keep it for 48 hours, but our address only for 24.
pub(super) const RENEW_AFTER: i64 = 22 * 3_600;
const DAY: i64 = 24 * 3_600;
/// Less traffic than this is not worth a write to the card.
const WORTH_SAVING: u64 = 1 << 20;

pub(super) struct SavedState {
    file: PathBuf,
    state: Mutex<State>,
}

#[derive(Default, Serialize, Deserialize)]
struct State {
    /// The addresses in the records.
    addresses: Vec<String>,
    /// When, by fingerprint.
    announced: HashMap<u64, i64>,
    day: i64,
    sent: u64,
    /// The host's own counter, as far as it is included in `sent`.
    #[serde(skip)]
    counted: u64,
    #[serde(skip)]
    is_dirty: bool,
}

fn fingerprint(key: &[u8]) -> u64 {
    Sha256::digest(key).iter().take(8).fold(0, |all, byte| all << 8 | u64::from(*byte))
}

impl SavedState {
    /// Blocks.
    pub fn load(folder: &Path) -> SavedState {
        let file = folder.join(FILE);
        let stored = std::fs::read(&file)
            .ok()
            .and_then(|bytes| pinfold_state::store::record::decode(FORMAT, &bytes).ok());
        SavedState { file, state: Mutex::new(stored.unwrap_or_default()) }
    }

    /// Blocks.
    pub fn save(&self) -> Result<()> {
        if !std::mem::take(&mut self.state.lock().is_dirty) {
            return Ok(());
        }
        let bytes = pinfold_state::store::record::encode(FORMAT, &*self.state.lock());
        write_private(&self.file, &bytes).inspect_err(|_| self.state.lock().is_dirty = true)
    }

    pub fn announced(&self) -> usize {
        self.state.lock().announced.len()
    }

    pub fn is_announced(&self, key: &[u8]) -> bool {
        self.state.lock().announced.contains_key(&fingerprint(key))
    }

    pub fn announce(&self, key: &[u8], now: Timestamp) {
        let mut state = self.state.lock();
        state.announced.insert(fingerprint(key), now.secs);
        state.is_dirty = true;
    }

    /// Forgets the records that need renewing, and those from a clock that was ahead; whether there were any.
    pub fn expire(&self, now: Timestamp) -> bool {
        let announced = &mut self.state.lock().announced;
        announced.extract_if(|_, at| !(now.secs - RENEW_AFTER..=now.secs).contains(at)).count() > 0
    }

    /// Forgets all records if the board has an address that they lack; whether it did.
    pub fn move_to(&self, addresses: &[Multiaddr]) -> bool {
        let (mut state, addresses) =
            (self.state.lock(), Vec::from_iter(addresses.iter().map(Multiaddr::to_string)));
        if addresses.iter().all(|address| state.addresses.contains(address)) {
            return false;
        }
        state.addresses = addresses;
        !std::mem::take(&mut state.announced).is_empty()
    }

    /// Today's bytes, given those that the host has sent since it started.
    pub fn sent_today(&self, total: u64, now: Timestamp) -> u64 {
        let state = &mut *self.state.lock();
        if std::mem::replace(&mut state.day, now.secs / DAY) != state.day {
            state.sent = 0;
        }
        let (before, more) = (state.sent, total.saturating_sub(state.counted));
        (state.sent, state.counted) = (before.saturating_add(more), state.counted + more);
        state.is_dirty |= before / WORTH_SAVING != state.sent / WORTH_SAVING;
        state.sent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_and_traffic_survive_a_restart_and_end_in_time() {
        let (folder, hour) =
            (tempfile::tempdir().expect("a folder"), |n: i64| Timestamp::from_secs(100 * DAY + n * 3_600));
        let (first, load) = (SavedState::load(folder.path()), || SavedState::load(folder.path()));
        first.announce(b"key", hour(0));
        assert_eq!([first.sent_today(5, hour(0)), first.sent_today(7, hour(1))], [5, 7]);
        first.save().expect("saved");
        assert_eq!([load().sent_today(1, hour(23)), load().sent_today(1, hour(24))], [8, 1]);
        assert_eq!([21, 23, -24].map(|n| load().expire(hour(n))), [false, true, true]);
        assert!(load().is_announced(b"key"));
        std::fs::write(folder.path().join(FILE), [FORMAT, 0xff, 0xff]).expect("damaged");
        assert!(!load().is_announced(b"key"));
    }
}
