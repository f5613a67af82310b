//! Ports for a fresh folder: the default ones where they are free, others where they are taken.
//!
//! Two peers on one machine, or a peer next to Kubo, must start without manual port configuration. A port is
//! probed by binding and releasing it, then reserved against other pinfold processes until this one exits, so
//! that two peers starting together choose different ports. Another program can still take it first, and the
//! start then fails with an error. Ports are only ever changed in a newly created configuration.

use super::address::{host_port, with_port, HostPort};
use super::{Config, LISTENERS};
use libp2p::Multiaddr;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{TcpListener, ToSocketAddrs};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// How many ports above a taken default are tried before the system is asked for any free one. Near ones
/// are easier to remember.
const NEARBY_ATTEMPTS: u16 = 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortChange {
    pub key: String,
    pub from: u16,
    pub to: u16,
    /// The reason, as a clause for the message.
    pub why: String,
}

impl std::fmt::Display for PortChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} uses port {} instead of {}: {}", self.key, self.to, self.from, self.why)
    }
}

/// Tries to bind this port on every host, and returns the first error.
fn try_bind(hosts: &[HostPort], port: u16) -> std::io::Result<()> {
    let no_ipv6 = rustix::io::Errno::AFNOSUPPORT.raw_os_error();
    for target in hosts {
        for socket in (target.host.as_str(), port).to_socket_addrs()? {
            // Close each socket at once, or 0.0.0.0 and :: would conflict with each other.
            match TcpListener::bind(socket) {
                Ok(_) => {}
                // A machine without IPv6 (or without that address) says nothing about the port.
                Err(e) if e.kind() == ErrorKind::AddrNotAvailable || e.raw_os_error() == Some(no_ipv6) => {}
                Err(e) => return Err(e),
            }
        }
    }
    Ok(())
}

/// Binds the abstract Unix socket that reserves a port among pinfold processes. It is in the same network
/// namespace as the port, and disappears with the process.
fn bind_name(port: u16) -> std::io::Result<UnixDatagram> {
    // A snap may bind only names that begin with its own.
    let prefix = pinfold_base::snap::instance().map(|name| format!("snap.{name}.")).unwrap_or_default();
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("{prefix}pinfold-port-{port}"))?)
}

/// Reserves a port until this process ends, unless another pinfold has done so.
fn reserve(port: u16) -> std::io::Result<()> {
    static RESERVED: Mutex<BTreeMap<u16, UnixDatagram>> = Mutex::new(BTreeMap::new());
    let mut reserved = RESERVED.lock();
    if reserved.contains_key(&port) {
        return Ok(());
    }
    match bind_name(port) {
        Ok(name) => drop(reserved.insert(port, name)),
        Err(e) if e.kind() == ErrorKind::AddrInUse => return Err(e),
        // If abstract sockets are unavailable, the port is still likely to be free.
        Err(_) => {}
    }
    Ok(())
}

/// Takes a port that is free for all the hosts.
fn take(hosts: &[HostPort], port: u16) -> std::io::Result<()> {
    try_bind(hosts, port).and_then(|()| reserve(port))
}

/// Leaves a free port in TIME_WAIT. For a minute, Linux then gives it to no outgoing connection, but a
/// listener may take it.
fn reserve_any() -> std::io::Result<u16> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let address = listener.local_addr()?;
    if let Ok(_client) = std::net::TcpStream::connect_timeout(&address, std::time::Duration::from_millis(100))
    {
        drop(listener.set_nonblocking(true).and_then(|()| listener.accept()));
    }
    Ok(address.port())
}

/// A port that the system gives, free for all the hosts and not in `used`.
fn any_free(hosts: &[HostPort], used: &BTreeSet<u16>) -> Result<u16> {
    const ATTEMPTS: usize = 50;
    for _ in 0..ATTEMPTS {
        let port = reserve_any().map_err(|e| Error::from_io("asking the system for a free port", &e))?;
        if !used.contains(&port) && take(hosts, port).is_ok() {
            return Ok(port);
        }
    }
    Err(Error::unavailable("the system has no free TCP port; close some programs and try again"))
}

/// The hosts of a key and the one port they share.
fn shared_port(addresses: &[Multiaddr]) -> Option<(Vec<HostPort>, u16)> {
    let hosts: Vec<HostPort> = addresses.iter().filter_map(host_port).collect();
    let port = hosts.first()?.port;
    // Different ports within one key are deliberate, so leave them alone.
    (port != 0 && hosts.iter().all(|h| h.port == port)).then_some((hosts, port))
}

fn set_port(addresses: &mut [Multiaddr], port: u16) {
    for address in addresses {
        *address = with_port(address, port);
    }
}

/// Fails if a port is taken that the peer cannot start without.
pub fn check_ports(config: &Config) -> Result<()> {
    for (listener, addresses) in config.listeners().into_iter().filter(|(listener, _)| listener.is_needed) {
        let Some((hosts, port)) = shared_port(&addresses) else { continue };
        try_bind(&hosts, port).map_err(|error| {
            Error::io(format!(
                "cannot listen on port {port} ({error}): set another one in {}",
                listener.path()
            ))
        })?;
    }
    Ok(())
}

