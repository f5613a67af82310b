//! Which of the connections to one peer a new stream takes. No I/O.
//!
//! The newest suitable connection is used, because an older one may be stale after the peer's reboot.
//!
//! Invariant: as long as there is a connection, one is in the [`Lane::Control`].

use async_channel::{Receiver, Sender};
use libp2p::core::ConnectedPoint;
use libp2p::swarm::ConnectionId;
use std::time::{Duration, Instant};

/// How long content waits for a connection of its own. An upload gives a holder twice as long to answer.
const BULK_WAIT: Duration = Duration::from_secs(1);
/// Minimum interval between attempts to dial a bulk connection.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// Raft, and calls without content.
    Control,
    /// Dialled for content; the peer has not agreed yet.
    Proposed,
    Bulk,
}

struct Connection<T> {
    id: ConnectionId,
    lane: Lane,
    route: ConnectedPoint,
    handle: T,
}

struct DialAttempt {
    began: Instant,
    max_wait: Duration,
    ended: Receiver<()>,
}

/// A dial for the [`Lane::Bulk`], to be waited for.
pub(super) struct BulkDial {
    /// Set only for the caller that should dial: the route, and a sender to drop when the dial ends.
    pub(super) start: Option<(ConnectedPoint, Sender<()>)>,
    pub(super) ended: Receiver<()>,
    pub(super) max_wait: Duration,
}

pub(super) struct PeerConnections<T> {
    /// Oldest first.
    all: Vec<Connection<T>>,
    /// The last bulk dial, unless it succeeded.
    attempt: Option<DialAttempt>,
}

impl<T> PeerConnections<T> {
    pub(super) fn new() -> Self {
        PeerConnections { all: Vec::new(), attempt: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn add(&mut self, id: ConnectionId, lane: Lane, route: ConnectedPoint, handle: T) {
        self.all.push(Connection { id, lane, route, handle });
        self.ensure_control();
    }

    pub(super) fn remove(&mut self, id: ConnectionId) {
        self.all.retain(|connection| connection.id != id);
        self.ensure_control();
    }

    /// Moves a connection to a lane, if the invariant allows that.
    pub(super) fn assign(&mut self, id: ConnectionId, lane: Lane) -> bool {
        let is_spare = self.all.iter().any(|other| other.id != id && other.lane == Lane::Control);
        let found = self.all.iter_mut().find(|connection| connection.id == id);
        let Some(connection) = found.filter(|_| is_spare) else { return false };
        connection.lane = lane;
        if lane == Lane::Bulk {
            self.attempt = None;
        }
        true
    }

    fn ensure_control(&mut self) {
        if self.all.iter().all(|connection| connection.lane != Lane::Control) {
            if let Some(newest) = self.all.last_mut() {
                newest.lane = Lane::Control;
            }
        }
    }

    pub(super) fn is_control(&self, id: ConnectionId) -> bool {
        self.all.iter().any(|connection| connection.id == id && connection.lane == Lane::Control)
    }

    fn newest(&mut self, lane: Lane) -> Option<&mut Connection<T>> {
        let fits = |other| other == lane || (lane, other) == (Lane::Bulk, Lane::Control);
        self.all.iter_mut().rfind(|connection| fits(connection.lane))
    }

    pub(super) fn choose(&mut self, lane: Lane) -> Option<&mut T> {
        self.newest(lane).map(|connection| &mut connection.handle)
    }

    /// The connection that [`PeerConnections::choose`] picks.
    pub(super) fn chosen_id(&mut self, lane: Lane) -> Option<ConnectionId> {
        self.newest(lane).map(|connection| connection.id)
    }

    pub(super) fn handles(&mut self) -> impl Iterator<Item = &mut T> {
        self.all.iter_mut().map(|connection| &mut connection.handle)
    }

    /// `None` if content has a connection of its own.
    pub(super) fn bulk_dial(&mut self, now: Instant) -> Option<BulkDial> {
        let route = self.newest(Lane::Bulk).filter(|newest| newest.lane != Lane::Bulk)?.route.clone();
        let mut start = None;
        if self
            .attempt
            .as_ref()
            .is_none_or(|last| last.ended.is_closed() && now >= last.began + RETRY_INTERVAL)
        {
            let (running, ended) = async_channel::bounded(1);
            // Behind a firewall every attempt times out, so only the first is waited for.
            let max_wait = if self.attempt.is_none() { BULK_WAIT } else { Duration::ZERO };
            self.attempt = Some(DialAttempt { began: now, max_wait, ended });
            start = Some((route, running));
        }
        let DialAttempt { began, max_wait, ended } = self.attempt.as_ref()?;
        Some(BulkDial { start, ended: ended.clone(), max_wait: max_wait.saturating_sub(now - *began) })
    }
}

#[cfg(test)]
mod tests {
    use super::Lane::{Bulk, Control, Proposed};
    use super::*;
    use libp2p::Multiaddr;

    fn id(number: usize) -> ConnectionId {
        ConnectionId::new_unchecked(number)
    }

    fn connections(lanes: &[Lane]) -> PeerConnections<usize> {
        let route =
            ConnectedPoint::Listener { local_addr: Multiaddr::empty(), send_back_addr: Multiaddr::empty() };
        let mut all = PeerConnections::new();
        for (number, lane) in lanes.iter().enumerate() {
            all.add(id(number), *lane, route.clone(), number);
        }
        all
    }

    fn chosen(all: &mut PeerConnections<usize>) -> [usize; 2] {
        [Control, Bulk].map(|lane| *all.choose(lane).expect("a connection"))
    }

    #[test]
    fn content_takes_its_own_connection_once_agreed_and_until_the_peer_reconnects() {
        assert_eq!(chosen(&mut connections(&[Control, Proposed])), [0, 0]);
        assert_eq!(chosen(&mut connections(&[Control, Bulk])), [0, 1]);
        assert_eq!(chosen(&mut connections(&[Control, Bulk, Control])), [2, 2]);
    }

    #[test]
    fn the_last_connection_carries_everything() {
        assert_eq!(chosen(&mut connections(&[Proposed])), [0, 0]);
        let mut all = connections(&[Control, Bulk]);
        all.remove(id(0));
        assert!(!all.assign(id(1), Bulk));
        assert_eq!(chosen(&mut all), [1, 1]);
    }

    #[test]
    fn a_peer_that_cannot_be_dialled_delays_content_only_once() {
        let (mut all, now) = (connections(&[Control]), Instant::now());
        let mut after = |time| all.bulk_dial(now + time).map(|dial| (dial.start.is_some(), dial.max_wait));
        assert_eq!(after(Duration::ZERO), Some((true, BULK_WAIT)));
        assert_eq!(after(BULK_WAIT), Some((false, Duration::ZERO)));
        assert_eq!(after(RETRY_INTERVAL), Some((true, Duration::ZERO)));
        assert!(connections(&[Control, Bulk]).bulk_dial(now).is_none());
    }
}
