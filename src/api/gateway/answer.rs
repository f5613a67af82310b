//! Serves a content path as a file, a directory page or blocks, with the matching cache headers.

use super::absent::VisibleBlocks;
use super::page::{self, LinkBase};
use super::path::{follow, GatewayPath, ResolvedNode};
use super::redirects::{self, RuleMatch};
use super::{clean, escape, header, text, Gateway, GatewayError};
use crate::http::memory::RequestMemory;
use crate::http::recheck::while_readable;
use crate::http::{empty, full, streamed, Response, ResponseBody};
use crate::precise_status;
use crate::query::Query;
use crate::serving::blocks::BlockReader;
use crate::serving::conditions::{judge, wanted, ConditionOutcome};
use crate::serving::file::{bytes, ServedFile};
use crate::serving::form::{CarOptions, DagScope, FormatRequest, ResponseFormat};
use crate::serving::name::{disposition, given};
use crate::serving::preview::Picture;
use crate::serving::tar::{GetterSource, TarWriter};
use crate::serving::{car, gathered, media};
use bstr::{BStr, ByteSlice as _};
use bytes::Bytes;
use cid::Cid;
use futures::stream::StreamExt;
use hyper::header::{self as names, HeaderMap, HeaderValue};
use hyper::StatusCode;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::{percent, raw};
use pinfold_base::runtime::boxed;
use pinfold_files::{Files, PictureOwner, ReadExtent};
use pinfold_ipfs::unixfs::hash::{CBOR, DAG_CBOR, DAG_JSON, DAG_PB, JSON, RAW};
use pinfold_ipfs::unixfs::{self, BlockGetter, Node};
use pinfold_ipfs::Ipfs;
use std::sync::Arc;

const CACHE_FOREVER: &str = "public, max-age=29030400, immutable";
/// For generated content, which may differ between pinfold versions.
const CACHE_ONE_WEEK: &str = "public, max-age=604800, stale-while-revalidate=2678400";
/// The CSP for pages on a shared origin: they may run scripts, but not act as that origin.
const SANDBOX: &str = "sandbox allow-downloads allow-forms allow-modals allow-popups allow-scripts";
/// The CSP for our own pages, which have no scripts.
const OWN_PAGE_CSP: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src 'self' data:; base-uri 'none'; form-action 'none'";

#[derive(Clone)]
pub(super) struct GatewayRequest<'r> {
    pub(super) path: GatewayPath,
    /// The percent-decoded path of the URL.
    pub(super) address: String,
    pub(super) query: &'r Query,
    pub(super) raw_query: Option<&'r str>,
    pub(super) headers: &'r HeaderMap,
    /// Whether this is a HEAD request.
    pub(super) head: bool,
    /// The gateway's host if the content has an origin of its own; `None` if the origin is shared.
    pub(super) origin: Option<String>,
}

/// The content to serve, and the requested format.
struct ResolvedContent<'r> {
    files: &'r Files,
    request: &'r GatewayRequest<'r>,
    /// Whether paths below the root can lead to private files.
    is_guarded: bool,
    requested: FormatRequest,
    blocks: Arc<BlockReader>,
    /// Reads only locally stored blocks.
    local: Arc<BlockReader>,
    found: ResolvedNode,
}

enum BlockSource {
    Public(Arc<dyn BlockGetter>),
    Node(Arc<dyn Ipfs>),
    /// See [`VisibleBlocks`].
    Visible,
}

impl Gateway {
    pub(super) async fn content(
        &self,
        files: &Files,
        memory: &RequestMemory,
        request: &GatewayRequest<'_>,
    ) -> Result<Response, GatewayError> {
        let root = request.path.root;
        if self.is_public {
            let blocks = self.cluster.network().public_blocks(&root).await?;
            return self.serve_from(BlockSource::Public(blocks), files, memory, request).await;
        }
        let served = match files.ipfs_for(&[root.to_string()]).await {
            Ok(ipfs) => self.serve_from(BlockSource::Node(ipfs), files, memory, request).await,
            Err(error) => Err(error.into()),
        };
        match served {
            Err(error) if error.status == StatusCode::FORBIDDEN && files.principal().is_anonymous() => {
                self.serve_from(BlockSource::Visible, files, memory, request).await
            }
            served => served,
        }
    }

