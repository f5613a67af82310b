//! A client for the daemon of a local folder, using the address and credentials in its service.json.
//!
//! Anyone who can read service.json may control the daemon through the socket next to it. Without that
//! socket, the client connects to the configured address. It sends the plain password from the file or, if
//! the password is hashed, an expiring token signed with the hash. The certificate is not verified: it is our
//! own file on our own machine, and may be the very thing that is broken.

use crate::failure::{Failure, Outcome};
use crate::output::Encoding;
use crate::stream::StreamedResponse;
use crate::{Client, ClientOptions, MAX_ANSWER};
use hyper::Method;
use pinfold_base::advice::command;
use pinfold_base::clock::Timestamp;
use pinfold_base::endpoint::{Address, Endpoint};
use pinfold_base::error::{Context, Error, Kind, Result};
use pinfold_base::lookup::hint;
use pinfold_base::password::{Password, PREFIX};
use pinfold_base::tls::ServerTrust;
use pinfold_base::token::{self, TokenPayload};
use pinfold_base::types::ErrorBody;
use pinfold_config::address::socket_path;
use pinfold_config::{host_port, Config, PeerFolder, RestApiConfig, Secret};
use serde_json::Value;
use std::time::Duration;

/// Life of a token that is signed for one command. A transfer ends with its token, and may take hours.
pub const TOKEN_LIFE: Duration = Duration::from_secs(24 * 3_600);

/// Where the API of a folder's peer is, seen from this machine, and how to authenticate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FolderApi {
    /// The socket in the folder. Unlike the port, it cannot belong to another program.
    pub socket: Option<Endpoint>,
    /// The API's listen addresses; at least one.
    pub endpoints: Vec<Endpoint>,
    /// A value of the `Authorization` header that the API accepts; the socket asks for none.
    pub authorization: Option<String>,
}

impl FolderApi {
    pub fn of(folder: &PeerFolder, api: &RestApiConfig, secret: &Secret) -> Result<FolderApi> {
        let tcp = api.http_listen_multiaddress.iter().filter_map(host_port).map(|at| at.for_client());
        let endpoint = |place, https| Endpoint { place, https };
        let mut endpoints: Vec<_> =
            tcp.map(|at| endpoint(Address::Tcp(at.host, at.port), api.tls())).collect();
        let sockets = api.http_listen_multiaddress.iter().filter_map(socket_path);
        endpoints.extend(sockets.map(|path| endpoint(Address::Unix(path), false)));
        if endpoints.is_empty() {
            return Err(Error::invalid(
                "api.restapi.http_listen_multiaddress contains no TCP address or Unix socket",
            ));
        }
        let socket = folder.api_socket().filter(|path| hint::exists(path));
        Ok(FolderApi {
            socket: socket.map(|path| endpoint(Address::Unix(path), false)),
            endpoints,
            authorization: authorization(api, secret)?,
        })
    }
}

/// The `Authorization` header that an API accepts in a cluster with this secret; `None` if it has no usable
/// user.
fn authorization(api: &RestApiConfig, secret: &Secret) -> Result<Option<String>> {
    // A user without a password can never log in.
    let users = api.basic_auth_credentials.0.iter().flatten();
    let users = users.filter(|(user, password)| !user.is_empty() && !password.is_empty());
    // Prefer a user who may write, since the folder's owner may do everything.
    let Some((user, password)) = users.min_by_key(|(user, _)| api.read_only_users.contains(user)) else {
        return Ok(None);
    };
    if !password.starts_with(PREFIX) {
        let pair = data_encoding::BASE64.encode(format!("{user}:{password}").as_bytes());
        return Ok(Some(format!("Basic {pair}")));
    }
    let claims = TokenPayload::of(user, Some(Timestamp::now().plus(TOKEN_LIFE)));
    let password = Password::parse(password).context(format!("the user \"{user}\""))?;
    Ok(token::issue(&claims, &password, secret.psk().as_ref()).map(|token| format!("Bearer {token}")))
}

