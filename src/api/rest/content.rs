//! `GET /ipfs/<cid>[/path]`: reading content, which ipfs-cluster's API lacks. `pinfold get`, `cat` and `ls`
//! use it.
//!
//! | what | answer |
//! |---|---|
//! | a file | its bytes, with length, `Range` and an `ETag` (content never changes) |
//! | a folder, or anything with `format=json` | one JSON object: `cid`, `size`, `kind` and `entries`, each a [`ListedEntry`] (of a file: itself) |
//! | anything with `format=tar` or `format=zip` | an archive, made while it is sent |
//! | anything with `format=car` | its blocks as a CAR archive; with `dag-scope=block` the first one alone, and with `salvage=true` without those that no board has; `X-Pinfold-Withheld` then says that private files were left out too |
//!
//! `as=NAME` labels a file as what its name says, for a page that shows it, and `download=true` makes a
//! browser save it so. `X-Pinfold-Kind` says `file`, `directory` or `symlink`. Content is untrusted, so it is
//! never labelled as anything a browser would run. It must never: write, pin, or hold a file in memory.

use super::{switch, Rest, RestCall};
use crate::http::middleware::RoutedApi as _;
use crate::http::{full, streamed, Response};
use crate::query::decode_cid;
use crate::serving::blocks::{BlockReader, FIRST_BLOCKS_TIMEOUT};
use crate::serving::conditions::{wanted, ConditionOutcome};
use crate::serving::file::ServedFile;
use crate::serving::form::{CarOptions, DagScope, FormatRequest};
use crate::serving::name::disposition;
use crate::serving::tar::{GetterSource, TarExtensions, TarWriter};
use crate::serving::{car, media, together, zip};
use bstr::{BString, ByteSlice as _};
use futures::stream::{self, BoxStream, StreamExt};
use hyper::header::{self, HeaderValue};
use hyper::StatusCode;
use pinfold_base::endpoint::{KIND, WITHHELD};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content::{ContentPath, ContentRoot};
use pinfold_base::input::raw;
use pinfold_base::types::json;
use pinfold_files::ReadExtent;
use pinfold_ipfs::{unixfs, DirEntry, NodeKind};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Longest path, bytes.
const MAX_PATH: usize = 4096;
const BYTES: HeaderValue = HeaderValue::from_static(media::UNKNOWN);
pub(super) const CAR: &str = "application/vnd.ipld.car";

/// An entry of a folder, as `format=json` lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedEntry {
    pub name: String,
    pub cid: String,
    /// Content in bytes; 0 for folders.
    pub size: u64,
    /// `file`, `directory` or `symlink`.
    pub kind: String,
    /// Where a symbolic link points to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
}

impl From<DirEntry> for ListedEntry {
    fn from(entry: DirEntry) -> Self {
        ListedEntry {
            kind: kind_name(entry.kind).into(),
            name: entry.name.to_string(),
            cid: entry.cid.to_string(),
            size: entry.size,
            target: entry.target.map(|target| target.to_string()),
        }
    }
}

pub(super) fn kind_name(kind: NodeKind) -> &'static str {
    match kind {
        NodeKind::File => "file",
        NodeKind::Directory => "directory",
        NodeKind::Symlink => "symlink",
    }
}

fn wants_whole_archive(call: &RestCall) -> Result<bool> {
    Ok(match call.query.get("format") {
        Some("car") => car_options(call)?.scope == DagScope::All,
        format => matches!(format, Some("tar" | "zip")),
    })
}

fn car_options(call: &RestCall) -> Result<CarOptions> {
    CarOptions::of(&call.query, &FormatRequest::of(&call.query, &call.headers))
}

impl Rest {
    pub(super) async fn content(&self, call: &RestCall) -> Result<Response> {
        let target = self.cluster.network().target(content_path(&call.path)?, false).await?;
        if call.query.get("format") == Some("car") && switch(call, "salvage")? && target.path.names.is_empty()
        {
            let (archive, is_withheld) = car::salvage(self.files(call), target.root, &call.memory).await?;
            let mut response = labelled(Response::new(streamed(archive, None)), CAR);
            if is_withheld {
                response.headers_mut().insert(WITHHELD, HeaderValue::from_static("true"));
            }
            return Ok(response);
        }
        let files = self.files(call);
        let ipfs = files.ipfs_for(&[target.root.to_string()]).await?;
        let blocks = BlockReader::of(ipfs.block_reader(true)?, FIRST_BLOCKS_TIMEOUT, &call.memory);
        let served = async {
            let (has_path, is_archive) = (!target.path.names.is_empty(), wants_whole_archive(call)?);
            if (has_path || is_archive) && files.guards_below(&target.root).await? {
                let found = unixfs::resolve(&*blocks, &target.path).await?;
                let extent =
                    if is_archive { ReadExtent::Archive { asks_boards: true } } else { ReadExtent::Entry };
                files.check_read(target.root, found, extent).await?;
            }
            self.content_at(call, blocks, &target.path).await
        };
        match served.await {
            Err(error) => self.unread(error),
            found => found,
        }
    }

