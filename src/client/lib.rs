//! The client for pinfold's own HTTP API, and what every command that uses it needs.
//!
//! | module | contents |
//! |---|---|
//! | [`hosts`], [`saved_login`], [`own`] | where the API is: by flag, by login, or by a folder on this machine |
//! | [`certificate`] | trusting a server by its fingerprint |
//! | [`stream`], [`form`] | responses and uploads of any size |
//! | [`older_boards`] | boards that lack a route |
//! | [`upgrade_order`] | when the cluster can spare the local peer |
//! | [`failure`], [`program_name`] | error messages and exit codes, under each of the executable's names |
//! | [`output`], [`progress`], [`job`] | results; progress on a terminal, or for the peer that runs the command |
//!
//! [`Client::call`] returns one JSON response and [`Client::open`] a streamed one (listings, uploads,
//! downloads); both use `stream.rs`. Other web servers, which may redirect or need a proxy, are reached
//! through [`pinfold_base::web`].
//!
//! API addresses are tried in order. Only a transport failure moves on to the next one; an error response is
//! final. A request that must not take effect twice moves on only if connecting fails. Every wait is bounded,
//! by `--timeout` or by the limits below.
//!
//! If the address comes from a peer's folder, the client verifies that this peer is the one answering. While
//! its daemon is off, another cluster may have taken the port.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod certificate;
pub mod failure;
pub mod form;
pub mod hosts;
pub mod job;
pub mod older_boards;
pub mod output;
pub mod own;
pub mod program_name;
pub mod progress;
pub mod saved_login;
pub mod stream;
pub mod upgrade_order;

use crate::failure::{Failure, Outcome};
use crate::program_name::ProgramName;
use hyper::Method;
use pinfold_base::endpoint::{Address, Endpoint};
use pinfold_base::input::percent;
use pinfold_base::log::plain;
use pinfold_base::lookup::hint;
use pinfold_base::snap;
use pinfold_base::tls::{self, ServerTrust};
use pinfold_base::types::ErrorBody;
use pinfold_config::{Env, PeerFolder, SERVICE_FOLDER};
use saved_login::SavedLogin;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

/// Longest wait for a connection to one address.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait for a response or its next piece. The slowest call, garbage collection on a large node,
/// has its own limit of a day.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Largest answer that is not streamed: the result of garbage collection lists every removed block.
pub const MAX_ANSWER: u64 = 256 << 20;
/// Maximum length of a request's path and query, in bytes. It keeps the whole URL within 64 KiB.
const MAX_ADDRESS: usize = 65_000;

/// Why HTTPS is used although the address does not specify it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HttpsReason {
    Not,
    /// `--https`.
    Asked,
    /// Credentials must not travel in the clear.
    Implied,
}

/// The global flags that say where the API is, and how to talk to it.
#[derive(Default)]
pub struct ClientOptions {
    pub config: Option<String>,
    pub host: Option<String>,
    pub https: bool,
    pub no_check_certificate: bool,
    pub timeout: Option<Duration>,
    pub basic_auth: Option<String>,
    pub force_http: bool,
    pub debug: bool,
}

#[derive(Clone)]
pub struct Client {
    endpoints: Vec<Endpoint>,
    authorization: Option<String>,
    timeout: Option<Duration>,
    trust: ServerTrust,
    /// Whether errors may point to `pinfold login`.
    suggests_login: bool,
    /// Whether errors may point to `--host`, which local commands lack.
    suggests_host: bool,
    https: HttpsReason,
    debug: bool,
    /// The folder that the addresses come from, and the id of its peer.
    owner: Option<(PathBuf, String)>,
    /// Set once the answering peer has been checked against `owner`.
    verified: OnceLock<()>,
}

