//! Marking files, folders and pins as public.

use super::access::audited;
use crate::{Files, WriteTarget};
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{PublicScope, PUBLIC_KEY};
use pinfold_ipfs::unixfs::may_link;
use pinfold_peer::network::policy::is_public;
use pinfold_peer::principal::Principal;
use pinfold_state::public::PublicChange;
use pinfold_state::tree::{
    deleted_files, has_private_mark, publicity, Claim, Entry, Lookup as _, Node, NodePath, Op, OpBatch,
    StoredCid, Viewer, ROOT,
};
use pinfold_state::{mark_in, version, ClaimShares};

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
            let pin = node.cid().map_or(Ok(None), |cid| self.service.local.find(&cid))?;
            if entries.contains(&node.id)
                || pin.is_some_and(|pin| is_public(&pin, PublicScope::Marked, &self.tree))
            {
                return Ok(Some((node.name.clone(), node.id == what.node.id)));
            }
        }
        Ok(None)
    }

    fn marked_pin(&self, cid: Option<Cid>) -> Result<Option<Cid>> {
        let pin = cid.map_or(Ok(None), |cid| self.service.local.find(&cid))?;
        Ok(cid.filter(|_| pin.is_some_and(|pin| pin.mark() == Some(true))))
    }

    /// Returns a note if a private entry is still shared, or would be by boards that later share everything.
    #[boxed]
    pub async fn mark(&self, what: &NodePath, public: bool) -> Result<Option<String>> {
        self.principal.check_admin("publish")?;
        self.check_owner(what)?;
        let note = if public {
            self.service.network.change_publicity(PublicChange::MarkEntry(what.node.id, true)).await?;
            None
        } else {
            self.mark_private(what).await?
        };
        self.audit(&marking(&audited(&what.path(), what.access()), public)).await;
        Ok(note)
    }

    async fn mark_private(&self, what: &NodePath) -> Result<Option<String>> {
        self.check_private(what)?;
        self.unmark(what).await?;
        if self.is_mirrored(what)? {
            return self.note_if_still_shared(&what.node).await;
        }
        let is_common = Viewer::Other.sees(what.access());
        let Some(node) = self.tree.node(what.node.id)?.filter(|_| is_common) else { return Ok(None) };
        // All empty files share one pin.
        let Some(cid) = node.own_pin().filter(|_| node.is_folder() || node.size > 0) else {
            return Ok(Some(here(
                "it has no pin of its own to carry that mark, so `pinfold public --all` would share it: move it to a \
                 restricted folder first",
            )));
        };
        self.service.network.change_publicity(PublicChange::MarkPin(StoredCid(cid), false)).await?;
        Ok(None)
    }

    async fn unmark(&self, what: &NodePath) -> Result<()> {
        if let Some((folder, false)) = self.marked(what)? {
            return Err(Error::conflict(format!(
                "{:?} is in the public folder {folder:?}: move it out of there",
                what.node.name
            )));
        }
        self.settle_sharing([what.node.id]).await?;
        if let Some(cid) = self.marked_pin(what.node.cid())? {
            self.service.network.change_publicity(PublicChange::MarkPin(StoredCid(cid), false)).await?;
        }
        self.service.network.change_publicity(PublicChange::MarkEntry(what.node.id, false)).await?;
        // Its claim may just have changed.
        let Some(node) = self.tree.node(what.node.id)? else { return Ok(()) };
        self.end_marks(&node).await.map(drop)
    }

    /// Refuses if an entry would stay public without any mark.
    fn check_private(&self, what: &NodePath) -> Result<()> {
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

    /// Ends every public mark on an entry and below it. Returns whether there were any.
    #[boxed]
    pub(crate) async fn end_marks(&self, top: &Node) -> Result<bool> {
        let mut nodes = self.with_descendants(top);
        let (mut batch, mut has_any) = (OpBatch::default(), false);
        let marked = self.service.local.publicity()?.entries;
        let unmarks_content = self.tree.speaks(version::ENDING_MARKS)?;
        while let Some(node) = nodes.try_next().await? {
            if marked.contains(&node.id) {
                self.service.network.change_publicity(PublicChange::MarkEntry(node.id, false)).await?;
                has_any = true;
            }
            let mut ops = Vec::new();
            if let Some(added) =
                node.terms.claim.added().filter(|added| mark_in(&added.metadata) == Some(true))
            {
                let mut added = Box::new(added.clone());
                added.unmark();
                ops.push(Op::Claim(node.id, Claim::Added(added)));
            }
            if let Some(cid) = node.own_pin().filter(|_| unmarks_content) {
                ops.extend(
                    self.is_marked_for_files(&cid)?
                        .then_some(Op::UnmarkContent { cid: StoredCid(cid), top: top.id }),
                );
            }
            has_any |= !ops.is_empty();
            self.push(&mut batch, ops).await?;
        }
        self.commit(batch.take()).await?;
        // The claim of a replaced upload has a copy of its mark.
        for claim in self.claims_for(top)? {
            if self.marked_pin(Some(claim.id.cid))?.is_some() {
                self.unpublish_replaced(claim.id.cid).await?;
            }
        }
        Ok(has_any)
    }

    /// Whether the pin that keeps an entry has a private mark.
    pub(crate) fn has_private_keeper(&self, entry: &Entry) -> Result<bool> {
        has_private_mark(&self.tree, self.keeper_of(entry)?.as_ref())
    }

    /// An upload that replaces private content is private too, unless it has a mark of its own.
    pub(crate) fn inherit_private_mark(&self, new: &mut Entry, old: &Node) -> Result<()> {
        let Claim::Added(added) = &mut new.terms.claim else { return Ok(()) };
        if self.has_private_keeper(old)? {
            added.metadata.entry(PUBLIC_KEY.to_owned()).or_insert_with(|| false.to_string());
        }
        Ok(())
    }

    /// The operation that must precede `ops` if they replace a folder that has a private file. Applying sees
    /// only the mark of the replaced entry itself, since it cannot walk a folder.
    #[boxed]
    pub(crate) async fn noting_private_files(&self, ops: &[Op]) -> Result<Option<Op>> {
        let replaced = ops.iter().find_map(|op| match op {
            Op::Remove { what, replaced: true } => Some(what.id),
            _ => None,
        });
        let old = replaced.map(|id| self.tree.node(id)).transpose()?.flatten();
        let Some(old) = old.filter(|old| old.is_folder() && old.own_pin().is_none()) else { return Ok(None) };
        if !self.tree.speaks(version::ENDING_LINKS)? {
            return Ok(None);
        }
        let (mut nodes, mut last_keeper) = (runtime::unblocked(self.tree.walk(old.id)), None);
        while let Some((_, node)) = nodes.try_next().await? {
            if std::mem::replace(&mut last_keeper, node.keeper) != node.keeper
                && self.has_private_keeper(&node)?
            {
                return Ok(Some(Op::ReplacesPrivate(old.line)));
            }
        }
        Ok(None)
    }

    fn is_marked_for_files(&self, cid: &Cid) -> Result<bool> {
        let Some(pin) = self.service.local.find(cid)?.filter(|pin| pin.mark() == Some(true)) else {
            return Ok(false);
        };
        Ok(ClaimShares::of(&self.tree, &pin)?.files.is_some_and(|files| files.public == Some(true)))
    }

    /// Marks a pin for a client, and returns whether that pin is public now.
    #[boxed]
    pub async fn mark_requested_pin(&self, cid: Cid, public: bool) -> Result<bool> {
        self.principal.check_admin("publish")?;
        // The CID of a half-restored folder can lead to files that are private by now.
        if public && deleted_files::may_be_missing(&self.tree, &cid)? {
            self.check_linked(cid, true).await?;
        }
        if public {
            self.search_unchecked(cid).await?;
        }
        if public
            && self
                .service
                .local
                .find(&cid)?
                .is_some_and(|pin| pin.mode == pinfold_state::PinMode::Direct || !may_link(&cid))
        {
            self.check_first_block(cid).await?;
        }
        let was_private = has_private_mark(&self.tree, self.service.local.find(&cid)?.as_ref())?;
        self.mark_pin(cid, public).await?;
        // That mark may have kept common copies in the pin of a removed folder.
        if public && was_private && may_link(&cid) && self.service.network.may_share_everything() {
            self.commit(vec![Op::Review]).await?;
        }
        let Some(pin) = self.service.local.find(&cid)? else { return Ok(false) };
        let (tree, shares_all) =
            (self.tree.clone(), self.service.network.possible_scope() == PublicScope::All);
        let scope = if shares_all { PublicScope::All } else { PublicScope::Marked };
        runtime::unblock(move || publicity::is_public(&pin, scope, &tree)).await
    }

    /// Making a pin private also unmarks the files and folders that it keeps.
    #[boxed]
    pub async fn mark_pin(&self, cid: Cid, public: bool) -> Result<()> {
        self.principal.check_admin("publish")?;
        self.check_marking(cid, public).await?;
        self.service.network.change_publicity(PublicChange::MarkPin(StoredCid(cid), public)).await?;
        self.audit_mark(&cid, public).await;
        if public {
            return Ok(());
        }
        for claim in self.service.pins.waiting_for(cid).await? {
            self.unpublish_replaced(claim.id.cid).await?;
        }
        let (files, entries) = (self.clone(), self.service.local.publicity()?.entries);
        let marked = runtime::unblock(move || {
            let mut marked = Vec::new();
            files.tree.any_user(&cid, |path| {
                let is_it = path.area() == ROOT
                    && (path.node.cid() == Some(cid) && files.is_marked(&path)?
                        || entries.contains(&path.node.id));
                marked.extend(is_it.then_some(path));
                Ok(false)
            })?;
            Ok::<_, Error>(marked)
        });
        // Outer folders first.
        for path in marked.await?.into_iter().rev() {
            self.check_owner(&path)?;
            // The pin's own mark keeps it off a board that shares everything.
            self.unmark(&path).await?;
        }
        Ok(())
    }
}
