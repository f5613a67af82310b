//! Adds a numbered backup to a folder.
//!
//! The content is copied first, then the list is written, and only then are older backups removed. So an
//! interrupted run leaves every backup as it was, and the next one finds its blocks.

use super::audit::BackupCondition;
use super::files::{drop_backup, remove_strays, BackupFiles};
use super::inventory::{self, TakeOver};
use super::manifest::{
    copy_with_sha256, read_json, sha256, unfinished_cluster, BackupPart, ContentCoverage, Manifest,
    UNFINISHED,
};
use super::retention::{spared, surplus, BackupOwner, Keep};
use super::snapshot::FetchedSnapshot;
use super::space::DiskReserve;
use crate::archives::lock::FolderLock;
use crate::archives::store::remove;
use crate::archives::{self, BlockSource, CopySummary, FolderContent};
use pinfold_base::durable::{write_private, write_private_with};
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::lookup;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_cluster::backup::SavedSecrets;
use pinfold_state::transfer::BackupRotation;
use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// How often one run copies again because pruning has found more damage.
const MAX_REPAIRS: usize = 3;

/// The newest backup of a folder.
pub struct LatestBackup {
    pub number: u64,
    /// `None` if an earlier release wrote it.
    pub manifest: Option<Manifest>,
    /// Why the snapshot that was fetched was not stored.
    pub not_saved: Option<&'static str>,
}

/// Each backup is named by its list.
pub struct RotationReport {
    pub dropped: Vec<PathBuf>,
    /// The backups that stay beyond the number to keep.
    pub spared: Vec<PathBuf>,
    pub others: Vec<PathBuf>,
    /// Empty for a run without content.
    pub conditions: Vec<BackupCondition>,
}

impl RotationReport {
    pub fn tell(&self) -> io::Result<()> {
        let mut err = io::stderr();
        for list in &self.dropped {
            writeln!(err, "dropped {}", list.display())?;
        }
        for list in &self.spared {
            writeln!(err, "{} stays because the newer backups hold less; --drop removes it", list.display())?;
        }
        match inventory::describe_others(&self.others) {
            Some(others) => writeln!(err, "{others}; they stay until you use --drop LIST or --take-over"),
            None => Ok(()),
        }
    }
}

pub struct FolderBackup<'a> {
    dir: &'a Path,
    fetched: &'a FetchedSnapshot,
    keep: Keep,
    dropped: RefCell<Vec<PathBuf>>,
    conditions: RefCell<Vec<BackupCondition>>,
}

impl<'a> FolderBackup<'a> {
    pub fn new(dir: &'a Path, fetched: &'a FetchedSnapshot, keep: Keep) -> Self {
        FolderBackup { dir, fetched, keep, dropped: RefCell::default(), conditions: RefCell::default() }
    }

    /// What this run has done to the older backups, even if it failed afterwards.
    pub fn finish(self) -> RotationReport {
        // A folder that cannot be listed has failed the run already.
        let backups = inventory::backups_in(self.dir, &self.fetched.manifest.snapshot).unwrap_or_default();
        let spared = spared(&backups, self.keep).into_iter();
        RotationReport {
            dropped: self.dropped.into_inner(),
            conditions: self.conditions.into_inner(),
            spared: spared.map(|number| self.dir.join(BackupPart::List.name(number))).collect(),
            others: inventory::lists_of_others(self.dir, &backups),
        }
    }

    /// Lets this cluster rotate all backups that the folder has now, in this run and in later ones.
    pub fn take_over(&self) -> Result<()> {
        TakeOver::record(self.dir, &self.fetched.manifest.snapshot.cluster, inventory::open_any)
    }

    pub fn save_list(&self) -> Result<LatestBackup> {
        if let Some(latest) = self.remaining()? {
            return Ok(latest);
        }
        let latest = self.store(self.fetched.manifest.clone())?;
        let mut content = None;
        self.rotate(|number| match &mut content {
            None => Ok(content.insert(FolderContent::for_reading(self.dir)?).condition(number).is_damaged()),
            Some(content) => Ok(content.condition(number).is_damaged()),
        })?;
        Ok(latest)
    }

