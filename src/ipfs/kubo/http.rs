//! The HTTP client for Kubo: a bounded connection pool, and limits on every response.
//!
//! It runs hyper's HTTP/1 client over smol streams. A connection serves one call at a time, and returns to
//! the pool only once the response has been read in full. Dropping a call closes its connection, which tells
//! Kubo to stop fetching for an abandoned pin. Every wait has a timeout from the caller, every body and line
//! has a size limit, and calls to a daemon that is down are throttled ([`QUICK_FAILURES`]). Responses are
//! untrusted.

use super::dial::{DialTarget, Dialer};
use super::errors::{self, name_of, quote, MAX_QUOTE};
use super::holds::{HELD_BY, HOLD};
use super::pool::{self, ConnectionPool};
use bytes::{Bytes, BytesMut};
use futures::future::OptionFuture;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use libp2p::Multiaddr;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::percent;
use pinfold_base::runtime;
use serde::de::DeserializeOwned;
use smol::lock::{Semaphore, SemaphoreGuardArc};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Tells a pinfold proxy that the request comes from a cluster above it (see `docs/guides/composite.md`).
/// Kubo ignores this header.
pub const COMPOSITE: &str = "x-pinfold-composite";
/// Connections to the daemon at the same time for ordinary calls, and as many for reads that may wait; further calls wait in line.
pub const MAX_CONNECTIONS: usize = 64;
/// Idle connections that are kept for the next call: more than the pins that run at once by default.
pub const MAX_IDLE: usize = 16;
/// Failures to reach the daemon in a row after which calls are spread out.
pub const QUICK_FAILURES: u32 = 10;
/// Interval between calls while the daemon is down.
pub const OFFLINE_CALL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a throttled call checks whether the daemon is back.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A call that would have to wait longer than this for its turn fails at once.
pub const LONGEST_QUEUE: Duration = Duration::from_secs(30);
/// Largest answer that is read as one JSON value, bytes.
pub const MAX_JSON: usize = 8 << 20;
/// Longest line of a streamed answer, bytes.
pub const MAX_LINE: usize = 256 << 10;
/// Most lines of a streamed answer: several times the pins of the largest known repositories (50 million).
pub const MAX_LINES: u64 = 1 << 28;
/// Most bytes of an error answer that are read.
pub const MAX_ERROR: usize = 64 << 10;
/// Largest head of an answer, and hyper's read buffer, bytes.
const READ_BUFFER: usize = 64 << 10;
/// Most header lines of an answer.
const MAX_HEADERS: usize = 64;

pub(super) type Connection = pool::Connection<Full<Bytes>>;

/// Failures in a row, and when the next call may go out.
#[derive(Default)]
struct CircuitBreaker {
    failures: u32,
    next: Option<Instant>,
}

#[derive(Default, PartialEq, Eq)]
enum Pinner {
    #[default]
    Unknown,
    Daemon,
    /// With the `Server` header, which names its release.
    Cluster(HeaderValue),
}

pub(super) struct Client {
    dialer: Dialer,
    /// The configured addresses, for messages.
    shown: String,
    idle: ConnectionPool<Full<Bytes>>,
    slots: Arc<Semaphore>,
    /// As many again for reads that may wait for the network, so that dead content starves no other call.
    fetch_slots: Arc<Semaphore>,
    breaker: Mutex<CircuitBreaker>,
    authorization: Option<HeaderValue>,
    /// Who has answered the last `pin/ls`. A cluster's proxy shows itself only in the calls that it intercepts.
    pinner: Mutex<Pinner>,
}

impl Client {
    pub(super) fn new(nodes: &[Multiaddr], authorization: Option<HeaderValue>) -> Result<Arc<Client>> {
        let dialer = Dialer::new("ipfs_connector.ipfshttp.node_multiaddress", nodes, false)?;
        Ok(Arc::new(Client {
            shown: dialer.shown(),
            dialer,
            idle: ConnectionPool::new(MAX_IDLE),
            slots: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            fetch_slots: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            breaker: Mutex::default(),
            authorization,
            pinner: Mutex::default(),
        }))
    }

    /// The daemon's address, for messages.
    pub(super) fn shown(&self) -> &str {
        &self.shown
    }

    /// Whether the proxy of a cluster has answered the last `pin/ls`. `None` before the first answer.
    pub(super) fn is_cluster(&self) -> Option<bool> {
        match *self.pinner.lock() {
            Pinner::Unknown => None,
            Pinner::Daemon => Some(false),
            Pinner::Cluster(_) => Some(true),
        }
    }

