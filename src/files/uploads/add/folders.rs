//! Builds the folders of an upload, the innermost first, once all of its files have arrived.

use super::listing::{UploadItem, UploadListing};
use super::UploadImport;
use crate::folder_body;
use bstr::BString;
use futures::TryStreamExt as _;
use pinfold_base::error::Result;
use pinfold_ipfs::unixfs::{Attributes, DirectoryBuilder};

/// A folder whose entries are being collected.
#[derive(Default)]
struct OpenFolder {
    path: BString,
    /// `None` if the folder is only implied by the paths of its contents.
    attributes: Option<Attributes>,
    entries: DirectoryBuilder,
}

impl OpenFolder {
    /// Whether the item is this folder, or directly in it.
    fn takes(&self, item: &UploadItem) -> bool {
        self.path == item.path || self.path == item.split().0
    }
}

impl UploadImport {
    pub(super) async fn build_folders(&mut self, listing: UploadListing) -> Result<()> {
        let mut open = Vec::from_iter(self.options.wrap.then(OpenFolder::default));
        let mut items = listing.into_items().await?;
        while let Some(item) = items.try_next().await? {
            while let Some(folder) = open.pop_if(|folder| !folder.takes(&item)) {
                self.close(folder, open.last_mut()).await?;
            }
            match open.last_mut() {
                Some(folder) if !item.is_folder() => {
                    folder.entries.add(item.split().1, &item.dag).await?;
                    self.keep_for_commit(&item).await?;
                }
                Some(folder) if folder.path == item.path => folder.attributes = Some(item.attributes),
                _ => open.push(OpenFolder { path: item.path, ..OpenFolder::default() }),
            }
        }
        drop(items);
        while let Some(folder) = open.pop() {
            self.close(folder, open.last_mut()).await?;
        }
        Ok(())
    }

    async fn close(&mut self, folder: OpenFolder, above: Option<&mut OpenFolder>) -> Result<()> {
        let OpenFolder { path, attributes, entries } = folder;
        let kept = attributes.map(|sent| self.kept(sent)).unwrap_or_default();
        let dag = entries.finish(&self.import, kept, self.upload.sink()).await?;
        let (body, attributes) = (folder_body(&dag.cid, kept), attributes.unwrap_or_default());
        let item = UploadItem { path, body, dag, attributes, is_root: above.is_none() };
        if let Some(above) = above {
            self.send_line(self.line(item.path.as_ref(), &item.dag)).await?;
            above.entries.add(item.split().1, &item.dag).await?;
        }
        self.keep_for_commit(&item).await
    }
}
