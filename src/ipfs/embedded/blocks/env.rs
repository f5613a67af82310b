//! The LMDB environment of the embedded node: pins, segment accounts, and the changing
//! [part](super::index::rows) of the index.
//!
//! It uses LMDB's default flags, so a commit is durable when it returns. The map is large and never resized:
//! it costs only address space, and resizing would require stopping all readers.

use super::digest::DigestedTable;
use super::dir_handle::DirHandle;
use super::readers::{Reader, ReaderPool};
use heed::types::Bytes;
use heed::{CommitOrAbort, Database, Env, EnvOpenOptions, MdbError, RwTxn, WithoutTls};
use pinfold_base::durable::ReservedSpace;
use pinfold_base::error::{Error, Kind, Result};
use rustix::fs::OFlags;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Size of the memory map. Pins may use half of it, which is three million pins on a 32-bit system.
pub(super) const MAP_SIZE: u64 = if cfg!(target_pointer_width = "64") { 16 << 30 } else { 512 << 20 };
/// The smallest map to fall back to when address space is short.
const MIN_MAP_SIZE: u64 = 64 << 20;
/// Concurrent read transactions: one per blocking thread, doubled for the threads of tests.
const MAX_READERS: u32 = 126;

/// Disk space reserved for the database. A commit on a full disk copies at most a few hundred pages.
const RESERVED_BYTES: u64 = 2 << 20;
/// The reservation is made only while more than this many bytes are free.
pub(super) const PLENTY: u64 = RESERVED_BYTES * 16;
/// With fewer free bytes than this, an I/O error is attributed to a full disk.
const DISK_FULL_BELOW: u64 = 64 << 10;
pub(super) const FILE: &str = "data.mdb";
pub(super) const PINS: &str = "pins";

pub(crate) type Table = Database<'static, Bytes, Bytes>;

#[derive(Clone)]
pub(crate) struct Tables {
    readers: Arc<ReaderPool>,
    map_size: u64,
    dir: Arc<DirHandle>,
    /// Reserved space that lets deletions commit on a full disk.
    spare: Arc<ReservedSpace>,
    /// The fatal error after which LMDB refuses all transactions until the environment is reopened.
    refused: Arc<OnceLock<Error>>,
    /// Bytes that the pins may take.
    pin_limit: u64,
    is_nearly_full: Arc<AtomicBool>,
    /// The [index of format 1](super::legacy).
    pub(super) legacy: Table,
    pub(super) files: Table,
    pub(super) recent: Table,
    pub(super) removed: Table,
    pub(super) leaves: Table,
    /// Segment number → its [account](super::accounts).
    pub(super) segments: Table,
    /// Small named records.
    pub(super) meta: Table,
    /// CID → how it is pinned.
    pub(crate) pins: Table,
}

pub(crate) fn lmdb(doing: &str) -> impl Fn(heed::Error) -> Error + '_ {
    move |error| match error {
        heed::Error::Io(e) => Error::from_io(doing, &e),
        heed::Error::Mdb(MdbError::MapFull) => Error::full(format!("{doing}: the index is full")),
        heed::Error::Mdb(e @ (MdbError::Corrupted | MdbError::PageNotFound)) => Error::corrupt(format!(
            "{doing}: the index is damaged ({e}); run `pinfold scrub`, which rebuilds it"
        )),
        heed::Error::Mdb(MdbError::Other(code)) => {
            Error::from_io(doing, &std::io::Error::from_raw_os_error(code))
        }
        heed::Error::EnvAlreadyOpened => Error::conflict(format!("{doing}: it is still in use")),
        e => Error::io(format!("{doing}: {e}")),
    }
}

impl Tables {
    /// Opens or makes the environment in a folder. LMDB trusts its file, so that is
    /// [verified](super::rebuild) first.
    pub(super) fn open(dir: &Arc<DirHandle>, map_size: u64) -> Result<Tables> {
        let folder = dir.path();
        // Releases up to 0.7 reserve space in this separate file.
        let _ = dir.remove("ballast");
        let (mut size, length) = (map_size, dir.size_of(FILE)?.unwrap_or(0));
        let opening = format!("opening {}", folder.display());
        let env = loop {
            // A file that has filled its map still gets room to delete and to migrate.
            let map = size.max(length + size / 2).next_multiple_of(rustix::param::page_size() as u64);
            let too_large =
                || Error::too_large("the block index does not fit into this system's address space");
            match open_env(folder, usize::try_from(map).map_err(|_| too_large())?) {
                Err(heed::Error::Io(e)) if e.kind() == std::io::ErrorKind::OutOfMemory => {
                    size = Some(size / 2).filter(|half| *half >= MIN_MAP_SIZE).ok_or_else(too_large)?;
                }
                Err(heed::Error::Io(e)) => {
                    return Err(
                        Error::from_unmappable(folder, &e).unwrap_or_else(|| Error::from_io(opening, &e))
                    );
                }
                other => break other.map_err(lmdb(&opening))?,
            }
        };
        let ([legacy, segments, meta, files, recent, removed, leaves], pins) = open_tables(&env)?;
        Ok(Tables {
            map_size: env.info().map_size as u64,
            readers: Arc::new(ReaderPool::of(env)),
            spare: Arc::new(ReservedSpace::behind(dir.file(FILE, OFlags::RDWR).ok())),
            dir: dir.clone(),
            refused: Arc::default(),
            pin_limit: size / 2,
            is_nearly_full: Arc::default(),
            legacy,
            files,
            recent,
            removed,
            leaves,
            segments,
            meta,
            pins,
        })
    }

