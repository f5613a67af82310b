//! The table of listeners: every port that a peer opens, and who may come in by it.
//!
//! Ports for a fresh folder, the checks of service.json, the doctor, the watch over certificates, the daemon that opens them
//! and `docs/reference/api.md` read this table. A new listener is a row here and an [`Api`] behind it.

use super::keys::{GatewayConfig, IpfsProxyConfig, IpfsSection, MetricsSection, RestApiConfig};
use super::reach::is_local;
use super::setting::Credentials;
use super::Config;
use libp2p::Multiaddr;
use pinfold_base::types::PublicScope;
use std::time::Duration;

/// Who may come in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdmissionRule {
    /// Boards of this cluster.
    Boards,
    /// Users and tokens. Where the section requires no login, programs of this machine; those of others only if
    /// `open_to_network` says so.
    Users,
    /// The same, but without a password whoever reaches it: there is nothing to command.
    Readers,
    /// Any node of the public IPFS network.
    Strangers,
}

impl AdmissionRule {
    pub fn sentence(self) -> &'static str {
        match self {
            AdmissionRule::Strangers => "anyone, for public content only; closed until `pinfold public`",
            AdmissionRule::Boards => "boards of this cluster",
            AdmissionRule::Users => {
                "users and tokens; unless a login is required, every program on this machine, and on others with `open_to_network`"
            }
            AdmissionRule::Readers => "users and tokens; unless a login is required, anyone who can reach the port",
        }
    }
}

/// Who has to log in at a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginRule {
    Nobody,
    OtherMachines,
    Everyone,
}

/// The keys of a section that decide its [`LoginRule`].
pub(super) struct LoginKeys<'c> {
    pub(super) users: &'c mut Credentials,
    pub(super) open_to_users: &'c mut bool,
    pub(super) require_login: &'c mut bool,
}

macro_rules! login_keys {
    ($section:expr) => {
        $section.map(|section| LoginKeys {
            users: &mut section.basic_auth_credentials,
            open_to_users: &mut section.open_to_users,
            require_login: &mut section.require_login,
        })
    };
}

pub struct ListenerSpec {
    /// Its section of service.json.
    pub section: &'static str,
    /// The key of its addresses in there.
    pub key: &'static str,
    /// Its port, unless that key says another.
    pub port: u16,
    pub admits: AdmissionRule,
    /// Whether a witness opens it, too.
    pub on_witness: bool,
    /// Whether a peer does not start without it. Another program may have taken the port since the last start: that must not
    /// keep a board from its content.
    pub is_needed: bool,
    /// Whether `pinfold open` opens it to users.
    pub for_people: bool,
    /// A word for it.
    pub name: &'static str,
    /// What it is for; `ADDRESS` stands for where it is.
    pub purpose: &'static str,
    addresses: fn(&mut Config) -> Option<&mut Vec<Multiaddr>>,
    api: fn(&Config) -> Option<Api<'_>>,
    pub(super) login_keys: fn(&mut Config) -> Option<LoginKeys<'_>>,
}

