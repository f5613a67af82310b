//! The APIs' only access to blocks: through an entry that the caller has looked up, or by CIDs checked here.

use super::access::{cids_in, private_content};
use crate::Files;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use parking_lot::MutexGuard;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_ipfs::unixfs::BlockGetter;
use pinfold_ipfs::{slow_disk, Ipfs};
use pinfold_raft::journal::{LogPosition, MissedChanges, KEPT};
use pinfold_state::tree::{
    hidden_garbage, EntryId, Lookup as _, Node, RestoreLookup as _, Viewer, DISCARDED, LINKED, REMOVED, ROOT,
    STAGED,
};
use pinfold_state::{Command, Event};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

/// An index of the restricted or removed files that are inside uploaded folders, or were unpinned. They have no
/// pins of their own, so the state cannot find them by their CIDs. The index is built when someone who may not see
/// everything asks for a CID that is not pinned.
#[derive(Default)]
pub(crate) struct BundledFiles {
    /// The log position at which the index was last known to be current.
    checked: Option<LogPosition>,
    /// The folders that the index was built from, with their bytes and files.
    folders: Vec<(EntryId, u64, u64)>,
    hasher: RandomState,
    /// By the hash of their content, sorted.
    entries: Vec<(u64, EntryId)>,
}

fn has_content(node: &Node, cid: &Cid) -> bool {
    node.cid().is_some_and(|own| own.hash() == cid.hash())
}

impl Files {
    /// Reads the content of an entry, and of those below it.
    pub fn reader(&self, _found: &Node) -> Result<Arc<dyn BlockGetter>> {
        slow_disk::reader(self.service.local.ipfs())
    }

    /// The IPFS node, for a request whose CIDs all appear in `texts`.
    #[boxed]
    pub async fn ipfs_for(&self, texts: &[String]) -> Result<Arc<dyn Ipfs>> {
        self.principal.check_unlimited()?;
        self.check_contents(texts).await?;
        slow_disk::wait_for_store(&**self.service.local.ipfs()).await;
        for cid in texts.iter().flat_map(|text| cids_in(text)).collect::<Vec<_>>() {
            self.check_unpinned_folder(cid).await?;
        }
        Ok(self.service.local.ipfs().clone())
    }

    /// As [`Files::check_named`], but also for what is inside uploaded folders. That can take a walk through
    /// the tree.
    #[boxed]
    pub async fn check_contents(&self, texts: &[String]) -> Result<()> {
        for cid in texts.iter().flat_map(|text| cids_in(text)).collect::<Vec<_>>() {
            self.check_content(cid).await?;
        }
        Ok(())
    }

    /// Refuses CIDs that [`Files::check_contents`] would have to search the tree for, which is too slow for
    /// every block of a pin.
    #[boxed]
    pub async fn check_without_search(&self, cids: Vec<Cid>) -> Result<()> {
        let files = self.clone();
        let check =
            move |cid: &Cid| if files.needs_search(cid)? { Err(private_content(cid)) } else { Ok(()) };
        runtime::unblock(move || cids.iter().try_for_each(check)).await
    }

    /// Reads the blocks of these CIDs for a backup. It gives up on a block as soon as no reachable board has
    /// it.
    #[boxed]
    pub async fn backup_reader(&self, cids: &[String]) -> Result<Arc<dyn BlockGetter>> {
        let blocks = self.ipfs_for(&[]).await?.block_reader(true)?;
        self.check_contents(cids).await?;
        for cid in cids.iter().flat_map(|text| cids_in(text)).collect::<Vec<_>>() {
            let is_private = self.principal.viewer != Viewer::Board && self.is_private_folder(&cid)?;
            if is_private && self.deciding_record(&cid)?.is_none() {
                self.check_unpinned_folder(cid).await?;
            }
        }
        Ok(self.service.placement.only_stored(blocks))
    }

    /// Whether the viewer may have all of a pin, and not only [`Files::files_of_pin`]. Fails if they may have neither.
    #[boxed]
    pub async fn may_read_whole(&self, pin: Cid) -> Result<bool> {
        match self.check_linked(pin, true).await {
            Err(error) if error.kind() == Kind::Forbidden && self.tree.has_files(&pin)? => Ok(false),
            checked => checked.map(|_| true),
        }
    }

