//! Records when content that may have been private last lost its claims. Its blocks stay on the boards until
//! their next collections, and must not be served meanwhile.

use super::store::Table;
use super::transaction::Transaction;
use super::tree::Lookup;
use super::version;
use pinfold_base::Result;

pub(super) const KEY: &[u8] = b"private-garbage";

/// The index of the last log entry that left such content behind; 0 if none has. `None` if the cluster version
/// does not record that.
pub fn last_private_garbage(state: &impl Lookup) -> Result<Option<u64>> {
    if !state.speaks(version::HIDDEN_CLAIMS)? {
        return Ok(None);
    }
    Ok(state.row(KEY)?.map_or(Some(0), |row| row.try_into().ok().map(u64::from_be_bytes)))
}

pub(super) fn note(txn: &mut Transaction) -> Result<()> {
    if !txn.speaks(version::HIDDEN_CLAIMS)? {
        return Ok(());
    }
    txn.put(
        Table::Meta,
        KEY.to_vec(),
        Some(txn.batch.applied.unwrap_or_default().index.to_be_bytes().to_vec()),
    )
}
