//! Records which problems have been reported, and decides what to report next. The caller passes in the time.

use crate::{Problem, ProblemKind};
use pinfold_base::clock::Timestamp;
use pinfold_base::json_file::{JsonFile, JsonLayout};
use pinfold_base::sorting::SharedSort as _;
use pinfold_peer::monitor::{SentAlert, SentAlerts};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The minimum number of seconds between alerts for the same problem, however often it flaps.
const MIN_REPEAT_SECS: u64 = 3_600;
/// Another member's alert can appear up to this many seconds newer than it is, because its age dates from the
/// last ping. A new alert comes at least [`MIN_REPEAT_SECS`] after the previous one.
const DRIFT: i64 = 1_800;
/// How many seconds a resolved problem is remembered. Otherwise a member that was away and still had it as
/// ongoing would announce its end again.
const RETENTION_SECS: u64 = 7 * 24 * 3_600;
/// The maximum number of problems that are shared and saved; they travel with every ping.
const MAX_MARKS: usize = 32;
const LOST: &str = "lost:";

/// A change to report, with the problem's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AlertChange {
    /// The problem has lasted long enough to be reported.
    Begun(String),
    /// The problem has been resolved for the same time.
    Over(String),
}

/// The name of a problem: `KIND:PEER`.
pub(super) fn problem_key(of: &Problem) -> String {
    let concern = match of.concern {
        ProblemKind::Outage => "outage".into(),
        other => serde_json::to_value(other).unwrap_or_default(),
    };
    format!("{}:{}", concern.as_str().unwrap_or_default(), of.peer)
}

impl AlertChange {
    pub(super) fn name(&self) -> &str {
        match self {
            AlertChange::Begun(name) | AlertChange::Over(name) => name,
        }
    }

    /// Whether the problem is ongoing after this change. An expiry is a one-off event.
    pub(super) fn lasts(&self) -> bool {
        matches!(self, AlertChange::Begun(name) if !matches!(parts(name), Some((ProblemKind::Expired, _))))
    }
}

pub(super) fn parts(name: &str) -> Option<(ProblemKind, &str)> {
    let (concern, peer) = name.split_once(':')?;
    let concern = serde_json::from_value(concern.into()).ok()?;
    (concern != ProblemKind::Other).then_some((concern, peer))
}

/// The sent alerts on disk, with the wall-clock time of writing.
#[derive(Default, Serialize, Deserialize)]
struct LedgerFile {
    written: i64,
    told: SentAlerts,
}

/// What was sent about one problem. Times are seconds on the caller's clock, and negative from before it
/// started.
#[derive(Clone, Copy, Debug)]
struct LedgerEntry {
    begun: i64,
    heard: i64,
    lasts: bool,
    count: Option<u64>,
}

/// What a check of the cluster has found.
pub(super) struct Observation<'a> {
    pub(super) problems: &'a [&'a Problem],
    pub(super) lost_pins: u64,
    /// Whether the check cannot tell if the problem of this name has ended.
    pub(super) is_unknown: &'a dyn Fn(&str) -> bool,
}

#[derive(Default)]
pub(super) struct AlertLedger {
    /// Where the ledger is persisted, if at all.
    file: Option<PathBuf>,
    told: BTreeMap<String, LedgerEntry>,
    /// When each unreported change was first seen: a problem appearing (`true`) or disappearing (`false`).
    since: BTreeMap<(String, bool), Duration>,
    /// When it was last our turn to tell people.
    last_turn: Duration,
    /// Whether another member has taken over, so that only what is in `since` is still ours to tell.
    has_handed_over: bool,
    /// As of the last update.
    lost_pins: u64,
}

impl AlertLedger {
    /// Loads the ledger. An unreadable file can cause a duplicate notice, but never a missing one.
    pub(super) fn open(file: PathBuf) -> AlertLedger {
        let saved: LedgerFile = JsonFile::read(&file).ok().and_then(JsonFile::intact).unwrap_or_default();
        // After the clock has gone back, the marks must not pass for newer than those of the other members.
        let away = Timestamp::now().secs.abs_diff(saved.written);
        let mut ledger = AlertLedger { file: Some(file), ..AlertLedger::default() };
        for (name, mark) in saved.told {
            let age = |seconds: u64| seconds.saturating_add(away);
            ledger.take(name, &SentAlert { begun: age(mark.begun), heard: age(mark.heard), ..mark }, 0);
        }
        ledger
    }

