//! An LMDB environment that grows, and [shrinks](compaction).
//!
//! LMDB maps its file into memory, with a size that is fixed on opening. Small boards have little address
//! space (a map of hundreds of GiB fails on a Pi 4), so maps start small and grow when they are full. No
//! transaction may be open while the map grows: short transactions hold a read lock, and growing takes the
//! write lock, closes the environment and reopens it with a larger map. (LMDB can resize an open environment,
//! but if the larger mapping fails, it is left without any map and cannot recover.) Growing *revokes* the
//! long read transactions of snapshots: the reader gets an error and starts again, so writers are never held
//! up.
//!
//! LMDB registers every reader in its shared lock file, and the kernel writes the dirtied page back to disk.
//! On an idle board these would be the only writes, a million a year. So the last read transaction is reused
//! until the next commit. A writer ends it first, so that it does not prevent page reuse.
//!
//! The environment always uses LMDB's default flags: each commit takes two flushes and survives a power cut.
//! The daemon's folder lock keeps other processes from opening the same directory.

mod compaction;

use super::space::SpaceMonitor;
use super::StoreOptions;
use crate::store::pages;
use heed::types::Bytes;
use heed::{
    CommitOrAbort, CompactionOption, Database, Env, EnvFlags, EnvOpenOptions, MdbError, RoTxn, RwTxn,
    WithoutTls,
};
use parking_lot::{Mutex, RwLock};
use pinfold_base::advice::here;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::space::VolumeSpace;
use pinfold_base::text::counted;
use pinfold_base::{durable, lookup};
use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// A table of an environment.
pub(super) type Db = Database<'static, Bytes, Bytes>;

/// Maps are a multiple of this: LMDB wants whole pages, and a Pi 5 has pages of 16 KiB.
const MAP_ALIGNMENT: usize = 64 << 10;
/// Maps double up to this size and then grow by it.
const GROWTH_STEP: usize = 1 << 30;
/// The smallest map worth opening when the system refuses larger ones.
const SMALLEST_MAP: usize = 1 << 20;
/// Most concurrent read transactions; ample for the blocking pool and a few snapshots.
const MAX_READERS: u32 = 256;
/// Tables per environment.
const MAX_TABLES: u32 = 8;
/// A map that is more than `1 / SNAPSHOT_FILL` full grows before a snapshot starts, since growing later would
/// revoke the snapshot.
const SNAPSHOT_FILL: usize = 2;

fn round(size: usize) -> usize {
    size.div_ceil(MAP_ALIGNMENT).saturating_mul(MAP_ALIGNMENT)
}

fn grown(size: usize) -> usize {
    round(size.saturating_add(size.min(GROWTH_STEP)))
}

