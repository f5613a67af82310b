//! Runs simulated clusters (see `src/sim`), each from a seed, on all cores.
//!
//! This is not a libtest harness, because it takes its own arguments.
//!
//! ```text
//! cargo test --test sim                              the seeds from 1 to 20
//! cargo test --test sim -- --seeds 100000            that many seeds, from --first S (default 1)
//! cargo test --test sim -- --fresh --minutes 5       untried seeds (printed) for five minutes
//! cargo test --test sim -- --seed 17 --trace         one seed, with a full trace
//! cargo test --test sim -- --seed 17 --keep 3-5,90   part of a schedule, as printed by a failure
//! ```
//!
//! `--threads N` runs on N cores, and `--no-shrink` reports a failure without shrinking it. Filters,
//! `--skip`, `--exact`, `--list` and `--ignored` work as in libtest, for one test named `sim::seeds`. Other
//! libtest flags are accepted and ignored.
//!
//! A run fails if it violates an invariant, and also if too little happened in it. For many seeds, use
//! `RUSTC_WORKSPACE_WRAPPER=$PWD/.ci/optimise cargo test …`, which is several times as fast and keeps the
//! assertions. `PINFOLD_SEEDS=N` sets the number of seeds for a run without arguments, and 0 leaves the
//! simulator out of `cargo test`.

use pinfold_sim::{self as sim, schedule, shrink, Failure, Knobs, Report};
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Default number of seeds.
const PLAIN: u64 = 20;
/// Seeds that have found a fault, and run besides the default ones.
const KEPT: [u64; 1] = [84];
/// The name that filters are matched against.
const NAME: &str = "sim::seeds";
/// One seed in this many is run twice, to check that runs are deterministic.
const TWICE: u64 = 50;
/// Number of failures that are shrunk and printed. The rest are only counted.
const SHOWN: usize = 5;

#[derive(Default)]
struct Args {
    seeds: Option<u64>,
    first: Option<u64>,
    seed: Option<u64>,
    minutes: Option<f64>,
    threads: Option<usize>,
    keep: Option<String>,
    fresh: bool,
    trace: bool,
    no_shrink: bool,
    list: bool,
    ignored: bool,
    exact: bool,
    filters: Vec<String>,
    skipped: Vec<String>,
}

impl Args {
    fn read() -> Result<Args, String> {
        let mut args = Args::default();
        let mut words = std::env::args().skip(1);
        while let Some(word) = words.next() {
            let mut value = |name: &str| words.next().ok_or(format!("{name} needs a value"));
            let number = |text: String| text.parse().map_err(|_| format!("{text} is not a number"));
            match word.as_str() {
                "--seeds" => args.seeds = Some(number(value("--seeds")?)?),
                "--first" => args.first = Some(number(value("--first")?)?),
                "--seed" => args.seed = Some(number(value("--seed")?)?),
                "--threads" => args.threads = Some(number(value("--threads")?)? as usize),
                "--minutes" => {
                    let text = value("--minutes")?;
                    args.minutes = Some(text.parse().map_err(|_| format!("{text} is not a number"))?);
                }
                "--keep" => args.keep = Some(value("--keep")?),
                "--fresh" => args.fresh = true,
                "--trace" => args.trace = true,
                "--no-shrink" => args.no_shrink = true,
                "--list" => args.list = true,
                "--ignored" => args.ignored = true,
                "--exact" => args.exact = true,
                "--skip" => args.skipped.push(value("--skip")?),
                "--test-threads" | "--format" | "--color" | "--logfile" | "-Z" => drop(value(&word)?),
                flag if flag.starts_with('-') => {
                    args.skipped.extend(flag.strip_prefix("--skip=").map(str::to_owned))
                }
                _ => args.filters.push(word),
            }
        }
        Ok(args)
    }

