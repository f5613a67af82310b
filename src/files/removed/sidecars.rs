//! On the network drive, a Mac keeps a file's tags, attributes and resource fork in a *sidecar* called `._NAME`, and
//! deletes the two together. The sidecar comes back with its file.

use crate::place::IncomingEntry;
use crate::{Files, OnConflict, WriteTarget};
use pinfold_base::error::Result;
use pinfold_base::input::path::Name;
use pinfold_base::input::search::NameSearch;
use pinfold_base::types::AccessLevel;
use pinfold_state::tree::{EntryId, Lookup as _, Node, REMOVED};
use std::time::Duration;

const PREFIX: &str = "._";
/// The longest time between the removals of a file and of its sidecar.
const DELETED_WITHIN: Duration = Duration::from_secs(2);
/// Most removals that are searched from that long before a file's, and again from its own.
const SEARCHED: usize = 2_000;

pub(crate) fn is_sidecar(node: &Node) -> bool {
    !node.is_folder() && node.name.starts_with(PREFIX)
}

/// A name with the prefix has no sidecar.
fn may_have_sidecar(name: &str) -> bool {
    !name.starts_with(PREFIX)
}

/// Whether a search of Removed leaves out a sidecar. Any file can be renamed to look like one, so an item that was ever
/// moved before its removal is listed, and so is what an append-only token has removed.
pub(super) fn is_unlisted(item: &Node, search: &NameSearch) -> bool {
    is_sidecar(item) && item.version <= 1 && !item.terms.retention.is_protected && !search.mentions(PREFIX)
}

impl Files {
    /// The sidecar that is in the same folder as an entry.
    pub(super) fn sidecar_beside(&self, entry: &Node) -> Result<Option<Node>> {
        if !may_have_sidecar(&entry.name) {
            return Ok(None);
        }
        let Ok(name) = Name::new(&format!("{PREFIX}{}", entry.name)) else { return Ok(None) };
        Ok(self.tree.child(entry.folder, &name.key)?.filter(is_sidecar))
    }

    /// Whether a node is a sidecar that goes with its file, or has gone with it.
    pub(super) fn follows_its_file(&self, node: &Node) -> Result<bool> {
        let Some(name) =
            node.name.strip_prefix(PREFIX).filter(|name| is_sidecar(node) && may_have_sidecar(name))
        else {
            return Ok(false);
        };
        let file = Name::new(name).map_or(Ok(None), |name| self.tree.child(node.folder, &name.key))?;
        Ok(file.is_some() || self.tree.child(node.folder, &node.key)?.is_none())
    }

    /// The sidecar that was removed with an entry.
    pub(super) fn sidecar_of(&self, removed: &Node) -> Result<Option<Node>> {
        if removed.folder != REMOVED {
            return self.sidecar_beside(removed);
        }
        let from = removed.origin.as_deref().filter(|from| !from.replaced && may_have_sidecar(&removed.name));
        let Some(from) = from else { return Ok(None) };
        let folder = from.path.strip_suffix(&removed.name).unwrap_or_default();
        let (path, within) = (format!("{folder}{PREFIX}{}", removed.name), DELETED_WITHIN.as_nanos() as i64);
        let mut nearest: Option<(i64, Node)> = None;
        for (since, until) in
            [(from.at.saturating_sub(within), from.at), (from.at, from.at.saturating_add(within))]
        {
            let mut after = since.to_be_bytes().to_vec();
            for _ in 0..SEARCHED {
                let Some(item) = self.tree.children(REMOVED, &after, 1)?.pop() else { break };
                let Some(origin) = item.origin.as_deref().filter(|origin| origin.at <= until) else { break };
                let apart = (origin.at - from.at).abs();
                let is_its = is_sidecar(&item)
                    && !origin.replaced
                    && (origin.folder, &origin.path, &origin.access) == (from.folder, &path, &from.access);
                after.clone_from(&item.key);
                if is_its && nearest.as_ref().is_none_or(|(least, _)| apart < *least) {
                    nearest = Some((apart, item));
                }
            }
        }
        let Some((_, item)) = nearest else { return Ok(None) };
        Ok(self.allowed(item, AccessLevel::Write)?.map(|(_, item)| item))
    }

    /// Restores a sidecar beside an entry that is called `name`, unless that has one.
    pub(super) async fn restore_sidecar(&self, sidecar: Node, folder: EntryId, name: &str) -> Result<()> {
        let Ok(name) = Name::new(&format!("{PREFIX}{name}")) else { return Ok(()) };
        if self.tree.child(folder, &name.key)?.is_some() {
            return Ok(());
        }
        self.end_marks(&sidecar).await?;
        let target = WriteTarget { folder, name: Some(name), taken: OnConflict::Refuse, merge: false };
        self.place(&[], &IncomingEntry::moved(sidecar), &target).await.map(drop)
    }
}
