//! A folder as the target of a backup's content.
//!
//! There is no separate repair step. A damaged archive is indexed with its intact blocks, the others are
//! fetched like new ones, and pruning replaces the archive. A block is thus lost only if both the folder and
//! the cluster lack it.

use super::fetch::{BlockSource, Fetcher};
use super::lacking::LackingPins;
use super::pin_files::PinFiles;
use super::prune::prune;
use super::store::{remove, ArchiveStore};
use super::survey::{next_batch, BundledEntries, PinRoot};
use super::{each_name, ArchiveName, CopySummary, FOLDER};
use crate::audit::{BackupCondition, FolderAudit};
use crate::cid_set::CidSet;
use crate::files::BackupFiles;
use crate::list::{key, pins};
use crate::manifest::Manifest;
use crate::space::DiskReserve;
use pinfold_base::durable::sync_folder;
use pinfold_base::error::{Context as _, Result};
use pinfold_client::failure::Outcome;
use pinfold_client::progress::{Progress, Unit};
use pinfold_ipfs::car;
use pinfold_state::transfer::BackupRotation;
use pinfold_state::PinMode;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

pub struct FolderContent<'a> {
    folder: &'a Path,
    store: ArchiveStore,
    audit: FolderAudit,
}

fn open(path: &Path) -> Result<File> {
    File::open(path).context(format!("reading {}", path.display()))
}

