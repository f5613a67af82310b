//! Raw access to the two environments for `pinfold state check`: their page files, and decoders for their
//! internal rows.
//!
//! No row is read through LMDB here. If a daemon is running, a [`Reader`] is held while the pages of its
//! transaction are read. The state is read before the log: the log is only truncated below the state's
//! durable index, so it still begins where the state ends.

use super::env::Reader;
use super::{generation, log, number, state, FORMAT, FORMAT_KEY};
use crate::store::pages::PageFile;
use crate::store::Applied;
use crate::store::Incarnation;
use pinfold_base::error::{Error, Result};
use pinfold_base::lookup;
use raft::eraftpb::{Entry, HardState};
use std::path::{Path, PathBuf};

/// Attempts to read a transaction's meta page before the daemon overwrites it.
const TRIES: usize = 20;
/// The metadata comes first, because it tells where the entries begin.
pub const LOG_TABLES: [&str; 2] = [log::TABLES[log::META], log::TABLES[log::ENTRIES]];
pub const STATE_TABLES: [&str; 5] = state::TABLES;

pub fn log_dir(data: &Path) -> PathBuf {
    data.join("log")
}

/// The directory of the live state, when there is one.
pub fn state_dir(data: &Path) -> Result<Option<PathBuf>> {
    let dir = data.join("state");
    if !lookup::is_dir(&dir)? {
        return Ok(None);
    }
    Ok(generation::current(&dir)?.map(|live| generation::path(&dir, live)))
}

/// Whether the data has an older format. Safe to call while a daemon has it open.
pub fn is_older(data: &Path) -> Result<bool> {
    let dir = log_dir(data);
    if !lookup::exists(&dir.join("data.mdb"))? {
        return Ok(false);
    }
    let (meta, mut format) = (log::TABLES[log::META], Ok(FORMAT));
    hold(&dir, true)?.pages.walk(&[meta], &mut |table, key, value| {
        if table == meta && key == FORMAT_KEY {
            format = number(Some(value.to_vec()), "log", &dir);
        }
    });
    Ok(format? < FORMAT)
}

/// A page file whose pages stay unchanged until this is dropped.
pub struct LockedPages {
    pub pages: PageFile,
    _reader: Option<Reader>,
}

/// Opens the file of an environment. Set `beside` if another process has it open: a read transaction then
/// keeps the pages stable.
///
/// # Errors
/// [`pinfold_base::Kind::Corrupt`] with a clause on what is wrong with the file.
pub fn hold(dir: &Path, beside: bool) -> Result<LockedPages> {
    let file = dir.join("data.mdb");
    let mut last = String::new();
    for _ in 0..if beside { TRIES } else { 1 } {
        let reader = beside.then(|| Reader::hold(dir)).transpose()?;
        match PageFile::open(&file, reader.as_ref().map(Reader::txn)) {
            Ok(pages) => return Ok(LockedPages { pages, _reader: reader }),
            Err(fault) => last = fault,
        }
    }
    Err(Error::corrupt(last))
}

#[derive(Clone, Debug, PartialEq)]
pub enum LogRow {
    Entry(Entry),
    /// Term, vote and commit index.
    HardState(HardState),
    /// Up to where the log was truncated.
    Mark(Applied),
    Incarnation(Incarnation),
    Format(u32),
}

/// Reads a row of the log.
pub fn log_row(table: &str, key: &[u8], value: &[u8]) -> Result<LogRow> {
    if table == "entries" {
        return log::decode_entry(log::index_of(key)?, value).map(LogRow::Entry);
    }
    match key {
        log::HARD_STATE_KEY => log::decode_hard_state(value).map(LogRow::HardState),
        log::MARK_KEY => log::decode_mark(value).map(LogRow::Mark),
        log::INCARNATION_KEY => log::decode_incarnation(value).map(LogRow::Incarnation),
        FORMAT_KEY => number(Some(value.to_vec()), "log", Path::new("this folder")).map(LogRow::Format),
        _ => Err(Error::corrupt(format!("the table {table} has a row that pinfold did not write"))),
    }
}

/// A row of the state's table of marks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkRow {
    Applied(Applied),
    Format(u32),
}

/// Reads a row of the state's table of marks.
pub fn mark_row(key: &[u8], value: &[u8]) -> Result<MarkRow> {
    match key {
        state::APPLIED_KEY => state::decode_applied(value).map(MarkRow::Applied),
        FORMAT_KEY => number(Some(value.to_vec()), "state", Path::new("this folder")).map(MarkRow::Format),
        _ => Err(Error::corrupt("the table of marks has a row that pinfold did not write")),
    }
}
