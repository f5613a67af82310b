//! The runner: feeds the queue from state events and scans, runs jobs against IPFS, writes records.
//!
//! Locks are taken in one order, `running` before `queue`, and never held across an await. A job that a newer
//! operation replaces is cancelled by dropping its task. If it is already past its last await, its ticket is
//! stale and its result is discarded. IPFS may still complete a call that was cancelled, timed out or lost,
//! so the outcome is looked up before it is recorded, and rechecked for a while (see the queue). A stalled
//! pin releases its worker when others wait.
//!
//! Single rows are read and written on the executor: they are in the overlay or in a few hot pages, and cost
//! less than two thread switches. Scans use the blocking pool. Local records do not advance Raft's applied
//! index and so trigger no flush there; a worker in [`flushing`] flushes them.

use super::damage::{self, UnreportedDamage};
use super::dormancy::{Dormancy, RetryRound};
use super::fingerprints::FingerprintFile;
use super::flushing::{self, RecordFlush, StagedJobs};
use super::history::Continuity;
use super::intents::Intents;
use super::lost_copies::LostCopies;
use super::outcome::conclude;
use super::pause::Pauses;
use super::plan::{self, Action, AttemptOutcome, Correction, TrackerRecord};
use super::presence::{NodePresence, Outage};
use super::probing::{self, ProbePass, ProbeRequests};
use super::progress::{LastProgress, ProgressTable};
use super::queue::{EnqueueResult, Job, JobOutcome, JobQueue, Key, Op, PendingOp, QueueLimits, StallAction};
use super::rows::{row, RowReader, StatusRow};
use super::scan::{self, ScanCursor, ScanKind};
use super::schedule::{IpfsComparison, StateComparison};
use super::shared_node;
use super::unpinning_below::{self, RecordedPins};
use cid::Cid;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::{self, boxed, Notify};
use pinfold_base::types::{StatusFilter, TrackerStatus};
use pinfold_base::worker::Workers;
use pinfold_config::{ClusterConfig, PinTrackerSection};
use pinfold_ipfs::embedded::Pace;
use pinfold_ipfs::stall::{CUT_SHORT, INCOMPLETE, NO_PROVIDER};
use pinfold_ipfs::{Ipfs, IpfsPin, PendingWrite, PinTask, StoreUnavailable};
use pinfold_state::store::{StateStore, Table, WriteBatch};
use pinfold_state::tree::{Lookup as _, StoredCid, Tree};
use pinfold_state::{Applied, Event, Pin, PinMode};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// State events taken in one go.
const EVENT_BATCH: usize = 512;
/// Time limit for a pin lookup that delays a status or a worker.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for a pin lookup that the operation cannot do without.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// A pin without its first block after this long is parked if others wait. Nearby peers will have answered by
/// then.
pub(super) const FIRST_BLOCK_WAIT: Duration = Duration::from_secs(1);
/// The same limit for a pin that has received blocks and then stalls.
pub(super) const STALL_AFTER: Duration = Duration::from_secs(5);
/// Interval between progress checks of a running pin.
const STALL_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// No jobs start while pins arrive by the hundreds, which speeds up commits. Such a flood is over after a
/// pause of this length.
const FLOOD_END_GAP: Duration = Duration::from_millis(100);
/// The longest that a flood may delay jobs.
const MAX_FLOOD_DELAY: Duration = Duration::from_secs(5);
/// The dispatcher sleeps at least this long, so that a retry due at this very moment does not make it spin.
const SHORTEST_WAIT: Duration = Duration::from_millis(10);
/// Workers that unpin: unpinning is cheap and must not flood a daemon.
const UNPIN_WORKERS: usize = 2;

/// The log, as the tracker follows it.
pub struct LogFeed {
    pub events: async_channel::Receiver<Event>,
    /// Its last entry when the peer started.
    pub log_end: Applied,
    /// The folder of the log, where the tracker lists its lost copies. `None` for a log in memory.
    pub folder: Option<PathBuf>,
}

/// The running tracker; clone is cheap.
#[derive(Clone)]
pub struct Tracker {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) me: PeerId,
    pub(super) config: PinTrackerSection,
    pub(super) cluster: ClusterConfig,
    pub(super) ipfs: Arc<dyn Ipfs>,
    pub(super) store: Arc<dyn StateStore>,
    pub(super) queue: Arc<Mutex<JobQueue>>,
    pub(super) presence: Arc<NodePresence>,
    /// Running jobs with their tickets.
    pub(super) running: Mutex<HashMap<Key, (u64, smol::Task<()>)>>,
    tasks: Mutex<Vec<smol::Task<()>>>,
    wake: async_channel::Sender<()>,
    /// Full while records wait to be made durable.
    pub(super) dirty: async_channel::Sender<()>,
    started: Instant,
    /// The start of the current flood of pins, and the time of its latest batch.
    flood: Mutex<Option<(Instant, Instant)>>,
    pub(super) pauses: Pauses,
    pub(super) recorded_below: smol::lock::Mutex<RecordedPins>,
    pub(super) damage_watch: Mutex<std::sync::Weak<damage::DamageWatch>>,
    pub(super) progress_table: ProgressTable,
    /// The number of successful pins; `pinned_news` signals an increase.
    pub(super) pinned: std::sync::atomic::AtomicU64,
    pub(super) pinned_news: Notify,
    /// Notified when a pin fails for lack of space.
    pub(super) out_of_space: Notify,
    pub(super) intents: Intents,
    pub(super) dormancy: Dormancy,
    pub(super) probes: ProbeRequests,
    pub(super) lost_copies: Arc<LostCopies>,
    pub(super) shared_node: Option<FingerprintFile>,
    pub(super) continuity: Continuity,
    pub(super) log_end: Applied,
    pub(super) staged_pins: StagedJobs,
    pub(super) staged_unpins: StagedJobs,
    /// Has the records flushed at once: after a crash, only the next scrub might find the damage again.
    pub(super) has_new_damage: AtomicBool,
    pub(super) untallied: UnreportedDamage,
    pub(super) verifications: Arc<smol::lock::Semaphore>,
    /// Where the next scan resumes.
    pub(super) cursor: Mutex<ScanCursor>,
    /// Held while IPFS lists its pins.
    pub(super) listing: smol::lock::Mutex<()>,
    /// Milliseconds that a test has skipped.
    #[cfg(test)]
    pub(super) skipped: std::sync::atomic::AtomicU64,
    /// Whether the scan at startup has finished.
    #[cfg(test)]
    pub(super) has_resumed: AtomicBool,
}

