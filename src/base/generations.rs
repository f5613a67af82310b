//! A bounded set that forgets its oldest members.

use std::collections::HashSet;

/// A set that is replaced gradually: the previous generation counts until the current one is full.
#[derive(Default)]
pub struct GenerationalSet {
    current: HashSet<u64>,
    previous: HashSet<u64>,
}

impl GenerationalSet {
    pub fn contains(&self, fingerprint: u64) -> bool {
        self.current.contains(&fingerprint) || self.previous.contains(&fingerprint)
    }

    pub fn insert(&mut self, fingerprint: u64, per_generation: usize) {
        if self.current.len() >= per_generation {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(fingerprint);
    }
}
