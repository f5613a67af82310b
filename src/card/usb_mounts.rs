//! Mounts the USB disks that an admin has chosen. The card knows a disk by the UUID of its file system, so no other
//! disk ever gets the cluster's files, whatever its label.

use crate::board::Board;
use crate::devices::{self, Device};
use crate::disk_watch::{self, DiskLock};
use crate::paths::{self, CardPaths};
use crate::programs;
use pinfold_base::durable::write_private;
use pinfold_base::error::{Error, Result};
use pinfold_base::lookup;
use serde::Serialize;
use std::process::Command;

const MAX_CHOSEN: usize = 8;

/// What a disk is used for. `pinfold.service.d/card.conf` allows that at its mount point.
pub struct DiskRole {
    name: &'static str,
    pub mount: &'static str,
    /// The file with the UUIDs of the chosen file systems, latest first. Several disks can be used in rotation.
    chosen: &'static str,
    /// The file with the id of a disk that stays unmounted until it is plugged in again, followed by the error if
    /// mounting failed.
    left_alone: &'static str,
}

pub const BACKUP: DiskRole = DiskRole {
    name: "backup",
    mount: "/media/backup",
    chosen: "backup-disks",
    left_alone: "backup-disk-left-alone",
};
pub const MIRROR: DiskRole = DiskRole {
    name: "mirror",
    mount: "/media/mirror",
    chosen: "mirror-disks",
    left_alone: "mirror-disk-left-alone",
};
pub const ROLES: [DiskRole; 2] = [BACKUP, MIRROR];

#[derive(Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum MountState {
    None,
    Missing,
    Checking,
    Mounted { model: String, size: u64 },
    Released { id: u64 },
    Failed { reason: String },
}

pub fn is_suitable(disk: &Device) -> bool {
    disk.is_usb() && !disk.is_for_content()
}

impl DiskRole {
    pub fn state(&self, places: &CardPaths, devices: &[Device]) -> MountState {
        if let Some(disk) = devices.iter().find(|disk| disk.is_mounted_at(self.mount)) {
            return MountState::Mounted { model: disk.model(), size: disk.size };
        }
        match self.chosen(places, devices) {
            Some((disk, _)) => self.left_alone(places, disk).unwrap_or(MountState::Checking),
            None if lookup::exists(&places.state(self.chosen)) != Ok(false) => MountState::Missing,
            None => MountState::None,
        }
    }

    /// A chosen disk that is plugged in, and its partition. No other disk replaces a released disk that is still
    /// plugged in.
    pub fn chosen<'a>(&self, places: &CardPaths, devices: &'a [Device]) -> Option<(&'a Device, &'a Device)> {
        let uuids = paths::note(&places.state(self.chosen))?;
        let is_chosen = |part: &&Device| uuids.lines().any(|uuid| part.uuid.as_deref() == Some(uuid));
        let suitable = devices.iter().filter(|disk| is_suitable(disk));
        let all = suitable.filter_map(|disk| Some((disk, disk.parts().into_iter().find(is_chosen)?)));
        all.max_by_key(|(disk, _)| self.left_alone(places, disk).is_some())
    }

    /// Mounts a partition, now and whenever it is plugged in.
    pub fn adopt(&self, board: &Board, disk: &Device, part: &Device) -> Result<()> {
        self.mount(board, disk, part)?;
        self.remember(&board.places, part).or_else(|error| self.detach().and(Err(error)))?;
        paths::remove(&board.places.run(self.left_alone))
    }

    fn remember(&self, places: &CardPaths, part: &Device) -> Result<()> {
        let (latest, earlier) =
            (part.uuid.as_deref(), paths::read_note(&places.state(self.chosen))?.unwrap_or_default());
        let all = latest.into_iter().chain(earlier.lines().filter(|uuid| Some(*uuid) != latest));
        write_private(&places.state(self.chosen), Vec::from_iter(all.take(MAX_CHOSEN)).join("\n").as_bytes())
    }

    fn left_alone(&self, places: &CardPaths, disk: &Device) -> Option<MountState> {
        let note = paths::note(&places.run(self.left_alone))?;
        let (id, state) = match note.split_once(' ') {
            Some((id, reason)) => (id, MountState::Failed { reason: reason.into() }),
            None => (note.as_str(), MountState::Released { id: disk.id? }),
        };
        (id.parse().ok() == disk.id).then_some(state)
    }

    fn leave_alone(&self, places: &CardPaths, disk: &Device, failure: &str) -> Result<()> {
        write_private(
            &places.run(self.left_alone),
            format!("{} {failure}", disk.id.unwrap_or_default()).as_bytes(),
        )
    }

    /// Mounts the chosen disk when it is plugged in, and clears the mount point after it is unplugged.
    pub fn follow(&self, board: &Board, devices: &[Device], _: &DiskLock<'_>) -> Result<()> {
        let places = &board.places;
        if devices.iter().any(|disk| disk.is_mounted_at(self.mount)) {
            return Ok(());
        }
        self.detach()?;
        match self.chosen(places, devices).filter(|(disk, _)| self.left_alone(places, disk).is_none()) {
            Some((disk, part)) => {
                self.mount(board, disk, part).or_else(|error| self.leave_alone(places, disk, error.message()))
            }
            None => Ok(()),
        }
    }

    /// Unmounts the disk, even if it is in use or gone.
    fn detach(&self) -> Result<()> {
        match programs::run(Command::new("findmnt").args(["--mountpoint", self.mount])) {
            Ok(_) => programs::run(Command::new("umount").args(["--lazy", self.mount])).map(drop),
            Err(_) => Ok(()),
        }
    }

    fn mount(&self, board: &Board, disk: &Device, part: &Device) -> Result<()> {
        board.disks.forget(disk);
        let script = board.places.script("mount-backup-disk");
        programs::run(Command::new(script).arg(&part.path).args(&part.fstype).arg(self.name)).map(drop)
    }

    /// Unmounts the disk until it is plugged in again, or for good.
    pub fn release(&self, board: &Board, for_good: bool) -> Result<Option<String>> {
        let (places, lock, name) = (&board.places, board.disks.lock(), self.name);
        if let Some(disk) = devices::list()?.iter().find(|disk| disk.is_mounted_at(self.mount)) {
            programs::run(Command::new("umount").arg(self.mount)).map_err(|_| {
                Error::conflict(format!("the {name} disk is in use: release it when its job has finished"))
            })?;
            self.leave_alone(places, disk, "")?;
        }
        if for_good {
            self.forget(places, &lock)?;
        }
        // Scan the disk now, so that the watcher does not do so while the owner unplugs it.
        disk_watch::catch_up(board, &lock)?;
        Ok(Some(if for_good {
            format!("This board has no {name} disk any more.")
        } else {
            format!("You can unplug the {name} disk.")
        }))
    }

    /// Stops using any disk in this role, and leaves what is on them.
    pub fn forget(&self, places: &CardPaths, _: &DiskLock<'_>) -> Result<()> {
        paths::remove(&places.state(self.chosen))?;
        programs::run(Command::new("sync").arg(places.state("")))?;
        self.detach()
    }
}
