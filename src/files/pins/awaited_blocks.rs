//! A pin that was made while its first block was missing could not be searched for private files. If that block is a folder's,
//! a read computes it again, and must not complete the pin unchecked. See decision 61.

use super::pending_scopes::{deferral, shows_anything};
use crate::rights::access::forms_of;
use crate::Files;
use cid::{Cid, Hash};
use futures::channel::oneshot;
use futures::future::{select, Either};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_ipfs::unixfs::{hash::RAW, links_of};
use pinfold_ipfs::Block;
use pinfold_state::tree::LINKED;
use pinfold_state::upper_pins::UpperScope;
use pinfold_state::{Command, Pin};
use std::collections::HashSet;
use std::pin::pin;
use std::time::{Duration, Instant};

/// Long enough for a hard disk to spin up, and shorter than the leader [waits](super::search_schedule) for a first block.
const STORE_PATIENCE: Duration = Duration::from_secs(20);

/// The computed blocks that must not be stored.
#[derive(Default)]
pub(crate) struct WithheldBlocks(HashSet<Hash>);

impl WithheldBlocks {
    pub(crate) fn contains(&self, cid: &Cid) -> bool {
        self.0.contains(cid.hash())
    }

    pub(crate) fn extend(&mut self, cids: &[Cid]) {
        self.0.extend(cids.iter().map(Cid::hash));
    }

    /// Takes the blocks from the inside out. A folder around a withheld one is withheld too, since it would look harmless alone.
    fn admits(&mut self, block: &Block) -> bool {
        let links = || links_of(&block.cid, &block.data).unwrap_or_default();
        if !self.0.is_empty() && links().iter().any(|link| self.contains(link)) {
            self.extend(&[block.cid]);
        }
        !self.contains(&block.cid)
    }
}

impl Files {
    /// Of the blocks of folders with private files, those that a plain pin, a request or a share link is waiting for.
    #[boxed]
    pub(crate) async fn awaited_by_plain_pins(&self, private: &[Cid]) -> Result<Vec<Cid>> {
        let mut pinned = Vec::new();
        for cid in private {
            if self.has_plain_claim(cid)? {
                pinned.push(*cid);
            }
        }
        let awaited = self.missing_blocks(pinned).await?;
        for cid in &awaited {
            log::warn!(
                target: "cluster",
                "the block of a restricted folder is not stored, since the pin of {cid} has been waiting for it and would open \
                 that folder: unpin that CID, and end any share link to it"
            );
        }
        Ok(awaited)
    }

    /// Whether a block has a share link, or an open claim other than an upper pin.
    fn has_plain_claim(&self, cid: &Cid) -> Result<bool> {
        for form in forms_of(cid).chain([Cid::new_v1(RAW, *cid.hash())]) {
            let Some(pin) = self.service.local.find(&form)? else { continue };
            if (Pin { only_requested: !pin.has_own_pin(), ..pin }).has_open_claim_in(&self.tree)?
                || self.tree.any_user(&form, |path| Ok(path.area() == LINKED))?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Those of these blocks that no board has confirmed. The other boards are asked only if this one lacks any.
    pub(crate) async fn missing_blocks(&self, mut cids: Vec<Cid>) -> Result<Vec<Cid>> {
        if cids.is_empty() {
            return Ok(cids);
        }
        let mut is_here = self.service.placement.are_stored(cids.clone()).await?.into_iter();
        cids.retain(|_| is_here.next() != Some(true));
        Ok(self.on_no_known_board(cids).await.0)
    }

    /// Stores the computed blocks of folders. An upper pin that has been waiting for one of them has to become pending first.
    #[boxed]
    pub(crate) async fn store_folder_blocks(
        &self,
        mut blocks: Vec<Block>,
        withheld: &mut WithheldBlocks,
    ) -> Result<()> {
        let mut waiting = self.waiting_upper_pins(&blocks).await?;
        let deadline = Instant::now() + STORE_PATIENCE;
        if !waiting.is_empty() && !self.commit_for_reader(Command::UpperPin(deferral(&waiting))).await {
            withheld.extend(&std::mem::take(&mut waiting));
        }
        blocks.retain(|block| withheld.admits(block));
        if blocks.is_empty() {
            return Ok(());
        }
        if waiting.is_empty() {
            return self.service.local.ipfs().put_blocks(blocks).await;
        }
        // The write goes on if the reader hangs up, so the watch over it has to as well.
        let (files, (sender, receiver)) = (self.clone(), oneshot::channel());
        runtime::spawn(async move { _ = sender.send(files.store_awaited(blocks, waiting, deadline).await) })
            .detach();
        receiver.await.map_err(|_| Error::internal("the blocks of a folder were not stored"))?
    }

    /// Past the deadline, the leader may settle the pins `waiting` without their blocks, and would find nothing to withhold.
    async fn store_awaited(&self, blocks: Vec<Block>, waiting: Vec<Cid>, deadline: Instant) -> Result<()> {
        let storing = self.service.local.ipfs().put_blocks(blocks);
        let patience = pin!(runtime::sleep(deadline.saturating_duration_since(Instant::now())));
        let storing = match select(storing, patience).await {
            Either::Left((stored, _)) => return stored,
            Either::Right(((), storing)) => storing,
        };
        for cid in waiting {
            log::warn!(
                target: "cluster",
                "the upper pin of {cid} will not count as public for `--all`, since its first block takes too long to store"
            );
            self.narrow_scope(cid, UpperScope::Unshared).await?;
        }
        storing.await
    }

    async fn waiting_upper_pins(&self, blocks: &[Block]) -> Result<Vec<Cid>> {
        let mut pinned = Vec::new();
        for form in blocks.iter().flat_map(|block| forms_of(&block.cid)) {
            pinned.extend(self.service.local.find(&form)?.filter(shows_anything).map(|pin| pin.cid));
        }
        if pinned.is_empty() || !self.has_pending_scopes() || !self.withholds_anything().await? {
            return Ok(Vec::new());
        }
        self.missing_blocks(pinned).await
    }
}
