//! A link visitor's access: viewing shared content, or uploading to a folder.

use crate::{FileService, Files, OnConflict, WriteTarget};
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::path::{Name, TreePath};
use pinfold_base::runtime::boxed;
use pinfold_base::types::Role;
use pinfold_ipfs::unixfs::{Attributes, BlockGetter, ImportSettings};
use pinfold_peer::principal::Principal;
use pinfold_state::roster::TokenScope;
use pinfold_state::tree::{EntryId, EntryKind, Lookup as _, Node, NodePath, Op};
use pinfold_state::ShareLink;
use std::sync::Arc;

/// Minimum bytes charged to the allowance per upload, so that empty files cannot fill the disk.
const LEAST_CHARGE: u64 = 4_096;
/// Bytes charged to the allowance at a time.
const INSTALMENT: u64 = 16 << 20;

pub enum LinkAccess {
    View(SharedEntry),
    Upload(DropBox),
    /// A link into a pin, and a reader for its blocks.
    Pinned(ShareLink, Arc<dyn BlockGetter>),
}

/// What a link shows.
pub struct SharedEntry {
    /// For listing what is below `top`.
    pub files: Files,
    pub(crate) top: NodePath,
}

/// The folder behind an upload link. Its visitors learn nothing of what is in it.
pub struct DropBox {
    files: Files,
    link: EntryId,
    folder: EntryId,
    pub name: String,
    /// Bytes that the link still accepts.
    pub left: u64,
}

impl FileService {
    /// `None` unless the link is open.
    pub fn visit(self: &Arc<Self>, link: EntryId) -> Result<Option<LinkAccess>> {
        if let Some(pinned) = self.linked(link)? {
            if self.view(Principal::stranger()).pending_check(&pinned.cid)?.is_some() {
                return Err(Error::unavailable(
                    "this content has not been checked yet: try again later, or ask whoever has sent you the link",
                ));
            }
            return Ok(Some(LinkAccess::Pinned(pinned, pinfold_ipfs::slow_disk::reader(self.local.ipfs())?)));
        }
        let files = self.view(Principal::stranger());
        let (Some(top), Some(node)) = (files.linked(link)?, files.tree.node(link)?) else { return Ok(None) };
        let (Some(left), EntryKind::Pointer(author)) =
            (node.terms.link.as_ref().and_then(|terms| terms.upload), &node.body)
        else {
            return Ok(Some(LinkAccess::View(SharedEntry { files, top })));
        };
        let folder = top.node.id;
        let scope = Some(TokenScope { folder, is_append_only: true });
        let files = self.view(Principal { role: Role::Member, scope, ..Principal::admin(author.clone()) });
        Ok(Some(LinkAccess::Upload(DropBox { files, link, folder, name: top.node.name.clone(), left })))
    }
}

impl SharedEntry {
    pub fn name(&self) -> &str {
        &self.top.node.name
    }

    pub fn find(&self, path: &TreePath) -> Result<Option<Node>> {
        Ok(self.files.tree.descend(self.top.clone(), path)?.map(|node_path| node_path.node))
    }
}

impl DropBox {
    /// Charges the next instalment to the allowance and returns the total so far. Bytes are charged before
    /// they are stored, because an aborted upload also uses space until the next garbage collection.
    async fn pay(&self, paid: u64, total: u64) -> Result<u64> {
        let next = INSTALMENT.min(total - paid);
        self.files.commit(vec![Op::Spend(self.link, next)]).await.map(|()| paid + next)
    }

    /// Adds a file of at most `length` bytes. If its name is taken, it gets a number.
    #[boxed]
    pub async fn put(&self, name: Name, length: u64, content: BoxStream<'_, Result<Bytes>>) -> Result<()> {
        let too_large = || Error::too_large("there is no room for this file: ask whoever gave you the link");
        let charge = length.max(LEAST_CHARGE);
        if charge > self.left {
            return Err(too_large());
        }
        let target =
            WriteTarget { folder: self.folder, name: Some(name), taken: OnConflict::KeepBoth, merge: false };
        let write = async {
            self.files.prepare().await?;
            self.files.quota_budget(&target)?.take(length)?;
            let paid = self.pay(0, charge).await?;
            let content =
                stream::try_unfold((content, 0, paid), |(mut content, seen, mut paid)| async move {
                    let Some(data) = content.try_next().await? else { return Ok(None) };
                    let seen = seen + data.len() as u64;
                    if seen > length {
                        return Err(too_large());
                    }
                    while paid < seen {
                        paid = self.pay(paid, charge).await?;
                    }
                    Ok(Some((data, (content, seen, paid))))
                });
            // Makes the commit fail if the link was revoked during the upload.
            let condition = Some(Op::Spend(self.link, 0));
            self.files
                .write_if(
                    condition,
                    &target,
                    ImportSettings::default(),
                    Attributes::default(),
                    None,
                    content.boxed(),
                )
                .await
        };
        // Replace these messages, which would reveal folder names to the visitor.
        Box::pin(write).await.map(drop).map_err(|error| match error.kind() {
            Kind::TooLarge => too_large(),
            Kind::Forbidden | Kind::Conflict => {
                Error::forbidden("the link does not accept this file: ask for a new one")
            }
            _ => error,
        })
    }
}
