//! The libp2p host: who can reach whom, and over what.
//!
//! One [`Host`] is one libp2p swarm on our own TCP transport (`transport`): optional pre-shared key,
//! encryption, yamux, identify, ping, and raw streams by protocol name. The cluster runs one host (protocols
//! `/pinfold/rpc/1`, `/pinfold/raft/1`), the embedded IPFS node another (Bitswap). [`rpc::Rpc`] adds calls,
//! streams, limits and authorisation on top of a host. The crate knows nothing of Raft or pins.
//!
//! # Invariants
//! - Connections, frames and calls under way are bounded, and every call has a time limit.
//! - Calls with content take a connection of their own (`bulk`).
//! - Only members may make a call, unless it is declared open.
//! - Every failure to reach a peer becomes one plain sentence that names the address and the likely cause.
//!
//! # Tasks
//! One for each host drives its swarm; each connection and each incoming call has its own.

mod address_book;
mod behaviour;
mod bulk;
mod compat;
mod discovery;
mod endpoints;
mod errors;
pub mod guest;
mod handshake;
mod handshakes;
mod hello;
pub mod interfaces;
mod keepalive;
pub mod keys;
pub mod lan;
mod lanes;
mod psk;
pub mod public;
pub mod rpc;
mod sealed;
pub mod shared_name;
mod streams;
mod swarm;
mod transport;
mod version;
mod websocket;

pub use keys::{AdmissionPolicy, HostKeys, Key, KeyScope, Keyring};
pub use transport::{multiaddr, socket_of};

use futures::channel::oneshot;
use lanes::Lane;
use libp2p::core::upgrade::Version;
use libp2p::core::Transport;
use libp2p::swarm::ConnectionId;
use libp2p::{Multiaddr, PeerId, Swarm};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use public::{Backlog, Dht, DhtCommand, DhtQuery, DhtResult, PublicHostState};
use std::sync::Arc;
use std::time::{Duration, Instant};
use swarm::{Shared, SwarmCommand};

/// How long a starting host waits for its wildcard listeners to learn the machine's addresses.
const LISTEN_WAIT: Duration = Duration::from_secs(2);
/// Extra time beyond the dial limits that a caller waits for the swarm's reply.
const REPLY_SLACK: Duration = Duration::from_secs(2);
/// Streams that one connection may be negotiating at once; more wait in the multiplexer.
const NEGOTIATING_STREAMS: usize = 256;
/// DHT results buffered per query.
const DHT_RESULT_QUEUE: usize = 64;

/// A raw bidirectional byte stream to a peer (futures-io `AsyncRead + AsyncWrite`).
pub type Stream = libp2p::Stream;

