//! A set whose older members are in sorted files.

use super::run::failed;
use super::sorted_file::{self, SortedFile};
use super::Allowance;
use crate::budget::MAX_RESERVATION;
use crate::error::Result;
use crate::runtime;
use std::collections::HashSet;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::io;
use std::sync::Arc;

/// Bytes of a fingerprint in memory, with its share of the hash table.
const IN_MEMORY: usize = 19;

/// Stores values as keyed 64-bit hashes, so that nobody can construct a collision.
///
/// Without room on the disk it stays in memory, because a full board must still export its content.
#[derive(Default)]
pub struct FingerprintSet {
    keys: RandomState,
    recent: HashSet<u64>,
    /// Longest first.
    files: Vec<Arc<SortedFile>>,
    count: usize,
    memory: Allowance,
    /// After a failed spill, the size in memory at which to try again.
    retry_at: usize,
}

impl FingerprintSet {
    pub fn count(&self) -> usize {
        self.count
    }

    /// Like a lookup in the state, this reads on the calling thread, normally from the page cache.
    pub fn contains(&self, value: impl Hash) -> Result<bool> {
        self.has(self.keys.hash_one(value))
    }

    fn has(&self, fingerprint: u64) -> Result<bool> {
        let is_recent = self.recent.contains(&fingerprint);
        self.files.iter().try_fold(is_recent, |found, file| {
            Ok(found || !file.range(&(fingerprint..=fingerprint)).map_err(failed)?.is_empty())
        })
    }

    /// Returns whether the value is new.
    pub async fn insert(&mut self, value: impl Hash) -> Result<bool> {
        let fingerprint = self.keys.hash_one(value);
        if self.has(fingerprint)? {
            return Ok(false);
        }
        self.recent.insert(fingerprint);
        self.count += 1;
        let bytes = self.recent.len() * IN_MEMORY;
        if bytes >= self.retry_at && !self.memory.allows(bytes) {
            if let Err(error) = self.spill().await {
                log::debug!("a set of {bytes} bytes stays in memory: {error}");
                self.retry_at = bytes + bytes / 4;
                // Capped, because charging more to the budget would block all other requests.
                self.memory.0.cover(self.retry_at.min(MAX_RESERVATION));
            }
        }
        Ok(true)
    }

    async fn spill(&mut self) -> io::Result<()> {
        let recent = Vec::from_iter(self.recent.iter().copied());
        let files = self.files.clone();
        self.files = runtime::unblock(move || sorted_file::add(files, recent)).await?;
        (self.recent, self.memory, self.retry_at) = Default::default();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spill::MAX_MEMORY;

    #[test]
    fn members_are_found_in_memory_and_in_every_file() {
        runtime::block_on(async {
            let mut set = FingerprintSet::default();
            for n in 0..70_000 {
                assert!(set.insert(n).await.unwrap());
                assert!(set.recent.len() * IN_MEMORY <= MAX_MEMORY);
                if n > 60_000 && n % 700 == 0 {
                    set.spill().await.unwrap();
                }
            }
            assert!((2..=4).contains(&set.files.len()), "{}", set.files.len());
            assert!((0..71_000).all(|n| set.contains(n).unwrap() == (n < 70_000)));
            assert!(!set.insert(0).await.unwrap());
            assert_eq!(set.count(), 70_000);
        });
    }
}
