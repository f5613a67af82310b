//! Kubo's response formats.
//!
//! One object (`application/json`, the body a chunk and a newline), lines (`X-Chunked-Output: 1`) or bytes
//! (`X-Stream-Output: 1`, with `X-Content-Length` where it is known). An error before the first byte is
//! status 500 and `{"Message":…,"Code":0,"Type":"error"}`; a later one ends the body with the trailer
//! `X-Stream-Error`. What a client got wrong is plain text, 400, 404 or 405.
//!
//! Lines that are ready are batched, up to [`BATCH_BYTES`] bytes. Nothing else is buffered, and the source is
//! polled only as the client reads, which provides back-pressure.

use super::Deadline;
use crate::http::stream::header_text;
use crate::http::{full, Response};
use crate::proxy::responses;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::StreamExt;
use http_body_util::BodyExt;
use hyper::body::Frame;
use hyper::header::{
    HeaderMap, HeaderName, HeaderValue, ALLOW, CONTENT_TYPE, SERVER, TRAILER, X_CONTENT_TYPE_OPTIONS,
};
use hyper::StatusCode;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::types::json;
use serde::Serialize;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

/// Small pieces are gathered up to this many bytes before they are sent.
const BATCH_BYTES: usize = 16 << 10;
const STREAM_ERROR: HeaderName = HeaderName::from_static("x-stream-error");
/// The `Server` header.
const AGENT: &str = concat!("pinfold/", env!("CARGO_PKG_VERSION"));
/// What Kubo says when the client's `timeout` is over.
const DEADLINE: &str = "context deadline exceeded";

pub(super) type ByteStream = BoxStream<'static, Result<Bytes>>;

pub(super) enum Reply {
    /// One object.
    Whole(Bytes),
    /// Objects, one per line, or lines of text.
    Lines(ByteStream),
    /// Bytes of this type, and how many if that is known.
    Stream(ByteStream, &'static str, Option<u64>),
}

impl Reply {
    pub(super) fn json<T: Serialize + ?Sized>(value: &T) -> Result<Reply> {
        Ok(Reply::Whole(json::to_vec(value)?.into()))
    }

    /// An object as JSON or, when the client asked for that, as text.
    pub(super) fn either<T: Serialize + ?Sized>(
        text: bool,
        value: &T,
        to_text: impl FnOnce() -> String,
    ) -> Result<Reply> {
        if text {
            return Ok(Reply::Whole(to_text().into()));
        }
        Reply::json(value)
    }

    pub(super) fn nothing() -> Reply {
        Reply::Lines(stream::empty().boxed())
    }

    /// Lines from a stream of objects; `to_text` formats an object as text if the client asked for that.
    pub(super) fn lines<T: Serialize + Send + 'static>(
        text: bool,
        objects: impl futures::Stream<Item = Result<T>> + Send + 'static,
        to_text: impl Fn(&T) -> String + Send + 'static,
    ) -> Reply {
        Reply::Lines(
            objects
                .map(move |object| {
                    let object = object?;
                    if text {
                        return Ok(to_text(&object).into());
                    }
                    json::to_vec(&object).map(Bytes::from)
                })
                .boxed(),
        )
    }

    /// Builds the response once the stream has yielded its first chunk, ended or failed.
    pub(super) async fn response(self, text: bool, deadline: Deadline) -> Response {
        let media = if text { "text/plain" } else { "application/json" };
        let (pieces, media, length, mark) = match self {
            Reply::Whole(bytes) => (stream::iter([Ok(bytes)]).boxed(), media, None, None),
            Reply::Lines(pieces) => (pieces, media, None, Some("x-chunked-output")),
            Reply::Stream(pieces, media, length) => (pieces, media, length, Some("x-stream-output")),
        };
        // Fused: an empty stream is polled once for the first byte and once more by the body.
        let mut pieces = until(deadline, pieces).fuse().boxed();
        let first = match pieces.next().await {
            Some(Err(error)) => return failure(&error),
            Some(Ok(first)) => first,
            None => Bytes::new(),
        };
        let mut response = Response::new(
            TrailerBody { pieces: Some(pieces), ready: first.into(), error: None }.boxed_unsync(),
        );
        let headers = response.headers_mut();
        add_common_headers(headers, HeaderValue::from_static(media));
        if let Some(mark) = mark {
            headers.insert(HeaderName::from_static(mark), HeaderValue::from_static("1"));
        }
        if let Some(length) = length {
            headers.insert(HeaderName::from_static("x-content-length"), HeaderValue::from(length));
        }
        response
    }
}

fn add_common_headers(headers: &mut HeaderMap, media: HeaderValue) {
    headers.insert(CONTENT_TYPE, media);
    headers.insert(SERVER, HeaderValue::from_static(AGENT));
    headers.insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
}

/// The response to a call that failed before its first byte.
pub(super) fn failure(error: &Error) -> Response {
    let mut response = responses::refuse_with(StatusCode::INTERNAL_SERVER_ERROR, error.message());
    add_common_headers(response.headers_mut(), HeaderValue::from_static("application/json"));
    // Kubo ends the object with a newline; ipfs-cluster does not.
    response.map(|body| {
        body.map_frame(|frame| frame.map_data(|data| [&data[..], b"\n"].concat().into())).boxed_unsync()
    })
}