pub(super) struct Environment<const N: usize> {
    dir: PathBuf,
    tables: [&'static str; N],
    limit: usize,
    space: SpaceMonitor,
    /// `None` only when it was closed to grow or shrink, and could not be opened again.
    live: RwLock<Option<OpenEnv<N>>>,
    held: Mutex<Vec<Weak<HeldTxn>>>,
    /// A compaction that has failed is not tried again before a restart.
    cannot_compact: AtomicBool,
}

struct OpenEnv<const N: usize> {
    env: Env<WithoutTls>,
    tables: [Db; N],
    size: usize,
    /// Counts finished write transactions, including failed ones.
    writes: AtomicU64,
    /// The last read transaction, with the value of `writes` when it began.
    spare: Mutex<Option<(u64, RoTxn<'static, WithoutTls>)>>,
}

impl<const N: usize> OpenEnv<N> {
    fn read<T>(
        &self,
        work: impl FnOnce(&[Db; N], &RoTxn<'_, WithoutTls>) -> heed::Result<T>,
    ) -> heed::Result<T> {
        // Load the counter first, so that the transaction sees at least this many writes.
        let now = self.writes.load(Ordering::Acquire);
        let spare = self.spare.lock().take().filter(|(begun, _)| *begun == now);
        let txn = match spare {
            Some((_, txn)) => txn,
            None => self.env.clone().static_read_txn()?,
        };
        let value = work(&self.tables, &txn)?;
        let another = self.spare.lock().replace((now, txn));
        drop(another);
        Ok(value)
    }

    fn write<T>(
        &self,
        work: &mut impl FnMut(&[Db; N], &mut RwTxn<'_>) -> heed::Result<T>,
    ) -> heed::Result<T> {
        drop(self.spare.lock().take());
        let done = self.env.write_txn().and_then(|mut txn| {
            let value = work(&self.tables, &mut txn)?;
            txn.commit()?;
            Ok(value)
        });
        self.writes.fetch_add(1, Ordering::Release);
        done
    }
}

type HeldTxn = Mutex<Option<RoTxn<'static, WithoutTls>>>;

/// A long read transaction, revoked when the environment has to grow.
pub(super) struct LongRead<const N: usize> {
    txn: Arc<HeldTxn>,
    tables: [Db; N],
}

impl<const N: usize> Environment<N> {
    /// Opens the environment in `dir`, creating it if necessary.
    pub(super) fn open(dir: &Path, tables: [&'static str; N], options: &StoreOptions) -> Result<Self> {
        durable::make_folder(dir)?;
        let file = dir.join("data.mdb");
        let used = lookup::metadata(&file)?.map_or(0, |m| usize::try_from(m.len()).unwrap_or(usize::MAX));
        pages::verify(&file)?;
        compaction::remove_copy(dir);
        // Leave 25% headroom, so that the map need not grow right after opening.
        let wanted = round(options.map_size.max(used.saturating_add(used / 4))).min(round(options.map_limit));
        let live = open_with_fallback(dir, &tables, wanted, round(used).max(SMALLEST_MAP))
            .context(format!("opening the database in {}", dir.display()))?;
        // LMDB syncs the file but not its directory entry. Sync that on every open, because the process that
        // created the file may have been killed before it could.
        durable::sync_folder(dir)?;
        Ok(Environment {
            dir: dir.to_path_buf(),
            tables,
            limit: round(options.map_limit),
            space: SpaceMonitor::new(dir, options.reserve),
            live: RwLock::new(Some(live)),
            held: Mutex::new(Vec::new()),
            cannot_compact: AtomicBool::new(false),
        })
    }

    /// Runs a short read transaction.
    pub(super) fn read<T>(
        &self,
        work: impl FnOnce(&[Db; N], &RoTxn<'_, WithoutTls>) -> heed::Result<T>,
    ) -> Result<T> {
        let live = self.live.read();
        let live = live.as_ref().ok_or_else(|| self.closed())?;
        live.read(work).map_err(|e| self.error("reading", e))
    }

    pub(super) fn space(&self) -> &SpaceMonitor {
        &self.space
    }

    /// Runs a write transaction and commits it durably; nothing is written on failure. `work` is retried
    /// after the map has grown or the reserved space has been released.
    pub(super) fn write<T>(
        &self,
        mut work: impl FnMut(&[Db; N], &mut RwTxn<'_>) -> heed::Result<T>,
    ) -> Result<T> {
        loop {
            let size = {
                let live = self.live.read();
                let live = live.as_ref().ok_or_else(|| self.closed())?;
                match live.write(&mut work) {
                    Ok(value) => return Ok(value),
                    Err(heed::Error::Mdb(MdbError::MapFull)) => live.size,
                    Err(error) => {
                        let error = self.error("writing", error);
                        // Hold a write transaction so that nothing extends the file while the reserve is
                        // released.
                        let alone = live.env.write_txn();
                        if error.kind() == Kind::Full && alone.is_ok() && self.space.give_up() {
                            continue;
                        }
                        return Err(error);
                    }
                }
            };
            self.grow(size)?;
        }
    }

    /// Writes a compact copy of the environment, as one read transaction sees it, into the folder `to`,
    /// durably.
    pub(super) fn copy_to(&self, to: &Path) -> Result<()> {
        durable::make_folder(to)?;
        self.write_copy(&to.join("data.mdb"))?;
        durable::sync_folder(to)
    }

    fn write_copy(&self, path: &Path) -> Result<()> {
        let doing = || format!("writing {}", path.display());
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).context(doing())?;
        {
            let live = self.live.read();
            let live = live.as_ref().ok_or_else(|| self.closed())?;
            let copied = live.env.copy_to_file(&mut file, CompactionOption::Enabled);
            copied.map_err(|e| lmdb_error(e).context(doing()))?;
        }
        file.sync_all().context(doing())
    }

    /// A read transaction that may live long, for a snapshot.
    pub(super) fn hold(&self) -> Result<LongRead<N>> {
        let crowded = {
            let live = self.live.read();
            let live = live.as_ref().ok_or_else(|| self.closed())?;
            let used = live.env.real_disk_size().map_err(|e| self.error("measuring", e))?;
            let grow = used > (live.size / SNAPSHOT_FILL) as u64 && grown(live.size) <= self.limit;
            grow.then_some(live.size)
        };
        if let Some(size) = crowded {
            self.grow(size)?;
        }
        let live = self.live.read();
        let live = live.as_ref().ok_or_else(|| self.closed())?;
        let txn = live.env.clone().static_read_txn().map_err(|e| self.error("reading", e))?;
        let txn = Arc::new(Mutex::new(Some(txn)));
        let mut held = self.held.lock();
        held.retain(|txn| txn.strong_count() > 0);
        held.push(Arc::downgrade(&txn));
        Ok(LongRead { txn, tables: live.tables })
    }

    /// Reopens with a larger map, unless another thread has already grown it beyond `size`.
    fn grow(&self, size: usize) -> Result<()> {
        let mut live = self.live.write();
        let now = live.as_ref().ok_or_else(|| self.closed())?.size;
        if now > size {
            return Ok(());
        }
        let wanted = grown(now).min(self.limit);
        if wanted <= now {
            return Err(Error::full(format!(
                "the database in {} has reached its maximum size of {} MiB",
                self.dir.display(),
                now >> 20
            )));
        }
        for held in self.held.lock().drain(..) {
            if let Some(txn) = held.upgrade() {
                txn.lock().take();
            }
        }
        *live = None; // The last handle: this closes the environment.
        let again = open_with_fallback(&self.dir, &self.tables, wanted, now)
            .context(format!("opening the database in {} with a larger map", self.dir.display()))?;
        let size = again.size;
        *live = Some(again);
        if size > now {
            log::info!("store: the map of {} is now {} MiB", self.dir.display(), size >> 20);
            return Ok(());
        }
        Err(Error::full(format!(
            "the database in {} is full at {} MiB and the system has no address space to map more of it",
            self.dir.display(),
            now >> 20
        )))
    }

    #[cfg(test)]
    pub(super) fn map_size(&self) -> usize {
        let live = self.live.read();
        live.as_ref().map_or(0, |live| live.size)
    }

    fn closed(&self) -> Error {
        Error::io(format!(
            "cannot reopen the database in {} after an error; restart pinfold",
            self.dir.display()
        ))
    }

    fn error(&self, doing: &str, error: heed::Error) -> Error {
        let error = lmdb_error(error).context(format!("{doing} the database in {}", self.dir.display()));
        // LMDB reports a write that a full disk cut short as "input/output error".
        let is_full = |disk: VolumeSpace| disk.free < MAP_ALIGNMENT as u64;
        if error.kind() == Kind::Io && VolumeSpace::at(&self.dir).is_some_and(is_full) {
            return Error::full(format!("{error} (the disk is full)"));
        }
        error
    }
}

impl<const N: usize> LongRead<N> {
    /// Reads in the transaction, if it has not been revoked.
    pub(super) fn read<T>(
        &self,
        work: impl FnOnce(&[Db; N], &RoTxn<'_, WithoutTls>) -> heed::Result<T>,
    ) -> Result<T> {
        let txn = self.txn.lock();
        let txn = txn.as_ref().ok_or_else(|| {
            Error::unavailable("the database had to grow while the snapshot was being read: take a new one")
        })?;
        work(&self.tables, txn).map_err(|e| lmdb_error(e).context("reading a snapshot"))
    }
}

/// LMDB would create a sparse file and write to its map, which on a full disk ends the process with a bus error.
fn allocate_lock_file(dir: &Path) -> Result<()> {
    const READER_SLOT: usize = 64;
    let path = dir.join("lock.mdb");
    // Never open an existing one: closing it would end this process's locks on it.
    let mut file = match OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::StorageFull => return Ok(()),
        opened => opened.context(format_args!("creating {}", path.display()))?,
    };
    let written = std::io::Write::write_all(&mut file, &vec![0; MAX_READERS as usize * READER_SLOT]);
    if written.is_err() {
        std::fs::remove_file(&path).context(format_args!("deleting {}", path.display()))?;
    }
    written.context(format_args!("writing {}", path.display()))
}

/// Opens with a map of `wanted` bytes, halving it after each `ENOMEM`, down to `least`.
fn open_with_fallback<const N: usize>(
    dir: &Path,
    tables: &[&'static str; N],
    wanted: usize,
    least: usize,
) -> Result<OpenEnv<N>> {
    allocate_lock_file(dir)?;
    let mut size = wanted.max(MAP_ALIGNMENT);
    loop {
        // An environment that failed to open cannot be reused, so each attempt creates a new one.
        let error = match open_mapped(dir, size) {
            Ok(env) => return with_tables(env, tables, size).map_err(lmdb_error),
            Err(error) => error,
        };
        let no_room = matches!(&error, heed::Error::Io(e) if e.raw_os_error() == Some(rustix::io::Errno::NOMEM.raw_os_error()));
        if !no_room || size <= least {
            let unmappable =
                if let heed::Error::Io(e) = &error { Error::from_unmappable(dir, e) } else { None };
            return Err(unmappable.unwrap_or_else(|| lmdb_error(error)));
        }
        size = round(size / 2).max(least);
        log::warn!(
            "store: not enough address space for the map of {}; trying {} MiB",
            dir.display(),
            size >> 20
        );
    }
}

#[allow(unsafe_code)]
fn open_mapped(dir: &Path, size: usize) -> heed::Result<Env<WithoutTls>> {
    let mut options = EnvOpenOptions::new().read_txn_without_tls();
    options.map_size(size).max_dbs(MAX_TABLES).max_readers(MAX_READERS);
    // Neighbouring pages are unrelated. Unless all of them fit into memory, reading ahead only pushes out useful ones.
    let is_large = std::fs::metadata(dir.join("data.mdb"))
        .is_ok_and(|file| file.len() > pinfold_base::memory::limit() / 2);
    let flags = if is_large { EnvFlags::NO_READ_AHEAD } else { EnvFlags::empty() };
    // SAFETY: the file is only ever changed through LMDB: it lies in a folder of mode 0700 whose lock lets
    // one daemon in, heed refuses to open it twice in this process, and no flag affects locks or flushes.
    unsafe { options.flags(flags).open(dir) }
}

/// A read transaction on another process's environment, held only to keep its pages from being reused. The
/// holder reads those pages directly from the file (`store::pages`).
pub(in crate::store) struct Reader {
    txn: RoTxn<'static, WithoutTls>,
}

impl Reader {
    /// Registers as a reader. Also clears the slots of dead readers, which would prevent page reuse.
    #[allow(unsafe_code)]
    pub(in crate::store) fn hold(dir: &Path) -> Result<Reader> {
        let size = std::fs::metadata(dir.join("data.mdb")).map_or(0, |m| m.len());
        let size = round(usize::try_from(size).unwrap_or(usize::MAX)).max(SMALLEST_MAP);
        let mut options = EnvOpenOptions::new().read_txn_without_tls();
        options.map_size(size).max_readers(MAX_READERS);
        // SAFETY: opened for reading, by a process that has it open nowhere else, and no page is read through
        // the map but the meta pages, which are at the beginning of every environment; the lock file keeps
        // readers and writer apart.
        let env = unsafe { options.flags(EnvFlags::READ_ONLY).open(dir) };
        let env = env.map_err(|e| {
            lmdb_error(e).context(format!("reading the running daemon's database in {}", dir.display()))
        })?;
        let stale = env.clear_stale_readers().map_err(lmdb_error)?;
        if stale > 0 {
            log::debug!("store: cleared {} of {}", counted(stale, "stale reader"), dir.display());
        }
        let txn = env.static_read_txn().map_err(lmdb_error)?;
        Ok(Reader { txn })
    }

    pub(in crate::store) fn txn(&self) -> u64 {
        self.txn.id() as u64
    }
}

fn with_tables<const N: usize>(
    env: Env<WithoutTls>,
    names: &[&'static str; N],
    size: usize,
) -> heed::Result<OpenEnv<N>> {
    // Tables that exist are opened by a read transaction: opening must not write.
    let txn = env.read_txn()?;
    let opened = env.open_databases_and_commit(txn, |opener, txn| {
        let mut found = [None; N];
        for (place, name) in found.iter_mut().zip(names) {
            *place = opener.open_database::<Bytes, Bytes>(txn, Some(name))?;
        }
        Ok::<_, heed::Error>(CommitOrAbort::<_, ()>::Commit(found))
    })?;
    let opened = opened.commit().unwrap_or([None; N]);
    let tables = if opened.iter().all(Option::is_some) {
        opened
    } else if opened.iter().any(Option::is_some) {
        // All tables are created in one transaction. An empty one in place of a lost one would hide the damage.
        return Err(MdbError::Corrupted.into());
    } else {
        let txn = env.write_txn()?;
        let created = env.create_databases_and_commit(txn, |opener, txn| {
            let mut found = [None; N];
            for (place, name) in found.iter_mut().zip(names) {
                *place = Some(opener.create_database::<Bytes, Bytes>(txn, Some(name))?);
            }
            Ok::<_, heed::Error>(CommitOrAbort::<_, ()>::Commit(found))
        })?;
        created.commit().unwrap_or([None; N])
    };
    let tables = tables.map(|t| t.expect("every table was opened or created just now"));
    Ok(OpenEnv { env, tables, size, writes: AtomicU64::new(0), spare: Mutex::new(None) })
}

/// Converts an LMDB error. Only invalid data counts as corruption; a failed disk operation is an I/O error,
/// after which a restart may find everything intact.
pub fn lmdb_error(error: heed::Error) -> Error {
    match error {
        heed::Error::Io(error) => Error::from_io("the database", &error),
        heed::Error::Mdb(MdbError::MapFull) => Error::full("the database's map is full"),
        // A commit failed in its last step, and LMDB refuses all access until the environment is reopened.
        heed::Error::Mdb(MdbError::Panic) => Error::io(
            "the database was closed because the disk refused a write: check the disk and its cable, then start \
             pinfold again",
        ),
        // The data file was verified before opening, so the cause is lock.mdb, which LMDB reinitializes
        // unless another process has it open.
        heed::Error::Mdb(e @ (MdbError::Invalid | MdbError::VersionMismatch)) => Error::io(format!(
            "the database is used by an incompatible program ({e}): stop that one, then start pinfold again"
        )),
        heed::Error::Mdb(e @ (MdbError::Corrupted | MdbError::PageNotFound | MdbError::Incompatible)) => {
            Error::corrupt(here(format!(
                "the database is damaged ({e}): restore the newest file in backups/ with `pinfold state import`, or \
                 empty this peer's data folder and let it join again"
            )))
        }
        heed::Error::Mdb(e) => Error::io(format!("database error: {e}")),
        heed::Error::EnvAlreadyOpened => Error::unavailable("the database is already open in this process"),
        heed::Error::Encoding(e) | heed::Error::Decoding(e) => Error::internal(format!("the database: {e}")),
    }
}
