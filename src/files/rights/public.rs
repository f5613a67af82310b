//! Marking files, folders and pins as public.

use super::access::audited;
use crate::{Files, WriteTarget};
use cid::Cid;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::PUBLIC_KEY;
use pinfold_peer::principal::Principal;
use pinfold_state::public::PublicChange;
use pinfold_state::tree::{Claim, Lookup as _, Node, NodePath, Op, OpBatch, StoredCid, Viewer, ROOT};
use pinfold_state::{mark_in, version};

fn marking(what: &str, public: bool) -> String {
    format!("marked {what} as {}", if public { "public" } else { "private" })
}

impl Files {
    /// Whether an entry or one of its ancestors is marked public.
    pub fn is_marked(&self, what: &NodePath) -> Result<bool> {
        Ok(self.marked(what)?.is_some())
    }

    /// The marked files and folders that the viewer may see. Blocks.
    pub fn marked_paths(&self) -> Result<Vec<String>> {
        let mut paths = Vec::new();
        for id in self.service.local.publicity()?.entries {
            let path = self
                .tree
                .path_to(id)?
                .filter(|path| path.area() == ROOT && self.principal.sees(path.access()));
            paths.extend(path.map(|path| path.path()));
        }
        paths.sort_unstable();
        Ok(paths)
    }

    /// The name of the outermost marked entry on a path, and whether it is the path's last entry.
    fn marked(&self, what: &NodePath) -> Result<Option<(String, bool)>> {
        let entries = self.service.local.publicity()?.entries;
        for node in what.nodes() {
            if entries.contains(&node.id) || self.marked_pin(node.cid())?.is_some() {
                return Ok(Some((node.name.clone(), node.id == what.node.id)));
            }
        }
        Ok(None)
    }

    fn marked_pin(&self, cid: Option<Cid>) -> Result<Option<Cid>> {
        let pin = cid.map_or(Ok(None), |cid| self.service.local.find(&cid))?;
        Ok(cid.filter(|_| pin.is_some_and(|pin| pin.mark() == Some(true))))
    }

    #[boxed]
    pub async fn mark(&self, what: &NodePath, public: bool) -> Result<()> {
        self.set_mark(what, public).await?;
        self.audit(&marking(&audited(&what.path(), what.access()), public)).await;
        Ok(())
    }

    async fn set_mark(&self, what: &NodePath, public: bool) -> Result<()> {
        self.principal.check_admin("publish")?;
        self.check_owner(what)?;
        if !public {
            self.check_private(what)?;
            self.settle_sharing([what.node.id]).await?;
            if let Some(cid) = self.marked_pin(what.node.cid())? {
                self.service.network.change_publicity(PublicChange::MarkPin(StoredCid(cid), false)).await?;
            }
        }
        self.service.network.change_publicity(PublicChange::MarkEntry(what.node.id, public)).await
    }

    /// Refuses if an entry would stay public without its own mark.
    fn check_private(&self, what: &NodePath) -> Result<()> {
        if let Some((folder, false)) = self.marked(what)? {
            return Err(Error::conflict(format!(
                "{:?} is in the public folder {folder:?}: move it out of there",
                what.node.name
            )));
        }
        if self.service.network.may_share_everything()
            && Viewer::Other.sees(what.access())
            && !self.is_mirrored(what)?
        {
            Err(Error::conflict(format!(
                "this cluster shares all its content: move {:?} to a private folder",
                what.node.name
            )))
        } else {
            Ok(())
        }
    }

    /// Call this before an upload. If it is the first into a private folder, boards that share everything may
    /// still be serving every block.
    #[boxed]
    pub(crate) async fn announce_private_upload(&self, target: &WriteTarget) -> Result<()> {
        if !self.service.network.may_share_everything() || !self.tree.speaks(version::HIDDEN_CLAIMS)? {
            return Ok(());
        }
        let is_first = self
            .folder_of(target)?
            .top()
            .is_some_and(|top| top.files() == 0 && !Viewer::Other.sees(top.access()));
        self.commit(Vec::from_iter(is_first.then_some(Op::ExpectPrivate))).await
    }

    pub(crate) async fn audit_mark(&self, cid: &Cid, public: bool) {
        let is_common = self.service.view(Principal::stranger()).check_cid(cid).is_ok();
        let what = if is_common { cid.to_string() } else { "a restricted pin".to_owned() };
        Box::pin(self.audit(&marking(&what, public))).await;
    }

    /// Takes the public marks off the added entries in a subtree, so that restoring it publishes nothing.
    /// Returns whether there were any.
    pub(crate) async fn unmark_added(&self, top: &Node) -> Result<bool> {
        let mut nodes = stream::iter([Ok(top.clone())]).chain(self.walk(top).map_ok(|(_, node)| node));
        let mut batch = OpBatch::default();
        let mut has_any = false;
        while let Some(node) = nodes.try_next().await? {
            let Some(added) = node.terms.claim.added().filter(|added| mark_in(&added.metadata) == Some(true))
            else {
                continue;
            };
            let mut added = Box::new(added.clone());
            added.metadata.remove(PUBLIC_KEY);
            has_any = true;
            self.push(&mut batch, vec![Op::Claim(node.id, Claim::Added(added))]).await?;
        }
        self.commit(batch.take()).await.map(|()| has_any)
    }

    /// Removes the public marks in a top-level folder that is about to be restricted, and returns whether
    /// there were any. The state removes marks that are set concurrently.
    pub(crate) async fn end_marks(&self, folder: &NodePath) -> Result<bool> {
        let mut has_any = self.unmark_added(&folder.node).await?;
        for id in self.service.local.publicity()?.entries {
            if self
                .tree
                .path_to(id)?
                .is_some_and(|marked| marked.top().is_some_and(|top| top.id == folder.node.id))
            {
                self.service.network.change_publicity(PublicChange::MarkEntry(id, false)).await?;
                has_any = true;
            }
        }
        Ok(has_any)
    }

    /// Making a pin private also unmarks the files and folders with its CID.
    #[boxed]
    pub async fn mark_pin(&self, cid: Cid, public: bool) -> Result<()> {
        self.principal.check_admin("publish")?;
        self.check_pin(cid).await?;
        self.service.network.change_publicity(PublicChange::MarkPin(StoredCid(cid), public)).await?;
        self.audit_mark(&cid, public).await;
        if public {
            return Ok(());
        }
        for claim in self.service.pins.waiting_for(cid).await? {
            self.unpublish_replaced(claim.id.cid).await?;
        }
        let files = self.clone();
        let marked = runtime::unblock(move || {
            let mut marked = Vec::new();
            files.tree.any_user(&cid, |path| {
                let is_it = path.area() == ROOT && path.node.cid() == Some(cid) && files.is_marked(&path)?;
                marked.extend(is_it.then_some(path));
                Ok(false)
            })?;
            Ok::<_, Error>(marked)
        });
        for path in marked.await? {
            self.set_mark(&path, false).await?;
        }
        Ok(())
    }
}
