//! On the network drive, a Mac keeps a file's tags, attributes and resource fork in a *sidecar* called `._NAME`, and
//! deletes the two together. The sidecar comes back with its file.

use crate::place::IncomingEntry;
use crate::{Files, OnConflict, WriteTarget};
use pinfold_base::error::Result;
use pinfold_base::input::path::Name;
use pinfold_base::input::search::NameSearch;
use pinfold_base::types::AccessLevel;
use pinfold_state::tree::{EntryId, Lookup as _, Node, NodePath, RemovalOrigin, REMOVED};
use std::time::Duration;

const PREFIX: &str = "._";
/// How long before its file a sidecar may have been deleted.
const DELETED_EARLIER: Duration = Duration::from_secs(2);
/// How many removals are searched from then on, and from the file's own.
const SEARCHED: usize = 100;

pub(crate) fn is_sidecar(node: &Node) -> bool {
    !node.is_folder() && node.name.starts_with(PREFIX)
}

/// Whether a search of Removed leaves an item out: it is a sidecar, and the search is not about its prefix. What an
/// append-only token has removed is always listed.
pub(super) fn is_unlisted(origin: &RemovalOrigin, node: &Node, search: &NameSearch) -> bool {
    let folder = origin.path.strip_suffix(&node.name).unwrap_or_default();
    is_sidecar(node)
        && !node.terms.retention.is_protected
        && search.matches(&format!("{folder}{}", &node.name[PREFIX.len()..]))
}

impl Files {
    /// The sidecar that was removed with an entry.
    pub(super) fn sidecar_of(&self, removed: &NodePath) -> Result<Option<Node>> {
        let Ok(name) = Name::new(&format!("{PREFIX}{}", removed.node.name)) else { return Ok(None) };
        let Some(from) = removed.node.origin.as_ref().filter(|_| removed.node.folder == REMOVED) else {
            return Ok(self.tree.child(removed.node.folder, &name.key)?.filter(is_sidecar));
        };
        let is_its = |item: &Node| {
            let is_beside = |origin: &RemovalOrigin| origin.folder == from.folder && !origin.replaced;
            is_sidecar(item) && item.name == name.text && item.origin.as_deref().is_some_and(is_beside)
        };
        for since in [from.at, from.at.saturating_sub(DELETED_EARLIER.as_nanos() as i64)] {
            let found = self.tree.children(REMOVED, &since.to_be_bytes(), SEARCHED)?.into_iter().find(is_its);
            if let Some(item) = found.filter(|_| !from.replaced) {
                return Ok(self.allowed(item, AccessLevel::Write)?.map(|(_, item)| item));
            }
        }
        Ok(None)
    }

    /// Restores a sidecar beside an entry that is called `name`, unless that has one.
    pub(super) async fn restore_sidecar(&self, sidecar: Node, folder: EntryId, name: &str) -> Result<()> {
        let name = Name::new(&format!("{PREFIX}{name}"))?;
        if self.tree.child(folder, &name.key)?.is_some() {
            return Ok(());
        }
        self.end_marks(&sidecar).await?;
        let target = WriteTarget { folder, name: Some(name), taken: OnConflict::Refuse, merge: false };
        self.place(&[], &IncomingEntry::moved(sidecar), &target).await.map(drop)
    }
}