    /// Whether a reply comes from a proxy of the same release as the one that has answered the last `pin/ls`.
    pub(super) fn is_from_pinning_cluster(&self, reply: &Reply) -> bool {
        reply.pinner() == *self.pinner.lock()
    }

    /// Closes idle connections.
    pub(super) fn close(&self) {
        self.idle.clear();
    }

    #[cfg(test)]
    pub(super) fn idle_connections(&self) -> usize {
        self.idle.len()
    }

    /// Calls `/api/v0/<path>` and waits at most `limit` for the response headers. A status other than 200
    /// becomes an error with the daemon's message.
    pub(super) async fn call(self: &Arc<Self>, path: &str, limit: Duration) -> Result<Reply> {
        self.wait_for_turn().await?;
        self.send(path, None, None, limit, Some(&self.slots)).await?.checked(limit).await
    }

    /// The same with a body: its content type and bytes. With `only`, no other address is tried.
    pub(super) async fn put(
        self: &Arc<Self>,
        path: &str,
        body: (String, Bytes),
        only: Option<&DialTarget>,
        limit: Duration,
    ) -> Result<Reply> {
        self.wait_for_turn().await?;
        self.send(path, Some(body), only, limit, Some(&self.slots)).await?.checked(limit).await
    }

    /// Like [`Client::call`], but `None` if the daemon does not have the command.
    pub(super) async fn call_if_known(
        self: &Arc<Self>,
        path: &str,
        limit: Duration,
    ) -> Result<Option<Reply>> {
        self.wait_for_turn().await?;
        let reply = self.send(path, None, None, limit, Some(&self.slots)).await?;
        if reply.response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        reply.checked(limit).await.map(Some)
    }

    /// Like [`Client::call`], for a read that may wait for the network.
    pub(super) async fn call_fetching(self: &Arc<Self>, path: &str, limit: Duration) -> Result<Reply> {
        self.wait_for_turn().await?;
        self.send(path, None, None, limit, Some(&self.fetch_slots)).await?.checked(limit).await
    }

    /// Like [`Client::call`], for a pin or its repair, which can run indefinitely. It is exempt from [`MAX_CONNECTIONS`],
    /// or pins of unavailable content would starve all other calls. The caller must limit concurrency.
    pub(super) async fn call_long(self: &Arc<Self>, path: &str, limit: Duration) -> Result<Reply> {
        self.wait_for_turn().await?;
        self.send(path, None, None, limit, None).await?.checked(limit).await
    }

    async fn send(
        self: &Arc<Self>,
        path: &str,
        body: Option<(String, Bytes)>,
        only: Option<&DialTarget>,
        limit: Duration,
        slots: Option<&Arc<Semaphore>>,
    ) -> Result<Reply> {
        // By the time of a timeout, another call may have failed over.
        let target = only.unwrap_or_else(|| self.target());
        let work = async {
            let slot = OptionFuture::from(slots.map(Semaphore::acquire_arc)).await;
            let (response, connection) = self.exchange(path, body.as_ref(), only).await?;
            Ok::<_, Error>(Reply {
                client: self.clone(),
                path: path.to_string(),
                response,
                connection,
                _slot: slot,
            })
        };
        let answered = smol::future::or(async { Some(work.await) }, async {
            runtime::sleep(limit).await;
            None
        })
        .await;
        match answered {
            Some(Ok(reply)) => {
                self.is_up();
                // A daemon says "not pinned" with status 500. Any other failure may come from a server in between.
                let is_answer =
                    [StatusCode::OK, StatusCode::INTERNAL_SERVER_ERROR].contains(&reply.response.status());
                if path.starts_with("pin/ls") && is_answer {
                    *self.pinner.lock() = reply.pinner();
                }
                Ok(reply)
            }
            Some(Err(error)) => {
                if error.kind() == Kind::Unavailable {
                    let mut breaker = self.breaker.lock();
                    breaker.failures = breaker.failures.saturating_add(1);
                }
                Err(error)
            }
            None => {
                // Fail over after a timeout too: another address may still answer.
                self.fail_over_from(target);
                Err(self.silent(path, limit))
            }
        }
    }

    /// The address that the next call tries first.
    pub(super) fn target(&self) -> &DialTarget {
        self.dialer.current()
    }

    pub(super) fn fail_over_from(&self, target: &DialTarget) {
        self.dialer.report_failure(target);
    }

