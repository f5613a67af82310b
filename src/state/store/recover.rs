//! The file system side of `state recover`: atomically replaces a survivor's data with that of a new cluster.
//!
//! ```text
//! raft                     the survivor's data
//! raft.recovering          the new data being made; after the exchange, for a moment, the survivor's data
//! raft.recovered           the finished new data, for a moment, where two names cannot be exchanged
//! raft.before-recover.0    the survivor's data, kept as it was
//! raft/recovered.json      what the data was made from
//! ```
//!
//! The survivor's data is never written to. The rename that installs the new data also turns the old data
//! into the backup, so nothing changes without a backup. After a power cut at any point, `raft` is either the
//! old data or the new; [`settle`] cleans up at the next start and reports which.
//!
//! The Raft crate's `recover` module decides which entries and members the new data has. The caller must hold
//! the folder's lock.

use super::lmdb::{self, LmdbLog, LmdbState, StoreOptions};
use super::swap::{self, beside, rename};
use super::{files, LogStore};
use pinfold_base::durable;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::json_file::{JsonFile, JsonLayout};
use pinfold_base::lookup;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The note in the new data.
const NOTE: &str = "recovered.json";
/// Size limit of the note in bytes, several times its real size.
const MAX_NOTE: u64 = 4 << 10;
/// Format of the note.
const FORMAT: u32 = 1;
/// Goes into the name of the folder that keeps the survivor's data.
const BACKUP: &str = "before-recover";

/// Stored in the new data, to record where it came from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RecoveryNote {
    format: u32,
    /// The cluster that was given up.
    from: u64,
    /// The new cluster.
    into: u64,
    /// Name of the folder that keeps the survivor's data, beside this one.
    backup: String,
}

/// How an interrupted recovery was resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InterruptedRecovery {
    /// The new data was in place; the survivor's data is here now.
    Finished(PathBuf),
    /// It had changed nothing yet; the half-made new data was removed.
    Undone,
}

fn staging(data: &Path) -> PathBuf {
    beside(data, ".recovering")
}

fn finished(data: &Path) -> PathBuf {
    beside(data, ".recovered")
}

fn read_note(data: &Path) -> Result<Option<RecoveryNote>> {
    let path = data.join(NOTE);
    let saved = JsonFile::<RecoveryNote>::read_at_most(&path, MAX_NOTE)?;
    let Some(note) = saved.or_refuse(&path, "move it away")? else { return Ok(None) };
    // `backup` is joined to the parent folder, so it must be a plain file name.
    if note.format > FORMAT || note.backup.is_empty() || note.backup.contains('/') || note.backup == ".." {
        return Err(Error::corrupt(format!(
            "{} is damaged, or was written by a newer pinfold: move it away",
            path.display()
        )));
    }
    Ok(Some(note))
}

/// The cluster id in a data folder's log; 0 if the log is missing, damaged or of another format.
pub fn cluster_of(data: &Path) -> Result<u64> {
    let log = data.join("log");
    if !lookup::exists(&log.join("data.mdb"))? {
        return Ok(0);
    }
    match lmdb::open_log(&log, &StoreOptions::default()) {
        Err(error) if matches!(error.kind(), Kind::Corrupt | Kind::Version) => Ok(0),
        opened => Ok(opened?.incarnation().cluster_id),
    }
}

/// Cleans up after an interrupted recovery, if there was one, and logs the result. Runs when the daemon
/// starts and before each recovery.
pub fn settle(data: &Path) -> Result<Option<InterruptedRecovery>> {
    let (staging, copy) = (staging(data), finished(data));
    if !lookup::exists(&staging)? && !lookup::exists(&copy)? {
        return Ok(None);
    }
    if lookup::exists(&copy)? && !lookup::exists(data)? {
        // Between the two renames: the survivor's data has its backup's name already.
        rename(&copy, data)?;
        durable::sync_folder(durable::folder_of(data))?;
        if let Some(note) = read_note(data)? {
            let backup = durable::folder_of(data).join(note.backup);
            log::warn!(
                "store: finished an interrupted recovery; the previous data is in {}",
                backup.display()
            );
            return Ok(Some(InterruptedRecovery::Finished(backup)));
        }
    }
    if !lookup::exists(data)? {
        // A recovery cannot cause this, and the staging folder may be the only data left.
        return Err(Error::conflict(format!(
            "{} is gone, but {} remains from a recovery: decide which of them you want, and move it to that name",
            data.display(),
            staging.display()
        )));
    }
    let staged_cluster = || {
        cluster_of(&staging).context(format!(
            "{} is left from a recovery; move it away if it stays unreadable",
            staging.display()
        ))
    };
    let settled = match read_note(data)? {
        Some(note) if lookup::exists(&staging)? && staged_cluster()? == note.from => {
            let mut backup = durable::folder_of(data).join(&note.backup);
            if lookup::exists(&backup)? {
                backup = swap::backup_name(data, BACKUP)?;
            }
            rename(&staging, &backup)?;
            log::warn!(
                "store: finished an interrupted recovery; the previous data is in {}",
                backup.display()
            );
            InterruptedRecovery::Finished(backup)
        }
        _ => {
            log::warn!(
                "store: a recovery was interrupted before it changed anything: {} is unchanged",
                data.display()
            );
            InterruptedRecovery::Undone
        }
    };
    files::remove_dir(&staging)?;
    files::remove_dir(&copy)?;
    durable::sync_folder(durable::folder_of(data))?;
    Ok(Some(settled))
}

