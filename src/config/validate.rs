//! Validation of a configuration, beyond the types of its values.
//!
//! Every message names the key, its value and the fix. A mistake that would make the peer behave wrongly is
//! an error; one that only makes it do less is a warning.

use super::address::{host_port, is_tcp, not_tcp, socket_path};
use super::folder::MAX_SOCKET_PATH;
use super::keys::{AllocatorSection, DiskInformer, IpfsSection, NotificationsSection, RestApiConfig};
use super::schema::{env_name, lookup};
use super::setting::{ByteSize, Credentials, DiskMetric, Network};
use super::{keys, AdmissionRule, Api, Config, HttpListener, LoginRule};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::advice::elsewhere;
use pinfold_base::clock::format_duration;
use pinfold_base::error::{Context, Error, Result};
use pinfold_base::input::authorization::authorization;
use pinfold_base::password::Password;
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

/// The least that `max_header_bytes` may be, in ipfs-cluster too.
pub(super) const MIN_HEADER_BYTES: u32 = 4096;
/// The most that `max_header_bytes` may be: headers are held in memory for each connection.
const MAX_HEADER_BYTES: u32 = 1 << 20;
/// Longest message about a value, characters.
const MAX_MESSAGE: usize = 700;
/// Longest name of a peer.
const MAX_NAME: usize = 255;
/// The most copies that may be asked for: far above any cluster of this kind.
const MAX_COPIES: i32 = 10_000;
/// Longest election timeout that makes sense.
const MAX_ELECTION: Duration = Duration::from_secs(600);
/// The most old data folders that are kept: each is a whole state.
const MAX_BACKUPS: u32 = 1000;
/// Fewest components of an absolute data folder, to rule out shared folders like `/srv` or `/home`.
const MIN_DEPTH: usize = 2;
/// Smallest storage limit with which an embedded node can work.
const MIN_STORAGE: u64 = 10_000_000;

/// Fails with a bounded one-line message, whatever value it quotes.
fn fail<T>(message: String) -> Result<T> {
    Err(Error::invalid(super::file::one_line(&message, MAX_MESSAGE)))
}

/// Sections must be objects, and exactly one IPFS node chosen.
pub(super) fn shape(tree: &Value) -> Result<()> {
    for key in keys() {
        for (dot, _) in key.path.match_indices('.') {
            let section = &key.path[..dot];
            if lookup(tree, section).is_some_and(|value| !value.is_object()) {
                return fail(format!(
                    "{section} must be an object, {{…}}, with keys like {}; write it so or remove it",
                    key.path
                ));
            }
        }
    }
    let has = |name: &str| lookup(tree, &format!("ipfs_connector.{name}")).is_some();
    match (has("ipfshttp"), has("embedded")) {
        (true, true) => fail(
            "ipfs_connector has both ipfshttp and embedded; keep ipfshttp to use an IPFS daemon (Kubo) next to this \
             peer, or embedded to use the built-in node, and remove the other"
                .into(),
        ),
        (false, false) => fail(
            "ipfs_connector names no IPFS node; add \"embedded\": {} to use the built-in node, or \"ipfshttp\": {} \
             to use an IPFS daemon (Kubo) next to this peer"
                .into(),
        ),
        _ => Ok(()),
    }
}

/// Fills in the defaults that apply only when a whole section is missing.
pub(super) fn fill_gaps(config: &mut Config, tree: &Value, warnings: &mut Vec<String>) {
    if lookup(tree, "allocator.balanced").is_none() {
        // Older files have no allocator, and no tags either: they always chose by free space.
        let by_size = config.informer.disk.as_ref().is_some_and(|d| d.metric_type == DiskMetric::RepoSize);
        let metric = if by_size { "reposize" } else { "freespace" };
        config.allocator = AllocatorSection { allocate_by: vec![metric.into()] };
    }
    let informer = &mut config.informer;
    let none = informer.disk.is_none()
        && informer.tags.is_none()
        && informer.pinqueue.is_none()
        && informer.numpin.is_none();
    if none {
        informer.disk = Some(DiskInformer::default());
        warnings.push("informer is empty, so no peer could be given a pin: using informer.disk".into());
    }
}

