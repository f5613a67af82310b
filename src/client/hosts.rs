//! Where the API is: `--host`, or the service.json of a folder, or the default.
//!
//! An API address is a multiaddress: `/ip4/127.0.0.1/tcp/9094`, `/dns4/node1/tcp/9094/https`,
//! `/unix/run/api.sock`. Host names (`node1`, `node1:9094`) and URLs (`http://…`) are accepted too. Several
//! addresses are tried in order. A folder's own file also gives the credentials, so that on the board itself
//! `pinfold -c FOLDER status` needs no password on the command line.

use crate::own::FolderApi;
use libp2p::multiaddr::{Multiaddr, Protocol};
use pinfold_base::endpoint::{Address, Endpoint};
use pinfold_base::error::{Context, Error, Result};
use pinfold_base::input::text;
use pinfold_config::{own_api, Env, PeerFolder, MAX_FILE_BYTES};
use serde_json::Value;
use std::io::Read as _;
use std::net::{Ipv6Addr, ToSocketAddrs as _};
use std::path::Path;

pub const DEFAULT_HOST: &str = "/ip4/127.0.0.1/tcp/9094";
const DEFAULT_PORT: u16 = 9094;

/// Parses one API address.
pub fn parse_host(text: &str, https: bool) -> Result<Endpoint> {
    if let Some(path) = text.strip_prefix("/unix/") {
        return Ok(Endpoint { place: Address::Unix(Path::new("/").join(path)), https });
    }
    if !text.starts_with('/') {
        return parse_host_or_url(text, https, &|host| (host, DEFAULT_PORT).to_socket_addrs().is_ok());
    }
    let address: Multiaddr =
        text.parse().map_err(|e| Error::invalid(format!("failed to parse multiaddr \"{text}\": {e}")))?;
    let (mut host, mut port, mut https) = (None, None, https);
    for part in &address {
        match part {
            Protocol::Ip4(ip) if host.is_none() => host = Some(ip.to_string()),
            Protocol::Ip6(ip) if host.is_none() => host = Some(ip.to_string()),
            Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) if host.is_none() => {
                host = Some(name.into_owned());
            }
            Protocol::Tcp(n) if port.is_none() => port = Some(n),
            Protocol::Http => {}
            Protocol::Https | Protocol::Tls => https = true,
            Protocol::P2p(_) | Protocol::Dnsaddr(_) => {
                return Err(Error::invalid(format!(
                    "\"{text}\" asks for the API over libp2p, which pinfold does not serve; use the peer's HTTP API \
                     address, like {DEFAULT_HOST}"
                )))
            }
            other => {
                return Err(Error::invalid(format!(
                    "\"{text}\" is not an API address: {other} does not belong in one; use one like {DEFAULT_HOST}"
                )))
            }
        }
    }
    match (host, port) {
        (Some(host), Some(port)) => Ok(Endpoint { place: Address::Tcp(host, port), https }),
        _ => Err(Error::invalid(format!(
            "\"{text}\" is not an API address: it needs a host and a port, like {DEFAULT_HOST}"
        ))),
    }
}

