//! The hashes of restricted files, folders and previews that have no entry any more, but whose blocks may still be stored.
//!
//! Rights go by entries, so without this list anybody who knows such a CID could read the content until the
//! next collection.

use super::apply::TreeEditor;
use super::{
    deleted_files, is_common, rows, EntryId, EntryKind, Lookup, Node, NodePath, Op, RestoreLookup, StoredCid,
    Tree, DISCARDED, LINKED, REMOVED, ROOT,
};
use crate::codec::check_cid;
use crate::upper_pins::UpperScope;
use crate::{version, Pin, PinReader};
use cid::{Cid, Hash};
use pinfold_base::error::{Error, Result};

/// Stores know blocks only by their hashes, so any codec serves to ask for one.
pub(crate) const RAW: u64 = 0x55;

fn key(cid: &Cid) -> Vec<u8> {
    [rows::HIDDEN_GARBAGE, &cid.hash().to_bytes()].concat()
}

fn discard_key(top: EntryId) -> Vec<u8> {
    [rows::RESTRICTED_DISCARD, &top.to_be_bytes()].concat()
}

pub fn contains(state: &impl Lookup, cid: &Cid) -> Result<bool> {
    Ok(check_cid(cid).is_ok() && state.row(&key(cid))?.is_some())
}

/// The operation for content that a restore leaves without an entry, if it is private. The restore hides it only until it ends.
pub fn hiding_left_out(state: &impl RestoreLookup, cid: Cid) -> Result<Option<Op>> {
    let is_private = check_cid(&cid).is_ok()
        && state.is_hidden_by_restore(&cid)?
        && state.speaks(version::HIDDEN_GARBAGE)?;
    Ok(is_private.then_some(Op::HideGarbage(StoredCid(cid))))
}

pub fn is_empty(state: &impl Lookup) -> Result<bool> {
    Ok(page(state, None, 1)?.is_empty())
}

/// Whether a discarded entry was restricted. Its hashes join the list only when it is purged.
pub fn awaits_purge(state: &impl Lookup, top: EntryId) -> Result<bool> {
    Ok(state.row(&discard_key(top))?.is_some())
}

/// False for an entry that was discarded from a common folder. A walk that skips it skips all that is below it too.
pub fn may_be_private(state: &impl Lookup, node: &Node) -> bool {
    node.folder != DISCARDED || awaits_purge(state, node.id) != Ok(false)
}

pub fn any_awaits_purge(state: &impl Lookup) -> Result<bool> {
    Ok(!state.rows(rows::RESTRICTED_DISCARD, b"", 1)?.is_empty())
}

/// A part of the list, as raw CIDs.
pub fn page(state: &impl Lookup, after: Option<&Cid>, limit: usize) -> Result<Vec<Cid>> {
    let after = after.map(|cid| cid.hash().to_bytes()).unwrap_or_default();
    let damaged = |_| Error::corrupt("the list of deleted private files is damaged");
    let rows = state.rows(rows::HIDDEN_GARBAGE, &after, limit)?;
    rows.iter().map(|(hash, _)| Ok(Cid::new_v1(RAW, Hash::from_bytes(hash).map_err(damaged)?))).collect()
}

/// The whole list, as raw CIDs. Blocks.
pub fn all(tree: &Tree) -> impl Iterator<Item = Result<Cid>> + '_ {
    let mut last = None;
    std::iter::from_fn(move || {
        let next = page(tree, last.as_ref(), 1).map(|mut page| page.pop()).transpose()?;
        Some(next.inspect(|cid| last = Some(*cid)))
    })
}

/// The content and the preview of an entry, as raw CIDs. Empty files and folders are never private.
fn content_of(node: &Node) -> impl Iterator<Item = Cid> {
    let both = node.cid().filter(|_| node.size > 0).into_iter().chain(node.preview.map(|preview| preview.0));
    both.filter(|cid| check_cid(cid).is_ok()).map(|cid| Cid::new_v1(RAW, *cid.hash()))
}

fn content_below(nodes: impl Iterator<Item = Result<(String, Node)>>) -> impl Iterator<Item = Result<Cid>> {
    nodes.flat_map(|found| match found {
        Ok((_, node)) => content_of(&node).map(Ok).collect(),
        Err(error) => vec![Err(error)],
    })
}

