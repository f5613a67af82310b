//! An ordered set of numbers for the command line, which may block and has no memory budget to share.

use super::sorted_file::{self, SortedFile};
use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Numbers that are sorted in memory at once.
const BATCH: usize = if cfg!(test) { 700 } else { 256 << 10 };

#[derive(Default)]
pub struct NumberSet {
    recent: BTreeSet<u64>,
    /// Longest first.
    files: Vec<Arc<SortedFile>>,
}

impl NumberSet {
    /// Writes each number at most twice, and so is quicker than inserting them. They must be distinct.
    pub fn of(numbers: impl Iterator<Item = u64>) -> io::Result<NumberSet> {
        let (mut batch, mut files) = (Vec::new(), Vec::new());
        for number in numbers {
            batch.push(number);
            if batch.len() == 2 * BATCH {
                files.push(SortedFile::write(std::mem::take(&mut batch), &[])?);
            }
        }
        if files.is_empty() && batch.len() < BATCH {
            return Ok(NumberSet { recent: batch.into_iter().collect(), files });
        }
        Ok(NumberSet { recent: BTreeSet::new(), files: vec![SortedFile::write(batch, &files)?] })
    }

    /// Adds a number that the set does not have yet.
    pub fn insert(&mut self, number: u64) -> io::Result<()> {
        self.recent.insert(number);
        if self.recent.len() >= BATCH {
            self.files = sorted_file::add(self.files.clone(), self.recent.iter().copied().collect())?;
            self.recent.clear();
        }
        Ok(())
    }

    /// The numbers in a range, ascending.
    pub fn range(&self, range: RangeInclusive<u64>) -> io::Result<Vec<u64>> {
        let mut found = Vec::from_iter(self.recent.range(range.clone()).copied());
        for file in &self.files {
            found.append(&mut file.range(&range)?);
        }
        found.sort_unstable();
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_complete_across_pages_files_and_memory() {
        let number = |n: u64| n * 7_919 % 10_007;
        for loaded in [0, 10, 1_000, 5_000] {
            let mut set = NumberSet::of((0..loaded).map(number)).unwrap();
            (loaded..9_000).for_each(|n| set.insert(number(n)).unwrap());
            assert!(set.recent.len() < BATCH);
            let model = BTreeSet::from_iter((0..9_000).map(number));
            for range in (0..10_100).step_by(13).map(|from| from..=from + 12).chain([0..=u64::MAX]) {
                assert!(set.range(range.clone()).unwrap().iter().eq(model.range(range)));
            }
        }
    }
}