/// The size of the databases under `data`; `None` if there are none. Changes nothing.
pub fn size(data: &Path, options: &StoreOptions) -> Result<Option<u64>> {
    Ok(lmdb::summarise(data, options)?.map(|present| present.bytes))
}

/// New data being made beside the old.
pub struct StagedData {
    data: PathBuf,
    staging: PathBuf,
    backup: PathBuf,
    /// Set when the swap begins. Until then, dropping this value removes the staging folder.
    done: bool,
}

impl StagedData {
    /// Stages a copy of the state, and an empty log with a new Raft id. Any earlier recovery must have been
    /// [settled](settle).
    ///
    /// # Errors
    /// A disk error or damaged data. The original data is unchanged.
    pub fn begin(data: &Path, options: &StoreOptions) -> Result<(StagedData, LmdbLog, LmdbState)> {
        let bytes = size(data, options)?
            .ok_or_else(|| Error::not_found(format!("{} contains no data", data.display())))?;
        swap::check_space(data, bytes, "the recovery")?;
        let path = staging(data);
        files::remove_dir(&path)?;
        let backup = swap::backup_name(data, BACKUP)?;
        let new = StagedData { data: data.to_path_buf(), staging: path.clone(), backup, done: false };
        lmdb::copy_state(data, &path, options)?;
        swap::copy_files(data, &path)?;
        let state = lmdb::open_state(&path.join("state"), options)?;
        let log = lmdb::open_log(&path.join("log"), options)?;
        Ok((new, log, state))
    }

    /// The staging folder, for adding files next to the environments.
    pub fn path(&self) -> &Path {
        &self.staging
    }

    /// Swaps the staged data in, and returns the new path of the old data. The staged environments must be
    /// closed and durable.
    ///
    /// # Errors
    /// A disk error. Either the old or the new data is then in place, and [`settle`] does the rest.
    pub fn finish(mut self, from: u64, into: u64) -> Result<PathBuf> {
        let backup = self.backup.file_name().map(|name| name.to_string_lossy().into_owned());
        let backup = backup.ok_or_else(|| Error::invalid(format!("{} has no name", self.data.display())))?;
        let note = RecoveryNote { format: FORMAT, from, into, backup };
        JsonLayout::Text.write(&self.staging.join(NOTE), &note)?;
        swap::same_owner(&self.data, &self.staging)?;
        durable::sync_folder(&self.staging)?;
        durable::sync_folder(durable::folder_of(&self.data))?;
        // From here on the staging path may hold the old data, so `drop` must not remove it.
        self.done = true;
        swap::take_place(&self.data, &self.staging, &finished(&self.data), &self.backup)?;
        Ok(self.backup.clone())
    }
}