impl Tracker {
    /// Starts following `events` and comparing periodically.
    pub fn start(
        me: PeerId,
        config: PinTrackerSection,
        cluster: ClusterConfig,
        ipfs: Arc<dyn Ipfs>,
        store: Arc<dyn StateStore>,
        LogFeed { events, log_end, folder }: LogFeed,
        workers: &Workers,
    ) -> Tracker {
        let (tracker, woken, changed) =
            Tracker::without_tasks(me, config, cluster, ipfs, store, log_end, folder);
        let inner = &tracker.inner;
        let follow = runtime::spawn(follow(inner.clone(), events));
        let dispatch = runtime::spawn(dispatch(inner.clone(), woken));
        let keep = workers.start(IpfsComparison::new(inner.clone()));
        let sync = workers.start(StateComparison { inner: inner.clone(), compared: None });
        let flush = workers.start(RecordFlush { inner: inner.clone(), changed });
        let listen = runtime::spawn(damage::listen(inner.clone()));
        let [pins, unpins] =
            [Op::Pin, Op::Unpin].map(|op| runtime::spawn(flushing::flush_staged(inner.clone(), op)));
        inner.tasks.lock().extend([follow, dispatch, keep, sync, flush, listen, pins, unpins]);
        inner.tasks.lock().extend([
            runtime::spawn(probing::probe_recent(inner.clone())),
            runtime::spawn(inner.lost_copies.clone().follow_unpins()),
            workers.start(ProbePass { inner: inner.clone(), has_found: false }),
            workers.start(RetryRound(inner.clone())),
        ]);
        tracker
    }

    /// An inactive tracker, for a witness. Existing records are kept.
    pub fn idle(
        me: PeerId,
        config: PinTrackerSection,
        cluster: ClusterConfig,
        ipfs: Arc<dyn Ipfs>,
        store: Arc<dyn StateStore>,
    ) -> Tracker {
        Tracker::without_tasks(me, config, cluster, ipfs, store, Applied::default(), None).0
    }

    /// Creates a tracker without starting its tasks. Also returns their wake-up channels.
    fn without_tasks(
        me: PeerId,
        config: PinTrackerSection,
        cluster: ClusterConfig,
        ipfs: Arc<dyn Ipfs>,
        store: Arc<dyn StateStore>,
        log_end: Applied,
        folder: Option<PathBuf>,
    ) -> (Tracker, async_channel::Receiver<()>, async_channel::Receiver<()>) {
        let (wake, woken) = async_channel::bounded(1);
        let (dirty, changed) = async_channel::bounded(1);
        let limits = QueueLimits {
            pins: config.concurrent_pins as usize,
            unpins: UNPIN_WORKERS,
            queued: config.max_pin_queue_size as usize,
        };
        let inner = Arc::new(Inner {
            dormancy: Dormancy::new(&cluster, folder.as_deref()),
            probes: ProbeRequests::new(),
            shared_node: folder.as_ref().map(|folder| FingerprintFile(folder.join(shared_node::FILE))),
            lost_copies: LostCopies::new(folder.map(|folder| folder.join("lost-copies")), store.clone()),
            continuity: Continuity::new(&*store),
            me,
            queue: Arc::new(Mutex::new(JobQueue::new(limits))),
            config,
            cluster,
            ipfs,
            store,
            presence: Arc::default(),
            running: Mutex::new(HashMap::new()),
            tasks: Mutex::new(Vec::new()),
            wake,
            dirty,
            started: Instant::now(),
            flood: Mutex::default(),
            pauses: Pauses::default(),
            recorded_below: smol::lock::Mutex::default(),
            damage_watch: Mutex::default(),
            progress_table: ProgressTable::default(),
            pinned: std::sync::atomic::AtomicU64::new(0),
            pinned_news: Notify::default(),
            out_of_space: Notify::default(),
            intents: Intents::default(),
            log_end,
            staged_pins: StagedJobs::default(),
            staged_unpins: StagedJobs::default(),
            has_new_damage: AtomicBool::new(false),
            untallied: UnreportedDamage::default(),
            verifications: Arc::new(smol::lock::Semaphore::new(damage::VERIFICATIONS)),
            cursor: Mutex::default(),
            listing: smol::lock::Mutex::new(()),
            #[cfg(test)]
            skipped: std::sync::atomic::AtomicU64::new(0),
            #[cfg(test)]
            has_resumed: AtomicBool::new(false),
        });
        (Tracker { inner }, woken, changed)
    }

