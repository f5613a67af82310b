//! Inspects what the daemon stores without a recursive pin, which its next collection would delete.

use super::answers::PinLine;
use super::errors::IO_ERROR;
use super::http::arg;
use super::Kubo;
use crate::embedded::DagWalk;
use crate::unixfs::{hash, links_of};
use crate::{is_unsupported, Ipfs, IpfsPin, StoredDag};
use cid::Cid;
use pinfold_base::error::{Kind, Result};
use pinfold_base::types::PinMode;

/// Blocks in one search for indirect pins. Kubo walks all its pins for each search.
const BLOCKS_PER_SEARCH: usize = 500;

impl Kubo {
    /// See [`Ipfs::inspect_dag`].
    pub(super) async fn read_dag(&self, root: &Cid, mode: PinMode) -> Result<StoredDag> {
        if !self.serves_its_blocks().await? {
            return Ok(StoredDag::Unverifiable);
        }
        let mut walk = DagWalk::new();
        walk.begin(*root);
        let (mut found, mut failed_read) = (StoredDag::Whole, None);
        while let Some(cid) = walk.next_unvisited() {
            // Kubo answers with an error for such a CID, although it cannot have the block.
            if !hash::is_trusted(cid.hash()) && !hash::is_long_blake3(cid.hash()) {
                found = StoredDag::Unverifiable;
                continue;
            }
            let decoded = self.read_verified(&cid, false).await.and_then(|block| match mode {
                PinMode::Recursive => walk.arrived(&cid, &block),
                PinMode::Direct => links_of(&cid, &block).map(drop),
            });
            match decoded {
                Ok(()) => {}
                Err(error) if error.kind() == Kind::NotFound => return Ok(StoredDag::Incomplete),
                Err(error) if error.kind() == Kind::Ipfs || error.message().contains(IO_ERROR) => {
                    failed_read.get_or_insert(error);
                }
                Err(error) if is_unsupported(&error) => found = StoredDag::Unverifiable,
                Err(error) => return Err(error),
            }
        }
        failed_read.map_or(Ok(found), Err)
    }

    /// See [`Ipfs::has_unpinned_blocks`].
    pub(super) async fn find_unpinned_block(&self, root: &Cid) -> Result<bool> {
        let mut walk = DagWalk::new();
        walk.begin(*root);
        let mut without_pin = Vec::new();
        while let Some(cid) = walk.next_unvisited() {
            let is_inline = hash::inline_content(&cid).is_some();
            let pin = if is_inline { IpfsPin::Direct } else { self.pin_state(&cid).await? };
            if pin == IpfsPin::Recursive {
                continue;
            }
            match self.read_verified(&cid, false).await {
                Err(error) if error.kind() == Kind::NotFound => {}
                Err(error) => return Err(error),
                Ok(block) if pin == IpfsPin::Direct => walk.arrived(&cid, &block)?,
                Ok(_) => without_pin.push(cid),
            }
            if without_pin.len() == BLOCKS_PER_SEARCH
                && !self.are_below_pins(&std::mem::take(&mut without_pin)).await?
            {
                return Ok(true);
            }
        }
        Ok(!without_pin.is_empty() && !self.are_below_pins(&without_pin).await?)
    }

    /// Whether recursive pins of other CIDs keep all of these blocks.
    async fn are_below_pins(&self, blocks: &[Cid]) -> Result<bool> {
        let args = Vec::from_iter(blocks.iter().map(|cid| arg("arg", &cid.to_string()))).join("&");
        let (path, limit) =
            (format!("pin/ls?{args}&type=indirect&stream=true"), self.config.ipfs_request_timeout);
        let search = async {
            let mut lines = self.client.call(&path, limit).await?.lines().at_most(blocks.len() as u64 + 1);
            // Only the number of lines counts, because Kubo mixes up the CIDs of a request for several.
            let mut kept = 0;
            while let Some(line) = lines.next::<PinLine>(limit).await? {
                kept += usize::from(line.kind.starts_with("indirect"));
            }
            Ok(kept == blocks.len())
        };
        let searched: Result<bool> = search.await;
        match searched {
            Err(error) if error.message().trim_end().ends_with("not pinned") => Ok(false),
            other => other,
        }
    }
}
