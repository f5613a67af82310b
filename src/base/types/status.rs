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
pub enum TrackerStatus {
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

impl TrackerStatus {
    /// Every status with its name on the wire.
    pub const NAMES: [(TrackerStatus, &'static str); 13] = [
        (TrackerStatus::Undefined, "undefined"),
        (TrackerStatus::ClusterError, "cluster_error"),
        (TrackerStatus::PinError, "pin_error"),
        (TrackerStatus::UnpinError, "unpin_error"),
        (TrackerStatus::Pinned, "pinned"),
        (TrackerStatus::Pinning, "pinning"),
        (TrackerStatus::Unpinning, "unpinning"),
        (TrackerStatus::Unpinned, "unpinned"),
        (TrackerStatus::Remote, "remote"),
        (TrackerStatus::PinQueued, "pin_queued"),
        (TrackerStatus::UnpinQueued, "unpin_queued"),
        (TrackerStatus::Sharded, "sharded"),
        (TrackerStatus::UnexpectedlyUnpinned, "unexpectedly_unpinned"),
    ];

    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(s, _)| *s == self).map_or("undefined", |(_, n)| n)
    }

    fn bit(self) -> u16 {
        1 << (self as u16)
    }

    pub fn is_error(self) -> bool {
        matches!(self, TrackerStatus::ClusterError | TrackerStatus::PinError | TrackerStatus::UnpinError)
    }
}

impl fmt::Display for TrackerStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A set of statuses. [`StatusFilter::ALL`] (no filter given) matches everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusFilter(u16);

impl StatusFilter {
    pub const ALL: StatusFilter = StatusFilter(u16::MAX);

    pub fn only(status: TrackerStatus) -> Self {
        StatusFilter(status.bit())
    }

    /// The pins that a holder should have, and does not.
    pub fn waiting() -> Self {
        use TrackerStatus::{PinError, PinQueued, Pinning, UnexpectedlyUnpinned};
        StatusFilter(PinQueued.bit() | Pinning.bit() | PinError.bit() | UnexpectedlyUnpinned.bit())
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
                    bits |= TrackerStatus::ClusterError.bit()
                        | TrackerStatus::PinError.bit()
                        | TrackerStatus::UnpinError.bit()
                }
                "queued" => bits |= TrackerStatus::PinQueued.bit() | TrackerStatus::UnpinQueued.bit(),
                "undefined" => {}
                _ => {
                    bits |= TrackerStatus::NAMES.iter().find(|(_, n)| *n == name).map_or(0, |(s, _)| s.bit())
                }
            }
        }
        if bits == 0 {
            return Err(Error::invalid("invalid filter value"));
        }
        Ok(StatusFilter(bits))
    }

    pub fn matches(self, status: TrackerStatus) -> bool {
        self.0 & status.bit() != 0
    }
}

/// State of a pin on one peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PinInfo {
    /// The peer's name. It and the IPFS fields are shared between all lines of a listing.
    pub peername: Arc<str>,
    /// Its IPFS node, once known.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub ipfs_peer_id: Arc<str>,
    /// Addresses of that node, once known.
    #[serde(default, skip_serializing_if = "<[String]>::is_empty")]
    pub ipfs_peer_addresses: Arc<[String]>,
    pub status: TrackerStatus,
    /// When it entered this status.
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
