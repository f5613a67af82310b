//! Long jobs that a user starts: emptying a peer, and rebalancing. The leader runs them, and any peer can
//! follow them.
//!
//! The contacted peer calls the leader, which may be itself, and relays its progress. Only the leader decides
//! about copies. If the leader changes, the contacted peer calls the new one, which resumes from the
//! replicated state. If the client disconnects, the call is dropped and the leader stops; its next pass
//! finishes or undoes half-done moves.

use super::{RepinState, CALL_TIMEOUT};
use crate::placement::PlacementService;
use crate::rpc::Handlers;
use async_channel::Sender;
use futures::stream::BoxStream;
use futures::StreamExt;
use libp2p::PeerId;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_net::rpc::{Method, ResponseSink, StreamOf};
use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Runs a job and streams its progress. Only the leader accepts it.
const JOB: Method<MoveJob, StreamOf<MoveProgress>> = Method::of_holders("cluster.job", CALL_TIMEOUT);
/// How long to wait for a reachable leader before giving up on a job.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay between attempts to reach the leader.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A job reports progress at least this often, as a keep-alive and to detect a disconnected client.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A job ends after this long without progress. A running fetch counts as progress, because its tracker
/// detects stalls itself (`pin_timeout`).
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How many progress reports are buffered for a slow reader.
const PROGRESS_BUFFER: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MoveProgress {
    /// Pins that have (or had) to move.
    pub total: u64,
    pub moved: u64,
    /// Pins that their new holders are fetching or verifying.
    pub coming: u64,
    /// Pins that their new holders have failed to fetch so far.
    pub failed: u64,
    /// Pins that no other peer can hold.
    pub short: u64,
    /// Whether this is the final report.
    pub done: bool,
    pub message: String,
    /// The copies on each peer; only for a rebalance.
    pub peers: Vec<PeerShare>,
}

impl MoveProgress {
    /// Pins that have not moved.
    pub fn left(&self) -> u64 {
        self.total.saturating_sub(self.moved)
    }
}

/// The copies of one peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PeerShare {
    pub peer: String,
    pub peername: String,
    pub before: u64,
    pub after: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum MoveJob {
    /// Empty this peer (its id's bytes).
    Vacate(Vec<u8>),
    /// Even out the copies, or only report the plan.
    Rebalance { dry_run: bool },
}

/// Marks a peer to be emptied until this guard is dropped.
struct VacateGuard<'a> {
    shared: &'a RepinState,
    peer: PeerId,
}

impl<'a> VacateGuard<'a> {
    fn begin(shared: &'a RepinState, peer: PeerId) -> Self {
        *shared.vacating.lock().entry(peer).or_default() += 1;
        shared.wake();
        VacateGuard { shared, peer }
    }
}

impl Drop for VacateGuard<'_> {
    fn drop(&mut self) {
        let mut vacating = self.shared.vacating.lock();
        if let Some(count) = vacating.get_mut(&self.peer) {
            *count -= 1;
            if *count == 0 {
                vacating.remove(&self.peer);
            }
        }
        drop(vacating);
        self.shared.wake();
    }
}

/// Streams the progress reports of `run`, followed by its result. Dropping the stream cancels it.
pub fn progress_of<F>(run: impl FnOnce(Sender<MoveProgress>) -> F) -> BoxStream<'static, Result<MoveProgress>>
where
    F: std::future::Future<Output = Result<MoveProgress>> + Send + 'static,
{
    let (sender, updates) = async_channel::bounded(PROGRESS_BUFFER);
    let work = runtime::spawn(run(sender));
    let last = futures::stream::once(work);
    updates.map(Ok).chain(last).boxed()
}

impl PlacementService {
    /// Moves every pin off a peer, running or dead. Its copies are dropped only when the guard agrees; the
    /// new holders of a dead peer's pins fetch them from any other holder.
    ///
    /// Returns when nothing more can be moved. [`MoveProgress::left`] then counts the pins that no other peer
    /// can hold, or that made no progress for a minute. The peer can still get new pins while it is a member
    /// and not [drained](PlacementService::drain). Progress goes to `sender`, and closing that channel ends
    /// the job early.
    #[boxed]
    pub async fn vacate(&self, peer: PeerId, sender: Option<Sender<MoveProgress>>) -> Result<MoveProgress> {
        self.follow(&MoveJob::Vacate(peer.to_bytes()), sender.as_ref()).await
    }

    /// Runs a job on the leader and relays its progress, retrying when the leader changes.
    pub(super) async fn follow(
        &self,
        job: &MoveJob,
        sender: Option<&Sender<MoveProgress>>,
    ) -> Result<MoveProgress> {
        let mut last_heard = Instant::now();
        loop {
            let failure = match self.follow_one_leader(job, sender, &mut last_heard).await {
                Ok(last) => {
                    // Catch up, so that the caller sees the moves on this peer too. They are committed even
                    // if that fails.
                    if let Err(error) = self.local.catch_up().await {
                        log::warn!(target: "cluster", "the pins have moved, but this peer may show their old places \
                            for a while: {error}");
                    }
                    return Ok(last);
                }
                Err(error) => error,
            };
            let again = matches!(
                failure.kind(),
                Kind::NotLeader | Kind::Unavailable | Kind::Timeout | Kind::Io | Kind::Cancelled
            );
            if sender.is_some_and(Sender::is_closed) || !again || last_heard.elapsed() >= LEADER_TIMEOUT {
                return Err(failure);
            }
            log::info!(target: "cluster", "asking the leader again: {failure}");
            runtime::sleep(RETRY_DELAY).await;
        }
    }

