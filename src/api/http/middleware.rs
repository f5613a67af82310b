//! Middleware for the REST and pinning service APIs: access control ([`AccessControl`]), then CORS, then the
//! removal of trailing slashes, in the same order as in ipfs-cluster. The route determines which callers and
//! origins are allowed.

use super::access::AccessFile;
use super::access_control::{AccessControl, RouteAccess};
use super::auth::Caller;
use super::browsers::{AllowedOrigins, ReadableBy};
use super::cors::Cors;
use super::memory::RequestMemory;
use super::query::{decode, Query};
use super::routes::{Route, RouteOrigin, Routes, ServedBy};
use super::{empty, full, is_https, prefix, Body, RemoteAddress, Request, Response};
use async_trait::async_trait;
use hyper::header::{
    HeaderMap, HeaderName, HeaderValue, ACCESS_CONTROL_REQUEST_METHOD, CONTENT_TYPE, LOCATION,
};
use hyper::{Method, StatusCode, Uri};
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::value::duration;
use pinfold_base::types::json;
use pinfold_cluster::Principal;
use pinfold_config::RestApiConfig;
use serde::Serialize;
use std::sync::Arc;

/// The media type of nearly everything.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// A request, decoded as far as all routes need it.
pub struct Call {
    /// Decoded path components, without the empty first one.
    pub path: Vec<String>,
    pub query: Query,
    pub headers: HeaderMap,
    /// Whether this is a HEAD request.
    pub head: bool,
    /// `None` if the request is unauthenticated.
    pub caller: Option<Arc<Caller>>,
    pub principal: Principal,
    pub remote: RemoteAddress,
    pub https: bool,
    pub body: Body,
    pub memory: RequestMemory,
}

impl Call {
    /// Refuses a request that names private content. Routes that need no login take no CIDs, and a refusal
    /// there would tell anybody what the cluster has.
    pub fn check_cids(&self, who: RouteAccess, files: &pinfold_files::Files) -> Result<()> {
        self.words().filter(|_| who > RouteAccess::Linked).try_for_each(|word| files.check_named(word))
    }

    /// The decoded path components and query values.
    pub fn words(&self) -> impl Iterator<Item = &str> {
        self.path.iter().map(String::as_str).chain(self.query.pairs().map(|(_, value)| value))
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| std::str::from_utf8(value.as_bytes()).ok()).map(str::trim)
    }

    /// What a reverse proxy puts before our paths.
    pub fn prefix(&self) -> Result<&str> {
        prefix::of(&self.headers)
    }

    /// The path component at this index, which the route's pattern guarantees to exist.
    pub fn word(&self, index: usize) -> &str {
        self.path.get(index).map_or("", String::as_str)
    }
}

/// An API with a table of routes.
#[async_trait]
pub trait RoutedApi: Send + Sync + Sized + 'static {
    /// Whether a `*` in `cors_allowed_origins` applies to the routes that this API shares with ipfs-cluster.
    const ALLOWS_WILDCARD_ORIGIN: bool;

    fn routes() -> &'static Routes<Self>;
    fn is_witness(&self) -> bool;
    /// Answers a call of this route.
    async fn respond(&self, route: &Route<Self>, call: Call) -> Result<Response>;
    /// Renders an error in this API's format.
    fn failed(&self, status: StatusCode, error: &Error) -> Response;
}

/// The response to an error, with the status that belongs to its kind.
pub fn failure(api: &impl RoutedApi, error: &Error) -> Response {
    let code = error.kind().http_status();
    api.failed(StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), error)
}

pub fn json<T: Serialize + ?Sized>(status: StatusCode, value: &T) -> Result<Response> {
    let mut response = Response::new(full(json::to_vec(value)?));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    Ok(response)
}

