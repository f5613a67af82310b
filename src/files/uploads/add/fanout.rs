//! Sends the blocks of an upload to its holders, and decides when enough of them have it.
//!
//! An upload waits for two boards, on two machines if its holders are on more than one, or for as many as its
//! folder demands. The other holders are left behind once they would slow it down, and fetch the content
//! afterwards. A holder that refuses the upload, or does not answer in time, is replaced if the upload needs
//! it; if there is no replacement, fewer holders suffice. Memory is bounded by [`BATCH_BYTES`] ×
//! [`BATCHES_AHEAD`] per holder.
//!
//! Boards in other zones take part only if none in this zone can or all of those are drained, or if the folder
//! demands more than there are.

use super::holder::HolderGuard;
use super::STORE_TIMEOUT;
use async_trait::async_trait;
use futures::stream::{FuturesUnordered, StreamExt as _};
use libp2p::PeerId;
use pinfold_allocator::domain::{self, FailureDomain};
use pinfold_base::budget::{self, Priority, BUDGET};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::types::Shortfall;
use pinfold_ipfs::unixfs::BlockSink;
use pinfold_ipfs::Block;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A batch of blocks is sent when it holds this many bytes …
pub(super) const BATCH_BYTES: usize = 2 << 20;
/// … or this many blocks …
const BATCH_BLOCKS: usize = 512;
/// … or this many bytes for which the memory budget had no room.
const UNRESERVED_BYTES: usize = 192 << 10;
/// Batches waiting per holder.
pub(super) const BATCHES_AHEAD: usize = 3;
/// Boards that have an upload before it is acknowledged, unless fewer copies are wanted.
const ACK_BOARDS: usize = 2;
/// How long a board may take to accept an upload that another one has accepted.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Holders that are not needed may delay an upload by this much, and by one part in [`SLACK_SHARE`] of its
/// time.
const SLACK: Duration = Duration::from_millis(25);
const SLACK_SHARE: u32 = 10;

pub(super) type Batches = async_channel::Receiver<Arc<Vec<Block>>>;
/// Signals that a holder has accepted an upload.
pub(super) type AcceptSignal = async_channel::Sender<()>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Board {
    pub(super) peer: PeerId,
    pub(super) domain: FailureDomain,
    /// It may be removed at any moment, so an upload must not depend on it alone.
    pub(super) is_drained: bool,
}

/// The sending side of one holder. Its task stores the batches and returns a guard that protects them until
/// they are pinned.
pub(super) struct Holder {
    board: Board,
    batches: async_channel::Sender<Arc<Vec<Block>>>,
    accepted: async_channel::Receiver<()>,
    task: smol::Task<Result<HolderGuard>>,
}

/// Starts a holder that takes the place of another one.
pub(super) type SpareHolder = Box<dyn FnOnce() -> Holder + Send + Sync>;

/// Starts a holder in another zone. The argument says whether it can fetch the blocks from another holder.
pub(super) type FarHolder = Box<dyn FnOnce(bool) -> Holder + Send + Sync>;

/// Whether a board can be expected to fetch this many bytes.
pub(super) type FetchCheck = Box<dyn Fn(&PeerId, u64) -> bool + Send + Sync>;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AckPolicy {
    /// How many copies the content is to have.
    pub(super) wanted: usize,
    /// The upload fails with fewer machines than this.
    pub(super) min: usize,
    /// Wait for every holder, because one that falls behind would never fetch unpinned content.
    pub(super) all: bool,
    /// This peer has the blocks on disk already.
    pub(super) is_stored_here: bool,
}

/// An upload that is durable on enough holders.
#[derive(Default)]
pub(super) struct StoredUpload {
    /// The holders keep the blocks while these guards live.
    pub(super) kept: Vec<HolderGuard>,
    lost: Vec<PeerId>,
    spares: Vec<PeerId>,
    pub(super) shortfall: Option<Shortfall>,
}

pub(super) struct BlockFanout {
    /// `None` if the blocks are discarded.
    needs: Option<AckPolicy>,
    holders: Vec<Holder>,
    spares: Vec<SpareHolder>,
    far: Vec<FarHolder>,
    batch: Vec<Block>,
    bytes: usize,
    unreserved: usize,
    last: [Option<cid::Cid>; 2],
    /// When the first batch was sent.
    began: Option<Instant>,
    /// For how long holders that are not needed have delayed the upload.
    delay: Duration,
    /// Bytes that have been sent.
    sent: u64,
    /// The holders that are to fetch the content afterwards, each with the bytes that it was sent.
    behind: Vec<(PeerId, u64)>,
    can_fetch: FetchCheck,
    first_failure: Option<Error>,
    stored: StoredUpload,
}

