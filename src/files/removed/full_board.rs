//! Making room on a board that is nearly full. It gives up its own copies of the oldest removed files, once
//! other boards have verified theirs. Only what no other board holds is deleted early.

use super::ages::RemovalAges;
use super::retention::RetentionClock;
use crate::{FileService, Files};
use cid::Cid;
use futures::{stream, StreamExt as _, TryStreamExt as _};
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::text::counted;
use pinfold_peer::placement::copies::MemberStore;
use pinfold_state::tree::{
    unsettled, LeaderNote, Lookup as _, Node, Op, OpBatch, StoredCid, DISCARDED, REMOVED,
};
use pinfold_state::Pin;
use std::collections::{BTreeSet, HashMap};

/// Eviction starts when a store reaches the first percentage, and brings it down to the second.
const WATERMARKS: [u64; 2] = [95, 90];
/// Consecutive checks at which a store must be that full: another program may need the space only briefly.
const FULL_CHECKS: u32 = 10;
/// How long users are notified of an early deletion, in seconds.
const NOTICE_SECS: i64 = 24 * 3_600;

/// The number of consecutive checks at which each board was nearly full.
pub(crate) type SpacePressure = HashMap<PeerId, u32>;

/// How a full board gets rid of a removed file.
#[derive(Clone, Copy, PartialEq)]
enum Eviction {
    /// Drop this board's copy. Other boards keep theirs.
    DropCopy,
    /// Like `DropCopy`, but the file first gets its own pin, because its folder's pin is still needed.
    DropPart,
    Delete,
    /// The board does not have the file, or something else needs it.
    Nothing,
}

/// Operations that free space, and the pins whose copies the board drops afterwards.
#[derive(Default)]
struct EvictionPlan {
    ops: Vec<Op>,
    copies: BTreeSet<Cid>,
}

impl FileService {
    /// Whether removed files were recently deleted early to make room.
    pub fn was_squeezed(&self) -> Result<bool> {
        let at = self
            .local
            .tree()
            .note(LeaderNote::Squeezed)?
            .and_then(|at| at.try_into().ok())
            .map(i64::from_be_bytes);
        Ok(at.is_some_and(|at| Timestamp::now().secs.saturating_sub(at) < NOTICE_SECS))
    }
}

impl Files {
    /// Frees space on a board that has been nearly full for a while.
    pub(crate) async fn make_room(&self, ages: &RemovalAges, pressure: &mut SpacePressure) -> Result<()> {
        if self.tree.is_empty(REMOVED)? {
            pressure.clear();
            return Ok(());
        }
        let marks = self.marks(ages).await?;
        let low = self.low_stores().await;
        pressure.retain(|board, _| low.contains_key(board));
        for board in low.keys() {
            *pressure.entry(*board).or_default() += 1;
        }
        // The previous eviction may not have freed its space yet.
        let is_releasing = !self.tree.is_empty(DISCARDED)?
            || self.tree.note(LeaderNote::Review)?.is_some()
            || !unsettled(&self.tree)?.is_empty();
        if is_releasing {
            return Ok(());
        }
        let Some(board) = self.next_full_board(pressure).await else { return Ok(()) };
        pressure.remove(&board);
        // A garbage collection alone may free enough.
        if !self.service.pins.reclaim(board).await? {
            return Ok(());
        }
        let Some(excess) = self.low_stores().await.remove(&board) else { return Ok(()) };
        if self.service.is_receiving(board).await {
            return Ok(());
        }
        let now = RetentionClock { marks, wall: self.service.local.confirmed_time().await? };
        let plan =
            self.plan_evictions(board, excess, &now, &[Eviction::DropCopy, Eviction::DropPart]).await?;
        if plan.copies.is_empty() {
            return self.delete_early(board, excess, &now).await;
        }
        // Older cluster versions cannot drop copies, so there the board stays full and refuses writes.
        if self.service.local.checks_claims() {
            self.commit_all(plan.ops).await?;
            Box::pin(self.drop_copies(board, Vec::from_iter(plan.copies))).await?;
        }
        Ok(())
    }

    /// Passes over boards with running uploads: if one fails, its space is freed anyway.
    async fn next_full_board(&self, pressure: &SpacePressure) -> Option<PeerId> {
        for (board, checks) in pressure {
            if *checks >= FULL_CHECKS && !self.service.is_receiving(*board).await {
                return Some(*board);
            }
        }
        None
    }

    async fn drop_copies(&self, board: PeerId, pins: Vec<Cid>) -> Result<()> {
        let agreed = self.service.placement.verify_other_copies(board, &pins).await?;
        if agreed.len() < pins.len() {
            let (name, left) =
                (self.service.local.describe(&board), counted(pins.len() - agreed.len(), "removed pin"));
            log::warn!(target: "cluster", "{name} is nearly full, but keeps {left} that no other board has verified");
        }
        let dropping = |(cid, verified): (Cid, Vec<PeerId>)| Op::DropCopy {
            cid: StoredCid(cid),
            board: board.to_bytes(),
            verified: verified.iter().map(|peer| peer.to_bytes()).collect(),
        };
        self.commit_all(agreed.into_iter().map(dropping).collect()).await
    }

