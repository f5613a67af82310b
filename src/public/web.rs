//! HTTP requests to routers and gateways. Each runs on a thread of its own, so that a server that hangs takes
//! nothing from the blocking pool, which the cluster needs.

use super::routers::logged;
use futures::channel::oneshot;
use parking_lot::Mutex;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::{tls, web};
use pinfold_net::public::ConnectionLimiter;
use smol::lock::Semaphore;
use std::collections::HashMap;
use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};
use ureq::http::request::Builder;
use ureq::http::{Request, Response, Uri};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectionDetails, Connector, RustlsConnector, TcpConnector};

const MAX_REQUESTS: usize = 16;
const MAX_REQUESTS_PER_HOST: usize = 4;
/// Downloads may take hours, so they have threads of their own: enough for the default `concurrent_pins`.
const MAX_DOWNLOADS: usize = 12;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a 429 without `Retry-After`.
const DEFAULT_PAUSE: Duration = Duration::from_secs(60);
const MAX_PAUSE: Duration = Duration::from_secs(3_600);

/// The kind of error for a request that this board's limit on new connections has held back.
pub(super) const NO_DIALS: Kind = Kind::Cancelled;

pub(super) struct WebClient {
    guard: ConnectionGuard,
    /// Made on first use: the trusted certificates take half a megabyte.
    agent: Arc<OnceLock<ureq::Agent>>,
    threads: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
    hosts: Mutex<HashMap<String, Arc<HostLimits>>>,
    received: Arc<AtomicU64>,
}

struct HostLimits {
    permits: Arc<Semaphore>,
    /// No requests are sent before this time, after a 429 or 503.
    paused_until: Mutex<Instant>,
}

impl HostLimits {
    fn pause_left(&self) -> Duration {
        self.paused_until.lock().saturating_duration_since(Instant::now())
    }
}

/// A response whose body has not been read yet. Reading it blocks.
pub(super) struct WebResponse {
    pub status: u16,
    /// The `Content-Type` in lower case, or empty if there is none.
    pub media: String,
    retry_after: Option<Duration>,
    body: ureq::Body,
    /// The client's count of received bytes.
    received: Arc<AtomicU64>,
}

struct CountingReader<R> {
    inner: R,
    count: Arc<AtomicU64>,
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.count.fetch_add(read as u64, Ordering::Relaxed);
        Ok(read)
    }
}

impl WebResponse {
    pub fn successful(self) -> Result<WebResponse> {
        match self.status {
            200 => Ok(self),
            status => Err(Error::unavailable(format!("it answered with status {status}"))),
        }
    }

    pub fn unlimited(self) -> impl Read {
        CountingReader { inner: self.body.into_reader(), count: self.received }
    }

    /// The body, cut off after `limit` bytes.
    pub fn reader(self, limit: usize) -> impl Read {
        self.unlimited().take(limit as u64)
    }

    /// Reads up to `limit` bytes of the body. Fails unless the status is 200.
    pub fn bytes(self, limit: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.successful()?.reader(limit).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn pause(&self) -> Option<Duration> {
        match self.status {
            429 => Some(self.retry_after.unwrap_or(DEFAULT_PAUSE)),
            503 => self.retry_after,
            _ => None,
        }
    }
}

/// Reads `Retry-After`, which is a number of seconds or a date.
pub fn retry_after(value: &str) -> Option<Duration> {
    let until = |date: SystemTime| date.duration_since(SystemTime::now()).unwrap_or_default();
    value
        .trim()
        .parse()
        .map(Duration::from_secs)
        .ok()
        .or_else(|| httpdate::parse_http_date(value).ok().map(until))
}

/// Puts every new connection through the limiter, also one that a redirect leads to.
#[derive(Clone)]
struct ConnectionGuard {
    limiter: Arc<ConnectionLimiter>,
    /// Hosts of service.json, which may be local.
    configured: Arc<[String]>,
}

impl std::fmt::Debug for ConnectionGuard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Guard")
    }
}

