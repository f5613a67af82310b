//! Tests of the runner with an in-memory state and a scripted IPFS node.

use super::plan::{AttemptOutcome, TrackerRecord};
use super::queue::{EnqueueResult, JobQueue, Op, QueueLimits, MAX_QUEUED, RETRY_FIRST_MS};
use super::*;
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::runtime::{self, block_on};
use pinfold_base::types::{WorkerState, WorkerStatus};
use pinfold_base::worker::Workers;
use pinfold_config::{ClusterConfig, PinTrackerSection};
use pinfold_ipfs::scripted::ScriptedNode;
use pinfold_ipfs::Availability;
use pinfold_ipfs::StoreUnavailable;
use pinfold_state::store::memory::MemoryState;
use pinfold_state::store::{StateStore, Table, WriteBatch};
use pinfold_state::{Applied, Event, Pin, PinMode};
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A condition must hold within this time.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// One peer's tracker and the world around it.
struct Bench {
    me: PeerId,
    store: MemoryState,
    ipfs: ScriptedNode,
    tracker: Tracker,
    events: async_channel::Sender<Event>,
    workers: Workers,
}

fn config() -> PinTrackerSection {
    PinTrackerSection {
        concurrent_pins: 3,
        priority_pin_max_age: Duration::from_secs(24 * 3600),
        priority_pin_max_retries: 5,
        max_pin_queue_size: MAX_QUEUED as u32,
    }
}

/// Settings under which no periodic comparison runs.
fn cluster() -> ClusterConfig {
    ClusterConfig {
        pin_recover_interval: Duration::from_secs(24 * 3600),
        ipfs_sync_interval: Duration::ZERO,
        state_sync_interval: Duration::from_secs(24 * 3600),
        ..ClusterConfig::default()
    }
}

fn cid(n: u32) -> Cid {
    let hash = multihash::Multihash::wrap(0x00, &n.to_be_bytes()).expect("four bytes");
    Cid::new_v1(0x55, hash)
}

fn start(
    me: PeerId,
    config: PinTrackerSection,
    store: &MemoryState,
    ipfs: &ScriptedNode,
    workers: &Workers,
    log_end: Applied,
) -> (Tracker, async_channel::Sender<Event>) {
    let (sender, events) = async_channel::unbounded();
    let store: Arc<dyn StateStore> = Arc::new(store.clone());
    let tracker = Tracker::start(
        me,
        config,
        cluster(),
        Arc::new(ipfs.clone()),
        store,
        LogFeed { events, log_end, folder: None },
        workers,
    );
    (tracker, sender)
}

impl Bench {
    fn new(config: PinTrackerSection) -> Bench {
        let (me, store, ipfs) = (PeerId::random(), MemoryState::new(), ScriptedNode::default());
        let workers = Workers::default();
        let (tracker, events) = start(me, config, &store, &ipfs, &workers, Applied::default());
        let bench = Bench { me, store, ipfs, tracker, events, workers };
        // That scan could find a test's first pin, and queue it in addition to its event.
        bench.wait("the scan at startup", || bench.tracker.inner.has_resumed.load(Ordering::Acquire));
        bench
    }

    /// Stops the tracker and starts another one on the same store.
    fn restart(&mut self) {
        self.restart_before(Applied::default());
    }

    fn restart_before(&mut self, log_end: Applied) {
        block_on(self.tracker.stop());
        (self.tracker, self.events) =
            start(self.me, config(), &self.store, &self.ipfs, &self.workers, log_end);
    }

    fn put(&self, key: Vec<u8>, table: Table, value: Option<Vec<u8>>) {
        let batch = WriteBatch::new(vec![(table, key, value)], None);
        self.store.write(batch).expect("written");
    }

    /// Pins as the state machine does: the state first, then the event.
    fn pin(&self, n: u32, mode: PinMode) -> Pin {
        let pin = self.pin_unseen(n, mode);
        self.events.try_send(Event::Pinned(Arc::new(pin.clone()))).expect("followed");
        pin
    }

