//! Entries of the file tree as downloads.

use super::blocks::BlockReader;
use super::conditions::{last_modified, wanted_at, ConditionOutcome};
use super::file::{self, ServedFile};
use super::media;
use super::tar::{ArchiveSource, GetterSource, TarExtensions, TarWriter};
use super::zip::ZipPlan;
use crate::http::memory;
use crate::http::middleware::Call;
use crate::http::Response;
use async_trait::async_trait;
use bstr::ByteSlice as _;
use bytes::Bytes;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use hyper::header::{HeaderValue, CACHE_CONTROL, CONTENT_TYPE, ETAG, LAST_MODIFIED, X_CONTENT_TYPE_OPTIONS};
use pinfold_base::error::Result;
use pinfold_base::input::raw;
use pinfold_ipfs::unixfs::{Attributes, Listing};
use pinfold_ipfs::{DirEntry, NodeKind};
use pinfold_state::tree::{Entry, EntryKind, Node};
use std::sync::Arc;

pub(crate) fn kind(entry: &Entry) -> NodeKind {
    match entry.body {
        EntryKind::Folder(_) => NodeKind::Directory,
        EntryKind::Symlink(_) => NodeKind::Symlink,
        EntryKind::File | EntryKind::Pointer(_) | EntryKind::Pinned { .. } => NodeKind::File,
    }
}

pub(crate) fn target(entry: &Entry) -> Option<&str> {
    if let EntryKind::Symlink(target) = &entry.body {
        Some(target)
    } else {
        None
    }
}

/// Converts a tree entry to a UnixFS directory entry, with the tree's mode and time.
pub(crate) fn listed(name: &str, entry: &Entry) -> DirEntry {
    DirEntry {
        name: raw::bytes(name),
        cid: entry.cid().unwrap_or_default(),
        size: entry.size,
        kind: kind(entry),
        target: target(entry).map(raw::bytes),
        attributes: Attributes { mode: entry.mode, ..Attributes::at(entry.modified) },
    }
}

/// The length of a download. A symbolic link's content is its target.
pub(crate) fn length(entry: &Entry) -> u64 {
    target(entry).map_or(entry.size, |target| raw::bytes(target).len() as u64)
}

/// The strong ETag of anything but a folder.
pub(crate) fn tag(entry: &Entry) -> Option<String> {
    entry.cid().filter(|_| !entry.is_folder()).map(|cid| format!("\"{cid}\""))
}

pub(crate) fn http_date(nanos: i64) -> String {
    httpdate::fmt_http_date(last_modified(nanos))
}

/// A file's bytes, never labelled as something that a browser would run.
pub(crate) async fn send(blocks: Arc<BlockReader>, entry: &Entry, call: &Call) -> Result<Response> {
    let tag = tag(entry).unwrap_or_default();
    let range = match wanted_at(&call.headers, &tag, length(entry), entry.modified) {
        Ok(range) => range,
        Err(ConditionOutcome::Malformed) => None,
        Err(instead) => return Ok(instead.response(&tag, "")),
    };
    if !call.head {
        call.memory.reserve(memory::for_download(entry.size)).await?;
    }
    let mut response = match target(entry) {
        Some(target) => file::bytes(Vec::from(raw::bytes(target)).into(), range),
        None => {
            ServedFile { blocks, cid: entry.cid().unwrap_or_default(), size: entry.size }
                .send(range, call.head)
                .await?
        }
    };
    let media = media::by_name(entry.name.as_bytes())
        .filter(|media| !media::is_active(media) && !media.contains("script"));
    let headers = [
        (ETAG, tag),
        (LAST_MODIFIED, http_date(entry.modified)),
        (CONTENT_TYPE, media.unwrap_or_else(|| media::UNKNOWN.into())),
        (X_CONTENT_TYPE_OPTIONS, "nosniff".into()),
        (CACHE_CONTROL, "private, no-cache".into()),
    ];
    response.headers_mut().extend(
        headers.into_iter().filter_map(|(name, text)| Some((name, HeaderValue::try_from(text).ok()?))),
    );
    Ok(response)
}

/// A tar archive of `top` and of a walk below it.
pub(crate) async fn archive(
    blocks: Arc<BlockReader>,
    top: DirEntry,
    below: BoxStream<'static, Result<(String, Node)>>,
    extensions: TarExtensions,
) -> Result<BoxStream<'static, Result<Bytes>>> {
    let below = below.map_ok(|(path, node)| listed(&path, &node)).boxed();
    let source = Arc::new(WalkedSource(GetterSource(blocks.clone())));
    blocks
        .begin(
            TarWriter::new(source, top.name.clone(), 0, top)
                .with_entries(below)
                .with(extensions)
                .into_stream(),
        )
        .await
}

/// The members of a ZIP archive of `top` and of a walk below it.
pub(crate) async fn zip_plan(
    mut plan: ZipPlan,
    top: DirEntry,
    mut below: BoxStream<'static, Result<(String, Node)>>,
) -> Result<ZipPlan> {
    plan.add(top.name.as_ref(), &top)?;
    while let Some((path, node)) = below.try_next().await? {
        let entry = listed(&path, &node);
        plan.add(bstr::join("/", [&top.name, &entry.name]).as_bstr(), &entry)?;
    }
    Ok(plan)
}

/// Lists every folder as empty, because the walk brings its contents.
struct WalkedSource(GetterSource);

#[async_trait]
impl ArchiveSource for WalkedSource {
    async fn ls(&self, _: &Cid) -> Result<Listing> {
        Ok(stream::empty().boxed())
    }

    async fn cat(&self, cid: &Cid) -> Result<BoxStream<'static, Result<Bytes>>> {
        self.0.cat(cid).await
    }
}
