//! A board on the public network, as the API and the other boards see it.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A pin with `true` under this key of its metadata is public.
pub const PUBLIC_KEY: &str = "pinfold.public";
/// The `/ipns/…` path that a pin follows.
pub const FOLLOW_KEY: &str = "pinfold.follow";
/// The metadata key of a replaced pin that names its successor.
pub const REPLACED_BY_KEY: &str = "pinfold.replaced-by";
/// The metadata key of an update's source, if that had added entries or an upper claim besides its plain pin.
pub const SUCCEEDS_KEY: &str = "pinfold.succeeds-pin";

/// What a board shares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PublicScope {
    #[default]
    Off,
    Marked,
    All,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PublicBoard {
    pub scope: PublicScope,
    /// Whether it can be reached from outside, in a sentence.
    pub reach: String,
    /// Its public addresses, with its public peer id; empty if it is unreachable.
    pub addresses: Vec<String>,
    /// The URL of its public gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
}

impl PublicBoard {
    /// Whether others have any way to fetch from it.
    pub fn is_reachable(&self) -> bool {
        !self.addresses.is_empty() || self.gateway.is_some()
    }
}

impl fmt::Display for PublicBoard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.scope {
            PublicScope::Off => f.write_str("private"),
            PublicScope::Marked => write!(f, "public (marked content): {}", self.reach),
            PublicScope::All => write!(f, "public (all content): {}", self.reach),
        }?;
        self.gateway.iter().try_for_each(|url| write!(f, "; its gateway is {url}"))
    }
}

/// `GET /public`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PublicStatus {
    pub board: PublicBoard,
    /// Whether the result of the first reachability test is still to come.
    pub testing: bool,
    pub connections: usize,
    /// Set if no way into the network works: a sentence that says so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offline: Option<String>,
    /// Pins and folders that are being served.
    pub roots: usize,
    /// Public pins that are here, but are not served because they have not passed the search for private files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unchecked: Option<usize>,
    /// CIDs whose closest DHT servers have received a record within the last day.
    pub announced: usize,
    /// CIDs that should be announced. One that is in several folders may count several times.
    pub to_announce: usize,
    /// Whether announcing has fallen so far behind that records expire.
    pub announce_behind: bool,
    /// How many the board can keep announced: an estimate for a network of 10,000 servers.
    pub announce_capacity: usize,
    /// The key of `ipfs_connector.embedded` that limits the capacity, if one does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub announce_limited_by: Option<String>,
    pub sent_today: u64,
    /// From peers, routers and gateways. Earlier releases do not count it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub received_today: Option<u64>,
    pub daily_upload: u64,
}
