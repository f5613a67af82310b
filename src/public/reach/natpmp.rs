//! NAT-PMP (RFC 6886) for IPv4 ports, and its successor PCP (RFC 6887) for pinholes in an IPv6 firewall.

use super::PortMapping;
use crate::dns::exchange;
use libp2p::PeerId;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::time::Duration;

const PORT: u16 = 5351;
/// A request is resent once after this long, in case a datagram was lost.
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);

/// Searches the rows of one of the kernel's routing tables.
fn routes<T>(table: &str, find: fn(&[&str]) -> Option<T>) -> Option<T> {
    let table = std::fs::read_to_string(format!("/proc/self/net/{table}")).ok()?;
    table.lines().find_map(|line| find(&Vec::from_iter(line.split_whitespace())))
}

/// The next hop of the default route.
pub(super) fn router() -> Option<Ipv4Addr> {
    routes("route", |row| {
        let [_, "00000000", hop, ..] = row else { return None };
        Some(u32::from_str_radix(hop, 16).ok().filter(|hop| *hop != 0)?.to_ne_bytes().into())
    })
}

fn router_v6() -> Option<SocketAddr> {
    routes("ipv6_route", |row| {
        let [_, "00", _, _, hop, .., device] = row else { return None };
        let hop = Ipv6Addr::from(u128::from_str_radix(hop, 16).ok().filter(|hop| *hop != 0)?);
        let device = if_addrs::get_if_addrs().ok()?.into_iter().find(|known| known.name == *device)?;
        Some(SocketAddrV6::new(hop, PORT, 0, device.index?).into())
    })
}

async fn ask(from: SocketAddr, router: SocketAddr, request: &[u8]) -> Result<Vec<u8>> {
    let attempt = || runtime::timeout(REPLY_TIMEOUT, "NAT-PMP", exchange(Some(from.ip()), router, request));
    match attempt().await {
        Err(error) if error.kind() == Kind::Timeout => attempt().await,
        answer => answer,
    }
}

/// `outer` is the external port of the existing mapping, if any.
pub(super) async fn map(
    router: Ipv4Addr,
    own: SocketAddr,
    outer: Option<u16>,
    lease: u32,
) -> Result<PortMapping> {
    let router = (router, PORT).into();
    // Every answer is version, 128 + operation, two bytes of result and four of uptime.
    let ip = match ask(own, router, &[0, 0]).await?[..] {
        [0, 128, 0, 0, _, _, _, _, a, b, c, d] => Ipv4Addr::new(a, b, c, d),
        [0, 128, 0, 3, ..] => Ipv4Addr::UNSPECIFIED,
        _ => return Err(Error::unavailable("the router refuses NAT-PMP")),
    };
    let outer = if lease == 0 { 0 } else { outer.unwrap_or(own.port()) };
    let request =
        [&[0, 2, 0, 0][..], &own.port().to_be_bytes(), &outer.to_be_bytes(), &lease.to_be_bytes()].concat();
    let (port, granted) = read_mapping(&ask(own, router, &request).await?).unzip();
    Ok(PortMapping { ip, port, granted })
}

/// The external port, and the lease in seconds.
fn read_mapping(answer: &[u8]) -> Option<(u16, u32)> {
    let [0, 130, 0, 0, _, _, _, _, _, _, high, low, a, b, c, d, ..] = *answer else { return None };
    Some((u16::from_be_bytes([high, low]), u32::from_be_bytes([a, b, c, d])))
}

/// Returns the granted lease, in seconds.
pub(super) async fn pinhole(own: SocketAddr, id: &PeerId, lease: u32) -> Result<u32> {
    const MAP: [u8; 4] = [2, 1, 0, 0];
    const TCP: [u8; 4] = [6, 0, 0, 0];
    let (IpAddr::V6(ip), Some(router)) = (own.ip(), router_v6()) else { return Ok(lease) };
    // Renewing a pinhole needs the same nonce, so derive it from the peer id to survive restarts.
    let nonce = Vec::from_iter(id.to_bytes().into_iter().rev().take(12));
    let (ip, port) = (ip.octets(), own.port().to_be_bytes());
    match ask(own, router, &[&MAP[..], &lease.to_be_bytes(), &ip, &nonce, &TCP, &port, &port, &ip].concat())
        .await?[..]
    {
        [2, 129, _, 0, a, b, c, d, ..] => Ok(u32::from_be_bytes([a, b, c, d])),
        _ => Err(Error::unavailable("the router refuses to open its IPv6 firewall")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_lease_is_renewed_halfway() {
        let (port, granted) =
            read_mapping(&[0, 130, 0, 0, 0, 0, 0, 9, 15, 162, 15, 163, 0, 0, 0, 120]).unzip();
        assert_eq!(
            (port, super::super::renewal([granted, Some(3_600)])),
            (Some(4003), Duration::from_secs(60))
        );
    }
}
