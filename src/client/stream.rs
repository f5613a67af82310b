//! Requests with streamed bodies: listings, uploads, downloads.
//!
//! hyper's client on smol, driven from blocking code, with one connection per request. Bodies are read on
//! demand, so memory use is constant. An upload runs concurrently with reading its response. A body counts as
//! complete only if its framing is intact and the `X-Stream-Error` trailer is absent or empty.

use super::{api_error, refused, Client, CONNECT_TIMEOUT, IDLE_TIMEOUT, MAX_ANSWER};
use crate::failure::{Failure, Outcome};
use bytes::{Buf, Bytes};
use http_body_util::{combinators::BoxBody, BodyExt, Empty, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::{Method, Request};
use memchr::memchr;
use pinfold_base::endpoint::{http_handshake, Connection, Endpoint};
use pinfold_base::endpoint::{KIND, PEER_ID, WITHHELD};
use pinfold_base::error::{Error, Kind};
use pinfold_base::runtime;
use pinfold_base::types::ErrorBody;
use std::io::{self, Read};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Longest single item of a listing.
const MAX_LINE: usize = 16 << 20;
/// Longest error answer that is read.
const MAX_ERROR: u64 = 1 << 20;
/// Pieces of an upload that may wait for the network.
pub const UPLOAD_PIECES: usize = 4;

/// The pieces of an upload, as they become ready. An error ends the upload.
pub struct UploadBody {
    pub content_type: String,
    pub pieces: async_channel::Receiver<io::Result<Bytes>>,
}

/// A response whose body has not been read yet.
pub struct StreamedResponse {
    body: Incoming,
    unread: Bytes,
    line: Vec<u8>,
    deadline: Option<Instant>,
    what: String,
    debug: bool,
    length: Option<u64>,
    is_folder: bool,
    is_withheld: bool,
    done: bool,
    /// The local error that ended the upload, if any.
    upload_failed: Arc<OnceLock<String>>,
    // Dropping it closes the connection.
    _connection: smol::Task<()>,
}

/// Checks that something listens at an address.
pub(super) fn reach(client: &Client, endpoint: &Endpoint, method: &Method) -> Outcome {
    runtime::block_on(connect(client, endpoint, method)).map(|_| ())
}

async fn connect(client: &Client, endpoint: &Endpoint, method: &Method) -> Outcome<Box<dyn Connection>> {
    let label = endpoint.label();
    let limit = client.timeout.unwrap_or(CONNECT_TIMEOUT).min(CONNECT_TIMEOUT);
    let connecting = async {
        let plain = endpoint.connect().await.map_err(|e| match e.kind() {
            // A peer that stops removes its Unix socket.
            io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound => Error::unavailable("refused"),
            _ => Error::from_io("connecting", &e),
        })?;
        endpoint.secure(plain, &client.trust).await.map_err(|e| Error::io(client.tls_failure(endpoint, &e)))
    };
    runtime::timeout(limit, "connecting", connecting).await.map_err(|e| match e.kind() {
        Kind::Timeout => Failure::Transport(format!("{method} {label}: no answer within {limit:?}")),
        Kind::Unavailable if !client.suggests_host => Failure::Transport("connection refused".into()),
        Kind::Unavailable => {
            let is_lost = client.suggests_login && endpoint.is_this_machine();
            Failure::Transport(
                refused(method, &label)
                    + if is_lost { "; from another machine, use `pinfold login URL`" } else { "" },
            )
        }
        _ => Failure::Transport(format!("{method} {label}: {e}")),
    })
}

/// The peer id that the server at `endpoint` reports. No credentials are sent.
pub(super) fn peer_id_at(client: &Client, endpoint: &Endpoint) -> Outcome<Option<String>> {
    let url = endpoint.url("/health");
    let request = Request::get("/health").header("Host", endpoint.authority());
    let request = request.header("User-Agent", format!("pinfold/{}", pinfold_base::VERSION));
    let failed = |e: &dyn std::fmt::Display| Failure::Transport(format!("{} {url}: {e}", Method::GET));
    let empty = Empty::new().map_err(|never: std::convert::Infallible| match never {});
    let request = request.body(BodyExt::boxed(empty)).map_err(|e| failed(&e))?;
    let deadline = client.timeout.map(|t| Instant::now() + t);
    let (answer, _connection) =
        runtime::block_on(send(client, endpoint, request, deadline, &format!("{} {url}", Method::GET)))?;
    Ok(answer.headers().get(PEER_ID).and_then(|id| id.to_str().ok()).map(str::to_owned))
}

/// Sends a request. Returns the response head and the task that drives the connection.
async fn send(
    client: &Client,
    endpoint: &Endpoint,
    request: Request<BoxBody<Bytes, io::Error>>,
    deadline: Option<Instant>,
    what: &str,
) -> Outcome<(hyper::Response<Incoming>, smol::Task<()>)> {
    let broken = |e: &hyper::Error| Failure::Transport(format!("{what}: {}", explain(endpoint, e)));
    let wire = connect(client, endpoint, request.method()).await?;
    let (mut sender, connection) = http_handshake(wire).await.map_err(|e| broken(&e))?;
    let answer = until(deadline, what, async { Ok(sender.send_request(request).await) }).await?;
    Ok((answer.map_err(|e| broken(&e))?, connection))
}

/// Sends a request and waits for the head of the answer, whose body is to begin at `offset`.
pub(super) fn open(
    client: &Client,
    endpoint: &Endpoint,
    method: &Method,
    path: &str,
    upload: Option<UploadBody>,
    offset: u64,
) -> Outcome<StreamedResponse> {
    let what = format!("{method} {}{path}", endpoint.label());
    client.trace(&what);
    let deadline = client.timeout.map(|t| Instant::now() + t);
    let broken = |e: &dyn std::fmt::Display| Failure::Transport(format!("{what}: {e}"));
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header("Host", endpoint.authority())
        .header("User-Agent", format!("pinfold/{}", pinfold_base::VERSION));
    if let Some(authorization) = &client.authorization {
        request = request.header("Authorization", authorization);
    }
    if offset > 0 {
        request = request.header("Range", format!("bytes={offset}-"));
    }
    let upload_failed = Arc::default();
    let body: BoxBody<Bytes, io::Error> = match upload {
        Some(upload) => {
            request = request.header("Content-Type", &upload.content_type);
            BodyExt::boxed(StreamBody::new(frames(upload.pieces, Arc::clone(&upload_failed))))
        }
        None => {
            if *method != Method::GET {
                request = request.header("Content-Length", "0");
            }
            Empty::new().map_err(|never| match never {}).boxed()
        }
    };
    let request = request.body(body).map_err(|e| broken(&e))?;
    runtime::block_on(async {
        let (answer, connection) = send(client, endpoint, request, deadline, &what).await?;
        let status = answer.status().as_u16();
        let length =
            answer.headers().get("content-length").and_then(|v| v.to_str().ok()).and_then(|v| v.parse().ok());
        let mut answer = StreamedResponse {
            is_folder: answer.headers().get(KIND).is_some_and(|kind| kind == "directory"),
            is_withheld: answer.headers().contains_key(WITHHELD),
            body: answer.into_body(),
            unread: Bytes::new(),
            line: Vec::new(),
            deadline,
            what: what.clone(),
            debug: client.debug,
            length,
            done: false,
            upload_failed,
            _connection: connection,
        };
        if status < 400 {
            client.trace(&format!("status {status}"));
        } else {
            let mut body = Vec::new();
            while let Some(piece) = answer.piece().await? {
                if body.len() as u64 + piece.len() as u64 > MAX_ERROR {
                    break;
                }
                body.extend_from_slice(&piece);
            }
            client.trace(&format!("{status} {}", String::from_utf8_lossy(&body)));
            return Err(client.with_advice(endpoint, api_error(status, &body)));
        }
        if status >= 300 {
            return Err(Failure::Transport(format!(
                "{what}: the server redirects elsewhere ({status}); is this the API of a cluster peer? An opened board \
                 needs --https{}",
client.login_advice(endpoint)
            )));
        }
        Ok(answer)
    })
}

fn frames(
    pieces: async_channel::Receiver<io::Result<Bytes>>,
    failed: Arc<OnceLock<String>>,
) -> impl futures::Stream<Item = io::Result<Frame<Bytes>>> + Send + Sync {
    futures::StreamExt::map(pieces, move |piece| {
        piece.map(Frame::data).inspect_err(|error| {
            let _ = failed.set(error.to_string());
        })
    })
}

/// Awaits `future` until `deadline`, or for `IDLE_TIMEOUT` if there is none.
async fn until<T>(
    deadline: Option<Instant>,
    what: &str,
    future: impl std::future::Future<Output = Outcome<T>>,
) -> Outcome<T> {
    let left = deadline.map_or(IDLE_TIMEOUT, |d| d.saturating_duration_since(Instant::now()));
    smol::future::or(future, async {
        runtime::sleep(left.max(Duration::from_millis(1))).await;
        Err(Failure::Deadline(format!("{what}: deadline exceeded")))
    })
    .await
}

/// Describes a failed request. A TLS server answers plain HTTP with an alert, which hyper cannot parse.
fn explain(endpoint: &Endpoint, error: &hyper::Error) -> String {
    if !endpoint.https && error.is_parse() && !error.is_parse_status() && !error.is_parse_too_large() {
        return "the server does not speak plain HTTP; use --https for an API with a certificate".into();
    }
    reason(error)
}

/// A hyper error with its chain of causes, since its own message says little.
fn reason(error: &hyper::Error) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(inner) = cause {
        text = format!("{text}: {inner}");
        cause = inner.source();
    }
    text
}

