//! Disks other than the card, and moving the content to one.

use crate::backup_search::DiskFindings;
use crate::board::Board;
use crate::devices::{self, Device, CONTENT_MOUNT};
use crate::paths::{self, CardPaths};
use crate::{disk_watch, peer, programs};
use pinfold_base::clock::Timestamp;
use pinfold_base::durable::{self, write_private};
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::lookup;
use pinfold_ipfs::removable::StoreLocation;
use serde::Serialize;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

pub const CONTENT: &str = "/srv/blocks/ipfs";
const KEY: &str = "ipfs_connector.embedded.data_folder";
/// Exists from the end of the copy until the content on the card is removed.
const COPIED: &str = "content-copied";
/// The extension of the note of a store that is being given up.
const SET_ASIDE: &str = "lost";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ContentLocation {
    Card,
    Disk,
    MissingDisk,
}

/// A spare disk that has been searched for backups.
#[derive(Debug, Serialize)]
pub struct Disk {
    pub id: u64,
    pub model: String,
    size: u64,
    usb: bool,
    /// The labels or types of its file systems: what would be erased.
    holds: Vec<String>,
    backups: BackupsOnDisk,
    #[serde(skip)]
    pub device: Device,
    #[serde(skip)]
    pub findings: Arc<DiskFindings>,
}

#[derive(Debug, Serialize)]
struct BackupsOnDisk {
    count: usize,
    newest: Option<Timestamp>,
    /// All of the disk was searched.
    complete: bool,
}

impl Disk {
    fn of(device: &Device, findings: Arc<DiskFindings>) -> Option<Disk> {
        Some(Disk {
            id: device.id?,
            model: device.model(),
            size: device.size,
            usb: device.is_usb(),
            holds: device
                .parts()
                .iter()
                .filter_map(|part| part.label.clone().or(part.fstype.clone()))
                .collect(),
            backups: BackupsOnDisk {
                count: findings.count,
                newest: findings.backups.first().and_then(|(_, backup)| backup.facts.taken),
                complete: findings.is_complete,
            },
            device: device.clone(),
            findings,
        })
    }

    /// Refuses to erase a disk with backups unless the caller has confirmed that.
    pub fn check_erasing(&self, erase_backups: bool) -> Result<()> {
        if erase_backups || self.backups.count == 0 {
            return Ok(());
        }
        Err(Error::conflict(
            "that disk holds pinfold backups, so it was not erased: reload the page and choose it again, or send \"erase_backups\": true",
        ))
    }
}

pub fn is_on_disk(places: &CardPaths) -> Result<bool> {
    Ok(peer::setting(places, KEY)?.is_some_and(|folder| folder == CONTENT))
}

pub fn store_on_disk(places: &CardPaths) -> StoreLocation {
    StoreLocation { blocks: places.at(CONTENT), home: places.peer().path().to_owned() }
}

/// Whether the disk that is mounted for content may have the store of another board.
pub fn has_foreign_store(places: &CardPaths) -> Result<bool> {
    let store = store_on_disk(places);
    Ok(store.has_id()?
        && match store.matches_note() {
            Err(error) if error.kind() == Kind::Corrupt => true,
            found => found? != Some(true),
        })
}

/// Whether the board's own store is certainly not where the content disk is mounted. Every disk that a card has
/// formatted is mounted there, also an empty one or another board's.
pub fn lacks_own_store(places: &CardPaths) -> bool {
    let store = store_on_disk(places);
    match store.matches_note() {
        Ok(Some(is_own)) => !is_own,
        Ok(None) => {
            lookup::exists(&store.note()) == Ok(true)
                && lookup::list(&store.blocks).is_ok_and(|files| files.is_empty())
        }
        Err(_) => false,
    }
}

/// Whether a disk that is mounted for content is in use.
pub fn uses_mounted_disk(places: &CardPaths) -> Result<bool> {
    Ok(is_on_disk(places)? && !lacks_own_store(places))
}

