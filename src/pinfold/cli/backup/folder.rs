//! Adds a numbered backup to a folder.
//!
//! The content is copied first, then the list is written, and only then are older backups removed. So an
//! interrupted run leaves every backup as it was, and the next one finds its blocks.

use super::inventory::{self, TakeOver};
use super::manifest::{
    read_json, sha256, unfinished_cluster, BackupPart, ContentCoverage, Manifest, UNFINISHED,
};
use super::retention::{spared, surplus, Keep};
use super::snapshot::FetchedSnapshot;
use super::space::DiskReserve;
use crate::cli::archives::store::remove;
use crate::cli::archives::{self, BlockSource, CopySummary, FolderContent};
use crate::cli::failure::{Failure, Outcome};
use pinfold_base::durable::{folder_of, sync_folder, write_private, write_private_with};
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_cluster::backup::SavedSecrets;
use pinfold_state::transfer::BackupRotation;
use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Seek as _, Write};
use std::path::{Path, PathBuf};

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
    /// Those that stay beyond the number to keep.
    pub spared: Vec<PathBuf>,
    pub others: Vec<PathBuf>,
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
}

impl<'a> FolderBackup<'a> {
    pub fn new(dir: &'a Path, fetched: &'a FetchedSnapshot, keep: Keep) -> Self {
        FolderBackup { dir, fetched, keep, dropped: RefCell::default() }
    }

    /// What this run has done to the older backups, even if it failed afterwards.
    pub fn finish(self) -> RotationReport {
        // A folder that cannot be listed has failed the run already.
        let backups = inventory::backups_in(self.dir, &self.fetched.manifest.snapshot).unwrap_or_default();
        let spared = spared(&backups, self.keep).into_iter();
        RotationReport {
            dropped: self.dropped.into_inner(),
            spared: spared.map(|number| self.dir.join(BackupPart::List.name(number))).collect(),
            others: inventory::lists_of_others(self.dir, &backups),
        }
    }

    /// Lets this cluster rotate all backups that the folder has now, in this run and in later ones.
    pub fn take_over(&self) -> Result<()> {
        let snapshot = &self.fetched.manifest.snapshot;
        let all = inventory::backups_in(self.dir, snapshot)?.into_iter();
        TakeOver::record(
            self.dir,
            &snapshot.cluster,
            all.map(|backup| (backup.number, backup.cluster)).collect(),
        )
    }

    pub fn save_list(&self) -> Result<LatestBackup> {
        self.remaining()?.map_or_else(|| self.store(self.fetched.manifest.clone()), Ok)
    }

    /// Also verifies `scrub` percent of the archives. The caller must hold the folder's lock.
    pub fn save_with_content(
        &self,
        source: &dyn BlockSource,
        scrub: u8,
    ) -> Outcome<(LatestBackup, CopySummary)> {
        self.keep_abandoned()?;
        let (mut latest, mut copied, is_intact) = match self.attempt(source, scrub) {
            Err(Failure::Local(error)) if error.kind() == Kind::Full && self.make_room()? => {
                self.attempt(source, 0)?
            }
            done => done?,
        };
        if !is_intact {
            let (mended, again, _) = self.attempt(source, 0)?;
            (latest.manifest, copied) = (mended.manifest, again.after(&copied));
        }
        Ok((latest, copied))
    }

    fn unfinished_list(&self) -> PathBuf {
        let cluster = self.fetched.manifest.snapshot.cluster.replace(|c: char| !c.is_ascii_hexdigit(), "");
        self.dir.join(format!("{UNFINISHED}{cluster}.ndjson"))
    }

