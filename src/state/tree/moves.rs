//! Where entries were before they were moved, renamed or restored. A rewind takes them back there.

use super::apply::Editor;
use super::{rows, Id, Lookup as _, Trail, Tree, REMOVED, ROOT};
use crate::codec::FORMAT_10;
use crate::store::{record, Table};
use crate::Command;
use pinfold_base::error::{Kind, Result};
use serde::{Deserialize, Serialize};

/// A place that an entry has left. This type is its own encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    /// When it left, in nanoseconds since 1970.
    pub until: i64,
    pub folder: Id,
    pub name: String,
    pub line: Id,
    /// As in [`Stay`](super::Stay).
    pub keep: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moved {
    /// Of the log entry that moved it.
    pub index: u64,
    pub id: Id,
    pub former: Former,
}

impl Editor<'_> {
    /// Records the place of an entry that is about to be moved.
    pub(super) fn note_move(&mut self, trail: &Trail) -> Result<()> {
        let node = &trail.node;
        let (until, folder, keep) = match (trail.area(), &node.origin) {
            _ if !self.draft.has_roles()? => return Ok(()),
            (REMOVED, Some(origin)) => (origin.at, origin.folder, node.terms.stay.keep),
            (ROOT | REMOVED, _) => (self.at.unwrap_or_default(), node.folder, trail.keep()),
            _ => return Ok(()),
        };
        let key = rows::moved(self.draft.batch.applied.unwrap_or_default().index, node.id);
        if self.draft.row(&key)?.is_some() {
            return Ok(());
        }
        let former = Former { until, folder, name: node.name.clone(), line: node.line, keep };
        self.draft.put(Table::Meta, key, Some(record::encode(FORMAT_10, &former)))
    }
}

impl Tree {
    pub fn has_moves(&self) -> Result<bool> {
        Ok(!self.rows(rows::MOVED, b"", 1)?.is_empty())
    }

    /// The recorded moves in the order of the log. Blocks, and ends after an error.
    pub fn moves(&self) -> impl Iterator<Item = Result<Moved>> + Send {
        let tree = self.clone();
        let mut after = Some(Vec::new());
        let pages = std::iter::from_fn(move || {
            let page = tree.rows(rows::MOVED, &after.take()?, Command::MAX_BATCH);
            after = page.as_ref().ok().and_then(|page| page.last()).map(|(key, _)| key.clone());
            Some(page)
        });
        pages.flat_map(|page| match page {
            Ok(page) => page.iter().map(|(key, row)| decode(key, row)).collect(),
            Err(error) => vec![Err(error)],
        })
    }
}

fn decode(key: &[u8], row: &[u8]) -> Result<Moved> {
    let (index, rest) = rows::split_id(key)?;
    let former = record::decode(FORMAT_10, row).map_err(|fault| fault.into_error("a move", Kind::Corrupt))?;
    Ok(Moved { index, id: rows::split_id(rest)?.0, former })
}
