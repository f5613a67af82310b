//! A search for sequences of ordinary commands that lose a file. Real peers run random steps from a seed, and after each
//! collection everything that was promised must be readable, and the reports must say so.
//!
//! A failure prints the shortest sequence that still fails. `PINFOLD_SEQUENCES=N` tries N seeds, from `PINFOLD_SEED` on.

mod backups;
mod driver;
mod household;
mod promises;
mod steps;

use crate::support::dice::Dice;
use driver::Driver;
use steps::Step;

const STEPS: usize = 20;
/// Most runs that are spent on shortening a failure.
const SHRINK_RUNS: usize = 80;

/// Where a search runs.
#[derive(Clone, Copy)]
struct Setup {
    peers: usize,
    /// Whether every sequence has a backup and a restore, and its last backup goes into a fresh cluster too.
    recovers: bool,
    seed: u64,
}

/// A broken promise.
struct Failure<S = Step> {
    what: String,
    /// The steps up to it, and the commands that they became.
    steps: Vec<S>,
    commands: Vec<String>,
}

fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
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

/// Leaves out ever smaller stretches of steps, as long as the rest still fails.
fn shrink<S: Clone>(mut failure: Failure<S>, run: impl Fn(&[S]) -> Result<usize, Failure<S>>) -> Failure<S> {
    let mut runs = 0;
    let mut stretch = failure.steps.len().div_ceil(2);
    while stretch > 0 {
        let mut start = 0;
        while start < failure.steps.len() && runs < SHRINK_RUNS {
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

/// Draws steps from each of so many seeds, and runs them.
fn try_seeds<S: Clone>(
    seeds: u64,
    draw: impl Fn(&mut Dice) -> Vec<S>,
    run: impl Fn(u64, &[S]) -> Result<usize, Failure<S>>,
) {
    let first = number("PINFOLD_SEED", 1);
    let (mut succeeded, mut drawn) = (0, 0);
    for seed in first..first + number("PINFOLD_SEQUENCES", seeds) {
        let steps = draw(&mut Dice::of(seed));
        drawn += steps.len();
        match run(seed, &steps) {
            Ok(count) => succeeded += count,
            Err(failure) => {
                eprintln!("seed {seed}: {}\nshortening:\n  {}", failure.what, failure.commands.join("\n  "));
                let Failure { what, commands, .. } = shrink(failure, |fewer| run(seed, fewer));
                panic!("{what}\nafter:\n  {}\nagain with PINFOLD_SEED={seed}", commands.join("\n  "));
            }
        }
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
