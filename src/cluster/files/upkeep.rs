//! What the leader does for the tree by itself. It reads what is due from the state, so a new leader carries on.

use super::ages::Ages;
use super::full_board::Pressure;
use super::{FileService, Files};
use crate::Principal;
use async_trait::async_trait;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_state::tree::{Lookup as _, Node, Op, STAGED};
use smol::Task;
use std::sync::Arc;
use std::time::Duration;

/// Between two looks for work that somebody may be waiting for.
const TICK: Duration = Duration::from_secs(1);
/// Between two looks at how full the boards are, at most.
const MEASURE: Duration = Duration::from_secs(30);
/// A task rests this many times as long as it worked, but no longer than [`LONGEST_REST`] of its pauses.
const REST: u32 = 4;
const LONGEST_REST: u32 = 100;
/// A staged folder that has not changed for this long was left by a board that died.
const ABANDONED: Duration = Duration::from_secs(3_600);

/// One of the leader's jobs, with what it remembers between rounds.
enum Job {
    Update,
    CheckClaims,
    SplitPins { seen: u64 },
    ConvertPins { failures: u32 },
    ConvertLinks,
    Expire(Ages),
    MakeRoom(Ages, Pressure),
    DropAbandoned(Vec<Node>),
}

impl Job {
    /// The worker's name, and what the log says that it cannot do.
    fn labels(&self) -> (&'static str, &'static str) {
        match self {
            Job::Update => ("tree-update", "update the file tree"),
            Job::CheckClaims => ("tree-check-claims", "check the claims of files"),
            Job::SplitPins { .. } => ("tree-split-pins", "release the pin of a folder"),
            Job::ConvertPins { .. } => ("tree-convert-pins", "turn named pins into files"),
            Job::ConvertLinks => ("tree-convert-links", "convert share links"),
            Job::Expire(_) => ("tree-expiry", "delete expired files"),
            Job::MakeRoom(..) => ("tree-make-room", "make room"),
            Job::DropAbandoned(_) => ("tree-abandoned-uploads", "clean up after uploads"),
        }
    }

    async fn run(&mut self, files: &Files) -> Result<()> {
        match self {
            Job::Update => {
                files.purge().await?;
                Box::pin(files.review()).await?;
                Box::pin(files.make_homes()).await
            }
            Job::CheckClaims => Box::pin(files.check_claims()).await,
            Job::SplitPins { seen } => Box::pin(files.settle_bundles(seen)).await,
            Job::ConvertPins { failures } => Box::pin(files.upgrade(failures)).await,
            Job::ConvertLinks => Box::pin(files.convert_links()).await,
            Job::Expire(ages) => Box::pin(files.expire(ages)).await,
            Job::MakeRoom(ages, pressure) => Box::pin(files.make_room(ages, pressure)).await,
            Job::DropAbandoned(seen) => files.drop_abandoned(seen).await,
        }
    }
}

/// Runs a job again and again while this peer leads.
struct Upkeep {
    files: Files,
    job: Job,
    pause: Duration,
    is_failing: bool,
}

pub(super) fn start(service: &Arc<FileService>) -> Vec<Task<()>> {
    let interval = service.local.settings.state_sync_interval;
    let ages = Ages::default();
    let jobs = [
        (Job::Update, TICK),
        (Job::CheckClaims, TICK),
        (Job::SplitPins { seen: 0 }, TICK),
        (Job::ConvertPins { failures: 0 }, TICK),
        (Job::ConvertLinks, TICK),
        (Job::Expire(ages.clone()), interval),
        (Job::MakeRoom(ages, Pressure::new()), interval.min(MEASURE)),
        (Job::DropAbandoned(Vec::new()), ABANDONED),
    ];
    let upkeep =
        |(job, pause)| Upkeep { files: service.view(Principal::board()), job, pause, is_failing: false };
    jobs.into_iter().map(|job| service.local.workers.start(upkeep(job))).collect()
}

#[async_trait]
impl Worker for Upkeep {
    fn name(&self) -> String {
        self.job.labels().0.into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        // Splitting spends its time waiting for the holders, which calls for no rest.
        let worked = last.filter(|_| !matches!(self.job, Job::SplitPins { .. }));
        let rest = worked.map_or(Duration::ZERO, |last| last.took * REST);
        runtime::doze(rest.clamp(self.pause, self.pause.saturating_mul(LONGEST_REST))).await;
    }

    async fn work(&mut self) -> Result<()> {
        let local = &self.files.service.local;
        if !local.leads() || !local.has_tree() || local.is_witness() {
            return Ok(());
        }
        let done = self.job.run(&self.files).await;
        let was_failing = std::mem::replace(&mut self.is_failing, done.is_err());
        done.inspect_err(|error| {
            if !was_failing {
                log::warn!(target: "cluster", "cannot {}, will try again: {error}", self.job.labels().1);
            }
        })
    }
}

impl Files {
    /// Discards the staged folders that are as they were at the last look.
    async fn drop_abandoned(&self, before: &mut Vec<Node>) -> Result<()> {
        let staged = self.tree.children(STAGED, b"", pinfold_state::Command::MAX_BATCH)?;
        let ops = staged
            .iter()
            .filter(|node| before.contains(node))
            .map(|node| Op::Discard(node.expected()))
            .collect();
        *before = staged;
        self.commit(ops).await
    }
}
