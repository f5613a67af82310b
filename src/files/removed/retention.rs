//! Automatic deletion from Removed: by age, by number of versions, and by quota.

use super::ages::{AgeMarks, RemovalAges};
use super::items::is_placeholder;
use crate::links::to_files::ending;
use crate::Files;
use futures::TryStreamExt as _;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_base::runtime;
use pinfold_base::types::AccessLevel;
use pinfold_peer::metrics::DefaultRetention;
use pinfold_peer::pins::summary::RequestStatus;
use pinfold_peer::timers::Timers;
use pinfold_state::timers::TimerTarget;
use pinfold_state::tree::{
    EntryId, EntrySetting, Lineage, Lookup as _, Node, NodePath, Op, OpBatch, RemovalOrigin, Retention, Tree,
    LINKED, REMOVED, ROOT,
};
use pinfold_state::version;
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// A full board never evicts anything removed more recently than this. It refuses writes instead.
const MIN_EVICTION_AGE: Duration = Duration::from_secs(48 * 3_600);
/// November 2026, in nanoseconds since 1970. An earlier removal time must come from an unset clock.
const EARLIEST_REMOVAL: i64 = 1_793_491_200_000_000_000;

/// How many lines are traced in one pass over the moves.
const TRACED_LINES: usize = 2_000;

/// Each version is its removal's log index and time, then its id, so that versions sort in log order whatever
/// the clocks say.
type VersionsByLine = HashMap<EntryId, Vec<(u64, i64, EntryId)>>;

/// A folder with a quota, and who has removed something from it.
type QuotaShare = (EntryId, Option<u64>);

/// The versions that each file has beyond its latest `kept`. Blocks.
fn surplus_versions(tree: &Tree, mut lines: VersionsByLine, kept: usize) -> Result<HashSet<EntryId>> {
    lines.retain(|_, versions| versions.len() > kept);
    let mut surplus = HashSet::new();
    for some in Vec::from_iter(lines.keys().copied()).chunks(TRACED_LINES) {
        let lineage = Lineage::read(tree, some, None)?;
        for mut versions in some.iter().filter_map(|line| lines.remove(line)) {
            versions.sort_unstable();
            let mut counts = HashMap::<_, usize>::new();
            for (.., id) in versions.into_iter().rev() {
                let count = counts.entry(lineage.file_of(id)).or_default();
                *count += 1;
                surplus.extend((*count > kept).then_some(id));
            }
        }
    }
    Ok(surplus)
}

/// The current time for retention: measured ages and the wall clock.
#[derive(Clone)]
pub(crate) struct RetentionClock {
    pub(crate) marks: AgeMarks,
    pub(crate) wall: Timestamp,
}

impl RetentionClock {
    /// Whether a full board may evict a removed entry.
    pub(crate) fn may_squeeze(&self, node: &Node) -> bool {
        !node.terms.retention.is_protected && self.has_passed(node, MIN_EVICTION_AGE)
    }

    /// Whether something has certainly been in Removed for this long.
    fn has_passed(&self, node: &Node, time: Duration) -> bool {
        let index = node.terms.removed_in;
        // Earlier releases recorded only the date.
        let is_due = |origin: &RemovalOrigin| {
            index > 0 || Timestamp::from_unix_nanos(origin.at).plus(time) <= self.wall
        };
        self.marks.age(index) >= time && node.origin.as_deref().is_some_and(is_due)
    }
}

impl Files {
    pub(crate) fn or_default(&self, seconds: Option<u64>) -> Duration {
        seconds.map_or_else(|| self.default_retention().time, Duration::from_secs)
    }

    fn default_retention(&self) -> DefaultRetention {
        *self.default_retention.get_or_init(|| self.service.metrics.default_retention())
    }

    /// How long entries removed from this place can be restored.
    pub fn keep(&self, place: &NodePath) -> Duration {
        self.or_default(place.keep())
    }

    pub(crate) fn check_keep(&self, what: &NodePath, seconds: Option<u64>) -> Result<()> {
        if !self.principal.manages(what.access()) {
            self.principal
                .check_admin("set how long files stay in Removed for a folder that is not their own")?;
        }
        if !what.node.is_folder() || seconds > Some(Retention::LONGEST.as_secs()) {
            return Err(Error::invalid(
                "the time in Removed can only be set on a folder, and can be at most 100 years",
            ));
        }
        Ok(())
    }

    /// A removed entry's retention: the value at its removal, or its folder's if that has since been raised.
    fn kept_for(&self, origin: &RemovalOrigin, node: &Node) -> Result<Duration> {
        let raised = self.raised_keep(origin, node)?.or(node.terms.retention.keep);
        Ok(self.or_default(raised).max(Duration::from_secs(node.terms.longest_keep.unwrap_or(0))))
    }