    /// The local status of a CID. A pin that should be held is looked up in IPFS, so that an external unpin
    /// shows at once, and so is one that was found missing: Kubo drops a pin for a moment when another program
    /// pins it too. If IPFS does not answer, the status reports that instead.
    #[boxed]
    pub async fn status(&self, cid: &Cid) -> Result<StatusRow> {
        let key = cid.to_bytes();
        let (found, known) = self.inner.row_of(key.clone())?;
        let held = known.as_ref().is_some_and(TrackerRecord::is_held);
        if !held && found.status != TrackerStatus::UnexpectedlyUnpinned {
            return Ok(found);
        }
        let asked = runtime::timeout(LOOKUP_TIMEOUT, "IPFS", self.inner.ipfs.pin_state(cid)).await;
        let state = match asked {
            Ok(state) => state,
            Err(_) if !held => return Ok(found),
            // The embedded node's disk may be spinning up. Trust the record, as no other program changes its
            // pins.
            Err(error) if error.kind() == Kind::Timeout && self.inner.ipfs.embedded().is_some() => {
                return Ok(found)
            }
            Err(error) => {
                let outage = self.inner.presence.outage();
                return Ok(found.while_silent(Some(&outage.unwrap_or_else(|| Outage::begins(&error)))));
            }
        };
        self.inner.correct(&key, known.as_ref(), state).await?;
        self.inner.row_of(key).map(|(row, _)| row)
    }

    /// Why the block store is unavailable, if it is.
    pub fn away(&self) -> Option<StoreUnavailable> {
        self.inner.ipfs.away()
    }

    /// Compares one CID with IPFS, and returns its updated status.
    ///
    /// # Errors
    /// Fails if IPFS does not answer, rather than returning a stale status.
    #[boxed]
    pub async fn sync(&self, cid: &Cid) -> Result<StatusRow> {
        let key = cid.to_bytes();
        if let Some(known) = self.inner.record(&key)? {
            let state = runtime::timeout(SYNC_TIMEOUT, "IPFS", self.inner.ipfs.pin_state(cid)).await?;
            self.inner.correct(&key, Some(&known), state).await?;
        }
        self.inner.row_of(key).map(|(row, _)| row)
    }

    /// Compares everything with IPFS. Sends each changed or failed row to `found`, in key order, and stops if
    /// the receiver is dropped.
    #[boxed]
    pub async fn sync_all(&self, found: async_channel::Sender<StatusRow>) -> Result<()> {
        scan::reconcile(&self.inner, Some(&found)).await
    }

    /// This peer's rows that pass the filter, in key order.
    pub fn rows(&self, filter: StatusFilter) -> RowReader {
        let inner = &self.inner;
        let (store, queue) = (inner.store.clone(), inner.queue.clone());
        RowReader::new(inner.me, store, queue, filter, inner.ipfs.clone(), inner.presence.clone())
    }

    /// Verifies the copy of a CID, retries any outstanding pin or unpin now, and returns the updated status.
    #[boxed]
    pub async fn recover(&self, cid: &Cid) -> Result<StatusRow> {
        // Asking for the status compares with IPFS.
        self.status(cid).await?;
        self.verify_briefly(*cid).await;
        let key = cid.to_bytes();
        self.inner.requeue(&key, ScanKind::Everything)?;
        self.inner.queue.lock().hurry(&key);
        self.inner.probe_soon(&key);
        self.inner.wake();
        self.inner.row_of(key).map(|(row, _)| row)
    }

    /// Compares everything with IPFS, checks the embedded node for incomplete pins, and retries all
    /// outstanding work. Sends each requeued row to `found` with backpressure, and continues if the receiver
    /// is dropped.
    #[boxed]
    pub async fn recover_all(&self, found: async_channel::Sender<StatusRow>) -> Result<()> {
        if let Some(node) = self.inner.ipfs.embedded() {
            node.find_incomplete(Pace::Full).await?;
        }
        scan::repair(&self.inner, Some(&found)).await?;
        self.ask_neighbours();
        if self.inner.cursor.lock().refused.is_some() {
            self.retry_dormant();
        }
        Ok(())
    }

    /// Whether this peer holds a CID allocated to it, according to its records. `None` while that is pending
    /// or unknown.
    pub fn held(&self, key: &[u8]) -> Result<Option<bool>> {
        let (pin, record) = (self.inner.pin(key)?, self.inner.record(key)?);
        Ok(match plan::settled_status(pin.as_ref(), &self.inner.me, record.as_ref()) {
            TrackerStatus::Pinned if self.inner.ipfs.is_opening() => None,
            TrackerStatus::Pinned if self.away().is_some() => Some(false),
            TrackerStatus::Pinned if self.inner.presence.outage().is_some() => None,
            TrackerStatus::Pinned => Some(true),
            TrackerStatus::PinError | TrackerStatus::UnpinError | TrackerStatus::UnexpectedlyUnpinned => {
                Some(false)
            }
            _ => None,
        })
    }

    /// The number of successful pins since startup.
    pub fn pinned(&self) -> u64 {
        self.inner.pinned.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Waits until that number exceeds `more_than`.
    #[boxed]
    pub async fn wait_pinned(&self, more_than: u64) {
        while self.pinned() <= more_than {
            self.inner.pinned_news.wait().await;
        }
    }

    /// Waits until a pin fails for lack of space.
    #[boxed]
    pub async fn wait_refused(&self) {
        self.inner.out_of_space.wait().await;
    }

    pub fn running_pins(&self) -> usize {
        self.inner.queue.lock().running_pins()
    }

    pub fn waiting_pins(&self) -> usize {
        self.inner.queue.lock().waiting_pins()
    }

    /// Stops all work; what runs is cancelled and found again at the next start.
    #[boxed]
    pub async fn stop(&self) {
        let tasks: Vec<_> = self.inner.tasks.lock().drain(..).collect();
        for task in tasks {
            task.cancel().await;
        }
        let running: Vec<_> = self.inner.running.lock().drain().collect();
        for (_, (_, task)) in running {
            task.cancel().await;
        }
    }
}

impl Inner {
    pub(super) fn now(&self) -> u64 {
        let now = self.started.elapsed().as_millis() as u64;
        #[cfg(test)]
        let now = now + self.skipped.load(std::sync::atomic::Ordering::Relaxed);
        now
    }

