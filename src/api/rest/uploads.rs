//! `/uploads`: resumable uploads, using the tus protocol 1.0.0.
//!
//! | | |
//! |---|---|
//! | `POST /uploads` | begins one of `Upload-Length` bytes, with the query of `POST /add`; `Location` names it |
//! | `PATCH /uploads/ID` | sends a piece at `Upload-Offset`; a wrong offset gets 409 and the right one |
//! | `HEAD /uploads/ID` | returns the offset, interrupting any piece in flight |
//! | `GET /uploads/ID` | returns the result of `POST /add`, repeatably; 202 until it is ready |
//! | `DELETE /uploads/ID` | cancels it |
//!
//! An upload is one file, which `Upload-Metadata` may name. With the `Content-Type` of a form it is the body
//! of a `POST /add`, which may hold many.
//!
//! Each piece streams straight into the import that `POST /add` uses, which then waits for the next
//! ([`incoming`]); nothing is staged separately. If a piece is interrupted, the bytes that arrived still
//! count.

mod answer;
mod incoming;
mod table;

pub(crate) use table::Uploads;

use super::add::{add_options, reply, upload};
use super::{no_content, Rest, RestCall};
use crate::http::middleware::{self, RoutedApi as _};
use crate::http::{empty, memory, Response};
use bstr::BString;
use data_encoding::BASE64;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use hyper::header::{
    HeaderMap, HeaderName, HeaderValue, CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, LOCATION,
    RETRY_AFTER,
};
use hyper::StatusCode;
use incoming::{ChunkOutcome, Upload, UploadBody};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::{percent, raw, upload::file_name as cleaned};
use pinfold_cluster::{AddPart, PartKind};
use pinfold_ipfs::unixfs::Attributes;
use pinfold_state::tree::MAX_SIZE;
use std::time::Duration;

/// The version of the protocol.
const VERSION: &str = "1.0.0";
const TUS_RESUMABLE: HeaderName = HeaderName::from_static("tus-resumable");
const TUS_VERSION: HeaderName = HeaderName::from_static("tus-version");
const TUS_EXTENSION: HeaderName = HeaderName::from_static("tus-extension");
const UPLOAD_LENGTH: HeaderName = HeaderName::from_static("upload-length");
const UPLOAD_OFFSET: HeaderName = HeaderName::from_static("upload-offset");
const UPLOAD_METADATA: HeaderName = HeaderName::from_static("upload-metadata");
const METHOD_OVERRIDE: HeaderName = HeaderName::from_static("x-http-method-override");
/// How many lines were dropped from the start of a long response.
const OMITTED: HeaderName = HeaderName::from_static("x-omitted-lines");
const PIECE: &str = "application/offset+octet-stream";
/// How long a GET waits for the result; shorter than usual proxy timeouts.
const ANSWER_WAIT: Duration = Duration::from_secs(25);

impl Rest {
    /// Handles all `/uploads` routes.
    pub(super) async fn uploads(&self, method: &str, call: RestCall) -> Result<Response> {
        let id = call.path.get(1).filter(|id| !id.is_empty()).cloned();
        let is_supported_version = call.headers.get(TUS_RESUMABLE).is_none_or(|version| version == VERSION);
        let method_override =
            text(&call.headers, &METHOD_OVERRIDE).filter(|_| method == "POST" && id.is_some());
        let method = if call.head { "HEAD" } else { method_override.unwrap_or(method) }.to_owned();
        let answered = match (method.as_str(), id) {
            ("OPTIONS", _) => Ok(abilities()),
            _ if !is_supported_version => Ok(self.other_version()),
            (_, None) => self.begin_upload(call).await,
            ("PATCH", Some(id)) => self.take_piece(&id, call).await,
            ("DELETE", Some(id)) => self.uploads.end(&id).map(|()| no_content()),
            ("HEAD", Some(id)) => self.upload_offset(&id).await,
            ("GET", Some(id)) => self.upload_answer(&id, &call).await,
            _ => Err(Error::not_found("not found")),
        };
        let mut response = answered.unwrap_or_else(|error| middleware::failure(self, &error));
        response.headers_mut().insert(TUS_RESUMABLE, HeaderValue::from_static(VERSION));
        Ok(response)
    }