    #[boxed]
    async fn serve_from(
        &self,
        source: BlockSource,
        files: &Files,
        memory: &RequestMemory,
        request: &GatewayRequest<'_>,
    ) -> Result<Response, GatewayError> {
        let reader = |fetch| match &source {
            BlockSource::Public(blocks) => Ok(blocks.clone()),
            BlockSource::Node(ipfs) => ipfs.block_reader(fetch),
            BlockSource::Visible => Ok(Arc::new(VisibleBlocks { files: files.clone(), fetch }) as _),
        };
        let reads_any_block = matches!(source, BlockSource::Node(_));
        let is_guarded = reads_any_block && files.guards_below(&request.path.root).await?;
        let requested = FormatRequest::of(request.query, request.headers);
        let cached = request.headers.get(names::CACHE_CONTROL).and_then(|value| value.to_str().ok());
        let only_here = cached.is_some_and(|value| value.contains("only-if-cached"));
        let blocks = BlockReader::of(reader(self.fetch && !only_here)?, self.limit, memory);
        if only_here && blocks.get(&request.path.root).await.is_err() {
            let text = format!("{:?} not in local datastore", request.path.to_string());
            return Err(GatewayError::new(StatusCode::PRECONDITION_FAILED, &text));
        }
        let local = BlockReader::of(reader(false)?, self.limit, memory);
        let response = match follow(blocks.clone(), &request.path).await {
            Ok(found) => {
                ResolvedContent { files, is_guarded, request, requested, blocks, local, found }.answer().await
            }
            Err(error)
                if error.kind() == Kind::NotFound && request.origin.is_some() && requested.form.is_none() =>
            {
                let redirected = redirected(files, is_guarded, request, &blocks, local).await?;
                redirected.ok_or_else(|| unresolved(&request.path, &error))
            }
            Err(error) => Err(unresolved(&request.path, &error)),
        }?;
        Ok(while_readable(
            response,
            files.clone(),
            Vec::from_iter(reads_any_block.then(|| request.path.root.to_string())),
        )?)
    }
}

/// Applies the site's `_redirects` rules to a path that does not exist.
async fn redirected(
    files: &Files,
    is_guarded: bool,
    request: &GatewayRequest<'_>,
    blocks: &Arc<BlockReader>,
    local: Arc<BlockReader>,
) -> Result<Option<Response>, GatewayError> {
    let rules = request.path.sibling(&format!("/{}", redirects::FILE))?;
    let Ok(found) = follow(blocks.clone(), &rules).await else { return Ok(None) };
    let node = Node::load(&**blocks, &found.cid).await?;
    if node.size() > redirects::MAX_FILE {
        return Err(redirects::too_large().into());
    }
    let file = gathered(unixfs::cat(blocks.clone(), found.cid, None).await?).await?;
    let (status, path) = match redirects::find(&file, &request.path.below(), request.raw_query)? {
        None => return Ok(None),
        Some(RuleMatch::Elsewhere(status, address)) => return Ok(Some(moved(status, &address))),
        Some(RuleMatch::Content(status, path)) => (status, path),
    };
    let resolve = |target: String| async move {
        let path = request.path.sibling(&target)?;
        let found = follow(blocks.clone(), &path).await.map_err(|error| unresolved(&path, &error))?;
        Ok::<_, GatewayError>((path, found))
    };
    let (path, found) = match resolve(path.clone()).await {
        // Kubo treats a percent sign in a target as a literal part of the name.
        Err(error) if error.status.is_client_error() && path.contains('%') => {
            resolve(path.replace('%', "%25")).await.map_err(|_| error)?
        }
        resolved => resolved?,
    };
    // With a trailing slash, a folder is served at the requested URL instead of causing a redirect.
    let address = format!("{}/", path.below().trim_end_matches('/'));
    // An error page is sent whole: the request's range and conditions were meant for the missing resource.
    let no_conditions = HeaderMap::new();
    let headers = if status == StatusCode::OK { request.headers } else { &no_conditions };
    let request = GatewayRequest { path, address, headers, ..request.clone() };
    let mut response = ResolvedContent {
        files,
        is_guarded,
        request: &request,
        requested: FormatRequest::default(),
        blocks: blocks.clone(),
        local,
        found,
    }
    .answer()
    .await?;
    if response.status() == StatusCode::OK {
        *response.status_mut() = status;
    }
    Ok(Some(response))
}

