//! The highest sequence number seen for each followed IPNS name, so that a stale record cannot roll a pin
//! back.

use crate::codec::FORMAT_8;
use crate::store::{record, StateStore, Table};
use crate::transaction::{ApplyResult, Transaction};
use pinfold_base::error::{Kind, Result};
use serde::{Deserialize, Serialize};

const ROW: &[u8] = b"followed";
/// Beyond this, the name that has not changed for longest is forgotten.
const MAX_NAMES: usize = 4_096;

/// Names and their sequence numbers, the most recently changed last. Serialized as is.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FollowedNames(Vec<(String, u64)>);

impl FollowedNames {
    pub fn read(store: &dyn StateStore) -> Result<FollowedNames> {
        FollowedNames::decode(store.get(Table::Meta, ROW)?)
    }

    fn decode(row: Option<Vec<u8>>) -> Result<FollowedNames> {
        let Some(row) = row else { return Ok(FollowedNames::default()) };
        record::decode(FORMAT_8, &row)
            .map_err(|fault| fault.into_error("the list of followed names", Kind::Corrupt))
    }

    pub fn into_names(self) -> Vec<(String, u64)> {
        self.0
    }

    /// 0 for a name that is not listed.
    pub fn highest(&self, name: &str) -> u64 {
        self.0.iter().find(|(known, _)| known == name).map_or(0, |(_, sequence)| *sequence)
    }
}

/// Raises the sequence number of a name; only a `reset` lowers it.
pub(super) fn note(txn: &mut Transaction, name: String, sequence: u64, reset: bool) -> ApplyResult<()> {
    let mut row = FollowedNames::decode(txn.get(Table::Meta, ROW)?)?;
    if sequence <= row.highest(&name) && !reset {
        return Ok(());
    }
    row.0.retain(|(known, _)| *known != name);
    if row.0.len() >= MAX_NAMES {
        row.0.remove(0);
    }
    row.0.push((name, sequence));
    txn.put(Table::Meta, ROW.to_vec(), Some(record::encode(FORMAT_8, &row)))?;
    Ok(())
}
