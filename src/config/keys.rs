//! The table: every key of service.json, with its type, default, meaning and effect.
//!
//! The defaults and the order are those of ipfs-cluster 1.x, so that its files load unchanged and a file
//! written here can go back. Keys of our own are in sections that ipfs-cluster lacks
//! (`ipfs_connector.embedded`, `api.gateway`, `notifications`), or optional. [`super::keys()`] lists the
//! table for the documentation and for the check for misspelt keys.
//!
//! A key that ipfs-cluster has and this program does not need is kept, with `NoEffect` and the reason;
//! setting such a key to something else than its default is answered with a warning.

use super::address;
use super::schema::{section, ConfigNode, KeyAt, KeyVisitor};
use super::setting::{
    ByteSize, Credentials, DiskMetric, ImportProfile, Network, Provide, Secret, SecretString, StorageLimit,
    WebhookFormat,
};
use libp2p::Multiaddr;
use pinfold_base::error::Result;
use pinfold_base::types::PublicScope;
use std::collections::BTreeMap;
use std::time::Duration;

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

fn texts(list: &[&str]) -> Vec<String> {
    list.iter().map(|s| (*s).to_owned()).collect()
}

/// Parses the table's default addresses.
fn at(list: &[&str]) -> Vec<Multiaddr> {
    list.iter().map(|s| s.parse().expect("the table's own addresses are multiaddresses")).collect()
}

/// The host name, which is the default peer name.
fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() {
        "pinfold".into()
    } else {
        name
    }
}

section! {
    /// Section `cluster`: who this peer is and how the cluster behaves.
    ClusterConfig {
        /// Display name of this peer.
        peername: String = host_name(), Shown("the host name");
        /// Shared secret of the cluster: only peers that know it can connect. Empty: any peer can.
        secret: Secret = Secret::NONE;
        /// Leave the cluster on every shutdown, instead of staying a member that is offline.
        leave_on_shutdown: bool = false;
        /// Where this peer listens for the others. Only TCP addresses are used.
        listen_multiaddress: Vec<Multiaddr> = at(&["/ip4/0.0.0.0/tcp/9096", "/ip4/0.0.0.0/udp/9096/quic"]);
        /// Addresses to announce instead of those of the network interfaces.
        announce_multiaddress: Vec<Multiaddr> = Vec::new(), List;
        /// Addresses never to announce.
        no_announce_multiaddress: Vec<Multiaddr> = Vec::new(), List, NoEffect("list the addresses to announce in announce_multiaddress");
        /// Relay connections for peers behind firewalls.
        enable_relay_hop: bool = true, Silent, NoEffect("peers connect directly, without relays");
        /// How many connections to keep.
        connection_manager: ConnectionManager = ConnectionManager::default();
        /// Limits on libp2p's use of resources.
        resource_manager: ResourceManager = ResourceManager::default();
        /// How metrics spread.
        pubsub: PubSub = PubSub::default();
        /// Timeout for a single attempt to connect to a peer.
        dial_peer_timeout: Duration = secs(3);
        /// How often to compare the shared state with this peer's records of its own pins, and to look for expired
        /// pins.
        state_sync_interval: Duration = secs(300);
        /// How often to compare the pins with the IPFS node, and to retry those that are missing or failed. The embedded
        /// node is compared only when its store has been opened. With the default, content that has never arrived is
        /// retried less and less often.
        pin_recover_interval: Duration = secs(720);
        /// Default minimum number of copies of a pin; -1: a copy on every peer.
        replication_factor_min: i32 = -1, Zero;
        /// Default maximum number of copies of a pin; -1: a copy on every peer.
        replication_factor_max: i32 = -1, Zero;
        /// How often a peer tells the others that it is alive.
        monitor_ping_interval: Duration = secs(15);
        /// How often to check the list of members for changes.
        peer_watch_interval: Duration = secs(5), Silent, NoEffect("membership changes go through the log and are \
            noticed immediately");
        /// How often to look for peers on the local network; "0s": never.
        mdns_interval: Duration = secs(10), Zero;
        /// Allocate pins only to trusted peers.
        pin_only_on_trusted_peers: bool = false, NoEffect("with Raft, every member is trusted");
        /// Allocate pins only to untrusted peers.
        pin_only_on_untrusted_peers: bool = false, NoEffect("with Raft, every member is trusted");
        /// Do not make new copies when a peer fails. `pinfold init` and `up` write false.
        disable_repinning: bool = true;
        /// Reject clients that want to pin, unpin, update or add through this peer. It still votes and holds content.
        follower_mode: bool = false, Optional;
        /// File with known peer addresses, relative to the folder.
        peerstore_file: String = "peerstore".into(), Optional;
        /// Addresses of peers to connect to, ending in `/p2p/<peer id>`.
        peer_addresses: Vec<Multiaddr> = Vec::new(), List;
        /// The founding set, as addresses ending in `/p2p/<peer id>`: these peers form a cluster together if all of
        /// them are fresh.
        peers: Vec<Multiaddr> = Vec::new(), Optional, List;
        /// Peers of an existing cluster, as addresses ending in `/p2p/<peer id>`: a fresh peer joins through one of
        /// them.
        bootstrap: Vec<Multiaddr> = Vec::new(), Optional, List;
        /// How often to check what an IPFS daemon has really pinned, and to restore pins that were removed there; "0s":
        /// at every pin_recover_interval.
        ipfs_sync_interval: Duration = Duration::ZERO, Optional, Zero;
        /// How long a peer may stay silent after its last ping has expired before its content is copied elsewhere, so
        /// that a reboot does not copy terabytes; "0s": no grace period.
        repin_grace: Duration = secs(30), Optional, Zero;
        /// How many older versions of one file to keep at most.
        versions_kept: u32 = 1_000, Optional, Zero, Unit("versions");
        /// How long older versions and removed files can be restored.
        versions_kept_for: Duration = secs(30 * 24 * 3_600), Optional, Zero;
        /// Absolute folders in which admins may schedule and restore backups.
        backup_places: Vec<String> = Vec::new(), Optional, List;
        /// Absolute folders in which disks for mirrors are mounted, for admins on the page.
        mirror_places: Vec<String> = Vec::new(), Optional, List;
    }
}

