//! The times and modes that an append-only token has overwritten. A rewind brings them back.
//!
//! A version would do that too, but would count the file's whole size towards the quota again.

use super::apply::TreeEditor;
use super::{rows, EntryId, Lookup as _, Node, NodePath, Tree};
use crate::codec::FORMAT_14;
use crate::store::{record, Table};
use crate::{version, Command};
use pinfold_base::error::{Kind, Result};
use serde::{Deserialize, Serialize};

/// Serialized as is, so the fields must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerAttributes {
    /// When they were overwritten, in nanoseconds since 1970.
    pub until: i64,
    pub modified: i64,
    pub mode: Option<u32>,
    /// As in [`Retention`](super::Retention).
    pub keep: Option<u64>,
}

pub struct AttributeRecord {
    pub id: EntryId,
    /// The index of the log entry that overwrote them.
    pub index: u64,
    pub former: FormerAttributes,
}

impl TreeEditor<'_> {
    /// Records the attributes that an entry had before this command, if they have changed.
    pub(super) fn note_attributes(&mut self, old: &Node, new: &NodePath) -> Result<()> {
        let key = rows::attributes_until(old.id, self.txn.batch.applied.unwrap_or_default().index);
        if (old.modified, old.mode) == (new.node.modified, new.node.mode)
            || !self.txn.speaks(version::FORMER_ATTRIBUTES)?
            || self.txn.row(&key)?.is_some()
        {
            return Ok(());
        }
        let until = self.at.unwrap_or_default();
        let former = FormerAttributes { until, modified: old.modified, mode: old.mode, keep: new.keep() };
        self.txn.put(Table::Meta, key, Some(record::encode(FORMAT_14, &former)))
    }
}

impl Tree {
    /// An entry's attributes at `time`, if they have been overwritten since. Blocks.
    pub fn attributes_at(&self, id: EntryId, time: i64) -> Result<Option<FormerAttributes>> {
        let mut all =
            self.attribute_records(rows::attributes(id)).map(|found| found.map(|found| found.former));
        all.find(|former| !former.as_ref().is_ok_and(|former| former.until <= time)).transpose()
    }

    /// The former attributes of all entries. Blocks, and ends after an error.
    pub fn former_attributes(&self) -> impl Iterator<Item = Result<AttributeRecord>> + Send {
        self.attribute_records(rows::ATTRIBUTES.to_vec())
    }

    fn attribute_records(&self, prefix: Vec<u8>) -> impl Iterator<Item = Result<AttributeRecord>> + Send {
        let tree = self.clone();
        let mut after = Some(Vec::new());
        let pages = std::iter::from_fn(move || {
            Some(match tree.rows(&prefix, &after.take()?, Command::MAX_BATCH) {
                Ok(page) => {
                    after = page.get(Command::MAX_BATCH - 1).map(|(key, _)| key.clone());
                    let start = &prefix[rows::ATTRIBUTES.len()..];
                    page.iter().map(|(key, row)| decode(&[start, key].concat(), row)).collect()
                }
                Err(error) => vec![Err(error)],
            })
        });
        pages.flatten()
    }
}

fn decode(key: &[u8], row: &[u8]) -> Result<AttributeRecord> {
    let (id, rest) = rows::split_id(key)?;
    let former = record::decode(FORMAT_14, row)
        .map_err(|fault| fault.into_error("a file's former time and mode", Kind::Corrupt))?;
    Ok(AttributeRecord { id, index: rows::split_id(rest)?.0, former })
}
