//! Pins the roots of a CAR archive that lacks blocks: upload libraries split a large DAG into several.
//!
//! Every part commits the pin again, which makes its holders start over at once.

use super::outline::{ArchiveOutline, Cids};
use super::{BlockUpload, UploadImport};
use crate::Files;
use cid::Cid;
use futures::StreamExt as _;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_ipfs::unixfs::hash::{self, DAG_PB, RAW};
use pinfold_ipfs::unixfs::node::{PbLink, PbNode};
use pinfold_ipfs::{slow_disk, Block};
use pinfold_peer::pins::amend::keep_alive;
use pinfold_peer::pins::parts::part_pin;
use pinfold_peer::timers::Timers;
use pinfold_state::{Pin, PinMode};
use std::time::Duration;

/// CIDs that are checked in one go, or listed in one block.
const PAGE: usize = 4_096;
/// How many of the blocks that the archive lacks are looked up. If all are found, the rest are assumed to
/// exist.
const MISSING_SAMPLE: usize = 16;
/// Time limit for fetching one of those blocks.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

impl UploadImport {
    /// Sends the blocks to the boards that have the earlier parts. Any other board would have to fetch those,
    /// too.
    pub(super) async fn follow_earlier_parts(&mut self, root: &Cid) -> Result<()> {
        let options = &mut self.options;
        if options.partial.is_none() || options.local || !options.pin.user_allocations.is_empty() {
            return Ok(());
        }
        let Some(pin) = self.service.local.find(root)? else { return Ok(()) };
        if pin.allocations.iter().any(|peer| !self.holders.contains(&peer.to_string())) {
            options.pin.user_allocations = pin.allocations;
            self.upload = BlockUpload::for_add(&self.service, options).await?;
        }
        Ok(())
    }

    /// Pins the roots once the archive's own blocks are durable.
    pub(super) async fn pin_partial(
        &mut self,
        caller: &Files,
        roots: &[Cid],
        outline: ArchiveOutline,
    ) -> Result<()> {
        // The embedded node's garbage collector keeps everything reachable from a wanted root, but Kubo keeps
        // only completed pins. We do not know which of the two another board runs.
        let local = &self.service.local;
        let stays_embedded =
            local.ipfs.embedded().is_some() && self.upload.holders() == [local.me.to_string()];
        let needs_part_pin = outline.has_detached_blocks() || !stays_embedded;
        let (held, lacking) = outline.into_lists().await?;
        self.service.local.catch_up().await?;
        let mut sample = check_rights(caller, roots.to_vec(), lacking).await?;
        let mut checks = Vec::new();
        for root in roots {
            checks.push(caller.note_search(*root, caller.check_linked(*root, true).await?).await?);
        }
        let gaps = self.service.gaps_below(roots).await;
        let Some(report) = self.options.partial.clone() else {
            sample.extend(gaps.iter().filter_map(|(_, gap)| gap.missing));
            self.check_available(&sample).await?;
            for root in roots {
                self.pin(*root).await?;
            }
            return Ok(());
        };
        for (root, gap) in &gaps {
            if self.service.local.find(root)?.is_some_and(|pin| pin.mode == PinMode::Direct) {
                return Err(Error::conflict(format!(
                    "the CAR file lacks blocks, so it cannot replace the direct pin of {root}: unpin that first"
                )));
            }
            report.get_or_init(|| *gap);
        }
        let asked = &self.options.pin;
        let has_options = !asked.name.is_empty()
            || !asked.metadata.is_empty()
            || (asked.replication_min, asked.replication_max) != (0, 0);
        for (root, check) in roots.iter().zip(checks) {
            if has_options && gaps.iter().all(|(incomplete, _)| incomplete != root) {
                self.pin(*root).await?;
            } else {
                self.pin_or_renew(*root).await?;
                caller.end_check(check, &self.options.pin).await?;
            }
        }
        if needs_part_pin {
            self.pin_part(gaps.into_iter().map(|(root, _)| root).collect(), held).await?;
        }
        Ok(())
    }

