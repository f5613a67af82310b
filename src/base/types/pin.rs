//! Pin modes and types, and the JSON form of a pin in the API and in files.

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
    /// Minimum number of copies; -1 means everywhere.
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
    /// `{}` in the response to a POST, `null` from the state when empty.
    #[serde(default)]
    pub metadata: Option<BTreeMap<String, String>>,
    /// CID of the pin this one replaced.
    #[serde(default)]
    pub pin_update: Option<String>,
    /// `null` in the response to a POST, `[]` from the state.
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
    /// Its pinning-service requests. ipfs-cluster has no such field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<PinRequestJson>,
    /// Whether the CID has no plain pin.
    #[serde(default, skip_serializing_if = "is_false")]
    pub only_requested: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PinRequestJson {
    /// The id that the pinning service API lists in `GET /pins`.
    pub requestid: String,
    #[serde(default)]
    pub name: String,
    /// Arbitrary key-value pairs.
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// Creation time, with nanosecond precision.
    pub created: Timestamp,
    /// When a newer version took over its name.
    #[serde(default = "zero_time", skip_serializing_if = "is_never")]
    pub replaced: Timestamp,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // serde passes a reference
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
