//! The IPFS proxy (port 9095): looks like an IPFS daemon, pins in the cluster.
//!
//! A few of Kubo's calls are *intercepted* and become cluster operations (see the table). Every other request
//! goes to this peer's IPFS backend: it is forwarded to a daemon ([`forward`]), or answered by the embedded
//! node ([`node`]).
//!
//! | file | what |
//! |---|---|
//! | `pins`, `listing` | `pin/add`, `pin/rm`, `pin/update`; `pin/ls` |
//! | `indirect` | which pinned folder contains something |
//! | `add` | `add` |
//! | `repo` | `repo/stat`, `repo/gc`, `repo/release`, `repo/held` |
//! | `put` | `block/put`, `dag/put` with `pin=true` |
//! | `import` | `dag/import` into a daemon |
//! | `transfers` | the memory and the rights of uploads and downloads |
//! | `paths` | parsing path arguments |
//! | `forward` | everything else, to the daemon and back, streaming |
//! | `node` | everything else, answered by the embedded node |
//! | `allowlist` | which of those calls other machines and read-only users may make |
//! | `cors` | which web pages may ask, as the daemon says |
//! | `responses` | Kubo's JSON and errors |
//!
//! Clients written for Kubo and for ipfs-cluster's proxy must not notice the difference: methods, shapes,
//! status codes and messages are the recorded ones. When the daemon is down the proxy says so (502) and keeps
//! running.
//!
//! It must never: pin anywhere but through the cluster, hold an upload or a download, or let a page of the
//! web do what the daemon would not let it do.

mod add;
mod allowlist;
mod cors;
mod forward;
mod import;
mod indirect;
mod listing;
pub mod node;
mod paths;
mod pins;
mod put;
mod repo;
mod responses;
mod transfers;
mod unchecked;

use super::query::{decode, Query};
use super::Backend;
use crate::http::access::AccessFile;
use crate::http::access_control::{principal, AccessControl, RouteAccess};
use crate::http::auth::{AuthError, Caller};
use crate::http::server::Server;
use crate::http::{empty, long_query, Body, RemoteAddress, Request, Response, Service};
use async_trait::async_trait;
use forward::Upstream;
use hyper::header::{HeaderMap, HeaderValue, ALLOW, AUTHORIZATION, CONTENT_TYPE, SERVER};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::authorization::authorization;
use pinfold_base::input::content::exact_cid;
use pinfold_cluster::Cluster;
use pinfold_config::{reach, HttpListener, IpfsProxyConfig, IpfsSection};
use pinfold_files::Files;
use pinfold_ipfs::kubo::dial::Dialer;
use pinfold_ipfs::kubo::{COMPOSITE, HELD_BY, HOLD};
use std::sync::Arc;

/// The `Server` header of responses to intercepted requests.
const AGENT: &str = concat!("ipfs-cluster/ipfsproxy/", env!("CARGO_PKG_VERSION"));

/// Who answers what is not intercepted: an IPFS daemon, or the embedded node of this peer.
enum ProxyBackend {
    Kubo(Arc<Upstream>, Box<cors::FromKubo>),
    Embedded(node::Addresses),
}

struct Proxy {
    cluster: Cluster,
    origin: ProxyBackend,
    access_control: AccessControl,
    only_held_pins: bool,
}

