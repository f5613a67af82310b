//! `dag/import` with a daemon behind the proxy: the daemon stores, the cluster pins the roots.
//!
//! The daemon is told not to pin, since its pins are not the cluster's, but then it does not report the
//! roots. So we read them from the CAR headers as the upload streams through. As in Kubo, a root is pinned
//! only if its DAG is complete; otherwise the cluster would search for the rest forever.
//!
//! It must never buffer an archive, or slow the upload more than the daemon does.

use super::forward::Upstream;
use super::node::archive::{Line, Root, MAX_ROOTS};
use super::node::upload::Files;
use super::put::{with_option, JsonLines};
use super::{responses, Proxy, ProxyBackend, ProxyCall};
use crate::http::stream::{ndjson, OnSuccess};
use crate::http::Response;
use crate::rest::add::WarningHeaders;
use bytes::Bytes;
use cid::Cid;
use futures::{stream, Stream, StreamExt};
use hyper::header::{HeaderValue, CONTENT_TYPE};
use hyper::StatusCode;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::types::{PinMode, Shortfall};
use pinfold_cluster::UploadGuard;
use pinfold_files::PinView;
use pinfold_ipfs::car;
use pinfold_ipfs::kubo::HOLD;
use pinfold_ipfs::unixfs::hash;
use serde_json::Value;
use std::sync::Arc;

/// How many chunks of the upload the daemon may be ahead of the header parser.
const PIECES_AHEAD: usize = 16;
/// Maximum number of the daemon's output lines that are kept. It normally sends one, the totals.
const MAX_DAEMON_LINES: usize = 16;

impl Proxy {
    pub(super) async fn import(&self, call: ProxyCall) -> Result<Response> {
        let ProxyBackend::Kubo(kubo, _) = &self.origin else {
            return Ok(self.forward_to_node(call.into_request()?).await);
        };
        let pins = self.files(&call).pins()?;
        let gc_guard = pins.hold_collections()?;
        let ProxyCall { mut parts, body, .. } = call;
        parts.headers.insert(HOLD, HeaderValue::from_static("1"));
        parts.uri = with_option(&parts.uri, "pin-roots", "false")?;
        // We parse the daemon's output, so it must be JSON.
        parts.uri = with_option(&parts.uri, "encoding", "json")?;
        let content_type = parts.headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok()).map(str::to_owned);
        let (copy, passing) = async_channel::bounded::<Bytes>(PIECES_AHEAD);
        let roots =
            runtime::spawn(async move { roots_of(passing.map(Ok).boxed(), content_type.as_deref()).await });
        let body = body.then(move |piece| {
            let copy = copy.clone();
            async move {
                if let Ok(piece) = &piece {
                    // The header parser may have finished already.
                    let _ = copy.send(piece.clone()).await;
                }
                piece
            }
        });
        let response = match kubo.forward_parts(parts, Some(body)).await {
            Ok(response) => response,
            Err(error) => return Ok(super::not_forwarded(&error)),
        };
        if response.status() != StatusCode::OK {
            return Ok(response);
        }
        let warnings = WarningHeaders::default();
        let import = DagImport {
            upstream: Some((JsonLines::of(response.into_body()), roots)),
            roots: Vec::new(),
            daemon_lines: Vec::new(),
            kubo: kubo.clone(),
            pins,
            warnings: warnings.clone(),
            _gc_guard: gc_guard,
        };
        let lines = stream::try_unfold(import, |mut import| async move {
            Ok::<_, Error>(import.next().await?.map(|line| (line, import)))
        });
        Ok(warnings.mark(responses::streamed(ndjson(lines.boxed(), OnSuccess::NoTrailer).await?)))
    }
}

/// A running import: reads the daemon's output, pins and reports each root, then relays that output.
struct DagImport {
    upstream: Option<(JsonLines, smol::Task<Result<Vec<Cid>>>)>,
    /// This and the next field are reversed, so that `pop` yields the next item.
    roots: Vec<Cid>,
    daemon_lines: Vec<Value>,
    kubo: Arc<Upstream>,
    pins: PinView,
    warnings: WarningHeaders,
    /// Holds off garbage collection until the roots are pinned.
    _gc_guard: UploadGuard,
}