    /// Writes a pin to the state without sending an event.
    fn pin_unseen(&self, n: u32, mode: PinMode) -> Pin {
        let pin = Pin { mode, ..Pin::new(cid(n), Timestamp::now()) };
        self.put(pin.cid.to_bytes(), Table::Pins, Some(pin.encode()));
        pin
    }

    fn unpin(&self, n: u32) {
        self.put(cid(n).to_bytes(), Table::Pins, None);
        let pin = Pin::new(cid(n), Timestamp::now());
        self.events.try_send(Event::Unpinned(Arc::new(pin))).expect("followed");
    }

    fn record(&self, n: u32) -> Option<TrackerRecord> {
        let bytes = self.store.get(Table::Local, &cid(n).to_bytes()).expect("read")?;
        Some(TrackerRecord::decode(&cid(n).to_bytes(), &bytes).expect("a record"))
    }

    fn row(&self, n: u32) -> StatusRow {
        block_on(self.tracker.status(&cid(n))).expect("status")
    }

    fn wait(&self, what: &str, condition: impl Fn() -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !condition() {
            testkit::assert_in_time!(Instant::now() < deadline, "{what}: not within {WAIT_TIMEOUT:?}");
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    fn wait_status(&self, n: u32, status: TrackerStatus) -> StatusRow {
        self.wait(&format!("{n} {status}"), || self.row(n).status == status);
        self.row(n)
    }

    fn worker(&self, name: &str) -> WorkerStatus {
        self.workers.statuses().into_iter().find(|worker| worker.name == name).expect(name)
    }

    /// Lets time pass.
    fn skip(&self, ms: u64) {
        self.tracker.inner.skipped.fetch_add(ms, Ordering::Relaxed);
        self.tracker.inner.wake();
    }

    fn recover_all(&self) -> Vec<StatusRow> {
        block_on(async {
            let (sender, found) = async_channel::bounded(1);
            let tracker = self.tracker.clone();
            let work = runtime::spawn(async move { tracker.recover_all(sender).await });
            let mut rows = Vec::new();
            while let Ok(row) = found.recv().await {
                rows.push(row);
            }
            work.await.expect("recover");
            rows
        })
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        block_on(self.tracker.stop());
    }
}

#[test]
fn pins_and_unpins_reach_ipfs_in_both_modes() {
    let bench = Bench::new(config());
    for (n, mode) in [(1, PinMode::Recursive), (2, PinMode::Direct)] {
        bench.pin(n, mode);
        bench.wait_status(n, TrackerStatus::Pinned);
        assert_eq!(bench.ipfs.script().pins.get(&cid(n)), Some(&mode));
        bench.unpin(n);
        bench.wait_status(n, TrackerStatus::Unpinned);
        assert!(bench.ipfs.script().pins.is_empty());
        assert_eq!(bench.record(n), None);
    }
    assert_eq!(bench.row(3).status, TrackerStatus::Unpinned);
}

#[test]
fn a_failure_is_tried_again_with_back_off() {
    let bench = Bench::new(config());
    bench.ipfs.script().failing.insert(cid(1));
    bench.pin(1, PinMode::Recursive);
    let row = bench.wait_status(1, TrackerStatus::PinError);
    assert_eq!(row.attempts, 1);
    assert!(row.error.contains("nobody has"), "{}", row.error);
    // No retry before the back-off has passed.
    bench.skip(RETRY_FIRST_MS / 2);
    assert_eq!(bench.row(1).attempts, 1);
    bench.skip(RETRY_FIRST_MS / 2);
    bench.wait("the second attempt", || {
        bench.row(1).attempts == 2 && bench.row(1).status == TrackerStatus::PinError
    });
    // The back-off doubles after the second attempt.
    bench.ipfs.script().failing.clear();
    bench.skip(RETRY_FIRST_MS);
    assert_eq!(bench.row(1).status, TrackerStatus::PinError);
    bench.skip(RETRY_FIRST_MS);
    bench.wait_status(1, TrackerStatus::Pinned);
    assert_eq!(bench.record(1).expect("record").attempts, 0);
}

#[test]
fn a_newer_operation_cancels_the_running_one() {
    let bench = Bench::new(PinTrackerSection { concurrent_pins: 1, ..config() });
    bench.ipfs.script().hanging.insert(cid(1));
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::Pinning);
    bench.wait("the pin in IPFS", || bench.ipfs.script().running == 1);
    bench.unpin(1);
    bench.wait_status(1, TrackerStatus::Unpinned);
    bench.wait("the end of the pin", || bench.ipfs.script().running == 0);
    assert!(bench.ipfs.script().cancelled.contains(&cid(1)));
    // It may have gone through at the last moment, so it is unpinned for certain.
    assert_eq!(bench.ipfs.script().ended, [format!("unpin {}", cid(1))]);
    // The only worker is free again.
    bench.pin(2, PinMode::Recursive);
    bench.wait_status(2, TrackerStatus::Pinned);
}

#[test]
fn pinning_again_and_again_never_loses_a_worker() {
    let bench = Bench::new(PinTrackerSection { concurrent_pins: 2, ..config() });
    for _ in 0..300 {
        for n in 0..4 {
            bench.pin(n, PinMode::Recursive);
        }
        std::thread::yield_now();
    }
    for n in 0..4 {
        bench.wait_status(n, TrackerStatus::Pinned);
    }
    bench.pin(9, PinMode::Recursive);
    bench.wait_status(9, TrackerStatus::Pinned);
    assert!(bench.ipfs.script().most_running <= 2 + 4, "{}", bench.ipfs.script().most_running);
}

#[test]
fn an_unpin_after_a_repeated_pin_reaches_ipfs() {
    let bench = Bench::new(PinTrackerSection { concurrent_pins: 1, ..config() });
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::Pinned);
    // The only worker is busy, so the repeated pin waits.
    bench.ipfs.script().hanging.insert(cid(2));
    bench.pin(2, PinMode::Recursive);
    bench.wait_status(2, TrackerStatus::Pinning);
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::PinQueued);
    bench.unpin(1);
    bench.wait_status(1, TrackerStatus::Unpinned);
    assert!(bench.ipfs.script().pins.is_empty(), "what was pinned before the repetition is not forgotten");
}

