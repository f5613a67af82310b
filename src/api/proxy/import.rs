//! `dag/import` with a daemon behind the proxy: the daemon stores, the cluster pins the roots.
//!
//! The daemon is told not to pin (its own pins are not the cluster's), and then it does not name the roots either. So they
//! are read from the archives' heads while these go by; nothing else of them is looked at. As with Kubo, a root is pinned
//! only when all of it is there: the cluster would look for the rest for ever.
//!
//! It must never: hold an archive, or hold one up for longer than the daemon does.

use super::forward::Upstream;
use super::node::archive::{Line, Root, MAX_ROOTS};
use super::node::upload::Files;
use super::put::{with_option, JsonLines};
use super::{responses, Proxy, ProxyBackend, ProxyCall};
use crate::http::stream::{ndjson, OnSuccess};
use crate::http::Response;
use bytes::Bytes;
use cid::Cid;
use futures::{stream, Stream, StreamExt};
use hyper::header::CONTENT_TYPE;
use hyper::StatusCode;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_cluster::files::PinView;
use pinfold_ipfs::car;
use serde_json::Value;
use smol::lock::RwLockReadGuardArc;
use std::sync::Arc;

/// Pieces of the upload that the daemon may have before the heads were looked for in them.
const PIECES_AHEAD: usize = 16;
/// Most lines that a daemon says about an import, besides the roots: one, the totals.
const MAX_WORDS: usize = 16;

impl Proxy {
    pub(super) async fn import(&self, call: ProxyCall) -> Result<Response> {
        let ProxyBackend::Kubo(kubo, _) = &self.origin else {
            return Ok(self.forward_to_node(call.into_request()?).await);
        };
        let pins = self.files(&call).pins()?;
        let turn = pins.hold_collections()?;
        let ProxyCall { mut parts, body, .. } = call;
        parts.uri = with_option(&parts.uri, "pin-roots", "false")?;
        // The daemon's lines are read here.
        parts.uri = with_option(&parts.uri, "encoding", "json")?;
        let content_type = parts.headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok()).map(str::to_owned);
        let (copy, passing) = async_channel::bounded::<Bytes>(PIECES_AHEAD);
        let roots =
            runtime::spawn(async move { roots_of(passing.map(Ok).boxed(), content_type.as_deref()).await });
        let body = body.then(move |piece| {
            let copy = copy.clone();
            async move {
                if let Ok(piece) = &piece {
                    // Whoever looked for heads may have seen enough.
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
        let import = DagImport {
            upstream: Some((JsonLines::of(response.into_body()), roots)),
            roots: Vec::new(),
            words: Vec::new(),
            kubo: kubo.clone(),
            pins,
            _turn: turn,
        };
        let lines = stream::try_unfold(import, |mut import| async move {
            Ok::<_, Error>(import.next().await?.map(|line| (line, import)))
        });
        Ok(responses::streamed(ndjson(lines.boxed(), OnSuccess::NoTrailer).await?))
    }
}

/// An import under way: first the daemon's answer, then root by root, then what the daemon said.
struct DagImport {
    upstream: Option<(JsonLines, smol::Task<Result<Vec<Cid>>>)>,
    /// Both are taken from the end.
    roots: Vec<Cid>,
    words: Vec<Value>,
    kubo: Arc<Upstream>,
    pins: PinView,
    /// Keeps what is to be pinned from collections until it is.
    _turn: RwLockReadGuardArc<()>,
}

impl DagImport {
    async fn next(&mut self) -> Result<Option<Value>> {
        if let Some((mut lines, roots)) = self.upstream.take() {
            while let Some(line) = lines.next().await? {
                if self.words.len() < MAX_WORDS {
                    self.words.push(line);
                }
            }
            self.roots = roots.await?;
            self.roots.reverse();
            self.words.reverse();
        }
        if let Some(root) = self.roots.pop() {
            let pinned = pin(&self.kubo, &self.pins, &root).await;
            let line = serde_json::to_value(Line::Root(Root::new(&root, pinned)));
            return line.map(Some).map_err(|e| Error::internal(format!("cannot report a root: {e}")));
        }
        Ok(self.words.pop())
    }
}

/// Pins a root in the cluster, if the daemon has all of it.
async fn pin(kubo: &Upstream, pins: &PinView, root: &Cid) -> Result<()> {
    let response = kubo.post(format!("/api/v0/dag/stat?arg={root}&progress=false&offline=true")).await?;
    let whole = response.status() == StatusCode::OK;
    let mut lines = JsonLines::of(response.into_body());
    while let Some(upstream) = lines.next().await? {
        if !whole {
            return Err(Error::ipfs(upstream["Message"].as_str().unwrap_or("some blocks are missing")));
        }
    }
    pins.pin_what_came_here(*root).await.map(drop)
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
