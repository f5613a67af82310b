//! The writer's work on blocks that are already stored: removing, moving and migrating them, and listing lost
//! ones.

use super::{BlockWriter, IndexChange, INDEX_ENTRY};
use crate::embedded::blocks::compact::CopyPolicy;
use crate::embedded::blocks::free_space::WritePurpose;
use crate::embedded::blocks::index::IndexUpdate;
use crate::embedded::blocks::lost::LossRecord;
use crate::embedded::blocks::notes::{self, AFTER_DAMAGE, DAMAGED, DELETED, SEARCH_DUE};
use crate::embedded::blocks::segment::{name_of, Record};
use crate::embedded::blocks::{legacy, Entry, Hash};
use bytes::Bytes;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use std::collections::HashSet;
use std::ops::Range;
use std::sync::atomic::Ordering;

/// The parts of a gap outside the `spared` ranges, which are sorted.
fn without(gap: &Range<u64>, spared: &[Range<u64>]) -> Vec<Range<u64>> {
    let (mut parts, mut start) = (Vec::new(), gap.start);
    for span in spared {
        parts.push(start..span.start.min(gap.end));
        start = start.max(span.end);
    }
    parts.push(start..gap.end);
    parts.retain(|part| !part.is_empty());
    parts
}

impl BlockWriter {
    pub(super) fn remove(&mut self, mut entries: Vec<Entry>) -> Result<Vec<Hash>> {
        self.usable()?;
        // Remove nothing if the index is damaged: it may have hidden a live block that links to these.
        self.shared.index.damage().map_or(Ok(()), Err)?;
        // Move the mark past every record first, so that recovery cannot bring a removed block back.
        self.commit()?;
        let shared = self.shared.clone();
        // Held until the index is written: a pin that touches a block must then either find it gone or keep
        // it.
        let leases = shared.leases.lock();
        entries.sort_unstable_by_key(|entry| entry.id);
        entries.dedup();
        entries.retain(|entry| shared.index.is_current(entry) && !leases.protects(&entry.record.hash));
        self.unindex(&entries, &[])?;
        Ok(entries.iter().map(|entry| entry.record.hash).collect())
    }

