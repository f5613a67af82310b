//! What the leader does for the tree by itself. It reads what is due from the state, so a new leader carries on.

use super::ages::Ages;
use super::retention::Pressure;
use super::Files;
use crate::Cluster;
use futures::future::BoxFuture;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_state::tree::{Lookup as _, Node, Op, Viewer, STAGED};
use std::time::{Duration, Instant};

/// Between two looks for work that somebody may be waiting for.
const TICK: Duration = Duration::from_secs(1);
/// Between two looks at how full the boards are, at most.
const MEASURE: Duration = Duration::from_secs(30);
/// A task rests this many times as long as it worked, but no longer than [`LONGEST_REST`] of its pauses.
const REST: u32 = 4;
const LONGEST_REST: u32 = 100;
/// A staged folder that has not changed for this long was left by a board that died.
const ABANDONED: Duration = Duration::from_secs(3_600);

type Task<S> = for<'a> fn(&'a Files, &'a mut S) -> BoxFuture<'a, Result<()>>;

pub(crate) fn tasks(cluster: &Cluster) -> [smol::Task<()>; 7] {
    let interval = cluster.inner.settings.state_sync_interval;
    let ages = Ages::default();
    [
        repeat(cluster, TICK, "update the file tree", (), |files, ()| {
            Box::pin(async {
                files.purge().await?;
                files.review().await?;
                files.make_homes().await
            })
        }),
        // It spends its time waiting for the holders, which calls for no rest.
        repeat_resting(cluster, TICK, 0, "release the pin of a folder", 0, |files, seen| {
            Box::pin(files.settle_bundles(seen))
        }),
        repeat(cluster, TICK, "turn named pins into files", 0, |files, failures| {
            Box::pin(files.upgrade(failures))
        }),
        repeat(cluster, TICK, "convert share links", (), |files, ()| Box::pin(files.convert_links())),
        repeat(cluster, interval, "delete expired files", ages.clone(), |files, ages| {
            Box::pin(files.expire(ages))
        }),
        repeat(
            cluster,
            interval.min(MEASURE),
            "make room",
            (ages, Pressure::new()),
            |files, (ages, pressure)| Box::pin(files.make_room(ages, pressure)),
        ),
        repeat(cluster, ABANDONED, "clean up after uploads", Vec::new(), |files, seen| {
            Box::pin(files.drop_abandoned(seen))
        }),
    ]
}

/// Runs a task again and again while this peer leads. `memory` is what it remembers between runs.
fn repeat<S: Send + 'static>(
    cluster: &Cluster,
    pause: Duration,
    what: &'static str,
    memory: S,
    task: Task<S>,
) -> smol::Task<()> {
    repeat_resting(cluster, pause, REST, what, memory, task)
}

/// The same for a task that rests `rest_factor` times as long as it has run.
fn repeat_resting<S: Send + 'static>(
    cluster: &Cluster,
    pause: Duration,
    rest_factor: u32,
    what: &'static str,
    mut memory: S,
    task: Task<S>,
) -> smol::Task<()> {
    let files = cluster.files(Viewer::Board);
    runtime::spawn(async move {
        let mut rest = pause;
        let mut has_failed = false;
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
            rest = (began.elapsed() * rest_factor).clamp(pause, pause.saturating_mul(LONGEST_REST));
        }
    })
}

impl Files {
    /// Discards the staged folders that are as they were at the last look.
    async fn drop_abandoned(&self, before: &mut Vec<Node>) -> Result<()> {
        let staged = self.tree.children(STAGED, b"", pinfold_state::Command::MAX_BATCH)?;
        let ops =
            staged.iter().filter(|node| before.contains(node)).map(|node| Op::Discard(node.seen())).collect();
        *before = staged;
        self.commit(ops).await
    }
}