impl Drop for StagedData {
    fn drop(&mut self) {
        if !self.done {
            // What is left is removed by the next start.
            let _ = files::remove_dir(&self.staging);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::swap::fixture::{self, names, opens, TINY};
    use super::*;
    use crate::store;
    use testkit::unreadable::while_unreadable;

    const OLD: u64 = 7;
    const NEW: u64 = 8;

    /// Data of a member of the cluster [`OLD`], with a hundred rows.
    fn survivor(dir: &tempfile::TempDir) -> PathBuf {
        let data = fixture::data(dir, OLD);
        std::fs::write(data.join("drained"), b"x").expect("a plain file");
        data
    }

    fn begin(data: &Path) -> StagedData {
        let (staging, mut log, _state) = StagedData::begin(data, &TINY).expect("begins");
        log.set_cluster_id(NEW).expect("new cluster");
        staging
    }

    /// Opens the data as a daemon would, and returns its cluster id.
    fn start(data: &Path) -> u64 {
        let cluster = opens(data);
        assert!(data.join("drained").exists(), "the plain files come along");
        cluster
    }

    #[test]
    fn the_old_data_becomes_the_backup_byte_for_byte() {
        let dir = tempfile::tempdir().expect("folder");
        let data = survivor(&dir);
        let read = |data: &Path| std::fs::read(data.join("log/data.mdb")).expect("log");
        let before = read(&data);
        let old_id = store::open(&data).expect("open").0.incarnation().raft_id;
        let backup = begin(&data).finish(OLD, NEW).expect("finished");
        assert_eq!(read(&backup), before);
        assert_eq!(names(&data), ["raft", "raft.before-recover.0"]);
        assert_eq!(start(&data), NEW);
        assert_ne!(store::open(&data).expect("open").0.incarnation().raft_id, old_id, "a new Raft id");
        // And once more, for the next disaster.
        let (staging, mut log, state) = StagedData::begin(&data, &TINY).expect("begins");
        log.set_cluster_id(9).expect("new cluster");
        drop((log, state));
        staging.finish(NEW, 9).expect("finished");
        assert_eq!(names(&data), ["raft", "raft.before-recover.0", "raft.before-recover.1"]);
    }

    #[test]
    fn one_that_is_given_up_leaves_nothing() {
        let dir = tempfile::tempdir().expect("folder");
        let data = survivor(&dir);
        drop(begin(&data));
        assert_eq!(names(&data), ["raft"]);
        assert_eq!(start(&data), OLD);
    }

    /// Every state that a power cut can leave resolves to the complete old or new data, without leftovers.
    #[test]
    fn one_that_was_cut_off_is_settled_at_the_next_start() {
        let forget = |mut staging: StagedData| staging.done = true;
        let half = |data: &Path| {
            std::fs::create_dir_all(staging(data).join("state")).expect("folder");
            std::fs::write(staging(data).join("state/data.mdb"), b"half a page").expect("file");
        };
        let made = |data: &Path| forget(begin(data));
        let whole = |data: &Path| {
            begin(data).finish(OLD, NEW).expect("finished");
        };
        let exchanged = |data: &Path| {
            whole(data);
            rename(&beside(data, ".before-recover.0"), &staging(data)).expect("not yet moved");
        };
        let named = |data: &Path| {
            whole(data);
            rename(data, &finished(data)).expect("named");
            rename(&beside(data, ".before-recover.0"), data).expect("the old one is still there");
        };
        let between = |data: &Path| {
            whole(data);
            rename(data, &finished(data)).expect("named");
        };
        type Case<'c> = (&'c str, &'c dyn Fn(&Path), u64);
        let cases: [Case<'_>; 6] = [
            ("half", &half, OLD),
            ("made", &made, OLD),
            ("named", &named, OLD),
            ("between", &between, NEW),
            ("exchanged", &exchanged, NEW),
            ("whole", &whole, NEW),
        ];
        for (when, leave, cluster) in cases {
            let dir = tempfile::tempdir().expect("folder");
            let data = survivor(&dir);
            leave(&data);
            assert_eq!(start(&data), cluster, "{when}");
            let rest: &[&str] = if cluster == OLD { &["raft"] } else { &["raft", "raft.before-recover.0"] };
            assert_eq!(names(&data), rest, "{when}");
            if cluster == NEW {
                assert_eq!(cluster_of(&beside(&data, ".before-recover.0")), Ok(OLD), "{when}");
            }
        }
    }

    #[test]
    fn a_full_disk_is_noticed_before_anything_is_made() {
        let dir = tempfile::tempdir().expect("folder");
        let data = survivor(&dir);
        let error = swap::check_space(&data, u64::MAX / 2, "the recovery").expect_err("full");
        assert!(error.message().starts_with("the recovery keeps the old data"), "{error}");
        assert_eq!(names(&data), ["raft"]);
    }

    #[test]
    fn old_data_that_cannot_be_read_is_not_taken_for_a_half_made_copy() {
        let dir = tempfile::tempdir().expect("folder");
        let data = survivor(&dir);
        let backup = begin(&data).finish(OLD, NEW).expect("finished");
        rename(&backup, &staging(&data)).expect("not yet moved");
        for file in ["log/data.mdb", "log/lock.mdb"] {
            assert!(while_unreadable(&staging(&data).join(file), || settle(&data)).is_err(), "{file}");
        }
        assert_eq!(settle(&data), Ok(Some(InterruptedRecovery::Finished(backup.clone()))));
        assert_eq!(opens(&backup), OLD);
    }
}