fn plain(status: StatusCode, text: &str) -> Response {
    let mut response = Response::new(full(format!("{text}\n")));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

pub(super) fn not_found() -> Response {
    plain(StatusCode::NOT_FOUND, "404 page not found")
}

/// The response to any method but POST.
pub(super) fn not_allowed() -> Response {
    let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "405 - Method Not Allowed");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("OPTIONS, POST"));
    response
}

pub(super) fn bad_request(text: &str) -> Response {
    plain(StatusCode::BAD_REQUEST, text)
}

pub(super) async fn within<T>(deadline: Deadline, work: impl Future<Output = Result<T>>) -> Result<T> {
    let Some(at) = deadline else { return work.await };
    let left = at.saturating_duration_since(Instant::now());
    smol::future::or(work, async {
        runtime::sleep(left).await;
        Err(Error::timeout(DEADLINE))
    })
    .await
}

/// A stream that fails at the client's deadline.
fn until(deadline: Deadline, pieces: ByteStream) -> ByteStream {
    if deadline.is_none() {
        return pieces;
    }
    stream::unfold(Some(pieces), move |pieces| async move {
        let mut pieces = pieces?;
        match within(deadline, async { pieces.next().await.transpose() }).await {
            Ok(Some(piece)) => Some((Ok(piece), Some(pieces))),
            Ok(None) => None,
            Err(error) => Some((Err(error), None)),
        }
    })
    .boxed()
}

/// A body that ends in a trailer when it fails.
struct TrailerBody {
    /// `None` once it has ended.
    pieces: Option<ByteStream>,
    ready: Vec<u8>,
    error: Option<Error>,
}

impl hyper::body::Body for TrailerBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        while let Some(pieces) = &mut this.pieces {
            if this.ready.len() >= BATCH_BYTES {
                break;
            }
            match pieces.as_mut().poll_next(cx) {
                Poll::Pending if this.ready.is_empty() => return Poll::Pending,
                Poll::Pending => break,
                // Send a large chunk without copying it.
                Poll::Ready(Some(Ok(piece))) if this.ready.is_empty() && piece.len() >= BATCH_BYTES => {
                    return Poll::Ready(Some(Ok(Frame::data(piece))));
                }
                Poll::Ready(Some(Ok(piece))) => this.ready.extend_from_slice(&piece),
                Poll::Ready(Some(Err(error))) => (this.pieces, this.error) = (None, Some(error)),
                Poll::Ready(None) => this.pieces = None,
            }
        }
        if !this.ready.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut this.ready).into()))));
        }
        Poll::Ready(this.error.take().map(|error| {
            log::debug!("the answer ended with an error: {error}");
            Ok(Frame::trailers(HeaderMap::from_iter([(STREAM_ERROR, header_text(error.message()))])))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::runtime::block_on;
    use std::time::Duration;

    fn play(reply: Reply, deadline: Deadline) -> (u16, HeaderMap, String, Option<String>) {
        block_on(async {
            let response = reply.response(false, deadline).await;
            let (status, headers) = (response.status().as_u16(), response.headers().clone());
            let body = response.into_body().collect().await.expect("body");
            let trailer = body.trailers().and_then(|t| t.get("x-stream-error")).cloned();
            let text = String::from_utf8(body.to_bytes().to_vec()).expect("UTF-8");
            (status, headers, text, trailer.map(|v| v.to_str().expect("text").to_owned()))
        })
    }

    fn pieces(list: Vec<Result<&'static str>>) -> ByteStream {
        stream::iter(list.into_iter().map(|piece| piece.map(Bytes::from))).boxed()
    }

    #[test]
    fn an_error_is_a_status_before_the_first_byte_and_a_trailer_after() {
        let boom = || Err(Error::io("boom"));
        let (status, headers, text, trailer) = play(Reply::Lines(pieces(vec![Ok("1\n"), Ok("2\n")])), None);
        assert_eq!((status, text.as_str(), trailer), (200, "1\n2\n", None));
        assert_eq!(headers["x-chunked-output"], "1");
        assert_eq!(headers["trailer"], "X-Stream-Error");
        let (status, _, text, trailer) = play(Reply::Lines(pieces(vec![Ok("1\n"), boom(), Ok("2\n")])), None);
        assert_eq!((status, text.as_str(), trailer.as_deref()), (200, "1\n", Some("boom")));
        let (status, headers, text, _) =
            play(Reply::Stream(pieces(vec![boom()]), "text/plain", Some(4)), None);
        assert_eq!((status, text.as_str()), (500, "{\"Message\":\"boom\",\"Code\":0,\"Type\":\"error\"}\n"));
        assert_eq!(headers["content-type"], "application/json");
        assert_eq!(play(Reply::nothing(), None).2, "");
    }

    #[test]
    fn the_client_s_deadline_ends_it() {
        let soon = || Some(Instant::now() + Duration::from_millis(30));
        let slow = |first: Vec<Result<&'static str>>| pieces(first).chain(stream::pending()).boxed();
        let (status, _, text, _) = play(Reply::Lines(slow(vec![])), soon());
        assert_eq!(status, 500);
        assert!(text.contains(DEADLINE), "{text}");
        let (status, _, text, trailer) = play(Reply::Lines(slow(vec![Ok("1\n")])), soon());
        assert_eq!((status, text.as_str(), trailer.as_deref()), (200, "1\n", Some(DEADLINE)));
        let late = block_on(within(soon(), std::future::pending::<Result<()>>()));
        assert_eq!(late.expect_err("late").message(), DEADLINE);
    }
}
