//! Sorted runs in temporary files: writing, reading and merging them. All of it blocks.

use super::pages::{PageRun, PageWriter, PAGE, PAYLOAD};
use crate::error::Error;
use crate::space::VolumeSpace;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes that stay free for the Raft log, which is on the same disk.
const KEPT_FREE: u64 = 16 << 20;
const BUFFERED_PAGES: usize = 8;

static FOLDER: Mutex<Option<PathBuf>> = Mutex::new(None);

/// Sets where this process creates the files. The system's temporary folder is often in memory.
pub fn use_folder(folder: &Path) {
    *FOLDER.lock() = Some(folder.to_owned());
}

fn folder() -> PathBuf {
    FOLDER.lock().clone().unwrap_or_else(std::env::temp_dir)
}

pub(super) fn failed(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::StorageFull => Error::full(
            "the disk of this peer's data folder is too full for the temporary list of so many files: make room on it, or \
             handle fewer files at a time",
        ),
        _ => Error::from_io("using a temporary file in this peer's data folder", &error),
    }
}

/// A part of a file. Reading consumes it from the front.
#[derive(Clone)]
pub(super) struct Run {
    pub(super) pages: PageRun,
    /// The unread part of their payload.
    range: Range<u64>,
}

impl Run {
    /// Appends a run of about `bytes` bytes to the file of `after`, or to a new file.
    pub(super) fn write(
        after: Option<&Run>,
        bytes: u64,
        fill: impl FnOnce(&mut PageWriter) -> io::Result<()>,
    ) -> io::Result<Run> {
        let file = match after {
            Some(run) => run.pages.file.clone(),
            None => Arc::new(tempfile::tempfile_in(folder())?),
        };
        if VolumeSpace::of(&file).is_some_and(|disk| disk.free < bytes + KEPT_FREE) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut out = PageWriter::new(file, BUFFERED_PAGES)?;
        fill(&mut out)?;
        Ok(Run { range: 0..out.position(), pages: out.finish()? })
    }

    pub(super) fn size(&self) -> u64 {
        self.range.end - self.range.start
    }
}

impl Read for Run {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let offset = (self.range.start % PAYLOAD as u64) as usize;
        let length = self.size().min(buffer.len().min(PAYLOAD - offset) as u64) as usize;
        if length > 0 {
            let mut page = [0; PAGE];
            self.pages.read(self.range.start / PAYLOAD as u64, &mut page)?;
            buffer[..length].copy_from_slice(&page[offset..][..length]);
        }
        self.range.start += length as u64;
        Ok(length)
    }
}

/// Merges sources that are sorted by key. Equal keys come in the order of their sources.
pub(super) fn merge<K: Ord, V: Ord>(
    mut sources: Vec<impl Iterator<Item = io::Result<(K, V)>>>,
) -> impl Iterator<Item = io::Result<(K, V)>> {
    let mut heads = BinaryHeap::new();
    let mut to_read = 0..sources.len();
    std::iter::from_fn(move || {
        for source in to_read.by_ref() {
            match sources[source].next() {
                Some(Ok((key, value))) => heads.push(Reverse((key, source, value))),
                Some(Err(error)) => return Some(Err(error)),
                None => {}
            }
        }
        let Reverse((key, source, value)) = heads.pop()?;
        to_read = source..source + 1;
        Some(Ok((key, value)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_would_fill_the_disk_is_refused_before_it_is_written() {
        let refusal = Run::write(None, 1 << 62, |_| unreachable!()).err().expect("no room");
        assert_eq!(failed(refusal).kind(), crate::Kind::Full);
    }
}
