//! An entry of a version's index, and its encoding.

use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_state::tree::mirrors::SOURCE_IDENTITY;
use pinfold_state::tree::{ContentRef, Entry, EntryKind, FolderForm, StoredCid};
use serde::{Deserialize, Serialize};

/// Shared by the versions of one file or folder. It only has to tell apart those that follow each other at one path.
pub(super) type FileIdentity = u32;

/// Depth, name, kind, content, size, time and mode. The identity is where releases before 0.32 ignore it: after the
/// bytes of a file's CID, and in the place of a folder's size.
type EncodedEntry<'a, Kind> = (usize, &'a str, Kind, Option<(&'a [u8], u64)>, u64, Option<i64>, Option<u32>);

/// Serde serves only temporary files; an index has the [encoded form](IndexEntry::encode).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct IndexEntry {
    /// 0 for the folder itself, which has no name.
    pub depth: usize,
    pub name: String,
    pub kind: IndexKind,
    /// A folder has it only if its blocks cannot be derived from its entries.
    pub content: Option<ContentRef>,
    /// Other programs and releases before 0.32 give none.
    pub identity: Option<FileIdentity>,
    /// 0 for a folder.
    pub size: u64,
    /// Nanoseconds since 1970.
    pub modified: Option<i64>,
    pub mode: Option<u32>,
}

/// Encoded with postcard, so the variants must not change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum IndexKind {
    File,
    Symlink(String),
    Folder(FolderForm),
    /// An entry of a foreign folder that nobody has provided, or that is not UnixFS.
    Unreadable,
}

/// Which of the source's files or folders an entry of a mirror is.
pub(super) fn identity_at_source(entry: &Entry) -> Option<FileIdentity> {
    entry.properties.get(SOURCE_IDENTITY)?.parse().ok()
}

impl IndexEntry {
    pub fn of(depth: usize, entry: Entry, identity: Option<FileIdentity>) -> IndexEntry {
        let (kind, size) = match entry.body {
            EntryKind::Folder(folder) => (IndexKind::Folder(folder.form), 0),
            EntryKind::Symlink(target) => (IndexKind::Symlink(target), entry.size),
            _ => (IndexKind::File, entry.size),
        };
        IndexEntry {
            depth,
            name: if depth == 0 { String::new() } else { entry.name },
            kind,
            content: entry.content,
            identity,
            size,
            modified: Some(entry.modified),
            mode: entry.mode,
        }
    }

    pub fn encode(&self, page: &mut Vec<u8>) -> Result<()> {
        let mut cid = self.content.as_ref().map(|content| cid::key(&content.cid.0)).unwrap_or_default();
        let size = if self.is_folder() {
            self.identity.map_or(0, u64::from)
        } else {
            cid.extend(self.identity.into_iter().flat_map(FileIdentity::to_be_bytes));
            self.size
        };
        let content = self.content.as_ref().map(|content| (&cid[..], content.dag_size));
        let encoded: EncodedEntry<'_, _> =
            (self.depth, &self.name, &self.kind, content, size, self.modified, self.mode);
        postcard::to_io(&encoded, page).map(drop).map_err(|error| Error::internal(error.to_string()))
    }

    /// The first entry of a page, and the rest of that page.
    pub fn decode(page: &[u8]) -> Option<(IndexEntry, &[u8])> {
        let ((depth, name, kind, encoded, mut size, modified, mode), rest): (EncodedEntry<'_, _>, _) =
            postcard::take_from_bytes(page).ok()?;
        let (mut content, mut identity) = (None, None);
        if let Some((mut bytes, dag_size)) = encoded {
            content = Some(ContentRef { cid: StoredCid(Cid::read_bytes(&mut bytes).ok()?), dag_size });
            identity = bytes.first_chunk().copied().map(FileIdentity::from_be_bytes);
        }
        if matches!(kind, IndexKind::Folder(_)) {
            identity = std::mem::take(&mut size).try_into().ok().filter(|identity| *identity > 0);
        }
        Some((
            IndexEntry { depth, name: name.to_owned(), kind, content, identity, size, modified, mode },
            rest,
        ))
    }

    /// Whether it is known to be another file or folder than this entry of a mirror.
    pub fn differs_from(&self, old: &Entry) -> bool {
        self.identity.zip(identity_at_source(old)).is_some_and(|(new, old)| new != old)
    }

    pub fn is_folder(&self) -> bool {
        matches!(self.kind, IndexKind::Folder(_))
    }

    /// The content of a file or symbolic link.
    pub fn file(&self) -> Option<&ContentRef> {
        self.content.as_ref().filter(|_| matches!(self.kind, IndexKind::File | IndexKind::Symlink(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_ipfs::unixfs::hash::{cid_of, DAG_PB};

    #[test]
    fn releases_with_and_without_identities_read_each_other() {
        for version in [0, 1] {
            let content = Some(ContentRef { cid: StoredCid(cid_of(version, DAG_PB, b"")), dag_size: 300 });
            let entry =
                IndexEntry::of(1, Entry { content, ..Entry::new(77, "log", EntryKind::File, 5) }, Some(77));
            let old = (1_usize, "log", IndexKind::File, content, 0_u64, Some(5_i64), None::<u32>);
            let mut page = Vec::new();
            entry.encode(&mut page).unwrap();
            assert_eq!(postcard::from_bytes(&page), Ok(old.clone()));
            assert_eq!(IndexEntry::decode(&page).unwrap().0.identity, Some(77));
            let (read, _) = IndexEntry::decode(&postcard::to_stdvec(&old).unwrap()).unwrap();
            assert_eq!(read, IndexEntry { identity: None, ..entry });
        }
    }
}
