//! A file, or a folder with everything in it, on its way into the tree.
//!
//! A folder may need many log entries. It is built in [`STAGED`], where nobody sees it, and then moved into
//! place atomically.

use super::import::half_restored::dropping_cid;
use super::place::IncomingEntry;
use super::{new_id, now, Files, PlacedEntry, WriteTarget};
use crate::uploads::add::MAX_ENTRIES;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_base::runtime::boxed;
use pinfold_base::spill::{FingerprintSet, Sorter};
use pinfold_base::types::RenamedPath;
use pinfold_state::tree::{
    Entry, EntryId, EntryTerms, Lookup as _, Node, Op, OpBatch, ReplicationFactors, StoredCid, STAGED,
};

/// Large subtrees take turns, one log entry each. Many at once would delay every other write beyond its time
/// limit.
static STAGING: smol::lock::Mutex<()> = smol::lock::Mutex::new(());
/// A subtree with at least this many entries counts as large.
const LARGE: usize = 256;

#[derive(Default)]
pub(crate) struct Subtree {
    pub(crate) top: Box<Entry>,
    /// The pin for all entries that do not name one.
    pub(crate) keeper: Option<StoredCid>,
    /// Whether the client has named the pin of an added entry.
    pub(crate) is_named: bool,
    /// Entries that got a numbered name, with paths relative to the top.
    pub(crate) renamed: Vec<RenamedPath>,
    /// Each descendant's folder and record, sorted by id. A folder's id is lower than those of its contents.
    below: Box<Sorter>,
    names: Box<FingerprintSet>,
}

impl Subtree {
    /// Adds an entry, and returns its name. Names that differ only in their Unicode form are numbered.
    #[boxed]
    pub(crate) async fn add(&mut self, folder: EntryId, mut entry: Entry) -> Result<String> {
        if self.below.count() >= MAX_ENTRIES {
            return Err(Error::too_large(format!(
                "the folder has more than {MAX_ENTRIES} entries: split it into smaller folders"
            )));
        }
        let is_free = |name: &Name| Ok(!self.names.contains((folder, &name.key))?);
        let name = Name::new(&entry.name)?.or_numbered(entry.is_folder(), is_free)?;
        self.names.insert((folder, &name.key)).await?;
        entry.name = name.text;
        self.below
            .push(&entry.id.to_be_bytes(), &[&folder.to_be_bytes()[..], &entry.encode()].concat())
            .await?;
        Ok(entry.name)
    }

    pub(super) fn len(&self) -> usize {
        self.below.count()
    }

    pub(super) fn kept_top(&self) -> Box<Entry> {
        Box::new(Entry { keeper: self.top.keeper.or(self.keeper), ..(*self.top).clone() })
    }
}

/// The replication factors for a copy of an entry. The copy is always ordinary, so an added entry's factors
/// carry over from its claim.
pub(super) fn own_copies(entry: &Entry) -> Option<ReplicationFactors> {
    let pinned = entry.terms.claim.added().and_then(|added| added.copies);
    entry.copies.into_iter().chain(pinned).reduce(ReplicationFactors::highest)
}

impl Files {
    /// Copies a subtree, with the id `top` for its root and new ids below it.
    pub(super) async fn outline_of(&self, node: &Node, top: EntryId, deep: bool) -> Result<Subtree> {
        let copy = |entry: &Entry, is_half_restored: bool| {
            let id = new_id()?;
            let copies = own_copies(entry);
            let terms = EntryTerms::default();
            let (content, keeper) =
                if is_half_restored { (None, None) } else { (entry.content, entry.keeper) };
            Ok::<_, Error>(Entry {
                id,
                line: id,
                version: 0,
                created: now(),
                origin: None,
                copies,
                terms,
                content,
                keeper,
                ..entry.clone()
            })
        };
        let own = Box::new(copy(node, deep && self.is_half_restored(node).await?)?);
        let mut subtree =
            Subtree { top: Box::new(Entry { id: top, line: top, ..*own }), ..Subtree::default() };
        if node.is_folder() && !deep {
            (subtree.top.content, subtree.top.keeper) = (None, None);
        } else if node.is_folder() {
            // The walk is depth first, so only the current ancestors need a mapping from original id to copy
            // id. Below a folder that has kept its CID, nothing is missing.
            let mut above = vec![(node.id, top, subtree.top.content.is_some())];
            let mut below = self.walk(node);
            while let Some((_, node)) = below.try_next().await? {
                while above.pop_if(|(id, ..)| *id != node.folder).is_some() {}
                let &(_, folder, is_in_whole) =
                    above.last().ok_or_else(|| Error::internal("an entry came without its folder"))?;
                let entry = copy(&node, !is_in_whole && self.is_half_restored(&node).await?)?;
                above.extend(node.is_folder().then_some((node.id, entry.id, entry.content.is_some())));
                subtree.add(folder, entry).await?;
            }
        }
        Ok(subtree)
    }

