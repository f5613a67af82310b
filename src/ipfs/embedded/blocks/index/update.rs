//! Changing the index.
//!
//! New entries are visible at once, since the block files would restore them after a crash. Any other change
//! is an [`IndexUpdate`], which goes in this order: flush the new files, commit the rows, apply it in memory,
//! delete the old files.

use super::entry::{BlockId, Entry};
use super::file_set::FileSet;
use super::recent::RecentEntries;
use super::rows::{bitmap_key, map_row, recent_row, table_row, Header, RowWrite};
use super::table::{first_id, page_of, PageNumber, Table};
use super::{FileFaults, Index};
use crate::embedded::blocks::digest::{DigestedTable, SummedTxn};
use crate::embedded::blocks::legacy;
use crate::embedded::blocks::segment::{BlockLocation, Record};
use cid::Hash;
use pinfold_base::error::{Context as _, Result};
use std::ops::Bound;
use std::sync::Arc;

/// The default only commits the new entries.
#[derive(Default)]
pub struct IndexUpdate {
    removed: Vec<BlockId>,
    files: Option<FileSet>,
    /// A table that replaces all recent entries.
    new_table: Option<Table>,
    deleted_tables: Vec<Table>,
    ends_migration: bool,
}

impl IndexUpdate {
    pub fn removing(entries: &[Entry]) -> IndexUpdate {
        IndexUpdate { removed: entries.iter().map(|entry| entry.id).collect(), ..IndexUpdate::default() }
    }

    pub fn ending_migration() -> IndexUpdate {
        IndexUpdate { ends_migration: true, ..IndexUpdate::default() }
    }
}

impl Index {
    /// Adds an entry. `replaces` must be the block's current entry, if it has one.
    pub fn insert(&self, record: &Record, replaces: Option<BlockId>) -> BlockId {
        let mut state = self.state.write();
        if let Some(old) = replaces {
            state.removed.insert(old);
            state.replaced.push(old);
            state.renumberings += 1;
        }
        state.recent.push(self.folder.key_of(&record.hash), record)
    }

    /// Moves a legacy row to this index. It must be the first remaining one in disk order.
    pub fn adopt(&self, record: &Record) -> BlockId {
        let mut state = self.state.write();
        state.legacy_from = Some(BlockLocation { len: record.at.len + 1, ..record.at });
        state.renumberings += 1;
        state.recent.push(self.folder.key_of(&record.hash), record)
    }

    /// Entries that are in no table.
    pub fn recent_count(&self) -> usize {
        self.state.read().recent.len()
    }

    pub fn uncommitted_count(&self) -> usize {
        let state = self.state.read();
        (state.recent.ids().end - state.uncommitted_from) as usize
    }

    pub fn uncommitted_hashes(&self) -> Vec<Hash> {
        let state = self.state.read();
        let entries =
            (state.uncommitted_from..state.recent.ids().end).filter_map(|id| state.recent.entry(id));
        entries.map(|entry| entry.record.hash).collect()
    }

    /// Writes the recent entries to a table and a map.
    pub fn prepare_table(&self) -> Result<IndexUpdate> {
        let (recent, mut files) = (self.state.read().recent.clone(), FileSet::clone(&self.files()));
        let written = Table::write(&self.folder, &recent).and_then(|table| {
            files.tables.push(table);
            let hints = recent.ids().map(|id| (recent.key(id), page_of(id))).collect();
            files.add_map(&self.folder, table.first_page, hints)?;
            self.folder.dir.sync().context("flushing the block index").map(|()| table)
        });
        match written {
            Ok(table) => {
                Ok(IndexUpdate { files: Some(files), new_table: Some(table), ..IndexUpdate::default() })
            }
            Err(error) => {
                let _ = self.files().delete_others(&self.folder);
                Err(self.report(error))
            }
        }
    }

    /// Prepares to delete the tables whose entries have all been removed. `None` if there are none.
    pub fn prepare_pruning(&self) -> Option<IndexUpdate> {
        self.state.write().removed.optimize();
        let state = self.state.read();
        let is_empty = |table: &&Table| table.ids().all(|id| state.removed.contains(id));
        let deleted_tables = Vec::from_iter(state.files.tables.iter().filter(is_empty).copied());
        (!deleted_tables.is_empty()).then(|| {
            let mut files = FileSet::clone(&state.files);
            files.remove_tables(&deleted_tables);
            IndexUpdate { files: Some(files), deleted_tables, ..IndexUpdate::default() }
        })
    }

