//! Whether other machines can reach a peer: its cluster port and the port of its embedded IPFS node,
//! together.
//!
//! The packaged service starts *closed*, on loopback, because installing a package should not expose
//! anything. Inviting another board or joining a cluster opens it. Both ports require the cluster secret, so
//! opening them admits nobody without a token. The HTTP APIs are opened and closed separately
//! ([`open_to_users`], [`close_to_users`]).

use super::address::{host_port, is_tcp};
use super::keys::ClusterConfig;
use super::{AdmissionRule, Config, ListenerSpec, LISTENERS};
use libp2p::multiaddr::Protocol;
use libp2p::Multiaddr;
use pinfold_base::error::{Error, Result};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

/// The usual port of the page, and the one that browsers try when none is typed.
pub const PAGE_PORT: u16 = 9094;
pub const REDIRECT_PORT: u16 = 80;

/// Whether this is a loopback address. A non-TCP address is neither local nor [`is_beyond`].
pub fn is_local(address: &Multiaddr) -> bool {
    host_port(address).is_some_and(|at| at.is_loopback())
}

/// Whether other machines can reach an address.
pub fn is_beyond(address: &Multiaddr) -> bool {
    host_port(address).is_some_and(|at| !at.is_loopback())
}

/// Whether no other machine can reach the peer's cluster port.
pub fn is_closed(config: &Config) -> bool {
    config.cluster.listen_multiaddress.iter().filter(|a| host_port(a).is_some()).all(is_local)
}

/// Restricts a new configuration to loopback. Also turns mDNS off, since no other board could connect.
pub(super) fn close(config: &mut Config) {
    config.cluster.mdns_interval = Duration::ZERO;
    for listener in swarms() {
        for address in listener.addresses(config).into_iter().flatten() {
            *address = moved(address, Ipv4Addr::LOCALHOST, Ipv6Addr::LOCALHOST);
        }
    }
}

/// Lets other machines reach a closed peer. Returns one line per change; none if it was already open.
///
/// # Errors
/// [`pinfold_base::Kind::Invalid`] when there is no secret that would keep strangers out.
pub fn open(config: &mut Config) -> Result<Vec<String>> {
    if !is_closed(config) {
        return Ok(Vec::new());
    }
    if config.cluster.secret.is_none() {
        return Err(Error::invalid(
            "cluster.secret is empty, so anyone who reaches this peer could join its cluster; set a secret of 64 \
             hexadecimal digits first",
        ));
    }
    let mut changes = Vec::new();
    for listener in swarms() {
        changes.extend(widen(listener, config));
    }
    if config.cluster.mdns_interval.is_zero() {
        config.cluster.mdns_interval = ClusterConfig::default().mdns_interval;
        changes.push("cluster.mdns_interval: looking for neighbours".into());
    }
    Ok(changes)
}

/// Opens the user-facing listeners to the cluster's users on other machines.
pub fn open_to_users(config: &mut Config) {
    for listener in LISTENERS.iter().filter(|listener| listener.for_people) {
        // A Unix socket cannot be opened, and a login would shut out the visitors of a web server in front of
        // it.
        if !listener.addresses(config).is_some_and(|all| all.iter().any(is_tcp)) {
            continue;
        }
        let is_reachable = listener.addresses(config).is_some_and(|all| all.iter().any(is_beyond));
        // Apart from the page, do not add a login to a listener that is already exposed: it would lock out
        // its clients.
        if is_reachable && !listener.is_needed {
            continue;
        }
        if !is_reachable {
            widen(listener, config);
        }
        set_open_to_users(listener, config, true);
    }
    lift_local_limit(config);
}

/// Opens the page alone, to the cluster's users on the local network.
pub fn open_page_locally(config: &mut Config) {
    let Some(api) = &mut config.restapi else { return };
    for address in &mut api.http_listen_multiaddress {
        *address = moved(address, Ipv4Addr::UNSPECIFIED, Ipv6Addr::UNSPECIFIED);
    }
    (api.open_to_users, api.local_network_only) = (true, true);
}

/// Whether other machines can reach the page with a login of the cluster.
pub fn is_page_open(config: &Config) -> bool {
    config
        .restapi
        .as_ref()
        .is_some_and(|api| api.open_to_users && api.http_listen_multiaddress.iter().any(is_beyond))
}

/// Redirects port 80 to the page, if that is open on its default port and `is_free` returns true. Returns
/// whether anything changed.
pub fn add_redirect(config: &mut Config, is_free: impl FnOnce() -> bool) -> bool {
    let is_open = is_page_open(config);
    let Some(api) = config.restapi.as_mut().filter(|api| is_open && api.redirect_port == 0) else {
        return false;
    };
    let is_usual = |address: &Multiaddr| {
        is_beyond(address) && address.iter().any(|part| part == Protocol::Tcp(PAGE_PORT))
    };
    let is_added = api.http_listen_multiaddress.iter().any(is_usual) && is_free();
    if is_added {
        api.redirect_port = REDIRECT_PORT.into();
    }
    is_added
}

fn lift_local_limit(config: &mut Config) {
    if let Some(api) = &mut config.restapi {
        api.local_network_only = false;
    }
}

