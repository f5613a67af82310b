//! Checks that a peer's databases are on a local disk, and that the disk stays mounted.
//!
//! LMDB relies on memory maps, locks and shared memory. Network file systems guarantee none of these, and the
//! resulting damage may go unnoticed for months, so no database is created on one. An existing database is
//! still opened, so that its owner can migrate, and an error is logged at every start.
//!
//! The peer's disk may be unmounted while it runs. Open files keep working, but paths then resolve to the
//! empty directory underneath the mount point. The peer therefore exits, and the next start checks whether
//! the disk is back.

use pinfold_base::error::{Error, Result};
use pinfold_base::lookup::hint;
use pinfold_base::runtime;
use pinfold_config::{Config, IpfsSection, PeerFolder};
use pinfold_ipfs::removable::mounts;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How often to check that the folder's disk is mounted. The check causes no disk I/O.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A folder of databases that is not on a disk of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteFolder {
    pub path: PathBuf,
    /// Whether there are databases in it.
    pub used: bool,
    kind: &'static str,
    key: &'static str,
}

impl std::fmt::Display for RemoteFolder {
    /// Describes the problem; [`RemoteFolder::fix`] has the remedy.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} is on a network file system ({}), which damages the databases of a peer",
            self.path.display(),
            self.kind
        )
    }
}

impl RemoteFolder {
    pub fn fix(&self) -> String {
        match self.used {
            true => format!(
                "stop the peer, copy that folder to a local disk (cp -a), and name the copy in {}",
                self.key
            ),
            false => format!("name a folder on a local disk in {}, or with -c FOLDER", self.key),
        }
    }
}

/// Every folder with databases of this peer that is on a network file system.
pub fn remote(config: &Config, folder: &PeerFolder) -> Vec<RemoteFolder> {
    let mut places = vec![(&config.consensus.data_folder, "consensus.raft.data_folder", "log/data.mdb")];
    if let (IpfsSection::Embedded(node), false) = (&config.ipfs, config.consensus.witness) {
        places.push((&node.data_folder, "ipfs_connector.embedded.data_folder", "data.mdb"));
    }
    let found = places.into_iter().filter_map(|(name, key, database)| {
        let path = config.resolve(folder, name);
        let kind = mounts::remote(&path)?;
        Some(RemoteFolder { used: hint::exists(&path.join(database)), path, kind, key })
    });
    found.collect()
}

/// Refuses to create databases on a network file system, and logs an error for existing ones.
pub(super) fn check(config: &Config, folder: &PeerFolder) -> Result<()> {
    for place in remote(config, folder) {
        let message = format!("{place}: {}", place.fix());
        if !place.used {
            return Err(Error::invalid(message));
        }
        log::error!(target: "service", "{message}");
    }
    Ok(())
}

/// The device of a folder, or of its nearest existing ancestor.
fn device(folder: &Path) -> Option<u64> {
    folder.ancestors().find_map(|path| path.metadata().ok()).map(|there| there.dev())
}

/// The disk of a folder, as it was when the peer started.
#[derive(Clone)]
pub(super) struct MountIdentity {
    folder: PathBuf,
    device: Option<u64>,
}

impl MountIdentity {
    pub(super) fn of(folder: &PeerFolder) -> MountIdentity {
        MountIdentity { folder: folder.path().to_owned(), device: device(folder.path()) }
    }

    /// Whether the folder's path still leads to the same device.
    pub(super) fn is_there(&self) -> bool {
        device(&self.folder) == self.device
    }

    /// Waits until the disk is unmounted, then calls `on_error`.
    pub(super) async fn watch(self, on_error: impl FnOnce(&Error)) {
        loop {
            runtime::sleep_approximately(POLL_INTERVAL).await;
            // Not on the pool, which would cost an idle peer two more wake-ups a second.
            if !runtime::in_place(|| self.is_there()) {
                let gone = self.folder.display();
                return on_error(&Error::unavailable(format!(
                    "the disk of {gone} is no longer mounted: mount it and restart the peer (systemd does that by \
                     itself)"
                )));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_is_renamed_is_no_disk_that_is_gone() {
        let tmp = tempfile::tempdir().expect("folder");
        let folder = PeerFolder::new(tmp.path().join("peer"));
        folder.create().expect("made");
        let mounted = MountIdentity::of(&folder);
        assert!(mounted.is_there());
        std::fs::rename(folder.path(), tmp.path().join("other")).expect("renamed");
        assert!(mounted.is_there(), "its place is on the same disk");
        let elsewhere = MountIdentity { folder: "/proc/self".into(), ..mounted };
        assert!(!elsewhere.is_there());
    }
}
