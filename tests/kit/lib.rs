//! What the tests of all crates share: deadlines, seeded randomness, skipped tests, a fake daemon and fuzzing.

pub mod deadline;
pub mod dice;
pub mod fake_kubo;
pub mod fuzz;
pub mod skipped;

pub use skipped::skip;