impl GatewayRequest<'_> {
    fn is_download(&self) -> bool {
        self.query.get("download") == Some("true")
    }

    /// The `Content-Disposition` header; `download=true` forces an attachment.
    fn disposition(&self, kind: &str, name: &str) -> HeaderValue {
        disposition(if self.is_download() { "attachment" } else { kind }, name)
    }

    /// The request's path, escaped for a header. Decoding may have put two slashes in front, which would name
    /// another host.
    fn location(&self) -> String {
        escape::path(clean(&self.address).as_ref().unwrap_or(&self.address))
    }

    /// Redirects to the URL with a trailing slash, so that relative links resolve correctly.
    fn with_slash(&self) -> Response {
        let query = self.raw_query.map(|query| format!("?{query}")).unwrap_or_default();
        moved(StatusCode::MOVED_PERMANENTLY, &format!("{}/{query}", self.location().trim_end_matches('/')))
    }

    fn links(&self) -> LinkBase {
        let here = self.address.split('/').filter(|name| !name.is_empty());
        let here: String = here.map(|name| format!("/{}", percent::encode(&raw::bytes(name)))).collect();
        let gateway_host = self.origin.as_ref().map(|host| format!("//{host}")).unwrap_or_default();
        LinkBase { here, gateway_host }
    }
}

