//! What a board remembers of its scrubs, and the arithmetic of their pace. No clock is read here.

use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::json_file::{JsonFile, JsonLayout};
use pinfold_ipfs::embedded::Pace;
use pinfold_tracker::DamageCounts;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

const FORMAT: u32 = 1;
/// Running time that a pass in the background is spread over. It leaves two days of the month for the last
/// slice.
const PERIOD: Duration = Duration::from_secs(28 * 24 * 3_600);
/// Running time between two slices of such a pass.
const SLICE_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// The running time is saved this often, so that it adds up on a board that loses power every day.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(3_600);
/// The pause after a failure, if the pass has to end.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// A pass in the background begins its walk of the pins at most this many times.
const WALK_ATTEMPTS: u8 = 3;
/// A disk is judged by this many passes, including the current one.
const JUDGED_PASSES: usize = 6;
/// A disk is failing if this many of those passes found damage.
const FAILING_PASSES: usize = 3;
/// It is also failing if they found this many damaged blocks in total. One bad erase block of a card destroys
/// up to 17 blocks of the usual size.
const FAILING_BLOCKS: u64 = 20;

/// The pass that is under way. There always is one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ScrubPass {
    /// What was verified last: the number of a block file, or with Kubo a pin's CID.
    pub(super) after: Option<Vec<u8>>,
    pub(super) done: u64,
    /// Seconds of running time since the pass began.
    pub(super) seconds: u64,
    /// How many of its daily slices are done.
    #[serde(default)]
    pub(super) slices: u64,
    /// Whether somebody asked for the pass, so that it runs at full speed.
    pub(super) requested: bool,
    /// The most keys that the store had at the start of a slice.
    #[serde(default)]
    pub(super) most_keys: u64,
    /// Walks of the pins started since the last one finished.
    #[serde(default)]
    pub(super) walks: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ScrubLedger {
    version: u32,
    /// The IPFS node that the ledger describes. A new disk has a new node.
    pub(super) node: String,
    pub(super) pass: ScrubPass,
    pub(super) finished: Option<Timestamp>,
    pub(super) damaged: u64,
    pub(super) repaired: u64,
    /// Damaged blocks found during each recent pass, the current one first.
    recent: Vec<u64>,
    /// Reading the file has failed, so the file may hold history that this ledger lacks.
    #[serde(skip)]
    pub(super) is_unread: bool,
}

impl ScrubLedger {
    pub(super) fn new(node: String) -> ScrubLedger {
        ScrubLedger { version: FORMAT, node, ..ScrubLedger::default() }
    }

    /// A file that cannot be read does not stop the peer.
    pub(super) fn load(file: &Path) -> ScrubLedger {
        ScrubLedger::read(file)
            .unwrap_or_else(|_| ScrubLedger { is_unread: true, ..ScrubLedger::new(String::new()) })
    }

    /// A damaged file only costs the position and the history.
    pub(super) fn read(file: &Path) -> Result<ScrubLedger> {
        Ok(match JsonFile::<ScrubLedger>::read(file)? {
            JsonFile::Missing => ScrubLedger::new(String::new()),
            JsonFile::Intact(ledger) if ledger.version == FORMAT => ledger,
            _ => {
                log::warn!("{} is damaged or from a newer version: the scrub starts over", file.display());
                ScrubLedger::new(String::new())
            }
        })
    }

    /// Adds the history that could not be read at the start. The running pass keeps its own position.
    pub(super) fn add_unread(&mut self, stored: ScrubLedger) {
        self.is_unread = false;
        if !self.node.is_empty() && self.node != stored.node {
            return;
        }
        self.node = stored.node;
        self.finished = self.finished.or(stored.finished);
        self.damaged = self.damaged.saturating_add(stored.damaged);
        self.repaired = self.repaired.saturating_add(stored.repaired);
        self.recent.extend(stored.recent);
        self.recent.truncate(JUDGED_PASSES);
    }

    pub(super) fn save(&self, file: &Path) -> Result<()> {
        JsonLayout::Compact.write(file, self)
    }

