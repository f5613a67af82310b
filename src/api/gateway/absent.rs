//! Somebody without a login gets the same answers for private content as for content that nobody has.

use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use pinfold_base::{Kind, Result};
use pinfold_files::Files;
use pinfold_ipfs::embedded::not_found_locally;
use pinfold_ipfs::unixfs::BlockGetter;

/// Acts as if nobody had the blocks that the caller may not read. It checks each one, and so is slow.
pub(super) struct VisibleBlocks {
    pub(super) files: Files,
    pub(super) fetch: bool,
}

#[async_trait]
impl BlockGetter for VisibleBlocks {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        match self.files.ipfs_for(&[cid.to_string()]).await {
            Err(error) if error.kind() == Kind::Forbidden && self.fetch => std::future::pending().await,
            Err(error) if error.kind() == Kind::Forbidden => Err(not_found_locally(cid)),
            ipfs => ipfs?.block_reader(self.fetch)?.get(cid).await,
        }
    }
}
