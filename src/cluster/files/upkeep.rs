//! What the leader does for the tree by itself. It reads what is due from the state, so a new leader carries on.

use super::Files;
use crate::clock::Timestamp;
use crate::cluster::{Cluster, RequestStatus, StoreOf};
use crate::error::Result;
use crate::input::path::Name;
use crate::runtime;
use crate::state::tree::{
    Batch, Id, Lookup as _, Node, Note, Op, Origin, Seen, Viewer, LINKED, REMOVED, STAGED,
};
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Between two looks for work that somebody may be waiting for.
const TICK: Duration = Duration::from_secs(1);
/// Between two looks at how full the boards are, at most.
const MEASURE: Duration = Duration::from_secs(30);
/// A task rests this many times as long as it worked, but no longer than [`LONGEST_REST`].
const REST: u32 = 4;
const LONGEST_REST: Duration = Duration::from_secs(300);
/// A staged folder that has not changed for this long was left by a board that died.
const ABANDONED: Duration = Duration::from_secs(3_600);
/// When a store is fuller than the first percentage, removed files go until it is at the second.
const LOW: [u64; 2] = [95, 90];
/// How long people are told about that, seconds.
const TOLD: i64 = 24 * 3_600;
/// Nothing was removed from a tree before November 2026; nanoseconds since 1970.
const PLAUSIBLE: i64 = 1_793_491_200_000_000_000;

type Task<S> = for<'a> fn(&'a Files, &'a mut S) -> BoxFuture<'a, Result<()>>;

pub(in crate::cluster) fn tasks(cluster: &Cluster) -> [smol::Task<()>; 5] {
    let interval = cluster.inner.settings.state_sync_interval;
    [
        repeat(cluster, TICK, "update the file tree", |files, ()| {
            Box::pin(async {
                files.purge().await?;
                files.review().await?;
                files.make_homes().await
            })
        }),
        repeat(cluster, TICK, "turn named pins into files", |files, failures| {
            Box::pin(files.upgrade(failures))
        }),
        repeat(cluster, interval, "delete expired files", |files, ()| Box::pin(files.expire())),
        repeat(cluster, interval.min(MEASURE), "make room", |files, ()| Box::pin(files.make_room())),
        repeat(cluster, ABANDONED, "clean up after uploads", |files, seen| {
            Box::pin(files.drop_abandoned(seen))
        }),
    ]
}

/// Runs a task again and again while this peer leads. `S` is what it remembers between runs.
fn repeat<S: Default + Send + 'static>(
    cluster: &Cluster,
    pause: Duration,
    what: &'static str,
    task: Task<S>,
) -> smol::Task<()> {
    let files = cluster.files(Viewer::Board);
    runtime::spawn(async move {
        let (mut memory, mut rest, mut has_failed) = (S::default(), pause, false);
        loop {
            runtime::doze(rest).await;
            let (cluster, began) = (&files.cluster, Instant::now());
            if cluster.leads() && cluster.has_tree() && !cluster.is_witness() {
                let done = task(&files, &mut memory).await;
                if let (Err(error), false) = (&done, has_failed) {
                    log::warn!(target: "cluster", "cannot {what}, will try again: {error}");
                }
                has_failed = done.is_err();
            }
            rest = pause.max(LONGEST_REST.min(began.elapsed() * REST));
        }
    })
}

impl Cluster {
    /// Whether removed files were recently deleted early to make room.
    pub(in crate::cluster) fn was_squeezed(&self) -> Result<bool> {
        let at = self.tree().note(Note::Squeezed)?.and_then(|at| at.try_into().ok()).map(i64::from_be_bytes);
        Ok(at.is_some_and(|at| Timestamp::now().secs.saturating_sub(at) < TOLD))
    }
}

