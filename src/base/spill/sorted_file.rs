//! Temporary files of sorted 64-bit numbers, in which a lookup reads one page. All of it blocks.

use super::pages;
use super::run::{merge, Run};
use std::io::{self, BufReader, Read as _, Write as _};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Bytes of a number.
const WIDTH: usize = 8;
/// Numbers that a lookup reads of each file.
const PAGE: usize = pages::PAYLOAD / WIDTH;
/// Each file is over this many times as long as the next, so there are few.
const GROWTH: u64 = 4;

pub(super) struct SortedFile {
    run: Run,
    /// The first number of each page.
    index: Vec<u64>,
}

/// Adds numbers to files that are ordered longest first, and merges the short ones.
pub(super) fn add(mut files: Vec<Arc<SortedFile>>, recent: Vec<u64>) -> io::Result<Vec<Arc<SortedFile>>> {
    let (mut kept, mut bytes) = (files.len(), (recent.len() * WIDTH) as u64);
    while kept > 0 && files[kept - 1].run.size() <= GROWTH * bytes {
        kept -= 1;
        bytes += files[kept].run.size();
    }
    let merged = SortedFile::write(recent, &files.split_off(kept))?;
    files.push(merged);
    Ok(files)
}

type MergeSource = Box<dyn Iterator<Item = io::Result<(u64, ())>>>;

impl SortedFile {
    pub(super) fn write(mut recent: Vec<u64>, older: &[Arc<SortedFile>]) -> io::Result<Arc<SortedFile>> {
        let bytes = (recent.len() * WIDTH) as u64 + older.iter().map(|file| file.run.size()).sum::<u64>();
        let mut index = Vec::new();
        let run = Run::write(None, bytes, |out| {
            recent.sort_unstable();
            let mut sources: Vec<_> = older.iter().map(|file| file.read()).collect();
            sources.push(Box::new(recent.into_iter().map(|number| Ok((number, ())))));
            for (position, found) in merge(sources).enumerate() {
                let (number, ()) = found?;
                if position % PAGE == 0 {
                    index.push(number);
                }
                out.write_all(&number.to_ne_bytes())?;
            }
            Ok(())
        })?;
        Ok(Arc::new(SortedFile { run, index }))
    }

    fn read(&self) -> MergeSource {
        let mut reader = BufReader::new(self.run.clone());
        Box::new((0..self.run.size() / WIDTH as u64).map(move |_| {
            let mut bytes = [0; WIDTH];
            reader.read_exact(&mut bytes).map(|()| (u64::from_ne_bytes(bytes), ()))
        }))
    }

    pub(super) fn range(&self, range: &RangeInclusive<u64>) -> io::Result<Vec<u64>> {
        let pages_up_to = |number: &u64| self.index.partition_point(|first| first <= number);
        let mut found = Vec::new();
        for page in pages_up_to(range.start()).saturating_sub(1)..pages_up_to(range.end()) {
            let start = page as u64 * (PAGE * WIDTH) as u64;
            let length = ((self.run.size() - start) / WIDTH as u64).min(PAGE as u64);
            let mut numbers = [[0; WIDTH]; pages::PAGE / WIDTH];
            self.run.pages.read(page as u64, numbers.as_flattened_mut())?;
            let page = &numbers[..length as usize];
            let rest = &page[page.partition_point(|bytes| u64::from_ne_bytes(*bytes) < *range.start())..];
            found.extend(rest.iter().copied().map(u64::from_ne_bytes).take_while(|n| n <= range.end()));
        }
        Ok(found)
    }
}
