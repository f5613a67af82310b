//! What ends a stay in Removed without anyone asking: its time, the number of versions, a quota, and a full board.

use super::ages::{Ages, Marks};
use super::removed::is_placeholder;
use super::{FileService, Files};
use crate::{RequestStatus, StoreOf};
use cid::Cid;
use futures::{stream, StreamExt as _, TryStreamExt as _};
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_base::runtime;
use pinfold_base::types::Right;
use pinfold_state::tree::{
    unsettled, Batch, Factors, Id, Lookup as _, Node, Note, Op, Origin, Trail, DISCARDED, LINKED, REMOVED,
    ROOT,
};
use pinfold_state::Pin;
use std::collections::HashMap;
use std::time::Duration;

/// A full board takes nothing that was removed more recently; it refuses writes instead.
const SAFE_FOR: Duration = Duration::from_secs(48 * 3_600);
/// When a store is fuller than the first percentage, removed files go until it is at the second.
const LOW: [u64; 2] = [95, 90];
/// It must be that full at so many looks in a row: another program may need the space only for a moment.
const LOOKS: u32 = 10;
/// How long people are told about that, seconds.
const TOLD: i64 = 24 * 3_600;
/// Nothing was removed from a tree before November 2026; nanoseconds since 1970.
const PLAUSIBLE: i64 = 1_793_491_200_000_000_000;

/// The longest time in Removed that a folder can have.
const MAX_KEEP: Duration = Duration::from_secs(100 * 366 * 24 * 3_600);

/// The time, as far as it matters for Removed.
#[derive(Clone)]
struct Now {
    marks: Marks,
    wall: Timestamp,
}

impl Now {
    /// Whether a full board may take something in Removed.
    fn may_squeeze(&self, node: &Node) -> bool {
        !node.terms.stay.is_protected && self.has_passed(node, SAFE_FOR)
    }

    /// Whether something has certainly been in Removed for this long.
    fn has_passed(&self, node: &Node, time: Duration) -> bool {
        let index = node.terms.removed_in;
        // Earlier releases recorded only the date.
        let is_due =
            |origin: &Origin| index > 0 || Timestamp::from_unix_nanos(origin.at).plus(time) <= self.wall;
        self.marks.age(index) >= time && node.origin.as_deref().is_some_and(is_due)
    }
}

/// For how many looks each board has been nearly full.
pub(super) type Pressure = HashMap<PeerId, u32>;

/// How a full board gets rid of the pin of a removed file.
#[derive(Clone, Copy, PartialEq)]
enum Relief {
    /// Other boards keep it.
    DropCopy,
    Delete,
    /// The board does not have it, or something else needs it.
    Nothing,
}

impl FileService {
    /// Whether removed files were recently deleted early to make room.
    pub(crate) fn was_squeezed(&self) -> Result<bool> {
        let at =
            self.local.tree().note(Note::Squeezed)?.and_then(|at| at.try_into().ok()).map(i64::from_be_bytes);
        Ok(at.is_some_and(|at| Timestamp::now().secs.saturating_sub(at) < TOLD))
    }
}

impl Files {
    fn or_default(&self, seconds: Option<u64>) -> Duration {
        seconds.map_or(self.service.local.settings.versions_kept_for, Duration::from_secs)
    }

    /// For how long what is removed at a place can be restored.
    pub fn keep(&self, place: &Trail) -> Duration {
        self.or_default(place.keep())
    }

    pub(super) fn check_keep(&self, what: &Trail, seconds: Option<u64>) -> Result<()> {
        if !self.principal.manages(what.access()) {
            self.principal
                .check_admin("set for how long files stay in Removed, except in a folder of one's own")?;
        }
        if !what.node.is_folder() || seconds > Some(MAX_KEEP.as_secs()) {
            return Err(Error::invalid("a time in Removed is set on a folder, and is at most 100 years"));
        }
        Ok(())
    }

    /// The time of something in Removed: what it had when it was removed, unless its folder has been given more since.
    fn kept_for(&self, origin: &Origin, node: &Node) -> Result<Duration> {
        let folder = self.tree.trail(origin.folder)?.filter(|_| node.terms.keep.is_none());
        let more = folder.and_then(|folder| folder.keep()).max(node.terms.longest_keep);
        Ok(self.or_default(node.terms.stay.keep).max(Duration::from_secs(more.unwrap_or(0))))
    }

    pub fn kept_until(&self, origin: &Origin, node: &Node) -> Result<Timestamp> {
        Ok(Timestamp::from_unix_nanos(origin.at).plus(self.kept_for(origin, node)?))
    }

    async fn marks(&self, ages: &Ages) -> Result<Marks> {
        let longest =
            self.tree.area(ROOT)?.terms.longest_keep.max(self.tree.area(REMOVED)?.terms.longest_keep);
        self.ages(ages, SAFE_FOR.max(self.or_default(None)).max(self.or_default(longest))).await
    }

