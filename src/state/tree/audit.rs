//! Checks that the tree's rows are consistent, in one pass and without keeping entries in memory. Hashes of
//! the indexes and totals that the entries imply are added up, and those of the stored ones are subtracted.

use super::{rows, Bundle, Entry, Node};
use crate::digest;
use crate::store::Table;
use cid::Cid;
use pinfold_base::error::{Error, Result};
use std::collections::HashMap;

#[derive(Default)]
pub struct TreeAudit {
    indexes: u128,
    totals: u128,
    /// The pins that have taken over from those of added folders. Their rows come before the entries.
    successors: HashMap<Cid, Cid>,
}

impl TreeAudit {
    /// Accepts any row of [`Table::Meta`]. For an entry, returns its node with `keeper` set to the current
    /// pin.
    pub fn take(&mut self, key: &[u8], value: &[u8]) -> Result<Option<Node>> {
        let hash = |key: &[u8], value: &[u8]| digest::row(Table::Meta, key, value);
        let indexes = [rows::PLACE, rows::USER, rows::VERSION, rows::ADDED, rows::KEEPER, rows::LINK];
        if indexes.iter().any(|index| key.starts_with(index)) {
            self.indexes = self.indexes.wrapping_sub(hash(key, value));
        }
        if let Some(keeper) = key.strip_prefix(rows::BUNDLE) {
            let keeper = rows::split_cid(keeper)?;
            let bundle = Bundle::decode(value)?;
            for pin in bundle.pins().filter(|pin| *pin != keeper) {
                self.indexes = self.indexes.wrapping_add(hash(&rows::keeper(&pin, &keeper), b""));
            }
            self.successors.insert(keeper, bundle.pin.0);
        }
        let Some(place) = key.strip_prefix(rows::ENTRY) else { return Ok(None) };
        let (folder, key) = rows::split_id(place)?;
        let mut node = Node { folder, key: key.to_vec(), entry: Box::new(Entry::decode(value)?) };
        for (key, value) in rows::indexes(&node) {
            self.indexes = self.indexes.wrapping_add(hash(&key, &value));
        }
        let amount = u128::from(node.files()) << 64 | u128::from(node.size);
        let share = |folder: u64| (hash(&folder.to_be_bytes(), b"") | 1).wrapping_mul(amount);
        if folder != 0 {
            self.totals = self.totals.wrapping_add(share(folder));
        }
        if node.is_folder() {
            self.totals = self.totals.wrapping_sub(share(node.id));
        }
        if let Some(keeper) = &mut node.entry.keeper {
            keeper.0 = self.successors.get(&keeper.0).copied().unwrap_or(keeper.0);
        }
        Ok(Some(node))
    }

    pub fn finish(&self) -> Result<()> {
        match (self.indexes, self.totals) {
            (0, 0) => Ok(()),
            (0, _) => Err(Error::corrupt("the sizes of folders do not match the files in them")),
            _ => Err(Error::corrupt("the indexes of the file tree do not match its entries")),
        }
    }
}