    /// Numbers an unfinished backup whose cluster has been replaced or emptied: it may be all that is left.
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
            let copied = content.copy(
                source,
                &File::open(&path).context(format!("reading {}", path.display()))?,
                scrub,
            )?;
            if let Some(manifest) = &mut latest.manifest {
                if manifest.note_shared_content(
                    copied.unavailable,
                    copied.unavailable > 0 && content.may_have_orphans()?,
                ) {
                    write_private(
                        &self.dir.join(BackupPart::Manifest.name(latest.number)),
                        &manifest.encode()?,
                    )?;
                }
            }
            (latest, copied)
        } else {
            if !self.has_any_content()? {
                write_private_with(&self.unfinished_list(), |out| self.copy(self.list(), out))?;
            }
            let copied = content.copy(source, self.list(), scrub)?;
            let mut manifest = self.fetched.manifest.clone();
            manifest.note_shared_content(
                copied.unavailable,
                copied.unavailable > 0 && content.may_have_orphans()?,
            );
            (self.store(manifest)?, copied)
        };
        remove(&self.unfinished_list())?;
        let is_intact = content.free((copied.unavailable == 0).then_some(latest.number))?;
        Ok((latest, copied, is_intact))
    }

    /// Frees what neither the snapshot nor the backups that are to be kept need. Returns whether there was
    /// any.
    fn make_room(&self) -> Outcome<bool> {
        let has_dropped = self.fetched.manifest.pins > 0 && self.rotate(0)?;
        remove_strays(self.dir)?;
        Ok(FolderContent::open(self.dir)?.free_for(self.list())? || has_dropped)
    }

    /// Removes the lists of the backups that go, now that `added` are new. Returns whether there were any.
    fn rotate(&self, added: usize) -> Result<bool> {
        let backups = inventory::backups_in(self.dir, &self.fetched.manifest.snapshot)?;
        let numbers = surplus(&backups, self.keep, added);
        for number in &numbers {
            let list = self.dir.join(BackupPart::List.name(*number));
            remove(&list)?;
            self.dropped.borrow_mut().push(list);
        }
        Ok(!numbers.is_empty())
    }

    fn list(&self) -> &File {
        &self.fetched.files[&BackupPart::List]
    }

    fn newest(&self) -> Result<Option<u64>> {
        Ok(BackupRotation::of(self.dir)?.newest().and_then(|list| BackupPart::number_of_list(&list)))
    }

    fn next_number(&self) -> Result<u64> {
        Ok(self.newest()?.map_or(1, |newest| newest.saturating_add(1)))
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

    fn copy(&self, mut file: &File, out: &mut dyn Write) -> Result<()> {
        let writing = || format!("writing a backup to {}", self.dir.display());
        let length = file.metadata().context(writing())?.len();
        DiskReserve::on(self.dir).take(usize::try_from(length).unwrap_or(usize::MAX))?;
        file.rewind().and_then(|()| io::copy(&mut file, out)).map(drop).context(writing())
    }

    fn store(&self, manifest: Manifest) -> Result<LatestBackup> {
        let number = self.next_number()?;
        // What an interrupted backup left under this number must not become part of this one.
        remove_strays(self.dir)?;
        let added = write_private_with(&self.dir.join(BackupPart::List.name(number)), |out| {
            self.copy(self.list(), out)?;
            for (part, file) in self.fetched.files.iter().filter(|(part, _)| **part != BackupPart::List) {
                write_private_with(&self.dir.join(part.name(number)), |out| self.copy(file, out))?;
            }
            write_private(&self.dir.join(BackupPart::Manifest.name(number)), &manifest.encode()?)
        });
        added.and_then(|()| self.rotate(1)).and(remove_strays(self.dir))?;
        Ok(LatestBackup { number, manifest: Some(manifest), not_saved: None })
    }
}

/// Drops the backup whose list has this name or path. The next backup with content frees its blocks.
pub fn drop_by_name(dir: &Path, name: &str) -> Result<PathBuf> {
    let unknown = || {
        Error::not_found(format!(
            "{} has no backup {name:?}: name one of its lists, such as {}",
            dir.display(),
            BackupPart::List.name(1)
        ))
    };
    let given = Path::new(name);
    let is_in_dir = !name.contains('/')
        || matches!((folder_of(given).canonicalize(), dir.canonicalize()), (Ok(named), Ok(dir)) if named == dir);
    let file = given.file_name().filter(|_| is_in_dir && BackupPart::number_of_list(given).is_some());
    let list = dir.join(file.ok_or_else(unknown)?);
    match std::fs::remove_file(&list) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(unknown()),
        removed => removed.context(format!("removing {}", list.display()))?,
    }
    remove_strays(dir).map(|()| list)
}

/// Removes the files of backups whose list is gone.
fn remove_strays(dir: &Path) -> Result<()> {
    // A list must not come back after a power cut once anything of it has been deleted.
    sync_folder(dir)?;
    archives::each_name(dir, |name| match BackupPart::of(&name) {
        Some((part, number)) if part != BackupPart::List => {
            let list = dir.join(BackupPart::List.name(number));
            match list.try_exists().context(format!("looking for {}", list.display()))? {
                true => Ok(()),
                false => remove(&dir.join(name)),
            }
        }
        _ => Ok(()),
    })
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
        && new.snapshot.left_out == old.snapshot.left_out
        && old.sha256.iter().all(is_intact)
}