impl Client {
    /// Finds out where the API is and how to log in.
    pub fn new(program_name: ProgramName, options: &ClientOptions, env: &Env) -> Outcome<Client> {
        let mut verify = !options.no_check_certificate;
        let mut authorization = None;
        let mut endpoints = None;
        let mut owner = None;
        // Use pinfold's default folder even without `-c`, because `up` may have chosen other ports. The snap
        // names root's folder for every user; the others use their login, as with the Debian package.
        let named =
            options.config.as_ref().map(PathBuf::from).filter(|folder| !snap::is_roots_folder(folder));
        let folder = named.or_else(|| {
            own_folder().filter(|_| program_name == ProgramName::Pinfold && options.host.is_none())
        });
        let suggests_login = program_name == ProgramName::Pinfold && folder.is_none();
        let saved = if suggests_login { SavedLogin::for_host(options.host.as_deref())? } else { None };
        if let Some(saved) = saved {
            let token = format!("Bearer {}", saved.token);
            let authorization = options.basic_auth.as_deref().map_or(token, basic);
            let trust = if verify { saved.trust() } else { ServerTrust::Any };
            return Ok(Client {
                suggests_login,
                ..Client::at(saved.endpoint()?, trust, Some(authorization), options)
            });
        }
        if let Some(folder) = folder {
            match hosts::from_folder(&PeerFolder::new(&folder), env) {
                Ok((api, peer)) => {
                    // Skip verification for local addresses: the certificate names the board, not 127.0.0.1,
                    // and the traffic never leaves the machine.
                    verify &= !api.endpoints.iter().all(Endpoint::is_this_machine);
                    authorization = api.authorization;
                    // Explicit credentials or transport flags select the network API instead of the local
                    // socket.
                    let is_explicit = options.basic_auth.is_some() || options.https || options.force_http;
                    let socket = api.socket.filter(|_| !is_explicit);
                    endpoints = Some(socket.into_iter().chain(api.endpoints).collect());
                    owner = peer.filter(|_| options.host.is_none()).map(|peer| (folder, peer));
                }
                // With `--host`, the folder is only an optional source of credentials.
                Err(_) if options.host.is_some() => {}
                Err(e) => return Err(Failure::argument("finding the API", e)),
            }
        }
        let mut https = if options.https { HttpsReason::Asked } else { HttpsReason::Not };
        if let Some(text) = &options.basic_auth {
            authorization = Some(basic(text));
            if options.force_http {
                eprintln!("WARNING: sending credentials without encryption (--force-http)");
            } else if endpoints.is_none() || options.host.is_some() {
                https = if options.https { HttpsReason::Asked } else { HttpsReason::Implied };
            }
        }
        if options.host.is_some() || endpoints.is_none() {
            let text = options.host.as_deref().unwrap_or(hosts::DEFAULT_HOST);
            let parsed = hosts::parse_hosts(text, https != HttpsReason::Not)
                .map_err(|e| Failure::argument("parsing host multiaddress", e))?;
            if options.host.is_some() {
                verify = !options.no_check_certificate;
            }
            endpoints = Some(parsed);
        }
        let endpoints = endpoints.unwrap_or_default();
        if endpoints.is_empty() {
            return Err(Failure::argument("parsing host multiaddress", "--host contains no address"));
        }
        let private = endpoints.iter().all(|endpoint| endpoint.https || endpoint.is_this_machine());
        let asked = options.basic_auth.is_some() || options.force_http;
        if options.host.is_some() && !private && !asked && authorization.take().is_some() {
            eprintln!(
                "WARNING: not sending the folder's password to {} without encryption: use --https, or --force-http \
                 to send it anyway",
                options.host.as_deref().unwrap_or_default()
            );
        }
        let first = Client::at(
            endpoints[0].clone(),
            if verify { ServerTrust::System } else { ServerTrust::Any },
            authorization,
            options,
        );
        Ok(Client { endpoints, https, owner, suggests_login, ..first })
    }

    pub fn at(
        endpoint: Endpoint,
        trust: ServerTrust,
        authorization: Option<String>,
        options: &ClientOptions,
    ) -> Client {
        Client {
            endpoints: vec![endpoint],
            authorization,
            timeout: options.timeout,
            trust,
            suggests_login: false,
            suggests_host: true,
            https: HttpsReason::Not,
            debug: options.debug,
            owner: None,
            verified: OnceLock::new(),
        }
    }

    /// The address of a page, for a browser.
    pub fn address(&self, path: &str) -> String {
        let browsed = |endpoint: &&Endpoint| matches!(endpoint.place, Address::Tcp(..));
        self.endpoints.iter().find(browsed).map_or_else(|| path.to_owned(), |endpoint| endpoint.url(path))
    }

    /// Whether all of the API's addresses are on this machine.
    pub fn is_this_machine(&self) -> bool {
        self.endpoints.iter().all(Endpoint::is_this_machine)
    }

    /// Sends a request and returns its JSON response; `None` if the body is empty.
    pub fn call(&self, method: &Method, path: &str) -> Outcome<Option<Value>> {
        self.with_failover(method, path, |endpoint| self.call_one(endpoint, method, path))
    }

