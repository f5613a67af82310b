//! Moving the expiries of entries, which a [timer](crate::timers) does after a clock has been set. Dates are
//! seconds since 1970.

use super::apply::TreeEditor;
use super::{Claim, Entry, EntryId, Lookup as _, LINKED};
use crate::transaction::{ApplyResult, Transaction};
use cid::Cid;
use pinfold_base::clock::Timestamp;

impl Entry {
    /// The date at which a link ends.
    pub fn link_expiry(&self) -> Option<i64> {
        self.expires.map(|end| Timestamp::from_unix_nanos(end).secs)
    }
}

pub(crate) fn move_added_expiry(txn: &mut Transaction, cid: &Cid, from: i64, to: i64) -> ApplyResult<()> {
    let mut editor = TreeEditor::new(txn, None)?;
    let rows = editor.txn.added_rows(cid, usize::MAX)?;
    for (id, _) in rows.into_iter().filter(|(_, row)| row.expires == Some(from)) {
        let old = editor.indexed(id)?.node;
        let mut new = old.clone();
        if let Claim::Added(added) = &mut new.entry.terms.claim {
            added.expires = Some(to);
        }
        editor.rewrite(&old, &new)?;
    }
    Ok(())
}

pub(crate) fn move_link_expiry(txn: &mut Transaction, id: EntryId, from: i64, to: i64) -> ApplyResult<()> {
    let link = txn.node(id)?.filter(|link| link.folder == LINKED && link.link_expiry() == Some(from));
    let Some(mut link) = link else { return Ok(()) };
    link.entry.expires = Some(Timestamp::from_secs(to).unix_nanos());
    // Bump the version, so that a discard based on the old date is refused.
    link.entry.version = link.version.wrapping_add(1);
    Ok(TreeEditor::new(txn, None)?.write(&link)?)
}