    /// The retention time of a removed entry's folder, if that is longer than the entry's.
    fn raised_keep(&self, origin: &RemovalOrigin, node: &Node) -> Result<Option<u64>> {
        let folder = self.tree.path_to(origin.folder)?.filter(|_| node.terms.keep.is_none());
        let keep = folder.and_then(|folder| match folder.area() {
            ROOT => Some(self.keep(&folder).as_secs()),
            _ => folder.keep().or(folder.top()?.terms.retention.keep),
        });
        Ok(keep.filter(|keep| Duration::from_secs(*keep) > self.or_default(node.terms.retention.keep)))
    }

    /// Records a raise, which moving the folder or shortening its time again would otherwise take back. If an
    /// entry's time is not known, the raise must not take its place.
    fn unrecorded_raise(
        &self,
        origin: &RemovalOrigin,
        node: &Node,
        knows_time: bool,
    ) -> Result<Option<EntrySetting>> {
        let Some(keep) = self.raised_keep(origin, node)? else { return Ok(None) };
        Ok(if knows_time {
            self.tree.speaks(version::PRIVATE_SUCCESSORS)?.then_some(EntrySetting::KeptFor(keep))
        } else {
            (Some(keep) > node.terms.longest_keep && self.tree.speaks(version::SOURCE_IDENTITIES)?)
                .then_some(EntrySetting::KeptAtLeast(keep))
        })
    }

    pub fn kept_until(&self, origin: &RemovalOrigin, node: &Node) -> Result<Timestamp> {
        Ok(Timestamp::from_unix_nanos(origin.at).plus(self.kept_for(origin, node)?))
    }

    pub(crate) async fn marks(&self, ages: &RemovalAges) -> Result<AgeMarks> {
        let longest =
            self.tree.area(ROOT)?.terms.longest_keep.max(self.tree.area(REMOVED)?.terms.longest_keep);
        self.ages(ages, MIN_EVICTION_AGE.max(self.or_default(None)).max(self.or_default(longest))).await
    }

    /// How long something that was removed from a folder may need to know where that folder was.
    fn longest_keep_in(&self, id: EntryId) -> Result<Duration> {
        let folder = self.tree.path_to(id)?.filter(|path| path.node.is_folder());
        Ok(Duration::from_secs(
            folder.and_then(|folder| folder.keep().max(folder.node.terms.longest_keep)).unwrap_or(0),
        ))
    }

    /// Forgets the moves and former attributes that no rewind could make use of any more.
    async fn expire_history(&self, now: &RetentionClock, batch: &mut OpBatch) -> Result<()> {
        let mut moves = runtime::unblocked(self.tree.moves());
        while let Some(moved) = moves.try_next().await? {
            // Expire by age even if the entry is gone, because a remnant may stand in for it.
            let age = now.marks.age(moved.index);
            if age >= self.or_default(moved.former.keep) && age >= self.longest_keep_in(moved.id)? {
                self.push(batch, vec![Op::ForgetMove { index: moved.index, id: moved.id }]).await?;
            }
        }
        let mut attributes = runtime::unblocked(self.tree.former_attributes());
        while let Some(record) = attributes.try_next().await? {
            if now.marks.age(record.index) >= self.or_default(record.former.keep) {
                self.push(batch, vec![Op::ForgetAttributes { id: record.id, index: record.index }]).await?;
            }
        }
        Ok(())
    }

    /// Whose share of a quota a removed entry counts towards, and that quota. None applies once its folder has moved
    /// to another top-level folder.
    fn quota_at(&self, origin: &RemovalOrigin, node: &Node) -> Result<Option<(QuotaShare, u64)>> {
        let folder = self.tree.path_to(origin.folder)?.filter(|folder| folder.area() == ROOT);
        let top =
            folder.as_ref().and_then(NodePath::top).and_then(|top| Some((top.id, top.as_folder()?.quota?)));
        let Some((top, quota)) = top else { return Ok(None) };
        let was_there =
            self.ancestors_at(origin.folder, origin.at)?.last().is_some_and(|then| then.id == top);
        Ok(was_there.then_some(((top, node.terms.placed.map(|placed| placed.actor)), quota)))
    }

    /// Whether a folder, or one above it, was moved after this log index.
    fn has_moved_since(&self, folder: EntryId, index: u64) -> Result<bool> {
        let Some(path) = self.tree.path_to(folder)? else { return Ok(true) };
        Ok(self
            .tree
            .moves_from(index + 1)
            .any(|moved| moved.map_or(true, |moved| path.nodes().any(|node| node.id == moved.id))))
    }