section! {
    /// Section `cluster.connection_manager`.
    ConnectionManager {
        /// Maximum number of connections; further ones are refused.
        high_water: u32 = 400, Unit("connections");
        /// Where trimming stops.
        low_water: u32 = 100, Unit("connections"), NoEffect("connections beyond high_water are refused, not trimmed");
        /// Connections younger than this are not trimmed.
        grace_period: Duration = secs(120), NoEffect("connections beyond high_water are refused, not trimmed");
    }
}

section! {
    /// Section `cluster.resource_manager`.
    ResourceManager {
        /// Whether libp2p limits its own use of resources.
        enabled: bool = true, NoEffect("every queue and buffer has a fixed limit");
        /// Memory limit for libp2p; 0: a quarter of the machine's memory.
        memory_limit_bytes: u64 = 0, Unit("bytes"), NoEffect("every queue and buffer has a fixed limit");
        /// File descriptor limit for libp2p; 0: half of the process's limit.
        file_descriptors_limit: u64 = 0, NoEffect("every queue and buffer has a fixed limit");
    }
}

section! {
    /// Section `cluster.pubsub`.
    PubSub {
        /// How long to remember messages.
        seen_messages_ttl: Duration = secs(1800), NoEffect("metrics are sent by direct calls");
        /// Time between two rounds of gossip.
        heartbeat_interval: Duration = secs(10), NoEffect("metrics are sent by direct calls");
        /// Number of neighbours in the mesh.
        d_factor: u32 = 4, NoEffect("metrics are sent by direct calls");
        /// Number of rounds to gossip about.
        history_gossip: u32 = 2, NoEffect("metrics are sent by direct calls");
        /// Number of rounds to keep.
        history_length: u32 = 6, NoEffect("metrics are sent by direct calls");
        /// Send this peer's own messages to every peer.
        flood_publish: bool = false, NoEffect("metrics are sent by direct calls");
    }
}

section! {
    /// Section `consensus.raft`. See [`RaftSection::timing`] for the two ways to write the times.
    RaftSection {
        /// The founding set by peer id, in addition to cluster.peers; addresses come from the peerstore or from mDNS.
        init_peerset: Vec<String> = Vec::new(), List;
        /// How long to wait for a leader, at startup and on each write.
        wait_for_leader_timeout: Duration = secs(15);
        /// Timeout for a call to another peer.
        network_timeout: Duration = secs(10);
        /// How many more leaders to try if a leader loses its leadership before it has committed a write. A leader that
        /// cannot be reached is retried for as long as network_timeout and wait_for_leader_timeout allow.
        commit_retries: u32 = 1, Zero, ZeroWhenMissing;
        /// Delay before a leader that did not accept a write is asked again; a different leader is asked immediately.
        commit_retry_delay: Duration = Duration::from_millis(200);
        /// How many old data folders to keep.
        backups_rotate: u32 = 6, Zero;
        /// Interval between the leader's heartbeats. A value above half of election_timeout, like ipfs-cluster's
        /// default of "1s", is taken as the time without a heartbeat before an election starts, and the interval is a
        /// fifth of it.
        heartbeat_timeout: Duration = secs(1);
        /// Minimum time without a leader before an election starts; the actual time is random, up to twice as long. An
        /// idle cluster sends about one heartbeat per election_timeout, and may take that much longer to notice a lost
        /// leader.
        election_timeout: Duration = secs(1);
        /// Maximum delay until a follower learns of a commit if the message about it was lost, in steps of a quarter of
        /// a heartbeat; normally it learns immediately.
        commit_timeout: Duration = Duration::from_millis(50);
        /// Maximum number of entries in one append message, which is also limited to 512 KiB.
        max_append_entries: u32 = 64, Unit("entries");
        /// How many log entries to keep for peers that were briefly offline.
        trailing_logs: u64 = 10240, Unit("entries");
        /// How often to check whether the log can be truncated; at four times snapshot_threshold it is truncated
        /// immediately.
        snapshot_interval: Duration = secs(120);
        /// How many entries must be obsolete before the log is truncated.
        snapshot_threshold: u64 = 8192, Unit("entries");
        /// How long beyond election_timeout a leader that hears from no majority stays leader: at most another
        /// election_timeout, which is also used if this value is not below heartbeat_timeout.
        leader_lease_timeout: Duration = Duration::from_millis(500);
        /// Folder for the data: an absolute path, or one relative to the configuration's folder.
        data_folder: String = "raft".into(), Optional;
        /// Key prefix in ipfs-cluster's datastore.
        datastore_namespace: String = "/r".into(), Optional, NoEffect("the state has its own database");
        /// Maximum number of voting members; any others replicate the log and do all other work.
        max_voters: u32 = 7, Optional;
        /// Make this peer a witness, the third vote for a home with two boards: it votes and keeps the log and the pin
        /// list, but holds no content and runs no IPFS node (ipfs_connector is ignored).
        witness: bool = false, Optional;
    }
}

