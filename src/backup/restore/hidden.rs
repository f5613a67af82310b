//! Tells the cluster which content to hide until the entries that say who may read it are back, and which stays without them.

use super::post;
use super::tree::line;
use crate::reading::SavedBackup;
use crate::records::LocatedRecord;
use pinfold_base::Result;
use pinfold_client::failure::Outcome;
use pinfold_client::{older_boards, Client};
use pinfold_files::{LeftOutFiles, SavedFingerprints};
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_state::tree::{
    content_fingerprint, folder_fingerprint, Entry, EntryId, RestoreId, StoredCid, REMOVED, ROOT,
};
use serde::de::IgnoredAny;
use std::collections::{BTreeSet, HashSet};

/// Most fingerprints in one line of a request.
const FINGERPRINTS_PER_LINE: usize = 2_000;
/// The same for CIDs.
const CIDS_PER_LINE: usize = 500;

#[derive(Default)]
pub struct SavedFiles {
    lines: Vec<SavedFingerprints>,
    restricted: HashSet<EntryId>,
    /// The pins of added folders that `lines` has, each with its `open_folder`.
    keepers: HashSet<(Option<EntryId>, u64)>,
    /// The [`folder_fingerprint`]s of the pins that may have deleted files.
    unpruned: BTreeSet<u64>,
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
            self.unpruned.extend(located.record.beside_deleted.then(|| folder_fingerprint(&pin)));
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
            _ => self.lines.push(SavedFingerprints {
                open_folder,
                fingerprints: vec![fingerprint],
                ..SavedFingerprints::default()
            }),
        }
    }

    /// Whether the record that was added last is restricted.
    pub fn is_in_restricted_folder(&self) -> bool {
        self.open_folder.is_none()
    }

    pub fn hide(mut self, client: &Client, id: RestoreId) -> Outcome {
        // A file that was deleted from a common folder may have a private copy, which may not come back.
        if self.lines.iter().any(|line| line.open_folder.is_none()) {
            self.open_folder = None;
            std::mem::take(&mut self.unpruned).into_iter().for_each(|pin| self.add_fingerprint(pin));
        }
        send(client, id, self.lines.into_iter().map(Ok))
    }
}

/// The private content that the manifest names as deleted.
pub fn deleted_in(saved: &SavedBackup) -> &[StoredCid] {
    saved.manifest.as_ref().map_or(&[], |manifest| &manifest.snapshot.deleted)
}

/// What to tell the user if the board is too old to hide that content.
pub fn older_board_note(client: &Client, saved: &SavedBackup) -> Option<String> {
    let note = "this board cannot hide the deleted private files in the backup from users who know their CIDs: upgrade it, \
                and run the restore again";
    (!deleted_in(saved).is_empty() && older_boards::older(client, older_boards::DELETED_FILES).is_some())
        .then(|| note.to_owned())
}

/// Hides private content that was deleted for good before the backup.
pub fn name_deleted(client: &Client, id: RestoreId, deleted: &[StoredCid]) -> Outcome {
    let line =
        |cids: &[StoredCid]| Ok(SavedFingerprints { deleted: cids.to_vec(), ..SavedFingerprints::default() });
    send(client, id, deleted.chunks(CIDS_PER_LINE).map(line))
}

/// Names the `entries` of added folders whose content the cluster has got, although they do not come back.
pub fn name_left_out(
    client: &Client,
    id: RestoreId,
    entries: impl Iterator<Item = Result<Entry>>,
) -> Outcome {
    let inner =
        entries.map(|entry| entry.map(|entry| entry.keeper.zip(entry.inner_content().map(StoredCid))));
    let mut inner = inner.filter_map(Result::transpose).peekable();
    let lines = std::iter::from_fn(|| {
        Some(inner.next()?.map(|(pin, first)| {
            let is_beside = |next: &Result<_>| matches!(next, Ok((other, _)) if *other == pin);
            let rest = std::iter::from_fn(|| inner.next_if(is_beside)).flatten().map(|(_, cid)| cid);
            let cids = [first].into_iter().chain(rest).take(CIDS_PER_LINE).collect();
            SavedFingerprints { left_out: Some(LeftOutFiles { pin, cids }), ..SavedFingerprints::default() }
        }))
    });
    send(client, id, lines)
}

fn send(client: &Client, id: RestoreId, lines: impl Iterator<Item = Result<SavedFingerprints>>) -> Outcome {
    let mut lines = lines.map(|saved| line(&saved?)).peekable();
    if lines.peek().is_some() && older_boards::older(client, older_boards::HIDDEN_FILES).is_none() {
        post::<IgnoredAny>(client, &format!("/restore/hidden?restore={id}"), lines)?;
    }
    Ok(())
}
