//! Finds the pins that need no search, so that they do not wait behind dead ones.
//!
//! A [probe](pinfold_ipfs::Ipfs::probe) takes one round trip and no worker. It may store one block, and
//! moves the pin up the queue.
//!
//! A single new pin is probed when it finds the workers busy. All waiting pins are probed when
//! others stall, and all failed ones when there is a new neighbour.

use super::history::FetchObstacle;
use super::plan::{self, AttemptOutcome};
use super::queue::{Key, MAX_PROMOTED};
use super::runner::{report, Inner, Tracker};
use super::scan;
use async_trait::async_trait;
use futures::{StreamExt as _, TryStreamExt as _};
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, Notify};
use pinfold_base::worker::{Round, Worker};
use pinfold_ipfs::Availability;
use pinfold_state::store::Table;
use pinfold_state::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::Arc;
use std::time::Duration;

/// Of more new pins, only the newest are probed at once.
pub(super) const MAX_RECENT: usize = 64;
/// Most pins get a worker within this time, and need no probe.
const PATIENCE: Duration = Duration::from_millis(10);
const PROBES_AT_ONCE: usize = 64;
/// Each probe takes one of the connections to a daemon.
const DAEMON_PROBES_AT_ONCE: usize = 16;
const ROOM_POLL: Duration = Duration::from_millis(50);
/// A pass that finds nothing is followed by a pause this many times as long, unless a neighbour appears.
const REST_FACTOR: u32 = 3;

pub(super) struct ProbeRequests {
    recent: (async_channel::Sender<Key>, async_channel::Receiver<Key>),
    /// Since the last pass began, pins have been added, or a search may have connected a provider.
    has_news: AtomicBool,
    has_new_source: AtomicBool,
    /// Spares a board on which no pin has failed the pass for each neighbour.
    has_failures: AtomicBool,
    stalled: Notify,
    neighbour: Notify,
}

impl ProbeRequests {
    pub(super) fn new() -> ProbeRequests {
        ProbeRequests {
            recent: async_channel::bounded(MAX_RECENT),
            has_news: false.into(),
            has_new_source: false.into(),
            has_failures: false.into(),
            stalled: Notify::default(),
            neighbour: Notify::default(),
        }
    }

    pub(super) fn note_news(&self) {
        self.has_news.store(true, SeqCst);
    }

    pub(super) fn note_new_source(&self) {
        self.has_new_source.store(true, SeqCst);
        self.note_news();
        if self.has_failures.load(SeqCst) {
            self.neighbour.notify();
        }
    }

    /// A pin has stalled while others wait for their first attempt.
    pub(super) fn note_stall(&self) {
        if self.has_news.load(SeqCst) {
            self.stalled.notify();
        }
    }

    pub(super) fn note_failure(&self) {
        self.has_failures.store(true, SeqCst);
    }

    /// A scan has left a failed pin for later.
    pub(super) fn note_dormant(&self) {
        self.note_failure();
        if self.has_new_source.load(SeqCst) {
            self.neighbour.notify();
        }
    }
}

impl Tracker {
    /// Asks the connected nodes once for every pin that could not be fetched, in the background.
    pub fn ask_neighbours(&self) {
        self.inner.probes.note_new_source();
    }
}

impl Inner {
    /// Has a pin probed that has just been queued, if it has to wait. A daemon is only asked if pins stall.
    pub(super) fn probe_soon(&self, key: &[u8]) {
        let (is_busy, has_stalled) = {
            let queue = self.queue.lock();
            (queue.is_busy(), queue.has_stalled(self.now()))
        };
        let is_probed = is_busy && (has_stalled || self.ipfs.embedded().is_some());
        if is_busy && !(is_probed && matches!(self.probes.recent.0.force_send(key.to_vec()), Ok(None))) {
            self.probes.note_news();
        }
    }

    fn probes_at_once(&self) -> usize {
        self.ipfs.embedded().map_or(DAEMON_PROBES_AT_ONCE, |_| PROBES_AT_ONCE)
    }

