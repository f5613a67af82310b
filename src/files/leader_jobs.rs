//! The leader's background jobs for the file tree. Pending work is read from the state, so a new leader
//! resumes it.

use super::pins::search_schedule::SearchSchedule;
use super::pins::split::PruningRetry;
use super::removed::ages::RemovalAges;
use super::removed::full_board::SpacePressure;
use super::{FileService, Files};
use async_trait::async_trait;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_peer::principal::Principal;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::{Lookup as _, Node, Op, STAGED};
use smol::Task;
use std::sync::Arc;
use std::time::Duration;

/// Polling interval for work that a user may be waiting for.
const TICK: Duration = Duration::from_secs(1);
/// Maximum interval between checks of the boards' free space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// A job rests this many times as long as it worked, up to [`LONGEST_REST`] times its normal pause.
const REST: u32 = 4;
const LONGEST_REST: u32 = 100;
/// A staged folder that has not changed for this long was left by a board that died.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);

/// One of the leader's jobs, with what it remembers between rounds.
enum LeaderJob {
    Update { shared_everything: bool },
    CheckClaims,
    SplitPins { seen: u64 },
    RetryPruning(PruningRetry),
    ConvertPins { failures: u32 },
    ConvertLinks,
    SettleScopes(SearchSchedule),
    Expire(RemovalAges),
    MakeRoom(RemovalAges, SpacePressure),
    DropAbandoned(Vec<Node>),
}

impl LeaderJob {
    /// The worker's name, and the action to name in the log if it fails.
    fn labels(&self) -> (&'static str, &'static str) {
        match self {
            LeaderJob::Update { .. } => ("tree-update", "update the file tree"),
            LeaderJob::CheckClaims => ("tree-check-claims", "check the claims of files"),
            LeaderJob::SplitPins { .. } => ("tree-split-pins", "release the pin of a folder"),
            LeaderJob::RetryPruning(_) => ("tree-retry-pruning", "free the deleted files of a folder"),
            LeaderJob::ConvertPins { .. } => ("tree-convert-pins", "turn named pins into files"),
            LeaderJob::ConvertLinks => ("tree-convert-links", "convert share links"),
            LeaderJob::SettleScopes(_) => ("tree-upper-pins", "tell what an upper pin may show"),
            LeaderJob::Expire(_) => ("tree-expiry", "delete expired files"),
            LeaderJob::MakeRoom(..) => ("tree-make-room", "make room"),
            LeaderJob::DropAbandoned(_) => ("tree-abandoned-uploads", "clean up after uploads"),
        }
    }

    async fn run(&mut self, files: &Files) -> Result<()> {
        match self {
            LeaderJob::Update { shared_everything } => {
                files.purge().await?;
                files.review_once_shared(shared_everything).await?;
                Box::pin(files.review()).await?;
                files.make_homes().await
            }
            LeaderJob::CheckClaims => Box::pin(files.check_claims()).await,
            LeaderJob::SplitPins { seen } => Box::pin(files.settle_bundles(seen)).await,
            LeaderJob::RetryPruning(retry) => files.retry_pruning(retry).await,
            LeaderJob::ConvertPins { failures } => Box::pin(files.upgrade(failures)).await,
            LeaderJob::ConvertLinks => Box::pin(files.convert_links()).await,
            LeaderJob::SettleScopes(schedule) => files.settle_scopes(schedule).await,
            LeaderJob::Expire(ages) => files.expire_restores().await.and(Box::pin(files.expire(ages)).await),
            LeaderJob::MakeRoom(ages, pressure) => Box::pin(files.make_room(ages, pressure)).await,
            LeaderJob::DropAbandoned(seen) => files.drop_abandoned(seen).await,
        }
    }
}

/// Runs a job again and again while this peer leads.
struct LeaderWorker {
    service: Arc<FileService>,
    job: LeaderJob,
    pause: Duration,
    is_failing: bool,
}

pub(super) fn start(service: &Arc<FileService>) -> Vec<Task<()>> {
    let interval = service.local.settings.state_sync_interval;
    let ages = RemovalAges::default();
    let jobs = [
        (LeaderJob::Update { shared_everything: false }, TICK),
        (LeaderJob::CheckClaims, TICK),
        (LeaderJob::SplitPins { seen: 0 }, TICK),
        (LeaderJob::RetryPruning(PruningRetry::default()), interval),
        (LeaderJob::ConvertPins { failures: 0 }, TICK),
        (LeaderJob::ConvertLinks, TICK),
        (LeaderJob::SettleScopes(SearchSchedule::default()), TICK),
        (LeaderJob::Expire(ages.clone()), interval),
        (LeaderJob::MakeRoom(ages, SpacePressure::new()), interval.min(SPACE_CHECK_INTERVAL)),
        (LeaderJob::DropAbandoned(Vec::new()), ABANDONED_AFTER),
    ];
    let upkeep = |(job, pause)| LeaderWorker { service: service.clone(), job, pause, is_failing: false };
    jobs.into_iter().map(|job| service.local.workers.start(upkeep(job))).collect()
}

#[async_trait]
impl Worker for LeaderWorker {
    fn name(&self) -> String {
        self.job.labels().0.into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        // Splitting mostly waits for the holders, so it needs no extra rest.
        let worked = last.filter(|_| !matches!(self.job, LeaderJob::SplitPins { .. }));
        let rest = worked.map_or(Duration::ZERO, |last| last.took * REST);
        runtime::sleep_approximately(rest.clamp(self.pause, self.pause.saturating_mul(LONGEST_REST))).await;
    }

    async fn work(&mut self) -> Result<()> {
        let local = &self.service.local;
        if !local.leads() || !local.has_tree() || local.is_witness() {
            return Ok(());
        }
        // A view caches the moves and the boards' settings, so each round needs its own.
        let files = Files { is_background: true, ..self.service.view(Principal::board()) };
        let done = self.job.run(&files).await;
        let was_failing = std::mem::replace(&mut self.is_failing, done.is_err());
        done.inspect_err(|error| {
            if !was_failing {
                log::warn!(target: "cluster", "cannot {}, will try again: {error}", self.job.labels().1);
            }
        })
    }
}

impl Files {
    /// Discards the staged folders that have not changed since the previous round.
    async fn drop_abandoned(&self, before: &mut Vec<Node>) -> Result<()> {
        let mut staged = self.tree.children(STAGED, b"", pinfold_state::Command::MAX_BATCH)?;
        let working_data = self.tree.working_data()?;
        staged.retain(|node| !working_data.contains(&node.id));
        let ops = staged
            .iter()
            .filter(|node| before.contains(node))
            .map(|node| Op::Discard(node.expected()))
            .collect();
        *before = staged;
        self.commit(ops).await
    }
}
