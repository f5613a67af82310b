//! Limits pending handshakes per source address, so that one address cannot take all slots and lock others
//! out.

use libp2p::core::transport::PortUse;
use libp2p::core::Endpoint;
use libp2p::swarm::{
    dummy, ConnectionDenied, ConnectionId, FromSwarm, ListenFailure, NetworkBehaviour, THandler,
    THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use libp2p::{Multiaddr, PeerId};
use std::collections::HashMap;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv6Addr};
use std::task::{Context, Poll};

/// Maximum concurrent handshakes per address. Boards behind one router share this limit.
const PENDING_PER_ADDRESS: usize = 16;

#[derive(Debug, Default)]
pub(super) struct HandshakeLimiter {
    pending: HashMap<ConnectionId, IpAddr>,
}

/// Where a connection comes from; `None` for this machine, whose programs need no limit.
fn source(address: &Multiaddr) -> Option<IpAddr> {
    super::public::ip_of(address).filter(|ip| !ip.to_canonical().is_loopback()).map(network_of)
}

/// An IPv4 address, or the /64 of an IPv6 address, since one machine may control a whole /64.
pub(super) fn network_of(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from(u128::from(ip) >> 64 << 64).into(),
        ip => ip,
    }
}

impl NetworkBehaviour for HandshakeLimiter {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = Infallible;

    fn handle_pending_inbound_connection(
        &mut self,
        connection: ConnectionId,
        _: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        let Some(source) = source(remote) else { return Ok(()) };
        if self.pending.values().filter(|known| **known == source).count() >= PENDING_PER_ADDRESS {
            return Err(ConnectionDenied::new(format!(
                "{PENDING_PER_ADDRESS} connections from {source} are already in their handshake"
            )));
        }
        self.pending.insert(connection, source);
        Ok(())
    }

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.pending.remove(&connection);
        Ok(dummy::ConnectionHandler)
    }

    fn handle_established_outbound_connection(
        &mut self,
        _: ConnectionId,
        _: PeerId,
        _: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(dummy::ConnectionHandler)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        if let FromSwarm::ListenFailure(ListenFailure { connection_id, .. }) = event {
            self.pending.remove(&connection_id);
        }
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: THandlerOutEvent<Self>) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_does_not_take_the_places_of_others() {
        let mut behaviour = HandshakeLimiter::default();
        let mut next = 0;
        let mut comes = |behaviour: &mut HandshakeLimiter, from: &str| {
            next += 1;
            let (here, from) = ("/ip4/10.0.0.1/tcp/9096".parse().expect("here"), from.parse().expect(from));
            let id = ConnectionId::new_unchecked(next);
            behaviour.handle_pending_inbound_connection(id, &here, &from).map(|()| id)
        };
        let taken: Vec<_> = (0..PENDING_PER_ADDRESS)
            .map(|port| comes(&mut behaviour, &format!("/ip4/10.0.0.7/tcp/{}", port + 1)).expect("a place"))
            .collect();
        comes(&mut behaviour, "/ip4/10.0.0.7/tcp/999").expect_err("one too many");
        comes(&mut behaviour, "/ip6/::ffff:10.0.0.7/tcp/999").expect_err("the same address");
        comes(&mut behaviour, "/ip4/10.0.0.8/tcp/999").expect("another address");
        let here: Multiaddr = "/ip4/10.0.0.1/tcp/9096".parse().expect("here");
        behaviour
            .handle_established_inbound_connection(taken[0], PeerId::random(), &here, &here)
            .expect("through the handshake");
        comes(&mut behaviour, "/ip4/10.0.0.7/tcp/999").expect("its place is free");
        for port in 0..100 {
            comes(&mut behaviour, &format!("/ip4/127.0.0.1/tcp/{port}")).expect("this machine");
            let network = comes(&mut behaviour, &format!("/ip6/2001:db8::{port}/tcp/1"));
            assert_eq!(network.is_ok(), port < PENDING_PER_ADDRESS, "{port}");
        }
    }
}
