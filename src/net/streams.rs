//! Raw streams by protocol name, as a libp2p behaviour.
//!
//! A stream is opened by sending a command directly to one connection's task, which keeps the swarm's task
//! free, and many opens may be pending at once. Incoming streams go to their protocol's single acceptor
//! through a queue of [`ACCEPT_QUEUE`]. If that is full, the stream is reset and its opener sees a closed
//! connection, so nobody waits for a slow acceptor.
//!
//! Invariant: every open request is answered, with a stream, with an error, or by dropping its reply channel
//! when the connection ends.

use super::bulk;
use super::lanes::{Lane, PeerConnections};
use futures::channel::{mpsc, oneshot};
use futures::future::{ready, Ready};
use futures::StreamExt;
use libp2p::core::transport::PortUse;
use libp2p::core::upgrade::{InboundUpgrade, OutboundUpgrade, UpgradeInfo};
use libp2p::core::Endpoint;
use libp2p::swarm::behaviour::ConnectionEstablished;
use libp2p::swarm::handler::{
    ConnectionEvent, DialUpgradeError, FullyNegotiatedInbound, FullyNegotiatedOutbound,
};
use libp2p::swarm::{
    ConnectionClosed, ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, DialFailure,
    FromSwarm, ListenFailure, NetworkBehaviour, Stream, StreamProtocol, StreamUpgradeError,
    SubstreamProtocol, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Streams of one protocol that wait for its acceptor; more are reset.
pub(super) const ACCEPT_QUEUE: usize = 256;
/// Commands queued per connection. When the queue is full, opening fails immediately.
const COMMAND_QUEUE: usize = 512;

/// Why a stream did not open.
#[derive(Debug)]
pub(super) enum OpenError {
    NotConnected,
    /// Too many opens wait for this connection.
    Busy,
    /// The far side does not know the protocol.
    Unsupported,
    /// The connection closed, or a lower layer failed.
    Io(io::Error),
}

/// A command for a connection's task.
pub(super) enum ConnectionCommand {
    Open(OpenRequest),
    /// Wakes the task after the accepted protocols or kept peers have changed, so that it re-reads them and
    /// tells the peer.
    Refresh,
}

pub(super) struct OpenRequest {
    protocol: StreamProtocol,
    limit: Duration,
    reply: oneshot::Sender<Result<Stream, OpenError>>,
}

type Connections = PeerConnections<mpsc::Sender<ConnectionCommand>>;

#[derive(Default)]
struct Inner {
    acceptors: HashMap<StreamProtocol, async_channel::Sender<(PeerId, Stream)>>,
    /// The keys of `acceptors`, shared with every connection.
    protocols: Arc<[StreamProtocol]>,
    connections: HashMap<PeerId, Connections>,
    /// Dials under way for the [`Lane::Bulk`].
    bulk_dials: HashSet<ConnectionId>,
    /// Connections that the swarm has not confirmed yet.
    unconfirmed: HashMap<ConnectionId, mpsc::Sender<ConnectionCommand>>,
    /// Peers whose control connections are never closed for idleness. On a private host, no peer's are.
    kept: HashSet<PeerId>,
}

/// State shared by the host, its connections and the acceptors. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct StreamRegistry(Arc<Mutex<Inner>>);

impl StreamRegistry {
    /// `None` if the peer is not connected.
    pub(super) fn with_connections<T>(
        &self,
        peer: &PeerId,
        act: impl FnOnce(&mut Connections) -> T,
    ) -> Option<T> {
        self.0.lock().connections.get_mut(peer).map(act)
    }

    /// Keeps other streams off a connection that is about to be dialled.
    pub(super) fn expect_bulk(&self, connection: ConnectionId) {
        self.0.lock().bulk_dials.insert(connection);
    }

    pub(super) async fn open(
        &self,
        peer: PeerId,
        lane: Lane,
        protocol: &'static str,
        limit: Duration,
    ) -> Result<Stream, OpenError> {
        let (reply, answer) = oneshot::channel();
        let command =
            ConnectionCommand::Open(OpenRequest { protocol: StreamProtocol::new(protocol), limit, reply });
        {
            let mut inner = self.0.lock();
            let connection = inner.connections.get_mut(&peer).and_then(|all| all.choose(lane));
            let Some(commands) = connection else { return Err(OpenError::NotConnected) };
            commands.try_send(command).map_err(|error| {
                if error.is_full() {
                    OpenError::Busy
                } else {
                    OpenError::NotConnected
                }
            })?;
        }
        answer.await.unwrap_or_else(|_| Err(OpenError::Io(io::ErrorKind::NotConnected.into())))
    }

    /// Registers the acceptor of a protocol. Returns `None` if it already has one.
    pub(super) fn accept(&self, protocol: &'static str) -> Option<async_channel::Receiver<(PeerId, Stream)>> {
        let (sender, receiver) = async_channel::bounded(ACCEPT_QUEUE);
        let mut inner = self.0.lock();
        inner.acceptors.retain(|_, acceptor| !acceptor.is_closed());
        let name = StreamProtocol::new(protocol);
        if inner.acceptors.contains_key(&name) {
            return None;
        }
        inner.acceptors.insert(name, sender);
        inner.protocols = inner.acceptors.keys().cloned().collect();
        inner.refresh();
        Some(receiver)
    }

    /// Sets the peers whose connections stay open while idle.
    pub(super) fn keep(&self, peers: &[PeerId]) {
        let mut inner = self.0.lock();
        inner.kept = peers.iter().copied().collect();
        inner.refresh();
    }

    /// Closes the acceptors' queues, so that they learn that the host is gone.
    pub(super) fn close(&self) {
        let mut inner = self.0.lock();
        inner.acceptors.clear();
        inner.connections.clear();
        inner.unconfirmed.clear();
    }

    /// The protocols that have an acceptor.
    pub(super) fn protocols(&self) -> Arc<[StreamProtocol]> {
        self.0.lock().protocols.clone()
    }

    fn deliver(&self, peer: PeerId, connection: ConnectionId, protocol: &StreamProtocol, stream: Stream) {
        if *protocol == bulk::PROTOCOL
            && self.with_connections(&peer, |all| all.assign(connection, Lane::Bulk)) != Some(true)
        {
            return;
        }
        let acceptor = self.0.lock().acceptors.get(protocol).cloned();
        if acceptor.is_none_or(|acceptor| acceptor.try_send((peer, stream)).is_err()) {
            log::debug!("reset a stream of {protocol} from peer {peer}: its handler is gone or too slow");
        }
    }
}

impl Inner {
    fn refresh(&mut self) {
        for commands in self.connections.values_mut().flat_map(PeerConnections::handles) {
            // A full queue means that the task is awake anyway.
            let _ = commands.try_send(ConnectionCommand::Refresh);
        }
    }
}

/// The behaviour: only bookkeeping of connections; the work is in [`Handler`].
pub(super) struct Behaviour {
    registry: StreamRegistry,
    is_public: bool,
}

impl Behaviour {
    pub(super) fn new(registry: StreamRegistry, is_public: bool) -> Behaviour {
        Behaviour { registry, is_public }
    }

    fn handler(&mut self, connection: ConnectionId, peer: PeerId) -> Handler {
        let (sender, commands) = mpsc::channel(COMMAND_QUEUE);
        self.registry.0.lock().unconfirmed.insert(connection, sender);
        Handler { peer, connection, registry: self.registry.clone(), commands, is_public: self.is_public }
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = Handler;
    type ToSwarm = Infallible;

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(self.handler(connection, peer))
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(self.handler(connection, peer))
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        let mut inner = self.registry.0.lock();
        match event {
            FromSwarm::ConnectionEstablished(ConnectionEstablished {
                peer_id,
                connection_id,
                endpoint,
                ..
            }) => {
                let lane =
                    if inner.bulk_dials.remove(&connection_id) { Lane::Proposed } else { Lane::Control };
                if let Some(commands) = inner.unconfirmed.remove(&connection_id) {
                    let all = inner.connections.entry(peer_id).or_insert_with(PeerConnections::new);
                    all.add(connection_id, lane, endpoint.clone(), commands);
                }
            }
            FromSwarm::ConnectionClosed(ConnectionClosed { peer_id, connection_id, .. }) => {
                if let Some(all) = inner.connections.get_mut(&peer_id) {
                    all.remove(connection_id);
                    if all.is_empty() {
                        inner.connections.remove(&peer_id);
                    }
                }
            }
            // Another behaviour refused the connection after we had made a handler for it.
            FromSwarm::DialFailure(DialFailure { connection_id, .. })
            | FromSwarm::ListenFailure(ListenFailure { connection_id, .. }) => {
                inner.unconfirmed.remove(&connection_id);
                inner.bulk_dials.remove(&connection_id);
            }
            _ => {}
        }
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}

/// The per-connection handler: opens requested streams and delivers incoming ones.
pub(super) struct Handler {
    peer: PeerId,
    connection: ConnectionId,
    registry: StreamRegistry,
    commands: mpsc::Receiver<ConnectionCommand>,
    is_public: bool,
}

impl ConnectionHandler for Handler {
    type FromBehaviour = Infallible;
    type ToBehaviour = Infallible;
    type InboundProtocol = ProtocolOffer;
    type OutboundProtocol = ProtocolOffer;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = oneshot::Sender<Result<Stream, OpenError>>;

    fn listen_protocol(&self) -> SubstreamProtocol<ProtocolOffer> {
        SubstreamProtocol::new(ProtocolOffer { protocols: self.registry.protocols() }, ())
    }

    fn connection_keep_alive(&self) -> bool {
        let inner = self.registry.0.lock();
        (!self.is_public || inner.kept.contains(&self.peer))
            && inner.connections.get(&self.peer).is_none_or(|all| all.is_control(self.connection))
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<ProtocolOffer, Self::OutboundOpenInfo, Infallible>> {
        // `Refresh` only needs to trigger this poll: libp2p compares the protocols afterwards.
        while let Poll::Ready(Some(command)) = self.commands.poll_next_unpin(cx) {
            let ConnectionCommand::Open(open) = command else { continue };
            if open.reply.is_canceled() {
                continue;
            }
            let offer = ProtocolOffer { protocols: Arc::new([open.protocol]) };
            let protocol = SubstreamProtocol::new(offer, open.reply).with_timeout(open.limit);
            return Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest { protocol });
        }
        Poll::Pending
    }

    fn on_behaviour_event(&mut self, event: Infallible) {
        match event {}
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<'_, ProtocolOffer, ProtocolOffer, (), Self::OutboundOpenInfo>,
    ) {
        match event {
            ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound {
                protocol: (stream, protocol),
                ..
            }) => self.registry.deliver(self.peer, self.connection, &protocol, stream),
            // If the requester is gone, the stream is dropped, which resets it.
            ConnectionEvent::FullyNegotiatedOutbound(FullyNegotiatedOutbound {
                protocol: (stream, _),
                info,
            }) => drop(info.send(Ok(stream))),
            ConnectionEvent::DialUpgradeError(DialUpgradeError { info, error }) => {
                let error = match error {
                    StreamUpgradeError::Timeout => OpenError::Io(io::ErrorKind::TimedOut.into()),
                    StreamUpgradeError::NegotiationFailed => OpenError::Unsupported,
                    StreamUpgradeError::Io(error) => OpenError::Io(error),
                    StreamUpgradeError::Apply(never) => match never {},
                };
                drop(info.send(Err(error)));
            }
            _ => {}
        }
    }
}

/// The protocols offered for one stream; the upgrade is the bare stream and the name agreed on.
pub(super) struct ProtocolOffer {
    protocols: Arc<[StreamProtocol]>,
}

/// Iterates over a [`ProtocolOffer`] without copying the list, which libp2p requests on every poll of a
/// connection.
pub(super) struct ProtocolNames {
    protocols: Arc<[StreamProtocol]>,
    next: usize,
}

impl Iterator for ProtocolNames {
    type Item = StreamProtocol;

    fn next(&mut self) -> Option<StreamProtocol> {
        let name = self.protocols.get(self.next).cloned();
        self.next += 1;
        name
    }
}

impl UpgradeInfo for ProtocolOffer {
    type Info = StreamProtocol;
    type InfoIter = ProtocolNames;

    fn protocol_info(&self) -> ProtocolNames {
        ProtocolNames { protocols: self.protocols.clone(), next: 0 }
    }
}

impl InboundUpgrade<Stream> for ProtocolOffer {
    type Output = (Stream, StreamProtocol);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Infallible>>;

    fn upgrade_inbound(self, stream: Stream, name: StreamProtocol) -> Self::Future {
        ready(Ok((stream, name)))
    }
}

impl OutboundUpgrade<Stream> for ProtocolOffer {
    type Output = (Stream, StreamProtocol);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Infallible>>;

    fn upgrade_outbound(self, stream: Stream, name: StreamProtocol) -> Self::Future {
        ready(Ok((stream, name)))
    }
}
