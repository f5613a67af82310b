//! A board on the public IPFS network: a second host, with its own port and identity, beside the embedded
//! node's private one.
//!
//! | file | contents |
//! |---|---|
//! | `exposure` | which blocks may be served, and which searched for |
//! | `catalogue`, `copies` | from the cluster's public roots to those blocks; copies of what only private boards hold |
//! | `search`, `gateways`, `dag_stream` | finding providers and fetching from them, by Bitswap and by HTTP |
//! | `link_proof` | blocks from outside that link to private content |
//! | `announce` | sending and renewing provider records |
//! | `names`, `ipns`, `dns` | looking up and publishing names; their records; TXT queries |
//! | `routers`, `web` | delegated routing; the HTTP client |
//! | `own_gateway` | blocks, names and traffic of this board's public gateway |
//! | `entry` | entering the network without a bootstrap node |
//! | `reach` | port mapping and AutoNAT |
//! | `upkeep`, `probe` | connections and the daily limit; tests of the configured services |
//! | `saved_state`, `known_peers` | what survives a restart |
//!
//! The cluster decides what is public. This crate must never send a CID that was not declared public, or
//! dial a local address because a stranger named it. See decision 32.
//!
#![doc = include_str!("call-paths.md")]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod announce;
mod catalogue;
mod compat;
mod copies;
mod dag_stream;
mod dns;
mod entry;
mod exposure;
#[cfg(feature = "testing")]
#[path = "../../tests/fuzz/targets/strangers.rs"]
pub mod fuzz;
mod gateways;
pub mod ipns;
mod known_peers;
mod link_proof;
pub mod names;
mod own_gateway;
mod probe;
mod proven_files;
mod reach;
mod routers;
mod saved_state;
mod search;
mod upkeep;
mod web;

pub use catalogue::{PublicRoot, ReviewProgress};
pub use link_proof::PrivateLinks;
pub use own_gateway::not_public;
pub use probe::Probe;
pub use search::MirrorSearch;
pub use web::retry_after;

use bytes::Bytes;
use cid::Cid;
use futures::FutureExt as _;
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed, Notify};
use pinfold_base::types::{PublicBoard, PublicScope, PublicStatus};
use pinfold_config::{EmbeddedSection, Identity};
use pinfold_ipfs::embedded::bitswap::Bitswap;
use pinfold_ipfs::embedded::{EmbeddedNode, FetchPurpose, FetchSession, PublicSource, PROTOCOL_VERSION};
use pinfold_ipfs::unixfs::links_in_any_codec;
use pinfold_net::public::{ip_of, ConnectionLimiter, PublicHostState};
use pinfold_net::{self as net, Host, HostConfig, HostKeys};
use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::Duration;

const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Incoming connections beyond the configured number, until the least useful ones have been closed.
const SPARE_CONNECTIONS: usize = 16;

/// Whether the pin of this CID is public. Blocking.
pub type PublicPolicy = Box<dyn Fn(&Cid) -> bool + Send + Sync>;

/// What the node needs from other sections of service.json.
#[derive(Clone, Debug, Default)]
pub struct PublicOptions {
    /// The address of this board's public gateway.
    pub gateway_url: Option<String>,
    pub uses_mdns: bool,
}

pub struct PublicNode {
    pub settings: EmbeddedSection,
    /// Notified when [`PublicNode::review`] has something to do although the cluster's state is unchanged.
    pub stale: Arc<Notify>,
    options: PublicOptions,
    own_gateway: own_gateway::OwnGateway,
    /// Whether every way into the network has been tried once.
    has_tried_to_enter: AtomicBool,
    policy: PublicPolicy,
    link_proofs: link_proof::LinkProofs,
    node: EmbeddedNode,
    host: Host,
    limiter: Arc<ConnectionLimiter>,
    bitswap: Bitswap,
    web: web::WebClient,
    exposure: Arc<exposure::ExposedBlocks>,
    catalogue: Arc<catalogue::Catalogue>,
    copies: copies::PublicCopies,
    announcer: announce::Announcer,
    recent_dials: upkeep::RecentDials,
    memory: saved_state::SavedState,
    known_peers: known_peers::KnownPeers,
    searches: search::Searches,
    names: names::NameCache,
    reach: reach::State,
    is_closed: AtomicBool,
    tasks: Mutex<Vec<smol::Task<()>>>,
}