    fn selects_the_test(&self) -> bool {
        let matches = |filter: &String| if self.exact { filter == NAME } else { NAME.contains(filter) };
        !self.ignored
            && (self.filters.is_empty() || self.filters.iter().any(matches))
            && !self.skipped.iter().any(matches)
    }
}

struct SharedProgress {
    next: AtomicU64,
    stop: AtomicBool,
    total: Mutex<Report>,
    failures: Mutex<BTreeMap<u64, Failure>>,
}

impl SharedProgress {
    /// Runs seeds from `from` until `to` or the deadline, on `threads` threads.
    fn run(&self, from: u64, to: u64, deadline: Option<Instant>, threads: usize) {
        self.next.store(from, Ordering::SeqCst);
        std::thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| loop {
                    let seed = self.next.fetch_add(1, Ordering::SeqCst);
                    let late = deadline.is_some_and(|d| Instant::now() >= d);
                    if seed >= to || late || self.stop.load(Ordering::SeqCst) {
                        break;
                    }
                    self.one(seed);
                });
            }
        });
    }

    fn one(&self, seed: u64) {
        let knobs = Knobs::draw(seed);
        let mut result = sim::run(seed, &knobs);
        if seed.is_multiple_of(TWICE) {
            let again = sim::run(seed, &knobs);
            if again != result {
                result = Err(Failure {
                    seed,
                    kind: "not repeatable",
                    sentence: format!(
                        "the same seed ran once like this and once like that:\n{result:?}\n{again:?}"
                    ),
                    at: 0,
                });
            }
        }
        match result {
            Ok(report) => self.total.lock().expect("no thread panics here").add(&report),
            Err(failure) => {
                println!("{failure}");
                let mut failures = self.failures.lock().expect("no thread panics here");
                failures.insert(seed, failure);
                if failures.len() >= 4 * SHOWN {
                    self.stop.store(true, Ordering::SeqCst);
                }
            }
        }
    }
}

/// Parses ranges such as `3-5,90`.
fn ranges(text: &str) -> Result<Vec<usize>, String> {
    let mut numbers = Vec::new();
    for part in text.split(',').filter(|p| !p.is_empty()) {
        let number = |t: &str| t.parse::<usize>().map_err(|_| format!("{t} is not a number"));
        match part.split_once('-') {
            Some((a, b)) => numbers.extend(number(a)?..=number(b)?),
            None => numbers.push(number(part)?),
        }
    }
    Ok(numbers)
}

/// Formats numbers as ranges such as `3-5,90`.
fn in_ranges(numbers: &[usize]) -> String {
    let mut parts: Vec<(usize, usize)> = Vec::new();
    for n in numbers {
        match parts.last_mut() {
            Some((_, end)) if *end + 1 == *n => *end = *n,
            _ => parts.push((*n, *n)),
        }
    }
    let part = |(a, b): &(usize, usize)| if a == b { a.to_string() } else { format!("{a}-{b}") };
    parts.iter().map(part).collect::<Vec<_>>().join(",")
}

fn show(failure: &Failure, shorten: bool) {
    println!("\n{failure}");
    let seed = failure.seed;
    let knobs = Knobs::draw(seed);
    if !shorten || failure.kind == "not repeatable" {
        println!("  again: cargo test --test sim -- --seed {seed}");
        return;
    }
    let short = shrink::shrink(failure, &knobs);
    println!("  shortened from {} events to {} in {} runs", short.of, short.events.len(), short.runs);
    println!("  {knobs:?}");
    for event in &short.events {
        println!("  {event}");
    }
    println!("  {}", short.failure);
    println!("  again: cargo test --test sim -- --seed {seed} --keep {}", in_ranges(&short.kept));
}

