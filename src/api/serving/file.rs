//! Streams a file, or a range of it, at the client's pace.

use super::blocks::BlockReader;
use super::{gathered, media};
use crate::http::{full, streamed, Response, ResponseBody};
use bytes::Bytes;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt};
use hyper::header::{self as names, HeaderValue};
use hyper::StatusCode;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_ipfs::unixfs::{self, READ_AHEAD};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;
use std::time::Duration;

/// Blocks that all downloads together may have fetched ahead of their clients.
const AHEAD: usize = 32;
/// How long a range request waits for the start of the file, which is needed only to sniff its type.
const SNIFF_TIMEOUT: Duration = Duration::from_millis(250);

/// Files that are being sent now.
static DOWNLOADS: AtomicUsize = AtomicUsize::new(0);

/// Counts a download while it lasts.
struct DownloadGuard;

impl Drop for DownloadGuard {
    fn drop(&mut self) {
        DOWNLOADS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A body of all `size` bytes or of a range of them, with the headers that say so.
fn part(body: ResponseBody, range: Option<Range<u64>>, size: u64) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(names::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    if size == 0 {
        // The server sets every other `Content-Length` itself, even for HEAD.
        headers.insert(names::CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    if let Some(range) = range {
        let text = format!("bytes {}-{}/{size}", range.start, range.end - 1);
        headers.extend(HeaderValue::try_from(text).ok().map(|value| (names::CONTENT_RANGE, value)));
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    response
}

/// A response with bytes that are already in memory, or a range of them.
pub(crate) fn bytes(data: Bytes, range: Option<Range<u64>>) -> Response {
    let size = data.len() as u64;
    let wanted = range.as_ref().map(|range| data.slice(range.start as usize..range.end as usize));
    part(full(wanted.unwrap_or(data)), range, size)
}

pub(crate) struct ServedFile {
    pub(crate) blocks: Arc<BlockReader>,
    pub(crate) cid: Cid,
    pub(crate) size: u64,
}

impl ServedFile {
    /// Sends the file or a range of it; with `head`, only the headers.
    pub(crate) async fn send(&self, range: Option<Range<u64>>, head: bool) -> Result<Response> {
        let wanted = range.clone().unwrap_or(0..self.size);
        let length = wanted.end - wanted.start;
        let body = match head || length == 0 {
            true => streamed(stream::pending(), Some(length)),
            false => streamed(self.download(wanted).await?, Some(length)),
        };
        Ok(part(body, range, self.size))
    }

    /// Read-ahead shrinks as the number of downloads grows, since a slow client keeps those blocks in memory.
    async fn download(&self, range: Range<u64>) -> Result<BoxStream<'static, Result<Bytes>>> {
        let others = DOWNLOADS.fetch_add(1, Ordering::Relaxed);
        let download = DownloadGuard;
        let ahead = (AHEAD / (others + 1)).clamp(1, READ_AHEAD);
        let bytes = unixfs::cat_ahead(self.blocks.clone(), self.cid, Some(range), ahead).await?;
        let bytes = self.blocks.begin(bytes).await?;
        Ok(bytes
            .map(move |piece| {
                let _ = &download;
                piece
            })
            .boxed())
    }

    /// Sniffs the media type from the first bytes.
    pub(crate) async fn media(&self, range: Option<&Range<u64>>) -> Result<String> {
        let beginning = async {
            let head = Some(0..media::HEAD);
            gathered(unixfs::cat_ahead(self.blocks.clone(), self.cid, head, 1).await?).await
        };
        let beginning = match range {
            Some(range) if range.start > 0 => match runtime::timeout(SNIFF_TIMEOUT, "", beginning).await {
                Ok(beginning) => beginning,
                Err(_) => return Ok(media::UNKNOWN.into()),
            },
            _ => beginning.await?,
        };
        Ok(media::by_content(&beginning, self.size <= media::HEAD))
    }
}