/// All of them, in the order in which they are opened and told.
pub static LISTENERS: [ListenerSpec; 8] = [
    ListenerSpec {
        section: "cluster",
        key: "listen_multiaddress",
        port: 9096,
        admits: AdmissionRule::Boards,
        on_witness: true,
        is_needed: true,
        for_people: false,
        name: "cluster",
        purpose: "traffic between the boards",
        addresses: |config| Some(&mut config.cluster.listen_multiaddress),
        api: |_| None,
        login_keys: |_| None,
    },
    ListenerSpec {
        section: "api.restapi",
        key: "http_listen_multiaddress",
        port: 9094,
        admits: AdmissionRule::Users,
        on_witness: true,
        is_needed: true,
        for_people: true,
        name: "API",
        purpose: "for commands and programs, and a page for your browser",
        addresses: |config| Some(&mut config.restapi.as_mut()?.http_listen_multiaddress),
        api: |config| config.restapi.as_ref().map(Api::Rest),
        login_keys: |config| login_keys!(config.restapi.as_mut()),
    },
    ListenerSpec {
        section: "api.ipfsproxy",
        key: "listen_multiaddress",
        port: 9095,
        admits: AdmissionRule::Users,
        on_witness: false,
        is_needed: true,
        for_people: false,
        name: "IPFS",
        purpose: "the proxy: `ipfs --api ADDRESS` pins in the cluster",
        addresses: |config| Some(&mut config.ipfsproxy.as_mut()?.listen_multiaddress),
        api: |config| config.ipfsproxy.as_ref().map(Api::Proxy),
        login_keys: |config| login_keys!(config.ipfsproxy.as_mut()),
    },
    ListenerSpec {
        section: "api.gateway",
        key: "http_listen_multiaddress",
        port: 8080,
        admits: AdmissionRule::Users,
        on_witness: false,
        is_needed: false,
        for_people: true,
        name: "gateway",
        purpose: "files for browsers, each at /ipfs/CID",
        addresses: |config| Some(&mut config.gateway.as_mut()?.http_listen_multiaddress),
        api: |config| config.gateway.as_ref().map(Api::Gateway),
        login_keys: |config| login_keys!(config.gateway.as_mut()),
    },
    ListenerSpec {
        section: "api.pinsvcapi",
        key: "http_listen_multiaddress",
        port: 9097,
        admits: AdmissionRule::Users,
        on_witness: true,
        is_needed: false,
        for_people: true,
        name: "pinning",
        purpose: "for `ipfs pin remote` and programs like it",
        addresses: |config| Some(&mut config.pinsvcapi.as_mut()?.http_listen_multiaddress),
        api: |config| config.pinsvcapi.as_ref().map(Api::Pinning),
        login_keys: |config| login_keys!(config.pinsvcapi.as_mut()),
    },
    ListenerSpec {
        section: "observations.metrics",
        key: "prometheus_endpoint",
        port: 8888,
        admits: AdmissionRule::Readers,
        on_witness: true,
        is_needed: false,
        for_people: false,
        name: "metrics",
        purpose: "for Prometheus, at /metrics",
        addresses: |config| {
            let section = &mut config.observations.metrics;
            section.enable_stats.then_some(&mut section.prometheus_endpoint)
        },
        api: |config| {
            let section = &config.observations.metrics;
            section.enable_stats.then_some(Api::Figures(section))
        },
        login_keys: |config| login_keys!(Some(&mut config.observations.metrics)),
    },
    ListenerSpec {
        section: "ipfs_connector.embedded",
        key: "listen_multiaddress",
        port: 4001,
        admits: AdmissionRule::Boards,
        on_witness: false,
        is_needed: true,
        for_people: false,
        name: "content",
        purpose: "content, exchanged between the boards",
        addresses: |config| match &mut config.ipfs {
            IpfsSection::Embedded(node) => Some(&mut node.listen_multiaddress),
            IpfsSection::Http(_) => None,
        },
        api: |_| None,
        login_keys: |_| None,
    },
    ListenerSpec {
        section: "ipfs_connector.embedded",
        key: "public_listen_multiaddress",
        port: 4002,
        admits: AdmissionRule::Strangers,
        on_witness: false,
        is_needed: false,
        for_people: false,
        name: "public",
        purpose: "the public IPFS network",
        addresses: |config| match &mut config.ipfs {
            IpfsSection::Embedded(node) if node.public != PublicScope::Off => {
                Some(&mut node.public_listen_multiaddress)
            }
            _ => None,
        },
        api: |_| None,
        login_keys: |_| None,
    },
];

impl ListenerSpec {
    /// The whole name of the key of its addresses.
    pub fn path(&self) -> String {
        format!("{}.{}", self.section, self.key)
    }

    /// Its addresses in a configuration; `None` where it is off.
    pub(super) fn addresses<'c>(&self, config: &'c mut Config) -> Option<&'c mut Vec<Multiaddr>> {
        (self.addresses)(config)
    }
}

