//! `ipfs files` on the cluster's file tree, with Kubo's CIDs, and its messages where programs match on them.
//!
//! Every change is committed before it is answered, so `flush` only computes a CID. What is replaced or
//! removed can be restored.

use super::call::{Form, NodeCall};
use super::reply::Reply;
use super::{path, upload, Node};
use bytes::Bytes;
use cid::{Cid, Version};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{Name, TreePath};
use pinfold_base::input::raw;
use pinfold_base::types::json;
use pinfold_files::{Files, OnConflict};
use pinfold_ipfs::unixfs::hash::{DAG_PB, RAW};
use pinfold_ipfs::unixfs::{self, Attributes, BlockGetter, ImportSettings, Layout};
use pinfold_state::tree::{Folder, FolderForm, NodePath};
use serde_json::json;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MfsCommand {
    Chmod,
    Cp,
    Flush,
    Ls,
    Mkdir,
    Mv,
    Read,
    Rm,
    Touch,
    Write,
}

fn missing() -> Error {
    Error::not_found("file does not exist")
}

fn parse(text: &str) -> Result<TreePath> {
    let inside =
        text.strip_prefix('/').ok_or_else(|| Error::invalid("paths must start with a leading slash"))?;
    let mut names = Vec::new();
    for name in inside.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(name),
        }
    }
    TreePath::of(names)
}

pub(super) fn find(files: &Files, text: &str) -> Result<NodePath> {
    files.find(&parse(text)?)?.ok_or_else(missing)
}

/// The CID at a path like `/ipfs/…`; `None` for a path of the tree.
pub(super) async fn content(blocks: &dyn BlockGetter, text: &str) -> Result<Option<Cid>> {
    if !["/ipfs/", "/ipld/", "/ipns/"].iter().any(|space| text.starts_with(space)) {
        return Ok(None);
    }
    let found = path::resolve(blocks, text).await?;
    match found.rest.is_empty() && [DAG_PB, RAW].contains(&found.cid.codec()) {
        true => Ok(Some(found.cid)),
        false => Err(Error::invalid("not unixfs node (proto or raw)")),
    }
}

pub(super) async fn answer(
    verb: MfsCommand,
    node: &Node,
    files: &Files,
    call: &NodeCall,
    form: Form,
) -> Result<Reply> {
    let (mfs, first) = (MfsCall { node, files, call }, call.args.first().map_or("/", String::as_str));
    if !matches!(verb, MfsCommand::Flush | MfsCommand::Ls | MfsCommand::Read) {
        files.prepare().await?;
    }
    match verb {
        MfsCommand::Ls => return mfs.ls(first).await,
        MfsCommand::Read => return mfs.read(first).await,
        MfsCommand::Flush => {
            let cid = files.content(&find(files, first)?.node).await?.cid;
            return Reply::json(&json!({ "Cid": call.cid_writer()?.write(&cid) }));
        }
        MfsCommand::Mkdir => mfs.mkdir(&parse(first)?).await?,
        MfsCommand::Cp => Box::pin(mfs.cp(first, &call.args[1])).await?,
        MfsCommand::Mv => mfs.mv(first, &call.args[1]).await?,
        MfsCommand::Rm => mfs.rm().await?,
        MfsCommand::Write => Box::pin(mfs.write(&parse(first)?, form)).await?,
        MfsCommand::Chmod => {
            let mode = u32::from_str_radix(first, 8).ok().filter(|mode| *mode <= 0o7777);
            let mode = mode.ok_or_else(|| {
                Error::invalid(format!("{first:?} is not a mode: use octal digits, such as 0644"))
            })?;
            files.stamp(&find(files, &call.args[1])?, Attributes { mode: Some(mode), mtime: None }).await?;
        }
        MfsCommand::Touch => {
            let nanos = mfs.count("mtime-nsecs")?.unwrap_or(0).min(999_999_999) as u32;
            let time = call
                .number("mtime")
                .filter(|secs| *secs != 0)
                .map_or_else(Timestamp::now, |secs| Timestamp { secs, nanos });
            files
                .stamp(&find(files, first)?, Attributes { mode: None, mtime: Some((time.secs, time.nanos)) })
                .await?;
        }
    }
    Ok(Reply::nothing())
}

struct MfsCall<'a> {
    node: &'a Node,
    files: &'a Files,
    call: &'a NodeCall,
}