pub(super) fn check(config: &Config, warnings: &mut Vec<String>) -> Result<()> {
    cluster(config, warnings)?;
    raft(config, warnings)?;
    apis(config, warnings)?;
    notifications(config, warnings)?;
    unencrypted(config, warnings);
    ipfs(config)?;
    allocation(config, warnings)?;
    times(config)?;
    let p = config.observations.tracing.sampling_prob;
    if !(0.0..=1.0).contains(&p) {
        return fail(format!("observations.tracing.sampling_prob is {p}; it must be between 0 and 1"));
    }
    Ok(())
}

fn cluster(config: &Config, warnings: &mut Vec<String>) -> Result<()> {
    let c = &config.cluster;
    if c.peername.chars().count() > MAX_NAME || c.peername.chars().any(char::is_control) {
        return fail(format!(
            "cluster.peername must be a name of at most {MAX_NAME} characters on one line; shorten it"
        ));
    }
    let (min, max) = (c.replication_factor_min, c.replication_factor_max);
    if min == 0 || max == 0 {
        return fail(format!(
            "cluster.replication_factor_min and max must be set: they are {min} and {max}; use -1 for a copy on every \
             peer, or a number of copies"
        ));
    }
    for (name, value) in [("min", min), ("max", max)] {
        if !(-1..=MAX_COPIES).contains(&value) {
            return fail(format!(
                "cluster.replication_factor_{name} is {value}; use -1 for a copy on every peer, or a number of copies \
                 up to {MAX_COPIES}"
            ));
        }
    }
    if (min == -1) != (max == -1) {
        return fail(format!(
            "cluster.replication_factor_min is {min} and cluster.replication_factor_max is {max}; use -1 (a copy on \
             every peer) for both or for neither"
        ));
    }
    if min > max {
        return fail(format!(
            "cluster.replication_factor_min is {min}, larger than cluster.replication_factor_max, {max}; lower the \
             first or raise the second"
        ));
    }
    if c.pin_only_on_trusted_peers && c.pin_only_on_untrusted_peers {
        return fail(
            "cluster.pin_only_on_trusted_peers and cluster.pin_only_on_untrusted_peers are both true, which leaves \
             no peer; set one of them to false"
                .into(),
        );
    }
    let is_place = |place: &str| place.starts_with('/') && place.split('/').all(|name| name != "..");
    for (kind, places) in [("backup", &c.backup_places), ("mirror", &c.mirror_places)] {
        if let Some(place) = places.iter().find(|place| !is_place(place)) {
            return fail(format!(
            "cluster.{kind}_places has {place:?}; write an absolute path without \"..\", like \"/media/{kind}\""
        ));
        }
    }
    if c.listen_tcp().is_empty() {
        return fail(match c.listen_multiaddress.first() {
            None => "cluster.listen_multiaddress is empty; write an address like \"/ip4/0.0.0.0/tcp/9096\"".into(),
            Some(first) => format!(
                "cluster.listen_multiaddress is \"{first}\", and only TCP addresses can be used; add one like \
                 \"/ip4/0.0.0.0/tcp/9096\""
            ),
        });
    }
    for (key, list) in [
        ("cluster.peer_addresses", &c.peer_addresses),
        ("cluster.peers", &c.peers),
        ("cluster.bootstrap", &c.bootstrap),
    ] {
        peers(key, list, warnings)?;
    }
    if c.connection_manager.high_water < c.connection_manager.low_water {
        return fail(format!(
            "cluster.connection_manager.high_water is {}, lower than low_water, {}; raise the first or lower the second",
            c.connection_manager.high_water, c.connection_manager.low_water
        ));
    }
    Ok(())
}