/// A [`Client`] for local commands, whose errors have the exit codes of [`Kind`].
pub struct OwnApi {
    client: Client,
    url: String,
    limit: Duration,
}

impl OwnApi {
    /// From a configuration; answers must come within `limit`.
    pub fn of(folder: &PeerFolder, config: &Config, limit: Duration) -> Result<OwnApi> {
        let api = config.restapi.as_ref().ok_or_else(|| {
            Error::invalid("api.restapi is off in service.json, so the daemon cannot be queried")
        })?;
        let FolderApi { socket, endpoints, authorization } =
            FolderApi::of(folder, api, &config.cluster.secret)?;
        let options = ClientOptions { timeout: Some(limit), ..ClientOptions::default() };
        let (url, first) = (
            endpoints[0].label(),
            Client::at(endpoints[0].clone(), ServerTrust::Any, authorization, &options),
        );
        // A daemon that was killed leaves its socket behind, so the other addresses follow it.
        Ok(OwnApi {
            client: Client {
                endpoints: socket.into_iter().chain(endpoints).collect(),
                suggests_host: false,
                ..first
            },
            url,
            limit,
        })
    }

    /// Asks only through the folder's socket, where no other peer can answer and nothing is refused.
    pub fn by_socket(folder: &PeerFolder, config: &Config, limit: Duration) -> Result<OwnApi> {
        let mut api = OwnApi::of(folder, config, limit)?;
        let at = folder.path().display();
        let socket = folder.api_socket().ok_or_else(|| {
            Error::invalid(format!(
                "the path {at} is too long for the socket that this command needs: use a shorter one"
            ))
        })?;
        std::os::unix::net::UnixStream::connect(&socket).map_err(|_| {
            let start = command(folder.path(), "up");
            Error::unavailable(format!(
                "the peer of {at} is not running: start it first, with `{start}` or as a service"
            ))
        })?;
        api.client.endpoints = vec![Endpoint { place: Address::Unix(socket), https: false }];
        api.url = api.client.endpoints[0].label();
        Ok(api)
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    pub fn url(&self) -> String {
        self.url.clone()
    }

    /// Sends a GET and returns the JSON response. Blocks.
    ///
    /// # Errors
    /// [`Kind::Unavailable`] if the daemon does not answer; otherwise the error in its response.
    pub fn get(&self, path: &str) -> Result<Value> {
        self.send(&Method::GET, path)
    }

    /// Sends a request without a body and returns the JSON response. Blocks.
    pub fn send(&self, method: &Method, path: &str) -> Result<Value> {
        self.read(path, self.client.open(method, path))
    }

    /// Like [`OwnApi::send`], but returns whether the response says that content is withheld. Blocks.
    pub fn send_and_check_withheld(&self, method: &Method, path: &str) -> Result<bool> {
        let answer = self.client.open(method, path);
        let is_withheld = answer.as_ref().is_ok_and(StreamedResponse::is_withheld);
        self.read(path, answer).map(|_| is_withheld)
    }

    /// Like [`OwnApi::send`], but deserialises the response. Blocks.
    pub fn typed<T: serde::de::DeserializeOwned>(&self, method: &Method, path: &str) -> Result<T> {
        serde_json::from_value(self.send(method, path)?).map_err(|e| {
            Error::corrupt(format!(
                "the daemon at {} sent an invalid response to {method} {path}: {e}",
                self.url()
            ))
        })
    }

    /// Posts JSON and returns the JSON response. Blocks.
    pub fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.send_body(&Method::POST, path, body)
    }

    /// Like [`OwnApi::send`], with a body. Blocks.
    pub fn send_body(&self, method: &Method, path: &str, body: &Value) -> Result<Value> {
        self.read(path, self.client.open_with(method, path, body))
    }

    /// Like [`OwnApi::send`], but `None` if the daemon is too old to have the route. Blocks.
    pub fn send_if_known(&self, method: &Method, path: &str) -> Result<Option<Value>> {
        match self.client.open(method, path) {
            Err(Failure::Api(ErrorBody { code: 404, .. })) => Ok(None),
            answer => self.read(path, answer).map(Some),
        }
    }

