//! The results of adding content.

use serde::{Deserialize, Serialize};

/// One line of `POST /add`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AddedOutput {
    /// Path as uploaded; empty for the wrapping folder.
    pub name: String,
    /// CID; `null` in progress lines.
    pub cid: Option<String>,
    /// Bytes so far (progress lines).
    #[serde(default, skip_serializing_if = "is_zero")]
    pub bytes: u64,
    /// Cumulative DAG size.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub size: u64,
    /// Where the blocks went.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allocations: Vec<String>,
    /// Where a root went in the file tree. ipfs-cluster has no such field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// On the line of a root. ipfs-cluster has no such field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shortfall: Option<Shortfall>,
    /// On the line of a root: the entries that got a numbered name in the file tree. ipfs-cluster has no such
    /// field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub renamed: Vec<RenamedPath>,
}

/// A path that was already in use, and the one used instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenamedPath {
    pub from: String,
    pub to: String,
}

impl RenamedPath {
    /// Maximum renames reported per root.
    pub const MAX: usize = 1_000;
}

/// An upload reached fewer boards than its number of copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    pub boards: usize,
    pub wanted: usize,
}

impl Shortfall {
    /// The HTTP header that reports it.
    pub const HEADER: &str = "x-pinfold-copies";
}

impl std::fmt::Display for Shortfall {
    /// Formats the header's value.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.boards, self.wanted)
    }
}

fn is_zero(n: &u64) -> bool {
    *n == 0
}