pub(super) async fn start(
    http: &HttpListener<'_>,
    config: &IpfsProxyConfig,
    backend: &Backend<'_>,
) -> Result<Server> {
    let (access_control, mut served) = backend.access_control("IPFS proxy", http).await?;
    // For `ipfs pin ls -q | xargs ipfs pin rm`.
    served.limits.long_queries = true;
    let cluster = backend.cluster.clone();
    let beyond = config
        .listen_multiaddress
        .iter()
        .find(|address| reach::is_beyond(address))
        .filter(|_| !http.issued_tls());
    if let (Some(address), IpfsSection::Http(_)) = (beyond, &backend.config.ipfs) {
        log::warn!(
            target: "ipfsproxy",
            "the proxy listens on {address} without TLS, so anyone on the network path can read content and \
             passwords: put a web server with TLS in front of it, or use a VPN"
        );
    }
    let origin = match &backend.config.ipfs {
        IpfsSection::Http(kubo) => {
            // Used only for this peer's own requests to the daemon; clients send their own credentials.
            let authorization = authorization(&kubo.api_auth.0)?;
            let dialer = Dialer::new("node_multiaddress", &config.node_multiaddress, config.node_https)?;
            let (path, extra) = (&config.extract_headers_path, &config.extract_headers_extra);
            let policy = cors::FromKubo::new(path, extra, config.extract_headers_ttl)?;
            ProxyBackend::Kubo(Arc::new(Upstream::new(dialer, authorization)), Box::new(policy))
        }
        IpfsSection::Embedded(_) => {
            let gateway = backend.config.gateway.as_ref().map(|gateway| &gateway.http_listen_multiaddress);
            ProxyBackend::Embedded(node::Addresses {
                api: config.listen_multiaddress.clone(),
                gateway: gateway.cloned().unwrap_or_default(),
            })
        }
    };
    Server::bind(
        served,
        Arc::new(Proxy { cluster, origin, access_control, only_held_pins: config.only_held_pins }),
    )
    .await
}

/// The intercepted calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InterceptedCall {
    PinAdd,
    PinRm,
    PinLs,
    PinUpdate,
    Add,
    RepoStat,
    RepoGc,
    RepoRelease,
    RepoHeld,
    BlockPut,
    DagPut,
    DagImport,
}

impl InterceptedCall {
    fn is_put(self) -> bool {
        matches!(self, Self::BlockPut | Self::DagPut | Self::DagImport)
    }
}

/// Identifies an intercepted call and the argument in its path; `None` for any other request. Kubo's commands
/// use POST, but ipfs-cluster also accepts GET and PUT.
fn verb(method: &Method, path: &str) -> Option<(InterceptedCall, Option<String>)> {
    if ![Method::POST, Method::GET, Method::PUT].contains(method) {
        return None;
    }
    let names: Vec<&str> = path.strip_prefix("/api/v0/")?.split('/').collect();
    let (verb, argument) = match names.as_slice() {
        ["pin", "add", rest @ ..] => (InterceptedCall::PinAdd, rest),
        ["pin", "rm", rest @ ..] => (InterceptedCall::PinRm, rest),
        ["pin", "ls", rest @ ..] => (InterceptedCall::PinLs, rest),
        ["pin", "update"] => return Some((InterceptedCall::PinUpdate, None)),
        ["add"] => return Some((InterceptedCall::Add, None)),
        ["repo", "stat"] => return Some((InterceptedCall::RepoStat, None)),
        ["repo", "gc"] => return Some((InterceptedCall::RepoGc, None)),
        ["repo", "release"] => return Some((InterceptedCall::RepoRelease, None)),
        ["repo", "held"] => return Some((InterceptedCall::RepoHeld, None)),
        ["block", "put"] => return Some((InterceptedCall::BlockPut, None)),
        ["dag", "put"] => return Some((InterceptedCall::DagPut, None)),
        ["dag", "import"] => return Some((InterceptedCall::DagImport, None)),
        _ => return None,
    };
    match argument {
        [] => Some((verb, None)),
        [argument] => Some((verb, Some(decode(argument, false)?))),
        _ => None,
    }
}

/// An intercepted request, decoded as far as all of them need it.
struct ProxyCall {
    /// The argument in the path.
    argument: Option<String>,
    /// Further arguments, from the body.
    piped: Vec<String>,
    query: Query,
    /// Whether the client is a parent cluster (see [`COMPOSITE`]), or is treated as one.
    composite: bool,
    /// Whether the client says that it is one.
    is_upper_peer: bool,
    parts: Parts,
    body: Body,
}