    /// How long workers should wait for the end of a flood of pins.
    fn flooded(&self) -> Option<Duration> {
        let mut flood = self.flood.lock();
        let (began, last) = (*flood)?;
        let rest =
            FLOOD_END_GAP.saturating_sub(last.elapsed()).min(MAX_FLOOD_DELAY.saturating_sub(began.elapsed()));
        if last.elapsed() >= FLOOD_END_GAP {
            *flood = None;
        }
        (!rest.is_zero()).then_some(rest)
    }

    /// Starts or extends a flood if a full batch of pins arrived at once.
    fn note_flood(&self, pins: usize) {
        if pins >= EVENT_BATCH {
            let now = Instant::now();
            self.flood.lock().get_or_insert((now, now)).1 = now;
        }
    }

    pub(super) fn wake(&self) {
        // A full channel means that a wake-up is already pending.
        let _ = self.wake.try_send(());
    }

    pub(super) fn record(&self, key: &[u8]) -> Result<Option<TrackerRecord>> {
        self.store.get(Table::Local, key)?.map(|v| TrackerRecord::decode(key, &v)).transpose()
    }

    pub(super) fn pin(&self, key: &[u8]) -> Result<Option<Pin>> {
        self.store.get(Table::Pins, key)?.map(|v| Pin::decode(&v)).transpose()
    }

    /// The pin of an added folder that this one is about to replace, if this peer has it whole.
    fn replaced_by(&self, pin: &Cid) -> Result<Option<Cid>> {
        let tree = Tree(self.store.clone());
        for keeper in tree.keepers(pin)? {
            let bundle = tree.bundle(&keeper)?;
            if bundle.next == Some(StoredCid(*pin)) && !bundle.is_splitting() {
                let is_whole = self.record(&bundle.pin.0.to_bytes())?.is_some_and(|record| record.is_held());
                return Ok(is_whole.then_some(bundle.pin.0));
            }
        }
        Ok(None)
    }

    pub(super) fn put_record(&self, key: &[u8], record: Option<&TrackerRecord>) -> Result<()> {
        let writes = vec![(Table::Local, key.to_vec(), record.map(|record| record.encode(key)))];
        self.store.write(WriteBatch::new(writes, None))?;
        let _ = self.dirty.try_send(());
        Ok(())
    }

    /// The row of a CID, and its record unless a job is under way.
    pub(super) fn row_of(&self, key: Key) -> Result<(StatusRow, Option<TrackerRecord>)> {
        // In this order: a job writes its record before it leaves the queue, so it shows in one of the two.
        let pending = self.queue.lock().get(&key).copied();
        let (pin, record) = (self.pin(&key)?, self.record(&key)?);
        let row = row(key, pin.as_ref(), &self.me, record.as_ref(), pending.as_ref());
        let row = row.while_away(self.ipfs.away().as_ref());
        Ok((row.while_silent(self.presence.outage().as_ref()), record.filter(|_| pending.is_none())))
    }

    /// Corrects a record to match the pin `state` in IPFS, and returns whether it changed. Skips CIDs with a
    /// pending job. `known` is the record from before IPFS was asked: a job that has ended since outdates the answer.
    pub(super) async fn correct(
        &self,
        key: &[u8],
        known: Option<&TrackerRecord>,
        state: IpfsPin,
    ) -> Result<bool> {
        let hides_pins = self.may_hide_pins().await;
        let (pin, record) = (self.pin(key)?, self.record(key)?);
        if record.as_ref() != known {
            return Ok(false);
        }
        let Some(correction) = plan::correct(pin.as_ref(), &self.me, record.as_ref(), state) else {
            return Ok(false);
        };
        if self.queue.lock().get(key).is_some() {
            return Ok(false);
        }
        let now = Timestamp::now();
        match correction {
            Correction::Missing => {
                log::debug!(target: "pintracker", "{}: no longer pinned in IPFS", name(key));
                self.put_record(key, Some(&TrackerRecord::failed(AttemptOutcome::Missing, now, 0, "")))?;
            }
            Correction::Held(mode) => {
                self.dormancy.note_late_arrival(key);
                self.queue.lock().forget_retry(key);
                self.put_record(key, Some(&TrackerRecord::pinned(mode, now)))?;
            }
            // Only the unpin's retry lists a lost copy.
            Correction::Gone if pin.is_some() && record.is_some_and(|record| record.may_have_had()) => {
                return Ok(false)
            }
            Correction::Gone if hides_pins => return Ok(false),
            Correction::Gone => {
                self.queue.lock().forget_retry(key);
                self.put_record(key, None)?;
            }
        }
        Ok(true)
    }

    /// A lower cluster does not list a pin that has failed there, so only its answer to an unpin shows that the pin is gone.
    async fn may_hide_pins(&self) -> bool {
        self.ipfs.is_cluster().await != Ok(false)
    }

