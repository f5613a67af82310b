//! Writes the index of a UnixFS folder that has none. What the previous index has under the same path and CID is not
//! fetched again.

use super::entry::{IndexEntry, IndexKind};
use super::index::{check_extent, malformed, Index, IndexReader, IndexWriter};
use cid::Cid;
use futures::stream::{BoxStream, FuturesOrdered};
use futures::{stream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::path::{Name, MAX_KEY};
use pinfold_base::input::raw;
use pinfold_base::runtime;
use pinfold_base::runtime::boxed;
use pinfold_base::spill::{FingerprintSet, Sorter};
use pinfold_ipfs::unixfs::node::PbLink;
use pinfold_ipfs::unixfs::{Attributes, BlockGetter, BlockSink};
use pinfold_ipfs::{unixfs, NodeKind};
use pinfold_state::tree::{ContentRef, FolderForm, StoredCid};
use smol::Task;
use std::collections::VecDeque;
use std::sync::Arc;

const READ_AHEAD: usize = 8;
/// A sharded folder has fewer shards than entries.
const LINKS_PER_ENTRY: usize = 2;
const MAX_WAITING_SHARDS: usize = 1 << 16;

/// The previous index, read along with the new one.
struct OldEntries {
    reader: Option<IndexReader>,
    next: Option<IndexEntry>,
}

impl OldEntries {
    async fn advance(&mut self) -> Result<Option<IndexEntry>> {
        let next = match &mut self.reader {
            Some(reader) => reader.next().await?,
            None => None,
        };
        Ok(std::mem::replace(&mut self.next, next))
    }

    /// Passes what comes before a name in the current folder, and returns the entry with that name.
    #[boxed]
    async fn seek(&mut self, depth: usize, name: &str) -> Result<Option<IndexEntry>> {
        let key = sort_key(name);
        while self
            .next
            .as_ref()
            .is_some_and(|old| old.depth > depth || old.depth == depth && sort_key(&old.name) < key)
        {
            self.advance().await?;
        }
        if self.next.as_ref().is_some_and(|old| old.depth == depth && old.name == name) {
            self.advance().await
        } else {
            Ok(None)
        }
    }
}

/// Names that the tree cannot hold come first.
fn sort_key(name: &str) -> Vec<u8> {
    Name::new(name).map(|name| name.key).unwrap_or_default()
}

struct Converter<'a> {
    blocks: Arc<dyn BlockGetter>,
    old: OldEntries,
    /// The previous index from its start.
    all_old: Option<IndexReader>,
    /// Filled when it is first needed.
    old_cids: FingerprintSet,
    is_old_whole: bool,
    writer: IndexWriter,
    sink: &'a mut dyn BlockSink,
    /// The links and shards that were read, which a DAG can repeat without end.
    links: usize,
}

/// `blocks` fails as [`Kind::NotFound`] for what nobody provides.
#[boxed]
pub(super) async fn write_index(
    blocks: Arc<dyn BlockGetter>,
    root: Cid,
    old: Option<IndexReader>,
    is_old_whole: bool,
    sink: &mut dyn BlockSink,
) -> Result<Index> {
    let mut converter = Converter {
        blocks,
        all_old: old.clone(),
        old_cids: FingerprintSet::default(),
        old: OldEntries { reader: old, next: None },
        is_old_whole,
        writer: IndexWriter::default(),
        sink,
        links: 0,
    };
    converter.old.advance().await?;
    let top = unread(0, PbLink { cid: root, name: "".into(), size: 0 });
    let mut open = vec![(stream::iter([Ok(top)]).boxed(), VecDeque::new())];
    while let Some((rest, ahead)) = open.last_mut() {
        while ahead.len() < READ_AHEAD {
            let Some(entry) = rest.try_next().await? else { break };
            ahead.push_back((entry, None));
        }
        let Some((entry, begun)) = ahead.pop_front() else {
            open.pop();
            continue;
        };
        if converter.copy_unchanged(&entry).await? {
            continue;
        }
        // Changes tend to come together.
        for (next, begun) in ahead {
            begun.get_or_insert_with(|| converter.start_describing(next.clone()));
        }
        let entry = begun.unwrap_or_else(|| converter.start_describing(entry)).await?;
        open.extend(converter.add(entry).await?.map(|below| (below, VecDeque::new())));
    }
    converter.writer.finish(converter.sink).await
}

fn unread(depth: usize, link: PbLink) -> IndexEntry {
    // Any longer name is refused just the same.
    let name = raw::text(&link.name[..link.name.len().min(2 * MAX_KEY)]);
    IndexEntry {
        depth,
        name,
        kind: IndexKind::Unreadable,
        content: Some(ContentRef { cid: StoredCid(link.cid), dag_size: link.size }),
        identity: None,
        size: 0,
        modified: None,
        mode: None,
    }
}

fn if_readable<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Invalid | Kind::Corrupt) => Ok(None),
        other => other.map(Some),
    }
}

fn cid_in(entry: &IndexEntry) -> Cid {
    entry.content.map(|content| content.cid.0).unwrap_or_default()
}

