//! Notes and checks [the computed CIDs of folders](computed_folders).

use crate::Files;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_ipfs::unixfs::hash::DAG_PB;
use pinfold_state::tree::computed_folders::{self, FolderView};
use pinfold_state::tree::{is_common, EntryId, Lookup as _, Op, StoredCid, TreeChange, Viewer, ROOT};
use pinfold_state::{version, Command};
use std::collections::HashSet;
use std::time::Duration;

/// How long the reader of a folder waits for a commit.
const READER_TIMEOUT: Duration = Duration::from_secs(3);

impl Files {
    /// Commits what a read has found out, and returns whether that has succeeded. Reads go on without a majority.
    #[boxed]
    pub(crate) async fn commit_for_reader(&self, command: Command) -> bool {
        let consensus = self.service.local.consensus();
        consensus.quorum().is_there()
            && runtime::timeout(READER_TIMEOUT, "the other boards", consensus.propose(command)).await.is_ok()
    }

    /// Once there are users, any folder may be restricted, and its CID must be known from that commit on.
    pub(crate) fn notes_common_folders(&self) -> Result<bool> {
        let local = &self.service.local;
        Ok(local.cluster_version() >= version::PINS_OF_PRIVATE_FOLDERS
            && !local.accounts().roster()?.users.is_empty())
    }

    /// Whether a folder had this CID when it was last read; for the top folder, by the viewer.
    pub(crate) fn is_noted(&self, folder: EntryId, cid: &Cid) -> Result<bool> {
        computed_folders::is_noted(&self.tree, self.view_of(folder), cid)
    }

    /// Returns false if the cluster takes no changes at the moment.
    #[boxed]
    pub(crate) async fn note_computed(&self, folders: Vec<(EntryId, Cid)>) -> Result<bool> {
        let note = |(id, cid)| Op::NoteComputed(self.view_of(id), StoredCid(cid));
        let ops = Vec::from_iter(folders.into_iter().map(note));
        let local = &self.service.local;
        Ok(ops.is_empty()
            || local.cluster_version() >= version::PENDING_SCOPES
                && local.check_writable().is_ok()
                && self.commit_for_reader(Command::Tree(TreeChange { at: crate::now(), ops })).await)
    }

    fn view_of(&self, folder: EntryId) -> FolderView {
        let is_filtered = folder == ROOT && self.principal.viewer != Viewer::Board;
        FolderView { folder, reader: if is_filtered { self.principal.actor() } else { 0 } }
    }

    /// Whether a CID was computed for a folder that the viewer may not read, and for no restricted one that they may. A
    /// common folder may have lost its files to the private one since.
    pub(crate) fn is_private_folder(&self, cid: &Cid) -> Result<bool> {
        let mut is_known = false;
        for view in computed_folders::with_cid(&self.tree, cid)? {
            let Some(path) = self.tree.path_to(view.folder)? else { continue };
            let access = self.tree.access(&path)?;
            // The top folder is noted only with restricted ones in it, whose rights may have changed since.
            if view.folder == ROOT || !self.principal.sees(access.as_ref()) {
                is_known = true;
            } else if !is_common(access.as_ref()) {
                return Ok(false);
            }
        }
        Ok(is_known)
    }

    pub(super) async fn any_private_folder(&self, cids: HashSet<Cid>) -> Result<bool> {
        let files = self.clone();
        let judge = move |is_private, cid| Ok(is_private || files.is_private_folder(&cid)?);
        runtime::unblock(move || cids.into_iter().try_fold(false, judge)).await
    }

    /// The CID under which a private folder has links, if this one names its block with another codec.
    pub(super) fn as_private_folder(&self, cid: Cid) -> Result<Cid> {
        let is_alias = cid.codec() != DAG_PB
            && self.principal.viewer != Viewer::Board
            && self.is_private_folder(&cid)?;
        Ok(if is_alias { Cid::new_v1(DAG_PB, *cid.hash()) } else { cid })
    }

    /// Refuses a direct pin, or its public mark, if the viewer may not read that block. A folder's block lists names.
    #[boxed]
    pub(crate) async fn check_first_block(&self, cid: Cid) -> Result<()> {
        if self.is_private_folder(&cid)? {
            return self.check_linked(cid, true).await.map(drop);
        }
        self.check_unpinned_folder(cid).await
    }
}
