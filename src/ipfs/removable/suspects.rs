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
    /// Keeps a failure that lasts from filling the log.
    is_failing: bool,
}

impl SuspectBlocks {
    pub(super) fn new(home: &Path) -> SuspectBlocks {
        SuspectBlocks { file: home.join("suspect-blocks.json"), saved: None, is_failing: false }
    }

    /// Returns the listed blocks the first time that the file can be read, and after [`SuspectBlocks::reset`].
    /// A damaged file leaves its blocks to the scrub.
    pub(super) fn take_unread(&mut self) -> BTreeSet<Hash> {
        if self.saved.is_some() {
            return BTreeSet::new();
        }
        let read = JsonFile::<Vec<String>>::read(&self.file);
        self.saved = self.logged(read).map(|file| {
            file.intact().iter().flatten().filter_map(|cid| Some(*cid.parse::<Cid>().ok()?.hash())).collect()
        });
        self.saved.clone().unwrap_or_default()
    }

    /// Call this when the store is opened again, since it then knows none of the blocks.
    pub(super) fn reset(&mut self) {
        self.saved = None;
    }

    fn logged<T>(&mut self, done: Result<T>) -> Option<T> {
        let was_failing = std::mem::replace(&mut self.is_failing, done.is_err());
        if let (Err(error), false) = (&done, was_failing) {
            log::warn!(target: "embedded", "{error}; until that works, only `pinfold scrub` finds the damaged blocks after a restart");
        }
        done.ok()
    }

    /// Writes only a list that has changed.
    pub(super) fn save(&mut self, hashes: BTreeSet<Hash>) {
        if self.saved.as_ref().is_none_or(|saved| *saved == hashes) {
            return;
        }
        let cids = Vec::from_iter(hashes.iter().map(|hash| Cid::new_v1(RAW, *hash).to_string()));
        let written = JsonLayout::Compact.write(&self.file, &cids);
        if self.logged(written).is_some() {
            self.saved = Some(hashes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_cannot_be_read_is_kept_and_read_later() {
        let (home, hashes) =
            (tempfile::tempdir().unwrap(), BTreeSet::from([Hash::wrap(0, b"block").unwrap()]));
        let (mut list, aside) = (SuspectBlocks::new(home.path()), home.path().join("aside"));
        assert!(list.take_unread().is_empty());
        list.save(hashes.clone());
        list.reset();
        std::fs::rename(&list.file, &aside).unwrap();
        std::fs::create_dir(&list.file).unwrap();
        assert!(list.take_unread().is_empty());
        std::fs::remove_dir(&list.file).unwrap();
        std::fs::rename(aside, &list.file).unwrap();
        list.save(BTreeSet::new());
        assert_eq!([list.take_unread(), list.take_unread()], [hashes, BTreeSet::new()]);
    }
}
