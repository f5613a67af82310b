//! Verifying and repairing a copy through Kubo's API.
//!
//! Kubo does not check what it reads, so every block is requested offline and hashed here. Its API has no way
//! to bypass the page cache, and it reports no damage by itself. Asked for a missing block, Kubo fetches and
//! stores it. A damaged one has to be dropped first, which only `repo verify --drop` can do to a pinned
//! block.

use super::http::arg;
use super::{BlockRead, Kubo};
use crate::embedded::DagWalk;
use crate::unixfs::hash::RAW;
use crate::{is_unsupported, Block, Damage, PinProgress};
use bytes::Bytes;
use cid::Cid;
use futures::future::join_all;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_base::types::PinMode;
use serde::Deserialize;
use std::collections::HashSet;

/// Damaged pins that are remembered, so that each is counted once.
const MAX_REMEMBERED: usize = 10_000;
/// Blocks that nobody has, and that a repair goes past. Each takes a whole `pin_timeout`.
const MAX_SKIPPED: usize = 16;
const READS_AT_ONCE: usize = 4;
/// Kubo calls every block corrupt that it cannot return. Only this reason shows that it is.
const HASH_MISMATCH: &str = "different hash than requested";

#[derive(Default)]
pub(super) struct Repairs {
    damaged: Mutex<HashSet<Cid>>,
    /// Held while the daemon reads its whole repository.
    dropping: smol::lock::Mutex<()>,
}

enum BlockState {
    Whole(Bytes),
    Missing,
    Damaged,
    /// It may be intact, so it must not be dropped.
    Unreadable(Error),
}

impl Kubo {
    /// See [`Ipfs::verify`].
    pub(super) async fn verify_copy(&self, root: &Cid, mode: PinMode) -> Result<bool> {
        let pin = match self.find_pin(root, PinMode::Recursive).await? {
            None if mode == PinMode::Direct => self.find_pin(root, mode).await?,
            found => found,
        };
        let pinned = pin.is_some();
        if !self.serves_its_blocks().await? {
            return Ok(pinned);
        }
        // What such a board has fetched or could fetch says nothing about the holders, since any cluster may send it.
        if pin.is_some_and(|pin| pin.is_held_elsewhere) {
            return Err(Error::invalid(format!(
                "the contacted board of the lower cluster is no holder: give that board a copy of {root}"
            )));
        }
        let mut walk = DagWalk::new();
        walk.begin(*root);
        let mut skipped = None;
        while let Some(cid) = walk.next_unvisited() {
            let followed = match self.stored(&cid).await {
                Ok(BlockState::Whole(block)) if mode == PinMode::Recursive => walk.arrived(&cid, &block),
                Ok(BlockState::Whole(_)) => Ok(()),
                Ok(_) => {
                    if pinned {
                        self.report_damaged(root).await;
                    }
                    return Ok(false);
                }
                Err(error) => Err(error),
            };
            match followed {
                // Such a block must not hide damage in the others.
                Err(error) if is_unsupported(&error) => _ = skipped.get_or_insert(error),
                followed => followed?,
            }
        }
        skipped.map_or(Ok(true), Err)
    }

    /// Like [`Ipfs::has_damaged_links`], but reports nothing.
    pub(super) async fn find_damaged_links(&self, root: &Cid) -> Result<bool> {
        let mut walk = DagWalk::new();
        walk.begin(*root);
        while let Some(cid) = walk.next_unvisited() {
            // A raw block has no links. Kubo itself stops at a block that it lacks or cannot read.
            let state = if cid.codec() == RAW { continue } else { self.stored(&cid).await };
            match state {
                Ok(BlockState::Whole(block)) => _ = walk.arrived(&cid, &block),
                Ok(BlockState::Damaged) => return Ok(true),
                Err(error) if !is_unsupported(&error) => return Err(error),
                Ok(BlockState::Missing | BlockState::Unreadable(_)) | Err(_) => {}
            }
        }
        Ok(false)
    }

    /// Has the daemon fetch every block of a DAG that it lacks or has damaged.
    pub(super) async fn replace_bad_blocks(
        &self,
        root: &Cid,
        mode: PinMode,
        progress: &PinProgress,
    ) -> Result<()> {
        let mut walk = DagWalk::new();
        walk.begin(*root);
        let mut lost = Vec::new();
        while let Some(cid) = walk.next_unvisited() {
            let state = match self.stored(&cid).await {
                Err(error) if is_unsupported(&error) => continue,
                state => state?,
            };
            let fetched = match state {
                BlockState::Whole(block) => Ok(block),
                BlockState::Missing => self.fetch_again(&cid).await,
                BlockState::Unreadable(error) => Err(error),
                BlockState::Damaged => {
                    self.drop_damaged(&cid).await?;
                    self.fetch_again(&cid).await
                }
            };
            let block = match fetched {
                Err(error) if error.kind() == Kind::Timeout && lost.len() < MAX_SKIPPED => {
                    lost.push(error);
                    continue;
                }
                fetched => fetched?,
            };
            if mode == PinMode::Recursive {
                // Verification skips the links that cannot be followed too.
                _ = walk.arrived(&cid, &block);
            }
            progress(walk.reached());
        }
        lost.pop().map_or(Ok(()), Err)?;
        self.repairs.damaged.lock().remove(root);
        Ok(())
    }

