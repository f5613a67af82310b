//! Compares an index with what a mirror has. Sizes are measured, because a source may understate them.

use super::holdings::{chunks_of, Holdings, ENTRY_BYTES};
use super::index::Index;
use super::intake::MIN_BLOCK_BYTES;
use super::storage::if_found;
use super::{MirrorService, Receipt};
use cid::Cid;
use futures::future::BoxFuture;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_base::spill::FingerprintSet;
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_ipfs::unixfs::BlockGetter;
use pinfold_state::tree::{ContentRef, Lookup as _, StoredCid, Tree};
use std::sync::Arc;

const MAX_FILE_LEVELS: usize = 16;
/// Limits of a receipt. Beyond them it understates what the mirror has.
const MAX_RANGES: usize = 4_096;
const MAX_PARTS: usize = 2_048;

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
pub(super) enum FileState {
    Whole,
    Incomplete,
    Malformed,
}

#[derive(Default)]
pub(super) struct Survey {
    /// The missing blocks that the index or an arrived block links to.
    pub wanted: FingerprintSet,
    pub receipt: Receipt,
    /// The incomplete files that the source has not reported as lost.
    pub awaited: u64,
    /// The bytes of the files that are not in the folder yet.
    pub new_bytes: u64,
    /// The same, counted as their batches will count them, for the progress.
    pub needed_bytes: u64,
    /// What is here of those files, counted as their batches count it.
    pub arrived_bytes: u64,
    /// What the mirror will count towards its limit with this version.
    pub total_bytes: u64,
}

pub(super) struct Surveyor<'a> {
    holdings: &'a Holdings,
    tree: Tree,
    blocks: Arc<dyn BlockGetter>,
    survey: Survey,
    /// The blocks of the current file that were read, each with its state.
    visited: FingerprintSet,
    /// The stored bytes of the current file.
    bytes: u64,
}

impl<'a> Surveyor<'a> {
    pub fn new(service: &MirrorService, holdings: &'a Holdings) -> Result<Self> {
        Ok(Surveyor {
            holdings,
            tree: service.local.tree(),
            blocks: service.blocks()?,
            survey: Survey::default(),
            visited: FingerprintSet::default(),
            bytes: 0,
        })
    }

    /// Stops reading blocks once the version exceeds `limit`.
    pub async fn survey(
        mut self,
        index: &Index,
        lost_at_source: &FingerprintSet,
        limit: u64,
    ) -> Result<Survey> {
        let (mut entries, mut seen, mut counted_twice) =
            (index.entries(&self.blocks), FingerprintSet::default(), 0_u64);
        while let Some(entry) = entries.next().await? {
            let Some(file) = entry.file() else { continue };
            if self.holdings.has_file(&file.cid.0)? || seen.contains((file.cid.0, FileState::Whole))? {
                continue;
            }
            let (state, bytes) =
                if seen.contains((file.cid.0, FileState::Incomplete))? || self.survey.new_bytes > limit {
                    (FileState::Incomplete, file.dag_size)
                } else {
                    self.check_file(file).await?
                };
            if seen.insert((file.cid.0, state)).await? {
                self.survey.new_bytes = self.survey.new_bytes.saturating_add(bytes);
                self.survey.needed_bytes =
                    self.survey.needed_bytes.saturating_add(bytes.max(MIN_BLOCK_BYTES));
                if self.holdings.lost.contains(&file.cid.0)
                    || self.holdings.only_removed.contains(file.cid.0)?
                {
                    counted_twice = counted_twice.saturating_add(self.recorded_size(&file.cid.0)?.min(bytes));
                }
            }
            if state == FileState::Incomplete {
                self.survey.awaited += u64::from(!lost_at_source.contains(file.cid.0)?);
                self.note_lacking(entries.count);
            }
        }
        let more_entries = (entries.count as u64).saturating_sub(self.holdings.entries);
        self.survey.total_bytes = [self.survey.new_bytes, entries.bytes, more_entries * ENTRY_BYTES]
            .into_iter()
            .fold(self.holdings.bytes.saturating_sub(counted_twice), u64::saturating_add);
        Ok(self.survey)
    }

    fn note_lacking(&mut self, number: usize) {
        let ranges = &mut self.survey.receipt.lacking;
        let is_full = ranges.len() == MAX_RANGES;
        match ranges.last_mut() {
            Some((_, last)) if is_full || *last + 1 == number => *last = number,
            _ => ranges.push((number, number)),
        }
    }

    /// Also returns the larger of the stated and the stored size.
    #[boxed]
    pub async fn check_file(&mut self, file: &ContentRef) -> Result<(FileState, u64)> {
        (self.visited, self.bytes) = Default::default();
        let state = self.check_block(file.cid.0, file.dag_size, 0).await?;
        Ok((state, self.bytes.max(file.dag_size)))
    }

    fn count(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
        self.survey.arrived_bytes = self.survey.arrived_bytes.saturating_add(bytes.max(MIN_BLOCK_BYTES));
    }

    fn recorded_size(&self, file: &Cid) -> Result<u64> {
        let entry =
            self.tree.naming(file, None, 1)?.pop().map(|id| self.tree.node(id)).transpose()?.flatten();
        Ok(entry.and_then(|entry| entry.content).map_or(0, |content| content.dag_size))
    }

    fn check_block(&mut self, cid: Cid, size: u64, level: usize) -> BoxFuture<'_, Result<FileState>> {
        Box::pin(async move {
            let known = if self.holdings.has_leaf(&cid, size)? {
                Some(size)
            } else {
                self.holdings.has_file(&cid)?.then(|| self.recorded_size(&cid)).transpose()?
            };
            if let Some(size) = known {
                self.count(size);
                return Ok(FileState::Whole);
            }
            for state in [FileState::Whole, FileState::Incomplete] {
                if self.visited.contains((cid, state))? {
                    return Ok(state);
                }
            }
            let has_arrived = inline_content(&cid).is_some() || self.holdings.holders_of(&cid)?.is_some();
            let Some(data) = (if has_arrived { if_found(self.blocks.get(&cid).await)? } else { None }) else {
                return self.survey.wanted.insert(cid).await.map(|_| FileState::Incomplete);
            };
            self.count(data.len() as u64);
            let Some(chunks) = chunks_of(&cid, &data).filter(|_| level < MAX_FILE_LEVELS) else {
                return Ok(FileState::Malformed);
            };
            drop(data);
            let (mut state, earlier_parts) = (FileState::Whole, self.survey.receipt.parts.len());
            for chunk in chunks {
                match self.check_block(chunk.cid, chunk.size, level + 1).await? {
                    FileState::Whole => {
                        let parts = &mut self.survey.receipt.parts;
                        parts.extend((parts.len() < MAX_PARTS).then_some(StoredCid(chunk.cid)));
                    }
                    FileState::Incomplete => state = FileState::Incomplete,
                    FileState::Malformed => return Ok(FileState::Malformed),
                }
            }
            if state == FileState::Whole {
                self.survey.receipt.parts.truncate(earlier_parts);
            }
            self.visited.insert((cid, state)).await.map(|_| state)
        })
    }
}
