//! Other disks than the card, and moving the content to one.

use crate::card::board::Board;
use crate::card::paths::{self, CardPaths};
use crate::card::{peer, programs};
use pinfold_base::durable::write_private;
use pinfold_base::error::{Error, Result};
use serde::{Deserialize, Serialize};
use std::process::Command;

const MOUNT: &str = "/srv/blocks";
pub const CONTENT: &str = "/srv/blocks/ipfs";
const KEY: &str = "ipfs_connector.embedded.data_folder";
/// Exists from the end of the copy until the content on the card is removed.
const COPIED: &str = "content-copied";
/// Smaller devices are boot areas of eMMC chips, and empty card readers.
const MIN_SIZE: u64 = 1_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ContentLocation {
    Card,
    Disk,
    MissingDisk,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Disk {
    /// The kernel never gives this number to another disk, unlike a name such as sda.
    pub id: u64,
    #[serde(skip)]
    path: String,
    model: String,
    size: u64,
    usb: bool,
    /// The labels or types of its file systems: what would be erased.
    holds: Vec<String>,
}

/// A device, as `lsblk` describes it.
#[derive(Debug, Deserialize)]
struct Device {
    path: String,
    #[serde(rename = "type")]
    kind: String,
    size: u64,
    ro: bool,
    model: Option<String>,
    tran: Option<String>,
    label: Option<String>,
    fstype: Option<String>,
    mountpoints: Vec<Option<String>>,
    #[serde(rename = "disk-seq")]
    sequence: Option<u64>,
    #[serde(default)]
    children: Vec<Device>,
}

impl Device {
    fn parts(&self) -> Vec<&Device> {
        std::iter::once(self).chain(self.children.iter().flat_map(Device::parts)).collect()
    }

    fn mounts(&self) -> impl Iterator<Item = &String> {
        self.parts().into_iter().flat_map(|part| part.mountpoints.iter().flatten())
    }
}

/// Where the content is, and the disks that it can go to.
pub fn look(places: &CardPaths) -> Result<(ContentLocation, Vec<Disk>)> {
    let columns = "NAME,PATH,TYPE,SIZE,RO,MODEL,TRAN,LABEL,FSTYPE,MOUNTPOINTS,DISK-SEQ";
    let listing = programs::run(Command::new("lsblk").args(["--json", "--bytes", "--output", columns]))?;
    offers(&listing, is_on_disk(places))
}

fn is_on_disk(places: &CardPaths) -> bool {
    peer::setting(places, KEY).is_some_and(|folder| folder == CONTENT)
}

fn offers(listing: &str, is_on_disk: bool) -> Result<(ContentLocation, Vec<Disk>)> {
    #[derive(Deserialize)]
    struct Listing {
        blockdevices: Vec<Device>,
    }
    let listing = serde_json::from_str::<Listing>(listing);
    let devices = listing
        .map_err(|error| Error::corrupt(format!("cannot read the list of disks: {error}")))?
        .blockdevices;
    if is_on_disk && devices.iter().flat_map(Device::mounts).any(|at| at == MOUNT) {
        return Ok((ContentLocation::Disk, Vec::new()));
    }
    let is_free = |device: &&Device| {
        device.kind == "disk"
            && !device.ro
            && device.size >= MIN_SIZE
            && device.mounts().all(|at| at == MOUNT)
    };
    let disks = devices.iter().filter(is_free).filter_map(|device| {
        Some(Disk {
            id: device.sequence?,
            path: device.path.clone(),
            model: device.model.as_deref().unwrap_or("Disk").trim().into(),
            size: device.size,
            usb: device.tran.as_deref() == Some("usb"),
            holds: device
                .parts()
                .iter()
                .filter_map(|part| part.label.clone().or(part.fstype.clone()))
                .collect(),
        })
    });
    Ok((if is_on_disk { ContentLocation::MissingDisk } else { ContentLocation::Card }, disks.collect()))
}

/// Erases a disk, and makes it the place for content. Until the peer's key changes, the card has everything.
pub fn adopt(board: &Board, id: u64) -> Result<Option<String>> {
    let places = &board.places;
    let (place, disks) = look(places)?;
    let disk = disks.into_iter().find(|disk| disk.id == id);
    let disk = disk
        .ok_or_else(|| Error::not_found("that disk is no longer plugged in, or is in use: choose again"))?;
    programs::run(Command::new(places.script("format-disk")).arg(&disk.path))?;
    board.say_farewell("Moving the files to the disk; this page is unavailable until that is done");
    peer::stop(places)?;
    let moved = match place {
        ContentLocation::Card => copy(places),
        // Without its record of the lost store, the peer makes a new one and fetches its share again.
        _ => paths::remove(&places.peer().path().join("ipfs-store.json")),
    };
    moved.and(peer::start(places))?;
    Ok(Some("Files are now kept on the disk.".into()))
}

fn copy(places: &CardPaths) -> Result<()> {
    let mut copy = Command::new("cp");
    copy.args(["--archive", "--no-target-directory"])
        .arg(places.peer().path().join("ipfs"))
        .arg(places.at(CONTENT));
    programs::run(&mut copy)
        .and_then(|_| programs::run(Command::new("sync").arg("--file-system").arg(places.at(CONTENT))))
        .map_err(|error| {
            error.context("the files stay on the card, because they could not be copied to the disk")
        })?;
    write_private(&places.state(COPIED), b"")?;
    peer::set(places, KEY, CONTENT)?;
    finish_move(places)
}

pub fn finish_move(places: &CardPaths) -> Result<()> {
    if places.state(COPIED).exists() && is_on_disk(places) {
        paths::remove(&places.peer().path().join("ipfs"))?;
    }
    paths::remove(&places.state(COPIED))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{json, Value};

    fn device(id: u64, size: u64, mounted: Option<&str>) -> Value {
        let part = json!({ "path": "/dev/x1", "type": "part", "size": size, "ro": false, "label": "PHOTOS", "mountpoints": [mounted] });
        json!({ "path": "/dev/x", "type": "disk", "size": size, "ro": false, "tran": "usb", "mountpoints": [null], "disk-seq": id, "children": [part] })
    }

    fn offered(devices: &[Value], is_on_disk: bool) -> (ContentLocation, Vec<u64>) {
        let (place, disks) =
            offers(&json!({ "blockdevices": devices }).to_string(), is_on_disk).expect("a list");
        assert!(disks.iter().all(|disk| disk.usb && disk.holds == ["PHOTOS"]), "{disks:?}");
        (place, disks.iter().map(|disk| disk.id).collect())
    }

    #[test]
    fn neither_the_card_nor_the_disk_with_the_content_is_offered() {
        let all = [
            device(1, 1 << 34, Some("/")),
            device(2, 1 << 40, None),
            device(3, 0, None),
            device(4, 1 << 40, Some(MOUNT)),
        ];
        assert_eq!(offered(&all, false), (ContentLocation::Card, vec![2, 4]));
        assert_eq!(offered(&all, true), (ContentLocation::Disk, vec![]));
        assert_eq!(offered(&all[..3], true), (ContentLocation::MissingDisk, vec![2]));
    }

    #[test]
    fn the_content_on_the_card_goes_only_after_the_copy_and_the_switch() {
        for (copied, folder, stays) in [(true, "ipfs", true), (false, CONTENT, true), (true, CONTENT, false)]
        {
            let (_dir, places) = CardPaths::temporary();
            let old = places.peer().path().join("ipfs");
            std::fs::create_dir(&old).expect("a folder");
            let config = json!({ "ipfs_connector": { "embedded": { "data_folder": folder } } });
            std::fs::write(places.peer().service_json(), config.to_string()).expect("written");
            if copied {
                std::fs::write(places.state(COPIED), "").expect("written");
            }
            finish_move(&places).expect("finished");
            assert_eq!((old.exists(), places.state(COPIED).exists()), (stays, false));
        }
    }
}