    /// Discards links that have ended, and removed things that are too old or too many.
    pub(crate) async fn expire(&self, ages: &RemovalAges) -> Result<()> {
        if self.tree.is_empty(REMOVED)? && self.tree.is_empty(LINKED)? && !self.tree.has_history()? {
            return Ok(());
        }
        let (default, began) = (self.default_retention(), self.tree.0.applied().index);
        let kept = if default.is_certain { default.versions as usize } else { usize::MAX };
        let now = RetentionClock {
            marks: self.marks(ages).await?,
            wall: self.service.local.confirmed_time().await?,
        };
        let mut batch = OpBatch::default();
        let mut links = self.visible(self.tree.list(LINKED));
        while let Some((_, link)) = links.try_next().await? {
            let date = link.link_expiry().unwrap_or_default();
            if link.expires.is_none_or(|end| end <= now.wall.unix_nanos())
                && !Timers(&self.service.local).is_running(TimerTarget::Link(link.id), date)?
            {
                self.push(&mut batch, ending(&link)).await?;
            }
        }
        if default.is_certain {
            self.expire_history(&now, &mut batch).await?;
        }
        let is_version = |origin: &RemovalOrigin, node: &Node| {
            origin.replaced
                && !node.terms.retention.is_protected
                && !node.terms.claim.is_unpinned()
                && !is_placeholder(origin, node)
        };
        let mut versions = VersionsByLine::new();
        // What each user has removed from a folder may take up as much space as its quota.
        let mut used = HashMap::<QuotaShare, u64>::new();
        let is_live = |id: EntryId| {
            self.tree.path_to(id).is_ok_and(|path| path.is_some_and(|path| path.area() == ROOT))
        };
        let is_counted = |node: &Node| {
            !node.terms.retention.is_protected
                && !node.terms.claim.is_unpinned()
                && !node.terms.remnant.as_ref().is_some_and(|remnant| is_live(remnant.of))
        };
        let mut removed = self.removed();
        while let Some((origin, node)) = removed.try_next().await? {
            if let Some((folder, _)) = self.quota_at(&origin, &node)?.filter(|_| is_counted(&node)) {
                *used.entry(folder).or_default() += node.size;
            }
            if is_version(&origin, &node) {
                versions.entry(node.line).or_default().push((node.terms.removed_in, origin.at, node.id));
            }
        }
        let tree = self.tree.clone();
        let surplus = runtime::unblock(move || surplus_versions(&tree, versions, kept)).await?;
        let mut removed = self.set_aside(REMOVED, AccessLevel::Read);
        while let Some((origin, node)) = removed.try_next().await? {
            let is_surplus = surplus.contains(&node.id)
                || kept == 0 && is_placeholder(&origin, &node) && !node.terms.retention.is_protected;
            let quota =
                if used.is_empty() || !is_counted(&node) { None } else { self.quota_at(&origin, &node)? };
            let is_over_quota = quota.is_some_and(|(folder, quota)| used.get(&folder) > Some(&quota))
                && now.has_passed(&node, MIN_EVICTION_AGE)
                // Its folder may have been moved under this quota since the moves were read.
                && !self.has_moved_since(origin.folder, began)?;
            let knows_time = default.is_certain || node.terms.retention.keep.is_some();
            let is_too_old = knows_time && now.has_passed(&node, self.kept_for(&origin, &node)?);
            // The entry was removed by a board whose clock was unset. Stamp it with the current time.
            if origin.at < EARLIEST_REMOVAL && crate::now() >= EARLIEST_REMOVAL {
                self.push(&mut batch, vec![Op::Remove { what: node.expected(), replaced: origin.replaced }])
                    .await?;
            } else if (is_surplus || is_over_quota || is_too_old)
                && self.is_dispensable(&origin, &node).await?
            {
                if let Some(used) = quota.and_then(|(folder, _)| used.get_mut(&folder)) {
                    *used = used.saturating_sub(node.size);
                }
                self.push(&mut batch, vec![Op::Discard(node.expected())]).await?;
            } else if let Some(raise) = self.unrecorded_raise(&origin, &node, knows_time)? {
                self.push(&mut batch, vec![Op::Set(node.id, raise)]).await?;
            }
        }
        self.commit(batch.take()).await
    }

    /// An older version stays until what replaced it has its copies.
    pub(crate) async fn is_dispensable(&self, origin: &RemovalOrigin, node: &Node) -> Result<bool> {
        for claim in self.claims_for(node)? {
            if claim.is_hidden_in(&self.tree)? {
                return Ok(false);
            }
        }
        match self.tree.child(origin.folder, &Name::new(&node.name)?.key)?.filter(|_| origin.replaced) {
            Some(current) => Ok(self.replica_summary(&current).await?.status == RequestStatus::Pinned),
            None => Ok(true),
        }
    }
}
