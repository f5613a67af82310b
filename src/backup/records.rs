//! The files and folders in the pin list of a backup, with their paths.

use super::list::lines;
use pinfold_base::error::Result;
use pinfold_state::tree::transfer::{records_in, EntryRecord};
use pinfold_state::tree::{EntryId, REMOVED};
use std::fs::File;

pub struct LocatedRecord {
    pub record: EntryRecord,
    /// For an entry in Removed, its former path.
    pub path: String,
    pub is_removed: bool,
    /// The entry or its ancestor at the top level, or directly in Removed.
    pub top: EntryId,
}

/// Folders come before their contents.
pub fn records(list: &File) -> impl Iterator<Item = Result<LocatedRecord>> + '_ {
    // The folders above the last record: their ids, their paths, and whether they are in Removed.
    let mut open: Vec<(EntryId, String, bool)> = Vec::new();
    let records = lines(list).flat_map(|line| match line.and_then(|line| records_in(&line)) {
        Ok(records) => records.into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    });
    records.map(move |record| {
        let record = record?;
        let entry = &record.entry;
        open.truncate(open.iter().rposition(|(id, ..)| *id == record.folder).map_or(0, |depth| depth + 1));
        let (path, is_removed) = match (open.last(), &entry.origin) {
            (Some((_, folder, is_removed)), _) => (format!("{folder}/{}", entry.name), *is_removed),
            (None, Some(origin)) if record.folder == REMOVED => (origin.path.clone(), true),
            (None, _) => (entry.name.clone(), false),
        };
        // The top folder has a record, but no name.
        if entry.is_folder() && record.folder != 0 {
            open.push((entry.id, path.clone(), is_removed));
        }
        let top = open.first().map_or(entry.id, |(id, ..)| *id);
        Ok(LocatedRecord { record, path, is_removed, top })
    })
}
