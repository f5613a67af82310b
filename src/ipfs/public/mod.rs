//! A board on the public IPFS network: a second host, with its own port and identity, beside the embedded node's private one.
//!
//! | file | contents |
//! |---|---|
//! | `exposure` | which blocks may be served, and which searched for |
//! | `catalogue`, `copies` | from the cluster's public roots to those blocks; copies of what only private boards hold |
//! | `search`, `gateways` | finding providers and fetching from them, by Bitswap and by HTTP |
//! | `announce` | provider records |
//! | `names`, `ipns`, `dns` | looking up and publishing names; their records; TXT queries |
//! | `routers`, `web` | delegated routing; the HTTP client |
//! | `reach` | port mapping and AutoNAT |
//! | `upkeep`, `memory` | connections and the daily limit; what survives a restart |
//!
//! The cluster decides what is public. This room must never send a CID that was not declared public, or dial a local address
//! because a stranger named it. See decision 32.

mod announce;
mod catalogue;
mod copies;
mod dns;
mod exposure;
#[cfg(feature = "testing")]
#[path = "../../../tests/fuzz/targets/strangers.rs"]
pub mod fuzz;
mod gateways;
pub mod ipns;
mod memory;
pub mod names;
mod reach;
mod routers;
mod search;
mod upkeep;
mod web;

pub use catalogue::Offer;

use crate::embedded::bitswap::Bitswap;
use crate::embedded::{Embedded, Fetch, Outside, Purpose, PROTOCOL_VERSION};
use bytes::Bytes;
use cid::Cid;
use futures::FutureExt as _;
use libp2p::Multiaddr;
use parking_lot::Mutex;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, Bell};
use pinfold_base::types::{PublicBoard, PublicStatus, Scope};
use pinfold_config::{EmbeddedSection, Identity};
use pinfold_net::strangers::{ip_of, Gate, Strangers};
use pinfold_net::{self as net, Host, HostConfig, Keys};
use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::Duration;

const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Incoming connections beyond the configured number, until the least useful ones have been closed.
const SPARE_CONNECTIONS: usize = 16;

/// Whether the pin of this CID is public. Blocks.
pub type Policy = Box<dyn Fn(&Cid) -> bool + Send + Sync>;

pub struct World {
    pub settings: EmbeddedSection,
    /// Rings when [`World::review`] has something to do although the cluster's state is unchanged.
    pub stale: Bell,
    policy: Policy,
    node: Embedded,
    host: Host,
    gate: Arc<Gate>,
    bitswap: Bitswap,
    web: web::Web,
    exposure: Arc<exposure::Exposure>,
    catalogue: catalogue::Catalogue,
    copies: copies::Copies,
    announcements: announce::Queue,
    memory: memory::Memory,
    searches: search::Searches,
    names: names::Cache,
    reach: reach::State,
    is_closed: AtomicBool,
    tasks: Mutex<Vec<smol::Task<()>>>,
}

impl World {
    /// Joins the public network, until [`World::close`]. Nothing is served before the first [`World::review`].
    pub async fn open(
        settings: EmbeddedSection,
        folder: PathBuf,
        node: Embedded,
        policy: Policy,
    ) -> Result<Arc<World>> {
        let gate = Arc::new(Gate::new(settings.new_connections_per_minute as usize));
        settings.bootstrap.iter().filter_map(ip_of).for_each(|ip| gate.allow((ip, 0).into()));
        let (keypair, memory) =
            runtime::unblock(move || (Identity::of_node(&folder), memory::Memory::load(&folder))).await;
        let config = HostConfig {
            listen_key: "ipfs_connector.embedded.public_listen_multiaddress",
            keypair: keypair?,
            keys: Keys::default(),
            listen: settings.public_listen_multiaddress.clone(),
            announce: Vec::new(),
            agent: node.agent().to_owned(),
            protocol_version: PROTOCOL_VERSION.to_owned(),
            dial_timeout: DIAL_TIMEOUT,
            mdns: None,
            max_connections: settings.public_max_connections as usize + SPARE_CONNECTIONS,
        };
        let strangers =
            Strangers { gate: gate.clone(), backlog: Arc::default(), validator: ipns::may_replace };
        let host = Host::start_among(config, Some(&strangers)).await?;
        let exposure = Arc::new(exposure::Exposure::new(node.clone()));
        let world = Arc::new(World {
            bitswap: Bitswap::start(host.clone(), exposure.clone())?,
            web: web::Web::new(gate.clone(), settings.routers.iter().chain(&settings.gateways)),
            reach: reach::State::new(&host)?,
            stale: Bell::default(),
            catalogue: catalogue::Catalogue::default(),
            copies: copies::Copies::default(),
            announcements: announce::Queue::default(),
            searches: search::Searches::default(),
            names: names::Cache::default(),
            is_closed: AtomicBool::new(false),
            tasks: Mutex::default(),
            settings,
            policy,
            node,
            host,
            gate,
            exposure,
            memory,
        });
        let tasks = [
            upkeep::stay_connected(world.clone()).boxed(),
            upkeep::trim(world.clone()).boxed(),
            upkeep::account(world.clone()).boxed(),
            reach::watch(world.clone()).boxed(),
            announce::run(world.clone()).boxed(),
            copies::run(world.clone()).boxed(),
        ];
        world.tasks.lock().extend(tasks.map(runtime::spawn));
        world.node.attach(Some(world.clone()));
        Ok(world)
    }

    pub async fn close(self: &Arc<Self>) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.node.attach(None);
        self.bitswap.close();
        self.tasks.lock().clear();
        self.copies.retain(&HashSet::new());
        // While the host still knows its port.
        self.unmap().await;
        self.host.close().await;
        self.save().await;
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Whether it still works on this node, which is replaced when its disk comes back.
    pub fn is_on(&self, node: &Embedded) -> bool {
        self.node.is(node)
    }

    /// Connects to an address that the owner named, which may be a local one.
    pub async fn connect(&self, address: Multiaddr) -> Result<()> {
        if let Some(socket) = net::socket_of(&address) {
            self.gate.allow(socket);
        }
        self.host.connect_addr(address).await.map(drop)
    }

    pub fn status(&self, scope: Scope) -> PublicStatus {
        let (reach, id) = (self.reach.verdict(), self.host.peer_id());
        let addresses = reach.addresses().iter().map(|address| format!("{address}/p2p/{id}")).collect();
        PublicStatus {
            board: PublicBoard { scope, reach: reach.to_string(), addresses },
            testing: reach == reach::Verdict::Testing,
            connections: self.host.connected().len(),
            roots: self.catalogue.len(),
            announced: self.memory.announced(),
            sent_today: self.sent_today(),
            daily_upload: self.settings.daily_upload.0,
        }
    }
}

impl Outside for World {
    fn search(self: Arc<Self>, purpose: Purpose) -> Arc<dyn Fetch> {
        Arc::new(search::Handle::new(self, purpose))
    }

    fn was_read(&self, cid: &Cid, block: &Bytes) {
        self.exposure.reveal_links(cid, block);
    }

    fn was_pinned(&self) {
        self.stale.ring();
    }
}