pub struct Middleware {
    access_control: AccessControl,
    cors: Cors,
    /// For routes that only explicitly named origins may call.
    cors_of_named: Cors,
    /// Added to every response.
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl Middleware {
    pub fn new(section: &str, config: &RestApiConfig, access_control: AccessControl) -> Result<Middleware> {
        let headers =
            config.headers.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value)));
        let headers = headers
            .map(|(name, value)| match (HeaderName::try_from(name), HeaderValue::try_from(value)) {
                (Ok(name), Ok(value)) => Ok((name, value)),
                _ => Err(Error::invalid(format!(
                    "{section}.headers: \"{name}: {value}\" is not an HTTP header; correct or remove it"
                ))),
            })
            .collect::<Result<_>>()?;
        let cors = Cors::of(config);
        Ok(Middleware { access_control, cors_of_named: cors.for_named_pages(), cors, headers })
    }

    /// The variant for the socket in the peer's folder, which requires no login.
    #[must_use]
    pub fn for_owner(&self) -> Middleware {
        let cors = Cors::default();
        let access_control = self.access_control.for_owner();
        Middleware { access_control, cors_of_named: cors.for_named_pages(), cors, headers: Vec::new() }
    }

    /// Whether any web page open on this machine may read the routes shared with ipfs-cluster.
    pub fn is_open(&self) -> bool {
        !self.access_control.always_requires_login() && self.cors.is_open()
    }

    pub fn access_file(&self) -> Option<&AccessFile> {
        self.access_control.access_file()
    }

    pub fn access_control(&self) -> &AccessControl {
        &self.access_control
    }

    /// Runs the middleware, then the request's route if it is admitted.
    pub async fn serve<A: RoutedApi>(&self, mut request: Request, api: &A) -> Response {
        let (method, request_headers) = (request.method().clone(), request.headers().clone());
        let path = components(request.uri());
        let words = path.as_ref().map_or(&[][..], |path| trimmed(path));
        let route = A::routes().find(routing_method(&method, &request_headers), words);
        let redirect = match route.is_some_and(Route::takes_slash) {
            true => None,
            false => without_slash(&request),
        };
        let is_ours =
            !A::ALLOWS_WILDCARD_ORIGIN || route.is_some_and(|route| route.known == RouteOrigin::Pinfold);
        let (cors, reads) = match is_ours {
            true => (&self.cors_of_named, ReadableBy::Named),
            false if self.is_open() => (&self.cors, ReadableBy::All),
            false => (&self.cors, ReadableBy::Allowed),
        };
        let who = route.map_or(RouteAccess::Owner, |route| route.who);
        // The redirect's target does the full access check.
        let who = if redirect.is_some() { who.min(RouteAccess::Guest) } else { who };
        let caller =
            match self.access_control.admit(&mut request, who, Some(&AllowedOrigins { cors, reads })).await {
                Ok(caller) => caller,
                Err(refusal) => {
                    let mut response =
                        self.with_configured_headers(api.failed(refusal.status, &refusal.error));
                    if refusal.user.is_some() {
                        cors.apply(&method, &request_headers, response.headers_mut());
                    }
                    let is_drive = request.uri().path().split('/').nth(1) == Some("dav");
                    if is_drive { refusal.only_basic() } else { refusal }.apply_to(&mut response);
                    return response;
                }
            };
        if Cors::is_preflight(&method, &request_headers) {
            let mut response = Response::new(empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            *response.headers_mut() = cors.preflight(&request_headers);
            return response;
        }
        let memory = RequestMemory::of(request.extensions());
        let answer = match (redirect, path) {
            (Some(redirect), _) => Ok(redirect),
            (None, Ok(path)) => respond(api, route, path, request, caller.clone()).await,
            (None, Err(error)) => Err(error),
        };
        let mut response =
            self.with_configured_headers(answer.unwrap_or_else(|error| match memory.was_refused() {
                true => api.failed(StatusCode::SERVICE_UNAVAILABLE, &error),
                false => failure(api, &error),
            }));
        cors.apply(&method, &request_headers, response.headers_mut());
        Caller::bind(caller, response)
    }

    /// Adds the configured headers.
    fn with_configured_headers(&self, mut response: Response) -> Response {
        for (name, value) in &self.headers {
            response.headers_mut().append(name, value.clone());
        }
        response
    }

    /// The answer to `POST /token`.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Unauthorized`] where nobody is asked for a password.
    pub fn token(&self, call: &Call) -> Result<Response> {
        let life = call.query.get("expire-in").map(duration).transpose().context("expire-in")?;
        let token = call.caller.as_ref().ok_or_else(|| Error::unauthorized("unauthorized"))?.token(life)?;
        json(StatusCode::OK, &serde_json::json!({ "token": token }))
    }
}

