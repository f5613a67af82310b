//! Which new connections a public host makes and accepts, and how many in a minute.
//!
//! Home routers run out of NAT entries because of new connections, not open ones. And an address that a
//! stranger names must never lead into the home network.

use crate::handshakes::network_of;
use libp2p::multiaddr::{Multiaddr, Protocol};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

const MINUTE: Duration = Duration::from_secs(60);
/// One source may use a sixth of the incoming connections.
const SOURCE_SHARE: usize = 6;
/// Exceptions that are remembered.
const MAX_ALLOWED: usize = 64;

pub struct ConnectionLimiter {
    per_minute: usize,
    state: Mutex<LimiterState>,
}

#[derive(Default)]
struct LimiterState {
    outgoing: RateWindow,
    incoming: RateWindow,
    /// Port 0 stands for every port.
    allowed: VecDeque<SocketAddr>,
    expected: Option<IpAddr>,
    refused_dials: u64,
}

/// The connections of the last minute.
#[derive(Default)]
struct RateWindow(VecDeque<(Instant, IpAddr)>);

impl RateWindow {
    fn count(&mut self, now: Instant) -> usize {
        let old = self.0.partition_point(|(at, _)| now.saturating_duration_since(*at) >= MINUTE);
        self.0.drain(..old);
        self.0.len()
    }
}

impl ConnectionLimiter {
    /// Allows this many new connections in any minute, in each direction.
    pub fn new(per_minute: usize) -> ConnectionLimiter {
        ConnectionLimiter { per_minute, state: Mutex::default() }
    }

    /// Makes an exception for a local address that the owner named.
    pub fn allow(&self, address: SocketAddr) {
        if !self.may_dial(address) {
            let allowed = &mut self.state.lock().allowed;
            allowed.truncate(MAX_ALLOWED - 1);
            // The configured hosts stay ahead of the exceptions for single ports, which come and go.
            allowed.insert(allowed.partition_point(|known| known.port() == 0), address);
        }
    }

    pub fn may_dial(&self, to: SocketAddr) -> bool {
        let fits = |known: &SocketAddr| known.ip() == to.ip() && [0, to.port()].contains(&known.port());
        is_global(to.ip()) || self.state.lock().allowed.iter().any(fits)
    }

    /// Counts an outgoing connection, or refuses it.
    pub fn dial(&self, to: SocketAddr, now: Instant) -> io::Result<()> {
        if !self.may_dial(to) {
            return Err(io::Error::other(format!("{to} is not a public address")));
        }
        let LimiterState { outgoing, refused_dials, .. } = &mut *self.state.lock();
        if outgoing.count(now) >= self.per_minute {
            *refused_dials += 1;
            return Err(io::Error::other(
                "this minute's new connections are used up (new_connections_per_minute)",
            ));
        }
        outgoing.0.push_back((now, to.ip()));
        Ok(())
    }

    /// Takes back a dial that never left this machine.
    pub(crate) fn refund(&self) {
        self.state.lock().outgoing.0.pop_back();
    }

    /// How many dials have been over the limit.
    pub fn refused_dials(&self) -> u64 {
        self.state.lock().refused_dials
    }

    pub fn dials_left(&self) -> usize {
        self.per_minute - self.state.lock().outgoing.count(Instant::now())
    }

    /// Whether background work may dial. Half of the limit is reserved for interactive requests.
    pub fn is_calm(&self) -> bool {
        self.dials_left() * 2 > self.per_minute
    }

    /// Lets in the next connection from this address whatever the limit: it tests whether we are reachable.
    pub fn expect(&self, from: Option<IpAddr>) {
        self.state.lock().expected = from;
    }

    /// Counts an incoming connection; false if it is one too many.
    pub(crate) fn accept(&self, from: IpAddr, now: Instant) -> bool {
        let (mut state, source) = (self.state.lock(), network_of(from));
        if state.expected.take_if(|expected| *expected == from).is_some() {
            return true;
        }
        let incoming = &mut state.incoming;
        let has_room = incoming.count(now) < self.per_minute
            && incoming.0.iter().filter(|(_, other)| *other == source).count() * SOURCE_SHARE
                < self.per_minute;
        incoming.0.extend(has_room.then_some((now, source)));
        has_room
    }

    /// Whether incoming connections are being turned away.
    pub(super) fn is_crowded(&self) -> bool {
        self.state.lock().incoming.count(Instant::now()) >= self.per_minute
    }
}

pub fn ip_of(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(ip.into()),
        _ => None,
    }
}

/// Whether an address is routed on the Internet.
pub fn is_global(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            let is_reserved = matches!(
                ip.octets(),
                [0 | 224.., ..] | [100, 64..=127, ..] | [192, 0, 0, _] | [198, 18 | 19, ..]
            );
            !(is_reserved
                || ip.is_private()
                || ip.is_loopback()
                || ip.is_link_local()
                || ip.is_documentation())
        }
        IpAddr::V6(ip) => {
            matches!(ip.segments(), [first @ 0x2000..=0x3fff, second, ..] if (first, second) != (0x2001, 0xdb8))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn strangers_cannot_point_into_the_home_network() {
        let limiter = ConnectionLimiter::new(100);
        let dials = |to: &str| limiter.dial(at(to), Instant::now()).is_ok();
        for local in [
            "192.168.1.1:80",
            "127.0.0.1:9094",
            "169.254.1.1:80",
            "100.64.0.1:1",
            "[::ffff:10.0.0.1]:1",
            "[fd00::1]:1",
            "0.0.0.0:1",
        ] {
            assert!(!dials(local), "{local}");
        }
        limiter.allow(at("10.0.0.1:0"));
        (1..=100).for_each(|port| limiter.allow(at(&format!("192.168.1.1:{port}"))));
        assert_eq!(
            ["21.1.0.1:1", "10.0.0.1:7", "192.168.1.1:100", "192.168.1.1:101"].map(dials),
            [true, true, true, false]
        );
    }

    #[test]
    fn no_minute_has_more_new_connections_than_the_limit() {
        let (limiter, start) = (ConnectionLimiter::new(30), Instant::now());
        let dialled = (0..120)
            .filter(|second| limiter.dial(at("21.1.0.1:1"), start + Duration::from_secs(*second)).is_ok());
        assert!(dialled.eq((0..30).chain(60..90)));
        let accepted = |host: u8| (0..10).filter(|_| limiter.accept([21, 1, 0, host].into(), start)).count();
        assert_eq!([1, 2, 3, 4, 5, 6, 7].map(accepted), [5, 5, 5, 5, 5, 5, 0]);
        limiter.expect(Some([21, 1, 0, 7].into()));
        assert_eq!(accepted(7), 1);
    }
}
