//! Rare retries of content that has never arrived.
//!
//! A pin is *dormant* once it has failed in the same way for a few hours. Its record keeps the time of the
//! first such failure, from which the interval follows, so a further failure writes nothing. Intervals are a
//! day halved some number of times, and count from the same moment for all pins. Retries therefore come in
//! rounds, between which the disk sleeps. Only the position of the rounds is saved.

use super::plan::TrackerRecord;
use super::queue::{EnqueueResult, Key};
use super::runner::{Inner, Tracker};
use super::scan::{self, ScanKind};
use async_trait::async_trait;
use futures::TryStreamExt as _;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::json_file::{JsonFile, JsonLayout};
use pinfold_base::runtime::{self, Notify};
use pinfold_base::worker::{next_event, Round, Worker};
use pinfold_config::ClusterConfig;
use pinfold_state::store::Table;
use pinfold_state::tree::{Lookup as _, Tree};
use pinfold_state::version;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::Arc;
use std::time::{Duration, Instant};

const DAY: i64 = 24 * 3_600;
/// The shortest interval is 22.5 minutes, the first above the default `pin_recover_interval`.
const MAX_HALVINGS: u32 = 6;
/// An interval is at most the pin's time of failing divided by this.
const AGE_DIVISOR: i64 = 7;
/// A round adds no pin while this many of its own are queued or running.
const AT_ONCE: usize = 64;
const ROOM_POLL: Duration = Duration::from_millis(500);
/// How often a long round saves its position, so that a board that is rarely on still reaches every pin.
const SAVE_EVERY: Duration = Duration::from_secs(600);
const PROBE_EVERY: Duration = Duration::from_secs(3_600);
/// Late arrivals beyond this many are left to the other holders' own rounds.
const MAX_UNANNOUNCED: usize = 10_000;

/// The seconds between two attempts at a pin that has been failing for `age` seconds; `None` if it is not
/// dormant.
fn interval(age: i64) -> Option<i64> {
    (0..=MAX_HALVINGS).map(|halvings| DAY >> halvings).find(|interval| *interval <= age / AGE_DIVISOR)
}

