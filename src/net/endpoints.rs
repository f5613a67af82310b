//! Detects connections that died because one end changed its IP address. Nothing else closes them, so they
//! would stay in use until two pings have failed.

use libp2p::swarm::ConnectionId;
use libp2p::PeerId;
use std::collections::HashMap;
use std::net::IpAddr;

struct ConnectionEnds {
    peer: PeerId,
    remote: Option<IpAddr>,
    /// As the peer sees it.
    local: Option<IpAddr>,
    /// Whether the peer has ever named `remote` among its own addresses. Behind a NAT it never does.
    was_listed: bool,
}

#[derive(Default)]
pub(super) struct Endpoints(HashMap<ConnectionId, ConnectionEnds>);

impl Endpoints {
    pub(super) fn opened(&mut self, id: ConnectionId, peer: PeerId, remote: Option<IpAddr>) {
        self.0.insert(id, ConnectionEnds { peer, remote, local: None, was_listed: false });
    }

    pub(super) fn closed(&mut self, id: ConnectionId) {
        self.0.remove(&id);
    }

    /// Records a peer's identify message. Returns its other connections whose remote address it no longer
    /// has.
    pub(super) fn identified(
        &mut self,
        id: ConnectionId,
        local: Option<IpAddr>,
        listed: &[IpAddr],
    ) -> Vec<ConnectionId> {
        let Some(own) = self.0.get_mut(&id) else { return Vec::new() };
        own.local = local;
        let (peer, mut dead) = (own.peer, Vec::new());
        for (other, ends) in self.0.iter_mut().filter(|(_, ends)| ends.peer == peer) {
            let is_listed = ends.remote.is_some_and(|remote| listed.contains(&remote));
            dead.extend((ends.was_listed && !is_listed && *other != id).then_some(*other));
            ends.was_listed |= is_listed;
        }
        dead
    }

    /// The connections that use this local address.
    pub(super) fn from(&self, local: IpAddr) -> Vec<ConnectionId> {
        self.0.iter().filter(|(_, ends)| ends.local == Some(local)).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connections_with_an_address_that_has_gone_are_dead() {
        let [here, old, new, second, nat] = [1, 2, 3, 4, 5].map(|n| IpAddr::from([10, 0, 0, n]));
        let ids = [0, 1, 2, 3].map(ConnectionId::new_unchecked);
        let (peer, mut endpoints) = (PeerId::random(), Endpoints::default());
        for (id, remote) in ids.into_iter().zip([old, second, nat]) {
            endpoints.opened(id, peer, Some(remote));
            assert_eq!(endpoints.identified(id, (remote == old).then_some(here), &[old, second]), []);
        }
        assert_eq!(endpoints.from(here), [ids[0]]);
        endpoints.opened(ids[3], peer, Some(new));
        assert_eq!(endpoints.identified(ids[3], None, &[new, second]), [ids[0]]);
    }
}