    /// As [`Client::call`], for answers that always have a body.
    pub fn ask<T: serde::de::DeserializeOwned>(&self, method: &Method, path: &str) -> Outcome<(T, Value)> {
        let value = self.call(method, path)?.unwrap_or(Value::Null);
        let typed = serde_json::from_value(value.clone())
            .map_err(|e| Failure::Transport(format!("unexpected answer to {method} {path}: {e}")))?;
        Ok((typed, value))
    }

    fn call_one(&self, endpoint: &Endpoint, method: &Method, path: &str) -> Outcome<Option<Value>> {
        let mut answer = stream::open(self, endpoint, method, path, None, 0)?;
        let body = answer.read_whole(MAX_ANSWER)?;
        self.trace(&String::from_utf8_lossy(&body));
        parse(method, path, &body)
    }

    /// Sends a request and streams the response.
    pub fn open(&self, method: &Method, path: &str) -> Outcome<stream::StreamedResponse> {
        self.with_failover(method, path, |endpoint| stream::open(self, endpoint, method, path, None, 0))
    }

    /// Streams a file from `offset` on.
    pub fn open_from(&self, path: &str, offset: u64) -> Outcome<stream::StreamedResponse> {
        check_length(path)?;
        self.first(|endpoint| stream::open(self, endpoint, &Method::GET, path, None, offset))
    }

    /// Sends `upload` once, to the first address that accepts a connection.
    pub fn upload(&self, path: &str, upload: stream::UploadBody) -> Outcome<stream::StreamedResponse> {
        self.send(&Method::POST, path, upload)
    }

    /// As [`Client::call`], with a body.
    pub fn call_with(&self, method: &Method, path: &str, body: &Value) -> Outcome<Option<Value>> {
        parse(method, path, &self.open_with(method, path, body)?.read_whole(MAX_ANSWER)?)
    }

    /// As [`Client::open`], with a body.
    pub fn open_with(&self, method: &Method, path: &str, body: &Value) -> Outcome<stream::StreamedResponse> {
        let (sender, pieces) = async_channel::bounded(1);
        let _ = sender.try_send(Ok(body.to_string().into()));
        drop(sender);
        self.send(method, path, stream::UploadBody { content_type: "application/json".into(), pieces })
    }

    fn send(
        &self,
        method: &Method,
        path: &str,
        upload: stream::UploadBody,
    ) -> Outcome<stream::StreamedResponse> {
        check_length(path)?;
        // Only connecting may be repeated elsewhere: an upload that began is not sent twice.
        let endpoint = self.first_reachable(method)?;
        stream::open(self, endpoint, method, path, Some(upload), 0)
    }

    /// Runs `ask` on one address after another if the request is repeatable, and otherwise only on the first
    /// that accepts a connection.
    fn with_failover<T>(
        &self,
        method: &Method,
        path: &str,
        ask: impl Fn(&Endpoint) -> Outcome<T>,
    ) -> Outcome<T> {
        check_length(path)?;
        if self.endpoints.len() == 1 || is_repeatable(method, path) {
            return self.first(ask);
        }
        ask(self.first_reachable(method)?)
    }

    fn first_reachable(&self, method: &Method) -> Outcome<&Endpoint> {
        self.first(|endpoint| stream::reach(self, endpoint, method).map(|()| endpoint))
    }

    fn first<'c, T>(&'c self, mut ask: impl FnMut(&'c Endpoint) -> Outcome<T>) -> Outcome<T> {
        let mut last = None;
        for endpoint in &self.endpoints {
            match self.verify_peer(endpoint).and_then(|()| ask(endpoint)) {
                Err(error @ Failure::Transport(_)) => last = Some(error),
                answer => return answer,
            }
        }
        Err(last.expect("a client has at least one address"))
    }