/// Restricts every listener that admits users to loopback. Returns one line per change.
pub fn close_to_users(config: &mut Config) -> Vec<String> {
    let mut changes = Vec::new();
    for listener in LISTENERS.iter().filter(|listener| listener.admits == AdmissionRule::Users) {
        changes.extend(rebind(listener, config, is_beyond, Ipv4Addr::LOCALHOST, Ipv6Addr::LOCALHOST));
        changes.extend(set_open_to_users(listener, config, false));
    }
    lift_local_limit(config);
    config.restapi.iter_mut().for_each(|api| api.redirect_port = 0);
    changes
}

fn set_open_to_users(listener: &ListenerSpec, config: &mut Config, open: bool) -> Option<String> {
    let was = std::mem::replace((listener.login_keys)(config)?.open_to_users, open);
    (was != open).then(|| format!("{}.open_to_users: {open}", listener.section))
}

fn widen(listener: &ListenerSpec, config: &mut Config) -> Vec<String> {
    rebind(listener, config, is_local, Ipv4Addr::UNSPECIFIED, Ipv6Addr::UNSPECIFIED)
}

fn rebind(
    listener: &ListenerSpec,
    config: &mut Config,
    which: fn(&Multiaddr) -> bool,
    four: Ipv4Addr,
    six: Ipv6Addr,
) -> Vec<String> {
    let Some(addresses) = listener.addresses(config) else { return Vec::new() };
    let mut changes = Vec::new();
    for before in std::mem::take(addresses) {
        let address = if which(&before) { moved(&before, four, six) } else { before.clone() };
        if address != before {
            changes.push(format!("{}: {address} instead of {before}", listener.path()));
        }
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    changes
}

/// The listeners of the peer-to-peer side.
fn swarms() -> impl Iterator<Item = &'static ListenerSpec> {
    LISTENERS.iter().filter(|listener| listener.admits == AdmissionRule::Boards)
}

/// The same port at another address of this machine. A name becomes the IPv4 address.
fn moved(address: &Multiaddr, four: Ipv4Addr, six: Ipv6Addr) -> Multiaddr {
    let host = |part| match part {
        Protocol::Ip4(_) | Protocol::Dns(_) | Protocol::Dns4(_) => Protocol::Ip4(four),
        Protocol::Ip6(_) | Protocol::Dns6(_) => Protocol::Ip6(six),
        other => other,
    };
    address.iter().map(host).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::init::{new_config, InitOptions};
    use crate::{IpfsSection, Secret};

    fn fresh(loopback: bool) -> Config {
        new_config(&InitOptions { embedded: true, loopback, ..InitOptions::default() }).expect("config")
    }

    fn addresses(config: &mut Config) -> Vec<String> {
        swarms()
            .filter_map(|listener| Some(listener.addresses(config)?.clone()))
            .flatten()
            .map(|address| address.to_string())
            .collect()
    }

    #[test]
    fn a_closed_peer_listens_to_this_machine_and_opening_it_gives_what_a_fresh_one_has() {
        let (mut closed, mut usual) = (fresh(true), fresh(false));
        assert!(is_closed(&closed) && !is_closed(&usual));
        assert!(closed.cluster.mdns_interval.is_zero());
        let all = addresses(&mut closed);
        assert_eq!(all, ["/ip4/127.0.0.1/tcp/9096", "/ip4/127.0.0.1/tcp/4001", "/ip6/::1/tcp/4001"]);
        let changes = open(&mut closed).expect("open");
        assert_eq!(changes.len(), 4, "{changes:?}");
        assert_eq!(addresses(&mut closed), addresses(&mut usual));
        assert_eq!(closed.cluster.mdns_interval, usual.cluster.mdns_interval);
        assert!(open(&mut closed).expect("again").is_empty() && open(&mut usual).expect("open").is_empty());
    }

    #[test]
    fn what_the_owner_chose_stays() {
        let mut config = fresh(true);
        config.cluster.listen_multiaddress = vec!["/ip4/127.0.0.1/tcp/7".parse().expect("address")];
        if let IpfsSection::Embedded(node) = &mut config.ipfs {
            node.listen_multiaddress = vec!["/ip4/192.168.1.2/tcp/4001".parse().expect("address")];
        }
        open(&mut config).expect("open");
        assert_eq!(addresses(&mut config), ["/ip4/0.0.0.0/tcp/7", "/ip4/192.168.1.2/tcp/4001"]);
    }

    #[test]
    fn opening_and_closing_leave_unix_sockets_alone() {
        let socket = |name: &'static str| Multiaddr::from(Protocol::Unix(name.into()));
        let mut config = fresh(true);
        config.restapi.as_mut().expect("on").http_listen_multiaddress.push(socket("run/api"));
        config.pinsvcapi.as_mut().expect("on").http_listen_multiaddress = vec![socket("run/pinning")];
        let before = config.clone();
        open_to_users(&mut config);
        assert!(is_page_open(&config));
        assert_eq!(config.pinsvcapi, before.pinsvcapi);
        close_to_users(&mut config);
        assert_eq!(config, before);
    }

    #[test]
    fn without_a_secret_nothing_is_opened() {
        let mut config = fresh(true);
        config.cluster.secret = Secret::NONE;
        assert!(open(&mut config).expect_err("no secret").message().contains("cluster.secret"));
        assert!(is_closed(&config));
    }
}