#[test]
fn what_was_never_pinned_here_is_never_unpinned() {
    let bench = Bench::new(config());
    // Our pin cannot begin, however long this test is held up.
    bench.ipfs.script().away = Some(StoreUnavailable {
        cause: "the disk is unplugged".into(),
        since: Instant::now(),
        is_opening: false,
    });
    bench.pin(1, PinMode::Recursive);
    bench.wait("the pin in the queue", || bench.tracker.waiting_pins() == 1);
    bench.unpin(1);
    // Pin it in IPFS by hand. Any earlier, a comparison would adopt it.
    bench.ipfs.script().pins.insert(cid(1), PinMode::Recursive);
    // Events are taken in order, so the unpin is done with once this one is in the queue.
    bench.pin(2, PinMode::Recursive);
    bench.wait("the second pin in the queue", || {
        bench.tracker.inner.queue.lock().get(&cid(2).to_bytes()).is_some()
    });
    bench.ipfs.script().away = None;
    bench.skip(0);
    bench.wait_status(2, TrackerStatus::Pinned);
    bench.wait_status(1, TrackerStatus::Unpinned);
    assert!(bench.recover_all().is_empty());
    assert!(bench.ipfs.script().pins.contains_key(&cid(1)));
}

#[test]
fn a_restart_keeps_errors_and_goes_on_with_the_rest() {
    let mut bench = Bench::new(config());
    bench.ipfs.script().failing.insert(cid(1));
    bench.ipfs.script().hanging.insert(cid(2));
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::PinError);
    bench.pin(2, PinMode::Recursive);
    bench.wait_status(2, TrackerStatus::Pinning);
    block_on(bench.tracker.stop());
    bench.pin_unseen(3, PinMode::Recursive);
    bench.ipfs.script().hanging.clear();
    bench.ipfs.script().down = true;
    bench.restart();
    bench.wait_status(2, TrackerStatus::PinError);
    bench.wait_status(3, TrackerStatus::PinError);
    let row = bench.row(1);
    assert_eq!((row.status, row.attempts), (TrackerStatus::PinError, 1));
    assert!(row.error.contains("nobody has"), "{}", row.error);
    // A manual recover retries everything.
    bench.ipfs.script().down = false;
    bench.ipfs.script().failing.clear();
    assert_eq!(bench.recover_all().len(), 3);
    for n in 1..=3 {
        bench.wait_status(n, TrackerStatus::Pinned);
    }
}