    async fn delete_early(&self, board: PeerId, excess: u64, now: &RetentionClock) -> Result<()> {
        let mut ops = self.plan_evictions(board, excess, now, &[Eviction::Delete]).await?.ops;
        if ops.is_empty() {
            return Ok(());
        }
        log::warn!(target: "cluster", "a board is nearly full: deleting the oldest removed files early ({})", ops.len());
        let to = Some(Timestamp::now().secs.to_be_bytes().to_vec());
        ops.push(Op::Note { note: LeaderNote::Squeezed, from: self.tree.note(LeaderNote::Squeezed)?, to });
        self.commit_all(ops).await
    }

    async fn commit_all(&self, ops: Vec<Op>) -> Result<()> {
        let mut batch = OpBatch::default();
        for op in ops {
            self.push(&mut batch, vec![op]).await?;
        }
        self.commit(batch.take()).await
    }

    /// The nearly full boards, each with the number of bytes to free.
    async fn low_stores(&self) -> HashMap<PeerId, u64> {
        let is_low = |store: &MemberStore| store.limit > 0 && store.used >= store.limit / 100 * WATERMARKS[0];
        let stores = self.service.placement.stores().await.into_iter().filter(is_low);
        stores
            .filter_map(|store| {
                Some((store.peer.parse().ok()?, store.used - store.limit / 100 * WATERMARKS[1]))
            })
            .collect()
    }

    /// Plans to free `excess` bytes on a board using only `remedies`, oldest removed files first.
    async fn plan_evictions(
        &self,
        board: PeerId,
        mut excess: u64,
        now: &RetentionClock,
        remedies: &[Eviction],
    ) -> Result<EvictionPlan> {
        let mut plan = EvictionPlan::default();
        let mut judged = HashMap::<Cid, Eviction>::new();
        let mut removed = self.removed();
        while let Some((origin, top)) = removed.try_next().await?.filter(|_| excess > 0) {
            if !now.may_squeeze(&top) || !self.is_dispensable(&origin, &top).await? {
                continue;
            }
            let mut files = stream::iter([Ok(top.clone())]).chain(self.walk(&top).map_ok(|(_, node)| node));
            while let Some(file) = files.try_next().await?.filter(|_| excess > 0) {
                let Some(pin) = self.keeper_of(&file)?.filter(|_| !file.is_folder() && file.size > 0) else {
                    continue;
                };
                let remedy = match judged.get(&pin.cid) {
                    Some(remedy) => *remedy,
                    None => self.remedy(&pin, board, now).await?,
                };
                judged.insert(pin.cid, remedy);
                if !remedies.contains(&remedy) || !self.frees_space(&file, &pin, board, now).await? {
                    continue;
                }
                excess = excess.saturating_sub(file.size);
                match remedy {
                    Eviction::DropCopy => drop(plan.copies.insert(pin.cid)),
                    Eviction::DropPart => self.plan_own_pin(&mut plan, &file, &pin)?,
                    Eviction::Delete => plan.ops.push(Op::Discard(file.expected())),
                    Eviction::Nothing => {}
                }
            }
        }
        Ok(plan)
    }

    /// Gives a file its own pin on the holders of its folder's pin. The leader then prunes the folder's pin.
    fn plan_own_pin(&self, plan: &mut EvictionPlan, file: &Node, folder: &Pin) -> Result<()> {
        let own = self.tree.path_to(file.id)?.map(|file| self.own_pin_beside(&file, folder));
        let Some(own) = own.transpose()?.flatten() else { return Ok(()) };
        plan.copies.insert(own.cid);
        plan.ops.push(Op::PinOwn {
            id: file.id,
            kept_by: Some(StoredCid(folder.cid)),
            record: Some(own.encode()),
        });
        Ok(())
    }

    /// False for a file of an added folder whose bytes the board also keeps for something that must stay.
    async fn frees_space(&self, file: &Node, pin: &Pin, board: PeerId, now: &RetentionClock) -> Result<bool> {
        let own =
            file.cid().filter(|cid| *cid != pin.cid).map(|cid| self.service.local.find(&cid)).transpose()?;
        match own.flatten() {
            Some(own) => Ok(own.is_only_filed() && !self.need_of(own.cid, now).await?.0
                || !own.is_allocated_to(&board) && self.holders_of(pin) == 1),
            None => Ok(true),
        }
    }

    async fn remedy(&self, pin: &Pin, board: PeerId, now: &RetentionClock) -> Result<Eviction> {
        if !pin.is_allocated_to(&board) || !pin.is_only_filed() {
            return Ok(Eviction::Nothing);
        }
        Ok(match (self.need_of(pin.cid, now).await?, self.holders_of(pin) > 1) {
            ((_, true), _) => Eviction::Nothing,
            ((true, _), true) => Eviction::DropPart,
            ((false, _), true) => Eviction::DropCopy,
            (_, false) => Eviction::Delete,
        })
    }

    /// Returns whether entries that must not be evicted need part of a pin's content, and whether one needs
    /// all of it.
    async fn need_of(&self, pin: Cid, now: &RetentionClock) -> Result<(bool, bool)> {
        let (tree, now) = (self.tree.clone(), now.clone());
        runtime::unblock(move || {
            let mut needs_some = false;
            let needs_all = tree.any_user(&pin, |path| {
                let stays = path.area() != REMOVED || !path.top().is_some_and(|top| now.may_squeeze(top));
                needs_some |= stays;
                Ok(stays && (path.node.cid() == Some(pin) || path.node.preview == Some(StoredCid(pin))))
            })?;
            Ok((needs_some, needs_all))
        })
        .await
    }

    fn holders_of(&self, pin: &Pin) -> usize {
        self.service.local.holder_ids().iter().filter(|peer| pin.is_allocated_to(peer)).count()
    }
}
