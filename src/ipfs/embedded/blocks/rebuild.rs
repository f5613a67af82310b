//! Verifying `data.mdb`, and replacing it if it is damaged. Everything about blocks can be rebuilt from the
//! block files. Pins with valid checksums are carried over, and the tracker recreates the others.

use super::digest::{DigestedTable, IndexCheck};
use super::dir_handle::DirHandle;
use super::env::{lmdb, Tables, FILE, PINS};
use super::index::prefetch;
use super::progress::{OpeningProgress, OpeningStep};
use super::recover::{check_format, VERSION};
use super::rewrite::rewrite_if_needed;
use super::second_opinion::confirmed;
use super::{BlockStore, StoreConfig};
use crate::embedded::pins::mode_of;
use cid::Cid;
use pinfold_base::boot;
use pinfold_base::error::{Context as _, Result};
use pinfold_state::store::pages::{self, PageFile};
use rustix::fs::OFlags;
use std::io::{Read as _, Write as _};
use std::sync::Arc;

/// Exists while the store is open, and has the kernel's boot id. If that is still the same at the next
/// opening, the process has crashed; after a power cut it differs.
const RUNNING: &str = "running";
/// Follows the boot id when the next opening has to verify the index.
const SUSPECT: &str = "suspect";

fn write_running(folder: &DirHandle, suffix: &str) -> std::io::Result<()> {
    let text = [boot::id().unwrap_or_default(), suffix].concat();
    // In place, which also works on a full disk.
    let mut file = folder.file(RUNNING, OFlags::WRONLY | OFlags::CREATE)?;
    file.write_all(text.as_bytes())?;
    file.set_len(text.len() as u64)
}

pub(super) fn note_closed(folder: &DirHandle, had_trouble: bool) {
    let _ = if had_trouble { write_running(folder, SUSPECT) } else { folder.remove(RUNNING) };
}

/// Records that the store is open, and returns whether the index needs verifying. A damaged index would crash
/// the process repeatedly, so a single crash or kill does not count. A full disk must not prevent opening.
pub(super) fn note_opened(folder: &DirHandle) -> bool {
    let mut noted = String::new();
    let read = folder.file(RUNNING, OFlags::RDONLY).and_then(|file| file.take(64).read_to_string(&mut noted));
    match read.ok().and_then(|_| noted.strip_prefix(boot::id().unwrap_or_default())) {
        Some(SUSPECT) => true,
        Some(_) => write_running(folder, SUSPECT).is_err(),
        None => {
            let _ = write_running(folder, "");
            false
        }
    }
}

/// Opens the index. If it is damaged, replaces it with an empty one and also returns a description of the
/// damage.
///
/// A large index takes minutes to read on a hard disk, so it is verified only where there is a reason.
pub(super) fn open_index(
    folder: &Arc<DirHandle>,
    config: &StoreConfig,
    is_suspect: bool,
) -> Result<(Tables, Option<String>)> {
    let size = folder.size_of(FILE)?.unwrap_or(0);
    if size == 0 {
        return Ok((Tables::open(folder, config.map_size)?, None));
    }
    let path = folder.shown(FILE);
    // Fail here on a permission error, so that it is not mistaken for damage.
    let file = folder.file(FILE, OFlags::RDWR).context(format!("opening {}", path.display()))?;
    if size <= pages::VERIFIED {
        prefetch(&file, size);
    }
    drop(file);
    let is_thorough = size <= pages::VERIFIED || is_suspect;
    let (pins, mut faults) =
        confirmed(folder, config, |name| name == FILE, || examine(folder, config, is_thorough))?;
    let Some(fault) = faults.pop() else {
        if is_suspect {
            let _ = write_running(folder, "");
        }
        return Ok((Tables::open(folder, config.map_size)?, None));
    };
    log::error!(
        "the block index {} is damaged ({fault}): rebuilding it from the block files",
        path.display()
    );
    folder.remove(FILE).and_then(|()| folder.sync()).context(format!("removing {}", path.display()))?;
    let tables = Tables::open(folder, config.map_size)?;
    tables.change("writing the pins", |tables, txn| {
        pins.iter().try_for_each(|(key, value)| tables.pins.put(txn, key, value))
    })?;
    Ok((tables, Some(fault)))
}

type PinRows = Vec<(Vec<u8>, Vec<u8>)>;

