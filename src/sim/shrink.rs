//! Shrinks a failing run.
//!
//! Delta debugging over the schedule: drop a half, a quarter, … a single event, and keep the result whenever
//! the run still violates the same invariant. The seed does not change, so the seed and the indexes of the
//! remaining events reproduce the shrunk run.

use super::chaos::run_events;
use super::knobs::Knobs;
use super::report::Failure;
use super::schedule::{self, Event};

/// Runs that are spent on one failure.
pub const MAX_RUNS: usize = 400;

/// A failing run with as little of its schedule as it needs.
#[derive(Clone, Debug)]
pub struct ShrunkRun {
    pub failure: Failure,
    /// The numbers of the events that are left.
    pub kept: Vec<usize>,
    pub events: Vec<Event>,
    /// The original number of events.
    pub of: usize,
    pub runs: usize,
}

#[must_use]
pub fn part(events: &[Event], kept: &[usize]) -> Vec<Event> {
    kept.iter().filter_map(|n| events.get(*n).cloned()).collect()
}

#[must_use]
pub fn shrink(failure: &Failure, knobs: &Knobs) -> ShrunkRun {
    let events = schedule::draw(failure.seed, knobs);
    let mut short = ShrunkRun {
        failure: failure.clone(),
        kept: (0..events.len()).collect(),
        events: Vec::new(),
        of: events.len(),
        runs: 0,
    };
    let mut chunk = short.kept.len().div_ceil(2);
    while chunk > 0 && short.runs < MAX_RUNS {
        let (mut from, mut gained) = (0, false);
        while from < short.kept.len() && short.runs < MAX_RUNS {
            let mut less = short.kept.clone();
            less.drain(from..(from + chunk).min(less.len()));
            short.runs += 1;
            match run_events(failure.seed, knobs, &part(&events, &less), None) {
                Err(found) if found.kind == failure.kind => {
                    (short.kept, short.failure, gained) = (less, found, true);
                }
                _ => from += chunk,
            }
        }
        if !gained || chunk > 1 {
            chunk /= 2;
        }
    }
    short.events = part(&events, &short.kept);
    short
}