    /// Also verifies `scrub` percent of the archives. The caller must hold the folder's lock.
    pub fn save_with_content(
        &self,
        source: &dyn BlockSource,
        scrub: u8,
    ) -> Outcome<(LatestBackup, CopySummary)> {
        self.keep_abandoned()?;
        let (mut latest, mut copied, mut is_intact) = match self.attempt(source, scrub) {
            Err(Failure::Local(error)) if error.kind() == Kind::Full && self.make_room()? => {
                self.attempt(source, 0)?
            }
            done => done?,
        };
        for _ in 0..MAX_REPAIRS {
            if !is_intact {
                let (mended, again, is_mended) = self.attempt(source, 0)?;
                (latest.manifest, copied, is_intact) = (mended.manifest, again.after(&copied), is_mended);
            }
        }
        if !is_intact {
            let folder = self.dir.display();
            return Err(Error::io(format!(
                "reading the archives in {folder} keeps failing: check the disk, or use another"
            ))
            .into());
        }
        Ok((latest, copied))
    }

    fn unfinished_list(&self) -> PathBuf {
        let cluster = self.fetched.manifest.snapshot.cluster.replace(|c: char| !c.is_ascii_hexdigit(), "");
        self.dir.join(format!("{UNFINISHED}{cluster}.ndjson"))
    }

    /// Numbers an unfinished backup whose cluster has been replaced or emptied: the backup may be all that is
    /// left of that cluster.
    fn keep_abandoned(&self) -> Result<()> {
        for name in archives::names_in(self.dir)? {
            let path = self.dir.join(&name);
            let is_abandoned = path != self.unfinished_list() || self.fetched.manifest.pins == 0;
            if unfinished_cluster(&name).is_some() && is_abandoned && !self.has_any_content()? {
                remove_strays(self.dir)?;
                std::fs::rename(&path, self.dir.join(BackupPart::List.name(self.next_number()?)))
                    .context(format!("renaming {}", path.display()))?;
            }
        }
        Ok(())
    }

    /// The last value is false if damage came to light only at the end, while space was freed.
    fn attempt(&self, source: &dyn BlockSource, scrub: u8) -> Outcome<(LatestBackup, CopySummary, bool)> {
        let mut content = FolderContent::open(self.dir)?;
        let (latest, copied) = if let Some(mut latest) = self.remaining()? {
            let path = self.dir.join(BackupPart::List.name(latest.number));
            let list = File::open(&path).context(format!("reading {}", path.display()))?;
            let copied = content.copy(source, &list, scrub)?;
            if let Some(saved) = &mut latest.manifest {
                let mut manifest = saved.clone();
                content.describe(&list, &copied, &mut manifest)?;
                // A manifest says what its backup once had, so it only ever improves.
                let is_no_worse = match saved.content {
                    ContentCoverage::Saved => manifest.unavailable <= saved.unavailable,
                    _ => {
                        manifest.unavailable == 0
                            || saved.snapshot.cluster == self.fetched.manifest.snapshot.cluster
                    }
                };
                let text = manifest.encode()?;
                if is_no_worse && text != saved.encode()? && !content.condition(latest.number).is_damaged() {
                    write_private(&self.dir.join(BackupPart::Manifest.name(latest.number)), &text)?;
                    content.note_new_manifest(latest.number);
                    *saved = manifest;
                }
            }
            (latest, copied)
        } else {
            if !self.has_any_content()? {
                write_private_with(&self.unfinished_list(), |out| self.copy(BackupPart::List, out))?;
            }
            let copied = content.copy(source, self.list(), scrub)?;
            let mut manifest = self.fetched.manifest.clone();
            content.describe(self.list(), &copied, &mut manifest)?;
            let latest = self.store(manifest)?;
            self.rotate(|number| Ok(content.condition(number).is_damaged()))?;
            (latest, copied)
        };
        remove(&self.unfinished_list())?;
        self.record_conditions(&mut content)?;
        Ok((latest, copied, content.free()?))
    }

