//! Where a peer's databases lie: on a disk of this machine, and one that is still there.
//!
//! LMDB maps its files into memory and keeps processes apart by locks and shared memory. A file system of another machine
//! promises none of that, and what is lost by it is found months later. So no database is made on one. One that is there
//! is opened, for its owner needs it to get away, and he is told at each start.
//!
//! The disk of the whole folder may be unmounted under a running peer. What the peer has open goes on working, but what it
//! opens by name from then on lies in the empty place below the mount: so it ends, and whoever starts it again finds out
//! whether the disk is back.

use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_config::{Config, IpfsSection, PeerFolder};
use pinfold_ipfs::removable::mounts;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Between two looks at whether the folder's disk is mounted. None of them touches the disk.
const LOOK: Duration = Duration::from_secs(1);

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
    /// What is wrong, without the way out.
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

/// Every folder with databases of this peer that lies on a network file system.
pub fn remote(config: &Config, folder: &PeerFolder) -> Vec<RemoteFolder> {
    let mut places = vec![(&config.consensus.data_folder, "consensus.raft.data_folder", "log/data.mdb")];
    if let (IpfsSection::Embedded(node), false) = (&config.ipfs, config.consensus.witness) {
        places.push((&node.data_folder, "ipfs_connector.embedded.data_folder", "data.mdb"));
    }
    let found = places.into_iter().filter_map(|(name, key, database)| {
        let path = config.resolve(folder, name);
        let kind = mounts::remote(&path)?;
        Some(RemoteFolder { used: path.join(database).exists(), path, kind, key })
    });
    found.collect()
}

/// Refuses to make databases on a network file system; says so of those that are there.
pub(super) fn check(config: &Config, folder: &PeerFolder) -> Result<()> {
    for place in remote(config, folder) {
        let told = format!("{place}: {}", place.fix());
        if !place.used {
            return Err(Error::invalid(told));
        }
        log::error!(target: "service", "{told}");
    }
    Ok(())
}

/// The disk that a folder lies on, or would lie on if it were there.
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

    /// Whether the path still leads to it.
    pub(super) fn is_there(&self) -> bool {
        device(&self.folder) == self.device
    }

    /// Ends when the disk is gone, telling `trouble`.
    pub(super) async fn watch(self, trouble: impl FnOnce(&Error)) {
        loop {
            runtime::doze(LOOK).await;
            // Not on the pool, which would cost an idle peer two more wake-ups a second.
            if !runtime::in_place(|| self.is_there()) {
                let gone = self.folder.display();
                return trouble(&Error::unavailable(format!(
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
