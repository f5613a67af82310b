//! Notes and checks [the computed CIDs of restricted folders](computed_folders).

use super::linking::links_to_private_content;
use crate::Files;
use cid::Cid;
use pinfold_base::error::{Kind, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_ipfs::unixfs::BlockGetter;
use pinfold_state::tree::{computed_folders, EntryId, Lookup as _, Op, StoredCid, TreeChange, ROOT};
use pinfold_state::{version, Command};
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

    /// Returns false if the cluster takes no changes at the moment.
    #[boxed]
    pub(crate) async fn note_computed(&self, folders: Vec<(EntryId, Cid)>) -> Result<bool> {
        let mut ops = Vec::new();
        for (id, cid) in folders {
            let is_new = !computed_folders::is_noted(&self.tree, id, &cid)?;
            ops.extend(is_new.then_some(Op::NoteComputed(id, StoredCid(cid))));
        }
        let local = &self.service.local;
        Ok(ops.is_empty()
            || local.cluster_version() >= version::PENDING_SCOPES
                && local.check_writable().is_ok()
                && self.commit_for_reader(Command::Tree(TreeChange { at: crate::now(), ops })).await)
    }

    /// Those of these CIDs that were computed only for folders that the viewer may not read. Blocks.
    pub(super) fn private_folders_among(&self, cids: &[Cid]) -> Result<Vec<Cid>> {
        let mut private = Vec::new();
        for cid in cids {
            let (mut is_known, mut sees_one) = (false, false);
            for id in computed_folders::with_cid(&self.tree, cid)? {
                let Some(path) = self.tree.path_to(id)? else { continue };
                is_known = true;
                // The top folder is noted only with restricted ones in it.
                sees_one |= id != ROOT && self.principal.sees(self.tree.access(&path)?.as_ref());
            }
            private.extend((is_known && !sees_one).then_some(*cid));
        }
        Ok(private)
    }
}

/// Refuses private folders whose blocks are missing. The others are judged by their files, of which the viewer may have copies.
pub(super) async fn check_stored(blocks: &dyn BlockGetter, private: &[Cid]) -> Result<()> {
    for cid in private {
        match blocks.get(cid).await {
            Err(error) if error.kind() == Kind::NotFound => return Err(links_to_private_content()),
            block => drop(block?),
        }
    }
    Ok(())
}
