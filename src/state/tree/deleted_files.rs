//! Which pins of added folders may still hold files that were deleted for good.
//!
//! Those files have no entry that would say who may read them. So a board that shares everything withholds
//! such a pin until it has been pruned, or the leader has found that all its files are still needed.

use super::{rows, Lookup};
use crate::transaction::Transaction;
use crate::version;
use cid::Cid;
use pinfold_base::error::Result;

fn key(pin: &Cid) -> Vec<u8> {
    [rows::DELETED_FILES, &pin.to_bytes()].concat()
}

pub fn are_in(state: &impl Lookup, pin: &Cid) -> Result<bool> {
    Ok(state.row(&key(pin))?.is_some())
}

pub fn are_in_any_pin(state: &impl Lookup) -> Result<bool> {
    Ok(!state.rows(rows::DELETED_FILES, b"", 1)?.is_empty())
}

pub(super) fn note(txn: &mut Transaction, keeper: &Cid) -> Result<()> {
    if !txn.speaks(version::ENDING_MARKS)? {
        return Ok(());
    }
    txn.bundle(keeper)?.pins().try_for_each(|pin| txn.replace(key(&pin), Some(Vec::new())))
}

pub(crate) fn forget(txn: &mut Transaction, pin: &Cid) -> Result<()> {
    txn.replace(key(pin), None)
}
