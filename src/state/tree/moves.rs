//! Where entries were before they were moved, renamed or restored. A rewind takes them back there.

use super::apply::TreeEditor;
use super::{
    is_area, rows, Entry, EntryId, Lookup as _, Node, NodePath, Op, OpBatch, ReplicationFactors, Tree,
    REMOVED, ROOT,
};
use crate::codec::{FORMAT_10, FORMAT_11};
use crate::store::{record, Table};
use crate::Command;
use pinfold_base::error::{Kind, Result};
use pinfold_base::input::path::MAX_DEPTH;
use pinfold_base::types::FolderAccess;
use serde::{Deserialize, Serialize};

/// An export includes only this many of an entry's most recent places.
const MAX_EXPORTED: usize = 100;

/// A place that an entry has left. Serialized as is, so the fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerPlace {
    /// When it left, in nanoseconds since 1970.
    pub until: i64,
    pub folder: EntryId,
    pub name: String,
    pub line: EntryId,
    /// As in [`Retention`](super::Retention).
    pub keep: Option<u64>,
    /// If the entry went to Removed, the time when it was restored. This and the following are recorded from
    /// cluster version 12 on.
    #[serde(default)]
    pub restored: Option<i64>,
    /// Its own settings, from before it replaced another entry and took over that entry's settings.
    #[serde(default)]
    pub settings: Option<Box<OwnSettings>>,
    /// If it was restored from a [`Remnant`](super::Remnant), the entry of which it is a copy.
    #[serde(default)]
    pub copy_of: Option<EntryId>,
}

/// Serialized as is, so the fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnSettings {
    pub copies: Option<ReplicationFactors>,
    pub min_boards: Option<u16>,
    pub keep: Option<u64>,
    pub quota: Option<u64>,
    pub access: Option<FolderAccess>,
}