    pub(super) fn count(&mut self, tally: DamageCounts) {
        self.damaged = self.damaged.saturating_add(tally.found);
        self.repaired = self.repaired.saturating_add(tally.repaired);
        match self.recent.first_mut() {
            Some(current) => *current = current.saturating_add(tally.found),
            None => self.recent.push(tally.found),
        }
    }

    pub(super) fn finish(&mut self, now: Timestamp) {
        self.finished = Some(now);
        self.pass = ScrubPass::default();
        self.recent.insert(0, 0);
        self.recent.truncate(JUDGED_PASSES);
    }

    pub(super) fn is_failing(&self) -> bool {
        let bad_passes = self.recent.iter().filter(|found| **found > 0).count();
        let bad_blocks = self.recent.iter().fold(0, |sum: u64, found| sum.saturating_add(*found));
        bad_passes >= FAILING_PASSES || bad_blocks >= FAILING_BLOCKS
    }
}

impl ScrubPass {
    /// How long the worker waits. An interrupted slice continues at once, while the disk still spins.
    pub(super) fn pause(&self, has_failed: bool) -> Duration {
        if self.has_work() && !has_failed {
            Duration::ZERO
        } else if self.must_end() {
            RETRY_DELAY
        } else {
            Duration::from_secs(CHECKPOINT_INTERVAL.as_secs() - self.seconds % CHECKPOINT_INTERVAL.as_secs())
        }
    }

    /// How many slices should be done by now.
    pub(super) fn slices_due(&self) -> u64 {
        self.seconds / SLICE_INTERVAL.as_secs()
    }

    pub(super) fn has_work(&self) -> bool {
        self.must_end() || self.slices < self.slices_due()
    }

    /// Whether all the rest is due now.
    fn must_end(&self) -> bool {
        self.requested || self.seconds >= PERIOD.as_secs()
    }

    /// How many of `total` keys should be verified by now; `None` when the pass has to end.
    pub(super) fn begin_slice(&mut self, total: u64) -> Option<u64> {
        // `done` includes keys that were deleted since. Against a smaller total, the rest would pile up in
        // the last slice.
        self.most_keys = self.most_keys.max(total);
        (!self.must_end()).then(|| self.most_keys.saturating_mul(self.seconds) / PERIOD.as_secs())
    }

    /// The pace for a walk of the pins; `None` to skip it.
    ///
    /// A walk takes hours and has no position to resume from. On a board that is switched off every night a
    /// gentle one might never end, and no block would be verified again.
    pub(super) fn begin_walk(&mut self) -> Option<Pace> {
        if self.requested {
            return Some(Pace::Full);
        }
        if self.walks >= WALK_ATTEMPTS {
            self.end_walk();
            return None;
        }
        self.walks += 1;
        Some(if self.walks == 1 { Pace::Gentle } else { Pace::Full })
    }

