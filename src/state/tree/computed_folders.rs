//! The CID that was last computed for each restricted folder and, in a cluster with users, for each common one. See decision 61.
//!
//! A collection deletes the blocks of a folder, and the next read stores them again. In between, only these rows tell
//! that a claim on that CID would open private files.

use super::apply::TreeEditor;
use super::content::has_common_user;
use super::publicity::is_private_in;
use super::{rows, EntryId, Lookup, REMOVED, ROOT};
use crate::{Command, Pin};
use cid::Cid;
use pinfold_base::error::Result;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A folder as one reader lists it. Serialized as is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderView {
    pub folder: EntryId,
    /// Zero, except for the top folder, whose content depends on who reads it.
    pub reader: u64,
}

impl FolderView {
    fn key(self, prefix: &[&[u8]]) -> Vec<u8> {
        [&prefix.concat()[..], &self.folder.to_be_bytes(), &self.reader.to_be_bytes()].concat()
    }
}

pub fn is_noted(state: &impl Lookup, view: FolderView, cid: &Cid) -> Result<bool> {
    Ok(state.row(&view.key(&[rows::COMPUTED]))? == Some(cid.hash().to_bytes()))
}

/// The first of the folders for which this CID was computed, in any version and codec.
pub fn with_cid(state: &impl Lookup, cid: &Cid) -> Result<Vec<FolderView>> {
    if crate::codec::check_cid(cid).is_err() {
        return Ok(Vec::new());
    }
    let prefix = [rows::COMPUTED_INDEX, &cid.hash().to_bytes()].concat();
    let view = |key: &[u8]| {
        let (folder, rest) = rows::split_id(key)?;
        Ok(FolderView { folder, reader: rows::split_id(rest)?.0 })
    };
    state.rows(&prefix, b"", Command::MAX_BATCH)?.iter().map(|(key, _)| view(key)).collect()
}

/// Whether a new pin or request gets a private mark, because a restricted folder has its CID. That folder's files are not
/// users of the pin, so nothing else would keep `--all` from sharing them. A copy of a common folder passes on no mark.
///
/// `old` is the record so far. This runs while the log is applied, so its results must not change within a cluster version.
pub fn passes_on_mark(state: &impl Lookup, cid: &Cid, old: Option<&Pin>) -> Result<bool> {
    let has_own_claim =
        |old: &Pin| !old.requests.is_empty() || !old.only_requested && !old.is_unshared_upper_pin();
    let views = with_cid(state, cid)?;
    if views.is_empty() || old.is_some_and(has_own_claim) || has_common_user(state, cid, &[ROOT])? {
        return Ok(false);
    }
    let (mut private_sizes, mut common_sizes) = (Vec::new(), BTreeSet::new());
    for view in views {
        let Some(path) = state.path_to(view.folder)? else { continue };
        // The top folder is noted only with restricted ones in it.
        if view.folder == ROOT || is_private_in(&[ROOT, REMOVED], &path, state)? {
            private_sizes.push(path.node.size);
        } else if path.area() == ROOT && path.node.size > 0 {
            common_sizes.insert(path.node.size);
        }
    }
    // A note outlasts changes, so only the sizes tell a copy from files that have left the common folder.
    Ok(!private_sizes.is_empty() && !private_sizes.iter().any(|size| common_sizes.contains(size)))
}

impl TreeEditor<'_> {
    /// Ignores a folder that has been deleted since its CID was computed.
    pub(super) fn note_computed(&mut self, view: FolderView, cid: &Cid) -> Result<()> {
        if !self.txn.node(view.folder)?.is_some_and(|node| node.is_folder()) {
            return Ok(());
        }
        self.forget_computed(view)?;
        let hash = cid.hash().to_bytes();
        self.txn.replace(view.key(&[rows::COMPUTED_INDEX, &hash]), Some(Vec::new()))?;
        self.txn.replace(view.key(&[rows::COMPUTED]), Some(hash))
    }

    pub(super) fn forget_computed(&mut self, view: FolderView) -> Result<()> {
        let key = view.key(&[rows::COMPUTED]);
        let Some(hash) = self.txn.row(&key)? else { return Ok(()) };
        self.txn.replace(view.key(&[rows::COMPUTED_INDEX, &hash]), None)?;
        self.txn.replace(key, None)
    }
}
