//! Damaged blocks that the store could not list as lost, because its disk refused writes. They are noted in
//! the peer's folder, so that their copies do not count again after a restart. All calls block.

use crate::embedded::blocks::Hash;
use crate::unixfs::hash::RAW;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::json_file::{JsonFile, JsonLayout};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(super) struct SuspectBlocks {
    file: PathBuf,
    /// `None` until the file has been read.
    saved: Option<BTreeSet<Hash>>,
}

impl SuspectBlocks {
    pub(super) fn new(home: &Path) -> SuspectBlocks {
        SuspectBlocks { file: home.join("suspect-blocks.json"), saved: None }
    }

    /// A damaged file leaves its blocks to the scrub.
    pub(super) fn load(&mut self) -> Result<BTreeSet<Hash>> {
        let cids: Vec<String> = JsonFile::read(&self.file)?.intact().unwrap_or_default();
        let hashes = cids.iter().filter_map(|cid| Some(*cid.parse::<Cid>().ok()?.hash()));
        Ok(self.saved.insert(hashes.collect()).clone())
    }

    /// Writes only a list that has changed.
    pub(super) fn save(&mut self, hashes: BTreeSet<Hash>) {
        if self.saved.as_ref().is_none_or(|saved| *saved == hashes) {
            return;
        }
        let cids = Vec::from_iter(hashes.iter().map(|hash| Cid::new_v1(RAW, *hash).to_string()));
        match JsonLayout::Compact.write(&self.file, &cids) {
            Ok(()) => self.saved = Some(hashes),
            Err(error) => log::debug!(target: "embedded", "cannot note the damaged blocks yet: {error}"),
        }
    }
}