impl Files {
    /// Discards links that have ended, and removed things that are too old or too many.
    async fn expire(&self) -> Result<()> {
        if self.tree.is_empty(REMOVED)? && self.tree.is_empty(LINKED)? {
            return Ok(());
        }
        let (now, mut batch) = (self.cluster.time().await, Batch::default());
        let mut links = self.visible(self.tree.list(LINKED));
        while let Some((_, link)) = links.try_next().await? {
            if link.expires.is_none_or(|end| end <= now.unix_nanos()) {
                self.push(&mut batch, vec![Op::Discard(link.seen())]).await?;
            }
        }
        let (mut versions, mut removed) = (HashMap::<Id, u32>::new(), self.removed());
        while let Some((origin, node)) = removed.try_next().await? {
            if origin.replaced {
                *versions.entry(node.line).or_default() += 1;
            }
        }
        let mut removed = self.removed();
        while let Some((origin, node)) = removed.try_next().await? {
            let left = versions.get_mut(&node.line).filter(|_| origin.replaced);
            let is_surplus = left.is_some_and(|left| {
                std::mem::replace(left, left.saturating_sub(1)) > self.cluster.inner.settings.versions_kept
            });
            // A board whose clock was not set removed it. Its time starts now.
            if origin.at < PLAUSIBLE && super::now() >= PLAUSIBLE {
                self.push(&mut batch, vec![Op::Remove { what: node.seen(), replaced: origin.replaced }])
                    .await?;
            } else if (is_surplus || self.kept_until(&origin) <= now)
                && self.is_dispensable(&origin, &node).await?
            {
                self.push(&mut batch, vec![Op::Discard(node.seen())]).await?;
            }
        }
        self.commit(batch.take()).await
    }

    /// An older version stays until what replaced it has its copies.
    async fn is_dispensable(&self, origin: &Origin, node: &Node) -> Result<bool> {
        match self.tree.child(origin.folder, &Name::new(&node.name)?.key)?.filter(|_| origin.replaced) {
            Some(current) => Ok(self.stand(&current).await?.standing == RequestStatus::Pinned),
            None => Ok(true),
        }
    }

    async fn make_room(&self) -> Result<()> {
        if self.tree.area(REMOVED)?.size == 0 || self.sacrifices().await?.is_empty() {
            return Ok(());
        }
        // Garbage may be all that is in the way.
        self.cluster.gc_stream().count().await;
        let (oldest, mut batch) = (self.sacrifices().await?, Batch::default());
        if oldest.is_empty() {
            return Ok(());
        }
        log::warn!(target: "cluster", "a board is nearly full: deleting the oldest removed files early ({})", oldest.len());
        let (from, to) =
            (self.tree.note(Note::Squeezed)?, Some(Timestamp::now().secs.to_be_bytes().to_vec()));
        batch.push([Op::Note { note: Note::Squeezed, from, to }]);
        for what in oldest {
            self.push(&mut batch, vec![Op::Discard(what)]).await?;
        }
        self.commit(batch.take()).await?;
        self.purge().await?;
        self.review().await?;
        self.cluster.gc_stream().count().await;
        Ok(())
    }

    /// The oldest removed things on a board that is nearly full, as many as it takes.
    async fn sacrifices(&self) -> Result<Vec<Seen>> {
        let is_low = |store: &StoreOf| store.limit > 0 && store.used >= store.limit / 100 * LOW[0];
        let mut found = Vec::new();
        for store in self.cluster.stores().await.into_iter().filter(is_low) {
            let Some(board) = store.peer.parse().ok().filter(|_| found.is_empty()) else { continue };
            let (mut excess, mut removed) = (store.used - store.limit / 100 * LOW[1], self.removed());
            while let Some((origin, node)) = removed.try_next().await?.filter(|_| excess > 0) {
                let is_there = self.pins_of(&node)?.iter().any(|pin| pin.is_allocated_to(&board));
                if is_there && node.size > 0 && self.is_dispensable(&origin, &node).await? {
                    excess = excess.saturating_sub(node.size);
                    found.push(node.seen());
                }
            }
        }
        Ok(found)
    }

    /// Discards the staged folders that are as they were at the last look.
    async fn drop_abandoned(&self, before: &mut Vec<Node>) -> Result<()> {
        let staged = self.tree.children(STAGED, b"", crate::state::Command::MAX_BATCH)?;
        let ops =
            staged.iter().filter(|node| before.contains(node)).map(|node| Op::Discard(node.seen())).collect();
        *before = staged;
        self.commit(ops).await
    }
}