    fn record_conditions(&self, content: &mut FolderContent<'_>) -> Result<()> {
        self.conditions.replace(content.conditions()?);
        self.conditions.borrow().iter().try_for_each(|condition| condition.record(self.dir))
    }

    /// Frees what neither the snapshot nor the backups that are to be kept need. Returns whether anything was
    /// freed.
    fn make_room(&self) -> Result<bool> {
        let before = self.dropped.borrow().len();
        remove_strays(self.dir)?;
        let mut content = FolderContent::open(self.dir)?;
        if self.fetched.manifest.pins > 0 {
            self.drop_those_without_list()?;
            let going = self.plan_rotation(0, |number| Ok(content.condition(number).is_damaged()))?;
            let mut staying =
                BackupFiles::of(self.dir)?.numbers().into_iter().filter(|number| !going.contains(number));
            // Backups are dropped early only if that frees their space.
            if !staying.any(|number| content.condition(number).blocks_pruning) {
                going.into_iter().try_for_each(|number| self.drop_one(number))?;
            }
        }
        // The marks may not fit before space is freed, and the next attempt writes them again.
        let _ = self.record_conditions(&mut content);
        Ok(content.free_for(self.list())? || self.dropped.borrow().len() > before)
    }

    /// Scripts make room by deleting old lists. A backup without its list cannot be restored, so it must not
    /// keep a new one from being made.
    fn drop_those_without_list(&self) -> Result<()> {
        let files = BackupFiles::of(self.dir)?;
        let backups = inventory::backups_in(self.dir, &self.fetched.manifest.snapshot)?.into_iter();
        backups
            .filter(|backup| {
                backup.owner != BackupOwner::Other && !files.has(backup.number, BackupPart::List)
            })
            .try_for_each(|backup| self.drop_one(backup.number))
    }

    fn drop_one(&self, number: u64) -> Result<()> {
        drop_backup(self.dir, number).map(|list| self.dropped.borrow_mut().push(list))
    }

    fn rotate(&self, is_damaged: impl FnMut(u64) -> Result<bool>) -> Result<()> {
        self.plan_rotation(1, is_damaged)?.into_iter().try_for_each(|number| self.drop_one(number))
    }

    /// The backups that go, now that `added` are new. Before one with content goes, those that stay are
    /// examined, and each damaged one changes the plan.
    fn plan_rotation(
        &self,
        added: usize,
        mut is_damaged: impl FnMut(u64) -> Result<bool>,
    ) -> Result<Vec<u64>> {
        let mut backups = inventory::backups_in(self.dir, &self.fetched.manifest.snapshot)?;
        backups.iter_mut().for_each(|backup| backup.is_damaged = false);
        loop {
            let numbers = surplus(&backups, self.keep, added);
            let with_content = backups.iter_mut().filter(|backup| backup.lacking.is_some());
            let (going, staying): (Vec<_>, Vec<_>) =
                with_content.partition(|backup| numbers.contains(&backup.number));
            let mut is_settled = true;
            for backup in staying.into_iter().filter(|backup| !going.is_empty() && !backup.is_damaged) {
                backup.is_damaged = is_damaged(backup.number)?;
                is_settled &= !backup.is_damaged;
            }
            if is_settled {
                return Ok(numbers);
            }
        }
    }

    fn list(&self) -> &File {
        &self.fetched.files[&BackupPart::List]
    }

    fn newest(&self) -> Result<Option<u64>> {
        Ok(BackupRotation::of(self.dir)?.newest().and_then(|list| BackupPart::number_of_list(&list)))
    }

    fn next_number(&self) -> Result<u64> {
        Ok(BackupFiles::of(self.dir)?.numbers().last().map_or(1, |newest| newest.saturating_add(1)))
    }

