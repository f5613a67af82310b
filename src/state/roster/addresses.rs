//! The addresses of share links that were restored from a backup.
//!
//! A link's address is derived from its id and the cluster's secret, and a restored cluster has another
//! secret. So the state holds, for each such link, the XOR of its old proof and the one that it would have
//! here. That reveals neither, and changing the secret still ends every address.

use crate::codec::FORMAT;
use crate::store::{record, StateStore, Table};
use crate::transaction::Transaction;
use pinfold_base::error::{Kind, Result};
use std::collections::BTreeMap;

const ROW: &[u8] = b"link_masks";

/// The part of a link's address that only the cluster can derive.
pub type LinkProof = [u8; 16];
/// By the id of the link.
pub type LinkMasks = BTreeMap<u64, LinkProof>;

pub fn masks(store: &dyn StateStore) -> Result<LinkMasks> {
    let Some(row) = store.get(Table::Meta, ROW)? else { return Ok(LinkMasks::new()) };
    record::decode(FORMAT, &row).map_err(|fault| fault.into_error("the addresses of links", Kind::Corrupt))
}

pub(super) fn set(txn: &mut Transaction, masks: &LinkMasks) -> Result<()> {
    txn.put(Table::Meta, ROW.to_vec(), (!masks.is_empty()).then(|| record::encode(FORMAT, masks)))
}

pub fn xor(a: &LinkProof, b: &LinkProof) -> LinkProof {
    std::array::from_fn(|at| a[at] ^ b[at])
}