fn is_due(first_failure: i64, last_round: i64, now: i64) -> bool {
    interval(now - first_failure).is_some_and(|interval| now / interval != last_round / interval)
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct RoundPosition {
    /// When the last complete round began, in seconds since 1970.
    last_round: i64,
    /// How far the next one has come.
    after: Option<Key>,
}

pub(super) struct Dormancy {
    /// An owner who has chosen an interval gets it for all pins.
    is_enabled: bool,
    file: Option<PathBuf>,
    position: Mutex<RoundPosition>,
    /// The pins that the round has queued.
    retrying: Mutex<HashSet<Key>>,
    wants_all: AtomicBool,
    /// A count of changes at the last probe of all dormant pins, and the earliest time for the next.
    probed: Mutex<Option<(u64, Instant)>>,
    due: Notify,
    late_arrivals: (async_channel::Sender<Key>, async_channel::Receiver<Key>),
}

impl Dormancy {
    /// A file that cannot be read costs one early round.
    pub(super) fn new(cluster: &ClusterConfig, folder: Option<&Path>) -> Dormancy {
        let file = folder.map(|folder| folder.join("retry-round.json"));
        Dormancy {
            is_enabled: cluster.pin_recover_interval == ClusterConfig::default().pin_recover_interval,
            position: Mutex::new(
                file.as_ref().and_then(|file| JsonFile::read(file).ok()?.intact()).unwrap_or_default(),
            ),
            file,
            retrying: Mutex::default(),
            wants_all: false.into(),
            probed: Mutex::default(),
            due: Notify::default(),
            late_arrivals: async_channel::unbounded(),
        }
    }

    /// Whether the attempt that has just ended was part of a round.
    pub(super) fn end_attempt(&self, key: &[u8]) -> bool {
        self.retrying.lock().remove(key)
    }

    pub(super) fn note_late_arrival(&self, key: &[u8]) {
        if self.late_arrivals.0.len() < MAX_UNANNOUNCED {
            let _ = self.late_arrivals.0.try_send(key.to_vec());
        }
    }

    async fn save(&self, position: RoundPosition) {
        *self.position.lock() = position.clone();
        let Some(file) = self.file.clone() else { return };
        if let Err(error) = runtime::unblock(move || JsonLayout::Compact.write(&file, &position)).await {
            log::warn!(target: "pintracker", "a restart will repeat the retries of failed pins: {error}");
        }
    }
}

impl Tracker {
    /// Starts a round for all dormant pins, whether they are due or not.
    pub fn retry_dormant(&self) {
        self.inner.dormancy.wants_all.store(true, SeqCst);
        self.inner.dormancy.due.notify();
    }

    /// The next pin that this peer has got after failed attempts.
    pub async fn next_late_arrival(&self) -> Key {
        next_event(&self.inner.dormancy.late_arrivals.1).await
    }
}

impl Inner {
    pub(super) fn is_dormant(&self, record: &TrackerRecord) -> bool {
        self.dormancy.is_enabled
            && record.has_never_arrived()
            && interval(Timestamp::now().secs - record.at.secs).is_some()
// An earlier release tells nobody when it gets a pin.
&& Tree(self.store.clone()).speaks(version::REPLACEMENTS) == Ok(true)
    }

    /// Whether a scan leaves this pin to the rounds. Starts one if it is due.
    pub(super) fn leave_dormant(&self, record: &TrackerRecord) -> bool {
        if !self.is_dormant(record) {
            return false;
        }
        self.probe_after_changes();
        self.probes.note_dormant();
        if is_due(record.at.secs, self.dormancy.position.lock().last_round, Timestamp::now().secs) {
            self.dormancy.due.notify();
        }
        true
    }

    /// An upload or another pin may have brought the blocks of a dormant pin. The disks were awake for that
    /// anyway.
    fn probe_after_changes(&self) {
        let changes = self.store.applied().index + self.pinned.load(SeqCst);
        let mut last = self.dormancy.probed.lock();
        let (seen, next) = last.get_or_insert((changes, Instant::now()));
        if *seen != changes && *next <= Instant::now() {
            (*seen, *next) = (changes, Instant::now() + PROBE_EVERY);
            self.probes.note_new_source();
        }
    }

    /// Returns false if there is no room for the pin yet.
    fn retry_in_round(&self, key: &Key) -> Result<bool> {
        {
            let (queue, mut retrying) = (self.queue.lock(), self.dormancy.retrying.lock());
            retrying.retain(|key| queue.get(key).is_some());
            if retrying.len() >= AT_ONCE {
                return Ok(false);
            }
            retrying.insert(key.clone());
        }
        let offer = self.requeue(key, ScanKind::Everything)?;
        self.wake();
        Ok(offer != Some(EnqueueResult::Full))
    }
}

pub(super) struct RetryRound(pub(super) Arc<Inner>);

#[async_trait]
impl Worker for RetryRound {
    fn name(&self) -> String {
        "rare-retries".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        self.0.dormancy.due.wait().await;
    }

    async fn work(&mut self) -> Result<()> {
        let (inner, dormancy, began) = (&self.0, &self.0.dormancy, Timestamp::now().secs);
        let wants_all = dormancy.wants_all.swap(false, SeqCst);
        let RoundPosition { last_round, after } =
            if wants_all { RoundPosition::default() } else { dormancy.position.lock().clone() };
        let (mut has_moved, mut saved) = (after.is_some(), Instant::now());
        let mut keys = scan::keys_where(inner, Table::Local, after, move |inner, key| {
            Ok(inner
                .record(key)?
                .is_some_and(|record| inner.is_dormant(&record) && is_due(record.at.secs, last_round, began)))
        });
        while let Some(key) = keys.try_next().await? {
            while !inner.retry_in_round(&key)? {
                runtime::sleep(ROOM_POLL).await;
            }
            has_moved = true;
            if saved.elapsed() >= SAVE_EVERY {
                dormancy.save(RoundPosition { last_round, after: Some(key) }).await;
                saved = Instant::now();
            }
        }
        if has_moved {
            dormancy.save(RoundPosition { last_round: began, after: None }).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_a_day_apart_after_a_week() {
        let (first, mut last, mut by_day) = (1_800_000_123, 0, [0; 12]);
        for now in (first..first + 12 * DAY).step_by(720) {
            if is_due(first, last, now) {
                last = now;
                by_day[((now - first) / DAY) as usize] += 1;
            }
        }
        assert!(by_day[0] > 12 && by_day.is_sorted_by(|before, after| before >= after), "{by_day:?}");
        assert_eq!(by_day[6..], [2, 1, 1, 1, 1, 1]);
        assert_eq!([interval(-DAY), interval(2 * 3_600)], [None, None]);
        assert!(is_due(first, first + 400 * DAY, first + 8 * DAY), "the clock was ahead");
    }
}