#[derive(Clone)]
pub struct HostConfig {
    pub keypair: libp2p::identity::Keypair,
    pub keys: HostKeys,
    /// TCP addresses to listen on (port 0 is allowed).
    pub listen: Vec<Multiaddr>,
    /// Where they are configured, for error messages.
    pub listen_key: &'static str,
    /// Addresses to advertise. If empty, the listen addresses are advertised.
    pub announce: Vec<Multiaddr>,
    /// Identify's agent string, `pinfold/0.1.0`.
    pub agent: String,
    /// Identify's protocol version string.
    pub protocol_version: String,
    /// Limit for one dial, transport and handshakes included.
    pub dial_timeout: Duration,
    /// Find peers with the same service name by multicast DNS every so often; `None` is off.
    pub mdns: Option<(String, Duration)>,
    /// Maximum established connections. Further incoming ones are refused.
    pub max_connections: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerInfo {
    /// The remote address, without `/p2p/…`.
    pub address: Option<Multiaddr>,
    pub outgoing: bool,
    /// Our address as it reports it.
    pub sees_us_at: Option<std::net::IpAddr>,
    /// Its agent string; empty before identify.
    pub agent: String,
    /// Protocols it speaks, sorted; empty before identify.
    pub protocols: Vec<String>,
}

/// Why a peer could not be reached.
#[derive(Clone, Debug)]
pub struct DialFailure {
    pub error: Error,
    /// The two sides probably disagree about the cluster secret.
    pub secrets_differ: bool,
}

impl From<Error> for DialFailure {
    fn from(error: Error) -> Self {
        DialFailure { error, secrets_differ: false }
    }
}

/// What happens on a host. Slow subscribers lose the oldest events.
#[derive(Clone, Debug)]
pub enum HostEvent {
    /// First connection to a peer is up.
    Connected(PeerId),
    /// Last connection to a peer is gone.
    Disconnected(PeerId),
    /// Identify told us about a peer.
    Identified {
        peer: PeerId,
        /// Its advertised listen addresses.
        addresses: Vec<Multiaddr>,
        agent: String,
        protocols: Vec<String>,
    },
    /// mDNS found a peer, which still needs the secret to connect.
    Discovered(PeerId, Vec<Multiaddr>),
    /// Our own addresses changed.
    AddressesChanged,
}

/// A running swarm. Clone is cheap; the swarm ends when [`Host::close`] is called or the last clone is
/// dropped.
#[derive(Clone)]
pub struct Host {
    inner: Arc<Inner>,
}

struct Inner {
    peer: PeerId,
    announce: Vec<Multiaddr>,
    dial_timeout: Duration,
    shared: Arc<Shared>,
    registry: streams::StreamRegistry,
    traffic: Arc<transport::Traffic>,
    commands: async_channel::Sender<SwarmCommand>,
    keys: HostKeys,
    backlog: Option<Arc<Backlog>>,
}

impl Host {
    /// Starts the swarm and waits until every listen address is bound. An error names the address, the cause
    /// and the fix. Non-TCP addresses, such as the QUIC one in ipfs-cluster's defaults, are skipped with a
    /// warning if there is at least one TCP address.
    #[boxed]
    pub async fn start(config: HostConfig) -> Result<Host> {
        Host::start_among(config, None).await
    }

    /// Like [`Host::start`]. With `strangers`, the host joins the public network.
    #[boxed]
    pub async fn start_among(config: HostConfig, strangers: Option<&PublicHostState>) -> Result<Host> {
        let (limiter, backlog) = strangers.map(|all| (all.limiter.clone(), all.backlog.clone())).unzip();
        let peer = config.keypair.public().to_peer_id();
        let traffic = Arc::new(transport::Traffic::new(limiter.clone()));
        let mut handshake =
            handshake::Handshake::new(&config.keypair, config.keys.clone(), config.dial_timeout)?;
        handshake.backlog.clone_from(&backlog);
        let transport = transport::TcpTransport::new(config.dial_timeout, traffic.clone())
            .map_err(handshake::HandshakeError::Tcp)
            .and_then(move |socket, point| handshake.run(socket, point))
            .map_err(|error| error.into_inner())
            .boxed();
        let registry = streams::StreamRegistry::default();
        let behaviour = behaviour::Behaviour::new(&config, registry.clone(), strangers);
        let mut settings = libp2p::swarm::Config::with_executor(|task| runtime::spawn(task).detach())
            .with_idle_connection_timeout(behaviour::idle_timeout(strangers.is_some()))
            .with_max_negotiating_inbound_streams(NEGOTIATING_STREAMS)
            // Saves a round trip per stream; see `Host::open` for the consequences.
            .with_substream_upgrade_protocol_override(Version::V1Lazy);
        if strangers.is_some() {
            // A stranger may name any number of addresses, and each attempt takes an entry in the router's
            // table.
            settings = settings.with_dial_concurrency_factor(std::num::NonZeroU8::MIN);
        }
        let mut swarm = Swarm::new(transport, behaviour, peer, settings);
        for address in &config.announce {
            swarm.add_external_address(address.clone());
        }

        let (tcp, other): (Vec<_>, Vec<_>) = config.listen.into_iter().partition(transport::is_listenable);
        let mut listeners = Vec::new();
        for address in &tcp {
            let bound = swarm.listen_on(address.clone());
            listeners.push(bound.map_err(|error| errors::listen(address, config.listen_key, &error))?);
        }
        for address in other {
            let unsupported = libp2p::core::transport::TransportError::MultiaddrNotSupported(address.clone());
            let error = errors::listen(&address, config.listen_key, &unsupported);
            if listeners.is_empty() {
                return Err(error);
            }
            log::warn!("{error}; continuing without it");
        }

        let (shared, wakeups) = Shared::new();
        config.keys.subscribe(&shared);
        if let Some(backlog) = &backlog {
            backlog.host.get_or_init(|| Arc::downgrade(&shared));
        }
        let (commands, orders) = async_channel::bounded(swarm::COMMAND_QUEUE);
        let mut task = swarm::SwarmTask {
            swarm,
            commands: orders,
            wakeups,
            shared: shared.clone(),
            registry: registry.clone(),
            discovery: None,
            mdns: config.mdns.filter(|(_, interval)| !interval.is_zero()),
            keys: config.keys.clone(),
            announce: config.announce.clone(),
            max_connections: config.max_connections,
            dials: swarm::DialState::default(),
            dht: limiter.map(Dht::new),
            backlog: backlog.clone(),
        };
        task.await_listeners(&listeners, LISTEN_WAIT).await;
        task.discover();
        runtime::spawn(task.run()).detach();
        let inner = Inner {
            peer,
            announce: config.announce,
            dial_timeout: config.dial_timeout,
            shared,
            registry,
            traffic,
            commands,
            keys: config.keys,
            backlog,
        };
        Ok(Host { inner: Arc::new(inner) })
    }