impl StreamedResponse {
    /// The length of the body, if the server sent it.
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    /// Whether the body is a listing, and not the content of a file.
    pub fn is_folder(&self) -> bool {
        self.is_folder
    }

    /// Whether an archive lacks files that the caller may not read, or a CID stays offline despite its new public mark.
    pub fn is_withheld(&self) -> bool {
        self.is_withheld
    }

    async fn piece(&mut self) -> Outcome<Option<Bytes>> {
        while !self.done {
            let frame = until(self.deadline, &self.what, async { Ok(self.body.frame().await) }).await?;
            match frame {
                None => self.done = true,
                Some(Err(e)) => {
                    self.done = true;
                    return Err(Failure::Transport(match self.upload_failed.get() {
                        Some(why) => format!("{}: {why}", self.what),
                        None => format!("{}: the response was cut off: {}", self.what, reason(&e)),
                    }));
                }
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) if data.is_empty() => {}
                    Ok(data) => return Ok(Some(data)),
                    Err(frame) => {
                        let Ok(trailers) = frame.into_trailers() else { continue };
                        let errors: Vec<_> = trailers
                            .get_all("x-stream-error")
                            .iter()
                            .map(|v| String::from_utf8_lossy(v.as_bytes()).into_owned())
                            .filter(|v| !v.is_empty())
                            .collect();
                        if !errors.is_empty() {
                            self.done = true;
                            let message = pinfold_base::log::plain(&errors.join("; ")).into_owned();
                            return Err(Failure::Api(ErrorBody { code: 500, message }));
                        }
                    }
                },
            }
        }
        Ok(None)
    }

    /// The next line of the body, trimmed; blank lines are skipped. `None` at the end.
    ///
    /// # Errors
    /// When the answer breaks off, or ended with an error of the API.
    pub fn next_line(&mut self) -> Outcome<Option<Bytes>> {
        let trimmed = |line: Bytes| line.slice_ref(line.trim_ascii());
        loop {
            if let Some(end) = memchr(b'\n', &self.unread) {
                let mut line = self.unread.split_to(end + 1);
                if !self.line.is_empty() {
                    self.line.extend_from_slice(&line);
                    line = std::mem::take(&mut self.line).into();
                }
                let line = trimmed(line);
                if line.is_empty() {
                    continue;
                }
                if self.debug {
                    eprintln!("{}", pinfold_base::log::plain(&String::from_utf8_lossy(&line)));
                }
                return Ok(Some(line));
            }
            self.line.extend_from_slice(&self.unread);
            self.unread = Bytes::new();
            if self.line.len() > MAX_LINE {
                return Err(Failure::Transport(format!(
                    "{}: a line of the response is longer than {MAX_LINE} bytes",
                    self.what
                )));
            }
            match runtime::block_on(self.piece())? {
                Some(piece) => self.unread = piece,
                None if self.line.trim_ascii().is_empty() => return Ok(None),
                None => return Ok(Some(trimmed(std::mem::take(&mut self.line).into()))),
            }
        }
    }

    /// Whether a complete line is buffered, so that the caller need not flush its output yet.
    pub fn has_line(&self) -> bool {
        memchr(b'\n', &self.unread).is_some()
    }

    /// All of the body.
    pub fn read_whole(&mut self, limit: u64) -> Outcome<Vec<u8>> {
        let mut whole = Vec::new();
        while let Some(piece) = runtime::block_on(self.piece())? {
            if (whole.len() + piece.len()) as u64 > limit.min(MAX_ANSWER) {
                return Err(Failure::Transport(format!(
                    "{}: the response is longer than {limit} bytes",
                    self.what
                )));
            }
            whole.extend_from_slice(&piece);
        }
        Ok(whole)
    }

    /// The next piece of the body; `None` at the end.
    pub fn next_piece(&mut self) -> Outcome<Option<Bytes>> {
        runtime::block_on(self.piece())
    }
}

/// Adapts a body to [`Read`] for the tar unpacker, and keeps the failure that ends it.
pub struct BodyReader<'a> {
    answer: &'a mut StreamedResponse,
    piece: Bytes,
    /// Why reading ended early.
    pub failure: Option<Failure>,
    /// Called with the number of bytes that came in.
    pub on_bytes: Box<dyn FnMut(u64) + 'a>,
}

impl<'a> BodyReader<'a> {
    pub fn new(answer: &'a mut StreamedResponse, on_bytes: Box<dyn FnMut(u64) + 'a>) -> Self {
        BodyReader { answer, piece: Bytes::new(), failure: None, on_bytes }
    }
}

impl Read for BodyReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() {
            match self.answer.next_piece() {
                Ok(Some(piece)) => {
                    (self.on_bytes)(piece.len() as u64);
                    self.piece = piece;
                }
                Ok(None) => return Ok(0),
                Err(failure) => {
                    self.failure = Some(failure);
                    return Err(io::Error::other("the download was interrupted"));
                }
            }
        }
        let n = buffer.len().min(self.piece.len());
        buffer[..n].copy_from_slice(&self.piece[..n]);
        self.piece.advance(n);
        Ok(n)
    }
}
