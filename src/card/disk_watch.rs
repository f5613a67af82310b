//! Notices disks that come and go: mounts the chosen disks, and searches each spare disk for backups once, so
//! that it can sleep afterwards.

use crate::backup_search::{self, DiskFindings};
use crate::board::Board;
use crate::devices::{self, Device};
use crate::{disks, usb_mounts};
use parking_lot::{Mutex, MutexGuard};
use pinfold_base::error::{Context as _, Result};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::Arc;
use std::time::Duration;

/// udev replaces a file in this folder whenever a device comes, changes or goes.
const UDEV_DATABASE: &str = "/run/udev/data";
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct DiskWatch {
    searched: Mutex<Vec<(Device, Arc<DiskFindings>)>>,
    /// Set when findings were requested for a disk that has not been searched.
    is_behind: AtomicBool,
    exclusive: Mutex<()>,
}

/// Held while a disk is mounted, formatted or searched.
pub struct DiskLock<'a> {
    _guard: MutexGuard<'a, ()>,
}

impl DiskWatch {
    pub fn lock(&self) -> DiskLock<'_> {
        DiskLock { _guard: self.exclusive.lock() }
    }

    /// What is on a spare disk; `None` until it has been searched.
    pub fn findings(&self, disk: &Device) -> Option<Arc<DiskFindings>> {
        let found = self.known(disk);
        self.is_behind.fetch_or(found.is_none(), Relaxed);
        found
    }

    fn known(&self, disk: &Device) -> Option<Arc<DiskFindings>> {
        self.searched.lock().iter().find(|(known, _)| known == disk).map(|(_, findings)| findings.clone())
    }

    /// Drops the findings for a disk that may be written to. It is searched again once it is spare.
    pub fn forget(&self, disk: &Device) {
        self.searched.lock().retain(|(known, _)| known.id != disk.id);
    }
}

pub fn start(board: Arc<Board>) -> Result<()> {
    let watch = move || {
        let mut handled = None;
        loop {
            let changed = board.places.at(UDEV_DATABASE).metadata().and_then(|folder| folder.modified()).ok();
            if board.disks.is_behind.swap(false, Relaxed) || handled != Some(changed) {
                handled = Some(changed);
                if let Err(error) = catch_up(&board, &board.disks.lock()) {
                    log::warn!(target: "service", "{error}");
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    };
    std::thread::Builder::new().spawn(watch).map(drop).context("starting a thread")
}

/// Deals with every disk that has come or gone.
pub fn catch_up(board: &Board, lock: &DiskLock<'_>) -> Result<()> {
    let devices = devices::list_settled()?;
    usb_mounts::ROLES.iter().try_for_each(|role| role.follow(board, &devices, lock))?;
    let (mut spare, uses_mounted_disk) = (devices::list()?, disks::uses_mounted_disk(&board.places)?);
    spare.retain(|disk| disk.is_spare(uses_mounted_disk));
    board.disks.searched.lock().retain(|(known, _)| spare.contains(known));
    for disk in spare.into_iter().filter(|disk| board.disks.known(disk).is_none()) {
        let findings = Arc::new(backup_search::search_disk(&board.places, &disk));
        board.disks.searched.lock().push((disk, findings));
    }
    Ok(())
}
