//! Inspects what the daemon stores without a recursive pin, which its next collection would delete.

use super::answers::PinLine;
use super::errors::{is_denied, is_not_pinned, IO_ERROR};
use super::http::arg;
use super::{BlockRead, Kubo};
use crate::embedded::DagWalk;
use crate::unixfs::hash;
use crate::{is_unsupported, Ipfs, IpfsPin, StoredDag};
use bytes::Bytes;
use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::error::{Kind, Result};
use pinfold_base::types::PinMode;
use std::collections::HashMap;

/// Blocks in one search for indirect pins. Kubo walks all its pins for each search.
const BLOCKS_PER_SEARCH: usize = 500;
/// Incomplete DAGs that are remembered.
const MAX_REMEMBERED: usize = 4096;

/// For the root of an incomplete DAG, a block that it has lacked. Finding that block again could take hours of reading.
#[derive(Default)]
pub(super) struct MissingBlocks(Mutex<HashMap<Cid, Cid>>);

impl MissingBlocks {
    fn remember(&self, root: Cid, missing: Cid) {
        let mut known = self.0.lock();
        if known.len() == MAX_REMEMBERED {
            known.clear();
        }
        known.insert(root, missing);
    }
}

impl Kubo {
    /// See [`Ipfs::inspect_dag`].
    pub(super) async fn read_dag(&self, root: &Cid, mode: PinMode) -> Result<StoredDag> {
        if !self.serves_its_blocks().await? {
            return Ok(StoredDag::Unusable);
        }
        self.read_stored_blocks(root, mode).await
    }

    /// Of a lower cluster, this reads only the contacted board.
    pub(super) async fn read_stored_blocks(&self, root: &Cid, mode: PinMode) -> Result<StoredDag> {
        let known = self.missing.0.lock().get(root).copied();
        if let (Some(missing), PinMode::Recursive) = (known, mode) {
            if self.read_if_available(&missing).await == Ok(None) {
                return Ok(StoredDag::Incomplete(missing));
            }
        }
        let mut walk = DagWalk::new();
        walk.begin(*root);
        let (mut found, mut failed_read, mut has_skipped_links) = (StoredDag::MayBeWhole, None, false);
        while let Some(cid) = walk.next_unvisited() {
            match self.read_if_available(&cid).await {
                Ok(Some(block)) if mode == PinMode::Recursive => {
                    has_skipped_links |= walk.arrived(&cid, &block).is_err()
                }
                Ok(Some(_)) => {}
                Ok(None) => {
                    if cid != *root {
                        self.missing.remember(*root, cid);
                    }
                    return Ok(StoredDag::Incomplete(cid));
                }
                Err(error) if error.kind() == Kind::Ipfs || error.message().contains(IO_ERROR) => {
                    failed_read.get_or_insert(error);
                }
                Err(error) if error.kind() == Kind::Corrupt => found = StoredDag::Unusable,
                Err(error) if is_unsupported(&error) => has_skipped_links |= mode == PinMode::Recursive,
                Err(error) => return Err(error),
            }
        }
        if has_skipped_links && !self.is_cluster().await? {
            if let Some(missing) = self.ask_for_missing_block(root).await {
                // The link of a damaged block may be no part of the DAG, and would stay missing after a repair.
                if found == StoredDag::MayBeWhole {
                    self.missing.remember(*root, missing);
                }
                return Ok(StoredDag::Incomplete(missing));
            }
        }
        failed_read.map_or(Ok(found), Err)
    }

    /// Has Kubo walk a DAG, since it may follow links that pinfold cannot. Returns a block that is certainly missing.
    async fn ask_for_missing_block(&self, root: &Cid) -> Option<Cid> {
        let (path, limit) =
            (format!("dag/stat?arg={root}&offline=true&progress=true"), self.config.ipfs_request_timeout);
        let walk = async {
            let mut reply = self.client.call(&path, limit).await?;
            while reply.chunk(limit).await?.is_some() {}
            Ok(())
        };
        let walked: Result<()> = walk.await;
        let error = walked.err().filter(|error| error.kind() == Kind::NotFound)?;
        let missing = error.message().rsplit_once("could not find ")?.1.parse().ok()?;
        (self.read_if_available(&missing).await == Ok(None)).then_some(missing)
    }

    /// `None` if the daemon lacks the block, or would never pin it: because of its hash, or because of a denylist.
    async fn read_if_available(&self, cid: &Cid) -> Result<Option<Bytes>> {
        let is_trusted = hash::is_trusted(cid.hash()) || hash::is_long_blake3(cid.hash());
        match self.read_verified(cid, BlockRead::Stored).await {
            Err(error) if error.kind() == Kind::NotFound || is_denied(&error) => Ok(None),
            Err(error) if error.kind() == Kind::Ipfs && !is_trusted => Ok(None),
            read => read.map(Some),
        }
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
            match self.read_if_available(&cid).await? {
                None => {}
                Some(block) if pin == IpfsPin::Direct => walk.arrived(&cid, &block)?,
                Some(_) => without_pin.push(cid),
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
            Err(error) if is_not_pinned(&error) => Ok(false),
            other => other,
        }
    }
}
