//! The items of an upload received so far. Parts come in any order, so folders are built only after the last
//! one.

use super::{yielding, MAX_DEPTH};
use bstr::{BStr, BString, ByteSlice as _};
use futures::stream::{BoxStream, StreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::spill::{FingerprintSet, Sorter};
use pinfold_ipfs::unixfs::{check_name, Attributes, ImportedDag};
use pinfold_state::tree::{EntryKind, Folder, StoredCid};

pub(super) type Items = BoxStream<'static, Result<UploadItem>>;

/// A file, a link or a folder of an upload.
pub(super) struct UploadItem {
    pub(super) path: BString,
    pub(super) body: EntryKind,
    /// Empty for a folder that is not built yet.
    pub(super) dag: ImportedDag,
    /// As sent by the client.
    pub(super) attributes: Attributes,
    /// Whether the item is at the top of the upload, and so gets its own pin.
    pub(super) is_root: bool,
}

impl UploadItem {
    pub(super) fn folder(path: BString, attributes: Attributes) -> UploadItem {
        let dag = ImportedDag { cid: cid::Cid::default(), dag_size: 0, file_size: 0 };
        UploadItem { path, body: EntryKind::Folder(Folder::default()), dag, attributes, is_root: false }
    }

    pub(super) fn is_folder(&self) -> bool {
        matches!(self.body, EntryKind::Folder(_))
    }

    /// The parent's path and the item's name.
    pub(super) fn split(&self) -> (&BStr, &BStr) {
        let (above, name) = self.path.rsplit_once_str("/").unwrap_or((b"", &self.path));
        (above.into(), name.into())
    }

    fn encode(&self) -> postcard::Result<Vec<u8>> {
        let ImportedDag { cid, dag_size, file_size } = self.dag;
        let Attributes { mode, mtime } = self.attributes;
        let fields = (&self.body, StoredCid(cid), dag_size, file_size, mode, mtime, self.is_root);
        let mut bytes = postcard::to_allocvec(&fields)?;
        bytes.extend_from_slice(&self.path);
        Ok(bytes)
    }

    fn decode(bytes: &[u8]) -> postcard::Result<UploadItem> {
        let ((body, StoredCid(cid), dag_size, file_size, mode, mtime, is_root), path) =
            postcard::take_from_bytes(bytes)?;
        let dag = ImportedDag { cid, dag_size, file_size };
        Ok(UploadItem { path: path.into(), body, dag, attributes: Attributes { mode, mtime }, is_root })
    }
}

fn damaged(error: postcard::Error) -> Error {
    Error::corrupt(format!("the temporary list of an upload is damaged: {error}"))
}

/// An unbounded queue that returns items sorted by key, and in insertion order for equal keys.
#[derive(Default)]
pub(super) struct ItemQueue(Sorter);

impl ItemQueue {
    pub(super) async fn push(&mut self, item: &UploadItem) -> Result<()> {
        self.insert(&[], item).await
    }

    async fn insert(&mut self, key: &[u8], item: &UploadItem) -> Result<()> {
        self.0.push(key, &item.encode().map_err(damaged)?).await
    }

    pub(super) async fn into_items(self) -> Result<Items> {
        Ok(yielding(self.0.sorted().await?)
            .map(|record| UploadItem::decode(&record?.1).map_err(damaged))
            .boxed())
    }
}

#[derive(Hash)]
enum TakenPath<'a> {
    Folder(&'a [u8]),
    File(&'a [u8]),
}

/// The folders of an upload, and what is in them.
#[derive(Default)]
pub(super) struct UploadListing {
    items: ItemQueue,
    taken: FingerprintSet,
    /// The folder listed last, which need not be listed again, nor its ancestors.
    last_folder: BString,
}

impl UploadListing {
    /// Lists an item, and the folders above it that the client has not named.
    pub(super) async fn add(&mut self, item: &UploadItem) -> Result<()> {
        let (above, name) = item.split();
        let folder = if item.is_folder() { item.path.as_bstr() } else { above };
        if !folder.is_empty() && folder != self.last_folder {
            self.add_folders(folder).await?;
        }
        if !item.is_folder() {
            check_name(name)?;
            if self.taken.contains(TakenPath::Folder(&item.path))?
                || !self.taken.insert(TakenPath::File(&item.path)).await?
            {
                return Err(duplicate_name(name));
            }
        }
        self.items.insert(&sort_key(folder), item).await
    }

    async fn add_folders(&mut self, path: &BStr) -> Result<()> {
        let ends = Vec::from_iter(path.find_iter("/").chain([path.len()]));
        if ends.len() > MAX_DEPTH {
            return Err(Error::too_large(format!("folders are nested more than {MAX_DEPTH} levels deep")));
        }
        for end in ends.into_iter().rev() {
            let folder = &path[..end];
            if !self.taken.insert(TakenPath::Folder(folder)).await? {
                break;
            }
            if self.taken.contains(TakenPath::File(folder))? {
                return Err(duplicate_name(path));
            }
            self.items
                .insert(&sort_key(folder), &UploadItem::folder(folder.into(), Attributes::default()))
                .await?;
        }
        self.last_folder = path.into();
        Ok(())
    }

    /// Depth first: a folder, its files in the order in which they came, then its folders by name. A folder
    /// is repeated among its files wherever the client has named it.
    pub(super) async fn into_items(self) -> Result<Items> {
        drop(self.taken);
        self.items.into_items().await
    }
}

/// Makes the slash the lowest byte, so that `a/b` comes before `a b`.
fn sort_key(folder: &BStr) -> Vec<u8> {
    folder.iter().map(|&byte| if byte == b'/' { 0 } else { byte + u8::from(byte < b'/') }).collect()
}

/// The error for a duplicate name, which would otherwise lose one of the two items.
fn duplicate_name(name: &BStr) -> Error {
    Error::invalid(format!(
        "the upload contains \"{name}\" twice in one folder: rename one, or add them in two calls"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::TryStreamExt as _;

    fn listed(files: &[&str]) -> Result<Vec<BString>> {
        pinfold_base::runtime::block_on(async {
            let mut listing = UploadListing::default();
            for &path in files {
                let item = UploadItem::folder(path.into(), Attributes::default());
                listing.add(&UploadItem { body: EntryKind::File, ..item }).await?;
            }
            listing.into_items().await?.map_ok(|item| item.path).try_collect().await
        })
    }

    #[test]
    fn parts_in_any_order_come_back_folder_by_folder() {
        assert_eq!(
            listed(&["a/b/c/1", "a b/2", "a/z", "top", "a/b/3", "a/y"]).unwrap(),
            ["top", "a", "a/z", "a/y", "a/b", "a/b/3", "a/b/c", "a/b/c/1", "a b", "a b/2"]
        );
    }

    #[test]
    fn folders_are_made_on_the_way_and_no_deeper_than_allowed() {
        let nested = |depth: usize| listed(&[&("d/".repeat(depth) + "file")]);
        assert_eq!(nested(MAX_DEPTH).expect("just deep enough").len(), MAX_DEPTH + 1);
        assert_eq!(nested(MAX_DEPTH + 1).unwrap_err().kind(), pinfold_base::Kind::TooLarge);
    }

    #[test]
    fn a_name_is_taken_once() {
        for files in [["a/b", "c/d", "a/b"], ["a/b", "c/d", "a/b/c/d"], ["a/b/c/d", "c/d", "a/b"]] {
            assert!(listed(&files).unwrap_err().message().contains("twice"), "{files:?}");
        }
    }
}