/// Checks that every address ends in a peer id. This peer's own address may be among them.
fn peers(key: &str, list: &[Multiaddr], warnings: &mut Vec<String>) -> Result<()> {
    for (n, address) in list.iter().enumerate() {
        if !matches!(address.iter().last(), Some(Protocol::P2p(_))) {
            return fail(format!(
                "{key} has \"{address}\", which does not name a peer; add /p2p/<peer id> at its end"
            ));
        }
        // Files of ipfs-cluster list its QUIC addresses beside the others.
        if !is_tcp(address) {
            warnings.push(format!(
                "{key} has \"{address}\", which is ignored, because peers are reached over TCP; write it like \
                 \"/ip4/192.168.1.2/tcp/9096/p2p/<peer id>\""
            ));
        }
        if list.iter().take(n).any(|earlier| earlier == address) {
            warnings.push(format!("{key} has \"{address}\" twice; remove one"));
        }
    }
    Ok(())
}

fn raft(config: &Config, warnings: &mut Vec<String>) -> Result<()> {
    let r = &config.consensus;
    if r.backups_rotate == 0 {
        return fail("consensus.raft.backups_rotate is 0; it must be at least 1 (default: 6)".into());
    }
    if r.backups_rotate > MAX_BACKUPS {
        return fail(format!(
            "consensus.raft.backups_rotate is {}; it must be at most {MAX_BACKUPS} (default: 6)",
            r.backups_rotate
        ));
    }
    for (n, id) in r.init_peerset.iter().enumerate() {
        if id.parse::<PeerId>().is_err() {
            return fail(elsewhere(format!(
                "consensus.raft.init_peerset has {id:?}, which is not a peer id; write ids as `pinfold id` shows them"
            )));
        }
        if r.init_peerset.iter().take(n).any(|earlier| earlier == id) {
            warnings.push(format!("consensus.raft.init_peerset has {id} twice; remove one"));
        }
    }
    if r.election_timeout > MAX_ELECTION || r.heartbeat_timeout > MAX_ELECTION {
        return fail(format!(
            "consensus.raft.heartbeat_timeout is \"{}\" and consensus.raft.election_timeout is \"{}\"; use at most \
             \"{}\" (\"100ms\" and \"1s\" are usual on a local network)",
            format_duration(r.heartbeat_timeout),
            format_duration(r.election_timeout),
            format_duration(MAX_ELECTION)
        ));
    }
    if r.max_voters.is_multiple_of(2) {
        warnings.push(format!(
            "consensus.raft.max_voters is {}: an even number of voters survives no more failures than one fewer",
            r.max_voters
        ));
    }
    data_folder(&r.data_folder, "consensus.raft.data_folder", "raft")
}

/// A data folder is either inside the peer's folder or an absolute path, for example on another disk. It is
/// sometimes moved or replaced as a whole, so it must not be used for anything else.
fn data_folder(folder: &str, key: &str, usual: &str) -> Result<()> {
    use std::path::{Component, Path};
    let path = Path::new(folder);
    if !path.is_absolute() {
        return relative(folder, key, usual);
    }
    let names = path.components().filter(|c| matches!(c, Component::Normal(_))).count();
    if names < MIN_DEPTH || path.components().any(|c| c == Component::ParentDir) {
        return fail(format!(
            "{key} is \"{folder}\"; it must be the name of a folder inside the configuration folder, like \
             \"{usual}\", or the full path of a folder used for nothing else, like \"/srv/pinfold/{usual}\""
        ));
    }
    Ok(())
}

/// A relative data folder must stay inside the peer's folder.
fn relative(folder: &str, key: &str, usual: &str) -> Result<()> {
    let path = std::path::Path::new(folder);
    let inside = path.components().all(|c| matches!(c, std::path::Component::Normal(_)));
    if folder.is_empty() || !inside {
        return fail(format!(
            "{key} is \"{folder}\"; it must be the name of a folder inside the configuration folder, like \"{usual}\""
        ));
    }
    Ok(())
}

