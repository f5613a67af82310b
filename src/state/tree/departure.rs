//! What the removal of a user does to the tree. It happens in the same log entry, so that the next user of
//! that name inherits nothing. Adding a user does the same, since a restore or an earlier release may have
//! left the name behind.

use super::{rows, Entry, EntryKind, Lookup as _, Viewer, LINKED, REMOVED, ROOT};
use crate::store::Table;
use crate::transaction::Transaction;
use crate::Command;
use pinfold_base::error::Result;
use pinfold_base::types::FolderAccess;

/// Ends a user's links and rights, and leaves their folders to the admins.
pub(crate) fn forget_user(txn: &mut Transaction, user: &str) -> Result<()> {
    for area in [ROOT, REMOVED, LINKED] {
        let mut after = Vec::new();
        loop {
            let page = txn.children(area, &after, Command::MAX_BATCH)?;
            let Some(last) = page.last() else { break };
            after.clone_from(&last.key);
            for node in page {
                let entry = without(user, (*node.entry).clone(), area == LINKED);
                if entry != *node.entry {
                    txn.put(Table::Meta, rows::entry(area, &node.key), Some(entry.encode()))?;
                }
            }
        }
    }
    Ok(())
}

fn without(user: &str, mut entry: Entry, is_link: bool) -> Entry {
    if is_link && is_link_of(user, &entry) {
        entry.expires = Some(0);
    }
    entry.forget_user(user);
    entry
}

impl Entry {
    /// Takes a user out of its permissions. What they owned is left to the admins.
    pub fn forget_user(&mut self, user: &str) {
        if let Some(remnant) = &mut self.terms.remnant {
            remnant.mover.user.take_if(|mover| mover == user);
        }
        let own = if let EntryKind::Folder(folder) = &mut self.body { folder.access.as_mut() } else { None };
        for access in own.into_iter().chain(self.origin.as_mut().and_then(|origin| origin.access.as_mut())) {
            access.users.remove(user);
            if access.owner.as_deref() == Some(user) {
                access.owner = Some(FolderAccess::NOBODY.to_owned());
            }
        }
    }
}

/// Links from earlier releases may have no author, and then belong to the owner of their folder.
fn is_link_of(user: &str, link: &Entry) -> bool {
    let owner = link.origin.as_ref().and_then(|origin| origin.access.as_ref()?.owner.as_deref());
    match (&link.terms.link, &link.body) {
        (Some(terms), _) => terms.author.is_user(user),
        (None, EntryKind::Pointer(Viewer::User(author))) => author == user,
        (None, _) => owner == Some(user),
    }
}