impl Connector for ConnectionGuard {
    type Out = ();

    fn connect(&self, details: &ConnectionDetails<'_>, _: Option<()>) -> Result<Option<()>, ureq::Error> {
        if self.configured.contains(&host_of(details.uri)) {
            details.addrs.iter().for_each(|address| self.limiter.allow(*address));
        }
        let worst = details.addrs.iter().min_by_key(|address| self.limiter.may_dial(**address));
        self.limiter.dial(*worst.ok_or(ureq::Error::HostNotFound)?, Instant::now())?;
        Ok(None)
    }
}

impl ConnectionGuard {
    fn agent(self) -> ureq::Agent {
        let config = web::config()
            .proxy(None)
            .timeout_global(Some(REQUEST_TIMEOUT))
            .max_idle_connections(MAX_REQUESTS)
            .max_idle_connections_per_host(MAX_DOWNLOADS)
            .build();
        let (tcp, resolver) = (self.chain(TcpConnector::default()), DefaultResolver::default());
        match tls::TlsConnector::new() {
            Some(https) => ureq::Agent::with_parts(config, tcp.chain(https), resolver),
            None => ureq::Agent::with_parts(config, tcp.chain(RustlsConnector::default()), resolver),
        }
    }
}

fn host_of(url: &Uri) -> String {
    url.authority().map(ToString::to_string).unwrap_or_default()
}

impl WebClient {
    pub fn new<'a>(
        limiter: Arc<ConnectionLimiter>,
        configured: impl Iterator<Item = &'a String>,
    ) -> WebClient {
        let configured = configured.flat_map(|url| url.parse()).map(|url| host_of(&url)).collect();
        WebClient {
            guard: ConnectionGuard { limiter, configured },
            agent: Arc::default(),
            threads: Arc::new(Semaphore::new(MAX_REQUESTS)),
            downloads: Arc::new(Semaphore::new(MAX_DOWNLOADS)),
            hosts: Mutex::default(),
            received: Arc::default(),
        }
    }

    /// The bytes of all bodies that have been read.
    pub fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Sends a GET that accepts `media`, or a PUT if there is a `body`, and passes the response to `read`.
    pub async fn ask<T: Send + 'static>(
        &self,
        base: &str,
        path: &str,
        media: &str,
        body: Option<Vec<u8>>,
        read: impl FnOnce(WebResponse) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let url = format!("{}{path}", base.trim_end_matches('/'));
        let head = match body {
            Some(_) => Request::put(&url).header("content-type", media),
            None => Request::get(&url).header("accept", media),
        };
        self.request(base, move |agent| begin(agent, head, body), read).await
    }

    /// GETs a body of any length, and returns as soon as `read` has begun on it.
    pub async fn download(
        &self,
        base: &str,
        path: &str,
        media: &str,
        read: impl FnOnce(WebResponse) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let permit = self
            .downloads
            .try_acquire_arc()
            .ok_or_else(|| Error::unavailable("too many downloads are running"))?;
        let head = Request::get(format!("{}{path}", base.trim_end_matches('/'))).header("accept", media);
        let request = head.body(()).map_err(|error| Error::invalid(error.to_string()))?;
        let send = move |agent: &ureq::Agent| {
            let config =
                agent.configure_request(request).timeout_global(None).timeout_resolve(Some(REQUEST_TIMEOUT));
            answer_of(
                agent.run(
                    config
                        .timeout_recv_response(Some(REQUEST_TIMEOUT))
                        .timeout_per_read(Some(REQUEST_TIMEOUT))
                        .build(),
                ),
            )
        };
        let (answer, base) = (self.request(base, send, Ok).await?, base.to_owned());
        spawn_thread(move || {
            let _permit = permit;
            logged(read(answer).context(base));
        })
    }

    async fn request<T: Send + 'static>(
        &self,
        base: &str,
        send: impl FnOnce(&ureq::Agent) -> Result<WebResponse> + Send + 'static,
        read: impl FnOnce(WebResponse) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let host = self.host(base);
        let permits = [host.permits.acquire_arc().await, self.threads.acquire_arc().await];
        if !host.pause_left().is_zero() {
            let left = host.pause_left().as_secs() + 1;
            return Err(Error::unavailable(format!(
                "{base} is overloaded, and will not be asked for another {left} s"
            )));
        }
        let (agent, guard, (sender, receiver)) = (self.agent.clone(), self.guard.clone(), oneshot::channel());
        let received = self.received.clone();
        let work = move || {
            let _permits = permits;
            let answer = send(agent.get_or_init(|| guard.agent()));
            if let Some(pause) = answer.as_ref().ok().and_then(WebResponse::pause) {
                *host.paused_until.lock() = Instant::now() + pause.min(MAX_PAUSE);
            }
            let _ = sender.send(answer.and_then(|answer| read(WebResponse { received, ..answer })));
        };
        spawn_thread(work)?;
        receiver.await.map_err(|_| Error::internal("an HTTP request ended without a result"))?.context(base)
    }

    fn host(&self, base: &str) -> Arc<HostLimits> {
        let name = base.parse().map(|url| host_of(&url)).unwrap_or_default();
        let mut hosts = self.hosts.lock();
        hosts.retain(|_, host| Arc::strong_count(host) > 1 || !host.pause_left().is_zero());
        let new = || HostLimits {
            permits: Arc::new(Semaphore::new(MAX_REQUESTS_PER_HOST)),
            paused_until: Mutex::new(Instant::now()),
        };
        hosts.entry(name.trim_end_matches(":443").to_owned()).or_insert_with(|| Arc::new(new())).clone()
    }
}