impl ResolvedContent<'_> {
    async fn check_read(&self, from: Cid, found: Cid, extent: ReadExtent) -> Result<()> {
        if self.is_guarded {
            self.files.check_read(from, found, extent).await?;
        }
        Ok(())
    }

    /// The path has been checked before the format was chosen.
    async fn check_archive(&self) -> Result<()> {
        self.check_read(self.found.cid, self.found.cid, ReadExtent::Archive { asks_boards: true }).await
    }

    async fn answer(&self) -> Result<Response, GatewayError> {
        let (request, found) = (self.request, &self.found);
        self.check_read(request.path.root, found.cid, ReadExtent::Entry).await?;
        if !found.rest.is_empty() {
            let path = request.path.to_string();
            let inside: String = found.rest.iter().map(|name| format!("/{}", name.to_str_lossy())).collect();
            let text = format!(
                "{inside:?} of {path:?} could not be returned: reading IPLD Kinds other than Links (CBOR Tag 42) is not \
                 implemented: try reading {:?} instead",
                path.trim_end_matches('/').strip_suffix(&inside).unwrap_or(&path)
            );
            return Err(GatewayError::new(StatusCode::NOT_IMPLEMENTED, &text));
        }
        let mut response = self.in_form().await?;
        if let Some(location) = &self.requested.location {
            let location = format!("{}?{location}", request.location());
            response.headers_mut().insert(names::CONTENT_LOCATION, header(&location));
        }
        let roots: Vec<String> = found.roots.iter().map(Cid::to_string).collect();
        response.headers_mut().insert("x-ipfs-roots", header(&roots.join(",")));
        Ok(response)
    }

    async fn in_form(&self) -> Result<Response, GatewayError> {
        let bad = |text: &str| Err(GatewayError::new(StatusCode::BAD_REQUEST, text));
        let (cid, is_file) = (self.found.cid, [DAG_PB, RAW].contains(&self.found.cid.codec()));
        match self.requested.form {
            _ if is_file && self.request.query.get("format") == Some("preview") => {
                let size = Node::load(&*self.blocks, &cid).await?.size();
                let owner = PictureOwner::Pin(self.request.path.root);
                let picture = Picture { files: self.files, blocks: self.blocks.clone(), cid, size, owner };
                let mut response = Box::pin(picture.preview()).await?;
                response.headers_mut().insert(names::CACHE_CONTROL, header(CACHE_ONE_WEEK));
                Ok(response)
            }
            Some(ResponseFormat::Raw) => {
                let block = self.blocks.get(&cid).await?;
                self.whole(
                    block,
                    ResponseFormat::Raw.media(),
                    &format!("\"{cid}.raw\""),
                    ("attachment", "bin"),
                )
            }
            Some(ResponseFormat::Car) => self.car().await,
            Some(ResponseFormat::Tar) => self.tar().await,
            Some(ResponseFormat::IpnsRecord) => bad(&format!("{} is not an IPNS link", self.request.path)),
            Some(ResponseFormat::Unknown) => bad("unsupported response format requested"),
            Some(form @ (ResponseFormat::DagJson | ResponseFormat::DagCbor)) if is_file => {
                Err(codec_mismatch(form, &cid))
            }
            _ if is_file => self.file_or_folder().await,
            _ => self.codec().await,
        }
    }

    async fn file_or_folder(&self) -> Result<Response, GatewayError> {
        let (request, cid) = (self.request, self.found.cid);
        let block = self.blocks.get(&cid).await?;
        let node = Node::read(&cid, block.clone())?;
        if !matches!(node, Node::Directory(_) | Node::Shard(..)) {
            return self.file(cid, node, &format!("\"{cid}\""), request.path.last()).await;
        }
        // `go get` expects the page at the module's exact URL.
        if !request.address.ends_with('/') && request.query.get("go-get") != Some("1") {
            return Ok(request.with_slash());
        }
        match unixfs::child(&*self.blocks, &cid, node, b"index.html".into()).await {
            Ok(index) => {
                self.check_read(self.found.cid, index, ReadExtent::Entry).await?;
                let node = Node::load(&*self.blocks, &index).await?;
                self.file(index, node, &format!("\"{cid}\""), Some("index.html".into())).await
            }
            Err(error) if error.kind() == Kind::NotFound => {
                let folder = Node::read(&cid, block)?;
                let tag = format!("\"DirIndex-{}_CID-{cid}\"", pinfold_base::VERSION);
                if let Err(outcome) = judge(request.headers, &[&tag, &format!("\"{cid}\"")]) {
                    return Ok(outcome.response(&tag, CACHE_ONE_WEEK));
                }
                let body = match request.head {
                    true => empty(),
                    false => {
                        let entries = unixfs::links(self.blocks.clone(), folder);
                        let entries = self.blocks.begin(entries).await?;
                        streamed(
                            page::folder(&request.path, request.links(), entries, self.local.clone()),
                            None,
                        )
                    }
                };
                Ok(own_page(body, &tag, CACHE_ONE_WEEK))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Serves a file or a symbolic link with the given ETag and name.
    async fn file(
        &self,
        cid: Cid,
        node: Node,
        tag: &str,
        name: Option<&BStr>,
    ) -> Result<Response, GatewayError> {
        let request = self.request;
        let given = given(request.query);
        let size = match &node {
            Node::Symlink(target) => target.len() as u64,
            file => file.size(),
        };
        let range = match wanted(request.headers, tag, size) {
            Ok(range) => range,
            Err(outcome) => return Ok(condition_response(outcome, tag)),
        };
        let (response, media) = if let Node::Symlink(target) = node {
            (bytes(Bytes::from(Vec::from(target)), range), "inode/symlink".to_owned())
        } else {
            let file = ServedFile { blocks: self.blocks.clone(), cid, size };
            let name = given.as_deref().map(BStr::new).or(name);
            let media = match name.and_then(|name| media::by_name(name)) {
                Some(media) => media,
                None => file.media(range.as_ref()).await?,
            };
            (file.send(range, request.head).await?, media)
        };
        let mut response = labelled(response, &media, tag, CACHE_FOREVER);
        if let Some(name) = given {
            response.headers_mut().insert(names::CONTENT_DISPOSITION, request.disposition("inline", &name));
        }
        if request.origin.is_none() && media::is_active(&media) {
            response.headers_mut().insert(names::CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX));
        }
        Ok(response)
    }

    /// Serves a single block unchanged.
    fn whole(
        &self,
        block: Bytes,
        media: &str,
        tag: &str,
        (kind, extension): (&str, &str),
    ) -> Result<Response, GatewayError> {
        let range = match wanted(self.request.headers, tag, block.len() as u64) {
            Ok(range) => range,
            Err(outcome) => return Ok(condition_response(outcome, tag)),
        };
        let mut response = labelled(bytes(block, range), media, tag, CACHE_FOREVER);
        self.attached(&mut response, kind, &format!("{}.{extension}", self.found.cid));
        Ok(response)
    }

    /// Sets the file name, and keeps browsers from sniffing the response as HTML.
    fn attached(&self, response: &mut Response, kind: &str, name: &str) {
        let name = given(self.request.query).unwrap_or_else(|| name.to_owned());
        let headers = response.headers_mut();
        headers.insert(names::CONTENT_DISPOSITION, self.request.disposition(kind, &name));
        headers.insert(names::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }

    async fn car(&self) -> Result<Response, GatewayError> {
        let (request, found) = (self.request, &self.found);
        let requested = CarOptions::of(request.query, &self.requested)?;
        let options = format!("{} {requested:?}", request.path);
        let tag = format!("W/\"{}.car.{:08x}\"", request.path.root, crc32fast::hash(options.as_bytes()));
        if let Err(outcome) = judge(request.headers, &[&tag]) {
            return Ok(outcome.response(&tag, CACHE_FOREVER));
        }
        let body = match request.head {
            true => empty(),
            false => {
                if requested.scope == DagScope::All {
                    self.check_archive().await?;
                }
                let archive = car::archive(self.blocks.clone(), found.cid, &found.proof, &requested).await?;
                streamed(archive, None)
            }
        };
        let mut response = labelled(Response::new(body), &requested.media(), &tag, CACHE_FOREVER);
        response.headers_mut().insert(names::ACCEPT_RANGES, HeaderValue::from_static("none"));
        self.attached(&mut response, "attachment", &format!("{}.car", request.path.joined()));
        Ok(response)
    }

    async fn tar(&self) -> Result<Response, GatewayError> {
        let cid = self.found.cid;
        let tag = format!("W/\"{cid}.x-tar\"");
        if let Err(outcome) = judge(self.request.headers, &[&tag]) {
            return Ok(outcome.response(&tag, CACHE_FOREVER));
        }
        let (entry, entries) = unixfs::ls(self.blocks.clone(), cid).await?;
        let body = match self.request.head {
            true => empty(),
            false => {
                self.check_archive().await?;
                let source = Arc::new(GetterSource(self.blocks.clone()));
                let archive = TarWriter::new(source, cid.to_string().into(), 0, entry).with_entries(entries);
                streamed(self.blocks.begin(archive.into_stream().boxed()).await?, None)
            }
        };
        let mut response = labelled(Response::new(body), ResponseFormat::Tar.media(), &tag, CACHE_FOREVER);
        self.attached(&mut response, "attachment", &format!("{cid}.tar"));
        Ok(response)
    }

    /// Serves a block that is not UnixFS.
    async fn codec(&self) -> Result<Response, GatewayError> {
        let (request, cid) = (self.request, self.found.cid);
        let (own, others) = match cid.codec() {
            DAG_JSON => (ResponseFormat::DagJson, [ResponseFormat::DagJson, ResponseFormat::Json]),
            DAG_CBOR => (ResponseFormat::DagCbor, [ResponseFormat::DagCbor, ResponseFormat::Cbor]),
            JSON => (ResponseFormat::Json, [ResponseFormat::DagJson, ResponseFormat::Json]),
            CBOR => (ResponseFormat::Cbor, [ResponseFormat::DagCbor, ResponseFormat::Cbor]),
            other => {
                let text = format!(
                    "{cid} has the codec 0x{other:x}, which is not a file: fetch it with ?format=raw"
                );
                return Err(GatewayError::new(StatusCode::NOT_ACCEPTABLE, &text));
            }
        };
        let form = self.requested.form.unwrap_or(own);
        if !others.contains(&form) {
            return Err(codec_mismatch(form, &cid));
        }
        let is_shown =
            [ResponseFormat::DagJson, ResponseFormat::DagCbor].contains(&own) && !request.is_download();
        if is_shown && self.requested.html && self.requested.form.is_none() {
            if !request.address.ends_with('/') {
                return Ok(request.with_slash());
            }
            let tag = format!("\"DagIndex-{}_CID-{cid}\"", pinfold_base::VERSION);
            if let Err(outcome) = judge(request.headers, &[&tag]) {
                return Ok(outcome.response(&tag, ""));
            }
            let size = self.blocks.get(&cid).await?.len();
            let page = page::block(&request.path, &request.links(), &cid, own.name(), size);
            return Ok(own_page(full(page), &tag, ""));
        }
        let block = self.blocks.get(&cid).await?;
        let kind = match form {
            ResponseFormat::DagJson | ResponseFormat::Json => ("inline", "json"),
            _ => ("attachment", "cbor"),
        };
        self.whole(block, form.media(), &format!("\"{cid}.{}\"", form.name()), kind)
    }
}

/// The error for a requested format that does not match the block's codec.
fn codec_mismatch(form: ResponseFormat, cid: &Cid) -> GatewayError {
    let codec = match cid.codec() {
        RAW => "raw",
        DAG_PB => "dag-pb",
        DAG_JSON => "dag-json",
        DAG_CBOR => "dag-cbor",
        JSON => "json",
        _ => "cbor",
    };
    let text = format!(
        "format {:?} requested but block has codec {codec:?}: codec conversion is not supported, fetch raw block with \
         ?format=raw and convert client-side",
        form.media()
    );
    GatewayError::new(StatusCode::NOT_ACCEPTABLE, &text)
}

/// The error for a path that does not exist or whose blocks could not be fetched.
fn unresolved(path: &GatewayPath, error: &Error) -> GatewayError {
    let text = format!("failed to resolve {path}: {}", error.message());
    GatewayError::new(precise_status(error.kind()), &text)
}

/// The response to a failed precondition or a bad range, worded like Kubo's.
fn condition_response(outcome: ConditionOutcome, tag: &str) -> Response {
    let response = outcome.response(tag, CACHE_FOREVER);
    match outcome {
        ConditionOutcome::Beyond(_) => text(response, "invalid range: failed to overlap"),
        ConditionOutcome::Malformed => text(response, "invalid range request: invalid range"),
        ConditionOutcome::Unchanged | ConditionOutcome::Changed => response,
    }
}

fn own_page(body: ResponseBody, tag: &str, cache_control: &str) -> Response {
    let mut response = labelled(Response::new(body), "text/html", tag, cache_control);
    response.headers_mut().insert(names::CONTENT_SECURITY_POLICY, HeaderValue::from_static(OWN_PAGE_CSP));
    response
}

fn labelled(mut response: Response, media: &str, tag: &str, cache_control: &str) -> Response {
    let headers = response.headers_mut();
    headers.insert(names::CONTENT_TYPE, header(media));
    headers.insert(names::ETAG, header(tag));
    if !cache_control.is_empty() {
        headers.insert(names::CACHE_CONTROL, header(cache_control));
    }
    response
}

pub(super) fn moved(status: StatusCode, address: &str) -> Response {
    let mut response = Response::new(empty());
    *response.status_mut() = status;
    response.headers_mut().insert(names::LOCATION, header(&escape::address(address)));
    response
}