    /// Verifies that the peer at `endpoint` is the folder's own. The first request carries no credentials, so
    /// that they do not leak to another peer.
    fn verify_peer(&self, endpoint: &Endpoint) -> Outcome {
        let Some((folder, peer)) = &self.owner else { return Ok(()) };
        let own_socket = PeerFolder::new(folder).api_socket().map(Address::Unix);
        if self.verified.get().is_some() || own_socket.as_ref() == Some(&endpoint.place) {
            return Ok(());
        }
        let actual = match stream::peer_id_at(self, endpoint)? {
            Some(id) => id,
            // An older pinfold, or ipfs-cluster.
            None => match self.call_one(endpoint, &Method::GET, "/id") {
                Ok(id) => id.and_then(|id| Some(id.get("id")?.as_str()?.to_owned())).unwrap_or_default(),
                // The actual request will get the same error and report it.
                Err(Failure::Api(_)) => return Ok(()),
                Err(failure) => return Err(failure),
            },
        };
        if actual.is_empty() || actual == *peer {
            let _ = self.verified.set(());
            return Ok(());
        }
        let (folder, place) = (folder.display(), endpoint.label());
        let actual = plain(&actual);
        Err(Failure::argument(
            "finding the API",
            format!(
                "the peer of {folder} ({peer}) should answer at {place}, but another one does: {actual}. Is the \
                 daemon of {folder} running? To talk to the other one, name its folder with -c or its API with \
                 --host"
            ),
        ))
    }

    fn trace(&self, text: &str) {
        if self.debug {
            eprintln!("{}", plain(text.trim_end()));
        }
    }
}

/// Whether a request may be sent again although it may have taken effect. That holds for reads, and for the
/// idempotent calls on pins, peers and garbage, which ipfs-cluster's client repeats too.
fn is_repeatable(method: &Method, path: &str) -> bool {
    // A second unpin would end the added files that the first has spared.
    let is_unpin = method == Method::DELETE && path.starts_with("/pins/");
    method.is_safe()
        || !is_unpin && ["/pins/", "/peers/", "/ipfs/gc"].iter().any(|prefix| path.starts_with(prefix))
}

/// The folder of this user's peer. For root that is also the folder of the packaged service; others cannot
/// look into it.
pub fn own_folder() -> Option<PathBuf> {
    [ProgramName::Pinfold.default_folder(), PathBuf::from(SERVICE_FOLDER)]
        .into_iter()
        .find(|folder| hint::is_file(&folder.join("service.json")))
}

/// The `Authorization` header for `USER[:PASSWORD]`.
pub fn basic(credentials: &str) -> String {
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    format!("Basic {}", data_encoding::BASE64.encode(format!("{user}:{password}").as_bytes()))
}

fn parse(method: &Method, path: &str, body: &[u8]) -> Outcome<Option<Value>> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok(None);
    }
    serde_json::from_slice(body).map(Some).map_err(|e| {
        Failure::Transport(format!(
            "the answer to {method} {path} is not JSON ({e}); is this the API of a cluster peer?"
        ))
    })
}

/// Converts a response with a status of 400 or above into a failure.
fn api_error(status: u16, body: &[u8]) -> Failure {
    if let Ok(error) = serde_json::from_slice::<ErrorBody>(body) {
        return Failure::Api(ErrorBody { code: error.code, message: plain(&error.message).into_owned() });
    }
    let text = String::from_utf8_lossy(body);
    let message = match text.trim() {
        "" => hyper::StatusCode::from_u16(status)
            .ok()
            .and_then(|s| s.canonical_reason())
            .unwrap_or("no reason given")
            .to_string(),
        // The message of Go's HTTP server, which ipfs-cluster uses.
        text if text.contains("HTTP request to an HTTPS server") => {
            format!("{} (use --https)", plain(text))
        }
        text => plain(text).into_owned(),
    };
    Failure::Api(ErrorBody { code: status, message })
}

/// Checks the length of a request's URL, which carries names, metadata and all other options.
fn check_length(path: &str) -> Outcome {
    if path.len() <= MAX_ADDRESS {
        return Ok(());
    }
    let text = format!(
        "the request needs {} bytes, counting everything but letters and digits three times, and the limit is \
         {MAX_ADDRESS}: shorten the name or the metadata",
        path.len()
    );
    Err(Failure::argument("asking the API", text))
}

impl Client {
    fn login_advice(&self, endpoint: &Endpoint) -> String {
        if self.suggests_login && matches!(endpoint.place, Address::Tcp(..)) {
            format!("; `pinfold login {}` sets up access", endpoint.authority())
        } else {
            String::new()
        }
    }

    fn with_advice(&self, endpoint: &Endpoint, failure: Failure) -> Failure {
        match failure {
            Failure::Api(ErrorBody { code: 401, message }) => {
                Failure::Api(ErrorBody { code: 401, message: message + &self.login_advice(endpoint) })
            }
            other => other,
        }
    }