#[test]
fn a_pin_that_ipfs_lost_is_noticed_and_repaired() {
    let bench = Bench::new(config());
    for n in 1..=4 {
        bench.pin(n, if n == 2 { PinMode::Direct } else { PinMode::Recursive });
        bench.wait_status(n, TrackerStatus::Pinned);
    }
    {
        let mut script = bench.ipfs.script();
        script.pins.remove(&cid(1));
        script.pins.remove(&cid(2));
        // Only the root block is protected now.
        script.pins.insert(cid(3), PinMode::Direct);
    }
    for n in 1..=3 {
        let row = bench.row(n);
        assert_eq!(row.status, TrackerStatus::UnexpectedlyUnpinned, "{n}");
        assert!(!row.error.is_empty());
    }
    assert_eq!(bench.row(4).status, TrackerStatus::Pinned);
    let recovered = block_on(bench.tracker.recover(&cid(1))).expect("recover");
    assert!(
        [TrackerStatus::PinQueued, TrackerStatus::Pinning, TrackerStatus::Pinned].contains(&recovered.status),
        "{recovered:?}"
    );
    bench.wait_status(1, TrackerStatus::Pinned);
    // The comparison finds the others, including a loss that no status query has noticed.
    bench.ipfs.script().pins.remove(&cid(4));
    assert_eq!(bench.recover_all().len(), 3);
    for n in 1..=4 {
        bench.wait_status(n, TrackerStatus::Pinned);
    }
    assert_eq!(bench.ipfs.script().pins.len(), 4);
    assert!(bench.recover_all().is_empty(), "nothing is left to do");
}

#[test]
fn a_pin_that_ipfs_lacked_for_a_moment_counts_again_at_once() {
    let bench = Bench::new(config());
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::Pinned);
    bench.ipfs.script().pins.remove(&cid(1));
    assert_eq!(bench.row(1).status, TrackerStatus::UnexpectedlyUnpinned);
    bench.ipfs.script().pins.insert(cid(1), PinMode::Recursive);
    assert_eq!(bench.row(1).status, TrackerStatus::Pinned);
}

#[test]
fn an_answer_from_before_a_job_has_ended_corrects_nothing() {
    let bench = Bench::new(config());
    let before = bench.record(1);
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::Pinned);
    let corrects = |known: Option<TrackerRecord>| {
        block_on(bench.tracker.inner.correct(
            &cid(1).to_bytes(),
            known.as_ref(),
            pinfold_ipfs::IpfsPin::Unpinned,
        ))
    };
    assert_eq!([corrects(before), corrects(bench.record(1))], [Ok(false), Ok(true)]);
}

#[test]
fn no_more_pins_run_than_are_allowed() {
    let bench = Bench::new(config());
    for n in 0..20 {
        bench.ipfs.script().hanging.insert(cid(n));
        bench.pin(n, PinMode::Recursive);
    }
    bench.wait("three running pins", || bench.ipfs.script().running == 3);
    bench.wait("the others waiting", || bench.tracker.waiting_pins() == 17);
    bench.ipfs.script().hanging.clear();
    for n in 0..20 {
        bench.wait_status(n, TrackerStatus::Pinned);
    }
    assert_eq!(bench.ipfs.script().most_running, 3);
}

