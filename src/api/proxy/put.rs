//! `block/put` and `dag/put` with `pin=true`: stored by the IPFS side, pinned by the cluster.
//!
//! The IPFS side is told not to pin (its own pins are not the cluster's), and every CID that its answer names
//! is pinned in the cluster before the line goes on to the client. If that side is a lower cluster, it is told that a pin
//! will follow.

use super::{responses, InterceptedCall, Proxy, ProxyBackend, ProxyCall};
use crate::http::stream::{ndjson, written, OnSuccess};
use crate::http::{Response, ResponseBody};
use crate::rest::add::WarningHeaders;
use bytes::{Buf, BytesMut};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt as _};
use http_body_util::BodyExt;
use hyper::header::{HeaderValue, CONTENT_TYPE};
use hyper::{StatusCode, Uri};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content;
use pinfold_base::types::PinMode;
use pinfold_files::PinView;
use pinfold_ipfs::kubo::HOLD;
use serde_json::{json, Value};

/// Longest line of the IPFS side's answer, bytes.
const MAX_LINE: usize = 64 << 10;
/// Most values in one `dag/put` beside Kubo, since their CIDs wait in memory.
const MAX_VALUES: usize = 100_000;
/// Marks a put without `pin` whose blocks an upper cluster is going to pin. Kubo ignores this header.
const PINNED_ABOVE: &str = "x-pinfold-pinned-above";

impl Proxy {
    /// Whether a put is for [`Proxy::put`], and is not just forwarded.
    pub(super) fn follows_put(&self, call: &ProxyCall) -> Result<bool> {
        Ok(call.query.flag("pin", false)?
            || call.parts.headers.contains_key(PINNED_ABOVE) && matches!(self.origin, ProxyBackend::Kubo(..)))
    }

    pub(super) async fn put(&self, call: ProxyCall, kind: InterceptedCall) -> Result<Response> {
        let files = self.files(&call);
        let pins = files.pins()?;
        let gc_guard = match &self.origin {
            ProxyBackend::Embedded(_) => {
                (files.ipfs_for(&[]).await?.embedded().map(|node| node.lease_all_puts()), None)
            }
            ProxyBackend::Kubo(..) => (None, Some(pins.hold_collections()?)),
        };
        let text_option = ["encoding", "enc"].into_iter().find(|name| call.query.get(name) == Some("text"));
        let is_pinned_here = call.query.flag("pin", false)?;
        let mut request = call.into_request()?;
        for name in [PINNED_ABOVE, HOLD] {
            request.headers_mut().insert(name, HeaderValue::from_static("1"));
        }
        *request.uri_mut() = with_option(request.uri(), "pin", "false")?;
        if let Some(name) = text_option {
            // We parse the node's output, so it must be JSON.
            *request.uri_mut() = with_option(request.uri(), name, "json")?;
        }
        let response = self.forward_to_node(request).await;
        if response.status() != StatusCode::OK {
            return Ok(response);
        }
        let mut stored = JsonLines::of(response.into_body()).into_stream();
        if kind == InterceptedCall::DagPut && matches!(self.origin, ProxyBackend::Kubo(..)) {
            stored = after_commit(stored).await?;
        }
        let warnings = WarningHeaders::default();
        let lines = pinned(pins, is_pinned_here, warnings.clone(), gc_guard, stored);
        if text_option.is_some() {
            let mut response = responses::streamed(written(lines, append_cid, OnSuccess::NoTrailer).await?);
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
            return Ok(warnings.mark(response));
        }
        Ok(warnings.mark(responses::streamed(ndjson(lines, OnSuccess::NoTrailer).await?)))
    }
}

/// The URI with this query option set, replacing any existing value.
pub(super) fn with_option(uri: &Uri, name: &str, value: &str) -> Result<Uri> {
    let named = |option: &&str| option.split('=').next() == Some(name);
    let options = uri.query().unwrap_or("").split('&').filter(|o| !o.is_empty() && !named(o));
    let option = format!("{name}={value}");
    let query = options.chain([option.as_str()]).collect::<Vec<_>>().join("&");
    let text = format!("{}?{query}", uri.path());
    text.parse().map_err(|e| Error::invalid(format!("{text:?} is not a valid request: {e}")))
}

/// Waits for the end of Kubo's answer to `dag/put`. Kubo names each block before it stores them all in one batch, and
/// drops that batch after an error.
async fn after_commit(lines: BoxStream<'static, Result<Value>>) -> Result<BoxStream<'static, Result<Value>>> {
    let named = lines.take(MAX_VALUES + 1).map(|line| cid_in(&line?).map(str::to_owned));
    let cids: Vec<String> = named.try_collect().await?;
    if cids.len() > MAX_VALUES {
        return Err(Error::too_large(format!(
            "dag put --pin got more than {MAX_VALUES} values, and has pinned none: send fewer at a time"
        )));
    }
    Ok(stream::iter(cids).map(|cid| Ok(json!({ "Cid": { "/": cid } }))).boxed())
}

/// Relays each response line once its CID is pinned, or is recorded for an upper cluster's pin.
/// Meanwhile, `gc_guard` holds off garbage collection.
fn pinned(
    pins: PinView,
    is_pinned_here: bool,
    warnings: WarningHeaders,
    gc_guard: impl Send + 'static,
    stored: BoxStream<'static, Result<Value>>,
) -> BoxStream<'static, Result<Value>> {
    stream::try_unfold(
        (stored, pins, warnings, gc_guard),
        move |(mut stored, pins, warnings, gc_guard)| async move {
            let Some(line) = stored.try_next().await? else { return Ok(None) };
            let cid = content::exact_cid(cid_in(&line)?)?;
            if is_pinned_here {
                warnings.note(pins.pin_local_content(cid, PinMode::Direct).await?);
            } else {
                pins.note_uploaded_root(cid).await?;
            }
            Ok(Some((line, (stored, pins, warnings, gc_guard))))
        },
    )
    .boxed()
}