fn all_tcp(key: &str, addresses: &[Multiaddr], example: &str) -> Result<()> {
    if addresses.is_empty() {
        return fail(format!("{key} is empty; write an address like \"{example}\""));
    }
    match addresses.iter().find(|a| !is_tcp(a)) {
        Some(address) => fail(not_tcp(key, address).message().to_owned()),
        None => Ok(()),
    }
}

/// Like `all_tcp`, but also accepts Unix sockets.
fn all_sockets(key: &str, addresses: &[Multiaddr], example: &str) -> Result<()> {
    if let Some(path) =
        addresses.iter().filter_map(socket_path).find(|path| path.as_os_str().len() >= MAX_SOCKET_PATH)
    {
        return fail(format!(
            "{key} names the socket {path:?}, whose path is too long; choose one of fewer than {MAX_SOCKET_PATH} bytes"
        ));
    }
    match addresses.iter().find(|a| !is_tcp(a) && socket_path(a).is_none()) {
        None if addresses.is_empty() => all_tcp(key, addresses, example),
        None => Ok(()),
        Some(address) => Err(not_tcp(key, address)),
    }
}

fn header_bytes(section: &str, bytes: u32) -> Result<()> {
    if (MIN_HEADER_BYTES..=MAX_HEADER_BYTES).contains(&bytes) {
        return Ok(());
    }
    fail(format!(
        "{section}.max_header_bytes is {bytes}; it must be between {MIN_HEADER_BYTES} and {MAX_HEADER_BYTES}"
    ))
}

fn notifications(config: &Config, warnings: &mut Vec<String>) -> Result<()> {
    let Some(section) = &config.notifications else { return Ok(()) };
    let NotificationsSection { webhook, command, mail_to, .. } = section;
    if !section.reaches_somebody() {
        warnings.push(
            "notifications has no recipient: set its webhook, command or mail_to, or remove the section"
                .into(),
        );
    }
    // Do not quote the URL, which may act as a password.
    if !webhook.0.is_empty() && !["http://", "https://"].iter().any(|scheme| webhook.0.starts_with(scheme)) {
        return fail(
            "notifications.webhook is not a web address; write it like \"https://ntfy.sh/TOPIC\"".into(),
        );
    }
    if !command.is_empty() && !Path::new(command).is_absolute() {
        return fail(format!(
            "notifications.command is \"{command}\"; give the full path of a program, without arguments, like \
             \"/usr/local/bin/tell-me\""
        ));
    }
    if !mail_to.is_empty()
        && (!mail_to.contains('@') || mail_to.contains(|c: char| c.is_control() || c == ' '))
    {
        return fail(format!(
            "notifications.mail_to is \"{mail_to}\"; give one e-mail address, like \"ann@example.org\""
        ));
    }
    Ok(())
}

fn apis(config: &Config, warnings: &mut Vec<String>) -> Result<()> {
    for http in config.http_sections() {
        http_listener(&http)?;
        match (secured(&http), &http.api) {
            // Only a warning, because the peer can run without metrics.
            (Err(error), Api::Figures(_)) => warnings.push(error.message().to_owned()),
            (result, _) => result?,
        }
        match http.api {
            Api::Rest(api) | Api::Pinning(api) => rest_api(http.listener.section, api)?,
            Api::Proxy(proxy) => all_sockets(
                "api.ipfsproxy.node_multiaddress",
                &proxy.node_multiaddress,
                "/ip4/127.0.0.1/tcp/5001",
            )?,
            Api::Gateway(api) => host_names("api.gateway.subdomain_hosts", &api.subdomain_hosts)?,
            Api::PublicGateway(api)
                if !api.url.is_empty() && super::public::gateway_address(&api.url).is_none() =>
            {
                return fail(format!(
                    "api.publicgateway.url is {:?}; it needs HTTPS and no path, like \
                     \"https://ipfs.example.org\"",
                    api.url
                ));
            }
            Api::PublicGateway(api) => host_names("api.publicgateway.subdomain_hosts", &api.subdomain_hosts)?,
            Api::Figures(_) => {}
        }
    }
    Ok(())
}

