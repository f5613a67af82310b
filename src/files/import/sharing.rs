//! A folder that has got a public mark, a following link or an offer since the backup has more readers than it had.

use crate::Files;
use pinfold_base::error::Result;
use pinfold_base::input::path::TreePath;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::{Entry, EntryId, Lookup as _, NodePath, RemovalOrigin, Tree, LINKED};
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct LaterSharing {
    /// See [`TreeRules::shared`](super::TreeRules::shared).
    saved: BTreeSet<EntryId>,
    marked: BTreeSet<EntryId>,
    /// The targets of the links that the backup lacks.
    linked: BTreeSet<EntryId>,
    /// The targets of the other links.
    linked_before: BTreeSet<EntryId>,
    offered: BTreeSet<EntryId>,
}

impl LaterSharing {
    pub fn find(files: &Files, saved: Option<&[EntryId]>) -> Result<LaterSharing> {
        let Some(saved) = saved else { return Ok(LaterSharing::default()) };
        let mut sharing = LaterSharing {
            saved: saved.iter().copied().collect(),
            marked: files.service.local.publicity()?.entries,
            offered: files.tree.mirroring()?.offers.into_keys().collect(),
            ..LaterSharing::default()
        };
        for found in files.tree.list(LINKED) {
            let (_, link) = found?;
            if files.service.is_open(&link)? {
                let targets = if sharing.saved.contains(&link.id) {
                    &mut sharing.linked_before
                } else {
                    &mut sharing.linked
                };
                let terms = link.terms.link.as_ref().filter(|terms| terms.upload.is_none());
                targets.extend(terms.and_then(|terms| terms.follows).map(|target| target.id));
            }
        }
        Ok(sharing)
    }

    /// Whether strangers get what is in this folder, no matter since when.
    pub fn covers(&self, folder: &NodePath) -> bool {
        folder.nodes().any(|node| self.shared().any(|ids| ids.contains(&node.id)))
    }

    /// Whether strangers would get what a restore puts into `present`.
    pub fn exposes(&self, saved: &Entry, present: &Entry) -> bool {
        let is_marked = self.marked.contains(&present.id) && !self.saved.contains(&saved.id);
        let is_offered = self.offered.contains(&present.id) && !self.saved.contains(&offer_id(saved.id));
        let has_it_all =
            saved.content.is_some() && saved.content == present.content && saved.size == present.size;
        let is_linked = self.linked.contains(&present.id)
            || self.linked_before.contains(&present.id) && present.id != saved.id;
        saved.is_folder() && !has_it_all && (is_marked || is_offered || is_linked)
    }

    /// Whether strangers would get an item that is taken out of Removed. Its folder may be gone, or have moved.
    pub fn covers_origin(&self, tree: &Tree, origin: &RemovalOrigin) -> Result<bool> {
        if self.shared().all(BTreeSet::is_empty) {
            return Ok(false);
        }
        let mut by_path = tree.root()?;
        for name in TreePath::parse(&origin.path)?.0 {
            let Some(next) = tree.child(by_path.node.id, &name.key)?.filter(|next| next.is_folder()) else {
                break;
            };
            by_path = by_path.down(next);
        }
        Ok(self.covers(&by_path) || tree.path_to(origin.folder)?.is_some_and(|folder| self.covers(&folder)))
    }

    fn shared(&self) -> impl Iterator<Item = &BTreeSet<EntryId>> {
        [&self.marked, &self.linked, &self.linked_before, &self.offered].into_iter()
    }
}

impl Files {
    /// The entries that have a mark, a following link, an offer or a token of their own. Blocks.
    pub fn shared_entries(&self) -> Result<BTreeSet<EntryId>> {
        let roster = self.service.local.accounts().roster()?;
        let scopes = roster.rights.grants.values().filter_map(|grant| Some(grant.scope.as_ref()?.folder));
        Ok(LaterSharing::find(self, Some(&[]))?.shared().flatten().copied().chain(scopes).collect())
    }

    /// Whether a mark, link or offer gives an entry to strangers. Blocks.
    pub fn is_shared(&self, path: &str) -> Result<bool> {
        Ok(LaterSharing::find(self, Some(&[]))?.covers(&self.get(&TreePath::parse(path)?)?))
    }

    /// Whether strangers get what is in a folder, or in one below it that the viewer sees. Blocks.
    pub(crate) fn has_shared_part(&self, folder: &NodePath) -> Result<bool> {
        let sharing = LaterSharing::find(self, Some(&[]))?;
        for &id in sharing.shared().flatten() {
            let is_inside = |shared: NodePath| {
                shared.node.is_folder()
                    && self.principal.sees(shared.access())
                    && shared.nodes().any(|above| above.id == folder.node.id)
            };
            if self.tree.path_to(id)?.is_some_and(is_inside) {
                return Ok(true);
            }
        }
        Ok(sharing.covers(folder))
    }
}

/// What stands for the offer of a folder among the shared ids. The folder's own id stands for its mark.
pub fn offer_id(folder: EntryId) -> EntryId {
    !folder
}
