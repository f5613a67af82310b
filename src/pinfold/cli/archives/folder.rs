//! A folder as the target of a backup.
//!
//! An archive that turns out to be damaged becomes a partial one. Blocks are only ever appended to that, so what the folder has
//! and what the cluster has add up, and it gets its name back once it is whole.

use super::inventory::Inventory;
use super::{copy, names_in, write_small, ArchiveName, ArchiveTarget, CopySummary, FOLDER};
use crate::cli::backup::checked::VerifiedSource;
use crate::cli::backup::list::{key, pins, ListedContent, PinList};
use crate::cli::backup::pack::{self, is_pack, Pack};
use crate::cli::backup::source::{ArchiveFile, BackupBlocks};
use crate::cli::backup::DiskReserve;
use crate::cli::client::Client;
use crate::cli::failure::Outcome;
use cid::Cid;
use pinfold_base::durable::{make_folder, sync_folder, write_private, write_private_with};
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_ipfs::car::CompletenessCheck;
use pinfold_state::transfer::BackupRotation;
use pinfold_state::PinMode;
use std::collections::HashSet;
use std::fs::{self, File, OpenOptions};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

/// Bytes that are written at once.
const BUFFER: usize = 256 << 10;

struct FolderTarget<'a> {
    folder: &'a Path,
    place: PathBuf,
    room: DiskReserve<'a>,
    inventory: Inventory,
    /// The [`key`]s of the pins that it has, and of those with a partial archive.
    whole: HashSet<u64>,
    direct: HashSet<u64>,
    partial: HashSet<u64>,
}

/// Copies what `list` names into a folder, and deletes what none of the folder's lists name.
///
/// # Errors
/// The folder cannot be written, or the API is gone.
pub fn into_folder(client: &Client, folder: &Path, list: &Path) -> Outcome<CopySummary> {
    let (whole, direct, partial) = Default::default();
    let (place, inventory) = (folder.join(FOLDER), Inventory::of(folder));
    let mut disk =
        FolderTarget { folder, place, room: DiskReserve::on(folder), inventory, whole, direct, partial };
    make_folder(&disk.place)?;
    disk.take_stock()?;
    let copied = copy(client, &open(list)?, &mut disk)?;
    disk.forget()?;
    Ok(copied)
}

fn open(path: &Path) -> Result<File> {
    File::open(path).context(format!("reading {}", path.display()))
}

fn size(path: &Path) -> Result<u64> {
    Ok(fs::metadata(path).context(format!("reading {}", path.display()))?.len())
}

fn remove(path: &Path) -> Result<()> {
    fs::remove_file(path).context(format!("removing {}", path.display()))
}

/// What an archive has, and whether it has anything besides.
fn examine(cid: Cid, source: &mut dyn BackupBlocks) -> Result<(CompletenessCheck, bool)> {
    let mut archive = VerifiedSource::of(cid, source);
    archive.skip().context("reading an archive")?;
    let has_garbage = archive.has_garbage();
    Ok((archive.dag, has_garbage))
}

fn pour(from: &mut dyn Read, to: &mut dyn Write, room: &mut DiskReserve<'_>, path: &Path) -> Result<()> {
    let mut buffer = Vec::new();
    while from.take(BUFFER as u64).read_to_end(&mut buffer).context("reading an archive")? > 0 {
        room.take(buffer.len())?;
        to.write_all(&buffer).context(format!("writing {}", path.display()))?;
        buffer.clear();
    }
    Ok(())
}