impl PublicNode {
    /// Joins the public network, until [`PublicNode::close`]. Nothing is served before the first
    /// [`PublicNode::review`].
    #[boxed]
    pub async fn open(
        settings: EmbeddedSection,
        options: PublicOptions,
        folder: PathBuf,
        node: EmbeddedNode,
        policy: PublicPolicy,
        private_links: PrivateLinks,
    ) -> Result<Arc<PublicNode>> {
        let limiter = Arc::new(ConnectionLimiter::new(settings.new_connections_per_minute as usize));
        settings.bootstrap.iter().filter_map(ip_of).for_each(|ip| limiter.allow((ip, 0).into()));
        let stale = Arc::new(Notify::default());
        let (provide, on_damage) = (settings.provide, stale.clone());
        let (keypair, catalogue, memory, journal, known_peers, proven) = runtime::unblock(move || {
            let (memory, legacy_records) = saved_state::SavedState::load(&folder);
            (
                Identity::of_node(&folder),
                catalogue::Catalogue::new(&folder, provide, on_damage),
                memory,
                announce::Journal::load(&folder, legacy_records),
                known_peers::KnownPeers::load(&folder),
                proven_files::ProvenFiles::load(&folder),
            )
        })
        .await;
        let config = HostConfig {
            listen_key: "ipfs_connector.embedded.public_listen_multiaddress",
            keypair: keypair?,
            keys: HostKeys::default(),
            listen: settings.public_listen_multiaddress.clone(),
            announce: Vec::new(),
            agent: node.agent().to_owned(),
            protocol_version: PROTOCOL_VERSION.to_owned(),
            dial_timeout: DIAL_TIMEOUT,
            mdns: None,
            max_connections: settings.public_max_connections as usize + SPARE_CONNECTIONS,
        };
        let strangers = PublicHostState {
            limiter: limiter.clone(),
            backlog: Arc::default(),
            validator: ipns::may_replace,
        };
        let catalogue = Arc::new(catalogue?);
        let host = Host::start_among(config, Some(&strangers)).await?;
        let exposure = Arc::new(exposure::ExposedBlocks::new(node.clone(), catalogue.clone()));
        let public_node = Arc::new(PublicNode {
            bitswap: Bitswap::start(host.clone(), exposure.clone())?,
            web: web::WebClient::new(
                limiter.clone(),
                settings.routers.iter().chain(&settings.gateways).chain(&options.gateway_url),
            ),
            reach: reach::State::new(&host)?,
            copies: copies::PublicCopies::default(),
            announcer: announce::Announcer::new(journal),
            recent_dials: upkeep::RecentDials::default(),
            searches: search::Searches::default(),
            names: names::NameCache::default(),
            is_closed: AtomicBool::new(false),
            tasks: Mutex::default(),
            own_gateway: own_gateway::OwnGateway::default(),
            link_proofs: link_proof::LinkProofs::new(private_links, proven),
            has_tried_to_enter: AtomicBool::new(false),
            options,
            settings,
            stale,
            catalogue,
            policy,
            node,
            host,
            limiter,
            exposure,
            memory,
            known_peers,
        });
        let tasks = [
            upkeep::stay_connected(public_node.clone()).boxed(),
            upkeep::trim(public_node.clone()).boxed(),
            upkeep::account(public_node.clone()).boxed(),
            reach::watch(public_node.clone()).boxed(),
            announce::announce_new_keys(public_node.clone()).boxed(),
            announce::sweep(public_node.clone()).boxed(),
            announce::stay_findable(public_node.clone()).boxed(),
            copies::run(public_node.clone()).boxed(),
        ];
        public_node.tasks.lock().extend(tasks.map(runtime::spawn));
        public_node.node.attach(Some(public_node.clone()));
        Ok(public_node)
    }

    #[boxed]
    pub async fn close(self: &Arc<Self>) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.node.attach(None);
        self.bitswap.close();
        self.tasks.lock().clear();
        self.copies.retain(&HashSet::new());
        // Unmap first, while the host still knows its port.
        self.unmap().await;
        self.note_peers();
        self.host.close().await;
        self.save().await;
        self.save_peers().await;
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Whether this is attached to `node`. The embedded node is replaced when its disk comes back.
    pub fn is_on(&self, node: &EmbeddedNode) -> bool {
        self.node.is(node)
    }

    /// Connects to an address that the owner named, which may be a local one.
    #[boxed]
    pub async fn connect(&self, address: Multiaddr) -> Result<PeerId> {
        if let Some(socket) = net::socket_of(&address.iter().take(2).collect()) {
            self.limiter.allow(socket);
        }
        self.enter_by(&address).await
    }

    pub fn status(&self, scope: PublicScope) -> PublicStatus {
        let (reach, id) = (self.reach.verdict(), self.host.peer_id());
        let addresses = reach.addresses().iter().map(|address| format!("{address}/p2p/{id}")).collect();
        let (today, connections) = (self.traffic_today(), self.host.connected().len());
        let (announce_capacity, limited_by) = self.announce_capacity();
        PublicStatus {
            board: PublicBoard {
                scope,
                reach: reach.to_string(),
                addresses,
                gateway: self.options.gateway_url.clone(),
            },
            offline: (connections == 0 && self.has_tried_to_enter.load(Ordering::Relaxed))
                .then(|| reach::ReachVerdict::Offline.to_string()),
            announce_behind: self.catalogue.to_announce() > 0
                && !self.advertised().is_empty()
                && self.announcer.is_behind(),
            testing: reach == reach::ReachVerdict::Testing,
            connections,
            roots: self.catalogue.roots(),
            unchecked: Some(self.catalogue.unchecked()).filter(|count| *count > 0),
            announced: self.announcer.journal.count(Timestamp::now().secs),
            to_announce: self.catalogue.to_announce(),
            announce_capacity,
            announce_limited_by: limited_by.map(str::to_owned),
            sent_today: today.sent,
            received_today: Some(today.received),
            daily_upload: self.settings.daily_upload.0,
        }
    }

    pub fn has_announced(&self, cid: &Cid) -> bool {
        self.announcer.journal.contains(announce::position_of(&cid.hash().to_bytes()), Timestamp::now().secs)
    }
}

impl PublicSource for PublicNode {
    fn search(self: Arc<Self>, purpose: FetchPurpose) -> Arc<dyn FetchSession> {
        Arc::new(search::SearchHandle::new(self, purpose))
    }

    fn bitswap_for(&self, root: &Cid) -> Option<Bitswap> {
        (!self.is_closed() && (self.policy)(root)).then(|| self.bitswap.clone())
    }

    fn needs_proof(&self, cid: &Cid, block: &Bytes) -> bool {
        !self.unproven(links_in_any_codec(cid, block)).is_ok_and(|links| links.is_empty())
    }

    fn was_read(&self, cid: &Cid, block: &Bytes) {
        self.exposure.reveal_links(cid, block);
    }

    fn was_pinned(&self) {
        self.stale.notify();
    }
}