    fn has_any_content(&self) -> Result<bool> {
        Ok(BackupRotation::of(self.dir)?.all().any(|list| has_content(&list)))
    }

    /// The newest backup, if the snapshot is not to replace it.
    fn remaining(&self) -> Result<Option<LatestBackup>> {
        let Some(number) = self.newest()? else { return Ok(None) };
        let open = |part: BackupPart| File::open(self.dir.join(part.name(number))).ok();
        let manifest = open(BackupPart::Manifest).and_then(|file| Manifest::read(&file).ok());
        let has_pins =
            open(BackupPart::List).and_then(|list| list.metadata().ok()).is_none_or(|list| list.len() > 0);
        let why = if self.fetched.manifest.pins == 0 && has_pins {
            "the peer has no pins, and an empty backup does not replace existing ones"
        } else if manifest.as_ref().is_some_and(|old| is_unchanged(self.fetched, old, open)) {
            "nothing has changed since then"
        } else {
            return Ok(None);
        };
        Ok(Some(LatestBackup { number, manifest, not_saved: Some(why) }))
    }

    fn copy(&self, part: BackupPart, out: &mut dyn Write) -> Result<()> {
        let file = &self.fetched.files[&part];
        let writing = || format!("writing a backup to {}", self.dir.display());
        let length = file.metadata().context(writing())?.len();
        DiskReserve::on(self.dir).take(usize::try_from(length).unwrap_or(usize::MAX))?;
        if copy_with_sha256(file, out).context(writing())? != self.fetched.manifest.sha256[&part] {
            return Err(Error::io("the disk has returned wrong bytes: check it, and back up again")
                .context(writing()));
        }
        Ok(())
    }

    fn store(&self, manifest: Manifest) -> Result<LatestBackup> {
        let _lock = FolderLock::for_numbering(self.dir)?;
        let number = self.next_number()?;
        let list = self.dir.join(BackupPart::List.name(number));
        // What an interrupted backup left under this number must not become part of this one.
        remove_strays(self.dir)?;
        let added = write_private_with(&list, |out| {
            self.copy(BackupPart::List, out)?;
            for part in self.fetched.files.keys().filter(|part| **part != BackupPart::List) {
                write_private_with(&self.dir.join(part.name(number)), |out| self.copy(*part, out))?;
            }
            write_private(&self.dir.join(BackupPart::Manifest.name(number)), &manifest.encode()?)
        });
        // Without the temporary list, the manifest would pass for a backup that has lost its list.
        if added.is_err() && lookup::exists(&list) == Ok(false) {
            let _ = drop_backup(self.dir, number);
        }
        added?;
        Ok(LatestBackup { number, manifest: Some(manifest), not_saved: None })
    }
}

fn has_content(list: &Path) -> bool {
    Manifest::of_list(list).is_some_and(|manifest| manifest.content == ContentCoverage::Saved)
}

/// Whether an older backup is intact, and holds just what was fetched.
fn is_unchanged(new: &FetchedSnapshot, old: &Manifest, open: impl Fn(BackupPart) -> Option<File>) -> bool {
    let is_intact = |(part, sum): (&BackupPart, &String)| {
        open(*part).is_some_and(|file| sha256(&file).is_ok_and(|is| is == *sum))
    };
    let has_same_secrets = match (&new.secrets, open(BackupPart::Secrets)) {
        (Some(new), Some(file)) => read_json::<SavedSecrets>(&file).is_ok_and(|old| old.is_like(new)),
        (new, file) => new.is_none() && file.is_none(),
    };
    let new = &new.manifest;
    has_same_secrets
        && [BackupPart::List, BackupPart::Entries]
            .iter()
            .all(|part| new.sha256.get(part) == old.sha256.get(part))
        && new.snapshot.cluster == old.snapshot.cluster
        && new.snapshot.sharing == old.snapshot.sharing
        && new.snapshot.deleted == old.snapshot.deleted
        && new.snapshot.left_out == old.snapshot.left_out
        && old.sha256.iter().all(is_intact)
}
