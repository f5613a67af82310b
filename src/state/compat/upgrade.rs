//! `state upgrade`: atomically replaces the data folder of a stopped peer with a copy in the current format.
//!
//! ```text
//! raft             the data, in the old format
//! raft.upgrading   the copy being made; after the exchange, for a moment, the old data
//! raft.upgraded    the finished copy, for a moment, where two names cannot be exchanged
//! raft.format1.0   the old data, kept as the backup
//! ```
//!
//! The copy is built, verified and flushed next to the data, and the two names are then exchanged atomically.
//! After a power cut at any point, `raft` holds the complete old or new data, and running the command again
//! finishes or starts over. File systems without an atomic exchange (NFS, some FUSE ones) use two renames
//! instead. Between them there is no `raft`, which a daemon must not mistake for a fresh start
//! ([`refuse_cut_off`]).
//!
//! Nobody else may have the folder open: the caller holds its lock.

use crate::store::files;
use crate::store::lmdb::{self, StoreOptions};
use crate::store::swap::{self, beside, rename, same_owner};
use crate::store::Applied;
use pinfold_base::advice::here;
use pinfold_base::durable;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::lookup;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradePlan {
    data: PathBuf,
    /// The format now.
    pub from: u32,
    /// The format afterwards.
    pub to: u32,
    pub pins: u64,
    pub members: u64,
    /// Local tracker records in the state.
    pub records: u64,
    /// How far the state has applied the log.
    pub applied: Applied,
    pub bytes: u64,
    /// Where the data will be kept.
    pub backup: PathBuf,
}

impl std::fmt::Display for UpgradePlan {
    /// What was done, as one sentence.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "upgraded {} from data format {} to {}: {} pins, {} members, entry {} applied; the old data is kept in {}",
            self.data.display(),
            self.from,
            self.to,
            self.pins,
            self.members,
            self.applied.index,
            self.backup.display()
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UpgradeNeed {
    NoData,
    /// The data has the present format.
    Current {
        format: u32,
        /// The path of the old data, if an interrupted upgrade has just been completed.
        finished: Option<PathBuf>,
    },
    Needed(UpgradePlan),
}

fn staging(data: &Path) -> PathBuf {
    beside(data, ".upgrading")
}

fn finished(data: &Path) -> PathBuf {
    beside(data, ".upgraded")
}

/// The first free name for data of this format.
fn backup_name(data: &Path, format: u32) -> Result<PathBuf> {
    swap::backup_name(data, &format!("format{format}"))
}

/// Fails if the data folder is missing because an upgrade was interrupted.
pub(crate) fn refuse_cut_off(data: &Path) -> Result<()> {
    if lookup::exists(data)? || !lookup::exists(&finished(data))? {
        return Ok(());
    }
    Err(Error::version(here(format!(
        "an upgrade of {} was interrupted: run `pinfold state upgrade` again to finish it",
        data.display()
    ))))
}

/// Determines whether an upgrade is needed, after completing or cleaning up an interrupted one.
pub fn plan(data: &Path, options: &StoreOptions) -> Result<UpgradeNeed> {
    let finished = settle(data, options)?;
    let Some(now) = lmdb::summarise(data, options)? else { return Ok(UpgradeNeed::NoData) };
    if now.format == lmdb::FORMAT {
        return Ok(UpgradeNeed::Current { format: now.format, finished });
    }
    Ok(UpgradeNeed::Needed(UpgradePlan {
        backup: backup_name(data, now.format)?,
        data: data.to_path_buf(),
        from: now.format,
        to: lmdb::FORMAT,
        pins: now.pins,
        members: now.members,
        records: now.local,
        applied: now.applied,
        bytes: now.bytes,
    }))
}

/// Cleans up after an interruption. A finished copy replaces a missing data folder. If the data already has
/// the current format, the staging folder holds the old data and becomes the backup; otherwise it is removed.
fn settle(data: &Path, options: &StoreOptions) -> Result<Option<PathBuf>> {
    let (staging, copy) = (staging(data), finished(data));
    if !lookup::exists(&staging)? && !lookup::exists(&copy)? {
        return Ok(None);
    }
    if lookup::exists(&copy)? && !lookup::exists(data)? {
        rename(&copy, data)?;
    }
    let current = lmdb::summarise(data, options)?.is_some_and(|now| now.format == lmdb::FORMAT);
    let mut backup = None;
    if current && lookup::exists(&staging)? {
        // Never delete it unchecked: it may be the only copy of the old data.
        let other = lmdb::summarise(&staging, options).context(format!(
            "{} is left from an earlier upgrade; move it away if you do not need it",
            staging.display()
        ))?;
        if let Some(old) = other.filter(|other| other.format < lmdb::FORMAT) {
            let name = backup_name(data, old.format)?;
            rename(&staging, &name)?;
            backup = Some(name);
        }
    }
    files::remove_dir(&staging)?;
    files::remove_dir(&copy)?;
    durable::sync_folder(durable::folder_of(data))?;
    Ok(backup)
}

impl UpgradePlan {
    /// Runs the upgrade. `verify` receives the finished copy before it is swapped in, and may refuse it.
    ///
    /// # Errors
    /// A disk error, or the error of `verify`. A failure before the swap leaves the data unchanged.
    pub fn run(&self, options: &StoreOptions, verify: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
        swap::check_space(&self.data, self.bytes, "the upgrade")?;
        let staging = staging(&self.data);
        let made = lmdb::copy(&self.data, &staging, options)
            .and_then(|()| swap::copy_files(&self.data, &staging))
            .and_then(|()| self.compare(&staging, options))
            .and_then(|()| verify(&staging))
            .and_then(|()| same_owner(&self.data, &staging))
            .and_then(|()| durable::sync_folder(durable::folder_of(&self.data)));
        if let Err(error) = made {
            // Report the original error even if this fails; the next run cleans up.
            let _ = files::remove_dir(&staging);
            return Err(
                error.context(format!("the upgrade was cancelled, and {} is unchanged", self.data.display()))
            );
        }
        swap::take_place(&self.data, &staging, &finished(&self.data), &self.backup)
    }