    fn tls_failure(&self, endpoint: &Endpoint, error: &std::io::Error) -> String {
        match tls::explain_certificate_error(error) {
            Some(trouble) if self.trust == ServerTrust::System => trouble + &self.login_advice(endpoint),
            Some(_) => format!(
                "the certificate is not one that was accepted at the login, or has expired{}",
                self.login_advice(endpoint)
            ),
            None if tls::is_invalid_message(error) => {
                self.plain_http_advice("the server gave an HTTP response to an HTTPS client")
            }
            None if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                self.plain_http_advice("the server closed the connection and probably speaks plain HTTP")
            }
            None if tls::is_invalid_certificate(error) => {
                format!("{error}; --no-check-certificate accepts any certificate")
            }
            None => error.to_string(),
        }
    }

    /// Appends to `symptom` how to reach a server that does not speak TLS.
    fn plain_http_advice(&self, symptom: &str) -> String {
        let fix = match self.https {
            HttpsReason::Asked => "omit --https",
            HttpsReason::Implied => {
                "credentials turn on HTTPS; --force-http sends them unencrypted, readable by anyone on the \
                 network path"
            }
            HttpsReason::Not => "write the address without https",
        };
        format!("{symptom}; {fix}")
    }
}

fn refused(method: &Method, url: &str) -> String {
    format!("{method} {url}: connection refused; is a peer running there? (--host or -c names another)")
}

/// A query string, built pair by pair.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Query(String);

impl Query {
    pub fn add(&mut self, key: &str, value: &str) {
        self.0.push(if self.0.is_empty() { '?' } else { '&' });
        self.0.push_str(&percent::encode(key.as_bytes()));
        self.0.push('=');
        self.0.push_str(&percent::encode(&pinfold_base::input::raw::bytes(value)));
    }

    /// Adds `key=true` if `on`.
    pub fn switch(&mut self, key: &str, on: bool) {
        if on {
            self.add(key, "true");
        }
    }

    /// Adds a pair if there is a value.
    pub fn option(&mut self, key: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.add(key, &value.to_string());
        }
    }

    /// `path?key=value&…`.
    pub fn on(&self, path: &str) -> String {
        format!("{path}{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::os::unix::net::UnixListener;

    #[test]
    fn queries_are_escaped() {
        let mut q = Query::default();
        assert_eq!(q.on("/pins"), "/pins");
        q.add("name", "a b&c=ü");
        q.switch("local", true);
        q.switch("no", false);
        q.option("rmin", Some(-1));
        q.option("rmax", None::<i32>);
        assert_eq!(q.on("/pins"), "/pins?name=a%20b%26c%3D%C3%BC&local=true&rmin=-1");
    }

    #[test]
    fn errors_of_the_api_keep_their_code_and_message() {
        let body = |code, message: &str| Failure::Api(ErrorBody { code, message: message.into() });
        assert_eq!(api_error(404, b"{\"code\":404,\"message\":\"no\"}\n"), body(404, "no"));
        assert_eq!(api_error(405, b""), body(405, "Method Not Allowed"));
        assert_eq!(api_error(502, b"<html>\x1b[1m"), body(502, "<html>\\u{1b}[1m"));
    }

    #[test]
    fn only_repeatable_requests_fail_over_after_a_cut_off_response() {
        let dir = tempfile::tempdir().expect("temp dir");
        let listener = UnixListener::bind(dir.path().join("up")).expect("bind");
        let (seen, requests) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            while let Ok((mut connection, _)) = listener.accept() {
                let has_request =
                    BufReader::new(&connection).lines().map_while(Result::ok).any(|line| line.is_empty());
                if has_request && seen.send(()).is_ok() {
                    let _ = connection.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{");
                }
            }
        });
        let at = |name: &str| Endpoint { place: Address::Unix(dir.path().join(name)), https: false };
        let client = Client {
            endpoints: vec![at("down"), at("up"), at("up")],
            ..Client::at(at("up"), ServerTrust::Any, None, &ClientOptions::default())
        };
        for (method, path, times) in [
            (Method::GET, "/id", 2),
            (Method::POST, "/pins/ipfs/bafkqaaa", 2),
            (Method::DELETE, "/pins/ipfs/bafkqaaa", 1),
            (Method::POST, "/links", 1),
            (Method::DELETE, "/files/notes", 1),
        ] {
            assert!(matches!(client.call(&method, path), Err(Failure::Transport(_))), "{method} {path}");
            assert_eq!(requests.try_iter().count(), times, "{method} {path}");
        }
    }
}