/// Fastest heartbeat that a small board keeps up under load.
pub const MIN_HEARTBEAT: Duration = Duration::from_millis(20);

impl RaftSection {
    /// The effective heartbeat interval and minimum election timeout.
    ///
    /// In ipfs-cluster, `heartbeat_timeout` is how long a follower waits for a heartbeat (they are sent about
    /// ten times as often), so its files set it close to `election_timeout`. pinfold's files give the
    /// interval itself, well below the election timeout. The ratio tells them apart: a value above half the
    /// election timeout cannot be an interval.
    pub fn timing(&self) -> (Duration, Duration) {
        let (heartbeat, election) = if self.heartbeat_timeout.saturating_mul(2) <= self.election_timeout {
            (self.heartbeat_timeout, self.election_timeout)
        } else {
            (self.heartbeat_timeout / 5, self.election_timeout.max(self.heartbeat_timeout))
        };
        (heartbeat.max(MIN_HEARTBEAT), election.max(MIN_HEARTBEAT * 4))
    }

    /// The total time for which a leader stays in office without hearing from a majority.
    ///
    /// It is at least one election timeout: followers would not elect another leader sooner, and a brief disk
    /// stall must not cause an election. ipfs-cluster refuses a lease longer than its `heartbeat_timeout`, so
    /// that value maps to the longest lease that Raft allows here.
    pub fn lease(&self) -> Duration {
        let (_, election) = self.timing();
        let beyond = if self.leader_lease_timeout >= self.heartbeat_timeout {
            election
        } else {
            self.leader_lease_timeout.min(election)
        };
        election + beyond
    }
}

section! {
    /// Section `consensus.crdt`, for files that ipfs-cluster made for its other consensus: Raft runs under it, and
    /// peers that have it form one cluster by themselves.
    CrdtSection {
        /// Peers with the same name and secret form one cluster by themselves.
        cluster_name: String = "ipfs-cluster".into();
        /// Peers with which this one forms a cluster by itself, if they trust it too; "*": all. Every member may change the pins.
        trusted_peers: Vec<String> = texts(&["*"]), List;
        /// How writes are gathered.
        batching: CrdtBatching = CrdtBatching::default();
        /// How often to look for damage.
        repair_interval: Duration = secs(3600), NoEffect("pinfold always uses Raft");
        /// How often to announce heads.
        rebroadcast_interval: Duration = secs(60), Optional, NoEffect("pinfold always uses Raft");
        /// Metric that makes a peer count as a member.
        peerset_metric: String = "ping".into(), Optional, NoEffect("pinfold always uses Raft");
        /// Key prefix in ipfs-cluster's datastore.
        datastore_namespace: String = "/c".into(), Optional, NoEffect("pinfold always uses Raft");
    }
}

section! {
    /// Section `consensus.crdt.batching`.
    CrdtBatching {
        /// Maximum number of writes in a batch.
        max_batch_size: u32 = 0, NoEffect("writes are batched without delay");
        /// Maximum wait for a batch to fill.
        max_batch_age: Duration = Duration::ZERO, NoEffect("writes are batched without delay");
        /// Maximum number of waiting writes.
        max_queue_size: u32 = 50_000, Optional, NoEffect("writes are batched without delay");
    }
}

