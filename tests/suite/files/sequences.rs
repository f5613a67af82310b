//! A randomised search for sequences of ordinary commands that lose a file. Real peers run steps drawn from a
//! seed. After each garbage collection, everything promised must be readable, and the reports must agree.
//!
//! A failure is saved in `target/tmp/sequences`, and then shrunk in at most `PINFOLD_SHRINK_RUNS` runs.
//! `PINFOLD_SEQUENCES=N` tries N seeds, starting at `PINFOLD_SEED`.

mod backups;
mod by_cid;
mod disasters;
mod driver;
mod household;
mod private_marks;
mod promises;
mod revocations;
mod shared_kubo;
mod sidecars;
mod steps;

use crate::support::dice::Dice;
use driver::Driver;
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use steps::Step;
use testkit::number;

const STEPS: usize = 20;
/// The default limit on the runs spent shrinking a failure.
const SHRINK_RUNS: u64 = 80;

/// The parameters of a search.
#[derive(Clone, Copy)]
struct Setup {
    peers: usize,
    /// Whether every sequence includes a backup and a restore, and ends by restoring into a fresh cluster.
    recovers: bool,
    seed: u64,
}

/// A broken promise.
struct Failure<S = Step> {
    what: String,
    /// The steps that led to the failure. `commands` holds the commands that they ran.
    steps: Vec<S>,
    commands: Vec<String>,
}

/// Runs steps on a new cluster, and then ends all claims. Returns how many commands succeeded.
fn run(Setup { peers, recovers, seed }: Setup, steps: &[Step]) -> Result<usize, Failure> {
    let Some(mut driver) = Driver::start(peers) else { return Ok(steps.len()) };
    let failure = |driver: &Driver, done: usize, what| Failure {
        what,
        steps: steps[..done].to_vec(),
        commands: driver.commands.clone(),
    };
    for (n, step) in steps.iter().enumerate() {
        driver.take(*step).map_err(|what| failure(&driver, n + 1, what))?;
    }
    let succeeded = driver.succeeded;
    if recovers {
        let damage = seed.is_multiple_of(2).then(|| Dice::of(seed));
        driver
            .unpin_all()
            .and_then(|()| driver.recover(damage))
            .map_err(|what| failure(&driver, steps.len(), what))?;
    }
    driver.wind_down().map_err(|what| failure(&driver, steps.len(), what))?;
    Ok(succeeded)
}

/// Shrinks a failure by removing ever shorter runs of steps, as long as the rest still fails.
fn shrink<S: Clone>(mut failure: Failure<S>, run: impl Fn(&[S]) -> Result<usize, Failure<S>>) -> Failure<S> {
    let mut runs = 0;
    let mut stretch = failure.steps.len().div_ceil(2);
    while stretch > 0 {
        let mut start = 0;
        while start < failure.steps.len() && runs < number("PINFOLD_SHRINK_RUNS").unwrap_or(SHRINK_RUNS) {
            let mut fewer = failure.steps.clone();
            fewer.drain(start..fewer.len().min(start + stretch));
            runs += 1;
            match run(&fewer) {
                Err(shorter) => failure = shorter,
                Ok(_) => start += stretch,
            }
        }
        stretch /= 2;
    }
    failure
}

/// The folder in which the running test saves the details of a failure with this seed.
fn evidence_folder(seed: u64) -> PathBuf {
    let thread = std::thread::current();
    let test = thread.name().and_then(|name| name.rsplit(':').next()).unwrap_or("search");
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("sequences/{test}-{seed}-{}", std::process::id()))
}

/// Draws and runs a sequence of steps for each seed.
fn try_seeds<S: Clone + Debug>(
    seeds: u64,
    draw: impl Fn(&mut Dice) -> Vec<S>,
    run: impl Fn(u64, &[S]) -> Result<usize, Failure<S>>,
) {
    let first = number("PINFOLD_SEED").unwrap_or(1);
    let (mut succeeded, mut drawn) = (0, 0);
    for seed in first..first + number("PINFOLD_SEQUENCES").unwrap_or(seeds) {
        let steps = draw(&mut Dice::of(seed));
        drawn += steps.len();
        // Save the steps before the run, so that they survive a panic or a kill.
        let folder = evidence_folder(seed);
        let _ = std::fs::remove_dir_all(&folder);
        std::fs::create_dir_all(&folder).expect("a folder");
        let lines = String::from_iter(steps.iter().map(|step| format!("{step:?}\n")));
        std::fs::write(folder.join("steps"), format!("PINFOLD_SEED={seed}\n{lines}")).expect("saved");
        match run(seed, &steps) {
            Ok(count) => succeeded += count,
            Err(failure) => {
                let report = format!("{}\nafter:\n  {}\n", failure.what, failure.commands.join("\n  "));
                std::fs::write(folder.join("failure"), &report).expect("saved");
                eprintln!("seed {seed}, saved in {}: {report}", folder.display());
                let Failure { what, commands, .. } = shrink(failure, |fewer| run(seed, fewer));
                panic!("{what}\nafter:\n  {}\nagain with PINFOLD_SEED={seed}", commands.join("\n  "));
            }
        }
        std::fs::remove_dir_all(folder).expect("removed");
        eprintln!("seed {seed} passed");
    }
    assert!(succeeded > drawn / 4, "only {succeeded} of {drawn} commands succeeded");
}

fn search(peers: usize, recovers: bool, seeds: u64) {
    try_seeds(
        seeds,
        |dice| steps::draw(dice, STEPS, recovers),
        |seed, steps| run(Setup { peers, recovers, seed }, steps),
    );
}

#[test]
fn no_sequence_of_commands_loses_a_file() {
    search(1, false, 3);
}

#[test]
#[ignore = "slow: CPU time"]
fn no_sequence_of_commands_keeps_a_backup_from_coming_back() {
    search(1, true, 6);
}

#[test]
#[ignore = "slow: three peers, in real time"]
fn no_sequence_of_commands_loses_the_only_copy_among_three_boards() {
    search(3, false, 2);
}
