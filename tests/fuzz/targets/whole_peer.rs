//! Runs a complete peer in this process, with its folder in memory and its ports on loopback, so that inputs
//! pass through the whole production stack.
//!
//! The peer is started once. The pins are reset after each input, so that inputs do not affect each other.

use super::{start, DaemonOptions, RunMode, RunningPeer};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::block_on;
use pinfold_cluster::Principal;
use pinfold_config::init::{init, InitOptions, PortChoice};
use pinfold_config::{Config, Env, PeerFolder};
use pinfold_files::LockRequest;
use pinfold_state::store::Table;
use pinfold_state::tree::{Node, TreeAudit, ROOT};
use pinfold_state::{Command, Pin, PinChange};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::OnceLock;
use std::time::Duration;
use testkit::fuzz::{folder, Input};

/// How long to wait for a response. The peer searches for unavailable content until the client disconnects.
const PATIENCE: Duration = Duration::from_millis(300);
/// Maximum bytes read from a response.
const ENOUGH: u64 = 1 << 20;

struct Whole {
    peer: RunningPeer,
    rest: SocketAddr,
    proxy: SocketAddr,
}

fn whole() -> &'static Whole {
    static WHOLE: OnceLock<Whole> = OnceLock::new();
    WHOLE.get_or_init(|| {
        let base = folder("peer");
        let here = PeerFolder::new(base.join("peer"));
        let options = InitOptions { embedded: true, ports: PortChoice::Random, ..InitOptions::default() };
        init(&here, &options, &Env::empty()).expect("a fresh folder");
        let (mut config, _) = Config::load(&here, &Env::empty()).expect("a configuration");
        config.cluster.mdns_interval = Duration::ZERO;
        // An input may make the board public, and its traffic must still stay on this machine.
        let node = pinfold_config::public::section(&mut config).expect("an embedded node");
        (node.bootstrap, node.routers, node.gateways) = Default::default();
        (node.dns_servers, node.disable_port_mapping) = (vec!["127.0.0.1:1".into()], true);
        node.public_listen_multiaddress = vec!["/ip4/127.0.0.1/tcp/0".parse().expect("an address")];
        config.save(&here).expect("saved");
        let options = DaemonOptions::new(here, RunMode::Daemon);
        let peer = block_on(Box::pin(start(&options))).expect("a peer");
        let port = |section: &str| {
            peer.listeners.with_server(section, |server| server.local_addrs()[0]).expect("on")
        };
        let (rest, proxy) = (port("api.restapi"), port("api.ipfsproxy"));
        Whole { peer, rest, proxy }
    })
}

impl Whole {
    fn pins(&self) -> Vec<Pin> {
        let rows = self.peer.state.scan(Table::Pins, None, usize::MAX).expect("the state");
        rows.iter().map(|(_, row)| Pin::decode(row).expect("a pin")).collect()
    }

    fn clean(&self) {
        for pin in self.pins() {
            let _ = block_on(self.peer.consensus.propose(Command::Pin(PinChange::Remove(pin.cid))));
        }
        assert_eq!(self.peer.consensus.status().failed, None, "a request has ended the peer");
    }
}

/// Sends bytes and reads the answer; `None` when there was none in time.
fn exchange(to: SocketAddr, bytes: &[u8], half: bool, patience: Duration) -> Option<Vec<u8>> {
    let mut stream = TcpStream::connect(to).expect("the port is open");
    stream.set_read_timeout(Some(patience)).expect("a timeout");
    stream.set_write_timeout(Some(patience)).expect("a timeout");
    let _ = stream.write_all(bytes);
    if half {
        let _ = stream.shutdown(std::net::Shutdown::Write);
    }
    let mut answer = Vec::new();
    stream.take(ENOUGH).read_to_end(&mut answer).ok().map(|_| answer)
}

/// Percent-encodes the bytes that are not allowed in a request line.
fn target(text: &[u8]) -> String {
    let mut out = String::new();
    for byte in text {
        match byte {
            0x21..=0x7e => out.push(char::from(*byte)),
            other => out.push_str(&format!("%{other:02X}")),
        }
    }
    out
}

/// Sends the input as raw bytes, or as a request built from it (method, target, headers and body). A rejected
/// request must not change the pins.
fn request(to: SocketAddr, paths: &[&str], data: &[u8]) {
    /// Whether a request ran out of time, so that its change may still be committed during a later one.
    static ABANDONED: AtomicBool = AtomicBool::new(false);
    let mut input = Input(data);
    let whole = whole();
    let before = whole.pins();
    let raw = input.below(16) == 0;
    let bytes = if raw { input.rest().to_vec() } else { compose(&mut input, paths) };
    let answer = exchange(to, &bytes, raw, PATIENCE);
    ABANDONED.fetch_or(answer.is_none(), Ordering::Relaxed);
    if let Some(answer) = answer.filter(|answer| !answer.is_empty() && !raw) {
        let line = answer.get(..12).map(String::from_utf8_lossy).unwrap_or_default();
        let status: Option<u16> = line.strip_prefix("HTTP/1.1 ").and_then(|status| status.parse().ok());
        let status = status.unwrap_or_else(|| panic!("this is no HTTP: {line:?}"));
        if status >= 400 {
            // The change may come from the abandoned request. Retry: if this request caused it, it will
            // happen again.
            if whole.pins() != before && ABANDONED.swap(false, Ordering::Relaxed) {
                whole.clean();
                return request(to, paths, data);
            }
            assert_eq!(whole.pins(), before, "refused with {status}, and done all the same");
        }
    }
    whole.clean();
}