    async fn begin_upload(&self, call: RestCall) -> Result<Response> {
        let mut options = add_options(&call.query)?;
        let streamed = call.query.flag("stream-channels", true)?;
        let length = number(&call.headers, &UPLOAD_LENGTH)?;
        let is_form = call.headers.contains_key(CONTENT_TYPE);
        if is_form && length == 0 || !call.body.is_empty() {
            return Err(Error::invalid(
                "an upload starts empty: give its size in Upload-Length, then send the content with PATCH",
            ));
        }
        if length > MAX_SIZE {
            return Err(Error::too_large(format!("an upload can have at most {MAX_SIZE} bytes: split it")));
        }
        let Some(slot) = self.uploads.slot(call.principal.actor()) else {
            let full = "too many uploads in progress: try again in a moment";
            return Ok(self.not_now(&Error::unavailable(full)));
        };
        // The import keeps its buffers between pieces, so it must keep this reservation too.
        let share = call.memory.clone();
        share.reserve(memory::for_upload(length)).await?;
        let (import, pieces) = incoming::channel(length);
        let parts = match is_form {
            true => upload(&call.headers, pieces)?,
            false => {
                let name = file_name(&call.headers)?;
                if options.pin.name.is_empty() && options.replace.is_none() {
                    options.pin.name = raw::shown(&raw::text(&name));
                }
                one_file(name, pieces)
            }
        };
        let adding = async {
            self.direct_upload(&call, &mut options).await?;
            // A form's length includes its framing, so only a bare file is checked against the quota up
            // front.
            if let Some((_, target)) = options.into.as_ref().filter(|_| !is_form) {
                self.files(&call).quota_budget(target)?.take(length)?;
            }
            self.files(&call).add(options, parts).await
        };
        let added = match adding.await {
            Ok(added) => added.inspect(move |_| _ = &share).boxed(),
            Err(error) if matches!(error.kind(), Kind::Unavailable | Kind::NotLeader | Kind::Timeout) => {
                return Ok(self.not_now(&error));
            }
            Err(error) => return Err(error),
        };
        let mut upload = Upload::new(length, streamed, import);
        upload.is_bare = !is_form;
        let id = self.uploads.begin(slot, upload, added)?;
        self.uploads.find(&id)?.confirm().await?;
        let mut response = no_content();
        *response.status_mut() = StatusCode::CREATED;
        // Relative, so that it also works behind a proxy that adds a path prefix.
        let folder = if call.path.len() > 1 { "" } else { "uploads/" };
        let location = HeaderValue::try_from(format!("{folder}{id}"));
        response.headers_mut().insert(LOCATION, location.map_err(|e| Error::internal(e.to_string()))?);
        Ok(response)
    }

    async fn take_piece(&self, id: &str, call: RestCall) -> Result<Response> {
        let upload = self.uploads.find(id)?;
        if call.headers.get(CONTENT_TYPE).is_none_or(|kind| kind != PIECE) {
            let error = Error::invalid(format!("a part of an upload must have the Content-Type {PIECE}"));
            return Ok(self.failed(StatusCode::UNSUPPORTED_MEDIA_TYPE, &error));
        }
        let from = number(&call.headers, &UPLOAD_OFFSET)?;
        let announced = match call.headers.contains_key(CONTENT_LENGTH) {
            true => number(&call.headers, &CONTENT_LENGTH)?,
            false => 0,
        };
        let taken = upload.take(from, announced, call.body).await?;
        upload.confirm().await?;
        let mut response = match taken {
            ChunkOutcome::Whole => no_content(),
            ChunkOutcome::Elsewhere => self.conflict(format!(
                "the upload continues at byte {}, not at {from}: send the rest from there",
                upload.offset()
            )),
            ChunkOutcome::GaveWay => {
                self.conflict("another request is already sending this upload".to_owned())
            }
            ChunkOutcome::Broken(error) => self.failed(StatusCode::REQUEST_TIMEOUT, &error),
        };
        response.headers_mut().insert(UPLOAD_OFFSET, upload.offset().into());
        Ok(response)
    }

