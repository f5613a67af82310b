//! What a backup holds besides the pin list. These types are stored as JSON: a change that an older release
//! would misread needs a new [`FORMAT`].

use super::FolderTotals;
use crate::mirrors::SavedMirroring;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_state::public::NameKey;
use pinfold_state::roster::addresses::LinkProof;
use pinfold_state::roster::Roster;
use pinfold_state::tree::transfer::EntryRecord;
use pinfold_state::tree::{Entry, EntryId, LinkTerms, StoredCid};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The format of a manifest whose content is in archives shared by all backups in the folder. Older releases
/// would not find that content.
pub const FORMAT_WITH_SHARED_ARCHIVES: u32 = 3;
pub const FORMAT: u32 = 2;
/// The format of a backup without members, guests, scoped tokens and restricted links. Older releases would
/// lift their limits.
pub const FORMAT_WITHOUT_LIMITS: u32 = 1;

/// Refuses what a newer release wrote.
pub fn check_format(format: u32) -> Result<()> {
    if format <= FORMAT_WITH_SHARED_ARCHIVES {
        return Ok(());
    }
    Err(Error::version(format!(
        "the backup has format {format}, but pinfold {} reads only up to {FORMAT_WITH_SHARED_ARCHIVES}: upgrade pinfold",
        pinfold_base::VERSION
    )))
}

impl SnapshotInfo {
    pub(super) const UNFINISHED_RESTORE: &str = "unfinished_restore";

    /// Whether the cluster lacked files that an older backup has.
    pub fn is_during_restore(&self) -> bool {
        self.left_out.iter().any(|part| part.what == Self::UNFINISHED_RESTORE)
    }
}

/// The first line of the answer to `GET /backup`. The pin list follows, then the [`ExtraLine`]s.
#[derive(Serialize, Deserialize)]
pub struct BackupHeader {
    pub snapshot: SnapshotInfo,
    pub secrets: Option<SavedSecrets>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct SnapshotInfo {
    pub format: u32,
    /// The release of the board that took the snapshot.
    pub release: String,
    pub cluster: String,
    /// The ids that the cluster had before its recoveries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<String>,
    /// The log index at which the whole backup was read.
    pub applied: u64,
    pub taken: Timestamp,
    pub left_out: Vec<LeftOut>,
    pub sharing: SavedSharing,
    /// Private content that was deleted for good, and that the pins may still have. Backups before 0.42 do not say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<StoredCid>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct LeftOut {
    /// A machine-readable keyword.
    pub what: String,
    pub text: String,
}

impl LeftOut {
    pub fn new(what: &str, text: impl Into<String>) -> LeftOut {
        LeftOut { what: what.to_owned(), text: text.into() }
    }
}

/// What the cluster publishes, and the names that it follows. Public marks on pins are in the pin list.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct SavedSharing {
    pub links: Vec<SavedLink>,
    pub public: Vec<PublicEntry>,
    /// The folders that are offered to mirrors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offered: Vec<EntryId>,
    /// Whether boards may share all content.
    pub everything: Option<bool>,
    /// The highest sequence number seen for each followed IPNS name.
    pub followed: Vec<(String, u64)>,
    /// The cluster's name without `.local`, if a person has chosen it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floating: Option<std::net::IpAddr>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct SavedLink {
    pub id: u64,
    pub name: String,
    pub made: Timestamp,
    pub until: Timestamp,
    /// The pin that it shows, and the path in it. A link to a file has [`ExtraLine::Linked`] entries instead.
    pub pin: Option<(StoredCid, String)>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct PublicEntry {
    #[serde(default)]
    pub totals: Option<FolderTotals>,
    pub id: EntryId,
    pub path: String,
    pub cid: Option<StoredCid>,
    /// Whether everybody could read it. Backups before 0.40 do not say.
    #[serde(default)]
    pub was_common: bool,
    /// Its top-level folder. Backups before 0.40 do not say.
    #[serde(default)]
    pub top: Option<EntryId>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct SavedSecrets {
    pub roster: Roster,
    /// The keys of IPNS names.
    pub keys: BTreeMap<String, NameKey>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alerts: Option<pinfold_state::roster::Fingerprint>,
    #[serde(default, skip_serializing_if = "SavedMirroring::is_empty")]
    pub mirroring: SavedMirroring,
    /// What the fingerprints above refer to.
    pub vault: Vec<String>,
    /// The proofs in share link addresses, by link id. The cluster secret itself is never in a backup.
    pub addresses: BTreeMap<u64, LinkProof>,
}

impl SavedSecrets {
    /// Whether they differ in nothing but when tokens were last used, records last signed, and files last changed.
    pub fn is_like(&self, other: &SavedSecrets) -> bool {
        let unused = |secrets: &SavedSecrets| {
            let mut secrets = secrets.clone();
            secrets.roster.tokens.values_mut().for_each(|token| token.last_used = None);
            secrets.mirroring.clear_changing_parts();
            secrets
        };
        unused(self) == unused(other)
    }
}

/// A line for a part of the file tree that the pin list cannot represent.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExtraLine {
    /// Records of a tree without any pin, as `POST /tree` takes them.
    Tree(Vec<EntryRecord>),
    /// An entry of a share link, after that of its folder.
    Linked {
        /// Of the folder that the link follows.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        totals: Option<FolderTotals>,
        folder: EntryId,
        entry: Box<Entry>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        terms: Option<Box<LinkTerms>>,
        /// The entry's pins that only the tree claims.
        owns: Vec<StoredCid>,
    },
    /// A pin that nothing but share links keeps.
    OnlyLinked(StoredCid),
}

impl ExtraLine {
    /// Whether this is an extra line rather than a line of the pin list.
    pub fn is_line(line: &[u8]) -> bool {
        [&b"{\"tree\":"[..], b"{\"linked\":", b"{\"only_linked\":"]
            .iter()
            .any(|start| line.starts_with(start))
    }
}