section! {
    /// Sections `api.restapi` and `api.pinsvcapi`: an HTTP API. Absent: off.
    RestApiConfig {
        /// Where to listen.
        http_listen_multiaddress: Vec<Multiaddr> = at(&["/ip4/127.0.0.1/tcp/9094"]);
        /// Certificate chain (PEM), relative to the folder; with ssl_key_file, the API accepts only TLS.
        ssl_cert_file: String = String::new(), Optional;
        /// Private key (PEM), relative to the folder.
        ssl_key_file: String = String::new(), Optional;
        /// Timeout for reading a request; "0s": no limit as long as it makes progress.
        read_timeout: Duration = Duration::ZERO, Zero;
        /// Timeout for reading the headers of a request.
        read_header_timeout: Duration = secs(5);
        /// Timeout for writing a response; "0s": no limit as long as it makes progress.
        write_timeout: Duration = Duration::ZERO, Zero;
        /// How long a connection may wait for its next request.
        idle_timeout: Duration = secs(120);
        /// Maximum size of a request's headers.
        max_header_bytes: u32 = 4096, Unit("bytes");
        /// Addresses of the API over libp2p.
        libp2p_listen_multiaddress: Vec<Multiaddr> = Vec::new(), Optional, NoEffect("the API is served over TCP only");
        /// Peer id of the API over libp2p.
        id: String = String::new(), Optional, NoEffect("the API is served over TCP only");
        /// Private key of the API over libp2p.
        private_key: SecretString = SecretString::default(), Optional, NoEffect("the API is served over TCP only");
        /// Users of this section only, with passwords (plain, or hashed by `pinfold hash-password`); implies require_login.
        basic_auth_credentials: Credentials = Credentials::default();
        /// Let other machines in only with a user or token, and only over TLS, with a certificate from the cluster unless one
        /// is configured. Nothing changes for programs on this machine.
        open_to_users: bool = false, Optional;
        /// Answer only private addresses and this board's own network. Set when an invitation opens the page.
        local_network_only: bool = false, Optional;
        /// A port that redirects to the open page, for the local network; 0: none. `pinfold open` sets 80 where the peer may use it.
        redirect_port: u32 = 0, Optional;
        /// Require a user or token from everyone, also from programs on this machine.
        require_login: bool = false, Optional;
        /// Users of this section who may only read; those listed in api.restapi may only read on every API.
        read_only_users: Vec<String> = Vec::new(), Optional, List;
        /// File for the access log; empty: the daemon's log.
        http_log_file: String = String::new();
        /// Headers to add to every response.
        headers: BTreeMap<String, Vec<String>> = BTreeMap::new();
        /// Origins whose web pages may call the API; "*": all, but only the calls that ipfs-cluster has; "same-origin":
        /// none.
        cors_allowed_origins: Vec<String> = texts(&["*"]), List;
        /// Methods that these pages may use.
        cors_allowed_methods: Vec<String> = texts(&["GET"]), List;
        /// Headers that these pages may send.
        cors_allowed_headers: Vec<String> = Vec::new(), List;
        /// Response headers that these pages may read.
        cors_exposed_headers: Vec<String> = texts(&["Content-Type", "X-Stream-Output", "X-Chunked-Output", "X-Content-Length"]), List;
        /// Whether these pages may send credentials.
        cors_allow_credentials: bool = true;
        /// How long browsers may cache these permissions; "0s": their own default.
        cors_max_age: Duration = Duration::ZERO, Zero;
        /// Let other machines in without a password: anyone who can reach the port controls the peer.
        open_to_network: bool = false, Optional;
        /// Additional host names (without port) to accept while no password is required, for example behind your own
        /// reverse proxy; "*": any. IP addresses and local names are always accepted.
        allowed_hosts: Vec<String> = Vec::new(), Optional, List;
        /// How long an interrupted upload from the web page can be resumed, and its result be fetched. Until then its
        /// blocks are kept, and a Kubo collects no garbage. No effect in `api.pinsvcapi`.
        upload_idle_timeout: Duration = secs(12 * 3600), Optional;
        /// Maximum number of connections; when it is reached, the one that has been idle longest is closed.
        max_connections: u32 = 512, Unit("connections"), Optional;
        /// Maximum number of connections from one address, except for this machine's loopback.
        max_connections_per_address: u32 = 128, Unit("connections"), Optional;
    }
}

impl RestApiConfig {
    /// The defaults of the pinning service API, which differ in the port.
    pub fn pinning_service() -> Self {
        RestApiConfig { http_listen_multiaddress: at(&["/ip4/127.0.0.1/tcp/9097"]), ..Self::default() }
    }

    /// Whether it speaks TLS.
    pub fn tls(&self) -> bool {
        !self.ssl_cert_file.is_empty()
    }
}

section! {
    /// Section `api.publicgateway`: public content for anyone, behind a proxy or tunnel that provides TLS. Absent: off.
    PublicGatewayConfig {
        /// Where to listen.
        http_listen_multiaddress: Vec<Multiaddr> = at(&["/ip4/127.0.0.1/tcp/8081"]);
        /// Where the Internet reaches this gateway, as in `https://ipfs.example.org`. The board announces it, and the page
        /// uses it for links.
        url: String = String::new(), Optional;
        /// Host names under which each CID has its own origin, as in `https://CID.ipfs.example.org`.
        subdomain_hosts: Vec<String> = Vec::new(), Optional, List;
        /// Maximum number of connections; when it is reached, the one that has been idle longest is closed.
        max_connections: u32 = 128, Unit("connections"), Optional;
    }
}