fn machines(boards: &[Board]) -> usize {
    domain::machines(boards.iter().map(|board| board.domain))
}

fn any_stays(boards: &[Board]) -> bool {
    boards.iter().any(|board| !board.is_drained)
}

impl AckPolicy {
    pub(super) fn boards(self) -> usize {
        self.wanted.clamp(1, ACK_BOARDS).max(self.min)
    }

    /// Whether the boards in `done` satisfy the policy, as far as the boards in `all` can.
    fn is_met(self, done: &[Board], all: &[Board]) -> bool {
        let needed = if self.all { all.len() } else { self.boards() };
        done.len() >= needed.min(all.len())
            && machines(done) >= needed.min(machines(all))
            && (any_stays(done) || !any_stays(all))
    }

    /// Fails if these boards are on fewer than `min` machines.
    pub(super) fn check(self, boards: &[Board]) -> Result<()> {
        let able = machines(boards);
        if able >= self.min {
            return Ok(());
        }
        Err(Error::full(format!(
            "uploads to this folder wait for {} boards on different machines, but only {able} can take this one: bring the others \
             back or make room on them, or lower the number with `copies --min`",
            self.min
        )))
    }
}

impl Holder {
    pub(super) fn start<F>(board: Board, store: impl FnOnce(Batches, AcceptSignal) -> F) -> Holder
    where
        F: Future<Output = Result<HolderGuard>> + Send + 'static,
    {
        let (batches, incoming) = async_channel::bounded(BATCHES_AHEAD);
        let (accept, accepted) = async_channel::bounded(1);
        Holder { board, batches, accepted, task: runtime::spawn(store(incoming, accept)) }
    }
}

impl StoredUpload {
    /// Replaces lost holders in a pin's allocations with the spares that took over.
    pub(super) fn correct(&self, allocations: &mut Vec<PeerId>) {
        let added = Vec::from_iter(
            self.spares.iter().filter(|spare| !allocations.is_empty() && !allocations.contains(spare)),
        );
        for lost in self.lost.iter().take(added.len()) {
            allocations.retain(|peer| peer != lost);
        }
        allocations.extend(added);
    }
}

#[async_trait]
impl BlockSink for BlockFanout {
    async fn put(&mut self, mut block: Block) -> Result<()> {
        // Runs of equal blocks (a file of zeros) are sent once.
        if self.needs.is_none() || self.last.contains(&Some(block.cid)) {
            return Ok(());
        }
        self.last = [self.last[1], Some(block.cid)];
        self.bytes += block.data.len();
        match BUDGET.try_reserve(Priority::Batching, block.data.len()) {
            Some(memory) => block.data = budget::attach(block.data, memory),
            None => self.unreserved += block.data.len(),
        }
        self.batch.push(block);
        if self.bytes >= BATCH_BYTES
            || self.batch.len() >= BATCH_BLOCKS
            || self.unreserved >= UNRESERVED_BYTES
        {
            self.send().await?;
        }
        Ok(())
    }
}

impl BlockFanout {
    /// `spares` is sorted best first.
    pub(super) fn new(needs: AckPolicy, holders: Vec<Holder>, spares: Vec<SpareHolder>) -> BlockFanout {
        BlockFanout { needs: Some(needs), holders, spares, ..BlockFanout::nowhere() }
    }

    /// Adds boards in other zones. Those in `holding` fetch the content afterwards, unless the upload needs
    /// them.
    pub(super) fn with_far(self, far: Vec<FarHolder>, holding: &[Board]) -> BlockFanout {
        BlockFanout { far, behind: holding.iter().map(|board| (board.peer, 0)).collect(), ..self }
    }

    /// A holder that has not stored the upload counts as a copy on its way only if it passes this check.
    pub(super) fn with_fetch_check(self, can_fetch: FetchCheck) -> BlockFanout {
        BlockFanout { can_fetch, ..self }
    }

    pub(super) fn nowhere() -> BlockFanout {
        BlockFanout {
            needs: None,
            holders: Vec::new(),
            spares: Vec::new(),
            far: Vec::new(),
            batch: Vec::new(),
            bytes: 0,
            unreserved: 0,
            last: [None, None],
            began: None,
            delay: Duration::ZERO,
            sent: 0,
            behind: Vec::new(),
            can_fetch: Box::new(|_, _| true),
            first_failure: None,
            stored: StoredUpload::default(),
        }
    }

