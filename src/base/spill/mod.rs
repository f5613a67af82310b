//! Collections that grow with a request, and move to temporary files instead of outgrowing its memory. See
//! decision 52.
//!
//! Small ones touch neither the disk nor another thread. The files have no names, so a crash leaves nothing
//! behind.

mod numbers;
pub mod pages;
mod run;
mod set;
mod sorted_file;
mod sorter;

pub use numbers::NumberSet;
pub use run::use_folder;
pub use set::FingerprintSet;
pub use sorter::{Record, Sorter};

use crate::budget::{Priority, Reservation, BUDGET};

/// Bytes that a collection holds as part of its request's reservation.
const MIN_MEMORY: usize = 64 << 10;
/// Bytes that it holds if the budget has room.
const MAX_MEMORY: usize = 1 << 20;

/// A collection's share of the memory budget.
struct Allowance(Reservation);

impl Default for Allowance {
    fn default() -> Allowance {
        Allowance(BUDGET.empty())
    }
}

impl Allowance {
    /// Whether this many bytes may stay in memory.
    fn allows(&mut self, bytes: usize) -> bool {
        bytes <= self.0.bytes().max(MIN_MEMORY)
            || bytes <= MAX_MEMORY && self.0.try_resize(Priority::Batching, bytes.next_power_of_two())
    }
}