    /// Forgets the moves that no rewind could make use of any more.
    async fn expire_moves(&self, now: &Now, batch: &mut Batch) -> Result<()> {
        let mut moves = runtime::unblocked(self.tree.moves());
        while let Some(moved) = moves.try_next().await? {
            if now.marks.age(moved.index) >= self.or_default(moved.former.keep)
                || self.tree.node(moved.id)?.is_none()
            {
                self.push(batch, vec![Op::ForgetMove { index: moved.index, id: moved.id }]).await?;
            }
        }
        Ok(())
    }

    /// The folder with a quota that something was removed from, and that quota.
    fn quota_at(&self, origin: &Origin) -> Result<Option<(Id, u64)>> {
        let folder = self.tree.trail(origin.folder)?.filter(|folder| folder.area() == ROOT);
        Ok(folder.as_ref().and_then(Trail::top).and_then(|top| Some((top.id, top.as_folder()?.quota?))))
    }

    /// Discards links that have ended, and removed things that are too old or too many.
    pub(super) async fn expire(&self, ages: &Ages) -> Result<()> {
        if self.tree.is_empty(REMOVED)? && self.tree.is_empty(LINKED)? && !self.tree.has_moves()? {
            return Ok(());
        }
        let settings = &self.service.local.settings;
        let now = Now { marks: self.marks(ages).await?, wall: self.service.local.confirmed_time().await? };
        let mut batch = Batch::default();
        let mut links = self.visible(self.tree.list(LINKED));
        while let Some((_, link)) = links.try_next().await? {
            if link.expires.is_none_or(|end| end <= now.wall.unix_nanos()) {
                self.push(&mut batch, vec![Op::Discard(link.seen())]).await?;
            }
        }
        self.expire_moves(&now, &mut batch).await?;
        let is_version = |origin: &Origin, node: &Node| {
            origin.replaced
                && !node.terms.stay.is_protected
                && !node.terms.claim.is_unpinned()
                && !is_placeholder(origin, node)
        };
        // The versions of each file in the order of the log, which no clock can change.
        let mut versions = HashMap::<Id, Vec<(u64, i64, Id)>>::new();
        // A folder with a quota may have as much again in Removed.
        let mut used = HashMap::<Id, u64>::new();
        let is_counted = |node: &Node| !node.terms.stay.is_protected && !node.terms.claim.is_unpinned();
        let mut removed = self.removed();
        while let Some((origin, node)) = removed.try_next().await? {
            if let Some((folder, _)) = self.quota_at(&origin)?.filter(|_| is_counted(&node)) {
                *used.entry(folder).or_default() += node.size;
            }
            if is_version(&origin, &node) {
                versions.entry(node.line).or_default().push((node.terms.removed_in, origin.at, node.id));
            }
        }
        for line in versions.values_mut() {
            line.sort_unstable();
            line.truncate(line.len().saturating_sub(settings.versions_kept as usize));
        }
        let mut removed = self.set_aside(REMOVED, Right::Read);
        while let Some((origin, node)) = removed.try_next().await? {
            let place = (node.terms.removed_in, origin.at, node.id);
            let is_surplus =
                versions.get(&node.line).is_some_and(|surplus| surplus.binary_search(&place).is_ok())
                    || settings.versions_kept == 0
                        && is_placeholder(&origin, &node)
                        && !node.terms.stay.is_protected;
            let quota = if used.is_empty() || !is_counted(&node) { None } else { self.quota_at(&origin)? };
            let is_over_quota = quota.is_some_and(|(folder, quota)| used.get(&folder) > Some(&quota))
                && now.has_passed(&node, SAFE_FOR);
            // A board whose clock was not set removed it. Its date is today's.
            if origin.at < PLAUSIBLE && super::now() >= PLAUSIBLE {
                self.push(&mut batch, vec![Op::Remove { what: node.seen(), replaced: origin.replaced }])
                    .await?;
            } else if (is_surplus || is_over_quota || now.has_passed(&node, self.kept_for(&origin, &node)?))
                && self.is_dispensable(&origin, &node).await?
            {
                if let Some(used) = quota.and_then(|(folder, _)| used.get_mut(&folder)) {
                    *used = used.saturating_sub(node.size);
                }
                self.push(&mut batch, vec![Op::Discard(node.seen())]).await?;
            }
        }
        self.commit(batch.take()).await
    }

    /// An older version stays until what replaced it has its copies.
    async fn is_dispensable(&self, origin: &Origin, node: &Node) -> Result<bool> {
        match self.tree.child(origin.folder, &Name::new(&node.name)?.key)?.filter(|_| origin.replaced) {
            Some(current) => Ok(self.replica_summary(&current).await?.standing == RequestStatus::Pinned),
            None => Ok(true),
        }
    }

