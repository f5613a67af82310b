//! Finds out whether the backups of a folder still have all that they were saved with. It reads their lists
//! and the index, but no content.

use super::files::BackupFiles;
use super::manifest::{sha256, BackupPart, ContentCoverage, Manifest};
use super::marks::BackupMark;
use crate::archives::store::ArchiveStore;
use crate::archives::survey::Survey;
use pinfold_base::advice::{here, quoted};
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::lookup;
use pinfold_base::text::counted;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    Complete,
    /// The backup was saved without some content that the cluster may have had.
    Incomplete,
    WithoutContent,
    /// The backup has lost something since it was saved, or cannot be read.
    Damaged,
    /// The backup has no manifest, or its content is not in the index.
    Unknown,
}

#[derive(Clone, Debug, Serialize)]
pub struct BackupCondition {
    #[serde(skip)]
    pub number: u64,
    pub list: String,
    pub state: BackupState,
    /// What is damaged.
    reason: Option<String>,
    /// The blocks that the backup needs are not all known. What a missing block links to may be needed again,
    /// when an archive is put back or a board returns.
    pub blocks_pruning: bool,
}

impl BackupCondition {
    pub fn is_damaged(&self) -> bool {
        self.state == BackupState::Damaged
    }

    fn set_damaged(&mut self, why: &Error) {
        (self.state, self.reason) = (BackupState::Damaged, Some(why.to_string()));
    }

    pub fn record(&self, folder: &Path) -> Result<()> {
        BackupMark::Damaged.set(folder, self.number, self.is_damaged())?;
        BackupMark::BlocksPruning.set(folder, self.number, self.blocks_pruning)
    }

    /// Says on standard error what is wrong, if anything, and the way out.
    pub fn tell(&self, folder: &Path) -> io::Result<()> {
        let (problem, repair) = match &self.reason {
            Some(reason) => (format!("is damaged ({reason})"), "check the disk and put back what is missing"),
            None if self.blocks_pruning => (
                "lacks content of which the folder may have parts".to_owned(),
                "back up again when the cluster has it",
            ),
            None => return Ok(()),
        };
        let cost = if self.blocks_pruning { ", and no space is freed while it is kept" } else { "" };
        let drop = here(format!(
            "`pinfold backup --drop {} {}`",
            BackupPart::List.name(self.number),
            quoted(folder)
        ));
        writeln!(io::stderr(), "{} {problem}{cost}: {repair}, or give it up with {drop}", self.list)
    }
}

#[derive(Default)]
pub struct FolderAudit {
    /// Has the blocks that the examined backups need.
    pub survey: Survey,
    examined: BTreeMap<u64, BackupCondition>,
}

impl FolderAudit {
    /// Examines a backup, unless that has been done. The store must get no more blocks afterwards.
    pub fn condition(&mut self, store: &ArchiveStore, number: u64) -> &BackupCondition {
        self.examined.entry(number).or_insert_with(|| {
            let list = store.folder().join(BackupPart::List.name(number)).display().to_string();
            let mut condition = BackupCondition {
                number,
                list,
                state: BackupState::Unknown,
                reason: None,
                blocks_pruning: true,
            };
            if let Err(error) = examine(store, &mut self.survey, &mut condition) {
                condition.set_damaged(&error);
            }
            condition
        })
    }

    /// Makes the next call examine a backup again, after its manifest has changed.
    pub fn forget(&mut self, number: u64) {
        self.examined.remove(&number);
    }

    /// The conditions of all backups, oldest first.
    pub fn all(&mut self, store: &ArchiveStore) -> Result<Vec<BackupCondition>> {
        let numbers = BackupFiles::of(store.folder())?.numbers().into_iter();
        Ok(numbers.map(|number| self.condition(store, number).clone()).collect())
    }
}

/// Clears `blocks_pruning` once the backup's blocks are all marked. An error says what is damaged.
fn examine(store: &ArchiveStore, survey: &mut Survey, condition: &mut BackupCondition) -> Result<()> {
    let (folder, number) = (store.folder(), condition.number);
    let Some(manifest) = open(folder, BackupPart::Manifest, number)? else {
        for part in [BackupPart::Entries, BackupPart::Secrets] {
            if open(folder, part, number)?.is_some() {
                return Err(missing(BackupPart::Manifest, number));
            }
        }
        let list =
            open(folder, BackupPart::List, number)?.ok_or_else(|| missing(BackupPart::List, number))?;
        condition.blocks_pruning = survey.examine_list(&store.index, &list)?.count() > 0 && store.size() > 0;
        return Ok(());
    };
    let manifest = Manifest::read(&manifest).context(BackupPart::Manifest.name(number))?;
    let incomplete =
        survey.examine_list(&store.index, &open_intact(folder, &manifest, BackupPart::List, number)?)?;
    if manifest.content == ContentCoverage::None {
        condition.state = BackupState::WithoutContent;
    } else if manifest.has_indexed_content() && (manifest.shared.is_some() || !store.has_unindexed_archives) {
        let has_lost = match &manifest.gaps {
            Some(known) => survey.gaps(&store.index, &incomplete, known)?.is_none_or(|new| !new.is_empty()),
            None => incomplete.count() > manifest.incomplete(),
        };
        if has_lost {
            return Err(Error::corrupt(format!(
                "it lacks content of {}",
                counted(incomplete.count(), "pin")
            )));
        }
        condition.state =
            if manifest.is_complete() { BackupState::Complete } else { BackupState::Incomplete };
    }
    condition.blocks_pruning = manifest.may_have_orphans(incomplete.count());
    let mut other_parts = manifest.sha256.keys().filter(|part| **part != BackupPart::List);
    other_parts.try_for_each(|part| open_intact(folder, &manifest, *part, number).map(drop))
}

fn missing(part: BackupPart, number: u64) -> Error {
    Error::not_found(format!("{} is missing", part.name(number)))
}

/// `None` if the file does not exist.
pub fn open(folder: &Path, part: BackupPart, number: u64) -> Result<Option<File>> {
    let path = folder.join(part.name(number));
    lookup::if_present(File::open(&path)).context(format!("reading {}", path.display()))
}

fn open_intact(folder: &Path, manifest: &Manifest, part: BackupPart, number: u64) -> Result<File> {
    let (name, file) = (part.name(number), open(folder, part, number)?.ok_or_else(|| missing(part, number))?);
    if manifest.sha256.get(&part) != Some(&sha256(&file).context(format!("reading {name}"))?) {
        return Err(Error::corrupt(format!("{name} does not match its checksum")));
    }
    Ok(file)
}
