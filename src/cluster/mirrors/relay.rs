//! A mirror that is offered onwards must not pass off what it lacks as deleted.

use super::entry::{IndexEntry, IndexKind};
use super::index::IndexReader;
use super::MirrorService;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{Name, TreePath};
use pinfold_base::runtime::boxed;
use pinfold_state::tree::mirrors::{MirrorLookup as _, MirrorStage, Source};
use pinfold_state::tree::{EntryId, Lookup as _, Node, NodePath, Tree, ROOT};

/// The entries below an offered folder that are in the mirror's index, but that the tree lacks or has an
/// earlier version of.
pub(super) struct MissingEntries {
    tree: Tree,
    index: IndexReader,
    offered: EntryId,
    /// The ids and keys of the folders that lead to the reader's position.
    folders: Vec<(EntryId, Vec<u8>)>,
    /// The next entry, with the keys of its path.
    next: Option<(Vec<Vec<u8>>, IndexEntry)>,
}

impl MirrorService {
    /// A mirror's offers were made for the content of its present source, so other content needs an admin's consent.
    #[boxed]
    pub(super) async fn pause_offers_in(&self, changed: EntryId) -> Result<()> {
        let tree = self.local.tree();
        let pause = |source: &mut Source| {
            if !self.is_paused(source) {
                source.cluster = self.paused_by_new_name();
            }
            Ok(Vec::new())
        };
        for (folder, source) in tree.mirroring()?.offers {
            if tree.path_to(folder)?.is_some_and(|path| path.nodes().any(|above| above.id == changed)) {
                self.change_source_record(source, &pause).await?;
            }
        }
        Ok(())
    }

    /// The `cluster` of a source that is paused although it has forgotten none of its versions.
    pub(super) fn paused_by_new_name(&self) -> Option<u64> {
        Some(!self.local.consensus().status().cluster_id)
    }
}

impl MissingEntries {
    /// `None` unless the folder is in a mirror that has skipped something.
    #[boxed]
    pub async fn below(
        service: &MirrorService,
        tree: &Tree,
        folder: &NodePath,
    ) -> Result<Option<MissingEntries>> {
        let top = folder.top().map_or(ROOT, |top| top.id);
        let Some(mirror) = tree.mirror(top)? else { return Ok(None) };
        // The index is then that of the next version, and does not say what this one lacks.
        let may_lack = mirror.skipped.count > 0 || mirror.shown.is_none();
        if mirror.plan().is_some()
            || mirror.index.is_some() && mirror.stage != MirrorStage::Current && may_lack
        {
            return Err(Error::unavailable(
                "the folder is a mirror that is being updated: try again when that has finished",
            ));
        }
        if mirror.index.is_none() {
            return Err(Error::conflict("the folder is a mirror that has no version yet: update it first"));
        }
        if mirror.skipped.count == 0 {
            return Ok(None);
        }
        let cid = mirror.index.map_or(Ok(None), |id| tree.node(id))?.and_then(|node| node.cid());
        let Some(index) = service.stored_index(cid).await? else {
            return Err(Error::conflict(
                "the folder is a mirror that lacks files and its index: update it first",
            ));
        };
        Ok(Some(MissingEntries {
            tree: tree.clone(),
            index: index.entries(&service.blocks()?),
            offered: folder.node.id,
            folders: vec![(top, Vec::new())],
            next: None,
        }))
    }

    /// The next missing entry that comes before a path in the new index or takes its place, or comes at its end.
    #[boxed]
    pub async fn next_before(&mut self, path: Option<&str>) -> Result<Option<IndexEntry>> {
        while self.next.is_none() {
            let Some(entry) = self.index.next().await? else { return Ok(None) };
            self.look_up(entry)?;
        }
        let is_before = |keys: &[Vec<u8>], path| {
            TreePath::parse(path).is_ok_and(|path| keys.iter().le(path.0.iter().map(|name| &name.key)))
        };
        Ok(self
            .next
            .take_if(|(keys, _)| path.is_none_or(|path| is_before(keys, path)))
            .map(|(_, entry)| entry))
    }

    fn look_up(&mut self, entry: IndexEntry) -> Result<()> {
        if !(1..=self.folders.len()).contains(&entry.depth) {
            return Ok(());
        }
        self.folders.truncate(entry.depth);
        let Ok(Name { key, .. }) = Name::new(&entry.name) else { return Ok(()) };
        let is_current = |node: &Node| {
            if node.is_folder() {
                entry.is_folder()
            } else {
                node.cid() == entry.file().map(|file| file.cid.0)
            }
        };
        if let Some(node) = self.tree.child(self.folders[entry.depth - 1].0, &key)?.filter(is_current) {
            self.folders.extend(node.is_folder().then_some((node.id, key)));
        } else if let Some(at) = self.folders.iter().position(|(id, _)| *id == self.offered) {
            let keys = Vec::from_iter(self.folders[at + 1..].iter().map(|(_, key)| key.clone()).chain([key]));
            let entry = IndexEntry {
                depth: keys.len(),
                kind: IndexKind::Unreadable,
                content: None,
                size: 0,
                ..entry
            };
            self.next = Some((keys, entry));
        }
        Ok(())
    }
}
