//! What a new claim inherits from an added folder whose own pin has been pruned or split.
//!
//! The CID that such a folder was added with covers its remaining files and its deleted ones, but has no record that would
//! keep them private. This module runs while the log is applied, so its results must not change within a cluster version.

use super::bundle::is_private;
use super::content::SEARCHED_USERS;
use super::publicity::is_private_in;
use super::{rows, EntryId, Lookup, Tree, REMOVED, ROOT};
use crate::store::Table;
use crate::transaction::Transaction;
use crate::{version, Pin, PinReader};
use cid::Cid;
use pinfold_base::error::Result;

/// The value of a [`rows::FORMER_PIN`] row whose pin had a private mark.
const MARKED: &[u8] = &[1];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewClaim {
    /// An upload or a link. The rights of its own place decide who gets it, so only a mark passes on.
    Entry,
    /// A plain pin or a request.
    Pin,
    /// Like a pin, but its scope says what it shows of a folder that has no pin.
    UpperPin,
}

/// Records that the pin of a folder has been split.
pub(super) fn note_split(
    txn: &mut Transaction,
    folder: EntryId,
    keeper: &Cid,
    is_marked: bool,
) -> Result<()> {
    forget_former_pin(txn, folder)?;
    if txn.speaks(version::REPINNED_MARKS)? {
        txn.replace(
            rows::former_pin(keeper, folder),
            Some(if is_marked { MARKED.to_vec() } else { Vec::new() }),
        )?;
    }
    txn.put(Table::Meta, rows::split_folder(folder), Some(keeper.to_bytes()))
}

/// Call this when a folder is deleted for good.
pub(super) fn forget_split(txn: &mut Transaction, folder: EntryId) -> Result<()> {
    forget_former_pin(txn, folder)?;
    txn.replace(rows::split_folder(folder), None)
}

fn forget_former_pin(txn: &mut Transaction, folder: EntryId) -> Result<()> {
    let Some(keeper) = txn.row(&rows::split_folder(folder))? else { return Ok(()) };
    txn.replace(rows::former_pin(&rows::split_cid(&keeper)?, folder), None)
}

/// The private mark that a new claim on a CID gets from the folders that were added with it, or that have it now.
pub(crate) fn inherited_mark(txn: &mut Transaction, cid: &Cid, claim: NewClaim) -> Result<Option<bool>> {
    let since = if claim == NewClaim::Entry { version::PRUNED_MARKS } else { version::REPINNED_MARKS };
    if !txn.speaks(since)? {
        return Ok(None);
    }
    let rest = pruned_pin(&*txn, cid)?.map_or(Ok(None), |rest| txn.pin(&rest))?;
    // A CID that has a record again is shared or withheld by its present claims.
    let is_inherited = is_private(rest.as_ref(), &*txn)?
        || txn.speaks(version::REPINNED_MARKS)?
            && has_private_folder(&*txn, cid, rest.as_ref(), claim)?
            && txn.pin(cid)?.is_none();
    if !is_inherited && claim == NewClaim::Pin && txn.speaks(version::PINS_OF_PRIVATE_FOLDERS)? {
        let old = txn.pin(cid)?;
        return Ok(super::computed_folders::passes_on_mark(&*txn, cid, old.as_ref())?.then_some(false));
    }
    Ok(is_inherited.then_some(false))
}

impl Tree {
    /// Whether a plain pin of a CID that has no record would inherit a private mark.
    pub fn was_private_folder(&self, cid: &Cid) -> Result<bool> {
        let rest =
            pruned_pin(self, cid)?.map_or(Ok(None), |rest| PinReader::new(self.0.clone()).get(&rest))?;
        Ok(is_private(rest.as_ref(), self)? || has_private_folder(self, cid, rest.as_ref(), NewClaim::Pin)?)
    }
}

/// The pin that keeps the rest of a pruned folder, given the CID that the folder was added with.
fn pruned_pin(state: &impl Lookup, keeper: &Cid) -> Result<Option<Cid>> {
    Ok(Some(state.bundle(keeper)?.pin.0).filter(|pruned| pruned != keeper))
}

/// Whether a split folder with this CID had a private mark. For a pin, it also counts if such a folder is restricted, or an
/// entry of the pruned pin `rest`.
fn has_private_folder(state: &impl Lookup, cid: &Cid, rest: Option<&Pin>, claim: NewClaim) -> Result<bool> {
    let split = state.rows(&rows::former_pins(cid), b"", SEARCHED_USERS)?;
    let is_marked = split.iter().any(|(_, row)| row == MARKED);
    if is_marked || claim == NewClaim::Entry {
        return Ok(is_marked);
    }
    let mut entries = rest.map_or(Ok(Vec::new()), |rest| state.users(&rest.cid, None, SEARCHED_USERS))?;
    for (folder, _) in &split {
        entries.push(rows::split_id(folder)?.0);
    }
    for id in entries {
        let Some(path) = state.path_to(id)? else { continue };
        if is_private_in(&[ROOT, REMOVED], &path, state)? {
            return Ok(true);
        }
    }
    Ok(false)
}