    /// Refuses the archive if one of these blocks cannot be fetched: its pin would wait for ever.
    async fn check_available(&self, cids: &[Cid]) -> Result<()> {
        let local = &self.service.local;
        // A witness cannot fetch blocks.
        if local.is_witness() {
            return Ok(());
        }
        for cid in cids {
            slow_disk::get_within(&*slow_disk::reader(&local.ipfs)?, cid, FETCH_TIMEOUT).await.map_err(
                |_| {
                    Error::invalid(format!(
                    "the CAR file lacks the block {cid}, and no board has it: export the file again, whole"
                ))
                },
            )?;
        }
        Ok(())
    }

    /// An existing plain pin keeps its options except for the public mark. It gains the holders of this part,
    /// and lasts at least as long as asked.
    async fn pin_or_renew(&self, root: Cid) -> Result<()> {
        let (local, options) = (&self.service.local, &self.options.pin);
        let mut pin = self.upload.pin(root)?;
        Timers(local).start_for_pins(&[root], options).await?;
        let old =
            local.find_plain(&root)?.filter(|old| !old.only_requested && !old.is_over(Timestamp::now()));
        if let Some(old) = old {
            keep_alive(&mut pin, &old);
            let mut allocations = old.allocations.clone();
            allocations.extend(pin.allocations.iter().filter(|peer| !old.is_allocated_to(peer)));
            let mark = pin.mark().or(old.mark());
            pin = Pin { mode: pin.mode, expire_at: pin.expire_at, allocations, requests: Vec::new(), ..old };
            pin.set_mark(mark);
        }
        self.service.pins.pin_uploaded(pin, options.keep).await.map(drop)
    }

    /// Gives the archive's blocks a [pin of their own](pinfold_peer::pins::parts) for each of these roots.
    async fn pin_part(&self, roots: Vec<Cid>, blocks: Cids) -> Result<()> {
        let Some(first) = roots.first() else { return Ok(()) };
        let like = self.service.local.find(first)?.map_or_else(|| self.upload.pin(*first), Ok)?;
        let mut upload = BlockUpload::beside(&self.service, &like)?;
        let (mut pages, mut lists) = (blocks.chunks(PAGE), Vec::new());
        while let Some(page) = pages.next().await {
            // As raw blocks they have no links, so nothing is missing below them.
            let raw =
                page.into_iter().map(|cid| Ok(Cid::new_v1(RAW, *cid?.hash()))).collect::<Result<Vec<_>>>()?;
            lists.push(put_list(&mut upload, &raw, None).await?);
        }
        let mut pins = Vec::new();
        for root in &roots {
            pins.push(part_pin(put_list(&mut upload, &lists, Some(root)).await?, root, &like));
        }
        let committing = upload.flush().await?;
        for pin in pins {
            self.service.pins.commit(pin).await?;
        }
        committing.done();
        Ok(())
    }
}

/// A pin makes its whole DAG readable to every reader, so it must not link into a private folder. Returns the
/// first few missing CIDs.
async fn check_rights(caller: &Files, roots: Vec<Cid>, lacking: Cids) -> Result<Vec<Cid>> {
    let files = caller.clone();
    runtime::unblock(move || roots.iter().try_for_each(|root| files.check_claim(root, None))).await?;
    let (mut pages, mut first) = (lacking.chunks(PAGE), Vec::new());
    while let Some(page) = pages.next().await {
        let (page, files) = (page.into_iter().collect::<Result<Vec<_>>>()?, caller.clone());
        first.extend(page.iter().take(MISSING_SAMPLE - first.len()));
        caller.check_without_search(page.clone()).await?;
        runtime::unblock(move || page.iter().try_for_each(|cid| files.check_cid(cid))).await?;
    }
    Ok(first)
}

/// Stores a block that links to others. The label gives each root's list a CID of its own.
async fn put_list(upload: &mut BlockUpload, cids: &[Cid], label: Option<&Cid>) -> Result<Cid> {
    let links = cids.iter().map(|cid| PbLink { cid: *cid, name: "".into(), size: 0 }).collect();
    let data = PbNode { links, data: label.map(|root| root.to_string().into()) }.encode();
    let cid = hash::cid_of(1, DAG_PB, &data);
    upload.sink().put(Block::hashed(cid, data.into())).await.map(|()| cid)
}