    fn take(&mut self, name: String, mark: &SentAlert, now: u64) {
        let at = |age: u64| i64::try_from(now).unwrap_or(i64::MAX).saturating_sub_unsigned(age);
        let entry = LedgerEntry {
            begun: at(mark.begun),
            heard: at(mark.heard),
            lasts: mark.lasts,
            count: mark.count,
        };
        let known = self.told.entry(name).or_insert(entry);
        // A known mark keeps its times. It looks newer each time it is passed on, so otherwise it would never age.
        let is_same_time = entry.begun.abs_diff(known.begun) <= DRIFT.unsigned_abs();
        let growth = entry.count.zip(known.count).map_or(Ordering::Equal, |(new, old)| new.cmp(&old));
        let is_newer = if is_same_time { growth.is_gt() } else { entry.begun > known.begun };
        if is_newer {
            *known = entry;
        } else if is_same_time && growth.is_eq() && known.lasts && !entry.lasts {
            (known.heard, known.lasts) = (entry.heard, false);
        }
    }

    /// Merges the alerts that another member has sent.
    pub(super) fn hear(&mut self, told: &SentAlerts, now: u64) {
        told.iter().take(MAX_MARKS).for_each(|(name, mark)| self.take(name.clone(), mark, now));
    }

    /// When the start of this problem was last reported, in seconds on the caller's clock.
    pub(super) fn last_begun(&self, name: &str) -> Option<i64> {
        self.told.get(name).map(|entry| entry.begun)
    }

    /// The alerts sent so far, for the other members and for the ledger's file.
    pub(super) fn sent_alerts(&self, now: u64) -> SentAlerts {
        let age = |at: i64| i64::try_from(now).unwrap_or(i64::MAX).saturating_sub(at).max(0).unsigned_abs();
        let mut marks: Vec<(&String, SentAlert)> = self
            .told
            .iter()
            .map(|(name, e)| {
                (name, SentAlert { begun: age(e.begun), heard: age(e.heard), lasts: e.lasts, count: e.count })
            })
            .filter(|(_, mark)| mark.lasts || mark.heard < RETENTION_SECS)
            .collect();
        marks.shared_sort_by_key(|(_, mark)| mark.heard);
        marks.into_iter().take(MAX_MARKS).map(|(name, mark)| (name.clone(), mark)).collect()
    }

    /// Hands reporting over to another member, except for changes noticed more than `margin` before our last
    /// turn, whose delay that member would restart. Returns whether any such changes remain.
    pub(super) fn hand_over(&mut self, margin: Duration) -> bool {
        if !std::mem::replace(&mut self.has_handed_over, true) {
            self.since.retain(|_, since| *since + margin < self.last_turn);
        }
        !self.since.is_empty()
    }

    pub(super) fn take_turn(&mut self, now: Duration) {
        (self.last_turn, self.has_handed_over) = (now, false);
    }

    /// The changes to report now.
    pub(super) fn update(
        &mut self,
        found: &Observation<'_>,
        now: Duration,
        delay: Duration,
    ) -> Vec<AlertChange> {
        self.lost_pins = found.lost_pins;
        let current: Vec<String> = found.problems.iter().map(|of| problem_key(of)).collect();
        // An old loss must not silence a new one.
        let known = |ledger: &AlertLedger, name: &String| {
            ledger.told.get(name).is_some_and(|entry| {
                entry.lasts && (name != LOST || found.lost_pins <= entry.count.unwrap_or(0))
            })
        };
        let over = self
            .told
            .iter()
            .filter(|(name, entry)| entry.lasts && !current.contains(name) && !(found.is_unknown)(name));
        let news: Vec<(String, bool)> = current
            .iter()
            .filter(|name| !known(self, name))
            .map(|name| (name.clone(), true))
            .chain(over.map(|(name, _)| (name.clone(), false)))
            .collect();
        self.since.retain(|what, _| news.contains(what));
        let mut changes = Vec::new();
        for what in news {
            if self.has_handed_over && !self.since.contains_key(&what) {
                continue;
            }
            let since = *self.since.entry(what.clone()).or_insert(now);
            // One attempt only: a later one could coincide with the other member's.
            if self.has_handed_over && now.saturating_sub(since) >= delay {
                self.since.remove(&what);
            }
            let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
            let again = self.told.get(&what.0).is_some_and(|told| {
                let has_doubled = told.count.is_some_and(|count| found.lost_pins / 2 >= count.max(1));
                seconds.saturating_sub(told.begun) < MIN_REPEAT_SECS as i64 && !has_doubled
            });
            match what {
                _ if now.saturating_sub(since) < delay => {}
                (name, true) if !again => changes.push(AlertChange::Begun(name)),
                (_, true) => {}
                (name, false) => changes.push(AlertChange::Over(name)),
            }
        }
        changes
    }