section! {
    /// Section `api.gateway`: content for browsers, read-only. Absent: off.
    GatewayConfig {
        /// Where to listen.
        http_listen_multiaddress: Vec<Multiaddr> = at(&["/ip4/127.0.0.1/tcp/8080"]);
        /// Host names under which each CID has its own origin, as in `http://CID.ipfs.localhost:8080`.
        subdomain_hosts: Vec<String> = texts(&["localhost"]), List;
        /// Timeout for fetching a block from another board. A disk that may be spinning up gets 45 s more.
        retrieval_timeout: Duration = secs(10);
        /// Serve only what this board's own IPFS node holds.
        no_fetch: bool = false, Optional;
        /// Certificate chain (PEM), relative to the folder; with ssl_key_file, the gateway accepts only TLS.
        ssl_cert_file: String = String::new(), Optional;
        /// Private key (PEM), relative to the folder.
        ssl_key_file: String = String::new(), Optional;
        /// Users of this section only, with passwords (plain, or hashed by `pinfold hash-password`); implies require_login.
        basic_auth_credentials: Credentials = Credentials::default(), Optional;
        /// Let other machines in only with a user or token, and only over TLS, with a certificate from the cluster unless one
        /// is configured. Nothing changes for programs on this machine.
        open_to_users: bool = false, Optional;
        /// Require a user or token from everyone, also from programs on this machine.
        require_login: bool = false, Optional;
        /// Let other machines in without a password: anyone who can reach the port can read all content whose CID they
        /// know.
        open_to_network: bool = false, Optional;
        /// File for the access log; empty: the daemon's log.
        http_log_file: String = String::new(), Optional;
        /// Timeout for reading the headers of a request.
        read_header_timeout: Duration = secs(5), Optional;
        /// Timeout for writing a response; "0s": no limit as long as it makes progress.
        write_timeout: Duration = Duration::ZERO, Zero, Optional;
        /// How long a connection may wait for its next request.
        idle_timeout: Duration = secs(120), Optional;
        /// Maximum size of a request's headers.
        max_header_bytes: u32 = 8192, Unit("bytes"), Optional;
        /// Maximum number of connections; when it is reached, the one that has been idle longest is closed.
        max_connections: u32 = 128, Unit("connections"), Optional;
        /// Maximum number of connections from one address, except for this machine's loopback.
        max_connections_per_address: u32 = 128, Unit("connections"), Optional;
    }
}

section! {
    /// Section `api.ipfsproxy`: looks like an IPFS daemon, pins in the cluster. Absent: off.
    IpfsProxyConfig {
        /// Where to listen.
        listen_multiaddress: Vec<Multiaddr> = at(&["/ip4/127.0.0.1/tcp/9095"]);
        /// The IPFS daemon that answers all other calls; no effect with the embedded node, which answers them itself.
        node_multiaddress: Vec<Multiaddr> = at(&["/ip4/127.0.0.1/tcp/5001"]);
        /// Connect to the daemon over TLS.
        node_https: bool = false, Optional;
        /// File for the access log; empty: the daemon's log.
        log_file: String = String::new();
        /// Timeout for reading a request; "0s": no limit as long as it makes progress.
        read_timeout: Duration = Duration::ZERO, Zero;
        /// Timeout for reading the headers of a request.
        read_header_timeout: Duration = secs(5);
        /// Timeout for writing a response; "0s": no limit as long as it makes progress.
        write_timeout: Duration = Duration::ZERO, Zero;
        /// How long a connection may wait for its next request.
        idle_timeout: Duration = secs(60);
        /// Maximum size of a request's headers.
        max_header_bytes: u32 = 4096, Unit("bytes");
        /// List a pin only once the cluster holds its content, as Kubo does. For an ipfs-cluster that uses this proxy as
        /// its IPFS node.
        only_held_pins: bool = false, Optional;
        /// Additional headers to copy from the daemon's responses.
        extract_headers_extra: Vec<String> = Vec::new(), Optional, List;
        /// Path to request from the daemon to get its headers.
        extract_headers_path: String = "/api/v0/version".into(), Optional;
        /// How long to cache the daemon's headers; "0s": forever.
        extract_headers_ttl: Duration = secs(300), Optional, Zero;
        /// Let other machines in without a password: anyone who can reach the port can pin and unpin.
        open_to_network: bool = false, Optional;
        /// Users of this section only, with passwords (plain, or hashed by `pinfold hash-password`); implies require_login.
        basic_auth_credentials: Credentials = Credentials::default(), Optional;
        /// Let other machines in only with a user or token, and only over TLS, with a certificate from the cluster unless one
        /// is configured. Nothing changes for programs on this machine.
        open_to_users: bool = false, Optional;
        /// Require a user or token from everyone, also from programs on this machine.
        require_login: bool = false, Optional;
        /// Additional host names (without port) to accept while no password is required, for example behind your own
        /// reverse proxy; "*": any. IP addresses and local names are always accepted.
        allowed_hosts: Vec<String> = Vec::new(), Optional, List;
        /// Maximum number of connections; when it is reached, the one that has been idle longest is closed.
        max_connections: u32 = 512, Unit("connections"), Optional;
        /// Maximum number of connections from one address, except for this machine's loopback.
        max_connections_per_address: u32 = 128, Unit("connections"), Optional;
    }
}