    /// Kubo confirms a block that it has without reading its file. This reads blocks back, drops the damaged
    /// ones, and returns those.
    pub(super) async fn drop_damaged_among(&self, blocks: &[Block]) -> Result<Vec<Block>> {
        let mut damaged = Vec::new();
        for some in blocks.chunks(READS_AT_ONCE) {
            let states = join_all(some.iter().map(|block| self.stored(&block.cid))).await;
            for (block, state) in some.iter().zip(states) {
                match state {
                    Ok(BlockState::Damaged) => damaged.push(block.clone()),
                    // Not every service returns its blocks.
                    Ok(BlockState::Unreadable(error)) if self.serves_its_blocks().await? => {
                        return Err(error)
                    }
                    Err(error) if error.kind() != Kind::TooLarge => return Err(error),
                    Ok(_) | Err(_) => {}
                }
            }
        }
        for block in &damaged {
            self.drop_damaged(&block.cid).await?;
        }
        Ok(damaged)
    }

    /// Whether the daemon's copies can be verified block by block. Some services implement only the pinning calls,
    /// or answer for a whole cluster. For those, the pin is the only evidence.
    pub(super) async fn serves_its_blocks(&self) -> Result<bool> {
        /// The empty block, inlined: every daemon has it.
        const EMPTY: &str = "bafkqaaa";
        let limit = self.config.ipfs_request_timeout;
        let path = format!("block/get?{}&offline=true", arg("arg", EMPTY));
        let Some(reply) = self.client.call_if_known(&path, limit).await? else { return Ok(false) };
        let is_cluster = reply.is_from_cluster();
        reply.bytes(super::MAX_BLOCK, limit).await?;
        Ok(!is_cluster)
    }

    async fn stored(&self, cid: &Cid) -> Result<BlockState> {
        match self.read_verified(cid, BlockRead::Stored).await {
            Ok(block) => Ok(BlockState::Whole(block)),
            Err(error) if error.kind() == Kind::NotFound => Ok(BlockState::Missing),
            Err(error) if error.kind() == Kind::Corrupt => Ok(BlockState::Damaged),
            // The daemon has answered, but not with the block.
            Err(error) if error.kind() == Kind::Ipfs => Ok(BlockState::Unreadable(error)),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn report_damaged(&self, root: &Cid) {
        let is_new = {
            let mut damaged = self.repairs.damaged.lock();
            damaged.len() < MAX_REMEMBERED && damaged.insert(*root)
        };
        self.reporter.report(Damage::Pin(*root)).await;
        if is_new {
            self.reporter.report(Damage::Blocks { found: 1, repaired: 0 }).await;
        }
    }

    async fn fetch_again(&self, cid: &Cid) -> Result<Bytes> {
        let waiting = format!("the search for block {cid}");
        let block =
            runtime::timeout(self.config.pin_timeout, &waiting, self.read_verified(cid, BlockRead::Repair))
                .await?;
        self.reporter.report(Damage::Blocks { found: 0, repaired: 1 }).await;
        Ok(block)
    }

    /// Kubo would also drop the blocks that it fails to read, and those may be intact only copies.
    async fn check_all_readable(&self, damaged: &Cid) -> Result<()> {
        #[derive(Deserialize)]
        struct Finding {
            #[serde(rename = "Msg", default)]
            message: String,
        }
        let limit = self.config.repogc_timeout;
        let search = async {
            let mut lines = self.client.call("repo/verify", limit).await?.lines();
            while let Some(Finding { message }) = lines.next(limit).await? {
                if message.contains(" was corrupt ") && !message.contains(HASH_MISMATCH) {
                    return Ok(Some(message));
                }
            }
            Ok::<_, Error>(None)
        };
        match search.await {
            Ok(Some(finding)) => Err(Error::ipfs(format!(
                "the damaged block {damaged} cannot be replaced while the IPFS daemon cannot read another \
                 ({finding:?}): correct the permissions in its repository, or check its disk"
            ))),
            // Kubo ends with an error whenever it has found damage.
            Err(error) if error.message().contains("verify complete") => Ok(()),
            finished => finished.map(drop),
        }
    }

    async fn drop_damaged(&self, cid: &Cid) -> Result<()> {
        let _turn = self.repairs.dropping.lock().await;
        // One pass drops every damaged block, so the previous pass may have dropped this one.
        if !matches!(self.stored(cid).await?, BlockState::Damaged) {
            return Ok(());
        }
        self.check_all_readable(cid).await?;
        let limit = self.config.repogc_timeout;
        let pass = async {
            let mut reply = self.client.call("repo/verify?drop=true", limit).await?;
            while reply.chunk(limit).await?.is_some() {}
            Ok::<_, Error>(())
        };
        // Kubo ends the pass with an error whenever it found damage, so check the block instead.
        if let Err(error) = pass.await {
            log::debug!(target: "ipfshttp", "repo/verify: {error}");
        }
        match self.stored(cid).await? {
            BlockState::Damaged => Err(Error::corrupt(format!(
                "the IPFS daemon at {} did not drop its damaged block {cid}: upgrade to a Kubo that has `ipfs repo \
                 verify --drop`, or delete the block's file from its repository",
                self.client.shown()
            ))),
            BlockState::Unreadable(error) => Err(error),
            BlockState::Whole(_) | BlockState::Missing => Ok(()),
        }
    }
}