    pub(super) fn end_walk(&mut self) {
        self.walks = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    const HOUR: u64 = 3_600;
    const DAY: u64 = 24 * HOUR;
    /// 8 TB in steps of 240 MB, each of which takes 3 s at 80 % of 100 MB/s.
    const STEPS: u64 = 33_334;
    const STEP_SECONDS: u64 = 3;
    const STEP_BLOCKS: u64 = 915;
    /// A seek for each of a million files.
    const WALK_SECONDS: u64 = 3 * HOUR;

    /// Follows a pass's decisions as the worker does, with a modelled disk.
    #[derive(Default)]
    struct Board {
        pass: ScrubPass,
        /// Running time between restarts.
        uptime: u64,
        deleted: u64,
        windows: Vec<Range<u64>>,
        has_walked: bool,
        has_finished: bool,
    }

    impl Board {
        fn restarting_every(uptime: u64) -> Board {
            Board { uptime, ..Board::default() }
        }

        /// `None` if a restart interrupts the work.
        fn use_disk(&mut self, seconds: u64, pace: Pace) -> Option<()> {
            let began = self.pass.seconds;
            let wanted = if pace == Pace::Gentle { 5 * seconds } else { seconds };
            self.pass.seconds += wanted.min(self.uptime - began % self.uptime);
            match self.windows.last_mut() {
                Some(window) if window.end == began => window.end = self.pass.seconds,
                _ => self.windows.push(began..self.pass.seconds),
            }
            (self.pass.seconds / self.uptime == began / self.uptime).then_some(())
        }

        fn slice(&mut self) -> Option<()> {
            let slices = self.pass.slices_due();
            let due = self.pass.begin_slice(STEPS * STEP_BLOCKS - self.deleted);
            while self.pass.done < due.unwrap_or(STEPS * STEP_BLOCKS) {
                self.use_disk(STEP_SECONDS, Pace::Gentle)?;
                self.pass.done += STEP_BLOCKS;
            }
            if due.is_none() {
                if let Some(pace) = self.pass.begin_walk() {
                    self.use_disk(WALK_SECONDS, pace)?;
                    self.has_walked = true;
                }
                self.has_finished = true;
            }
            self.pass.slices = slices;
            Some(())
        }

        fn run_until(&mut self, seconds: u64) {
            while !self.has_finished && self.pass.seconds < seconds {
                self.pass.seconds += self.pass.pause(false).as_secs();
                if self.pass.has_work() && self.slice().is_none() {
                    self.pass = serde_json::from_value(serde_json::to_value(&self.pass).unwrap()).unwrap();
                }
            }
        }

        fn assert_finishes_in_daily_windows(&mut self) {
            self.run_until(30 * DAY);
            assert!(self.has_finished && self.pass.seconds < 30 * DAY, "{:?}", self.pass);
            let starts: Vec<u64> = self.windows.iter().map(|window| window.start).collect();
            assert_eq!(starts, (1..=28).map(|day| day * DAY).collect::<Vec<_>>());
            let hours: Vec<u64> =
                self.windows.iter().map(|window| (window.end - window.start) / HOUR).collect();
            assert!(hours[..27].iter().all(|hours| *hours < 7) && hours[27] < 24, "{hours:?}");
        }
    }

    #[test]
    fn eight_terabytes_take_a_month_of_daily_windows_however_often_the_board_restarts() {
        for uptime in [u64::MAX, DAY + 100, 8 * HOUR + 100, HOUR + 100] {
            let mut board = Board::restarting_every(uptime);
            board.assert_finishes_in_daily_windows();
            assert_eq!(board.has_walked, uptime > WALK_SECONDS, "{uptime}");
        }
    }

    #[test]
    fn deleting_verified_blocks_does_not_delay_the_others() {
        let mut board = Board::restarting_every(u64::MAX);
        board.run_until(14 * DAY);
        board.deleted = board.pass.done;
        board.assert_finishes_in_daily_windows();
    }

    #[test]
    fn a_requested_pass_skips_nothing() {
        let mut pass = ScrubPass { requested: true, ..ScrubPass::default() };
        assert_eq!(pass.begin_slice(1_000), None);
        assert!((0..=WALK_ATTEMPTS).all(|_| pass.begin_walk() == Some(Pace::Full)));
        assert_eq!(pass.pause(true), RETRY_DELAY);
    }

    #[test]
    fn a_slice_of_an_earlier_release_continues_at_once_unless_it_fails() {
        let saved = r#"{"after":[0,0,0,7],"done":9,"seconds":86500,"requested":false}"#;
        let pass: ScrubPass = serde_json::from_str(saved).unwrap();
        assert_eq!([pass.pause(false).as_secs(), pass.pause(true).as_secs()], [0, HOUR - 100]);
    }

    #[test]
    fn a_disk_is_failing_when_damage_recurs_or_is_widespread() {
        let after = |passes: &[u64]| {
            let mut ledger = ScrubLedger::new(String::new());
            for found in passes {
                ledger.count(DamageCounts { found: *found, repaired: *found });
                ledger.finish(Timestamp::ZERO);
            }
            ledger.is_failing()
        };
        assert!(!after(&[17]) && !after(&[1, 0, 1]));
        assert!(after(&[20]) && after(&[1, 0, 1, 0, 1]));
        assert!(!after(&[1, 1, 1, 0, 0, 0]), "old damage is forgotten");
    }
}
