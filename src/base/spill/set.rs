//! A set whose older members are in sorted files.

use super::run::{failed, merge, Run};
use super::Allowance;
use crate::budget::MAX_RESERVATION;
use crate::error::Result;
use crate::runtime;
use std::collections::HashSet;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::io::{self, BufReader, Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

/// Bytes of a fingerprint in a file, and in memory with its share of the hash table.
const WIDTH: usize = 8;
const IN_MEMORY: usize = 19;
/// Fingerprints that a lookup reads of each file.
const PAGE: usize = 512;
/// Each file is over this many times as long as the next, so there are few.
const GROWTH: u64 = 4;

/// Remembers values by keyed 64-bit hashes: nobody can construct two that are taken for one.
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
    /// After the disk has refused: the bytes in memory at which to try again.
    retry_at: usize,
}

struct SortedFile {
    run: Run,
    /// The first fingerprint of each page.
    index: Vec<u64>,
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
        self.files
            .iter()
            .try_fold(is_recent, |found, file| Ok(found || file.has(fingerprint).map_err(failed)?))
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
                // Counting more would stop all other requests.
                self.memory.0.cover(self.retry_at.min(MAX_RESERVATION));
            }
        }
        Ok(true)
    }

    async fn spill(&mut self) -> io::Result<()> {
        let recent = Vec::from_iter(self.recent.iter().copied());
        let (mut kept, mut bytes) = (self.files.len(), (recent.len() * WIDTH) as u64);
        while kept > 0 && self.files[kept - 1].run.size() <= GROWTH * bytes {
            kept -= 1;
            bytes += self.files[kept].run.size();
        }
        let older = self.files[kept..].to_vec();
        let merged = runtime::unblock(move || SortedFile::write(recent, &older, bytes)).await?;
        self.files.truncate(kept);
        self.files.push(Arc::new(merged));
        (self.recent, self.memory, self.retry_at) = Default::default();
        Ok(())
    }
}

type MergeSource = Box<dyn Iterator<Item = io::Result<(u64, ())>>>;

impl SortedFile {
    fn write(mut recent: Vec<u64>, older: &[Arc<SortedFile>], bytes: u64) -> io::Result<SortedFile> {
        let mut index = Vec::new();
        let run = Run::write(None, bytes, |out| {
            recent.sort_unstable();
            let mut sources: Vec<_> = older.iter().map(|file| file.read()).collect();
            sources.push(Box::new(recent.into_iter().map(|fingerprint| Ok((fingerprint, ())))));
            for (position, found) in merge(sources).enumerate() {
                let (fingerprint, ()) = found?;
                if position % PAGE == 0 {
                    index.push(fingerprint);
                }
                out.write_all(&fingerprint.to_ne_bytes())?;
            }
            Ok(())
        })?;
        Ok(SortedFile { run, index })
    }

    fn read(&self) -> MergeSource {
        let mut reader = BufReader::new(self.run.clone());
        Box::new((0..self.run.size() / WIDTH as u64).map(move |_| {
            let mut bytes = [0; WIDTH];
            reader.read_exact(&mut bytes).map(|()| (u64::from_ne_bytes(bytes), ()))
        }))
    }

    fn has(&self, fingerprint: u64) -> io::Result<bool> {
        let Some(number) = self.index.partition_point(|first| *first <= fingerprint).checked_sub(1) else {
            return Ok(false);
        };
        let start = number as u64 * (PAGE * WIDTH) as u64;
        let length = ((self.run.size() - start) / WIDTH as u64).min(PAGE as u64);
        let page = &mut [[0; WIDTH]; PAGE][..length as usize];
        self.run.file.read_exact_at(page.as_flattened_mut(), start)?;
        Ok(page.binary_search_by_key(&fingerprint, |bytes| u64::from_ne_bytes(*bytes)).is_ok())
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