#[test]
#[ignore = "slow: CPU time"]
fn what_does_not_fit_into_the_queue_is_found_by_scans() {
    let bench = Bench::new(PinTrackerSection { concurrent_pins: 64, ..config() });
    let many = MAX_QUEUED as u32 * 2 + 500;
    bench.ipfs.script().hanging.insert(cid(0));
    for n in 0..many {
        bench.pin(n, PinMode::Recursive);
    }
    bench.wait("all pins", || bench.ipfs.script().pins.len() as u32 == many - 1);
    bench.ipfs.script().hanging.clear();
    bench.wait("the last one", || bench.ipfs.script().pins.len() as u32 == many);
    let once = bench.ipfs.script().ended.len() as u32;
    assert!(once <= many + many / 10, "{once} jobs for {many} pins");
    for n in 0..many {
        bench.unpin(n);
    }
    bench.wait("all unpins", || bench.ipfs.script().pins.is_empty());
    bench.wait("no records", || bench.store.count(Table::Local) == 0);
}

#[test]
fn an_outdated_pin_in_the_queue_does_not_swallow_the_unpin() {
    let bench = Bench::new(config());
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::Pinned);
    // Keeps the first comparison from repairing it.
    let _listing = block_on(bench.tracker.inner.listing.lock());
    bench.put(cid(1).to_bytes(), Table::Pins, None);
    bench.tracker.inner.queue.lock().offer(cid(1).to_bytes(), Op::Pin, false, 1, 0);
    bench.tracker.inner.wake();
    bench.wait("the unpin", || bench.ipfs.script().pins.is_empty());
}

#[test]
#[ignore = "slow: CPU time"]
fn an_ipfs_that_is_down_is_not_asked_in_circles() {
    let bench = Bench::new(PinTrackerSection { concurrent_pins: 64, ..config() });
    let many = MAX_QUEUED as u32 + 5_000;
    bench.ipfs.script().down = true;
    let began = Instant::now();
    for n in 0..many {
        bench.pin(n, PinMode::Recursive);
    }
    let rows = || {
        let (mut failed, mut reader) =
            (0, bench.tracker.rows(StatusFilter::parse("pin_error").expect("filter")));
        while let Some(page) = reader.next_page(500).expect("rows") {
            failed += page.len() as u32;
            let due = 1 + began.elapsed().as_millis() as u64 / RETRY_FIRST_MS;
            assert!(
                page.iter().all(|row| (1..=due).contains(&u64::from(row.attempts))),
                "each is tried once before its back-off ends"
            );
        }
        failed
    };
    bench.wait("all failed", || rows() == many);
    std::thread::sleep(Duration::from_millis(100));
    let failed = rows();
    assert!(failed == many || began.elapsed() >= Duration::from_millis(RETRY_FIRST_MS), "{failed} of {many}");
    // Retries leave room for new pins.
    bench.skip(RETRY_FIRST_MS);
    bench.ipfs.script().down = false;
    bench.pin(many, PinMode::Recursive);
    bench.wait_status(many, TrackerStatus::Pinned);
}

#[test]
fn a_disk_that_refuses_the_record_costs_no_worker() {
    let bench = Bench::new(PinTrackerSection { concurrent_pins: 1, ..config() });
    bench.ipfs.script().hanging.insert(cid(1));
    bench.pin(1, PinMode::Recursive);
    bench.pin_unseen(2, PinMode::Recursive);
    bench.wait("the pin in IPFS", || bench.ipfs.script().running == 1);
    bench.store.set_failing(true);
    bench.ipfs.script().hanging.clear();
    bench.wait("the end of the job", || bench.ipfs.script().pins.contains_key(&cid(1)));
    bench.wait("the worker", || bench.tracker.inner.queue.lock().is_empty());
    assert_eq!(bench.record(1).map(|record| record.achieved), Some(AttemptOutcome::Intended));
    bench.store.set_failing(false);
    bench.skip(RETRY_FIRST_MS);
    bench.wait_status(1, TrackerStatus::Pinned);
    assert_eq!(bench.record(1).expect("record").achieved, AttemptOutcome::Recursive);
}

