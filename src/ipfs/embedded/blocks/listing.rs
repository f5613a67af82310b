//! Listing the stored blocks, or those of one block file, in batches. Outside a migration they come in the
//! order of writing.

use super::accounts::SegmentUsage;
use super::index::{BlockId, Entry};
use super::legacy::{self, LegacyScan};
use super::segment::{Segment, FILE_HEADER};
use super::Shared;
use futures::stream::{self, BoxStream, StreamExt as _};
use pinfold_base::error::Result;
use pinfold_base::runtime;
use roaring::RoaringTreemap;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

const HEADERS_PER_BATCH: usize = 256;

enum Source {
    Index(Range<BlockId>),
    /// Looks up legacy rows by the hashes in a file's record headers. This avoids scanning all rows, unless a
    /// header is damaged.
    LegacyHeads {
        file: u32,
        offset: u64,
    },
    LegacyRows(LegacyScan),
}

struct FileFilter {
    number: u32,
    expected: u64,
    listed: RoaringTreemap,
}

pub(super) struct Listing {
    shared: Arc<Shared>,
    sources: VecDeque<Source>,
    file: Option<FileFilter>,
}

impl Listing {
    /// A block that is moved or migrated meanwhile may be listed twice.
    pub(super) fn all(shared: &Arc<Shared>) -> Listing {
        let legacy = shared.index.is_migrating().then(|| Source::LegacyRows(LegacyScan::default()));
        let sources = legacy.into_iter().chain([Source::Index(0..legacy::FIRST_ID)]).collect();
        Listing { shared: shared.clone(), sources, file: None }
    }

    /// Listings that include the blocks of these files. They may be damaged, so the legacy index is read once
    /// for all of them.
    pub(super) fn including(shared: &Arc<Shared>, files: &[(u32, SegmentUsage)]) -> Vec<Listing> {
        if shared.index.is_migrating() && files.len() > 1 {
            return vec![Listing::all(shared)];
        }
        files.iter().map(|(number, account)| Listing::of_file(shared, *number, account)).collect()
    }

    /// The blocks that a file's account covers. The migration must not advance meanwhile.
    pub(super) fn of_file(shared: &Arc<Shared>, number: u32, account: &SegmentUsage) -> Listing {
        let mut sources = VecDeque::from([Source::Index(account.ids())]);
        if shared.index.is_migrating() {
            sources.push_back(Source::LegacyHeads { file: number, offset: FILE_HEADER.into() });
            sources.push_back(Source::LegacyRows(LegacyScan::default()));
        }
        let file = Some(FileFilter { number, expected: account.blocks, listed: RoaringTreemap::new() });
        Listing { shared: shared.clone(), sources, file }
    }

    /// Blocking. An empty batch does not mean the end; `None` does.
    pub(super) fn next_batch(&mut self) -> Result<Option<Vec<Entry>>> {
        let Shared { index, tables, .. } = &*self.shared;
        let is_complete = self.file.as_ref().is_some_and(|file| file.listed.len() >= file.expected);
        while let Some(source) = self.sources.front_mut() {
            let batch = match source {
                Source::Index(ids) => index.take_entries(ids)?,
                _ if is_complete => None,
                Source::LegacyHeads { file, offset } => rows_of_heads(&self.shared, *file, offset)?,
                Source::LegacyRows(scan) => scan.next_batch(tables)?,
            };
            let Some(mut batch) = batch else {
                self.sources.pop_front();
                continue;
            };
            batch.retain(|entry| entry.id < legacy::FIRST_ID || index.is_current(entry));
            if let Some(file) = &mut self.file {
                batch.retain(|entry| entry.record.at.segment == file.number && file.listed.insert(entry.id));
            }
            return Ok(Some(batch));
        }
        Ok(None)
    }

    pub(super) fn into_stream(self) -> BoxStream<'static, Result<Vec<Entry>>> {
        let step = |mut listing: Listing| {
            runtime::unblock(move || Ok(listing.next_batch()?.map(|batch| (batch, listing))))
        };
        stream::try_unfold(self, step).boxed()
    }
}

fn rows_of_heads(shared: &Shared, file: u32, offset: &mut u64) -> Result<Option<Vec<Entry>>> {
    let Ok(Some(segment)) = Segment::open(&shared.folder, file) else { return Ok(None) };
    let hashes = segment.hashes_in_heads(offset, HEADERS_PER_BATCH)?;
    let rows = hashes.iter().filter_map(|hash| legacy::find(&shared.tables, hash).transpose());
    (!hashes.is_empty()).then(|| rows.collect()).transpose()
}