impl MfsCall<'_> {
    fn count(&self, option: &str) -> Result<Option<u64>> {
        let count = self.call.number(option).map(u64::try_from).transpose();
        count.map_err(|_| Error::invalid(format!("cannot specify negative {option}")))
    }

    /// The CID version that the options ask for.
    fn form(&self) -> Result<FolderForm> {
        let cid_v1 = match (self.call.number("cid-version"), self.call.option("hash")) {
            (None | Some(0), None) => false,
            (None | Some(0 | 1), None | Some("sha2-256")) => true,
            _ => return Err(Error::invalid("the file tree writes CID versions 0 and 1 with sha2-256: use ipfs add for others, then files cp")),
        };
        Ok(FolderForm { cid_v1, ..FolderForm::default() })
    }

    /// Makes sure that the folder of a path exists.
    async fn ensure_parent(&self, path: &TreePath) -> Result<()> {
        let (folder, _) = path.split()?;
        match self.call.flag("parents", false) {
            true => self.files.make_folders(&folder, self.form()?).await,
            false => self.files.find(&folder)?.map(drop).ok_or_else(missing),
        }
    }

    async fn ls(&self, text: &str) -> Result<Reply> {
        let (node, cids) = (find(self.files, text)?.node, self.call.cid_writer()?);
        let mut nodes = if node.is_folder() {
            self.files.list(&node)
        } else {
            stream::iter([Ok((node.name.clone(), node))]).boxed()
        };
        let (mut out, mut folders) = (Vec::new(), self.files.folder_cids());
        while let Some((name, node)) = nodes.try_next().await? {
            let (kind, size, hash) = match self.call.flag("long", false) {
                true => (
                    u8::from(node.is_folder()),
                    if node.is_folder() { 0 } else { node.size },
                    cids.write(&folders.content(&node).await?.cid),
                ),
                false => (0, 0, String::new()),
            };
            out.extend_from_slice(if out.is_empty() { b"{\"Entries\":[" } else { b"," });
            json::append(
                &mut out,
                &json!({ "Name": raw::shown(&name), "Type": kind, "Size": size, "Hash": hash }),
            )?;
            out.pop();
        }
        folders.flush().await?;
        out.extend_from_slice(if out.is_empty() { b"{\"Entries\":null}\n" } else { b"]}\n" });
        Ok(Reply::Whole(out.into()))
    }

    async fn read(&self, text: &str) -> Result<Reply> {
        let node = find(self.files, text).map_err(|error| error.context(text))?.node;
        let cid = node
            .cid()
            .filter(|_| !node.is_folder())
            .ok_or_else(|| Error::invalid(format!("{text} was not a file")))?;
        let start = self.count("offset")?.unwrap_or(0);
        if start > node.size {
            return Err(Error::invalid(format!("offset was past end of file ({start} > {})", node.size)));
        }
        let end = self.count("count")?.map_or(node.size, |count| node.size.min(start + count));
        let blocks = self.call.memory.counting(self.node.embedded()?.reader(self.call.offline));
        Ok(Reply::Stream(unixfs::cat(blocks, cid, Some(start..end)).await?, "text/plain", None))
    }

    async fn mkdir(&self, path: &TreePath) -> Result<()> {
        match self.files.find(path)? {
            Some(there) if there.node.is_folder() && self.call.flag("parents", false) => return Ok(()),
            Some(_) => return Err(Error::conflict("file already exists")),
            None if self.call.flag("parents", false) => {
                return self.files.make_folders(path, self.form()?).await
            }
            None => self.ensure_parent(path).await?,
        }
        let folder = Folder { form: self.form()?, ..Folder::default() };
        self.files.make_folder(&self.files.target(path, OnConflict::Refuse)?, folder).await.map(drop)
    }

    /// A destination; one that ends with a slash is the folder to go into.
    fn destination(from: &str, to: &str) -> Result<TreePath> {
        match to.ends_with('/') {
            true => Ok(parse(to)?.join(parse(from)?.split()?.1)),
            false => parse(to),
        }
    }

    async fn cp(&self, from: &str, to: &str) -> Result<()> {
        let path = MfsCall::destination(from, to)?;
        let source_error = |error: Error| error.context(format!("cp: cannot get node from path {from}"));
        let target_error = |error: Error| error.context(format!("cp: cannot put node in path /{path}"));
        let cid =
            content(&*self.node.embedded()?.reader(self.call.offline), from).await.map_err(source_error)?;
        let source = cid.is_none().then(|| find(self.files, from)).transpose().map_err(source_error)?;
        self.ensure_parent(&path).await.map_err(target_error)?;
        let there = self.files.find(&path)?.map(|there| there.node);
        if there.as_ref().is_some_and(|there| there.is_folder() || !self.call.flag("force", false)) {
            return Err(target_error(Error::conflict("directory already has entry by that name")));
        }
        let target = self.files.target(&path, OnConflict::Expect(there.map(|there| there.expected())))?;
        match source {
            Some(source) => self.files.copy(&source, &target, true).await.map(drop),
            None => self.files.link(cid.unwrap_or_default(), &target).await.map(drop),
        }
    }

    async fn mv(&self, from: &str, to: &str) -> Result<()> {
        let (source, mut path, mut on_conflict) =
            (find(self.files, from)?, MfsCall::destination(from, to)?, OnConflict::Replace);
        if self.files.find(&path)?.is_some_and(|there| there.node.is_folder()) {
            (path, on_conflict) = (path.join(Name::new(&source.node.name)?), OnConflict::Refuse);
        }
        self.ensure_parent(&path).await?;
        self.files.rename(source, &self.files.target(&path, on_conflict)?).await.map(drop)
    }

    async fn rm(&self) -> Result<()> {
        let (force, mut failures) = (self.call.flag("force", false), Vec::new());
        for text in &self.call.args {
            let removed = match self.files.find(&parse(text)?)? {
                None if force => Ok(()),
                None => Err(missing()),
                Some(found) if found.above.is_empty() => Err(Error::invalid("cannot delete root")),
                Some(found) if found.node.is_folder() && !force && !self.call.flag("recursive", false) => {
                    Err(Error::invalid("path is a directory, use -r to remove directories"))
                }
                Some(found) => self.files.trash(&found).await,
            };
            failures.extend(removed.err().map(|error| format!("{text}: {error}")));
        }
        match failures.is_empty() {
            true => Ok(()),
            false => Err(Error::invalid(failures.join("; "))),
        }
    }

    async fn write(&self, path: &TreePath, form: Form) -> Result<()> {
        if self.count("offset")?.is_some_and(|offset| offset > 0) {
            return Err(Error::invalid(
                "writing at an offset is not supported yet: write the whole file, with --truncate",
            ));
        }
        self.ensure_parent(path).await?;
        let old = match self.files.find(path)?.map(|old| old.node) {
            None if !self.call.flag("create", false) => return Err(missing()),
            Some(old) if old.is_folder() => return Err(Error::invalid(format!("/{path} was not a file"))),
            old => old,
        };
        let cid_v1 = old
            .as_ref()
            .and_then(|old| old.cid())
            .map_or(self.form()?.cid_v1, |cid| cid.version() == Version::V1);
        let raw_leaves = self.call.flag("raw-leaves", cid_v1);
        // Without `--truncate`, the old content after the new bytes is kept.
        let kept = old.filter(|_| !self.call.flag("truncate", false));
        let target = self.files.target(
            path,
            kept.as_ref().map_or(OnConflict::Replace, |old| OnConflict::Expect(Some(old.expected()))),
        )?;
        let (mut parts, limit, written) =
            (upload::Files::open(form)?, self.count("count")?.unwrap_or(u64::MAX), AtomicU64::new(0));
        if !parts.next().await? {
            return Err(Error::invalid("file argument 'data' is required"));
        }
        let new = parts.stream().map_ok(|mut data| {
            data.truncate(usize::try_from(limit - written.load(Relaxed)).unwrap_or(usize::MAX));
            written.fetch_add(data.len() as u64, Relaxed);
            data
        });
        let rest = stream::once(async {
            match kept
                .and_then(|old| Some((old.cid()?, written.load(Relaxed)..old.size)))
                .filter(|(_, rest)| !rest.is_empty())
            {
                Some((cid, rest)) => unixfs::cat(self.node.embedded()?.reader(false), cid, Some(rest)).await,
                None => Ok(stream::empty().boxed()),
            }
        });
        let (is_short, content) = is_one_chunk(new.chain(rest.try_flatten()).boxed()).await?;
        // Kubo appends to a trickle DAG, but lets a single raw leaf stand alone.
        let layout = if raw_leaves && is_short { Layout::Balanced } else { Layout::Trickle };
        let settings = ImportSettings {
            cid_version: Some(u64::from(cid_v1)),
            raw_leaves: Some(raw_leaves),
            layout: Some(layout),
            ..ImportSettings::default()
        };
        self.files.write(&target, settings, Attributes::default(), None, content).await.map(drop)
    }
}

/// Reads ahead to see whether content makes exactly one leaf, and gives all of it back.
async fn is_one_chunk(content: BoxStream<'_, Result<Bytes>>) -> Result<(bool, BoxStream<'_, Result<Bytes>>)> {
    const CHUNK: usize = 256 << 10;
    let (mut content, mut start) = (content.fuse(), Vec::new());
    while start.len() <= CHUNK {
        let Some(data) = content.try_next().await? else { break };
        start.extend_from_slice(&data);
    }
    Ok(((1..=CHUNK).contains(&start.len()), stream::iter([Ok(start.into())]).chain(content).boxed()))
}