fn spawn_thread(work: impl FnOnce() + Send + 'static) -> Result<()> {
    std::thread::Builder::new().name("pinfold-web".into()).spawn(work).map(drop).context("starting a thread")
}

/// Blocking.
fn begin(agent: &ureq::Agent, head: Builder, body: Option<Vec<u8>>) -> Result<WebResponse> {
    let answer = match body {
        Some(body) => head.body(body).map(|request| agent.run(request)),
        None => head.body(()).map(|request| agent.run(request)),
    };
    answer_of(answer.map_err(|error| Error::invalid(error.to_string()))?)
}

fn answer_of(answer: Result<Response<ureq::Body>, ureq::Error>) -> Result<WebResponse> {
    let failure = |error| match error {
        ureq::Error::Io(error) if error.kind() == std::io::ErrorKind::QuotaExceeded => {
            Error::new(NO_DIALS, error.to_string())
        }
        error => Error::unavailable(error.to_string()),
    };
    let (head, body) = answer.map_err(failure)?.into_parts();
    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
    Ok(WebResponse {
        status: head.status.as_u16(),
        media: header("content-type").unwrap_or_default().to_ascii_lowercase(),
        retry_after: header("retry-after").and_then(retry_after),
        body,
        received: Arc::default(),
    })
}

/// Returns the status and up to `limit` bytes of the body. Blocking.
pub(super) fn send(
    agent: &ureq::Agent,
    head: Builder,
    body: Option<Vec<u8>>,
    limit: usize,
) -> Result<(u16, Vec<u8>)> {
    let (answer, mut bytes) = (begin(agent, head, body)?, Vec::new());
    let status = answer.status;
    answer.reader(limit).read_to_end(&mut bytes)?;
    Ok((status, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        assert_eq!(retry_after("300"), Some(Duration::from_secs(300)));
        assert_eq!(retry_after("Sun, 06 Nov 1994 08:49:37 GMT"), Some(Duration::ZERO));
        assert!(retry_after(&httpdate::fmt_http_date(SystemTime::now() + 2 * MAX_PAUSE)) > Some(MAX_PAUSE));
        assert_eq!(retry_after("soon"), None);
    }
}
