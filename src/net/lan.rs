//! How people on the local network find this machine: its name under `.local`, and its addresses.

use if_addrs::IfAddr;
use mdns_sd::{IfKind, ServiceDaemon, ServiceInfo};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

/// Longest label: with its zone it must fit into a certificate's common name.
pub const MAX_LABEL: usize = 50;
/// Exists while Avahi answers for the machine's host name.
const AVAHI: &str = "/run/avahi-daemon/socket";
/// The page and the network drive.
const SERVICES: [(&str, &str); 2] = [("_https._tcp.local.", "/"), ("_webdavs._tcp.local.", "/dav")];

/// The first label of a host name, or what comes closest to it for any other name.
pub fn label(name: &str) -> String {
    let first = name.split('.').next().unwrap_or_default().chars().take(MAX_LABEL);
    let label: String =
        first.map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' }).collect();
    Some(label.trim_matches('-')).filter(|label| !label.is_empty()).unwrap_or("pinfold").to_owned()
}

/// A second label for a machine whose own one belongs to Avahi.
pub fn alias(label: &str) -> String {
    format!("{label}-files")
}

pub fn host_label() -> String {
    label(&rustix::system::uname().nodename().to_string_lossy())
}

/// The addresses that other machines can put into a URL. Those of the default route's interface come first, since the others
/// often belong to containers.
pub fn addresses() -> Vec<IpAddr> {
    let routes = std::fs::read_to_string("/proc/self/net/route").unwrap_or_default();
    let main = routes
        .lines()
        .filter_map(|line| line.split_once('\t'))
        .find(|(_, rest)| rest.starts_with("00000000"));
    let mut all = if_addrs::get_if_addrs().unwrap_or_default();
    all.retain(|one| !one.is_loopback() && (one.ip().is_ipv4() || !one.is_link_local()));
    all.sort_by_key(|one| {
        (main.is_none_or(|(name, _)| name != one.name), !one.is_oper_up(), one.ip().is_ipv6())
    });
    all.iter().map(if_addrs::Interface::ip).collect()
}

/// Whether this is another machine that is reached without a router.
pub fn is_on_link(ip: Ipv4Addr) -> bool {
    let own = if_addrs::get_if_addrs().unwrap_or_default();
    own.iter().all(|own| own.ip() != ip)
        && own.iter().any(|own| match &own.addr {
            IfAddr::V4(own) => !own.is_loopback() && own.ip & own.netmask == ip & own.netmask,
            IfAddr::V6(_) => false,
        })
}

/// A multicast DNS responder on IPv4, which withdraws its records when it is dropped.
pub(crate) struct Responder(pub(crate) ServiceDaemon);

impl Responder {
    pub(crate) fn start() -> mdns_sd::Result<Responder> {
        let responder = Responder(ServiceDaemon::new()?);
        responder.0.disable_interface(vec![IfKind::IPv6, IfKind::LoopbackV4])?;
        Ok(responder)
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        let _ = self.0.shutdown();
    }
}

/// Keeps `LABEL.local` pointing to this machine until it is dropped.
pub struct LocalName {
    pub name: String,
    _responder: Responder,
}

impl LocalName {
    /// Announces the name, and the services on this port; `None`, with a line in the log, where that is impossible.
    pub fn announce(label: &str, port: u16) -> Option<LocalName> {
        // Avahi would see a second claim to its name as a conflict, and rename the machine. The services then use the alias.
        let host =
            if label == host_label() && Path::new(AVAHI).exists() { alias(label) } else { label.to_owned() };
        let started = Responder::start().and_then(|responder| {
            let (instance, host) = (format!("pinfold on {label}"), format!("{host}.local."));
            for (kind, path) in SERVICES {
                let service = ServiceInfo::new(kind, &instance, &host, "", port, &[("path", path)][..])?;
                responder.0.register(service.enable_addr_auto())?;
            }
            Ok(LocalName { name: format!("{label}.local"), _responder: responder })
        });
        started.map_err(|error| log::warn!("cannot announce {label}.local by multicast DNS: {error}")).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_of_a_board_makes_a_host_name() {
        for (name, wanted) in [
            ("Attic", "attic"),
            ("pi.example.org", "pi"),
            ("Ann's Pi (2)", "ann-s-pi--2"),
            ("屋根裏", "pinfold"),
        ] {
            assert_eq!(label(name), wanted);
        }
    }
}