section! {
    /// Section `ipfs_connector.ipfshttp`: an IPFS daemon (Kubo) beside this peer.
    IpfsHttpConfig {
        /// Address of the daemon's RPC API.
        node_multiaddress: Vec<Multiaddr> = at(&["/ip4/127.0.0.1/tcp/5001"]);
        /// When to connect the IPFS nodes to each other, after startup and after a peer has joined; "0s": never.
        connect_swarms_delay: Duration = secs(30), Zero;
        /// Timeout for a simple request.
        ipfs_request_timeout: Duration = secs(300);
        /// How long a pin may go without progress.
        pin_timeout: Duration = secs(120);
        /// Timeout for unpinning.
        unpin_timeout: Duration = secs(3 * 3600);
        /// Timeout for a garbage collection.
        repogc_timeout: Duration = secs(24 * 3600);
        /// Measure the free space again after this many pins; 0: only at intervals.
        informer_trigger_interval: u32 = 0, Unit("pins"), Zero;
        /// Refuse to unpin.
        unpin_disable: bool = false, Optional;
        /// Credentials for the daemon's API (see its `API.Authorizations`): "bearer:TOKEN" or "basic:USER:PASSWORD";
        /// empty: none.
        api_auth: SecretString = SecretString::default(), Optional;
    }
}

section! {
    /// Section `ipfs_connector.embedded`: the IPFS node inside this process.
    EmbeddedSection {
        /// Folder for the blocks: an absolute path, for example on a separate disk, or one relative to the
        /// configuration's folder.
        data_folder: String = "ipfs".into();
        /// Where the node listens for other IPFS nodes.
        listen_multiaddress: Vec<Multiaddr> = at(&["/ip4/0.0.0.0/tcp/4001", "/ip6/::/tcp/4001"]);
        /// Addresses to announce instead of those of the network interfaces.
        announce_multiaddress: Vec<Multiaddr> = Vec::new(), Optional, List;
        /// Who may connect to `listen_multiaddress`: "private" (the nodes of this cluster) or "public" (any node, unless the
        /// key `public` is on). Neither contacts the public network.
        network: Network = Network::Private;
        /// Key file of the private network, relative to the folder; empty: the cluster provides the key.
        swarm_key_file: String = String::new();
        /// Maximum size of all blocks; when it is reached, no more are accepted. "disk": the whole disk except for a
        /// reserve, as `pinfold init` and `up` write it.
        storage_max: StorageLimit = StorageLimit::Limited(ByteSize(10_000_000_000));
        /// How long a pin may go without progress.
        pin_timeout: Duration = secs(120);
        /// When to connect the nodes to each other, after startup and after a peer has joined; "0s": never.
        connect_swarms_delay: Duration = secs(1), Zero;
        /// How often to remove unpinned blocks, if there may be any; "0s": only on request, and when the store is full.
        gc_interval: Duration = Duration::ZERO, Optional, Zero;
        /// How added files become blocks, with the CIDs of the Kubo profile of that name. Set it alike on all boards.
        import_profile: ImportProfile = ImportProfile::V0, Optional;
        /// What this board searches for, announces and serves on the public IPFS network. `pinfold public` and
        /// `pinfold private` set it. The keys below have no effect while it is "off".
        public: PublicScope = PublicScope::Off, Optional;
        /// Where the board listens for the public network.
        public_listen_multiaddress: Vec<Multiaddr> = at(&["/ip4/0.0.0.0/tcp/4002", "/ip6/::/tcp/4002"]), Optional;
        /// Addresses at which the board is known to be reachable from outside; empty: it finds out by itself.
        public_announce_multiaddress: Vec<Multiaddr> = Vec::new(), Optional, List;
        /// Nodes through which to enter the public network. A list with the first two defaults gets the other defaults too.
        bootstrap: Vec<Multiaddr> = at(&[
            "/dnsaddr/bootstrap.libp2p.io",
            "/ip4/104.131.131.82/tcp/4001/p2p/QmaCpDMGvV2BGHeYERUEnRQAwe3N8SzbUtfsmvsqQLuvuJ",
            "/dnsaddr/bootstrap.ipni.io",
        ]), Optional, List, Zero;
        /// Delegated routers (`/routing/v1`), asked for providers and names alongside the DHT.
        routers: Vec<String> = vec!["https://delegated-ipfs.dev".into(), "https://cid.contact".into()], Optional, List, Zero;
        /// Trustless gateways, asked for blocks that no provider sends.
        gateways: Vec<String> = vec!["https://trustless-gateway.link".into(), "https://4everland.io".into()], Optional, List, Zero;
        /// Somebody else's gateway, which the page uses for links to public content if no board has `api.publicgateway.url`.
        link_gateway: String = "https://4everland.io".into(), Optional;
        /// DNS servers for DNSLink and /dnsaddr, as IP or IP:PORT; empty: those of /etc/resolv.conf.
        dns_servers: Vec<String> = Vec::new(), Optional, List;
        /// Which CIDs of public content to announce: "roots", "files" (also each file and folder in them) or "all"
        /// (every block).
        provide: Provide = Provide::Roots, Optional;
        /// Answer other nodes' DHT lookups, and hold up to 4,096 of their records in memory. For small networks that have no
        /// other server.
        dht_server: bool = false, Optional;
        /// Do not ask the router to open the public port (NAT-PMP, UPnP, PCP).
        disable_port_mapping: bool = false, Optional;
        /// How often to renew the port mapping, retest reachability, and look up followed names.
        public_check_interval: Duration = secs(300), Optional;
        /// How many connections to the public network to keep open.
        public_max_connections: u32 = 64, Optional;
        /// How many new connections the board makes to the public network in a minute, and how many it accepts.
        new_connections_per_minute: u32 = 240, Optional;
        /// How much to send to the public network in a day (UTC); after that, nothing is served or announced.
        daily_upload: ByteSize = ByteSize(5_000_000_000), Optional, Zero;
    }
}

