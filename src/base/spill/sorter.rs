//! An external merge sort.

use super::run::{failed, merge, Run};
use super::Allowance;
use crate::error::Result;
use crate::runtime;
use futures::stream::{self, BoxStream, StreamExt as _};
use std::io::{self, BufRead as _, BufReader, Read, Write};

/// Runs that are merged at once, and the bytes that are buffered of each.
const FAN_IN: usize = 64;
const READ_BUFFER: usize = 4 << 10;

/// A key and its value.
pub type Record = (Vec<u8>, Vec<u8>);

/// Takes records in any order and returns them by key. Equal keys keep their order, so without keys it is a
/// queue.
#[derive(Default)]
pub struct Sorter {
    recent: PackedRecords,
    /// Oldest first, all in one file.
    runs: Vec<Run>,
    count: usize,
    memory: Allowance,
}

#[derive(Default)]
struct PackedRecords {
    bytes: Vec<u8>,
    /// Where each record's key begins, where its value begins, and where that ends.
    bounds: Vec<[usize; 3]>,
}

impl PackedRecords {
    fn size(&self) -> usize {
        self.bytes.len() + size_of_val(&self.bounds[..])
    }

    fn sorted(self) -> impl Iterator<Item = Record> {
        let PackedRecords { bytes, mut bounds } = self;
        bounds.sort_by_key(|&[key, value, _]| &bytes[key..value]);
        bounds
            .into_iter()
            .map(move |[key, value, end]| (bytes[key..value].to_vec(), bytes[value..end].to_vec()))
    }
}

impl Sorter {
    /// # Errors
    /// [`crate::Kind::Full`] if the disk has no room. The sorter is of no use after an error.
    pub async fn push(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        let PackedRecords { bytes, bounds } = &mut self.recent;
        let start = bytes.len();
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(value);
        bounds.push([start, start + key.len(), bytes.len()]);
        self.count += 1;
        if !self.memory.allows(self.recent.size()) {
            self.spill().await?;
        }
        Ok(())
    }

    pub fn count(&self) -> usize {
        self.count
    }

    async fn spill(&mut self) -> Result<()> {
        let (recent, last) = (std::mem::take(&mut self.recent), self.runs.last().cloned());
        let writing = move || write_run(last.as_ref(), recent.size() as u64, recent.sorted().map(Ok));
        self.runs.push(runtime::unblock(writing).await.map_err(failed)?);
        self.memory = Allowance::default();
        Ok(())
    }

    pub async fn sorted(mut self) -> Result<BoxStream<'static, Result<Record>>> {
        if self.runs.is_empty() {
            let memory = self.memory;
            return Ok(stream::iter(self.recent.sorted().map(Ok)).inspect(move |_| _ = &memory).boxed());
        }
        self.spill().await?;
        let mut runs = self.runs;
        while runs.len() > FAN_IN {
            runs = runtime::unblock(move || merge_pass(&runs)).await.map_err(failed)?;
        }
        Ok(runtime::unblocked(read_runs(&runs).map(|record| record.map_err(failed))))
    }
}

/// Fewer and longer runs, in a new file.
fn merge_pass(runs: &[Run]) -> io::Result<Vec<Run>> {
    let mut merged = Vec::new();
    for group in runs.chunks(FAN_IN) {
        merged.push(write_run(merged.last(), group.iter().map(Run::size).sum(), read_runs(group))?);
    }
    Ok(merged)
}

fn write_run(
    after: Option<&Run>,
    bytes: u64,
    records: impl Iterator<Item = io::Result<Record>>,
) -> io::Result<Run> {
    Run::write(after, bytes, |out| {
        for record in records {
            let (key, value) = record?;
            write_field(out, &key)?;
            write_field(out, &value)?;
        }
        Ok(())
    })
}

fn read_runs(runs: &[Run]) -> impl Iterator<Item = io::Result<Record>> + use<> {
    let records = |run: &Run| {
        let mut reader = BufReader::with_capacity(READ_BUFFER, run.clone());
        std::iter::from_fn(move || read_record(&mut reader).transpose())
    };
    merge(runs.iter().map(records).collect())
}

fn read_record(reader: &mut BufReader<Run>) -> io::Result<Option<Record>> {
    if reader.fill_buf()?.is_empty() {
        return Ok(None);
    }
    Ok(Some((read_field(reader)?, read_field(reader)?)))
}

fn write_field(out: &mut impl Write, field: &[u8]) -> io::Result<()> {
    out.write_all(&u32::try_from(field.len()).map_err(io::Error::other)?.to_ne_bytes())?;
    out.write_all(field)
}

fn read_field(reader: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    reader.read_exact(&mut length)?;
    let mut field = vec![0; u32::from_ne_bytes(length) as usize];
    reader.read_exact(&mut field).map(|()| field)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spill::MAX_MEMORY;
    use futures::TryStreamExt as _;

    #[test]
    fn the_order_is_stable_in_memory_on_disk_and_over_several_passes() {
        for (count, per_run) in [(0, 1), (50, usize::MAX), (3_000, usize::MAX), (3_000, 20)] {
            runtime::block_on(async {
                let record =
                    |n: usize| (vec![(n * 7 % 13) as u8; n % 3], n.to_string().repeat(n % 500).into_bytes());
                let mut records: Vec<Record> = (0..count).map(record).collect();
                let mut sorter = Sorter::default();
                for (key, value) in &records {
                    sorter.push(key, value).await.unwrap();
                    assert!(sorter.recent.size() <= MAX_MEMORY);
                    if sorter.recent.bounds.len() == per_run {
                        sorter.spill().await.unwrap();
                    }
                }
                assert_eq!(sorter.runs.is_empty(), count <= 50);
                records.sort_by(|a, b| a.0.cmp(&b.0));
                assert!(sorter.sorted().await.unwrap().try_collect::<Vec<_>>().await.unwrap() == records);
            });
        }
    }
}