/// Checks the settings common to all HTTP sections.
fn http_listener(http: &HttpListener<'_>) -> Result<()> {
    let (section, key) = (http.listener.section, http.listener.path());
    let example = format!("/ip4/127.0.0.1/tcp/{}", http.listener.port);
    match http.api {
        // As in ipfs-cluster.
        Api::Figures(_) => all_tcp(&key, http.listen, &example)?,
        _ => all_sockets(&key, http.listen, &example)?,
    }
    header_bytes(section, http.limits.max_header_bytes)?;
    connection_limits(section, http.limits.max_connections, http.limits.max_connections_per_address)?;
    host_names(&format!("{section}.allowed_hosts"), http.allowed_hosts.unwrap_or_default())
}

fn secured(http: &HttpListener<'_>) -> Result<()> {
    certificate(http.listener.section, http.ssl_cert_file, http.ssl_key_file)?;
    credentials(http.listener.section, http.users)
}

/// Most connections that a configuration may grant: each holds a file descriptor.
const MAX_CONNECTIONS: u32 = 100_000;

fn connection_limits(section: &str, connections: u32, per_address: u32) -> Result<()> {
    for (key, value) in [("max_connections", connections), ("max_connections_per_address", per_address)] {
        if !(1..=MAX_CONNECTIONS).contains(&value) {
            return fail(format!("{section}.{key} is {value}; it must be between 1 and {MAX_CONNECTIONS}"));
        }
    }
    Ok(())
}

fn host_names(key: &str, hosts: &[String]) -> Result<()> {
    let bad = |host: &&String| host.is_empty() || host.contains(['/', ':', ' ']);
    if let Some(host) = hosts.iter().find(bad) {
        return fail(format!(
            "{key} has \"{host}\"; use only host names, without scheme or port, like \"cluster.example.org\""
        ));
    }
    Ok(())
}

fn credentials(section: &str, credentials: &Credentials) -> Result<()> {
    let Some(users) = &credentials.0 else { return Ok(()) };
    if users.is_empty() {
        return fail(format!(
            "{section}.basic_auth_credentials is {{}}, which lets nobody in; write {{\"user\": \"password\"}}, or \
             null to require no password"
        ));
    }
    // HTTP sends "user:password": a user with a colon could never log in.
    if users.keys().any(|user| user.is_empty() || user.contains(':')) {
        return fail(format!(
            "{section}.basic_auth_credentials has a user name that is empty or contains a colon; choose another name"
        ));
    }
    for (user, text) in users {
        Password::parse(text).context(format!("{section}.basic_auth_credentials: the user \"{user}\""))?;
    }
    Ok(())
}

/// Rejects unknown names in `read_only_users`: a typo would leave the real user with full rights.
fn readers(section: &str, api: &RestApiConfig) -> Result<()> {
    let users = api.basic_auth_credentials.0.as_ref();
    let has_password =
        |user: &String| users.and_then(|all| all.get(user)).is_some_and(|text| !text.is_empty());
    match api.read_only_users.iter().find(|user| !has_password(user)) {
        Some(user) => fail(format!(
            "{section}.read_only_users has {user:?}, who has no password; set one in \
             {section}.basic_auth_credentials, or remove the name"
        )),
        None => Ok(()),
    }
}