impl OwnSettings {
    pub fn of(entry: &Entry) -> OwnSettings {
        OwnSettings {
            copies: entry.copies,
            min_boards: entry.terms.min_boards,
            keep: entry.terms.keep,
            quota: entry.as_folder().and_then(|folder| folder.quota),
            access: entry.access().cloned(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveRecord {
    /// The index of the log entry that moved it.
    pub index: u64,
    pub id: EntryId,
    pub former: FormerPlace,
}

impl TreeEditor<'_> {
    /// Records the place of an entry that is about to be moved, and will continue `line`.
    pub(super) fn note_move(&mut self, path: &NodePath, line: EntryId) -> Result<()> {
        let node = &path.node;
        let (until, folder, keep) = match (path.area(), &node.origin) {
            _ if !self.txn.has_roles()? => return Ok(()),
            (REMOVED, Some(origin)) => (origin.at, origin.folder, node.terms.retention.keep),
            (ROOT | REMOVED, _) => (self.at.unwrap_or_default(), node.folder, path.keep()),
            _ => return Ok(()),
        };
        let is_recorded = self.txn.checks_claims()?;
        let restored = self.at.filter(|_| is_recorded && node.folder == REMOVED);
        let settings = (is_recorded && line != node.line).then(|| Box::new(OwnSettings::of(node)));
        let (name, copy_of) = (node.name.clone(), node.terms.remnant.as_ref().map(|remnant| remnant.of));
        self.note_former(
            node.id,
            &FormerPlace { until, folder, name, line: node.line, keep, restored, settings, copy_of },
        )
    }

    /// Records the first place that an entry leaves in this command.
    pub(super) fn note_former(&mut self, id: EntryId, former: &FormerPlace) -> Result<()> {
        let key = rows::moved(self.txn.batch.applied.unwrap_or_default().index, id);
        if self.txn.row(&key)?.is_some() {
            return Ok(());
        }
        self.txn.put(Table::Meta, key, Some(former.encode()))
    }
}

/// Batches the operations that record former places, which are given oldest first for each entry. One command
/// can record only one place per entry.
pub fn noting_moves(mut moves: Vec<(EntryId, Vec<FormerPlace>)>) -> impl Iterator<Item = Vec<Op>> {
    std::iter::from_fn(move || {
        let mut batch = OpBatch::default();
        let mut unfinished = Vec::new();
        while let Some((id, mut places)) = moves.pop_if(|_| !batch.is_full()) {
            batch.push(places.drain(..places.len().min(1)).map(|place| Op::NoteMove(id, Box::new(place))));
            unfinished.extend((!places.is_empty()).then_some((id, places)));
        }
        moves.append(&mut unfinished);
        Some(batch.take()).filter(|ops| !ops.is_empty())
    })
}

/// The ids and log indexes of all recorded moves, sorted.
pub struct MoveHistory(Vec<(EntryId, u64)>);

impl MoveHistory {
    /// A folder and its ancestors at `time`, innermost first, as far as they still exist.
    pub fn ancestors_at(&self, tree: &Tree, mut id: EntryId, time: i64) -> Result<Vec<Node>> {
        let mut ancestors = Vec::new();
        while let Some(node) = tree.node(id)?.filter(|_| !is_area(id) && ancestors.len() <= MAX_DEPTH) {
            id = self.folder_at(tree, &node, time)?;
            ancestors.push(node);
        }
        Ok(ancestors)
    }

    /// The folder that an entry was in just before a time, or from which it had been removed.
    pub fn folder_at(&self, tree: &Tree, node: &Node, time: i64) -> Result<EntryId> {
        let then = self.first_place(tree, node.id, |former| former.left_at() >= time)?;
        Ok(then
            .map(|former| former.folder)
            .or(node.origin.as_ref().map(|origin| origin.folder))
            .unwrap_or(node.folder))
    }

    pub fn has_moved(&self, id: EntryId) -> bool {
        !self.moves_of(id).is_empty()
    }

    /// The oldest former place of an entry that satisfies `is_wanted`.
    pub(super) fn first_place(
        &self,
        tree: &Tree,
        id: EntryId,
        is_wanted: impl Fn(&FormerPlace) -> bool,
    ) -> Result<Option<FormerPlace>> {
        for (_, index) in self.moves_of(id) {
            let Some(row) = tree.row(&rows::moved(*index, id))? else { continue };
            let former = FormerPlace::decode(&row)?;
            if is_wanted(&former) {
                return Ok(Some(former));
            }
        }
        Ok(None)
    }

    /// The last [`MAX_EXPORTED`] places that an entry has left, oldest first.
    pub(super) fn exported_places(&self, tree: &Tree, id: EntryId) -> Result<Vec<FormerPlace>> {
        let moves = self.moves_of(id);
        let recent = &moves[moves.len().saturating_sub(MAX_EXPORTED)..];
        let rows = recent.iter().filter_map(|(_, index)| tree.row(&rows::moved(*index, id)).transpose());
        rows.map(|row| FormerPlace::decode(&row?)).collect()
    }

    fn moves_of(&self, id: EntryId) -> &[(EntryId, u64)] {
        let start = self.0.partition_point(|(moved, _)| *moved < id);
        let end = self.0.partition_point(|(moved, _)| *moved <= id);
        &self.0[start..end]
    }
}

impl FormerPlace {
    /// When the entry got its next place in the tree.
    pub fn left_at(&self) -> i64 {
        self.restored.unwrap_or(self.until)
    }

    fn encode(&self) -> Vec<u8> {
        match self {
            FormerPlace {
                until,
                folder,
                name,
                line,
                keep,
                restored: None,
                settings: None,
                copy_of: None,
            } => record::encode(FORMAT_10, &(until, folder, name, line, keep)),
            _ => record::encode(FORMAT_11, self),
        }
    }

    fn decode(row: &[u8]) -> Result<FormerPlace> {
        let former = match row.first() {
            Some(&FORMAT_10) => record::decode(FORMAT_10, row).map(|(until, folder, name, line, keep)| {
                FormerPlace { until, folder, name, line, keep, restored: None, settings: None, copy_of: None }
            }),
            _ => record::decode(FORMAT_11, row),
        };
        former.map_err(|fault| fault.into_error("a move", Kind::Corrupt))
    }
}

impl Tree {
    pub fn move_history(&self) -> Result<MoveHistory> {
        let mut moves: Vec<_> =
            self.moves().map(|moved| moved.map(|moved| (moved.id, moved.index))).collect::<Result<_>>()?;
        moves.sort_unstable();
        Ok(MoveHistory(moves))
    }

    /// The last place that an entry has left, among at most `limit` moves from this log index on.
    pub fn last_place(&self, id: EntryId, from: u64, limit: usize) -> Result<Option<FormerPlace>> {
        let moves = self.rows(rows::MOVED, &from.to_be_bytes(), limit)?;
        moves
            .iter()
            .rfind(|(key, _)| key.ends_with(&id.to_be_bytes()))
            .map(|(_, row)| FormerPlace::decode(row))
            .transpose()
    }

    /// Whether any move or former attribute is recorded.
    pub fn has_history(&self) -> Result<bool> {
        Ok(!self.rows(rows::MOVED, b"", 1)?.is_empty() || !self.rows(rows::ATTRIBUTES, b"", 1)?.is_empty())
    }

    /// The recorded moves in the order of the log. Blocks, and ends after an error.
    pub fn moves(&self) -> impl Iterator<Item = Result<MoveRecord>> + Send {
        self.moves_from(0)
    }

    /// The same, from this log index on.
    pub fn moves_from(&self, index: u64) -> impl Iterator<Item = Result<MoveRecord>> + Send {
        let tree = self.clone();
        let mut after = Some(index.to_be_bytes().to_vec());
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

pub(super) fn decode(key: &[u8], row: &[u8]) -> Result<MoveRecord> {
    let (index, rest) = rows::split_id(key)?;
    Ok(MoveRecord { index, id: rows::split_id(rest)?.0, former: FormerPlace::decode(row)? })
}