impl ProxyCall {
    fn new(argument: Option<String>, parts: Parts, body: Body) -> Result<ProxyCall> {
        let query = Query::parse(&long_query::query(&parts))?;
        let composite = parts.headers.contains_key(COMPOSITE);
        Ok(ProxyCall { argument, piped: Vec::new(), query, composite, is_upper_peer: composite, parts, body })
    }

    /// The arguments, the one in the path first.
    fn arguments(&self) -> Vec<&str> {
        let piped = self.piped.iter().map(String::as_str);
        self.argument.as_deref().into_iter().chain(self.query.all("arg")).chain(piped).collect()
    }

    /// Reads the arguments in the body: `ipfs pin ls -q | ipfs pin rm`.
    async fn take_piped(&mut self) -> Result<()> {
        let content_type = self.parts.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        self.piped = node::upload::piped(std::mem::take(&mut self.body), content_type).await?;
        Ok(())
    }

    /// Reassembles the request for the IPFS backend.
    fn into_request(self) -> Result<Request> {
        long_query::must_be_whole(&self.parts)?;
        Ok(Request::from_parts(self.parts, self.body))
    }
}

impl Proxy {
    /// The access level that a request requires.
    fn required_access(&self, request: &Request) -> RouteAccess {
        let (method, path) = (request.method(), request.uri().path());
        let reads = match verb(method, path) {
            Some((verb, _)) => matches!(verb, InterceptedCall::PinLs | InterceptedCall::RepoStat),
            None => {
                allowlist::may_read(method, path)
                    || matches!(self.origin, ProxyBackend::Embedded(_)) && allowlist::reads_files(path)
            }
        };
        match reads {
            true => RouteAccess::Reader,
            false => RouteAccess::Owner,
        }
    }

    /// Intercepts or forwards a request.
    async fn answer(&self, request: Request) -> Response {
        let verb = verb(request.method(), request.uri().path());
        // The embedded node pins what it imports in the cluster itself.
        let own = |verb: &InterceptedCall| {
            *verb == InterceptedCall::DagImport
                && matches!(self.origin, ProxyBackend::Embedded(_))
                && !request.headers().contains_key(HOLD)
        };
        let Some((verb, argument)) = verb.filter(|(verb, _)| !own(verb)) else {
            let connects = request.uri().path().starts_with("/api/v0/swarm/connect");
            let response = self.forward_to_node(request).await;
            if connects && response.status().is_success() {
                self.cluster.local().ask_neighbours();
            }
            return response;
        };
        let (parts, body) = request.into_parts();
        let headers = match self.cors_headers(&parts.headers, parts.uri.path()).await {
            Ok(headers) => headers,
            Err(cors::TurnedAway) => return responses::plain(StatusCode::FORBIDDEN),
        };
        let done = match ProxyCall::new(argument, parts, body) {
            Ok(mut call) => {
                call.composite |= self.only_held_pins;
                if verb.is_put() && call.parts.headers.contains_key(HOLD) {
                    Box::pin(self.held_put(verb, call)).await
                } else {
                    Box::pin(self.intercepted(verb, call)).await
                }
            }
            Err(error) => Err(error),
        };
        let mut response = done.unwrap_or_else(|error| responses::refuse(&error));
        replace_headers(response.headers_mut(), headers);
        response.headers_mut().insert(SERVER, HeaderValue::from_static(AGENT));
        response
    }

    fn files(&self, call: &ProxyCall) -> Files {
        self.cluster.files().view(principal(&call.parts.extensions))
    }