/// Parses a host or URL: `attic`, `attic:9094`, `[::1]:9094`, `http://attic:9094`. A bare word may be a typo,
/// so it must pass `is_known`.
fn parse_host_or_url(text: &str, https: bool, is_known: &dyn Fn(&str) -> bool) -> Result<Endpoint> {
    let wrong = |why: &str| {
        Error::invalid(format!(
            "failed to parse multiaddr \"{text}\": must begin with / (like {DEFAULT_HOST}), or be a machine and a port (like \
             attic:{DEFAULT_PORT}){why}"
        ))
    };
    // `http://` does not turn HTTPS off: with credentials, only `--force-http` does.
    let (rest, https, scheme_port) = match text.split_once("://") {
        None => (text, https, None),
        Some(("http", rest)) => (rest, https, Some(80)),
        Some(("https", rest)) => (rest, true, Some(443)),
        Some(_) => return Err(wrong("")),
    };
    let rest = if scheme_port.is_some() { rest.strip_suffix('/').unwrap_or(rest) } else { rest };
    if rest.contains('@') {
        return Err(wrong("; credentials are for --basic-auth"));
    }
    let (host, port) = match rest.strip_prefix('[').map(|rest| rest.split_once(']')) {
        Some(Some((host, port))) if host.parse::<Ipv6Addr>().is_ok() => match port.strip_prefix(':') {
            None if port.is_empty() => (host, None),
            port => (host, Some(port.unwrap_or_default())),
        },
        Some(_) => return Err(wrong("")),
        None if rest.parse::<Ipv6Addr>().is_ok() => (rest, None),
        None => rest.split_once(':').map_or((rest, None), |(host, port)| (host, Some(port))),
    };
    let port = match port {
        None => None,
        Some(port) => Some(port.parse::<u16>().ok().filter(|port| *port > 0).ok_or_else(|| wrong(""))?),
    };
    let is_name = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:".contains(c));
    if !is_name {
        return Err(wrong(""));
    }
    if port.or(scheme_port).is_none() && !is_known(host) {
        return Err(wrong(", and no machine of that name was found"));
    }
    Ok(Endpoint { place: Address::Tcp(host.into(), port.or(scheme_port).unwrap_or(DEFAULT_PORT)), https })
}

/// Parses a comma-separated list of API addresses.
pub fn parse_hosts(text: &str, https: bool) -> Result<Vec<Endpoint>> {
    text.split(',').map(str::trim).filter(|t| !t.is_empty()).map(|t| parse_host(t, https)).collect()
}

/// Where the API of the peer in `folder` is, and the id of that peer if it can be read. `env` overrides the
/// files as it does for the daemon.
pub fn from_folder(folder: &PeerFolder, env: &Env) -> Result<(FolderApi, Option<String>)> {
    let file = folder.service_json();
    let doing = format!("reading the API address from {}", file.display());
    let size = std::fs::metadata(&file).map_err(|e| unreadable(&doing, &e))?.len();
    if size > MAX_FILE_BYTES {
        return Err(Error::invalid(format!("{doing}: {size} bytes is too large for a configuration")));
    }
    let bytes = std::fs::read(&file).map_err(|e| unreadable(&doing, &e))?;
    let keys = text::whole(bytes).and_then(|text| own_api("it", &text, env)).context(&doing)?;
    let api = FolderApi::of(folder, &keys.api, &keys.secret).context(doing)?;
    let identity = || {
        let file = std::fs::File::open(folder.path().join("identity.json")).ok()?;
        let identity: Value = serde_json::from_reader(file.take(MAX_FILE_BYTES)).ok()?;
        Some(identity.get("id")?.as_str()?.to_owned())
    };
    let ids = [env.get("CLUSTER_ID").map(str::to_owned), identity(), keys.peer];
    Ok((api, ids.into_iter().flatten().find(|id| !id.is_empty())))
}

