//! What a peer remembers of the empty clusters that it has left, and the deletion of their data.

use libp2p::Multiaddr;
use pinfold_base::durable::{sync_folder, write_private};
use pinfold_base::error::{Context as _, Result};
use pinfold_base::json_file::{JsonFile, JsonLayout};
use pinfold_base::lookup;
use pinfold_cluster::founding;
use pinfold_config::PeerFolder;
use pinfold_state::store::rotate::rotate;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

const FILE: &str = "merges.json";
const FORMAT: u8 = 1;
const MAX_DISSOLVED: usize = 64;
/// A marker file that stays in the data folder until the data has been deleted.
const DISSOLVED_MARK: &str = "dissolved";
const BACKOFF_STEP: Duration = Duration::from_secs(60);
const MAX_BACKOFF: Duration = Duration::from_secs(3_600);

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct MergeHistory {
    format: u8,
    /// Cluster ids, oldest first.
    pub(super) dissolved: Vec<u64>,
    /// The peer has left the last of them, and is not in another cluster yet.
    pub(super) is_merging: bool,
    /// Addresses of the cluster that the peer is about to join.
    through: Vec<String>,
    /// Merges in a row that ended with a new cluster of its own.
    failures: u32,
}

impl MergeHistory {
    /// The file holds only hints, so one that cannot be read counts as missing, unless it is to be replaced.
    pub fn read(folder: &PeerFolder) -> MergeHistory {
        MergeHistory::try_read(folder).unwrap_or_default()
    }

    fn try_read(folder: &PeerFolder) -> Result<MergeHistory> {
        let saved = JsonFile::<MergeHistory>::read(&folder.path().join(FILE))?.intact();
        Ok(saved.filter(|saved| saved.format == FORMAT).unwrap_or_default())
    }

    pub fn addresses(&self) -> impl Iterator<Item = Multiaddr> + '_ {
        self.through.iter().filter_map(|address| address.parse().ok())
    }

    /// How long after its start the peer stays in its cluster, so that one that cannot join does not restart
    /// over and over.
    pub(super) fn backoff(&self) -> Duration {
        BACKOFF_STEP.saturating_mul(self.failures).min(MAX_BACKOFF)
    }

    /// Leaves a dissolved cluster. The next start deletes its data.
    pub fn begin_merge(
        folder: &PeerFolder,
        data: &Path,
        cluster_id: u64,
        through: Vec<String>,
    ) -> Result<()> {
        let MergeHistory { mut dissolved, failures, .. } = MergeHistory::try_read(folder)?;
        dissolved.retain(|id| *id != cluster_id);
        dissolved.push(cluster_id);
        dissolved.drain(..dissolved.len().saturating_sub(MAX_DISSOLVED));
        MergeHistory { format: FORMAT, dissolved, is_merging: true, through, failures }.write(folder)?;
        write_private(&data.join(DISSOLVED_MARK), b"")
    }

    pub fn end_merge(folder: &PeerFolder, has_failed: bool) {
        let history = MergeHistory::read(folder);
        if history.is_merging {
            let failures = if has_failed { history.failures.saturating_add(1) } else { 0 };
            let written =
                MergeHistory { is_merging: false, through: Vec::new(), failures, ..history }.write(folder);
            written.unwrap_or_else(|error| log::warn!(target: "service", "{error}"));
        }
    }

    fn write(&self, folder: &PeerFolder) -> Result<()> {
        JsonLayout::Compact.write(&folder.path().join(FILE), self)
    }
}

/// Deletes the data in the folder if it belongs to a dissolved cluster. The folder itself stays, as it may be
/// a mount point.
pub fn delete_dissolved(data: &Path) -> Result<()> {
    if !lookup::exists(&data.join(DISSOLVED_MARK))? {
        return Ok(());
    }
    for store in ["log", "state"] {
        rotate(&data.join(store), 0)?;
    }
    for file in [founding::FILE, DISSOLVED_MARK].map(|name| data.join(name)) {
        if lookup::exists(&file)? {
            std::fs::remove_file(&file).context(format!("removing {}", file.display()))?;
            sync_folder(data)?;
        }
    }
    Ok(())
}