    /// Refuses a request that names, or would list, what is in other users' private folders.
    async fn check_private(&self, request: &Parts) -> Result<()> {
        // A preflight has no caller, and gets no content.
        if request.method == Method::OPTIONS {
            return Ok(());
        }
        let (files, query) =
            (self.cluster.files().view(principal(&request.extensions)), long_query::query(request));
        let path = decode(request.uri.path(), false).unwrap_or_default();
        let is_kubo = !matches!(self.origin, ProxyBackend::Embedded(_));
        if ["refs/local", "repo/ls"].iter().any(|listing| path.contains(listing))
            || is_kubo && unchecked::reaches_any_cid(&path, &request.headers)
        {
            files.check_unrestricted().await?;
        }
        // These calls read nothing of a pin that they only name.
        let reads_pins = !["/api/v0/pin/ls", "/api/v0/pin/rm", "/api/v0/pin/update"].contains(&path.as_str());
        let is_read = |pair: &String| {
            let named = pair.strip_prefix("arg=").map(|arg| arg.strip_prefix("/ipfs/").unwrap_or(arg));
            reads_pins
                || !named
                    .and_then(|cid| exact_cid(cid).ok())
                    .is_some_and(|cid| files.lists_unchecked_pin(&cid))
        };
        let texts: Vec<String> =
            query.split('&').filter_map(|pair| decode(pair, true)).filter(is_read).chain([path]).collect();
        files.ipfs_for(&texts).await.map(drop)
    }

    /// Stores blocks for an upper cluster, under an upload hold.
    async fn held_put(&self, verb: InterceptedCall, call: ProxyCall) -> Result<Response> {
        self.files(&call).pins()?.renew_upload_hold().await?;
        let mut response = Box::pin(self.intercepted(verb, call)).await?;
        if let Ok(me) = HeaderValue::try_from(self.cluster.local().me().to_string()) {
            response.headers_mut().entry(HELD_BY).or_insert(me);
        }
        Ok(response)
    }

    async fn intercepted(&self, verb: InterceptedCall, mut call: ProxyCall) -> Result<Response> {
        if matches!(verb, InterceptedCall::PinAdd | InterceptedCall::PinRm) {
            call.take_piped().await?;
        }
        match verb {
            InterceptedCall::PinAdd => self.pin_add(&call).await,
            InterceptedCall::PinRm => self.pin_rm(&call).await,
            InterceptedCall::PinLs => self.pin_ls(&call).await,
            InterceptedCall::PinUpdate => self.pin_update(&call).await,
            InterceptedCall::Add => self.add(call).await,
            InterceptedCall::RepoStat => self.repo_stat(&call).await,
            InterceptedCall::RepoGc => self.repo_gc(&call).await,
            InterceptedCall::RepoRelease => self.repo_release(&call).await,
            InterceptedCall::RepoHeld => self.repo_held(&call).await,
            kind @ (InterceptedCall::BlockPut | InterceptedCall::DagPut) if self.follows_put(&call)? => {
                Box::pin(self.put(call, kind)).await
            }
            InterceptedCall::DagImport
                if call.query.flag("pin-roots", true)? && !call.query.flag("local-only", false)? =>
            {
                Box::pin(self.import(call)).await
            }
            InterceptedCall::BlockPut | InterceptedCall::DagPut | InterceptedCall::DagImport => {
                Ok(self.forward_to_node(call.into_request()?).await)
            }
        }
    }

    /// Checks the request's origin, and returns the CORS headers for the response.
    async fn cors_headers(&self, request: &HeaderMap, path: &str) -> Result<HeaderMap, cors::TurnedAway> {
        let page = cors::page(request)?;
        match &self.origin {
            ProxyBackend::Kubo(kubo, policy) => policy.headers(kubo, path, page.as_deref()).await,
            ProxyBackend::Embedded(_) => cors::own(request, page.as_deref()),
        }
    }

    /// Passes a request to the IPFS backend.
    async fn forward_to_node(&self, request: Request) -> Response {
        let remote = request.extensions().get::<RemoteAddress>().copied();
        match &self.origin {
            ProxyBackend::Kubo(..) if !allowlist::may_ask(remote, request.uri().path()) => responses::refuse_with(
                StatusCode::FORBIDDEN,
                "other machines may only use this proxy for content and pins: run this on the IPFS daemon's own \
                 machine",
            ),
            ProxyBackend::Kubo(kubo, _) => match kubo.forward(request).await {
                Ok(response) => response,
                Err(error) => not_forwarded(&error),
            },
            ProxyBackend::Embedded(addresses) => self.answered_here(addresses, request).await,
        }
    }