    fn boards(&self) -> Vec<Board> {
        self.holders.iter().map(|holder| holder.board).collect()
    }

    /// Waits until enough holders have accepted the upload, and replaces those that do not.
    async fn gather(&mut self, needs: AckPolicy) -> Result<()> {
        let mut spares = std::mem::take(&mut self.spares).into_iter();
        let mut far = std::mem::take(&mut self.far).into_iter();
        let mut ready = Vec::new();
        loop {
            let mut all = self.boards();
            let waiting = self.holders.iter().filter(|holder| !ready.contains(&holder.board));
            let mut answers: FuturesUnordered<_> = waiting
                .map(|holder| async { (holder.board, holder.accepted.recv().await.is_ok()) })
                .collect();
            let mut refused = Vec::new();
            let until = Instant::now() + REPLY_TIMEOUT;
            while !needs.is_met(&ready, &all) {
                // An upload that cannot do without a holder waits for as long as that takes.
                let can_do_without = machines(&ready) >= needs.min || spares.len() + far.len() > 0;
                let is_optional = (any_stays(&ready) || !ready.is_empty() && !any_stays(&all))
                    && !needs.all
                    && can_do_without;
                let limit =
                    if is_optional { until.saturating_duration_since(Instant::now()) } else { STORE_TIMEOUT };
                match runtime::timeout(limit, "a holder", async { Ok(answers.next().await) }).await {
                    Ok(Some((board, true))) => ready.push(board),
                    Ok(Some((board, false))) => {
                        all.retain(|known| *known != board);
                        refused.push(board);
                    }
                    Ok(None) | Err(_) => break,
                }
            }
            drop(answers);
            let is_met = needs.is_met(&ready, &all);
            for holder in std::mem::take(&mut self.holders) {
                if refused.contains(&holder.board) {
                    self.fail(holder, Error::unavailable("it refused the upload")).await;
                } else if is_met || ready.contains(&holder.board) {
                    self.holders.push(holder);
                } else {
                    self.lose(holder.board, Error::timeout("it did not answer in time"));
                }
            }
            let is_enough =
                ready.len() >= needs.boards() && machines(&ready) >= needs.min && any_stays(&ready);
            let needs_far = !any_stays(&ready) || machines(&ready) < needs.min;
            let holder = if let Some(spare) = spares.next().filter(|_| !is_enough) {
                spare()
            } else if let Some(start) = far.next().filter(|_| needs_far) {
                start(!ready.is_empty())
            } else {
                return self.check(needs);
            };
            self.behind.retain(|(peer, _)| *peer != holder.board.peer);
            self.stored.spares.push(holder.board.peer);
            self.holders.push(holder);
        }
    }

    /// Waits for the steps of the required holders, then for the others until the slack is used up. Returns
    /// the results of the steps that finished.
    async fn enough<T>(
        needs: AckPolicy,
        mut all: Vec<Board>,
        mut steps: FuturesUnordered<impl Future<Output = (Board, Result<T>)>>,
        (began, delay): (Instant, &mut Duration),
    ) -> Vec<(Board, Result<T>)> {
        let mut ended = Vec::new();
        let mut done = Vec::new();
        while !needs.is_met(&done, &all) {
            let Some((board, result)) = steps.next().await else { break };
            match result {
                Ok(_) => done.push(board),
                Err(_) => all.retain(|known| *known != board),
            }
            ended.push((board, result));
        }
        let waiting = Instant::now();
        let slack = (SLACK + began.elapsed() / SLACK_SHARE).saturating_sub(*delay);
        let rest = async {
            while let Some(step) = steps.next().await {
                ended.push(step);
            }
        };
        smol::future::or(rest, runtime::sleep(slack)).await;
        *delay += waiting.elapsed();
        ended
    }

    async fn begin(&mut self, needs: AckPolicy) -> Result<Instant> {
        if self.began.is_none() {
            self.gather(needs).await?;
        }
        Ok(*self.began.get_or_insert_with(Instant::now))
    }