    /// The pin and its next attempt, if it waits for content. Dormant and incomplete pins count only if
    /// `is_thorough`.
    fn probe_target(&self, key: &[u8], is_thorough: bool) -> Result<Option<(Pin, u32)>> {
        let pending = self.queue.lock().get(key).copied();
        let attempt = match (pending, self.record(key)?) {
            (Some(pending), _) if !pending.can_be_promoted() => return Ok(None),
            (Some(pending), _) if pending.attempt == 1 => 1,
            (_, Some(record)) if record.achieved != AttemptOutcome::Intended => {
                match record.missing_content() {
                    Some(obstacle)
                        if is_thorough
                            || obstacle == FetchObstacle::NoProvider && !self.is_dormant(&record) =>
                    {
                        record.attempts.saturating_add(1)
                    }
                    _ => return Ok(None),
                }
            }
            _ => 1,
        };
        Ok(self.pin(key)?.filter(|pin| plan::is_here(pin, &self.me)).map(|pin| (pin, attempt)))
    }

    /// Returns whether the pin was promoted.
    async fn probe(&self, key: Key, is_urgent: bool) -> Result<bool> {
        let Some((pin, _)) = self.probe_target(&key, true)? else { return Ok(false) };
        // The pin's own attempt reports what is wrong.
        let found = self.ipfs.probe(&pin.cid, pin.mode).await.unwrap_or(Availability::Unknown);
        let Some((_, attempt)) = self.probe_target(&key, true)? else { return Ok(false) };
        // A pin that has failed may lack a later block, and must not hold up uploads. A daemon is asked only
        // for the root.
        let is_doubtful = attempt > 1 || !is_urgent && self.ipfs.embedded().is_none();
        let found = if is_doubtful && found == Availability::Local { Availability::Nearby } else { found };
        let mut queue = self.queue.lock();
        if is_urgent && found == Availability::Unknown && queue.has_stalled(self.now()) {
            queue.hurry(&key);
        }
        let is_promoted = queue.promote(key, found, attempt, is_urgent, self.now());
        if is_promoted {
            self.wake();
        }
        Ok(is_promoted)
    }
}

pub(super) async fn probe_recent(inner: Arc<Inner>) {
    let _ = inner.ipfs.opened().await;
    let probe = |key| async {
        if !inner.queue.lock().has_stalled(inner.now()) {
            runtime::sleep(PATIENCE).await;
        }
        report(inner.probe(key, true).await.map(drop));
    };
    inner.probes.recent.1.clone().for_each_concurrent(inner.probes_at_once(), probe).await;
}

/// Probes all pins that wait for content.
pub(super) struct ProbePass {
    pub(super) inner: Arc<Inner>,
    pub(super) has_found: bool,
}

#[async_trait]
impl Worker for ProbePass {
    fn name(&self) -> String {
        "pin-probe".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        let rest = last.filter(|_| !self.has_found).map_or(Duration::ZERO, |last| last.took * REST_FACTOR);
        let requests = &self.inner.probes;
        let stalled = async {
            runtime::sleep(rest).await;
            requests.stalled.wait().await;
        };
        smol::future::or(requests.neighbour.wait(), stalled).await;
    }

    async fn work(&mut self) -> Result<()> {
        let inner = &self.inner;
        let is_thorough = inner.probes.has_new_source.swap(false, SeqCst);
        if !inner.probes.has_news.swap(false, SeqCst) && !is_thorough {
            return Ok(());
        }
        let keys = scan::keys_where(inner, Table::Pins, None, move |inner, key| {
            Ok(inner.probe_target(key, is_thorough)?.is_some())
        });
        let probes = keys.map_ok(|key| async move {
            // Half of the places are left for single new pins.
            while inner.queue.lock().promoted() >= MAX_PROMOTED / 2 {
                runtime::sleep(ROOM_POLL).await;
            }
            inner.probe(key, false).await
        });
        let any = |before, found| std::future::ready(Ok(before | found));
        self.has_found = probes.try_buffer_unordered(inner.probes_at_once()).try_fold(false, any).await?;
        Ok(())
    }
}