    pub fn peer_id(&self) -> PeerId {
        self.inner.peer
    }

    /// Addresses others can dial, without `/p2p/…` (announced ones, else real listen addresses, loopback
    /// last).
    pub fn addresses(&self) -> Vec<Multiaddr> {
        if self.inner.announce.is_empty() {
            self.inner.shared.lock().listening.clone()
        } else {
            self.inner.announce.clone()
        }
    }

    pub fn keys(&self) -> &HostKeys {
        &self.inner.keys
    }

    /// Remembers (replaces) dialable addresses of a peer; used by [`Host::open`] and reconnection.
    pub fn set_addresses(&self, peer: PeerId, addresses: Vec<Multiaddr>) {
        self.inner.shared.set_addresses(peer, addresses);
    }

    /// Records a peer's addresses as reported by a third party. A peer that must stay connected is redialled
    /// immediately.
    pub fn learn_addresses(&self, peer: PeerId, addresses: Vec<Multiaddr>) {
        self.inner.shared.learn(peer, addresses);
    }

    /// Addresses remembered or learned by identify/mDNS.
    pub fn addresses_of(&self, peer: &PeerId) -> Vec<Multiaddr> {
        self.inner.shared.lock().book.of(peer)
    }

    /// Keeps a connection to these peers: dials and redials with back-off, until the set changes.
    pub fn keep_connected(&self, peers: Vec<PeerId>) {
        self.inner.shared.keep(peers);
    }

    /// Connects now, if not connected. Errors are plain sentences: wrong secret, wrong peer id, refused,
    /// timeout, version mismatch, no addresses. Wrong secret and wrong peer id are
    /// [`pinfold_base::Kind::Conflict`]: retrying does not help.
    #[boxed]
    pub async fn connect(&self, peer: PeerId, extra: Vec<Multiaddr>) -> Result<()> {
        self.try_connect(peer, extra).await.map_err(|failure| failure.error)
    }

    /// Like [`Host::connect`], for callers that need the cause to give advice.
    #[boxed]
    pub async fn try_connect(&self, peer: PeerId, extra: Vec<Multiaddr>) -> Result<(), DialFailure> {
        if peer == self.inner.peer {
            return Err(Error::invalid(format!("cannot connect to {peer}: that is this peer itself")).into());
        }
        if self.is_connected(&peer) {
            return Ok(());
        }
        let first = extra.first().cloned();
        let mut addresses = self.dialable(extra);
        for known in self.addresses_of(&peer) {
            if !addresses.contains(&known) {
                addresses.push(known);
            }
        }
        if let (true, Some(address)) = (addresses.is_empty(), first) {
            return Err(not_dialable(&address).into());
        }
        self.dial(Some(peer), addresses).await.map(drop)
    }