#[test]
fn a_flush_that_fails_shows_in_its_worker_until_one_succeeds() {
    let bench = Bench::new(config());
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::Pinned);
    bench.store.set_failing(true);
    let _ = bench.tracker.inner.dirty.try_send(());
    bench.wait("a failed flush", || bench.worker("record-flush").status == WorkerState::Failing);
    bench.store.set_failing(false);
    bench.pin(2, PinMode::Recursive);
    bench.wait("a good flush", || bench.worker("record-flush").status == WorkerState::Idle);
    assert_ne!(bench.worker("record-flush").last_error, "");
}

#[test]
fn lost_events_are_made_up_for() {
    let bench = Bench::new(config());
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::Pinned);
    bench.pin_unseen(2, PinMode::Direct);
    bench.put(cid(1).to_bytes(), Table::Pins, None);
    bench.events.try_send(Event::Replaced).expect("followed");
    bench.wait_status(2, TrackerStatus::Pinned);
    bench.wait_status(1, TrackerStatus::Unpinned);
    assert_eq!(bench.ipfs.script().pins.len(), 1);
}

#[test]
fn a_job_whose_pin_has_left_meanwhile_keeps_the_record_for_the_unpin() {
    let bench = Bench::new(PinTrackerSection { concurrent_pins: 1, ..config() });
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::Pinned);
    bench.ipfs.script().hanging.insert(cid(2));
    bench.pin(2, PinMode::Recursive);
    bench.wait_status(2, TrackerStatus::Pinning);
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::PinQueued);
    // The state is ahead of the events: the job starts before the unpin event arrives.
    bench.put(cid(1).to_bytes(), Table::Pins, None);
    bench.ipfs.script().hanging.clear();
    bench.wait("the end of the jobs", || bench.tracker.inner.queue.lock().is_empty());
    bench.unpin(1);
    bench.wait_status(1, TrackerStatus::Unpinned);
    assert!(!bench.ipfs.script().pins.contains_key(&cid(1)));
}

fn sync_all(bench: &Bench) -> Vec<StatusRow> {
    block_on(async {
        let (sender, found) = async_channel::bounded(1);
        let tracker = bench.tracker.clone();
        let work = runtime::spawn(async move { tracker.sync_all(sender).await });
        let mut rows = Vec::new();
        while let Ok(row) = found.recv().await {
            rows.push(row);
        }
        work.await.expect("sync");
        rows
    })
}

#[test]
fn a_comparison_corrects_records_both_ways_and_queues_nothing() {
    let bench = Bench::new(config());
    bench.ipfs.script().failing.insert(cid(2));
    for n in 1..=3 {
        bench.pin(n, PinMode::Recursive);
        bench.wait_status(n, if n == 2 { TrackerStatus::PinError } else { TrackerStatus::Pinned });
    }
    {
        let mut script = bench.ipfs.script();
        script.pins.remove(&cid(1));
        script.pins.insert(cid(2), PinMode::Recursive);
        // Foreign pins are ignored, however many there are.
        script.pins.extend((100..3_000).map(|n| (cid(n), PinMode::Recursive)));
    }
    let told: Vec<_> = sync_all(&bench).into_iter().map(|row| (row.key, row.status)).collect();
    assert_eq!(
        told,
        [
            (cid(1).to_bytes(), TrackerStatus::UnexpectedlyUnpinned),
            (cid(2).to_bytes(), TrackerStatus::Pinned)
        ]
    );
    assert!(!bench.ipfs.script().pins.contains_key(&cid(1)));
    // Failed rows are reported again; corrected ones are not.
    assert_eq!(sync_all(&bench).len(), 1);
    // A missing pin is repaired by a recover, not by a comparison of the state with the records.
    bench.events.try_send(Event::Replaced).expect("followed");
    bench.pin(4, PinMode::Recursive);
    bench.wait_status(4, TrackerStatus::Pinned);
    assert_eq!(bench.row(1).status, TrackerStatus::UnexpectedlyUnpinned);
    assert_eq!(bench.recover_all().len(), 1);
    bench.wait_status(1, TrackerStatus::Pinned);
    bench.ipfs.script().down = true;
    assert!(block_on(bench.tracker.sync(&cid(1))).is_err(), "what IPFS has now cannot be told");
    let row = bench.row(1);
    assert_eq!(row.status, TrackerStatus::ClusterError, "nor can a status tell");
    assert!(row.error.contains("is down (since "), "{}", row.error);
    bench.ipfs.script().down = false;
    bench.wait_status(1, TrackerStatus::Pinned);
}

