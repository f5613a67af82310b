//! Paths and listings: from a root and names to a CID, and from a folder to its entries.
//!
//! Small folders are one block. Sharded ones are walked with one path of shards in memory. The names, slots
//! and depth found in blocks are all validated.

use super::hamt::{name_hash, place, ShardForm, MAX_DEPTH};
use super::hash::{DAG_PB, RAW};
use super::node::{Attributes, DataType, PbLink, PbNode, UnixFs, MAX_BLOCK, MAX_TARGET};
use super::BlockGetter;
use crate::{DirEntry, NodeKind};
use bstr::{BStr, BString};
use bytes::Bytes;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::runtime::boxed;
use std::sync::Arc;

/// Entries of a listing whose blocks are fetched at once.
const LIST_AHEAD: usize = 16;

/// A block interpreted as UnixFS.
pub enum Node {
    /// A raw block: file content as it is.
    Raw(Bytes),
    /// A file or a part of one.
    File(PbNode, UnixFs),
    /// A folder in one block.
    Directory(PbNode),
    Shard(PbNode, ShardForm),
    Symlink(BString),
}

impl Node {
    /// Gets and reads a block.
    #[boxed]
    pub async fn load(getter: &dyn BlockGetter, cid: &Cid) -> Result<Node> {
        let block = getter.get(cid).await?;
        Node::read(cid, block)
    }

    /// Reads a block.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Corrupt`] for malformed bytes, [`pinfold_base::Kind::Invalid`] if the block is
    /// not UnixFS.
    pub fn read(cid: &Cid, block: Bytes) -> Result<Node> {
        match cid.codec() {
            RAW => Ok(Node::Raw(block)),
            DAG_PB => Node::read_pb(&block).map_err(|e| e.context(format!("block {cid}"))),
            codec => Err(Error::invalid(format!(
                "{cid} is not a file or folder: its codec is 0x{codec:x}, but UnixFS uses dag-pb (0x70) or raw (0x55)"
            ))),
        }
    }

    fn read_pb(block: &Bytes) -> Result<Node> {
        let node = PbNode::decode(block)?;
        let data = node.data.as_ref().ok_or_else(|| Error::invalid("it is dag-pb without UnixFS data"))?;
        let unixfs = UnixFs::decode(data)?;
        Ok(match unixfs.kind {
            DataType::Raw | DataType::File | DataType::Metadata => Node::File(node, unixfs),
            DataType::Directory => Node::Directory(node),
            DataType::Shard => {
                let form = ShardForm::of(&unixfs)?;
                Node::Shard(node, form)
            }
            DataType::Symlink => {
                let target = unixfs.data.unwrap_or_default();
                if target.len() > MAX_TARGET {
                    return Err(Error::corrupt("a symbolic link with an invalid target"));
                }
                Node::Symlink(Vec::from(target).into())
            }
        })
    }

    /// Content bytes, as far as the node itself can tell.
    pub fn size(&self) -> u64 {
        match self {
            Node::Raw(data) => data.len() as u64,
            Node::File(_, unixfs) => unixfs.file_size.unwrap_or_else(|| {
                let own = unixfs.data.as_ref().map_or(0, |d| d.len() as u64);
                unixfs.block_sizes.iter().fold(own, |sum, n| sum.saturating_add(*n))
            }),
            _ => 0,
        }
    }

    /// The entry that a folder's listing shows for it.
    pub fn entry(&self, name: BString, cid: Cid) -> DirEntry {
        let (kind, target) = match self {
            Node::Raw(_) | Node::File(..) => (NodeKind::File, None),
            Node::Directory(_) | Node::Shard(..) => (NodeKind::Directory, None),
            Node::Symlink(target) => (NodeKind::Symlink, Some(target.clone())),
        };
        DirEntry { name, cid, size: self.size(), kind, target, attributes: self.attributes() }
    }

    /// The mode and time of a file or folder, if they were stored.
    fn attributes(&self) -> Attributes {
        match self {
            Node::File(_, unixfs) => unixfs.attributes,
            Node::Directory(node) | Node::Shard(node, _) => {
                let unixfs = node.data.as_ref().and_then(|data| UnixFs::decode(data).ok());
                unixfs.map(|unixfs| unixfs.attributes).unwrap_or_default()
            }
            Node::Raw(_) | Node::Symlink(_) => Attributes::default(),
        }
    }
}

/// Follows a path through folders, sharded or not. Symbolic links are not followed.
///
/// # Errors
/// [`pinfold_base::Kind::NotFound`] if a name does not exist, and any error of the getter.
#[boxed]
pub async fn resolve(getter: &dyn BlockGetter, path: &ContentPath) -> Result<Cid> {
    let mut cid = path.root_cid().ok_or_else(|| {
        Error::invalid(format!("{path}: names under /ipns cannot be resolved here; use the /ipfs path"))
    })?;
    for name in &path.names {
        cid = step(getter, &cid, name.as_ref()).await?;
    }
    Ok(cid)
}

async fn step(getter: &dyn BlockGetter, folder: &Cid, name: &BStr) -> Result<Cid> {
    let node = Node::load(getter, folder).await?;
    child(getter, folder, node, name).await
}

