//! The verbs of the product: pin, unpin, update, add, status, recover, peers, leave.
//!
//! [`Cluster`] is what every API and the daemon talk to. It decides (with the allocator), proposes (to
//! consensus), asks the other peers (by RPC) and merges their answers in bounded memory. It holds no state of
//! its own that is not replicated, measured or in flight. Reads are local and may be a moment old; writes
//! are answered when a majority has them durably.

pub mod accounts;
mod add;
mod amend;
mod at_risk;
pub mod backup;
mod bulk;
mod clocks;
mod content;
pub mod content_key;
mod copies;
mod figures;
pub mod files;
mod following;
pub mod founding;
#[cfg(feature = "testing")]
#[path = "../../tests/fuzz/targets/calls.rs"]
pub mod fuzz;
mod garbage;
mod holders;
mod holding;
mod informers;
mod joining;
mod leave;
mod links;
pub mod monitor;
pub mod notices;
mod options;
mod overview;
mod peers;
mod pins;
mod placement;
mod public;
mod recent;
mod repin;
mod repos;
mod requests;
mod rpc;
mod scrub;
mod standing;
mod status;
mod telling;
mod time;
mod trust;
mod twins;
mod users;
mod vault;
mod version;
mod versions;
mod whereabouts;
mod witness;

pub use add::{AddOptions, AddPart, PartKind, Preserve, MAX_DEPTH as MAX_FOLDERS, MAX_ENTRIES};
pub use at_risk::{FileAtRisk, RiskFilter};
pub use bulk::{Imported, Planned, Refused};
pub use copies::{ContentHealth, Group, Named, StoreOf};
pub use following::{Follower, Happening, Place, Start, MAX_FOLLOWERS};
pub use holding::Holding;
pub use informers::{Informer, Measure};
pub use joining::{join, JoinReply, JoinRequest};
pub use options::{Keep, PinOptions};
pub use overview::{names, things, Attention, Concern, Overview};
pub use public::Target;
pub use repin::{MoveProgress, PeerShare};
pub use scrub::{BoardScrub, ScrubStatus};
pub use standing::{RequestStatus, Stand};
pub use trust::{Door, Introduction, Welcome};
pub use witness::join as join_as_witness;

use crate::accounts::Accounts;
use crate::monitor::{Monitor, Told};
use libp2p::PeerId;
use parking_lot::{Mutex, MutexGuard};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::Bell;
use pinfold_base::types::{Alert, Bandwidth, Metric, Version};
use pinfold_config::{ContentKeys, EmbeddedSection, Folder};
use pinfold_ipfs::Ipfs;
use pinfold_net::rpc::Rpc;
pub use pinfold_raft::journal::Expired;
use pinfold_raft::Consensus;
use pinfold_state::store::StateStore;
use pinfold_tracker::Tracker;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long one peer may take to answer one question; then it counts as unreachable.
const PEER_TIMEOUT: Duration = Duration::from_secs(15);
/// What the peers speak with each other, as `GET /id` says it.
pub const RPC_PROTOCOL: &str = pinfold_net::rpc::PROTOCOL;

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
    pub folder: Folder,
    /// The embedded node's section as it was at the start; `None` without such a node.
    pub public: Option<Box<EmbeddedSection>>,
}

struct Readings {
    monitor: Mutex<Monitor>,
    started: Instant,
}

impl Default for Readings {
    fn default() -> Self {
        Readings { monitor: Mutex::default(), started: Instant::now() }
    }
}

impl Readings {
    fn lock(&self) -> MutexGuard<'_, Monitor> {
        self.monitor.lock()
    }

    /// Monotonic milliseconds, the monitor's clock.
    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}

/// Everything a [`Cluster`] works with.
pub struct Parts {
    pub me: PeerId,
    pub name: String,
    /// Calls to the other peers.
    pub rpc: Rpc,
    pub consensus: Consensus,
    /// The replicated state, for reading.
    pub state: Arc<dyn StateStore>,
    pub accounts: Arc<Accounts>,
    pub tracker: Tracker,
    /// This peer's IPFS node.
    pub ipfs: Arc<dyn Ipfs>,
    pub settings: ClusterSettings,
}

/// Handle to the running cluster peer; clone is cheap.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
}

