//! Whose backups a folder has, and the record of those that a cluster has taken over.

use super::manifest::{read_json, to_json, unfinished_cluster, BackupPart, ContentCoverage, Manifest};
use super::retention::{BackupOwner, KeptBackup};
use crate::cli::archives::names_in;
use pinfold_base::durable::write_private;
use pinfold_base::error::Result;
use pinfold_base::text::counted;
use pinfold_cluster::backup::SnapshotInfo;
use pinfold_state::transfer::BackupRotation;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

const TAKEN_OVER: &str = "taken-over.json";

/// The owner's permission for one cluster to rotate backups that it has not made.
#[derive(Serialize, Deserialize)]
pub struct TakeOver {
    by: String,
    /// Each backup's cluster, by its number, since a number is used again after the newest backup is dropped.
    backups: BTreeMap<u64, Option<String>>,
}

impl TakeOver {
    /// Records that the cluster `by` may rotate these backups, and the folder's unfinished ones, which get the
    /// next numbers.
    pub fn record(folder: &Path, by: &str, mut backups: BTreeMap<u64, Option<String>>) -> Result<()> {
        for _ in names_in(folder)?.iter().filter_map(|name| unfinished_cluster(name)) {
            backups.insert(backups.last_key_value().map_or(1, |(newest, _)| newest.saturating_add(1)), None);
        }
        write_private(&folder.join(TAKEN_OVER), &to_json(&TakeOver { by: by.to_owned(), backups })?)
    }

    /// A record that cannot be read permits nothing.
    fn load(folder: &Path) -> Option<TakeOver> {
        read_json(&File::open(folder.join(TAKEN_OVER)).ok()?).ok()
    }
}

/// The backups of a folder, oldest first, as the cluster of `snapshot` sees them. A backup without a readable
/// manifest may be anybody's.
pub fn backups_in(folder: &Path, snapshot: &SnapshotInfo) -> Result<Vec<KeptBackup>> {
    let is_own_id = |id: &String| *id == snapshot.cluster || snapshot.ancestors.contains(id);
    let taken = TakeOver::load(folder).filter(|record| is_own_id(&record.by));
    let describe = |list: PathBuf| {
        let (number, manifest) = (BackupPart::number_of_list(&list)?, Manifest::of_list(&list));
        let with_content = manifest.as_ref().filter(|manifest| manifest.content == ContentCoverage::Saved);
        let lacking = with_content.map(|manifest| manifest.unavailable);
        let has_everybody = manifest
            .as_ref()
            .is_some_and(|manifest| manifest.snapshot.left_out.iter().all(|part| part.what != "private"));
        let cluster = manifest.map(|manifest| manifest.snapshot.cluster);
        let owner = if cluster.as_ref().is_some_and(is_own_id) {
            BackupOwner::Own
        } else if taken.as_ref().is_some_and(|record| record.backups.get(&number) == Some(&cluster)) {
            BackupOwner::TakenOver
        } else {
            BackupOwner::Other
        };
        Some(KeptBackup { number, cluster, owner, lacking, has_everybody })
    };
    Ok(BackupRotation::of(folder)?.all().filter_map(describe).collect())
}

/// The lists of the backups that are never rotated, oldest first.
pub fn lists_of_others(folder: &Path, backups: &[KeptBackup]) -> Vec<PathBuf> {
    let others = backups.iter().filter(|backup| backup.owner == BackupOwner::Other);
    others.map(|backup| folder.join(BackupPart::List.name(backup.number))).collect()
}

/// The start of a sentence that points those lists out; `None` if there are none.
pub fn describe_others(lists: &[PathBuf]) -> Option<String> {
    let (count, newest) = (counted(lists.len(), "backup"), lists.last()?.display());
    Some(format!("the folder also has {count} of another or an unknown cluster, the newest being {newest}"))
}