/// Section `ipfs_connector`: which IPFS node this peer works with.
#[derive(Clone, Debug, PartialEq)]
pub enum IpfsSection {
    /// A daemon over HTTP.
    Http(IpfsHttpConfig),
    /// The node inside this process.
    Embedded(EmbeddedSection),
}

impl Default for IpfsSection {
    fn default() -> Self {
        IpfsSection::Http(IpfsHttpConfig::default())
    }
}

impl ConfigNode for IpfsSection {
    /// Visits both variants as optional sections. The loader ensures that a file has only one; the key lister
    /// visits both and discards the values.
    fn visit<V: KeyVisitor>(&mut self, at: &KeyAt, _default: &Self, visitor: &mut V) -> Result<()> {
        let (mut http, mut embedded) = match self.clone() {
            IpfsSection::Http(section) => (Some(section), None),
            IpfsSection::Embedded(section) => (None, Some(section)),
        };
        http.visit(&at.field("ipfshttp", "", &[]), &None, visitor)?;
        embedded.visit(&at.field("embedded", "", &[]), &None, visitor)?;
        match (http, embedded) {
            (_, Some(section)) => *self = IpfsSection::Embedded(section),
            (Some(section), None) => *self = IpfsSection::Http(section),
            (None, None) => *self = IpfsSection::default(),
        }
        Ok(())
    }
}

section! {
    /// Section `pin_tracker.stateless`: how this peer makes its IPFS node agree.
    PinTrackerSection {
        /// How many pins to process at once. A pin that finds no block within a second keeps searching, but does not
        /// count while others are waiting.
        concurrent_pins: u32 = 10;
        /// Pins older than this wait until newer ones are done.
        priority_pin_max_age: Duration = secs(24 * 3600);
        /// Pins that have failed more often than this wait until the others are done.
        priority_pin_max_retries: u32 = 5;
        /// Maximum number of pins queued in memory, up to 10,000; the others wait on disk.
        max_pin_queue_size: u32 = 1_000_000, Optional;
    }
}

section! {
    /// Section `monitor.pubsubmon`: how a dead peer is noticed.
    MonitorSection {
        /// How often to check the metrics of the other peers.
        check_interval: Duration = secs(15);
    }
}

section! {
    /// Section `allocator.balanced`: who gets a pin.
    AllocatorSection {
        /// Metrics that decide where copies go, the most important first: "freespace", "reposize", "pinqueue",
        /// "numpin", or "tag:" and a name.
        allocate_by: Vec<String> = texts(&["tag:group", "freespace"]), List;
    }
}

section! {
    /// Section `informer`: what this peer tells the others about itself. A kind that is absent is not told.
    InformerSection {
        /// Disk.
        disk: Option<DiskInformer> = Some(DiskInformer::default());
        /// Queue.
        pinqueue: Option<PinQueueInformer> = Some(PinQueueInformer::default());
        /// Tags.
        tags: Option<TagsInformer> = Some(TagsInformer::default());
        /// Number of pins.
        numpin: Option<NumPinInformer> = None;
    }
}

section! {
    /// Section `informer.disk`.
    DiskInformer {
        /// How long a value is valid; it is sent twice as often.
        metric_ttl: Duration = secs(30);
        /// What to measure: "freespace" or "reposize".
        metric_type: DiskMetric = DiskMetric::FreeSpace;
    }
}

section! {
    /// Section `informer.tags`.
    TagsInformer {
        /// How long a value is valid; it is sent twice as often.
        metric_ttl: Duration = secs(30);
        /// Tags of this peer: copies are spread over peers with different values. Peers with the same `machine` count as one machine.
        tags: BTreeMap<String, String> = [("group".to_owned(), "default".to_owned())].into();
    }
}

section! {
    /// Section `informer.pinqueue`.
    PinQueueInformer {
        /// How long a value is valid; it is sent twice as often.
        metric_ttl: Duration = secs(30);
        /// Queue lengths are compared in steps of this size.
        weight_bucket_size: u64 = 100_000, Unit("pins");
    }
}

section! {
    /// Section `informer.numpin`.
    NumPinInformer {
        /// How long a value is valid; it is sent twice as often.
        metric_ttl: Duration = secs(10);
    }
}

