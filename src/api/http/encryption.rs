//! Which connections use TLS, and with whose certificate.

use super::listen::Socket;
use super::tls::TlsFiles;
use super::{full, Response};
use async_trait::async_trait;
use futures_rustls::TlsAcceptor;
use hyper::header::{HeaderValue, AUTHORIZATION, HOST, LOCATION};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::StatusCode;
use pinfold_base::error::Result;
use std::net::IpAddr;
use std::sync::Arc;

/// The first byte of every TLS connection, and of no HTTP request.
const HANDSHAKE: u8 = 0x16;

/// Provides the certificates that the cluster has issued.
#[async_trait]
pub trait Issuer: Send + Sync {
    /// For a client that has connected to this address.
    async fn acceptor(&self, local: Option<IpAddr>) -> Result<TlsAcceptor>;
}

#[derive(Clone)]
pub enum Encryption {
    /// TLS for everyone on a port, with the owner's files.
    Configured(TlsFiles),
    /// TLS for other machines. Programs on this one may go on speaking plain HTTP to the same port.
    Issued(Arc<dyn Issuer>),
}

impl Encryption {
    /// The TLS acceptor for this connection; `None` if it is plain HTTP.
    pub(super) async fn acceptor(&self, socket: &Socket) -> Result<Option<TlsAcceptor>> {
        match (self, socket) {
            // Our commands and ipfs-cluster-ctl speak plain HTTP to a Unix socket, where nobody can listen
            // in.
            (Encryption::Configured(_), Socket::Unix(stream)) if stream.peek().await? != Some(HANDSHAKE) => {
                Ok(None)
            }
            (Encryption::Configured(tls), _) => Ok(Some(tls.acceptor().await)),
            (Encryption::Issued(issuer), Socket::Tcp(stream)) => match stream.peek().await? {
                Some(HANDSHAKE) => {
                    issuer.acceptor(stream.local_address().map(|local| local.ip())).await.map(Some)
                }
                _ => Ok(None),
            },
            (Encryption::Issued(_), Socket::Unix(_)) => Ok(None),
        }
    }
}

/// The answer to plain HTTP from another machine. People who leave out `https://` are redirected. Programs
/// fail, so that they do not keep sending credentials in the clear unnoticed.
pub(crate) fn require_https(request: &Parts) -> Response {
    let host = request.headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let target = host
        .zip(request.uri.path_and_query())
        .and_then(|(host, path)| HeaderValue::try_from(format!("https://{host}{path}")).ok());
    let mut response = Response::new(full("Client sent an HTTP request to an HTTPS server.\n"));
    *response.status_mut() = StatusCode::BAD_REQUEST;
    if let Some(target) =
        target.filter(|_| request.method.is_safe() && !request.headers.contains_key(AUTHORIZATION))
    {
        *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
        response.headers_mut().insert(LOCATION, target);
    }
    response
}