impl Converter<'_> {
    #[boxed]
    async fn copy_unchanged(&mut self, entry: &IndexEntry) -> Result<bool> {
        let is_usable = |old: &IndexEntry| {
            cid_in(old) == cid_in(entry) && (old.file().is_some() || old.is_folder() && self.is_old_whole)
        };
        let mut next = self.old.seek(entry.depth, &entry.name).await?.filter(is_usable);
        let is_unchanged = next.is_some();
        while let Some(old) = next.take() {
            self.writer.push(&old, self.sink).await?;
            if self.old.next.as_ref().is_some_and(|below| below.depth > entry.depth) {
                next = self.old.advance().await?;
            }
        }
        Ok(is_unchanged)
    }

    fn start_describing(&self, entry: IndexEntry) -> Task<Result<IndexEntry>> {
        let (blocks, cid) = (self.blocks.clone(), cid_in(&entry));
        runtime::spawn(async move {
            let link =
                PbLink { cid, name: "".into(), size: entry.content.map_or(0, |content| content.dag_size) };
            let Some(found) = if_readable(unixfs::describe(&*blocks, link).await)? else { return Ok(entry) };
            let Attributes { mode, mtime } = found.attributes;
            let kind = match found.kind {
                NodeKind::File => IndexKind::File,
                NodeKind::Symlink => IndexKind::Symlink(raw::text(&found.target.unwrap_or_default())),
                NodeKind::Directory => {
                    IndexKind::Folder(FolderForm { cid_v1: cid.version() == cid::Version::V1, mode, mtime })
                }
            };
            Ok(IndexEntry { kind, size: found.size, modified: found.attributes.nanos(), mode, ..entry })
        })
    }

    /// Returns the entries of a folder.
    #[boxed]
    async fn add(&mut self, mut entry: IndexEntry) -> Result<Option<BoxStream<'static, Result<IndexEntry>>>> {
        let below = if entry.is_folder() { if_readable(self.list(&entry).await)? } else { None };
        if entry.depth == 0 && below.is_none() {
            return Err(Error::invalid(
                "the name does not lead to a folder that can be read: ask its publisher",
            ));
        }
        if entry.is_folder() && below.is_none() {
            entry.kind = IndexKind::Unreadable;
        }
        if entry.kind == IndexKind::Unreadable && self.copy_moved(&entry).await? {
            return Ok(None);
        }
        self.writer.push(&entry, self.sink).await.map(|()| below)
    }

    /// Looks under all other paths, so that a move does not cost the mirror what nobody else has any more.
    #[boxed]
    async fn copy_moved(&mut self, entry: &IndexEntry) -> Result<bool> {
        let Some(mut all) = self.all_old.clone() else { return Ok(false) };
        let is_usable = |old: &IndexEntry| old.kind != IndexKind::Unreadable;
        if self.old_cids.count() == 0 {
            let mut all = all.clone();
            while let Some(old) = all.next().await? {
                if is_usable(&old) {
                    self.old_cids.insert(cid_in(&old)).await?;
                }
            }
        }
        if !self.old_cids.contains(cid_in(entry))? {
            return Ok(false);
        }
        while let Some(old) = all.next().await? {
            if !is_usable(&old) || cid_in(&old) != cid_in(entry) {
                continue;
            }
            let (depth, mut next) = (old.depth, Some(IndexEntry { name: entry.name.clone(), ..old }));
            while let Some(old) = next {
                self.writer
                    .push(&IndexEntry { depth: old.depth - depth + entry.depth, ..old }, self.sink)
                    .await?;
                next = all.next().await?.filter(|below| below.depth > depth);
            }
            return Ok(true);
        }
        Ok(false)
    }

    async fn list(&mut self, folder: &IndexEntry) -> Result<BoxStream<'static, Result<IndexEntry>>> {
        let (mut sorter, mut waiting, mut reads) =
            (Sorter::default(), vec![cid_in(folder).to_bytes()], FuturesOrdered::new());
        loop {
            while let Some(packed) = waiting.pop_if(|_| reads.len() < READ_AHEAD) {
                let (blocks, cid) = (self.blocks.clone(), Cid::try_from(packed).map_err(|_| malformed())?);
                reads.push_back(async move { unixfs::Node::load(&*blocks, &cid).await });
            }
            let (node, form) = match reads.try_next().await? {
                Some(unixfs::Node::Directory(node)) => (node, None),
                Some(unixfs::Node::Shard(node, form)) => (node, Some(form)),
                Some(_) => return Err(malformed()),
                None => break,
            };
            self.links += node.links.len();
            check_extent(self.links / LINKS_PER_ENTRY, 0, 0)?;
            if waiting.len() > MAX_WAITING_SHARDS {
                return Err(malformed());
            }
            for mut link in node.links {
                if let Some(form) = form {
                    link.name = form.split(link.name.as_ref())?.1.to_owned();
                }
                if form.is_some() && link.name.is_empty() {
                    waiting.push(link.cid.to_bytes());
                    continue;
                }
                let entry = unread(folder.depth + 1, link);
                sorter
                    .push(
                        &sort_key(&entry.name),
                        &postcard::to_io(&entry, Vec::new()).map_err(|_| malformed())?,
                    )
                    .await?;
            }
        }
        Ok(sorter
            .sorted()
            .await?
            .map(|record| postcard::from_bytes(&record?.1).map_err(|_| malformed()))
            .boxed())
    }
}
