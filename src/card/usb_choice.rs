//! Choosing the USB disks that take the scheduled backups, and those that carry mirrors.

use crate::board::Board;
use crate::devices::{self, Device};
use crate::disk_watch::{self};
use crate::disks::{self, Disk};
use crate::programs;
use crate::usb_mounts::{is_suitable, DiskRole, BACKUP, MIRROR, ROLES};
use pinfold_base::error::{Error, Result};
use serde::Serialize;
use std::process::Command;

/// The file systems that `mount-backup-disk` takes.
const WRITABLE: [&str; 4] = ["ext3", "ext4", "vfat", "exfat"];

/// A disk that can be chosen.
#[derive(Serialize)]
pub struct DiskOffer {
    #[serde(flatten)]
    disk: Disk,
    /// The type of the file system that can be used without erasing it.
    usable: Option<String>,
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

/// A disk that travels must not have backups, which hold the cluster's keys.
pub fn offers(role: &DiskRole, board: &Board, devices: &[Device]) -> Vec<DiskOffer> {
    if devices.iter().any(|disk| disk.is_mounted_at(role.mount)) {
        return Vec::new();
    }
    let is_free = |disk: &Disk| {
        let is_chosen = |other: &DiskRole| {
            other.mount != role.mount
                && other.chosen(&board.places, std::slice::from_ref(&disk.device)).is_some()
        };
        !ROLES.iter().any(is_chosen)
            && if role.mount == BACKUP.mount {
                !disk.findings.has_mirrors
            } else {
                disk.findings.count == 0 && disk.findings.is_complete && usable_part(disk).is_some()
            }
    };
    disks::spare(board, devices)
        .into_iter()
        .filter(|disk| is_suitable(&disk.device) && !disk.device.ro && is_free(disk))
        .map(|disk| DiskOffer { usable: usable_part(&disk).and_then(|part| part.fstype.clone()), disk })
        .collect()
}

/// Makes a disk a backup disk.
pub fn choose(board: &Board, id: u64, erase: bool, erase_backups: bool) -> Result<Option<String>> {
    let (places, lock) = (&board.places, board.disks.lock());
    let offered = || {
        disk_watch::catch_up(board, &lock)?;
        let mut disks = offers(&BACKUP, board, &devices::list()?).into_iter().map(|offer| offer.disk);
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
    BACKUP.adopt(board, &disk.device, part)?;
    Ok(Some("The backup disk is ready. To back up to it, save a schedule under Boards, Backups.".into()))
}

/// Makes a disk one that carries mirrors. It is never erased, since other sites have to read it too.
pub fn choose_for_mirrors(board: &Board, id: u64) -> Result<Option<String>> {
    let lock = board.disks.lock();
    disk_watch::catch_up(board, &lock)?;
    let disk = offers(&MIRROR, board, &devices::list()?)
        .into_iter()
        .map(|offer| offer.disk)
        .find(|disk| disk.id == id)
        .ok_or_else(disks::not_offered)?;
    MIRROR.adopt(board, &disk.device, usable_part(&disk).ok_or_else(disks::not_offered)?)?;
    Ok(Some("The mirror disk is ready. Sync it under Shared, Mirrors.".into()))
}