    /// Connects to `…/p2p/<id>` and returns the peer's id. Without `/p2p/…`, any peer is accepted.
    #[boxed]
    pub async fn connect_addr(&self, address: Multiaddr) -> Result<PeerId> {
        let peer = split_p2p(&address).ok().map(|(peer, _)| peer);
        if peer == Some(self.inner.peer) {
            return Err(Error::invalid(format!("cannot connect to {address}: that is this peer itself")));
        }
        let clean = self.dialable(vec![address.clone()]);
        if clean.is_empty() {
            return Err(not_dialable(&address));
        }
        self.dial(peer, clean).await.map_err(|failure| failure.error)
    }

    /// Those of the addresses that this host can dial, the best first.
    pub fn dialable(&self, addresses: Vec<Multiaddr>) -> Vec<Multiaddr> {
        match self.backlog() {
            Some(_) => address_book::clean_public(addresses),
            None => address_book::clean(addresses),
        }
    }

    async fn dial(&self, peer: Option<PeerId>, addresses: Vec<Multiaddr>) -> Result<PeerId, DialFailure> {
        let gone = |_| Error::unavailable("the network of this peer is shut down");
        let (reply, answer) = oneshot::channel();
        let command = SwarmCommand::Connect { peer, addresses, reply };
        // The swarm times out every dial itself. This limit only guards against a stalled swarm.
        let limit = self.inner.dial_timeout * 2 + REPLY_SLACK;
        runtime::timeout(limit, "connecting", async {
            self.inner.commands.send(command).await.map_err(|e| gone(e.to_string()))?;
            answer.await.map_err(|e| gone(e.to_string()))
        })
        .await?
    }

    pub fn connected(&self) -> Vec<PeerId> {
        self.inner.shared.connected()
    }

    /// What is known of a connected peer; `None` when it is not connected.
    pub fn peer_info(&self, peer: &PeerId) -> Option<PeerInfo> {
        self.inner.shared.peer_info(peer)
    }

    pub fn is_connected(&self, peer: &PeerId) -> bool {
        self.inner.shared.is_connected(peer)
    }

    /// The connection that [`Host::open`] would use now. After the peer has rebooted or changed its address,
    /// its previous connection accepts writes for a while and loses them, so whoever keeps a stream open
    /// should replace it when this changes.
    pub fn connection_to(&self, peer: &PeerId) -> Option<ConnectionId> {
        self.inner.registry.with_connections(peer, |all| all.chosen_id(Lane::Control)).flatten()
    }

    /// When the peer was last seen alive: a new connection, a ping reply, or a call to [`Host::hear`]. `None`
    /// if never, or if it has disconnected and is not being kept.
    pub fn last_heard(&self, peer: &PeerId) -> Option<Instant> {
        self.inner.shared.last_heard(peer)
    }

    /// Records activity from a connected peer, because ping replies can be late on a slow line.
    pub fn hear(&self, peer: &PeerId) {
        self.inner.shared.hear(peer);
    }

    /// Whether the peer is connected and responsive. A connection lingers for a while after its cable is
    /// pulled.
    pub fn answers(&self, peer: &PeerId) -> bool {
        self.is_connected(peer)
            && self.last_heard(peer).is_some_and(|at| at.elapsed() < behaviour::MAX_PING_GAP)
    }

    pub fn disconnect(&self, peer: PeerId) {
        self.inner.shared.drop_peer(peer);
    }

    /// Opens a stream (connecting first if need be).
    ///
    /// The stream is returned before the remote peer confirms the protocol, which saves a round trip. An
    /// unsupported protocol is therefore detected here only if identify has already run; otherwise the first
    /// read fails.
    #[boxed]
    pub async fn open(&self, peer: PeerId, protocol: &'static str, limit: Duration) -> Result<Stream> {
        self.open_in(Lane::Control, peer, protocol, limit).await
    }

