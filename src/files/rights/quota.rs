//! What counts towards a quota. The state checks a folder's own size and history when it applies a change.
//! The rest is checked here, before the change is proposed: a member's restricted copies, and deleted content
//! that links keep.

use super::access::derived_id;
use crate::place::IncomingEntry;
use crate::{Files, OnConflict, WriteTarget};
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime;
use pinfold_state::tree::{EntryId, Lookup as _, Node, NodePath, DERIVED_IDS, LINKED, REMOVED, ROOT};

/// Most top-level copies of restricted folders that a member can have, including those in Removed.
const MAX_COPIES: usize = 16;

/// The ids of a member's top-level copies of restricted folders. They are derived, so the copies can be found
/// without listing the top folder.
fn copy_ids(user: &str) -> impl Iterator<Item = EntryId> + '_ {
    (0..MAX_COPIES).map(move |n| derived_id(&format!("copy {n}"), user))
}

/// What is left of a quota.
pub struct QuotaBudget {
    left: u64,
    files: Files,
    /// The top-level folder.
    top: Option<Node>,
}

impl QuotaBudget {
    pub fn take(&mut self, bytes: u64) -> Result<()> {
        match (self.left.checked_sub(bytes), &self.top) {
            (None, Some(top)) => return Err(self.files.over_quota(top)),
            (left, _) => self.left = left.unwrap_or(0),
        }
        Ok(())
    }
}

/// Top-level folders that share a quota. The quota is set on the first folder.
struct QuotaPool(Vec<Node>);

impl QuotaPool {
    fn quota(&self) -> Option<u64> {
        self.0.first()?.as_folder()?.quota
    }

    fn has(&self, path: &NodePath) -> bool {
        path.area() == ROOT && path.top().is_some_and(|top| self.0.iter().any(|folder| folder.id == top.id))
    }

    fn used(&self) -> u64 {
        self.0.iter().fold(0, |sum, folder| sum.saturating_add(folder.used()))
    }
}

impl Files {
    /// How much may be written to a target. The commit enforces the quota; this only stops an oversized
    /// upload early.
    pub fn quota_budget(&self, target: &WriteTarget) -> Result<QuotaBudget> {
        let path = self.existing_or_folder(target)?;
        let frees = path.node.id != target.folder && !self.principal.is_append_only();
        let freed = if frees { path.node.size + path.node.terms.preview.bytes } else { 0 };
        let left = path.remaining_quota().map_or(u64::MAX, |remaining| remaining.saturating_add(freed));
        Ok(QuotaBudget { left, files: self.clone(), top: path.top().cloned() })
    }

    /// The id for a top-level copy of a restricted folder by a member.
    pub(crate) fn id_for_copy(&self, user: &str) -> Result<EntryId> {
        copy_ids(user).find(|id| self.tree.node(*id) == Ok(None)).ok_or_else(|| {
            Error::too_large(format!(
                "a member can have {MAX_COPIES} copies of restricted folders at the top level: copy it into your private folder"
            ))
        })
    }

    fn pool(&self, top: &Node) -> Result<QuotaPool> {
        let alone = || Ok(QuotaPool(vec![top.clone()]));
        let Some(user) = top.access().and_then(|access| access.owner.as_ref()) else { return alone() };
        let Some(home) =
            self.home(user)?.filter(|home| home.as_folder().is_some_and(|own| own.quota.is_some()))
        else {
            return alone();
        };
        let mut folders = vec![home];
        for id in copy_ids(user) {
            let shares =
                |copy: &Node| copy.folder == ROOT && copy.as_folder().is_some_and(|own| own.quota.is_none());
            folders.extend(self.tree.node(id)?.filter(shares));
        }
        if folders.iter().any(|folder| folder.id == top.id) {
            return Ok(QuotaPool(folders));
        }
        alone()
    }

    /// The links that keep a version of something in a pool.
    fn links_into(&self, pool: &QuotaPool) -> Result<Vec<Node>> {
        let mut links = Vec::new();
        for link in self.tree.list(LINKED) {
            let link = link?.1;
            let Some(origin) = link.origin.as_ref().filter(|_| link.size > 0) else { continue };
            // The link's original folder may be gone, so match the top-level folder by owner or name.
            let is_from = |top: &Node| match top.access().and_then(|access| access.owner.as_ref()) {
                Some(owner) if top.id >= DERIVED_IDS => {
                    origin.access.as_ref().and_then(|then| then.owner.as_ref()) == Some(owner)
                }
                _ => origin.path.split('/').next() == Some(&top.name),
            };
            links.extend(pool.0.iter().any(is_from).then_some(link));
        }
        Ok(links)
    }

    /// The bytes of a link's files that are no longer where they were. Blocks.
    fn kept_by_link(&self, link: &Node) -> Result<u64> {
        let folder =
            link.origin.as_ref().map(|origin| self.tree.path_to(origin.folder)).transpose()?.flatten();
        let Some(folder) = folder.filter(|folder| folder.area() == ROOT) else { return Ok(link.size) };
        let below = self
            .tree
            .walk(link.id)
            .map(|found| found.map(|(path, node)| (format!("{}/{path}", link.name), node)));
        let mut bytes = 0_u64;
        for found in [Ok((link.name.clone(), link.clone()))].into_iter().chain(below) {
            let (path, file) = found?;
            if !file.is_folder() {
                let present = self.tree.descend(folder.clone(), &TreePath::parse(&path)?)?;
                bytes += if present.is_some_and(|present| present.node.cid() == file.cid()) {
                    0
                } else {
                    file.size
                };
            }
        }
        Ok(bytes)
    }

