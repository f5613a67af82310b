//! The file tree as the REST API shows it. ipfs-cluster has none.

use crate::clock::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Not;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessLevel {
    #[default]
    None,
    Read,
    Write,
}

/// Something that a caller may do with a file or folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FileAction {
    /// Add to it, share it, or restore it.
    Write,
    /// Rename it, and with `Manage`, change who may use it.
    Rename,
    /// Move or remove it.
    Remove,
    /// Change its settings, or delete it for good.
    Manage,
}

/// Who may use a top-level folder, by folded user name. Part of the replicated state: a new field means a new
/// format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FolderAccess {
    /// May write, and is the only user who may change this, or move or remove the folder.
    pub owner: Option<String>,
    pub users: BTreeMap<String, AccessLevel>,
    pub others: AccessLevel,
}

impl FolderAccess {
    /// The owner of a removed user's folders. No user name can contain a colon.
    pub const NOBODY: &str = ":removed";

    /// The prefix of token names in `users`.
    pub const TOKEN: &str = "token:";

    /// Whether its owner was removed, which leaves it to the admins.
    pub fn is_ownerless(&self) -> bool {
        self.owner.as_deref() == Some(FolderAccess::NOBODY)
    }
}

/// A file, folder or symbolic link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FileInfo {
    /// In search results, the path from the folder that was searched.
    pub name: String,
    /// Empty for a folder whose CID would have to be computed.
    pub cid: String,
    /// For a folder, the total size of its files.
    pub size: u64,
    /// `file`, `directory` or `symlink`.
    pub kind: String,
    pub modified: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// How many files a folder has, at any depth.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<FolderAccess>,
    /// Whether a preview was uploaded for it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub preview: bool,
}

/// `GET /files/PATH?format=stat`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FileStat {
    #[serde(flatten)]
    pub info: FileInfo,
    pub path: String,
    /// Its own or inherited number of copies; -1 means every board.
    pub copies: i32,
    /// How many boards an upload to it waits for, if that is set on it or above it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<u16>,
    /// Seconds for which what is removed here can be restored. Releases before 0.13 send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<u64>,
    /// Bytes in Removed that count towards its quota, because an append-only token removed them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<u64>,
    /// Bytes of previews that count towards its quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previews: Option<u64>,
    /// Whether the folder's permissions let the caller change it.
    pub writable: bool,
    /// For a folder, about how many bytes still fit into it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free: Option<u64>,
    /// Whether it is marked public, or in a folder that is.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub public: bool,
    /// With `copies=true`, the actual and the wanted number of copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<(u16, u16)>,
    /// With `in-reach=true`, how many wanted copies `stored` leaves out, because their boards do not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_of_reach: Option<u16>,
    /// With `in-reach=true`, whether some files have no copy on the boards that answer.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub has_lost: bool,
    /// Messages about the side effects of a change of settings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RemovedFile {
    pub id: String,
    /// Where it was.
    pub path: String,
    pub kind: String,
    pub size: u64,
    pub removed: Timestamp,
    /// When it is deleted for good.
    pub until: Timestamp,
    /// Whether something else took its name.
    pub replaced: bool,
    /// Whether it was unpinned, and so can be restored only until garbage is collected.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub unpinned: bool,
    /// Whether it is a copy left by a move that hid the original from some users or shortened its retention.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub moved: bool,
    /// Who moved it, if they had logged in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// With `can=true`, what the caller may do with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub can: Option<Vec<FileAction>>,
}

/// The effect of unpinning a CID that files also use: the `unpinned` field of the response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnpinOutcome {
    /// Whether a plain pin ended.
    pub pin: bool,
    /// How many requests of the pinning service ended.
    pub requests: usize,
    /// The paths of added entries, whose content the next garbage collection frees.
    pub files: Vec<String>,
    /// The paths of entries that are in Removed with their content.
    pub removed: Vec<String>,
    /// Whether the CID is still on the pin list because of files, or of an upper cluster.
    pub still_kept: bool,
    /// Whether an upper cluster has pinned it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub upper_pin: bool,
    /// The ids of the share links that keep it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<String>,
    /// Whether only those links keep it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub only_links: bool,
}

/// `GET /removed`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RemovedPage {
    pub count: u64,
    /// Total size in bytes, counting one copy of each.
    pub size: u64,
    /// The most recent ones, newest first.
    pub results: Vec<RemovedFile>,
}

/// `POST /rewind/PATH`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewindReport {
    /// Files and folders that are back in their places.
    pub restored: u64,
    /// Files that went to Removed.
    pub removed: u64,
    /// In a dry run, the first of those changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<RewindStep>,
    /// The first of the paths that cannot be rewound.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<SkippedPath>,
    /// The number of steps and skipped paths that are not listed.
    #[serde(default)]
    pub unlisted: u64,
    /// Whether something comes back although the folder, or one in it, is public, linked or offered.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub shared: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewindStep {
    /// `restore`, `move` or `remove`.
    pub action: String,
    pub path: String,
    /// Where a moved entry is now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedPath {
    pub path: String,
    pub reason: String,
}
