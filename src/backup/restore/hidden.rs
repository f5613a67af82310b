//! Tells the cluster which content to hide until the entries that say who may read it are back.

use super::post;
use super::tree::line;
use crate::records::LocatedRecord;
use pinfold_client::failure::Outcome;
use pinfold_client::Client;
use pinfold_files::SavedFingerprints;
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_state::tree::{
    content_fingerprint, folder_fingerprint, EntryId, RestoreId, StoredCid, REMOVED, ROOT,
};
use serde::de::IgnoredAny;
use std::collections::HashSet;

/// Most fingerprints in one line of a request.
const FINGERPRINTS_PER_LINE: usize = 2_000;

#[derive(Default)]
pub struct SavedFiles {
    lines: Vec<SavedFingerprints>,
    restricted: HashSet<EntryId>,
    /// The pins of added folders that `lines` has, each with its `open_folder`.
    keepers: HashSet<(Option<EntryId>, u64)>,
    /// See [`SavedFingerprints::open_folder`].
    open_folder: Option<EntryId>,
}

impl SavedFiles {
    /// Call this for each record, in order.
    pub fn add(&mut self, located: &LocatedRecord) {
        let entry = &located.record.entry;
        if entry.id == located.top {
            // In a damaged list, an entry may have lost the folder that restricts it.
            let is_open = [0, ROOT, REMOVED].contains(&located.record.folder)
                && entry.access().is_none()
                && entry.origin.as_ref().is_none_or(|origin| {
                    origin.access.is_none() && !self.restricted.contains(&origin.folder)
                });
            self.open_folder =
                is_open.then(|| entry.origin.as_ref().map_or(entry.id, |origin| origin.folder));
        }
        self.restricted.extend((self.open_folder.is_none() && entry.is_folder()).then_some(entry.id));
        for cid in entry.cid().filter(|_| entry.size > 0).into_iter().chain(entry.preview.map(|cid| cid.0)) {
            if inline_content(&cid).is_none() {
                self.add_fingerprint(content_fingerprint(&cid));
            }
        }
        // The pin of an added folder has the file too, and is no entry's CID once the folder has changed.
        let Some(StoredCid(pin)) = entry.keeper.filter(|_| entry.is_bundled()) else { return };
        if self.keepers.insert((self.open_folder, content_fingerprint(&pin))) {
            self.add_fingerprint(content_fingerprint(&pin));
            self.add_fingerprint(folder_fingerprint(&pin));
        }
    }

    fn add_fingerprint(&mut self, fingerprint: u64) {
        let open_folder = self.open_folder;
        match self.lines.last_mut() {
            Some(last)
                if last.open_folder == open_folder && last.fingerprints.len() < FINGERPRINTS_PER_LINE =>
            {
                last.fingerprints.push(fingerprint)
            }
            _ => self.lines.push(SavedFingerprints { open_folder, fingerprints: vec![fingerprint] }),
        }
    }

    pub fn hide(self, client: &Client, id: RestoreId) -> Outcome {
        if !self.lines.is_empty() {
            post::<IgnoredAny>(
                client,
                &format!("/restore/hidden?restore={id}"),
                self.lines.iter().map(line),
            )?;
        }
        Ok(())
    }
}