/// Converts the file if need be, and returns its first fault, with the pins that can then be saved.
fn examine(folder: &DirHandle, config: &StoreConfig, is_thorough: bool) -> Result<(PinRows, Vec<String>)> {
    let progress = &config.progress;
    rewrite_if_needed(folder, config)?;
    let mut pins = Vec::new();
    let fault = match PageFile::open_any(&folder.shown(FILE)) {
        Ok(pages) if !is_thorough && pages.is_native() => None,
        Ok(pages) => {
            let (mut check, mut format, mut rows) = (IndexCheck::default(), None, 0);
            let report = pages.walk(&[], &mut |table, key, value| {
                count_row(&mut rows, progress);
                check.row(table, key, value);
                format = format.take().or((table == "meta" && key == VERSION).then(|| value.to_vec()));
            });
            if let Some(format) = format.filter(|_| report.is_whole()) {
                check_format(&format, folder)?;
            }
            let fault =
                report.faults.into_iter().next().or(check.verdict().err().map(|error| error.to_string()));
            let fault = fault
                .or((!pages.is_native())
                    .then(|| "it was written by a system with another word size".to_owned()));
            if fault.is_some() {
                pins = intact_pins(&pages, progress);
            }
            fault
        }
        Err(fault) => Some(fault),
    };
    Ok((pins, Vec::from_iter(fault)))
}

fn count_row(rows: &mut u64, progress: &OpeningProgress) {
    const REPORTED_EVERY: u64 = 1_000;
    *rows += 1;
    if rows.is_multiple_of(REPORTED_EVERY) {
        progress.advance(OpeningStep::CheckingIndex { rows: *rows });
    }
}

fn intact_pins(pages: &PageFile, progress: &OpeningProgress) -> PinRows {
    let (mut pins, mut rows) = (Vec::new(), 0);
    pages.walk(&[], &mut |table, key, value| {
        count_row(&mut rows, progress);
        if table == PINS && Cid::try_from(key).is_ok() && mode_of(key, value).is_ok() {
            pins.push((key.to_vec(), value.to_vec()));
        }
    });
    pins
}

/// Reads the rows of an open index, in one transaction.
pub(super) fn check(tables: &Tables, with_legacy: bool, progress: &OpeningProgress) -> Result<IndexCheck> {
    let error = lmdb("reading the block index");
    let txn = tables.read()?;
    let (mut check, mut rows) = (IndexCheck::default(), 0);
    let covered =
        DigestedTable::ALL.into_iter().filter(|table| with_legacy || *table != DigestedTable::Legacy);
    for (name, table) in covered.map(|table| (table.name(), table.of(tables))).chain([(PINS, tables.pins)]) {
        for row in table.iter(&txn).map_err(&error)? {
            let (key, value) = row.map_err(&error)?;
            count_row(&mut rows, progress);
            check.row(name, key, value);
        }
    }
    Ok(check)
}

impl BlockStore {
    /// Verifies `data.mdb`; call this before relying on the absence of a row. Damage is reported through
    /// [`BlockStore::fatal_error`], which gets the store reopened.
    pub(crate) fn verify_index(&self) -> Result<()> {
        let index = &self.shared.index;
        let check = check(&self.shared.tables, index.is_migrating(), &OpeningProgress::default());
        check.and_then(|check| check.verdict()).map_err(|fault| index.report(fault))
    }

    /// Like [`BlockStore::verify_index`], for the table and map files. Lookups verify only the parts they
    /// read.
    pub(crate) fn verify_index_files(&self) -> Result<()> {
        let fault = self.shared.index.verify_files(&|| ())?.errors().next().cloned();
        fault.map_or(Ok(()), |fault| Err(self.shared.index.report(fault)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_is_suspect_after_trouble_or_two_crashes_in_a_row() {
        let tmp = tempfile::tempdir().unwrap();
        let folder = DirHandle::open(tmp.path()).unwrap();
        assert_eq!([(); 3].map(|()| note_opened(&folder)), [false, false, true]);
        note_closed(&folder, false);
        assert!(!note_opened(&folder));
        note_closed(&folder, true);
        assert!(note_opened(&folder));
        std::fs::write(tmp.path().join(RUNNING), "an earlier boot\n").unwrap();
        assert!(!note_opened(&folder));
    }
}
