//! HTTP requests to routers and gateways. Each runs on a thread of its own, so that a server that hangs takes nothing from the
//! blocking pool, which the cluster needs.

use futures::channel::oneshot;
use parking_lot::Mutex;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::tls;
use pinfold_base::web;
use pinfold_net::strangers::ConnectionLimiter;
use smol::lock::Semaphore;
use std::collections::HashMap;
use std::io::Read as _;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use ureq::http::{Request, Uri};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectionDetails, Connector, RustlsConnector, TcpConnector};

const AT_ONCE: usize = 16;
const AT_ONCE_PER_HOST: usize = 4;
const LIMIT: Duration = Duration::from_secs(30);

pub(super) struct Web {
    guard: Guard,
    /// Made on first use: the trusted certificates take half a megabyte.
    agent: Arc<OnceLock<ureq::Agent>>,
    threads: Arc<Semaphore>,
    hosts: Mutex<HashMap<String, Arc<Semaphore>>>,
}

/// Puts every new connection through the limiter, also one that a redirect leads to.
#[derive(Clone)]
struct Guard {
    limiter: Arc<ConnectionLimiter>,
    /// Hosts of service.json, which may be local.
    configured: Arc<[String]>,
}

impl std::fmt::Debug for Guard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Guard")
    }
}

impl Connector for Guard {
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

impl Guard {
    fn agent(self) -> ureq::Agent {
        let config = web::config()
            .proxy(None)
            .timeout_global(Some(LIMIT))
            .max_idle_connections_per_host(AT_ONCE_PER_HOST)
            .build();
        let (tcp, resolver) = (self.chain(TcpConnector::default()), DefaultResolver::default());
        match tls::Https::new() {
            Some(https) => ureq::Agent::with_parts(config, tcp.chain(https), resolver),
            None => ureq::Agent::with_parts(config, tcp.chain(RustlsConnector::default()), resolver),
        }
    }
}

fn host_of(url: &Uri) -> String {
    url.authority().map(ToString::to_string).unwrap_or_default()
}

impl Web {
    pub fn new<'a>(limiter: Arc<ConnectionLimiter>, configured: impl Iterator<Item = &'a String>) -> Web {
        let configured = configured.flat_map(|url| url.parse()).map(|url| host_of(&url)).collect();
        Web {
            guard: Guard { limiter, configured },
            agent: Arc::default(),
            threads: Arc::new(Semaphore::new(AT_ONCE)),
            hosts: Mutex::default(),
        }
    }

    /// GETs a body of this type, or PUTs one. The answer is cut off after `limit` bytes.
    pub async fn ask(
        &self,
        base: &str,
        path: &str,
        media: &str,
        body: Option<Vec<u8>>,
        limit: usize,
    ) -> Result<Vec<u8>> {
        let url = format!("{}{path}", base.trim_end_matches('/'));
        let head = match body {
            Some(_) => Request::put(&url).header("content-type", media),
            None => Request::get(&url).header("accept", media),
        };
        let host = {
            let mut hosts = self.hosts.lock();
            hosts.retain(|_, turns| Arc::strong_count(turns) > 1);
            hosts.entry(base.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(AT_ONCE_PER_HOST))).clone()
        };
        let turns = [host.acquire_arc().await, self.threads.acquire_arc().await];
        let (agent, guard, (tell, told)) = (self.agent.clone(), self.guard.clone(), oneshot::channel());
        let work = move || {
            let _turns = turns;
            let _ = tell.send(send(agent.get_or_init(|| guard.agent()), head, body, limit));
        };
        std::thread::Builder::new().name("pinfold-web".into()).spawn(work).context("starting a thread")?;
        match told.await.map_err(|_| Error::internal("a request was lost"))?.context(&url)? {
            (200, body) => Ok(body),
            (status, _) => Err(Error::unavailable(format!("{url} answered with status {status}"))),
        }
    }
}

/// Status and body, of which at most `limit` bytes are read. Blocks.
pub(super) fn send(
    agent: &ureq::Agent,
    head: ureq::http::request::Builder,
    body: Option<Vec<u8>>,
    limit: usize,
) -> Result<(u16, Vec<u8>)> {
    let answer = match body {
        Some(body) => head.body(body).map(|request| agent.run(request)),
        None => head.body(()).map(|request| agent.run(request)),
    };
    let answer = answer.map_err(|error| Error::invalid(error.to_string()))?;
    let (mut answer, mut body) = (answer.map_err(|error| Error::unavailable(error.to_string()))?, Vec::new());
    answer.body_mut().as_reader().take(limit as u64).read_to_end(&mut body)?;
    Ok((answer.status().as_u16(), body))
}
