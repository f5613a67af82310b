//! Multiaddresses as host and port, or as a path. Only plain TCP (`/ip4|ip6|dns|dns4|dns6/…/tcp/<port>`) and
//! `/unix/…` are understood, and everything else is named in the error.

use libp2p::multiaddr::Protocol;
use libp2p::Multiaddr;
use pinfold_base::error::Error;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// Host and port of a TCP multiaddress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// IP address (without brackets) or DNS name.
    pub host: String,
    pub port: u16,
}

impl HostPort {
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Whether only this machine can reach it.
    pub fn is_loopback(&self) -> bool {
        self.ip().map_or(self.host.eq_ignore_ascii_case("localhost"), |ip| ip.is_loopback())
    }

    /// The address at which a local client reaches this listener: a wildcard address becomes loopback.
    #[must_use]
    pub fn for_client(&self) -> Self {
        let host = match self.ip() {
            Some(IpAddr::V4(ip)) if ip.is_unspecified() => "127.0.0.1".into(),
            Some(IpAddr::V6(ip)) if ip.is_unspecified() => "::1".into(),
            _ => self.host.clone(),
        };
        HostPort { host, port: self.port }
    }

    /// `host:port`, with brackets around IPv6.
    pub fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

/// Reads `/ip4/…/tcp/…` and its like; whatever follows the port is left to the caller.
pub fn host_port(address: &Multiaddr) -> Option<HostPort> {
    let mut parts = address.iter();
    let host = match parts.next()? {
        Protocol::Ip4(ip) => ip.to_string(),
        Protocol::Ip6(ip) => ip.to_string(),
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => name.into_owned(),
        _ => return None,
    };
    match parts.next()? {
        Protocol::Tcp(port) => Some(HostPort { host, port }),
        _ => None,
    }
}

pub fn is_tcp(address: &Multiaddr) -> bool {
    host_port(address).is_some()
}

/// The file of `/unix/…`.
pub fn socket_path(address: &Multiaddr) -> Option<PathBuf> {
    match address.iter().next()? {
        Protocol::Unix(path) => Some(Path::new("/").join(&*path)),
        _ => None,
    }
}

/// The error for an address that is not TCP.
pub(super) fn not_tcp(key: &str, address: &Multiaddr) -> Error {
    Error::invalid(format!(
        "{key} is \"{address}\", which is not a TCP address; write it like \"/ip4/127.0.0.1/tcp/9094\""
    ))
}

/// The same address with another TCP port.
pub(super) fn with_port(address: &Multiaddr, port: u16) -> Multiaddr {
    address
        .iter()
        .map(|part| match part {
            Protocol::Tcp(_) => Protocol::Tcp(port),
            // Change the unused QUIC address too, or the file would show two different ports.
            Protocol::Udp(_) => Protocol::Udp(port),
            other => other,
        })
        .collect()
}

/// `IP` or `IP:PORT`.
pub fn dns_server(text: &str) -> Option<std::net::SocketAddr> {
    text.parse().or_else(|_| text.parse().map(|ip| std::net::SocketAddr::new(ip, 53))).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(text: &str) -> Multiaddr {
        text.parse().expect(text)
    }

    #[test]
    fn loopback_is_known() {
        for (text, local) in [
            ("/ip4/127.0.0.1/tcp/1", true),
            ("/ip6/::1/tcp/1", true),
            ("/dns4/localhost/tcp/1", true),
            ("/ip4/0.0.0.0/tcp/1", false),
            ("/dns4/example.org/tcp/1", false),
        ] {
            assert_eq!(host_port(&addr(text)).expect(text).is_loopback(), local, "{text}");
        }
        assert_eq!(host_port(&addr("/ip6/::1/tcp/5")).expect("six").authority(), "[::1]:5");
        let everywhere = host_port(&addr("/ip4/0.0.0.0/tcp/5")).expect("four");
        assert_eq!(everywhere.for_client().authority(), "127.0.0.1:5");
        assert_eq!(host_port(&addr("/ip6/::/tcp/5")).expect("six").for_client().authority(), "[::1]:5");
    }
}