    async fn upload_offset(&self, id: &str) -> Result<Response> {
        let upload = self.uploads.find(id)?;
        upload.settle().await;
        upload.confirm().await?;
        let mut response = Response::new(empty());
        let headers = response.headers_mut();
        headers.insert(UPLOAD_OFFSET, upload.offset().into());
        headers.insert(UPLOAD_LENGTH, upload.length().into());
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok(response)
    }

    async fn upload_answer(&self, id: &str, call: &RestCall) -> Result<Response> {
        let upload = self.uploads.find(id)?;
        let Some(answer) = upload.answer(ANSWER_WAIT).await else {
            let (offset, length) = (upload.offset(), upload.length());
            let mut response = if offset < length {
                self.conflict(format!("{offset} of {length} bytes have arrived: send the rest first"))
            } else {
                let mut response = no_content();
                *response.status_mut() = StatusCode::ACCEPTED;
                response
            };
            response.headers_mut().insert(UPLOAD_OFFSET, offset.into());
            return Ok(response);
        };
        call.memory.reserve(answer.bytes()).await?;
        let mut response = reply(answer.lines(), upload.is_streamed()).await?;
        let headers = response.headers_mut();
        headers.remove(CONNECTION);
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if answer.omitted() > 0 {
            headers.insert(OMITTED, answer.omitted().into());
        }
        Ok(response)
    }

    /// A 503 that tells the client to retry.
    fn not_now(&self, error: &Error) -> Response {
        let mut response = self.failed(StatusCode::SERVICE_UNAVAILABLE, error);
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("5"));
        response
    }

    fn conflict(&self, message: String) -> Response {
        self.failed(StatusCode::CONFLICT, &Error::conflict(message))
    }

    fn other_version(&self) -> Response {
        let error =
            Error::version(format!("resumable uploads require version {VERSION} of the tus protocol"));
        let mut response = self.failed(StatusCode::PRECONDITION_FAILED, &error);
        response.headers_mut().insert(TUS_VERSION, HeaderValue::from_static(VERSION));
        response
    }
}

fn abilities() -> Response {
    let mut response = no_content();
    response.headers_mut().insert(TUS_VERSION, HeaderValue::from_static(VERSION));
    response.headers_mut().insert(TUS_EXTENSION, HeaderValue::from_static("creation,termination"));
    response
}

fn text<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Option<&'h str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// The name of a file in `Upload-Metadata`, pairs of a key and a value in base64; empty when it says none.
fn file_name(headers: &HeaderMap) -> Result<BString> {
    let pairs = text(headers, &UPLOAD_METADATA).unwrap_or_default().split(',');
    let value = |key: &str| {
        pairs.clone().find_map(|pair| pair.trim().split_once(' ').filter(|(known, _)| *known == key))
    };
    let Some((key, value)) = value("filename").or_else(|| value("name")) else {
        return Ok(BString::default());
    };
    let name = BASE64.decode(value.trim().as_bytes()).map_err(|_| {
        Error::invalid(format!("the header {UPLOAD_METADATA} has a {key} that is not in base64"))
    })?;
    cleaned(percent::encode(&name).as_bytes())
}

/// Wraps a bare file as the parts of an upload.
fn one_file(path: BString, content: UploadBody) -> BoxStream<'static, Result<AddPart>> {
    let begin = AddPart::Begin { path, kind: PartKind::File, attributes: Attributes::default() };
    stream::once(std::future::ready(Ok(begin))).chain(content.map_ok(AddPart::Data)).boxed()
}

/// Parses a required numeric header.
fn number(headers: &HeaderMap, name: &HeaderName) -> Result<u64> {
    let text = text(headers, name);
    // `parse` alone would accept a leading `+`.
    let digits = text.filter(|text| text.bytes().all(|b| b.is_ascii_digit()));
    digits.and_then(|digits| digits.parse().ok()).ok_or_else(|| {
        Error::invalid(format!("the header {name} must be a number of bytes, not \"{}\"", text.unwrap_or("")))
    })
}
