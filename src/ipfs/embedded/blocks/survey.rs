//! Read-only inspection of the block store's files for `pinfold state check`, without opening the store.

use super::accounts::{segment_of, SegmentUsage};
use super::digest::{DigestedTable, IndexCheck};
use super::dir_handle::DirHandle;
use super::index::rows::IndexRows;
use super::index::Index;
use super::legacy;
use super::recover::mark_of;
use super::segment::{name_of, Record, Segment, FILE_HEADER};
use super::writer::MARK;
use crate::embedded::pins::mode_of;
use crate::unixfs::hash;
use cid::Cid;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::text::counted;
use pinfold_state::store::pages::PageFile;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockAt {
    /// Its record begins where the index says.
    There,
    /// The record is in place, and its data matches its hash.
    Read,
}

pub struct StoreSurvey {
    folder: PathBuf,
    /// What the index says of each segment, and what its entries add up to.
    segments: BTreeMap<u32, (Option<SegmentUsage>, u64, u64)>,
    rows: IndexRows,
    /// The segment and offset up to which the index is complete.
    mark: (u32, u64),
    /// The segment that was read last.
    open: Option<Segment>,
    index: IndexCheck,
}

impl StoreSurvey {
    pub fn new(folder: &Path) -> StoreSurvey {
        StoreSurvey {
            folder: folder.to_path_buf(),
            segments: BTreeMap::new(),
            rows: IndexRows::default(),
            mark: (0, 0),
            open: None,
            index: IndexCheck::default(),
        }
    }

    /// Checks and records one row of `data.mdb`.
    pub fn row(&mut self, table: &str, key: &[u8], value: &[u8]) -> Result<()> {
        self.index.row(table, key, value);
        if let Some(table) = DigestedTable::named(table) {
            self.rows.add(table, key, value)?;
        }
        match table {
            "segments" => {
                self.segments.entry(segment_of(key)?).or_default().0 = Some(SegmentUsage::from_bytes(value)?);
            }
            "blocks" => drop(legacy::decode(key, value)?),
            "pins" => {
                let cid =
                    Cid::try_from(key).map_err(|_| Error::corrupt("a damaged key in the table of pins"))?;
                if cid.encoded_len() != key.len() {
                    return Err(Error::corrupt("a damaged key in the table of pins"));
                }
                mode_of(key, value)?;
            }
            "meta" if key == MARK => self.mark = mark_of(value)?,
            _ => {}
        }
        Ok(())
    }

    pub fn blocks(&self) -> u64 {
        let accounts = self.segments.values().filter_map(|(account, ..)| account.as_ref());
        accounts.fold(0, |sum, account| sum.saturating_add(account.blocks))
    }

    /// Verifies the index files, and checks that each block is where its entry says; with `read`, also
    /// verifies its hash. Every row must have been passed to [`Self::row`] first. Returns the faults in the
    /// index files.
    pub fn check_blocks(
        &mut self,
        pages: &PageFile,
        read: bool,
        checked: &mut dyn FnMut(Result<BlockAt>),
    ) -> Result<Vec<Error>> {
        let (index, opening) =
            Index::open(Arc::new(DirHandle::open(&self.folder)?), std::mem::take(&mut self.rows))?;
        let faults = Vec::from_iter(opening.errors().chain(index.verify_files(&|| ())?.errors()).cloned());
        let mut ids = 0..legacy::FIRST_ID;
        while let Some(entries) = index.take_entries(&mut ids).transpose() {
            // A page that cannot be read is among the faults.
            entries.iter().flatten().for_each(|entry| checked(self.place(entry.record, read)));
        }
        let is_legacy = |table: &str| index.is_migrating() && table == DigestedTable::Legacy.name();
        pages.walk_only(&[], &is_legacy, &mut |_, key, value| {
            if let Some(entry) = legacy::decode(key, value).ok().filter(|entry| index.is_current(entry)) {
                checked(self.place(entry.record, read));
            }
        });
        Ok(faults)
    }

    /// Describes each inconsistency in a clause: a wrong index checksum, a segment that ends before the mark,
    /// or an account that does not match the checked blocks.
    pub fn accounts(&self) -> Vec<String> {
        let mut wrong = Vec::from_iter(
            self.index.verdict().err().map(|fault| format!("the block index is damaged: {fault}")),
        );
        let (number, covered) = self.mark;
        match DirHandle::open(&self.folder).and_then(|folder| folder.size_of(&name_of(number))) {
            Ok(Some(size)) if size < covered => wrong
                .push(format!("block file {number} ends at byte {size}, but the index expects {covered}")),
            Ok(_) => {}
            Err(error) => wrong.push(error.to_string()),
        }
        for (number, (account, bytes, blocks)) in &self.segments {
            match account {
                None => wrong.push(format!(
                    "block file {number} has {} but no usage record",
                    counted(blocks, "block")
                )),
                Some(stated) if (stated.bytes, stated.blocks) != (*bytes, *blocks) => wrong.push(format!(
                    "block file {number} should have {} blocks of {} bytes, but has {blocks} of {bytes}",
                    stated.blocks, stated.bytes
                )),
                Some(_) => {}
            }
        }
        wrong
    }

    /// Checks that a block is where its entry says. With `read`, also verifies its hash.
    ///
    /// # Errors
    /// If the block is not there, or does not match its hash.
    fn place(&mut self, record: Record, read: bool) -> Result<BlockAt> {
        let Record { hash, at, .. } = record;
        let (_, bytes, blocks) = self.segments.entry(at.segment).or_default();
        (*bytes, *blocks) = (*bytes + record.size(), *blocks + 1);
        let name = || Cid::new_v1(0x55, hash);
        if self.open.as_ref().is_none_or(|open| open.number != at.segment) {
            self.open = None;
            let folder = DirHandle::open(&self.folder)?;
            if folder.size_of(&name_of(at.segment))?.is_none() {
                return Err(Error::corrupt(format!(
                    "block {} should be in block file {}, which does not exist",
                    name(),
                    at.segment
                )));
            }
            self.open = Segment::open(&folder, at.segment)?;
        }
        let Some(segment) = self.open.as_ref().filter(|segment| segment.has_header()) else {
            return Err(Error::corrupt(format!(
                "the header of block file {} is missing or damaged",
                at.segment
            )));
        };
        let end = segment.size()?;
        let head =
            segment.header_at(u64::from(at.offset), end).context(format!("block file {}", at.segment))?;
        if at.offset < FILE_HEADER || !head.is_some_and(|(found, place, _)| found == hash && place == at) {
            return Err(Error::corrupt(format!(
                "block {} does not start at byte {} of block file {}, as the index says",
                name(),
                at.offset,
                at.segment
            )));
        }
        if !read {
            return Ok(BlockAt::There);
        }
        let data = segment.read(&hash, at).context(format!("block {}", name()))?;
        if !hash::matches(&hash, &data)? {
            return Err(Error::corrupt(format!("the content of block {} does not match its hash", name())));
        }
        Ok(BlockAt::Read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_that_covers_more_than_there_is_of_a_block_file_is_told() {
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join(name_of(3)), [0; 10]).expect("a block file");
        for (covered, wrong) in [(10_u64, 0), (11, 1)] {
            let mut survey = StoreSurvey::new(folder.path());
            let mark = [&3_u32.to_le_bytes()[..], &covered.to_le_bytes()].concat();
            survey.row("meta", MARK, &mark).expect("a mark");
            assert_eq!(survey.accounts().len(), wrong, "{covered}");
        }
    }
}
