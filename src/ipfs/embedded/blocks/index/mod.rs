//! The block index, which maps a multihash to its block's location
//! (`docs/design/decisions/0054-block-index.md`).
//!
//! ```text
//! find ─> recent entries ─> cached pages ─> each map: filter ─> hints ─> a page of a table ─> full hash, not removed?
//!         └──────────── memory ─────────┘   └─────────────── files, written once ──────────┘
//! ```
//!
//! Blocks that were written together are read together, so one page answers the next few hundred lookups. A
//! hash has at most one entry that is not removed. Any thread may read; only the store's writer
//! [changes](update) the index.

pub mod entry;
mod file;
mod file_set;
mod filter;
mod map;
mod recent;
pub mod rows;
mod table;
mod update;

pub use entry::{BlockId, Entry};
pub use file::prefetch;
pub use file_set::is_index_file;
pub use table::{PageNumber, Table};
pub use update::IndexUpdate;

use super::dir_handle::DirHandle;
use super::legacy;
use super::segment::BlockLocation;
use cid::Hash;
use file::{IndexFolder, Key};
use file_set::FileSet;
use map::Map;
use parking_lot::{Mutex, RwLock};
use pinfold_base::error::{Error, Kind, Result};
use recent::RecentEntries;
use roaring::RoaringTreemap;
use rows::{Header, IndexRows};
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use table::{first_id, page_of, Page, PAGE_ENTRIES};

/// Roughly this many large files can be read concurrently without seeks in the index.
const CACHED_PAGES: usize = 16;

pub struct Index {
    folder: IndexFolder,
    state: RwLock<State>,
    /// Most recently used first.
    cache: Mutex<Vec<Arc<Page>>>,
    damage: OnceLock<Error>,
}

struct State {
    files: Arc<FileSet>,
    file_bytes: u64,
    recent: RecentEntries,
    removed: RoaringTreemap,
    /// See [`Header::legacy_from`].
    legacy_from: Option<BlockLocation>,
    /// Changes whenever a stored block gets a new id.
    renumberings: u64,
    /// The first recent entry that `data.mdb` lacks.
    uncommitted_from: BlockId,
    /// Entries that were replaced since the last commit.
    replaced: Vec<BlockId>,
    /// The maps that `data.mdb` names.
    committed_maps: Vec<PageNumber>,
}

impl State {
    fn is_current(&self, entry: &Entry) -> bool {
        let exists = if entry.id >= legacy::FIRST_ID {
            self.legacy_from.is_some_and(|from| entry.record.at >= from)
        } else {
            self.recent.ids().contains(&entry.id) || self.files.table_of(entry.id).is_some()
        };
        exists && !self.removed.contains(entry.id)
    }
}

/// What is wrong with the files of an index.
#[derive(Default)]
pub struct FileFaults {
    pub tables: Vec<(Table, Error)>,
    pub maps: Vec<Error>,
}

impl FileFaults {
    pub fn errors(&self) -> impl Iterator<Item = &Error> {
        self.tables.iter().map(|(_, error)| error).chain(&self.maps)
    }
}

/// Separates damage from other errors.
fn damage_in(result: Result<()>) -> Result<Option<Error>> {
    match result {
        Err(error) if error.kind() != Kind::Corrupt => Err(error),
        result => Ok(result.err()),
    }
}

impl Index {
    #[cfg(test)]
    pub fn key_of(&self, hash: &Hash) -> impl Ord {
        self.folder.key_of(hash)
    }

