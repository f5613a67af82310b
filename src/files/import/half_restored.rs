//! A restore gives a folder its CID before its entries are back. If they never come, that CID would show files that the
//! folder lacks, and that may be private by now.

use crate::Files;
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_ipfs::unixfs;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::{
    deleted_files, EntrySetting, Lookup as _, Node, Op, OpBatch, RestoreLookup as _, REMOVED, ROOT,
};
use std::future::ready;

/// The operation that makes a folder count as changed.
pub(crate) fn dropping_cid(folder: &Node) -> Op {
    Op::Set(folder.id, EntrySetting::Form(folder.as_folder().map(|folder| folder.form).unwrap_or_default()))
}

impl Files {
    /// Whether a folder has a CID that lists more than is in it, at any depth.
    pub async fn is_half_restored(&self, folder: &Node) -> Result<bool> {
        let Some(keeper) = folder.keeper.filter(|_| folder.is_folder() && folder.content.is_some()) else {
            return Ok(false);
        };
        let pin = self.tree.bundle(&keeper.0)?.pin.0;
        Ok(deleted_files::may_be_missing(&self.tree, &pin)? && self.lacks_any_entry(folder).await?)
    }

    /// The operation for a folder that a restore does not continue, although an earlier run may have stopped in it.
    pub(super) fn leaving_behind(&self, folder: &Node) -> Result<Option<Op>> {
        match folder.keeper.filter(|_| folder.is_folder() && folder.content.is_some()) {
            Some(keeper) if self.tree.restore_claim(&keeper.0)?.is_some() => {
                deleted_files::noting_missing(&self.tree, keeper)
            }
            _ => Ok(None),
        }
    }

    /// Makes the half-restored folders of a pin count as changed. Call this before the pin forgets that it may have some.
    #[boxed]
    pub(crate) async fn drop_outdated_cids(&self, pin: Cid) -> Result<()> {
        if !deleted_files::may_be_missing(&self.tree, &pin)? {
            return Ok(());
        }
        let tree = self.tree.clone();
        let folders = runtime::unblock(move || {
            let mut ids = Vec::new();
            tree.any_user(&pin, |path| {
                ids.extend(
                    ([ROOT, REMOVED].contains(&path.area()) && path.node.is_folder()).then_some(path.node.id),
                );
                Ok(false)
            })?;
            Ok::<_, Error>(ids)
        });
        let (folders, mut batch) = (folders.await?, OpBatch::default());
        // A restore may have begun to fill a folder since the pin was judged.
        if deleted_files::awaits_entries(&self.tree, &pin)? {
            return Ok(());
        }
        for id in folders {
            let Some(node) = self.tree.node(id)? else { continue };
            if self.lacks_entry(&node).await? {
                self.push(&mut batch, vec![dropping_cid(&node)]).await?;
            }
        }
        self.commit(batch.take()).await
    }

    #[boxed]
    async fn lacks_any_entry(&self, top: &Node) -> Result<bool> {
        // The CID also covers the folders that the viewer cannot see.
        let mut nodes = self.service.view(Principal::board()).with_descendants(top);
        while let Some(node) = nodes.try_next().await? {
            if self.lacks_entry(&node).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn lacks_entry(&self, folder: &Node) -> Result<bool> {
        let Some(cid) = folder.cid().filter(|_| folder.is_folder()) else { return Ok(false) };
        let blocks = self.blocks()?;
        let links = unixfs::links(blocks.clone(), unixfs::Node::load(&*blocks, &cid).await?);
        let listed = links.try_fold(0_usize, |count, _| ready(Ok(count + 1))).await?;
        let entries = runtime::unblocked(self.tree.list(folder.id));
        Ok(entries.try_fold(0_usize, |count, _| ready(Ok(count + 1))).await? < listed)
    }
}