    /// Answers with the embedded node. It has no HTTP server, so origin checks and preflights are handled
    /// here.
    async fn answered_here(&self, addresses: &node::Addresses, request: Request) -> Response {
        let allowed =
            cors::page(request.headers()).and_then(|page| cors::own(request.headers(), page.as_deref()));
        let Ok(headers) = allowed else { return responses::plain(StatusCode::FORBIDDEN) };
        let mut response = match *request.method() {
            Method::OPTIONS => {
                let mut response = Response::new(empty());
                *response.status_mut() = StatusCode::NO_CONTENT;
                response.headers_mut().insert(ALLOW, HeaderValue::from_static("OPTIONS, POST"));
                response
            }
            _ => node::answer(&self.cluster, addresses, request).await,
        };
        replace_headers(response.headers_mut(), headers);
        response
    }
}

/// The answer when a request did not get through to the daemon.
fn not_forwarded(error: &Error) -> Response {
    match error.kind() {
        Kind::Unavailable => responses::refuse_with(StatusCode::BAD_GATEWAY, error.message()),
        _ => responses::refuse(error),
    }
}

/// A refusal in Kubo's form, with its challenges.
fn refused(refusal: AuthError) -> Response {
    let mut response = responses::refuse_with(refusal.status, refusal.error.message());
    refusal.apply_to(&mut response);
    response
}

/// Sets headers on a response, replacing existing ones of the same name.
fn replace_headers(answer: &mut HeaderMap, headers: HeaderMap) {
    for name in headers.keys() {
        answer.remove(name);
    }
    for (name, value) in &headers {
        answer.append(name, value.clone());
    }
}

#[async_trait]
impl Service for Proxy {
    fn name(&self) -> &'static str {
        "IPFS proxy"
    }

    fn access_log(&self) -> &'static str {
        "ipfsproxylog"
    }

    fn access_file(&self) -> Option<&AccessFile> {
        self.access_control.access_file()
    }

    async fn call(&self, mut request: Request) -> Response {
        // Origins are checked in `answer`, against the daemon's policy.
        let who = self.required_access(&request);
        let caller = match self.access_control.admit(&mut request, who, None).await {
            Ok(caller) => caller,
            Err(refusal) => return refused(refusal),
        };
        if caller.is_some() || self.access_control.always_requires_login() {
            // These credentials were meant for us; the daemon has its own, if any.
            request.headers_mut().remove(AUTHORIZATION);
        }
        let (parts, body) = request.into_parts();
        let response = match self.check_private(&parts).await {
            Ok(()) => {
                self.answer_revocably(parts, body).await.unwrap_or_else(|error| responses::refuse(&error))
            }
            Err(error) => responses::refuse_with(StatusCode::FORBIDDEN, error.message()),
        };
        Caller::bind(caller, response)
    }

    fn failure(&self, error: &Error) -> Response {
        match error.kind() {
            Kind::Invalid => responses::refuse_with(StatusCode::BAD_REQUEST, error.message()),
            _ => responses::refuse(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_intercepted_is_the_recorded_list() {
        let at = |method: &Method, path: &str| verb(method, &format!("/api/v0/{path}"));
        assert_eq!(at(&Method::POST, "pin/add"), Some((InterceptedCall::PinAdd, None)));
        assert_eq!(at(&Method::GET, "pin/ls"), Some((InterceptedCall::PinLs, None)));
        assert_eq!(at(&Method::PUT, "pin/rm/a%2Fb"), Some((InterceptedCall::PinRm, Some("a/b".into()))));
        assert_eq!(at(&Method::POST, "add"), Some((InterceptedCall::Add, None)));
        for passed in ["pin/verify", "pin", "pin/add/a/b", "add/x", "repo/stat/x", "version", "pin/remote/ls"]
        {
            assert_eq!(at(&Method::POST, passed), None, "{passed}");
        }
        for method in [Method::OPTIONS, Method::HEAD, Method::DELETE] {
            assert_eq!(at(&method, "pin/add"), None, "{method}");
        }
        assert_eq!(verb(&Method::POST, "/pin/add"), None);
    }
}