/// Runs one seed, prints the outcome, and returns whether it passed.
fn replay(seed: u64, args: &Args) -> Result<bool, String> {
    let knobs = Knobs::draw(seed);
    println!("{knobs:?}");
    let mut events = schedule::draw(seed, &knobs);
    if let Some(keep) = &args.keep {
        events = shrink::part(&events, &ranges(keep)?);
    }
    let trace: Option<Box<dyn std::io::Write>> =
        if args.trace { Some(Box::new(std::io::stdout())) } else { None };
    match sim::run_events(seed, &knobs, &events, trace) {
        Ok(report) => {
            println!("{report}");
            Ok(true)
        }
        Err(failure) => {
            show(&failure, args.keep.is_none() && !args.no_shrink);
            Ok(false)
        }
    }
}

fn summary(good: bool, passed: u64, failed: u64, seconds: f64) -> ExitCode {
    let word = if good { "ok" } else { "FAILED" };
    println!(
        "\ntest result: {word}. {passed} passed; {failed} failed; 0 ignored; 0 measured; 0 filtered out; finished in {seconds:.2}s\n"
    );
    if good {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// The number of seeds for a run without arguments.
fn plain() -> u64 {
    std::env::var("PINFOLD_SEEDS").map_or(PLAIN, |text| text.parse().expect("PINFOLD_SEEDS is a number"))
}

/// A first seed that no earlier run has tried, derived from the clock.
fn fresh() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    now.as_millis() as u64 / 10 * 1_000
}

fn main() -> ExitCode {
    let args = match Args::read() {
        Ok(args) => args,
        Err(why) => {
            eprintln!("{why}");
            return ExitCode::FAILURE;
        }
    };
    if args.list {
        if args.selects_the_test() {
            println!("{NAME}: test");
        }
        return ExitCode::SUCCESS;
    }
    if !args.selects_the_test() {
        return summary(true, 0, 0, 0.0);
    }
    // Panics in raft-rs are reported like any other failure, so do not print them here.
    std::panic::set_hook(Box::new(|_| ()));
    let begin = Instant::now();
    if let Some(seed) = args.seed {
        return match replay(seed, &args) {
            Ok(good) => summary(good, u64::from(good), u64::from(!good), begin.elapsed().as_secs_f64()),
            Err(why) => {
                eprintln!("{why}");
                ExitCode::FAILURE
            }
        };
    }
    let threads = args.threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    let hall = SharedProgress {
        next: AtomicU64::new(0),
        stop: AtomicBool::new(false),
        total: Mutex::default(),
        failures: Mutex::default(),
    };
    let deadline = args.minutes.map(|m| begin + Duration::from_secs_f64(m * 60.0));
    let first = args.first.unwrap_or_else(|| if args.fresh { fresh() } else { 1 });
    // With `--minutes` or `--first` but no `--seeds`, the number of seeds is unlimited.
    let unbounded = args.minutes.is_some() || args.first.is_some();
    let seeds = args.seeds.unwrap_or_else(|| if unbounded { u64::MAX } else { plain() });
    if seeds == 0 {
        return summary(true, 0, 0, 0.0);
    }
    println!("\nrunning 1 test");
    println!("seeds from {first}");
    hall.run(first, first.saturating_add(seeds), deadline, threads);
    if args.seeds.is_none() && !unbounded {
        KEPT.into_iter().filter(|seed| *seed > seeds).for_each(|seed| hall.one(seed));
    }
    let seconds = begin.elapsed().as_secs_f64();
    let total = hall.total.into_inner().expect("no thread panics here");
    let failures = hall.failures.into_inner().expect("no thread panics here");
    println!("{total}");
    println!("{} seeds per minute on {threads} threads", (total.runs as f64 / seconds * 60.0) as u64);
    let quiet = total.too_quiet();
    if let Some(why) = &quiet {
        println!("{why}");
    }
    failures.values().take(SHOWN).for_each(|failure| show(failure, !args.no_shrink));
    let good = failures.is_empty() && quiet.is_none();
    println!("test {NAME} ... {}", if good { "ok" } else { "FAILED" });
    summary(good, u64::from(good), u64::from(!good), seconds)
}
