//! The job queue: ordering, concurrency limits and retries. Pure; time is passed in as milliseconds.
//!
//! There are five FIFOs: first attempts and retries of pins, each with and without priority, and unpins. A
//! newer operation on a CID replaces a queued one and cancels a running one (the runner sees that its
//! *ticket* has changed). The queue can be bounded because correctness does not depend on it: the next scan
//! of the state against the records finds whatever did not fit.
//!
//! Pins of unavailable content must never block others, however many there are. Three rules ensure that.
//! Retries wait behind first attempts, apart from a guaranteed share ([`RETRY_SHARE`]). A stalled pin
//! releases its worker when others wait, and continues *parked*. When too many are parked and a first attempt
//! waits, the pin parked longest is cancelled and backs off, provided that it has run for [`FAIR_MS`].
//!
//! A pin that a probe has found here or nearby is *promoted* to one of two further FIFOs. Local pins have
//! workers of their own, and nearby ones do not wait for workers that are searching.
//!
//! An abandoned call (cancelled, timed out or disconnected) may still take effect: a daemon notices late, and
//! may finish it even after the next call. A later success on that CID is therefore provisional. The job
//! *settles*: it releases its worker, and IPFS is rechecked until [`AFTERMATH_MS`] has passed.

use pinfold_ipfs::Availability;
use std::collections::{BTreeSet, HashMap, VecDeque};

/// Hard limit on queued and running CIDs, to bound memory. A later scan of the state finds the rest.
pub const MAX_QUEUED: usize = 10_000;
/// Retries are admitted only while the queue is less than 1/N full, so that they never crowd out new pins.
pub const RETRYING_SHARE: usize = 4;
/// While first attempts are waiting too, every Nth job is a retry.
pub const RETRY_SHARE: u64 = 4;
/// Hard limit on concurrent pins, each of which takes a connection to the daemon.
pub const MAX_WORKERS: usize = 256;
/// Parked pins per worker: enough to allow for slow provider searches.
pub const PARKED_PER_WORKER: usize = 6;
/// Hard limit on parked pins, each of which keeps a connection and a search open in the daemon.
pub const MAX_PARKED: usize = 64;
/// The minimum time that a pin runs before it can be cancelled in favour of another.
pub const FAIR_MS: u64 = 5_000;
/// Most failed CIDs that wait for their next try; the periodic recover finds the others.
pub const MAX_RETRIES: usize = 10_000;
/// Promoted pins that may wait, even in a full queue.
pub const MAX_PROMOTED: usize = 1_024;
/// How long a stall is remembered. A pin reports one every second.
const STALL_MEMORY_MS: u64 = 3_000;
/// First wait after a failure, milliseconds; doubles with every attempt.
pub const RETRY_FIRST_MS: u64 = 10_000;
/// Longest wait between two attempts, milliseconds.
pub const RETRY_LONGEST_MS: u64 = 12 * 60 * 1_000;

/// How long an abandoned call may still take effect.
pub const AFTERMATH_MS: u64 = 10_000;
/// Time from abandoning a call to the first recheck. It doubles for each further recheck.
pub const RECHECK_FIRST_MS: u64 = 500;

/// CID bytes, the key of everything here.
pub type Key = Vec<u8>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    Pin,
    Unpin,
}

/// The state of a queued or running operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingOp {
    pub op: Op,
    pub running: bool,
    pub priority: bool,
    /// The attempt number, from 1.
    pub attempt: u32,
    /// Changes whenever the operation is replaced: a runner whose ticket is stale must stop.
    pub ticket: u64,
    /// When it was queued or started, milliseconds.
    pub since: u64,
    /// Running without progress and without a worker of its own.
    pub parked: bool,
    /// It succeeded, but an earlier abandoned call may still undo it.
    pub settling: bool,
    /// It waits only for a flush, without a worker.
    pub staged: bool,
    pub availability: Availability,
}

impl PendingOp {
    fn waiting(op: Op, priority: bool, attempt: u32, since: u64) -> PendingOp {
        PendingOp {
            op,
            running: false,
            priority,
            attempt,
            ticket: 0,
            since,
            parked: false,
            settling: false,
            staged: false,
            availability: Availability::Unknown,
        }
    }

