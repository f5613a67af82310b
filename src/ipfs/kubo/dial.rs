//! Connects to an IPFS daemon, with failover between several addresses.
//!
//! Several addresses are for composite clusters, where the "daemon" is a whole lower cluster and each address
//! is the proxy of one of its peers. The last one that worked is tried first and the others follow in order,
//! so a dead peer costs one refused connection and callers do not notice.
//!
//! The dialer must never wait indefinitely for an address, or give up while another is untried.

use async_io::Async;
use futures_rustls::rustls::pki_types::ServerName;
use futures_rustls::TlsConnector;
use libp2p::{multiaddr::Protocol, Multiaddr};
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::runtime;
use rustix::net::sockopt;
use smol::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::Arc;
use std::time::Duration;

/// A connection must be made within this time, its TLS handshake included.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The connect timeout while there are other addresses left to try.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// A daemon that takes longer to tell its version hangs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);
/// Idle time before TCP keepalive probes. A remote daemon that loses power does not close its connections.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// A TCP, TLS or Unix socket connection.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

#[derive(Clone, Debug, PartialEq, Eq)]
enum DialAddress {
    Tcp(String, u16),
    Unix(PathBuf),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DialTarget {
    way: DialAddress,
    /// The configured address, for messages.
    pub shown: String,
    /// `Host` header.
    pub authority: String,
}

/// The addresses of one daemon.
pub struct Dialer {
    targets: Vec<DialTarget>,
    /// The address that is tried first: where the last connection was made.
    first: AtomicUsize,
    is_probing: AtomicBool,
    tls: Option<TlsConnector>,
}

impl Dialer {
    /// `key` names the setting in error messages. With `https`, TCP connections use TLS with the system's
    /// trusted certificates.
    pub fn new(key: &str, nodes: &[Multiaddr], https: bool) -> Result<Dialer> {
        let targets = nodes.iter().map(|node| target(key, node)).collect::<Result<Vec<_>>>()?;
        if targets.is_empty() {
            return Err(Error::invalid(format!(
                "{key} is empty; give the address of the IPFS daemon's API, like /ip4/127.0.0.1/tcp/5001"
            )));
        }
        let tls = match https {
            true => {
                let config = pinfold_base::tls::config(&pinfold_base::tls::ServerTrust::System)
                    .map_err(|e| Error::invalid(format!("{key}: {e}")))?;
                Some(TlsConnector::from(Arc::new(config)))
            }
            false => None,
        };
        Ok(Dialer { targets, first: AtomicUsize::new(0), is_probing: AtomicBool::new(false), tls })
    }

    /// The address that would be tried first.
    pub fn current(&self) -> &DialTarget {
        &self.targets[self.first.load(Ordering::Relaxed) % self.targets.len()]
    }

    /// How many addresses there are, at least one.
    pub(super) fn len(&self) -> usize {
        self.targets.len()
    }

    /// All addresses in one line, for messages.
    pub fn shown(&self) -> String {
        self.targets.iter().map(|t| t.shown.as_str()).collect::<Vec<_>>().join(" and ")
    }