/// The method used for routing. For a preflight, that is the method of the announced request.
fn routing_method<'r>(method: &'r Method, headers: &'r HeaderMap) -> &'r str {
    match *method {
        // hyper leaves the body out of the answer.
        Method::HEAD => Method::GET.as_str(),
        Method::OPTIONS => {
            let next = headers.get(ACCESS_CONTROL_REQUEST_METHOD).and_then(|method| method.to_str().ok());
            next.unwrap_or(method.as_str())
        }
        _ => method.as_str(),
    }
}

async fn respond<A: RoutedApi>(
    api: &A,
    route: Option<&Route<A>>,
    path: Vec<String>,
    request: Request,
    caller: Option<Arc<Caller>>,
) -> Result<Response> {
    let https = is_https(&request);
    let (parts, body) = request.into_parts();
    let query = Query::parse(parts.uri.query().unwrap_or(""))?;
    let route = route.ok_or_else(|| Error::not_found("not found"))?;
    if route.on == ServedBy::Holders && api.is_witness() {
        return Err(Error::forbidden("this peer is a witness, which only votes: use another board"));
    }
    let (head, remote) = (
        parts.method == Method::HEAD,
        parts.extensions.get::<RemoteAddress>().copied().unwrap_or(RemoteAddress(None)),
    );
    let principal = super::access_control::principal(&parts.extensions);
    let memory = RequestMemory::of(&parts.extensions);
    if route.who == RouteAccess::Linked {
        memory.mark_as_visitor(path.get(1));
    }
    api.respond(
        route,
        Call { path, query, headers: parts.headers, head, caller, principal, remote, https, body, memory },
    )
    .await
}

/// The decoded components of a path, without the empty first one.
fn components(uri: &Uri) -> Result<Vec<String>> {
    let path = uri.path().split('/').skip(1).map(|component| decode(component, false));
    path.collect::<Option<_>>()
        .ok_or_else(|| Error::invalid(format!("the path {} is not valid percent-encoding", uri.path())))
}

/// Drops the empty components that trailing slashes produce.
fn trimmed(path: &[String]) -> &[String] {
    let end = path.iter().rposition(|word| !word.is_empty()).unwrap_or(0);
    path.get(..=end).unwrap_or_default()
}

/// The redirect that a path with a trailing slash gets. `/` itself is simply not found: ipfs-cluster
/// redirects it to itself, for ever.
fn without_slash(request: &Request) -> Option<Response> {
    let path = request.uri().path();
    let trimmed = path.trim_end_matches('/');
    if trimmed == path || trimmed.is_empty() {
        return None;
    }
    // One slash in front, or the target would be another host.
    let mut target = format!("{}/{}", prefix::of(request.headers()).ok()?, trimmed.trim_start_matches('/'));
    if let Some(query) = request.uri().query() {
        target.push('?');
        target.push_str(query);
    }
    let location = HeaderValue::from_str(&target).ok()?;
    let mut response = if *request.method() == Method::GET || *request.method() == Method::HEAD {
        let link = target.replace('&', "&amp;").replace('"', "&#34;").replace('<', "&lt;");
        let mut response = Response::new(full(format!("<a href=\"{link}\">Temporary Redirect</a>.\n\n")));
        let html = HeaderValue::from_static("text/html; charset=utf-8");
        response.headers_mut().insert(CONTENT_TYPE, html);
        response
    } else {
        Response::new(empty())
    };
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    response.headers_mut().insert(LOCATION, location);
    Some(response)
}
