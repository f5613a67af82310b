//! The tables and maps that make up the index at one moment, and when maps are merged.

use super::entry::BlockId;
use super::file::IndexFolder;
use super::map::{self, Hint, Hints, Map};
use super::table::{self, first_id, PageNumber, Table};
use pinfold_base::error::{Context as _, Result};
use std::collections::HashSet;
use std::sync::Arc;

/// Each map is more than this many times as large as the next. So there are few maps, and the first has most
/// of the hints.
const SIZE_RATIO: u64 = 8;
/// Hints that are sorted in memory when the maps are rebuilt.
const REBUILD_HINTS: usize = 1 << 20;

pub fn is_index_file(name: &str) -> bool {
    let number = name.strip_suffix(table::EXTENSION).or(name.strip_suffix(map::EXTENSION));
    number.is_some_and(|number| number.parse::<PageNumber>().is_ok())
}

/// Both lists are in the order of their pages.
#[derive(Clone, Default)]
pub struct FileSet {
    pub tables: Vec<Table>,
    pub maps: Vec<Arc<Map>>,
}

impl FileSet {
    /// The table that has this id, or else the next one.
    pub fn table_from(&self, id: BlockId) -> Option<Table> {
        self.tables.get(self.tables.partition_point(|table| table.ids().end <= id)).copied()
    }

    pub fn table_of(&self, id: BlockId) -> Option<Table> {
        self.table_from(id).filter(|table| table.ids().contains(&id))
    }

    pub fn size(&self) -> u64 {
        self.tables.iter().map(Table::size).chain(self.maps.iter().map(|map| map.size())).sum()
    }

    /// Counts the hints in a map that point to tables that still exist.
    fn useful_hints(&self, position: usize) -> u64 {
        let end = |map: &Arc<Map>| self.tables.partition_point(|table| table.first_page <= map.last_table);
        let covered = &self.tables[self.maps[..position].last().map_or(0, end)..end(&self.maps[position])];
        covered.iter().map(|table| u64::from(table.count)).sum()
    }

    /// Writes the map for the tables up to `last_table` that have none. Smaller maps are merged into it, as
    /// far as the disk has room; their files stay.
    pub fn add_map(
        &mut self,
        folder: &IndexFolder,
        last_table: PageNumber,
        mut hints: Vec<Hint>,
    ) -> Result<()> {
        hints.sort_unstable();
        let (mut count, mut kept) = (hints.len() as u64, self.maps.len());
        let mut space_left = folder.dir.free().unwrap_or(u64::MAX) / 2;
        let mut merged: Hints<'_> = Box::new(hints.into_iter().map(Ok));
        for (position, older) in self.maps.iter().enumerate().rev() {
            let useful = self.useful_hints(position);
            if useful > count * SIZE_RATIO || older.size() > space_left {
                break;
            }
            let mut hints = older.hints();
            if useful < older.count {
                let is_stale = |(_, page): &Hint| self.table_of(first_id(*page)).is_none();
                hints = Box::new(hints.filter(move |hint| !hint.as_ref().is_ok_and(is_stale)));
            }
            merged = map::merge(hints, merged);
            (count, kept, space_left) = (count + useful, position, space_left - older.size());
        }
        let map = Map::write(folder, last_table, count, merged)?;
        self.maps.truncate(kept);
        self.maps.push(Arc::new(map));
        Ok(())
    }

    /// Drops these tables from the set, along with maps that cover no other table.
    pub fn remove_tables(&mut self, removed: &[Table]) {
        let removed = HashSet::<PageNumber>::from_iter(removed.iter().map(|table| table.first_page));
        self.tables.retain(|table| !removed.contains(&table.first_page));
        let useful = (0..self.maps.len()).filter(|position| self.useful_hints(*position) > 0);
        self.maps = useful.map(|position| self.maps[position].clone()).collect();
    }

    /// Replaces all maps with ones that are made from the tables.
    pub fn rebuild_maps(&mut self, folder: &IndexFolder, progress: &dyn Fn()) -> Result<()> {
        self.maps.clear();
        let mut hints = Vec::new();
        for table in self.tables.clone() {
            progress();
            for page in table.pages() {
                hints.extend(table.read_page(folder, page)?.keys().map(|key| (key, page)));
            }
            if hints.len() >= REBUILD_HINTS || self.tables.last() == Some(&table) {
                self.delete_others(folder)?;
                self.add_map(folder, table.first_page, std::mem::take(&mut hints))?;
            }
        }
        folder.dir.sync().context("flushing the block index")
    }

    /// Deletes the index files that are not in this set. Returns its tables whose files are missing.
    pub fn delete_others(&self, folder: &IndexFolder) -> Result<Vec<Table>> {
        let names = folder.dir.names().context(format!("listing {}", folder.dir.path().display()))?;
        let mut others = HashSet::<String>::from_iter(names.into_iter().filter(|name| is_index_file(name)));
        self.maps.iter().for_each(|map| _ = others.remove(&map.name()));
        let missing = self.tables.iter().filter(|table| !others.remove(&table.name())).copied().collect();
        for name in others {
            folder.dir.remove(&name).context(format!("removing the unused index file {name}"))?;
        }
        Ok(missing)
    }
}