    /// Adopts a pin that IPFS already has but this peer has no record of, if it is allocated here. Returns
    /// whether it did. Running jobs are left to finish.
    pub(super) fn adopt(&self, key: &[u8], mode: PinMode) -> Result<bool> {
        // A job finds out whether this pin is among the damaged ones.
        if self.ipfs.embedded().is_some_and(|node| node.lost_blocks() > 0) {
            return Ok(false);
        }
        let state = match mode {
            PinMode::Recursive => IpfsPin::Recursive,
            PinMode::Direct => IpfsPin::Direct,
        };
        let Some(pin) = self.pin(key)?.filter(|pin| plan::is_here(pin, &self.me)) else { return Ok(false) };
        let mut queue = self.queue.lock();
        if !plan::covers(state, pin.mode, None) || !queue.get(key).is_none_or(PendingOp::is_waiting_pin) {
            return Ok(false);
        }
        queue.cancel(key);
        // Write under the queue's lock, so that no job for this CID can start meanwhile.
        self.put_record(key, Some(&TrackerRecord::pinned(pin.mode, Timestamp::now())))?;
        Ok(true)
    }

    fn is_priority(&self, pin: &Pin, attempts: u32) -> bool {
        let age = Timestamp::now().secs.saturating_sub(pin.timestamp.secs);
        attempts <= self.config.priority_pin_max_retries
            && age >= 0
            && (age as u64) < self.config.priority_pin_max_age.as_secs()
    }

    /// Queues an operation and cancels whatever runs for this CID, which is outdated now.
    fn offer(&self, key: &[u8], op: Op, priority: bool, attempt: u32) -> EnqueueResult {
        let now = self.now();
        // Hold `running` across both steps. Otherwise the dispatcher could start the new job in between, and
        // cancelling that one would leak its worker.
        let mut running = self.running.lock();
        let offer = self.queue.lock().offer(key.to_vec(), op, priority, attempt, now);
        running.remove(key);
        offer
    }

    /// Queues what the plan says about a CID, unless it is already waiting or running; `None` when there is
    /// nothing to do.
    pub(super) fn requeue(&self, key: &[u8], scan: ScanKind) -> Result<Option<EnqueueResult>> {
        let (pin, record) = (self.pin(key)?, self.record(key)?);
        if self.queue.lock().get(key).is_some() {
            return Ok(None);
        }
        let attempts = record.as_ref().map_or(0, |r| r.attempts);
        let (op, failed) = match plan::decide(pin.as_ref(), &self.me, record.as_ref()) {
            Action::Nothing => return Ok(None),
            Action::Pin => (Op::Pin, AttemptOutcome::PinFailed),
            Action::Unpin => (Op::Unpin, AttemptOutcome::UnpinFailed),
        };
        if scan == ScanKind::Due
            && op == Op::Pin
            && record.as_ref().is_some_and(|record| self.leave_dormant(record))
        {
            return Ok(None);
        }
        // A pin that a comparison found missing is repaired by the next comparison, or along with the failed
        // pins.
        let settled = |r: TrackerRecord| match r.achieved {
            AttemptOutcome::Missing => op == Op::Pin,
            AttemptOutcome::Damaged => op == Op::Pin && r.attempts > 0,
            achieved => achieved == failed,
        };
        if scan == ScanKind::Unsettled && record.is_some_and(settled) {
            return Ok(None);
        }
        if attempts == 0 {
            self.probes.note_news();
        }
        let priority = pin.as_ref().is_some_and(|p| self.is_priority(p, attempts));
        Ok(Some(self.offer(key, op, priority, attempts.saturating_add(1))))
    }

    /// Queues a retry that is due, or reschedules it if the queue is full.
    fn retry(&self, key: &[u8]) -> Result<()> {
        if self.requeue(key, ScanKind::Due)? == Some(EnqueueResult::Full) {
            let attempts = self.record(key)?.map_or(1, |r| r.attempts);
            self.queue.lock().retry_later(key.to_vec(), attempts, self.now());
        }
        Ok(())
    }

    /// Handles state events in log order. Returns whether a full scan is needed.
    fn absorb(&self, events: &[Event]) -> Result<bool> {
        let mut scan = false;
        for event in events {
            match event {
                Event::Pinned(pin) => {
                    let key = cid::key(&pin.cid);
                    if plan::is_here(pin, &self.me) {
                        // Queue it even if it is recorded as held: pinning again is how a user repairs an
                        // external unpin, and otherwise costs one call. The record stays until the job ends,
                        // so that an unpin that comes first knows there is something to remove.
                        self.offer(&key, Op::Pin, self.is_priority(pin, 0), 1);
                        if events.len() > probing::MAX_RECENT {
                            self.probes.note_news();
                        } else {
                            self.probe_soon(&key);
                        }
                    } else {
                        self.leave(&key)?;
                    }
                }
                Event::Moved(pin) => {
                    let key = cid::key(&pin.cid);
                    let leaving = self.queue.lock().get(&key).is_some_and(|p| p.op == Op::Unpin);
                    if !plan::is_here(pin, &self.me) {
                        self.leave(&key)?;
                    } else if leaving {
                        // It left and came back before the unpin had its turn.
                        self.offer(&key, Op::Pin, self.is_priority(pin, 0), 1);
                    } else {
                        let record = self.record(&key)?;
                        if record.is_none() {
                            // Its earlier holders may have had it.
                            self.continuity.interrupt();
                        }
                        // Leave an existing copy or a pending job alone. A dormant pin may have become public.
                        let is_dormant = record.is_some_and(|record| self.is_dormant(&record));
                        self.requeue(
                            &key,
                            if is_dormant { ScanKind::Everything } else { ScanKind::Unsettled },
                        )?;
                    }
                }
                Event::Unpinned(pin) | Event::Expired(pin) => {
                    let key = cid::key(&pin.cid);
                    self.leave(&key)?;
                }
                Event::MembersChanged => drop(self.continuity.follow_members(&*self.store)),
                Event::File(_) | Event::TrustChanged => {}
                Event::Replaced => {
                    self.continuity.interrupt();
                    scan = true;
                }
            }
        }
        Ok(scan)
    }

