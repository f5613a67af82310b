//! The randomised search with three boards that die, fill up, are removed, continue alone and rejoin.
//!
//! Faults may lose files, but commands must not. A listed file that a live board had stays readable unless
//! its owner deletes it, no command costs the majority, and `overview` reports nothing false.

mod checks;
mod site;

use super::{evidence_folder, try_seeds, Failure};
use crate::support::dice::Dice;
use site::Site;
use std::panic::{catch_unwind, AssertUnwindSafe};

const BOARDS: usize = 3;
const STEPS: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Write,
    AddFolder,
    Merge,
    Delete,
    Collect,
    Zone,
    Vote,
    RemovePeer,
    Kill,
    /// A board starts, and joins again if it was removed or given up.
    Return,
    /// A board's store gets a limit just above what it holds.
    Fill,
    /// Like `Fill`, and then adds a folder that fits only partly on that board.
    FillWithPart,
    Enlarge,
    /// All boards but one die, and the survivor continues without them.
    Continue,
}

const WEIGHTS: [(Action, usize); 14] = [
    (Action::Write, 6),
    (Action::AddFolder, 2),
    (Action::Merge, 2),
    (Action::Delete, 1),
    (Action::Collect, 4),
    (Action::Zone, 1),
    (Action::Vote, 2),
    (Action::RemovePeer, 3),
    (Action::Kill, 3),
    (Action::Return, 7),
    (Action::Fill, 1),
    (Action::FillWithPart, 3),
    (Action::Enlarge, 1),
    (Action::Continue, 2),
];

/// The seed chooses boards, files and options among those that exist when the step is taken.
#[derive(Clone, Copy, Debug)]
struct Step {
    action: Action,
    seed: u64,
}

fn draw(dice: &mut Dice) -> Vec<Step> {
    let actions = Vec::from_iter(WEIGHTS.into_iter().flat_map(|(action, weight)| vec![action; weight]));
    (0..STEPS).map(|_| Step { action: *dice.pick(&actions), seed: dice.number() }).collect()
}

fn run(seed: u64, steps: &[Step]) -> Result<usize, Failure<Step>> {
    let mut site = Site::start();
    let mut readable = checks::Copies::new();
    for (n, step) in steps.iter().enumerate() {
        let taken = catch_unwind(AssertUnwindSafe(|| {
            let effect = site.take(step.action, &mut Dice::of(step.seed));
            readable = checks::after_step(&site, &readable, &effect);
        }));
        if let Err(panic) = taken {
            site.save_logs(&evidence_folder(seed));
            let what = panic.downcast::<String>().map_or("a check failed".into(), |what| *what);
            return Err(Failure { what, steps: steps[..=n].to_vec(), commands: site.commands });
        }
    }
    Ok(site.succeeded)
}

#[test]
#[ignore = "slow: three peers, in real time"]
fn no_command_loses_what_has_survived_a_disaster() {
    try_seeds(2, draw, run);
}
