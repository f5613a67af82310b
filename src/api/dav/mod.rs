//! The network drive: WebDAV class 1 and 2 (RFC 4918) on the file tree, at `/dav` of the REST API.
//!
//! | file | contents |
//! |---|---|
//! | `changes` | PUT, MKCOL, DELETE, COPY, MOVE |
//! | `checksums` | the checksums of a PUT |
//! | `properties` | PROPFIND, PROPPATCH |
//! | `locks` | LOCK, UNLOCK |
//! | `conditions` | the `If` headers, and the locks that block a write |
//! | `xml` | size-limited parsing of requests, and escaping for responses |
//!
//! It must never: delete a destination before its replacement is committed, or send a weak ETag.

mod changes;
mod checksums;
mod conditions;
mod locks;
mod properties;
mod xml;

pub(super) use properties::of_server;

use super::serving::blocks::BlockReader;
use super::serving::entries;
use crate::http::memory;
use crate::http::middleware::Call;
use crate::http::query::decode;
use crate::http::{full, Response};
use hyper::header::{HeaderName, HeaderValue};
use hyper::StatusCode;
use pinfold_base::error::{Error, Kind};
use pinfold_base::input::path::TreePath;
use pinfold_files::Files;

const DRIVE: &str = "/dav";
const METHODS: &str = "OPTIONS, GET, HEAD, PUT, DELETE, MKCOL, COPY, MOVE, PROPFIND, PROPPATCH, LOCK, UNLOCK";
const TEXT: &str = "text/plain; charset=utf-8";

struct DavCall {
    files: Files,
    call: Call,
    path: TreePath,
    /// The drive's path as the client sees it, which behind a proxy has a prefix.
    root: String,
}

/// Why a request fails: clients act on the status, people read the message.
struct DavError(StatusCode, String);

type DavResult<T = Response> = Result<T, DavError>;

fn refuse<T>(status: StatusCode, why: &str) -> DavResult<T> {
    Err(DavError(status, why.to_owned()))
}

impl From<Error> for DavError {
    fn from(error: Error) -> DavError {
        let status = match error.kind() {
            Kind::TooLarge => StatusCode::INSUFFICIENT_STORAGE,
            kind => super::precise_status(kind),
        };
        DavError(status, error.message().to_owned())
    }
}

fn response(status: StatusCode, headers: &[(&'static str, &str)], body: String) -> Response {
    let mut response = Response::new(full(body));
    *response.status_mut() = status;
    let header = |(name, text): &(&'static str, &str)| {
        Some((HeaderName::from_static(name), HeaderValue::from_str(text).ok()?))
    };
    response.headers_mut().extend(headers.iter().filter(|(_, text)| !text.is_empty()).filter_map(header));
    response
}

pub(super) fn options() -> Response {
    response(StatusCode::OK, &[("dav", "1, 2"), ("ms-author-via", "DAV"), ("allow", METHODS)], String::new())
}

pub(super) async fn answer(method: &str, files: Files, call: Call) -> Response {
    let answering = async {
        let root = format!("{}{DRIVE}", call.prefix()?);
        let dav = DavCall { files, path: TreePath::of(call.path.iter().skip(1))?, root, call };
        if !["GET", "PROPFIND"].contains(&method) {
            dav.files.prepare().await?;
        }
        if method == "COPY" {
            let files = dav.files.find(&dav.path)?.map_or(0, |source| source.node.files());
            dav.call.memory.reserve(memory::for_copy(files)).await?;
        }
        match method {
            "GET" => dav.get().await,
            "PROPFIND" => dav.find_properties().await,
            "PROPPATCH" => dav.patch_properties().await,
            "PUT" => Box::pin(dav.put()).await,
            "MKCOL" => dav.make_folder().await,
            "DELETE" => dav.delete().await,
            "COPY" | "MOVE" => Box::pin(dav.transfer(method == "MOVE")).await,
            "LOCK" => Box::pin(dav.lock()).await,
            _ => dav.unlock().await,
        }
    };
    Box::pin(answering).await.unwrap_or_else(|DavError(status, why)| {
        let allow = if status == StatusCode::METHOD_NOT_ALLOWED { METHODS } else { "" };
        // Explorer would remember a 404 for a minute.
        let headers = [
            ("content-type", TEXT),
            ("x-content-type-options", "nosniff"),
            ("cache-control", "no-store"),
            ("allow", allow),
        ];
        response(status, &headers, why + "\n")
    })
}

impl DavCall {
    async fn get(self) -> DavResult {
        let node = self.files.get(&self.path)?.node;
        if node.is_folder() {
            let hint = "This is a network drive: connect to this address with a file manager or another WebDAV client.\n";
            return Ok(response(StatusCode::OK, &[("content-type", TEXT)], hint.into()));
        }
        Ok(entries::send(BlockReader::of_entry(&self.files, &node, &self.call.memory)?, &node, &self.call)
            .await?)
    }

    /// The `Depth` header; `None` is infinity, which is also the default.
    fn depth(&self) -> DavResult<Option<u8>> {
        // Office appends ",noroot".
        match self
            .call
            .header("depth")
            .and_then(|depth| depth.split(',').next())
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            None | Some("infinity") => Ok(None),
            Some("0") => Ok(Some(0)),
            Some("1") => Ok(Some(1)),
            Some(_) => refuse(StatusCode::BAD_REQUEST, "the Depth header must be 0, 1 or infinity"),
        }
    }

    /// The path that a URL in a header names. Its host is ignored, since a proxy may have changed ours.
    fn path_of(&self, url: &str) -> DavResult<TreePath> {
        let path = match url.split_once("://").filter(|_| !url.starts_with('/')) {
            Some((_, rest)) => rest.find('/').map_or("", |start| &rest[start..]),
            None => url,
        };
        let below =
            |root: &str| path.strip_prefix(root).filter(|rest| rest.is_empty() || rest.starts_with('/'));
        // Some proxies take their prefix out of these headers too.
        let Some(inside) = below(&self.root).or_else(|| below(DRIVE)) else {
            let why = format!(
            "the destination is not on this drive: its path must start with {}; a proxy that adds to that path must \
             send X-Forwarded-Prefix",
            self.root
        );
            return refuse(StatusCode::BAD_GATEWAY, &why);
        };
        let words: Option<Vec<String>> = inside.split('/').map(|word| decode(word, false)).collect();
        Ok(TreePath::of(
            words.ok_or_else(|| Error::invalid("the destination is not valid percent-encoding"))?,
        )?)
    }
}