/// Whether a pin may have files without an entry: a folder's pin that is not pruned, or is kept whole for what has moved
/// out, for a link to its CID or for an upper cluster. True if that cannot be read.
fn may_keep_unlisted(tree: &Tree) -> bool {
    let has = |area, wanted: fn(&Node) -> bool| {
        tree.list(area).any(|found| found.map_or(true, |(_, node)| wanted(&node)))
    };
    let is_hidden_above = |pin: Pin| pin.upper_claim().is_some_and(|claim| claim.scope == UpperScope::Hidden);
    deleted_files::may_be_in_any_pin(tree)
        || has(LINKED, |link| matches!(link.body, EntryKind::Pinned { .. }))
        || has(REMOVED, |item| item.terms.remnant.is_some())
        || PinReader::new(tree.0.clone()).iter().any(|pin| pin.map_or(true, is_hidden_above))
}

/// The restricted items of Removed that were unpinned, with their entries. An export has none of them.
fn unpinned(tree: &Tree) -> impl Iterator<Item = Result<(String, Node)>> + '_ {
    tree.walk(REMOVED).only(|node| {
        node.origin.as_ref().is_none_or(|origin| {
            node.terms.claim.is_unpinned()
                && !tree.access_at(origin).is_ok_and(|access| is_common(access.as_ref()))
        })
    })
}

/// The private content that a pin may still have but an export does not list, as raw CIDs, some of them repeatedly. Blocks.
pub fn in_pins(tree: &Tree) -> impl Iterator<Item = Result<Cid>> + '_ {
    let linked = content_below(tree.walk(LINKED));
    let linked = linked.filter(|cid| cid.as_ref().map_or(true, |cid| contains(tree, cid) != Ok(false)));
    let discarded = content_below(tree.walk(DISCARDED).only(|node| may_be_private(tree, node)));
    let keeps_unlisted = may_keep_unlisted(tree);
    let unpinned =
        (keeps_unlisted || tree.is_empty(LINKED) != Ok(true)).then(|| content_below(unpinned(tree)));
    let listed = keeps_unlisted.then(|| all(tree));
    linked.chain(discarded).chain(unpinned.into_iter().flatten()).chain(listed.into_iter().flatten())
}

impl TreeEditor<'_> {
    pub(super) fn set_hidden_garbage(&mut self, cid: &Cid, is_hidden: bool) -> Result<()> {
        self.txn.replace(key(cid), is_hidden.then(Vec::new))
    }

    fn hide_deleted(&mut self, cid: &Cid) -> Result<()> {
        self.set_hidden_garbage(cid, true)?;
        self.end_refusal(cid)
    }

    /// The content of a remnant lives on in the entry that has moved.
    fn has_restricted_content(&self, path: &NodePath) -> Result<bool> {
        Ok([ROOT, REMOVED, LINKED].contains(&path.area())
            && path.remnant().is_none()
            && !is_common(self.txn.access(path)?.as_ref()))
    }

    /// Call this before the entry at `path` loses its `preview`.
    pub(super) fn hide_preview_if_restricted(
        &mut self,
        path: &NodePath,
        preview: Option<StoredCid>,
    ) -> Result<()> {
        if preview.is_some() && self.has_restricted_content(path)? {
            self.hide_preview(preview)?;
        }
        Ok(())
    }

    fn hide_preview(&mut self, preview: Option<StoredCid>) -> Result<()> {
        match preview.filter(|cid| check_cid(&cid.0).is_ok()) {
            Some(cid) if self.txn.speaks(version::HIDDEN_PREVIEWS)? => self.hide_deleted(&cid.0),
            _ => Ok(()),
        }
    }

    /// Call this before an entry is discarded, which ends its permissions.
    pub(super) fn note_discard(&mut self, path: &NodePath) -> Result<()> {
        if self.txn.speaks(version::HIDDEN_GARBAGE)? && self.has_restricted_content(path)? {
            self.txn.replace(discard_key(path.node.id), Some(Vec::new()))?;
        }
        Ok(())
    }

    /// Call this before a discarded entry is deleted. The entry that was discarded itself comes last.
    pub(super) fn hide_if_restricted(&mut self, path: &NodePath) -> Result<()> {
        let Some(top) = path.top() else { return Ok(()) };
        if !awaits_purge(&*self.txn, top.id)? {
            return Ok(());
        }
        // Empty files and folders are never private.
        if let Some(cid) = path.node.cid().filter(|cid| path.node.size > 0 && check_cid(cid).is_ok()) {
            self.hide_deleted(&cid)?;
        }
        self.hide_preview(path.node.preview)?;
        if top.id == path.node.id {
            self.txn.replace(discard_key(top.id), None)?;
        }
        Ok(())
    }
}
