//! The production stores: LMDB through heed.
//!
//! [`LmdbLog`] commits on every append; [`LmdbState`] commits when it is flushed. Each has its own directory,
//! which one process at a time may open (the daemon's folder lock). Both carry a format record and refuse to
//! open newer or older data. Older data has to go through `pinfold state upgrade`, which makes a backup
//! first.

mod env;
mod generation;
pub mod inspect;
pub mod log;
mod migrate;
// The module hard-codes musl's layout and the system call numbers of these architectures.
#[cfg(all(target_env = "musl", any(target_arch = "x86_64", target_arch = "aarch64", target_arch = "arm")))]
mod robust;
mod space;
mod state;
mod terms;
#[cfg(test)]
mod tests;

pub use log::LmdbLog;
#[cfg(test)]
pub(crate) use migrate::stamp;
pub(crate) use migrate::{copy, copy_state, summarise};
pub use state::LmdbState;

use crate::compat;
use env::{Db, Environment};
use pinfold_base::advice::here;
use pinfold_base::durable::ReservedSpace;
use pinfold_base::error::{Error, Result};
use std::path::Path;

/// The data format of the environments. It changes with the tables or the meaning of their keys, and when
/// they may hold records that earlier releases cannot read (records have their own versions), so that such a
/// release refuses to start instead of failing later. [`migrate`] describes each format.
pub(crate) const FORMAT: u32 = 2;
const FORMAT_KEY: &[u8] = b"format";

/// How the environments use memory map and disk.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// Size of the map to start with, bytes. Address space, not memory.
    pub map_size: usize,
    /// Largest map, bytes.
    pub map_limit: usize,
    /// Bytes to keep free on the disk (at most a twentieth of it); 0 disables the check.
    pub reserve: u64,
    /// A file of the state of at least this many bytes is compacted once most of it is free.
    pub compact_from: u64,
}

impl Default for StoreOptions {
    /// 1 GiB to start with, 256 MiB where addresses have 32 bits; 64 MiB of the disk kept free.
    fn default() -> Self {
        let wide = usize::BITS >= 64;
        StoreOptions {
            map_size: if wide { 1 << 30 } else { 256 << 20 },
            map_limit: if wide { usize::MAX >> 20 } else { 1 << 30 },
            reserve: 64 << 20,
            compact_from: 8 << 20,
        }
    }
}

/// Opens the log environment in `dir`, making it (and a new Raft id) when there is none.
pub fn open_log(dir: &Path, options: &StoreOptions) -> Result<LmdbLog> {
    compat::remove_ballast(dir);
    LmdbLog::open(dir, options)
}

/// Opens the state environment in `dir`, making it when there is none, and finishing or undoing a
/// snapshot install that was cut off.
pub fn open_state(dir: &Path, options: &StoreOptions) -> Result<LmdbState> {
    compat::remove_ballast(dir);
    LmdbState::open(dir, options)
}

/// Frees the disk space reserved for databases that are no longer in use.
pub(in crate::store) fn release(dir: &Path) {
    let state = dir.join("state");
    let live = generation::current(&state).ok().flatten().map(|live| generation::path(&state, live));
    for env in live.into_iter().chain([dir.join("log")]) {
        ReservedSpace::of(&env.join("data.mdb")).give_up();
    }
}

/// Checks the format record in table `at`, or writes it if the environment is empty.
fn check_format<const N: usize>(env: &Environment<N>, at: usize, what: &str, dir: &Path) -> Result<()> {
    let found = env.read(|tables, txn| {
        let record = tables[at].get(txn, FORMAT_KEY)?.map(<[u8]>::to_vec);
        let mut empty = true;
        for table in tables {
            empty &= Db::is_empty(table, txn)?;
        }
        Ok(if empty { None } else { Some(record) })
    })?;
    let Some(record) = found else {
        return env.write(|tables, txn| tables[at].put(txn, FORMAT_KEY, &FORMAT.to_be_bytes()));
    };
    match number(record, what, dir)? {
        FORMAT => Ok(()),
        older => Err(Error::version(here(format!(
            "the {what} in {} has the older data format {older}: run `pinfold state upgrade`, which makes a backup first",
            dir.display()
        )))),
    }
}

/// Refuses other rows in table `at` than the format record and the `known` ones. A row with a damaged key would pass for one
/// that was never written.
fn check_keys<const N: usize>(
    env: &Environment<N>,
    (at, known): (usize, &[&[u8]]),
    what: &str,
    dir: &Path,
) -> Result<()> {
    let is_sound = env.read(|tables, txn| {
        let mut found = 0;
        for key in known.iter().chain([&FORMAT_KEY]) {
            found += u64::from(tables[at].get(txn, key)?.is_some());
        }
        Ok(found == tables[at].len(txn)?)
    })?;
    is_sound.then_some(()).ok_or_else(|| {
        Error::corrupt(here(format!(
            "the {what} in {} is damaged: it has a row that pinfold did not write; `pinfold state check` says what to do",
            dir.display()
        )))
    })
}

/// Decodes a format record, and refuses a format that is too new.
fn number(record: Option<Vec<u8>>, what: &str, dir: &Path) -> Result<u32> {
    let dir = dir.display();
    let number = record.and_then(|bytes| <[u8; 4]>::try_from(bytes).ok()).map(u32::from_be_bytes);
    match number {
        Some(newer) if newer > FORMAT => Err(Error::version(format!(
            "the {what} in {dir} was written by a newer pinfold (data format {newer}, this program knows up to {FORMAT}): \
             start that version or a newer one"
        ))),
        Some(known) => Ok(known),
        None => Err(Error::corrupt(format!(
            "the {what} in {dir} has no readable format record: it is damaged, or not pinfold's"
        ))),
    }
}
