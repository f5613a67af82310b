//! Takes back blocks that the disk has returned after all.

use super::BlockWriter;
use crate::embedded::blocks::free_space::WritePurpose;
use crate::embedded::blocks::notes::MetaWrite;
use crate::embedded::blocks::segment::Record;
use bytes::Bytes;
use pinfold_base::error::{Kind, Result};

impl BlockWriter {
    /// Indexes lost blocks where they are. They are written anew if their sectors `are_weak` and there is room.
    pub(super) fn restore(&mut self, blocks: Vec<(Record, Bytes)>, are_weak: bool) -> Result<()> {
        self.usable()?;
        for (record, data) in blocks {
            let copy = [(record.hash, data)];
            if !self.is_spared(&record)? {
                self.append(&copy, 0, WritePurpose::Copies)?;
                continue;
            }
            match are_weak.then(|| self.append(&copy, 0, WritePurpose::Blocks)) {
                Some(Ok(())) => {}
                Some(Err(error)) if error.kind() != Kind::Full => return Err(error),
                _ => self.index_in_place(&record)?,
            }
        }
        Ok(())
    }

    /// Indexes records that recovery could not read. Only then may their file count as `examined`.
    pub(super) fn index_unread(&mut self, records: &[Record], examined: Option<MetaWrite>) -> Result<()> {
        self.usable()?;
        records.iter().try_for_each(|record| self.index_in_place(record))?;
        examined.map_or(Ok(()), |note| self.commit().and_then(|()| self.write_notes(&[note])))
    }

    /// Whether nothing can have erased a record since it was read, and its file still belongs to the store.
    fn is_spared(&self, Record { hash, at, .. }: &Record) -> Result<bool> {
        let is_listed = self.shared.loss_of(hash)?.is_some_and(|loss| loss.is_at(*at));
        Ok(is_listed && self.shared.has_account(at.segment)?)
    }

    fn index_in_place(&mut self, record: &Record) -> Result<()> {
        self.shared.leases.lock().touch(&record.hash, 0);
        if self.shared.find(&record.hash)?.is_some() {
            return Ok(());
        }
        // The record was read by the file's name, which may lead to a replacement.
        self.shared.close_if_deleted(record.at.segment)?;
        self.refilled.insert(record.at.segment);
        self.enter(record, None)?;
        self.commit_if_due()
    }
}