/// Warns about listeners that receive passwords over the network without TLS.
fn unencrypted(config: &Config, warnings: &mut Vec<String>) {
    // The proxy logs its own warning.
    let is_plain_http =
        |http: &HttpListener<'_>| http.scheme() == "http" && !matches!(http.api, Api::Proxy(_));
    for http in
        config.http_listeners().filter(|http| http.login() == LoginRule::Everyone && is_plain_http(http))
    {
        if let Some(address) = first_exposed(http.listen) {
            warnings.push(format!(
                "{} asks for passwords at \"{address}\" without TLS, so anyone on the network path can read them; \
                 set ssl_cert_file and ssl_key_file, or listen on 127.0.0.1 behind a proxy with TLS",
                http.listener.section
            ));
        }
    }
}

/// The first address that other machines can reach.
fn first_exposed(addresses: &[Multiaddr]) -> Option<Multiaddr> {
    addresses.iter().find(|a| host_port(a).is_some_and(|target| !target.is_loopback())).cloned()
}

fn certificate(section: &str, certificate: &str, key: &str) -> Result<()> {
    let (there, missing) = match (certificate.is_empty(), key.is_empty()) {
        (true, false) => ("ssl_key_file", "ssl_cert_file"),
        (false, true) => ("ssl_cert_file", "ssl_key_file"),
        _ => return Ok(()),
    };
    fail(format!(
        "{section}.{there} is set but {section}.{missing} is not; TLS needs both: set {missing} or remove {there}"
    ))
}

fn rest_api(section: &str, api: &RestApiConfig) -> Result<()> {
    let inside =
        [!api.libp2p_listen_multiaddress.is_empty(), !api.id.is_empty(), !api.private_key.0.is_empty()];
    if inside.contains(&true) && inside.contains(&false) {
        return fail(format!(
            "{section}.libp2p_listen_multiaddress, id and private_key belong together; set all three or remove them"
        ));
    }
    readers(section, api)?;
    for name in api.headers.keys() {
        let good = !name.is_empty()
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c));
        if !good {
            return fail(format!(
                "{section}.headers has the name {name:?}, which is not a valid HTTP header; use letters, digits and \
                 dashes"
            ));
        }
    }
    if api.headers.values().flatten().any(|value| value.chars().any(char::is_control)) {
        return fail(format!(
            "{section}.headers has a value with a line break or control character; remove it"
        ));
    }
    Ok(())
}

fn ipfs(config: &Config) -> Result<()> {
    match &config.ipfs {
        IpfsSection::Http(http) => {
            authorization(&http.api_auth.0).context("ipfs_connector.ipfshttp.api_auth")?;
            all_sockets(
                "ipfs_connector.ipfshttp.node_multiaddress",
                &http.node_multiaddress,
                "/ip4/127.0.0.1/tcp/5001",
            )
        }
        IpfsSection::Embedded(node) => {
            let section = "ipfs_connector.embedded";
            data_folder(&node.data_folder, &format!("{section}.data_folder"), "ipfs")?;
            if node.data_folder == config.consensus.data_folder {
                return fail(format!(
                    "{section}.data_folder and consensus.raft.data_folder are both \"{}\"; use two folders",
                    node.data_folder
                ));
            }
            all_tcp(
                &format!("{section}.listen_multiaddress"),
                &node.listen_multiaddress,
                "/ip4/0.0.0.0/tcp/4001",
            )?;
            if let Some(limit) = node.storage_max.limit().filter(|limit| *limit < MIN_STORAGE) {
                return fail(format!(
                    "{section}.storage_max is \"{}\"; it must be \"{}\" or more",
                    ByteSize(limit),
                    ByteSize(MIN_STORAGE)
                ));
            }
            if node.network == Network::Public && !node.swarm_key_file.is_empty() {
                return fail(format!(
                    "{section}.network is \"public\", but swarm_key_file is set, which is for a private network; \
                     remove swarm_key_file or use \"private\""
                ));
            }
            public_network(section, node)
        }
    }
}

