//! Finds the files that a folder of backups has inside private added folders, but that the list lacks.
//!
//! The manifest may not name them: a backup over the network is not told, and shares the blocks of earlier ones.

use crate::archives::store::{links, ArchiveStore};
use crate::list::PinList;
use crate::records::records;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_ipfs::unixfs::file_size;
use pinfold_state::tree::{content_fingerprint, StoredCid};
use std::collections::HashSet;

/// The fingerprints of the files. The entry that a move has left behind does not say who may read its content.
fn listed_files(list: &PinList) -> Result<HashSet<u64>> {
    let (mut listed, mut remnant) = (HashSet::new(), None);
    for located in records(&list.file) {
        let located = located?;
        remnant = located.record.remnant.map(|_| located.top).or(remnant);
        let entry = &located.record.entry;
        let cid = entry.cid().filter(|_| !entry.is_folder() && remnant != Some(located.top));
        listed.extend(cid.as_ref().map(content_fingerprint));
    }
    Ok(listed)
}

/// Reads only the blocks of folders, and the first block of each file that it finds. Empty files are never private.
pub fn find(list: &PinList, store: &ArchiveStore, mut unread: Vec<Cid>) -> Result<Vec<StoredCid>> {
    if unread.is_empty() {
        return Ok(Vec::new());
    }
    let (mut known, mut unlisted) = (listed_files(list)?, Vec::new());
    while let Some(cid) = unread.pop() {
        let Some(block) = store.get(&cid)? else { continue };
        match file_size(&cid, &block.data) {
            Some(size) => unlisted.extend((size > 0).then_some(StoredCid(cid))),
            None => unread
                .extend(links(&block).into_iter().filter(|link| known.insert(content_fingerprint(link)))),
        }
    }
    Ok(unlisted)
}