/// The disks that the board does not use. One that has not been searched yet is left out, so that nobody
/// takes it for empty.
pub fn spare(board: &Board, devices: &[Device]) -> Vec<Disk> {
    // In doubt, the disk that is mounted for content is in use.
    searched(devices, uses_mounted_disk(&board.places).unwrap_or(true), |device| board.disks.findings(device))
}

fn searched(
    devices: &[Device],
    uses_mounted_disk: bool,
    findings: impl Fn(&Device) -> Option<Arc<DiskFindings>>,
) -> Vec<Disk> {
    let spare = devices.iter().filter(|device| device.is_spare(uses_mounted_disk));
    spare.filter_map(|device| Disk::of(device, findings(device)?)).collect()
}

/// Where the content is, and the disks that it can go to.
pub fn survey(board: &Board, devices: &[Device]) -> Result<(ContentLocation, Vec<Disk>)> {
    let mounted = if lacks_own_store(&board.places) { &[] } else { devices };
    Ok(offers(mounted, is_on_disk(&board.places)?, spare(board, devices)))
}

fn offers(devices: &[Device], is_on_disk: bool, mut spare: Vec<Disk>) -> (ContentLocation, Vec<Disk>) {
    if is_on_disk && devices.iter().any(|device| device.is_mounted_at(CONTENT_MOUNT)) {
        return (ContentLocation::Disk, Vec::new());
    }
    spare.retain(|disk| !disk.device.ro);
    (if is_on_disk { ContentLocation::MissingDisk } else { ContentLocation::Card }, spare)
}

pub fn not_offered() -> Error {
    Error::not_found("that disk is no longer plugged in, or is in use: choose again")
}

/// Erases a disk and moves the content to it. The card keeps everything until the peer's `data_folder`
/// setting has been changed.
pub fn adopt(board: &Board, id: u64, erase_backups: bool) -> Result<Option<String>> {
    let (places, lock) = (&board.places, board.disks.lock());
    disk_watch::catch_up(board, &lock)?;
    let (place, disks) = survey(board, &devices::list()?)?;
    let disk = disks.into_iter().find(|disk| disk.id == id).ok_or_else(not_offered)?;
    disk.check_erasing(erase_backups)?;
    let note = store_on_disk(places).note();
    let set_aside = note.with_extension(SET_ASIDE);
    let gives_up_store = place != ContentLocation::Card && lookup::exists(&note)?;
    if gives_up_store {
        // Without its record of the lost store, the peer makes a new one and fetches its share again. After a power
        // cut, `finish_move` puts the record back.
        rename(&note, &set_aside)?;
    }
    if let Err(error) = programs::run(Command::new(places.script("format-disk")).arg(&disk.device.path)) {
        // Without the record, any board's disk would count as this one's.
        gives_up_store.then(|| rename(&set_aside, &note)).transpose()?;
        return Err(error);
    }
    board.announce_downtime("Moving the files to the disk; this page is unavailable until that is done");
    peer::stop(places)?;
    let moved = if place == ContentLocation::Card { copy(places) } else { Ok(()) };
    moved.and(peer::start(places))?;
    Ok(Some("Files are now kept on the disk.".into()))
}

fn rename(from: &Path, to: &Path) -> Result<()> {
    std::fs::rename(from, to).context(from.display())?;
    durable::sync_folder(durable::folder_of(to))
}

fn copy(places: &CardPaths) -> Result<()> {
    let mut copy = Command::new("cp");
    copy.args(["--archive", "--no-target-directory"])
        .arg(places.peer().path().join("ipfs"))
        .arg(places.at(CONTENT));
    programs::run(&mut copy)
        .and_then(|_| programs::run(Command::new("sync").arg("--file-system").arg(places.at(CONTENT))))
        .and_then(|_| crate::copy_check::compare(&places.peer().path().join("ipfs"), &places.at(CONTENT)))
        .map_err(|error| {
            error.context("the files stay on the card, because they could not be copied to the disk")
        })?;
    write_private(&places.state(COPIED), b"")?;
    peer::set(places, KEY, CONTENT)?;
    finish_move(places)
}