    async fn send(&mut self) -> Result<()> {
        let Some(needs) = self.needs.filter(|_| !self.batch.is_empty()) else { return Ok(()) };
        let began = self.begin(needs).await?;
        let batch = Arc::new(std::mem::take(&mut self.batch));
        self.unreserved = 0;
        let sent_before = self.sent;
        self.sent += std::mem::take(&mut self.bytes) as u64;
        let steps = self.holders.iter().map(|holder| {
            let sent = async {
                holder.batches.send(batch.clone()).await.map_err(|_| Error::unavailable("the stream ended"))
            };
            async { (holder.board, runtime::timeout(STORE_TIMEOUT, "a holder", sent).await) }
        });
        let mut ended =
            BlockFanout::enough(needs, self.boards(), steps.collect(), (began, &mut self.delay)).await;
        for holder in std::mem::take(&mut self.holders) {
            match ended.iter().position(|(board, _)| *board == holder.board).map(|at| ended.swap_remove(at).1)
            {
                Some(Ok(())) => self.holders.push(holder),
                Some(Err(error)) => self.fail(holder, error).await,
                None => {
                    log::debug!(target: "adder", "{} is slower than the others, and will fetch the rest", holder.board.peer);
                    self.behind.push((holder.board.peer, sent_before));
                }
            }
        }
        self.check(needs)
    }

    /// Drops a holder, preferring its task's error to `error`.
    async fn fail(&mut self, holder: Holder, error: Error) {
        let has_ended = holder.batches.is_closed() || holder.accepted.is_closed() && self.began.is_none();
        let own = if has_ended { holder.task.await.err() } else { None };
        self.lose(holder.board, own.unwrap_or(error));
    }

    fn lose(&mut self, board: Board, error: Error) {
        log::warn!(target: "adder", "no longer sending blocks to {}: {error}", board.peer);
        self.first_failure.get_or_insert(error);
        match self.stored.spares.iter().position(|spare| *spare == board.peer) {
            Some(at) => drop(self.stored.spares.remove(at)),
            None => self.stored.lost.push(board.peer),
        }
    }

    fn check(&self, needs: AckPolicy) -> Result<()> {
        self.check_boards(needs, &self.boards())
    }

    fn check_boards(&self, needs: AckPolicy, boards: &[Board]) -> Result<()> {
        needs.check(boards)?;
        if !boards.is_empty() {
            return Ok(());
        }
        Err(match &self.first_failure {
            Some(e) => Error::new(e.kind(), format!("failed to put block on all destinations: {e}")),
            None => Error::unavailable("failed to put block on all destinations"),
        })
    }

    /// Waits until enough holders have stored all blocks durably.
    pub(super) async fn finish(mut self) -> Result<StoredUpload> {
        let Some(needs) = self.needs else { return Ok(self.stored) };
        self.send().await?;
        let began = self.begin(needs).await?;
        let all = self.boards();
        let mut tasks: Vec<_> =
            std::mem::take(&mut self.holders).into_iter().map(|holder| (holder.board, holder.task)).collect();
        let steps = tasks.iter_mut().map(|(board, task)| async { (*board, task.await) });
        let mut done = Vec::new();
        for (board, result) in
            BlockFanout::enough(needs, all, steps.collect(), (began, &mut self.delay)).await
        {
            tasks.retain(|(known, _)| *known != board);
            match result {
                Ok(kept) => {
                    self.stored.kept.push(kept);
                    done.push(board);
                }
                Err(error) => self.lose(board, error),
            }
        }
        self.check_boards(needs, &done)?;
        let unfinished = tasks.iter().map(|(board, _)| (board.peer, self.sent)).chain(self.behind);
        let boards =
            done.len() + unfinished.filter(|(peer, sent)| (self.can_fetch)(peer, self.sent - sent)).count();
        for (_, task) in tasks {
            // This holder has been sent everything. Give it a moment to finish, so that it need not fetch the
            // blocks again.
            runtime::spawn(runtime::timeout(REPLY_TIMEOUT, "a holder", task)).detach();
        }
        self.stored.shortfall = (boards < needs.wanted).then_some(Shortfall { boards, wanted: needs.wanted });
        Ok(self.stored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holder(machine: u64, accepts_after: Duration) -> Holder {
        Holder::start(
            Board { peer: PeerId::random(), domain: FailureDomain { zone: 0, machine }, is_drained: false },
            move |_, accept| async move {
                runtime::sleep(accepts_after).await;
                let _ = accept.send(()).await;
                std::future::pending().await
            },
        )
    }

    #[test]
    fn a_slow_board_is_waited_for_when_the_folder_demands_it() {
        let needs = AckPolicy { wanted: 2, min: 2, ..AckPolicy::default() };
        let holders = vec![holder(1, Duration::ZERO), holder(2, REPLY_TIMEOUT + Duration::from_millis(500))];
        let mut fanout = BlockFanout::new(needs, holders, Vec::new());
        runtime::block_on(fanout.gather(needs)).expect("both have accepted");
        assert_eq!(fanout.boards().len(), 2);
    }
}