    /// Fails if the peer lacks a route because it has not been restarted since an upgrade. Blocks.
    pub fn require_route(&self, path: &str) -> Result<()> {
        let answer = self.send_if_known(&Method::GET, path)?;
        answer
            .map(drop)
            .ok_or_else(|| Error::version("the running peer is an older pinfold: restart it first"))
    }

    fn read(&self, path: &str, answer: Outcome<StreamedResponse>) -> Result<Value> {
        let body =
            answer.and_then(|mut answer| answer.read_whole(MAX_ANSWER)).map_err(|failure| match failure {
                // Scripts know a refusal by the exit code of a conflict, whatever its HTTP status.
                Failure::Api(refusal) => Error::conflict(refusal.message),
                Failure::Deadline(_) => {
                    Error::unavailable(format!("asking the daemon: no answer within {:?}", self.limit))
                }
                other => Error::unavailable(other.sentence(Encoding::Text).unwrap_or_default()),
            })?;
        // Streamed answers are one value per line.
        let values: Result<Vec<Value>, _> = serde_json::Deserializer::from_slice(&body).into_iter().collect();
        let mut values =
            values.map_err(|e| Error::corrupt(format!("{}{path} returned invalid JSON: {e}", self.url)))?;
        Ok(if values.len() == 1 { values.remove(0) } else { Value::Array(values) })
    }
}

/// Sends a GET to a folder's daemon. If it is not running, the error says how to start it.
pub fn ask<T: serde::de::DeserializeOwned>(
    folder: &PeerFolder,
    config: &Config,
    path: &str,
    limit: Duration,
) -> Result<T> {
    call(folder, config, Method::GET, path, limit)
}

/// Like [`ask`], with any method.
pub fn call<T: serde::de::DeserializeOwned>(
    folder: &PeerFolder,
    config: &Config,
    method: Method,
    path: &str,
    limit: Duration,
) -> Result<T> {
    let api = OwnApi::of(folder, config, limit)?;
    api.typed(&method, path).map_err(|e| match e.kind() {
        Kind::Unavailable => Error::unavailable(format!(
            "no answer from the daemon of {} at {} ({e}): start it with `{}` first",
            folder.path().display(),
            api.url(),
            command(folder.path(), "daemon")
        )),
        _ => e,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::password::PasswordHash;
    use pinfold_config::Credentials;
    use std::collections::BTreeMap;

    #[test]
    fn the_owner_asks_as_a_user_who_may_change_something() {
        let users = ["ann", "bob"].map(|user| (user.to_owned(), "secret".to_owned()));
        let header = |readers: &[&str]| {
            let api = RestApiConfig {
                basic_auth_credentials: Credentials(Some(users.clone().into())),
                read_only_users: readers.iter().map(ToString::to_string).collect(),
                ..RestApiConfig::default()
            };
            authorization(&api, &Secret::new([1; 32])).expect("header").expect("users")
        };
        let [ann, bob] = ["ann:secret", "bob:secret"]
            .map(|pair| format!("Basic {}", data_encoding::BASE64.encode(pair.as_bytes())));
        assert_eq!((header(&[]), header(&["ann"]), header(&["ann", "bob"])), (ann.clone(), bob, ann));
    }

    #[test]
    fn a_hashed_password_signs_a_token_and_a_plain_one_is_sent() {
        let header = |user: &str, password: &str| {
            let users = BTreeMap::from([(user.to_owned(), password.to_owned())]);
            let api = RestApiConfig {
                basic_auth_credentials: Credentials(Some(users)),
                ..RestApiConfig::default()
            };
            authorization(&api, &Secret::new([1; 32])).expect("header")
        };
        assert_eq!(header("ann", "secret").as_deref(), Some("Basic YW5uOnNlY3JldA=="));
        assert_eq!(header("ann", ""), None);
        let hash = PasswordHash::new("secret").expect("hash").to_text();
        let token = header("ann", &hash).expect("token");
        assert!(token.starts_with("Bearer ey") && !token.contains(&hash), "{token}");
    }
}
