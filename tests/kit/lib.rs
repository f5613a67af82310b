//! Test helpers for all crates: deadlines, seeded randomness, skipped tests, a fake daemon and fuzzing.

#![allow(clippy::disallowed_methods)]

pub mod deadline;
pub mod dice;
pub mod fake_kubo;
pub mod fuzz;
pub mod skipped;
pub mod unreadable;

pub use skipped::skip;

/// Whether this variable is set. An ignored test that is not a slow one (a child process, a measurement)
/// returns at once without its variable, so that `--include-ignored` adds only the slow tier.
pub fn requested(variable: &str) -> bool {
    std::env::var_os(variable).is_some()
}

/// The value of an environment variable that sets a count or a seed.
pub fn number(variable: &str) -> Option<u64> {
    std::env::var(variable)
        .ok()
        .map(|text| text.parse().unwrap_or_else(|_| panic!("{variable}={text} is no number")))
}
