//! The client side: an API's address, and connections to it.

use crate::error::{Error, Result};
use crate::runtime::{self, boxed};
use crate::tls::{self, ServerTrust};
use bytes::Bytes;
use futures::{AsyncRead, AsyncWrite};
use futures_rustls::client::TlsStream;
use futures_rustls::rustls::pki_types::ServerName;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Body;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{HeaderName, CONTENT_LENGTH, HOST};
use hyper::http::request;
use hyper::{Method, Request, StatusCode};
use smol::net::{unix::UnixStream, TcpStream};
use std::fmt::Display;
use std::io;
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::sync::Arc;

/// The header that says what the path points to.
pub const KIND: HeaderName = HeaderName::from_static("x-pinfold-kind");
/// Says that an archive lacks files that the caller may not read, or that a CID stays offline despite its new public mark.
pub const WITHHELD: HeaderName = HeaderName::from_static("x-pinfold-withheld");

/// Identifies the responding peer, on `GET /health` and wherever the page needs it.
pub const PEER_ID: HeaderName = HeaderName::from_static("x-peer-id");

/// Largest answer that [`Endpoint::ask`] reads, bytes.
const MAX_ANSWER: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// Host (name or address, IPv6 without brackets) and port.
    Tcp(String, u16),
    Unix(PathBuf),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub place: Address,
    /// Whether it speaks TLS.
    pub https: bool,
}

impl Endpoint {
    /// Host and port as they appear in a URL and in the `Host` header.
    pub fn authority(&self) -> String {
        match &self.place {
            Address::Tcp(host, port) if host.contains(':') => format!("[{host}]:{port}"),
            Address::Tcp(host, port) => format!("{host}:{port}"),
            // A numeric host, so that nobody tries to resolve it.
            Address::Unix(_) => "127.0.0.1".into(),
        }
    }

    pub fn url(&self, path: &str) -> String {
        format!("{}://{}{path}", if self.https { "https" } else { "http" }, self.authority())
    }

    /// The endpoint's name in error messages.
    pub fn label(&self) -> String {
        match &self.place {
            Address::Unix(path) => format!("unix:{}", path.display()),
            Address::Tcp(..) => self.url(""),
        }
    }

    /// Whether connections to the endpoint stay on this machine.
    pub fn is_this_machine(&self) -> bool {
        match &self.place {
            Address::Unix(_) => true,
            Address::Tcp(host, _) => {
                host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
            }
        }
    }

    /// Connects, without starting TLS.
    #[boxed]
    pub async fn connect(&self) -> io::Result<Box<dyn Connection>> {
        let descriptor = match &self.place {
            Address::Unix(path) => UnixStream::connect(path).await?.as_fd().try_clone_to_owned()?,
            Address::Tcp(host, port) => {
                let stream = TcpStream::connect((host.as_str(), *port)).await?;
                // A failure only costs a little latency.
                let _ = stream.set_nodelay(true);
                stream.as_fd().try_clone_to_owned()?
            }
        };
        // smol's own streams would wake async-io's thread for every piece of an upload.
        Ok(Box::new(runtime::Socket::new(descriptor)?))
    }

    /// Wraps the connection in TLS if the endpoint uses HTTPS.
    #[boxed]
    pub async fn secure(
        &self,
        plain: Box<dyn Connection>,
        trust: &ServerTrust,
    ) -> io::Result<Box<dyn Connection>> {
        let (true, Address::Tcp(host, _)) = (self.https, &self.place) else { return Ok(plain) };
        Ok(Box::new(handshake(host, plain, trust).await?))
    }

    /// The server's certificate in DER, if `trust` accepts it.
    #[boxed]
    pub async fn certificate(&self, trust: &ServerTrust) -> io::Result<Vec<u8>> {
        let none = || io::Error::other("it has no certificate");
        let Address::Tcp(host, _) = &self.place else { return Err(none()) };
        let stream = handshake(host, self.connect().await?, trust).await?;
        stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|der| der.to_vec()).ok_or_else(none)
    }

    /// Sends one request, and returns the response's status and its body of at most `limit` bytes.
    #[boxed]
    pub async fn exchange(
        &self,
        wire: Box<dyn Connection>,
        mut request: request::Builder,
        body: Bytes,
        limit: usize,
    ) -> Result<(StatusCode, Bytes)> {
        let failed = |error: &dyn Display| Error::unavailable(error.to_string());
        if request.method_ref() != Some(&Method::GET) {
            request = request.header(CONTENT_LENGTH, body.len());
        }
        let request = request.header(HOST, self.authority()).body(Full::new(body)).map_err(|e| failed(&e))?;
        let (mut sender, _connection) = http_handshake(wire).await.map_err(|e| failed(&e))?;
        let (head, body) = sender.send_request(request).await.map_err(|e| failed(&e))?.into_parts();
        let body = Limited::new(body, limit).collect().await;
        Ok((head.status, body.map_err(|e| failed(&format!("the response was cut off: {e}")))?.to_bytes()))
    }

    /// Like `exchange`, but on a new connection, without TLS or credentials.
    #[boxed]
    pub async fn ask(&self, method: Method, path: &str, body: Bytes) -> Result<(StatusCode, Bytes)> {
        let wire = self.connect().await.map_err(|error| Error::unavailable(error.to_string()))?;
        self.exchange(wire, Request::builder().method(method).uri(path), body, MAX_ANSWER).await
    }
}

async fn handshake(
    host: &str,
    plain: Box<dyn Connection>,
    trust: &ServerTrust,
) -> io::Result<TlsStream<Box<dyn Connection>>> {
    let config = tls::config(trust).map_err(io::Error::other)?;
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| io::Error::other(format!("\"{host}\" is not a valid name for a certificate")))?;
    futures_rustls::TlsConnector::from(Arc::new(config)).connect(name, plain).await
}

/// A transport for HTTP.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Starts an HTTP client on the connection. Dropping the task closes the connection.
pub async fn http_handshake<B>(wire: Box<dyn Connection>) -> hyper::Result<(SendRequest<B>, smol::Task<()>)>
where
    B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    let (sender, connection) = http1::handshake(runtime::HyperIo(wire)).await?;
    let connection = runtime::spawn(async move {
        // Errors surface when the response is read.
        let _ = connection.await;
    });
    Ok((sender, connection))
}