    /// A CID is no longer ours: unpin it, if we ever pinned it or were about to.
    pub(super) fn leave(&self, key: &[u8]) -> Result<()> {
        self.withdraw_intent(key)?;
        let running = self.queue.lock().get(key).is_some_and(|p| p.running && p.op == Op::Pin);
        // In this order: a job writes its record before it leaves the queue, so it shows in one of the two.
        let record = self.record(key)?;
        if running && record.is_none() {
            // The pin may have gone through at this very moment: remember that it may be there.
            self.put_record(key, Some(&TrackerRecord::pinned(PinMode::Recursive, Timestamp::now())))?;
        }
        if running || record.is_some() {
            self.offer(key, Op::Unpin, false, 1);
        } else {
            self.queue.lock().cancel(key);
        }
        Ok(())
    }
}

async fn follow(inner: Arc<Inner>, events: async_channel::Receiver<Event>) {
    // An unpin that is replayed may be older than the loss of the pin that followed it.
    let mut is_replaying = inner.is_replaying() || !events.is_empty();
    while let Ok(first) = events.recv().await {
        let mut batch = vec![first];
        while batch.len() < EVENT_BATCH {
            match events.try_recv() {
                Ok(event) => batch.push(event),
                Err(_) => break,
            }
        }
        // Moved pins replace missing copies, so they do not count towards a flood.
        inner.note_flood(batch.iter().filter(|event| matches!(event, Event::Pinned(_))).count());
        let scan = match inner.absorb(&batch) {
            Ok(scan) => scan,
            // Nothing is lost: the scan finds the same changes.
            Err(error) => {
                log::error!(target: "pintracker", "cannot follow the state: {error}");
                true
            }
        };
        inner.wake();
        let unpinned = batch.iter().filter(|event| matches!(event, Event::Unpinned(_) | Event::Expired(_)));
        if !is_replaying {
            inner.lost_copies.forget(unpinned.filter_map(Event::pin).map(|pin| cid::key(&pin.cid)));
        }
        is_replaying = is_replaying && (inner.is_replaying() || !events.is_empty());
        if scan {
            scan::adopt(&inner).await;
            report(scan::catch_up(&inner).await);
        }
    }
}

/// Hands jobs to workers as they become free, retries when they are due, scans when the queue overflowed.
async fn dispatch(inner: Arc<Inner>, woken: async_channel::Receiver<()>) {
    loop {
        if let Some(rest) = inner.flooded() {
            runtime::sleep(rest.max(SHORTEST_WAIT)).await;
            continue;
        }
        let (due, scan, wait) = overdue(&inner);
        start_rechecks(&inner);
        if !due.is_empty() {
            let worker = inner.clone();
            // An unreadable row must not keep the others from being retried.
            runtime::unblock(move || due.iter().for_each(|key| report(worker.retry(key)))).await;
        }
        if scan {
            report(scan::catch_up(&inner).await);
        }
        start_jobs(&inner);
        let timer = async {
            match wait {
                Some(wait) => runtime::sleep(wait.max(SHORTEST_WAIT)).await,
                None => std::future::pending().await,
            }
        };
        let closed = smol::future::or(async { woken.recv().await.is_err() }, async {
            timer.await;
            false
        })
        .await;
        if closed {
            return;
        }
    }
}

/// Retries that are due, whether it is time for a scan, and how long until the next retry.
fn overdue(inner: &Inner) -> (Vec<Key>, bool, Option<Duration>) {
    let mut queue = inner.queue.lock();
    let now = inner.now();
    let due = std::iter::from_fn(|| queue.due(now)).collect();
    let wait = queue.next_due().map(|at| Duration::from_millis(at.saturating_sub(now)));
    (due, queue.wants_scan(), wait)
}

/// Starts queued jobs while workers are free.
pub(super) fn start_jobs(inner: &Arc<Inner>) {
    // Every job would fail at once, and be recorded and logged. The comparison worker wakes the dispatcher
    // when the store is back.
    if inner.ipfs.away().is_some() {
        return;
    }
    while !inner.is_paused() {
        // The lock is held over spawn and insert, so that a job that ends at once finds its own handle.
        let mut running = inner.running.lock();
        let Some(job) = inner.queue.lock().take(inner.now()) else { return };
        let (key, ticket) = (job.key.clone(), job.ticket);
        running.insert(key, (ticket, runtime::spawn(run(inner.clone(), job))));
    }
}

/// Starts the due rechecks of settling jobs.
fn start_rechecks(inner: &Arc<Inner>) {
    loop {
        let mut running = inner.running.lock();
        let Some(job) = inner.queue.lock().next_recheck(inner.now()) else { return };
        let (key, ticket) = (job.key.clone(), job.ticket);
        running.insert(key, (ticket, runtime::spawn(recheck(inner.clone(), job))));
    }
}

/// Checks that a job's result still holds in IPFS, and repeats the job if not.
async fn recheck(inner: Arc<Inner>, job: Job) {
    match inner.outcome(&job).await {
        Ok(Some(_)) => report(inner.settle(&job)),
        Ok(None) => {
            log::info!(target: "pintracker", "{}: IPFS finished an operation that had been cancelled; correcting that", name(&job.key));
            forget_task(&inner, &job);
            let mut queue = inner.queue.lock();
            if queue.is_current(&job) {
                queue.offer(job.key.clone(), job.op, false, 1, inner.now());
            }
            drop(queue);
            return inner.wake();
        }
        // An unpin is tried again until it is certain; a pin is compared when the node is back.
        Err(error) if job.op == Op::Unpin => report(conclude(&inner, &job, Err(error))),
        Err(_) => {
            inner.queue.lock().finish(&job);
        }
    }
    forget_task(&inner, &job);
    inner.wake();
}

/// The result of a successful job.
pub(super) enum FinishedJob {
    Pinned(PinMode),
    Unpinned,
    /// The state wants the opposite by now, and that job is on the way.
    Obsolete,
}

/// Runs one job to its end and writes what was achieved.
async fn run(inner: Arc<Inner>, job: Job) {
    let attempt = match job.op {
        Op::Pin => pin(&inner, &job).await,
        Op::Unpin => unpin(&inner, &job).await,
    };
    let mut result = match attempt {
        Ok((done, Some(receipt))) => {
            forget_task(&inner, &job);
            inner.stage(job, done, receipt);
            return inner.wake();
        }
        ended => ended.map(|(done, _)| done),
    };
    if result.as_ref().is_err_and(|error| matches!(error.kind(), Kind::Timeout | Kind::Unavailable)) {
        // The outcome is unknown, and the call may still be running.
        inner.queue.lock().give_up(&job.key, inner.now());
        if job.op == Op::Pin || !inner.may_hide_pins().await {
            result = inner.outcome(&job).await.ok().flatten().map_or(result, Ok);
        }
    }
    if job.op == Op::Unpin {
        result = inner.lost_copies.flush(&job.key).await.and(result);
    }
    let obsolete = matches!(result, Ok(FinishedJob::Obsolete));
    report(conclude(&inner, &job, result));
    forget_task(&inner, &job);
    if obsolete {
        // A scan that read the state just before the change may have queued this job in place of the unpin.
        report(inner.requeue(&job.key, ScanKind::Unsettled).map(drop));
    }
    inner.wake();
}

/// Removes a finished job from `running`.
fn forget_task(inner: &Inner, job: &Job) {
    let mut running = inner.running.lock();
    if running.get(&job.key).is_some_and(|(ticket, _)| *ticket == job.ticket) {
        if let Some((_, task)) = running.remove(&job.key) {
            // This is our own task, which dropping the handle would cancel.
            task.detach();
        }
    }
}

async fn pin(inner: &Arc<Inner>, job: &Job) -> Result<(FinishedJob, Option<PendingWrite>)> {
    let pin = inner.pin(&job.key)?.filter(|pin| plan::is_here(pin, &inner.me));
    let Some(pin) = pin else { return Ok((FinishedJob::Obsolete, None)) };
    let record = inner.record_intent(job).await?;
    if pin.mode == PinMode::Direct {
        // Do not downgrade a recursive pin that was made by hand.
        let state = runtime::timeout(SYNC_TIMEOUT, "IPFS", inner.ipfs.pin_state(&pin.cid)).await?;
        if plan::covers(state, pin.mode, Some(&record)) {
            let receipt = inner.ipfs.embedded().and_then(|node| node.receipt(&pin.cid));
            return Ok((FinishedJob::Pinned(pin.mode), receipt));
        }
    }
    let pruned_from = if pin.is_only_filed() { inner.replaced_by(&pin.cid)? } else { None };
    // Kubo's update trusts the blocks that both versions share.
    let former = pin.pin_update.map_or(Ok(None), |old| inner.record(&old.to_bytes()))?;
    let updated_from = pin.pin_update.filter(|_| former.is_none_or(|record| record.is_held()));
    // The nodes of the other members are not named: the cluster keeps all IPFS nodes connected.
    let (update_from, providers) = (pruned_from.or(updated_from), pin.origins);
    let update = (update_from.is_some() && !record.is_damaged()).then_some(pin.cid);
    let request = PinTask { cid: pin.cid, mode: pin.mode, update_from, providers };
    let moved = Arc::new(LastProgress::new(inner.now()));
    let _running = inner.progress_table.begin(&job.key, &moved);
    let progress = {
        let (inner, moved) = (Arc::downgrade(inner), moved.clone());
        move |blocks| {
            if let Some(inner) = inner.upgrade() {
                moved.to(blocks, inner.now());
            }
        }
    };
    let work = async {
        Some(if record.is_damaged() {
            inner.ipfs.repair(request, Arc::new(progress)).await.map(|()| None)
        } else {
            inner.ipfs.stage_pin(request, Arc::new(progress)).await
        })
    };
    let watched = smol::future::or(work, async {
        let replaced = smol::future::or(
            yield_to_others(inner, job, &moved),
            inner.make_way(job, &pin.cid, pin.mode, &moved),
        );
        smol::future::or(replaced, inner.watch_update(update, &moved)).await;
        None
    });
    match watched.await {
        Some(result) => result.map(|receipt| (FinishedJob::Pinned(pin.mode), receipt)),
        None => Err(Error::cancelled("the pin was replaced")),
    }
}

/// The time left until a pin counts as stalled, if each block after the first may take `patience`.
pub(super) fn time_to_stall(moved: &LastProgress, patience: Duration, now: u64) -> Duration {
    let limit = if moved.blocks() == 0 { FIRST_BLOCK_WAIT } else { patience };
    limit.saturating_sub(moved.age(now))
}

/// Makes a pin without progress give up its worker while others wait. Ends when the pin was replaced.
async fn yield_to_others(inner: &Arc<Inner>, job: &Job, moved: &LastProgress) {
    let mut delay = FIRST_BLOCK_WAIT;
    loop {
        runtime::sleep(delay).await;
        delay = STALL_POLL_INTERVAL;
        let now = inner.now();
        let stall = {
            let mut queue = inner.queue.lock();
            if !queue.is_current(job) {
                return;
            }
            if !time_to_stall(moved, STALL_AFTER, now).is_zero() {
                queue.moves(job);
                continue;
            }
            if queue.has_untried() {
                inner.probes.note_stall();
            }
            queue.stall(job, now)
        };
        match stall {
            StallAction::Stays => {}
            StallAction::Parked => inner.wake(),
            StallAction::InsteadOf(other) => {
                inner.give_up(&other);
                inner.wake();
            }
        }
    }
}

async fn unpin(inner: &Arc<Inner>, job: &Job) -> Result<(FinishedJob, Option<PendingWrite>)> {
    inner.wait_for_replay().await;
    if inner.is_wanted(&job.key)? {
        return Ok((FinishedJob::Obsolete, None));
    }
    if let Some(holder) = inner.sharing_holder(inner.pin(&job.key)?).await? {
        return Err(Error::conflict(format!(
            "this pin stays, because its holder {holder} uses the same IPFS daemon: remove one of the two peers"
        )));
    }
    if inner.ipfs.embedded().is_none() {
        Box::pin(unpinning_below::hand_over(inner, &job.cid()?)).await?;
    }
    if is_copy_lost(inner, job).await? {
        inner.lost_copies.add(&job.key);
    }
    Ok((FinishedJob::Unpinned, inner.ipfs.stage_unpin(&job.cid()?).await?))
}

/// Whether the cluster still keeps a pin that this peer once had whole, and no longer has.
async fn is_copy_lost(inner: &Inner, job: &Job) -> Result<bool> {
    let Some((_, record)) = inner.pin(&job.key)?.zip(inner.record(&job.key)?) else { return Ok(false) };
    if !record.is_held() {
        return Ok(record.may_have_had());
    }
    let state = runtime::timeout(LOOKUP_TIMEOUT, "IPFS", inner.ipfs.pin_state(&job.cid()?)).await;
    Ok(!state.is_ok_and(|state| record.agrees(state)))
}

impl Job {
    fn cid(&self) -> Result<Cid> {
        Cid::try_from(self.key.as_slice())
            .map_err(|e| Error::corrupt(format!("a queued CID is damaged: {e}")))
    }
}

impl Inner {
    /// Asks IPFS for the outcome of a job. `None` if IPFS is not in the state that the job should produce.
    async fn outcome(&self, job: &Job) -> Result<Option<FinishedJob>> {
        let cid = job.cid()?;
        let (pin, record) = (self.pin(&job.key)?, self.record(&job.key)?);
        if let Some(outage) = self.presence.outage() {
            return Err(Error::unavailable(outage.to_string()));
        }
        let state = runtime::timeout(LOOKUP_TIMEOUT, "IPFS", self.ipfs.pin_state(&cid)).await?;
        let (as_wanted, done) = match (job.op, pin) {
            (Op::Pin, Some(pin)) => {
                (plan::covers(state, pin.mode, record.as_ref()), FinishedJob::Pinned(pin.mode))
            }
            (Op::Pin, None) => (true, FinishedJob::Obsolete),
            (Op::Unpin, _) => (state == IpfsPin::Unpinned, FinishedJob::Unpinned),
        };
        Ok(as_wanted.then_some(done))
    }