struct Inner {
    parts: Parts,
    readings: Arc<Readings>,
    /// Members that have not heard all of our metrics, and are told.
    missed: Mutex<BTreeMap<PeerId, telling::Missed>>,
    /// The calls that metrics travel on, while they are not in use.
    metrics_calls: Mutex<BTreeMap<PeerId, pinfold_net::rpc::Call>>,
    /// Rings when a member told of an IPFS node that is new to us: it need not wait for the next round.
    new_node: Bell,
    repin: repin::Shared,
    /// Uploads share it, a collection of an IPFS daemon that knows nothing of them takes it.
    uploads: Arc<smol::lock::RwLock<()>>,
    /// Cloned by every upload that this peer is storing.
    receiving: Arc<()>,
    /// The earliest expiry of all pins (`None`: no pin has one) as of this applied index.
    next_expiry: Mutex<Option<(u64, Option<Timestamp>)>>,
    /// What people know from our notices.
    told: Mutex<Option<Told>>,
    last_look: smol::lock::Mutex<Option<recent::Look>>,
    /// When a certificate of our HTTP APIs ends, if that is soon; Unix time.
    certificate_ends: Mutex<Option<i64>>,
    undelivered: Mutex<String>,
    followers: following::Followers,
    tasks: Mutex<Vec<smol::Task<()>>>,
    lanes: amend::Lanes,
    locks: files::LockTable,
    proposed: vault::Proposed,
    public: public::State,
    scrubber: scrub::Scrubber,
}

impl std::ops::Deref for Inner {
    type Target = Parts;
    fn deref(&self) -> &Parts {
        &self.parts
    }
}

impl Cluster {
    /// Starts answering the other peers, measuring, and looking after expired pins.
    pub fn start(parts: Parts) -> Cluster {
        let repin = repin::Shared::new(parts.settings.drained_file.clone());
        let cluster = Cluster {
            inner: Arc::new(Inner {
                repin,
                scrubber: scrub::Scrubber::new(parts.settings.folder.path()),
                parts,
                readings: Arc::default(),
                missed: Mutex::default(),
                metrics_calls: Mutex::default(),
                new_node: Bell::default(),
                uploads: Arc::default(),
                receiving: Arc::default(),
                next_expiry: Mutex::new(None),
                told: Mutex::default(),
                last_look: smol::lock::Mutex::default(),
                certificate_ends: Mutex::default(),
                undelivered: Mutex::default(),
                followers: following::Followers::default(),
                tasks: Mutex::new(Vec::new()),
                lanes: amend::Lanes::default(),
                locks: files::LockTable::default(),
                proposed: vault::Proposed::default(),
                public: public::State::default(),
            }),
        };
        cluster.wish_public(cluster.inner.settings.public.clone());
        rpc::answer(&cluster);
        garbage::tell(&cluster);
        let tasks = informers::start(&cluster);
        cluster.inner.tasks.lock().extend(tasks);
        cluster
    }

    /// Stops measuring; calls that are under way end by their own limits.
    pub async fn stop(&self) {
        let tasks: Vec<_> = self.inner.tasks.lock().drain(..).collect();
        for task in tasks {
            task.cancel().await;
        }
        self.leave_world().await;
    }

    pub fn me(&self) -> PeerId {
        self.inner.me
    }

    /// `GET /version`.
    pub fn version(&self) -> Version {
        Version { version: pinfold_base::VERSION.into() }
    }

    /// Whether clients may change pins at this peer; its duties in the cluster are another thing.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Conflict`] in the words of ipfs-cluster, which programs look for.
    fn check_writable(&self) -> Result<()> {
        if !self.inner.settings.follower {
            return Ok(());
        }
        Err(Error::conflict("this peer is configured to be in follower mode. Write operations are disabled"))
    }

    pub fn accounts(&self) -> &Arc<Accounts> {
        &self.inner.accounts
    }

    pub fn consensus(&self) -> &Consensus {
        &self.inner.consensus
    }

    pub fn metric_names(&self) -> Vec<String> {
        self.inner.readings.lock().names()
    }

    /// Last valid metric of each current member, sorted by peer.
    pub fn metrics(&self, name: &str) -> Vec<Metric> {
        let readings = &self.inner.readings;
        readings.lock().metrics(name, &self.member_ids(), readings.now_ms(), Timestamp::now())
    }

    /// Newest first.
    pub fn alerts(&self) -> Vec<Alert> {
        self.inner.readings.lock().alerts()
    }

    /// Bytes by protocol since the start.
    pub fn bandwidth(&self) -> BTreeMap<String, Bandwidth> {
        let (total_in, total_out) = self.inner.rpc.host().bandwidth();
        let seconds = self.inner.readings.started.elapsed().as_secs_f64().max(1.0);
        let entry = Bandwidth {
            total_in,
            total_out,
            rate_in: total_in as f64 / seconds,
            rate_out: total_out as f64 / seconds,
        };
        BTreeMap::from([(RPC_PROTOCOL.to_string(), entry)])
    }

    fn member_ids(&self) -> Vec<PeerId> {
        self.inner.consensus.members().into_iter().map(|m| m.peer_id).collect()
    }

    /// The name of a member: replicated, else as its last ping said.
    fn peer_name(&self, peer: &PeerId) -> String {
        let members = self.inner.consensus.members();
        members.into_iter().find(|m| m.peer_id == *peer).map(|m| m.name).unwrap_or_default()
    }
}
