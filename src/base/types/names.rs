//! Responses of `GET /names`, which lists content by name. ipfs-cluster has no such call.

use crate::clock::Timestamp;
use serde::{Deserialize, Serialize};

/// Stored content under one of its names.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NamedContent {
    /// Free text; may be empty.
    pub name: String,
    pub cid: String,
    /// Size in bytes according to the root block, or `null` if no reachable board has that block.
    pub size: Option<u64>,
    /// When it was added.
    pub created: Timestamp,
    /// Reachable boards that have it.
    pub copies: u16,
    /// Boards that should have it.
    pub wanted: u16,
    /// `queued`, `pinning`, `pinned` or `failed`.
    pub status: String,
    /// The copies and the status are those of a folder's first entries only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sampled: bool,
}

/// `GET /names`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NamedPage {
    /// The number of results on this and all later pages.
    pub count: usize,
    /// Newest first.
    pub results: Vec<NamedContent>,
}

/// One of the answers to `GET /names/WORD`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameMatch {
    /// The matching name. If it is only a prefix of the word, the rest is a path inside the content.
    pub name: String,
    pub cid: String,
    /// When it was added.
    pub created: Timestamp,
}

/// The current or an earlier version of a name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ContentVersion {
    pub cid: String,
    /// When it was added.
    pub created: Timestamp,
    /// When it was replaced, or `null` for the current version.
    pub replaced: Option<Timestamp>,
    /// As in [`NamedContent`].
    pub size: Option<u64>,
    pub copies: u16,
    pub wanted: u16,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LinkInfo {
    /// The id used to revoke the link.
    pub id: String,
    /// The link's URL path, valid on any board.
    pub path: String,
    /// Where other machines can open it; absent while they cannot reach the board that answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    pub cid: String,
    /// The shared path below `cid`, or empty for all of it.
    pub inside: String,
    pub name: String,
    pub made: Timestamp,
    pub until: Timestamp,
    /// Whether the link shows the current content instead of a fixed version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows: bool,
    /// Who created it, if they had logged in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// Whether it asks for a password.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub password: bool,
    /// For an upload link, the bytes that it still accepts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upload: Option<u64>,
}