    pub(super) fn named(&self, name: &str) -> Option<Table> {
        DigestedTable::named(name).map(|table| table.of(self)).or((name == PINS).then_some(self.pins))
    }

    /// As of the last commit.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.is_nearly_full.load(Ordering::Relaxed)
    }

    fn measure(&self, txn: &Reader<'_>) {
        let bytes = |table: Table| {
            let stat = table.stat(txn);
            stat.map_or(0, |stat| (stat.branch_pages + stat.leaf_pages) as u64 * u64::from(stat.page_size))
        };
        let (pins, map) = (bytes(self.pins), self.map_size);
        let all = pins + DigestedTable::ALL.iter().map(|table| bytes(table.of(self))).sum::<u64>();
        self.is_nearly_full.store(pins > self.pin_limit || all + self.pin_limit / 2 > map, Ordering::Relaxed);
    }

    /// Begins a read transaction, which must be kept short.
    pub(crate) fn read(&self) -> Result<Reader<'_>> {
        self.readers.take().map_err(|e| self.note("reading the index", e))
    }

    /// Runs `work` in a durable write transaction, waiting for any other writer. If the disk is full,
    /// releases the reserved space and runs `work` again.
    pub(crate) fn change(
        &self,
        doing: &str,
        mut work: impl FnMut(&Tables, &mut RwTxn<'_>) -> heed::Result<()>,
    ) -> Result<()> {
        if self.dir.free().is_some_and(|free| free > PLENTY) {
            self.spare.load(RESERVED_BYTES);
        }
        let env = self.readers.env().map_err(lmdb(doing))?;
        loop {
            let mut txn = env.write_txn().map_err(|e| self.note("writing the index", e))?;
            let committed = work(self, &mut txn).and_then(|()| txn.commit());
            self.readers.invalidate();
            let Err(error) = committed else {
                // This also begins the next reader while the disk is awake.
                if let Ok(txn) = self.read() {
                    self.measure(&txn);
                }
                return Ok(());
            };
            let mut error = lmdb(doing)(error);
            if error.kind() == Kind::Io && self.dir.free().is_some_and(|free| free < DISK_FULL_BELOW) {
                error = Error::full(format!("{error} (the disk is full)"));
            }
            // Holding a write transaction keeps the file from growing while the reserve is released.
            let write_lock = env.write_txn();
            if error.kind() != Kind::Full || write_lock.is_err() || !self.spare.give_up() {
                return Err(error);
            }
        }
    }

    /// Converts an LMDB error, and records it if it is fatal: after a commit fails in its last step, LMDB
    /// refuses every further transaction.
    fn note(&self, doing: &str, error: heed::Error) -> Error {
        let closed = matches!(error, heed::Error::Mdb(MdbError::Panic));
        let error = lmdb(doing)(error);
        if closed {
            self.refused.get_or_init(|| error.clone());
        }
        error
    }

    /// Why nothing here can be read or written until the environment is opened again.
    pub(super) fn refused(&self) -> Option<Error> {
        self.refused.get().cloned()
    }

    /// Makes all later transactions fail, so that the file can be opened again. Blocking.
    pub(super) fn close(&self) {
        self.readers.close();
    }

    /// Bytes that the file takes.
    pub(super) fn size(&self) -> u64 {
        self.readers.env().and_then(|env| env.real_disk_size()).unwrap_or(0)
    }
}

/// The tables of [`DigestedTable::ALL`], and the pins.
fn open_tables(env: &Env<WithoutTls>) -> Result<([Table; 7], Table)> {
    let error = lmdb("opening the index");
    let txn = env.write_txn().map_err(&error)?;
    let made = env.create_databases_and_commit(txn, |opener, txn| {
        let pins = opener.create_database::<Bytes, Bytes>(txn, Some(PINS))?;
        let mut others = [pins; 7];
        for (other, table) in others.iter_mut().zip(DigestedTable::ALL) {
            *other = opener.create_database(txn, Some(table.name()))?;
        }
        Ok::<_, heed::Error>(CommitOrAbort::<_, ()>::Commit((others, pins)))
    });
    match made.map_err(&error)? {
        CommitOrAbort::Commit(tables) => Ok(tables),
        CommitOrAbort::Abort(()) => Err(Error::internal("a table of the block index was not created")),
    }
}

#[allow(unsafe_code)]
fn open_env(folder: &Path, size: usize) -> heed::Result<Env<WithoutTls>> {
    let mut options = EnvOpenOptions::new().read_txn_without_tls();
    options.map_size(size).max_readers(MAX_READERS).max_dbs(8);
    // SAFETY: the memory map is sound while nobody else changes or truncates the file. The folder is held by
    // an exclusive file lock for as long as the environment lives (`BlockStore::open`), and no code of ours
    // touches the file but through this environment.
    unsafe { options.open(folder) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::error::Kind;

    #[test]
    fn an_index_that_a_failed_commit_has_closed_says_so_until_it_is_opened_again() {
        let folder = tempfile::tempdir().expect("a folder");
        let dir = Arc::new(DirHandle::open(folder.path()).expect("held"));
        let tables = Tables::open(&dir, MAP_SIZE).expect("an index");
        tables.note("reading", heed::Error::Mdb(MdbError::ReadersFull));
        assert_eq!(tables.refused(), None);
        // An error that one clone runs into is visible to all of them.
        let error = tables.clone().note("reading", heed::Error::Mdb(MdbError::Panic));
        assert_eq!((error.kind(), tables.refused()), (Kind::Io, Some(error)));
    }
}