    fn kept_by_links(&self, links: &[Node]) -> Result<u64> {
        links.iter().try_fold(0_u64, |sum, link| Ok(sum.saturating_add(self.kept_by_link(link)?)))
    }

    /// What counts towards the quota of a user's private folder, and that quota. Blocks.
    pub fn usage(&self, user: &str) -> Result<(u64, Option<u64>)> {
        let Some(home) = self.home(user)? else { return Ok((0, None)) };
        let pool = self.pool(&home)?;
        Ok((pool.used().saturating_add(self.kept_by_links(&self.links_into(&pool)?)?), pool.quota()))
    }

    /// Refuses an incoming entry that exceeds a quota in a way that the state cannot see.
    pub(crate) async fn check_incoming_quota(
        &self,
        incoming: &IncomingEntry,
        target: &WriteTarget,
    ) -> Result<()> {
        let entry = &incoming.entry;
        let is_copy = entry
            .own_access()
            .and_then(|access| access.owner.as_deref())
            .filter(|user| copy_ids(user).any(|id| id == entry.id));
        let to = match is_copy
            .filter(|_| target.folder == ROOT)
            .map(|user| self.home(user))
            .transpose()?
            .flatten()
        {
            Some(home) => self.tree.root()?.down(home),
            None => self.existing_or_folder(target)?,
        };
        let Some(top) = to.top().filter(|top| top.access().is_some() || to.remaining_quota().is_some())
        else {
            return Ok(());
        };
        let from = self.tree.path_to(entry.id)?;
        if from.as_ref().is_some_and(|from| self.pool(top).is_ok_and(|pool| pool.has(from))) {
            return Ok(());
        }
        let replaced =
            if to.node.folder == target.folder && target.taken != OnConflict::KeepBoth && is_copy.is_none() {
                to.node.size
            } else {
                0
            };
        // What an append-only token has removed from this folder counts already.
        let charge = from.as_ref().and_then(|from| from.top()?.terms.retention.charge);
        let charged = charge.filter(|(folder, _)| *folder == top.id).map_or(0, |(_, bytes)| bytes);
        let size = from.map_or(entry.size, |from| from.node.size);
        self.check_shared_quota(&to, size.saturating_sub(replaced).saturating_sub(charged)).await
    }

    /// Refuses `bytes` more at a place if that exceeds its quota, counting pooled folders and links.
    pub(crate) async fn check_shared_quota(&self, place: &NodePath, bytes: u64) -> Result<()> {
        let Some(top) = place.top().filter(|_| bytes > 0) else { return Ok(()) };
        let pool = self.pool(top)?;
        let Some(quota) = pool.quota() else { return Ok(()) };
        let (links, used) = (self.links_into(&pool)?, pool.used().saturating_add(bytes));
        if used.saturating_add(links.iter().map(|link| link.size).sum()) <= quota {
            return Ok(());
        }
        let files = self.clone();
        let linked = runtime::unblock(move || files.kept_by_links(&links)).await?;
        match used.saturating_add(linked) > quota {
            true if used <= quota => Err(Error::too_large(here(format!(
                "this would exceed the quota of {:?}, where share links keep {linked} bytes that were deleted or replaced: revoke \
                 some with `pinfold share rm`, or raise the quota",
                pool.0[0].name
            )))),
            true => Err(self.over_quota(&pool.0[0])),
            false => Ok(()),
        }
    }

    /// Adds detail to a refusal by the state if the entry does not fit in a quota that files in Removed count
    /// towards.
    pub(crate) fn explain_quota(
        &self,
        incoming: &IncomingEntry,
        target: &WriteTarget,
        error: Error,
    ) -> Error {
        let Ok(Some(folder)) = self.tree.path_to(target.folder) else { return error };
        // Only the tree knows the size of a staged folder.
        let size =
            self.tree.node(incoming.entry.id).ok().flatten().map_or(incoming.entry.size, |node| node.size);
        let is_over_quota =
            error.kind() == Kind::TooLarge && folder.remaining_quota().is_some_and(|left| size > left);
        folder
            .top()
            .filter(|top| is_over_quota && top.terms.history > 0)
            .map_or(error, |top| self.over_quota(top))
    }

    fn over_quota(&self, top: &Node) -> Error {
        let charged = self.tree.list(REMOVED).take_while(|_| top.terms.history > 0).flatten();
        let charged = charged.filter(|(_, item)| {
            item.terms.retention.charge.is_some_and(|(folder, bytes)| folder == top.id && bytes > 0)
        });
        let first_end =
            charged.filter_map(|(_, item)| self.kept_until(item.origin.as_ref()?, &item).ok()).min();
        let name = &top.name;
        Error::too_large(match first_end {
            None => format!("this would exceed the quota of {name:?}: remove something there, or raise the quota"),
            Some(end) => format!(
                "this would exceed the quota of {name:?}, of which {} bytes are in Removed because an append-only token deleted or \
                 replaced them: there is room again from {} UTC on, or raise the quota",
                top.terms.history,
                end.plain()
            ),
        })
    }
}