    async fn open_in(
        &self,
        lane: Lane,
        peer: PeerId,
        protocol: &'static str,
        limit: Duration,
    ) -> Result<Stream> {
        if peer == self.inner.peer {
            return Err(Error::invalid(format!(
                "cannot open a stream of {protocol} to {peer}: that is this peer itself"
            )));
        }
        let what = format!("opening a stream of {protocol} to peer {peer}");
        runtime::timeout(limit, &what, async {
            // The connection may close between connecting and opening, so retry once.
            for last in [false, true] {
                self.connect(peer, Vec::new()).await?;
                if let Some(error) = self.inner.shared.mismatch(peer, protocol) {
                    return Err(error);
                }
                if lane == Lane::Bulk {
                    self.connect_bulk(peer).await;
                }
                match self.inner.registry.open(peer, lane, protocol, limit).await {
                    Ok(stream) => return Ok(stream),
                    Err(streams::OpenError::Unsupported) => return Err(errors::unsupported(peer, protocol)),
                    Err(streams::OpenError::Busy) => {
                        return Err(Error::unavailable(format!(
                            "{what}: too many streams are being opened to it"
                        )))
                    }
                    Err(streams::OpenError::Io(error)) if last => {
                        return Err(errors::stream(peer, protocol, "opening a stream to", &error))
                    }
                    Err(streams::OpenError::Io(_) | streams::OpenError::NotConnected) => {}
                }
            }
            Err(Error::unavailable(format!("{what}: the connection was closed")))
        })
        .await
    }

    /// Incoming streams of a protocol. Each protocol can have only one receiver.
    pub fn accept(&self, protocol: &'static str) -> Result<async_channel::Receiver<(PeerId, Stream)>> {
        self.inner
            .registry
            .accept(protocol)
            .ok_or_else(|| Error::internal(format!("streams of {protocol} already have a handler")))
    }

    pub fn events(&self) -> async_channel::Receiver<HostEvent> {
        self.inner.shared.subscribe()
    }

    /// Bytes in and out since start, total of all connections (for health/bandwidth and metrics).
    pub fn bandwidth(&self) -> (u64, u64) {
        self.inner.traffic.totals()
    }

    /// Only a host of the public network has one.
    pub fn backlog(&self) -> Option<&Arc<Backlog>> {
        self.inner.backlog.as_ref()
    }

    /// Has no effect on a host that is private or closed.
    #[boxed]
    pub async fn order(&self, order: DhtCommand) {
        let _ = self.inner.commands.send(SwarmCommand::Dht(order)).await;
    }

    /// Asks the DHT. Dropping the receiver ends the query.
    #[boxed]
    pub async fn query(&self, query: DhtQuery) -> async_channel::Receiver<DhtResult> {
        let (sender, findings) = async_channel::bounded(DHT_RESULT_QUEUE);
        self.order(DhtCommand::Query(query, sender)).await;
        findings
    }

    /// The DHT servers that this host knows, some of which may be dead.
    #[boxed]
    pub async fn routing_table(&self) -> Vec<(PeerId, Vec<Multiaddr>)> {
        let (reply, servers) = oneshot::channel();
        self.order(DhtCommand::RoutingTable(reply)).await;
        servers.await.unwrap_or_default()
    }

    /// Closes connections and listeners. Everything that waits for this host ends with an error.
    #[boxed]
    pub async fn close(&self) {
        let (reply, done) = oneshot::channel();
        if self.inner.commands.send(SwarmCommand::Close { reply }).await.is_ok() {
            let _ = done.await;
        }
    }
}

/// The error for an unsupported kind of address.
fn not_dialable(address: &Multiaddr) -> Error {
    Error::invalid(format!(
        "cannot connect to {address}: only /ip4, /ip6, /dns, /dns4 and /dns6 with /tcp/<port> can be dialled"
    ))
}

/// Splits `/…/p2p/<id>` into peer and dialable address.
pub fn split_p2p(address: &Multiaddr) -> Result<(PeerId, Multiaddr)> {
    let mut rest = address.clone();
    match rest.pop() {
        Some(libp2p::multiaddr::Protocol::P2p(peer)) => Ok((peer, rest)),
        _ => Err(Error::invalid(format!("the address {address} does not end in /p2p/<peer id>"))),
    }
}
