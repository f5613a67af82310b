//! Only top-level folders have permissions and a quota. From cluster version 12 on, these become dormant when
//! the folder is moved into another, and apply again when it returns to the top level.

use super::apply::TreeEditor;
use super::{is_area, Entry, EntryId, EntryKind, Lookup as _, ROOT};
use crate::roster::Roster;
use pinfold_base::error::Result;
use pinfold_base::types::FolderAccess;
use serde::{Deserialize, Serialize};

/// Serialized as is, so the fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DormantSettings {
    pub access: Option<FolderAccess>,
    pub quota: Option<u64>,
    /// When it left the top level, in nanoseconds since 1970.
    pub since: i64,
}

impl Entry {
    /// The permissions that it has, or would have at the top level.
    pub fn own_access(&self) -> Option<&FolderAccess> {
        self.access().or(self.terms.dormant.as_ref().and_then(|dormant| dormant.access.as_ref()))
    }
}

impl TreeEditor<'_> {
    /// Suspends or restores an entry's permissions and quota as it is moved to the folder `to`.
    pub(super) fn carry_rights(&mut self, entry: &mut Entry, to: EntryId) -> Result<()> {
        let EntryKind::Folder(folder) = &mut entry.body else { return Ok(()) };
        if !is_area(to) && (folder.access.is_some() || folder.quota.is_some()) && self.txn.checks_claims()? {
            let since = self.at.unwrap_or_default();
            entry.terms.dormant = Some(Box::new(DormantSettings {
                access: folder.access.take(),
                quota: folder.quota.take(),
                since,
            }));
            return Ok(());
        }
        let Some(dormant) = entry.terms.dormant.take_if(|_| to == ROOT) else { return Ok(()) };
        (folder.access, folder.quota) = (dormant.access.clone(), dormant.quota);
        // Removing a user does not update dormant settings, so drop users who were removed or recreated
        // since.
        let users = Roster::load(self.txn)?.users;
        for name in dormant.access.iter().flat_map(|access| access.owner.iter().chain(access.users.keys())) {
            let is_same = users.get(name).is_some_and(|user| user.created <= dormant.since / 1_000_000_000);
            if !is_same && !name.starts_with(FolderAccess::TOKEN) {
                entry.forget_user(name);
            }
        }
        Ok(())
    }
}