    /// Turns a fetch timeout into a 504: it is not this peer's fault, and a retry may succeed.
    pub(super) fn unread(&self, error: Error) -> Result<Response> {
        match error.kind() {
            Kind::Timeout => Ok(self.failed(StatusCode::GATEWAY_TIMEOUT, &error)),
            _ => Err(error),
        }
    }

    /// Serves the content at a path in the requested format.
    pub(super) async fn content_at(
        &self,
        call: &RestCall,
        blocks: Arc<BlockReader>,
        path: &ContentPath,
    ) -> Result<Response> {
        let cid = unixfs::resolve(&*blocks, path).await?;
        if call.query.get("format") == Some("car") {
            let archive = car::archive(blocks, cid, &[], &car_options(call)?).await?;
            return Ok(labelled(Response::new(streamed(archive, None)), CAR));
        }
        let (entry, entries) = unixfs::ls(blocks.clone(), cid).await?;
        let kind = entry.kind;
        blocks.skip_lost_if_asked(call, kind == NodeKind::Directory)?;
        let mut response = match (call.query.get("format"), kind) {
            (Some("tar"), _) => {
                let name = archived_name(call.query.get("as"), ".tar", path);
                drop(entries);
                let archive = TarWriter::new(Arc::new(GetterSource(blocks.clone())), name, 0, entry)
                    .with(TarExtensions::of(&call.query)?);
                let archive = blocks.begin(archive.into_stream()).await?;
                labelled(Response::new(streamed(archive, None)), "application/x-tar")
            }
            (Some("zip"), _) => {
                let name = archived_name(call.query.get("as"), ".zip", path);
                drop(entries);
                let source = GetterSource(blocks.clone());
                let list = |plan: zip::ZipPlan| plan.with_dag(&source, name.clone(), entry.clone());
                let plan = zip::ZipPlan::build(call, 0, list).await?;
                labelled(zip::send(blocks, plan, call.head).await?, zip::MEDIA)
            }
            (Some("json"), NodeKind::File | NodeKind::Symlink) => {
                let itself = DirEntry { name: path.last(), ..entry.clone() };
                listing(entry, stream::iter([Ok(itself)]).boxed())?
            }
            (Some("json") | None, NodeKind::Directory) => listing(entry, blocks.begin(entries).await?)?,
            (None, NodeKind::Symlink) => Response::new(full(Vec::from(entry.target.unwrap_or_default()))),
            (None, NodeKind::File) => file(call, blocks, &entry).await?,
            (Some(other), _) => {
                return Err(Error::invalid(format!(
                    "parameter format invalid: \"{other}\" is none of \"json\", \"tar\", \"zip\" and \"car\""
                )))
            }
        };
        if let Some(name) = call.query.get("as") {
            let way = if switch(call, "download")? { "attachment" } else { "inline" };
            response.headers_mut().insert(header::CONTENT_DISPOSITION, disposition(way, name));
            // Types that a browser would execute are served as plain bytes.
            if let Some(media) = media::by_name(name.as_bytes()).filter(|media| !media::is_active(media)) {
                response = labelled(response, &media);
            }
        }
        if !response.headers().contains_key(header::CONTENT_TYPE) {
            response = labelled(response, media::UNKNOWN);
        }
        response.headers_mut().insert(KIND, HeaderValue::from_static(kind_name(kind)));
        Ok(response)
    }
}

/// Sets the content type and disables sniffing.
pub(super) fn labelled(mut response: Response, media: &str) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_str(media).unwrap_or(BYTES));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

async fn file(call: &RestCall, blocks: Arc<BlockReader>, entry: &DirEntry) -> Result<Response> {
    let tag = format!("\"{}\"", entry.cid);
    let range = match wanted(&call.headers, &tag, entry.size) {
        Ok(range) => range,
        // A malformed range gets the whole file.
        Err(ConditionOutcome::Malformed) => None,
        Err(instead) => return Ok(instead.response(&tag, "")),
    };
    let mut response = ServedFile { blocks, cid: entry.cid, size: entry.size }.send(range, call.head).await?;
    response.headers_mut().extend(HeaderValue::try_from(tag).ok().map(|tag| (header::ETAG, tag)));
    Ok(response)
}

/// The name of an archive's top-level entry: the archive's name without its suffix, or else the last path
/// component.
fn archived_name(archive: Option<&str>, suffix: &str, path: &ContentPath) -> BString {
    let name = archive.and_then(|name| name.strip_suffix(suffix)).map(raw::bytes);
    let is_name = |name: &BString| {
        ![&b""[..], b".", b".."].contains(&name.as_slice()) && name.find_byteset(b"/\0").is_none()
    };
    name.filter(is_name).unwrap_or_else(|| path.last())
}

