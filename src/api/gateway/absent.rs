//! Somebody without a login gets the same answers for private content as for content that nobody has.

use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use pinfold_base::Result;
use pinfold_ipfs::embedded::not_found_locally;
use pinfold_ipfs::unixfs::BlockGetter;

/// Acts like a node without blocks or neighbours.
pub(super) struct NoBlocks {
    pub(super) fetch: bool,
}

#[async_trait]
impl BlockGetter for NoBlocks {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        if self.fetch {
            std::future::pending().await
        } else {
            Err(not_found_locally(cid))
        }
    }
}