    pub(super) fn mark_sent(&mut self, change: &AlertChange, now: u64) {
        let now_at = i64::try_from(now).unwrap_or(i64::MAX);
        let (begun, count) = match change {
            AlertChange::Begun(name) => (now_at, (name == LOST).then_some(self.lost_pins)),
            AlertChange::Over(name) => {
                self.told.get(name).map_or((now_at, None), |told| (told.begun, told.count))
            }
        };
        let entry = LedgerEntry { begun, heard: now_at, lasts: change.lasts(), count };
        self.told.insert(change.name().to_owned(), entry);
        let Some(file) = &self.file else { return };
        let saved = LedgerFile { written: Timestamp::now().secs, told: self.sent_alerts(now) };
        if let Err(error) = JsonLayout::Compact.write(file, &saved) {
            log::warn!(target: "notices", "this alert may be repeated after a restart: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn silent(peer: &str) -> Problem {
        Problem::new(ProblemKind::Silent, peer.into(), String::new(), String::new())
    }

    fn minutes(n: u64) -> Duration {
        Duration::from_secs(n * 60)
    }

    const DELAY: Duration = Duration::from_secs(180);

    /// Returns the changes that are due, and records them as sent.
    fn update(ledger: &mut AlertLedger, problems: &[&Problem], at: Duration) -> Vec<AlertChange> {
        let changes =
            ledger.update(&Observation { problems, lost_pins: 0, is_unknown: &|_| false }, at, DELAY);
        changes.iter().for_each(|change| ledger.mark_sent(change, at.as_secs()));
        changes
    }

    #[test]
    fn what_lasts_is_told_once_and_so_is_its_end() {
        let dir = tempfile::tempdir().expect("folder");
        let mut ledger = AlertLedger::open(dir.path().join("told"));
        let (cellar, name) = (silent("a"), "silent:a".to_owned());
        assert!(update(&mut ledger, &[&cellar], minutes(0)).is_empty(), "a restart is no trouble");
        assert!(update(&mut ledger, &[], minutes(2)).is_empty());
        assert!(update(&mut ledger, &[&cellar], minutes(4)).is_empty(), "it begins anew");
        assert_eq!(update(&mut ledger, &[&cellar], minutes(7)), [AlertChange::Begun(name.clone())]);
        assert!(update(&mut ledger, &[&cellar], minutes(200)).is_empty(), "once is enough");
        assert!(update(&mut ledger, &[], minutes(201)).is_empty());
        assert_eq!(update(&mut ledger, &[], minutes(204)), [AlertChange::Over(name)]);
        assert!(update(&mut ledger, &[], minutes(300)).is_empty());
    }

    #[test]
    fn what_comes_and_goes_is_told_once_in_an_hour() {
        let dir = tempfile::tempdir().expect("folder");
        let mut ledger = AlertLedger::open(dir.path().join("told"));
        let (cellar, mut begun) = (silent("a"), Vec::new());
        for minute in 0..240 {
            let problems: &[&Problem] = if minute % 20 < 10 { &[&cellar] } else { &[] };
            let changes = update(&mut ledger, problems, minutes(minute));
            begun.extend(changes.iter().any(|c| matches!(c, AlertChange::Begun(_))).then_some(minute));
        }
        assert_eq!(begun, [3, 63, 123, 183]);
    }

    #[test]
    fn whoever_takes_over_or_starts_again_knows_what_was_told() {
        let dir = tempfile::tempdir().expect("folder");
        let file = dir.path().join("told");
        let mut first = AlertLedger::open(file.clone());
        let (cellar, attic) = (silent("a"), silent("b"));
        update(&mut first, &[&cellar], minutes(0));
        assert_eq!(update(&mut first, &[&cellar], minutes(3)).len(), 1);

        let mut second = AlertLedger::open(dir.path().join("other"));
        second.hear(&first.sent_alerts(200), 7);
        for mut next in [second, AlertLedger::open(file)] {
            assert!(update(&mut next, &[&cellar, &attic], minutes(1)).is_empty());
            assert_eq!(
                update(&mut next, &[&cellar, &attic], minutes(4)),
                [AlertChange::Begun("silent:b".into())]
            );
            update(&mut next, &[&attic], minutes(5));
            assert_eq!(update(&mut next, &[&attic], minutes(8)), [AlertChange::Over("silent:a".into())]);
        }
    }

    #[test]
    fn the_end_of_a_long_trouble_is_told_once_also_by_who_was_away() {
        let dir = tempfile::tempdir().expect("folder");
        let mut sender = AlertLedger::open(dir.path().join("told"));
        let cellar = silent("a");
        update(&mut sender, &[&cellar], minutes(0));
        update(&mut sender, &[&cellar], minutes(3));
        let mut other = AlertLedger::open(dir.path().join("other"));
        other.hear(&sender.sent_alerts(200), 200);
        // A night later.
        update(&mut sender, &[], minutes(600));
        assert_eq!(update(&mut sender, &[], minutes(603)), [AlertChange::Over("silent:a".into())]);
        other.hear(&sender.sent_alerts(604 * 60), 604 * 60);
        for minute in 605..615 {
            assert_eq!(update(&mut other, &[], minutes(minute)), []);
        }
    }

    #[test]
    fn members_that_exchange_their_marks_tell_each_beginning_and_end_once() {
        let [mut sender, mut other] = [(); 2].map(|()| AlertLedger::default());
        let (cellar, mut pings, mut sent) = (silent("a"), <[SentAlerts; 2]>::default(), Vec::new());
        for minute in 0..300 {
            // Each hears what the other had a minute ago.
            sender.hear(&pings[1], minute * 60);
            other.hear(&pings[0], minute * 60);
            let problems: &[&Problem] = if minute % 120 < 10 { &[&cellar] } else { &[] };
            let changes = update(&mut sender, problems, minutes(minute));
            sent.extend(changes.iter().map(|change| (minute, change.lasts())));
            pings = [&sender, &other].map(|ledger| ledger.sent_alerts(minute * 60));
        }
        assert_eq!(sent, [(3, true), (13, false), (123, true), (133, false), (243, true), (253, false)]);
        assert!(!pings[1]["silent:a"].lasts);
    }

    #[test]
    fn a_mark_from_before_the_clock_went_back_does_not_revive_its_problem() {
        let dir = tempfile::tempdir().expect("folder");
        let file = dir.path().join("told");
        let told = [("silent:a".to_owned(), SentAlert { lasts: true, ..SentAlert::default() })].into();
        let written = Timestamp::now().secs + 3 * 365 * 86_400;
        JsonLayout::Compact.write(&file, &LedgerFile { written, told }).expect("written");
        let (mut sender, cellar) = (AlertLedger::default(), silent("a"));
        for (minute, problems) in [(0, &[&cellar][..]), (3, &[&cellar]), (4, &[]), (7, &[])] {
            update(&mut sender, problems, minutes(minute));
        }
        sender.hear(&AlertLedger::open(file).sent_alerts(0), 100 * 60);
        for minute in 100..110 {
            assert_eq!(update(&mut sender, &[], minutes(minute)), []);
        }
    }

    #[test]
    fn who_hands_over_still_tells_on_time_what_it_had_noticed_long_before() {
        let (mut ledger, [early, late, later]) = (AlertLedger::default(), ["a", "b", "c"].map(silent));
        update(&mut ledger, &[&early], minutes(0));
        ledger.take_turn(minutes(2));
        update(&mut ledger, &[&early, &late], minutes(2));
        assert!(ledger.hand_over(minutes(1)));
        assert_eq!(
            update(&mut ledger, &[&early, &late, &later], minutes(3)),
            [AlertChange::Begun("silent:a".into())]
        );
        assert!(!ledger.hand_over(minutes(1)));
        assert_eq!(update(&mut ledger, &[&early, &late, &later], minutes(9)), []);

        ledger.take_turn(minutes(10));
        assert_eq!(update(&mut ledger, &[&early, &late], minutes(10)), []);
        assert_eq!(
            update(&mut ledger, &[&early, &late], minutes(13)),
            [AlertChange::Begun("silent:b".into())]
        );
    }

    #[test]
    fn a_file_of_garbage_is_no_reason_to_be_silent() {
        let dir = tempfile::tempdir().expect("folder");
        let file = dir.path().join("told");
        std::fs::write(&file, "{\"written\":1e99,").expect("written");
        let (mut ledger, cellar) = (AlertLedger::open(file), silent("a"));
        update(&mut ledger, &[&cellar], minutes(0));
        assert_eq!(update(&mut ledger, &[&cellar], minutes(3)).len(), 1);
    }

    #[test]
    fn names_are_read_back() {
        assert_eq!(parts(&problem_key(&silent("12D3"))), Some((ProblemKind::Silent, "12D3")));
        assert_eq!(parts("flood:x"), None);
    }
}