fn cid_in(line: &Value) -> Result<&str> {
    let cid = line["Key"].as_str().or_else(|| line["Cid"]["/"].as_str());
    cid.ok_or_else(|| Error::ipfs(format!("the IPFS node stored something without naming it: {line}")))
}

/// Writes a line as Kubo does for `encoding=text`.
fn append_cid(buffer: &mut Vec<u8>, line: Value) -> Result<()> {
    buffer.extend_from_slice(cid_in(&line)?.as_bytes());
    buffer.push(b'\n');
    Ok(())
}

/// JSON values in a body, one per line.
pub(super) struct JsonLines {
    body: Option<ResponseBody>,
    buffer: BytesMut,
}

impl JsonLines {
    pub(super) fn of(body: ResponseBody) -> JsonLines {
        JsonLines { body: Some(body), buffer: BytesMut::new() }
    }

    fn into_stream(self) -> BoxStream<'static, Result<Value>> {
        stream::try_unfold(self, |mut lines| async move { Ok(lines.next().await?.map(|line| (line, lines))) })
            .boxed()
    }

    /// The next value; `None` when the body has ended without an error.
    pub(super) async fn next(&mut self) -> Result<Option<Value>> {
        loop {
            if let Some(end) = self.buffer.iter().position(|b| *b == b'\n') {
                let line = self.buffer.split_to(end);
                self.buffer.advance(1);
                if !line.iter().all(u8::is_ascii_whitespace) {
                    return value(&line).map(Some);
                }
                continue;
            }
            if self.buffer.len() > MAX_LINE {
                return Err(Error::ipfs(format!("the IPFS node sent a line longer than {MAX_LINE} bytes")));
            }
            let frame = match &mut self.body {
                Some(body) => body.frame().await,
                None => None,
            };
            match frame {
                Some(frame) => match frame?.into_data() {
                    Ok(data) => self.buffer.extend_from_slice(&data),
                    Err(frame) => {
                        let trailers = frame.into_trailers().unwrap_or_default();
                        if let Some(words) = trailers.get("x-stream-error").filter(|w| !w.is_empty()) {
                            return Err(Error::ipfs(String::from_utf8_lossy(words.as_bytes())));
                        }
                    }
                },
                None => {
                    self.body = None;
                    let last = self.buffer.split();
                    let blank = last.iter().all(u8::is_ascii_whitespace);
                    return if blank { Ok(None) } else { value(&last).map(Some) };
                }
            }
        }
    }
}

fn value(line: &[u8]) -> Result<Value> {
    serde_json::from_slice(line)
        .map_err(|e| Error::ipfs(format!("the IPFS node sent an unexpected answer: {e}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http;
    use bytes::Bytes;
    use pinfold_base::runtime::block_on;

    #[test]
    fn the_ipfs_side_is_told_not_to_pin() {
        let told =
            |text: &str| with_option(&text.parse().expect(text), "pin", "false").expect(text).to_string();
        assert_eq!(told("/api/v0/block/put?pin=true"), "/api/v0/block/put?pin=false");
        assert_eq!(told("/api/v0/block/put?pin&pinned=1"), "/api/v0/block/put?pinned=1&pin=false");
        assert_eq!(told("/api/v0/dag/put?a=1&pin=1&b=pin"), "/api/v0/dag/put?a=1&b=pin&pin=false");
    }

    #[test]
    fn a_batch_above_the_limit_is_refused_without_waiting_for_its_end() {
        let lines = |count| stream::repeat(Ok(json!({ "Cid": { "/": "bafkqaaa" } }))).take(count);
        let all = block_on(async {
            after_commit(lines(MAX_VALUES).boxed()).await.expect("accepted").count().await
        });
        assert_eq!(all, MAX_VALUES);
        let refused = block_on(after_commit(lines(MAX_VALUES + 1).chain(stream::pending()).boxed()));
        assert_eq!(refused.err().map(|error| error.kind()), Some(pinfold_base::Kind::TooLarge));
    }

    #[test]
    fn lines_are_found_however_they_arrive() {
        let read = |pieces: &[&'static str]| {
            let pieces: Vec<_> = pieces.iter().map(|p| Ok(Bytes::from_static(p.as_bytes()))).collect();
            let body = http::streamed(stream::iter(pieces), None);
            let mut lines = JsonLines::of(body);
            block_on(async {
                let mut out = Vec::new();
                while let Some(line) = lines.next().await? {
                    out.push(line.to_string());
                }
                Ok::<_, Error>(out)
            })
        };
        assert_eq!(read(&["{\"a\":", "1}\n\n{\"b\"", ":2}"]).expect("lines"), ["{\"a\":1}", "{\"b\":2}"]);
        read(&["{\"a\":"]).expect_err("half a line");
        assert_eq!(read(&[]).expect("nothing"), Vec::<String>::new());
    }
}
