//! What a share link has besides its target: its author, a password, an allowance for uploads, and the entry
//! that it follows.
//!
//! These types are serialized as is, so their fields must not change.

use super::apply::{refuse, TreeEditor};
use super::succession::{continues, Arrival};
use super::{opens_wider, rows, EntryId, Lookup as _, Node, NodePath, Tree, LINKED};
use crate::roster::Author;
use crate::transaction::ApplyResult;
use crate::version;
use pinfold_base::error::{Error, Result};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkTerms {
    pub author: Author,
    /// The password is in the roster. Until it is set there, the link refuses everyone.
    pub has_password: bool,
    /// For an upload link, the bytes that it still accepts.
    pub upload: Option<u64>,
    pub follows: Option<LinkTarget>,
}

/// The entry that a link follows across moves and new versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkTarget {
    pub line: EntryId,
    pub id: EntryId,
}

impl Tree {
    /// Whether a link that follows an entry was made under its present name.
    pub fn is_shared_as_named(&self, node: &Node) -> Result<bool> {
        for (key, _) in self.rows(&rows::links(node.line), b"", usize::MAX)? {
            if self.node(rows::split_id(&key)?.0)?.is_some_and(|link| link.name == node.name) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl TreeEditor<'_> {
    /// Retargets links whose entry is gone to the new entry at `to`, if that is its successor.
    pub(super) fn relink(&mut self, to: &NodePath, arrival: Arrival<'_>) -> ApplyResult<()> {
        let arrived = &to.node;
        // The first version of a new file has no links.
        if arrived.line == arrived.id && arrived.version == 0 {
            return Ok(());
        }
        let arrival = self.replaced.remove(&arrived.line).map_or(arrival, Arrival::Replaces);
        if matches!(arrival, Arrival::Replaces(old) if self.has_fewer_readers(to, old)?) {
            return Ok(());
        }
        for (key, _) in self.txn.rows(&rows::links(arrived.line), b"", usize::MAX)? {
            let mut link = self.indexed(rows::split_id(&key)?.0)?.node;
            let entry = &mut *link.entry;
            let Some(target) = entry.terms.link.as_mut().and_then(|terms| terms.follows.as_mut()) else {
                continue;
            };
            if continues(self.txn, to, arrival, target.id, entry.origin.as_deref())? {
                target.id = arrived.id;
                self.write(&link)?;
            }
        }
        Ok(())
    }

    /// Whether somebody who could read the `replaced` entry may not read the one that has taken its place.
    fn has_fewer_readers(&self, arrived: &NodePath, replaced: EntryId) -> Result<bool> {
        let origin = self.txn.node(replaced)?.and_then(|old| old.entry.origin);
        let is_narrower = origin.is_some_and(|origin| opens_wider(arrived.access(), origin.access.as_ref()));
        Ok(is_narrower && self.txn.speaks(version::ENDING_LINKS)?)
    }

    /// Takes bytes off the allowance of an upload link.
    pub(super) fn spend(&mut self, id: EntryId, bytes: u64) -> ApplyResult<()> {
        let Some(mut link) = self.txn.node(id)?.filter(|link| link.folder == LINKED) else {
            return refuse(Error::not_found("the link has just been revoked: ask for a new one"));
        };
        let terms = link.entry.terms.link.get_or_insert_default();
        terms.upload = terms.upload.and_then(|left| left.checked_sub(bytes));
        if terms.upload.is_none() {
            return refuse(Error::too_large("the link does not accept this much: ask for a new one"));
        }
        Ok(self.write(&link)?)
    }
}
