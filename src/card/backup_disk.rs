//! The USB disk that takes the scheduled backups. The card knows it by the UUID of its file system, so a disk
//! that no admin has chosen never gets the cluster's files, whatever its label.

use crate::board::Board;
use crate::devices::{self, Device};
use crate::disk_watch::{self, DiskLock};
use crate::disks::{self, Disk};
use crate::paths::{self, CardPaths};
use crate::programs;
use pinfold_base::durable::write_private;
use pinfold_base::error::{Error, Result};
use pinfold_base::lookup;
use serde::Serialize;
use std::process::Command;

/// `pinfold.service.d/card.conf` allows backups there.
const MOUNT: &str = "/media/backup";
/// The file with the UUIDs of the chosen file systems, latest first. Several disks can be used in rotation.
const CHOSEN: &str = "backup-disks";
const MAX_CHOSEN: usize = 8;
/// The file with the id of a disk that stays unmounted until it is plugged in again, followed by the error if
/// mounting failed.
const LEFT_ALONE: &str = "backup-disk-left-alone";
/// The file systems that `mount-backup-disk` takes.
const WRITABLE: [&str; 4] = ["ext3", "ext4", "vfat", "exfat"];

#[derive(Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum BackupDiskState {
    None,
    Missing,
    Checking,
    Mounted { model: String, size: u64 },
    Released { id: u64 },
    Failed { reason: String },
}

/// A disk that can become the backup disk.
#[derive(Serialize)]
pub struct BackupDiskOffer {
    #[serde(flatten)]
    disk: Disk,
    /// The type of the file system that can be used without erasing it.
    usable: Option<String>,
}

pub fn state(places: &CardPaths, devices: &[Device]) -> BackupDiskState {
    if let Some(disk) = devices.iter().find(|disk| disk.is_mounted_at(MOUNT)) {
        return BackupDiskState::Mounted { model: disk.model(), size: disk.size };
    }
    match chosen(places, devices) {
        Some((disk, _)) => left_alone(places, disk).unwrap_or(BackupDiskState::Checking),
        None if lookup::exists(&places.state(CHOSEN)) != Ok(false) => BackupDiskState::Missing,
        None => BackupDiskState::None,
    }
}

/// A chosen disk that is plugged in, and its partition. No other disk replaces a released disk that is still
/// plugged in.
fn chosen<'a>(places: &CardPaths, devices: &'a [Device]) -> Option<(&'a Device, &'a Device)> {
    let uuids = paths::note(&places.state(CHOSEN))?;
    let is_chosen = |part: &&Device| uuids.lines().any(|uuid| part.uuid.as_deref() == Some(uuid));
    let suitable = devices.iter().filter(|disk| is_suitable(disk));
    let all = suitable.filter_map(|disk| Some((disk, disk.parts().into_iter().find(is_chosen)?)));
    all.max_by_key(|(disk, _)| left_alone(places, disk).is_some())
}

fn remember(places: &CardPaths, part: &Device) -> Result<()> {
    let (latest, earlier) =
        (part.uuid.as_deref(), paths::read_note(&places.state(CHOSEN))?.unwrap_or_default());
    let all = latest.into_iter().chain(earlier.lines().filter(|uuid| Some(*uuid) != latest));
    write_private(&places.state(CHOSEN), Vec::from_iter(all.take(MAX_CHOSEN)).join("\n").as_bytes())
}

fn left_alone(places: &CardPaths, disk: &Device) -> Option<BackupDiskState> {
    let note = paths::note(&places.run(LEFT_ALONE))?;
    let (id, state) = match note.split_once(' ') {
        Some((id, reason)) => (id, BackupDiskState::Failed { reason: reason.into() }),
        None => (note.as_str(), BackupDiskState::Released { id: disk.id? }),
    };
    (id.parse().ok() == disk.id).then_some(state)
}

fn leave_alone(places: &CardPaths, disk: &Device, failure: &str) -> Result<()> {
    write_private(&places.run(LEFT_ALONE), format!("{} {failure}", disk.id.unwrap_or_default()).as_bytes())
}

fn is_suitable(disk: &Device) -> bool {
    disk.is_usb() && !disk.is_for_content()
}

