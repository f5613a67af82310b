//! Which pins of added folders may still hold files that were deleted for good.
//!
//! Those files have no entry that would say who may read them. So a board that shares everything withholds
//! such a pin until it has been pruned, or the leader has found that all its files are still needed.

use super::{rows, unfinished_folders, Lookup, Op, RestoreLookup as _, StoredCid, Tree};
use crate::transaction::Transaction;
use crate::version;
use cid::Cid;
use pinfold_base::error::Result;

const MISSING: &[u8] = &[1];

fn key(pin: &Cid) -> Vec<u8> {
    [rows::DELETED_FILES, &pin.to_bytes()].concat()
}

pub fn are_in(state: &impl Lookup, pin: &Cid) -> Result<bool> {
    Ok(state.row(&key(pin))?.is_some())
}

/// The same, or a restore keeps the pin, whose files may not all come back.
pub fn may_be_in(state: &impl Lookup, pin: &Cid) -> Result<bool> {
    Ok(are_in(state, pin)? || state.restore_claim(pin)?.is_some() || unfinished_folders::any_in(state, pin)?)
}

/// Whether even a folder with its original CID may lack files of the pin, because a restore has not finished there.
pub fn may_be_missing(state: &impl Lookup, pin: &Cid) -> Result<bool> {
    Ok(may_be_missing_anywhere(state, pin)? || unfinished_folders::any_in(state, pin)?)
}

/// The same for the folders that are not recorded as [unfinished](unfinished_folders).
pub fn may_be_missing_anywhere(state: &impl Lookup, pin: &Cid) -> Result<bool> {
    Ok(is_noted_as_missing(state, pin)? || state.restore_claim(pin)?.is_some())
}

/// Whether more entries of a pin may be on their way, so that it must stay as it is.
pub fn awaits_entries(state: &impl Lookup, pin: &Cid) -> Result<bool> {
    Ok(state.restore_claim(pin)?.is_some()
        || unfinished_folders::any_in(state, pin)? && !is_noted_as_missing(state, pin)?)
}

/// Whether a restore has given up files of the pin, so that the leader may prune it at any time.
pub(super) fn is_noted_as_missing(state: &impl Lookup, pin: &Cid) -> Result<bool> {
    Ok(state.row(&key(pin))?.is_some_and(|row| row == MISSING))
}

pub fn are_in_any_pin(state: &impl Lookup) -> Result<bool> {
    Ok(!state.rows(rows::DELETED_FILES, b"", 1)?.is_empty())
}

/// False if no pin [may have them](may_be_in). True if that cannot be read.
pub fn may_be_in_any_pin(tree: &Tree) -> bool {
    are_in_any_pin(tree) != Ok(false)
        || !unfinished_folders::pins(tree).is_ok_and(|pins| pins.is_empty())
        || !tree.restores().is_ok_and(|all| all.is_empty())
}

pub(super) fn note(txn: &mut Transaction, keeper: &Cid) -> Result<()> {
    if !txn.speaks(version::ENDING_MARKS)? {
        return Ok(());
    }
    for pin in txn.bundle(keeper)?.pins() {
        if !is_noted_as_missing(txn, &pin)? {
            txn.replace(key(&pin), Some(Vec::new()))?;
        }
    }
    Ok(())
}

pub(super) fn note_missing(txn: &mut Transaction, keeper: &Cid) -> Result<()> {
    txn.bundle(keeper)?.pins().try_for_each(|pin| txn.replace(key(&pin), Some(MISSING.to_vec())))
}

/// The operation that notes deleted files, and missing ones too if the cluster version has that.
pub fn noting_missing(state: &impl Lookup, keeper: StoredCid) -> Result<Option<Op>> {
    if state.speaks(version::DEEPENED_PINS)? {
        return Ok(Some(Op::MissingFiles(keeper)));
    }
    Ok(state.speaks(version::RESTORED_DELETIONS)?.then_some(Op::DeletedFiles(keeper)))
}

pub(crate) fn forget(txn: &mut Transaction, pin: &Cid) -> Result<()> {
    txn.replace(key(pin), None)
}