impl DagImport {
    async fn next(&mut self) -> Result<Option<Value>> {
        if let Some((mut lines, roots)) = self.upstream.take() {
            while let Some(line) = lines.next().await? {
                if self.daemon_lines.len() < MAX_DAEMON_LINES {
                    self.daemon_lines.push(line);
                }
            }
            self.roots = roots.await?;
            self.roots.reverse();
            self.daemon_lines.reverse();
        }
        if let Some(root) = self.roots.pop() {
            let pinned = pin(&self.kubo, &self.pins, &root).await.map(|short| self.warnings.note(short));
            let line = serde_json::to_value(Line::Root(Root::new(&root, pinned)));
            return line.map(Some).map_err(|e| Error::internal(format!("cannot report a root: {e}")));
        }
        Ok(self.daemon_lines.pop())
    }
}

/// Pins a root in the cluster, if the daemon has all of it.
async fn pin(kubo: &Upstream, pins: &PinView, root: &Cid) -> Result<Option<Shortfall>> {
    // Kubo's `dag/stat` fails for a DAG of no bytes, such as an empty file.
    let is_empty = hash::matches(root.hash(), b"") == Ok(true);
    let command = if is_empty { "block/stat?" } else { "dag/stat?progress=false&" };
    let response = kubo.post(format!("/api/v0/{command}arg={root}&offline=true")).await?;
    let whole = response.status() == StatusCode::OK;
    let mut lines = JsonLines::of(response.into_body());
    while let Some(upstream) = lines.next().await? {
        if !whole {
            return Err(Error::ipfs(upstream["Message"].as_str().unwrap_or("some blocks are missing")));
        }
    }
    pins.pin_local_content(*root, PinMode::Recursive).await
}

/// The roots that the archives of a form name, each once.
async fn roots_of(
    body: impl Stream<Item = Result<Bytes>> + Send + Unpin + 'static,
    content_type: Option<&str>,
) -> Result<Vec<Cid>> {
    let mut files = Files::read(body, content_type)?;
    let mut roots = Vec::new();
    while files.next().await? {
        let mut stream = files.stream();
        // An empty file is an empty archive, as Kubo has it.
        let Some(first) = stream.next().await.transpose()? else { continue };
        let archive = car::CarReader::open(stream::iter([Ok(first)]).chain(stream)).await?;
        for root in archive.roots() {
            if !roots.contains(root) {
                if roots.len() >= MAX_ROOTS {
                    return Err(Error::too_large(format!("an import may have at most {MAX_ROOTS} roots")));
                }
                roots.push(*root);
            }
        }
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_ipfs::unixfs::hash;

    #[test]
    fn roots_are_read_from_what_goes_by() {
        let cids: Vec<Cid> = (0..3u8).map(|n| hash::cid_of(1, hash::RAW, &[n])).collect();
        let part = |roots: &[Cid]| {
            let mut part = b"--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"x.car\"\r\n\
                Content-Type: application/octet-stream\r\n\r\n"
                .to_vec();
            part.extend(car::header(roots));
            part.extend([0; 5_000]);
            part.extend(b"\r\n");
            part
        };
        let mut form = part(&cids[..2]);
        form.extend(part(&cids[1..]));
        form.extend(b"--b--\r\n");
        let read = |form: &[u8], size: usize| {
            let pieces: Vec<_> = form.chunks(size).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
            pinfold_base::runtime::block_on(roots_of(
                stream::iter(pieces),
                Some("multipart/form-data; boundary=b"),
            ))
        };
        for size in [1, 7, 100_000] {
            assert_eq!(read(&form, size).expect("roots"), cids, "in pieces of {size}");
        }
        read(&form[..form.len() / 2], 100).expect_err("half a form");
    }
}