    /// Reports a failed address. If it was the preferred one, the next takes its place.
    pub fn report_failure(&self, target: &DialTarget) {
        let at = self.targets.iter().position(|t| t == target).unwrap_or(0);
        let next = (at + 1) % self.targets.len();
        let _ = self.first.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Connects to the first address that accepts.
    ///
    /// # Errors
    /// [`Kind::Unavailable`] with the reason of every address.
    pub async fn connect(&self) -> Result<(Box<dyn Socket>, &DialTarget)> {
        let (start, count) = (self.first.load(Ordering::Relaxed), self.targets.len());
        let mut failures = Vec::new();
        for step in 0..count {
            let at = (start + step) % count;
            let target = &self.targets[at];
            let limit = if step + 1 < count { FAILOVER_TIMEOUT } else { CONNECT_TIMEOUT };
            match runtime::timeout(limit, "a connection", self.open(target)).await {
                Ok(socket) => {
                    if step > 0 {
                        log::info!(target: "ipfshttp", "{}; now using {}", failures.join("; "), target.shown);
                        self.first.store(at, Ordering::Relaxed);
                    }
                    return Ok((socket, target));
                }
                Err(error) => {
                    let why = match error.kind() {
                        Kind::Timeout => format!("no connection within {limit:?}"),
                        _ => error.message().to_owned(),
                    };
                    failures.push(format!("the IPFS daemon at {} does not answer: {why}", target.shown));
                }
            }
        }
        Err(Error::unavailable(format!("{}; is it running?", failures.join("; "))))
    }

    /// Checks in the background that the preferred address still answers, and otherwise prefers the next one. This is for
    /// callers whose requests may take hours, and so have no timeout.
    pub fn leave_if_hanging(self: &Arc<Self>) {
        if self.targets.len() == 1 || self.is_probing.swap(true, Ordering::AcqRel) {
            return;
        }
        let dialer = self.clone();
        let probe = async move {
            let target = dialer.current();
            if runtime::timeout(PROBE_TIMEOUT, "", dialer.probe(target))
                .await
                .is_err_and(|error| error.kind() == Kind::Timeout)
            {
                log::warn!(target: "ipfshttp", "the IPFS daemon at {} does not answer; trying the next address", target.shown);
                dialer.report_failure(target);
            }
            dialer.is_probing.store(false, Ordering::Release);
        };
        runtime::spawn(probe).detach();
    }

    /// Any answer will do, also a demand for credentials.
    async fn probe(&self, target: &DialTarget) -> Result<()> {
        let mut socket = self.open(target).await?;
        let request = format!(
            "POST /api/v0/version HTTP/1.1\r\nHost: {}\r\nContent-Length: 0\r\n\r\n",
            target.authority
        );
        let exchange = async {
            socket.write_all(request.as_bytes()).await?;
            socket.flush().await?;
            socket.read_exact(&mut [0]).await
        };
        exchange.await.context(&target.shown)
    }

    /// Connects to the board that has the earlier blocks of an upload.
    pub(super) async fn connect_to(&self, target: &DialTarget) -> Result<Box<dyn Socket>> {
        runtime::timeout(CONNECT_TIMEOUT, "a connection", self.open(target)).await.map_err(|error| {
            self.report_failure(target);
            Error::unavailable(format!(
                "the IPFS daemon at {} has the first part of this upload, but does not answer ({error}): add it again",
                target.shown
            ))
        })
    }

    async fn open(&self, target: &DialTarget) -> Result<Box<dyn Socket>> {
        let why = |error: io::Error| {
            Error::unavailable(match error.kind() {
                io::ErrorKind::ConnectionRefused => "connection refused".to_string(),
                _ => error.to_string(),
            })
        };
        let (host, port) = match &target.way {
            DialAddress::Tcp(host, port) => (host.as_str(), *port),
            DialAddress::Unix(path) => {
                let stream =
                    Async::<UnixStream>::connect(path).await.and_then(Async::into_inner).map_err(why)?;
                return Ok(Box::new(runtime::Socket::new(stream).map_err(why)?));
            }
        };
        let stream = connect(host, port).await.map_err(why)?;
        // Requests are small and wait for their answer.
        stream.set_nodelay(true).map_err(why)?;
        // Best effort: without it a lost machine is only noticed when something is sent.
        let _ = sockopt::set_socket_keepalive(&stream, true);
        let _ = sockopt::set_tcp_keepidle(&stream, KEEPALIVE);
        let stream = runtime::Socket::new(stream).map_err(why)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        let name = ServerName::try_from(host.to_owned())
            .map_err(|e| Error::invalid(format!("{host:?} is not a valid name for a certificate: {e}")))?;
        Ok(Box::new(tls.connect(name, stream).await.map_err(why)?))
    }
}

/// Connects to the first address of this host that answers.
async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let name = host.to_owned();
    let addresses: Vec<SocketAddr> = match host.parse() {
        Ok(ip) => vec![SocketAddr::new(ip, port)],
        Err(_) => runtime::unblock(move || (name, port).to_socket_addrs()).await?.collect(),
    };
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in addresses {
        match Async::<TcpStream>::connect(address).await {
            Ok(stream) => return stream.into_inner(),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn target(key: &str, node: &Multiaddr) -> Result<DialTarget> {
    let bad = |why: &str| {
        Error::invalid(format!(
            "{key}: {node} {why}; use an address like /ip4/127.0.0.1/tcp/5001, /dns4/kubo/tcp/5001 or \
             /unix/run/kubo.sock"
        ))
    };
    let mut parts = node.iter();
    let host = match parts.next() {
        Some(Protocol::Ip4(ip)) => ip.to_string(),
        Some(Protocol::Ip6(ip)) => ip.to_string(),
        Some(Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name)) => name.to_string(),
        Some(Protocol::Unix(path)) => {
            let path = PathBuf::from(format!("/{}", path.trim_start_matches('/')));
            return Ok(DialTarget {
                way: DialAddress::Unix(path),
                shown: node.to_string(),
                authority: "localhost".into(),
            });
        }
        _ => return Err(bad("does not start with an IP address, a name or a socket")),
    };
    let Some(Protocol::Tcp(port)) = parts.next() else {
        return Err(bad("has no TCP port"));
    };
    match parts.next() {
        None | Some(Protocol::Http) => {}
        Some(Protocol::Https) => return Err(bad("asks for https, which the address cannot express")),
        Some(_) => return Err(bad("continues after the port")),
    }
    let authority = match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    };
    Ok(DialTarget { way: DialAddress::Tcp(host, port), shown: node.to_string(), authority })
}

#[cfg(test)]
mod unit {
    use super::*;
    use std::net::TcpListener;

