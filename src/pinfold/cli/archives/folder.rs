//! A folder as the target of a backup's content.
//!
//! There is no separate repair step. A damaged archive is indexed with its intact blocks, the others are
//! fetched like new ones, and pruning replaces the archive. A block is thus lost only if both the folder and
//! the cluster lack it.

use super::fetch::{BlockSource, Fetcher};
use super::pin_files::PinFiles;
use super::prune::prune;
use super::store::{remove, ArchiveStore};
use super::survey::{next_batch, BundledEntries, PinRoot, Survey};
use super::{each_name, ArchiveName, CopySummary, FOLDER};
use crate::cli::backup::list::{key, pins};
use crate::cli::backup::manifest::{BackupPart, ContentCoverage, Manifest};
use crate::cli::backup::space::DiskReserve;
use crate::cli::failure::Outcome;
use crate::cli::progress::{Progress, Unit};
use pinfold_base::durable::sync_folder;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_ipfs::car;
use pinfold_state::transfer::BackupRotation;
use pinfold_state::PinMode;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

pub struct FolderContent<'a> {
    folder: &'a Path,
    store: ArchiveStore,
    survey: Survey,
}

fn open(path: &Path) -> Result<File> {
    File::open(path).context(format!("reading {}", path.display()))
}

impl FolderContent<'_> {
    /// The caller must hold the folder's lock.
    pub fn open(folder: &Path) -> Result<FolderContent<'_>> {
        Ok(FolderContent { folder, store: ArchiveStore::for_writing(folder)?, survey: Survey::default() })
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
        for archive in self.store.damaged() {
            copied.damaged += 1;
            writeln!(io::stderr(), "{archive} is damaged, and will be replaced: check the disk")?;
        }
        let progress = Progress::start("copying", Unit::Bytes, 0);
        let mut fetcher = Fetcher::new(source, DiskReserve::on(self.folder), progress.counter());
        let mut pin_files = PinFiles::in_folder(self.folder.join(FOLDER));
        let (mut listed, mut is_complete) = (pins(list), true);
        while let Some(batch) = next_batch(&self.store.index, &mut listed, |_| true)? {
            let (mut covered, lacking) = self.partition(batch)?;
            fetcher.fetch_pins(&mut self.store, &self.survey.walk.whole, &lacking)?;
            self.survey.walk.forget_failures();
            let (new, lacking) = self.partition(lacking)?;
            is_complete &= lacking.is_empty();
            copied.new += new.len() as u64;
            copied.bytes += new.iter().map(|pin| car::header(&[pin.cid()]).len() as u64).sum::<u64>();
            covered.extend(new);
            copied.pins += covered.len() as u64;
            pin_files.add(self.pinnable(covered)?)?;
        }
        if !is_complete {
            self.copy_parts(list, &mut fetcher, &mut copied, &progress)?;
        }
        self.store.commit()?;
        pin_files.remove_others()?;
        drop(progress);
        copied.bytes += fetcher.bytes;
        if copied.unavailable > 0 {
            copied.affected_files = self.survey.findings.name_affected(list, |_| true)?;
        }
        Ok(copied)
    }

    /// The pins whose content the folder has, and the others.
    fn partition(&mut self, pins: Vec<PinRoot>) -> Result<(Vec<PinRoot>, Vec<PinRoot>)> {
        let (mut covered, mut lacking) = (Vec::new(), Vec::new());
        for pin in pins {
            let missing = self.survey.examine(&self.store.index, &pin.cid(), pin.mode)?;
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
        progress: &Progress,
    ) -> Outcome {
        let entries = BundledEntries::of(list, |pin| !self.survey.findings.is_whole(pin))?;
        fetcher.fetch(&mut self.store, &self.survey.walk.whole, entries.all(), PinMode::Recursive)?;
        self.survey.walk.forget_failures();
        for pin in pins(list) {
            let Some(pin) = Some(pin?).filter(|pin| !self.survey.findings.covers(pin)) else { continue };
            match self.survey.examine_parts(&self.store.index, &pin, &entries)? {
                0 => (copied.pins, copied.new) = (copied.pins + 1, copied.new + 1),
                missing => progress.print(|| {
                    copied.add_unavailable(&pin, missing, fetcher.refusals.remove(&key(&pin.cid)))
                })?,
            }
        }
        Ok(())
    }

    /// Whether damage or an interruption since the newest backup may have left blocks that no stored root
    /// leads to.
    pub fn may_have_orphans(&self) -> Result<bool> {
        let has_lost_more = |list: PathBuf| {
            let incomplete =
                open(&list).and_then(|list| Survey::default().examine_list(&self.store.index, &list));
            let saved =
                Manifest::of_list(&list).filter(|manifest| manifest.content == ContentCoverage::Saved);
            saved.zip(incomplete.ok()).is_some_and(|(saved, incomplete)| incomplete > saved.unavailable)
        };
        Ok(self.store.has_resumed
            || self.store.damaged().next().is_some()
            || BackupRotation::of(self.folder)?.newest().is_some_and(has_lost_more))
    }

    /// Frees what no list of the folder needs. The list with the number `copied` is not read again. Returns
    /// false if it finds damage, which the next copy repairs.
    pub fn free(mut self, copied: Option<u64>) -> Outcome<bool> {
        let is_intact = self.prune(copied)?;
        self.store.close()?;
        Ok(is_intact)
    }

    /// Frees the blocks that neither the saved lists nor `list` need. Returns whether any space was freed.
    pub fn free_for(mut self, list: &File) -> Outcome<bool> {
        let before = self.store.size();
        self.survey.examine_list(&self.store.index, list)?;
        self.prune(None)?;
        Ok(self.store.size() < before)
    }

    fn prune(&mut self, copied: Option<u64>) -> Outcome<bool> {
        // A list that was removed must not come back after a power cut.
        sync_folder(self.folder)?;
        let rotation = BackupRotation::of(self.folder)?;
        let mut keeps_all = false;
        for list in rotation.all().filter(|list| BackupPart::number_of_list(list) != copied) {
            if let Err(error) = self.examine_saved(&list) {
                keeps_all = true;
                writeln!(
                    io::stderr(),
                    "no space is freed until {} is dropped or deleted: {error}",
                    list.display()
                )?;
            }
        }
        if !keeps_all {
            self.remove_pieces(&rotation)?;
        }
        Ok(prune(&mut self.store, &|block| keeps_all || self.survey.needed.contains(block))?)
    }

    /// Marks the blocks that a backup needs. Fails if they are unknown: what a lost block links to may be
    /// needed again, when an archive is put back or a board returns.
    fn examine_saved(&mut self, list: &Path) -> Result<()> {
        let incomplete = self.survey.examine_list(&self.store.index, &open(list)?)?;
        match Manifest::of_list(list).map_or(incomplete > 0, |manifest| manifest.has_lost_content(incomplete))
        {
            true => {
                Err(Error::corrupt(format!("the content of {incomplete} of its pins is damaged or missing")))
            }
            false => Ok(()),
        }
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