/// What answers behind a listener that speaks HTTP, with its section of service.json.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Api<'c> {
    Rest(&'c RestApiConfig),
    Proxy(&'c IpfsProxyConfig),
    Gateway(&'c GatewayConfig),
    Pinning(&'c RestApiConfig),
    Figures(&'c MetricsSection),
}

/// A listener that speaks HTTP, and what all their sections say alike.
#[derive(Clone, Copy)]
pub struct HttpListener<'c> {
    pub listener: &'static ListenerSpec,
    pub api: Api<'c>,
    pub listen: &'c [Multiaddr],
    /// Its certificate; empty without TLS.
    pub ssl_cert_file: &'c str,
    pub ssl_key_file: &'c str,
    pub open_to_users: bool,
    require_login: bool,
    /// Who may ask besides the cluster's users.
    pub users: &'c Credentials,
    /// Those of them who may only read.
    pub read_only_users: &'c [String],
    /// Whether other machines may ask without a password, on purpose.
    pub open_to_network: bool,
    /// Further names under which it may be asked while it asks for no password; `None`: any.
    pub allowed_hosts: Option<&'c [String]>,
    /// The file for a line per request; empty: the log.
    pub log_file: &'c str,
    pub limits: HttpLimits,
}

/// How much a listener that speaks HTTP puts up with. Zero times stand for the usual ones.
#[derive(Clone, Copy, Debug)]
pub struct HttpLimits {
    pub max_connections: u32,
    pub max_connections_per_address: u32,
    pub max_header_bytes: u32,
    pub read_header_timeout: Duration,
    pub read_timeout: Duration,
    pub write_timeout: Duration,
    pub idle_timeout: Duration,
}

/// Programs that scrape figures are a few, and ask for little.
const FIGURES_LIMITS: HttpLimits = HttpLimits {
    max_connections: 32,
    max_connections_per_address: 32,
    max_header_bytes: super::validate::MIN_HEADER_BYTES,
    read_header_timeout: Duration::ZERO,
    read_timeout: Duration::ZERO,
    write_timeout: Duration::ZERO,
    idle_timeout: Duration::ZERO,
};

/// Sections name their limits alike, but for that of what a client sends.
macro_rules! limits {
    ($section:expr, $read_timeout:expr) => {
        HttpLimits {
            max_connections: $section.max_connections,
            max_connections_per_address: $section.max_connections_per_address,
            max_header_bytes: $section.max_header_bytes,
            read_header_timeout: $section.read_header_timeout,
            read_timeout: $read_timeout,
            write_timeout: $section.write_timeout,
            idle_timeout: $section.idle_timeout,
        }
    };
}

impl<'c> HttpListener<'c> {
    fn of(listener: &'static ListenerSpec, api: Api<'c>) -> HttpListener<'c> {
        match api {
            Api::Rest(section) | Api::Pinning(section) => HttpListener {
                listener,
                api,
                listen: &section.http_listen_multiaddress,
                ssl_cert_file: &section.ssl_cert_file,
                ssl_key_file: &section.ssl_key_file,
                open_to_users: section.open_to_users,
                require_login: section.require_login,
                users: &section.basic_auth_credentials,
                read_only_users: &section.read_only_users,
                open_to_network: section.open_to_network,
                allowed_hosts: Some(&section.allowed_hosts),
                log_file: &section.http_log_file,
                limits: limits!(section, section.read_timeout),
            },
            Api::Proxy(section) => HttpListener {
                listener,
                api,
                listen: &section.listen_multiaddress,
                ssl_cert_file: "",
                ssl_key_file: "",
                open_to_users: section.open_to_users,
                require_login: section.require_login,
                users: &section.basic_auth_credentials,
                read_only_users: &[],
                open_to_network: section.open_to_network,
                allowed_hosts: Some(&section.allowed_hosts),
                log_file: &section.log_file,
                limits: limits!(section, section.read_timeout),
            },
            Api::Gateway(section) => HttpListener {
                listener,
                api,
                listen: &section.http_listen_multiaddress,
                ssl_cert_file: &section.ssl_cert_file,
                ssl_key_file: &section.ssl_key_file,
                open_to_users: section.open_to_users,
                require_login: section.require_login,
                users: &section.basic_auth_credentials,
                read_only_users: &[],
                open_to_network: section.open_to_network,
                // Each content has a name of its own there, and every page may read.
                allowed_hosts: None,
                log_file: &section.http_log_file,
                limits: limits!(section, Duration::ZERO),
            },
            Api::Figures(section) => HttpListener {
                listener,
                api,
                listen: &section.prometheus_endpoint,
                ssl_cert_file: &section.ssl_cert_file,
                ssl_key_file: &section.ssl_key_file,
                open_to_users: section.open_to_users,
                require_login: section.require_login,
                users: &section.basic_auth_credentials,
                read_only_users: &[],
                open_to_network: true,
                // Beyond this machine anybody may read them, by any name.
                allowed_hosts: Some(&*section.allowed_hosts)
                    .filter(|_| section.prometheus_endpoint.iter().all(is_local)),
                log_file: "",
                limits: FIGURES_LIMITS,
            },
        }
    }

    pub fn login(&self) -> LoginRule {
        match (self.require_login || self.users.is_set(), self.open_to_users) {
            (true, _) => LoginRule::Everyone,
            (false, true) => LoginRule::OtherMachines,
            (false, false) => LoginRule::Nobody,
        }
    }

    /// Whether it shows a certificate that the cluster issues.
    pub fn issued_tls(&self) -> bool {
        self.open_to_users && !self.tls()
    }

    /// How other machines talk to it.
    pub fn scheme(&self) -> &'static str {
        if self.tls() || self.issued_tls() {
            "https"
        } else {
            "http"
        }
    }

    /// Whether it has a certificate of the owner's, and so accepts nothing but TLS.
    pub fn tls(&self) -> bool {
        !self.ssl_cert_file.is_empty()
    }
}

impl Config {
    /// Whether this peer opens a listener for which it has a section.
    fn opens(&self, listener: &ListenerSpec) -> bool {
        listener.on_witness || !self.consensus.witness
    }

    /// The listeners that this peer opens, with their addresses.
    pub fn listeners(&self) -> Vec<(&'static ListenerSpec, Vec<Multiaddr>)> {
        let mut config = self.clone();
        let open = LISTENERS.iter().filter(|listener| self.opens(listener));
        open.filter_map(|listener| Some((listener, listener.addresses(&mut config)?.clone()))).collect()
    }

    /// The listeners that have a section and speak HTTP.
    pub(super) fn http_sections(&self) -> impl Iterator<Item = HttpListener<'_>> {
        LISTENERS.iter().filter_map(|listener| Some(HttpListener::of(listener, (listener.api)(self)?)))
    }

    /// Those of them that this peer opens.
    pub fn http_listeners(&self) -> impl Iterator<Item = HttpListener<'_>> {
        self.http_sections().filter(|http| self.opens(http.listener))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::host_port;
    use crate::{keys, EmbeddedSection};

    #[test]
    fn a_listener_has_its_port_where_nothing_is_said() {
        let mut config = Config {
            gateway: Some(GatewayConfig::default()),
            ipfs: IpfsSection::Embedded(EmbeddedSection {
                public: PublicScope::Marked,
                ..EmbeddedSection::default()
            }),
            ..Config::default()
        };
        config.observations.metrics.enable_stats = true;
        for listener in &LISTENERS {
            let addresses = listener.addresses(&mut config).expect(listener.section);
            assert_eq!(host_port(&addresses[0]).expect("TCP").port, listener.port, "{}", listener.section);
            assert!(keys().iter().any(|key| key.path == listener.path()), "{}", listener.path());
        }
        assert_eq!(config.listeners().len(), LISTENERS.len());
        config.consensus.witness = true;
        let open: Vec<&str> = config.listeners().iter().map(|(listener, _)| listener.name).collect();
        assert_eq!(open, ["cluster", "API", "pinning", "metrics"]);
    }
}
