//! What the services need of service.json.

use crate::Informer;
use pinfold_config::{ContentKeys, EmbeddedSection, PeerFolder};
use std::path::PathBuf;
use std::time::Duration;

/// Settings, from `cluster`, `allocator`, `monitor` and `informer` of service.json.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// Default fewest copies.
    pub replication_min: i32,
    /// Default most copies.
    pub replication_max: i32,
    /// Between two pings; a ping lives twice as long.
    pub ping_interval: Duration,
    /// Between two looks for expired metrics.
    pub check_interval: Duration,
    /// Metric names that allocation goes by, in order.
    pub allocate_by: Vec<String>,
    /// What this peer measures and tells about itself.
    pub informers: Vec<Informer>,
    /// After so many pins the disk is measured out of turn; 0: never.
    pub informer_trigger: u32,
    /// Whether copies of the dead are made anew.
    pub repin: bool,
    /// How long a peer may be silent beyond its last ping before it counts as dead.
    pub repin_grace: Duration,
    /// There while this peer is drained.
    pub drained_file: PathBuf,
    /// When the IPFS daemons are first connected with each other; `None`: never.
    pub connect_swarms: Option<Duration>,
    /// Between two looks for expired pins (the leader's task).
    pub state_sync_interval: Duration,
    /// How many older versions of a name are kept …
    pub versions_kept: u32,
    /// … and for how long.
    pub versions_kept_for: Duration,
    /// Whether this peer is a witness: it votes and holds no content.
    pub witness: bool,
    /// Whether clients may change no pins here.
    pub follower: bool,
    /// The keys to the content that this peer knows.
    pub content_keys: ContentKeys,
    pub folder: PeerFolder,
    /// Runs this executable again, to decode a picture.
    pub own_program: fn() -> std::process::Command,
    /// The embedded node's section as it was at the start; `None` without such a node.
    pub public: Option<Box<EmbeddedSection>>,
}