pub fn finish_move(places: &CardPaths) -> Result<()> {
    // Without any note, the peer would adopt the store of whichever disk is plugged in.
    let note = store_on_disk(places).note();
    let set_aside = note.with_extension(SET_ASIDE);
    if lookup::exists(&set_aside)? && !lookup::exists(&note)? {
        rename(&set_aside, &note)?;
    }
    paths::remove(&set_aside)?;
    if lookup::exists(&places.state(COPIED))? && is_on_disk(places)? {
        paths::remove(&places.peer().path().join("ipfs"))?;
    }
    paths::remove(&places.state(COPIED))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{json, Value};
    use testkit::unreadable::while_unreadable;

    fn device(id: u64, size: u64, mounted: Option<&str>) -> Value {
        let part = json!({ "path": "/dev/x1", "type": "part", "size": size, "ro": false, "label": "PHOTOS", "mountpoints": [mounted] });
        json!({ "path": "/dev/x", "type": "disk", "size": size, "ro": false, "tran": "usb", "mountpoints": [null], "disk-seq": id, "children": [part] })
    }

    fn offered(devices: &[Value], is_on_disk: bool) -> (ContentLocation, Vec<u64>) {
        let devices: Vec<Device> = serde_json::from_value(json!(devices)).expect("a list");
        assert!(searched(&devices, is_on_disk, |_| None).is_empty(), "not before they are searched");
        let (place, disks) =
            offers(&devices, is_on_disk, searched(&devices, is_on_disk, |_| Some(Arc::default())));
        assert!(disks.iter().all(|disk| disk.usb && disk.holds == ["PHOTOS"]), "{disks:?}");
        (place, disks.iter().map(|disk| disk.id).collect())
    }

    #[test]
    fn neither_the_card_nor_the_disk_with_the_content_is_offered() {
        let all = [
            device(1, 1 << 34, Some("/")),
            device(2, 1 << 40, None),
            device(3, 0, None),
            device(4, 1 << 40, Some(CONTENT_MOUNT)),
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

    #[test]
    fn only_the_noted_store_is_the_boards_own_also_after_a_cut_while_formatting() {
        let (_dir, places) = CardPaths::temporary();
        let (store, [own, other]) = (store_on_disk(&places), ["a", "b"].map(|digit| digit.repeat(32)));
        let verdicts = |id: &str| {
            std::fs::write(store.blocks.join("store-id"), id).expect("written");
            (lacks_own_store(&places), has_foreign_store(&places).expect("readable"))
        };
        std::fs::create_dir_all(&store.blocks).expect("a folder");
        let config = json!({ "ipfs_connector": { "embedded": { "data_folder": CONTENT } } });
        std::fs::write(places.peer().service_json(), config.to_string()).expect("written");
        assert!(!lacks_own_store(&places), "a new disk, on which the peer has yet to make its store");
        assert_eq!(verdicts(&other), (false, true), "without a note, nothing is offered or deleted");
        let note = json!({ "id": own, "folder": CONTENT, "apart": true });
        std::fs::write(store.note().with_extension(SET_ASIDE), note.to_string()).expect("written");
        finish_move(&places).expect("finished");
        assert_eq!([&own, &other].map(|id| verdicts(id)), [(false, false), (true, true)]);
        std::fs::remove_file(store.blocks.join("store-id")).expect("a file");
        assert!(lacks_own_store(&places), "an empty disk");
    }

    #[test]
    fn settings_that_cannot_be_read_do_not_put_the_content_on_the_card() {
        let (_dir, places) = CardPaths::temporary();
        let config = json!({ "ipfs_connector": { "embedded": { "data_folder": CONTENT } } });
        std::fs::write(places.peer().service_json(), config.to_string()).expect("written");
        std::fs::write(places.state(COPIED), "").expect("written");
        while_unreadable(&places.peer().service_json(), || {
            assert!(is_on_disk(&places).is_err() && finish_move(&places).is_err());
        });
        assert!(places.state(COPIED).exists(), "the move is finished later");
    }
}