    /// The CIDs of the visible files that a pin keeps.
    pub fn files_of_pin(&self, pin: Cid) -> BoxStream<'static, Result<Cid>> {
        let files = self.clone();
        let mut after = None;
        let mut next_page = move || -> Result<Option<_>> {
            let ids = files.tree.users(&pin, after, Command::MAX_BATCH)?;
            let Some(last) = ids.last() else { return Ok(None) };
            after = Some(*last);
            let mut cids = Vec::new();
            for id in ids {
                let Some(file) = files.tree.path_to(id)?.filter(|file| !file.node.is_folder()) else {
                    continue;
                };
                // A link can have files that have become private since.
                let is_visible = files.principal.sees(files.tree.access(&file)?.as_ref())
                    && (file.area() != LINKED || files.principal.viewer == Viewer::Board);
                cids.extend(file.node.cid().filter(|_| is_visible).map(Ok));
            }
            Ok(Some(stream::iter(cids)))
        };
        runtime::unblocked(std::iter::from_fn(move || next_page().transpose())).try_flatten().boxed()
    }

    /// Refuses the CID of something that the viewer may not see, even if it is inside an uploaded folder.
    pub(crate) async fn check_content(&self, cid: Cid) -> Result<()> {
        self.check_cid(&cid)?;
        if self.principal.viewer == Viewer::Board
            || inline_content(&cid).is_none() && self.deciding_record(&cid)?.is_some()
        {
            return Ok(());
        }
        let files = self.clone();
        let checked = runtime::unblock(move || files.check_bundled(&cid)).await;
        // A plain pin can keep a deleted file's content for ever.
        if checked.is_err()
            && self.is_hidden_garbage(&cid)?
            && self.not_in_plain_pins([*cid.hash()].into()).await?.is_empty()
        {
            return Ok(());
        }
        checked
    }

    /// Whether this was deleted from a restricted folder, and the caller has not brought it back. An import may go on with
    /// what an earlier run has refused.
    pub(crate) fn is_hidden_garbage(&self, cid: &Cid) -> Result<bool> {
        Ok(!self.is_adopting
            && hidden_garbage::contains(&self.tree, cid)?
            && !(self.is_restoring && (!self.has_only_list || self.tree.is_only_refused(cid)?))
            && !self.has_supplied(cid))
    }

    /// Refuses the CID of something inside an uploaded folder, unless the viewer can see that content
    /// somewhere. Blocks.
    pub(crate) fn check_bundled(&self, cid: &Cid) -> Result<()> {
        self.check_inline_links(cid)?;
        if !self.needs_search(cid)? {
            return Ok(());
        }
        for found in self.tree.walk(ROOT).only(|node| self.principal.sees(node.access())) {
            if has_content(&found?.1, cid) {
                return Ok(());
            }
        }
        if self.is_hidden_garbage(cid)? && self.bundled_with(cid)?.is_empty() {
            return Err(Error::forbidden(format!(
                "{cid} belongs to a private folder that no longer has it: add the content again, or use a command on \
                 a board"
            )));
        }
        Err(private_content(cid))
    }

    /// Whether a CID is inside an uploaded folder that is hidden from the viewer, or was deleted from one, and is not
    /// known to be visible elsewhere. Blocks.
    pub(super) fn needs_search(&self, cid: &Cid) -> Result<bool> {
        if self.principal.viewer == Viewer::Board {
            return Ok(false);
        }
        let is_restored = !self.is_restoring && self.tree.is_hidden_by_restore(cid)?;
        let sees = self.sees_bundled(cid)?;
        if sees == Some(true) {
            return Ok(false);
        }
        // After the entries, since a purge turns them into hidden garbage.
        let is_hidden = is_restored || sees.is_some() || self.is_hidden_garbage(cid)?;
        Ok(is_hidden && !self.deciding_record(cid)?.is_some_and(|pin| self.shows(&pin)))
    }

    /// Whether the viewer may see one of the [`BundledFiles`] with this content; `None` if there are none. Blocks.
    pub(crate) fn sees_bundled(&self, cid: &Cid) -> Result<Option<bool>> {
        let mut sees = None;
        for id in self.bundled_with(cid)? {
            let Some(path) = self.tree.path_to(id)?.filter(|path| has_content(&path.node, cid)) else {
                continue;
            };
            if *sees.insert(self.principal.sees(self.tree.access(&path)?.as_ref())) {
                break;
            }
        }
        Ok(sees)
    }

    /// False if everybody may see every file. Blocks.
    pub(crate) fn may_hide_files(&self) -> Result<bool> {
        Ok(self.current_index()?.folders.iter().any(|(_, _, files)| *files > 0)
            || !hidden_garbage::is_empty(&self.tree)?
            || !self.tree.is_empty(LINKED)?
            || !self.tree.is_empty(STAGED)?
            || !self.tree.restores()?.is_empty())
    }

    /// Whether the files with this content are all in Removed. Blocks.
    pub fn is_only_removed(&self, cid: &Cid) -> Result<bool> {
        let mut is_removed = false;
        for form in super::access::forms_of(cid) {
            let Some(pin) = self.deciding_record(&form)? else { continue };
            if pin.has_open_claim() || self.tree.any_user(&form, |path| Ok(path.area() == ROOT))? {
                return Ok(false);
            }
            is_removed = true;
        }
        for id in self.bundled_with(cid)? {
            is_removed |= self.tree.path_to(id)?.is_some_and(|path| {
                path.area() == REMOVED && path.node.is_bundled() && has_content(&path.node, cid)
            });
        }
        Ok(is_removed)
    }

    fn current_index(&self) -> Result<MutexGuard<'_, BundledFiles>> {
        let mut index = self.service.bundled.lock();
        let journal = self.service.local.consensus().journal();
        let now = LogPosition::end_of(self.tree.0.applied().index);
        let changes = match index.checked.map(|place| journal.behind(place, KEPT)) {
            Some(MissedChanges::Changes(changes)) => Some(changes),
            Some(MissedChanges::Unknown(_)) | None => None,
        };
        let may_have = |kind: fn(&Event) -> bool| {
            changes.as_ref().is_none_or(|all| all.iter().any(|(_, event)| kind(event)))
        };
        // Other files can add up to the same totals.
        if may_have(
            |event| matches!(event, Event::File(file) if file.change == "put" && file.access.is_some()),
        ) {
            index.folders.clear();
        }
        if may_have(|event| event.pin().is_none()) {
            self.refresh(&mut index)?;
        }
        index.checked = Some(now);
        Ok(index)
    }

    /// The [`BundledFiles`] that may have this content. Blocks.
    pub(crate) fn bundled_with(&self, cid: &Cid) -> Result<Vec<EntryId>> {
        let index = self.current_index()?;
        let hash = index.hasher.hash_one(cid.hash().digest());
        let from = &index.entries[index.entries.partition_point(|(known, _)| *known < hash)..];
        Ok(from.iter().take_while(|(known, _)| *known == hash).map(|(_, id)| *id).collect())
    }

    fn refresh(&self, index: &mut BundledFiles) -> Result<()> {
        let mut folders = Vec::new();
        for top in self.tree.list(ROOT).map(|top| top.map(|(_, top)| top)).chain([self.tree.area(REMOVED)]) {
            let top = top?;
            folders.extend(
                (top.access().is_some() || top.id == REMOVED).then(|| (top.id, top.size, top.files())),
            );
        }
        if hidden_garbage::any_awaits_purge(&self.tree)? {
            let discarded = self.tree.area(DISCARDED)?;
            folders.push((DISCARDED, discarded.size, discarded.files()));
        }
        if folders == index.folders {
            return Ok(());
        }
        let mut entries = Vec::new();
        for (folder, ..) in &folders {
            for found in self.tree.walk(*folder).only(|node| hidden_garbage::may_be_private(&self.tree, node))
            {
                let (_, node) = found?;
                let cid = node.inner_content();
                entries.extend(cid.map(|cid| (index.hasher.hash_one(cid.hash().digest()), node.id)));
            }
        }
        entries.sort_unstable();
        entries.shrink_to_fit();
        (index.folders, index.entries) = (folders, entries);
        Ok(())
    }
}
