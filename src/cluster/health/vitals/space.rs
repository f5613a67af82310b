//! How much content this board has had on each day, and when it will be full at that rate.

use pinfold_base::clock::Timestamp;
use pinfold_base::json_file::JsonFile;
use std::collections::BTreeMap;
use std::path::Path;

pub(super) const FILE: &str = "space-history.json";
const MAX_FILE_BYTES: u64 = 16 << 10;
const MAX_DAYS: usize = 90;
/// The days of history that a forecast needs.
const MIN_DAYS: usize = 14;
const MAX_FORECAST_DAYS: u64 = 5 * 365;

/// In days since 1970.
pub(super) fn today() -> i64 {
    Timestamp::now().secs / 86_400
}

#[derive(Default)]
pub(super) struct SpaceHistory {
    /// Bytes of content, on the days on which they changed.
    changes: BTreeMap<i64, u64>,
    free_bytes: u64,
    pub(super) is_unsaved: bool,
}

impl SpaceHistory {
    /// A file that cannot be read costs only the graph.
    pub(super) fn load(folder: &Path) -> SpaceHistory {
        let saved = JsonFile::read_at_most(&folder.join(FILE), MAX_FILE_BYTES);
        let changes = saved.ok().and_then(JsonFile::intact).unwrap_or_default();
        SpaceHistory { changes, ..SpaceHistory::default() }
    }

    /// The content of its file, if that has changed.
    pub(super) fn take_unsaved(&mut self) -> Option<Vec<u8>> {
        std::mem::take(&mut self.is_unsaved).then(|| serde_json::to_vec(&self.changes).ok())?
    }

    pub(super) fn record(&mut self, day: i64, used: u64, limit: u64) {
        self.free_bytes = limit.saturating_sub(used);
        if self.on(day) != Some(used) {
            self.changes.insert(day, used);
            self.is_unsaved = true;
        }
        // Prune by count rather than by age, so that a wrong clock cannot erase the history.
        while self.changes.len() > MAX_DAYS {
            self.changes.pop_first();
        }
    }

    fn on(&self, day: i64) -> Option<u64> {
        self.changes.range(..=day).next_back().map(|(_, used)| *used)
    }

    pub(super) fn series(&self, today: i64) -> Vec<u64> {
        (0..MAX_DAYS as i64).rev().filter_map(|ago| self.on(today - ago)).collect()
    }

    /// Extrapolates from the slower-growing half of the history, so that one large import is not taken for a
    /// trend.
    pub(super) fn full_in_days(&self, today: i64) -> Option<u64> {
        let series = self.series(today);
        if series.len() < MIN_DAYS || self.free_bytes == 0 {
            return None;
        }
        let last = series.len() - 1;
        let rate = |from: usize, to: usize| series[to].saturating_sub(series[from]) / (to - from) as u64;
        self.free_bytes
            .checked_div(rate(0, last / 2).min(rate(last / 2, last)))
            .filter(|days| *days <= MAX_FORECAST_DAYS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(days: i64, used: impl Fn(u64) -> u64) -> SpaceHistory {
        let mut history = SpaceHistory::default();
        (0..=days).for_each(|day| history.record(day, used(day.unsigned_abs()), 10_000));
        history
    }

    #[test]
    fn only_lasting_growth_gives_a_forecast() {
        assert_eq!(history(20, |day| day * 100).full_in_days(20), Some(80));
        assert_eq!(history(5, |day| day * 100).full_in_days(5), None, "too early");
        assert_eq!(history(20, |day| day.min(2) * 4_000).full_in_days(20), None, "one import");
        assert_eq!(history(20, |day| 5_000 - day).full_in_days(20), None, "it shrinks");
        assert_eq!(history(20, |day| day).full_in_days(20), None, "decades");
    }

    #[test]
    fn it_is_bounded_and_outlasts_restarts_and_wrong_clocks() {
        let (folder, mut before) = (tempfile::tempdir().unwrap(), history(400, |day| day));
        std::fs::write(folder.path().join(FILE), before.take_unsaved().unwrap()).unwrap();
        let mut after = SpaceHistory::load(folder.path());
        assert_eq!(after.changes.len(), MAX_DAYS);
        after.record(401, 400, 10_000);
        assert_eq!(after.take_unsaved(), None, "an idle board writes nothing");
        after.record(0, 7, 10_000);
        after.record(40_000, 7, 10_000);
        assert_eq!(after.series(400), before.series(400)[1..]);
    }
}