fn compose(input: &mut Input<'_>, paths: &[&str]) -> Vec<u8> {
    let method = ["GET", "POST", "DELETE", "HEAD", "OPTIONS", "PUT"][input.below(6)];
    let path = paths[input.below(paths.len())];
    let (more, query) = (target(input.bytes()), target(input.bytes()));
    let headers = input.byte();
    let body = input.rest();
    let mut out =
        format!("{method} {path}{more}?{query} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n");
    for (bit, line) in [
        (1, "Content-Type: multipart/form-data; boundary=b\r\n"),
        (2, "Content-Type: application/json\r\n"),
        (4, "Origin: http://example.org\r\n"),
        (8, "Authorization: Basic eDp5\r\n"),
        (16, "Accept: application/vnd.ipld.car\r\n"),
        (32, "Range: bytes=0-1\r\n"),
    ] {
        if headers & bit != 0 {
            out.push_str(line);
        }
    }
    out.push_str(&format!("Content-Length: {}\r\n\r\n", body.len()));
    let mut out = out.into_bytes();
    out.extend_from_slice(body);
    out
}

/// Requests to the REST API.
pub(crate) fn rest(data: &[u8]) {
    const PATHS: [&str; 22] = [
        "/add",
        "/pins/",
        "/pins",
        "/allocations/",
        "/allocations",
        "/pins/ipfs/",
        "/id",
        "/peers",
        "/peers/",
        "/version",
        "/health/graph",
        "/health",
        "/monitor/metrics/",
        "/monitor/metrics",
        "/ipfs/",
        "/token",
        "/ipfs/gc",
        "/health/alerts",
        "/health/bandwidth",
        "/rebalance",
        "/pins/recover",
        "/",
    ];
    request(whole().rest, &PATHS, data);
}

/// Requests to the IPFS proxy: both the calls that it intercepts and those that the node handles.
pub(crate) fn proxy(data: &[u8]) {
    const PATHS: [&str; 24] = [
        "/api/v0/add",
        "/api/v0/pin/add",
        "/api/v0/pin/rm",
        "/api/v0/pin/ls",
        "/api/v0/pin/update",
        "/api/v0/block/put",
        "/api/v0/block/get",
        "/api/v0/block/stat",
        "/api/v0/block/rm",
        "/api/v0/dag/put",
        "/api/v0/dag/get",
        "/api/v0/dag/import",
        "/api/v0/dag/export",
        "/api/v0/dag/resolve",
        "/api/v0/cat",
        "/api/v0/get",
        "/api/v0/ls",
        "/api/v0/refs",
        "/api/v0/resolve",
        "/api/v0/repo/stat",
        "/api/v0/id",
        "/api/v0/swarm/connect",
        "/api/v0/",
        "/",
    ];
    request(whole().proxy, &PATHS, data);
}

/// Requests to the network drive, one on each line: method, path, header and body, separated by tabs.
pub(crate) fn drive(data: &[u8]) {
    const METHODS: [&str; 10] =
        ["GET", "PUT", "DELETE", "MKCOL", "COPY", "MOVE", "PROPFIND", "PROPPATCH", "LOCK", "UNLOCK"];
    const MOST_REQUESTS: usize = 6;
    const DEADLINE: Duration = Duration::from_secs(60);
    let whole = whole();
    let (tree, files) =
        (whole.peer.cluster.local().whole_tree(), whole.peer.cluster.files().view(Principal::board()));
    whole.clean();
    let entries =
        || -> Vec<(String, Node)> { tree.walk(ROOT).map(|found| found.expect("an entry")).collect() };
    for line in data.split(|byte| *byte == b'\n').take(MOST_REQUESTS) {
        let mut fields = line.splitn(4, |byte| *byte == b'\t');
        let [method, path, header, body] = std::array::from_fn(|_| fields.next().unwrap_or_default());
        let Some(method) = METHODS.iter().find(|known| known.as_bytes() == method) else { continue };
        let (path, length) = (target(path), body.len());
        let head = format!("{method} /dav/{path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Length: {length}\r\n");
        let gap = if header.is_empty() { "\r\n" } else { "\r\n\r\n" };
        let before = entries();
        let answer =
            exchange(whole.rest, &[head.as_bytes(), header, gap.as_bytes(), body].concat(), false, DEADLINE)
                .unwrap_or_default();
        assert!(!answer.starts_with(b"HTTP/1.1 500"), "{}", String::from_utf8_lossy(&answer));
        if answer.starts_with(b"HTTP/1.1 4") {
            assert_eq!(entries(), before, "refused, and done all the same");
        }
    }
    let mut audit = TreeAudit::default();
    for (key, value) in whole.peer.state.scan(Table::Meta, None, usize::MAX).expect("the state") {
        audit.take(&key, &value).expect("a row");
    }
    audit.finish().expect("a consistent tree");
    let clean = async {
        let top = TreePath::default();
        for found in tree.list(ROOT) {
            files.remove(&files.get(&top)?.down(found?.1)).await?;
        }
        files.locks(&top, LockRequest::Clear).await?;
        files.forget(None).await
    };
    block_on(Box::pin(clean)).expect("an empty tree");
    assert_eq!(whole.pins(), [], "content outlives its files");
}

/// Calls from another peer.
pub(crate) fn calls(data: &[u8]) {
    let whole = whole();
    pinfold_cluster::fuzz::call(&whole.peer.cluster, data);
    whole.clean();
}