    /// Resets the circuit breaker because the daemon has answered.
    pub(super) fn is_up(&self) {
        *self.breaker.lock() = CircuitBreaker::default();
    }

    pub(super) fn silent(&self, path: &str, limit: Duration) -> Error {
        Error::timeout(format!(
            "the IPFS daemon at {} did not answer {} within {limit:?}",
            self.shown,
            name_of(path)
        ))
    }

    /// While the daemon is down, lets calls through one by one.
    async fn wait_for_turn(&self) -> Result<()> {
        let now = Instant::now();
        let at = {
            let mut breaker = self.breaker.lock();
            if breaker.failures <= QUICK_FAILURES {
                return Ok(());
            }
            let at = breaker.next.map_or(now, |next| next.max(now));
            if at > now + LONGEST_QUEUE {
                return Err(Error::unavailable(format!(
                    "the IPFS daemon at {} has not answered for {} attempts, and too many calls are waiting for it; \
                     is it running?",
                    self.shown, breaker.failures
                )));
            }
            breaker.next = Some(at + OFFLINE_CALL_INTERVAL);
            at
        };
        loop {
            let left = at.saturating_duration_since(Instant::now());
            // Stop waiting as soon as another call has succeeded.
            if left.is_zero() || self.breaker.lock().failures <= QUICK_FAILURES {
                return Ok(());
            }
            runtime::sleep(left.min(POLL_INTERVAL)).await;
        }
    }

    async fn exchange(
        &self,
        path: &str,
        body: Option<&(String, Bytes)>,
        only: Option<&DialTarget>,
    ) -> Result<(Response<Incoming>, Connection)> {
        let kept = self.idle.checkout(only.unwrap_or_else(|| self.dialer.current())).await;
        // All calls are idempotent. Allow one retry for a pooled connection that the daemon has just closed,
        // and one for each alternative address.
        let mut retries = usize::from(kept.is_some()) + self.dialer.len() - 1;
        let mut connection = match kept {
            Some(connection) => connection,
            None => self.connect(only).await?,
        };
        loop {
            match connection.sender.send_request(self.request(&connection.target, path, body)?).await {
                Ok(response) => return Ok((response, connection)),
                Err(error) if retries > 0 => {
                    log::trace!(target: "ipfshttp", "a connection was closed: {error}");
                    retries -= 1;
                    connection = self.connect(only).await?;
                }
                Err(error) => {
                    self.dialer.report_failure(&connection.target);
                    return Err(self.broken(path, &error));
                }
            }
        }
    }

    /// What every request to the daemon starts with.
    pub(super) fn head(
        &self,
        target: &DialTarget,
        method: &Method,
        path: &str,
    ) -> hyper::http::request::Builder {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, &target.authority)
            .header(header::USER_AGENT, concat!("pinfold/", env!("CARGO_PKG_VERSION")));
        match &self.authorization {
            Some(authorization) => request.header(header::AUTHORIZATION, authorization),
            None => request,
        }
    }

    fn request(
        &self,
        target: &DialTarget,
        path: &str,
        body: Option<&(String, Bytes)>,
    ) -> Result<Request<Full<Bytes>>> {
        let mut request = self.head(target, &Method::POST, &format!("/api/v0/{path}")).header(COMPOSITE, "1");
        if path.starts_with("block/put") {
            request = request.header(HOLD, "1");
        }
        let mut bytes = Bytes::new();
        if let Some((kind, body)) = body {
            request = request.header(header::CONTENT_TYPE, kind);
            bytes = body.clone();
        }
        request
            .body(Full::new(bytes))
            .map_err(|e| Error::invalid(format!("cannot send {path:?} to the IPFS daemon: {e}")))
    }

    pub(super) fn broken(&self, path: &str, error: &hyper::Error) -> Error {
        let why = match error.is_parse() {
            true => format!("it does not speak HTTP ({error}); is this Kubo's RPC API?"),
            false => format!("{}; is it running?", cause(error)),
        };
        Error::unavailable(format!(
            "the IPFS daemon at {} closed the connection during {}: {why}",
            self.shown,
            name_of(path)
        ))
    }

    pub(super) async fn connect(&self, only: Option<&DialTarget>) -> Result<Connection> {
        let (socket, target) = match only {
            Some(target) => (self.dialer.connect_to(target).await?, target),
            None => self.dialer.connect().await?,
        };
        let mut builder = http1::Builder::new();
        builder.max_buf_size(READ_BUFFER).max_headers(MAX_HEADERS);
        Connection::open(&builder, socket, target).await.map_err(|e| self.broken("the handshake", &e))
    }
}

