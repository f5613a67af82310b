//! Which new connections a public host makes and accepts, and how many in a minute.
//!
//! Home routers run out of NAT entries because of new connections, not open ones. And an address that a
//! stranger names must never lead into the home network.
//!
//! While the board has something to announce, half of its dials are reserved for that. At least a quarter
//! always remains for searches, which is what all other dials count as.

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
    searches: RateWindow,
    announcements: RateWindow,
    /// The servers that are being dialled for announcing.
    announcing_to: Vec<SocketAddr>,
    /// When announcing last asked for a dial.
    last_announcing: Option<Instant>,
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

impl LimiterState {
    fn unused(&mut self, per_minute: usize, now: Instant) -> usize {
        per_minute.saturating_sub(self.searches.count(now) + self.announcements.count(now))
    }

    fn search_share(&self, per_minute: usize, now: Instant) -> usize {
        if self.last_announcing.is_some_and(|at| now < at + MINUTE) {
            per_minute / 2
        } else {
            per_minute
        }
    }

    fn searches_left(&mut self, per_minute: usize, now: Instant) -> usize {
        self.search_share(per_minute, now)
            .saturating_sub(self.searches.count(now))
            .min(self.unused(per_minute, now))
    }

    fn window_for(&mut self, to: SocketAddr) -> &mut RateWindow {
        if self.announcing_to.contains(&to) {
            &mut self.announcements
        } else {
            &mut self.searches
        }
    }
}

/// Dials to these addresses count as announcing until this is dropped.
pub struct AnnouncePermit<'a>(&'a ConnectionLimiter, Vec<SocketAddr>);

impl Drop for AnnouncePermit<'_> {
    fn drop(&mut self) {
        let all = &mut self.0.state.lock().announcing_to;
        for address in &self.1 {
            all.iter().position(|known| known == address).map(|at| all.swap_remove(at));
        }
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
        let mut state = self.state.lock();
        let left = if state.announcing_to.contains(&to) {
            state.unused(self.per_minute, now)
        } else {
            state.searches_left(self.per_minute, now)
        };
        if left == 0 {
            state.refused_dials += 1;
            return Err(io::Error::new(
                io::ErrorKind::QuotaExceeded,
                "this minute's new connections are used up (new_connections_per_minute)",
            ));
        }
        state.window_for(to).0.push_back((now, to.ip()));
        Ok(())
    }

    /// Lets announcing dial one server, if its share allows that now. What `is_urgent` may use another quarter.
    pub fn permit_announcing(
        &self,
        server: Vec<SocketAddr>,
        is_urgent: bool,
        now: Instant,
    ) -> Option<AnnouncePermit<'_>> {
        let mut state = self.state.lock();
        state.last_announcing = Some(now);
        let share = if is_urgent { self.per_minute * 3 / 4 } else { self.per_minute / 2 };
        if state.announcements.count(now) >= share || state.unused(self.per_minute, now) == 0 {
            return None;
        }
        state.announcing_to.extend(&server);
        Some(AnnouncePermit(self, server))
    }

    /// Takes back a dial that never left this machine.
    pub(crate) fn refund(&self, to: SocketAddr) {
        self.state.lock().window_for(to).0.pop_back();
    }

    /// How many dials have been over the limit.
    pub fn refused_dials(&self) -> u64 {
        self.state.lock().refused_dials
    }

    /// How many dials searches may make now.
    pub fn dials_left(&self) -> usize {
        self.state.lock().searches_left(self.per_minute, Instant::now())
    }

    /// Whether upkeep may dial. Half of the searches' share is reserved for interactive requests.
    pub fn is_calm(&self) -> bool {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.searches_left(self.per_minute, now) * 2 > state.search_share(self.per_minute, now)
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
    fn searching_and_announcing_cannot_take_each_others_share() {
        let (limiter, start, server) = (ConnectionLimiter::new(40), Instant::now(), at("22.2.0.1:1"));
        let search = |now| (0..99).filter(|_| limiter.dial(at("21.1.0.1:1"), now).is_ok()).count();
        let announce = |is_urgent, now| {
            (0..99)
                .filter(|_| {
                    limiter
                        .permit_announcing(vec![server], is_urgent, now)
                        .is_some_and(|_permit| limiter.dial(server, now).is_ok())
                })
                .count()
        };
        assert_eq!([search(start), announce(false, start + MINUTE / 2)], [40, 0]);
        let [second, third, fourth] = [1, 2, 3].map(|minutes| start + minutes * MINUTE);
        assert_eq!([search(second), announce(false, second)], [20, 20]);
        assert_eq!([announce(false, third), announce(true, third), search(third)], [20, 10, 10]);
        assert_eq!(search(fourth), 40);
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
