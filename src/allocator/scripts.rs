//! Golden scripts, and the programs that run them.

mod allocate;
mod repin;

use crate::domain::FailureDomain;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

fn own_machine(name: &str) -> FailureDomain {
    FailureDomain { zone: 0, machine: machine_id(name.as_bytes()) }
}

fn machine_id(name: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(name)
}
