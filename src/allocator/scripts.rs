//! Golden scripts, and the programs that run them.

mod allocate;
mod repin;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

fn machine_id(name: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(name)
}