#[test]
fn pins_without_progress_run_beside_the_workers_while_others_wait() {
    let bench = Bench::new(PinTrackerSection { concurrent_pins: 1, ..config() });
    bench.ipfs.script().hanging.extend((1..=2).map(cid));
    for n in 1..=2 {
        bench.pin(n, PinMode::Recursive);
    }
    bench.pin(3, PinMode::Recursive);
    bench.wait("the only worker at work", || bench.ipfs.script().running == 1);
    assert_eq!(bench.row(3).status, TrackerStatus::PinQueued);
    bench.skip(60_000);
    bench.wait("the second one beside the first", || bench.ipfs.script().running == 2);
    bench.skip(60_000);
    bench.wait_status(3, TrackerStatus::Pinned);
    for n in 1..=2 {
        assert_eq!(bench.row(n).status, TrackerStatus::Pinning, "it has not given up");
    }
    bench.ipfs.script().hanging.clear();
    for n in 1..=2 {
        bench.wait_status(n, TrackerStatus::Pinned);
    }
}

#[test]
fn pins_that_nobody_has_do_not_delay_the_others() {
    let bench = Bench::new(PinTrackerSection { concurrent_pins: 10, ..config() });
    // They come first, and are more than there are workers.
    bench.ipfs.script().searching = true;
    bench.ipfs.script().hanging.extend((0..60).map(cid));
    for n in 0..400 {
        bench.pin(n, PinMode::Recursive);
    }
    let began = Instant::now();
    bench.wait("all that somebody has", || bench.ipfs.script().pins.len() == 340);
    testkit::assert_in_time!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
}

#[test]
fn beside_a_daemon_available_pins_pass_the_dead_ones() {
    let bench = Bench::new(PinTrackerSection { max_pin_queue_size: 400, ..config() });
    bench.ipfs.script().searching = true;
    bench.ipfs.script().hanging.extend((0..500).map(cid));
    bench.ipfs.script().available.extend([(cid(500), Availability::Nearby), (cid(501), Availability::Local)]);
    (0..500).for_each(|n| drop(bench.pin(n, PinMode::Recursive)));
    for n in [500, 501] {
        bench.pin(n, PinMode::Recursive);
        bench.wait_status(n, TrackerStatus::Pinned);
    }
    assert!(bench.tracker.waiting_pins() > 300);
}

#[test]
fn what_ipfs_had_before_it_was_wanted_here_is_pinned_at_once() {
    let mut bench = Bench::new(config());
    block_on(bench.tracker.stop());
    // As after a move from another cluster: the node holds nearly everything, and this peer has no records.
    bench.ipfs.script().hanging.extend((0..100).map(cid));
    bench.ipfs.script().pins.extend((1..100).map(|n| (cid(n), PinMode::Recursive)));
    bench.ipfs.script().pins.insert(cid(99), PinMode::Direct);
    for n in 0..100 {
        bench.pin_unseen(n, PinMode::Recursive);
    }
    bench.restart();
    bench.wait("the records", || bench.store.count(Table::Local) >= 98);
    for n in 1..99 {
        assert_eq!(bench.row(n).status, TrackerStatus::Pinned, "{n}");
    }
    for n in [0, 99] {
        bench.wait_status(n, TrackerStatus::Pinning);
    }
}

