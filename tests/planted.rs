//! Plants each bug in turn and lets the random tests run on it until one of them finds it.
//!
//! `cargo test --features planted --test planted -- --nocapture` prints a table of how many seeds it took to
//! find each bug from several starting points, with the failure message. The test fails if most starting
//! points miss a bug within the limit, or if a seed that found a bug also fails without it (a false
//! positive). `PINFOLD_PLANTED=Name,Other` selects bugs, `PINFOLD_SEED=n` sets the first seed, and
//! `PINFOLD_LIMIT=n` sets the limit.

#[path = "planted/stores.rs"]
mod stores;

use pinfold_base::planted::{with, Bug};
use pinfold_sim::{self as sim, content, founding, Knobs};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::panic::{catch_unwind, AssertUnwindSafe};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use testkit::number;

/// Number of starting points from which each bug is searched for.
const STARTS: u64 = 3;
/// Distance between starting points, large enough that no two searches share a seed.
const APART: u64 = 1_000_000;
/// The simulator must find a bug within this many seeds.
const LIMIT: u64 = 2_500;
/// The founding tests must find a bug within this many seeds. Their runs are much shorter.
const FOUNDING_LIMIT: u64 = 10_000;

/// The content simulation must find a bug within this many seeds.
const CONTENT_LIMIT: u64 = 500;

/// The model test of the stores must find a bug within this many runs.
const STORES_LIMIT: u64 = 100;

/// A randomised test that can find planted bugs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Detector {
    /// Whole clusters under random faults.
    Simulator,
    /// The founding protocol's tests, alternating by seed between storms and out-of-order ballots.
    Founding,
    /// The LMDB stores, compared with plain maps.
    Stores,
    /// Copies of content under damage, full disks and commands that drop copies.
    Content,
}

impl Detector {
    /// The detectors that must find this bug. A bug that the simulator finds in its in-memory stores must
    /// also be found in the LMDB stores.
    fn of(bug: Bug) -> &'static [Detector] {
        match bug {
            Bug::PromiseNotSaved | Bug::AcceptedIgnored | Bug::HalfIsEnough => &[Detector::Founding],
            // Snapshots go to peers that lag behind them, so a simulated cluster hardly ever installs one
            // over a longer log.
            Bug::LogKeptBehindSnapshot => &[Detector::Stores],
            Bug::DeletionNotSeen | Bug::SnapshotOnTop | Bug::ConflictingTailStays => {
                &[Detector::Simulator, Detector::Stores]
            }
            Bug::RecordsAsProof
            | Bug::VerifiedOnceForAll
            | Bug::DamagedCountsAsEmpty
            | Bug::RemovalSkipsEverywhere
            | Bug::FullBoardCounts
            | Bug::SplitWithoutCopies
            | Bug::DamageNotRepaired
            | Bug::PinOverrulesFiles
            | Bug::UnpinTakesFiles => &[Detector::Content],
            _ => &[Detector::Simulator],
        }
    }

    fn name(self) -> &'static str {
        match self {
            Detector::Simulator => "simulator",
            Detector::Founding => "founding",
            Detector::Stores => "LMDB",
            Detector::Content => "content",
        }
    }

    fn limit(self) -> u64 {
        match self {
            Detector::Simulator => number("PINFOLD_LIMIT").unwrap_or(LIMIT),
            Detector::Founding => FOUNDING_LIMIT,
            Detector::Stores => STORES_LIMIT,
            Detector::Content => CONTENT_LIMIT,
        }
    }

    /// Runs one seed and returns the finding, if any. A panic in raft-rs or a failed assertion is a finding
    /// too.
    fn run(self, bug: Option<Bug>, seed: u64) -> Option<String> {
        let work = || match self {
            Detector::Simulator => {
                sim::run(seed, &Knobs::draw(seed)).err().map(|failure| failure.to_string())
            }
            Detector::Founding if seed.is_multiple_of(2) => founding::disorder(seed).err(),
            Detector::Founding => founding::storm(seed).err(),
            Detector::Stores => stores::run(seed).err(),
            Detector::Content => content::run(seed).err(),
        };
        match catch_unwind(AssertUnwindSafe(|| with(bug, work))) {
            Ok(found) => found,
            Err(panic) => {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
                Some(format!("panic: {}", text.unwrap_or("without words")))
            }
        }
    }
}