    /// Changes nothing on disk. Lookups are only valid once the faults have been [repaired](Index::repair).
    pub fn open(dir: Arc<DirHandle>, mut rows: IndexRows) -> Result<(Index, FileFaults)> {
        let header = match rows.header {
            Some(header) => header,
            None => {
                let mut salt = [0; 16];
                getrandom::fill(&mut salt)
                    .map_err(|e| Error::io(format!("cannot get random numbers: {e}")))?;
                Header { salt, next_page: 0, legacy_from: rows.has_legacy_rows.then(BlockLocation::default) }
            }
        };
        let folder = IndexFolder { dir, salt: header.salt };
        let mut recent = RecentEntries::starting_at(first_id(header.next_page));
        for (id, record) in &rows.recent {
            if recent.push(folder.key_of(&record.hash), record) != *id {
                return Err(Error::corrupt("a damaged key in the block index"));
            }
        }
        let (mut files, mut faults) =
            (FileSet { tables: rows.tables, maps: Vec::new() }, FileFaults::default());
        for (last_table, count) in &rows.maps {
            let opened = Map::open(&folder, *last_table, *count).map(|map| files.maps.push(Arc::new(map)));
            faults.maps.extend(damage_in(opened)?);
        }
        rows.removed.optimize();
        let state = RwLock::new(State {
            file_bytes: files.size(),
            files: Arc::new(files),
            uncommitted_from: recent.ids().end,
            recent,
            removed: rows.removed,
            legacy_from: header.legacy_from,
            renumberings: 0,
            replaced: Vec::new(),
            committed_maps: rows.maps.iter().map(|(last_table, _)| *last_table).collect(),
        });
        Ok((Index { folder, state, cache: Mutex::default(), damage: OnceLock::new() }, faults))
    }

    /// The current entry of a block. `in_legacy` is asked during a migration.
    pub fn find(&self, hash: &Hash, in_legacy: impl Fn() -> Result<Option<Entry>>) -> Result<Option<Entry>> {
        let key = self.folder.key_of(hash);
        loop {
            let state = self.state.read();
            let is_wanted = |entry: &Entry| entry.record.hash == *hash && state.is_current(entry);
            if let Some(entry) = state.recent.with_key(key).find(is_wanted) {
                return Ok(Some(entry));
            }
            let (files, renumberings, is_migrating) =
                (state.files.clone(), state.renumberings, state.legacy_from.is_some());
            drop(state);
            let mut found = self.find_in_files(&files, key, hash).map_err(|error| self.report(error))?;
            if found.is_none() && is_migrating {
                found =
                    in_legacy().map_err(|error| self.report(error))?.filter(|entry| self.is_current(entry));
            }
            // After a renumbering, retry: the block may have moved to the recent entries since they were
            // searched.
            if found.is_some() || self.state.read().renumberings == renumberings {
                return Ok(found);
            }
        }
    }

    fn find_in_files(&self, files: &FileSet, key: Key, hash: &Hash) -> Result<Option<Entry>> {
        let on_page = |page: &Arc<Page>| {
            page.with_key(key).find(|entry| entry.record.hash == *hash && self.is_current(entry))
        };
        if let Some(entry) = self.find_in_cache(on_page) {
            return Ok(Some(entry));
        }
        for map in &files.maps {
            for number in map.pages_of(key)?.into_iter().rev() {
                if let Some(entry) = self.page(number)?.as_ref().and_then(on_page) {
                    return Ok(Some(entry));
                }
            }
        }
        Ok(None)
    }

    fn find_in_cache<T>(&self, search: impl Fn(&Arc<Page>) -> Option<T>) -> Option<T> {
        let mut cache = self.cache.lock();
        let (position, found) = cache.iter().enumerate().find_map(|(n, page)| Some((n, search(page)?)))?;
        cache[..=position].rotate_right(1);
        Some(found)
    }

    /// `None` if its table has been deleted.
    fn page(&self, number: PageNumber) -> Result<Option<Arc<Page>>> {
        if let Some(page) = self.find_in_cache(|page| (page.number == number).then(|| page.clone())) {
            return Ok(Some(page));
        }
        let Some(table) = self.files().table_of(first_id(number)) else { return Ok(None) };
        let page = match table.read_page(&self.folder, number) {
            Err(_) if !self.has_table(&table) => return Ok(None),
            page => Arc::new(page?),
        };
        let mut cache = self.cache.lock();
        cache.retain(|cached| cached.number != number);
        cache.truncate(CACHED_PAGES - 1);
        cache.insert(0, page.clone());
        Ok(Some(page))
    }

    fn files(&self) -> Arc<FileSet> {
        self.state.read().files.clone()
    }

    fn has_table(&self, table: &Table) -> bool {
        self.files().table_of(table.ids().start).is_some()
    }

    /// Whether an entry has been neither removed nor replaced.
    pub fn is_current(&self, entry: &Entry) -> bool {
        self.state.read().is_current(entry)
    }