fn public_network(section: &str, node: &super::EmbeddedSection) -> Result<()> {
    all_tcp(
        &format!("{section}.public_listen_multiaddress"),
        &node.public_listen_multiaddress,
        "/ip4/0.0.0.0/tcp/4002",
    )?;
    let is_url = |url: &str| {
        url.parse::<hyper::Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
    };
    for (key, urls) in [
        ("routers", &node.routers),
        ("gateways", &node.gateways),
        ("link_gateway", &vec![node.link_gateway.clone()]),
    ] {
        if let Some(odd) = urls.iter().find(|url| !is_url(url)) {
            return fail(format!(
                "{section}.{key} has {odd:?}; it needs addresses like \"https://example.org\""
            ));
        }
    }
    match node.dns_servers.iter().find(|server| super::address::dns_server(server).is_none()) {
        Some(odd) => {
            fail(format!("{section}.dns_servers has {odd:?}; it needs IP addresses like \"192.168.1.1\""))
        }
        None => Ok(()),
    }
}

fn allocation(config: &Config, warnings: &mut Vec<String>) -> Result<()> {
    let by = &config.allocator.allocate_by;
    let key = "allocator.balanced.allocate_by";
    if by.is_empty() {
        return fail(format!("{key} is empty; name a metric to choose by, like [\"freespace\"]"));
    }
    let informer = &config.informer;
    for metric in by {
        let disk = |kind| informer.disk.as_ref().is_some_and(|d| d.metric_type == kind);
        let (is_reported, fix) = match metric.as_str() {
            "freespace" => (disk(DiskMetric::FreeSpace), "set informer.disk.metric_type to \"freespace\"".to_owned()),
            "reposize" => (disk(DiskMetric::RepoSize), "set informer.disk.metric_type to \"reposize\"".to_owned()),
            "pinqueue" => (informer.pinqueue.is_some(), "add the section informer.pinqueue".to_owned()),
            "numpin" => (informer.numpin.is_some(), "add the section informer.numpin".to_owned()),
            other => match other.strip_prefix("tag:") {
                Some(tag) if !tag.is_empty() => (
                    informer.tags.as_ref().is_some_and(|t| t.tags.contains_key(tag)),
                    format!("add \"{tag}\" to informer.tags.tags"),
                ),
                _ => {
                    return fail(format!(
                        "{key} has {metric:?}, which is not a metric; use \"freespace\", \"reposize\", \"pinqueue\", \
                         \"numpin\" or \"tag:<name>\""
                    ))
                }
            },
        };
        if !is_reported {
            warnings.push(format!(
                "{key} has \"{metric}\", which this peer does not report, so it would get no pins; {fix}, or remove it"
            ));
        }
    }
    Ok(())
}