    pub fn can_be_promoted(&self) -> bool {
        self.is_waiting_pin() && self.availability == Availability::Unknown
    }

    /// Whether this is a pin that has not started yet.
    pub fn is_waiting_pin(&self) -> bool {
        self.op == Op::Pin && !self.running && !self.settling
    }
}

/// How much a queue holds and runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLimits {
    /// Pins at the same time.
    pub pins: usize,
    /// Unpins at the same time.
    pub unpins: usize,
    /// CIDs waiting or running, at most [`MAX_QUEUED`].
    pub queued: usize,
}

/// What becomes of a running pin that makes no progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StallAction {
    /// Nothing changes: no pin is waiting, no parking slot can be freed, or it is already parked.
    Stays,
    /// It releases its worker and keeps running.
    Parked,
    /// It is parked in place of this job, which has been parked longest and must be cancelled.
    InsteadOf(Job),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub key: Key,
    pub op: Op,
    /// Attempt, from 1.
    pub attempt: u32,
    /// See [`PendingOp::ticket`].
    pub ticket: u64,
}

/// What follows from a job's success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobOutcome {
    /// A newer operation replaced the job, so its result is ignored.
    Outdated,
    Done,
    /// IPFS must be rechecked at this time, in milliseconds.
    Settles(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnqueueResult {
    Queued,
    /// The queue is full. A first attempt is picked up by a later scan, a retry when it is next due.
    Full,
}

#[derive(Debug)]
pub struct JobQueue {
    limits: QueueLimits,
    pending: HashMap<Key, PendingOp>,
    lines: PriorityQueues,
    /// Parked pins, those parked for longest first; with stale entries.
    parked: VecDeque<(Key, u64)>,
    retries: BTreeSet<(u64, Key)>,
    due: HashMap<Key, u64>,
    /// When each call that may still take effect was abandoned; at most [`MAX_QUEUED`].
    given_up: HashMap<Key, u64>,
    /// Settling jobs by the time of their next recheck; may contain stale entries.
    rechecks: BTreeSet<(u64, Key, u64)>,
    next_ticket: u64,
    counts: JobCounts,
    /// Pins handed out so far, for [`RETRY_SHARE`].
    handed_out: u64,
    /// When a pin last reported that it makes no progress.
    stalled_at: Option<u64>,
    overflowed: bool,
}

/// CIDs with the ticket that they were queued with. An entry is stale if the ticket has changed.
type Fifo = VecDeque<(Key, u64)>;

#[derive(Debug, Default)]
struct PriorityQueues {
    local: Fifo,
    nearby: Fifo,
    priority: Fifo,
    normal: Fifo,
    priority_again: Fifo,
    again: Fifo,
    unpins: Fifo,
}

#[derive(Debug, Default)]
struct JobCounts {
    /// Running pins that were not promoted.
    running_pins: usize,
    running_local: usize,
    running_nearby: usize,
    /// Queued pins that were promoted.
    promoted: usize,
    running_unpins: usize,
    parked: usize,
    /// Queued first attempts.
    fresh: usize,
    /// Queued retries.
    again: usize,
}

impl JobCounts {
    /// The counter that a pending operation counts in.
    fn of(&mut self, p: &PendingOp) -> Option<&mut usize> {
        match (p.op, p.running) {
            _ if p.settling || p.staged => None,
            (Op::Pin, true) if p.parked => Some(&mut self.parked),
            (Op::Pin, true) if p.availability == Availability::Local => Some(&mut self.running_local),
            (Op::Pin, true) if p.availability == Availability::Nearby => Some(&mut self.running_nearby),
            (Op::Pin, false) if p.availability != Availability::Unknown => Some(&mut self.promoted),
            (Op::Pin, true) => Some(&mut self.running_pins),
            (Op::Pin, false) if p.attempt > 1 => Some(&mut self.again),
            (Op::Pin, false) => Some(&mut self.fresh),
            (Op::Unpin, true) => Some(&mut self.running_unpins),
            (Op::Unpin, false) => None,
        }
    }

    fn add(&mut self, p: &PendingOp) {
        if let Some(n) = self.of(p) {
            *n += 1;
        }
    }

    fn remove(&mut self, p: &PendingOp) {
        if let Some(n) = self.of(p) {
            *n -= 1;
        }
    }
}

impl JobQueue {
    pub fn new(limits: QueueLimits) -> Self {
        let limits = QueueLimits {
            pins: limits.pins.clamp(1, MAX_WORKERS),
            unpins: limits.unpins.max(1),
            queued: limits.queued.clamp(1, MAX_QUEUED),
        };
        JobQueue {
            limits,
            pending: HashMap::new(),
            lines: PriorityQueues::default(),
            parked: VecDeque::new(),
            retries: BTreeSet::new(),
            due: HashMap::new(),
            given_up: HashMap::new(),
            rechecks: BTreeSet::new(),
            next_ticket: 1,
            counts: JobCounts::default(),
            handed_out: 0,
            stalled_at: None,
            overflowed: false,
        }
    }

    /// Queues an operation, replacing any other for the CID. If the queue is full, a scheduled retry is kept.
    pub fn offer(&mut self, key: Key, op: Op, priority: bool, attempt: u32, now: u64) -> EnqueueResult {
        if !self.pending.contains_key(&key) {
            if attempt > 1 && self.pending.len() >= self.limits.queued.div_ceil(RETRYING_SHARE) {
                return EnqueueResult::Full;
            }
            if self.pending.len() >= self.limits.queued {
                self.overflowed = true;
                return EnqueueResult::Full;
            }
        }
        // Only the opposite operation can do harm by finishing late.
        if self.pending.get(&key).is_some_and(|p| p.running && !p.staged && p.op != op) {
            self.give_up(&key, now);
        }
        let ticket = self.insert(&key, PendingOp::waiting(op, priority, attempt, now));
        let line = match (op, attempt > 1, priority) {
            (Op::Unpin, _, _) => &mut self.lines.unpins,
            (Op::Pin, false, true) => &mut self.lines.priority,
            (Op::Pin, false, false) => &mut self.lines.normal,
            (Op::Pin, true, true) => &mut self.lines.priority_again,
            (Op::Pin, true, false) => &mut self.lines.again,
        };
        line.push_back((key, ticket));
        Self::sweep(line, &self.pending, 2 * MAX_QUEUED);
        EnqueueResult::Queued
    }

    /// Returns the new ticket.
    fn insert(&mut self, key: &Key, mut pending: PendingOp) -> u64 {
        self.cancel(key);
        pending.ticket = self.next_ticket;
        self.next_ticket += 1;
        self.counts.add(&pending);
        self.pending.insert(key.clone(), pending);
        pending.ticket
    }

    /// Lets a pin pass those that may need a search, and queues it as `attempt` if it was not waiting. An
    /// urgent one passes the promoted pins too. Returns whether anything changed.
    pub fn promote(
        &mut self,
        key: Key,
        availability: Availability,
        attempt: u32,
        is_urgent: bool,
        now: u64,
    ) -> bool {
        let known =
            self.pending.get(&key).copied().unwrap_or(PendingOp::waiting(Op::Pin, true, attempt, now));
        if availability == Availability::Unknown
            || !known.can_be_promoted()
            || self.counts.promoted >= MAX_PROMOTED
        {
            return false;
        }
        let ticket = self.insert(&key, PendingOp { availability, ..known });
        let line =
            if availability == Availability::Local { &mut self.lines.local } else { &mut self.lines.nearby };
        line.insert(if is_urgent { 0 } else { line.len() }, (key, ticket));
        Self::sweep(line, &self.pending, 2 * MAX_PROMOTED);
        true
    }

    /// Makes a waiting pin the next of those that may need a search.
    pub fn hurry(&mut self, key: &Key) {
        if let Some(known) = self.pending.get(key).copied().filter(PendingOp::can_be_promoted) {
            let ticket = self.insert(key, known);
            self.lines.priority.push_front((key.clone(), ticket));
            Self::sweep(&mut self.lines.priority, &self.pending, 2 * MAX_QUEUED);
        }
    }

    /// Forgets a CID: what waits is dropped, what runs is cancelled.
    pub fn cancel(&mut self, key: &[u8]) {
        self.forget_retry(key);
        if let Some(p) = self.pending.remove(key) {
            self.counts.remove(&p);
        }
    }

    /// The next job, if a worker is free: unpins have workers of their own, first attempts and priority pins
    /// go first.
    pub fn take(&mut self, now: u64) -> Option<Job> {
        let (counts, workers) = (&self.counts, self.limits.pins);
        let is_free = counts.running_pins + counts.running_nearby < workers;
        let is_free_for_nearby = is_free || self.has_stalled(now) && counts.running_nearby < workers;
        // A retry is likely to stall again, and would keep its worker if it cannot be parked.
        let turn = if self.is_parking_full() { 1 } else { (self.handed_out + 1) % RETRY_SHARE };
        let PriorityQueues { local, nearby, priority, normal, priority_again, again, unpins } =
            &mut self.lines;
        let first = [
            (unpins, counts.running_unpins < self.limits.unpins),
            (local, counts.running_local < workers),
            (nearby, is_free_for_nearby),
        ];
        let rest = match turn {
            0 => [priority_again, again, priority, normal],
            _ => [priority, normal, priority_again, again],
        };
        let mut open =
            first.into_iter().chain(rest.map(|line| (line, is_free))).filter(|(_, is_open)| *is_open);
        let job = open.find_map(|(line, _)| Self::next(line, &mut self.pending, &mut self.counts, now))?;
        self.handed_out += u64::from(job.op == Op::Pin);
        Some(job)
    }

    /// Whether some pin is making no progress.
    pub fn has_stalled(&self, now: u64) -> bool {
        self.stalled_at.is_some_and(|at| now < at + STALL_MEMORY_MS)
    }

    /// Whether there are more pins than workers.
    pub fn is_busy(&self) -> bool {
        self.overflowed || self.running_pins() + self.waiting_pins() > self.limits.pins
    }

    /// Whether pins wait that were never tried.
    pub fn has_untried(&self) -> bool {
        self.overflowed || self.counts.fresh > 0
    }

    /// Whether more pins are about to finish, so that the staged ones should wait to share a flush with them.
    /// An upload does not wait for a large import.
    pub fn is_worth_batching<'a>(&self, mut staged: impl Iterator<Item = &'a Job>, now: u64) -> bool {
        let is_local = |job: &Job| self.get(&job.key).is_some_and(|p| p.availability == Availability::Local);
        let is_upload_waiting =
            self.waiting_pins() > MAX_PROMOTED && self.lines.local.is_empty() && staged.any(is_local);
        !is_upload_waiting && (self.counts.promoted > 0 || self.waiting_pins() > 0 && !self.has_stalled(now))
    }

    pub fn promoted(&self) -> usize {
        self.counts.promoted
    }

    /// A running pin has made no progress for a while: when others wait, it gives up its worker.
    pub fn stall(&mut self, job: &Job, now: u64) -> StallAction {
        self.stalled_at = Some(now);
        let full = self.is_parking_full();
        // A parked pin is evicted only for a first attempt; retries can wait.
        if self.waiting_pins() == 0
            || full && (self.counts.fresh + self.counts.promoted == 0 || !self.is_oldest_due(now))
        {
            return StallAction::Stays;
        }
        match self.pending.get_mut(&job.key) {
            Some(p) if p.ticket == job.ticket && p.running && !p.parked => {
                self.counts.remove(p);
                p.parked = true;
                self.counts.add(p);
            }
            _ => return StallAction::Stays,
        }
        self.parked.push_back((job.key.clone(), job.ticket));
        Self::sweep(&mut self.parked, &self.pending, 2 * MAX_PARKED);
        if !full {
            return StallAction::Parked;
        }
        while let Some((key, ticket)) = self.parked.pop_front() {
            if let Some(p) = self.pending.get(&key).filter(|p| p.ticket == ticket && p.parked) {
                return StallAction::InsteadOf(Job { key, op: p.op, attempt: p.attempt, ticket });
            }
        }
        StallAction::Parked
    }

    fn is_parking_full(&self) -> bool {
        self.counts.parked >= (self.limits.pins * PARKED_PER_WORKER).min(MAX_PARKED)
    }

    /// Whether the pin parked longest has run for at least [`FAIR_MS`].
    fn is_oldest_due(&self, now: u64) -> bool {
        let mut parked = self
            .parked
            .iter()
            .filter_map(|(key, ticket)| self.pending.get(key).filter(|p| p.ticket == *ticket && p.parked));
        parked.next().is_some_and(|oldest| now >= oldest.since + FAIR_MS)
    }

    /// Unparks a pin that has made progress, even if that briefly exceeds the worker limit.
    pub fn moves(&mut self, job: &Job) {
        if let Some(p) = self.pending.get_mut(&job.key).filter(|p| p.ticket == job.ticket && p.parked) {
            self.counts.remove(p);
            p.parked = false;
            self.counts.add(p);
            // If it is parked again, it goes to the back.
            self.parked.retain(|(_, ticket)| *ticket != job.ticket);
        }
    }

    /// Drops stale entries once a FIFO is longer than `max_len`.
    fn sweep(line: &mut Fifo, pending: &HashMap<Key, PendingOp>, max_len: usize) {
        if line.len() > max_len {
            line.retain(|(key, ticket)| pending.get(key).is_some_and(|p| p.ticket == *ticket));
        }
    }

    fn next(
        line: &mut Fifo,
        pending: &mut HashMap<Key, PendingOp>,
        counts: &mut JobCounts,
        now: u64,
    ) -> Option<Job> {
        while let Some((key, ticket)) = line.pop_front() {
            if let Some(p) = pending.get_mut(&key) {
                if p.ticket == ticket && !p.running {
                    counts.remove(p);
                    (p.running, p.since) = (true, now);
                    counts.add(p);
                    return Some(Job { key, op: p.op, attempt: p.attempt, ticket });
                }
            }
        }
        None
    }

    /// Frees the worker of a job that waits only for a flush.
    pub fn stage(&mut self, job: &Job) {
        if let Some(p) = self.pending.get_mut(&job.key).filter(|p| p.ticket == job.ticket) {
            self.counts.remove(p);
            (p.parked, p.staged) = (false, true);
        }
    }

    /// Removes a finished job. Returns `false` if it has been replaced, so that its result must be ignored.
    pub fn finish(&mut self, job: &Job) -> bool {
        if self.is_current(job) {
            self.cancel(&job.key);
            true
        } else {
            false
        }
    }

    /// Records that a call for this CID was abandoned after it was sent.
    pub fn give_up(&mut self, key: &[u8], now: u64) {
        if self.given_up.len() >= MAX_QUEUED {
            self.given_up.retain(|_, at| now < *at + AFTERMATH_MS);
        }
        // If the table is full, the next comparison with IPFS catches any late effect.
        if self.given_up.len() < MAX_QUEUED {
            self.given_up.insert(key.to_vec(), now);
        }
    }

    /// Whether an abandoned call may still affect this CID.
    pub fn is_doubtful(&self, key: &[u8], now: u64) -> bool {
        self.given_up.get(key).is_some_and(|at| now < *at + AFTERMATH_MS)
    }

    /// Records a job's success, or a recheck that confirms it. Frees its worker.
    pub fn settle(&mut self, job: &Job, now: u64) -> JobOutcome {
        if !self.is_current(job) {
            return JobOutcome::Outdated;
        }
        if !self.is_doubtful(&job.key, now) {
            self.given_up.remove(&job.key);
            self.cancel(&job.key);
            return JobOutcome::Done;
        }
        let given_up = self.given_up.get(&job.key).copied().unwrap_or(now);
        let age = (2 * now.saturating_sub(given_up)).clamp(RECHECK_FIRST_MS, AFTERMATH_MS);
        // The last recheck comes once the abandoned call can no longer take effect.
        let at = (given_up + age).max(now + 1);
        if let Some(p) = self.pending.get_mut(&job.key) {
            self.counts.remove(p);
            (p.running, p.parked, p.settling) = (false, false, true);
        }
        self.rechecks.insert((at, job.key.clone(), job.ticket));
        JobOutcome::Settles(at)
    }

    /// The next settling job that is due for a recheck.
    pub fn next_recheck(&mut self, now: u64) -> Option<Job> {
        while self.rechecks.first().is_some_and(|(at, ..)| *at <= now) {
            let (_, key, ticket) = self.rechecks.pop_first()?;
            if let Some(p) = self.pending.get(&key).filter(|p| p.ticket == ticket && p.settling) {
                return Some(Job { key, op: p.op, attempt: p.attempt, ticket });
            }
        }
        None
    }

    /// Whether a job is still wanted.
    pub fn is_current(&self, job: &Job) -> bool {
        self.pending.get(&job.key).is_some_and(|p| p.ticket == job.ticket)
    }

    /// Schedules a retry after `attempts` failures. Returns its time in milliseconds, or `None` if too many
    /// are scheduled.
    pub fn retry_later(&mut self, key: Key, attempts: u32, now: u64) -> Option<u64> {
        self.forget_retry(&key);
        if self.retries.len() >= MAX_RETRIES {
            return None;
        }
        let wait =
            RETRY_FIRST_MS.saturating_mul(1 << attempts.saturating_sub(1).min(16)).min(RETRY_LONGEST_MS);
        self.due.insert(key.clone(), now + wait);
        self.retries.insert((now + wait, key));
        Some(now + wait)
    }

    pub fn forget_retry(&mut self, key: &[u8]) {
        if let Some((key, at)) = self.due.remove_entry(key) {
            self.retries.remove(&(at, key));
        }
    }

    /// Removes and returns a CID whose retry is due.
    pub fn due(&mut self, now: u64) -> Option<Key> {
        let (at, key) = self.retries.first()?.clone();
        if at > now {
            return None;
        }
        self.forget_retry(&key);
        Some(key)
    }

    /// When the next retry or recheck is due, in milliseconds.
    pub fn next_due(&self) -> Option<u64> {
        let retry = self.retries.first().map(|(at, _)| *at);
        let next_recheck = self.rechecks.first().map(|(at, ..)| *at);
        retry.into_iter().chain(next_recheck).min()
    }

    pub fn get(&self, key: &[u8]) -> Option<&PendingOp> {
        self.pending.get(key)
    }

    /// Whether a scan is due because the queue overflowed and has room again. Returns `true` once per
    /// overflow.
    pub fn wants_scan(&mut self) -> bool {
        let wants = self.overflowed && self.pending.len() <= self.limits.queued / 2;
        if wants {
            self.overflowed = false;
        }
        wants
    }

    /// Requests a scan as if the queue had overflowed.
    pub fn ask_for_scan(&mut self) {
        self.overflowed = true;
    }

    pub fn running_pins(&self) -> usize {
        self.counts.running_pins + self.counts.running_local + self.counts.running_nearby
    }

    /// CIDs waiting or running.
    pub fn len(&self) -> usize {
        self.pending.len()
    }

    /// Whether nothing waits or runs.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Waiting pins (the `pinqueue` metric).
    pub fn waiting_pins(&self) -> usize {
        self.counts.fresh + self.counts.again + self.counts.promoted
    }

    /// Pins that have neither failed nor stalled; `None` while there are more than the queue holds.
    pub fn hopeful_pins(&self) -> Option<usize> {
        let is_hopeful =
            |job: &&PendingOp| job.op == Op::Pin && job.attempt <= 1 && !job.parked && !job.settling;
        (!self.overflowed).then(|| self.pending.values().filter(is_hopeful).count())
    }

    /// Keys known to the queue, in order (for statuses of CIDs that left the state).
    pub fn keys(&self) -> Vec<Key> {
        let mut keys: Vec<Key> = self.pending.keys().cloned().collect();
        keys.sort_unstable();
        keys
    }
}
