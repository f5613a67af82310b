//! What the tests of all crates share: deadlines, seeded randomness, skipped tests and the input of fuzz targets.

pub mod deadline;
pub mod dice;
pub mod fuzz;
pub mod skipped;

pub use skipped::skip;