impl FolderTarget<'_> {
    fn path(&self, archive: ArchiveName) -> PathBuf {
        self.place.join(archive.to_string())
    }

    /// Finds out which pins the folder has. Reads the archives that the inventory does not vouch for.
    fn take_stock(&mut self) -> Outcome {
        let place = self.place.clone();
        self.inventory.retain(|name, then| size(&place.join(name)) == Ok(then))?;
        let names = names_in(&place)?;
        for name in &names {
            if let Some(ArchiveName::Partial(cid)) = ArchiveName::of(name) {
                self.partial.insert(key(&cid));
            }
        }
        for name in &names {
            match ArchiveName::of(name) {
                Some(ArchiveName::Whole(cid)) if self.inventory.has(name) => {
                    self.note(&[(cid, PinMode::Recursive)])
                }
                Some(ArchiveName::Whole(cid)) => self.check_archive(cid)?,
                None if is_pack(name) => match pack::contents(ArchiveFile::at(place.join(name))) {
                    Ok(pins) if self.inventory.has(name) => self.note(&pins),
                    Err(error) if error.kind() == Kind::Version => {}
                    _ => self.check_pack(name)?,
                },
                _ => {}
            }
        }
        Ok(())
    }

    fn note(&mut self, pins: &[(Cid, PinMode)]) {
        for (cid, mode) in pins {
            let keys = if *mode == PinMode::Direct { &mut self.direct } else { &mut self.whole };
            keys.insert(key(cid));
        }
    }

    fn vouch_for(&mut self, name: &str) -> Result<()> {
        self.inventory.add(name, size(&self.place.join(name))?)
    }

    fn examine_file(&self, archive: ArchiveName) -> Result<(CompletenessCheck, bool)> {
        let mut file = ArchiveFile::at(self.path(archive));
        let found = examine(archive.cid(), &mut file)?;
        file.check().map(|()| found)
    }

    fn check_archive(&mut self, cid: Cid) -> Outcome {
        let archive = ArchiveName::Whole(cid);
        let (dag, has_garbage) = self.examine_file(archive)?;
        if dag.is_whole(&cid) && !has_garbage {
            self.note(&[(cid, PinMode::Recursive)]);
            return Ok(self.vouch_for(&archive.to_string())?);
        }
        if self.partial.insert(key(&cid)) {
            return Ok(self.rename(archive, ArchiveName::Partial(cid))?);
        }
        self.complete(cid, &mut ArchiveFile::at(self.path(archive)))?;
        // If that has made it whole, it has this name again.
        Ok(if self.partial.contains(&key(&cid)) { remove(&self.path(archive)) } else { Ok(()) }?)
    }

    fn check_pack(&mut self, name: &str) -> Outcome {
        let path = self.place.join(name);
        let read = |lists: &[&PinList]| {
            let mut file = ArchiveFile::at(path.clone());
            Pack::read(&mut file, lists).and_then(|pack| file.check().map(|()| pack))
        };
        let mut pack = read(&[])?;
        if pack.is_rescued {
            let rotation = BackupRotation::of(self.folder)?;
            let lists = rotation.all().map(|list| PinList::read(open(&list)?));
            pack = read(&lists.collect::<Result<Vec<_>>>()?.iter().collect::<Vec<_>>())?;
        }
        let mut is_intact = !pack.is_rescued;
        for pin in std::mem::take(&mut pack.pins) {
            let archive = pin.archive();
            let (dag, has_garbage) = examine(pin.cid, &mut &archive[..])?;
            if dag.covers(&pin.cid, pin.mode) && !has_garbage {
                self.note(&[(pin.cid, pin.mode)]);
                pack.pins.push(pin);
                continue;
            }
            is_intact = false;
            if self.complete(pin.cid, &mut &archive[..])?.is_none() {
                self.write_archive(pin.cid, Vec::new(), &mut VerifiedSource::of(pin.cid, &mut &archive[..]))?;
            }
        }
        if is_intact {
            return Ok(self.vouch_for(name)?);
        }
        self.replace_pack(name, pack)
    }

    /// Writes some pins of a pack anew, and removes it.
    fn replace_pack(&mut self, name: &str, rest: Pack) -> Outcome {
        self.inventory.retain(|known, _| known != name)?;
        write_small(rest, self)?;
        // With the same pins, the new one has the same name.
        Ok(if self.inventory.has(name) { Ok(()) } else { remove(&self.place.join(name)) }?)
    }

    fn rename(&self, from: ArchiveName, to: ArchiveName) -> Result<()> {
        fs::rename(self.path(from), self.path(to)).context(format!("writing {}", self.path(to).display()))?;
        sync_folder(&self.place)
    }

    fn write_partial(&mut self, cid: Cid, archive: &mut dyn Read) -> Result<()> {
        let path = self.path(ArchiveName::Partial(cid));
        self.partial.insert(key(&cid));
        write_private_with(&path, |out| pour(archive, out, &mut self.room, &path))
    }

    /// Gives a partial archive that is whole now the name that says so.
    fn promote(&mut self, cid: Cid) -> Result<()> {
        self.rename(ArchiveName::Partial(cid), ArchiveName::Whole(cid))?;
        self.partial.remove(&key(&cid));
        self.note(&[(cid, PinMode::Recursive)]);
        self.vouch_for(&ArchiveName::Whole(cid).to_string())
    }

    /// Deletes the content that no list names. Whatever else somebody has put there stays.
    fn forget(&mut self) -> Outcome {
        // Before the lists are read, so that the archives of a backup that begins meanwhile are not among them.
        let names = names_in(&self.place)?;
        let mut named = HashSet::new();
        for list in BackupRotation::of(self.folder)?.all() {
            for pin in pins(&open(&list)?) {
                named.insert(key(&pin?.cid));
            }
        }
        let is_named = |cid: &Cid| named.contains(&key(cid));
        for name in names {
            let path = self.place.join(&name);
            let has_unnamed = || {
                open(&path).and_then(pack::contents).unwrap_or_default().iter().any(|(cid, _)| !is_named(cid))
            };
            match ArchiveName::of(&name) {
                Some(archive) if !is_named(&archive.cid()) => remove(&path)?,
                Some(ArchiveName::Partial(cid)) if self.whole.contains(&key(&cid)) => remove(&path)?,
                None if is_pack(&name) && has_unnamed() => {
                    let mut pack = Pack::read(open(&path)?, &[])?;
                    pack.pins.retain(|pin| is_named(&pin.cid));
                    self.replace_pack(&name, pack)?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl ArchiveTarget for FolderTarget<'_> {
    fn has(&self, pin: &ListedContent) -> bool {
        let key = key(&pin.cid);
        self.whole.contains(&key) || pin.mode == PinMode::Direct && self.direct.contains(&key)
    }

    fn write(&mut self, name: &str, bytes: &[u8]) -> Outcome {
        self.room.take(bytes.len())?;
        write_private(&self.place.join(name), bytes)?;
        Ok(self.vouch_for(name)?)
    }

    fn write_archive(&mut self, cid: Cid, start: Vec<u8>, rest: &mut VerifiedSource<'_>) -> Outcome {
        self.write_partial(cid, &mut start.chain(&mut *rest))?;
        Ok(if rest.dag.is_whole(&cid) { self.promote(cid) } else { Ok(()) }?)
    }

    fn complete(&mut self, cid: Cid, source: &mut dyn BackupBlocks) -> Outcome<Option<CompletenessCheck>> {
        if !self.partial.contains(&key(&cid)) {
            return Ok(None);
        }
        let path = self.path(ArchiveName::Partial(cid));
        let (mut dag, has_garbage) = self.examine_file(ArchiveName::Partial(cid))?;
        // Even an empty file has no header to append to.
        let is_unclean = has_garbage || dag.blocks() == 0;
        if !dag.is_whole(&cid) {
            let writing = || format!("writing {}", path.display());
            let mut file = OpenOptions::new().append(true).open(&path).context(writing())?;
            let mut rest = VerifiedSource::after(dag, cid, source);
            pour(&mut rest, &mut file, &mut self.room, &path)?;
            file.sync_data().context(writing())?;
            dag = rest.dag;
        }
        if dag.is_whole(&cid) && is_unclean {
            let mut file = ArchiveFile::at(path.clone());
            let mut clean = VerifiedSource::of(cid, &mut file);
            let room = &mut self.room;
            write_private_with(&path, |out| {
                pour(&mut clean, out, room, &path)?;
                let changed =
                    || Error::io(format!("{} has changed while it was read: check the disk", path.display()));
                clean.dag.is_whole(&cid).then_some(()).ok_or_else(changed)
            })?;
        }
        if dag.is_whole(&cid) {
            self.promote(cid)?;
        }
        Ok(Some(dag))
    }
}