/// The innermost reason of an error.
fn cause(error: &hyper::Error) -> String {
    let mut inner: &dyn std::error::Error = error;
    while let Some(next) = inner.source() {
        inner = next;
    }
    inner.to_string()
}

/// A response whose headers have arrived. Only those with status 200 leave this module.
pub(super) struct Reply {
    client: Arc<Client>,
    path: String,
    response: Response<Incoming>,
    connection: Connection,
    _slot: Option<SemaphoreGuardArc>,
}

impl Reply {
    /// Whether the IPFS proxy of a cluster answers, pinfold's or ipfs-cluster's.
    pub(super) fn is_from_cluster(&self) -> bool {
        self.pinner() != Pinner::Daemon
    }

    /// The configured address that has answered.
    pub(super) fn target(&self) -> &DialTarget {
        &self.connection.target
    }

    pub(super) fn held_by(&self) -> Option<&[u8]> {
        self.response.headers().get(HELD_BY).map(HeaderValue::as_bytes)
    }

    fn pinner(&self) -> Pinner {
        let mut servers = self.response.headers().get_all(header::SERVER).iter();
        let cluster = servers.find(|server| server.as_bytes().starts_with(b"ipfs-cluster/"));
        cluster.cloned().map_or(Pinner::Daemon, Pinner::Cluster)
    }

    async fn checked(self, limit: Duration) -> Result<Reply> {
        let status = self.response.status();
        if status == StatusCode::OK {
            return Ok(self);
        }
        let (path, shown) = (self.path.clone(), self.client.shown.clone());
        let location = self.response.headers().get(header::LOCATION);
        let location = location.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        let text = match self.bytes(MAX_ERROR, limit).await {
            Ok(bytes) => bytes,
            Err(error) => {
                return Err(error.context(format!("IPFS error ({path}). Code: {}", status.as_u16())))
            }
        };
        Err(errors::refused(&shown, &path, status, location.as_deref(), &text))
    }

    /// Reads the next chunk of the body within `limit`; `None` at a clean end. An `X-Stream-Error` trailer
    /// becomes an error.
    pub(super) async fn chunk(&mut self, limit: Duration) -> Result<Option<Bytes>> {
        loop {
            let frame = smol::future::or(async { Ok(self.response.body_mut().frame().await) }, async {
                runtime::sleep(limit).await;
                Err(())
            })
            .await;
            match frame {
                Err(()) => return Err(self.client.silent(&self.path, limit)),
                Ok(None) => return Ok(None),
                Ok(Some(Err(error))) => return Err(self.client.broken(&self.path, &error)),
                Ok(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) if data.is_empty() => {}
                    Ok(data) => return Ok(Some(data)),
                    Err(frame) => {
                        if let Ok(trailers) = frame.into_trailers() {
                            if let Some(words) = trailers.get("x-stream-error") {
                                let words = String::from_utf8_lossy(words.as_bytes());
                                return Err(errors::refusal(&self.client.shown, &self.path, 200, &words));
                            }
                        }
                    }
                },
            }
        }
    }

    /// Returns the connection to the pool. The body must have been read in full.
    fn done(self) {
        let Reply { client, connection, .. } = self;
        client.idle.put_back(connection);
    }

    /// The whole body, at most `max` bytes; the connection goes back to the pool.
    pub(super) async fn bytes(mut self, max: usize, limit: Duration) -> Result<Bytes> {
        let deadline = Instant::now() + limit;
        let mut all = BytesMut::new();
        while let Some(chunk) = self.chunk(deadline.saturating_duration_since(Instant::now())).await? {
            if all.len() + chunk.len() > max {
                return Err(Error::too_large(format!(
                    "the IPFS daemon at {} answered {} with more than {max} bytes; is this Kubo's RPC API?",
                    self.client.shown,
                    name_of(&self.path)
                )));
            }
            all.extend_from_slice(&chunk);
        }
        self.done();
        Ok(all.freeze())
    }

    /// The whole body as one JSON value.
    pub(super) async fn json<T: DeserializeOwned>(self, limit: Duration) -> Result<T> {
        let (client, path) = (self.client.clone(), self.path.clone());
        // A block can be too large, but such an answer is the daemon's fault.
        let blame =
            |error: Error| if error.kind() == Kind::TooLarge { Error::ipfs(error.message()) } else { error };
        let bytes = self.bytes(MAX_JSON, limit).await.map_err(blame)?;
        serde_json::from_slice(&bytes).map_err(|e| client.nonsense(&path, &bytes, &e))
    }

    /// The body as one JSON value per line.
    pub(super) fn lines(self) -> JsonLines {
        JsonLines { reply: Some(self), buffer: BytesMut::new(), scanned: 0, left: MAX_LINES }
    }
}