    /// Whether the copy holds what the data does.
    fn compare(&self, staging: &Path, options: &StoreOptions) -> Result<()> {
        let copy = lmdb::summarise(staging, options)?;
        let same = copy.as_ref().is_some_and(|copy| {
            (copy.format, copy.pins, copy.members, copy.local, copy.applied)
                == (self.to, self.pins, self.members, self.records, self.applied)
        });
        if same {
            return Ok(());
        }
        Err(Error::corrupt(format!("the copy differs from the data: {copy:?} instead of {self:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store;
    use crate::store::swap::fixture::{self, names, opens, TINY};
    use pinfold_base::error::Kind;

    /// Data of format 1 with a hundred rows.
    fn old(dir: &tempfile::TempDir) -> PathBuf {
        let data = fixture::data(dir, 7);
        lmdb::stamp(&data, &TINY, 1);
        data
    }

    fn needed(data: &Path) -> UpgradePlan {
        match plan(data, &TINY).expect("plan") {
            UpgradeNeed::Needed(plan) => plan,
            other => panic!("{other:?}"),
        }
    }

    fn is_new(data: &Path) {
        assert_eq!(opens(data), 7);
    }

    #[test]
    fn the_copy_takes_the_place_and_the_old_data_stays() {
        let dir = tempfile::tempdir().expect("folder");
        let data = old(&dir);
        assert_eq!(store::open(&data).map(drop).expect_err("older").kind(), Kind::Version);
        let plan = needed(&data);
        assert_eq!((plan.from, plan.pins, plan.applied.index), (1, 100, 3));
        plan.run(&TINY, |copy| {
            is_new(copy);
            Ok(())
        })
        .expect("upgrade");
        is_new(&data);
        assert_eq!(names(&data), ["raft", "raft.format1.0"]);
        assert_eq!(lmdb::summarise(&plan.backup, &TINY).expect("look").expect("data").format, 1);
        let again = super::plan(&data, &TINY).expect("plan");
        assert_eq!(again, UpgradeNeed::Current { format: lmdb::FORMAT, finished: None });
    }

    #[test]
    fn a_refused_copy_changes_nothing() {
        let dir = tempfile::tempdir().expect("folder");
        let data = old(&dir);
        let error =
            needed(&data).run(&TINY, |_| Err(Error::corrupt("the digest differs"))).expect_err("refused");
        assert!(error.message().contains("is unchanged: the digest differs"), "{error}");
        assert_eq!(names(&data), ["raft"]);
        needed(&data).run(&TINY, |_| Ok(())).expect("upgrade");
    }

    #[test]
    fn file_systems_that_cannot_exchange_names_get_two_renames() {
        let dir = tempfile::tempdir().expect("folder");
        let data = old(&dir);
        let plan = needed(&data);
        lmdb::copy(&data, &staging(&data), &TINY).expect("copy");
        swap::by_renames(&data, &staging(&data), &finished(&data), &plan.backup).expect("swap");
        is_new(&data);
        assert_eq!(names(&data), ["raft", "raft.format1.0"]);
    }

    /// Every state that a power cut can leave resolves to the complete old or new data, without leftovers.
    #[test]
    fn an_upgrade_that_was_cut_off_is_finished_or_starts_anew() {
        let half = |data: &Path| {
            std::fs::create_dir_all(staging(data).join("log")).expect("folder");
            std::fs::write(staging(data).join("log/data.mdb"), b"half a page").expect("file");
        };
        let whole = |data: &Path| lmdb::copy(data, &staging(data), &TINY).expect("copy");
        let exchanged = |data: &Path| {
            whole(data);
            let old = durable::folder_of(data).join("x");
            rename(data, &old).expect("move");
            rename(&staging(data), data).expect("move");
            rename(&old, &staging(data)).expect("move");
        };
        let named = |data: &Path| {
            whole(data);
            rename(&staging(data), &finished(data)).expect("move");
        };
        let moved_away = |data: &Path| {
            named(data);
            rename(data, &backup_name(data, 1).expect("name")).expect("move");
        };
        let cuts: [(&str, &dyn Fn(&Path), bool); 5] = [
            ("in the copying", &half, false),
            ("before the exchange", &whole, false),
            ("after the exchange", &exchanged, true),
            ("with the copy named", &named, false),
            ("with the old data moved away", &moved_away, true),
        ];
        for (when, cut, done) in cuts {
            let dir = tempfile::tempdir().expect("folder");
            let data = old(&dir);
            cut(&data);
            // A daemon must not mistake the missing folder for a fresh start.
            if !data.exists() {
                let error = store::open(&data).map(drop).expect_err(when);
                assert!(
                    error.message().contains("was interrupted: run `pinfold state upgrade`"),
                    "{when}: {error}"
                );
                assert!(!data.exists(), "{when}");
            }
            match plan(&data, &TINY).expect(when) {
                UpgradeNeed::Current { .. } => assert!(done, "{when}"),
                UpgradeNeed::Needed(plan) => {
                    assert!(!done, "{when}");
                    assert_eq!(names(&data), ["raft"], "{when}");
                    plan.run(&TINY, |_| Ok(())).expect(when);
                }
                UpgradeNeed::NoData => panic!("{when}: the data is gone"),
            }
            is_new(&data);
            assert_eq!(names(&data), ["raft", "raft.format1.0"], "{when}");
        }
    }

    #[test]
    fn a_folder_without_data_and_newer_data_are_left_alone() {
        let dir = tempfile::tempdir().expect("folder");
        assert_eq!(plan(&dir.path().join("raft"), &TINY).expect("plan"), UpgradeNeed::NoData);
        assert!(names(&dir.path().join("raft")).is_empty());
        let data = old(&dir);
        lmdb::stamp(&data, &TINY, lmdb::FORMAT + 1);
        let error = plan(&data, &TINY).expect_err("newer");
        assert!(error.message().contains("written by a newer pinfold"), "{error}");
        lmdb::stamp(&data, &TINY, 0);
        let error = needed(&data).run(&TINY, |_| Ok(())).expect_err("0");
        assert!(error.message().contains("never existed"), "{error}");
        assert_eq!(names(&data), ["raft"]);
    }
}