/// How one bug was found.
struct Row {
    bug: Bug,
    detector: Detector,
    /// Seeds needed from each starting point, or `None` if the limit was reached first.
    seeds: Vec<Option<u64>>,
    message: String,
    took: Duration,
}

impl Row {
    fn look_for(bug: Bug, detector: Detector, base: u64, guilty: &Mutex<BTreeSet<(Detector, u64)>>) -> Row {
        let (begun, mut seeds, mut message) = (Instant::now(), Vec::new(), String::new());
        for start in (0..STARTS).map(|n| base + n * APART) {
            let found = (0..detector.limit()).find_map(|n| Some((n, detector.run(Some(bug), start + n)?)));
            if let Some((n, words)) = &found {
                guilty.lock().expect("nothing panics in here").insert((detector, start + n));
                if message.is_empty() {
                    message.clone_from(words);
                }
            }
            seeds.push(found.map(|(n, _)| n + 1));
        }
        Row { bug, detector, seeds, message, took: begun.elapsed() }
    }

    fn median(&self) -> Option<u64> {
        let mut all: Vec<u64> = self.seeds.iter().map(|s| s.unwrap_or(u64::MAX)).collect();
        all.sort_unstable();
        Some(all[all.len() / 2]).filter(|m| *m < u64::MAX)
    }

    fn line(&self) -> String {
        let number = |n: Option<u64>| n.map_or("–".to_owned(), |n| n.to_string());
        let mut message = self
            .message
            .split(": ")
            .skip(1)
            .collect::<Vec<_>>()
            .join(": ")
            .replace('|', "/")
            .replace('\n', " ");
        if let Some((end, _)) = message.char_indices().nth(110) {
            message.truncate(end);
            message.push('…');
        }
        format!(
            "| `{}` | {} | {} | {} | {} | {message} |",
            self.bug.name(),
            self.bug.sentence(),
            self.detector.name(),
            number(self.seeds[0]),
            number(self.median())
        )
    }
}

#[test]
fn every_planted_bug_is_found() {
    let only = std::env::var("PINFOLD_PLANTED").ok();
    let base = number("PINFOLD_SEED").unwrap_or(1);
    let wanted = |bug: &Bug| only.as_ref().is_none_or(|only| only.split(',').any(|name| name == bug.name()));
    let looks: Vec<(Bug, Detector)> = (Bug::ALL.iter().copied().filter(wanted))
        .flat_map(|bug| Detector::of(bug).iter().map(move |detector| (bug, *detector)))
        .collect();
    assert!(!looks.is_empty(), "no bug has the name that PINFOLD_PLANTED gives");
    // Panics are caught and their messages appear in the table, so do not print them.
    std::panic::set_hook(Box::new(|_| ()));
    let (next, rows, guilty) = (AtomicUsize::new(0), Mutex::new(Vec::new()), Mutex::default());
    let begun = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some((bug, detector)) = looks.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let row = Row::look_for(*bug, *detector, base, &guilty);
                    eprintln!(
                        "{:>7.1} s {} {:?}: {}",
                        row.took.as_secs_f64(),
                        bug.name(),
                        row.seeds,
                        row.message
                    );
                    rows.lock().expect("nothing panics in here").push(row);
                }
            });
        }
    });
    let rows = rows.into_inner().expect("nothing panicked");
    let guilty: BTreeSet<(Detector, u64)> = guilty.into_inner().expect("nothing panicked");
    let sound: Vec<String> = guilty.iter().filter_map(|(detector, seed)| detector.run(None, *seed)).collect();
    let _ = std::panic::take_hook();

    let mut table = "| bug | what the code then does | found by | seeds to find | median | how it was noticed |\n|---|---|---|---|---|---|\n".to_owned();
    for look in &looks {
        for row in rows.iter().filter(|r| (r.bug, r.detector) == *look) {
            let _ = writeln!(table, "{}", row.line());
        }
    }
    println!(
        "{table}\n{} bugs, {} seeds without a bug, {:.0} s",
        rows.len(),
        guilty.len(),
        begun.elapsed().as_secs_f64()
    );
    assert!(sound.is_empty(), "these fail without any bug: {sound:#?}");
    let hidden: Vec<_> = rows.iter().filter(|r| r.median().is_none()).map(|r| r.bug.name()).collect();
    assert!(hidden.is_empty(), "not found within the limit from most starting points: {hidden:?}");
}