#[derive(Serialize)]
struct ListingHead {
    cid: String,
    size: u64,
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<String>,
}

fn listing(entry: DirEntry, entries: BoxStream<'static, Result<DirEntry>>) -> Result<Response> {
    let head = ListingHead {
        cid: entry.cid.to_string(),
        size: entry.size,
        kind: kind_name(entry.kind),
        target: entry.target.map(|target| target.to_string()),
    };
    with_entries(&head, entries.map(|entry| entry.map(ListedEntry::from)).boxed())
}

/// One JSON object with a last field `entries`, written while they are read. An error after its beginning
/// cuts the connection, so that a partial listing cannot pass for a complete one.
pub(super) fn with_entries<T: Serialize + 'static>(
    head: &impl Serialize,
    entries: BoxStream<'static, Result<T>>,
) -> Result<Response> {
    let mut head = json::to_vec(head)?;
    head.truncate(head.len() - "}\n".len());
    head.extend_from_slice(b",\"entries\":[");
    let entries = entries.enumerate().map(|(n, entry)| {
        let mut line = if n == 0 { Vec::new() } else { vec![b','] };
        json::append(&mut line, &entry?)?;
        line.pop();
        Ok::<_, Error>(line)
    });
    let end = stream::iter([Ok(b"]}\n".to_vec())]);
    let listing = together(stream::iter([Ok(head)]).chain(entries).chain(end));
    Ok(labelled(Response::new(streamed(listing, None)), "application/json"))
}

/// `<cid>/a/b` of `/ipfs/<cid>/a/b`, checked.
fn content_path(path: &[String]) -> Result<ContentPath> {
    let components = path.get(1..).unwrap_or_default();
    let (root, names) =
        components.split_first().ok_or_else(|| Error::invalid("error parsing path: no CID"))?;
    let root = if path[0] == "ipns" {
        ContentRoot::Ipns(root.clone())
    } else {
        ContentRoot::Ipfs(decode_cid(root)?)
    };
    let mut all = ContentPath { root, names: Vec::new() };
    for name in names {
        if ["", ".", ".."].contains(&name.as_str()) || name.contains(['/', '\0']) {
            return Err(Error::invalid(format!("error parsing path: \"{name}\" is not a name in a folder")));
        }
        all.names.push(raw::bytes(name));
    }
    if path.iter().map(String::len).sum::<usize>() > MAX_PATH {
        return Err(Error::invalid(format!("error parsing path: it is longer than {MAX_PATH} bytes")));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_ipfs::unixfs::Attributes;

    const CID: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";

    #[test]
    fn a_listing_is_one_json_text() {
        let cid = decode_cid(CID).expect("cid");
        let entry = |name: &str, kind| DirEntry {
            name: name.into(),
            cid,
            size: 3,
            kind,
            target: None,
            attributes: Attributes::default(),
        };
        let play = |entries: Vec<Result<DirEntry>>| {
            pinfold_base::runtime::block_on(async {
                let folder = entry("", NodeKind::Directory);
                let body = listing(folder, stream::iter(entries).boxed())?.into_body();
                let text = http_body_util::BodyExt::collect(body).await?.to_bytes();
                Ok::<_, Error>(serde_json::from_slice::<serde_json::Value>(&text).expect("JSON"))
            })
        };
        let empty = play(vec![]).expect("empty");
        assert_eq!(
            (&empty["kind"], empty["entries"].as_array().map(Vec::len)),
            (&"directory".into(), Some(0))
        );
        let two =
            play(vec![Ok(entry("a\"", NodeKind::File)), Ok(entry("b", NodeKind::Directory))]).expect("two");
        assert_eq!(two["entries"][0]["name"], "a\"");
        assert_eq!(two["entries"][1]["kind"], "directory");
        let gone = || Err(Error::io("gone"));
        play(vec![Ok(entry("a", NodeKind::File)), gone()]).expect_err("no whole JSON");
    }

    #[test]
    fn an_archive_holds_what_it_is_called_after() {
        let path = content_path(&["ipfs", CID, "2024"].map(str::to_owned)).expect("path");
        for (archive, name) in [
            (None, "2024"),
            (Some("summer.tar"), "summer"),
            (Some("summer"), "2024"),
            (Some("...tar"), "2024"),
            (Some("../x.tar"), "2024"),
        ] {
            assert_eq!(archived_name(archive, ".tar", &path), name, "{archive:?}");
        }
    }

    #[test]
    fn paths() {
        let of = |parts: &[&str]| content_path(&parts.iter().map(|p| (*p).to_owned()).collect::<Vec<_>>());
        assert_eq!(of(&["ipfs", CID, "a b", "c"]).expect("path").to_string(), format!("/ipfs/{CID}/a b/c"));
        for bad in [&["ipfs"][..], &["ipfs", "x"], &["ipfs", CID, ".."], &["ipfs", CID, "a/b"]] {
            of(bad).expect_err("bad");
        }
    }
}
