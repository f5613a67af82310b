//! Verifying the index, and replacing one that is damaged. The block files have all that it says about blocks; of its pins,
//! those whose checksums hold are carried over, and the tracker makes the others again.

use super::digest::{DigestedTable, IndexCheck};
use super::dir_handle::DirHandle;
use super::env::{lmdb, Tables, FILE};
use super::recover::{check_format, VERSION};
use super::BlockStore;
use crate::embedded::pins::mode_of;
use cid::Cid;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_state::store::pages::{self, PageFile};
use rustix::fs::OFlags;
use std::io::{Read as _, Write as _};
use std::sync::Arc;

/// Exists while the store is open, and has the kernel's boot id. If that is still the same at the next opening, the process
/// has crashed or has found damage; after a power cut it differs.
const RUNNING: &str = "running";

fn boot_id() -> Vec<u8> {
    std::fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

pub(super) fn note_closed(folder: &DirHandle) {
    let _ = folder.remove(RUNNING);
}

/// Notes that the store is open; whether it was left so since the machine started. A full disk must not stop the opening.
fn note_opened(folder: &DirHandle) -> bool {
    let (id, mut noted) = (boot_id(), Vec::new());
    let _ = folder.file(RUNNING, OFlags::RDONLY).and_then(|file| file.take(64).read_to_end(&mut noted));
    if noted != id {
        let file = folder.file(RUNNING, OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC);
        let _ = file.and_then(|mut file| file.write_all(&id));
    }
    noted == id
}

/// Opens the index, or an empty one in place of one that is damaged; then also what was wrong with that.
///
/// A large index takes minutes to read on a hard disk, so it is verified only where there is a reason.
pub(super) fn open_index(folder: &Arc<DirHandle>) -> Result<(Tables, Option<String>)> {
    let has_crashed = note_opened(folder);
    let size = folder.size_of(FILE).unwrap_or(0);
    if size == 0 {
        return Ok((Tables::open(folder)?, None));
    }
    let path = folder.shown(FILE);
    // Missing permissions are no damage.
    folder.file(FILE, OFlags::RDWR).context(format!("opening {}", path.display()))?;
    pages::refuse_other_words(&path)?;
    let mut pins = Vec::new();
    let fault = match PageFile::open(&path, None) {
        Ok(_) if size > pages::VERIFIED && !has_crashed => None,
        Ok(pages) => {
            let (mut check, mut format) = (IndexCheck::default(), None);
            let report = pages.walk(&[], &mut |table, key, value| {
                check.row(table, key, value);
                format = format.take().or((table == "meta" && key == VERSION).then(|| value.to_vec()));
            });
            if let Some(format) = format.filter(|_| report.is_whole()) {
                check_format(&format, folder)?;
            }
            let fault =
                report.faults.into_iter().next().or(check.verdict().err().map(|error| error.to_string()));
            if fault.is_some() {
                pins = intact_pins(&pages);
            }
            fault
        }
        Err(fault) => Some(fault),
    };
    let Some(fault) = fault else { return Ok((Tables::open(folder)?, None)) };
    log::error!(
        "the block index {} is damaged ({fault}): rebuilding it from the block files",
        path.display()
    );
    folder.remove(FILE).and_then(|()| folder.sync()).context(format!("removing {}", path.display()))?;
    let tables = Tables::open(folder)?;
    tables.change("writing the pins", |tables, txn| {
        pins.iter().try_for_each(|(key, value)| tables.pins.put(txn, key, value))
    })?;
    Ok((tables, Some(fault)))
}

fn intact_pins(pages: &PageFile) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut pins = Vec::new();
    pages.walk(&[], &mut |table, key, value| {
        if table == "pins" && Cid::try_from(key).is_ok() && mode_of(key, value).is_ok() {
            pins.push((key.to_vec(), value.to_vec()));
        }
    });
    pins
}

/// Reads all rows of an open index, in one transaction.
pub(super) fn check(tables: &Tables) -> Result<IndexCheck> {
    let error = lmdb("reading the block index");
    let txn = tables.read()?;
    let mut check = IndexCheck::default();
    let covered = DigestedTable::ALL.map(|(name, covered)| (name, covered.of(tables)));
    for (name, table) in covered.into_iter().chain([("pins", &tables.pins)]) {
        for row in table.iter(&txn).map_err(&error)? {
            let (key, value) = row.map_err(&error)?;
            check.row(name, key, value);
        }
    }
    Ok(check)
}

impl BlockStore {
    /// Verifies the index before anything is concluded from what it lacks. Damage becomes the store's
    /// [trouble](BlockStore::trouble), so that it is opened again.
    pub(crate) fn verify_index(&self) -> Result<()> {
        match check(&self.shared.tables).and_then(|check| check.verdict()) {
            Err(fault) if fault.kind() == Kind::Corrupt => {
                let error = Error::corrupt(format!(
                    "the block index is damaged ({fault}): it is being rebuilt from the block files, so try again later"
                ));
                self.shared.trouble.lock().get_or_insert_with(|| error.clone());
                Err(error)
            }
            verdict => verdict,
        }
    }
}
