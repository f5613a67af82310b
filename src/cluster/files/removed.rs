//! What was removed or replaced: listing it, bringing it back, and deleting it for good.

use super::access::audited;
use super::place::Arrival;
use super::{Files, Placed, Taken, Target};
use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{Name, TreePath};
use pinfold_base::runtime;
use pinfold_base::types::Right;
use pinfold_state::tree::{
    Batch, Claim, Folder, FolderForm, Id, Lookup as _, Node, Op, Origin, DISCARDED, REMOVED, ROOT,
};
use pinfold_state::{Pin, PinRequest};
use std::collections::BTreeMap;

/// An empty file that is replaced within this time only held the place for its content; nanoseconds.
const PLACEHOLDER: i64 = 60 * 1_000_000_000;

/// Explorer and Finder create an empty file before they send its content. Only a rewind has a use for it.
pub(super) fn is_placeholder(origin: &Origin, node: &Node) -> bool {
    origin.replaced
        && !node.is_folder()
        && node.size == 0
        && origin.at.saturating_sub(node.created) < PLACEHOLDER
}

impl Files {
    /// What is directly in [`REMOVED`] or `LINKED`, as far as the viewer has this right where it came from.
    pub(super) fn set_aside(&self, area: Id, right: Right) -> BoxStream<'static, Result<(Origin, Node)>> {
        let files = self.clone();
        let allowed = move |found: Result<(String, Node)>| {
            found.and_then(|(_, node)| files.allowed(node, right)).transpose()
        };
        runtime::unblocked(self.tree.list(area).filter_map(allowed))
    }

    pub(super) fn allowed(&self, node: Node, right: Right) -> Result<Option<(Origin, Node)>> {
        let Some(origin) = node.origin.as_deref().cloned() else { return Ok(None) };
        let is_allowed = self.principal.right(self.tree.access_at(&origin)?.as_ref()) >= right
            && self.is_in_scope(origin.folder)?;
        Ok(is_allowed.then_some((origin, node)))
    }

    /// Everything that can be restored, oldest first.
    pub fn removed(&self) -> BoxStream<'static, Result<(Origin, Node)>> {
        let all = self.set_aside(REMOVED, Right::Read);
        all.try_filter(|(origin, node)| std::future::ready(!is_placeholder(origin, node))).boxed()
    }

    fn one_removed(&self, id: Id) -> Result<(Origin, Node)> {
        let node = self.tree.node(id)?.filter(|node| node.folder == REMOVED);
        node.map(|node| self.allowed(node, Right::Write)).transpose()?.flatten().ok_or_else(|| {
            Error::not_found(format!(
                "nothing that you may change was removed with the id {id:016x}: list Removed again"
            ))
        })
    }

    /// Puts something back where it was; if that name is taken, it gets a number.
    pub async fn restore(&self, id: Id) -> Result<Placed> {
        let (origin, node) = self.one_removed(id)?;
        let folder = match self.tree.trail(origin.folder)? {
            Some(folder) if folder.area() == ROOT => origin.folder,
            _ => self.recreate(&origin).await?,
        };
        let target = Target { folder, name: None, taken: Taken::KeepBoth, merge: false };
        let mut first = vec![Op::Review];
        if let Claim::Unpinned(added) = &node.terms.claim {
            let copies = added.copies.or(node.copies).or(self.copies_at(&target)?);
            first
                .push(Box::pin(self.pin_again(&node, added, copies.unwrap_or(self.default_copies()))).await?);
        }
        Box::pin(self.unmark_added(&node)).await?;
        self.place(&first, &Arrival::moved(node), &target).await
    }

    /// Creates the folder that something came from, never with other permissions than it had.
    async fn recreate(&self, origin: &Origin) -> Result<Id> {
        let ((mut path, _), access) = (TreePath::parse(&origin.path)?.split()?, self.tree.access_at(origin)?);
        let Some(top) = path.0.first_mut() else { return Ok(ROOT) };
        let fits = |node: Node| node.is_folder() && node.access() == access.as_ref();
        // One look at each name: a folder that appears after it may have other permissions.
        let mut exists = false;
        *top = top.or_numbered(true, |name| {
            let there = self.tree.child(ROOT, &name.key)?;
            exists = there.is_some();
            Ok(there.is_none_or(fits))
        })?;
        if !exists {
            let target = Target { folder: ROOT, name: Some(top.clone()), taken: Taken::Refuse, merge: false };
            self.make_folder(&target, Folder { access, ..Folder::default() }).await?;
        }
        self.make_folders(&path, FolderForm::default()).await?;
        Ok(self.get(&path)?.node.id)
    }

    /// Deletes one removed thing for good, or all that the caller may: a member only what was in their own folders.
    pub async fn forget(&self, id: Option<Id>) -> Result<()> {
        self.principal.check_unscoped("delete anything for good")?;
        let mut all = match id {
            Some(id) => futures::stream::iter([self.one_removed(id)]).boxed(),
            None => self.set_aside(REMOVED, Right::Write),
        };
        let mut batch = Batch::default();
        let (mut count, mut last) = (0_u64, String::new());
        while let Some((origin, node)) = all.try_next().await? {
            let access = self.tree.access_at(&origin)?;
            if self.principal.manages(access.as_ref()) {
                (count, last) = (count + 1, audited(&origin.path, access.as_ref()));
                self.push(&mut batch, vec![Op::Discard(node.seen())]).await?;
            } else if id.is_some() {
                self.principal.check_admin("delete something for good that was not in your own folder")?;
            }
        }
        self.commit(batch.take()).await?;
        if count > 0 {
            let what = if count == 1 { last } else { format!("{count} items") };
            self.audit(&format!("deleted {what} for good")).await;
        }
        self.purge().await
    }

    pub(super) async fn purge(&self) -> Result<()> {
        while !self.tree.is_empty(DISCARDED)? {
            self.commit(vec![Op::Purge]).await?;
        }
        Ok(())
    }

    /// What has a path, if anything, and what had it before, newest first.
    pub async fn versions(&self, path: &TreePath) -> Result<Vec<Node>> {
        let (folder, name) = path.split()?;
        let current = self.find(path)?.map(|trail| trail.node);
        let mut line = current.as_ref().map(|node| node.line);
        if let (None, Some(folder)) = (line, self.find(&folder)?) {
            let mut removed = self.removed();
            while let Some((origin, node)) = removed.try_next().await? {
                if origin.folder == folder.node.id && Name::new(&node.name)?.key == name.key {
                    line = Some(node.line);
                }
            }
        }
        let mut all = Vec::from_iter(current);
        let is_version = |(origin, node): &(Origin, Node)| {
            !is_placeholder(origin, node) && !node.terms.claim.is_unpinned()
        };
        for node in line.map(|line| self.tree.versions(line)).transpose()?.unwrap_or_default() {
            all.extend(self.allowed(node, Right::Read)?.filter(is_version).map(|(_, node)| node));
        }
        Ok(all)
    }

    /// A pin as lists show it. One that keeps only an earlier version of a file says so by a replaced request, which tells it
    /// from the present version wherever the list is imported.
    pub fn with_version(&self, mut pin: Pin) -> Result<Pin> {
        if !pin.is_only_filed() || pin.name.is_empty() {
            return Ok(pin);
        }
        let mut version = None;
        let is_in_use = self.tree.any_user(&pin.cid, |trail| {
            let top = trail.top().filter(|top| trail.area() == REMOVED && top.cid() == Some(pin.cid));
            let replaced = top.and_then(|top| top.origin.as_ref()).filter(|origin| origin.replaced);
            version = version.take().or(top.zip(replaced).map(|(top, origin)| PinRequest {
                id: top.id,
                name: pin.name.clone(),
                metadata: BTreeMap::new(),
                created: Timestamp::from_unix_nanos(top.created),
                replaced: Timestamp::from_unix_nanos(origin.at),
            }));
            Ok(trail.area() == ROOT)
        })?;
        pin.requests.extend(version.filter(|_| !is_in_use));
        Ok(pin)
    }

    /// Gives a path back to one of its [versions](Files::versions).
    pub async fn revert(&self, path: &TreePath, version: Id) -> Result<()> {
        let (_, node) = self.one_removed(version)?;
        self.place(&[Op::Review], &Arrival::moved(node), &self.target(path, Taken::Replace)?).await.map(drop)
    }
}