    async fn follow_one_leader(
        &self,
        job: &MoveJob,
        sender: Option<&Sender<MoveProgress>>,
        last_heard: &mut Instant,
    ) -> Result<MoveProgress> {
        let leader = self.local.consensus.wait_leader(CALL_TIMEOUT).await?;
        let mut updates = self.local.rpc.each(leader.peer_id, &JOB, job).await?;
        let mut last = None;
        while let Some(progress) = updates.next().await? {
            *last_heard = Instant::now();
            if progress.done {
                last = Some(progress);
            } else if let Some(sender) = sender {
                let gone = |_| Error::cancelled("the caller is gone");
                sender.send(progress).await.map_err(gone)?;
            }
        }
        last.ok_or_else(|| Error::unavailable("the leader stopped without a final answer"))
    }

    /// Empties a peer; the leader's side. The passes do the work.
    async fn empty(&self, peer: PeerId, sender: &Sender<MoveProgress>) -> Result<MoveProgress> {
        self.local.can_reallocate()?;
        let shared = &self.repin;
        let earlier = shared.begun.load(Ordering::SeqCst);
        let before = shared.moved.lock().get(&peer).copied().unwrap_or(0);
        let _mark = VacateGuard::begin(shared, peer);
        let mut progress = MoveProgress::default();
        let mut fewest = u64::MAX;
        let mut moving = Instant::now();
        loop {
            let watch = shared.watch();
            if !self.local.leads() {
                return Err(Error::not_leader("another peer is now the leader"));
            }
            let report = shared.report.lock().clone();
            // A pass that began before this job did not know that the peer is to be emptied.
            let left = report.left.get(&peer).filter(|_| report.pass > earlier).copied();
            if let Some(left) = left {
                progress.moved = left.moved.saturating_sub(before);
                progress.total = progress.moved + left.pins;
                progress.coming = left.coming + left.verifying;
                progress.failed = left.failed;
                progress.short = left.short;
                if left.pins < fewest || progress.coming > 0 {
                    (fewest, moving) = (left.pins.min(fewest), Instant::now());
                }
                if left.pins == 0 || left.pins == left.short || moving.elapsed() >= STALL_TIMEOUT {
                    progress.done = true;
                    progress.message = final_message(&progress);
                    return Ok(progress);
                }
            } else if moving.elapsed() >= LEADER_TIMEOUT {
                return Err(Error::timeout("checking the pins took too long, see the leader's log"));
            }
            progress.message = so_far(&progress, left.map_or(0, |left| left.verifying));
            sender.send(progress.clone()).await.map_err(|_| Error::cancelled("the caller is gone"))?;
            let changed = async {
                let _ = watch.recv().await;
            };
            smol::future::or(changed, runtime::sleep(REPORT_INTERVAL)).await;
        }
    }
}

/// `verifying`: how many of the coming pins are being verified.
pub(super) fn so_far(progress: &MoveProgress, verifying: u64) -> String {
    let MoveProgress { total, moved, coming, failed, short, .. } = progress;
    if *total == 0 {
        return "checking the pins".into();
    }
    let mut words = format!("{moved} of {total} pins moved");
    for (count, what) in [
        (&coming.saturating_sub(verifying), "being copied"),
        (&verifying, "being verified"),
        (failed, "could not be copied yet"),
        (short, "that no other peer can hold"),
    ] {
        if *count > 0 {
            words.push_str(&format!(", {count} {what}"));
        }
    }
    words
}

fn final_message(progress: &MoveProgress) -> String {
    match progress.left() {
        0 => format!("{} pins moved, nothing is left", progress.total),
        left if left == progress.short => format!(
            "{} pins moved; {left} stay, because no other peer can hold them: add a peer, or lower their replication_factor_min",
            progress.moved
        ),
        left => format!(
            "{} pins moved; {left} stay for now, because their new holders have no intact copy yet (see `status --filter error`, and unpin what no board has in full)",
            progress.moved
        ),
    }
}

pub(super) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.each(&JOB, |service, job, out| Box::pin(work(service, job, out)));
}

async fn work(
    service: &PlacementService,
    job: MoveJob,
    mut out: ResponseSink<'_, MoveProgress>,
) -> Result<()> {
    // A witness is about to hand over leadership, and its successor would refuse the remaining moves.
    if !service.local.leads() || service.local.is_witness() {
        return Err(Error::not_leader("this peer is not the leader"));
    }
    let (sender, updates) = async_channel::bounded(PROGRESS_BUFFER);
    let work = async {
        let last = match job {
            MoveJob::Vacate(peer) => {
                let peer = PeerId::from_bytes(&peer)
                    .map_err(|e| Error::invalid(format!("a peer asks to drain an invalid peer id: {e}")))?;
                service.empty(peer, &sender).await
            }
            MoveJob::Rebalance { dry_run } => service.even_out(dry_run, &sender).await,
        };
        // Closing the channel ends `pass_on`.
        drop(sender);
        last
    };
    let pass_on = async {
        while let Ok(progress) = updates.recv().await {
            out.send_now(&progress).await?;
        }
        Ok::<_, Error>(())
    };
    let (last, passed_on) = futures::join!(work, pass_on);
    passed_on?;
    out.send(&last?).await
}
