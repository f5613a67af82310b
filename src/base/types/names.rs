//! Content by its names: what `GET /names` answers. ipfs-cluster has no such call.

use crate::clock::Timestamp;
use serde::{Deserialize, Serialize};

/// Something that is kept, under one of its names.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NamedContent {
    /// Free text; may be empty.
    pub name: String,
    pub cid: String,
    /// Bytes of it, as its first block says; `null` when nobody in reach has that.
    pub size: Option<u64>,
    /// Since when it is kept.
    pub created: Timestamp,
    /// Boards in reach that have it.
    pub copies: u16,
    /// Boards that are to have it.
    pub wanted: u16,
    /// `queued`, `pinning`, `pinned` or `failed`.
    pub status: String,
}

/// `GET /names`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NamedPage {
    /// How many there are from here on.
    pub count: usize,
    /// Newest first.
    pub results: Vec<NamedContent>,
}

/// One of the answers to `GET /names/WORD`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameMatch {
    /// The name; it may be the beginning of the word only, and what follows a path inside.
    pub name: String,
    pub cid: String,
    /// Since when it is kept.
    pub created: Timestamp,
}

/// What has a name, or had it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ContentVersion {
    pub cid: String,
    /// Since when it was kept.
    pub created: Timestamp,
    /// Since when another one has the name; `null` for the one that has it.
    pub replaced: Option<Timestamp>,
    /// As in [`NamedContent`].
    pub size: Option<u64>,
    pub copies: u16,
    pub wanted: u16,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LinkInfo {
    /// By which it is taken back.
    pub id: String,
    /// Where it is, at the address of any board.
    pub path: String,
    /// Where other machines can open it; absent while they cannot reach the board that answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    pub cid: String,
    /// Which part of that; empty for all of it.
    pub inside: String,
    pub name: String,
    pub made: Timestamp,
    pub until: Timestamp,
    /// Whether it shows the present content, and not one version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows: bool,
    /// Who created it, if they had logged in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// Whether it asks for a password.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub password: bool,
    /// Of an upload link, the bytes that it still accepts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upload: Option<u64>,
}
