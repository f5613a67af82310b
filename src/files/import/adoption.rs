//! Gives a DAG from another node's files a place in the tree, with the same CIDs. It replaces nothing, and can be
//! repeated.

use crate::uploads::add::MAX_ENTRIES;
use crate::{FileService, Files, OnConflict};
use cid::Cid;
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::{Error, Result};
use pinfold_state::tree::{FolderForm, Lookup as _, NodePath, RestoreLookup as _, StoredCid, ROOT};
use serde::{Deserialize, Serialize};

/// The body of `POST /kubo/files`.
#[derive(Serialize, Deserialize)]
pub struct Adoption {
    pub path: Vec<String>,
    pub cid: StoredCid,
    /// Whether it may become public, through its folder or because the cluster shares everything.
    pub public: bool,
}

impl Files {
    /// The view for an import, whose content has only a restore's claim so far.
    #[must_use]
    pub fn adopting(self) -> Files {
        Files { is_adopting: true, ..self }
    }

    /// Refuses private content. Blocks.
    pub fn check_adoptable(&self, cid: &Cid) -> Result<()> {
        self.check_claim(cid, None)
    }

    /// Returns the path, which is numbered if other content has the wanted one. A merge would lose the CIDs of folders.
    #[boxed]
    pub async fn adopt(&self, Adoption { path, cid: StoredCid(cid), public }: Adoption) -> Result<String> {
        self.principal.check_admin("reach content by its CID")?;
        let path = TreePath::of(path)?;
        let files = Files { is_adopting: self.tree.restore_claim(&cid)?.is_some(), ..self.clone() };
        let refusal = |why: &str| {
            Err(Error::conflict(format!("{:?} {why}: choose another folder with --into", path.to_string())))
        };
        match self.tree.descend(self.tree.root()?, &path)? {
            Some(present) if present.node.own_pin() == Some(cid) && self.principal.sees(present.access()) => {
                return Ok(present.path())
            }
            Some(present) if present.node.access().is_some() => {
                return refusal("is restricted, but a new version beside it would not be")
            }
            _ => {}
        }
        let (was_complete, judge) = (files.check_linked(cid, true).await?, files.clone());
        runtime::unblock(move || judge.check_adoptable(&cid)).await?;
        let folder = path.split()?.0;
        self.make_folders(&folder, FolderForm::default()).await?;
        if !public && self.is_marked(&self.get(&folder)?)? {
            return refusal("would be public");
        }
        let tree = self.tree.clone();
        let is_restricted_copy = move |known: NodePath| {
            Ok(known.area() == ROOT && known.node.is_folder() && known.access().is_some())
        };
        if self.get(&folder)?.access().is_none()
            && runtime::unblock(move || tree.any_user(&cid, is_restricted_copy)).await?
        {
            return refusal("would show everybody what is now in a restricted folder");
        }
        let target = self.target(&path, OnConflict::KeepBoth)?;
        let subtree = Box::pin(self.outline_of_dag(cid, crate::now(), MAX_ENTRIES)).await?;
        files.check_arrived(cid, was_complete).await?;
        let (FileService { local, network, pins, .. }, options) =
            (&*self.service, self.pin_options(&target)?);
        let is_open = public || local.find(&cid)?.is_some_and(|known| network.is_public_anywhere(&known));
        let mut pin = pins.described(cid, &options)?;
        pin.set_mark((!is_open && network.may_share_everything()).then_some(false));
        let pin = Box::pin(self.placed_with_content(pin)).await?;
        Ok(self.insert_subtree(self.claim_ops(&pin)?, subtree, &target, true).await?.path)
    }
}
