//! What was removed or replaced: listing it, bringing it back, and deleting it for good.

use super::place::Arrival;
use super::{Files, Placed, Taken, Target};
use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{Name, TreePath};
use pinfold_base::runtime;
use pinfold_base::types::{Rewound, Right};
use pinfold_state::tree::{
    Batch, Claim, Folder, FolderForm, Id, Lookup as _, Node, Op, Origin, Trail, DISCARDED, REMOVED, ROOT,
};
use pinfold_state::{Pin, PinRequest};
use std::collections::{BTreeMap, HashMap};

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
        Ok((self.viewer.right(self.tree.access_at(&origin)?.as_ref()) >= right).then_some((origin, node)))
    }

    /// Everything that can be restored, oldest first.
    pub fn removed(&self) -> BoxStream<'static, Result<(Origin, Node)>> {
        let all = self.set_aside(REMOVED, Right::Read);
        all.try_filter(|(origin, node)| std::future::ready(!is_placeholder(origin, node))).boxed()
    }

    pub fn kept_until(&self, origin: &Origin) -> Timestamp {
        Timestamp::from_unix_nanos(origin.at).plus(self.service.local.settings.versions_kept_for)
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

    /// Deletes one removed thing for good, or all that the viewer may change.
    pub async fn forget(&self, id: Option<Id>) -> Result<()> {
        let mut all = match id {
            Some(id) => futures::stream::iter([self.one_removed(id)]).boxed(),
            None => self.set_aside(REMOVED, Right::Write),
        };
        let mut batch = Batch::default();
        while let Some((_, node)) = all.try_next().await? {
            self.push(&mut batch, vec![Op::Discard(node.seen())]).await?;
        }
        self.commit(batch.take()).await?;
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

    /// Takes a folder back to an earlier time: what was removed or replaced since returns, and what was added since goes to
    /// Removed. Moves are not undone.
    pub async fn rewind(&self, folder: &Trail, to: Timestamp) -> Result<Rewound> {
        self.check_write(folder)?;
        if !folder.node.is_folder() {
            return Err(Error::invalid(format!(
                "{:?} is a file: restore one of its versions instead",
                folder.path()
            )));
        }
        let to = to.unix_nanos();
        let mut then = self.removed_since(to).await?;
        let mut newer_folders = self.newer_folders_with(&then, to).await?;
        let mut done = Rewound::default();
        let mut batch = Batch::default();
        let mut open = vec![folder.node.id];
        let mut newer = Vec::new();
        while let Some(folder) = open.pop() {
            let returning = then.remove(&folder).unwrap_or_default();
            let has_returns = !returning.is_empty();
            for (key, node) in returning {
                let taken = match self.tree.child(folder, &key)? {
                    Some(now)
                        if now.created <= to && now.created >= node.created && now.line == node.line =>
                    {
                        continue
                    }
                    Some(now) if now.created <= to && now.line != node.line => Taken::KeepBoth,
                    _ => Taken::Replace,
                };
                let target = Target { folder, name: None, taken, merge: false };
                self.push(&mut batch, self.plan(&Arrival::moved(node), &target, None)?.0).await?;
                done.restored += 1;
            }
            if has_returns {
                self.commit(batch.take()).await?;
            }
            for node in newer_folders.remove(&folder).unwrap_or_default() {
                let target = Target { folder, name: None, taken: Taken::KeepBoth, merge: false };
                self.place(&[], &Arrival::moved(node), &target).await?;
                done.restored += 1;
            }
            let mut nodes = self.visible(self.tree.list(folder));
            while let Some((_, node)) = nodes.try_next().await? {
                if node.is_folder() && self.viewer.right(node.access()) == Right::Write {
                    open.push(node.id);
                    newer.extend((node.created > to && node.access().is_none()).then(|| node.seen()));
                } else if !node.is_folder() && node.created > to {
                    self.push(&mut batch, vec![Op::Remove { what: node.seen(), replaced: false }]).await?;
                    done.removed += 1;
                }
            }
        }
        batch.push([Op::Review]);
        self.commit(batch.take()).await?;
        // A newer folder stays if older files were moved into it.
        for what in newer.into_iter().rev() {
            if self.tree.is_empty(what.id)? {
                self.commit(vec![Op::Remove { what, replaced: false }]).await?;
            }
        }
        Ok(done)
    }

    /// The removed folders that are newer than a time, but that older files were moved into; by the folder that they were in.
    async fn newer_folders_with(
        &self,
        returning: &HashMap<Id, BTreeMap<Vec<u8>, Node>>,
        time: i64,
    ) -> Result<HashMap<Id, Vec<Node>>> {
        let mut found: HashMap<Id, Vec<Node>> = HashMap::new();
        let mut removed = self.set_aside(REMOVED, Right::Write);
        while let Some((origin, top)) = removed.try_next().await? {
            if !top.is_folder() || top.created <= time || top.terms.claim.is_unpinned() {
                continue;
            }
            let has_older = |node: &Node| {
                node.created <= time || returning.contains_key(&node.id) || found.contains_key(&node.id)
            };
            if has_older(&top)
                || self.walk(&top).try_any(|(_, node)| std::future::ready(has_older(&node))).await?
            {
                found.entry(origin.folder).or_default().push(top);
            }
        }
        Ok(found)
    }

    /// What existed at a time and is removed now, by folder and key.
    async fn removed_since(&self, time: i64) -> Result<HashMap<Id, BTreeMap<Vec<u8>, Node>>> {
        let mut found: HashMap<Id, BTreeMap<Vec<u8>, Node>> = HashMap::new();
        let mut removed = self.set_aside(REMOVED, Right::Write);
        while let Some((origin, node)) = removed.try_next().await? {
            if (node.created..origin.at).contains(&time) && !node.terms.claim.is_unpinned() {
                let folder = found.entry(origin.folder).or_default();
                let key = Name::new(&node.name)?.key;
                if folder.get(&key).is_none_or(|other| other.created < node.created) {
                    folder.insert(key, node);
                }
            }
        }
        Ok(found)
    }
}
