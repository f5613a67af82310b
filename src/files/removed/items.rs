//! What was removed or replaced: who sees it, listing it, and deleting it for good.

use super::sidecars;
use crate::rights::access::audited;
use crate::Files;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{Name, TreePath};
use pinfold_base::input::search::NameSearch;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::AccessLevel;
use pinfold_state::roster::Author;
use pinfold_state::tree::{
    EntryId, Lookup as _, Node, NodePath, Op, OpBatch, Remnant, RemovalOrigin, DISCARDED, REMOVED, ROOT,
};
use pinfold_state::{Pin, PinRequest};
use std::collections::BTreeMap;

/// An empty file that is replaced within this many nanoseconds was only a placeholder for its content.
const PLACEHOLDER: i64 = 60 * 1_000_000_000;

/// The modification time that marks a folder whose contents were restored into another.
pub(crate) const EMPTIED: i64 = i64::MIN;

/// Something that can be restored.
pub struct RemovedItem {
    /// Has the item's own path, even if it was removed as part of a folder.
    pub origin: RemovalOrigin,
    pub node: Node,
    /// When the item is deleted for good.
    pub until: Timestamp,
    pub is_unpinned: bool,
    pub remnant: Option<Box<Remnant>>,
}

/// Whether an entry is useful only to a rewind: the empty file that Explorer and Finder create before they
/// send its content, or a folder whose contents were restored into another.
pub(crate) fn is_placeholder(origin: &RemovalOrigin, node: &Node) -> bool {
    if node.is_folder() {
        return node.files() == 0 && node.modified == EMPTIED;
    }
    origin.replaced && node.size == 0 && origin.at.saturating_sub(node.created) < PLACEHOLDER
}