impl Client {
    pub(super) fn refused(&self, path: &str, status: StatusCode, body: &[u8]) -> Error {
        errors::refused(&self.shown, path, status, None, body)
    }

    pub(super) fn nonsense(&self, path: &str, bytes: &[u8], error: &serde_json::Error) -> Error {
        let start = &bytes[..bytes.len().min(MAX_QUOTE)];
        Error::ipfs(format!(
            "the IPFS daemon at {} sent an unexpected answer to {} ({error}): {}; is this Kubo's RPC API?",
            self.shown,
            name_of(path),
            quote(&String::from_utf8_lossy(start))
        ))
    }
}

/// A streamed answer: one JSON value per line.
pub(super) struct JsonLines {
    /// `None` after the response has ended cleanly.
    reply: Option<Reply>,
    buffer: BytesMut,
    /// Length of the buffer's prefix that is known to contain no newline.
    scanned: usize,
    /// Lines that may still come.
    left: u64,
}

impl JsonLines {
    /// Reads the next value within `limit`; `None` at a clean end.
    pub(super) async fn next<T: DeserializeOwned>(&mut self, limit: Duration) -> Result<Option<T>> {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(line) = self.line() {
                self.left = match self.left.checked_sub(1) {
                    Some(left) => left,
                    None => return Err(self.endless()),
                };
                if line.iter().all(u8::is_ascii_whitespace) {
                    continue;
                }
                return self.parse(&line).map(Some);
            }
            let Some(reply) = self.reply.as_mut() else { return Ok(None) };
            if self.buffer.len() > MAX_LINE {
                return Err(Error::ipfs(format!(
                    "the IPFS daemon at {} answered {} with a line of more than {MAX_LINE} bytes; is this Kubo's RPC \
                     API?",
                    reply.client.shown,
                    name_of(&reply.path)
                )));
            }
            match reply.chunk(deadline.saturating_duration_since(Instant::now())).await? {
                Some(chunk) => self.buffer.extend_from_slice(&chunk),
                None => {
                    // What is left without a line end is the last line.
                    let last = self.buffer.split().freeze();
                    self.scanned = 0;
                    let value = match last.iter().all(u8::is_ascii_whitespace) {
                        true => None,
                        false => Some(self.parse(&last)?),
                    };
                    if let Some(reply) = self.reply.take() {
                        reply.done();
                    }
                    return Ok(value);
                }
            }
        }
    }

    /// Limits the number of remaining lines, including empty ones.
    pub(super) fn at_most(mut self, lines: u64) -> Self {
        self.left = lines;
        self
    }

    pub(super) fn endless(&self) -> Error {
        let (shown, path) =
            self.reply.as_ref().map_or(("?", "?"), |r| (r.client.shown.as_str(), r.path.as_str()));
        Error::ipfs(format!(
            "the IPFS daemon at {shown} does not finish answering {}; is this Kubo's RPC API?",
            name_of(path)
        ))
    }

    fn line(&mut self) -> Option<Bytes> {
        let found = self.buffer[self.scanned..].iter().position(|b| *b == b'\n');
        match found {
            Some(at) => {
                let line = self.buffer.split_to(self.scanned + at + 1).freeze();
                self.scanned = 0;
                Some(line)
            }
            None => {
                self.scanned = self.buffer.len();
                None
            }
        }
    }

    fn parse<T: DeserializeOwned>(&self, line: &[u8]) -> Result<T> {
        serde_json::from_slice(line).map_err(|error| match &self.reply {
            Some(reply) => reply.client.nonsense(&reply.path, line, &error),
            None => Error::ipfs(format!("unexpected answer from the IPFS daemon: {error}")),
        })
    }
}

/// `name=value` for a query, the value escaped.
pub(super) fn arg(name: &str, value: &str) -> String {
    [name, "=", &percent::encode_path(value.as_bytes())].concat()
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn values_cannot_leave_their_place_in_a_query() {
        assert_eq!(arg("arg", "/ipfs/Qm/a b&c=d#e?%\n"), "arg=/ipfs/Qm/a%20b%26c%3Dd%23e%3F%25%0A");
        assert_eq!(arg("arg", "ü"), "arg=%C3%BC");
    }
}