impl FolderContent<'_> {
    /// The caller must hold the folder's lock.
    pub fn open(folder: &Path) -> Result<FolderContent<'_>> {
        Ok(FolderContent { folder, store: ArchiveStore::for_writing(folder)?, audit: FolderAudit::default() })
    }

    /// For a run that copies and frees nothing.
    pub fn for_reading(folder: &Path) -> Result<FolderContent<'_>> {
        Ok(FolderContent { folder, store: ArchiveStore::for_reading(folder)?, audit: FolderAudit::default() })
    }

    /// Verifies `scrub` percent of the archives, and then makes durable what `list` needs and the folder
    /// lacks.
    ///
    /// # Errors
    /// The folder cannot be written, or the API is gone.
    pub fn copy(&mut self, source: &dyn BlockSource, list: &File, scrub: u8) -> Outcome<CopySummary> {
        let mut copied = CopySummary::default();
        if scrub > 0 {
            let bytes = (self.store.size() * u64::from(scrub)).div_ceil(100);
            let progress = Progress::start("verifying", Unit::Bytes, bytes);
            copied.scrubbed = self.store.scrub(bytes, &progress.counter())?;
        }
        let damaged = self.store.damaged().map(|archive| (archive, "damaged or unreadable"));
        for (archive, what) in damaged.chain(self.store.vanished.iter().map(|archive| (*archive, "missing")))
        {
            copied.damaged += 1;
            writeln!(io::stderr(), "{archive} is {what}: check the disk")?;
        }
        let progress = Progress::start("copying", Unit::Bytes, 0);
        let mut fetcher = Fetcher::new(source, DiskReserve::on(self.folder), progress.counter());
        let mut pin_files = PinFiles::in_folder(self.folder.join(FOLDER));
        let (mut listed, mut is_complete) = (pins(list), true);
        while let Some(batch) = next_batch(&self.store.index, &mut listed, |_| true)? {
            let (mut covered, lacking) = self.partition(batch)?;
            fetcher.fetch_pins(&mut self.store, &self.audit.survey.walk.whole, &lacking)?;
            self.audit.survey.walk.forget_failures();
            let (new, lacking) = self.partition(lacking)?;
            is_complete &= lacking.is_empty();
            copied.new += new.len() as u64;
            copied.bytes += new.iter().map(|pin| car::header(&[pin.cid()]).len() as u64).sum::<u64>();
            covered.extend(new);
            copied.pins += covered.len() as u64;
            pin_files.add(self.pinnable(covered)?)?;
        }
        if !is_complete {
            self.copy_parts(
                list,
                &mut fetcher,
                &mut copied,
                LackingPins::new(source, self.never_fetched_before()?, &progress),
            )?;
        }
        self.store.commit()?;
        pin_files.remove_others()?;
        drop(progress);
        copied.bytes += fetcher.bytes;
        if copied.unavailable > 0 {
            copied.affected_files = self.audit.survey.findings.name_affected(list, |_| true)?;
        }
        Ok(copied)
    }

    /// The never fetched pins of the newest backup that is complete or records any. That backup may be of a
    /// lost cluster.
    fn never_fetched_before(&self) -> Result<CidSet> {
        let lists = Vec::from_iter(BackupRotation::of(self.folder)?.all());
        let mut manifests = lists.iter().rev().filter_map(|list| Manifest::of_list(list));
        // Skip runs that could not tell which pins were never fetched, because a board was off.
        let telling = manifests.find(|manifest| manifest.is_complete() || !manifest.never_fetched.is_empty());
        Ok(telling.map(|manifest| manifest.never_fetched).unwrap_or_default())
    }

    /// The pins whose content the folder has, and the others.
    fn partition(&mut self, pins: Vec<PinRoot>) -> Result<(Vec<PinRoot>, Vec<PinRoot>)> {
        let (mut covered, mut lacking) = (Vec::new(), Vec::new());
        for pin in pins {
            let missing = self.audit.survey.examine(&self.store.index, &pin.cid(), pin.mode)?;
            if missing == 0 { &mut covered } else { &mut lacking }.push(pin);
        }
        Ok((covered, lacking))
    }

    /// Leaves out direct pins with links, since Kubo pins every root recursively.
    fn pinnable(&self, pins: Vec<PinRoot>) -> Result<Vec<PinRoot>> {
        let (mut pinnable, direct): (Vec<_>, _) =
            pins.into_iter().partition(|pin| pin.mode == PinMode::Recursive);
        for pin in direct {
            let Some(block) = self.store.index.find(&pin.bytes)? else { continue };
            let (page, position) = self.store.index.locate(block)?;
            pinnable.extend(page.link(position, 0).is_none().then_some(pin));
        }
        Ok(pinnable)
    }

    /// Saves the files of the pins that still lack blocks, and names those pins.
    fn copy_parts(
        &mut self,
        list: &File,
        fetcher: &mut Fetcher<'_>,
        copied: &mut CopySummary,
        mut lacking: LackingPins<'_>,
    ) -> Outcome {
        let entries = BundledEntries::of(list, |pin| !self.audit.survey.findings.is_whole(pin))?;
        fetcher.fetch(&mut self.store, &self.audit.survey.walk.whole, entries.all(), PinMode::Recursive)?;
        self.audit.survey.walk.forget_failures();
        for pin in pins(list) {
            let Some(pin) = Some(pin?).filter(|pin| !self.audit.survey.findings.covers(pin)) else {
                continue;
            };
            let missing = self.audit.survey.examine(&self.store.index, &pin.cid, pin.mode)?;
            self.audit.survey.examine_parts(&self.store.index, &pin.cid, &entries)?;
            let refusal = fetcher.refusals.remove(&key(&pin.cid));
            match missing {
                0 => (copied.pins, copied.new) = (copied.pins + 1, copied.new + 1),
                _ => lacking.add(pin, missing, refusal, copied)?,
            }
        }
        lacking.flush(copied)
    }

    /// Records in a manifest what the folder has of its `list`, which has just been copied.
    pub fn describe(&mut self, list: &File, copied: &CopySummary, manifest: &mut Manifest) -> Result<()> {
        (manifest.unavailable, manifest.never_fetched) = (copied.unavailable, copied.never_fetched.clone());
        manifest.gaps = None;
        if manifest.incomplete() > 0 {
            let incomplete = self.audit.survey.examine_list(&self.store.index, list)?;
            manifest.gaps = self.audit.survey.gaps(&self.store.index, &incomplete, &CidSet::default())?;
        }
        manifest.note_shared_content(copied.unavailable > 0 && self.may_have_orphans()?);
        Ok(())
    }

    /// Whether damage or an interruption since the newest backup may have left blocks that no stored root
    /// leads to.
    fn may_have_orphans(&self) -> Result<bool> {
        // Use a separate audit, because the newest backup may be about to be dropped.
        let is_damaged = |number| FolderAudit::default().condition(&self.store, number).is_damaged();
        Ok(self.store.has_resumed
            || self.store.damaged().next().is_some()
            || !self.store.vanished.is_empty()
            || BackupFiles::of(self.folder)?.numbers().pop_last().is_some_and(is_damaged))
    }

    /// Examines a backup. This run then frees none of its blocks.
    pub fn condition(&mut self, number: u64) -> &BackupCondition {
        self.audit.condition(&self.store, number)
    }

    pub fn note_new_manifest(&mut self, number: u64) {
        self.audit.forget(number);
    }

    /// The conditions of all backups, oldest first.
    pub fn conditions(&mut self) -> Result<Vec<BackupCondition>> {
        self.audit.all(&self.store)
    }

    /// Frees what no list of the folder needs. Returns false if it finds damage, which the next copy repairs.
    pub fn free(mut self) -> Result<bool> {
        let is_intact = self.prune()?;
        self.store.close()?;
        Ok(is_intact)
    }

    /// Frees the blocks that neither the saved lists nor `list` need. Returns whether any space was freed.
    pub fn free_for(mut self, list: &File) -> Result<bool> {
        let before = self.store.size();
        self.audit.survey.examine_list(&self.store.index, list)?;
        self.prune()?;
        Ok(self.store.size() < before)
    }

    fn prune(&mut self) -> Result<bool> {
        // A list that was removed must not come back after a power cut.
        sync_folder(self.folder)?;
        if self.conditions()?.iter().any(|backup| backup.blocks_pruning) {
            return Ok(true);
        }
        self.remove_pieces(&BackupRotation::of(self.folder)?)?;
        prune(&mut self.store, &|block| self.audit.survey.needed.contains(block))
    }

    /// Removes the pieces of an unpacked stream that no list names. They are not indexed, because their
    /// blocks span files.
    fn remove_pieces(&self, rotation: &BackupRotation) -> Result<()> {
        let (content, mut pieces) = (self.folder.join(FOLDER), HashMap::<_, Vec<_>>::new());
        each_name(&content, |name| {
            if let Some(ArchiveName::Piece(cid, _)) = ArchiveName::of(&name) {
                pieces.entry(key(&cid)).or_default().push(name);
            }
            Ok(())
        })?;
        for list in rotation.all() {
            if !pieces.is_empty() {
                pins(&open(&list)?).try_for_each(|pin| pin.map(|pin| drop(pieces.remove(&key(&pin.cid)))))?;
            }
        }
        pieces.values().flatten().try_for_each(|name| remove(&content.join(name)))
    }
}