    /// Takes up to a page of ids from the front of a range, and returns their current entries. `None` when
    /// none are left.
    pub fn take_entries(&self, ids: &mut Range<BlockId>) -> Result<Option<Vec<Entry>>> {
        let state = self.state.read();
        let table = state.files.table_from(ids.start);
        let available = table.map_or(state.recent.ids(), |table| table.ids());
        let start = ids.start.max(available.start);
        let taken = start..ids.end.min(available.end).min((start + 1).next_multiple_of(PAGE_ENTRIES));
        if taken.is_empty() {
            return Ok(None);
        }
        ids.start = taken.end;
        if table.is_none() {
            let entries = taken.filter_map(|id| state.recent.entry(id));
            return Ok(Some(entries.filter(|entry| state.is_current(entry)).collect()));
        }
        drop(state);
        let page = self.page(page_of(start)).map_err(|error| self.report(error))?;
        let state = self.state.read();
        let entries = page.iter().flat_map(|page| page.entries());
        Ok(Some(entries.filter(|entry| taken.contains(&entry.id) && state.is_current(entry)).collect()))
    }

    /// Pairs values with the page that probably has their hash, and sorts them by it. Reads each map at most
    /// once, in order. Hashes without a hint come last.
    pub fn sort_by_page(&self, items: impl Iterator<Item = (Hash, u32)>) -> Result<Vec<(PageNumber, u32)>> {
        let mut items = Vec::from_iter(items.map(|(hash, value)| (self.folder.key_of(&hash), value)));
        items.sort_unstable();
        let mut placed = Vec::from_iter(items.iter().map(|(_, value)| (PageNumber::MAX, *value)));
        for map in &self.files().maps {
            let mut cursor = map.cursor();
            for ((key, _), (page, _)) in items.iter().zip(&mut placed) {
                *page = cursor.pages_of(*key).map_err(|error| self.report(error))?.pop().unwrap_or(*page);
            }
        }
        placed.sort_unstable();
        Ok(placed)
    }

    /// Caches a page, so that its blocks are found without the maps.
    pub fn load_page(&self, number: PageNumber) -> Result<()> {
        self.page(number).map(drop).map_err(|error| self.report(error))
    }

    /// Reads all files.
    pub fn verify_files(&self, progress: &dyn Fn()) -> Result<FileFaults> {
        let (files, mut faults) = (self.files(), FileFaults::default());
        for table in &files.tables {
            progress();
            let fault = damage_in(table.verify(&self.folder))?.filter(|_| self.has_table(table));
            faults.tables.extend(fault.map(|fault| (*table, fault)));
        }
        for map in &files.maps {
            progress();
            // Reopen the map by name, since the open file may have been deleted or replaced.
            let verdict = Map::open(&self.folder, map.last_table, map.count).and_then(|map| map.verify());
            let is_in_use = self.files().maps.iter().any(|current| Arc::ptr_eq(current, map));
            faults.maps.extend(damage_in(verdict)?.filter(|_| is_in_use));
        }
        Ok(faults)
    }

    /// Records `error` if it indicates damage, which only reopening the store repairs. Returns the error to
    /// pass on.
    pub fn report(&self, error: Error) -> Error {
        if error.kind() != Kind::Corrupt {
            return error;
        }
        let message = format!(
            "the block index is damaged ({error}): it is being rebuilt from the block files, so try again later"
        );
        self.damage.get_or_init(|| Error::corrupt(message)).clone()
    }

    pub fn damage(&self) -> Option<Error> {
        self.damage.get().cloned()
    }

    /// Bytes of the tables and maps.
    pub fn size(&self) -> u64 {
        self.state.read().file_bytes
    }

    /// Current entries, without those of the legacy index.
    pub fn count(&self) -> u64 {
        let state = self.state.read();
        let in_tables: u64 = state.files.tables.iter().map(|table| u64::from(table.count)).sum();
        (in_tables + state.recent.len() as u64).saturating_sub(state.removed.rank(legacy::FIRST_ID - 1))
    }

    pub fn is_migrating(&self) -> bool {
        self.state.read().legacy_from.is_some()
    }
}