    /// Frees space on a board that has been nearly full for a while.
    pub(super) async fn make_room(&self, ages: &Ages, pressure: &mut Pressure) -> Result<()> {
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
        // What was given up the last time may not have been released yet.
        let is_releasing = !self.tree.is_empty(DISCARDED)?
            || self.tree.note(Note::Review)?.is_some()
            || !unsettled(&self.tree)?.is_empty();
        let board = pressure.iter().find(|(_, looks)| **looks >= LOOKS).map(|(board, _)| *board);
        let Some(board) = board.filter(|_| !is_releasing) else { return Ok(()) };
        // The blocks of an upload are garbage if it fails.
        if self.service.is_receiving(board).await {
            return Ok(());
        }
        pressure.remove(&board);
        // Garbage may be all that is in the way.
        self.service.pins.gc_stream().count().await;
        let Some(excess) = self.low_stores().await.remove(&board) else { return Ok(()) };
        if self.service.is_receiving(board).await {
            return Ok(());
        }
        let now = Now { marks, wall: self.service.local.confirmed_time().await? };
        let mut ops = self.reliefs(board, excess, &now, Relief::DropCopy).await?;
        if ops.is_empty() {
            ops = self.reliefs(board, excess, &now, Relief::Delete).await?;
            if !ops.is_empty() {
                log::warn!(target: "cluster", "a board is nearly full: deleting the oldest removed files early ({})", ops.len());
                let to = Some(Timestamp::now().secs.to_be_bytes().to_vec());
                ops.push(Op::Note { note: Note::Squeezed, from: self.tree.note(Note::Squeezed)?, to });
            }
        }
        let mut batch = Batch::default();
        for op in ops {
            self.push(&mut batch, vec![op]).await?;
        }
        self.commit(batch.take()).await?;
        self.service.placement.request_pass();
        Ok(())
    }

    /// The boards that are nearly full, with the bytes that each has too many.
    async fn low_stores(&self) -> HashMap<PeerId, u64> {
        let is_low = |store: &StoreOf| store.limit > 0 && store.used >= store.limit / 100 * LOW[0];
        let stores = self.service.placement.stores().await.into_iter().filter(is_low);
        stores
            .filter_map(|store| Some((store.peer.parse().ok()?, store.used - store.limit / 100 * LOW[1])))
            .collect()
    }

    /// The operations that free `excess` bytes on a board in one way, from the oldest removed files on.
    async fn reliefs(&self, board: PeerId, mut excess: u64, now: &Now, way: Relief) -> Result<Vec<Op>> {
        let mut ops = Vec::new();
        let mut judged = HashMap::<Cid, Relief>::new();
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
                let known = judged.get(&pin.cid).copied();
                let relief = match known {
                    Some(relief) => relief,
                    None => self.relief(&pin, file.is_bundled(), board, now).await?,
                };
                judged.insert(pin.cid, relief);
                if relief != way {
                    continue;
                }
                excess = excess.saturating_sub(file.size);
                if way == Relief::Delete {
                    ops.push(Op::Discard(file.seen()));
                } else if known.is_none() {
                    ops.push(self.one_copy_fewer(&pin)?);
                }
            }
        }
        // A file may have been restored meanwhile.
        ops.extend((way == Relief::DropCopy && !ops.is_empty()).then_some(Op::Review));
        Ok(ops)
    }

    async fn relief(&self, pin: &Pin, is_bundle: bool, board: PeerId, now: &Now) -> Result<Relief> {
        if !pin.is_allocated_to(&board) || !pin.is_only_filed() {
            return Ok(Relief::Nothing);
        }
        let tree = self.tree.clone();
        let cid = pin.cid;
        let now = now.clone();
        let is_needed = runtime::unblock(move || {
            tree.any_user(&cid, |trail| {
                Ok(trail.area() != REMOVED || !trail.top().is_some_and(|top| now.may_squeeze(top)))
            })
        });
        if is_needed.await? {
            // The file can still be cut out of its folder's pin.
            return Ok(if is_bundle { Relief::Delete } else { Relief::Nothing });
        }
        Ok(if self.holders_of(pin) > 1 { Relief::DropCopy } else { Relief::Delete })
    }

    fn holders_of(&self, pin: &Pin) -> usize {
        self.service.local.holder_ids().iter().filter(|peer| pin.is_allocated_to(peer)).count()
    }

    /// The leader then drops the copy on the board with the least room, once the others have verified theirs.
    fn one_copy_fewer(&self, pin: &Pin) -> Result<Op> {
        let copies = i32::try_from(self.holders_of(pin) - 1).unwrap_or(i32::MAX);
        Ok(self.recount(pin, Factors(copies, copies), self.tree.note(Note::Review)?))
    }
}