impl Files {
    /// The children of [`REMOVED`] or `LINKED` for which the viewer has `right` at their origin.
    pub(crate) fn set_aside(
        &self,
        area: EntryId,
        right: AccessLevel,
    ) -> BoxStream<'static, Result<(RemovalOrigin, Node)>> {
        let files = self.clone();
        let allowed = move |found: Result<(String, Node)>| {
            found.and_then(|(_, node)| files.allowed(node, right)).transpose()
        };
        runtime::unblocked(self.tree.list(area).filter_map(allowed))
    }

    pub(crate) fn allowed(&self, node: Node, right: AccessLevel) -> Result<Option<(RemovalOrigin, Node)>> {
        let Some(origin) = node.origin.as_deref().cloned() else { return Ok(None) };
        Ok((self.right_to_set_aside(&node, &origin)? >= right).then_some((origin, node)))
    }

    /// The caller's access to a child of [`REMOVED`] or `LINKED`. Those who managed its origin have full
    /// access. Others get the lower of their access then and their access to its folder now. A remnant is
    /// visible only to managers and to its mover.
    pub(crate) fn right_to_set_aside(&self, node: &Node, origin: &RemovalOrigin) -> Result<AccessLevel> {
        let (principal, then) = (&self.principal, origin.access.as_ref());
        if principal.manages(then) {
            return Ok(AccessLevel::Write);
        }
        let is_mover = |mover: &Author| match &principal.author {
            Author { user: Some(user), .. } => mover.is_user(user),
            Author { token, .. } => token.is_some() && *token == mover.token,
        };
        if node.terms.remnant.as_ref().is_some_and(|remnant| !is_mover(&remnant.mover))
            || !self.was_in_scope(origin)?
        {
            return Ok(AccessLevel::None);
        }
        Ok(principal.right(then).min(principal.right(self.tree.folder_access(origin)?.as_ref())))
    }

    /// Everything that can be restored, oldest first.
    pub fn removed(&self) -> BoxStream<'static, Result<(RemovalOrigin, Node)>> {
        let all = self.set_aside(REMOVED, AccessLevel::Read);
        all.try_filter(|(origin, node)| std::future::ready(!is_placeholder(origin, node))).boxed()
    }

    /// Searches Removed by path, including inside removed folders. The contents of a matching folder are not
    /// listed.
    pub fn search_removed(&self, search: NameSearch) -> BoxStream<'static, Result<RemovedItem>> {
        let files = self.clone();
        let found = move |(origin, top): (RemovalOrigin, Node)| {
            if sidecars::is_unlisted(&top, &search) {
                return Ok(stream::empty().boxed());
            }
            let item = files.item(origin, &top)?;
            if search.matches(&item.origin.path) {
                return Ok(stream::iter([Ok(item)]).boxed());
            }
            // An unpinned folder can be restored only as a whole.
            let mut below =
                (top.is_folder() && !item.is_unpinned).then(|| files.tree.walk(top.id)).into_iter().flatten();
            let (search, mut listed) = (search.clone(), None::<String>);
            let matches = std::iter::from_fn(move || loop {
                let inner = match below.next()? {
                    Ok((path, node)) => item.inner(&path, node),
                    Err(error) => return Some(Err(error)),
                };
                let path = &inner.origin.path;
                if !listed.as_ref().is_some_and(|folder| path.starts_with(folder)) && search.matches(path) {
                    listed = Some(format!("{path}/"));
                    return Some(Ok(inner));
                }
            });
            Ok(if top.is_folder() { runtime::unblocked(matches) } else { stream::empty().boxed() })
        };
        self.removed().and_then(move |item| std::future::ready(found(item))).try_flatten().boxed()
    }

    /// What is directly in a folder that is in Removed.
    pub fn removed_in(&self, folder: EntryId) -> Result<BoxStream<'static, Result<RemovedItem>>> {
        let path = self.one_removed(folder, AccessLevel::Read)?;
        let top = path.top().unwrap_or(&path.node);
        let item = self.item(path.removed_from().unwrap_or_default(), top)?;
        Ok(runtime::unblocked(
            self.tree.list(folder).map(move |found| found.map(|(name, node)| item.inner(&name, node))),
        ))
    }

    fn item(&self, origin: RemovalOrigin, top: &Node) -> Result<RemovedItem> {
        let (is_unpinned, remnant) = (top.terms.claim.is_unpinned(), top.terms.remnant.clone());
        Ok(RemovedItem {
            until: self.kept_until(&origin, top)?,
            origin,
            node: top.clone(),
            is_unpinned,
            remnant,
        })
    }

    /// Something in Removed, at any depth.
    pub(crate) fn one_removed(&self, id: EntryId, right: AccessLevel) -> Result<NodePath> {
        match self.tree.path_to(id)?.filter(|path| path.area() == REMOVED && id != REMOVED) {
            Some(path)
                if self.right(&path)? >= right && (path.node.folder == REMOVED || path.is_promised()) =>
            {
                Ok(path)
            }
            _ => Err(Error::not_found(format!(
                "nothing that you may change was removed with the id {id:016x}: list Removed again"
            ))),
        }
    }

    /// Permanently deletes one removed entry, or all that the caller may delete. Members may delete only from
    /// their own folders.
    #[boxed]
    pub async fn forget(&self, id: Option<EntryId>) -> Result<()> {
        self.principal.check_unscoped("delete anything for good")?;
        let mut all = match id {
            Some(id) => {
                let path = self.one_removed(id, AccessLevel::Write)?;
                stream::iter([Ok((path.removed_from().unwrap_or_default(), path.node))]).boxed()
            }
            None => self.set_aside(REMOVED, AccessLevel::Write),
        };
        let mut batch = OpBatch::default();
        let (mut count, mut last) = (0_u64, String::new());
        while let Some((origin, node)) = all.try_next().await? {
            let access = origin.access;
            if self.principal.manages(access.as_ref()) {
                (count, last) = (count + 1, audited(&origin.path, access.as_ref()));
                self.withdraw_replaced(&node, id.is_some()).await?;
                let sidecar = if id.is_some() { self.sidecar_of(&node)? } else { None };
                let discards = sidecar.iter().chain([&node]).map(|node| Op::Discard(node.expected()));
                self.push(&mut batch, discards.collect()).await?;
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

    pub(crate) async fn purge(&self) -> Result<()> {
        while !self.tree.is_empty(DISCARDED)? {
            self.commit(vec![Op::Purge]).await?;
        }
        Ok(())
    }

    /// The current entry at a path, if any, and its earlier versions, newest first.
    #[boxed]
    pub async fn versions(&self, path: &TreePath) -> Result<Vec<Node>> {
        let (folder, name) = path.split()?;
        let current = self.find(path)?.map(|node_path| node_path.node);
        let mut latest = current.clone();
        if let (None, Some(folder)) = (&current, self.find(&folder)?) {
            let mut removed = self.removed();
            while let Some((origin, node)) = removed.try_next().await? {
                if origin.folder == folder.node.id && Name::new(&node.name)?.key == name.key {
                    latest = Some(node);
                }
            }
        }
        let (tree, Some(latest)) = (self.tree.clone(), latest) else { return Ok(Vec::new()) };
        let mut all = Vec::from_iter(current);
        let is_version = |(origin, node): &(RemovalOrigin, Node)| {
            !is_placeholder(origin, node) && !node.terms.claim.is_unpinned()
        };
        for node in runtime::unblock(move || tree.versions_of(&latest)).await? {
            all.extend(self.allowed(node, AccessLevel::Read)?.filter(is_version).map(|(_, node)| node));
        }
        Ok(all)
    }

    /// A pin as lists show it. If it keeps only an earlier version of a file, it gets a replaced request, so
    /// that an import of the list can tell it from the current version.
    pub fn with_version(&self, mut pin: Pin) -> Result<Pin> {
        if !pin.is_only_filed() || pin.name.is_empty() {
            return Ok(pin);
        }
        let mut version = None;
        let is_in_use = self.tree.any_user(&pin.cid, |path| {
            let top = path.top().filter(|top| path.area() == REMOVED && top.cid() == Some(pin.cid));
            let replaced = top.and_then(|top| top.origin.as_ref()).filter(|origin| origin.replaced);
            version = version.take().or(top.zip(replaced).map(|(top, origin)| PinRequest {
                id: top.id,
                name: pin.name.clone(),
                metadata: BTreeMap::new(),
                created: Timestamp::from_unix_nanos(top.created),
                replaced: Timestamp::from_unix_nanos(origin.at),
            }));
            Ok(path.area() == ROOT)
        })?;
        pin.requests.extend(version.filter(|_| !is_in_use));
        Ok(pin)
    }
}

impl RemovedItem {
    /// An entry at a path below this folder.
    fn inner(&self, path: &str, node: Node) -> RemovedItem {
        let origin = RemovalOrigin { path: format!("{}/{path}", self.origin.path), ..self.origin.clone() };
        RemovedItem { origin, node, remnant: self.remnant.clone(), ..*self }
    }
}