/// Looks up `name` in a folder whose root node is already loaded.
///
/// # Errors
/// [`pinfold_base::Kind::NotFound`] if there is no such entry, and any error of the getter.
#[boxed]
pub async fn child(getter: &dyn BlockGetter, folder: &Cid, node: Node, name: &BStr) -> Result<Cid> {
    let missing = || Error::not_found(format!("no link named {name:?} under {folder}"));
    let mut node = node;
    let hash = name_hash(name);
    for level in 0..=MAX_DEPTH * 8 {
        let (shard, form) = match node {
            Node::Directory(node) => {
                return node.links.into_iter().find(|l| l.name == name).map(|l| l.cid).ok_or_else(missing);
            }
            Node::Shard(shard, form) => (shard, form),
            // A file or a link where a shard was expected is damage; at the top it is the caller's mistake.
            _ if level == 0 => return Err(missing().context(format!("{folder} is not a folder"))),
            _ => break,
        };
        let Some(wanted) = place(hash, level, form.bits) else { break };
        let mut deeper = None;
        for link in shard.links {
            let (at, own) = form.split(link.name.as_ref())?;
            if at == wanted && own.is_empty() {
                deeper = Some(link.cid);
            } else if at == wanted && own == name {
                return Ok(link.cid);
            }
        }
        node = Node::load(getter, &deeper.ok_or_else(missing)?).await?;
    }
    Err(Error::corrupt(format!(
        "the sharded folder {folder} is malformed: a branch for {name:?} does not end"
    )))
}

/// What `cid` is and, for a folder, its entries in stored order.
#[boxed]
pub async fn ls(
    getter: Arc<dyn BlockGetter>,
    cid: Cid,
) -> Result<(DirEntry, BoxStream<'static, Result<DirEntry>>)> {
    let (this, entries) = ls_each(getter, cid).await?;
    Ok((this, entries.map_err(|unread| unread.error).boxed()))
}

/// Why a listing lacks something.
pub struct UnreadEntry {
    /// The unreadable entry, after which the listing continues. `None` if the rest of the folder is
    /// unreadable.
    pub name: Option<BString>,
    pub error: Error,
}

impl From<Error> for UnreadEntry {
    fn from(error: Error) -> UnreadEntry {
        UnreadEntry { name: None, error }
    }
}

pub type Listing = BoxStream<'static, Result<DirEntry, UnreadEntry>>;

/// As [`ls`], and says which entry an error is about.
#[boxed]
pub async fn ls_each(getter: Arc<dyn BlockGetter>, cid: Cid) -> Result<(DirEntry, Listing)> {
    let node = Node::load(&*getter, &cid).await?;
    let this = node.entry(BString::default(), cid);
    let links = match node {
        folder @ (Node::Directory(_) | Node::Shard(..)) => links(getter.clone(), folder),
        _ => stream::empty().boxed(),
    };
    let entries = links
        .map(move |link| {
            let getter = getter.clone();
            async move {
                let link = link?;
                let name = Some(link.name.clone());
                describe(&*getter, link).await.map_err(|error| UnreadEntry { name, error })
            }
        })
        .buffered(LIST_AHEAD)
        .boxed();
    Ok((this, entries))
}

/// What a node links to, by name: the entries of a folder, the (nameless) pieces of a file.
pub fn links(getter: Arc<dyn BlockGetter>, node: Node) -> BoxStream<'static, Result<PbLink>> {
    match node {
        Node::Directory(node) | Node::File(node, _) => stream::iter(node.links).map(Ok).boxed(),
        Node::Shard(node, form) => shard_links(getter, node, form).boxed(),
        Node::Raw(_) | Node::Symlink(_) => stream::empty().boxed(),
    }
}

/// The entry that a listing shows for a link; only dag-pb is looked into. The size of a raw block that is not
/// here is what the link says, which may be wrong.
#[boxed]
pub async fn describe(getter: &dyn BlockGetter, link: PbLink) -> Result<DirEntry> {
    if link.cid.codec() != DAG_PB {
        let size = match getter.size(&link.cid).await? {
            Some(size) => size,
            // The block is not stored here and the link's size is impossible, so fetch it.
            None if link.cid.codec() == RAW && !(1..=MAX_BLOCK as u64).contains(&link.size) => {
                getter.get(&link.cid).await?.len() as u64
            }
            // Trust the link rather than fetch every small file just to list a folder.
            None => link.size,
        };
        return Ok(DirEntry {
            name: link.name,
            cid: link.cid,
            size,
            kind: NodeKind::File,
            target: None,
            attributes: Attributes::default(),
        });
    }
    Ok(Node::load(getter, &link.cid).await?.entry(link.name, link.cid))
}

/// Links of all entries of a sharded folder, with the entries' own names, depth first.
fn shard_links(
    getter: Arc<dyn BlockGetter>,
    root: PbNode,
    form: ShardForm,
) -> impl futures::Stream<Item = Result<PbLink>> + Send {
    let stack = vec![(root.links.into_iter(), form)];
    stream::try_unfold((getter, stack), |(getter, mut stack)| async move {
        while let Some((links, form)) = stack.last_mut() {
            let Some(mut link) = links.next() else {
                stack.pop();
                continue;
            };
            let own = form.split(link.name.as_ref())?.1.to_owned();
            if !own.is_empty() {
                link.name = own;
                return Ok(Some((link, (getter, stack))));
            }
            match Node::load(&*getter, &link.cid).await? {
                Node::Shard(node, form) if stack.len() < MAX_DEPTH * 8 => {
                    stack.push((node.links.into_iter(), form));
                }
                _ => return Err(Error::corrupt(format!("block {}: expected a folder shard", link.cid))),
            }
        }
        Ok(None)
    })
}