    /// Deletes the files that an interrupted update has left. Returns the tables that are missing.
    pub fn clean_folder(&self) -> Result<Vec<Table>> {
        self.files().delete_others(&self.folder)
    }

    /// Drops damaged tables and rebuilds damaged maps. This takes effect before the commit, so it is only
    /// safe while the store is opening.
    pub fn repair(&self, faults: &FileFaults, progress: &dyn Fn()) -> Result<IndexUpdate> {
        let mut files = Arc::unwrap_or_clone(std::mem::take(&mut self.state.write().files));
        let deleted_tables = Vec::from_iter(faults.tables.iter().map(|(table, _)| *table));
        files.remove_tables(&deleted_tables);
        if !faults.maps.is_empty() {
            files.rebuild_maps(&self.folder, progress)?;
        }
        self.state.write().files = Arc::new(files.clone());
        Ok(IndexUpdate { files: Some(files), deleted_tables, ..IndexUpdate::default() })
    }

    /// Writes the rows of an update and of all uncommitted entries.
    pub fn write_rows(&self, update: &IndexUpdate, txn: &mut SummedTxn<'_, '_>) -> heed::Result<()> {
        let mut removed = [&self.state.read().replaced[..], &update.removed].concat();
        removed.sort_unstable();
        txn.set_bits(DigestedTable::Removed, removed)?;
        if update.ends_migration {
            let first = bitmap_key(legacy::FIRST_ID);
            txn.delete_range(DigestedTable::Removed, (Bound::Included(&first), Bound::Unbounded))?;
        }
        let mut rows = self.rows_of(update).into_iter();
        rows.try_for_each(|(table, key, value)| txn.set(table, &key, value.as_deref()).map(drop))
    }

    fn rows_of(&self, update: &IndexUpdate) -> Vec<RowWrite> {
        let state = self.state.read();
        let recent = state.recent.ids();
        let header = Header {
            salt: self.folder.salt,
            next_page: update.new_table.map_or(page_of(recent.start), |table| table.pages().end),
            legacy_from: state.legacy_from.filter(|_| !update.ends_migration),
        };
        let mut rows = vec![header.row()];
        if let Some(table) = &update.new_table {
            rows.push(table_row(table, true));
            rows.extend((recent.start..state.uncommitted_from).map(|id| recent_row(id, None)));
        } else {
            let uncommitted = state.uncommitted_from..recent.end;
            rows.extend(uncommitted.map(|id| recent_row(id, Some(state.recent.encoded(id)))));
        }
        for table in &update.deleted_tables {
            rows.push(table_row(table, false));
            for bitmaps in [DigestedTable::Removed, DigestedTable::Leaves] {
                rows.extend(table.pages().map(|page| (bitmaps, bitmap_key(first_id(page)).to_vec(), None)));
            }
        }
        if let Some(files) = &update.files {
            rows.extend(state.committed_maps.iter().map(|last_table| map_row(*last_table, None)));
            rows.extend(files.maps.iter().map(|map| map_row(map.last_table, Some(map.count))));
        }
        rows
    }

    /// Must follow the commit of [`Index::write_rows`], with no insertion in between.
    pub fn apply(&self, update: IndexUpdate) {
        let mut unused = Vec::from_iter(update.deleted_tables.iter().map(Table::name));
        // Closing a deleted file can take a while, so it must not happen under the lock.
        let _old_files = self.files();
        let mut state = self.state.write();
        state.replaced = Vec::new();
        state.removed.extend(update.removed);
        update.deleted_tables.iter().for_each(|table| _ = state.removed.remove_range(table.ids()));
        if update.ends_migration {
            state.legacy_from = None;
            state.removed.remove_range(legacy::FIRST_ID..);
        }
        if let Some(table) = update.new_table {
            state.recent = RecentEntries::starting_at(first_id(table.pages().end));
        }
        state.uncommitted_from = state.recent.ids().end;
        if let Some(files) = update.files {
            let maps: Vec<PageNumber> = files.maps.iter().map(|map| map.last_table).collect();
            let merged = state.committed_maps.iter().filter(|map| !maps.contains(map));
            unused.extend(merged.copied().map(super::map::name_of));
            state.committed_maps = maps;
            state.file_bytes = files.size();
            state.files = Arc::new(files);
        }
        drop(state);
        // The next opening deletes any that remain.
        unused.iter().for_each(|name| _ = self.folder.dir.remove(name));
    }
}
