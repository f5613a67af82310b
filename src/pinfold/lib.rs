//! The executable's own code.

pub mod card;
pub mod check;
pub mod cli;
pub mod daemon;
pub mod doctor;
#[cfg(any(test, feature = "testing"))]
#[path = "../../tests/fuzz/targets/mod.rs"]
pub mod fuzz;