    const KEY: &str = "ipfs_connector.ipfshttp.node_multiaddress";

    fn dialer(nodes: &[String]) -> Dialer {
        let nodes: Vec<Multiaddr> = nodes.iter().map(|n| n.parse().expect("address")).collect();
        Dialer::new(KEY, &nodes, false).expect("dialer")
    }

    #[test]
    fn addresses_are_read_or_refused_with_the_fix() {
        let read = |text: &str| target(KEY, &text.parse().expect(text));
        let got = read("/ip4/127.0.0.1/tcp/5001").expect("ip4");
        assert_eq!(
            (got.way, got.authority),
            (DialAddress::Tcp("127.0.0.1".into(), 5001), "127.0.0.1:5001".into())
        );
        assert_eq!(read("/ip6/::1/tcp/5001").expect("ip6").authority, "[::1]:5001");
        assert_eq!(read("/dns4/kubo/tcp/80/http").expect("dns").authority, "kubo:80");
        let socket = Multiaddr::empty().with(Protocol::Unix("run/kubo.sock".into()));
        assert_eq!(target(KEY, &socket).expect("unix").way, DialAddress::Unix("/run/kubo.sock".into()));
        for bad in ["/ip4/127.0.0.1", "/ip4/127.0.0.1/udp/5001", "/ip4/1.2.3.4/tcp/1/https", "/tcp/5001"] {
            let error = read(bad).expect_err(bad);
            assert_eq!(error.kind(), Kind::Invalid);
            assert!(
                error.message().contains("node_multiaddress") && error.message().contains(bad),
                "{error}"
            );
        }
        assert_eq!(Dialer::new(KEY, &[], false).err().expect("empty").kind(), Kind::Invalid);
    }

    #[test]
    fn the_next_address_takes_over_and_is_kept() {
        let (dead, alive) = (TcpListener::bind("127.0.0.1:0"), TcpListener::bind("127.0.0.1:0"));
        let at = |l: &std::io::Result<TcpListener>| {
            format!("/ip4/127.0.0.1/tcp/{}", l.as_ref().expect("bound").local_addr().expect("address").port())
        };
        let nodes = [at(&dead), at(&alive)];
        drop(dead);
        let dialer = dialer(&nodes);
        runtime::block_on(async {
            let (_, target) = dialer.connect().await.expect("the second");
            assert_eq!(target.shown, nodes[1]);
            assert_eq!(dialer.current().shown, nodes[1], "tried first from now on");
            drop(alive);
            let error = dialer.connect().await.err().expect("both are down");
            assert_eq!(error.kind(), Kind::Unavailable);
            assert!(nodes.iter().all(|n| error.message().contains(n)), "{error}");
            assert!(error.message().ends_with("connection refused; is it running?"), "{error}");
        });
    }

    #[test]
    fn an_address_that_misbehaves_makes_way() {
        let dialer = dialer(&["/ip4/127.0.0.1/tcp/1".into(), "/ip4/127.0.0.1/tcp/2".into()]);
        let first = dialer.current().clone();
        dialer.report_failure(&first);
        assert_ne!(*dialer.current(), first);
        // A second complaint about the same address must not bring it back.
        dialer.report_failure(&first);
        assert_ne!(*dialer.current(), first);
    }
}
