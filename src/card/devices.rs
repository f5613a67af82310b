//! The block devices, as `lsblk` describes them. `lsblk` asks udev, so listing them wakes no disk.

use crate::programs;
use pinfold_base::error::{Error, Result};
use serde::Deserialize;
use std::process::Command;

pub const CONTENT_MOUNT: &str = "/srv/blocks";
/// systemd mounts a file system of this name at [`CONTENT_MOUNT`].
const CONTENT_LABEL: &str = "pinfold-content";
/// Smaller devices are boot areas of eMMC chips, and empty card readers.
const MIN_SIZE: u64 = 1_000_000_000;

/// A disk, or one of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Device {
    pub path: String,
    #[serde(rename = "type")]
    kind: String,
    pub size: u64,
    pub ro: bool,
    model: Option<String>,
    tran: Option<String>,
    pub label: Option<String>,
    pub fstype: Option<String>,
    pub uuid: Option<String>,
    mountpoints: Vec<Option<String>>,
    /// The kernel never gives this number to another disk, unlike a name such as sda.
    #[serde(rename = "disk-seq")]
    pub id: Option<u64>,
    #[serde(default)]
    children: Vec<Device>,
}

impl Device {
    /// The device itself and its partitions.
    pub fn parts(&self) -> Vec<&Device> {
        std::iter::once(self).chain(self.children.iter().flat_map(Device::parts)).collect()
    }

    fn mounts(&self) -> impl Iterator<Item = &String> {
        self.parts().into_iter().flat_map(|part| part.mountpoints.iter().flatten())
    }

    pub fn is_mounted_at(&self, folder: &str) -> bool {
        self.mounts().any(|at| at == folder)
    }

    pub fn model(&self) -> String {
        self.model.as_deref().unwrap_or("Disk").trim().into()
    }

    pub fn is_usb(&self) -> bool {
        self.tran.as_deref() == Some("usb")
    }

    /// Whether this card or another has formatted the device for content.
    pub fn is_for_content(&self) -> bool {
        self.parts().iter().any(|part| part.label.as_deref() == Some(CONTENT_LABEL))
    }

    /// Whether the device is a disk that the board does not use. Another card's disk for content is mounted
    /// without being used.
    pub fn is_spare(&self, is_content_on_disk: bool) -> bool {
        self.kind == "disk"
            && self.size >= MIN_SIZE
            && self.mounts().all(|at| at == CONTENT_MOUNT && !is_content_on_disk)
    }
}

pub fn list() -> Result<Vec<Device>> {
    #[derive(Deserialize)]
    struct Listing {
        blockdevices: Vec<Device>,
    }
    let columns = "NAME,PATH,TYPE,SIZE,RO,MODEL,TRAN,LABEL,FSTYPE,UUID,MOUNTPOINTS,DISK-SEQ";
    let listing = programs::run(Command::new("lsblk").args(["--json", "--bytes", "--output", columns]))?;
    serde_json::from_str(&listing)
        .map(|listing: Listing| listing.blockdevices)
        .map_err(|error| Error::corrupt(format!("cannot read the list of disks: {error}")))
}

/// Like [`list`], but waits for udev first: until udev has examined a new disk, the disk looks empty.
pub fn list_settled() -> Result<Vec<Device>> {
    programs::run(Command::new("udevadm").arg("settle"))
        .map_err(|_| Error::timeout("a disk does not answer: unplug it, and plug it in again"))?;
    list()
}