/// Replaces the taken ports of a configuration that was just made by free ones, and says which and why.
/// Blocks while DNS names are resolved.
pub fn settle_ports(config: &mut Config) -> Result<Vec<PortChange>> {
    let mut used = BTreeSet::new();
    let mut changes = Vec::new();
    for listener in &LISTENERS {
        let Some(addresses) = listener.addresses(config) else { continue };
        let Some((hosts, from)) = shared_port(addresses) else { continue };
        let why = if used.contains(&from) {
            "another key uses it".to_owned()
        } else {
            match take(&hosts, from) {
                Ok(()) => {
                    used.insert(from);
                    continue;
                }
                Err(e) if e.kind() == ErrorKind::AddrInUse => "another program uses it".to_owned(),
                Err(e) => format!("it cannot be used ({e})"),
            }
        };
        let near = (1..=NEARBY_ATTEMPTS)
            // Steps of ten keep the order of the defaults (9094, 9095, …) visible in the next peer's.
            .filter_map(|n| from.checked_add(n * 10))
            .find(|port| !used.contains(port) && take(&hosts, *port).is_ok());
        let to = match near {
            Some(port) => port,
            None => any_free(&hosts, &used)?,
        };
        used.insert(to);
        set_port(addresses, to);
        changes.push(PortChange { key: listener.path(), from, to, why });
    }
    Ok(changes)
}

/// Gives every listener a random free port, as `init --randomports` does.
pub fn random_ports(config: &mut Config) -> Result<Vec<PortChange>> {
    let mut used = BTreeSet::new();
    let mut changes = Vec::new();
    for listener in &LISTENERS {
        let Some(addresses) = listener.addresses(config) else { continue };
        let Some((hosts, from)) = shared_port(addresses) else { continue };
        let to = any_free(&hosts, &used)?;
        used.insert(to);
        set_port(addresses, to);
        let why = "a random port was requested".into();
        changes.push(PortChange { key: listener.path(), from, to, why });
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EmbeddedSection, IpfsSection};

    #[test]
    fn taken_ports_are_replaced_and_free_ones_kept() {
        let mut config =
            Config { ipfs: IpfsSection::Embedded(EmbeddedSection::default()), ..Config::default() };
        random_ports(&mut config).expect("random");
        let before = config.clone();
        assert_eq!(settle_ports(&mut config).expect("free"), []);
        assert_eq!(config, before);

        let target =
            host_port(&config.restapi.as_ref().expect("on").http_listen_multiaddress[0]).expect("tcp");
        let taken = TcpListener::bind(("127.0.0.1", target.port)).expect("bind");
        let changes = settle_ports(&mut config).expect("settle");
        assert_eq!(changes.len(), 1, "{changes:?}");
        assert_eq!(changes[0].key, "api.restapi.http_listen_multiaddress");
        assert_eq!(changes[0].from, target.port);
        assert_ne!(changes[0].to, target.port);
        assert!(changes[0].to_string().contains("another program uses it"));
        let now = host_port(&config.restapi.as_ref().expect("on").http_listen_multiaddress[0]).expect("tcp");
        assert_eq!(now.port, changes[0].to);
        drop(taken);
    }

    #[test]
    fn a_port_that_another_starting_pinfold_chose_is_left_to_it() {
        let mut config = Config::default();
        random_ports(&mut config).expect("random");
        let free =
            TcpListener::bind(("127.0.0.1", 0)).and_then(|l| l.local_addr()).expect("a free port").port();
        set_port(&mut config.restapi.as_mut().expect("on").http_listen_multiaddress, free);
        let other = bind_name(free).expect("nobody else has it");
        let changes = settle_ports(&mut config).expect("settle");
        assert_eq!(changes.iter().map(|c| c.from).collect::<Vec<_>>(), [free]);
        assert_eq!(changes[0].why, "another program uses it");
        bind_name(changes[0].to).expect_err("the new one is reserved");
        drop(other);
    }

    #[test]
    fn the_same_port_twice_is_noticed() {
        let mut config = Config::default();
        random_ports(&mut config).expect("random");
        let port = host_port(&config.cluster.listen_multiaddress[0]).expect("tcp").port;
        set_port(&mut config.restapi.as_mut().expect("on").http_listen_multiaddress, port);
        let changes = settle_ports(&mut config).expect("settle");
        assert_eq!(changes.len(), 1, "{changes:?}");
        assert_eq!(changes[0].why, "another key uses it");
    }

    #[test]
    fn random_ports_all_differ_and_the_second_address_follows() {
        let mut config = Config::default();
        let changes = random_ports(&mut config).expect("random");
        assert_eq!(changes.len(), 4);
        let ports: BTreeSet<u16> = changes.iter().map(|c| c.to).collect();
        assert_eq!(ports.len(), 4);
        let quic = config.cluster.listen_multiaddress[1].to_string();
        assert!(quic.contains(&format!("/udp/{}/", changes[0].to)), "{quic}");
        // The address of the IPFS daemon is not ours to change.
        assert!(config.ipfsproxy.expect("on").node_multiaddress[0].to_string().ends_with("/5001"));
    }
}