section! {
    /// Section `observations.metrics`: figures for Prometheus.
    MetricsSection {
        /// Serve metrics at `/metrics`. `pinfold init` and `up` write true.
        enable_stats: bool = false;
        /// Where to serve them. They are numbers only; if other machines can reach the address, anyone can read them
        /// unless a password is set.
        prometheus_endpoint: Vec<Multiaddr> = at(&["/ip4/127.0.0.1/tcp/8888"]);
        /// How often to update the metrics that require reading all pins.
        reporting_interval: Duration = secs(30);
        /// Certificate chain (PEM), relative to the folder; with ssl_key_file, metrics are served only over TLS.
        ssl_cert_file: String = String::new(), Optional;
        /// Private key (PEM), relative to the folder.
        ssl_key_file: String = String::new(), Optional;
        /// Users of this section only, with passwords (plain, or hashed by `pinfold hash-password`); implies require_login.
        basic_auth_credentials: Credentials = Credentials::default(), Optional;
        /// Let other machines in only with a user or token, and only over TLS, with a certificate from the cluster unless one
        /// is configured. Nothing changes for programs on this machine.
        open_to_users: bool = false, Optional;
        /// Require a user or token from everyone, also from programs on this machine.
        require_login: bool = false, Optional;
        /// Additional host names (without port) to accept while only this machine can connect and no password is
        /// required; "*": any. IP addresses and local names are always accepted.
        allowed_hosts: Vec<String> = Vec::new(), Optional, List;
    }
}

section! {
    /// Section `observations.tracing`.
    TracingSection {
        /// Send traces.
        enable_tracing: bool = false, NoEffect("there is no tracing; use log levels for each facility instead");
        /// Where to send them.
        jaeger_agent_endpoint: Vec<Multiaddr> = at(&["/ip4/0.0.0.0/udp/6831"]), NoEffect("there is no tracing");
        /// Fraction of operations to trace.
        sampling_prob: f64 = 0.3, NoEffect("there is no tracing");
        /// Service name in the traces.
        service_name: String = "cluster-daemon".into(), NoEffect("there is no tracing");
    }
}

section! {
    /// Section `observations`.
    Observations {
        /// Figures.
        metrics: MetricsSection = MetricsSection::default();
        /// Traces.
        tracing: TracingSection = TracingSection::default();
    }
}

section! {
    /// Section `notifications`: who is told when something is wrong, and when it is well again. One board that has it is enough;
    /// of several, one tells. Absent: nobody is told.
    NotificationsSection {
        /// URL that receives each alert by POST; empty: none.
        webhook: SecretString = SecretString::default();
        /// Format of these requests: "json", or "ntfy" (plain text).
        webhook_format: WebhookFormat = WebhookFormat::Json;
        /// Program to run for each alert, with the text on standard input and the rest in `PINFOLD_` variables; empty:
        /// none.
        command: String = String::new();
        /// E-mail address that receives each alert, through the machine's `sendmail`; empty: none.
        mail_to: String = String::new();
        /// How long a problem must persist, or be resolved, before an alert is sent.
        delay: Duration = secs(180), Zero;
    }
}

impl NotificationsSection {
    /// Whether any recipient is configured.
    pub fn reaches_somebody(&self) -> bool {
        !(self.webhook.0.is_empty() && self.command.is_empty() && self.mail_to.is_empty())
    }
}

impl ClusterConfig {
    /// The listen addresses that can be used: those of TCP.
    pub fn listen_tcp(&self) -> Vec<Multiaddr> {
        self.listen_multiaddress.iter().filter(|a| address::is_tcp(a)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timing(heartbeat: u64, election: u64) -> (u64, u64) {
        let raft = RaftSection {
            heartbeat_timeout: Duration::from_millis(heartbeat),
            election_timeout: Duration::from_millis(election),
            ..RaftSection::default()
        };
        let (h, e) = raft.timing();
        (h.as_millis() as u64, e.as_millis() as u64)
    }

    #[test]
    fn times_of_both_kinds_of_files_are_understood() {
        assert_eq!(timing(1000, 1000), (200, 1000), "ipfs-cluster's default");
        assert_eq!(timing(5000, 5000), (1000, 5000), "ipfs-cluster over a WAN");
        assert_eq!(timing(100, 400), (100, 400), "our own default");
        assert_eq!(timing(500, 1000), (500, 1000));
        assert_eq!(timing(3000, 1000), (600, 3000), "an election never comes before the heartbeat");
        assert_eq!(timing(1, 1), (20, 80), "never faster than a board can keep up");
    }

    #[test]
    fn a_lease_lasts_between_one_and_two_election_timeouts() {
        let lease = |heartbeat: u64, election: u64, lease: u64| {
            let [heartbeat_timeout, election_timeout, leader_lease_timeout] =
                [heartbeat, election, lease].map(Duration::from_millis);
            let raft = RaftSection {
                heartbeat_timeout,
                election_timeout,
                leader_lease_timeout,
                ..RaftSection::default()
            };
            raft.lease().as_millis() as u64
        };
        assert_eq!(lease(1000, 1000, 500), 1500, "ipfs-cluster's default");
        assert_eq!(lease(1000, 1000, 1000), 2000, "the longest that can be written there");
        assert_eq!(lease(100, 400, 100), 800, "our own default: Raft's own limit");
        assert_eq!(lease(100, 400, 50), 450);
        assert_eq!(lease(5000, 5000, 1), 5001);
    }
}
