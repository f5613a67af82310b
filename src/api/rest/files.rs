//! `GET /files/PATH`: reading the file tree.
//!
//! | `format` | answer |
//! |---|---|
//! | none | a file's bytes; for a folder, the same as `json` |
//! | `stat` | a [`FileStat`]; `cid=true` computes the CID of a folder that has changed |
//! | `json` | that, with `entries`: what is in the folder, or with `search`, what matches at any depth |
//! | `json` with `sort` | one page of those entries, see [`super::sorting`]; with `count` and `next` |
//! | `tar`, `zip` | an archive with modes and times; `only=NAME`, repeated, selects from the folder |
//! | `preview` | a small picture |
//! | `taken` | when a photo was taken |

use super::content::{kind_name, labelled, with_entries};
use super::sorting::{PageRequest, SortedPage};
use super::{answer, switch, Rest, RestCall};
use crate::http::{memory, streamed, Response};
use crate::query::decode_cid;
use crate::serving::blocks::BlockReader;
use crate::serving::category::category;
use crate::serving::name::disposition;
use crate::serving::preview::{self, Picture};
use crate::serving::tar::TarExtensions;
use crate::serving::{entries, zip};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use hyper::header::{HeaderValue, CACHE_CONTROL, CONTENT_DISPOSITION};
use pinfold_base::clock::Timestamp;
use pinfold_base::endpoint::KIND;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{is_clutter, TreePath};
use pinfold_base::input::raw;
use pinfold_base::input::search::NameSearch;
use pinfold_base::runtime;
use pinfold_base::types::{FileAction, FileInfo, FileStat};
use pinfold_files::{Files, PictureOwner, PinView};
use pinfold_state::tree::{Entry, Node, NodePath};
use serde::Serialize;
use std::collections::HashSet;
use std::future::ready;

/// What a sorted listing says of the folder.
#[derive(Serialize)]
struct SortedHead {
    #[serde(flatten)]
    stat: FileStat,
    can: Vec<FileAction>,
    count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

#[derive(Serialize)]
struct SortedEntry {
    #[serde(flatten)]
    info: FileInfo,
    can: Vec<FileAction>,
    #[serde(skip_serializing_if = "Option::is_none")]
    category: Option<&'static str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    mirror: bool,
}

impl RestCall {
    /// The URL path after its first component.
    pub(super) fn tree_path(&self) -> Result<TreePath> {
        TreePath::of(self.path.iter().skip(1))
    }
}

fn info(name: String, entry: &Entry) -> FileInfo {
    FileInfo {
        name,
        cid: entry.cid().map(|cid| cid.to_string()).unwrap_or_default(),
        size: entry.size,
        kind: kind_name(entries::kind(entry)).into(),
        modified: Timestamp::from_unix_nanos(entry.modified),
        target: entries::target(entry).map(raw::shown),
        files: entry.as_folder().map(|folder| folder.files),
        quota: entry.as_folder().and_then(|folder| folder.quota),
        access: entry.access().cloned(),
        preview: entry.preview.is_some(),
    }
}

pub(super) async fn stat(files: &Files, node_path: &NodePath) -> Result<FileStat> {
    let info =
        info(node_path.node.name.clone(), &files.with_visible_totals(node_path.node.clone()).await?.entry);
    let has_quota = info.quota.is_some();
    Ok(FileStat {
        info,
        path: node_path.path(),
        copies: files.copies(node_path).0,
        min: node_path.min_boards(),
        keep: Some(files.keep(node_path).as_secs()),
        history: Some(node_path.node.terms.history).filter(|bytes| *bytes > 0),
        previews: Some(node_path.node.terms.preview.bytes).filter(|bytes| *bytes > 0 && has_quota),
        free: node_path.node.is_folder().then(|| files.free_space(node_path)).flatten(),
        public: files.is_marked(node_path)?,
        writable: files.may_write(node_path)?,
        stored: None,
        out_of_reach: None,
        has_lost: false,
        notes: Vec::new(),
    })
}

/// A folder's visible entries or, with `search`, the matches at any depth.
pub(super) fn shown(
    files: &Files,
    folder: &Node,
    search: Option<&str>,
) -> BoxStream<'static, Result<(String, Node)>> {
    let all = if search.is_some() { files.walk(folder) } else { files.list(folder) };
    let search = search.map(NameSearch::new);
    let is_wanted =
        move |node: &Node| is_listed(node) && search.as_ref().is_none_or(|search| search.matches(&node.name));
    all.try_filter(move |(_, node)| ready(is_wanted(node))).boxed()
}

/// macOS metadata files are listed only on the network drive.
fn is_listed(node: &Node) -> bool {
    node.is_folder() || !is_clutter(&node.name)
}

/// The entries below a folder, restricted to the values of `only` if there are any.
fn selected(files: &Files, folder: &Node, call: &RestCall) -> BoxStream<'static, Result<(String, Node)>> {
    let only: HashSet<String> = call.query.all("only").map(str::to_owned).collect();
    let is_chosen = move |path: &str| {
        let mut prefixes = path.match_indices('/').map(|(end, _)| &path[..end]).chain([path]);
        only.is_empty() || prefixes.any(|prefix| only.contains(prefix))
    };
    files.walk(folder).try_filter(move |(path, _)| ready(is_chosen(path))).boxed()
}

fn sorted_listing(files: Files, folder: &Node, stat: FileStat, page: SortedPage) -> Result<Response> {
    let head = SortedHead { stat, can: files.actions(folder.id)?, count: page.count, next: page.next };
    let entries = page.entries.into_iter().map(move |(name, node)| {
        let category = category(&node.name).filter(|_| !node.is_folder());
        Ok(SortedEntry {
            info: info(name, &node),
            can: files.actions(node.id)?,
            category,
            mirror: files.is_mirror(&node)?,
        })
    });
    with_entries(&head, runtime::unblocked(entries))
}