#[test]
fn an_ipfs_that_comes_back_is_made_up_with_at_once() {
    let bench = Bench::new(config());
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::Pinned);
    bench.ipfs.script().down = true;
    bench.pin(2, PinMode::Recursive);
    bench.wait_status(2, TrackerStatus::PinError);
    // Past the moment of the first comparison, which failed.
    std::thread::sleep(Duration::from_secs(3));
    bench.ipfs.script().pins.clear();
    bench.ipfs.script().down = false;
    // No time is skipped, so neither the back-off nor the interval can be what repins them.
    for n in 1..=2 {
        bench.wait(&format!("{n} again"), || bench.ipfs.script().pins.contains_key(&cid(n)));
    }
}

#[test]
fn a_retry_stays_planned_when_a_scan_finds_no_room_for_it() {
    let mut queue = JobQueue::new(QueueLimits { pins: 1, unpins: 1, queued: 1 });
    let (failed, other) = (cid(1).to_bytes(), cid(2).to_bytes());
    let at = queue.retry_later(failed.clone(), 1, 0).expect("planned");
    assert_eq!(queue.offer(other, Op::Pin, false, 1, 0), EnqueueResult::Queued);
    assert_eq!(queue.offer(failed.clone(), Op::Pin, false, 2, 0), EnqueueResult::Full);
    assert_eq!(queue.due(at), Some(failed));
}

#[test]
fn a_damaged_copy_counts_again_only_after_its_repair() {
    let mut bench = Bench::new(config());
    bench.pin(1, PinMode::Recursive);
    bench.wait_status(1, TrackerStatus::Pinned);
    bench.ipfs.script().damaged.insert(cid(1));
    bench.ipfs.script().failing.insert(cid(1));
    block_on(bench.tracker.verify(&cid(1))).expect("verified");
    bench.wait("a failed repair", || bench.record(1).is_some_and(|record| record.attempts > 0));
    bench.restart();
    // The node still has the pin, which must not pass for a repair.
    let row = block_on(bench.tracker.sync(&cid(1))).expect("compared");
    assert!(row.status == TrackerStatus::PinError && row.error.contains("damaged"), "{row:?}");
    bench.ipfs.script().failing.clear();
    bench.wait("the repair", || {
        block_on(bench.tracker.recover(&cid(1))).is_ok_and(|row| row.status == TrackerStatus::Pinned)
    });
    assert!(bench.ipfs.script().damaged.is_empty());
}

#[test]
fn a_pin_that_the_log_would_not_replay_has_a_durable_record_before_ipfs_is_asked() {
    let mut bench = Bench::new(config());
    block_on(bench.tracker.stop());
    bench.ipfs.script().hanging.insert(cid(1));
    bench.pin_unseen(1, PinMode::Recursive);
    bench.store.flush().expect("flushed");
    bench.restart();
    bench.wait("the pin in IPFS", || bench.ipfs.script().running == 1);
    bench.store.crash();
    assert_eq!(bench.record(1).map(|record| record.achieved), Some(AttemptOutcome::Intended));
}

#[test]
fn after_a_crash_nothing_is_unpinned_until_the_log_is_replayed() {
    let (mut bench, end) = (Bench::new(config()), Applied { index: 3, term: 1 });
    block_on(bench.tracker.stop());
    let row = |n| (Table::Pins, cid(n).to_bytes(), Some(Pin::new(cid(n), Timestamp::now()).encode()));
    bench.ipfs.script().pins.extend([1, 2].map(|n| (cid(n), PinMode::Recursive)));
    restore_intents(&bench.store, &bench.me, &WriteBatch::new(vec![row(1), row(2)], None)).expect("restored");
    bench.restart_before(end);
    bench.wait_status(1, TrackerStatus::Unpinning);
    // The rest of the log removes the second pin. Pinning the first one again would hang.
    bench.ipfs.script().hanging.insert(cid(1));
    bench.store.write(WriteBatch::new(vec![row(1)], Some(end))).expect("applied");
    bench.wait_status(2, TrackerStatus::Unpinned);
    bench.wait("the end of the unpin", || bench.row(1).status != TrackerStatus::Unpinning);
    assert_eq!(Vec::from_iter(bench.ipfs.script().pins.keys()), [&cid(1)]);
}