    /// Removes current entries, right after a commit.
    fn unindex(&mut self, entries: &[Entry], lost: &[(Hash, LossRecord)]) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let change = IndexChange { update: IndexUpdate::removing(entries), lost, ..IndexChange::default() };
        let debited = entries.iter().try_for_each(|entry| self.debit(&entry.record));
        debited.and_then(|()| self.write_index(change)).inspect_err(|_| self.accounts.clear())?;
        self.shared.blocks.fetch_sub(entries.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Moves blocks from the index to the list of lost ones, unless they have moved since they were found
    /// damaged.
    pub(in crate::embedded::blocks) fn forget(&mut self, blocks: &[(Record, LossRecord)]) -> Result<()> {
        self.usable()?;
        self.commit()?;
        let (mut entries, mut lost) = (Vec::new(), Vec::new());
        for (record, loss) in blocks {
            if let Some(entry) = self.shared.find(&record.hash)?.filter(|entry| entry.record.at == record.at)
            {
                entries.push(entry);
                lost.push((record.hash, *loss));
            }
        }
        if !lost.is_empty() {
            self.unindex(&entries, &lost)?;
            self.shared.losses.note_damage(lost.len() as u64);
        }
        Ok(())
    }

    /// Begins a new segment if somebody has deleted the current one, and lists the blocks that went with it.
    pub(super) fn replace_deleted_segment(&mut self) -> Result<()> {
        if !self.segment.is_gone(&self.shared.folder)? {
            return Ok(());
        }
        let number = self.segment.number;
        log::error!("the block file {} has been deleted or replaced", name_of(number));
        self.shared.open.lock().remove(number);
        self.roll()?;
        self.commit()?;
        self.list_losses(&[number].into())
    }

    pub(super) fn note_searched(&mut self) -> Result<()> {
        if self.shared.note(SEARCH_DUE)?.is_some() {
            self.write_notes(&[(SEARCH_DUE.to_vec(), None)])?;
        }
        self.shared.losses.note_searched();
        Ok(())
    }

    pub(super) fn note_recovered(&mut self) -> Result<()> {
        if self.shared.losses.count() > 0 || !self.shared.unread.lock().is_empty() {
            return Ok(());
        }
        self.write_notes(&[(AFTER_DAMAGE.to_vec(), None)])
    }

    pub(super) fn record_missing(&mut self, hashes: Vec<Hash>) -> Result<()> {
        self.record_lost(hashes.into_iter().map(|hash| (hash, LossRecord::default())).collect())
    }

    /// Lists blocks as lost, unless they are stored or listed.
    pub(in crate::embedded::blocks) fn record_lost(&mut self, blocks: Vec<(Hash, LossRecord)>) -> Result<()> {
        self.usable()?;
        self.commit()?;
        let (mut lost, mut seen) = (Vec::new(), HashSet::new());
        for (hash, loss) in blocks {
            if seen.insert(hash)
                && self.shared.find(&hash)?.is_none()
                && self.shared.loss_of(&hash)?.is_none()
            {
                lost.push((hash, loss));
            }
        }
        if lost.is_empty() {
            return Ok(());
        }
        self.write_index(IndexChange { lost: &lost, ..IndexChange::default() })
    }

    pub(super) fn dismiss(&mut self, generation: u64) -> Result<()> {
        self.usable()?;
        // Blocks that have come back count as repaired.
        self.commit()?;
        let mut is_leased = false;
        self.shared.each_lost(None, usize::MAX, |lost| {
            is_leased |= self.shared.leases.lock().protects(&lost.hash)
        })?;
        if !is_leased && self.shared.losses.generation() == generation && self.shared.losses.count() > 0 {
            self.write_index(IndexChange { dismisses: true, ..IndexChange::default() })?;
            self.shared.losses.note_cleared();
        }
        Ok(())
    }

    /// Returns the number of the segment that is written to afterwards.
    pub(super) fn roll_if_worth(&mut self, policy: CopyPolicy) -> Result<u32> {
        self.usable()?;
        self.commit()?;
        self.refilled.clear();
        let account = self.shared.account_in(&self.shared.tables.read()?, self.segment.number)?;
        if policy.is_worth_copying(&account, self.end) {
            match self.roll() {
                Err(error) if error.kind() == Kind::Full => {
                    log::debug!("cannot start a new block file: {error}")
                }
                rolled => {
                    rolled?;
                    self.commit()?;
                }
            }
        }
        Ok(self.segment.number)
    }

    /// Copies blocks to the end of the log, skipping those that have been moved or removed since they were
    /// read.
    pub(super) fn relocate(&mut self, mut blocks: Vec<(Entry, Bytes)>) -> Result<()> {
        self.usable()?;
        blocks.retain(|(entry, _)| self.shared.index.is_current(entry));
        self.shared
            .check_room(blocks.iter().map(|(entry, _)| entry.record.size()).sum(), WritePurpose::Copies)?;
        let copies = Vec::from_iter(blocks.iter().map(|(entry, data)| (entry.record.hash, data.clone())));
        for ((entry, _), at) in blocks.into_iter().zip(self.append_all(&copies)?) {
            self.enter(&Record { at, ..entry.record }, Some(entry))?;
        }
        Ok(())
    }

    /// Punches holes over gaps in a segment, if the file system supports it. Returns the bytes freed.
    pub(super) fn punch_holes(&mut self, number: u32, gaps: &[Range<u64>], dead: u64) -> Result<u64> {
        self.usable()?;
        if self.refilled.contains(&number) {
            return Ok(0);
        }
        // The gaps include lost blocks, which may be the only copies.
        let spared = self.shared.spared_in(number)?;
        let gaps = Vec::from_iter(gaps.iter().flat_map(|gap| without(gap, &spared)));
        // A moved block's new location must be durable before the old one is erased.
        if self.pending_entries() > 0 {
            self.commit()?;
        }
        let doing = || format!("emptying block file {number}");
        let segment = self.shared.segment(number)?;
        let before = segment.allocated().context(doing())?;
        match gaps.iter().try_for_each(|gap| segment.punch_holes(gap)) {
            Err(error) if error.kind() != std::io::ErrorKind::Unsupported => {
                log::info!("dead blocks use space until the next collection: {error}");
            }
            // The rest is punched once the losses are settled.
            _ if !spared.is_empty() => {}
            _ => self.account(number)?.dead_when_hollowed = dead,
        }
        let allocated = segment.allocated().context(doing())?;
        // Also count earlier holes that a crash kept from being committed to the account.
        let uncounted =
            segment.size()?.saturating_sub(allocated).min(dead).saturating_sub(self.account(number)?.hollow);
        let freed = before.saturating_sub(allocated).max(uncounted);
        if freed > 0 {
            self.account(number)?.hollow += freed;
            self.shared.bytes.fetch_sub(freed, Ordering::Relaxed);
        }
        Ok(freed)
    }

    /// Deletes a segment: first from the index, durably, then its file.
    pub(in crate::embedded::blocks) fn drop_segment(&mut self, number: u32) -> Result<()> {
        self.usable()?;
        self.commit()?;
        let account = *self.account(number)?;
        self.accounts.clear();
        if number == self.segment.number || account.blocks > 0 {
            return Ok(());
        }
        let name = name_of(number);
        let length = self.shared.folder.size_of(&name)?;
        if length.is_some() && !self.shared.spared_in(number)?.is_empty() {
            return Ok(());
        }
        let notes = [notes::length(DELETED, number, length), notes::length(DAMAGED, number, None)];
        self.write_index(IndexChange { dropped: Some(number), notes: &notes, ..IndexChange::default() })?;
        self.shared.open.lock().remove(number);
        if let Some(length) = length {
            let folder = &self.shared.folder;
            folder.remove(&name).context(format!("removing {}", folder.shown(&name).display()))?;
            self.shared.bytes.fetch_sub(length.saturating_sub(account.hollow), Ordering::Relaxed);
        }
        Ok(())
    }

    pub(super) fn prune_index(&mut self) -> Result<()> {
        self.commit()?;
        self.shared.index.prepare_pruning().map_or(Ok(()), |update| self.commit_with(update))
    }

    pub(super) fn adopt(&mut self, records: Vec<Record>) -> Result<()> {
        self.usable()?;
        self.shared.check_room(records.len() as u64 * INDEX_ENTRY, WritePurpose::Copies)?;
        let shared = self.shared.clone();
        for record in records {
            if shared.index.is_current(&legacy::entry_of(record)) {
                self.account(record.at.segment)?.cover(shared.index.adopt(&record));
            }
        }
        self.commit()
    }

    pub(super) fn end_migration(&mut self, retired_sum: u64) -> Result<()> {
        self.commit()?;
        let (indexed, stored) = (self.shared.index.count(), self.shared.blocks.load(Ordering::Relaxed));
        if indexed < stored {
            return Err(Error::internal(format!("only {indexed} of {stored} blocks were migrated")));
        }
        self.write_index(IndexChange {
            update: IndexUpdate::ending_migration(),
            retired_sum,
            ..IndexChange::default()
        })
    }
}
