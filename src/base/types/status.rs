//! The state of a pin on each peer, and filters over it.

use crate::clock::Timestamp;
use crate::error::{Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// State of a pin on one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    Undefined,
    /// The peer could not be asked.
    ClusterError,
    PinError,
    UnpinError,
    Pinned,
    Pinning,
    Unpinning,
    /// Not in the state, not pinned.
    Unpinned,
    /// Held elsewhere, by design not here.
    Remote,
    PinQueued,
    UnpinQueued,
    /// A meta pin.
    Sharded,
    /// The state says pinned, IPFS says not.
    UnexpectedlyUnpinned,
}

impl Status {
    /// Every status with its name on the wire.
    pub const NAMES: [(Status, &'static str); 13] = [
        (Status::Undefined, "undefined"),
        (Status::ClusterError, "cluster_error"),
        (Status::PinError, "pin_error"),
        (Status::UnpinError, "unpin_error"),
        (Status::Pinned, "pinned"),
        (Status::Pinning, "pinning"),
        (Status::Unpinning, "unpinning"),
        (Status::Unpinned, "unpinned"),
        (Status::Remote, "remote"),
        (Status::PinQueued, "pin_queued"),
        (Status::UnpinQueued, "unpin_queued"),
        (Status::Sharded, "sharded"),
        (Status::UnexpectedlyUnpinned, "unexpectedly_unpinned"),
    ];

    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(s, _)| *s == self).map_or("undefined", |(_, n)| n)
    }

    fn bit(self) -> u16 {
        1 << (self as u16)
    }

    pub fn is_error(self) -> bool {
        matches!(self, Status::ClusterError | Status::PinError | Status::UnpinError)
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A set of statuses. [`StatusFilter::ALL`] (no filter given) matches everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusFilter(u16);

impl StatusFilter {
    pub const ALL: StatusFilter = StatusFilter(u16::MAX);

    pub fn only(status: Status) -> Self {
        StatusFilter(status.bit())
    }

    /// Parses a comma list of names, with the composites `error` and `queued`. Unknown names are ignored
    /// unless none is valid (as in ipfs-cluster); `undefined` alone is not a filter. Empty is all.
    ///
    /// # Errors
    /// `invalid filter value` when no name is valid.
    pub fn parse(text: &str) -> Result<Self> {
        if text.is_empty() {
            return Ok(Self::ALL);
        }
        let mut bits = 0;
        for name in text.split(',').map(str::trim) {
            match name {
                "error" => {
                    bits |= Status::ClusterError.bit() | Status::PinError.bit() | Status::UnpinError.bit()
                }
                "queued" => bits |= Status::PinQueued.bit() | Status::UnpinQueued.bit(),
                "undefined" => {}
                _ => bits |= Status::NAMES.iter().find(|(_, n)| *n == name).map_or(0, |(s, _)| s.bit()),
            }
        }
        if bits == 0 {
            return Err(Error::invalid("invalid filter value"));
        }
        Ok(StatusFilter(bits))
    }

    pub fn matches(self, status: Status) -> bool {
        self.0 & status.bit() != 0
    }
}

/// State of a pin on one peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PinInfo {
    /// The peer's name. This and what its IPFS node is are the same in each line of a listing.
    pub peername: Arc<str>,
    /// Its IPFS node, once known.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub ipfs_peer_id: Arc<str>,
    /// Addresses of that node, once known.
    #[serde(default, skip_serializing_if = "<[String]>::is_empty")]
    pub ipfs_peer_addresses: Arc<[String]>,
    pub status: Status,
    /// Since when.
    pub timestamp: Timestamp,
    pub error: String,
    pub attempt_count: u32,
    /// Whether it waits in the priority queue.
    pub priority_pin: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GlobalPinInfo {
    pub cid: String,
    pub name: String,
    /// Holders; `[]` everywhere, `null` unknown.
    pub allocations: Option<Vec<Arc<str>>>,
    pub origins: Option<Vec<String>>,
    pub created: Timestamp,
    /// As stored, `null` when empty.
    pub metadata: Option<BTreeMap<String, String>>,
    /// By peer id, sorted.
    pub peer_map: BTreeMap<Arc<str>, PinInfo>,
}