    /// Handles a confirmed result. An unpin keeps its record until the result is final, so that even after a
    /// restart the tracker knows there may be something to unpin.
    pub(super) fn settle(&self, job: &Job) -> Result<()> {
        let mut queue = self.queue.lock();
        if queue.settle(job, self.now()) != JobOutcome::Done || job.op == Op::Pin {
            return Ok(());
        }
        // Delete under the queue's lock, so that the record is not mistaken for an outstanding unpin.
        let written = self.put_record(&job.key, None);
        if written.is_err() {
            queue.retry_later(job.key.clone(), job.attempt, self.now());
        }
        written
    }

    /// Cancels a parked pin to make room for a first attempt.
    fn give_up(&self, job: &Job) {
        let part = if self.progress_table.read(&job.key) > 0 {
            format!(" for the rest {INCOMPLETE}pin")
        } else {
            String::new()
        };
        let words = format!(
            "{NO_PROVIDER}{part}, or no progress, {CUT_SHORT}: it will be retried soon. Start or \
             connect a node that has it"
        );
        self.queue.lock().give_up(&job.key, self.now());
        report(conclude(self, job, Err(Error::timeout(words))));
        let mut running = self.running.lock();
        if running.get(&job.key).is_some_and(|(ticket, _)| *ticket == job.ticket) {
            // Dropping the task cancels the call.
            running.remove(&job.key);
        }
    }
}

pub(super) fn name(key: &[u8]) -> String {
    Cid::try_from(key).map_or_else(|_| "a damaged CID".into(), |c| c.to_string())
}

pub(super) fn report(result: Result<()>) {
    if let Err(error) = result {
        log_error(&error);
    }
}

pub(super) fn log_error(error: &Error) {
    log::error!(target: "pintracker", "{error}");
}
