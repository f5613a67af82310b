//! Replacing the pin of an added folder, on the same holders and only after the guard has agreed.
//!
//! A folder that has lost files is *pruned*: a pin of what is left takes over. Where its files need different
//! numbers of copies, or the boards cannot take the few new blocks, it is *split*: each file gets a pin of
//! its own. Both are recorded in the folder's [`Bundle`] until they finish, so a new leader carries on.

use crate::uploads::add::BlockUpload;
use crate::Files;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_ipfs::unixfs::{self, NeededCids, PrunedFolder};
use pinfold_ipfs::Block;
use pinfold_state::tree::{
    deleted_files, has_private_mark, unsettled, Bundle, Lookup as _, Node, NodePath, Op, ReplicationFactors,
    StoredCid,
};
use pinfold_state::{Command, Pin};
use std::collections::HashMap;
use std::sync::atomic::Ordering;

/// Most rounds between two attempts to prune a pin that cannot be read: a day, by default.
const LONGEST_PRUNING_PAUSE: u32 = 288;

/// Counts the leader's rounds between such attempts.
#[derive(Default)]
pub(crate) struct PruningRetry {
    waited: u32,
    pause: u32,
}

fn rebundling(keeper: StoredCid, from: Bundle, to: Bundle) -> Op {
    Op::Rebundle { keeper, from: Box::new(from), to: Box::new(to), review: None }
}

impl Files {
    /// The keepers that a pin stands for, with their bundles.
    fn bundles_of(&self, pin: &Cid) -> Result<Vec<(StoredCid, Bundle)>> {
        let keepers = self.tree.keepers(pin)?;
        keepers.into_iter().map(|keeper| Ok((StoredCid(keeper), self.tree.bundle(&keeper)?))).collect()
    }

    /// Whether a pin is being replaced by one other, or is replacing one. A pin that waits to be split can
    /// still be pruned, since the deleted file may be the damaged one that holds up the split.
    pub(crate) fn is_being_replaced(&self, pin: &Cid) -> Result<bool> {
        Ok(self.bundles_of(pin)?.iter().any(|(_, bundle)| !bundle.is_settled() && !bundle.is_splitting()))
    }

    /// Starts replacing the pin of a folder that has lost files. Returns false if the pin stays. A folder's
    /// CID may have been published, so its pin stays while files are only added or moved, or while it cannot
    /// be read.
    pub(crate) async fn prune(&self, pin: &Pin, review: &[u8]) -> Result<bool> {
        let cid = pin.cid;
        // This comes first, since a subfolder that has its CID is needed as a whole.
        let dropped = self.drop_outdated_cids(cid).await;
        let needed = self.needed(cid).await?;
        let pruned = async {
            dropped?;
            unixfs::prune(&*self.blocks()?, cid, needed).await
        };
        let blocks = match pruned.await {
            Ok(PrunedFolder::Part(blocks)) if self.service.local.has_claims() => blocks,
            Ok(PrunedFolder::Part(_)) => return self.begin_split(&cid).await.map(|()| true),
            // No file is left whose copies could be verified.
            Ok(PrunedFolder::Nothing) => return self.split(&cid).await.map(|()| true),
            Ok(PrunedFolder::Whole) => {
                let noting = Op::NoDeletedFiles { pin: StoredCid(cid), review: review.to_vec() };
                let ops = Vec::from_iter(deleted_files::are_in(&self.tree, &cid)?.then_some(noting));
                return self.commit(ops).await.map(|()| false);
            }
            // A lost folder block must not outlive its folder. The files keep their holders, so no copy is
            // given up.
            Err(_) if !self.keeps_a_folder(cid).await? => return self.split(&cid).await.map(|()| true),
            Err(error) => {
                log::warn!(target: "cluster", "cannot free deleted files of the folder {cid}: {error}");
                self.service.needs_pruning.store(true, Ordering::Relaxed);
                return Ok(false);
            }
        };
        match self.pin_successor(pin, blocks, review).await {
            // Entries were added meanwhile, and another review will follow.
            Err(error) if error.kind() == Kind::Conflict => {}
            Err(error) if error.kind() == Kind::Full => self.begin_split(&cid).await?,
            done => done?,
        }
        Ok(true)
    }

    /// Asks for another review if a pin could not be pruned, as when its holders were off.
    pub(crate) async fn retry_pruning(&self, retry: &mut PruningRetry) -> Result<()> {
        if !deleted_files::are_in_any_pin(&self.tree)? {
            *retry = PruningRetry::default();
            return Ok(());
        }
        retry.waited = retry.waited.saturating_add(1);
        if retry.waited > retry.pause && self.service.needs_pruning.swap(false, Ordering::Relaxed) {
            *retry = PruningRetry { waited: 0, pause: (2 * retry.pause).clamp(1, LONGEST_PRUNING_PAUSE) };
            let asked = self.commit(vec![Op::Review]).await;
            asked.inspect_err(|_| self.service.needs_pruning.store(true, Ordering::Relaxed))?;
        }
        Ok(())
    }

    async fn keeps_a_folder(&self, pin: Cid) -> Result<bool> {
        let tree = self.tree.clone();
        runtime::unblock(move || tree.any_user(&pin, |path| Ok(path.node.is_folder()))).await
    }