/// Rejects intervals and timeouts so short that they would cause a busy loop.
fn times(config: &Config) -> Result<()> {
    const SHORTEST: Duration = Duration::from_millis(10);
    let c = &config.cluster;
    let mut all = vec![
        ("cluster.state_sync_interval", c.state_sync_interval),
        ("cluster.pin_recover_interval", c.pin_recover_interval),
        ("cluster.monitor_ping_interval", c.monitor_ping_interval),
        ("cluster.peer_watch_interval", c.peer_watch_interval),
        ("cluster.dial_peer_timeout", c.dial_peer_timeout),
        ("consensus.raft.wait_for_leader_timeout", config.consensus.wait_for_leader_timeout),
        ("consensus.raft.network_timeout", config.consensus.network_timeout),
        ("monitor.pubsubmon.check_interval", config.monitor.check_interval),
        ("observations.metrics.reporting_interval", config.observations.metrics.reporting_interval),
    ];
    if c.ipfs_sync_interval > Duration::ZERO {
        all.push(("cluster.ipfs_sync_interval", c.ipfs_sync_interval));
    }
    if c.mdns_interval > Duration::ZERO {
        all.push(("cluster.mdns_interval", c.mdns_interval));
    }
    let i = &config.informer;
    all.extend(i.disk.iter().map(|s| ("informer.disk.metric_ttl", s.metric_ttl)));
    all.extend(i.tags.iter().map(|s| ("informer.tags.metric_ttl", s.metric_ttl)));
    all.extend(i.pinqueue.iter().map(|s| ("informer.pinqueue.metric_ttl", s.metric_ttl)));
    all.extend(i.numpin.iter().map(|s| ("informer.numpin.metric_ttl", s.metric_ttl)));
    match &config.ipfs {
        IpfsSection::Http(http) => all.extend([
            ("ipfs_connector.ipfshttp.pin_timeout", http.pin_timeout),
            ("ipfs_connector.ipfshttp.unpin_timeout", http.unpin_timeout),
            ("ipfs_connector.ipfshttp.ipfs_request_timeout", http.ipfs_request_timeout),
            ("ipfs_connector.ipfshttp.repogc_timeout", http.repogc_timeout),
        ]),
        IpfsSection::Embedded(node) => all.push(("ipfs_connector.embedded.pin_timeout", node.pin_timeout)),
    }
    if let IpfsSection::Embedded(node) = &config.ipfs {
        all.extend(
            (!node.gc_interval.is_zero())
                .then_some(("ipfs_connector.embedded.gc_interval", node.gc_interval)),
        );
    }
    for (key, value) in all {
        if value < SHORTEST {
            return fail(format!(
                "{key} is \"{}\"; it must be \"{}\" or more",
                format_duration(value),
                format_duration(SHORTEST)
            ));
        }
    }
    Ok(())
}

/// See [`Config::check_exposure`].
pub(super) fn exposure(config: &Config, insecure_no_secret: bool) -> Result<()> {
    if config.cluster.secret.is_none() && !insecure_no_secret {
        if let Some(address) = first_exposed(&config.cluster.listen_multiaddress) {
            return fail(format!(
                "cluster.secret is empty and cluster.listen_multiaddress is \"{address}\": anyone who can reach it \
                 could join; set a secret of 64 hexadecimal digits, listen on 127.0.0.1, or start with \
                 --insecure-no-secret"
            ));
        }
    }
    if let (IpfsSection::Embedded(node), false) =
        (&config.ipfs, insecure_no_secret || config.consensus.witness)
    {
        let keyless = config.cluster.secret.is_none() && node.swarm_key_file.is_empty();
        if let Some(address) =
            first_exposed(&node.listen_multiaddress).filter(|_| keyless && node.network == Network::Private)
        {
            return fail(format!(
                "cluster.secret is empty, so the private network of the IPFS node has no key, and \
                 ipfs_connector.embedded.listen_multiaddress is \"{address}\": anyone who can reach it could read \
                 all content; set a secret, listen on 127.0.0.1, or confirm that this is intended with {}",
                config.setting(
                    "ipfs_connector.embedded",
                    "network",
                    "\"public\"",
                    "ipfs_connector.embedded.listen_multiaddress"
                )
            ));
        }
    }
    let lacks_login = |http: &HttpListener<'_>| http.login() == LoginRule::Nobody && !http.open_to_network;
    for http in config
        .http_listeners()
        .filter(|http| http.listener.admits == AdmissionRule::Users && lacks_login(http))
    {
        if let Some(address) = first_exposed(http.listen) {
            let (key, section) = (http.listener.path(), http.listener.section);
            let users = match config.variable(&key) {
                Some(_) => env_name(&format!("{section}.basic_auth_credentials")),
                None => "basic_auth_credentials".to_owned(),
            };
            return fail(format!(
                "{key} is \"{address}\", and no password is required: anyone who can reach it could control this peer; \
                 set {users}, listen on 127.0.0.1, or confirm that this is intended with {}",
                config.setting(section, "open_to_network", "true", &key)
            ));
        }
    }
    Ok(())
}