/// The partition with the newest backup, or else the largest one, if it can be written to. Any other might be
/// a small boot partition.
fn usable_part(disk: &Disk) -> Option<&Device> {
    let has_newest =
        |part: &Device| disk.findings.backups.first().is_some_and(|(with, _)| with.path == part.path);
    let formatted = disk.device.parts().into_iter().filter(|part| part.fstype.is_some());
    let best = formatted.max_by_key(|part| (has_newest(part), part.size))?;
    (best.uuid.is_some() && WRITABLE.contains(&best.fstype.as_deref()?)).then_some(best)
}

pub fn offers(board: &Board, devices: &[Device]) -> Vec<BackupDiskOffer> {
    if devices.iter().any(|disk| disk.is_mounted_at(MOUNT)) {
        return Vec::new();
    }
    disks::spare(board, devices)
        .into_iter()
        .filter(|disk| is_suitable(&disk.device) && !disk.device.ro)
        .map(|disk| BackupDiskOffer { usable: usable_part(&disk).and_then(|part| part.fstype.clone()), disk })
        .collect()
}

/// Mounts the chosen disk when it is plugged in, and clears the mount point after it is unplugged.
pub fn follow(board: &Board, devices: &[Device], _: &DiskLock<'_>) -> Result<()> {
    let places = &board.places;
    if devices.iter().any(|disk| disk.is_mounted_at(MOUNT)) {
        return Ok(());
    }
    detach()?;
    match chosen(places, devices).filter(|(disk, _)| left_alone(places, disk).is_none()) {
        Some((disk, part)) => {
            mount(board, disk, part).or_else(|error| leave_alone(places, disk, error.message()))
        }
        None => Ok(()),
    }
}

/// Unmounts the backup disk, even if it is in use or gone.
fn detach() -> Result<()> {
    match programs::run(Command::new("findmnt").args(["--mountpoint", MOUNT])) {
        Ok(_) => programs::run(Command::new("umount").args(["--lazy", MOUNT])).map(drop),
        Err(_) => Ok(()),
    }
}

fn mount(board: &Board, disk: &Device, part: &Device) -> Result<()> {
    board.disks.forget(disk);
    let script = board.places.script("mount-backup-disk");
    programs::run(Command::new(script).arg(&part.path).args(&part.fstype)).map(drop)
}

/// Makes a disk a backup disk.
pub fn choose(board: &Board, id: u64, erase: bool, erase_backups: bool) -> Result<Option<String>> {
    let (places, lock) = (&board.places, board.disks.lock());
    let offered = || {
        disk_watch::catch_up(board, &lock)?;
        let mut disks = offers(board, &devices::list()?).into_iter().map(|offer| offer.disk);
        disks.find(|disk| disk.id == id).ok_or_else(disks::not_offered)
    };
    let mut disk = offered()?;
    if erase {
        disk.check_erasing(erase_backups)?;
        programs::run(Command::new(places.script("format-backup-disk")).arg(&disk.device.path))?;
        disk = offered()?;
    }
    let part = usable_part(&disk).ok_or_else(|| {
        Error::invalid("that disk is not formatted as ext4, exFAT or FAT: erase it, or use another disk")
    })?;
    mount(board, &disk.device, part)?;
    remember(places, part).or_else(|error| detach().and(Err(error)))?;
    paths::remove(&places.run(LEFT_ALONE))?;
    Ok(Some("The backup disk is ready. To back up to it, save a schedule under Boards, Backups.".into()))
}

/// Unmounts the backup disk until it is plugged in again, or for good.
pub fn release(board: &Board, for_good: bool) -> Result<Option<String>> {
    let (places, lock) = (&board.places, board.disks.lock());
    if let Some(disk) = devices::list()?.iter().find(|disk| disk.is_mounted_at(MOUNT)) {
        programs::run(Command::new("umount").arg(MOUNT)).map_err(|_| {
            Error::conflict("the backup disk is in use: release it when the backup or restore has finished")
        })?;
        leave_alone(places, disk, "")?;
    }
    if for_good {
        forget(places, &lock)?;
    }
    // Scan the disk now, so that the watcher does not do so while the owner unplugs it.
    disk_watch::catch_up(board, &lock)?;
    let done =
        if for_good { "This board has no backup disk any more." } else { "You can unplug the backup disk." };
    Ok(Some(done.into()))
}

/// Stops using any backup disk, and leaves the backups as they are.
pub fn forget(places: &CardPaths, _: &DiskLock<'_>) -> Result<()> {
    paths::remove(&places.state(CHOSEN))?;
    programs::run(Command::new("sync").arg(places.state("")))?;
    detach()
}
