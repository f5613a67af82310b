//! Copying `data.mdb` row by row before it is opened: to convert one of the other word size, and to leave out
//! the rows that have been migrated, since an LMDB file never shrinks. The copy replaces the file when it is
//! complete.

use super::digest::{DigestedTable, IndexCheck};
use super::dir_handle::DirHandle;
use super::env::{Table, Tables, FILE};
use super::free_space::COPIES_LEAVE;
use super::index::rows::{Header, HEADER};
use super::progress::OpeningStep;
use super::StoreConfig;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_state::store::pages::PageFile;
use std::sync::Arc;

const TEMP_FOLDER: &str = "rewrite.tmp";
/// Rows in one transaction.
const BATCH: usize = 20_000;

/// Leaves the file unchanged if it is damaged or there is no space for the copy. A file of the other word
/// size must then be rebuilt.
pub(super) fn rewrite_if_needed(folder: &DirHandle, config: &StoreConfig) -> Result<()> {
    let temp_folder = folder.shown(TEMP_FOLDER);
    let _ = std::fs::remove_dir_all(&temp_folder);
    let Ok(pages) = PageFile::open_any(&folder.shown(FILE)) else { return Ok(()) };
    let (meta, legacy) = (DigestedTable::Meta.name(), DigestedTable::Legacy.name());
    let mut is_migrated = false;
    let report = pages.walk_only(&[], &|table| table == meta, &mut |_, key, value| {
        is_migrated |= key == HEADER && Header::is_migrated(value);
    });
    if pages.is_native() && !(is_migrated && report.rows.get(legacy).is_some_and(|rows| *rows > 0)) {
        return Ok(());
    }
    let needed = if is_migrated { 0 } else { folder.size_of(FILE)?.unwrap_or(0) };
    if folder.free().is_some_and(|free| free < needed + config.reserve / COPIES_LEAVE) {
        log::warn!("the disk has no room to rewrite {}", pages.path().display());
        return Ok(());
    }
    let result = folder.make_subfolder(TEMP_FOLDER).context("creating a temporary folder").and_then(|()| {
        let copy = Tables::open(
            &Arc::new(DirHandle::open(&temp_folder)?),
            config.map_size.max(needed + needed / 4),
        )?;
        copy_rows(&pages, &copy, &|table| !is_migrated || table != legacy, config)?;
        drop(copy);
        folder
            .rename(&format!("{TEMP_FOLDER}/{FILE}"), FILE)
            .and_then(|()| folder.sync())
            .context("replacing the file")
    });
    let _ = std::fs::remove_dir_all(&temp_folder);
    match result {
        Ok(()) if pages.is_native() => log::info!("the old block index has been deleted"),
        Ok(()) => log::info!("the block index has been converted for this {}-bit system", usize::BITS),
        Err(error) if error.kind() == Kind::Io && !pages.is_native() => return Err(error),
        Err(error) => log::warn!("cannot rewrite {}: {error}", pages.path().display()),
    }
    Ok(())
}

fn copy_rows(
    from: &PageFile,
    to: &Tables,
    is_wanted: &dyn Fn(&str) -> bool,
    config: &StoreConfig,
) -> Result<()> {
    let write = |batch: Vec<(Table, Vec<u8>, Vec<u8>)>| {
        to.change("copying the rows", |_, txn| {
            batch.iter().try_for_each(|(table, key, value)| table.put(txn, key, value))
        })
    };
    let (mut batch, mut rows, mut result) = (Vec::new(), 0, Ok(()));
    let mut check = IndexCheck::default();
    let report = from.walk_only(&[], is_wanted, &mut |name, key, value| {
        rows += 1;
        check.row(name, key, value);
        config.progress.advance(OpeningStep::CopyingIndex { rows });
        match to.named(name) {
            _ if result.is_err() => {}
            Some(table) => batch.push((table, key.to_vec(), value.to_vec())),
            None => result = Err(Error::corrupt(format!("it has a table named {name:?}"))),
        }
        if batch.len() == BATCH {
            result = write(std::mem::take(&mut batch));
        }
    });
    result?;
    // The copy replaces the original, so it must not keep a misread row.
    report.faults.into_iter().next().map_or_else(|| check.verdict(), |fault| Err(Error::corrupt(fault)))?;
    write(batch)
}
