//! A pin: the words in it, and how the API and a file write it.

use crate::clock::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum PinMode {
    /// The block and all it links to (`max_depth` -1).
    #[default]
    Recursive,
    /// The one block (`max_depth` 0).
    Direct,
}

/// The kind of a pin. pinfold itself makes only [`PinType::Data`]; the others appear in imported states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum PinType {
    /// Ordinary content: `pin`.
    #[default]
    Data,
    /// Root of sharded content: `meta-pin`.
    Meta,
    /// DAG of shards: `clusterdag-pin`.
    ClusterDag,
    /// One shard: `shard-pin`.
    Shard,
}

/// Names of pin types on the wire.
pub const PIN_TYPES: [(PinType, &str); 4] = [
    (PinType::Data, "pin"),
    (PinType::Meta, "meta-pin"),
    (PinType::ClusterDag, "clusterdag-pin"),
    (PinType::Shard, "shard-pin"),
];

pub fn type_name(kind: PinType) -> &'static str {
    PIN_TYPES.iter().find(|(known, _)| *known == kind).map_or("pin", |(_, name)| name)
}

/// A pin as JSON. `Option`s that are `None` print `null`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PinJson {
    /// Fewest copies, -1 everywhere.
    #[serde(default)]
    pub replication_factor_min: i32,
    #[serde(default)]
    pub replication_factor_max: i32,
    #[serde(default)]
    pub name: String,
    /// `recursive` or `direct`.
    #[serde(default)]
    pub mode: String,
    /// Bytes.
    #[serde(default)]
    pub shard_size: u64,
    /// Never persisted.
    #[serde(default)]
    pub user_allocations: Option<Vec<String>>,
    /// Expiry; zero time for never.
    #[serde(default = "zero_time")]
    pub expire_at: Timestamp,
    /// `{}` in the answer of a POST, `null` from the state when empty.
    #[serde(default)]
    pub metadata: Option<BTreeMap<String, String>>,
    /// CID of the pin this one replaced.
    #[serde(default)]
    pub pin_update: Option<String>,
    /// `null` in the answer of a POST, `[]` from the state.
    #[serde(default)]
    pub origins: Option<Vec<String>>,
    pub cid: String,
    /// `pin`, `meta-pin`, `clusterdag-pin`, `shard-pin`.
    #[serde(rename = "type", default)]
    pub kind: String,
    /// Holders; `[]` for everywhere.
    #[serde(default)]
    pub allocations: Option<Vec<String>>,
    /// -1 recursive, 0 direct.
    #[serde(default = "recursive_depth")]
    pub max_depth: i32,
    /// Shard types only.
    #[serde(default)]
    pub reference: Option<String>,
    #[serde(default = "zero_time")]
    pub timestamp: Timestamp,
    /// Who asked for it by the pinning service API. ipfs-cluster has no such field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<PinRequestJson>,
    /// Whether nobody else pinned it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub only_requested: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PinRequestJson {
    /// As `GET /pins` of the pinning service API has it.
    pub requestid: String,
    #[serde(default)]
    pub name: String,
    /// Free key-values.
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// When it was made, with all its nanoseconds.
    pub created: Timestamp,
    /// Since when it is an older version of its name.
    #[serde(default = "zero_time", skip_serializing_if = "is_never")]
    pub replaced: Timestamp,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // serde passes it so
fn is_false(value: &bool) -> bool {
    !value
}

#[allow(clippy::trivially_copy_pass_by_ref)] // as above
fn is_never(time: &Timestamp) -> bool {
    time.is_zero()
}

fn zero_time() -> Timestamp {
    Timestamp::ZERO
}

fn recursive_depth() -> i32 {
    -1
}