    /// Builds a subtree in [`STAGED`]. The last operations stay in the batch.
    pub(super) async fn stage(&self, batch: &mut OpBatch, subtree: Subtree) -> Result<()> {
        self.push(batch, vec![Op::put(STAGED, *subtree.kept_top(), true)?]).await?;
        let (is_large, mut turn) = (subtree.len() >= LARGE, None);
        drop(subtree.names);
        let mut below = subtree.below.sorted().await?;
        while let Some((_, value)) = below.try_next().await? {
            if is_large && turn.is_none() {
                turn = Some(STAGING.lock().await);
            }
            let damaged = || Error::corrupt("the temporary list of a folder's entries is damaged");
            let (folder, record) = value.split_first_chunk().ok_or_else(damaged)?;
            let folder = EntryId::from_be_bytes(*folder);
            let put = Entry::decode(record).and_then(|entry| {
                Op::put(folder, Entry { keeper: entry.keeper.or(subtree.keeper), ..entry }, true)
            });
            batch.push([put?]);
            if batch.is_full() {
                self.commit(batch.take()).await?;
                turn = None;
            }
        }
        Ok(())
    }

    /// Whether an upload repeats a folder at its target. A half-restored one only has the same CID, and loses that.
    #[boxed]
    async fn is_there_already(&self, incoming: &IncomingEntry, target: &WriteTarget) -> Result<bool> {
        loop {
            let id = self.plan(incoming, target, None)?.1.entry.id;
            let Some(there) = self.tree.node(id)?.filter(|_| id != incoming.entry.id) else {
                return Ok(false);
            };
            if !self.is_half_restored(&there).await? {
                return Ok(true);
            }
            self.commit(vec![dropping_cid(&there)]).await?;
        }
    }

    /// Puts a subtree into the tree, after the operations in `first`.
    #[boxed]
    pub(crate) async fn insert_subtree(
        &self,
        first: Vec<Op>,
        mut subtree: Subtree,
        target: &WriteTarget,
        is_upload: bool,
    ) -> Result<PlacedEntry> {
        let name = target.name.clone().map_or_else(|| Name::new(&subtree.top.name), Ok)?;
        subtree.top.name.clone_from(&name.text);
        let incoming = IncomingEntry {
            entry: subtree.kept_top(),
            is_new: subtree.len() == 0,
            is_upload,
            is_named: subtree.is_named,
        };
        let merged = self.tree.child(target.folder, &name.key)?;
        let merged = merged.filter(|there| target.merge && there.is_folder() && subtree.top.is_folder());
        // Plan before staging, to fail early and to detect an identical existing folder.
        if merged.is_none() && (incoming.is_new || self.is_there_already(&incoming, target).await?) {
            return self.place(&first, &incoming, target).await;
        }
        let (last, first): (Vec<Op>, Vec<Op>) = first.into_iter().partition(|op| *op == Op::Review);
        let placing = async {
            let mut batch = OpBatch::default();
            batch.push(first);
            self.stage(&mut batch, subtree).await?;
            self.commit(batch.take()).await?;
            let Some(there) = merged else { return self.place(&last, &incoming, target).await };
            let there = self.folder_of(target)?.down(there);
            self.check_write(&there)?;
            // Count only the minimum growth, since some files may exist already. The state checks the
            // folder's actual size.
            let (size, files) =
                self.tree.node(incoming.entry.id)?.map_or((0, 0), |staged| (staged.size, staged.files()));
            self.check_shared_quota(&there, size.saturating_sub(there.node.size)).await?;
            let renamed = self.merge(incoming.entry.id, there.node.id, target.taken).await?;
            let there = self.tree.path_to(there.node.id)?.unwrap_or(there);
            if is_upload {
                self.renew_folder(&there, &incoming, files).await?;
            }
            Ok(PlacedEntry {
                has_other_files: there.node.files() > files,
                path: there.path(),
                entry: there.node.entry,
                existed: true,
                renamed,
                ..PlacedEntry::default()
            })
        };
        let placed = Box::pin(placing).await;
        if let Some(rest) = self.tree.node(incoming.entry.id)?.filter(|node| node.folder == STAGED) {
            if let Err(error) = self.commit(vec![Op::Discard(rest.expected()), Op::Purge]).await {
                log::debug!(target: "cluster", "the leader will clean up after an upload: {error}");
            }
        }
        placed
    }
}
