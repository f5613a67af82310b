//! What the removal of a user does to the tree. It happens in the same log entry, so that the next user of
//! that name inherits nothing. Adding a user does the same, since a restore or an earlier release may have
//! left the name behind. Likewise, the end of a token ends its links.

use super::apply::TreeEditor;
use super::{
    rows, Entry, EntryId, EntryKind, Lookup as _, RestoreLookup as _, Viewer, LINKED, REMOVED, ROOT,
};
use crate::roster::{Fingerprint, Roster};
use crate::store::Table;
use crate::transaction::Transaction;
use crate::Command;
use pinfold_base::error::Result;
use pinfold_base::types::FolderAccess;
use std::collections::BTreeSet;

/// Ends a user's links and rights, and leaves their folders to the admins.
pub(crate) fn forget_user(txn: &mut Transaction, user: &str) -> Result<()> {
    [ROOT, REMOVED, LINKED]
        .into_iter()
        .try_for_each(|area| rewrite(txn, area, &|entry| without(user, entry, area == LINKED)))
}

/// Ends the offers in the restricted folders that a user could read, since that user may carry their disks.
pub(crate) fn end_offers_read_by(txn: &mut Transaction, user: &str) -> Result<()> {
    let (mut editor, reader) = (TreeEditor::new(txn, None)?, Viewer::User(user.to_owned()));
    for folder in editor.mirroring.offers.clone().into_keys() {
        let Some(offered) = editor.txn.path_to(folder)? else { continue };
        if reader.sees(offered.access()) && !Viewer::Other.sees(offered.access()) {
            editor.end_offers(&offered.node)?;
        }
    }
    Ok(())
}

/// Ends the links that were made with a token for which `has_ended` holds.
pub(crate) fn end_links_of_tokens(
    txn: &mut Transaction,
    has_ended: &dyn Fn(&Fingerprint) -> bool,
) -> Result<()> {
    rewrite(txn, LINKED, &|mut link| {
        if link.terms.link.as_ref().and_then(|terms| terms.author.token.as_ref()).is_some_and(has_ended) {
            link.expires = Some(0);
        }
        link
    })
}

/// Ends the links that have outlived their tokens. A restore brings links back before their tokens.
pub(crate) fn end_links_without_token(txn: &mut Transaction) -> Result<()> {
    if !txn.restores()?.is_empty() {
        return Ok(());
    }
    let tokens = BTreeSet::from_iter(Roster::load(txn)?.tokens.into_values().map(|token| token.secret));
    end_links_of_tokens(txn, &|token| !tokens.contains(token))
}

/// Changes the entries that are directly in an area. The change must not affect any index.
fn rewrite(txn: &mut Transaction, area: EntryId, change: &dyn Fn(Entry) -> Entry) -> Result<()> {
    let mut after = Vec::new();
    loop {
        let page = txn.children(area, &after, Command::MAX_BATCH)?;
        let Some(last) = page.last() else { return Ok(()) };
        after.clone_from(&last.key);
        for node in page {
            let entry = change((*node.entry).clone());
            if entry != *node.entry {
                txn.put(Table::Meta, rows::entry(area, &node.key), Some(entry.encode()))?;
            }
        }
    }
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
