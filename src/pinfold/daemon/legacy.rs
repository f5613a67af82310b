//! Detects data left by ipfs-cluster, so that it is never silently ignored.
//!
//! ipfs-cluster keeps its pins in `ipfs-cluster-data` (0.3), in `raft` (since 0.4) or in a datastore folder
//! (crdt consensus). pinfold can read none of these, and would start with an empty pin list that looks
//! intentional. So a peer without data of its own refuses to start, and explains how to export the pins and
//! load them with `state import`. To start without them, `state cleanup` moves the old data aside.
//!
//! A peer that joins a cluster gets that cluster's pins, so it may start. Old data in its own data folder is
//! moved aside, as ipfs-cluster does when it joins.
//!
//! Nothing here deletes anything.

use pinfold_base::advice::{of, quoted};
use pinfold_base::error::{Error, Result};
use pinfold_base::lookup;
use pinfold_config::PeerFolder;
use pinfold_state::store::rotate;
use std::path::{Path, PathBuf};

/// Folders in which ipfs-cluster kept its pins, whatever its configuration said.
const FOLDERS: &[&str] =
    &["ipfs-cluster-data", "ipfscluster-data", "raft", "pebble", "badger3", "badger", "leveldb"];
/// File names that identify one of ipfs-cluster's stores.
const MARKS: &[&str] = &["raft.db", "snapshots", "MANIFEST", "CURRENT", "KEYREGISTRY"];

/// Whether this peer has data of its own.
fn has_own(data: &Path) -> Result<bool> {
    Ok(lookup::is_dir(&data.join("log"))? || lookup::is_dir(&data.join("state"))?)
}

/// Whether this folder is one of the Go program's stores.
fn is_old(folder: &Path) -> Result<bool> {
    let paths = lookup::list(folder)?;
    let mut names = paths.iter().filter_map(|path| path.file_name()?.to_str());
    // LevelDB and Pebble number their manifests.
    Ok(names.any(|name| MARKS.contains(&name) || name.starts_with("MANIFEST-")))
}

/// The folders that contain ipfs-cluster data, starting with our own data folder.
fn old(folder: &PeerFolder, data: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let others = FOLDERS.iter().map(|name| folder.path().join(name)).filter(|path| path != data);
    for path in std::iter::once(data.to_owned()).chain(others) {
        if is_old(&path)? && !has_own(&path)? {
            found.push(path);
        }
    }
    Ok(found)
}

/// Fails if there is ipfs-cluster data but none of our own.
pub(crate) fn refuse(folder: &PeerFolder, data: &Path) -> Result<()> {
    if has_own(data)? {
        return Ok(());
    }
    let found = old(folder, data)?;
    let Some(path) = found.first() else { return Ok(()) };
    Err(Error::conflict(of(
        folder.path(),
        format!(
            "{} contains the pins of ipfs-cluster, which pinfold cannot read: stop the peer, export them with \
             ipfs-cluster's own program (not pinfold under its name), `ipfs-cluster-service -c {} state export > \
             pins.json`, and import them with `pinfold state import pins.json`; or start without them after \
             `pinfold state cleanup`, which moves them aside",
            path.display(),
            quoted(folder.path())
        ),
    )))
}

/// Before the stores are opened: refuses as [`refuse`] does, or, when this peer joins a cluster that has the
/// pins, moves what is in the way aside.
pub(super) fn before_start(folder: &PeerFolder, data: &Path, keep: usize, joins: bool) -> Result<()> {
    if !joins {
        return refuse(folder, data);
    }
    if !has_own(data)? && is_old(data)? {
        put_aside(data, keep)?;
    }
    Ok(())
}

/// `state cleanup`: moves our data and the Go program's aside.
pub(super) fn clean_up(folder: &PeerFolder, data: &Path, keep: usize) -> Result<()> {
    for path in old(folder, data)? {
        put_aside(&path, keep)?;
    }
    rotate::rotate(data, keep).map(drop)
}

fn put_aside(path: &Path, keep: usize) -> Result<()> {
    // At least one is kept: this is not ours to delete.
    if let Some(now) = rotate::rotate(path, keep.max(1))? {
        log::info!(target: "service", "{} contained data of ipfs-cluster: it was moved to {}", path.display(), now.display());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::unreadable::while_unreadable;

    fn folder() -> (tempfile::TempDir, PeerFolder, PathBuf) {
        let dir = tempfile::tempdir().expect("folder");
        let folder = PeerFolder::new(dir.path());
        let data = dir.path().join("raft");
        (dir, folder, data)
    }

    fn make(path: &Path, file: &str) {
        std::fs::create_dir_all(path).expect("folder");
        std::fs::write(path.join(file), "x").expect("file");
    }

    #[test]
    fn data_of_every_store_of_the_go_program_is_found_and_named() {
        for (name, file) in [
            ("raft", "raft.db"),
            ("raft", "snapshots"),
            ("ipfs-cluster-data", "raft.db"),
            ("pebble", "MANIFEST-000001"),
            ("badger3", "KEYREGISTRY"),
            ("badger", "MANIFEST"),
            ("leveldb", "CURRENT"),
        ] {
            let (_dir, folder, data) = folder();
            make(&folder.path().join(name), file);
            let error = before_start(&folder, &data, 6, false).expect_err(name);
            assert_eq!(error.kind(), pinfold_base::Kind::Conflict);
            assert!(error.message().starts_with(&folder.path().join(name).display().to_string()), "{error}");
            assert!(
                error.message().contains("state import") && error.message().contains("state cleanup"),
                "{error}"
            );
            clean_up(&folder, &data, 6).expect("cleaned up");
            before_start(&folder, &data, 6, false).expect("told so");
            let kept = folder.path().join(format!("{name}.old.0")).join(file);
            assert!(kept.exists(), "moved, not deleted");
        }
    }

    #[test]
    fn whoever_has_data_of_its_own_or_none_at_all_is_let_go_on() {
        let (_dir, folder, data) = folder();
        before_start(&folder, &data, 6, false).expect("nothing there");
        make(&folder.path().join("ipfs-cluster-data"), "raft.db");
        make(&data.join("log"), "data.mdb");
        before_start(&folder, &data, 6, false).expect("it has been taken over");
        make(&folder.path().join("backups"), "x");
        std::fs::create_dir(folder.path().join("pebble")).expect("an empty folder");
        before_start(&folder, &data, 6, false).expect("an empty folder is nobody's data");
    }

    #[test]
    fn a_joiner_moves_aside_only_what_is_in_its_way() {
        let (_dir, folder, data) = folder();
        make(&data, "raft.db");
        make(&folder.path().join("pebble"), "CURRENT");
        before_start(&folder, &data, 0, true).expect("it joins");
        assert!(!data.exists() && folder.path().join("raft.old.0/raft.db").exists());
        assert!(folder.path().join("pebble/CURRENT").exists());
    }

    #[test]
    fn a_data_folder_elsewhere_is_looked_at_too() {
        let (dir, folder, _) = folder();
        let data = dir.path().join("disk/data");
        make(&data, "raft.db");
        assert!(before_start(&folder, &data, 6, false).expect_err("old").message().contains("disk/data"));
    }

    #[test]
    fn a_store_that_cannot_be_listed_is_not_ignored() {
        let dir = tempfile::tempdir().expect("a folder");
        let (folder, store) = (PeerFolder::new(dir.path()), dir.path().join("pebble"));
        std::fs::create_dir(&store).expect("a folder");
        assert!(while_unreadable(&store, || refuse(&folder, &dir.path().join("raft"))).is_err());
    }
}