    /// The CIDs of the entries that a pin keeps.
    pub(crate) async fn needed(&self, pin: Cid) -> Result<NeededCids> {
        let tree = self.tree.clone();
        runtime::unblock(move || {
            let mut needed = NeededCids::default();
            let note = |path: NodePath| {
                let is_whole = |folder: &Node| folder.content.is_some() && folder.keeper == path.node.keeper;
                if let Some(cid) = path.node.cid() {
                    needed.add(&cid, path.above.last().is_some_and(is_whole));
                }
                Ok(false)
            };
            tree.any_user(&pin, note).map(|_| needed)
        })
        .await
    }

    async fn pin_successor(&self, old: &Pin, blocks: Vec<Block>, review: &[u8]) -> Result<()> {
        let root = blocks
            .last()
            .map(|root| root.cid)
            .ok_or_else(|| Error::internal("a pruned folder has no root"))?;
        let mut new = Pin {
            name: old.name.clone(),
            allocations: old.allocations.clone(),
            ..Pin::new(root, Timestamp::now())
        };
        ReplicationFactors(new.replication_min, new.replication_max) = old.factors();
        // Otherwise a board that shares everything would publish what is left of a private folder.
        new.set_mark(has_private_mark(&self.tree, Some(old))?.then_some(false));
        let mut upload = BlockUpload::beside(&self.service, &new)?;
        for block in blocks {
            upload.sink().put(block).await?;
        }
        let (_, stored) = upload.finish(root).await?;
        let mut ops = Vec::new();
        for (keeper, from) in self.bundles_of(&old.cid)? {
            let to = Bundle { next: Some(StoredCid(root)), ..from.clone() };
            ops.push(Op::Rebundle {
                keeper,
                from: Box::new(from),
                to: Box::new(to),
                review: Some(review.to_vec()),
            });
        }
        ops.extend(self.claim_ops(&new)?);
        self.commit(ops).await.map(|()| stored.done())
    }

    /// Schedules a split for when the holders have verified the pin. Older releases cannot verify, so with
    /// them it is split immediately.
    pub(crate) async fn begin_split(&self, pin: &Cid) -> Result<()> {
        if !self.service.local.has_claims() {
            return self.split(pin).await;
        }
        let bundles = self.bundles_of(pin)?.into_iter().filter(|(_, from)| *from == Bundle::only(*pin));
        let ops = bundles.map(|(keeper, from)| rebundling(keeper, from, Bundle::splitting(*pin)));
        self.commit_unless_changed(ops.collect()).await.map(drop)
    }

    /// Finishes pending replacements. `seen` is the last log index at which there were none.
    pub(crate) async fn settle_bundles(&self, seen: &mut u64) -> Result<()> {
        let applied = self.tree.0.applied().index;
        if applied == *seen {
            return Ok(());
        }
        let tree = self.tree.clone();
        let waiting = runtime::unblock(move || unsettled(&tree)).await?;
        if waiting.is_empty() {
            *seen = applied;
        }
        for (keeper, from) in waiting {
            let pin = from.pin.0;
            let successor = from.next.map_or(pin, |next| next.0);
            let mut others = from.pins().filter(|other| *other != successor);
            let replaces = others.next().filter(|_| others.next().is_none() && !from.is_splitting());
            let is_verified = self.service.placement.confirm_copies(successor, replaces).await?;
            let to = if from.is_splitting() {
                self.end_split(&pin, is_verified).await?;
                Bundle::only(pin)
            } else if is_verified {
                Bundle::only(successor)
            } else if from.next.is_some() {
                Bundle::splitting(pin)
            } else {
                continue;
            };
            // More files may have been deleted meanwhile.
            let review = is_verified.then_some(Op::Review);
            let change = rebundling(StoredCid(keeper), from, to);
            self.commit_unless_changed([change].into_iter().chain(review).collect()).await?;
        }
        Ok(())
    }

    /// A pin without enough good copies stays whole, and the next review tries again.
    async fn end_split(&self, pin: &Cid, is_verified: bool) -> Result<()> {
        if !self.is_unfit(pin).await? {
            return Ok(());
        }
        if !is_verified && !self.is_damaged_and_outdated(pin).await? {
            log::warn!(target: "cluster", "the folder {pin} keeps its pin and copies, because too few of them are intact");
            return Ok(());
        }
        self.split(pin).await
    }

    /// Such a pin can never be verified, and the damage may be in a file that was given up. Its other files
    /// keep their holders in a split, so no copy is given up.
    async fn is_damaged_and_outdated(&self, pin: &Cid) -> Result<bool> {
        let Some(pin) = self.service.local.find(pin)? else { return Ok(false) };
        Ok(deleted_files::are_in(&self.tree, &pin.cid)?
            && !self.is_board_away()
            && !self.has_copy(&pin, &mut HashMap::new()).await)
    }

    async fn split(&self, cid: &Cid) -> Result<()> {
        let mut last = Vec::new();
        loop {
            let next = self.tree.users(cid, None, Command::MAX_BATCH)?;
            if next.is_empty() || next == last {
                return Ok(());
            }
            self.commit(vec![Op::Split(StoredCid(*cid))]).await?;
            last = next;
        }
    }
}