/// Adds advice to a permission error, which usually means that the peer runs as a service under another user.
fn unreadable(doing: &str, e: &std::io::Error) -> Error {
    match e.kind() {
        std::io::ErrorKind::PermissionDenied => Error::from_io(
            format!("{doing}, which you may not read (use sudo, or name the API with --host {DEFAULT_HOST})"),
            e,
        ),
        _ => Error::from_io(doing, e),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_addresses_are_multiaddresses() {
        let tcp = |h: &str, p| Address::Tcp(h.into(), p);
        assert_eq!(parse_host("/ip4/127.0.0.1/tcp/9094", false).expect("ip4").place, tcp("127.0.0.1", 9094));
        let six = parse_host("/ip6/::1/tcp/1/https", false).expect("ip6");
        assert_eq!(six.url("/id"), "https://[::1]:1/id");
        assert!(six.is_this_machine());
        assert_eq!(parse_host("/dns4/node1/tcp/80/http", false).expect("dns").url("/"), "http://node1:80/");
        let unix = parse_host("/unix/run/api.sock", false).expect("unix");
        assert_eq!(unix.place, Address::Unix("/run/api.sock".into()));
        for bad in ["", "/ip4/1.2.3.4", "/tcp/9", "/ip4/1.2.3.4/udp/9", "/ip4/1.2.3.4/tcp/99999"] {
            assert!(parse_host(bad, false).is_err(), "{bad}");
        }
        assert_eq!(parse_hosts("/ip4/1.2.3.4/tcp/1, /ip4/1.2.3.5/tcp/2", false).expect("two").len(), 2);
    }

    #[test]
    fn machines_are_named_as_people_do() {
        let of =
            |text: &str, https| parse_host_or_url(text, https, &|host| host != "nosuch").map(|e| e.url(""));
        for (text, url) in [
            ("attic", "http://attic:9094"),
            ("attic:1", "http://attic:1"),
            ("192.0.2.7", "http://192.0.2.7:9094"),
            ("::1", "http://[::1]:9094"),
            ("[::1]", "http://[::1]:9094"),
            ("[::1]:1", "http://[::1]:1"),
            ("http://127.0.0.1:9094", "http://127.0.0.1:9094"),
            ("http://[::1]:9094/", "http://[::1]:9094"),
            ("https://attic.example", "https://attic.example:443"),
            ("nosuch:1", "http://nosuch:1"),
        ] {
            assert_eq!(of(text, false).as_deref(), Ok(url), "{text}");
        }
        assert_eq!(
            of("http://attic:1", true).as_deref(),
            Ok("https://attic:1"),
            "nothing gets less safe by it"
        );
        for bad in [
            "",
            "nosuch",
            "attic:",
            "attic:x",
            "attic:0",
            "a b:1",
            "ftp://attic:1",
            "http://attic:1/id",
            "[x]:1",
            "[::1]1",
            "http://",
            "me:pw@attic:1",
        ] {
            let error = of(bad, false).expect_err(bad);
            assert!(error.message().contains(": must begin with / (like /ip4/"), "{error}");
        }
    }

    #[test]
    fn a_folder_names_its_api_and_credentials() {
        let folder = tempfile::tempdir().expect("folder");
        let read = |config: &str, env: &[(&str, &str)]| {
            std::fs::write(folder.path().join("service.json"), config).expect("write");
            from_folder(&PeerFolder::new(folder.path()), &Env::from_pairs(env.iter().copied()))
        };
        let config = r#"{"cluster": {"id": "old", "secret": "damaged"}, "api": {"restapi": {"read_timeout": "no time",
            "http_listen_multiaddress": ["/ip4/0.0.0.0/tcp/19094", "/ip6/::/tcp/19094"],
            "basic_auth_credentials": {"nobody": "", "me": "pw"}}}}"#;
        let (api, peer) = read(config, &[]).expect("api");
        let urls = |api: &FolderApi| api.endpoints.iter().map(|at| at.url("")).collect::<Vec<_>>();
        assert_eq!(urls(&api), ["http://127.0.0.1:19094", "http://[::1]:19094"]);
        assert_eq!((api.authorization.as_deref(), peer.as_deref()), (Some("Basic bWU6cHc="), Some("old")));
        std::fs::write(folder.path().join("identity.json"), r#"{"id": "here"}"#).expect("write");
        assert_eq!(read(config, &[]).expect("api").1.as_deref(), Some("here"));
        let env = [("CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS", "/ip4/10.0.0.1/tcp/7"), ("CLUSTER_ID", "said")];
        let (api, peer) = read(config, &env).expect("env");
        assert_eq!((urls(&api), peer.as_deref()), (vec!["http://10.0.0.1:7".to_owned()], Some("said")));
        // 0.3 called the key listen_multiaddress.
        let old = r#"{"api": {"restapi": {"listen_multiaddress": "/ip4/127.0.0.1/tcp/3", "ssl_cert_file": "a.pem"}}}"#;
        assert_eq!(urls(&read(old, &[]).expect("old").0), ["https://127.0.0.1:3"]);
        for bad in [
            "",
            "[]",
            r#"{"api": {}}"#,
            r#"{"source": "http://x"}"#,
            r#"{"api": {"restapi": {"http_listen_multiaddress": 5}}}"#,
        ] {
            read(bad, &[]).expect_err(bad);
        }
    }
}