impl Rest {
    pub(super) fn files(&self, call: &RestCall) -> Files {
        self.cluster.files().view(call.principal.clone())
    }

    pub(super) fn pins(&self, call: &RestCall) -> Result<PinView> {
        self.files(call).pins()
    }

    pub(super) async fn read_file(&self, call: &RestCall) -> Result<Response> {
        let files = self.files(call);
        if let Some(cid) = call.query.get("version") {
            let version = self.version_by_cid(call, decode_cid(cid)?).await?;
            let version = version.ok_or_else(|| {
                Error::not_found(format!("the file has no version {cid}: list its versions again"))
            })?;
            return self.download(call, &files, &version).await;
        }
        let node_path = files.get(&call.tree_path()?)?;
        let format = call.query.get("format").or(node_path.node.is_folder().then_some("json"));
        if !matches!(format, Some("json" | "stat")) {
            return self.download(call, &files, &node_path.node).await;
        }
        let mut stat = stat(&files, &node_path).await?;
        if switch(call, "cid")? {
            stat.info.cid = files.content(&node_path.node).await?.cid.to_string();
        }
        if switch(call, "copies")? && switch(call, "in-reach")? {
            let awaited = files.awaited_copies(&node_path.node, switch(call, "skip-lost")?).await?;
            stat.stored = awaited
                .slowest
                .map(|copies| (copies.there, copies.wanted))
                .or(awaited.has_lost.then_some((0, 0)));
            stat.out_of_reach = awaited.slowest.map(|copies| copies.out_of_reach).filter(|count| *count > 0);
            stat.has_lost = awaited.has_lost;
        }
        if switch(call, "copies")? && stat.stored.is_none() {
            let summary = files.replica_summary(&node_path.node).await?;
            stat.stored = Some((summary.copies, summary.wanted));
        }
        if format == Some("stat") {
            return answer(&stat);
        }
        let entries = match node_path.node.is_folder() {
            true => shown(&files, &node_path.node, call.query.get("search")),
            false => stream::iter([Ok((node_path.node.name.clone(), node_path.node.clone()))]).boxed(),
        };
        if let Some(request) = PageRequest::of(&call.query)? {
            call.memory.reserve(memory::DOWNLOAD + request.memory()).await?;
            return sorted_listing(files, &node_path.node, stat, request.select(entries).await?);
        }
        call.memory.reserve(memory::DOWNLOAD).await?;
        let entries = entries.map_ok(|(name, node)| info(name, &node));
        let mut response =
            with_entries(&stat, entries.take(call.query.number("limit")?.unwrap_or(usize::MAX)).boxed())?;
        response
            .headers_mut()
            .insert(KIND, HeaderValue::from_static(kind_name(entries::kind(&node_path.node))));
        Ok(response)
    }

    /// A file's bytes, a preview or an archive.
    pub(super) async fn download(&self, call: &RestCall, files: &Files, node: &Node) -> Result<Response> {
        let name = if node.name.is_empty() { "files" } else { &node.name };
        let blocks = || {
            let blocks = BlockReader::of_entry(files, node, &call.memory)?;
            blocks.skip_lost_if_asked(call, node.is_folder()).map(|()| blocks)
        };
        let (mut response, name, saves) = match call.query.get("format") {
            None => (entries::send(blocks()?, node, call).await?, name.to_owned(), switch(call, "download")?),
            Some("tar") => {
                call.memory.reserve(memory::ARCHIVE).await?;
                let below = selected(files, node, call);
                let archive = entries::archive(
                    blocks()?,
                    entries::listed(name, node),
                    below,
                    TarExtensions::of(&call.query)?,
                )
                .await?;
                (
                    labelled(Response::new(streamed(archive, None)), "application/x-tar"),
                    format!("{name}.tar"),
                    true,
                )
            }
            Some("zip") => {
                let below =
                    || selected(files, node, call).try_filter(|(_, node)| ready(is_listed(node))).boxed();
                let expected = if call.query.get("only").is_some() { 0 } else { node.files() };
                let list = |plan| entries::zip_plan(plan, entries::listed(name, node), below());
                let plan = zip::ZipPlan::build(call, expected, list).await?;
                let archive = zip::send(blocks()?, plan, call.head).await?;
                (labelled(archive, zip::MEDIA), format!("{name}.zip"), true)
            }
            Some(format @ ("preview" | "taken")) => {
                call.memory.reserve(memory::DOWNLOAD).await?;
                let cid = node.cid().filter(|_| !node.is_folder());
                let cid = cid.ok_or_else(|| Error::not_found("a folder has no preview"))?;
                let picture = Picture {
                    files,
                    blocks: blocks()?,
                    cid,
                    size: node.size,
                    owner: PictureOwner::Entry(node.id),
                };
                let mut response = match node.preview {
                    _ if format == "taken" => Box::pin(picture.taken()).await?,
                    Some(supplied) => preview::send_unchanged(picture.blocks, supplied.0).await?,
                    None => Box::pin(picture.preview()).await?,
                };
                // With `of`, the URL contains the content's CID, so the response can be cached.
                let cache_control = if call.query.get("of").is_some() {
                    "private, max-age=86400"
                } else {
                    "private, no-cache"
                };
                response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static(cache_control));
                return Ok(response);
            }
            Some(other) => {
                return Err(Error::invalid(format!(
                    "format={other} must be stat, json, tar, zip, preview or taken"
                )))
            }
        };
        response.headers_mut().insert(
            CONTENT_DISPOSITION,
            disposition(if saves { "attachment" } else { "inline" }, &raw::shown(&name)),
        );
        Ok(response)
    }
}
