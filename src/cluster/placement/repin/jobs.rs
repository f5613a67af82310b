//! What a person asks for and takes a while: emptying a peer, rebalancing. Run by the leader, followed from anywhere.
//!
//! The contacted peer calls the leader (itself included) and passes on what it tells. The leader has everything at
//! hand that the work needs, and nothing else decides about copies; should another peer lead in the middle, the
//! contacted peer calls that one, which finds in the state how far it has come. Whoever asked may go away: the
//! call is given up, the leader stops, and what is half done is finished or undone by its next pass.

use super::{RepinState, CALL};
use crate::placement::PlacementService;
use crate::rpc::Handlers;
use async_channel::Sender;
use futures::stream::BoxStream;
use futures::StreamExt;
use libp2p::PeerId;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_net::rpc::{Method, ResponseSink, StreamOf};
use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Do this, and tell how it goes. Answered by the leader only.
const JOB: Method<MoveJob, StreamOf<MoveProgress>> = Method::of_holders("cluster.job", CALL);
/// How long there may be no leader, or none that answers, before a job that is followed is given up.
const LEADERLESS: Duration = Duration::from_secs(60);
/// Between two attempts to reach the leader.
const AGAIN: Duration = Duration::from_millis(500);
/// A job tells how it goes at least this often: whoever follows it knows that it lives, and a client that has gone
/// away is noticed.
pub(super) const TELL: Duration = Duration::from_secs(1);
/// How long a job goes on when nothing ends and nothing is being worked on. A copy that is being fetched is work: the
/// tracker that fetches it knows when it has stopped (`pin_timeout`).
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// Reports that whoever follows a job may be behind.
const AHEAD: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MoveProgress {
    /// Pins that have (or had) to move.
    pub total: u64,
    pub moved: u64,
    /// Of these, that their new holders are fetching or verifying.
    pub coming: u64,
    /// Of these, that their new holders failed to fetch so far.
    pub failed: u64,
    /// Of these, that no other peer can hold.
    pub short: u64,
    /// Whether this is the last word.
    pub done: bool,
    pub message: String,
    /// Copies by peer, where that is what changes (rebalance).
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
    /// Even out the copies, or only say what that would mean.
    Rebalance { dry_run: bool },
}

/// As long as it lives, a peer is to be emptied.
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

/// What `run` tells, and its last word, as a stream. It is given up when the stream is dropped.
pub(crate) fn progress_of<F>(
    run: impl FnOnce(Sender<MoveProgress>) -> F,
) -> BoxStream<'static, Result<MoveProgress>>
where
    F: std::future::Future<Output = Result<MoveProgress>> + Send + 'static,
{
    let (tell, told) = async_channel::bounded(AHEAD);
    let work = runtime::spawn(run(tell));
    let last = futures::stream::once(work);
    told.map(Ok).chain(last).boxed()
}

impl PlacementService {
    /// Moves every pin off a peer, running or dead: its copies are dropped only when the guard agrees. The new
    /// holders of a dead one's pins get them from whoever else has them. Returns when nothing is left that can
    /// be moved, with what is left in the last word ([`MoveProgress::left`]: no other peer can hold these, or
    /// their new holders could not get the content for a minute without any progress). New pins may
    /// come to the peer as long as it is a member and not [drained](PlacementService::drain). Says how it goes to `tell`; ends
    /// early when nobody listens there any more.
    pub async fn vacate(&self, peer: PeerId, tell: Option<Sender<MoveProgress>>) -> Result<MoveProgress> {
        self.follow(&MoveJob::Vacate(peer.to_bytes()), tell.as_ref()).await
    }

    /// [`PlacementService::vacate`] and [`PlacementService::rebalance`], wherever the leader is.
    pub(super) async fn follow(
        &self,
        job: &MoveJob,
        tell: Option<&Sender<MoveProgress>>,
    ) -> Result<MoveProgress> {
        let mut heard = Instant::now();
        loop {
            let failure = match self.follow_one_leader(job, tell, &mut heard).await {
                Ok(last) => {
                    // Whoever was told that pins have moved finds them moved here too: the last move was committed by
                    // the leader. That it cannot be asked takes nothing back of what was done.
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
            if tell.is_some_and(Sender::is_closed) || !again || heard.elapsed() >= LEADERLESS {
                return Err(failure);
            }
            log::info!(target: "cluster", "asking the leader again: {failure}");
            runtime::sleep(AGAIN).await;
        }
    }

    async fn follow_one_leader(
        &self,
        job: &MoveJob,
        tell: Option<&Sender<MoveProgress>>,
        heard: &mut Instant,
    ) -> Result<MoveProgress> {
        let leader = self.local.consensus.wait_leader(CALL).await?;
        let mut told = self.local.rpc.each(leader.peer_id, &JOB, job).await?;
        let mut last = None;
        while let Some(progress) = told.next().await? {
            *heard = Instant::now();
            if progress.done {
                last = Some(progress);
            } else if let Some(tell) = tell {
                let gone = |_| Error::cancelled("the caller is gone");
                tell.send(progress).await.map_err(gone)?;
            }
        }
        last.ok_or_else(|| Error::unavailable("the leader stopped without a final answer"))
    }

    /// Empties a peer; the leader's side. The passes do the work.
    async fn empty(&self, peer: PeerId, tell: &Sender<MoveProgress>) -> Result<MoveProgress> {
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
            // A pass that began before knew nothing of our wish.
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
                if left.pins == 0 || left.pins == left.short || moving.elapsed() >= PATIENCE {
                    progress.done = true;
                    progress.message = last_word(&progress);
                    return Ok(progress);
                }
            } else if moving.elapsed() >= LEADERLESS {
                return Err(Error::timeout("checking the pins took too long, see the leader's log"));
            }
            progress.message = so_far(&progress, left.map_or(0, |left| left.verifying));
            tell.send(progress.clone()).await.map_err(|_| Error::cancelled("the caller is gone"))?;
            let changed = async {
                let _ = watch.recv().await;
            };
            smol::future::or(changed, runtime::sleep(TELL)).await;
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

fn last_word(progress: &MoveProgress) -> String {
    match progress.left() {
        0 => format!("{} pins moved, nothing is left", progress.total),
        left if left == progress.short => format!(
            "{} pins moved; {left} stay, because no other peer can hold them: add a peer, or lower their replication_factor_min",
            progress.moved
        ),
        left => format!(
            "{} pins moved; {left} stay for now, because their new holders have no intact copy yet (see `status --filter error`)",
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
    // A witness is about to hand over, and its successor would refuse the remaining moves.
    if !service.local.leads() || service.local.is_witness() {
        return Err(Error::not_leader("this peer is not the leader"));
    }
    let (tell, told) = async_channel::bounded(AHEAD);
    let work = async {
        let last = match job {
            MoveJob::Vacate(peer) => {
                let peer = PeerId::from_bytes(&peer)
                    .map_err(|e| Error::invalid(format!("a peer asks to drain an invalid peer id: {e}")))?;
                service.empty(peer, &tell).await
            }
            MoveJob::Rebalance { dry_run } => service.even_out(dry_run, &tell).await,
        };
        // No more reports: the other half ends.
        drop(tell);
        last
    };
    let pass_on = async {
        while let Ok(progress) = told.recv().await {
            out.send_now(&progress).await?;
        }
        Ok::<_, Error>(())
    };
    let (last, passed_on) = futures::join!(work, pass_on);
    passed_on?;
    out.send(&last?).await
}
